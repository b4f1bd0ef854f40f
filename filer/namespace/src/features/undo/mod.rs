//! The commands and queries of the trash, snapshots and versions (docs/design/contents.md).
//!
//! An operation takes as many bounded steps as it needs. Each step is authorised.

mod copy;
pub mod directory_snapshots;
pub mod query;
mod restore;

use crate::command::TokenHash;
use hay_common::audit::{Action, Chain, Event, Stream};
use hay_common::error::ErrorCode;
use hay_metadata::undo::{SavedList, Source, Totals, Undo, UndoOp, UndoProgress, is_snapshot_name};

use crate::access::audit;
use crate::access::buckets::Denials;
use crate::access::permissions::{Requester, RequiredAccess};
use crate::command::Context;
use crate::contents::quota;
use crate::features::leases;
use crate::limits::{
    AUDIT_CROSS_TENANT_KEPT_MAX, AUDIT_PERMISSIONS_KEPT_MAX, DELETE_BATCH_MAX, SAVED_BATCH_MAX, TRASH_KEEP_MS,
};
use crate::rows::saved::require_set;
use crate::rows::{OpResult, entry_at, refuse, unless_refused};
use crate::schema::grants::START_SINCE;
use crate::schema::path::EntryPath;
use crate::schema::saved::{self, SetRow};
use crate::schema::values::TenantRow;
use crate::schema::{keys, moves};
use crate::tree::directory::not_found;
use crate::tree::follow::check_no_link;
use crate::tree::saved::{capture, discard, scan};

pub use crate::schema::saved::SINCE;
pub use crate::tree::saved::sweep::due_tasks;

/// First state-machine version that copies many files in one command.
pub const COPY_SINCE: u8 = 19;
/// First state-machine version in which that command can copy within a tree that is not the caller's own.
pub const FOREIGN_COPY_SINCE: u8 = 29;

/// Marks a cursor of `EmptyTrash` that has not reached the trash items yet.
const AMONG_HANDLES: u64 = 1 << 63;

/// Applies one step.
pub(crate) fn apply(
    context: &mut Context<'_, '_>,
    token: TokenHash,
    requester: &Requester,
    step: &Undo,
) -> OpResult<UndoProgress> {
    if context.version < SINCE {
        return refuse(
            ErrorCode::Overloaded,
            "the trash and snapshots are unavailable until all filers have been upgraded",
        );
    }
    match (&step.op, step.resume) {
        (UndoOp::SetTrash { keep_ms }, _) => set_trash(context, requester, *keep_ms),
        (UndoOp::EmptyTrash { item, prefix }, after) => empty_trash(context, requester, *item, prefix, after),
        (UndoOp::CreateSnapshot { name, path }, None) => begin_snapshot(context, requester, name, path),
        (UndoOp::CreateSnapshot { name, .. }, Some(id)) => continue_snapshot(context, requester, name, id),
        (UndoOp::DeleteSnapshot { name }, _) => delete_snapshot(context, requester, name),
        (UndoOp::Copy(request), _) => copy::copy_files(context, token, requester, request, step.seed),
        (UndoOp::Restore(request), _) => restore::restore(context, requester, request, step),
    }
}

fn authorize(context: &Context<'_, '_>, requester: &Requester, need: RequiredAccess<'_>) -> OpResult<()> {
    requester.authorize(context.batch, need, context.wall_ms.max(context.log_ms))
}

fn require_owner(context: &Context<'_, '_>, requester: &Requester, set: &SetRow) -> OpResult<()> {
    let address = set.source().address(&set.path);
    let path = if context.version < moves::SINCE { &set.path } else { &address };
    authorize(context, requester, RequiredAccess::Share(path))
}

/// An owner of a shared namespace must not destroy the items from before it joined, which it cannot list.
fn require_visible(context: &Context<'_, '_>, requester: &Requester, set: &SetRow) -> OpResult<()> {
    if context.version < START_SINCE {
        return Ok(());
    }
    authorize(context, requester, RequiredAccess::Read(&set.source().address(&set.path)))
}

fn record(
    context: &mut Context<'_, '_>,
    requester: &Requester,
    action: Action,
    path: &str,
    detail: String,
) -> OpResult<()> {
    let event = Event { detail, ..audit::new_event(action, path.to_owned()) };
    let (chain, event) = audit::attribute_to(context, Some(&requester.auth), requester.auth.tenant, event);
    let event = Event { other: audit::foreign_caller_tenant(context, chain.tenant)?, ..event };
    // Any editor can restore, and must not be able to displace the records of access changes.
    let (stream, kept_max) = match action {
        Action::Restore => (Stream::CrossTenantChanges, AUDIT_CROSS_TENANT_KEPT_MAX),
        _ => (Stream::Permissions, AUDIT_PERMISSIONS_KEPT_MAX),
    };
    let is_own_restore = action == Action::Restore && event.other.is_none();
    let chain = if is_own_restore { audit::for_audited_directory(context, chain) } else { chain };
    Ok(audit::record_bounded(context, Chain { stream, ..chain }, event, kept_max)?)
}

fn set_trash(
    context: &mut Context<'_, '_>,
    requester: &Requester,
    keep_ms: Option<u64>,
) -> OpResult<UndoProgress> {
    if keep_ms.is_some_and(|ms| !TRASH_KEEP_MS.contains(&ms)) {
        return refuse(
            ErrorCode::InvalidArgument,
            "the trash's period must be between 1 second and 10 years",
        );
    }
    let key = keys::tenant(requester.auth.tenant);
    if let Some(row) = context.read::<TenantRow>(&key)? {
        context.batch.put(key, &TenantRow { trash_keep_ms: keep_ms, ..row });
    }
    let detail = keep_ms.map_or_else(|| "off".to_owned(), |ms| format!("keep for {} s", ms / 1_000));
    record(context, requester, Action::SetTrash, "", detail)?;
    Ok(UndoProgress::default())
}

