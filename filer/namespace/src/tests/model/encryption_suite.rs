//! Engine conformance tests for encryption: policy enforcement, and decryption keys before and after a tenant
//! is deleted.
//!
//! Tests number contents and copies: `chunk(7)` is content 7 and has 100 + 7 bytes, `copy(30)` is copy 30,
//! and `with_copy(7, 30)` uploads content 7 as copy 30. `without_copy(7)` names it by hash only.
//!
//! Tenants are numbered too (tenant 1 is named `t1`). Driver methods take the acting tenant, or its token,
//! first. `TOKEN` is the administrator's token. `view` runs a query on the stored rows.
//!
//! `key(1)` is secret 1. `sealed(7, (30, mode,
//! 1))` uploads content 7 as copy 30, encrypted with secret 1. A write that does not match the policy is
//! refused with the retryable error `Overloaded`.

use hay_common::encryption::{Encryption, EncryptionParams, KeyMaterial, WrappedKey};
use hay_common::ids::{DomainKeyId, NeedleKey, UploadId};
use hay_common::limits::CHUNK_BYTES_MAX;

use super::multi_tenant::{MultiTenant, share_of, tenant_id, token, with_error_code};
use super::upload_history::split_into_chunks;
use super::*;
use crate::contents::encryption::query::{
    all_keys, cluster_encryption, filter_by_encryption, retired_secret_dependencies,
};
use crate::contents::encryption::{KeyMaintenance, RewrappedContentKey, RewrappedSecret, SetEncryption};
use crate::contents::gc::{Cursor, marked_copies, needles};
use crate::contents::reconcile::needles_referenced;
use crate::features::shares::CreateShare;
use crate::features::uploads::{
    AddChunks, BeginUpload, ChunkSource, CompleteUpload, UploadOp, UploadProgress,
};
use crate::schema::encryption::{
    DomainKeyRow, EncryptedNeedleRow, EncryptionRow, ImportedKeyRow, domain_key, domain_key_in,
    encrypted_needle, encryption, imported_key, secret_dependencies, secret_dependency,
};
use crate::schema::uploads::UploadMode;

const CHUNK_BYTES: u32 = CHUNK_BYTES_MAX as u32;

/// Secret number `secret_number`, wrapped by the master key `old`.
pub fn key(secret_number: u8) -> WrappedKey {
    let id = DomainKeyId::from_random(u128::from(secret_number) << 70);
    WrappedKey { id, master: "old".to_owned(), secret: vec![secret_number; 3] }
}

/// A copy encrypted with the secret `key(secret_number)`.
fn encrypted_copy(copy_number: u128, encryption: Encryption, secret_number: u8) -> Copy {
    let params = EncryptionParams {
        key: key(secret_number).id,
        needle: NeedleKey((u128::from(secret_number) << 100) | (copy_number / 100)),
    };
    Copy { codec: Codec::PLAIN.with_encryption(encryption, params), ..copy(copy_number) }
}

/// Content number `content_number` with a new encrypted copy.
pub fn sealed(
    content_number: u64,
    copy_number: u128,
    encryption: Encryption,
    secret_number: u8,
) -> NewContent {
    let new_copy = Some(encrypted_copy(copy_number, encryption, secret_number));
    NewContent::Chunk(ChunkRef { chunk: chunk(content_number), new_copy })
}

