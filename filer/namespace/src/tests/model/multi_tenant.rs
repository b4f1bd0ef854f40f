//! A multi-tenant test driver, and the engine conformance tests for shares. All counts are checked after each
//! step.
//!
//! Tests number contents and copies: `chunk(7)` is content 7 and has 100 + 7 bytes, `copy(30)` is copy 30,
//! and `with_copy(7, 30)` uploads content 7 as copy 30. `without_copy(7)` names it by hash only. `references`
//! counts the uses of contents by files.
//!
//! Tenants are numbered too (tenant 1 is named `t1`). Driver methods take the acting tenant, or its token,
//! first. `TOKEN` is the administrator's token. `view` runs a query on the stored rows.
//!
//! Shares are numbered: `import(2, 1, ..)` makes tenant 2 import share 1.

use hay_common::audit::{Action as AuditAction, Chain, Stream};
use hay_common::ids::{ImportId, ShareId};
use hay_common::limits::REFS_PER_ROW_MAX;

use super::audit_suite::verified;
use super::*;
use crate::features::shares::{CreateShare, ImportShared, Sharing, SharingChange};
use crate::limits::IMPORT_BATCH_MAX;
use crate::rows::{OpResult, Refusal};
use crate::schema::shares::{ImportTotals, SecretHash, SharingAnswer};

/// A test driver with tenants `t1`, `t2` and so on, each with one key that may write.
pub struct MultiTenant<'e> {
    pub engine: &'e mut dyn Engine,
    sequence: u64,
    pub wall_ms: u64,
}

pub fn tenant_id(tenant: u8) -> TenantId {
    TenantId::from_random(u128::from(tenant) << 64)
}

/// The token of `tenant`'s key.
pub fn token(tenant: u8) -> TokenHash {
    TokenHash([tenant + 100; 32])
}

/// Reduces a refusal to its error code.
pub fn with_error_code<T>(result: OpResult<T>) -> Result<T, ErrorCode> {
    match result {
        Ok(value) => Ok(value),
        Err(Refusal::Failure(failure)) => Err(failure.code),
        Err(Refusal::Rows(error)) => panic!("{error}"),
    }
}

/// The short name that tests outside this module use.
pub use self::with_error_code as code;

/// The hash of a share reference or password, derived from `secret_number`.
fn secret_hash(secret_number: u8) -> SecretHash {
    SecretHash([secret_number; 32])
}

/// The id of a numbered share.
pub fn share_id(share_number: u8) -> ShareId {
    ShareId::from_random(u128::from(share_number) << 80)
}

/// A share of `path` that any holder of the share reference may import. Revoking it makes the imported files
/// unreadable (`keep: false`).
pub fn share_of(path: &str, share_number: u8) -> CreateShare {
    CreateShare {
        share: share_id(share_number),
        path: path.to_owned(),
        reference: secret_hash(share_number),
        expires_ms: None,
        allowed: Vec::new(),
        max_imports: None,
        password: None,
        keep: false,
    }
}

/// The result of an import: its totals, and whether more steps remain.
pub type ImportResult = Result<(ImportTotals, bool), ErrorCode>;

impl<'e> MultiTenant<'e> {
    /// Bootstraps the engine and creates the tenants.
    pub fn open(engine: &'e mut dyn Engine, tenant_count: u8) -> Self {
        Self::open_at(engine, tenant_count, STATE_VERSION)
    }

    /// Like [`MultiTenant::open`], with an active state-machine `version`.
    pub fn open_at(engine: &'e mut dyn Engine, tenant_count: u8, version: u8) -> Self {
        engine.apply(&[bootstrap()]);
        let mut driver = Self { engine, sequence: 0, wall_ms: START_MS };
        driver.op(Op::OpenSessions { sessions: vec![SessionId::from_random(9)] });
        driver.op(Op::ActivateVersion { version });
        (1..=tenant_count).for_each(|tenant| driver.add_tenant(tenant));
        driver
    }

    /// Creates `tenant` and its key.
    pub fn add_tenant(&mut self, tenant: u8) {
        let (name, root) = (format!("t{tenant}"), EntryId::from_random(u128::from(tenant) << 8));
        self.administer(Change::CreateTenant { name, tenant: tenant_id(tenant), root }).unwrap();
        let principal = PrincipalId::from_random(u128::from(tenant) << 8);
        let (name, access) = ("key".to_owned(), Access::Write);
        let key =
            Change::CreateKey { tenant: tenant_id(tenant), name, principal, token: token(tenant), access };
        self.administer(key).unwrap();
    }

