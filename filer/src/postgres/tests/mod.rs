//! Runs the test histories of the other engines on PostgreSQL, plus tests specific to a shared database.

mod faults;
mod plans;
mod shared_index;
mod side_by_side;
mod walks;

use std::cell::RefCell;
use std::sync::OnceLock;

use hay_common::clock::SystemClock;
use hay_common::ids::SessionId;
use hay_common::random::SystemRandom;
use hay_namespace::command::*;
use hay_namespace::model::*;
use hay_namespace::rows::MemoryRows;
use hay_namespace::schema::values::*;
use hay_real_postgres::Postgres as Server;
use tokio::runtime::{Builder, Runtime};

use super::*;

const CLUSTER: ClusterId = ClusterId(uuid::Uuid::from_u128(5));

fn runtime() -> &'static Runtime {
    static RUNTIME: OnceLock<Runtime> = OnceLock::new();
    RUNTIME.get_or_init(|| Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap())
}

fn deps() -> (SharedClock, SharedRandom) {
    (SystemClock::shared(), SystemRandom::shared().unwrap())
}

/// Opens the database at `url` as a filer. `is_distributed` imitates Citus: tables are not partitioned and
/// all writes are exclusive.
async fn opened(url: &str, is_distributed: bool) -> Arc<Postgres> {
    let address = Address::parse(url, None).unwrap();
    let client = address.connect().await.unwrap();
    migrations::migrate(&client, CLUSTER, is_distributed).await.unwrap();
    Postgres::over(&address, Durability::Sync, "here:1", Isolation { is_distributed }, deps()).unwrap()
}

/// How the commands of a history are applied.
#[derive(Debug, Clone, Copy)]
struct How {
    is_distributed: bool,
    /// Run client commands in a lane, as if concurrently with others.
    beside: bool,
    /// Apply each batch in one transaction.
    together: bool,
}

struct Stored {
    url: String,
    how: How,
    postgres: Arc<Postgres>,
    applied: usize,
}

impl Stored {
    fn new(how: How) -> Self {
        let url = Server::shared().database();
        let postgres = runtime().block_on(opened(&url, how.is_distributed));
        Self { url, how, postgres, applied: 0 }
    }

    fn transaction(&self, proposals: &[Proposal]) -> Vec<Reply> {
        let is_client = proposals.iter().all(|proposal| matches!(proposal.op, Op::Client(_)));
        let beside = self.how.beside && is_client && !self.how.is_distributed;
        let turn = if beside { Turn::of(tenant()) } else { Turn::Alone };
        let asked = proposals.iter().map(|p| Asked { proposal: p.clone(), tenant: Some(tenant()) }).collect();
        let replies = runtime().block_on(self.postgres.apply(asked, turn, None)).unwrap();
        replies.into_iter().map(Result::unwrap).collect()
    }
}

impl Engine for Stored {
    fn apply(&mut self, proposals: &[Proposal]) -> Vec<Reply> {
        self.applied += proposals.len();
        let at_once = if self.how.together { proposals.len() } else { 1 };
        proposals.chunks(at_once).flat_map(|some| self.transaction(some)).collect()
    }

    fn read(&self, look: &mut dyn FnMut(&dyn Rows)) {
        let look = RefCell::new(look);
        let seen = self.postgres.look(&|rows| {
            (look.borrow_mut())(rows);
            Ok(())
        });
        seen.unwrap();
    }

    fn restart(&mut self, _crash: bool) {
        self.postgres = runtime().block_on(opened(&self.url, self.how.is_distributed));
    }
}

fn lives_random_histories(seeds: std::ops::Range<u64>) -> usize {
    let mut operations = 0;
    for seed in seeds {
        let how = How { is_distributed: seed % 8 == 0, beside: seed % 8 != 1, together: seed % 2 == 0 };
        let run = std::panic::catch_unwind(|| {
            let mut stored = Stored::new(how);
            let mut history = History::new(&mut stored, seed);
            history.run(120);
            history.finish();
            stored.applied
        });
        operations += run.unwrap_or_else(|_| panic!("{how:?}, seed {seed}"));
    }
    operations
}

#[test]
fn random_histories_agree_with_the_reference_in_postgresql() {
    let each = hay_simulated_disk::seed_count(16);
    let halves = std::thread::scope(|threads| {
        let halves = [1000..1000 + each, 1000 + each..1000 + 2 * each]
            .map(|seeds| threads.spawn(|| lives_random_histories(seeds)));
        halves.map(|half| half.join().expect("both halves"))
    });
    let operations: usize = halves.iter().sum();
    assert!(operations as u64 >= each * 10_000 / 16, "{operations}");
}

fn commands(count: u64) -> Vec<Proposal> {
    let session = SessionId::from_random(9);
    let mut all =
        vec![bootstrap(), Proposal { wall_ms: START_MS, op: Op::OpenSessions { sessions: vec![session] } }];
    all.extend((1..=count).map(|n| {
        let wanted = put(&format!("d{}/{n}", n % 7), with_copy(n % 50, u128::from(n) + 100));
        let command = ClientCommand { token: TOKEN, session, sequence: n, action: Action::PutFile(wanted) };
        Proposal { wall_ms: START_MS + n, op: Op::Client(command) }
    }));
    all
}

