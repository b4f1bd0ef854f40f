//! Tests with SQL injection attempts and database failures.

use hay_common::ids::{EntryId, PrincipalId};
use hay_namespace::query::{self, ChunkRange, ListQuery};
use tokio::task::JoinHandle;

use super::*;
use crate::postgres::database::Postgres;

/// Strings that would have an effect if they were ever interpolated into SQL.
const HOSTILE: [&str; 7] = [
    "'; DROP TABLE files; --",
    "x') ON CONFLICT DO NOTHING; DELETE FROM tenants; --",
    "$1",
    "\\'; SELECT pg_sleep(60); --",
    "%s{0}\"`",
    "E'\\\\x00' || version()",
    "\u{202e}ʼ' OR ''='",
];

fn client(sequence: u64, action: Action) -> Proposal {
    let command = ClientCommand { token: TOKEN, session: SessionId::from_random(9), sequence, action };
    Proposal { wall_ms: START_MS + sequence, op: Op::Client(command) }
}

#[test]
fn sql_injection_has_no_effect() {
    let mode = RunMode { is_citus: false, concurrent: true, batched: false };
    let (mut engine, mut memory) = (TestEngine::new(mode), MemoryRows::new());
    let mut apply_to_both = |proposal: Proposal| {
        let expected = Engine::apply(&mut memory, std::slice::from_ref(&proposal)).remove(0);
        assert_eq!(engine.apply(std::slice::from_ref(&proposal)).remove(0), expected, "{proposal:?}");
        expected
    };
    commands(0).into_iter().for_each(|proposal| drop(apply_to_both(proposal)));
    let mut sequence = 0;
    for (n, text) in HOSTILE.into_iter().enumerate() {
        let idempotency = Some(Idempotency { key: text.to_owned(), fingerprint: [n as u8; 32] });
        let id = n as u128 + 1;
        let put_file = PutFile {
            content_type: Some(text.to_owned()),
            user_metadata: vec![(text.to_lowercase(), text.to_owned())],
            idempotency: idempotency.clone(),
            ..put(&format!("{text}/{text}"), with_copy(n as u64, id))
        };
        let rename = Rename {
            from: format!("{text}/{text}"),
            to: format!("to {text}"),
            replace: false,
            condition: Condition::default(),
            directory_seed: 5,
            batch_size: 9,
            idempotency: None,
        };
        let tenant = TenantId::from_random(id + 100);
        let change = |change| Action::Administer(Administer { change, idempotency: None });
        let actions = [
            Action::PutFile(put_file),
            Action::Rename(rename),
            change(Change::CreateTenant { name: text.to_owned(), tenant, root: EntryId::from_random(id) }),
            change(Change::CreateKey {
                tenant,
                name: text.to_owned(),
                principal: PrincipalId::from_random(id),
                token: TokenHash([n as u8 + 50; 32]),
                access: Access::Write,
            }),
            delete(&format!("{text}/"), true),
        ];
        for action in actions {
            sequence += 1;
            apply_to_both(client(sequence, action));
        }
        apply_to_both(Proposal {
            wall_ms: START_MS,
            op: Op::Bootstrap(Bootstrap {
                tenant_name: format!("first {text}"),
                tenant: TenantId::from_random(id + 200),
                root: EntryId::from_random(id),
                principal: PrincipalId::from_random(id),
                token: TokenHash([n as u8 + 80; 32]),
            }),
        });
    }
    assert_eq!(dump(&engine), dump(&memory));
    for text in HOSTILE {
        view(&engine, |rows| {
            let found = query::resolve(rows, &TOKEN, &format!("to {text}"), ChunkRange::default()).unwrap().0;
            assert_eq!(found.content_type.as_deref(), Some(text));
            let after = ListQuery { after: format!("to {text}"), ..ListQuery::default() };
            query::list(rows, &TOKEN, &after).unwrap();
        });
    }
}