    pub fn op(&mut self, op: Op) -> Reply {
        self.engine.apply(&[Proposal { wall_ms: self.wall_ms, op }]).remove(0)
    }

    /// The administrator's next command.
    pub fn command(&mut self, action: Action) -> ClientCommand {
        self.sequence += 1;
        ClientCommand { token: TOKEN, session: SessionId::from_random(9), sequence: self.sequence, action }
    }

    /// Applies an action with `token`, then checks all rows.
    pub fn act_as(&mut self, token: TokenHash, action: Action) -> Result<Answer, ErrorCode> {
        self.act_as_in(token, None, action)
    }

    fn act_as_in(&mut self, token: TokenHash, tree: Option<u8>, action: Action) -> Result<Answer, ErrorCode> {
        let command = ClientCommand { token, ..self.command(action) };
        let op = Box::new(match tree {
            None => Op::Client(command),
            Some(tree) => Op::ClientInTree { tree: tenant_id(tree), command },
        });
        let reply = self.op(Op::Audited(Audited { token, request: None, op }));
        check_invariants(self.engine);
        match reply {
            Reply::Client(result) => result.map_err(|failure| failure.code),
            other => panic!("{other:?}"),
        }
    }

    pub fn administer(&mut self, change: Change) -> Result<Answer, ErrorCode> {
        self.act_as(TOKEN, Action::Administer(Administer { change, idempotency: None }))
    }

    /// Applies an action as `tenant`, then checks all rows.
    pub fn act(&mut self, tenant: u8, action: Action) -> Result<Answer, ErrorCode> {
        self.act_as(token(tenant), action)
    }

    /// Applies an action as `tenant` in another tenant's tree.
    pub fn act_in(&mut self, tenant: u8, tree: u8, action: Action) -> Result<Answer, ErrorCode> {
        self.act_as_in(token(tenant), Some(tree), action)
    }

    pub fn put(&mut self, tenant: u8, path: &str, content: NewContent) {
        // The sequence number gives each put its own entry id.
        let entry_id = EntryId::from_random(u128::from(self.sequence + 1) << 90);
        self.act(tenant, Action::PutFile(PutFile { entry_id, ..put(path, content) })).unwrap();
    }

    /// Stores a file of several chunks, each with a new copy.
    pub fn put_large(&mut self, tenant: u8, path: &str, content_numbers: &[u64]) {
        let to_chunk_ref = |content: &u64| ChunkRef {
            chunk: chunk(*content),
            new_copy: Some(copy(u128::from(*content) + 5_000)),
        };
        self.put_chunks(tenant, path, &content_numbers.iter().map(to_chunk_ref).collect::<Vec<_>>());
    }

    /// Stores a file of these chunks.
    pub fn put_chunks(&mut self, tenant: u8, path: &str, chunks: &[ChunkRef]) {
        let id = ManifestId::from_random(u128::from(self.sequence + 1) << 90);
        let (mut chunk_count, mut offset) = (0, 0);
        for batch in chunks.chunks(REFS_PER_ROW_MAX) {
            let chunks = batch.to_vec();
            let add = AddReferences { manifest: id, first_number: chunk_count, first_offset: offset, chunks };
            self.act(tenant, Action::AddReferences(add)).unwrap();
            chunk_count += batch.len() as u32;
            offset += batch.iter().map(|chunk_ref| u64::from(chunk_ref.chunk.size)).sum::<u64>();
        }
        let root = ContentHash([9; 32]);
        self.put(tenant, path, NewContent::Manifest { id, root, chunk_count, size: offset });
    }

    /// Applies a change to shares, imports or links as `tenant`.
    pub fn sharing(&mut self, tenant: u8, change: SharingChange) -> Result<SharingAnswer, ErrorCode> {
        match self.act(tenant, Action::Sharing(Sharing { change, idempotency: None }))? {
            Answer::Sharing(answer) => Ok(answer),
            other => panic!("{other:?}"),
        }
    }

    pub fn share(&mut self, tenant: u8, request: CreateShare) -> Result<(), ErrorCode> {
        let created = SharingAnswer::Created(request.share);
        assert_eq!(self.sharing(tenant, SharingChange::Create(request))?, created);
        Ok(())
    }

    pub fn revoke(&mut self, tenant: u8, share_number: u8) -> Result<(), ErrorCode> {
        self.sharing(tenant, SharingChange::Revoke(share_id(share_number))).map(drop)
    }

    pub fn import(&mut self, tenant: u8, share_number: u8, target: &str) -> ImportResult {
        self.import_by(tenant, share_number, target, None, IMPORT_BATCH_MAX)
            .map(|(_, totals, more)| (totals, more))
    }