#[test]
fn it_holds_the_same_rows_as_every_engine() {
    let mut memory = MemoryRows::new();
    let replies: Vec<_> = commands(200).chunks(17).map(|some| Engine::apply(&mut memory, some)).collect();
    for (is_distributed, beside, together) in
        [(false, true, true), (false, true, false), (false, false, true), (true, false, true)]
    {
        let how = How { is_distributed, beside, together };
        let mut stored = Stored::new(how);
        assert!(
            commands(200).chunks(17).map(|some| stored.apply(some)).eq(replies.iter().cloned()),
            "{how:?}"
        );
        assert_eq!(dump(&stored), dump(&memory), "{how:?}");
        stored.restart(true);
        assert_eq!(dump(&stored), dump(&memory), "{how:?}, after a restart");
    }
}

#[test]
fn tenants_share_in_it() {
    for is_distributed in [false, true] {
        market::tenants_share(&mut Stored::new(How { is_distributed, beside: true, together: true }));
    }
}

#[test]
fn tenants_are_charged_in_it() {
    for is_distributed in [false, true] {
        charged::tenants_are_charged(&mut Stored::new(How { is_distributed, beside: true, together: true }));
    }
}

#[test]
fn tenants_trade_in_it() {
    let how = How { is_distributed: false, beside: true, together: true };
    trade::trades(&mut Stored::new(how), 200, 80);
}

#[test]
fn files_are_cut_in_it() {
    for is_distributed in [false, true] {
        chunked::files_are_cut(&mut Stored::new(How { is_distributed, beside: true, together: true }));
    }
}

#[test]
fn tenants_encrypt_in_it() {
    for is_distributed in [false, true] {
        encrypted::tenants_encrypt(&mut Stored::new(How { is_distributed, beside: true, together: true }));
    }
}

#[test]
fn tenants_link_to_each_other_in_it() {
    for is_distributed in [false, true] {
        linked::tenants_link(&mut Stored::new(How { is_distributed, beside: true, together: true }));
    }
}

#[test]
fn tenants_use_a_space_in_it() {
    for is_distributed in [false, true] {
        spaces::tenants_use_a_space(&mut Stored::new(How { is_distributed, beside: true, together: true }));
    }
}

#[test]
fn files_come_by_several_requests_in_it() {
    for (is_distributed, seed) in [(false, 200), (true, 201)] {
        let mut stored = Stored::new(How { is_distributed, beside: true, together: true });
        uploading::Uploads::new(&mut stored, seed).run(100);
    }
}

#[test]
fn large_files_fold_in_it() {
    for (is_distributed, seed) in [(false, 400), (true, 401)] {
        let mut stored = Stored::new(How { is_distributed, beside: true, together: true });
        folded::large_files_fold(&mut stored, seed, 12);
        folded::shared_leaves_are_taken_back(&mut Stored::new(stored.how));
    }
}

#[test]
fn files_are_made_of_others_in_it() {
    for is_distributed in [false, true] {
        let how = How { is_distributed, beside: true, together: true };
        composed::files_are_made_of_others(&mut Stored::new(how));
    }
}

#[test]
fn tenants_have_users_in_it() {
    for is_distributed in [false, true] {
        staff::lets_users_in(&mut Stored::new(How { is_distributed, beside: true, together: true }));
    }
}

#[test]
fn it_keeps_an_audit_log() {
    for is_distributed in [false, true] {
        audited::keeps_an_audit_log(&mut Stored::new(How { is_distributed, beside: true, together: true }));
    }
}

#[test]
fn tables_are_made_once_and_those_of_a_newer_program_are_left_alone() {
    let server = Server::shared();
    let url = server.database();
    let database = url.rsplit('=').next().unwrap();
    let address = Address::parse(&url, None).unwrap();
    runtime().block_on(async {
        let opening_of = |cluster| Postgres::open(&address, cluster, Durability::Async, "here:1", deps());
        let opening = || opening_of(CLUSTER);
        // Filers that start together take turns migrating.
        let (one, other) = futures::join!(opening(), opening());
        assert!(one.is_ok() && other.is_ok());
        let foreign = opening_of(ClusterId::from_random(6)).await;
        assert!(matches!(foreign, Err(OpenError::Foreign { found: CLUSTER, .. })));
        server.ask(database, "INSERT INTO haystore_versions VALUES (99, now())");
        match opening().await {
            Err(OpenError::Newer { found, .. }) => assert_eq!(found, 99),
            other => panic!("{:?}", other.err()),
        }
    });
    assert_eq!(server.ask(database, "SELECT count(*) FROM haystore_versions WHERE version = 1"), "1");
    assert_eq!(server.ask(database, "SELECT count(*) FROM pg_class WHERE relname ~ '^files_[0-9]+$'"), "16");
}
