//! Reads of a tree's entries.

use hay_common::ids::TenantId;

use crate::rows::{Order, Rows, RowsError, Walk, read};
use crate::schema::keys::{self, Key};
use crate::schema::values::{EntryRow, Row};

pub(crate) fn last_entries(
    rows: &dyn Rows,
    range: &std::ops::Range<Key>,
    max: usize,
) -> Result<Vec<(Key, EntryRow)>, RowsError> {
    let mut found = Vec::new();
    rows.walk(range, Order::Reverse, &mut |key, value| {
        found.push((key.to_vec(), EntryRow::decode(value)?));
        Ok(if found.len() == max { Walk::Stop } else { Walk::Continue })
    })?;
    Ok(found)
}

/// Returns the entry at a path.
pub(crate) fn entry_at(rows: &dyn Rows, tenant: TenantId, path: &str) -> Result<Option<EntryRow>, RowsError> {
    read(rows, &keys::entry(tenant, path.as_bytes()))
}

/// Adds the keys of the entry at `path`, of the same name as the other entry kind (file or directory), and of
/// the parent directory.
pub fn add_path_keys(path: &str, tenant: TenantId, out: &mut Vec<Key>) {
    out.push(keys::entry(tenant, path.as_bytes()));
    let without_slash = path.trim_end_matches('/');
    let other_kind = if without_slash == path { format!("{path}/") } else { without_slash.to_owned() };
    out.push(keys::entry(tenant, other_kind.as_bytes()));
    if let Some((parent, _)) = without_slash.rsplit_once('/') {
        out.push(keys::entry(tenant, format!("{parent}/").as_bytes()));
    }
}

/// Whether an S3 client has put the directory as an object, or has given it tags or an ACL.
pub(crate) fn has_marker(directory: &EntryRow) -> bool {
    !directory.is_implicit() && directory.object().is_some()
}

/// Returns the path whose grants govern `path`. For a missing file that is its parent, because a permission check
/// would take it for the directory of the same name.
pub(crate) fn file_or_parent<'p>(
    rows: &dyn Rows,
    tenant: TenantId,
    path: &'p str,
) -> Result<&'p str, RowsError> {
    Ok(if entry_at(rows, tenant, path)?.is_some() { path } else { path.trim_end_matches(|c| c != '/') })
}
