//! Lists the trash, the snapshots, and the versions of a file.

use hay_common::error::ErrorCode;
use hay_common::limits::LIST_PAGE_DEFAULT;
use hay_common::model::EntryInfo;
use hay_metadata::feed::NamedActor;
use hay_metadata::s3::{S3Action, VersionId, Versioning};
use hay_metadata::undo::{
    DeletedPage, DeletedQuery, FileVersion, FormerGrantsPage, FormerGrantsQuery, SavedItem, SavedList,
    SavedPage, SavedQuery, Source, VersionsPage, VersionsQuery,
};
use hay_permissions::Relation;

use super::require_set;
use crate::access::authentication::{authenticate, require_write};
use crate::access::buckets::Denials;
use crate::access::buckets::scope::is_granted;
use crate::access::permission_query::grant_info;
use crate::access::permissions::{RequiredAccess, identify, resolve_grantee};
use crate::command::Caller;
use crate::contents::imports::check_import_readable;
use crate::features::query::redact_entry;
use crate::limits::{DENIAL_STEPS_MAX, GRANTS_LISTED_MAX, SAVED_BATCH_MAX};
use crate::rows::entry_cache::EntryCache;
use crate::rows::{OpResult, Refusal, Rows, TreeView, entry_at, read, refuse};
use crate::schema::keys;
use crate::schema::path::EntryPath;
use crate::schema::s3::objects::{history, history_in, history_of, history_under};
use crate::schema::saved::{self, SetRow};
use crate::schema::values::{Attribute, EntryRow, TenantRow};
use crate::tree::feed::actors::ActorNames;
use crate::tree::saved::{Scanned, scan, scan_entries};
use crate::tree::versioning::native::versioning_at;

pub(super) fn page_size(limit: u32) -> usize {
    SAVED_BATCH_MAX.min(if limit == 0 { LIST_PAGE_DEFAULT } else { limit as usize })
}

/// Returns a page of the trash items or snapshots whose original paths the caller may view.
///
/// # Errors
/// `unauthenticated`; `not_found` if the caller has no access to another tenant's tree.
pub fn saved(rows: &dyn Rows, caller: Caller, query: &SavedQuery) -> OpResult<SavedPage> {
    if query.list == SavedList::Handles {
        return refuse(ErrorCode::InvalidArgument, "handles cannot be listed");
    }
    let requester = identify(rows, caller)?;
    if requester.is_foreign() {
        requester.authorize_now(rows, RequiredAccess::AnywhereInTree(Relation::VIEWER))?;
    }
    let (tenant, cache) = (requester.auth.tenant, EntryCache::new(rows));
    let tree = TreeView::new(&cache, tenant)?;
    let mut denials = Denials::new(&tree, &requester);
    let trash_keep_ms = read::<TenantRow>(rows, &keys::tenant(tenant))?.and_then(|row| row.trash_keep_ms);
    let mut page = SavedPage { items: Vec::new(), next: None, trash_keep_ms };
    let found = scan::<SetRow>(rows, b"", &saved::sets(tenant, query.list, query.after), SAVED_BATCH_MAX)?;
    for (_, set) in found.rows {
        if page.items.len() == page_size(query.limit) || denials.steps > DENIAL_STEPS_MAX {
            return Ok(page);
        }
        page.next = Some(set.id);
        let is_above = EntryPath::stored(&set.path)?.is_directory() && query.prefix.starts_with(&set.path);
        if (is_above || set.path.starts_with(&query.prefix))
            && is_granted(
                requester.authorize_now(&cache, RequiredAccess::Read(&set.source().address(&set.path))),
            )?
            && !denials.hides(&set.source().address(&set.path))?
        {
            let expires_ms = set.due_ms.filter(|_| !set.is_capturing());
            let is_complete = !set.is_capturing() && set.deleting.is_none();
            let address = set.source().address(&set.path);
            let may_restore = query.list == SavedList::Trash
                && require_write(&requester.auth).is_ok()
                && is_granted(requester.authorize_now(&cache, RequiredAccess::Write(&address)))?;
            let SetRow { id, kind, path, created_ms, totals, .. } = set;
            page.items.push(SavedItem {
                id,
                kind,
                path,
                created_ms,
                expires_ms,
                totals,
                is_complete,
                may_restore,
            });
        }
    }
    Ok(SavedPage { next: found.next.and(page.next), ..page })
}