#[test]
fn query_that_ignores_a_lost_connection_is_rerun() {
    let server = Server::shared();
    let url = server.database();
    let database = url.rsplit('=').next().unwrap();
    let postgres = runtime().block_on(open_filer(&url, false));
    let attempts = std::cell::Cell::new(0);
    let could_read = postgres.query_blocking(&|rows| {
        attempts.set(attempts.get() + 1);
        if attempts.get() == 1 {
            let others =
                "FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid()";
            server.psql(database, &format!("SELECT pg_terminate_backend(pid) {others}"));
        }
        // Swallow the error, like a batch that has one result per item.
        Ok(rows.get(&keys::log_time()).is_ok())
    });
    assert_eq!((could_read.unwrap(), attempts.get()), (true, 2));
}

#[test]
fn full_database_is_reported() {
    let server = Server::start(&[]);
    runtime().block_on(async {
        let (postgres, mut proposals) = (open_filer(&server.url("postgres"), false).await, commands(1));
        let put_file = proposals.pop().unwrap();
        for proposal in proposals {
            postgres.propose(proposal).await.unwrap();
        }
        assert_eq!(postgres.storage_full(), None);
        server.psql(
            "postgres",
            "CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE disk_full; END';
             CREATE TRIGGER refuse BEFORE INSERT ON files FOR EACH ROW EXECUTE FUNCTION refuse()",
        );
        assert_eq!(postgres.propose(put_file).await.unwrap_err().code, ErrorCode::StorageFull);
        assert!(postgres.storage_full().unwrap().contains("the database's disk is full"));
    });
}

#[test]
fn database_crash_loses_and_repeats_no_command() {
    let mut server = Server::start(&[]);
    let url = server.database();
    let postgres = runtime().block_on(async {
        let postgres = open_filer(&url, false).await;
        for proposal in commands(0) {
            postgres.propose(proposal).await.unwrap();
        }
        postgres
    });
    let mut next = 1;
    for round in 0..3 {
        let tasks: Vec<_> = (next..next + 300)
            .map(|n| {
                let postgres = postgres.clone();
                let action = Action::PutFile(put(&format!("r{round}/{n}"), with_copy(n, u128::from(n))));
                runtime().spawn(async move {
                    // Like a gateway, resend the same command until it has a definite result.
                    loop {
                        match postgres.propose(client(n, action.clone())).await {
                            Ok(reply) => return reply,
                            Err(failure) => {
                                let transient = [ErrorCode::Unavailable, ErrorCode::DeadlineExceeded];
                                assert!(transient.contains(&failure.code), "{failure:?}");
                                tokio::time::sleep(Duration::from_millis(50)).await;
                            }
                        }
                    }
                })
            })
            .collect();
        let done = || tasks.iter().filter(|task| task.is_finished()).count();
        while done() < 50 {
            std::thread::sleep(Duration::from_millis(1));
        }
        server.kill();
        let before = done();
        server.start_again();
        let replies = runtime().block_on(futures::future::join_all(tasks));
        println!("round {round}: killed after {before} of 300 commands");
        for reply in replies {
            // A command applied twice would have found the file already there.
            let reply = reply.unwrap();
            assert!(matches!(reply, Reply::Client(Ok(Answer::Put { created: true, .. }))), "{reply:?}");
        }
        next += 300;
    }
    let mode = RunMode { is_citus: false, concurrent: true, batched: true };
    let counters = audit(&TestEngine { url, mode, postgres, applied: 0 });
    assert_eq!((counters.references, counters.copies), (900, 900));
}

#[test]
fn panicking_query_leaves_no_open_transaction() {
    let url = Server::shared().database();
    let (first_filer, second_filer) = runtime().block_on(async {
        let filers = (open_filer(&url, false).await, open_filer(&url, false).await);
        for proposal in commands(0) {
            filers.1.propose(proposal).await.unwrap();
        }
        filers
    });
    let file_exists =
        |rows: &dyn Rows| -> Result<bool, Refusal> { Ok(rows.get(&keys::entry(tenant(), b"f"))?.is_some()) };
    runtime().block_on(async {
        let panics = first_filer.query(|rows: &dyn Rows| -> Result<(), Refusal> {
            let seen = rows.get(&keys::log_time())?;
            panic!("deliberate panic after reading {seen:?}")
        });
        assert_eq!(panics.await.unwrap_err().code, ErrorCode::Internal);
        let action = Action::PutFile(put("f", with_copy(1, 1)));
        assert!(matches!(second_filer.propose(client(1, action)).await, Ok(Reply::Client(Ok(_)))));
        // The only connection must have been closed. Inside the old transaction, the new file would be
        // invisible.
        assert!(first_filer.query(file_exists).await.unwrap());
    });
}

