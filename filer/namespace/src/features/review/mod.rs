//! The queries and changes of the access review.
//!
//! The review reads only rows that exist anyway, so it adds no work to writes. The caller must manage the tree, because
//! the answer names grants above the path and the members of groups.

mod outsiders;
mod reachable;
mod readers;
mod target;

use hay_metadata::review::{ReviewChange, ReviewQuery, ReviewReply};

use crate::access::authentication::require_write;
use crate::access::permissions::{Requester, RequiredAccess};
use crate::command::{Caller, Context, TokenHash};
use crate::features::leases::holders;
use crate::features::links;
use crate::features::public_links::binding;
use crate::rows::entry_cache::EntryCache;
use crate::rows::{OpResult, Rows};
use crate::schema::values::Answer;

/// # Errors
/// `not_found` or `forbidden` unless the caller owns the path, or manages the tenant or the tree.
pub fn query(rows: &dyn Rows, caller: Caller, query: &ReviewQuery) -> OpResult<ReviewReply> {
    let rows = &EntryCache::new(rows);
    match query {
        ReviewQuery::Readers { path, after, idle_ms_max, serves_anonymous } => {
            let target = target::Target::find(rows, caller, path)?;
            let (mut items, next) = readers::page(&target, after.as_deref())?;
            if after.is_none() {
                items.extend(outsiders::anonymous(&target, *serves_anonymous)?);
                items.extend(outsiders::public_links(&target, *idle_ms_max)?);
                items.extend(outsiders::shares(&target)?);
            }
            if target.entry.is_ciphertext() {
                for item in &mut items {
                    item.condition.get_or_insert_with(|| "needs the object's SSE-C key".to_owned());
                }
            }
            Ok(ReviewReply::Access { items, next })
        }
        ReviewQuery::Reachable { tenant, principal, after } => {
            reachable::page(rows, &caller.token, *tenant, principal, after.clone())
        }
        ReviewQuery::OpenFiles { path, after } => {
            holders::list(rows, caller, path, after.as_deref().unwrap_or_default())
        }
    }
}

pub(crate) fn apply(
    context: &mut Context<'_, '_>,
    token: TokenHash,
    requester: &Requester,
    change: &ReviewChange,
) -> OpResult<Answer> {
    match change {
        ReviewChange::ResumePublicLink { id } => binding::resume(context, token, requester, *id)?,
        ReviewChange::FollowName { id } => binding::follow_name(context, token, requester, *id)?,
        ReviewChange::AcceptLink { path, target_tree, target_path } => {
            require_management(context, requester)?;
            links::accept(context, &requester.auth, path, *target_tree, target_path)?;
        }
        ReviewChange::EndLeases(ids) => {
            require_management(context, requester)?;
            holders::end_listed(context, &requester.auth, ids)?;
        }
    }
    Ok(Answer::Done)
}

fn require_management(context: &Context<'_, '_>, requester: &Requester) -> OpResult<()> {
    requester.authorize(context.batch, RequiredAccess::Manage, context.timestamp_ms())?;
    require_write(&requester.auth)
}