    /// Like `import`, with a password and a limit on the files, directories and chunks per commit.
    pub fn import_by(
        &mut self,
        tenant: u8,
        share_number: u8,
        target: &str,
        password: Option<u8>,
        batch_size: u32,
    ) -> Result<(ImportId, ImportTotals, bool), ErrorCode> {
        let import = ImportId::from_random(u128::from(self.sequence + 1) << 90);
        let (reference, password) = (secret_hash(share_number), password.map(secret_hash));
        let request = ImportShared { import, reference, password, target: target.to_owned(), batch_size };
        self.import_step(tenant, SharingChange::Import(request))
    }

    /// Runs the next step of an unfinished import.
    pub fn resume(&mut self, tenant: u8, import: ImportId, batch_size: u32) -> ImportResult {
        self.import_step(tenant, SharingChange::ContinueImport { import, batch_size })
            .map(|(_, totals, more)| (totals, more))
    }

    fn import_step(
        &mut self,
        tenant: u8,
        change: SharingChange,
    ) -> Result<(ImportId, ImportTotals, bool), ErrorCode> {
        match self.sharing(tenant, change)? {
            SharingAnswer::Imported { import, totals, more, .. } => Ok((import, totals, more)),
            SharingAnswer::WrongPassword(_) => Err(ErrorCode::Forbidden),
            other => panic!("{other:?}"),
        }
    }

    /// Returns the copies of a file of `tenant`, and asserts that all are live.
    pub fn chunk_copy_ids(&self, tenant: u8, path: &str) -> Result<Vec<CopyId>, ErrorCode> {
        let request = ChunkRange { count: 64, ..ChunkRange::default() };
        let (_, chunks) =
            view(self.engine, |rows| with_error_code(query::resolve(rows, &token(tenant), path, request)))?;
        assert!(chunks.iter().all(|chunk| chunk.copy.state == CopyState::Live), "{path} is unreadable");
        Ok(chunks.iter().map(|chunk| chunk.copy.id).collect())
    }

    /// Lists the entries of `tenant`: path, size, and whether the content hash is shown.
    pub fn lists(&self, tenant: u8) -> Vec<(String, u64, bool)> {
        let query = ListQuery { recursive: true, ..ListQuery::default() };
        let (entries, more) =
            view(self.engine, |rows| with_error_code(query::list(rows, &token(tenant), &query))).unwrap();
        assert!(!more);
        entries.into_iter().map(|entry| (entry.path, entry.size, entry.content_hash.is_some())).collect()
    }

    /// Runs the background cleanup until no work is left.
    pub fn sweep(&mut self) {
        loop {
            // The delete queue is processed by log time.
            self.wall_ms += 1_000;
            let idle_by_step =
                [Op::Tick, Op::Drain, Op::ClearTenants, Op::MarkGarbage { grace_ms: 0, max: 100 }].map(
                    |op| {
                        matches!(self.op(op), Reply::Ticked { .. } | Reply::Progress { done: 0, more: false })
                    },
                );
            check_invariants(self.engine);
            if idle_by_step == [true; 4] {
                return;
            }
        }
    }

    /// Checks the invariants of all rows, and returns the counters.
    pub fn counters(&self) -> Counters {
        check_invariants(self.engine)
    }

    /// The actions and objects in the shares stream of `tenant`'s audit log.
    pub fn share_events(&self, tenant: u8) -> Vec<(AuditAction, String)> {
        let log = view(self.engine, |rows| verified(rows, 0));
        let chain = Chain { tenant: tenant_id(tenant), stream: Stream::Shares };
        let records = log.get(&chain).map(|records| records.as_ref().unwrap().clone()).unwrap_or_default();
        records.into_iter().map(|record| (record.event.action, record.event.object)).collect()
    }
}

