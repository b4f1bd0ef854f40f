//! Tests with several filers on one database.

mod background;
mod races;
mod tenants;

use std::collections::BTreeMap;

use hay_common::ids::{EntryId, PrincipalId};
use hay_common::limits::SESSION_WINDOW;

use super::*;
use crate::postgres::access::rows::run_statement;
use crate::postgres::database::Postgres;

pub(super) const TENANTS: u8 = 6;

fn token(tenant: u8) -> TokenHash {
    TokenHash([100 + tenant; 32])
}

pub(super) fn bootstrap_of(tenant: u8) -> Proposal {
    let id = u128::from(tenant) + 1000;
    let op = Op::Bootstrap(Bootstrap {
        tenant_name: format!("tenant {tenant}"),
        tenant: TenantId::from_random(id),
        root: EntryId::from_random(id),
        principal: PrincipalId::from_random(id),
        token: token(tenant),
    });
    Proposal { wall_ms: START_MS, op }
}

pub(super) fn client(tenant: u8, session: u128, sequence: u64, action: Action) -> Proposal {
    let command =
        ClientCommand { token: token(tenant), session: SessionId::from_random(session), sequence, action };
    Proposal { wall_ms: START_MS + sequence, op: Op::Client(command) }
}

fn verify_counters(postgres: &Arc<Postgres>, url: &str) -> Counters {
    let mode = RunMode { is_citus: false, concurrent: true, batched: true };
    audit(&TestEngine { url: url.to_owned(), mode, postgres: postgres.clone(), applied: 0 })
}

/// Opens `count` filers on one database, and creates tenants and one shared session.
async fn filers(url: &str, count: usize) -> Vec<Arc<Postgres>> {
    let mut filers = Vec::new();
    for _ in 0..count {
        filers.push(open_filer(url, false).await);
    }
    for tenant in 0..TENANTS {
        filers[0].propose(bootstrap_of(tenant)).await.unwrap();
    }
    let open = Op::OpenSessions { sessions: vec![SessionId::from_random(9)] };
    filers[0].propose(Proposal { wall_ms: START_MS, op: open }).await.unwrap();
    filers
}

#[test]
fn concurrent_filers_keep_counters_exact() {
    let url = Server::shared().database();
    let filers = runtime().block_on(async {
        let filers = filers(&url, 3).await;
        let tasks = (1..=600u64).map(|n| {
            let (filer, tenant) = (filers[n as usize % 3].clone(), (n / 3) as u8 % TENANTS);
            // Use few paths and contents, so that commands replace files and share contents.
            let path = format!("d{}/f{}", n % 3, n % 11);
            let action = match n % 5 {
                0 => delete(&path, false),
                _ => Action::PutFile(put(&path, with_copy(n % 9, u128::from(n) + 10))),
            };
            tokio::spawn(async move {
                let proposal = client(tenant, 9, n, action);
                let first = filer.propose(proposal.clone()).await.unwrap();
                if n % 7 == 0 {
                    // Retry as if the reply had been lost.
                    let Reply::Client(first) = &first else { panic!("{first:?}") };
                    let retry_reply = filer.propose(proposal).await.unwrap();
                    assert!(first.is_err() || retry_reply == Reply::Client(first.clone()), "{retry_reply:?}");
                }
                first
            })
        });
        let replies = futures::future::join_all(tasks.collect::<Vec<_>>()).await;
        let replies: Vec<Reply> = replies.into_iter().map(Result::unwrap).collect();
        let put = |reply: &&Reply| matches!(reply, Reply::Client(Ok(Answer::Put { .. })));
        assert_eq!(replies.iter().filter(put).count(), 480, "every put succeeds");
        filers
    });
    let counters = verify_counters(&filers[1], &url);
    assert!(counters.references > 0 && counters.sessions == 1);
}

