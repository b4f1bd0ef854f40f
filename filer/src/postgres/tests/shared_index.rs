//! Tests of the shared-content index: its steps, its upgrade and concurrent writers.

mod histories;

use std::collections::{BTreeMap, BTreeSet};

use hay_common::ids::EntryId;
use hay_namespace::model::multi_tenant::{MultiTenant, share_of, tenant_id, token};
use hay_namespace::model::namespace_suite::file;
use hay_namespace::model::principal_suite::permit;
use hay_namespace::permissions::{Grantee, PermissionChange, SetPermission};
use hay_namespace::shares::CreateShare;
use hay_permissions::Relation;

use super::*;
use crate::postgres::database::Postgres;
use crate::postgres::shared_content::files::MERGE;

/// The access query from the requirements, verbatim.
const IS_SHARED: &str = "SELECT EXISTS (SELECT 1 FROM shared_content_index WHERE content_hash = $1 AND ( \
     owner_tenant_id = $2 OR $2 = ANY(shared_with_tenants) OR share_type = 'public'))";

/// The share type and the named tenants, by content hash and owner.
type IndexRows = BTreeMap<(String, TenantId), (String, BTreeSet<TenantId>)>;

/// Applies commands to PostgreSQL and to a copy in memory, which serves the test driver's many reads.
struct Mirrored {
    engine: TestEngine,
    memory: MemoryRows,
}

impl Engine for Mirrored {
    fn apply(&mut self, proposals: &[Proposal]) -> Vec<Reply> {
        let replies = Engine::apply(&mut self.memory, proposals);
        assert_eq!(self.engine.apply(proposals), replies);
        replies
    }

    fn read(&self, query: &mut dyn FnMut(&dyn Rows)) {
        query(&self.memory);
    }

    fn restart(&mut self, _crash: bool) {}
}

/// An operator, a background job and an SQL client of one database.
struct Index {
    steps: SharedContent,
    postgres: Arc<Postgres>,
    connection: deadpool_postgres::ClientWrapper,
    url: String,
}

fn database(is_citus: bool) -> (Mirrored, Index) {
    let engine = TestEngine::new(RunMode { is_citus, concurrent: true, batched: true });
    let address = Address::parse(&engine.url, None).unwrap();
    let index = Index {
        steps: runtime().block_on(SharedContent::at(&address, CLUSTER)).unwrap(),
        postgres: engine.postgres.clone(),
        connection: runtime().block_on(address.connect()).unwrap(),
        url: engine.url.clone(),
    };
    (Mirrored { engine, memory: MemoryRows::new() }, index)
}

impl Index {
    async fn enable(&self) {
        self.steps.deploy().await.unwrap();
        self.steps.fill(&mut |_| ()).await.unwrap();
        self.steps.write(&mut |_| ()).await.unwrap();
        self.steps.read().await.unwrap();
    }

    /// Processes one page of a job. Pages are tiny, so that most jobs need several.
    fn step(&self, wall_ms: u64) -> bool {
        runtime().block_on(self.postgres.shared_index_step(wall_ms, 3)).unwrap()
    }

    fn finish_jobs(&self, wall_ms: u64) {
        assert!((0..10_000).any(|_| !self.step(wall_ms)), "the index jobs did not finish");
    }

    fn sql(&self, sql: &str) -> Vec<tokio_postgres::Row> {
        runtime().block_on(self.connection.query(sql, &[])).unwrap()
    }

    fn rows(&self) -> IndexRows {
        let all = self.sql(
            "SELECT content_hash, owner_tenant_id, share_type, shared_with_tenants FROM shared_content_index",
        );
        let tenants = |row: &tokio_postgres::Row| row.get::<_, Vec<_>>(3).into_iter().map(TenantId).collect();
        all.iter().map(|row| ((row.get(0), TenantId(row.get(1))), (row.get(2), tenants(row)))).collect()
    }