/// Checks that every readable content has a key, that no unneeded key remains, and that every encrypted
/// needle is indexed.
pub fn audit_encryption(all_rows: &BTreeMap<Vec<u8>, Vec<u8>>) {
    let secret = |id| all_rows.get(&domain_key(id)).map(|row| DomainKeyRow::decode(row).unwrap());
    let mut needle_index_keys: BTreeSet<_> =
        all_rows.range(keys::all(Family::EncryptedNeedle)).map(|(key, _)| key.clone()).collect();
    for (key, row) in rows_of::<CopyRow>(all_rows, Family::Copy) {
        if let Some(params) = row.copy.codec.encryption_params() {
            let index_key = encrypted_needle(params.needle, row.copy.id);
            assert!(needle_index_keys.remove(&index_key), "encrypted needle has no index row");
            let EncryptedNeedleRow { hash } = Row::decode(&all_rows[&index_key]).unwrap();
            assert_eq!(hash, hash_in_key(&key, AFTER_FAMILY));
        }
    }
    assert!(needle_index_keys.is_empty(), "index rows without a needle");
    let mut imported_keys: BTreeSet<_> =
        all_rows.range(keys::all(Family::ImportedKey)).map(|(key, _)| key.clone()).collect();
    let mut dependency_rows: BTreeSet<_> =
        all_rows.range(keys::all(Family::SecretDependency)).map(|(key, _)| key.clone()).collect();
    for (row_key, content_ref) in rows_of::<ContentRefRow>(all_rows, Family::ContentRef) {
        let (tenant, hash) = (tenant_in_key(&row_key), hash_in_key(&row_key, AFTER_TENANT));
        let copy = CopyRow::decode(&all_rows[&keys::copy(&hash, content_ref.copy)]).unwrap().copy;
        let tenant_exists = all_rows.contains_key(&keys::tenant(tenant));
        match copy.codec.encryption() {
            Encryption::None => {}
            Encryption::Content => assert!(secret(copy.codec.encryption_params().unwrap().key).is_some()),
            Encryption::Tenant => match all_rows.get(&imported_key(tenant, &hash)) {
                None => {
                    let row = secret(copy.codec.encryption_params().unwrap().key);
                    assert!(
                        !tenant_exists || row.unwrap().owner == Some(tenant),
                        "{hash} can no longer be decrypted"
                    );
                }
                Some(row) => {
                    imported_keys.remove(&imported_key(tenant, &hash));
                    let secret_id = ImportedKeyRow::decode(row).unwrap().secret;
                    let is_imported = dependency_rows.remove(&secret_dependency(secret_id, tenant, &hash));
                    let row = secret(secret_id);
                    assert!(!tenant_exists || row.is_some(), "{hash} can no longer be decrypted");
                    assert!(row.is_none_or(|row| is_imported == (row.owner != Some(tenant))), "{hash}");
                }
            },
        }
    }
    assert!(
        imported_keys.is_empty() && dependency_rows.is_empty(),
        "stale dependency on another tenant's secret"
    );
    for (row_key, row) in rows_of::<DomainKeyRow>(all_rows, Family::DomainKey) {
        let id = domain_key_in(&row_key).unwrap();
        let current_secret =
            all_rows.get(&encryption(row.owner)).map(|row| EncryptionRow::decode(row).unwrap().key);
        assert_eq!(current_secret == Some(Some(id)), !row.is_retired, "owner of secret {id}");
        let is_imported = all_rows.range(secret_dependencies(id)).next().is_some();
        assert!(is_imported || !row.is_retired, "unused secret remains");
    }
    for (row_key, row) in rows_of::<TenantRow>(all_rows, Family::Tenant) {
        assert_eq!(all_rows.contains_key(&encryption(Some(tenant_in_key(&row_key)))), row.is_encrypted);
    }
}

impl MultiTenant<'_> {
    pub fn set_encryption(
        &mut self,
        tenant: u8,
        path: &str,
        encryption: Option<Encryption>,
        key: Option<WrappedKey>,
    ) -> Result<Answer, ErrorCode> {
        let request = SetEncryption { tenant: tenant_id(tenant), path: path.to_owned(), encryption, key };
        self.administer(Change::Encryption(request))
    }

    pub fn try_put(&mut self, tenant: u8, path: &str, content: NewContent) -> Result<(), ErrorCode> {
        // Derive the id from the tenant and the path, so that each file has its own.
        let id = path.bytes().fold(u128::from(tenant), |id, byte| id.wrapping_mul(257) + u128::from(byte));
        let entry_id = EntryId::from_random(id);
        self.act(tenant, Action::PutFile(PutFile { entry_id, ..put(path, content) })).map(drop)
    }

    /// The copy of a file of `tenant`, and the keys that decrypt it.
    fn copy_and_keys(&self, tenant: u8, path: &str) -> (CopyId, Option<KeyMaterial>) {
        let request = ChunkRange { count: 9, ..ChunkRange::default() };
        let (_, chunks) =
            view(self.engine, |rows| with_error_code(query::resolve(rows, &token(tenant), path, request)))
                .unwrap();
        (chunks[0].copy.id, chunks[0].key_material.as_deref().cloned())
    }

    /// Applies key maintenance, and returns the number of changes that took effect.
    fn maintain_keys(&mut self, maintenance: KeyMaintenance) -> u64 {
        let Reply::Progress { done, more: false } = self.op(Op::KeyMaintenance(maintenance)) else {
            panic!("unexpected reply")
        };
        check_invariants(self.engine);
        done
    }
}