/// Overlapping transactions see the same newest reply of a session, so both delete the same old one.
#[test]
fn concurrent_deletion_of_an_old_reply_is_no_conflict() {
    let server = Server::shared();
    let url = server.database();
    let database = url.rsplit('=').next().unwrap();
    runtime().block_on(async {
        let filers = filers(&url, 1).await;
        let file = |n: u64| client(1, 9, n, Action::PutFile(put(&format!("f{n}"), NewContent::Empty)));
        for n in 1..=2 {
            filers[0].propose(file(n)).await.unwrap();
        }
        let other = Address::parse(&url, None).unwrap().connect().await.unwrap();
        let remove = r"BEGIN; DELETE FROM answers WHERE sequence = '\x0000000000000001'";
        other.batch_execute(remove).await.unwrap();
        let id = TenantId::from_random(1001);
        let request = [TenantProposal { proposal: file(SESSION_WINDOW + 1), tenant: Some(id), bucket: None }].into();
        let attempt = filers[0].clone().try_apply(request, LockMode::Tenant(id), None, ContendedTenants::default());
        let pending = tokio::spawn(attempt);
        let waiting = "SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'transactionid'";
        while !pending.is_finished() && server.psql(database, waiting).is_empty() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        assert!(!pending.is_finished(), "both transactions delete the same reply");
        other.batch_execute("COMMIT").await.unwrap();
        let done = pending.await.unwrap();
        assert!(matches!(done.as_deref(), Ok([Ok(Reply::Client(Ok(_)))])), "{done:?}");
        filers[0].propose(file(SESSION_WINDOW + 2)).await.unwrap();
    });
    assert_eq!(server.psql(database, "SELECT count(*) FROM answers"), "2", "old replies must be deleted");
}

#[test]
fn command_sent_to_two_filers_applies_once() {
    let url = Server::shared().database();
    let filers = runtime().block_on(async {
        let filers = filers(&url, 2).await;
        for n in 1..=40u64 {
            let put_file = put(&format!("once/{n}"), with_copy(n, u128::from(n)));
            let proposal = client(1, 9, n, Action::PutFile(put_file));
            let (one, other) =
                futures::join!(filers[0].propose(proposal.clone()), filers[1].propose(proposal));
            let (one, other) = (one.unwrap(), other.unwrap());
            assert_eq!(one, other);
            assert!(matches!(one, Reply::Client(Ok(Answer::Put { created: true, .. }))), "{one:?}");
        }
        filers
    });
    assert_eq!(verify_counters(&filers[0], &url).references, 40);
}

#[test]
fn lease_passes_to_another_filer() {
    let url = Server::shared().database();
    runtime().block_on(async {
        let filers = filers(&url, 2).await;
        let tick = || Proposal { wall_ms: START_MS, op: Op::Tick };
        assert_eq!(
            filers[0].propose(tick()).await.unwrap_err().code,
            ErrorCode::NotLeader,
            "no filer holds the lease yet"
        );
        let stops: Vec<_> = filers.iter().map(|_| watch::Sender::new(false)).collect();
        let mut tasks = Vec::new();
        for (filer, stop) in filers.iter().zip(&stops) {
            tasks.push(tokio::spawn(filer.clone().maintain_lease(stop.subscribe())));
            // Make sure that the first filer gets the lease.
            filers[0].leading().wait_for(Option::is_some).await.unwrap();
        }
        assert!(matches!(filers[0].propose(tick()).await, Ok(Reply::Ticked { .. })));
        assert_eq!(filers[1].propose(tick()).await.unwrap_err().code, ErrorCode::NotLeader);
        let old_fence = filers[0].fence().unwrap();
        stops[0].send_replace(true);
        filers[1].leading().wait_for(Option::is_some).await.unwrap();
        assert!(matches!(filers[1].propose(tick()).await, Ok(Reply::Ticked { .. })));
        // A command with the old fencing token is rejected.
        let request = [TenantProposal { proposal: tick(), tenant: None, bucket: None }].into();
        let stale_result = filers[0].apply(request, LockMode::Exclusive, Some(old_fence)).await;
        assert_eq!(stale_result.unwrap_err().code, ErrorCode::NotLeader);
        stops[1].send_replace(true);
        futures::future::join_all(tasks).await;
    });
}

