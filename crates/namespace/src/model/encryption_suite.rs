//! Engine conformance tests for encryption: policy enforcement, and decryption keys before and after a tenant
//! is deleted.
//!
//! A *content* is a chunk of file data, and a *copy* is one stored instance of it. Test content `n` has 100 +
//! `n` bytes. Driver methods take the number of the acting tenant (`n`), or its token, first. `TOKEN` is the
//! administrator's token. A *staged* copy is kept in the metadata until the *packer* moves it to a volume. A
//! *marked* copy has been chosen for deletion by the garbage collector. A *share* lets other tenants *import*
//! files without copying their bytes; its *reference* is the secret that they present. A *secret* is the key
//! from which content keys are derived. `sealed` builds an encrypted content. A *merge* moves references from
//! one copy (the *loser*) to another (the *winner*).

use hay_common::encryption::{Encryption, EncryptionParams, KeyMaterial, WrappedKey};
use hay_common::ids::{DomainKeyId, NeedleKey, UploadId};
use hay_common::limits::CHUNK_BYTES_MAX;

use super::multi_tenant::{MultiTenant, code, share_of, tenant_id, token};
use super::upload_history::split_into_chunks;
use super::*;
use crate::encryption::query::{
    all_keys, cluster_encryption, filter_by_encryption, retired_secret_dependencies,
};
use crate::encryption::{KeyMaintenance, RewrappedContentKey, RewrappedSecret, SetEncryption};
use crate::gc::{Cursor, marked_copies, needles};
use crate::reconcile::needles_referenced;
use crate::schema::encryption::{
    DomainKeyRow, EncryptedNeedleRow, EncryptionRow, ImportedKeyRow, domain_key, domain_key_in,
    encrypted_needle, encryption, imported_key, secret_dependencies, secret_dependency,
};
use crate::schema::uploads::UploadMode;
use crate::shares::CreateShare;
use crate::uploads::{AddChunks, BeginUpload, ChunkSource, CompleteUpload, UploadOp, UploadProgress};

const CHUNK_BYTES: u32 = CHUNK_BYTES_MAX as u32;

/// Secret number `n`, wrapped by the master key `old`.
pub fn key(n: u8) -> WrappedKey {
    let id = DomainKeyId::from_random(u128::from(n) << 70);
    WrappedKey { id, master: "old".to_owned(), secret: vec![n; 3] }
}

/// A copy encrypted with the secret `key(n)`.
fn encrypted_copy(id: u128, encryption: Encryption, n: u8) -> Copy {
    let params = EncryptionParams { key: key(n).id, needle: NeedleKey((u128::from(n) << 100) | (id / 100)) };
    Copy { codec: Codec::PLAIN.with_encryption(encryption, params), ..copy(id) }
}

/// Content `n` with a new encrypted copy.
pub fn sealed(n: u64, (id, encryption, secret_id): (u128, Encryption, u8)) -> NewContent {
    let new_copy = Some(encrypted_copy(id, encryption, secret_id));
    NewContent::Chunk(ChunkRef { chunk: chunk(n), new_copy })
}

