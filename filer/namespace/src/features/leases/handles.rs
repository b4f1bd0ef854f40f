//! Keeps the opened version of a file readable. All its holders share one saved set, so it counts only once.
//!
//! A handle takes its reference at the open, so that no write has to look for handles. Its bytes count against the
//! quota from the first renewal that finds the file gone from its path. In a bucket with versioning, the old
//! version stays anyway, so the handle only names it and holds no reference.
//!
//! A client sends the handle's *address* in place of a path. Only lookups and the sources of copies resolve it. For
//! all other code, the set does not exist.

use hay_common::error::ErrorCode;
use hay_common::ids::{ContentHash, PrincipalId, TenantId};
use hay_common::limits::HANDLE_TTL;
use hay_metadata::leases::LeaseAnswer;
use hay_metadata::s3::{S3Action, Versioning};
use hay_metadata::undo::{HeldFile, SavedKind, SavedList, Source, Totals};

use super::rows;
use crate::access::buckets::Denials;
use crate::access::permissions::{Requester, RequiredAccess};
use crate::command::Context;
use crate::contents::imports::check_import_readable;
use crate::contents::quota;
use crate::limits::{DELETE_BATCH_MAX, HANDLE_DISPLACED_MAX, VIEWER_QUOTA_PARTS};
use crate::rows::{OpResult, Order, Rows, RowsError, entry_at, first, read, refuse, unless_refused};
use crate::schema::keys;
use crate::schema::leases::{LeaseGrantee, LeaseRow, Leased};
use crate::schema::path::EntryPath;
use crate::schema::saved::{self, Accounting, SetNameRow, SetRow};
use crate::schema::values::{Access, EntryRow, TokenRow};
use crate::tree::directory::not_found;
use crate::tree::follow::check_no_link;
use crate::tree::saved::{
    addressed_entry, count, discard, new_set, save, scan, store, totals_of, unlink, update_holdings,
};
use crate::tree::versioning::history::find_version;
use crate::tree::versioning::native::versioning_at;

/// A handle that has not ended.
struct Handle {
    set: SetRow,
    file: HeldFile,
    entry: EntryRow,
    /// Only the handle still has the version at this path.
    is_displaced: bool,
}

/// Returns the entry at a path or an address, which may be one of the caller's handles.
pub(crate) fn readable_entry(
    rows: &dyn Rows,
    auth: &TokenRow,
    text: &str,
) -> Result<Option<EntryRow>, RowsError> {
    match Source::split(text) {
        Some((Source::Handle(id), path)) => Ok(find(rows, auth, id, path)?.map(|handle| handle.entry)),
        _ => addressed_entry(rows, auth.tenant, text),
    }
}

fn find(rows: &dyn Rows, auth: &TokenRow, id: u64, path: &str) -> Result<Option<Handle>, RowsError> {
    let tenant = auth.tenant;
    let Some(set @ SetRow { kind: SavedKind::Held(file), .. }) =
        read(rows, &saved::set(tenant, SavedList::Handles, id))?
    else {
        return Ok(None);
    };
    if set.path != path
        || first(rows, &Leased::Handle(id).of_principal(tenant, auth.principal), Order::Forward)?.is_none()
    {
        return Ok(None);
    }
    // The entry in the tree has the present tags, which a bucket's policy may test.
    let original = original(rows, tenant, path, &file)?;
    let is_displaced = original.is_none();
    let entry = match original {
        None if file.version.is_none() => read(rows, &saved::entry(tenant, id, path.as_bytes()))?,
        original => original,
    };
    Ok(entry.map(|entry| Handle { set, file, entry: EntryRow { id: file.entry, ..entry }, is_displaced }))
}

/// The held version, if the tree or its history still has it.
fn original(
    rows: &dyn Rows,
    tenant: TenantId,
    path: &str,
    file: &HeldFile,
) -> Result<Option<EntryRow>, RowsError> {
    let entry = match file.version {
        Some(_) => find_version(rows, tenant, path, file.version)?.map(|found| found.entry),
        None => entry_at(rows, tenant, path)?.filter(|entry| entry.id == file.entry),
    };
    Ok(entry.filter(|entry| !entry.delete_marker && entry.content.hash() == Some(file.etag)))
}