    /// The tenants among the first three for which the query finds a content.
    fn tenants_with_access(&self, content: u64) -> Vec<u8> {
        let hash = chunk(content).hash.to_string();
        let tenants_with_access = |n: &u8| {
            runtime()
                .block_on(self.connection.query_one(IS_SHARED, &[&hash, &tenant_id(*n).0]))
                .unwrap()
                .get(0)
        };
        (1..=3).filter(tenants_with_access).collect()
    }

    fn list(&self, n: u8) -> Vec<(String, u64)> {
        runtime().block_on(self.steps.of(tenant_id(n), "", 1_000)).unwrap()
    }
}

fn tenant_named(n: u8) -> Grantee {
    Grantee::Tenant { name: tenant_id(n).to_string() }
}

fn grant(path: &str, n: u8) -> Action {
    permit(path, tenant_named(n), Relation::VIEWER)
}

fn revoke(path: &str, to: Grantee) -> Action {
    let change = PermissionChange::Revoke { relation: None };
    Action::SetPermission(SetPermission { path: path.to_owned(), to, change, idempotency: None })
}

#[test]
fn changes_between_steps_are_indexed() {
    let (mut engine, index) = database(false);
    let (mut driver, steps) = (MultiTenant::open(&mut engine, 3), &index.steps);
    for n in 1..=4 {
        driver.act(1, file(&format!("f{n}"), n)).unwrap();
    }
    driver.act(1, grant("f1", 2)).unwrap();
    driver.share(1, share_of("f2", 1)).unwrap();
    let expected_listing =
        |contents: &[u64]| contents.iter().map(|n| (chunk(*n).hash.to_string(), 1)).collect::<Vec<_>>();
    assert_eq!(index.list(2), expected_listing(&[1]), "without the index");
    runtime().block_on(async {
        assert_eq!(steps.steps().await.unwrap(), Steps::default());
        assert!(matches!(steps.fill(&mut |_| ()).await, Err(StepError::OutOfOrder(_))));
        steps.deploy().await.unwrap();
        assert!(matches!(steps.write(&mut |_| ()).await, Err(StepError::OutOfOrder(_))));
        steps.fill(&mut |_| ()).await.unwrap();
        assert!(matches!(steps.read().await, Err(StepError::OutOfOrder(_))));
    });
    assert_eq!([1, 2, 3].map(|n| index.tenants_with_access(n)), [vec![1, 2], vec![1, 2, 3], vec![]]);
    driver.revoke(1, 1).unwrap();
    driver.share(1, CreateShare { allowed: vec!["t2".to_owned()], ..share_of("f3", 2) }).unwrap();
    runtime().block_on(steps.write(&mut |_| ())).unwrap();
    driver.act(1, grant("f4", 2)).unwrap();
    assert_eq!([2, 3, 4].map(|n| index.tenants_with_access(n)), [vec![], vec![1, 2], vec![1, 2]]);
    assert_eq!(index.list(2), expected_listing(&[1, 3, 4]), "from a scan");
    runtime().block_on(steps.read()).unwrap();
    assert_eq!(index.list(2), expected_listing(&[1, 3, 4]), "from the index");
}

#[test]
fn single_file_is_indexed_without_a_job() {
    let (mut engine, index) = database(false);
    let mut driver = MultiTenant::open(&mut engine, 3);
    runtime().block_on(index.enable());
    driver.act(1, file("d/f", 1)).unwrap();
    driver.put(3, "equal bytes", with_copy(1, 301));
    assert_eq!(index.rows(), IndexRows::new());
    driver.share(1, CreateShare { max_imports: Some(1), ..share_of("d/f", 1) }).unwrap();
    assert_eq!(index.tenants_with_access(1), [1, 2, 3]);
    driver.import(2, 1, "imported").unwrap();
    assert_eq!(index.tenants_with_access(1), [1, 2], "the share is used up, but its importer can read");
    driver.revoke(1, 1).unwrap();
    assert_eq!(index.rows(), IndexRows::new());
    driver.act(1, grant("d/f", 3)).unwrap();
    assert_eq!(index.tenants_with_access(1), [1, 3]);
    driver.act(1, file("d/f", 2)).unwrap();
    assert_eq!((index.tenants_with_access(1), index.tenants_with_access(2)), (vec![], vec![1, 3]));
    driver.act(1, revoke("d/f", tenant_named(3))).unwrap();
    assert_eq!(index.rows(), IndexRows::new());
    assert!(!index.step(driver.wall_ms));
}

