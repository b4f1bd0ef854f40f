//! Test support: a consistency check of all rows, and a simple reference model that predicts every reply.
//!
//! Tests number contents and copies: `chunk(7)` is content 7 and has 100 + 7 bytes, `copy(30)` is copy 30,
//! and `with_copy(7, 30)` uploads content 7 as copy 30. A marked copy is *pinned* while a backup still needs
//! it.
//!
//! `TOKEN` is the administrator's token.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::print_stdout,
    reason = "test support: other crates' tests use it through the `testing` feature"
)]

use std::collections::{BTreeMap, BTreeSet, HashMap};

use hay_common::backup::BackupPart;
use hay_common::error::{ErrorCode, Remedy};
use hay_common::ids::{
    BackupId, ContentHash, Cookie, CopyId, EntryId, ManifestId, PrincipalId, SessionId, TenantId, VolumeId,
};
use hay_common::manifest::content_hash;
use hay_common::model::{Chunk, Codec, Copy, CopyState, EntryKind, Location};
use hay_common::staged::StagedData;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::apply::apply;
use crate::command::Packed;
use crate::command::*;
use crate::contents::gc;
use crate::features::compose::{Compose, SourceFile};
use crate::features::query::{self, ChunkRange, ListQuery};
use crate::features::staging::{self, PutStaged};
use crate::rows::{Batch, MemoryRows, Order, RenameOverlay, Rows, Walk};
use crate::schema::charging::{Side, shared_content};
use crate::schema::jobs::{CursorRow, queue_front};
use crate::schema::keys::{self, Family};
use crate::schema::leaves::Part;
use crate::schema::principals;
use crate::schema::s3::multipart::{MultipartRow, PartRow};
use crate::schema::saved::{Accounting, SetRow};
use crate::schema::tenants::access_key;
use crate::schema::uploads::{UploadDoneRow, UploadKey, UploadRow};
use crate::schema::values::*;

pub mod audit_suite;
pub mod charging_suite;
pub mod chunking_suite;
pub mod compose_suite;
pub mod distinct;
pub mod encryption_suite;
pub mod follower;
mod history;
pub mod leaf_suite;
mod leases;
pub mod link_suite;
pub mod multi_tenant;
mod multipart;
pub mod namespace_suite;
mod prediction;
pub mod principal_suite;
pub mod quota_suite;
pub mod s3_suite;
pub mod sharing_history;
pub mod undo_suite;
pub mod upload_history;
mod versions;

pub use self::check_invariants as audit;
pub use self::history::History;

/// The administrator's token.
pub const TOKEN: TokenHash = TokenHash([7; 32]);
/// The token of a read-only key.
pub const READER: TokenHash = TokenHash([8; 32]);
/// The wall-clock time at which every test starts.
pub const START_MS: u64 = 1_700_000_000_000;

/// For `Engine::restart`: the engine gets no chance to flush.
const AFTER_CRASH: bool = true;
/// For `delete` and listings: whether everything below a directory is included.
const RECURSIVE: bool = true;
const NOT_RECURSIVE: bool = false;
/// For `hash_in_key`: the offset of a hash that follows the family byte.
const AFTER_FAMILY: usize = 1;
/// For `hash_in_key`: the offset of a hash that follows the family byte and a tenant id.
const AFTER_TENANT: usize = 17;

/// A metadata engine under test, such as memory or RocksDB.
pub trait Engine {
    fn apply(&mut self, proposals: &[Proposal]) -> Vec<Reply>;
    fn read(&self, inspect: &mut dyn FnMut(&dyn Rows));
    /// Restarts the engine. With `crash`, it gets no chance to flush.
    fn restart(&mut self, crash: bool);
}

impl Engine for MemoryRows {
    fn apply(&mut self, proposals: &[Proposal]) -> Vec<Reply> {
        let mut batch = Batch::over(self);
        let replies = proposals.iter().map(|proposal| apply(&mut batch, proposal).unwrap()).collect();
        for (key, value) in batch.into_changes() {
            match value {
                Some(value) => self.insert(key, value),
                None => self.remove(&key),
            };
        }
        replies
    }

