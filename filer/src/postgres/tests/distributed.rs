//! Tests of the distributed mode. Each case runs on PostgreSQL, and in `make test-interop` on CockroachDB.

use std::sync::LazyLock;

use futures::future::join_all;
use hay_common::limits::SESSION_WINDOW;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};

use super::multi_filer::{TENANTS, bootstrap_of, client};
use super::*;
use crate::postgres::database::Postgres;

/// Creates a database and returns its connection string.
type NewDatabase<'d> = &'d dyn Fn() -> String;

async fn try_open(url: &str) -> Result<Arc<Postgres>, OpenError> {
    let (address, (clock, random)) = (Address::parse(url, None).unwrap().distributed(true), deps());
    Postgres::open(&address, CLUSTER, Durability::Sync, "here:1", clock, random).await
}

struct Filer {
    url: String,
    postgres: Arc<Postgres>,
}

impl Filer {
    fn open(url: String) -> Self {
        Self { postgres: runtime().block_on(try_open(&url)).unwrap(), url }
    }

    fn with_tenants(url: String) -> Self {
        let mut filer = Self::open(url);
        filer.apply(&commands(0));
        filer.apply(&(0..TENANTS).map(bootstrap_of).collect::<Vec<_>>());
        filer
    }
}

impl Engine for Filer {
    fn apply(&mut self, proposals: &[Proposal]) -> Vec<Reply> {
        let batches = proposals.chunk_by(|a, b| client_command(a).is_some() && client_command(b).is_some());
        let apply = |batch: &[Proposal]| {
            let item =
                |p: &Proposal| TenantProposal { proposal: p.clone(), tenant: Some(tenant()), bucket: None };
            runtime().block_on(self.postgres.apply(
                batch.iter().map(item).collect(),
                LockMode::Exclusive,
                None,
            ))
        };
        batches.flat_map(|batch| apply(batch).unwrap()).map(Result::unwrap).collect()
    }

    fn read(&self, query: &mut dyn FnMut(&dyn Rows)) {
        read_on(&self.postgres, query);
    }

    fn restart(&mut self, _crash: bool) {
        *self = Self::open(self.url.clone());
    }
}

/// Other tests hold transactions open. PostgreSQL would run out of room to track this many serializable queries
/// meanwhile, and report false conflicts.
static SERVER: LazyLock<Server> = LazyLock::new(|| Server::start(&[]));

fn on_postgres() -> String {
    SERVER.database()
}

fn file(tenant: u8, sequence: u64) -> Proposal {
    client(
        tenant,
        9,
        sequence,
        Action::PutFile(put(&format!("d/{sequence}"), with_copy(sequence, sequence.into()))),
    )
}

fn fixed_suites(database: NewDatabase<'_>) {
    let filer = || Filer::open(database());
    multi_tenant::check_shares(&mut filer());
    charging_suite::check_charging(&mut filer());
    chunking_suite::check_chunking(&mut filer());
    encryption_suite::check_encryption(&mut filer());
    link_suite::check_links(&mut filer());
    namespace_suite::check_shared_namespaces(&mut filer());
    compose_suite::check_compose(&mut filer());
    principal_suite::check_principals(&mut filer());
    audit_suite::check_audit_log(&mut filer());
    leaf_suite::check_revoked_leaves(&mut filer());
}

fn random_suites(database: NewDatabase<'_>) {
    let filer = || Filer::open(database());
    let mut engine = filer();
    let mut history = History::new(&mut engine, 1000);
    history.run(120);
    history.finish();
    let mut engine = filer();
    let mut history = s3_suite::S3History::new(&mut engine, 13);
    history.run(50);
    history.delete_tenant();
    if hay_simulated_disk::is_soak_run() {
        sharing_history::run_sharing_history(&mut filer(), 200, 80);
        undo_suite::run_undo_history(&mut filer(), 2, 60);
        quota_suite::run_quota_history(&mut filer(), 2, 150);
        upload_history::UploadHistory::new(&mut filer(), 200).run(100);
        leaf_suite::run_leaf_history(&mut filer(), 400, 12);
    }
}

