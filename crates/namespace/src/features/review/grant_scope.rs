//! Finds the snapshots, trash items and versions that a grant on a path opens.

use hay_common::ids::{EntryId, TenantId};
use hay_metadata::review::GrantScope;
use hay_metadata::undo::{SavedKind, SavedList};

use crate::access::buckets::Denials;
use crate::access::permissions::{Requester, RequiredAccess, identify, lookup_entry};
use crate::command::Caller;
use crate::limits::{GRANT_SCOPE_CHECKED_MAX, GRANT_SCOPE_SCANNED_MAX};
use crate::rows::origin::{Origin, contains, directory_entries};
use crate::rows::{OpResult, Order, Rows, RowsError, TreeView, first};
use crate::schema::moves::{self, MoveRow};
use crate::schema::s3::objects::history_under;
use crate::schema::saved::{self, SetRow};
use crate::tree::saved::scan;

/// # Errors
/// `not_found` or `forbidden` unless the caller may grant access to the path.
pub(super) fn find(rows: &dyn Rows, caller: Caller, path: &str) -> OpResult<GrantScope> {
    let requester = identify(rows, caller)?;
    requester.authorize_now(rows, RequiredAccess::Share(path))?;
    let tree = TreeView::new(rows, requester.auth.tenant)?;
    let (path, entry) = lookup_entry(&tree, requester.auth.tenant, path)?;
    if let Some(namespace) = entry.link_target().filter(|_| entry.is_mount()) {
        // A grant on a mount gives a user the tenant's access to the whole namespace.
        let member = identify(rows, Caller { tree: Some(namespace.tenant), ..caller })?;
        member.authorize_now(rows, RequiredAccess::Read(""))?;
        return of_entry(&TreeView::new(rows, namespace.tenant)?, &member, "", namespace.entry);
    }
    of_entry(&tree, &requester, &path, entry.id)
}

fn of_entry(tree: &dyn Rows, requester: &Requester, path: &str, id: EntryId) -> OpResult<GrantScope> {
    let tenant = requester.auth.tenant;
    let covers_bucket = path.is_empty() || path.split_once('/').is_some_and(|(_, key)| key.is_empty());
    let has_versions =
        covers_bucket && first(tree, &history_under(tenant, path.as_bytes()), Order::Forward)?.is_some();
    let mut scope = GrantScope { has_versions, is_complete: true, ..GrantScope::default() };
    let last_moved = last_set_before_arrival(tree, tenant, path, id)?;
    let mut denials = Denials::new(tree, requester);
    for list in [SavedList::Snapshots, SavedList::Trash] {
        let found = scan::<SetRow>(tree, b"", &saved::sets(tenant, list, None), GRANT_SCOPE_SCANNED_MAX)?;
        let is_candidate =
            |set: &SetRow| set.id <= last_moved || contains(path, &set.path) || contains(&set.path, path);
        let mut candidates = found.rows.into_iter().map(|(_, set)| set).filter(is_candidate);
        for set in candidates.by_ref().take(GRANT_SCOPE_CHECKED_MAX) {
            // A snapshot can have the directory under an earlier name, which only a scan of its entries would find.
            let may_open = list == SavedList::Snapshots && set.id <= last_moved;
            let is_opened = opens(tree, tenant, path, &set)?;
            let is_hidden = (!is_opened && requester.restricted_home.is_some())
                || denials.hides(&set.source().address(&set.path))?;
            match set.kind {
                _ if !is_opened && !may_open => {}
                _ if is_hidden => scope.is_complete = false,
                SavedKind::Snapshot(name) => scope.snapshots.push(name),
                _ => scope.trash.push(set.path),
            }
        }
        scope.is_complete &= found.next.is_none() && candidates.next().is_none();
    }
    Ok(scope)
}

/// Whether a grant on `path` governs the set, or what the set has at that path.
fn opens(tree: &dyn Rows, tenant: TenantId, path: &str, set: &SetRow) -> Result<bool, RowsError> {
    let Some(origin) = Origin::find(tree, tenant, Some(&set.source()))? else { return Ok(true) };
    let mut governing = origin.governing_paths(&set.path)?;
    if contains(&set.path, path) {
        if set.is_capturing() {
            return Ok(true);
        }
        governing.extend(origin.governing_paths(path)?);
    }
    Ok(governing.iter().any(|governing| contains(path, governing)))
}

/// The newest saved set that is older than a rename of a directory to a place at, above or below `path`.
fn last_set_before_arrival(
    tree: &dyn Rows,
    tenant: TenantId,
    path: &str,
    id: EntryId,
) -> Result<u64, RowsError> {
    let found = scan::<MoveRow>(tree, b"", &moves::of_directories(tenant), GRANT_SCOPE_SCANNED_MAX)?;
    if found.next.is_some() {
        return Ok(u64::MAX);
    }
    let ancestors = directory_entries(tree, tenant, path)?;
    let is_relevant = |row: &&MoveRow| {
        row.directories.contains(&id)
            || ancestors.iter().any(|ancestor| row.directories.last() == Some(&ancestor.id))
    };
    Ok(found
        .rows
        .iter()
        .map(|(_, row)| row)
        .filter(is_relevant)
        .map(|row| row.last_set)
        .max()
        .unwrap_or_default())
}