/// Runs the share conformance tests on an engine.
pub fn check_shares(engine: &mut dyn Engine) {
    let mut driver = MultiTenant::open(engine, 3);
    driver.put(1, "d/e", NewContent::Empty);
    driver.put(1, "d/f", with_copy(1, 100));
    driver.put_large(1, "d/sub/large", &[2, 3, 4]);
    // The importer already has its own copy of one of the contents.
    driver.put(2, "same", with_copy(1, 200));
    let large_copy_ids = driver.chunk_copy_ids(1, "d/sub/large").unwrap();
    assert_eq!(large_copy_ids.len(), 3);
    let counters_before = driver.counters();

    let share_with_t2 = CreateShare { allowed: vec!["t2".to_owned()], ..share_of("d/", 1) };
    driver.share(1, share_with_t2).unwrap();
    assert_eq!(driver.import(3, 1, "in"), Err(ErrorCode::Forbidden));
    let totals = ImportTotals { files: 3, directories: 2, bytes: 101 + 102 + 103 + 104, skipped: 0 };
    assert_eq!(driver.import(2, 1, "in/theirs"), Ok((totals, false)));
    let counters_after = driver.counters();
    assert_eq!(counters_after.copies, counters_before.copies, "no bytes are copied");
    assert_eq!(
        (counters_after.references, counters_after.contents_owned),
        (counters_before.references + 4, counters_before.contents_owned + 3)
    );
    assert_eq!(
        driver.chunk_copy_ids(2, "in/theirs/f"),
        Ok(vec![copy(200).id]),
        "the importer keeps its own copy"
    );
    assert_eq!(driver.chunk_copy_ids(2, "in/theirs/sub/large"), Ok(large_copy_ids.clone()));

    // Deleting the owner's files does not affect the importer.
    driver.act(1, delete("d/", RECURSIVE)).unwrap();
    driver.sweep();
    driver.engine.restart(AFTER_CRASH);
    assert_eq!(driver.chunk_copy_ids(1, "d/f"), Err(ErrorCode::NotFound));
    assert_eq!(driver.chunk_copy_ids(2, "in/theirs/sub/large"), Ok(large_copy_ids));
    assert_eq!(driver.import(2, 1, "more"), Err(ErrorCode::NotFound), "the share no longer exists");

    // Revoking the share makes the imported files unreadable, even if the importer has renamed them.
    let rename = Rename {
        from: "in/theirs/sub/".to_owned(),
        to: "mine/".to_owned(),
        replace: false,
        condition: Condition::default(),
        directory_seed: 0x7000,
        batch_size: 100,
        idempotency: None,
    };
    driver.act(2, Action::Rename(rename)).unwrap();
    let resolve = |rows: &dyn Rows| {
        with_error_code(query::resolve(rows, &token(2), "mine/large", ChunkRange::default()))
    };
    let manifest = view(driver.engine, resolve).unwrap().0.manifest.unwrap();
    let read_manifest_page = |driver: &MultiTenant<'_>| {
        view(driver.engine, |rows| with_error_code(query::read_manifest(rows, &token(2), manifest, 1, 9)))
    };
    assert_eq!(read_manifest_page(&driver).map(|chunks| chunks.len()), Ok(2));
    assert_eq!(driver.revoke(2, 1), Err(ErrorCode::NotFound), "the share belongs to another tenant");
    driver.revoke(1, 1).unwrap();
    for path in ["in/theirs/e", "in/theirs/f", "mine/large"] {
        assert_eq!(driver.chunk_copy_ids(2, path), Err(ErrorCode::ShareWithdrawn), "{path}");
    }
    assert_eq!(read_manifest_page(&driver), Err(ErrorCode::ShareWithdrawn));
    assert_eq!(driver.chunk_copy_ids(2, "same"), Ok(vec![copy(200).id]));
    assert_eq!(driver.import(2, 1, "more"), Err(ErrorCode::NotFound));
    assert_eq!(driver.revoke(1, 1), Err(ErrorCode::NotFound));
    let entries = driver.lists(2);
    // The flag says whether the content hash is shown. A revoked file hides it.
    assert!(entries.contains(&("in/theirs/f".to_owned(), 101, false)), "{entries:?}");
    assert!(entries.contains(&("same".to_owned(), 101, true)), "{entries:?}");
    // Revoked files can be overwritten and deleted.
    driver.put(2, "in/theirs/f", without_copy(1));
    assert_eq!(driver.chunk_copy_ids(2, "in/theirs/f"), Ok(vec![copy(200).id]));
    for path in ["in/", "mine/"] {
        driver.act(2, delete(path, RECURSIVE)).unwrap();
    }
    driver.act(2, delete("same", NOT_RECURSIVE)).unwrap();
    driver.sweep();
    let counters = driver.counters();
    assert_eq!((counters.references, counters.contents_owned, counters.delete_queue), (0, 0, 0));

    let (created, imported) =
        ((AuditAction::CreateShare, "d/".to_owned()), (AuditAction::ImportShare, "d/".to_owned()));
    let events = driver.share_events(1);
    assert_eq!(events, [created, imported, (AuditAction::RevokeShare, "d/".to_owned())]);
    assert_eq!(driver.share_events(2), [(AuditAction::ImportShare, "in/theirs/".to_owned())]);
    assert!(driver.share_events(3).is_empty());
}
