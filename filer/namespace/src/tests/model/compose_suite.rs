//! Engine conformance tests for server-side copies: what they share with their sources, and who may create
//! them.
//!
//! `Compose` is the command that copies a file on the server. Copying a file adds no chunk copies
//! (`counters.copies`), only `references` from files to contents. Tests number contents and chunk copies:
//! `chunk(7)` is content 7 and has 100 + 7 bytes, `copy(30)` is chunk copy 30, and `with_copy(7, 30)` uploads
//! content 7 as chunk copy 30. `without_copy(7)` names it by hash only.
//!
//! Tenants are numbered too (tenant 1 is named `t1`). Driver methods take the acting tenant, or its token,
//! first. `view` runs a query on the stored rows.

use hay_common::limits::COMPOSED_PARTS_MAX;
use hay_permissions::Relation;

use super::link_suite::{grant, revoke};
use super::multi_tenant::{MultiTenant, share_of, tenant_id, token, with_error_code};
use super::*;

/// Builds the command that copies the current version of a file in the caller's own tree.
pub fn copy_of(rows: &dyn Rows, token: TokenHash, from: &str, file: PutFile) -> Compose {
    let request = ChunkRange { count: 1, ..ChunkRange::default() };
    let (entry, chunks) = with_error_code(query::resolve(rows, &token, from, request)).unwrap();
    let hash = entry.content_hash.unwrap();
    let content = match (entry.manifest, chunks.first()) {
        (Some(id), _) => {
            NewContent::Manifest { id, root: hash, chunk_count: entry.chunk_count, size: entry.size }
        }
        (None, Some(only_chunk)) => NewContent::Chunk(ChunkRef { chunk: only_chunk.chunk, new_copy: None }),
        (None, None) => NewContent::Empty,
    };
    let (entry, modified_ms) = (entry.id, entry.modified_ms);
    let source = SourceFile { tree: None, path: from.to_owned(), entry, hash, modified_ms };
    Compose { file: PutFile { content, ..file }, sources: vec![source] }
}

impl MultiTenant<'_> {
    /// Builds the command that copies `from` to `to`, without applying it.
    fn copy_request(&self, tenant: u8, from: &str, to: &str) -> Compose {
        // Derive the id from the tenant and the path, so that each file has its own.
        let id = to.bytes().fold(u128::from(tenant), |id, byte| id.wrapping_mul(257) + u128::from(byte));
        let file = PutFile { entry_id: EntryId::from_random(id << 30), ..put(to, NewContent::Empty) };
        view(self.engine, |rows| copy_of(rows, token(tenant), from, file.clone()))
    }

    fn copy_file(&mut self, tenant: u8, from: &str, to: &str) -> Result<(), ErrorCode> {
        let compose = self.copy_request(tenant, from, to);
        self.act(tenant, Action::Compose(compose)).map(drop)
    }

    /// Creates a new manifest with the chunks of a file of `tenant`, and returns the command that publishes
    /// it.
    fn copy_with_new_manifest(&mut self, tenant: u8, from: &str, to: &str) -> Compose {
        let request = ChunkRange { count: 64, ..ChunkRange::default() };
        let (entry, chunks) =
            view(self.engine, |rows| with_error_code(query::resolve(rows, &token(tenant), from, request)))
                .unwrap();
        let manifest = ManifestId::from_random(entry.id.0.as_u128() ^ 0xabc);
        let chunks: Vec<ChunkRef> =
            chunks.iter().map(|located| ChunkRef { chunk: located.chunk, new_copy: None }).collect();
        let chunk_count = chunks.len() as u32;
        let add = AddReferences { manifest, first_number: 0, first_offset: 0, chunks };
        self.act(tenant, Action::AddReferences(add)).unwrap();
        let mut compose = self.copy_request(tenant, from, to);
        let root = ContentHash([0x77; 32]);
        compose.file.content = NewContent::Manifest { id: manifest, root, chunk_count, size: entry.size };
        compose
    }

    fn manifest_of(&self, tenant: u8, path: &str) -> ManifestId {
        let resolve = |rows: &dyn Rows| {
            with_error_code(query::resolve(rows, &token(tenant), path, ChunkRange::default()))
        };
        view(self.engine, resolve).unwrap().0.manifest.unwrap()
    }
}