/// Like [`saved()`], with the actor of each item.
pub fn attributed_saved(
    rows: &dyn Rows,
    caller: Caller,
    query: &SavedQuery,
) -> OpResult<(SavedPage, Vec<Option<NamedActor>>)> {
    let page = saved(rows, caller, query)?;
    let tenant = identify(rows, caller)?.auth.tenant;
    let mut names = ActorNames::for_reader(rows, tenant, &authenticate(rows, &caller.token)?)?;
    let sets: Vec<_> = page.items.iter().map(|item| saved::set(tenant, query.list, item.id)).collect();
    rows.prefetch(sets.clone())?;
    let mut actors = Vec::new();
    for key in sets {
        let actor = read::<SetRow>(rows, &key)?.and_then(|set| set.actor);
        actors.push(actor.map(|actor| names.name_for_people(actor)).transpose()?);
    }
    Ok((page, actors))
}

/// Returns a page of a file's versions.
///
/// # Errors
/// `unauthenticated`, `invalid_path`, `forbidden`; `not_found` if the file has no version.
pub fn versions(rows: &dyn Rows, caller: Caller, query: &VersionsQuery) -> OpResult<VersionsPage> {
    let requester = identify(rows, caller)?;
    let (tenant, path) = (requester.auth.tenant, EntryPath::stored(&query.path)?.as_str());
    // All versions have the same access.
    let address = Source::Version(VersionId::Null).address(path);
    requester.authorize_now(rows, RequiredAccess::Read(&address))?;
    let tree = TreeView::new(rows, tenant)?;
    let mut denials = Denials::new(&tree, &requester);
    denials.check_listing(&address, true)?;
    let mut range = history_of(tenant, path.as_bytes());
    if let Some(number) = query.after {
        range.start = history(tenant, path.as_bytes(), number);
    }
    let is_first_page = query.after.is_none();
    let current =
        entry_at(&tree, tenant, path)?.filter(|entry| is_first_page && entry.content.hash().is_some());
    let older = scan::<EntryRow>(rows, b"", &range, page_size(query.limit) - usize::from(current.is_some()))?;
    let is_suspended = versioning_at(&tree, tenant, path)? == Versioning::Suspended;
    let mut versions = Vec::new();
    for row in current.into_iter().chain(older.rows.into_iter().map(|(_, row)| row)) {
        let is_withheld =
            !is_granted(check_import_readable(rows, row.source_share(), requester.is_foreign()))?;
        let is_denied = !is_granted(denials.check(S3Action::GetObject, &address, Some(&row)))?;
        let (id, is_delete_marker) = (row.version_id(), row.delete_marker);
        let mut entry = row.into_info(path.to_owned());
        if is_withheld || is_denied || is_delete_marker {
            entry = EntryInfo {
                user_metadata: Vec::new(),
                ..redact_entry(entry, is_withheld && requester.is_foreign())
            };
        }
        versions.push(FileVersion {
            id,
            is_latest: is_first_page && versions.is_empty(),
            is_delete_marker,
            is_replaced_next: is_suspended && id == VersionId::Null,
            entry,
        });
    }
    if is_first_page && versions.is_empty() {
        return refuse(ErrorCode::NotFound, format!("file {path:?} not found, and it has no versions"));
    }
    Ok(VersionsPage { versions, next: older.next.and_then(|key| Some(history_in(&key)?.1)) })
}