/// Checks that every readable content has a key, that no unneeded key remains, and that every encrypted
/// needle is indexed.
pub fn audit_encryption(all: &BTreeMap<Vec<u8>, Vec<u8>>) {
    let secret = |id| all.get(&domain_key(id)).map(|row| DomainKeyRow::decode(row).unwrap());
    let mut needles: BTreeSet<_> =
        all.range(keys::all(Family::EncryptedNeedle)).map(|(key, _)| key.clone()).collect();
    for (key, row) in rows_of::<CopyRow>(all, Family::Copy) {
        if let Some(params) = row.copy.codec.encryption_params() {
            let name = encrypted_needle(params.needle, row.copy.id);
            assert!(needles.remove(&name), "encrypted needle has no index row");
            let EncryptedNeedleRow { hash } = Row::decode(&all[&name]).unwrap();
            assert_eq!(hash, hash_in_key(&key, 1));
        }
    }
    assert!(needles.is_empty(), "index rows without a needle");
    let mut imported_keys: BTreeSet<_> =
        all.range(keys::all(Family::ImportedKey)).map(|(key, _)| key.clone()).collect();
    let mut dependency_rows: BTreeSet<_> =
        all.range(keys::all(Family::SecretDependency)).map(|(key, _)| key.clone()).collect();
    for (row_key, content_ref) in rows_of::<ContentRefRow>(all, Family::ContentRef) {
        let (tenant, hash) = (tenant_in_key(&row_key), hash_in_key(&row_key, 17));
        let copy = CopyRow::decode(&all[&keys::copy(&hash, content_ref.copy)]).unwrap().copy;
        let exists = all.contains_key(&keys::tenant(tenant));
        match copy.codec.encryption() {
            Encryption::None => {}
            Encryption::Content => assert!(secret(copy.codec.encryption_params().unwrap().key).is_some()),
            Encryption::Tenant => match all.get(&imported_key(tenant, &hash)) {
                None => {
                    let row = secret(copy.codec.encryption_params().unwrap().key);
                    assert!(
                        !exists || row.unwrap().owner == Some(tenant),
                        "{hash} can no longer be decrypted"
                    );
                }
                Some(row) => {
                    imported_keys.remove(&imported_key(tenant, &hash));
                    let secret_id = ImportedKeyRow::decode(row).unwrap().secret;
                    let is_imported = dependency_rows.remove(&secret_dependency(secret_id, tenant, &hash));
                    let row = secret(secret_id);
                    assert!(!exists || row.is_some(), "{hash} can no longer be decrypted");
                    assert!(row.is_none_or(|row| is_imported == (row.owner != Some(tenant))), "{hash}");
                }
            },
        }
    }
    assert!(
        imported_keys.is_empty() && dependency_rows.is_empty(),
        "stale dependency on another tenant's secret"
    );
    for (row_key, row) in rows_of::<DomainKeyRow>(all, Family::DomainKey) {
        let id = domain_key_in(&row_key).unwrap();
        let current_secret =
            all.get(&encryption(row.owner)).map(|row| EncryptionRow::decode(row).unwrap().key);
        assert_eq!(current_secret == Some(Some(id)), !row.is_retired, "owner of secret {id}");
        let is_imported = all.range(secret_dependencies(id)).next().is_some();
        assert!(is_imported || !row.is_retired, "unused secret remains");
    }
    for (row_key, row) in rows_of::<TenantRow>(all, Family::Tenant) {
        assert_eq!(all.contains_key(&encryption(Some(tenant_in_key(&row_key)))), row.is_encrypted);
    }
}

impl MultiTenant<'_> {
    pub fn set_encryption(
        &mut self,
        n: u8,
        path: &str,
        encryption: Option<Encryption>,
        key: Option<WrappedKey>,
    ) -> Result<Answer, ErrorCode> {
        let request = SetEncryption { tenant: tenant_id(n), path: path.to_owned(), encryption, key };
        self.administer(Change::Encryption(request))
    }

    pub fn try_put(&mut self, n: u8, path: &str, content: NewContent) -> Result<(), ErrorCode> {
        // Ids are never reused.
        let id = path.bytes().fold(u128::from(n), |id, byte| id.wrapping_mul(257) + u128::from(byte));
        let entry_id = EntryId::from_random(id);
        self.act(n, Action::PutFile(PutFile { entry_id, ..put(path, content) })).map(drop)
    }

    /// The copy of a file of tenant `n`, and the keys that decrypt it.
    fn copy_and_keys(&self, n: u8, path: &str) -> (CopyId, Option<KeyMaterial>) {
        let request = ChunkRange { count: 9, ..ChunkRange::default() };
        let (_, chunks) =
            view(self.engine, |rows| code(query::resolve(rows, &token(n), path, request))).unwrap();
        (chunks[0].copy.id, chunks[0].key_material.as_deref().cloned())
    }

    fn maintain_keys(&mut self, maintenance: KeyMaintenance) -> u64 {
        let Reply::Progress { done, more: false } = self.op(Op::KeyMaintenance(maintenance)) else {
            panic!("unexpected reply")
        };
        check_invariants(self.engine);
        done
    }
}

fn derived_from(key: WrappedKey) -> Option<KeyMaterial> {
    Some(KeyMaterial { key, content_key: Vec::new() })
}

/// Runs the encryption conformance tests on an engine.
pub fn check_encryption(engine: &mut dyn Engine) {
    let mut driver = MultiTenant::open(engine, 5);
    check_needles_collected_without_secret(&mut driver);
    check_tenant_contents_encrypted(&mut driver);
    check_per_directory_policies(&mut driver);
    check_policy_change_during_upload(&mut driver);
    check_equal_contents_share_copy(&mut driver);
    check_secret_destroyed_with_tenant(&mut driver);
}

