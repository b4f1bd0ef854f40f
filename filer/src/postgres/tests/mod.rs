//! Runs the test histories of the other engines on PostgreSQL, plus tests specific to a shared database.

mod distributed;
mod faults;
mod multi_filer;
mod plans;
mod round_trips;
mod scans;
mod shared_index;

use std::cell::RefCell;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use hay_common::clock::{SharedClock, SystemClock};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ClusterId, SessionId, TenantId};
use hay_common::model::Durability;
use hay_common::random::{SharedRandom, SystemRandom};
use hay_namespace::command::*;
use hay_namespace::command::{Action, ClientCommand, Op, Proposal, Reply, TokenHash, client_command};
use hay_namespace::model::*;
use hay_namespace::refusal::Refusal;
use hay_namespace::rows::{MemoryRows, Rows, read};
use hay_namespace::schema::keys;
use hay_namespace::schema::values::STATE_VERSION;
use hay_namespace::schema::values::*;
use hay_real_postgres::Postgres as Server;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;

use super::access::locks::{ContendedTenants, Isolation, LockMode, UNLOCK};
use super::commands::proposal::TenantProposal;
use super::distributed::Commands;
use super::failure::TransactionError;
use super::*;
use crate::limits::POSTGRES_WRITES_MAX;
use crate::postgres::database::Postgres;

const CLUSTER: ClusterId = ClusterId(uuid::Uuid::from_u128(5));

fn runtime() -> &'static Runtime {
    static RUNTIME: OnceLock<Runtime> = OnceLock::new();
    RUNTIME.get_or_init(|| Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap())
}

fn deps() -> (SharedClock, SharedRandom) {
    (SystemClock::shared(), SystemRandom::shared().unwrap())
}

/// Opens the database at `url` as a filer. `is_citus` imitates Citus: tables are not partitioned and
/// all writes are exclusive.
async fn open_filer(url: &str, is_citus: bool) -> Arc<Postgres> {
    let address = Address::parse(url, None).unwrap();
    let client = address.connect().await.unwrap();
    migrations::migrate(&client, CLUSTER, is_citus).await.unwrap();
    let (clock, random) = deps();
    Postgres::with_pool(&address, Durability::Sync, "here:1", Isolation { is_citus }, clock, random).unwrap()
}

/// How the commands of a history are applied.
#[derive(Debug, Clone, Copy)]
struct RunMode {
    is_citus: bool,
    /// Run client commands under their tenant's lock, as if concurrently with others.
    concurrent: bool,
    /// Apply each batch in one transaction.
    batched: bool,
}

struct TestEngine {
    url: String,
    mode: RunMode,
    postgres: Arc<Postgres>,
    applied: usize,
}

impl TestEngine {
    fn new(mode: RunMode) -> Self {
        let url = Server::shared().database();
        let postgres = runtime().block_on(open_filer(&url, mode.is_citus));
        Self { url, mode, postgres, applied: 0 }
    }

    fn transaction(&self, proposals: &[Proposal]) -> Vec<Reply> {
        let is_client = proposals.iter().all(|proposal| matches!(proposal.op, Op::Client(_)));
        let concurrent = self.mode.concurrent && is_client && !self.mode.is_citus;
        let lock_mode = match proposals {
            _ if concurrent => LockMode::Tenant(tenant()),
            [proposal] if self.mode.concurrent => self.postgres.lock_mode(proposal, None),
            _ => LockMode::Exclusive,
        };
        let request = proposals
            .iter()
            .map(|p| TenantProposal { proposal: p.clone(), tenant: Some(tenant()), bucket: None })
            .collect();
        let replies = runtime().block_on(self.postgres.apply(request, lock_mode, None)).unwrap();
        replies.into_iter().map(Result::unwrap).collect()
    }
}

impl Engine for TestEngine {
    fn apply(&mut self, proposals: &[Proposal]) -> Vec<Reply> {
        self.applied += proposals.len();
        let batch_size = if self.mode.batched { proposals.len() } else { 1 };
        proposals.chunks(batch_size).flat_map(|batch| self.transaction(batch)).collect()
    }

    fn read(&self, query: &mut dyn FnMut(&dyn Rows)) {
        read_on(&self.postgres, query);
    }

