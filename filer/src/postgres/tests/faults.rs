//! Tests with SQL injection attempts and database failures.

use hay_common::ids::{EntryId, PrincipalId};
use hay_namespace::query::{self, ListQuery, WantedChunks};
use tokio::task::JoinHandle;

use super::*;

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
fn sql_in_every_text_is_text() {
    let how = How { is_distributed: false, beside: true, together: false };
    let (mut stored, mut memory) = (Stored::new(how), MemoryRows::new());
    let mut both = |proposal: Proposal| {
        let wanted = Engine::apply(&mut memory, std::slice::from_ref(&proposal)).remove(0);
        assert_eq!(stored.apply(std::slice::from_ref(&proposal)).remove(0), wanted, "{proposal:?}");
        wanted
    };
    commands(0).into_iter().for_each(|proposal| drop(both(proposal)));
    let mut sequence = 0;
    for (n, text) in HOSTILE.into_iter().enumerate() {
        let idempotency = Some(Idempotency { key: text.to_owned(), fingerprint: [n as u8; 32] });
        let id = n as u128 + 1;
        let wanted = PutFile {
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
            at_once: 9,
            idempotency: None,
        };
        let tenant = TenantId::from_random(id + 100);
        let change = |change| Action::Administer(Administer { change, idempotency: None });
        let actions = [
            Action::PutFile(wanted),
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
            both(client(sequence, action));
        }
        both(Proposal {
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
    assert_eq!(dump(&stored), dump(&memory));
    for text in HOSTILE {
        view(&stored, |rows| {
            let found =
                query::resolve(rows, &TOKEN, &format!("to {text}"), WantedChunks::default()).unwrap().0;
            assert_eq!(found.content_type.as_deref(), Some(text));
            let after = ListQuery { after: format!("to {text}"), ..ListQuery::default() };
            query::list(rows, &TOKEN, &after).unwrap();
        });
    }
}

#[test]
fn a_query_that_passes_over_a_lost_connection_is_asked_again() {
    let server = Server::shared();
    let url = server.database();
    let database = url.rsplit('=').next().unwrap();
    let postgres = runtime().block_on(opened(&url, false));
    let looks = std::cell::Cell::new(0);
    let could_read = postgres.look(&|rows| {
        looks.set(looks.get() + 1);
        if looks.get() == 1 {
            let others =
                "FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid()";
            server.ask(database, &format!("SELECT pg_terminate_backend(pid) {others}"));
        }
        // Swallow the error, like a batch that has one result per item.
        Ok(rows.get(&keys::log_time()).is_ok())
    });
    assert_eq!((could_read.unwrap(), looks.get()), (true, 2));
}

#[test]
fn a_database_that_dies_in_the_middle_of_transactions_loses_nothing_and_does_nothing_twice() {
    let mut server = Server::start(&[]);
    let url = server.database();
    let postgres = runtime().block_on(async {
        let postgres = opened(&url, false).await;
        for proposal in commands(0) {
            postgres.propose(proposal).await.unwrap();
        }
        postgres
    });
    let mut next = 1;
    for round in 0..3 {
        let work: Vec<_> = (next..next + 300)
            .map(|n| {
                let postgres = postgres.clone();
                let action = Action::PutFile(put(&format!("r{round}/{n}"), with_copy(n, u128::from(n))));
                runtime().spawn(async move {
                    // Like a gateway, resend the same command until it has a definite result.
                    loop {
                        match postgres.propose(client(n, action.clone())).await {
                            Ok(reply) => return reply,
                            Err(failure) => {
                                let is_passing = [ErrorCode::Unavailable, ErrorCode::DeadlineExceeded];
                                assert!(is_passing.contains(&failure.code), "{failure:?}");
                                tokio::time::sleep(Duration::from_millis(50)).await;
                            }
                        }
                    }
                })
            })
            .collect();
        let done = || work.iter().filter(|task| task.is_finished()).count();
        while done() < 50 {
            std::thread::sleep(Duration::from_millis(1));
        }
        server.kill();
        let before = done();
        server.start_again();
        let replies = runtime().block_on(futures::future::join_all(work));
        println!("round {round}: killed after {before} of 300 commands");
        for reply in replies {
            // A command applied twice would have found the file already there.
            let reply = reply.unwrap();
            assert!(matches!(reply, Reply::Client(Ok(Answer::Put { created: true, .. }))), "{reply:?}");
        }
        next += 300;
    }
    let how = How { is_distributed: false, beside: true, together: true };
    let counters = audit(&Stored { url, how, postgres, applied: 0 });
    assert_eq!((counters.references, counters.copies), (900, 900));
}

#[test]
fn a_query_that_panics_leaves_no_open_transaction_to_the_next() {
    let url = Server::shared().database();
    let (here, elsewhere) = runtime().block_on(async {
        let filers = (opened(&url, false).await, opened(&url, false).await);
        for proposal in commands(0) {
            filers.1.propose(proposal).await.unwrap();
        }
        filers
    });
    let is_there =
        |rows: &dyn Rows| -> Result<bool, Refusal> { Ok(rows.get(&keys::entry(tenant(), b"f"))?.is_some()) };
    runtime().block_on(async {
        let panics = here.query(|rows: &dyn Rows| -> Result<(), Refusal> {
            let seen = rows.get(&keys::log_time())?;
            panic!("a fault of the query, which saw {seen:?}")
        });
        assert_eq!(panics.await.unwrap_err().code, ErrorCode::Internal);
        let action = Action::PutFile(put("f", with_copy(1, 1)));
        assert!(matches!(elsewhere.propose(client(1, action)).await, Ok(Reply::Client(Ok(_)))));
        // The only connection must have been closed. Inside the old transaction, the new file would be
        // invisible.
        assert!(here.query(is_there).await.unwrap());
    });
}

/// A filer on a database whose commits can be made to wait for a synchronous standby.
struct Confirmed {
    server: Server,
    database: String,
    filer: Arc<Postgres>,
}

impl Confirmed {
    fn new() -> Self {
        let server = Server::start(&[]);
        let url = server.database();
        let filer = runtime().block_on(async {
            let filer = opened(&url, false).await;
            for proposal in commands(0) {
                filer.propose(proposal).await.unwrap();
            }
            filer
        });
        let database = url.rsplit('=').next().unwrap().to_owned();
        Self { server, database, filer }
    }

    fn ask(&self, sql: &str) -> String {
        self.server.ask(&self.database, sql)
    }

    fn set_standbys(&self, names: &str) {
        self.ask(&format!("ALTER SYSTEM SET synchronous_standby_names = '{names}'"));
        self.ask("SELECT pg_reload_conf()");
    }

    /// Returns the ids of the backends that are waiting for a standby, one per line.
    fn waiting(&self) -> String {
        self.ask("SELECT pid FROM pg_stat_activity WHERE wait_event = 'SyncRep'")
    }

    /// Starts a put that waits for a nonexistent standby. Returns its task and the id of its backend.
    fn put_for_nobody(&self) -> (JoinHandle<Result<Reply, Failure>>, String) {
        self.wait_for_nobody(|n| {
            client(n, Action::PutFile(put(&format!("f{n}"), with_copy(n, u128::from(n)))))
        })
    }

    /// Sends `command` repeatedly until one waits for a nonexistent standby.
    fn wait_for_nobody(
        &self,
        command: impl Fn(u64) -> Proposal,
    ) -> (JoinHandle<Result<Reply, Failure>>, String) {
        self.set_standbys("nobody");
        // The setting takes a moment to apply. Until then, commands complete immediately.
        let waits = (1..).find_map(|n| {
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
        waits.unwrap()
    }

    /// Calls `settled` and returns once `place` backends are waiting for the standby.
    fn settle(&self, place: usize) -> JoinHandle<Result<(), Failure>> {
        let filer = self.filer.clone();
        let settled = runtime().spawn(async move { filer.settled().await });
        while !settled.is_finished() && self.waiting().lines().count() < place {
            std::thread::sleep(Duration::from_millis(5));
        }
        assert!(!settled.is_finished(), "it did not wait");
        settled
    }
}

/// The first attempt commits locally, and its connection is terminated while it waits for the standby.
#[test]
fn a_repeated_command_is_answered_once_the_standby_has_the_first() {
    let confirmed = Confirmed::new();
    let (pending, first) = confirmed.put_for_nobody();
    confirmed.ask(&format!("SELECT pg_terminate_backend({first})"));
    // The filer retries and finds the stored reply.
    let mut second = confirmed.waiting();
    while !pending.is_finished() && (second.is_empty() || second == first) {
        std::thread::sleep(Duration::from_millis(5));
        second = confirmed.waiting();
    }
    assert!(!pending.is_finished(), "nobody but the first database has what was acknowledged");
    // A caller that only looks up a stored reply must wait too.
    let settled = confirmed.settle(2);
    confirmed.set_standbys("");
    runtime().block_on(settled).unwrap().unwrap();
    let reply = runtime().block_on(pending).unwrap();
    assert!(matches!(reply, Ok(Reply::Client(Ok(Answer::Put { created: true, .. })))), "{reply:?}");
}

/// Regression test: renewals that waited for the standby returned busy connections to the pool when they
/// timed out, which starved queries.
#[test]
fn while_a_standby_is_away_filers_are_seen_and_nobody_gets_a_connection_that_waits() {
    let confirmed = Confirmed::new();
    let (pending, _) = confirmed.put_for_nobody();
    let filer = confirmed.filer.clone();
    let renewed = runtime().spawn(async move { filer.renew().await.map(drop) });
    while !renewed.is_finished() && confirmed.waiting().lines().count() < 2 {
        std::thread::sleep(Duration::from_millis(5));
    }
    assert!(renewed.is_finished(), "it waits for the standby");
    runtime().block_on(renewed).unwrap().unwrap();
    let settled = confirmed.settle(2);
    settled.abort();
    assert!(runtime().block_on(settled).unwrap_err().is_cancelled());
    let pool = confirmed.filer.pool.status();
    assert_eq!(pool.size - pool.available, 2, "both still wait");
    confirmed.set_standbys("");
    runtime().block_on(pending).unwrap().unwrap();
}

/// Regression test: a background transaction that kept the lease row locked blocked the renewals of all
/// filers.
#[test]
fn while_the_background_waits_for_a_standby_leases_are_renewed_and_none_is_taken_over() {
    let confirmed = Confirmed::new();
    let leader = confirmed.filer.clone();
    let other = runtime().block_on(opened(&confirmed.server.url(&confirmed.database), false));
    let tick = |n: u64| Proposal { wall_ms: START_MS + n, op: Op::Tick };
    let (term, _) = runtime().block_on(leader.renew()).unwrap();
    leader.term.send_replace(term);
    let old = leader.fence();
    let (ticking, _) = confirmed.wait_for_nobody(tick);
    let renew = |filer: &Arc<Postgres>| {
        let filer = filer.clone();
        let renewing = runtime().spawn(async move { filer.renew().await });
        let waiting = "SELECT pid FROM pg_stat_activity WHERE wait_event_type = 'Lock'";
        while !renewing.is_finished() && confirmed.ask(waiting).is_empty() {
            std::thread::sleep(Duration::from_millis(5));
        }
        renewing
    };
    for (filer, expected) in [(&leader, term), (&other, None)] {
        let renewing = renew(filer);
        assert!(renewing.is_finished(), "it waits for what the background does");
        let (held, standing) = runtime().block_on(renewing).unwrap().unwrap();
        assert_eq!((held, standing.leader), (expected, Some(leader.member())));
    }
    // The leader's lease expires while its transaction is still open.
    confirmed.ask("SET synchronous_commit = local; UPDATE leases SET ends_at = 'epoch'");
    let taking = renew(&other);
    assert!(!taking.is_finished(), "two filers do the background's work");
    confirmed.set_standbys("");
    assert!(matches!(runtime().block_on(ticking).unwrap(), Ok(Reply::Ticked { .. })));
    let (taken, _) = runtime().block_on(taking).unwrap().unwrap();
    assert_eq!(taken, term.map(|term| term + 1));
    let late = [Asked { proposal: tick(0), tenant: None }].into();
    let late = runtime().block_on(leader.apply(late, Turn::Alone, old));
    assert_eq!(late.unwrap_err().code, ErrorCode::NotLeader);
}

#[test]
fn a_renewal_that_is_given_up_takes_its_connection_along() {
    let server = Server::shared();
    let url = server.database();
    let database = url.rsplit('=').next().unwrap();
    runtime().block_on(async {
        let filer = opened(&url, false).await;
        let other = Address::parse(&url, None).unwrap().connect().await.unwrap();
        other.batch_execute("BEGIN; LOCK TABLE leases").await.unwrap();
        let renewing = filer.clone();
        let renewing = tokio::spawn(async move { renewing.renew().await.map(drop) });
        let waiting =
            "SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'";
        while !renewing.is_finished() && server.ask(database, waiting).is_empty() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        renewing.abort();
        assert!(renewing.await.unwrap_err().is_cancelled());
        assert_eq!(filer.pool.status().size, 0, "the database is still at it");
        drop(other);
        filer.renew().await.unwrap();
        assert_eq!(filer.pool.status().size, 1);
    });
}