/// A filer on a database whose commits can be made to wait for a synchronous standby.
struct StandbyFixture {
    server: Server,
    database: String,
    filer: Arc<Postgres>,
}

impl StandbyFixture {
    fn new() -> Self {
        let server = Server::start(&[]);
        let url = server.database();
        let filer = runtime().block_on(async {
            let filer = open_filer(&url, false).await;
            for proposal in commands(0) {
                filer.propose(proposal).await.unwrap();
            }
            filer
        });
        let database = url.rsplit('=').next().unwrap().to_owned();
        Self { server, database, filer }
    }

    fn psql(&self, sql: &str) -> String {
        self.server.psql(&self.database, sql)
    }

    fn set_standbys(&self, names: &str) {
        self.psql(&format!("ALTER SYSTEM SET synchronous_standby_names = '{names}'"));
        self.psql("SELECT pg_reload_conf()");
    }

    /// Returns the ids of the backends that are waiting for a standby, one per line.
    fn waiting(&self) -> String {
        self.psql("SELECT pid FROM pg_stat_activity WHERE wait_event = 'SyncRep'")
    }

    /// Starts a put that waits for a nonexistent standby. Returns its task and the id of its backend.
    fn start_blocked_put(&self) -> (JoinHandle<Result<Reply, Failure>>, String) {
        self.start_blocked_command(|n| {
            client(n, Action::PutFile(put(&format!("f{n}"), with_copy(n, u128::from(n)))))
        })
    }

    /// Sends `command` repeatedly until one waits for a nonexistent standby.
    fn start_blocked_command(
        &self,
        command: impl Fn(u64) -> Proposal,
    ) -> (JoinHandle<Result<Reply, Failure>>, String) {
        self.set_standbys("nobody");
        // The setting takes a moment to apply. Until then, commands complete immediately.
        let blocked = (1..).find_map(|n| {
            let (filer, command) = (self.filer.clone(), command(n));
            let pending = runtime().spawn(async move { filer.propose(command).await });
            loop {
                let pid = self.waiting();
                match pid.is_empty() {
                    false => return Some((pending, pid)),
                    true if pending.is_finished() => return None,
                    true => std::thread::sleep(Duration::from_millis(5)),
                }
            }
        });
        blocked.unwrap()
    }

    /// Calls `wait_durable` and returns once `waiters` backends are waiting for the standby.
    fn start_wait_durable(&self, waiters: usize) -> JoinHandle<Result<(), Failure>> {
        let filer = self.filer.clone();
        let wait_durable = runtime().spawn(async move { filer.wait_durable().await });
        while !wait_durable.is_finished() && self.waiting().lines().count() < waiters {
            std::thread::sleep(Duration::from_millis(5));
        }
        assert!(!wait_durable.is_finished(), "the call must wait for the standby");
        wait_durable
    }
}

/// The first attempt commits locally, and its connection is terminated while it waits for the standby.
#[test]
fn retried_command_waits_for_the_standby() {
    let fixture = StandbyFixture::new();
    let (pending, first) = fixture.start_blocked_put();
    fixture.psql(&format!("SELECT pg_terminate_backend({first})"));
    // The filer retries and finds the stored reply.
    let mut second = fixture.waiting();
    while !pending.is_finished() && (second.is_empty() || second == first) {
        std::thread::sleep(Duration::from_millis(5));
        second = fixture.waiting();
    }
    assert!(!pending.is_finished(), "the reply must wait until the standby has the command");
    // A caller that only looks up a stored reply must wait too.
    let wait_durable = fixture.start_wait_durable(2);
    fixture.set_standbys("");
    runtime().block_on(wait_durable).unwrap().unwrap();
    let reply = runtime().block_on(pending).unwrap();
    assert!(matches!(reply, Ok(Reply::Client(Ok(Answer::Put { created: true, .. })))), "{reply:?}");
}

