//! Lists a tree's leases, and ends them at its owner's request or with their holder's access.
//!
//! A restricted caller's lease records its token. A request that meets its lock checks that token's access again, which
//! covers every way to lose access.

use hay_common::audit::{Action, Event};
use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;
use hay_metadata::review::{OpenFile, OpenKind, ReviewReply};
use hay_metadata::undo::{SavedList, Totals};

use super::rows;
use crate::access::audit;
use crate::access::authentication::authenticate;
use crate::access::permissions::{RequiredAccess, identify};
use crate::command::{Caller, Context};
use crate::limits::{
    AUDIT_PERMISSIONS_KEPT_MAX, DELETE_BATCH_MAX, REVIEW_PAGE_MAX, REVOKED_HANDLES_SCANNED_MAX,
};
use crate::rows::log_state::log_time;
use crate::rows::{
    OpResult, Order, Refusal, RenameOverlay, Rows, RowsError, TreeView, entry_at, first, read, refuse,
};
use crate::schema::leases::{LeaseKey, LeaseRow, Leased, leases};
use crate::schema::saved::{self, SetRow};
use crate::schema::values::{Actor, SAFEGUARDS_SINCE, TokenRow};
use crate::tree::feed::actors::ActorNames;
use crate::tree::saved::{discard, scan};

/// Whether the holder has lost the access that its lease on `path` needs. `rows` must have the tree's overlay.
pub(super) fn is_revoked(
    rows: &dyn Rows,
    tenant: TenantId,
    lease: &LeaseRow,
    path: &str,
    now_ms: u64,
) -> Result<bool, RowsError> {
    let Some(grantee) = lease.grantee else { return Ok(false) };
    let need = if is_exclusive(lease) { RequiredAccess::Write(path) } else { RequiredAccess::Read(path) };
    let holder = identify(rows, Caller::new(grantee.token, Some(tenant)));
    match holder.and_then(|holder| holder.authorize(rows, need, now_ms)) {
        Ok(()) => Ok(false),
        // The holder may have a newer token. If it has none, the lease expires.
        Err(Refusal::Failure(failure)) => Ok(failure.code != ErrorCode::Unauthenticated),
        Err(Refusal::Rows(error)) => Err(error),
    }
}

fn is_exclusive(lease: &LeaseRow) -> bool {
    lease.ranges.iter().any(|range| range.is_exclusive)
}

/// Ends a lease, and with its last holder a handle. Returns whether the lease existed.
pub(super) fn end(context: &mut Context<'_, '_>, key: &[u8]) -> Result<bool, RowsError> {
    if !rows::remove(context, key)? {
        return Ok(false);
    }
    let LeaseKey { tenant, leased, .. } = rows::parse(key)?;
    if let Leased::Handle(id) = leased
        && first(context.batch, &leased.all(tenant), Order::Forward)?.is_none()
        && let Some(set) = context.read::<SetRow>(&saved::set(tenant, SavedList::Handles, id))?
    {
        discard(context, tenant, &set)?;
    }
    Ok(true)
}

/// Frees the quota that the handles of former grantees use. Their locks need no such step, because those yield to
/// the next request.
pub(crate) fn end_revoked(context: &mut Context<'_, '_>, tenant: TenantId) -> Result<(), RowsError> {
    if context.version < SAFEGUARDS_SINCE {
        return Ok(());
    }
    let overlay = RenameOverlay::load(context.batch, tenant)?;
    let previous = context.batch.replace_overlay(overlay);
    let handles = saved::sets(tenant, SavedList::Handles, None);
    let sets = scan::<SetRow>(context.batch, b"", &handles, REVOKED_HANDLES_SCANNED_MAX)?.rows;
    let mut remaining = DELETE_BATCH_MAX;
    for (_, set) in sets.iter().filter(|(_, set)| set.totals != Totals::default()).take(DELETE_BATCH_MAX) {
        let address = set.source().address(&set.path);
        for (key, lease) in
            scan::<LeaseRow>(context.batch, b"", &Leased::Handle(set.id).all(tenant), remaining)?.rows
        {
            remaining -= 1;
            if is_revoked(context.batch, tenant, &lease, &address, context.timestamp_ms())? {
                end(context, &key)?;
            }
        }
    }
    context.batch.set_overlay(previous);
    Ok(())
}