    fn read(&self, inspect: &mut dyn FnMut(&dyn Rows)) {
        inspect(self);
    }

    fn restart(&mut self, _crash: bool) {}
}

/// Runs `inspect` on the engine's current rows.
pub fn view<T>(engine: &dyn Engine, mut inspect: impl FnMut(&dyn Rows) -> T) -> T {
    let mut result = None;
    engine.read(&mut |rows| result = Some(inspect(rows)));
    result.unwrap()
}

/// A snapshot of all rows.
pub fn dump(engine: &dyn Engine) -> BTreeMap<Vec<u8>, Vec<u8>> {
    view(engine, |rows| {
        let mut all = BTreeMap::new();
        let range = vec![0]..vec![0xff];
        rows.walk(&range, Order::Forward, &mut |key, value| {
            // Skip the engine's own bookkeeping rows, which differ between engines.
            if key[0] != Family::Format as u8 && key[0] != Family::Applied as u8 {
                all.insert(key.to_vec(), value.to_vec());
            }
            Ok(Walk::Continue)
        })
        .unwrap();
        all
    })
}

/// Like `dump`, without the rows that a refused command changes: its copies, which are queued for collection,
/// and the record of the refusal.
pub fn dump_without_copies(engine: &dyn Engine) -> BTreeMap<Vec<u8>, Vec<u8>> {
    let mut all = dump(engine);
    const REFUSAL_FAMILIES: [Family; 6] = [
        Family::Copy,
        Family::DeleteQueue,
        Family::Counters,
        Family::Answer,
        Family::Session,
        Family::Refused,
    ];
    let refusal_families = REFUSAL_FAMILIES.map(|family| family as u8);
    all.retain(|key, _| !refusal_families.contains(&key[0]));
    all
}

/// The administrator's tenant.
pub fn tenant() -> TenantId {
    TenantId::from_random(1)
}

/// The command that creates the administrator, its tenant and `TOKEN`.
pub fn bootstrap() -> Proposal {
    let op = Op::Bootstrap(Bootstrap {
        tenant_name: "default".into(),
        tenant: tenant(),
        root: EntryId::from_random(2),
        principal: PrincipalId::from_random(3),
        token: TOKEN,
    });
    Proposal { wall_ms: START_MS, op }
}

/// A test content of 100 + `content_number` bytes.
pub fn chunk(content_number: u64) -> Chunk {
    let mut hash = [0x5a; 32];
    hash[..8].copy_from_slice(&content_number.to_be_bytes());
    Chunk { hash: ContentHash(hash), size: 100 + content_number as u32 }
}

/// A live copy in a volume. Its id and cookie are derived from `id`.
pub fn copy(id: u128) -> Copy {
    Copy {
        id: CopyId::from_random(id),
        location: Location::Volume { volume: VolumeId(3), cookie: Cookie(id as u32) },
        codec: Codec::PLAIN,
        stored_bytes: 50,
        state: CopyState::Live,
    }
}

/// The stored bytes of a content.
pub fn data(chunk: Chunk) -> StagedData {
    StagedData::new(vec![chunk.size as u8; 50].into())
}

/// A staged put of content number `content_number`.
pub fn staged(path: &str, content_number: u64, copy_id: u128) -> PutStaged {
    PutStaged {
        file: put(path, without_copy(content_number)),
        copy: CopyId::from_random(copy_id),
        codec: Codec::PLAIN,
        data: data(chunk(content_number)),
        staged_bytes_max: 1_000,
    }
}

pub fn put(path: &str, content: NewContent) -> PutFile {
    PutFile {
        path: path.to_owned(),
        condition: Condition::default(),
        content_type: None,
        user_metadata: Vec::new(),
        entry_id: EntryId::from_random(0x1000),
        directory_seed: 0x2000,
        content,
        idempotency: None,
        labels: None,
    }
}

pub fn delete(path: &str, recursive: bool) -> Action {
    Action::Delete(Delete {
        path: path.to_owned(),
        condition: Condition::default(),
        recursive,
        idempotency: None,
    })
}