/// Every command is sent to two filers at once.
fn racing_filers(database: NewDatabase<'_>) {
    let first = Filer::with_tenants(database());
    let second = Filer::open(first.url.clone());
    let send = async |n: u64| {
        let proposal = file(n as u8 % TENANTS, n);
        let replies = join_all([&first, &second].map(|filer| filer.postgres.propose(proposal.clone()))).await;
        assert!(
            matches!(replies[0], Ok(Reply::Client(Ok(Answer::Put { created: true, .. })))),
            "{replies:?}"
        );
        assert_eq!(replies[0], replies[1]);
    };
    runtime().block_on(join_all((1..=120).map(send)));
    assert_eq!(audit(&second).references, 120);
}

fn deposed_holder(database: NewDatabase<'_>) {
    let old = Filer::with_tenants(database());
    let (new, old) = (Filer::open(old.url).postgres, old.postgres);
    runtime().block_on(async {
        let tick = || Proposal { wall_ms: START_MS + 1, op: Op::Tick };
        old.term.send_replace(old.renew().await.unwrap().0);
        old.propose(tick()).await.unwrap();
        assert_eq!(new.renew().await.unwrap().0, None);
        // The old holder still believes in its term, like one that was paused.
        old.release_lease().await.unwrap();
        assert_eq!(new.renew().await.unwrap().0, Some(2));
        assert_eq!(old.propose(tick()).await.unwrap_err().code, ErrorCode::NotLeader);
    });
}

/// The sequence numbers wrap around the ring, and leave gaps in it.
fn reply_ring(database: NewDatabase<'_>) {
    let (mut filer, mut memory) = (Filer::open(database()), MemoryRows::new());
    let mut apply = |batch: &[Proposal]| assert_eq!(filer.apply(batch), Engine::apply(&mut memory, batch));
    apply(&commands(20));
    apply(&[bootstrap_of(1)]);
    let window = SESSION_WINDOW;
    for batch in
        [&[21, window - 1][..], &[window + 21], &[21], &[window, window - 1], &[window + 30, 3 * window]]
    {
        apply(&batch.iter().map(|sequence| file(1, *sequence)).collect::<Vec<_>>());
    }
    for sequence in [window + 30, 3 * window - 2, 3 * window + 5, 3 * window, 4 * window - 2] {
        apply(&[file(1, sequence)]);
    }
    // Only another command's slot shows that these are too old, and their late duplicates must be refused too.
    for late in [5 * window + 40, 7 * window + 50] {
        apply(&[file(1, late + window + 1), file(1, late)]);
        apply(&[file(1, late)]);
    }
    assert_eq!(dump(&filer), dump(&memory));
    scans::compare_scans(&filer, &memory, 150);
}

#[test]
fn fixed_suites_pass() {
    fixed_suites(&on_postgres);
}

#[test]
fn random_suites_pass() {
    random_suites(&on_postgres);
}

#[test]
fn command_sent_to_two_filers_applies_once() {
    racing_filers(&on_postgres);
}

#[test]
fn deposed_holder_changes_nothing() {
    deposed_holder(&on_postgres);
}

#[test]
fn reply_ring_matches_the_memory_engine() {
    reply_ring(&on_postgres);
}

#[test]
#[cfg(feature = "interop")]
fn interop_cases_pass_on_cockroach() {
    let is_soak = hay_simulated_disk::is_soak_run();
    let cluster = hay_real_postgres::Cockroach::start(if is_soak { 3 } else { 1 });
    let database = || cluster.database();
    racing_filers(&database);
    deposed_holder(&database);
    reply_ring(&database);
    if is_soak {
        fixed_suites(&database);
        random_suites(&database);
    }
}

#[test]
fn work_that_outlives_the_runtime_fails_without_a_panic() {
    let stopped = tokio::runtime::Runtime::new().unwrap();
    let postgres = stopped.block_on(try_open(&on_postgres())).unwrap();
    drop(stopped);
    let commands = Commands { items: &[], fence: None, supported_version: postgres.supported_version() };
    assert!(postgres.distributed.as_ref().unwrap().apply(commands).is_err());
    assert!(postgres.query_blocking(&|rows| Ok(rows.get(&[0xff])?)).is_err());
}