/// Returns a page of the deleted files below a directory of a versioned bucket.
///
/// # Errors
/// `unauthenticated`, `invalid_path`, `forbidden`; `not_found` unless the caller may read the bucket.
pub fn deleted(rows: &dyn Rows, caller: Caller, query: &DeletedQuery) -> OpResult<DeletedPage> {
    let requester = identify(rows, caller)?;
    let (tenant, directory) = (requester.auth.tenant, EntryPath::stored(&query.directory)?.as_str());
    // Access and denials are checked for one bucket.
    if !directory.ends_with('/') {
        return refuse(
            ErrorCode::InvalidPath,
            "the root has no versions; name a bucket or a directory in one",
        );
    }
    let address = Source::Version(VersionId::Null).address(directory);
    requester.authorize_now(rows, RequiredAccess::Read(&address))?;
    let tree = TreeView::new(rows, tenant)?;
    Denials::new(&tree, &requester).check_listing(&address, true)?;
    let mut range = history_under(tenant, directory.as_bytes());
    if let Some(after) = &query.after {
        range.start = range.start.max(history_of(tenant, after.as_bytes()).end);
    }
    let found = scan::<EntryRow>(rows, b"", &range, SAVED_BATCH_MAX)?;
    let mut page = DeletedPage { files: Vec::new(), next: None };
    for (key, row) in found.rows {
        let path = String::from_utf8_lossy(history_in(&key).unwrap_or_default().0).into_owned();
        // A file's newest row comes first.
        if page.next.as_ref() == Some(&path) {
            continue;
        }
        if page.files.len() == page_size(query.limit) {
            return Ok(page);
        }
        if row.delete_marker && !path.ends_with('/') && entry_at(&tree, tenant, &path)?.is_none() {
            page.files.push((path.clone(), row.modified_ms));
        }
        page.next = Some(path);
    }
    Ok(DeletedPage { next: found.next.and(page.next), ..page })
}

/// Returns a page of the grants that ended with the entries of a trash item.
///
/// # Errors
/// `not_found` or `forbidden` unless the caller may read the item, and grant access to its original path.
pub fn former_grants(
    rows: &dyn Rows,
    caller: Caller,
    query: &FormerGrantsQuery,
) -> OpResult<FormerGrantsPage> {
    let requester = identify(rows, caller)?;
    let tenant = requester.auth.tenant;
    let source = Source::Trash(query.item);
    EntryPath::stored(&query.path)?;
    let is_directory = query.path.is_empty() || query.path.ends_with('/');
    let root = saved::entry(tenant, query.item, b"");
    let file = read::<EntryRow>(rows, &[&root, query.path.as_bytes()].concat())?.filter(|_| !is_directory);
    let path = if is_directory || file.is_some() { query.path.clone() } else { format!("{}/", query.path) };
    requester.authorize_now(rows, RequiredAccess::Share(&source.address(&path)))?;
    require_set(rows, tenant, &source)?;
    let found = match file {
        Some(file) => Scanned { rows: vec![(path.into_bytes(), file)], next: None },
        None => scan_entries(rows, &root, &path, query.from.as_bytes(), SAVED_BATCH_MAX)?,
    };
    let names_visible_in = (!requester.is_foreign()).then_some(tenant);
    let tree = TreeView::new(rows, tenant)?;
    let mut denials = Denials::new(&tree, &requester);
    let next = found.next.map(|path| String::from_utf8_lossy(&path).into_owned());
    let mut page = FormerGrantsPage { next, ..FormerGrantsPage::default() };
    for (path, entry) in found.rows {
        let path = String::from_utf8_lossy(&path);
        if page.grants.len() >= GRANTS_LISTED_MAX || denials.steps > DENIAL_STEPS_MAX {
            return Ok(FormerGrantsPage { next: Some(path.into_owned()), ..page });
        }
        for attribute in entry.attributes {
            if let Attribute::FormerGrants(former) = attribute
                && !denials.hides(&source.address(&path))?
            {
                page.is_incomplete |= former.is_incomplete;
                for (key, row) in former.rows {
                    let grant = grant_info(rows, &key, row, Some(&path), names_visible_in)?;
                    match resolve_grantee(&grant.to, rows, tenant) {
                        Ok(_) => page.grants.push(grant),
                        // The grantee has been deleted since.
                        Err(Refusal::Failure(_)) => {}
                        Err(error) => return Err(error),
                    }
                }
            }
        }
    }
    Ok(page)
}