/// Content number `content_number` with a newly uploaded copy.
pub fn with_copy(content_number: u64, copy_id: u128) -> NewContent {
    NewContent::Chunk(ChunkRef { chunk: chunk(content_number), new_copy: Some(copy(copy_id)) })
}

/// Content number `content_number` by hash only. The tenant must already have a copy.
pub fn without_copy(content_number: u64) -> NewContent {
    NewContent::Chunk(ChunkRef { chunk: chunk(content_number), new_copy: None })
}

/// All rows of a family.
pub fn rows_of<R: Row>(all: &BTreeMap<Vec<u8>, Vec<u8>>, family: Family) -> Vec<(Vec<u8>, R)> {
    let range = keys::all(family);
    all.range(range).map(|(key, value)| (key.clone(), R::decode(value).unwrap())).collect()
}

/// The tenant id that follows the family byte of a row key.
fn tenant_in_key(key: &[u8]) -> TenantId {
    TenantId::from_slice(&key[1..17]).unwrap()
}

fn hash_in_key(key: &[u8], offset: usize) -> ContentHash {
    ContentHash::from_slice(&key[offset..offset + 32]).unwrap()
}

/// Returns the rows with pending renames applied, so that each entry is keyed by its visible path.
fn with_visible_paths(stored: &MemoryRows) -> MemoryRows {
    let mut overlays = HashMap::new();
    let mut visible_rows = MemoryRows::new();
    for (key, value) in stored {
        let mut visible_key = key.clone();
        if key[0] == Family::Entry as u8 {
            let load_overlay = |tenant| RenameOverlay::load(stored, tenant).unwrap();
            if let Some(overlay) =
                overlays.entry(tenant_in_key(key)).or_insert_with_key(|tenant| load_overlay(*tenant))
            {
                visible_key =
                    overlay.visible_key(key).expect("row is unreachable through the rename overlay");
            }
        }
        assert!(visible_rows.insert(visible_key, value.clone()).is_none(), "two rows for one path");
    }
    visible_rows
}

/// Checks that a hint names an unencrypted copy of its entry's own content, or a copy that was collected.
fn check_hint(all_rows: &MemoryRows, entry: &EntryRow) {
    let Some(hinted) = entry.hinted_copy() else { return };
    let Content::Chunk(chunk) = entry.content else { panic!("hint without a single chunk: {entry:?}") };
    assert_eq!(hinted.codec.encryption_params(), None);
    let hints = entry.attributes.iter().filter(|attribute| matches!(attribute, Attribute::LocationHint(_)));
    assert_eq!(hints.count(), 1, "{entry:?}");
    match all_rows.get(&keys::copy(&chunk.hash, hinted.id)) {
        // A restore from the off-site copy makes all hints stale.
        _ if all_rows.contains_key(&crate::schema::offsite::source()) => {}
        Some(row) => {
            assert_eq!(hinted, Copy { state: CopyState::Live, ..CopyRow::decode(row).unwrap().copy });
        }
        None => assert!(all_rows.contains_key(&keys::gc_counters()), "hint to an unknown copy: {entry:?}"),
    }
}