/// The tick stands for a revocation that the writer has not seen.
#[test]
fn older_write_cannot_commit_after_a_reader_has_missed_it() {
    let mut filer = Filer::with_tenants(on_postgres());
    let writer = runtime().block_on(Address::parse(&filer.url, None).unwrap().connect()).unwrap();
    let run = |sql: &str| runtime().block_on(writer.batch_execute(sql));
    for is_lookup in [false, true] {
        run(r"BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT value FROM haystore_rows WHERE key = '\x03'")
            .unwrap();
        filer.apply(&[Proposal { wall_ms: START_MS + 1_000 + u64::from(is_lookup), op: Op::Tick }]);
        if is_lookup {
            assert!(runtime().block_on(filer.postgres.read_batch([vec![0xff]].into())).is_ok());
        } else {
            filer.read(&mut |rows| assert_eq!(rows.get(&[0xff]).unwrap(), None));
        }
        let error = run(r"INSERT INTO haystore_rows VALUES ('\xff', ''); COMMIT").unwrap_err();
        assert_eq!(error.code().unwrap().code(), "40001");
        run("ROLLBACK").unwrap();
    }
}

/// A tick has no stored reply, so only the writer's row can keep it from being applied twice.
#[test]
fn commit_with_a_lost_acknowledgement_applies_once() {
    const SOCKET: &str = ".s.PGSQL.5432";
    let (url, dir, is_armed) =
        (on_postgres(), tempfile::tempdir().unwrap(), Arc::new(AtomicBool::new(false)));
    let (host, settings) = url.split_once(' ').unwrap();
    let socket = std::path::Path::new(host.trim_start_matches("host=")).join(SOCKET);
    let listener = runtime().block_on(async { UnixListener::bind(dir.path().join(SOCKET)).unwrap() });
    let trigger = is_armed.clone();
    runtime().spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let (mut from_server, mut to_server) = UnixStream::connect(&socket).await.unwrap().into_split();
            let ((mut from_client, mut to_client), trigger) = (client.into_split(), trigger.clone());
            tokio::spawn(async move { tokio::io::copy(&mut from_client, &mut to_server).await });
            tokio::spawn(async move {
                let mut buffer = vec![0; 1 << 16];
                while let Ok(length @ 1..) = from_server.read(&mut buffer).await {
                    let is_commit = String::from_utf8_lossy(&buffer[..length]).contains("COMMIT");
                    let is_lost = is_commit && trigger.swap(false, Ordering::Relaxed);
                    if is_lost || to_client.write_all(&buffer[..length]).await.is_err() {
                        return;
                    }
                }
            });
        }
    });
    let (mut filer, mut memory) =
        (Filer::open(format!("host={} {settings}", dir.path().display())), MemoryRows::new());
    for proposal in commands(3).into_iter().chain([Proposal { wall_ms: 2 * START_MS, op: Op::Tick }]) {
        is_armed.store(true, Ordering::Relaxed);
        let batch = [proposal];
        assert_eq!(filer.apply(&batch), Engine::apply(&mut memory, &batch));
        assert!(!is_armed.load(Ordering::Relaxed));
    }
    assert_eq!(dump(&filer), dump(&memory));
}

#[test]
fn unsuitable_database_is_refused_with_the_reason() {
    let refusal = |url: &str| runtime().block_on(try_open(url)).err().unwrap().to_string();
    for (function, result, reason) in [
        ("version()", "CockroachDB CCL v2.1.11", "CockroachDB 2.1 is too old"),
        ("current_setting(text)", "read committed", "serializable isolation"),
    ] {
        let url = on_postgres();
        let name = url.rsplit('=').next().unwrap();
        let disguise = format!(
            "CREATE FUNCTION {function} RETURNS text AS $$ SELECT '{result}' $$ LANGUAGE sql; \
             ALTER DATABASE {name} SET search_path = public, pg_catalog"
        );
        SERVER.psql(name, &disguise);
        assert!(refusal(&url).contains(reason), "{}", refusal(&url));
    }
    let url = on_postgres();
    runtime().block_on(open_filer(&url, false));
    assert!(refusal(&url).contains("--path-index-mode postgres"));
    let address = Address::parse(&Filer::open(on_postgres()).url, None).unwrap();
    let error = runtime().block_on(address.holds_metadata()).unwrap_err();
    assert!(error.to_string().contains("--path-index-mode distributed"), "{error}");
}