/// Ends the leases with these [`OpenFile::id`]s. The caller manages the tree.
pub(crate) fn end_listed(context: &mut Context<'_, '_>, auth: &TokenRow, ids: &[Vec<u8>]) -> OpResult<()> {
    if ids.len() > REVIEW_PAGE_MAX {
        return refuse(
            ErrorCode::TooLarge,
            format!("one request can end at most {REVIEW_PAGE_MAX} locks and handles"),
        );
    }
    let prefix = leases(auth.tenant).start;
    let mut ended = 0;
    for id in ids {
        let key = [prefix.as_slice(), id].concat();
        if LeaseKey::parse(&key).is_none() {
            return refuse(
                ErrorCode::InvalidArgument,
                "an id is not that of a lock or handle; list the open files again",
            );
        }
        ended += u64::from(end(context, &key)?);
    }
    if ended > 0 {
        let detail = format!("{ended} locks and handles ended");
        let event = Event { detail, ..audit::new_event(Action::RevokePermission, String::new()) };
        let (chain, event) = audit::attribute_to(context, Some(auth), auth.tenant, event);
        let event = Event { other: audit::foreign_caller_tenant(context, auth.tenant)?, ..event };
        audit::record_bounded(
            context,
            audit::in_permissions_stream(chain),
            event,
            AUDIT_PERMISSIONS_KEPT_MAX,
        )?;
    }
    Ok(())
}

/// Returns a page of the leases at and below `path` that can block a client or use quota.
///
/// # Errors
/// `not_found` or `forbidden` unless the caller manages the tree.
pub(crate) fn list(rows: &dyn Rows, caller: Caller, path: &str, from: &[u8]) -> OpResult<ReviewReply> {
    let requester = identify(rows, caller)?;
    requester.authorize_now(rows, RequiredAccess::Manage)?;
    let tenant = requester.auth.tenant;
    let tree = TreeView::new(rows, tenant)?;
    let now_ms = log_time(rows)?.max(rows.clock_ms());
    let mut names = ActorNames::for_reader(rows, tenant, &authenticate(rows, &caller.token)?)?;
    let directory = format!("{}/", path.trim_end_matches('/'));
    let all = leases(tenant);
    let found = scan::<LeaseRow>(
        rows,
        &all.start,
        &([all.start.as_slice(), from].concat()..all.end.clone()),
        REVIEW_PAGE_MAX,
    )?;
    let mut items = Vec::new();
    for (id, lease) in found.rows {
        let key = rows::parse(&[all.start.as_slice(), &id].concat())?;
        let Some(Held { kind, path: held, quota_bytes }) = held(&tree, &key, &lease, now_ms)? else {
            continue;
        };
        if path.is_empty() || held == path || held.starts_with(&directory) {
            let home = lease.grantee.map_or(tenant, |grantee| grantee.home);
            let holder = names.name(Actor::Foreign(home, key.principal))?;
            items.push(OpenFile { id, kind, path: held, holder, quota_bytes });
        }
    }
    Ok(ReviewReply::OpenFiles { items, next: found.next })
}

struct Held {
    kind: OpenKind,
    path: String,
    quota_bytes: u64,
}

/// Describes what a lease holds, unless it has no effect any more.
fn held(tree: &dyn Rows, key: &LeaseKey, lease: &LeaseRow, now_ms: u64) -> Result<Option<Held>, RowsError> {
    let tenant = key.tenant;
    match key.leased {
        Leased::Locks(entry) => {
            let path = lease.path.clone().unwrap_or_default();
            let is_at_path = entry_at(tree, tenant, &path)?.is_some_and(|found| found.id == entry);
            let yields =
                lease.expires_ms <= now_ms || (is_at_path && is_revoked(tree, tenant, lease, &path, now_ms)?);
            let kind = if is_exclusive(lease) { OpenKind::ExclusiveLock } else { OpenKind::SharedLock };
            Ok((!yields).then_some(Held { kind, path, quota_bytes: 0 }))
        }
        Leased::Handle(id) => {
            let Some(set) = read::<SetRow>(tree, &saved::set(tenant, SavedList::Handles, id))? else {
                return Ok(None);
            };
            let has_effect = set.totals != Totals::default()
                || !is_revoked(tree, tenant, lease, &set.source().address(&set.path), now_ms)?;
            Ok(has_effect.then_some(Held {
                kind: OpenKind::Handle,
                path: set.path,
                quota_bytes: set.totals.bytes,
            }))
        }
    }
}