/// Runs the server-side copy conformance tests on an engine.
pub fn check_compose(engine: &mut dyn Engine) {
    let mut driver = MultiTenant::open(engine, 3);
    check_file_copies_reuse_manifest(&mut driver);
    check_changed_source_refused(&mut driver);
    check_copy_requires_read_access(&mut driver);
    check_copied_imports_stay_revocable(&mut driver);
}

fn check_file_copies_reuse_manifest(driver: &mut MultiTenant<'_>) {
    driver.put_large(1, "large", &(1..=70).collect::<Vec<_>>());
    driver.put(1, "small", with_copy(100, 100));
    driver.put(1, "empty", NewContent::Empty);
    let counters_before = driver.counters();
    driver.copy_file(1, "large", "copies/large").unwrap();
    let counters_after = driver.counters();
    assert_eq!(
        (counters_after.references, counters_after.copies),
        (counters_before.references, counters_before.copies),
        "both files share one manifest"
    );
    assert_eq!(counters_after.manifests_published, counters_before.manifests_published);
    driver.copy_file(1, "small", "copies/small").unwrap();
    driver.copy_file(1, "empty", "copies/empty").unwrap();
    // Copy a file onto itself, and onto a copy of itself.
    driver.copy_file(1, "large", "large").unwrap();
    driver.copy_file(1, "copies/large", "large").unwrap();
    let large_chunk_copies = driver.chunk_copy_ids(1, "large").unwrap();
    driver.act(1, delete("large", NOT_RECURSIVE)).unwrap();
    driver.act(1, delete("small", NOT_RECURSIVE)).unwrap();
    driver.sweep();
    driver.engine.restart(AFTER_CRASH);
    assert_eq!(driver.chunk_copy_ids(1, "copies/large"), Ok(large_chunk_copies));
    assert_eq!(driver.chunk_copy_ids(1, "copies/small"), Ok(vec![copy(100).id]));
    let mut create_only = driver.copy_request(1, "copies/large", "copies/empty");
    create_only.file.condition.if_none_match_any = true;
    assert_eq!(driver.act(1, Action::Compose(create_only)), Err(ErrorCode::PreconditionFailed));
    driver.act(1, delete("copies/", RECURSIVE)).unwrap();
    driver.sweep();
    assert_eq!(driver.counters().references, 0);
}

fn check_changed_source_refused(driver: &mut MultiTenant<'_>) {
    driver.put(1, "a", with_copy(1, 1_001));
    let (stale_request, idempotent_request) =
        (driver.copy_request(1, "a", "b"), driver.copy_request(1, "a", "c"));
    let idempotency = Idempotency { key: "once".to_owned(), fingerprint: [1; 32] };
    let idempotent_request = Compose {
        file: PutFile { idempotency: Some(idempotency), ..idempotent_request.file },
        ..idempotent_request
    };
    let first_reply = driver.act(1, Action::Compose(idempotent_request.clone())).unwrap();
    driver.put(1, "a", with_copy(2, 1_002));
    assert_eq!(driver.act(1, Action::Compose(stale_request.clone())), Err(ErrorCode::SourceChanged));
    assert_eq!(
        driver.act(1, Action::Compose(idempotent_request)),
        Ok(first_reply),
        "a retry gets the stored reply"
    );
    // A different file with the same content now has the name.
    driver.act(1, delete("a", NOT_RECURSIVE)).unwrap();
    assert_eq!(driver.act(1, Action::Compose(stale_request.clone())), Err(ErrorCode::SourceChanged));
    driver.put(1, "a", without_copy(1));
    assert_eq!(driver.act(1, Action::Compose(stale_request)), Err(ErrorCode::SourceChanged));
    let too_many_sources = vec![driver.copy_request(1, "a", "b").sources.remove(0); COMPOSED_PARTS_MAX + 1];
    let oversized = Compose { sources: too_many_sources, ..driver.copy_request(1, "a", "b") };
    assert_eq!(driver.act(1, Action::Compose(oversized)), Err(ErrorCode::InvalidArgument));
}