/// The key material of a copy whose content key is derived from the secret `key`.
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
    driver.try_put(5, "gone", sealed(51, 5100, Encryption::Tenant, 5)).unwrap();
    driver.administer(Change::DeleteTenant { tenant: tenant_id(5) }).unwrap();
    driver.sweep();
    let (marked, _) = view(driver.engine, |rows| marked_copies(rows, &Cursor::start(), 9).unwrap()).unwrap();
    let marked_needles = view(driver.engine, |rows| needles(rows, marked.clone()).unwrap());
    let needle = encrypted_copy(5100, Encryption::Tenant, 5).codec.encryption_params().unwrap().needle;
    assert_eq!(marked_needles.into_iter().map(|(_, needle_key)| needle_key).collect::<Vec<_>>(), [needle]);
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
    let weaker_mode = sealed(2, 201, Encryption::Content, 1);
    assert_eq!(driver.try_put(1, "weaker", weaker_mode), Err(ErrorCode::Overloaded));
    let unknown_secret = sealed(2, 202, Encryption::Tenant, 9);
    assert_eq!(
        driver.try_put(1, "foreign", unknown_secret),
        Err(ErrorCode::Overloaded),
        "a copy encrypted with an unknown secret must be refused"
    );
    assert_eq!(driver.try_put(1, "again", without_copy(1)), Err(ErrorCode::CopyGone));
    let staged_plaintext = Action::PutStaged(staged("staged", 3, 300));
    assert_eq!(driver.act(1, staged_plaintext), Err(ErrorCode::CopyGone));
    // Returns which of contents 1 and 2 can be reused by hash, and the encryption that new copies need.
    let reusable_contents = |driver: &MultiTenant<'_>, path: Option<&str>| {
        // Each flag says whether the tenant has the content at all.
        let queried = vec![(chunk(1).hash, true), (chunk(2).hash, false)];
        let caller = Caller::from(&token(1));
        let (owned, params) = view(driver.engine, |rows| {
            with_error_code(filter_by_encryption(rows, caller, path, queried.clone()))
        })
        .unwrap();
        (owned, params.map(|params| (params.encryption, params.key.id)))
    };
    let required = Some((Encryption::Tenant, key(1).id));
    assert_eq!(reusable_contents(driver, Some("again")), (vec![false, false], required));

    // The tenant's reference row switches to the encrypted copy, for existing files too.
    driver.try_put(1, "again", sealed(1, 101, Encryption::Tenant, 1)).unwrap();
    for path in ["before", "again"] {
        assert_eq!(driver.copy_and_keys(1, path), (copy(101).id, derived_from(key(1))), "{path}");
    }
    assert_eq!(reusable_contents(driver, None), (vec![true, false], required));
    let PutStaged { file, data, staged_bytes_max, .. } = staged("staged", 3, 300);
    let Copy { id, codec, .. } = encrypted_copy(300, Encryption::Tenant, 1);
    driver.act(1, Action::PutStaged(PutStaged { file, copy: id, codec, data, staged_bytes_max })).unwrap();
    assert_eq!(driver.copy_and_keys(1, "staged"), (id, derived_from(key(1))));
    driver.act(1, delete("staged", NOT_RECURSIVE)).unwrap();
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
    driver.act(1, delete("moved/", RECURSIVE)).unwrap();
    assert_eq!(driver.try_put(1, "moved/pub/x", with_copy(14, 1401)), Err(ErrorCode::Overloaded));
    let policy_counts = |driver: &MultiTenant<'_>| {
        let status = view(driver.engine, |rows| with_error_code(cluster_encryption(rows, &TOKEN))).unwrap();
        status.trees.into_iter().map(|tree| (tree.name, tree.directories.len())).collect::<Vec<_>>()
    };
    assert_eq!(policy_counts(driver), [("t1".to_owned(), 1)]);
}