/// Only managers may do this, so that a user who can delete files cannot also make that final.
fn empty_trash(
    context: &mut Context<'_, '_>,
    requester: &Requester,
    item: Option<u64>,
    prefix: &str,
    mut after: Option<u64>,
) -> OpResult<UndoProgress> {
    let (tenant, mut progress) = (requester.auth.tenant, UndoProgress::default());
    let item = item.map(|id| require_set(context.batch, tenant, &Source::Trash(id))).transpose()?;
    item.iter().try_for_each(|set| require_visible(context, requester, set))?;
    // Open files go first, because they would keep the data readable.
    if context.version >= leases::SINCE && after.is_none_or(|cursor| cursor & AMONG_HANDLES != 0) {
        let selects = |path: &str| match &item {
            Some(set) => path == set.path || (set.path.ends_with('/') && path.starts_with(&set.path)),
            None => path.starts_with(prefix),
        };
        let cursor = after.take().map(|cursor| cursor & !AMONG_HANDLES);
        if let Some(next) = leases::handles::end_displaced(context, tenant, cursor, selects)? {
            return Ok(UndoProgress { resume: Some(next | AMONG_HANDLES), ..progress });
        }
    }
    if let Some(set) = item {
        return remove(context, requester, &set, Action::EmptyTrash);
    }
    let found =
        scan::<SetRow>(context.batch, b"", &saved::sets(tenant, SavedList::Trash, after), DELETE_BATCH_MAX)?;
    progress.resume = found.next.and(found.rows.last()).map(|(_, set)| set.id);
    for (_, set) in found.rows.iter().filter(|(_, set)| set.path.starts_with(prefix)) {
        if unless_refused(require_visible(context, requester, set))?.is_none() {
            continue;
        }
        discard(context, tenant, set)?;
        progress.totals = progress.totals.plus(set.totals);
    }
    // The caller chooses the cursor, so any step may be the first.
    if progress.totals != Totals::default() {
        let Totals { files, bytes, .. } = progress.totals;
        record(context, requester, Action::EmptyTrash, prefix, format!("{files} files, {bytes} bytes"))?;
    }
    Ok(progress)
}

fn remove(
    context: &mut Context<'_, '_>,
    requester: &Requester,
    set: &SetRow,
    action: Action,
) -> OpResult<UndoProgress> {
    discard(context, requester.auth.tenant, set)?;
    record(context, requester, action, &set.path, set.source().to_string())?;
    Ok(UndoProgress { totals: set.totals, ..UndoProgress::default() })
}

fn begin_snapshot(
    context: &mut Context<'_, '_>,
    requester: &Requester,
    name: &str,
    path: &str,
) -> OpResult<UndoProgress> {
    let (tenant, directory) = (requester.auth.tenant, EntryPath::directory(path)?);
    authorize(context, requester, RequiredAccess::Share(path))?;
    Denials::new(context.batch, requester).check_listing(path, true)?;
    if !is_snapshot_name(name) {
        let text = "a snapshot's name must have 1 to 63 lower-case letters, digits, dots and hyphens, and must \
             start and end with a letter or digit";
        return refuse(ErrorCode::InvalidArgument, text);
    }
    if entry_at(context.batch, tenant, path)?.is_none() {
        check_no_link(context.batch, tenant, directory)?;
        return not_found(context.batch, tenant, directory);
    }
    if context.exists(&saved::snapshot_name(tenant, name))? {
        return refuse(
            ErrorCode::AlreadyExists,
            format!("snapshot {name:?} already exists; choose another name"),
        );
    }
    let id = capture::begin(context, tenant, name, path)?;
    record(context, requester, Action::CreateSnapshot, path, format!("snapshot {name:?}"))?;
    Ok(UndoProgress { resume: Some(id), ..UndoProgress::default() })
}

/// Does the same work as the background job, and reports the snapshot once it is complete.
fn continue_snapshot(
    context: &mut Context<'_, '_>,
    requester: &Requester,
    name: &str,
    id: u64,
) -> OpResult<UndoProgress> {
    let tenant = requester.auth.tenant;
    let Some(set) = context.read::<SetRow>(&saved::set(tenant, SavedList::Snapshots, id))? else {
        let advice = match quota::usage(context.batch, tenant)?.distinct_bytes() {
            Some(_) => "its files and directories count in full against `hay tenant quota --objects`",
            None => {
                "a snapshot counts as much as a copy of its directory, unless an administrator sets \
                 `hay tenant quota --count distinct`"
            }
        };
        let text =
            format!("snapshot {name:?} exceeded the quota, or was deleted before it was complete; {advice}");
        return refuse(ErrorCode::QuotaExceeded, text);
    };
    require_owner(context, requester, &set)?;
    if !set.is_capturing() {
        return Ok(UndoProgress { totals: set.totals, ..UndoProgress::default() });
    }
    capture::advance(context, tenant, id, SAVED_BATCH_MAX)?;
    Ok(UndoProgress { resume: Some(id), ..UndoProgress::default() })
}

fn delete_snapshot(
    context: &mut Context<'_, '_>,
    requester: &Requester,
    name: &str,
) -> OpResult<UndoProgress> {
    let set = require_set(context.batch, requester.auth.tenant, &Source::Snapshot(name.to_owned()))?;
    require_owner(context, requester, &set)?;
    remove(context, requester, &set, Action::DeleteSnapshot)
}
