//! Advisory locks on byte ranges of a file.
//!
//! Locks belong to an entry's id, so they follow renames. A request states all ranges of its holder, which makes it
//! harmless to repeat. An expired lease ends only when another holder needs its range, or after a day, so an outage
//! costs no lock that was not contended.
//!
//! Access is checked by path, and a removed file has none. The filer thus cannot check a caller who claims that the
//! file of an id was removed. Such locks yield to any holder who names a path at which the file exists.

use hay_common::error::ErrorCode;
use hay_common::limits::{LOCK_RANGES_MAX, LOCK_TTL};
use hay_metadata::leases::{LeaseAnswer, LockRange, SetLocks};

use super::{holders, rows};
use crate::command::Context;
use crate::limits::{LOCK_HOLDERS_MAX, LOCK_KEPT, REMOVED_LOCK_KEPT};
use crate::rows::{OpResult, Order, Rows, Walk, entry_at, refuse};
use crate::schema::leases::{LeaseGrantee, LeaseRow, Leased};
use crate::schema::path::EntryPath;
use crate::schema::values::{Row, TokenRow};

pub(super) const LOST: &str =
    "the lease has ended, and another client may have taken the lock; lock the file again";

pub(super) fn set(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    grantee: Option<LeaseGrantee>,
    request: &SetLocks,
) -> OpResult<LeaseAnswer> {
    if request.ranges.len() > LOCK_RANGES_MAX || request.ranges.iter().any(|range| range.first > range.last) {
        let text = format!("a holder can lock at most {LOCK_RANGES_MAX} ranges, each with `first` <= `last`");
        return refuse(ErrorCode::InvalidArgument, text);
    }
    let key = Leased::Locks(request.entry).key(auth.tenant, auth.principal, request.holder);
    let old = context.read::<LeaseRow>(&key)?;
    match &old {
        None if request.sequence > 0 => {
            return refuse(ErrorCode::PreconditionFailed, format!("{:?}: {LOST}", request.path));
        }
        Some(old) if old.sequence > request.sequence => {
            return refuse(ErrorCode::InvalidArgument, "the holder has already sent a higher `sequence`");
        }
        _ => {}
    }
    if request.ranges.is_empty() {
        if !request.is_dry_run {
            rows::remove(context, &key)?;
        }
        return Ok(LeaseAnswer::Done);
    }
    // Access was checked for the path, so the id must belong to it. That cannot be shown for a removed file.
    let (path, removal_ms) = match &old {
        _ if is_at(context, auth, &request.path, request)? => {
            (Some(request.path.clone()), context.expiry_after(LOCK_KEPT))
        }
        // The file may have moved out of the holder's reach, so its locks neither grow nor last for ever.
        Some(old) if old.path.as_ref() == Some(&request.path) && old.ranges == request.ranges => {
            (old.path.clone(), old.removal_ms)
        }
        _ if request.is_removed => (None, context.expiry_after(REMOVED_LOCK_KEPT)),
        _ => return has_moved(request),
    };
    let row = LeaseRow {
        removal_ms,
        expires_ms: context.expiry_after(LOCK_TTL),
        sequence: request.sequence,
        ranges: request.ranges.clone(),
        path,
        grantee,
    };
    let is_renewal = old.is_some_and(|old| old.ranges == row.ranges && old.path == row.path);
    if !is_renewal && let Some(conflict) = displace_others(context, auth, request, &row)? {
        return Ok(LeaseAnswer::Conflict(conflict));
    }
    if !request.is_dry_run {
        rows::store(context, key, &row)?;
    }
    Ok(LeaseAnswer::Done)
}

fn is_at(context: &Context<'_, '_>, auth: &TokenRow, path: &str, request: &SetLocks) -> OpResult<bool> {
    let entry = entry_at(context.batch, auth.tenant, EntryPath::stored(path)?.as_str())?;
    Ok(entry.is_some_and(|entry| entry.id == request.entry))
}

fn has_moved<T>(request: &SetLocks) -> OpResult<T> {
    refuse(ErrorCode::NotFound, format!("{:?} is not the file with this id; look it up again", request.path))
}

/// Returns a lock that prevents `wanted`. If there is none, ends the expired and revoked leases that are in the way.
fn displace_others(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    request: &SetLocks,
    wanted: &LeaseRow,
) -> OpResult<Option<LockRange>> {
    let leased = Leased::Locks(request.entry);
    let own_key = leased.key(auth.tenant, auth.principal, request.holder);
    let mut others = Vec::new();
    context.batch.walk(&leased.all(auth.tenant), Order::Forward, &mut |key, value| {
        if key != own_key {
            others.push((key.to_vec(), LeaseRow::decode(value)?));
        }
        Ok(Walk::Continue)
    })?;
    let is_full = others.len() >= LOCK_HOLDERS_MAX;
    let mut displaced = Vec::new();
    for (key, other) in &others {
        // A false claim that a file was removed must not affect those who have access to it.
        if let (None, Some(path)) = (&wanted.path, &other.path)
            && is_at(context, auth, path, request)?
        {
            return has_moved(request);
        }
        let conflict =
            other.ranges.iter().find(|held| wanted.ranges.iter().any(|range| range.conflicts_with(held)));
        let is_revoked = match (conflict, &wanted.path) {
            (Some(_), Some(path)) => {
                holders::is_revoked(context.batch, auth.tenant, other, path, context.timestamp_ms())?
            }
            _ => false,
        };
        let yields = is_revoked
            || other.expires_ms <= context.timestamp_ms()
            || (other.path.is_none() && wanted.path.is_some());
        if yields && (conflict.is_some() || is_full) {
            displaced.push(key);
        } else if conflict.is_some() {
            return Ok(conflict.copied());
        }
    }
    if is_full && displaced.is_empty() {
        let text = format!("{:?} has reached the limit of {LOCK_HOLDERS_MAX} lock holders", request.path);
        return refuse(ErrorCode::TooLarge, text);
    }
    for key in displaced.into_iter().filter(|_| !request.is_dry_run) {
        rows::remove(context, key)?;
    }
    Ok(None)
}