/// A transaction reads from its initial snapshot, which includes the old lease row.
#[test]
fn lease_check_fails_after_a_takeover() {
    let server = Server::shared();
    let url = server.database();
    let database = url.rsplit('=').next().unwrap();
    runtime().block_on(async {
        let filers = filers(&url, 2).await;
        let (term, _) = filers[0].renew().await.unwrap();
        filers[0].term.send_replace(term);
        let before = filers[0].fence().unwrap().check();
        let connection = Address::parse(&url, None).unwrap().connect().await.unwrap();
        let begin = "BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT 1 FROM cluster";
        connection.batch_execute(begin).await.unwrap();
        filers[0].renew().await.unwrap();
        assert_eq!(
            run_statement(&connection, &before).await.unwrap().len(),
            1,
            "a renewal does not invalidate the check"
        );
        connection.batch_execute("ROLLBACK").await.unwrap();

        connection.batch_execute(begin).await.unwrap();
        filers[0].renew().await.unwrap();
        server.psql(database, "UPDATE leases SET ends_at = 'epoch'");
        let (new_term, _) = filers[1].renew().await.unwrap();
        assert_eq!(new_term, term.map(|term| term + 1));
        let stale_result = run_statement(&connection, &before).await.unwrap_err();
        assert!(
            matches!(TransactionError::classify(&stale_result), TransactionError::Conflict(_)),
            "{stale_result:?}"
        );
    });
}

/// Regression test: moving the rows of a pending rename must not take the exclusive lock.
#[test]
fn pending_rename_does_not_block_other_tenants() {
    let url = Server::shared().database();
    runtime().block_on(async {
        let filers = filers(&url, 1).await;
        let stop = watch::Sender::new(false);
        let lease_task = tokio::spawn(filers[0].clone().maintain_lease(stop.subscribe()));
        filers[0].leading().wait_for(Option::is_some).await.unwrap();
        for n in 1..=3 {
            let put_file = put(&format!("a/{n}"), NewContent::Empty);
            filers[0].propose(client(1, 9, n, Action::PutFile(put_file))).await.unwrap();
        }
        let rename = Rename {
            from: "a/".to_owned(),
            to: "b/".to_owned(),
            replace: false,
            condition: Condition::default(),
            directory_seed: 1,
            batch_size: 1,
            idempotency: None,
        };
        let renamed = filers[0].propose(client(1, 9, 4, Action::Rename(rename))).await.unwrap();
        assert!(matches!(renamed, Reply::Client(Ok(Answer::Renamed { .. }))), "{renamed:?}");
        let id = |tenant: u8| TenantId::from_random(u128::from(tenant) + 1000);
        // Simulate an open transaction of another tenant.
        let other = Address::parse(&url, None).unwrap().connect().await.unwrap();
        other.batch_execute(&LockMode::Tenant(id(2)).lock()).await.unwrap();
        let op = Op::MoveEntries { tenant: id(1), entries: 10 };
        let moved = filers[0].propose(Proposal { wall_ms: START_MS, op }).await.unwrap();
        assert_eq!(moved, Reply::Progress { done: 4, more: true });
        drop(other);
        stop.send_replace(true);
        lease_task.await.unwrap();
    });
    verify_counters(&reopen(&url), &url);
}