fn check_copy_requires_read_access(driver: &mut MultiTenant<'_>) {
    driver.put(1, "theirs/f", with_copy(3, 1_003));
    let mut from_foreign_tree = driver.copy_request(1, "theirs/f", "mine");
    from_foreign_tree.sources[0].tree = Some(tenant_id(1));
    // The bytes were uploaded separately: knowing a hash gives no access to them.
    from_foreign_tree.file.content = with_copy(3, 2_003);
    let try_copy =
        |driver: &mut MultiTenant<'_>| driver.act(2, Action::Compose(from_foreign_tree.clone())).map(drop);
    assert_eq!(try_copy(driver), Err(ErrorCode::NotFound));
    driver.act(1, grant("theirs", 2, Relation::VIEWER)).unwrap();
    assert_eq!(try_copy(driver), Ok(()));
    assert_eq!(driver.chunk_copy_ids(2, "mine"), Ok(vec![copy(2_003).id]));
    // A viewer cannot write there.
    let mut in_foreign_tree = driver.copy_request(1, "theirs/f", "theirs/g");
    in_foreign_tree.sources[0].tree = Some(tenant_id(1));
    assert_eq!(driver.act_in(2, 1, Action::Compose(in_foreign_tree.clone())), Err(ErrorCode::Forbidden));
    driver.act(1, revoke("theirs", 2)).unwrap();
    assert_eq!(try_copy(driver), Err(ErrorCode::NotFound), "revoked before the commit");
    driver.act(1, grant("theirs", 2, Relation::EDITOR)).unwrap();
    driver.act_in(2, 1, Action::Compose(in_foreign_tree)).unwrap();
    assert_eq!(driver.chunk_copy_ids(1, "theirs/g"), Ok(vec![copy(1_003).id]));
}

fn check_copied_imports_stay_revocable(driver: &mut MultiTenant<'_>) {
    driver.put_large(1, "shared/large", &[211, 212, 213]);
    driver.put(1, "shared/small", with_copy(14, 1_014));
    driver.put(1, "other", with_copy(15, 1_015));
    driver.share(1, share_of("shared/", 1)).unwrap();
    driver.share(1, share_of("other", 2)).unwrap();
    driver.import(2, 1, "in").unwrap();
    driver.import(2, 2, "other").unwrap();

    driver.copy_file(2, "in/large", "large").unwrap();
    driver.copy_file(2, "in/small", "small").unwrap();
    let with_new_manifest = driver.copy_with_new_manifest(2, "in/large", "rebuilt");
    driver.act(2, Action::Compose(with_new_manifest)).unwrap();
    assert_eq!(driver.chunk_copy_ids(2, "rebuilt"), driver.chunk_copy_ids(1, "shared/large"));
    let mut from_two_shares = driver.copy_request(2, "in/small", "both");
    from_two_shares.sources.push(driver.copy_request(2, "other", "both").sources.remove(0));
    assert_eq!(
        driver.act(2, Action::Compose(from_two_shares)),
        Err(ErrorCode::Forbidden),
        "sources from two shares are refused"
    );
    // An imported file cannot be copied out, even into a tree that the caller may write to.
    driver.act(3, grant("", 2, Relation::EDITOR)).unwrap();
    let mut into_foreign_tree = driver.copy_request(2, "in/small", "out");
    into_foreign_tree.file.content = with_copy(14, 2_014);
    assert_eq!(driver.act_in(2, 3, Action::Compose(into_foreign_tree)), Err(ErrorCode::Forbidden));

    let manifest = driver.manifest_of(2, "rebuilt");
    let read_manifest_page = |driver: &MultiTenant<'_>| {
        view(driver.engine, |rows| with_error_code(query::read_manifest(rows, &token(2), manifest, 0, 9)))
    };
    assert_eq!(read_manifest_page(driver).map(|chunks| chunks.len()), Ok(3));
    let built_before_revocation = driver.copy_request(2, "in/small", "late");
    driver.revoke(1, 1).unwrap();
    for path in ["large", "small", "rebuilt"] {
        assert_eq!(driver.chunk_copy_ids(2, path), Err(ErrorCode::ShareWithdrawn), "{path}");
    }
    assert_eq!(read_manifest_page(driver), Err(ErrorCode::ShareWithdrawn));
    assert_eq!(driver.act(2, Action::Compose(built_before_revocation)), Err(ErrorCode::ShareWithdrawn));
    assert!(driver.chunk_copy_ids(2, "other").is_ok(), "imported from another share");
}