/// Nothing else is encrypted yet, so no secret at all remains once the tenant is deleted.
fn check_needles_collected_without_secret(driver: &mut MultiTenant<'_>) {
    driver.set_encryption(5, "", Some(Encryption::Tenant), Some(key(5))).unwrap();
    driver.try_put(5, "gone", sealed(51, (5100, Encryption::Tenant, 5))).unwrap();
    driver.administer(Change::DeleteTenant { tenant: tenant_id(5) }).unwrap();
    driver.sweep();
    let (marked, _) = view(driver.engine, |rows| marked_copies(rows, &Cursor::start(), 9).unwrap()).unwrap();
    let names = view(driver.engine, |rows| needles(rows, marked.clone()).unwrap());
    let needle = encrypted_copy(5100, Encryption::Tenant, 5).codec.encryption_params().unwrap().needle;
    assert_eq!(names.into_iter().map(|(_, name)| name).collect::<Vec<_>>(), [needle]);
}

fn check_tenant_contents_encrypted(driver: &mut MultiTenant<'_>) {
    let tenant_mode = Some(Encryption::Tenant);
    driver.put(1, "before", with_copy(1, 100));
    assert_eq!(driver.set_encryption(1, "", tenant_mode, None), Err(ErrorCode::KeyUnavailable));
    assert_eq!(driver.set_encryption(1, "nowhere/", tenant_mode, Some(key(1))), Err(ErrorCode::NotFound));
    let request = SetEncryption { tenant: tenant_id(1), path: String::new(), encryption: None, key: None };
    let change = Administer { change: Change::Encryption(request), idempotency: None };
    assert_eq!(driver.act(1, Action::Administer(change)), Err(ErrorCode::Forbidden));
    assert_eq!(driver.set_encryption(1, "", tenant_mode, Some(key(1))), Ok(Answer::Done));
    assert_eq!(
        driver.set_encryption(1, "", tenant_mode, Some(key(9))),
        Ok(Answer::Done),
        "the tenant already has a secret"
    );

    // Plaintext writes are now refused, and existing plaintext copies cannot be used for deduplication.
    assert_eq!(driver.copy_and_keys(1, "before"), (copy(100).id, None));
    assert_eq!(driver.try_put(1, "plain", with_copy(2, 200)), Err(ErrorCode::Overloaded));
    let weaker = sealed(2, (201, Encryption::Content, 1));
    assert_eq!(driver.try_put(1, "weaker", weaker), Err(ErrorCode::Overloaded));
    let foreign = sealed(2, (202, Encryption::Tenant, 9));
    assert_eq!(
        driver.try_put(1, "foreign", foreign),
        Err(ErrorCode::Overloaded),
        "the copy could not be decrypted"
    );
    assert_eq!(driver.try_put(1, "again", without_copy(1)), Err(ErrorCode::CopyGone));
    let staged_plaintext = Action::PutStaged(staged("staged", 3, 300));
    assert_eq!(driver.act(1, staged_plaintext), Err(ErrorCode::CopyGone));
    let found = |driver: &MultiTenant<'_>, path: Option<&str>| {
        let queried = vec![(chunk(1).hash, true), (chunk(2).hash, false)];
        let caller = Caller::from(&token(1));
        let (owned, params) =
            view(driver.engine, |rows| code(filter_by_encryption(rows, caller, path, queried.clone())))
                .unwrap();
        (owned, params.map(|params| (params.encryption, params.key.id)))
    };
    let required = Some((Encryption::Tenant, key(1).id));
    assert_eq!(found(driver, Some("again")), (vec![false, false], required));

    // The tenant's row switches to the encrypted copy, for existing files too.
    driver.try_put(1, "again", sealed(1, (101, Encryption::Tenant, 1))).unwrap();
    for path in ["before", "again"] {
        assert_eq!(driver.copy_and_keys(1, path), (copy(101).id, derived_from(key(1))), "{path}");
    }
    assert_eq!(found(driver, None), (vec![true, false], required));
    let PutStaged { file, data, staged_bytes_max, .. } = staged("staged", 3, 300);
    let Copy { id, codec, .. } = encrypted_copy(300, Encryption::Tenant, 1);
    driver.act(1, Action::PutStaged(PutStaged { file, copy: id, codec, data, staged_bytes_max })).unwrap();
    assert_eq!(driver.copy_and_keys(1, "staged"), (id, derived_from(key(1))));
    driver.act(1, delete("staged", false)).unwrap();
}