    fn restart(&mut self, _crash: bool) {
        self.postgres = runtime().block_on(open_filer(&self.url, self.mode.is_citus));
    }
}

fn read_on(postgres: &Postgres, query: &mut dyn FnMut(&dyn Rows)) {
    let query = RefCell::new(query);
    let result = postgres.query_blocking(&|rows| {
        (query.borrow_mut())(rows);
        Ok(())
    });
    result.unwrap();
}

fn run_random_histories(seeds: std::ops::Range<u64>) -> usize {
    let mut operations = 0;
    for seed in seeds {
        let mode = RunMode { is_citus: seed % 8 == 0, concurrent: seed % 8 != 1, batched: seed % 2 == 0 };
        let run = std::panic::catch_unwind(|| {
            let mut engine = TestEngine::new(mode);
            let mut history = History::new(&mut engine, seed);
            history.run(120);
            history.finish();
            engine.applied
        });
        operations += run.unwrap_or_else(|_| panic!("{mode:?}, seed {seed}"));
    }
    operations
}

#[test]
fn random_histories_match_the_model_on_postgres() {
    let seeds_per_thread = if hay_simulated_disk::is_soak_run() { 16 } else { 2 };
    let halves = std::thread::scope(|threads| {
        let halves = [1000..1000 + seeds_per_thread, 1000 + seeds_per_thread..1000 + 2 * seeds_per_thread]
            .map(|seeds| threads.spawn(|| run_random_histories(seeds)));
        halves.map(|half| half.join().expect("a history thread panicked"))
    });
    let operations: usize = halves.iter().sum();
    assert!(operations as u64 >= seeds_per_thread * 10_000 / 16, "{operations}");
}

fn commands(count: u64) -> Vec<Proposal> {
    let session = SessionId::from_random(9);
    let mut all =
        vec![bootstrap(), Proposal { wall_ms: START_MS, op: Op::OpenSessions { sessions: vec![session] } }];
    all.extend((1..=count).map(|n| {
        let put_file = put(&format!("d{}/{n}", n % 7), with_copy(n % 50, u128::from(n) + 100));
        let command = ClientCommand { token: TOKEN, session, sequence: n, action: Action::PutFile(put_file) };
        Proposal { wall_ms: START_MS + n, op: Op::Client(command) }
    }));
    all
}

#[test]
fn rows_match_the_memory_engine() {
    let mut memory = MemoryRows::new();
    let replies: Vec<_> = commands(200).chunks(17).map(|batch| Engine::apply(&mut memory, batch)).collect();
    for (is_citus, concurrent, batched) in
        [(false, true, true), (false, true, false), (false, false, true), (true, false, true)]
    {
        let mode = RunMode { is_citus, concurrent, batched };
        let mut engine = TestEngine::new(mode);
        assert!(
            commands(200).chunks(17).map(|batch| engine.apply(batch)).eq(replies.iter().cloned()),
            "{mode:?}"
        );
        assert_eq!(dump(&engine), dump(&memory), "{mode:?}");
        engine.restart(true);
        assert_eq!(dump(&engine), dump(&memory), "{mode:?}, after a restart");
    }
}

#[test]
fn sharing_on_postgres() {
    for is_citus in [false, true] {
        multi_tenant::check_shares(&mut TestEngine::new(RunMode {
            is_citus,
            concurrent: true,
            batched: true,
        }));
    }
}

#[test]
fn charging_on_postgres() {
    for is_citus in [false, true] {
        charging_suite::check_charging(&mut TestEngine::new(RunMode {
            is_citus,
            concurrent: true,
            batched: true,
        }));
    }
}

#[test]
fn random_sharing_on_postgres() {
    let mode = RunMode { is_citus: false, concurrent: true, batched: true };
    sharing_history::run_sharing_history(&mut TestEngine::new(mode), 200, 80);
}

#[test]
fn trash_and_snapshots_on_postgres() {
    let mode = RunMode { is_citus: false, concurrent: true, batched: true };
    hay_namespace::model::undo_suite::run_undo_history(&mut TestEngine::new(mode), 2, 60);
}

#[test]
fn directory_quotas_on_postgres() {
    let mode = RunMode { is_citus: false, concurrent: true, batched: true };
    hay_namespace::model::quota_suite::run_quota_history(&mut TestEngine::new(mode), 2, 150);
}