/// Checks that all rows are consistent with each other. Every count must be exact after every command.
pub fn check_invariants(engine: &dyn Engine) -> Counters {
    let stored = dump(engine);
    follower::audit_feeds(&stored);
    let all_rows = with_visible_paths(&stored);
    namespace_suite::audit_namespaces(&all_rows);
    encryption_suite::audit_encryption(&all_rows);
    leaf_suite::audit_leaves(&all_rows);
    distinct::audit_distinct(&all_rows);
    quota_suite::audit_quotas(&all_rows);
    let entries: Vec<(Vec<u8>, EntryRow)> = rows_of(&all_rows, Family::Entry);
    let mut expected_refs: HashMap<(TenantId, ContentHash), u64> = HashMap::new();
    let mut usage: HashMap<TenantId, UsageRow> = HashMap::new();
    let mut manifest_references: HashMap<(TenantId, ManifestId), u64> = HashMap::new();
    // Entries, old versions, saved entries and parts all hold references.
    let mut contents = Vec::new();
    for (key, entry) in &entries {
        let (tenant, path) = (tenant_in_key(key), std::str::from_utf8(keys::entry_path(key)).unwrap());
        let tenant_usage = usage.entry(tenant).or_default();
        match entry.content {
            Content::Directory => tenant_usage.directories += u64::from(!path.is_empty()),
            _ => tenant_usage.files += 1,
        }
        tenant_usage.logical_bytes += entry.content.size();
        assert_eq!(entry.content == Content::Directory, path.is_empty() || path.ends_with('/'), "{path}");
        // A deleted tenant's pending renames are not finished, so its entries may lack parents.
        let parents = if all_rows.contains_key(&keys::tenant(tenant)) { path } else { "" };
        for parent in crate::schema::path::EntryPath::parse(parents).unwrap().parents() {
            assert!(all_rows.contains_key(&keys::entry(tenant, parent.as_bytes())), "{path} has no {parent}");
        }
        check_hint(&all_rows, entry);
        multipart::audit_part_list(&all_rows, tenant, entry);
        contents.push((tenant, entry.content));
    }
    for (tenant, version) in versions::audit_history(&all_rows) {
        let tenant_usage = usage.entry(tenant).or_default();
        tenant_usage.files += 1;
        tenant_usage.logical_bytes += version.content.size();
        multipart::audit_part_list(&all_rows, tenant, &version);
        contents.push((tenant, version.content));
    }
    for (tenant, entry, is_counted) in undo_suite::audit_saved(&all_rows) {
        if is_counted {
            let tenant_usage = usage.entry(tenant).or_default();
            tenant_usage.files += u64::from(entry.content != Content::Directory);
            tenant_usage.directories += u64::from(entry.content == Content::Directory);
            tenant_usage.logical_bytes += entry.content.size();
        }
        multipart::audit_part_list(&all_rows, tenant, &entry);
        contents.push((tenant, entry.content));
    }
    for (key, set) in rows_of::<SetRow>(&all_rows, Family::SavedSet) {
        if set.accounting == Accounting::Exempt {
            usage.entry(tenant_in_key(&key)).or_default().exempt_bytes += set.totals.bytes;
        }
    }
    let parts = rows_of::<PartRow>(&all_rows, Family::MultipartPart);
    contents.extend(parts.iter().map(|(key, part)| (tenant_in_key(key), part.content)));
    for (tenant, content) in contents {
        match content {
            Content::Chunk(chunk) => *expected_refs.entry((tenant, chunk.hash)).or_default() += 1,
            Content::Manifest { id, .. } => *manifest_references.entry((tenant, id)).or_default() += 1,
            Content::Directory | Content::Empty | Content::Link | Content::Mount => {}
        }
    }
    for (tenant, bytes) in distinct::audit_duplicates(&all_rows) {
        usage.entry(tenant).or_default().duplicate_bytes += bytes;
    }
    for (tenant, bytes) in multipart::audit_uploads(&all_rows) {
        usage.entry(tenant).or_default().uploading_bytes += bytes;
    }
    let resumable =
        rows_of::<UploadRow>(&all_rows, Family::Upload).into_iter().map(|(key, row)| (key, row.counted));
    let multipart = rows_of::<MultipartRow>(&all_rows, Family::Multipart);
    for (key, counted) in resumable.chain(multipart.into_iter().map(|(key, row)| (key, row.counted))) {
        let open = &mut usage.entry(tenant_in_key(&key)).or_default().open;
        *open = open.plus(counted);
    }
    for (key, part) in rows_of::<Part>(&all_rows, Family::Refs) {
        match part {
            Part::Chunks(refs) => {
                for chunk in refs.chunks {
                    *expected_refs.entry((tenant_in_key(&key), chunk.hash)).or_default() += 1;
                }
            }
            Part::Leaf(row) => *manifest_references.entry((tenant_in_key(&key), row.leaf)).or_default() += 1,
        }
    }
    for (key, row) in rows_of::<ManifestRow>(&all_rows, Family::Manifest) {
        if let ManifestState::Unpublished { bytes, .. } = row.state {
            usage.entry(tenant_in_key(&key)).or_default().uploading_bytes += bytes;
        }
    }
    for (key, row) in rows_of::<UsageRow>(&all_rows, Family::Usage) {
        let counted = usage.remove(&tenant_in_key(&key)).unwrap_or_default();
        assert_eq!(
            row,
            UsageRow { quota: row.quota, meter: row.meter, distinct: row.distinct, ..counted },
            "the usage row differs from the entries"
        );
    }
    let tenants_with_renames = rows_of::<TenantRow>(&all_rows, Family::Tenant)
        .iter()
        .filter(|(_, row)| row.has_pending_renames)
        .count();
    assert_eq!(
        tenants_with_renames,
        rows_of::<PendingRenamesRow>(&all_rows, Family::PendingRenames).len(),
        "the tenants' flags disagree with the pending rename rows"
    );
    principal_suite::audit_tokens(&all_rows);
    let mut access_key_count = 0;
    for (key, row) in rows_of::<KeyRow>(&all_rows, Family::TenantKey) {
        let current_secret = [(row.token, row.id, row.ends_ms)];
        let previous_secrets = row.previous.iter().map(|old| (old.token, old.id, Some(old.ends_ms)));
        for (hash, id, ends_ms) in current_secret.into_iter().chain(previous_secrets) {
            let token = TokenRow::decode(&all_rows[&keys::token(&hash)]).unwrap();
            assert_eq!(
                (token.principal, token.tenant),
                (row.principal, tenant_in_key(&key)),
                "an access key and its token disagree"
            );
            assert_eq!((token.administrator, token.access), (row.administrator, row.access));
            assert_eq!(token.ends_ms, ends_ms);
            assert_eq!(token.is_key_disabled, row.is_disabled);
            if let Some(id) = id {
                assert_eq!(AccessKeyRow::decode(&all_rows[&access_key(id)]).unwrap().token, hash);
                access_key_count += 1;
            }
        }
    }
    assert_eq!(
        all_rows.range(keys::all(Family::AccessKey)).count(),
        access_key_count,
        "access key secrets without their access key"
    );
    for (key, row) in rows_of::<principals::IdentityRow>(&all_rows, Family::Identity) {
        let (tenant, hash) = (tenant_in_key(&key), TokenHash(row.identity.token_hash()));
        assert_eq!(key, principals::identity(tenant, row.user, &hash));
        let token = TokenRow::decode(&all_rows[&keys::token(&hash)]).unwrap();
        assert_eq!((token.principal, token.tenant), (row.user, tenant), "an identity and its token disagree");
    }
    for (key, row) in rows_of::<PrincipalRow>(&all_rows, Family::Principal) {
        if !all_rows.contains_key(&keys::tenant(tenant_in_key(&key))) {
            // The tenant is being deleted.
            continue;
        }
        let name_key = principals::principal_name(tenant_in_key(&key), row.is_group(), &row.name);
        let named_id = all_rows.get(&name_key).map(|row| PrincipalNameRow::decode(row).unwrap().principal);
        assert_eq!(
            named_id.map(|id| principals::principal(tenant_in_key(&key), id)),
            Some(key),
            "a principal's name row does not point to it"
        );
    }
    let name_count = rows_of::<PrincipalNameRow>(&all_rows, Family::PrincipalName).len();
    assert!(
        name_count <= rows_of::<PrincipalRow>(&all_rows, Family::Principal).len(),
        "names without a principal"
    );
    for queue in [Family::DrainQueue, Family::ManifestExpiry, Family::IdempotencyExpiry] {
        let front = all_rows.get(&queue_front(queue)).map(|row| CursorRow::decode(row).unwrap().next);
        let is_reachable = all_rows.range(keys::all(queue)).all(|row| Some(row.0) >= front.as_ref());
        assert!(is_reachable, "a row of {queue:?} is before the queue's front");
    }
    let mut counted = Counters::default();
    let mut held_copies = BTreeSet::new();
    let mut import_index_keys: BTreeSet<_> =
        all_rows.range(keys::all(Family::SharedContent)).map(|(key, _)| key.clone()).collect();
    for (key, content_ref) in rows_of::<ContentRefRow>(&all_rows, Family::ContentRef) {
        let (tenant, hash) = (tenant_in_key(&key), hash_in_key(&key, AFTER_TENANT));
        assert_eq!(
            expected_refs.remove(&(tenant, hash)),
            Some(content_ref.references),
            "references to {hash}"
        );
        assert!(
            all_rows.contains_key(&keys::copy(&hash, content_ref.copy)),
            "reference row of {hash} has no copy"
        );
        assert!(
            all_rows.contains_key(&keys::copy_tenant(content_ref.copy, tenant)),
            "reference row of {hash} has no holder row"
        );
        // An imported content has a `Side::From` row under the importer. It may also have a `Side::To` row
        // under the tenant that it came from.
        if let Some(source_tenant) = content_ref.from {
            assert!(
                import_index_keys.remove(&shared_content(tenant, Side::From, &hash, source_tenant)),
                "{hash} was imported from {source_tenant} but has no index row"
            );
            import_index_keys.remove(&shared_content(source_tenant, Side::To, &hash, tenant));
        }
        held_copies.insert(content_ref.copy);
        counted.contents_owned += 1;
        counted.references += content_ref.references;
    }
    assert!(expected_refs.is_empty(), "contents without a reference row: {expected_refs:?}");
    assert!(import_index_keys.is_empty(), "stale rows of imported contents: {import_index_keys:?}");
    assert_eq!(
        rows_of::<EmptyValue>(&all_rows, Family::Holder).len() as u64,
        counted.contents_owned,
        "wrong number of holder rows"
    );
    // In a delete queue key, the copy id follows the family byte, a time and a hash.
    let queued_copies: BTreeSet<CopyId> = all_rows
        .range(keys::all(Family::DeleteQueue))
        .map(|(key, _)| CopyId::from_slice(&key[1 + 8 + 32..]).unwrap())
        .collect();
    let queue_start =
        all_rows.get(&keys::queue_start()).map(|bytes| QueueStartRow::decode(bytes).unwrap().key);
    let skipped_row =
        all_rows.range(keys::all(Family::DeleteQueue)).find(|(key, _)| Some(*key) < queue_start.as_ref());
    assert_eq!(skipped_row, None, "queue row lies before the queue's start {queue_start:?}");
    let pinned = rows_of::<MarkedRow>(&all_rows, Family::Pinned);
    let pinned = pinned.into_iter().map(|(key, row)| (keys::unpinned(&key).unwrap(), row));
    let mut marked: BTreeMap<CopyId, (VolumeId, Cookie)> = rows_of::<MarkedRow>(&all_rows, Family::Marked)
        .into_iter()
        .chain(pinned)
        .map(|(key, row)| {
            let (volume, _, copy) = keys::parse_marked(&key).unwrap();
            (copy, (volume, row.cookie))
        })
        .collect();
    let mut expected_gc = GcCountersRow::default();
    let mut staged: BTreeMap<u64, StagedRow> = rows_of(&all_rows, Family::Staged)
        .into_iter()
        .map(|(key, row)| (keys::staged_number(&key).unwrap(), row))
        .collect();
    let row: StagingRow =
        all_rows.get(&keys::staging()).map(|row| Row::decode(row).unwrap()).unwrap_or_default();
    let bytes = staged.values().map(|row| u64::from(row.data.length())).sum();
    assert_eq!(row, StagingRow { next: row.next, contents: staged.len() as u64, bytes }, "staging totals");
    assert!(staged.keys().all(|number| *number < row.next));
    for (key, row) in rows_of::<CopyRow>(&all_rows, Family::Copy) {
        if let Location::Staged { group: 0, number } = row.copy.location {
            let StagedRow { hash, copy, codec, data, .. } =
                staged.remove(&number).expect("a staged copy has no data row");
            assert_eq!((hash, copy, codec), (hash_in_key(&key, AFTER_FAMILY), row.copy.id, row.copy.codec));
            assert_eq!(data.length(), row.copy.stored_bytes);
            assert!(held_copies.contains(&copy), "staged copy {copy} has no holder");
        }
        let (is_held, is_queued) = (held_copies.contains(&row.copy.id), queued_copies.contains(&row.copy.id));
        if row.copy.state == CopyState::PendingDeletion {
            let Location::Volume { volume, cookie } = row.copy.location else { panic!("{row:?}") };
            assert_eq!(marked.remove(&row.copy.id), Some((volume, cookie)), "{row:?}");
            assert!(!is_held, "copy {} is marked for deletion but still referenced", row.copy.id);
            expected_gc.marked += 1;
            expected_gc.marked_bytes += u64::from(row.copy.stored_bytes);
        } else {
            let is_backup_part = BackupPart::from_hash(&hash_in_key(&key, AFTER_FAMILY)).is_some();
            assert!(is_held || is_queued || is_backup_part, "copy {} leaks", row.copy.id);
        }
        counted.copies += 1;
        counted.copy_bytes += u64::from(row.copy.stored_bytes);
    }
    assert!(marked.is_empty(), "deletion marks without a copy: {marked:?}");
    assert!(staged.is_empty(), "staged without a copy: {staged:?}");
    let row: Option<GcCountersRow> =
        all_rows.get(&keys::gc_counters()).map(|bytes| Row::decode(bytes).unwrap());
    let row = row.unwrap_or_default();
    assert_eq!((row.marked, row.marked_bytes), (expected_gc.marked, expected_gc.marked_bytes));
    for (key, row) in rows_of::<ManifestRow>(&all_rows, Family::Manifest) {
        let (tenant, id) = (tenant_in_key(&key), ManifestId::from_slice(&key[17..]).unwrap());
        match row.state {
            ManifestState::Unpublished { expires_ms, .. } => {
                // An upload's manifest expires with the upload.
                let expires = keys::manifest_expiry(expires_ms, tenant, id);
                assert!(expires_ms == u64::MAX || all_rows.contains_key(&expires));
                counted.manifests_unpublished += 1;
            }
            ManifestState::Published { entries, .. } => {
                assert_eq!(manifest_references.remove(&(tenant, id)), Some(entries));
                counted.manifests_published += 1;
            }
            ManifestState::Draining => counted.manifests_draining += 1,
        }
    }
    assert!(manifest_references.is_empty(), "entries without their manifest");
    let uploads = rows_of::<UploadRow>(&all_rows, Family::Upload);
    let completed_uploads = rows_of::<UploadDoneRow>(&all_rows, Family::UploadDone);
    let expiry_keys = uploads.iter().map(|(key, row)| UploadKey::in_key(key).unwrap().expiry(row.expires_ms));
    let expiry_keys = expiry_keys.chain(
        completed_uploads.iter().map(|(key, row)| UploadKey::in_key(key).unwrap().expiry(row.expires_ms)),
    );
    let expiring = rows_of::<EmptyValue>(&all_rows, Family::UploadExpiry).into_iter().map(|(key, _)| key);
    assert_eq!(
        expiry_keys.collect::<BTreeSet<_>>(),
        expiring.collect(),
        "the upload expiry index differs from the uploads"
    );
    let expiring = rows_of::<EmptyValue>(&all_rows, Family::ManifestExpiry).len() + uploads.len();
    assert_eq!(expiring as u64, counted.manifests_unpublished);
    assert_eq!(rows_of::<EmptyValue>(&all_rows, Family::DrainQueue).len() as u64, counted.manifests_draining);
    counted.delete_queue = all_rows.range(keys::all(Family::DeleteQueue)).count() as u64;
    counted.sessions = rows_of::<SessionRow>(&all_rows, Family::Session).len() as u64;
    leases::audit_leases(&all_rows);
    let idempotency = rows_of::<IdempotencyRow>(&all_rows, Family::Idempotency).len();
    assert_eq!(rows_of::<EmptyValue>(&all_rows, Family::IdempotencyExpiry).len(), idempotency);
    let row =
        all_rows.get(&keys::counters()).map(|bytes| Counters::decode(bytes).unwrap()).unwrap_or_default();
    assert_eq!(row, counted);
    counted
}