fn check_per_directory_policies(driver: &mut MultiTenant<'_>) {
    driver.put(1, "d/pub/e", NewContent::Empty);
    driver.set_encryption(1, "d/pub/", Some(Encryption::None), None).unwrap();
    driver.try_put(1, "d/pub/open", with_copy(11, 1100)).unwrap();
    assert_eq!(driver.try_put(1, "d/secret", with_copy(12, 1200)), Err(ErrorCode::Overloaded));
    let rename = |from: &str, to: &str| {
        Action::Rename(Rename {
            from: from.to_owned(),
            to: to.to_owned(),
            replace: true,
            condition: Condition::default(),
            directory_seed: 0x9000,
            batch_size: 1,
            idempotency: None,
        })
    };
    // A policy follows a rename of its directory or of an ancestor. A new directory at the old path has no
    // policy.
    driver.act(1, rename("d/", "moved/")).unwrap();
    driver.try_put(1, "moved/pub/more", with_copy(13, 1300)).unwrap();
    driver.sweep();
    while let Reply::Progress { more: true, .. } =
        driver.op(Op::MoveEntries { tenant: tenant_id(1), entries: 10 })
    {}
    assert_eq!(driver.try_put(1, "d/pub/x", with_copy(14, 1400)), Err(ErrorCode::Overloaded));
    driver.act(1, delete("moved/", true)).unwrap();
    assert_eq!(driver.try_put(1, "moved/pub/x", with_copy(14, 1401)), Err(ErrorCode::Overloaded));
    let policy = |driver: &MultiTenant<'_>| {
        let found = view(driver.engine, |rows| code(cluster_encryption(rows, &TOKEN))).unwrap();
        found.trees.into_iter().map(|tree| (tree.name, tree.directories.len())).collect::<Vec<_>>()
    };
    assert_eq!(policy(driver), [("t1".to_owned(), 1)]);
}

/// Covers multi-chunk files of which some chunks arrived before the policy was set.
fn check_policy_change_during_upload(driver: &mut MultiTenant<'_>) {
    let chunks = split_into_chunks(41, 2 * u64::from(CHUNK_BYTES));
    let plain = |nth: usize| ChunkRef { chunk: chunks[nth], new_copy: Some(copy(4100 + nth as u128)) };
    let encrypted = |nth: usize| {
        let new_copy = Some(encrypted_copy(4200 + nth as u128, Encryption::Tenant, 4));
        ChunkRef { chunk: chunks[nth], new_copy }
    };
    driver.put(4, "late/e", NewContent::Empty);
    let [large, fully_encrypted, upload] = [0x41, 0x42, 0x43];
    let add = |driver: &mut MultiTenant<'_>, manifest, nth: usize, chunk| {
        let (manifest, first_offset) =
            (ManifestId::from_random(manifest), nth as u64 * u64::from(CHUNK_BYTES));
        let add = AddReferences { manifest, first_number: nth as u32, first_offset, chunks: vec![chunk] };
        driver.act(4, Action::AddReferences(add)).unwrap();
    };
    let upload_op = |driver: &mut MultiTenant<'_>, change| driver.act(4, Action::Upload(change));
    let add_chunk = |nth: usize, chunk| {
        let offset = nth as u64 * u64::from(CHUNK_BYTES);
        let chunks = ChunkSource::Inline(vec![chunk]);
        UploadOp::AddChunks(AddChunks {
            upload: UploadId::from_random(upload),
            offset,
            expected_bytes: Some(offset),
            chunks,
        })
    };
    let begin = BeginUpload {
        upload: UploadId::from_random(upload),
        file: put("late/upload", NewContent::Empty),
        size: None,
        mode: UploadMode::Sequential,
        digest: None,
        client_metadata: String::new(),
        ttl_ms: 60_000,
    };
    upload_op(driver, UploadOp::Begin(begin)).unwrap();
    upload_op(driver, add_chunk(0, plain(0))).unwrap();
    add(driver, large, 0, plain(0));
    driver.set_encryption(4, "late/", Some(Encryption::Tenant), Some(key(4))).unwrap();
    upload_op(driver, add_chunk(1, encrypted(1))).unwrap();
    add(driver, large, 1, encrypted(1));
    let file = |id| {
        let (id, root) = (ManifestId::from_random(id), ContentHash([9; 32]));
        NewContent::Manifest { id, root, chunk_count: 2, size: 2 * u64::from(CHUNK_BYTES) }
    };
    assert_eq!(driver.try_put(4, "late/large", file(large)), Err(ErrorCode::Overloaded));
    driver.try_put(4, "early", file(large)).unwrap();
    let complete = UploadOp::Complete(CompleteUpload {
        upload: UploadId::from_random(upload),
        path: "late/upload".into(),
        progress: UploadProgress { chunks: 2, bytes: 2 * u64::from(CHUNK_BYTES), replaced: 0 },
        root: ContentHash([9; 32]),
    });
    assert_eq!(upload_op(driver, complete), Err(ErrorCode::UploadIncomplete));
    let abort = UploadOp::Abort { upload: UploadId::from_random(upload), started_by: None };
    upload_op(driver, abort).unwrap();
    // When the file is resent, all of it is encrypted.
    (0..2).for_each(|nth| add(driver, fully_encrypted, nth, encrypted(nth)));
    driver.try_put(4, "late/large", file(fully_encrypted)).unwrap();
}

