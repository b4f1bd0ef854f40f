//! Moves versions into and out of an object's history. See [`crate::schema::s3::objects`] for the rows.
//!
//! A version keeps its references and counts toward usage wherever it is. An object has at most one null
//! version. If it has history but no entry, its newest history row is a delete marker. No operation reads more
//! than a few rows, however long the history is.

use hay_common::ids::{EntryId, TenantId};
use hay_metadata::s3::{VersionId, Versioning};
use hay_metadata::undo::SavedKind;

use crate::access::permissions::queue_grant_removal;
use crate::command::Context;
use crate::contents::manifest::drop_content;
use crate::rows::{Order, Rows, RowsError, entry_at, first, last_entries, read};
use crate::schema::keys::{self, Family};
use crate::schema::s3::objects::{
    NullVersionRow, history, history_in, history_of, history_under, null_version, version_id, version_number,
};
use crate::schema::values::{Attribute, Content, EntryRow, Row};
use crate::tree::saved::trash;

/// A version of an object, and where it is stored.
pub(crate) struct Version {
    pub entry: EntryRow,
    /// The number of its history row, or `None` if it is the entry at the object's path.
    pub number: Option<u64>,
}

/// Returns a version of the object at `path`, or the latest one for `None`. It may be a delete marker.
pub(crate) fn find_version(
    rows: &dyn Rows,
    tenant: TenantId,
    path: &str,
    version: Option<VersionId>,
) -> Result<Option<Version>, RowsError> {
    let is_wanted = |entry: &EntryRow| version.is_none_or(|version| version == entry.version_id());
    if let Some(entry) = entry_at(rows, tenant, path)?.filter(|entry| !entry.is_link() && is_wanted(entry)) {
        return Ok(Some(Version { entry, number: None }));
    }
    let found = match version {
        None => newest(rows, tenant, path)?,
        Some(VersionId::Null) => archived_null(rows, tenant, path)?,
        Some(VersionId::Id(id)) => numbered(rows, tenant, path, version_number(id))?,
    };
    Ok(found
        .filter(|(_, entry)| is_wanted(entry))
        .map(|(number, entry)| Version { entry, number: Some(number) }))
}

impl Version {
    /// Whether this is the entry at the object's path.
    pub fn is_current(&self) -> bool {
        self.number.is_none()
    }
}

/// A history row with its number.
type Archived = Option<(u64, EntryRow)>;

/// Returns the newest row of an object's history.
pub(crate) fn newest(rows: &dyn Rows, tenant: TenantId, path: &str) -> Result<Archived, RowsError> {
    let Some((key, value)) = first(rows, &history_of(tenant, path.as_bytes()), Order::Forward)? else {
        return Ok(None);
    };
    Ok(Some((parse(&key)?.1, EntryRow::decode(&value)?)))
}

/// Whether the removal of `entry` needs a delete marker. That of a placeholder must leave no trace.
pub(crate) fn needs_marker(
    rows: &dyn Rows,
    tenant: TenantId,
    path: &str,
    entry: &EntryRow,
) -> Result<bool, RowsError> {
    Ok(!entry.is_placeholder()
        || newest(rows, tenant, path)?.is_some_and(|(_, newest)| !newest.delete_marker))
}

fn newest_number(rows: &dyn Rows, tenant: TenantId, path: &str) -> Result<u64, RowsError> {
    Ok(newest(rows, tenant, path)?.map_or(0, |(number, _)| number))
}

fn numbered(rows: &dyn Rows, tenant: TenantId, path: &str, number: u64) -> Result<Archived, RowsError> {
    Ok(read(rows, &history(tenant, path.as_bytes(), number))?.map(|entry| (number, entry)))
}

fn archived_null(rows: &dyn Rows, tenant: TenantId, path: &str) -> Result<Archived, RowsError> {
    match read(rows, &null_version(tenant, path.as_bytes()))? {
        Some(NullVersionRow { number }) => numbered(rows, tenant, path, number),
        None => Ok(None),
    }
}

fn parse(key: &[u8]) -> Result<(&[u8], u64), RowsError> {
    history_in(key).ok_or_else(|| RowsError::truncated_key(Family::History))
}

/// The number that the current version of `path` would have in the history.
pub(crate) fn number_of_current(
    rows: &dyn Rows,
    tenant: TenantId,
    path: &str,
    entry: &EntryRow,
) -> Result<u64, RowsError> {
    Ok(match entry.version {
        Some(id) => version_number(id),
        None => newest_number(rows, tenant, path)? + 1,
    })
}

