//! Metadata backups and the copies that they pin.
//!
//! A backup references contents that may be deleted later. While any backup is retained, copies marked for
//! deletion are therefore pinned, keyed by the time of marking. A copy is unpinned once no backup that began
//! before that time remains.
//!
//! Pinning uses the time of marking. The time at which the copy lost its last reference would be too early, because
//! the copy may have been referenced again and backed up since.
//!
//! Each part of a backup in volumes is recorded in the metadata as a copy, and is collected when its own backup
//! ends, whatever other backups exist. Parts must be recorded within a day of the backup's start, because
//! unrecorded needles count as orphans after two days. `hay filer find-backup` never falls back to an older backup,
//! because missing parts may be on a server that is only temporarily down.

use hay_common::audit::Action;
use hay_common::ids::BackupId;

use crate::access::audit;
use crate::command::{Context, Reply};
use crate::limits::BACKUPS_MAX;
use crate::rows::{Order, Rows, RowsError, Walk, first, read};
use crate::schema::keys::{self, Family, Key};
use crate::schema::values::{BackupRow, RestoredRow, Row};

/// A retained backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RetainedBackup {
    pub id: BackupId,
    /// The backup's start and expiry times.
    pub row: BackupRow,
    /// Whether the current metadata was restored from this backup.
    pub is_source: bool,
}

/// Lists the retained backups.
pub fn backups(rows: &dyn Rows) -> Result<Vec<RetainedBackup>, RowsError> {
    let source = read::<RestoredRow>(rows, &keys::restored())?.map(|row| row.backup);
    let mut retained = Vec::new();
    rows.walk(&keys::all(Family::Backup), Order::Forward, &mut |key, value| {
        let id = keys::backup_in(key)
            .ok_or_else(|| RowsError::Contradiction("truncated key in the Backup family".to_owned()))?;
        retained.push(RetainedBackup { id, row: BackupRow::decode(value)?, is_source: source == Some(id) });
        Ok(Walk::Continue)
    })?;
    Ok(retained)
}

/// Returns the start time of the oldest retained backup.
fn oldest_ms(rows: &dyn Rows) -> Result<Option<u64>, RowsError> {
    Ok(backups(rows)?.iter().map(|retained| retained.row.since_ms).min())
}

/// Registers a backup, which pins the current contents. Replies `done: 0` if the limit on backups is reached.
///
/// For a known backup, extends the expiry to `keep_ms` from now but never shortens it, because a retry may
/// export the rows again.
pub(crate) fn begin(context: &mut Context<'_, '_>, id: BackupId, keep_ms: u64) -> Result<Reply, RowsError> {
    let expires_ms = context.expiry_after(std::time::Duration::from_millis(keep_ms));
    if let Some(existing) = context.read::<BackupRow>(&keys::backup(id))? {
        if existing.expires_ms.is_some_and(|old_expires_ms| old_expires_ms < expires_ms) {
            context.batch.put(keys::backup(id), &BackupRow { expires_ms: Some(expires_ms), ..existing });
        }
        return Ok(Reply::Progress { done: 1, more: false });
    }
    if backups(context.batch)?.len() >= BACKUPS_MAX {
        return Ok(Reply::Progress { done: 0, more: false });
    }
    let row = BackupRow {
        since_ms: context.log_ms,
        taken_ms: context.timestamp_ms(),
        expires_ms: Some(expires_ms),
    };
    context.batch.put(keys::backup(id), &row);
    let (chain, event) = audit::backup_event(context, Action::BeginBackup, id)?;
    audit::record(context, chain, event)?;
    Ok(Reply::Progress { done: 1, more: false })
}

/// Stops retaining a backup. Does nothing if the backup is unknown.
pub(crate) fn release(context: &mut Context<'_, '_>, id: BackupId) -> Result<Reply, RowsError> {
    let exists = context.exists(&keys::backup(id))?;
    if exists {
        context.batch.remove(keys::backup(id));
        let (chain, event) = audit::backup_event(context, Action::ReleaseBackup, id)?;
        audit::record(context, chain, event)?;
    }
    Ok(Reply::Progress { done: exists.into(), more: false })
}

/// Removes expired backups.
pub(crate) fn expire(context: &mut Context<'_, '_>) -> Result<(), RowsError> {
    let is_expired =
        |retained: &RetainedBackup| retained.row.expires_ms.is_some_and(|ms| ms <= context.log_ms);
    let expired: Vec<RetainedBackup> = backups(context.batch)?.into_iter().filter(is_expired).collect();
    expired.into_iter().for_each(|retained| context.batch.remove(keys::backup(retained.id)));
    Ok(())
}

/// Whether a copy marked for deletion now must be pinned.
pub(crate) fn must_pin(rows: &dyn Rows) -> Result<bool, RowsError> {
    Ok(first(rows, &keys::all(Family::Backup), Order::Forward)?.is_some())
}

/// Returns the key range of the pinned copies that no backup needs any more.
fn unpinnable_range(rows: &dyn Rows) -> Result<std::ops::Range<Key>, RowsError> {
    Ok(match oldest_ms(rows)? {
        None => keys::all(Family::Pinned),
        // A backup may reference a copy that was marked in the same millisecond as the backup began.
        Some(oldest) => keys::until(Family::Pinned, oldest.saturating_sub(1)),
    })
}

/// Whether any copy can be unpinned.
pub fn has_unpinnable(rows: &dyn Rows) -> Result<bool, RowsError> {
    Ok(first(rows, &unpinnable_range(rows)?, Order::Forward)?.is_some())
}

/// Unpins up to `max` copies that no backup needs any more, so that they can be deleted.
pub(crate) fn unpin(context: &mut Context<'_, '_>, max: u32) -> Result<Reply, RowsError> {
    let (range, max) = (unpinnable_range(context.batch)?, max as usize);
    let mut unpinned: Vec<(Key, Vec<u8>)> = Vec::new();
    context.batch.walk(&range, Order::Forward, &mut |key, value| {
        unpinned.push((key.to_vec(), value.to_vec()));
        Ok(if unpinned.len() < max { Walk::Continue } else { Walk::Stop })
    })?;
    let done = unpinned.len();
    for (key, value) in unpinned {
        let marked_key = keys::unpinned(&key)
            .ok_or_else(|| RowsError::Contradiction("truncated key in the Pinned family".to_owned()))?;
        context.batch.move_row(key, marked_key, value);
    }
    Ok(Reply::Progress { done: done as u64, more: done == max })
}