fn check_equal_contents_share_copy(driver: &mut MultiTenant<'_>) {
    let content_mode = Some(Encryption::Content);
    driver.set_encryption(2, "", content_mode, Some(key(5))).unwrap();
    driver.set_encryption(3, "", content_mode, Some(key(6))).unwrap();
    // Both tenants use the cluster's secret, so their ciphertexts are equal.
    driver.try_put(2, "same", sealed(21, (2100, Encryption::Content, 5))).unwrap();
    assert_eq!(
        driver.try_put(3, "same", sealed(21, (2109, Encryption::Content, 6))),
        Err(ErrorCode::Overloaded)
    );
    driver.try_put(3, "same", sealed(21, (2101, Encryption::Content, 5))).unwrap();
    driver.put(4, "plain", with_copy(21, 2102));
    let [second, third, plain] = [2100, 2101, 2102].map(|id| copy(id).id);
    let merge_copies = |driver: &mut MultiTenant<'_>, winner, loser| {
        driver.op(Op::Merge(Merge { hash: chunk(21).hash, winner, loser, max: 9 }))
    };
    let no_change = Reply::Progress { done: 0, more: false };
    assert_eq!(merge_copies(driver, plain, second), no_change, "the content would be stored as plaintext");
    assert_eq!(merge_copies(driver, second, plain), no_change);
    assert_eq!(merge_copies(driver, second, third), Reply::Progress { done: 1, more: false });
    for n in [2, 3] {
        assert_eq!(driver.copy_and_keys(n, "same"), (second, derived_from(key(5))));
    }
    let Location::Volume { volume, cookie } = copy(2100).location else { panic!("the copy is staged") };
    let needle = encrypted_copy(2100, Encryption::Content, 5).codec.needle_key(&chunk(21).hash);
    let names = [(needle, cookie), (chunk(21).hash.needle_key(), cookie)];
    let is_referenced = view(driver.engine, |rows| needles_referenced(rows, volume, &names).unwrap());
    assert_eq!(is_referenced, [true, false], "fsck must not treat it as an orphan");
}