/// Covers multi-chunk files of which some chunks arrived before the policy was set.
fn check_policy_change_during_upload(driver: &mut MultiTenant<'_>) {
    let chunks = split_into_chunks(41, 2 * u64::from(CHUNK_BYTES));
    let plain = |chunk_index: usize| ChunkRef {
        chunk: chunks[chunk_index],
        new_copy: Some(copy(4100 + chunk_index as u128)),
    };
    let encrypted = |chunk_index: usize| {
        let new_copy = Some(encrypted_copy(4200 + chunk_index as u128, Encryption::Tenant, 4));
        ChunkRef { chunk: chunks[chunk_index], new_copy }
    };
    driver.put(4, "late/e", NewContent::Empty);
    // Arbitrary ids for two manifests and an upload.
    let [partly_encrypted, fully_encrypted, upload] = [0x41, 0x42, 0x43];
    let add = |driver: &mut MultiTenant<'_>, manifest, chunk_index: usize, chunk| {
        let (manifest, first_offset) =
            (ManifestId::from_random(manifest), chunk_index as u64 * u64::from(CHUNK_BYTES));
        let add =
            AddReferences { manifest, first_number: chunk_index as u32, first_offset, chunks: vec![chunk] };
        driver.act(4, Action::AddReferences(add)).unwrap();
    };
    let upload_op = |driver: &mut MultiTenant<'_>, change| driver.act(4, Action::Upload(change));
    let add_chunk = |chunk_index: usize, chunk| {
        let offset = chunk_index as u64 * u64::from(CHUNK_BYTES);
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
    add(driver, partly_encrypted, 0, plain(0));
    driver.set_encryption(4, "late/", Some(Encryption::Tenant), Some(key(4))).unwrap();
    upload_op(driver, add_chunk(1, encrypted(1))).unwrap();
    add(driver, partly_encrypted, 1, encrypted(1));
    let file = |id| {
        let (id, root) = (ManifestId::from_random(id), ContentHash([9; 32]));
        NewContent::Manifest { id, root, chunk_count: 2, size: 2 * u64::from(CHUNK_BYTES) }
    };
    assert_eq!(driver.try_put(4, "late/large", file(partly_encrypted)), Err(ErrorCode::Overloaded));
    driver.try_put(4, "early", file(partly_encrypted)).unwrap();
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
    (0..2).for_each(|chunk_index| add(driver, fully_encrypted, chunk_index, encrypted(chunk_index)));
    driver.try_put(4, "late/large", file(fully_encrypted)).unwrap();
}

fn check_equal_contents_share_copy(driver: &mut MultiTenant<'_>) {
    let content_mode = Some(Encryption::Content);
    driver.set_encryption(2, "", content_mode, Some(key(5))).unwrap();
    driver.set_encryption(3, "", content_mode, Some(key(6))).unwrap();
    // Both tenants use the cluster's secret, so their ciphertexts are equal.
    driver.try_put(2, "same", sealed(21, 2100, Encryption::Content, 5)).unwrap();
    assert_eq!(
        driver.try_put(3, "same", sealed(21, 2109, Encryption::Content, 6)),
        Err(ErrorCode::Overloaded)
    );
    driver.try_put(3, "same", sealed(21, 2101, Encryption::Content, 5)).unwrap();
    driver.put(4, "plain", with_copy(21, 2102));
    let [t2_copy, t3_copy, plaintext_copy] = [2100, 2101, 2102].map(|id| copy(id).id);
    let merge_copies = |driver: &mut MultiTenant<'_>, winner, loser| {
        driver.op(Op::Merge(Merge { hash: chunk(21).hash, winner, loser, max: 9 }))
    };
    let no_change = Reply::Progress { done: 0, more: false };
    assert_eq!(
        merge_copies(driver, plaintext_copy, t2_copy),
        no_change,
        "an encrypted copy must not be merged into a plaintext one"
    );
    assert_eq!(merge_copies(driver, t2_copy, plaintext_copy), no_change);
    assert_eq!(merge_copies(driver, t2_copy, t3_copy), Reply::Progress { done: 1, more: false });
    for tenant in [2, 3] {
        assert_eq!(driver.copy_and_keys(tenant, "same"), (t2_copy, derived_from(key(5))));
    }
    let Location::Volume { volume, cookie } = copy(2100).location else { panic!("the copy is staged") };
    let needle = encrypted_copy(2100, Encryption::Content, 5).codec.needle_key(&chunk(21).hash);
    let needle_names = [(needle, cookie), (chunk(21).hash.needle_key(), cookie)];
    let is_referenced = view(driver.engine, |rows| needles_referenced(rows, volume, &needle_names).unwrap());
    assert_eq!(is_referenced, [true, false], "fsck must not treat it as an orphan");
}