/// Regression test: renewals that waited for the standby returned busy connections to the pool when they
/// timed out, which starved queries.
#[test]
fn lease_renewal_does_not_wait_for_the_standby() {
    let fixture = StandbyFixture::new();
    let (pending, _) = fixture.start_blocked_put();
    let filer = fixture.filer.clone();
    let renewed = runtime().spawn(async move { filer.renew().await.map(drop) });
    while !renewed.is_finished() && fixture.waiting().lines().count() < 2 {
        std::thread::sleep(Duration::from_millis(5));
    }
    assert!(renewed.is_finished(), "a renewal must not wait for the standby");
    runtime().block_on(renewed).unwrap().unwrap();
    let wait_durable = fixture.start_wait_durable(2);
    wait_durable.abort();
    assert!(runtime().block_on(wait_durable).unwrap_err().is_cancelled());
    let pool = fixture.filer.pool.status();
    assert_eq!(pool.size - pool.available, 2, "both connections are still in use");
    fixture.set_standbys("");
    runtime().block_on(pending).unwrap().unwrap();
}

/// Regression test: a background transaction that kept the lease row locked blocked the renewals of all
/// filers.
#[test]
fn blocked_background_command_allows_renewal_but_no_takeover() {
    let fixture = StandbyFixture::new();
    let leader = fixture.filer.clone();
    let other = runtime().block_on(open_filer(&fixture.server.url(&fixture.database), false));
    let tick = |n: u64| Proposal { wall_ms: START_MS + n, op: Op::Tick };
    let (term, _) = runtime().block_on(leader.renew()).unwrap();
    leader.term.send_replace(term);
    let old_fence = leader.fence();
    let (ticking, _) = fixture.start_blocked_command(tick);
    let renew = |filer: &Arc<Postgres>| {
        let filer = filer.clone();
        let renewing = runtime().spawn(async move { filer.renew().await });
        let waiting = "SELECT pid FROM pg_stat_activity WHERE wait_event_type = 'Lock'";
        while !renewing.is_finished() && fixture.psql(waiting).is_empty() {
            std::thread::sleep(Duration::from_millis(5));
        }
        renewing
    };
    for (filer, expected) in [(&leader, term), (&other, None)] {
        let renewing = renew(filer);
        assert!(renewing.is_finished(), "a renewal must not wait for a background transaction");
        let (held_term, lease_status) = runtime().block_on(renewing).unwrap().unwrap();
        assert_eq!((held_term, lease_status.leader), (expected, Some(leader.member())));
    }
    // The leader's lease expires while its transaction is still open.
    fixture.psql("SET synchronous_commit = local; UPDATE leases SET ends_at = 'epoch'");
    let takeover = renew(&other);
    assert!(!takeover.is_finished(), "a takeover must wait for the holder's transaction");
    fixture.set_standbys("");
    assert!(matches!(runtime().block_on(ticking).unwrap(), Ok(Reply::Ticked { .. })));
    let (new_term, _) = runtime().block_on(takeover).unwrap().unwrap();
    assert_eq!(new_term, term.map(|term| term + 1));
    let stale_command = [TenantProposal { proposal: tick(0), tenant: None, bucket: None }].into();
    let stale_command = runtime().block_on(leader.apply(stale_command, LockMode::Exclusive, old_fence));
    assert_eq!(stale_command.unwrap_err().code, ErrorCode::NotLeader);
}

#[test]
fn cancelled_renewal_closes_its_connection() {
    let server = Server::shared();
    let url = server.database();
    let database = url.rsplit('=').next().unwrap();
    runtime().block_on(async {
        let filer = open_filer(&url, false).await;
        let other = Address::parse(&url, None).unwrap().connect().await.unwrap();
        other.batch_execute("BEGIN; LOCK TABLE leases").await.unwrap();
        let renewing = filer.clone();
        let renewing = tokio::spawn(async move { renewing.renew().await.map(drop) });
        let waiting =
            "SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'";
        while !renewing.is_finished() && server.psql(database, waiting).is_empty() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        renewing.abort();
        assert!(renewing.await.unwrap_err().is_cancelled());
        assert_eq!(filer.pool.status().size, 0, "the busy connection must not return to the pool");
        drop(other);
        filer.renew().await.unwrap();
        assert_eq!(filer.pool.status().size, 1);
    });
}