fn check_secret_destroyed_with_tenant(driver: &mut MultiTenant<'_>) {
    driver.try_put(1, "give/it", sealed(31, (3100, Encryption::Tenant, 1))).unwrap();
    driver.try_put(1, "keep/it", sealed(32, (3200, Encryption::Tenant, 1))).unwrap();
    driver.share(1, CreateShare { keep: true, ..share_of("give/", 1) }).unwrap();
    for n in [2, 3] {
        driver.import(n, 1, "got").unwrap();
        assert_eq!(
            driver.copy_and_keys(n, "got/it"),
            (copy(3100).id, derived_from(key(1))),
            "no bytes are copied"
        );
    }
    // An importer can share the content onward.
    driver.share(3, CreateShare { keep: true, ..share_of("got/", 2) }).unwrap();

    driver.administer(Change::DeleteTenant { tenant: tenant_id(1) }).unwrap();
    driver.sweep();
    driver.engine.restart(true);
    assert_eq!(driver.copy_and_keys(2, "got/it"), (copy(3100).id, derived_from(key(1))));
    let pending_dependencies = |driver: &MultiTenant<'_>| {
        let (found, next) = view(driver.engine, |rows| retired_secret_dependencies(rows, &[]).unwrap());
        assert_eq!(next, None);
        found
    };
    let found = pending_dependencies(driver);
    assert_eq!(
        found.iter().map(|one| one.tenant).collect::<BTreeSet<_>>(),
        [tenant_id(2), tenant_id(3)].into()
    );
    // Gateways rewrap the content key with the importers' own secrets.
    let rewrap_content_key = |n: u8, secret_id: u8| RewrappedContentKey {
        tenant: tenant_id(n),
        hash: chunk(31).hash,
        copy: copy(3100).id,
        old_secret: key(1).id,
        new_secret: key(secret_id).id,
        content_key: vec![n],
    };
    let no_change =
        KeyMaintenance { new_secrets: Vec::new(), content_keys: Vec::new(), rewrapped: Vec::new() };
    let early = KeyMaintenance { content_keys: vec![rewrap_content_key(2, 7)], ..no_change.clone() };
    assert_eq!(driver.maintain_keys(early), 0, "there is no such secret");
    let elsewhere = RewrappedContentKey { copy: copy(9).id, ..rewrap_content_key(2, 7) };
    let maintenance = KeyMaintenance {
        new_secrets: vec![(tenant_id(2), key(7))],
        content_keys: vec![elsewhere, rewrap_content_key(2, 7)],
        ..no_change.clone()
    };
    assert_eq!(driver.maintain_keys(maintenance.clone()), 2);
    assert_eq!(driver.maintain_keys(maintenance), 0, "already applied");
    assert_eq!(driver.copy_and_keys(2, "got/it").1, Some(KeyMaterial { key: key(7), content_key: vec![2] }));
    assert_eq!(pending_dependencies(driver).len(), 1);
    let master_key_by_secret = |driver: &MultiTenant<'_>| {
        let (keys, next) = view(driver.engine, |rows| all_keys(rows, &[]).unwrap());
        assert_eq!(next, None);
        keys.into_iter().map(|key| (key.id, key.master)).collect::<BTreeMap<_, _>>()
    };
    assert!(master_key_by_secret(driver).contains_key(&key(1).id), "an importer still depends on the secret");
    let maintenance = KeyMaintenance {
        new_secrets: vec![(tenant_id(3), key(8))],
        content_keys: vec![rewrap_content_key(3, 8)],
        ..no_change.clone()
    };
    assert_eq!(driver.maintain_keys(maintenance), 2);
    // Contents that only the deleted tenant had can no longer be decrypted.
    assert!(
        !master_key_by_secret(driver).contains_key(&key(1).id) && pending_dependencies(driver).is_empty()
    );

    // A tenant that imports from an importer uses that importer's secret, which stays as long as it is
    // needed.
    driver.import(4, 2, "third").unwrap();
    let third_tenant_keys = Some(KeyMaterial { key: key(8), content_key: vec![3] });
    assert_eq!(driver.copy_and_keys(4, "third/it").1, third_tenant_keys);
    driver.administer(Change::DeleteTenant { tenant: tenant_id(3) }).unwrap();
    driver.sweep();
    assert_eq!(driver.copy_and_keys(4, "third/it").1, third_tenant_keys);
    driver.act(4, delete("third/", true)).unwrap();
    assert!(!master_key_by_secret(driver).contains_key(&key(8).id), "the last dependency is gone");

    // Rotate the master key.
    let new = WrappedKey { master: "new".to_owned(), secret: vec![1], ..key(7) };
    let rewrap = |before: &str| RewrappedSecret { old_master_key: before.to_owned(), key: new.clone() };
    let maintenance = KeyMaintenance { rewrapped: vec![rewrap("other")], ..no_change.clone() };
    assert_eq!(driver.maintain_keys(maintenance), 0);
    assert_eq!(driver.maintain_keys(KeyMaintenance { rewrapped: vec![rewrap("old")], ..no_change }), 1);
    assert_eq!(driver.copy_and_keys(2, "got/it").1, Some(KeyMaterial { key: new, content_key: vec![2] }));
    driver.act(2, delete("got/", true)).unwrap();
    driver.sweep();
    driver.counters();
}