#[test]
fn revoked_directory_leaves_the_index_page_by_page() {
    let (mut engine, index) = database(false);
    let mut driver = MultiTenant::open(&mut engine, 3);
    runtime().block_on(index.enable());
    let files = crate::limits::SHARED_INDEX_PAGE_FILES as u64 + 10;
    let puts =
        (1..=files).map(|n| ClientCommand { token: token(1), ..driver.command(file(&format!("d/{n}"), n)) });
    let puts: Vec<_> = puts.map(|command| Proposal { wall_ms: START_MS, op: Op::Client(command) }).collect();
    driver.engine.apply(&puts);
    driver.share(1, CreateShare { max_imports: Some(1), ..share_of("d/", 1) }).unwrap();
    driver.import(2, 1, "imported").unwrap();
    driver.revoke(1, 1).unwrap();
    assert_eq!(driver.chunk_copy_ids(2, "imported/1"), Err(ErrorCode::ShareWithdrawn));
    assert_eq!(index.rows().len(), 10, "the revocation itself removes one page");
    // Each page is processed by a newly started filer.
    let restarted = || runtime().block_on(open_filer(&index.url, false));
    while runtime().block_on(restarted().shared_index_step(driver.wall_ms, 4)).unwrap() {}
    assert_eq!(index.rows(), IndexRows::new());
}

#[test]
fn directory_changed_during_its_job_is_reprocessed() {
    let (mut engine, index) = database(false);
    let mut driver = MultiTenant::open(&mut engine, 3);
    runtime().block_on(index.enable());
    for n in 1..=6 {
        driver.act(1, file(&format!("d/{n}"), n)).unwrap();
    }
    driver.act(1, grant("d", 2)).unwrap();
    assert!(index.step(START_MS));
    assert_eq!(
        (index.tenants_with_access(1), index.tenants_with_access(6)),
        (vec![1, 2], vec![]),
        "after one page"
    );
    driver.act(1, grant("d", 3)).unwrap();
    index.finish_jobs(START_MS);
    assert_eq!((index.tenants_with_access(1), index.tenants_with_access(6)), (vec![1, 2, 3], vec![1, 2, 3]));
}

#[test]
fn index_of_older_release_is_rebuilt() {
    let (mut engine, index) = database(false);
    let mut driver = MultiTenant::open(&mut engine, 3);
    for n in 1..=3 {
        driver.act(1, file(&format!("f{n}"), n)).unwrap();
        driver
            .share(1, CreateShare { allowed: vec!["t2".to_owned()], ..share_of(&format!("f{n}"), n as u8) })
            .unwrap();
    }
    driver.import(2, 1, "revoked").unwrap();
    driver.revoke(1, 1).unwrap();
    let (hash, [one, two]) = (chunk(1).hash, [1, 2].map(tenant_id));
    let wrong_row = format!("INSERT INTO shared_content_index VALUES ('{hash}', '{one}', '{{{two}}}')");
    let (old_tables, _) =
        include_str!("../migrations/shared_content.sql").split_once("-- Earlier releases").unwrap();
    let all_steps = "UPDATE shared_content_steps SET is_filled = true, is_written = true, is_read = true";
    runtime()
        .block_on(index.connection.batch_execute(&format!("{old_tables}; {all_steps}; {wrong_row}")))
        .unwrap();
    driver.revoke(1, 3).unwrap();
    let assert_rebuilt = || {
        assert!(!runtime().block_on(index.steps.steps()).unwrap().filled);
        assert_eq!(index.list(2), [(chunk(2).hash.to_string(), 1)], "an incomplete index is not used");
        index.finish_jobs(START_MS);
        assert_eq!([1, 2, 3].map(|n| index.tenants_with_access(n)), [vec![], vec![1, 2], vec![]]);
        let steps = runtime().block_on(index.steps.steps()).unwrap();
        assert_eq!(steps, Steps { deployed: true, filled: true, written: true, read: true });
    };
    assert_rebuilt();
    // The state that 0.4.0 leaves, which lists more files than a share offers.
    index.sql(&wrong_row);
    index.sql("UPDATE shared_content_steps SET state_version = 6");
    assert_rebuilt();
}