/// Adds a version to the history as its newest row, and returns its number.
fn archive(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    path: &str,
    mut entry: EntryRow,
) -> Result<u64, RowsError> {
    let number = number_of_current(context.batch, tenant, path, &entry)?;
    if entry.version.is_none() {
        context.batch.put(null_version(tenant, path.as_bytes()), &NullVersionRow { number });
    }
    // Grants and stamps belong to the entry at the path, and nothing refreshes the hints of history rows.
    entry.attributes.retain(|attribute| {
        !matches!(attribute, Attribute::HasGrants | Attribute::Arrived(_) | Attribute::LocationHint(_))
    });
    context.batch.put(history(tenant, path.as_bytes(), number), &entry);
    Ok(number)
}

/// Removes a version's rows from the history. Its references and usage are unchanged.
pub(crate) fn unlink(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    path: &[u8],
    number: u64,
    entry: &EntryRow,
) {
    context.batch.remove(history(tenant, path, number));
    if entry.version.is_none() {
        context.batch.remove(null_version(tenant, path));
    }
}

/// Releases the references and usage of a version whose row is removed.
pub(crate) fn release(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    entry: &EntryRow,
) -> Result<(), RowsError> {
    drop_content(context, tenant, &entry.content)?;
    context.update_usage(tenant, |u| {
        u.files = u.files.saturating_sub(1);
        u.logical_bytes = u.logical_bytes.saturating_sub(entry.content.size());
    })
}

/// Prepares the history for a new version of the object whose entry is `current`. Returns the new version's
/// id, and the version that it replaces for good, which the caller must release. `random` completes the id.
pub(crate) fn supersede(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    path: &str,
    current: Option<EntryRow>,
    versioning: Versioning,
    random: u64,
) -> Result<(Option<u128>, Option<EntryRow>), RowsError> {
    match (versioning, current) {
        (Versioning::Off, current)
        | (Versioning::Suspended, current @ Some(EntryRow { version: None, .. })) => Ok((None, current)),
        (Versioning::Suspended, current) => {
            let null = archived_null(context.batch, tenant, path)?;
            if let Some((number, null)) = &null {
                unlink(context, tenant, path.as_bytes(), *number, null);
            }
            if let Some(current) = current {
                archive(context, tenant, path, current)?;
            }
            Ok((None, null.map(|(_, null)| null)))
        }
        (Versioning::Enabled, Some(current)) if current.is_placeholder() => {
            Ok((Some(version_id(newest_number(context.batch, tenant, path)? + 1, random)), Some(current)))
        }
        (Versioning::Enabled, current) => {
            let previous = match current {
                Some(current) => archive(context, tenant, path, current)?,
                None => newest_number(context.batch, tenant, path)?,
            };
            Ok((Some(version_id(previous + 1, random)), None))
        }
    }
}

/// Makes a delete marker the latest version, and removes the entry `current`. The caller writes the feed
/// record. Returns the marker's version id.
pub(crate) fn add_marker(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    path: &str,
    current: Option<EntryRow>,
    versioning: Versioning,
    seed: u128,
) -> Result<VersionId, RowsError> {
    if let Some(current) = &current {
        context.batch.remove(keys::entry(tenant, path.as_bytes()));
        queue_grant_removal(context, tenant, current);
    }
    let (version, replaced) = supersede(context, tenant, path, current, versioning, seed as u64)?;
    if let Some(replaced) = replaced {
        trash::keep_file(context, tenant, SavedKind::Deleted, path, &replaced)?;
        release(context, tenant, &replaced)?;
    }
    let marker = EntryRow {
        id: EntryId::from_random(seed),
        version,
        delete_marker: true,
        content: Content::Empty,
        modified_ms: context.modified_ms(),
        attributes: Vec::new(),
    };
    let id = marker.version_id();
    archive(context, tenant, path, marker)?;
    context.update_usage(tenant, |u| u.files += 1)?;
    Ok(id)
}

/// Removes up to `max` history rows of a deleted tenant, whatever their locks. Returns the number removed.
pub(crate) fn clear(context: &mut Context<'_, '_>, tenant: TenantId, max: usize) -> Result<usize, RowsError> {
    let versions = last_entries(context.batch, &history_under(tenant, b""), max)?;
    for (key, entry) in &versions {
        let (path, number) = parse(key)?;
        unlink(context, tenant, path, number, entry);
        release(context, tenant, entry)?;
    }
    Ok(versions.len())
}