/// Opens or renews a handle. Writes know nothing of handles, so a renewal starts to count a displaced file.
pub(super) fn hold(
    context: &mut Context<'_, '_>,
    requester: &Requester,
    grantee: Option<LeaseGrantee>,
    text: &str,
    holder: u64,
    if_match: Option<ContentHash>,
) -> OpResult<LeaseAnswer> {
    let auth = &requester.auth;
    let handle = match Source::split(text) {
        Some((Source::Handle(id), path)) => find(context.batch, auth, id, path)?,
        Some(_) => {
            return refuse(ErrorCode::InvalidPath, "a snapshot, version or trash item needs no handle");
        }
        None => Some(open(context, auth.tenant, text)?),
    };
    let now_ms = context.timestamp_ms();
    let is_overdue = |since: u64| now_ms.saturating_sub(since) >= HANDLE_DISPLACED_MAX.as_millis() as u64;
    let handle =
        handle.filter(|handle| !(handle.is_displaced && handle.file.displaced_ms.is_some_and(is_overdue)));
    let Some(Handle { mut set, mut file, entry, is_displaced }) = handle else {
        return refuse(ErrorCode::NotFound, format!("the handle {text:?} has ended; open the file again"));
    };
    check_import_readable(context.batch, entry.source_share(), requester.is_foreign())?;
    Denials::new(context.batch, requester).check(S3Action::GetObject, text, Some(&entry))?;
    if if_match.is_some_and(|etag| etag != file.etag) {
        return refuse(ErrorCode::PreconditionFailed, format!("{text:?} has a different ETag"));
    }
    unlink(context, auth.tenant, &set);
    if is_displaced != file.displaced_ms.is_some() {
        file.displaced_ms = is_displaced.then_some(now_ms);
        if is_displaced {
            quota::total_bytes_after(context, auth.tenant, 0, entry.content.size())?;
        }
        let change = if is_displaced { Totals::plus } else { Totals::minus };
        let usage_before = quota::usage(context.batch, auth.tenant)?;
        count(context, auth.tenant, &mut set, change, totals_of(&entry))?;
        quota::enforce(context, auth.tenant, &usage_before)?;
    }
    if !is_displaced {
        set.accounting = Accounting::Quota;
    } else if grantee.is_some() && set.accounting == Accounting::Quota {
        charge_viewer(context, requester, &mut set)?;
    }
    let removal_ms = context.expiry_after(HANDLE_TTL);
    let id = set.id;
    store(context, auth.tenant, &SetRow { kind: SavedKind::Held(file), due_ms: Some(removal_ms), ..set });
    let key = Leased::Handle(id).key(auth.tenant, auth.principal, holder);
    rows::store(context, key, &LeaseRow { removal_ms, grantee, ..LeaseRow::default() })?;
    Ok(LeaseAnswer::Handle { id, etag: file.etag })
}

/// Counts a displaced file against the allowance of a holder who cannot write. An editor could fill the quota anyway.
fn charge_viewer(context: &mut Context<'_, '_>, requester: &Requester, set: &mut SetRow) -> OpResult<()> {
    let TokenRow { tenant, principal, access, .. } = requester.auth;
    let address = set.source().address(&set.path);
    let as_editor =
        requester.authorize(context.batch, RequiredAccess::Write(&address), context.timestamp_ms());
    if unless_refused(as_editor)?.is_some() && access == Access::Write {
        return Ok(());
    }
    // Another tenant decides how many principals it has, so they share one allowance.
    let principal = requester
        .restricted_home
        .filter(|home| *home != tenant)
        .map_or(principal, |home| PrincipalId(home.0));
    set.accounting = Accounting::Viewer(principal);
    let held =
        update_holdings(context, tenant, principal, |row| row.displaced = row.displaced.plus(set.totals))?
            .displaced;
    let quota = quota::usage(context.batch, tenant)?.quota;
    let exceeds =
        |used: u64, limit: Option<u64>| limit.is_some_and(|limit| used > limit / VIEWER_QUOTA_PARTS);
    if exceeds(held.bytes, quota.hard_bytes) || exceeds(held.files, quota.hard_objects) {
        return refuse(ErrorCode::QuotaExceeded, "the viewer's open files exceed its part of the quota");
    }
    Ok(())
}

fn open(context: &mut Context<'_, '_>, tenant: TenantId, path: &str) -> OpResult<Handle> {
    let parsed = EntryPath::stored(path)?;
    let Some(entry) = entry_at(context.batch, tenant, path)?.filter(|entry| !entry.is_link()) else {
        check_no_link(context.batch, tenant, parsed)?;
        return not_found(context.batch, tenant, parsed);
    };
    let Some(etag) = entry.content.hash() else {
        return refuse(ErrorCode::IsDirectory, format!("{path:?} is a directory; only files have handles"));
    };
    let has_version =
        entry.version.is_some() || versioning_at(context.batch, tenant, path)? == Versioning::Enabled;
    let file = HeldFile {
        entry: entry.id,
        etag,
        version: has_version.then(|| entry.version_id()),
        displaced_ms: None,
    };
    if let Some(SetNameRow { id }) = context.read(&saved::held_name(tenant, &file, path))?
        && let Some(set @ SetRow { kind: SavedKind::Held(file), .. }) =
            context.read(&saved::set(tenant, SavedList::Handles, id))?
    {
        return Ok(Handle { set, file, entry, is_displaced: false });
    }
    let set = new_set(context, tenant, SavedKind::Held(file), path)?;
    if !has_version {
        save(context, tenant, set.id, path.as_bytes(), entry.clone(), None)?;
    }
    Ok(Handle { set, file, entry, is_displaced: false })
}

pub(super) fn close(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    id: u64,
    holder: u64,
) -> OpResult<LeaseAnswer> {
    super::holders::end(context, &Leased::Handle(id).key(auth.tenant, auth.principal, holder))?;
    Ok(LeaseAnswer::Done)
}

/// Ends a batch of the handles on displaced files whose paths `selects` accepts. Returns the next `after`.
pub(crate) fn end_displaced(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    after: Option<u64>,
    selects: impl Fn(&str) -> bool,
) -> Result<Option<u64>, RowsError> {
    let found = scan::<SetRow>(
        context.batch,
        b"",
        &saved::sets(tenant, SavedList::Handles, after),
        DELETE_BATCH_MAX,
    )?;
    let selected: Vec<_> = found.rows.iter().map(|(_, set)| set).filter(|set| selects(&set.path)).collect();
    context.batch.prefetch(selected.iter().map(|set| keys::entry(tenant, set.path.as_bytes())).collect())?;
    for set in selected {
        if let SavedKind::Held(file) = &set.kind
            && original(context.batch, tenant, &set.path, file)?.is_none()
        {
            discard(context, tenant, set)?;
        }
    }
    Ok(found.next.and(found.rows.last()).map(|(_, set)| set.id))
}
