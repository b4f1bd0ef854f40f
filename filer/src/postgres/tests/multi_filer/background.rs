//! Tests that background commands and imports run beside tenants' commands, and are ordered with them. A row
//! lock holds one transaction open while others commit.

use hay_common::ids::ImportId;
use hay_namespace::limits::{SESSION_TTL, SESSIONS_MAX};
use hay_namespace::shares::{ImportShared, Sharing, SharingChange};
use tokio::task::JoinHandle;

use super::tenants::{WAITING, id, put_file};
use super::*;
use crate::limits::POSTGRES_GC_COPIES_MAX;
use crate::postgres::database::Postgres;

const MARK: Op = Op::MarkGarbage { grace_ms: 0, max: 100 };
/// Stops a background command after it has taken its locks and its snapshot.
const LEASE: &str = "leases";

/// Stops a tenant's command in the middle of its writes.
fn feed(tenant: u8) -> String {
    format!("feeds WHERE tenant_id = '{}'", id(tenant).0)
}

fn job(op: Op) -> Proposal {
    Proposal { wall_ms: START_MS + 1_000, op }
}

fn open_session(n: u128) -> Proposal {
    job(Op::OpenSessions { sessions: vec![SessionId::from_random(n)] })
}

fn progress(done: u64) -> Reply {
    Reply::Progress { done, more: false }
}

struct Fixture {
    url: String,
    filer: Arc<Postgres>,
    blocker: deadpool_postgres::ClientWrapper,
    observer: deadpool_postgres::ClientWrapper,
}

impl Fixture {
    /// Tenant 1 has the file `f1`, and tenant 2 has `f2`.
    fn new(is_distributed: bool) -> Self {
        let (url, (clock, random)) = (Server::shared().database(), deps());
        let address = Address::parse(&url, None).unwrap().distributed(is_distributed);
        let fixture = runtime().block_on(async {
            let filer =
                Postgres::open(&address, CLUSTER, Durability::Sync, "here:1", clock, random).await.unwrap();
            filer.term.send_replace(filer.renew().await.unwrap().0);
            Self {
                url,
                filer,
                blocker: address.connect().await.unwrap(),
                observer: address.connect().await.unwrap(),
            }
        });
        for proposal in [
            bootstrap_of(1),
            bootstrap_of(2),
            open_session(9),
            job(Op::ActivateVersion { version: STATE_VERSION }),
        ] {
            fixture.run(proposal);
        }
        (1..=2).for_each(|tenant| fixture.put(tenant, tenant.into()));
        fixture
    }

    fn run(&self, proposal: Proposal) -> Reply {
        runtime().block_on(self.filer.propose(proposal)).unwrap()
    }

    fn put(&self, tenant: u8, n: u64) {
        runtime().block_on(put_file(self.filer.clone(), tenant, n));
    }

    fn act(&self, tenant: u8, sequence: u64, action: Action) {
        let reply = self.run(client(tenant, 9, sequence, action));
        assert!(matches!(reply, Reply::Client(Ok(_))), "{reply:?}");
    }

    /// Shares tenant 1's file, and returns the action that imports it.
    fn share(&self) -> Action {
        let share = multi_tenant::share_of("f1", 1);
        let (import, reference) = (ImportId::from_random(1 << 90), share.reference);
        self.act(1, 3, Action::Sharing(Sharing { change: SharingChange::Create(share), idempotency: None }));
        let import =
            ImportShared { import, reference, password: None, target: "in".to_owned(), batch_size: 10 };
        Action::Sharing(Sharing { change: SharingChange::Import(import), idempotency: None })
    }

    fn sql(&self, sql: &str) {
        runtime().block_on(self.blocker.batch_execute(sql)).unwrap();
    }

    fn finds(&self, sql: &str) -> bool {
        !runtime().block_on(self.observer.query(sql, &[])).unwrap().is_empty()
    }

    /// Starts a command, and returns once it waits for a lock of the kind `event`.
    fn start(&self, proposal: Proposal, event: &str) -> JoinHandle<Reply> {
        let filer = self.filer.clone();
        let pending = runtime().spawn(async move { filer.propose(proposal).await.unwrap() });
        self.await_lock(&pending, event);
        pending
    }

