//! Locks, handles and the conditions among the write options.
//!
//! A *lease* is the row that records locks or a handle. Leases are ordinary metadata, so they survive a change of
//! the leader. A write that names a lease is refused in its own commit if the row is gone, so safety does not
//! depend on a clock.
//!
//! A client that got no response must learn whether its write took effect before it repeats it. A condition on the
//! ETag cannot protect an append, or a new file that has been deleted again. The reply to a write with the option
//! `edit` is therefore kept under its idempotency key for seven days. *Settling* the key returns that reply. If
//! there is none, it stores a refusal, so that a delayed request cannot apply later.
//!
//! Renames and deletes normally follow no links. With `edit`, the gateway follows a link above the entry, as a file
//! system would. A client that resolved links itself would bypass the rules for read-only links and for
//! administrators.

mod check;
pub(crate) mod handles;
pub(crate) mod holders;
mod locks;
mod rows;

use hay_common::error::ErrorCode;
use hay_metadata::leases::{LeaseAnswer, LeaseOp, WrittenFile};

pub use self::check::{check_delta, check_write};
pub(crate) use self::rows::expire;
use crate::access::permissions::Requester;
use crate::command::{Context, TokenHash};
use crate::features::session;
use crate::rows::{OpResult, entry_at, refuse};
pub use crate::schema::leases::SINCE;
use crate::schema::leases::{LeaseGrantee, Leased};
use crate::schema::path::EntryPath;
use crate::schema::values::{Answer, SAFEGUARDS_SINCE, TokenRow};
use crate::tree::follow::check_no_link;

pub(crate) fn apply(
    context: &mut Context<'_, '_>,
    token: TokenHash,
    requester: &Requester,
    op: &LeaseOp,
) -> OpResult<LeaseAnswer> {
    let home = requester.restricted_home.filter(|_| context.version >= SAFEGUARDS_SINCE);
    let grantee = home.map(|home| LeaseGrantee { home, token });
    match op {
        LeaseOp::SetLocks(request) => locks::set(context, &requester.auth, grantee, request),
        LeaseOp::Hold { path, holder, if_match } => {
            handles::hold(context, requester, grantee, path, *holder, *if_match)
        }
        LeaseOp::CloseHandle { id, holder } => handles::close(context, &requester.auth, *id, *holder),
        LeaseOp::Settle { key, .. } => Ok(match session::settle(context, &requester.auth, key)? {
            Answer::Refused(_) => LeaseAnswer::Done,
            Answer::Put { id, content, .. } => LeaseAnswer::Applied(content.hash().map(|etag| WrittenFile {
                id,
                etag,
                size: content.size(),
            })),
            _ => LeaseAnswer::Applied(None),
        }),
    }
}

/// Refuses a write to `path` whose lease or anchor no longer holds.
pub(crate) fn check_options(context: &Context<'_, '_>, auth: &TokenRow, path: &str) -> OpResult<()> {
    let Some(cause) = broken_condition(context, auth, path)? else { return Ok(()) };
    // Behind a link, the conditions apply in the target's tree.
    check_no_link(context.batch, auth.tenant, EntryPath::stored(path)?)?;
    refuse(ErrorCode::PreconditionFailed, format!("cannot change {path:?}: {cause}"))
}

fn broken_condition(
    context: &Context<'_, '_>,
    auth: &TokenRow,
    path: &str,
) -> OpResult<Option<&'static str>> {
    if let Some((entry, holder)) = context.options.lease
        && !context.exists(&Leased::Locks(entry).key(auth.tenant, auth.principal, holder))?
    {
        return Ok(Some(locks::LOST));
    }
    let Some(anchor) = context.options.anchor else { return Ok(None) };
    for candidate in std::iter::once(path).chain(EntryPath::stored(path)?.parents().next()) {
        if entry_at(context.batch, auth.tenant, candidate)?.is_some_and(|entry| entry.id == anchor) {
            return Ok(None);
        }
    }
    Ok(Some("it or its directory was renamed or removed; look it up again"))
}