/// Regression test: if rejected commands ran exclusively, one repeatedly rejected client would block all
/// others.
#[test]
fn rejected_put_does_not_block_other_tenants() {
    let url = Server::shared().database();
    runtime().block_on(async {
        let filers = filers(&url, 1).await;
        filers[0].set_supported_version(STATE_VERSION);
        let stop = watch::Sender::new(false);
        let lease_task = tokio::spawn(filers[0].clone().maintain_lease(stop.subscribe()));
        filers[0].leading().wait_for(Option::is_some).await.unwrap();
        let activate = Op::ActivateVersion { version: STATE_VERSION };
        filers[0].propose(Proposal { wall_ms: START_MS, op: activate }).await.unwrap();
        filers[0].propose(client(1, 9, 1, Action::PutFile(put("a", NewContent::Empty)))).await.unwrap();
        // Simulate an open transaction of another tenant.
        let other = Address::parse(&url, None).unwrap().connect().await.unwrap();
        other.batch_execute(&LockMode::Tenant(TenantId::from_random(1002)).lock()).await.unwrap();
        for _ in 0..2 {
            let refused = client(1, 9, 2, Action::PutFile(put("a/below", with_copy(1, 100))));
            let Ok(Reply::Client(Err(failure))) = filers[0].propose(refused).await else {
                panic!("the put must be rejected")
            };
            assert_eq!(failure.code, ErrorCode::NotDirectory);
        }
        drop(other);
        stop.send_replace(true);
        lease_task.await.unwrap();
    });
    let counters = verify_counters(&reopen(&url), &url);
    assert_eq!((counters.copies, counters.delete_queue), (1, 1));
}

fn reopen(url: &str) -> Arc<Postgres> {
    runtime().block_on(open_filer(url, false))
}

#[test]
fn running_filer_stops_serving_after_an_export() {
    let server = Server::shared();
    let url = server.database();
    let database = url.rsplit('=').next().unwrap();
    let address = Address::parse(&url, None).unwrap();
    runtime().block_on(async {
        let filers = filers(&url, 1).await;
        let file = |n: u64| {
            let put_file = put(&format!("f{n}"), with_copy(n, u128::from(n)));
            filers[0].propose(client(1, 9, n, Action::PutFile(put_file)))
        };
        assert!(matches!(file(1).await, Ok(Reply::Client(Ok(_)))));
        let bulk = Bulk::begin(&address, CLUSTER).await.unwrap();
        bulk.deactivate().await.unwrap();
        bulk.commit().await.unwrap();
        drop(bulk);
        assert_eq!(file(2).await.unwrap_err().code, ErrorCode::Unavailable);
        assert!(filers[0].renew().await.is_err());
        let query = filers[0].query(|_| Ok(())).await;
        assert_eq!(query.unwrap_err().code, ErrorCode::Unavailable, "an inactive database must not be read");
        server.psql(database, "UPDATE cluster SET inactive_since = NULL");
        filers[0].renew().await.unwrap();
        assert!(matches!(file(2).await, Ok(Reply::Client(Ok(_)))));
    });
}

#[test]
fn derived_columns_answer_sql_queries() {
    let server = Server::shared();
    let url = server.database();
    let database = url.rsplit('=').next().unwrap();
    runtime().block_on(async {
        let filers = filers(&url, 1).await;
        for (n, (tenant, content)) in [(1, 1), (1, 1), (2, 1), (2, 2)].into_iter().enumerate() {
            let n = n as u64 + 1;
            let action = Action::PutFile(put(&format!("d/{n}"), with_copy(content, u128::from(n))));
            assert!(matches!(
                filers[0].propose(client(tenant, 9, n, action)).await,
                Ok(Reply::Client(Ok(_)))
            ));
        }
    });
    let hash = chunk(1).hash.to_string();
    let files = "SELECT encode(path, 'escape'), size FROM files WHERE content_hash = ";
    assert_eq!(server.psql(database, &format!("{files}'{hash}' ORDER BY path")), "d/1|101\nd/2|101\nd/3|101");
    let refs = server.psql(
        database,
        &format!("SELECT ref_count, tenant_refs FROM content_refs WHERE content_hash = '{hash}'"),
    );
    let tenants: BTreeMap<String, u64> = [(1, 2), (2, 1)]
        .map(|(tenant, count)| {
            (format!("\"tenant:{}\": {count}", TenantId::from_random(tenant + 1000)), count)
        })
        .into();
    assert!(refs.starts_with("3|{") && tenants.keys().all(|part| refs.contains(part)), "{refs}");
}