    fn await_lock(&self, pending: &JoinHandle<Reply>, event: &str) {
        while !self.finds(&format!("{WAITING} AND wait_event = '{event}'")) {
            assert!(!pending.is_finished(), "the command must wait");
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    fn hold(&self, rows: &str, proposal: Proposal) -> JoinHandle<Reply> {
        self.sql(&format!("BEGIN; SELECT FROM {rows} FOR UPDATE"));
        self.start(proposal, "transactionid")
    }

    /// Panics if the command has timed out, as it does if the test has waited for it.
    fn release(&self, pending: JoinHandle<Reply>) -> Reply {
        self.sql(&format!("ROLLBACK; {UNLOCK}"));
        runtime().block_on(pending).unwrap()
    }

    fn verify(&self) -> Counters {
        verify_counters(&self.filer, &self.url)
    }
}

#[test]
fn clients_commit_during_each_background_command() {
    let fixture = Fixture::new(false);
    let merge = Op::Merge(Merge { hash: chunk(1).hash, winner: copy(1).id, loser: copy(2).id, max: 1 });
    let ops = [
        Op::Tick,
        Op::Expire,
        Op::ExpireAudit { kept_ms: 0, max: 1 },
        Op::Drain,
        Op::ClearTenants,
        MARK,
        merge,
    ];
    for (n, op) in (10..).zip(ops) {
        let pending = fixture.hold(LEASE, job(op));
        fixture.put(1, n);
        fixture.run(open_session(n.into()));
        fixture.release(pending);
    }
    assert_eq!(fixture.verify().sessions, 8);
}

#[test]
fn clients_commit_during_a_background_command_in_the_distributed_mode() {
    let fixture = Fixture::new(true);
    let log_time = runtime().block_on(fixture.filer.query(|rows| Ok(rows.get(&keys::log_time())?)));
    let replicas = format!(r"haystore_rows WHERE value = '\x{}'", hex::encode(log_time.unwrap().unwrap()));
    let pending = fixture.hold(&replicas, job(Op::Tick));
    fixture.run(open_session(10));
    fixture.run(bootstrap_of(3));
    fixture.act(2, 4, fixture.share());
    fixture.release(pending);
}

#[test]
fn delete_with_an_old_log_time_is_not_queued_below_the_start() {
    let fixture = Fixture::new(false);
    fixture.act(2, 3, delete("f2", false));
    let pending = fixture.hold(&feed(1), client(1, 9, 4, delete("f1", false)));
    fixture.run(job(Op::Tick));
    assert_eq!(fixture.run(job(MARK)), progress(1));
    fixture.release(pending);
    assert_eq!(fixture.run(job(MARK)), progress(1), "the copy has leaked");
    assert_eq!(fixture.verify().delete_queue, 0);
}

#[test]
fn import_does_not_reference_a_copy_that_was_marked_meanwhile() {
    let fixture = Fixture::new(false);
    let pending = fixture.hold(&feed(2), client(2, 9, 4, fixture.share()));
    fixture.act(1, 5, delete("f1", false));
    assert_eq!(fixture.run(job(MARK)), progress(1));
    fixture.release(pending);
    assert_eq!(fixture.verify().references, 1);
}

#[test]
fn merge_does_not_choose_a_copy_that_was_released_meanwhile() {
    let fixture = Fixture::new(false);
    fixture.act(2, 3, Action::PutFile(put("same", with_copy(1, 3))));
    let merge = Merge { hash: chunk(1).hash, winner: copy(1).id, loser: copy(3).id, max: 1 };
    let pending = fixture.hold(LEASE, job(Op::Merge(merge)));
    fixture.act(1, 4, delete("f1", false));
    assert_eq!(fixture.release(pending), progress(0));
    fixture.verify();
}

#[test]
fn command_does_not_commit_in_a_session_that_was_removed_meanwhile() {
    let fixture = Fixture::new(false);
    let ms = START_MS + SESSION_TTL.as_millis() as u64;
    let log_time = LogTimeRow::new(ms, STATE_VERSION);
    fixture.run(job(Op::Load { rows: vec![(keys::log_time(), log_time.encode())] }));
    let pending = fixture.hold(&feed(1), client(1, 9, 3, delete("f1", false)));
    fixture.run(Proposal { wall_ms: ms + 2_000, op: Op::Tick });
    fixture.run(job(Op::Expire));
    let Reply::Client(Err(failure)) = fixture.release(pending) else { panic!("the command was applied") };
    assert_eq!(failure.code, ErrorCode::SessionExpired);
    assert!(!fixture.finds("SELECT FROM answers"));
}

#[test]
fn eviction_of_a_session_waits_for_writers() {
    let fixture = Fixture::new(false);
    let row = SessionRow { expires_ms: u64::MAX, highest: 0, used_ms: 0 }.encode();
    let rows =
        (100..100 + SESSIONS_MAX).map(|n| (keys::session(SessionId::from_random(n.into())), row.clone()));
    fixture.run(job(Op::Load { rows: rows.collect() }));
    fixture.sql(&format!("UPDATE counters SET sessions = {SESSIONS_MAX} WHERE sessions = 1"));
    fixture.sql(&LockMode::Tenant(id(1)).lock());
    let pending = fixture.start(open_session(10), "advisory");
    assert!(matches!(fixture.release(pending), Reply::Sessions(Ok(_))));
}

#[test]
fn background_command_locks_only_the_tenant_that_it_lost_to() {
    let fixture = Fixture::new(false);
    fixture.run(job(Op::Tick));
    fixture.run(bootstrap_of(3));
    let pending = fixture.hold(LEASE, job(Op::ExpireChanges { kept_ms: 0, max: 100 }));
    fixture.put(1, 3);
    fixture.sql(&format!("{}; ROLLBACK", LockMode::Tenant(id(1)).lock()));
    fixture.await_lock(&pending, "advisory");
    fixture.put(3, 4);
    fixture.release(pending);
    fixture.verify();
}

#[test]
fn garbage_is_collected_in_steps() {
    let (fixture, count) = (Fixture::new(false), u64::from(POSTGRES_GC_COPIES_MAX) + 3);
    for n in 10..10 + count {
        fixture.act(1, n, Action::PutFile(put("f1", with_copy(n, n.into()))));
    }
    let all_but_one = Op::MarkGarbage { grace_ms: 0, max: count as u32 - 1 };
    assert_eq!(fixture.run(job(all_but_one)), Reply::Progress { done: count - 1, more: true });
    assert!(
        fixture
            .finds("SELECT FROM content_copies WHERE state <> 'live' HAVING count(DISTINCT xmin::text) = 2")
    );
    assert_eq!(fixture.run(job(MARK)), progress(1));
    fixture.verify();
}
