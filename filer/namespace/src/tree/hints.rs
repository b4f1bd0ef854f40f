//! Location hints, with which a small file's read needs only its entry row (docs/design/metadata.md).
//!
//! A hint holds no reference, and is not updated when the tenant moves to another copy. A stale hint is
//! harmless: the needle's key comes from the entry's own content hash, so the read finds that content or
//! nothing. A change of a hint is not a change of the file, and writes no other row.
//!
//! There are no hints for:
//!
//! - staged and encrypted copies, whose reads need other rows anyway;
//! - chunks above 1 MiB (stored plus decoded bytes, if compressed), which are read in parts and could be collected
//!   in between;
//! - tenants that have ever used encryption, because a hint could name a replaced plaintext copy.
//!
//! Updating a hint when its copy changes would need an index from contents to paths.

use hay_common::ids::{ContentHash, TenantId};
use hay_common::model::Copy;

use crate::command::{Context, Op, Reply, ScanPosition};
use crate::limits::HINT_BATCH_MAX;
use crate::rows::{Order, Rows, RowsError, Walk, first, read};
use crate::schema::hints::{FilePath, HintScanRow, LocationHint, hint_scan};
use crate::schema::keys::{self, Family, Key};
use crate::schema::values::{Content, ContentRefRow, CopyRow, EntryRow, Row, TenantRow};

/// First state-machine version that writes location hints.
pub const SINCE: u8 = 7;

/// A tenant that has ever used encryption uses no hints, because they could name a plaintext copy that it has
/// replaced with an encrypted one. Its older hints stay in place, and reads ignore them.
pub(crate) fn are_used_by(rows: &dyn Rows, tenant: TenantId) -> Result<bool, RowsError> {
    Ok(read::<TenantRow>(rows, &keys::tenant(tenant))?.is_some_and(|row| !row.is_encrypted))
}

/// Schedules the scan of the entries that were written before [`SINCE`], unless no content is stored.
pub(crate) fn start_scan(context: &mut Context<'_, '_>) -> Result<(), RowsError> {
    if first(context.batch, &keys::all(Family::Copy), Order::Forward)?.is_some() {
        context.batch.put(hint_scan(), &HintScanRow { next: keys::all(Family::Entry).start });
    }
    Ok(())
}

/// Returns the scan's next command, or `None` if no scan is in progress. The command covers up to
/// [`HINT_BATCH_MAX`] entries of one tenant.
pub fn next_scan_step(rows: &dyn Rows) -> Result<Option<Op>, RowsError> {
    let Some(HintScanRow { next }) = read(rows, &hint_scan())? else { return Ok(None) };
    let (mut tenant, mut entries, mut position) = (None, Vec::new(), ScanPosition::Finished);
    rows.walk(&(next..keys::all(Family::Entry).end), Order::Forward, &mut |key, value| {
        let owner = key.get(..=keys::ID_BYTES).and_then(keys::tenant_in);
        let owner = owner.ok_or_else(|| RowsError::truncated_key(Family::Entry))?;
        if entries.len() == HINT_BATCH_MAX || *tenant.get_or_insert(owner) != owner {
            position = ScanPosition::At(key.to_vec());
            return Ok(Walk::Stop);
        }
        entries.push((key.to_vec(), EntryRow::decode(value)?));
        Ok(Walk::Continue)
    })?;
    // With no entries left, the command only ends the scan, and any tenant will do.
    let tenant = tenant.unwrap_or(TenantId::from_random(0));
    // The lookups select the entries to write, and load their rows into the engine's cache, so that the
    // command does not delay other commands with disk reads.
    let path_of = |(key, _): &(Key, EntryRow)| String::from_utf8_lossy(keys::entry_path(key)).into_owned();
    let paths = corrected(rows, tenant, entries)?.iter().map(path_of).collect();
    Ok(Some(Op::RefreshHints { tenant, paths, scan: Some(position) }))
}

/// Returns those of a tenant's entries whose hint is missing or stale, each with its hint corrected. Each
/// kind of row is prefetched, because a lookup may cost a round trip.
fn corrected(
    rows: &dyn Rows,
    tenant: TenantId,
    entries: Vec<(Key, EntryRow)>,
) -> Result<Vec<(Key, EntryRow)>, RowsError> {
    if !are_used_by(rows, tenant)? {
        return Ok(Vec::new());
    }
    let with_chunk = |(key, entry): (Key, EntryRow)| match entry.content {
        Content::Chunk(chunk) => Some((chunk, key, entry)),
        _ => None,
    };
    let files: Vec<_> = entries.into_iter().filter_map(with_chunk).collect();
    rows.prefetch(files.iter().map(|(chunk, ..)| keys::content_ref(tenant, &chunk.hash)).collect())?;
    let mut with_copies = Vec::with_capacity(files.len());
    for (chunk, key, entry) in files {
        if let Some(reference_row) = read::<ContentRefRow>(rows, &keys::content_ref(tenant, &chunk.hash))? {
            with_copies.push((keys::copy(&chunk.hash, reference_row.copy), chunk, key, entry));
        }
    }
    rows.prefetch(with_copies.iter().map(|(copy_key, ..)| copy_key.clone()).collect())?;
    let mut changed = Vec::new();
    for (copy_key, chunk, key, mut entry) in with_copies {
        let hint = read::<CopyRow>(rows, &copy_key)?.and_then(|row| LocationHint::of(&chunk, &row.copy));
        if hint != entry.hint() {
            entry.set_hint(hint);
            changed.push((key, entry));
        }
    }
    Ok(changed)
}

/// Corrects the hints of the entries that are stored under `paths`, and records the position of the scan. The
/// hints come from the current rows, so the command may be late or repeated.
pub(crate) fn refresh(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    paths: &[String],
    scan: Option<&ScanPosition>,
) -> Result<Reply, RowsError> {
    let entry_keys: Vec<Key> = paths.iter().map(|path| keys::entry(tenant, path.as_bytes())).collect();
    context.batch.prefetch(entry_keys.clone())?;
    let mut entries = Vec::with_capacity(paths.len());
    for key in entry_keys {
        entries.extend(context.read::<EntryRow>(&key)?.map(|entry| (key, entry)));
    }
    let changed = corrected(context.batch, tenant, entries)?;
    let done = changed.len() as u64;
    for (key, entry) in changed {
        context.batch.put(key, &entry);
    }
    match scan {
        Some(ScanPosition::At(next)) => context.batch.put(hint_scan(), &HintScanRow { next: next.clone() }),
        Some(ScanPosition::Finished) => context.batch.remove(hint_scan()),
        None => {}
    }
    Ok(Reply::Progress { done, more: matches!(scan, Some(ScanPosition::At(_))) })
}

/// Adds the hint for a copy that was just packed, if the file that staged it still has that content.
pub(crate) fn add_packed(
    context: &mut Context<'_, '_>,
    file: &FilePath,
    hash: &ContentHash,
    copy: &Copy,
) -> Result<(), RowsError> {
    if !are_used_by(context.batch, file.tenant)? {
        return Ok(());
    }
    let key = file.key();
    if let Some(mut entry) = context.read::<EntryRow>(&key)?
        && let Content::Chunk(chunk) = entry.content
        && chunk.hash == *hash
        && entry.hint().is_none()
        && let Some(hint) = LocationHint::of(&chunk, copy)
    {
        entry.set_hint(Some(hint));
        context.batch.put(key, &entry);
    }
    Ok(())
}