#[test]
fn chunking_policies_on_postgres() {
    for is_citus in [false, true] {
        chunking_suite::check_chunking(&mut TestEngine::new(RunMode {
            is_citus,
            concurrent: true,
            batched: true,
        }));
    }
}

#[test]
fn encryption_on_postgres() {
    for is_citus in [false, true] {
        encryption_suite::check_encryption(&mut TestEngine::new(RunMode {
            is_citus,
            concurrent: true,
            batched: true,
        }));
    }
}

#[test]
fn links_on_postgres() {
    for is_citus in [false, true] {
        link_suite::check_links(&mut TestEngine::new(RunMode { is_citus, concurrent: true, batched: true }));
    }
}

#[test]
fn shared_namespaces_on_postgres() {
    for is_citus in [false, true] {
        namespace_suite::check_shared_namespaces(&mut TestEngine::new(RunMode {
            is_citus,
            concurrent: true,
            batched: true,
        }));
    }
}

#[test]
fn resumable_uploads_on_postgres() {
    for (is_citus, seed) in hay_simulated_disk::soak_cases([(false, 200), (true, 201)]) {
        let mut engine = TestEngine::new(RunMode { is_citus, concurrent: true, batched: true });
        upload_history::UploadHistory::new(&mut engine, seed).run(100);
    }
}

#[test]
fn s3_versions_and_parts_on_postgres() {
    for (is_citus, seed) in hay_simulated_disk::soak_cases([(true, 14), (false, 13)]) {
        let mut engine = TestEngine::new(RunMode { is_citus, concurrent: true, batched: true });
        let mut history = s3_suite::S3History::new(&mut engine, seed);
        history.run(50);
        history.delete_tenant();
    }
}

#[test]
fn manifest_dedup_on_postgres() {
    for (is_citus, seed) in hay_simulated_disk::soak_cases([(false, 400), (true, 401)]) {
        let mut engine = TestEngine::new(RunMode { is_citus, concurrent: true, batched: true });
        leaf_suite::run_leaf_history(&mut engine, seed, 12);
        leaf_suite::check_revoked_leaves(&mut TestEngine::new(engine.mode));
    }
}

#[test]
fn compose_on_postgres() {
    for is_citus in [false, true] {
        let mode = RunMode { is_citus, concurrent: true, batched: true };
        compose_suite::check_compose(&mut TestEngine::new(mode));
    }
}

#[test]
fn users_on_postgres() {
    for is_citus in [false, true] {
        principal_suite::check_principals(&mut TestEngine::new(RunMode {
            is_citus,
            concurrent: true,
            batched: true,
        }));
    }
}

#[test]
fn audit_log_on_postgres() {
    for is_citus in [false, true] {
        audit_suite::check_audit_log(&mut TestEngine::new(RunMode {
            is_citus,
            concurrent: true,
            batched: true,
        }));
    }
}

#[test]
fn migrations_run_once_and_newer_schema_is_refused() {
    let server = Server::shared();
    let url = server.database();
    let database = url.rsplit('=').next().unwrap();
    let address = Address::parse(&url, None).unwrap();
    runtime().block_on(async {
        let open_as_cluster = |cluster| {
            let (clock, random) = deps();
            Postgres::open(&address, cluster, Durability::Async, "here:1", clock, random)
        };
        let open_database = || open_as_cluster(CLUSTER);
        // Filers that start together take turns migrating.
        let (one, other) = futures::join!(open_database(), open_database());
        assert!(one.is_ok() && other.is_ok());
        let foreign = open_as_cluster(ClusterId::from_random(6)).await;
        assert!(matches!(foreign, Err(OpenError::Foreign { found: CLUSTER, .. })));
        server.psql(database, "INSERT INTO haystore_versions VALUES (99, now())");
        match open_database().await {
            Err(OpenError::Newer { found, .. }) => assert_eq!(found, 99),
            other => panic!("{:?}", other.err()),
        }
    });
    assert_eq!(server.psql(database, "SELECT count(*) FROM haystore_versions WHERE version = 1"), "1");
    assert_eq!(server.psql(database, "SELECT count(*) FROM pg_class WHERE relname ~ '^files_[0-9]+$'"), "16");
}