fn check_secret_destroyed_with_tenant(driver: &mut MultiTenant<'_>) {
    driver.try_put(1, "give/it", sealed(31, 3100, Encryption::Tenant, 1)).unwrap();
    driver.try_put(1, "keep/it", sealed(32, 3200, Encryption::Tenant, 1)).unwrap();
    // With `keep`, importers keep their files even if the share is revoked.
    driver.share(1, CreateShare { keep: true, ..share_of("give/", 1) }).unwrap();
    for tenant in [2, 3] {
        driver.import(tenant, 1, "got").unwrap();
        assert_eq!(
            driver.copy_and_keys(tenant, "got/it"),
            (copy(3100).id, derived_from(key(1))),
            "no bytes are copied"
        );
    }
    // An importer can share the content onward.
    driver.share(3, CreateShare { keep: true, ..share_of("got/", 2) }).unwrap();

    driver.administer(Change::DeleteTenant { tenant: tenant_id(1) }).unwrap();
    driver.sweep();
    driver.engine.restart(AFTER_CRASH);
    assert_eq!(driver.copy_and_keys(2, "got/it"), (copy(3100).id, derived_from(key(1))));
    let pending_dependencies = |driver: &MultiTenant<'_>| {
        let (dependencies, next) =
            view(driver.engine, |rows| retired_secret_dependencies(rows, &[]).unwrap());
        assert_eq!(next, None);
        dependencies
    };
    let dependencies = pending_dependencies(driver);
    assert_eq!(
        dependencies.iter().map(|dependency| dependency.tenant).collect::<BTreeSet<_>>(),
        [tenant_id(2), tenant_id(3)].into()
    );
    // Gateways rewrap the content key with the importers' own secrets.
    let rewrap_content_key = |tenant: u8, secret_number: u8| RewrappedContentKey {
        tenant: tenant_id(tenant),
        hash: chunk(31).hash,
        copy: copy(3100).id,
        old_secret: key(1).id,
        new_secret: key(secret_number).id,
        content_key: vec![tenant],
    };
    let no_maintenance =
        KeyMaintenance { new_secrets: Vec::new(), content_keys: Vec::new(), rewrapped: Vec::new() };
    let before_secret_exists =
        KeyMaintenance { content_keys: vec![rewrap_content_key(2, 7)], ..no_maintenance.clone() };
    assert_eq!(driver.maintain_keys(before_secret_exists), 0, "there is no such secret");
    let for_wrong_copy = RewrappedContentKey { copy: copy(9).id, ..rewrap_content_key(2, 7) };
    let maintenance = KeyMaintenance {
        new_secrets: vec![(tenant_id(2), key(7))],
        content_keys: vec![for_wrong_copy, rewrap_content_key(2, 7)],
        ..no_maintenance.clone()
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
        ..no_maintenance.clone()
    };
    assert_eq!(driver.maintain_keys(maintenance), 2);
    // Contents that only the deleted tenant had can no longer be decrypted.
    assert!(
        !master_key_by_secret(driver).contains_key(&key(1).id) && pending_dependencies(driver).is_empty()
    );

    // A tenant that imports from an importer uses that importer's secret, which stays as long as it is
    // needed.
    driver.import(4, 2, "third").unwrap();
    let t3_keys = Some(KeyMaterial { key: key(8), content_key: vec![3] });
    assert_eq!(driver.copy_and_keys(4, "third/it").1, t3_keys);
    driver.administer(Change::DeleteTenant { tenant: tenant_id(3) }).unwrap();
    driver.sweep();
    assert_eq!(driver.copy_and_keys(4, "third/it").1, t3_keys);
    driver.act(4, delete("third/", RECURSIVE)).unwrap();
    assert!(!master_key_by_secret(driver).contains_key(&key(8).id), "the last dependency is gone");

    // Rotate the master key.
    let rewrapped_secret = WrappedKey { master: "new".to_owned(), secret: vec![1], ..key(7) };
    let rewrap = |old_master_key: &str| RewrappedSecret {
        old_master_key: old_master_key.to_owned(),
        key: rewrapped_secret.clone(),
    };
    let maintenance = KeyMaintenance { rewrapped: vec![rewrap("other")], ..no_maintenance.clone() };
    assert_eq!(driver.maintain_keys(maintenance), 0);
    assert_eq!(driver.maintain_keys(KeyMaintenance { rewrapped: vec![rewrap("old")], ..no_maintenance }), 1);
    assert_eq!(
        driver.copy_and_keys(2, "got/it").1,
        Some(KeyMaterial { key: rewrapped_secret, content_key: vec![2] })
    );
    driver.act(2, delete("got/", RECURSIVE)).unwrap();
    driver.sweep();
    driver.counters();
}