#[test]
fn concurrent_filers_and_steps_lose_no_change() {
    const ROUNDS: u64 = 40;
    let (mut engine, index) = database(false);
    let mut driver = MultiTenant::open(&mut engine, 3);
    let mut scripts = Vec::new();
    for n in 1..=3 {
        let mut actions = Vec::new();
        for round in 0..ROUNDS {
            let ids = (u128::from(n) << 110) | (u128::from(round) << 100);
            let file = put(&format!("d/{}", round % 9), with_copy(round % 13, ids));
            actions.push(Action::PutFile(PutFile {
                entry_id: EntryId::from_random(ids),
                directory_seed: ids + 1,
                ..file
            }));
            match round % 10 {
                3 => actions.push(grant("d", n % 3 + 1)),
                1 if round > 10 => actions.push(revoke("d", tenant_named(n % 3 + 1))),
                _ => {}
            }
        }
        let command = |action| ClientCommand { token: token(n), ..driver.command(action) };
        scripts.push(actions.into_iter().map(command).collect::<Vec<_>>());
    }
    let is_done = AtomicBool::new(false);
    runtime().block_on(async {
        let writers = futures::future::join_all(scripts.into_iter().map(async |script| {
            let filer = open_filer(&index.url, false).await;
            for command in script {
                let reply = filer.propose(Proposal { wall_ms: START_MS, op: Op::Client(command) }).await;
                assert!(matches!(reply, Ok(Reply::Client(Ok(_)))), "{reply:?}");
            }
        }));
        let job = async {
            while !is_done.load(Ordering::Relaxed) {
                index.postgres.shared_index_step(START_MS, 3).await.unwrap();
            }
        };
        let others = async {
            futures::join!(writers, index.enable());
            is_done.store(true, Ordering::Relaxed);
        };
        futures::join!(job, others);
    });
    index.finish_jobs(START_MS);
    let row = |n: u8, round: u64| {
        (
            (chunk(round % 13).hash.to_string(), tenant_id(n)),
            ("explicit".to_owned(), [tenant_id(n % 3 + 1)].into()),
        )
    };
    let expected: IndexRows =
        (1..=3).flat_map(|n| (ROUNDS - 9..ROUNDS).map(move |round| row(n, round))).collect();
    assert_eq!(index.rows(), expected);
}

#[test]
fn index_row_update_does_not_scan_all_files() {
    let (_engine, index) = database(false);
    runtime().block_on(index.steps.deploy()).unwrap();
    let (owner, other) = (tenant_id(1), tenant_id(2));
    // Filers prepare the statement while the tables are still empty.
    index.sql(&format!("PREPARE merge_rows AS {MERGE}"));
    let merge = format!("EXECUTE merge_rows('{{{owner}}}', '{{h}}')");
    index.sql(&merge);
    index.sql(&format!(
        "INSERT INTO shared_content_files \
         SELECT '{owner}', n::text::bytea, '{owner}', 'h', 'explicit', '{{{other}}}', 'a' FROM generate_series(1, 5000) AS n"
    ));
    index.sql("INSERT INTO shared_content_index SELECT n::text, gen_random_uuid() FROM generate_series(1, 5000) AS n");
    let plan: Vec<String> = index
        .sql(&format!("EXPLAIN (ANALYZE, COSTS OFF, TIMING OFF) {merge}"))
        .iter()
        .map(|row| row.get(0))
        .collect();
    assert!(!plan.iter().any(|line| line.contains("5000") && line.contains("ows")), "{plan:#?}");
}
