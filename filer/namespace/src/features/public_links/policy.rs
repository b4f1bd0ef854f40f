//! Changes the link policy of a tree, and applies it to new public links and presigned URLs.
//!
//! A command checks the policy last. A path with a link must fail with `is_link` first, so that the gateway repeats
//! the command under the policy of the target's tree.

use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;
use hay_common::units::format_duration;
use hay_metadata::presigned::{LinkAllowance, LinkCreators, LinkPolicy, PresignedEvent};

use crate::access::accounts::tenant_not_found;
use crate::access::link_policy::{allowance, load};
use crate::access::membership::is_owner;
use crate::access::permissions::Requester;
use crate::command::Context;
use crate::limits::LINK_CLOCK_SKEW_MAX;
use crate::rows::{OpResult, Rows, refuse};
use crate::schema::keys;
use crate::schema::public_links::link_policy;
use crate::schema::values::{Answer, TokenRow};

/// Changes the given settings. The caller is known to act for its own tenant.
pub(crate) fn set(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    tree: TenantId,
    creators: Option<LinkCreators>,
    lifetime_s_max: Option<u64>,
) -> OpResult<Answer> {
    if !(auth.administrator || auth.tenant == tree || is_owner(context.batch, tree, auth.tenant)?) {
        let text = "only a tenant's managers and a shared namespace's owners can change its link policy";
        return refuse(ErrorCode::Forbidden, text);
    }
    if !context.exists(&keys::tenant(tree))? {
        return tenant_not_found(tree);
    }
    let old = load(context.batch, tree)?;
    let new = LinkPolicy {
        creators: creators.unwrap_or(old.creators),
        lifetime_s_max: lifetime_s_max.or(old.lifetime_s_max),
    };
    context.batch.put(link_policy(tree), &new);
    Ok(Answer::Done)
}

/// Describes a change for the audit log.
pub(crate) fn describe(creators: Option<LinkCreators>, lifetime_s_max: Option<u64>) -> String {
    let creators = creators.map_or("unchanged", name_of);
    let lifetime = lifetime_s_max.map_or_else(|| "unchanged".to_owned(), |seconds| format!("{seconds} s"));
    format!("link policy: creators {creators}, maximum lifetime {lifetime}")
}

fn name_of(creators: LinkCreators) -> &'static str {
    match creators {
        LinkCreators::Default => "default",
        LinkCreators::Viewers => "viewers",
        LinkCreators::Editors => "editors",
        LinkCreators::Owners => "owners",
        LinkCreators::Managers => "managers",
        LinkCreators::Nobody => "nobody",
    }
}

/// Refuses a new public link that the policy forbids.
pub(super) fn check_link(
    context: &Context<'_, '_>,
    creator: &Requester,
    url: &PresignedEvent,
) -> OpResult<()> {
    let allowed = allowance_for_new(context, creator, url)?;
    if !allowed.may_create {
        let creators = match allowed.policy.creators {
            LinkCreators::Default => "the owning tenant's editors, and to owners from other tenants",
            chosen => name_of(chosen),
        };
        let text = format!(
            "you may not create a public link here: the link policy allows it to {creators}; ask a manager"
        );
        return refuse(ErrorCode::Forbidden, text);
    }
    check_lifetime(context, url, allowed.policy.lifetime_s_max)
}

/// Refuses a new presigned URL that lasts too long. Current gateways have already shortened it.
pub(crate) fn check_presigned(
    context: &Context<'_, '_>,
    creator: &Requester,
    url: &PresignedEvent,
) -> OpResult<()> {
    if url.is_use {
        return Ok(());
    }
    let allowed = allowance_for_new(context, creator, url)?;
    check_lifetime(context, url, allowed.presigned_s_max)
}

fn allowance_for_new(
    context: &Context<'_, '_>,
    creator: &Requester,
    url: &PresignedEvent,
) -> OpResult<LinkAllowance> {
    let rows: &dyn Rows = context.batch;
    Ok(allowance(rows, creator, &url.path, |need| creator.authorize(rows, need, now_ms(context)))?)
}

fn check_lifetime(
    context: &Context<'_, '_>,
    url: &PresignedEvent,
    lifetime_s_max: Option<u64>,
) -> OpResult<()> {
    let lifetime_s = url.expires_ms.saturating_sub(now_ms(context)) / 1_000;
    match lifetime_s_max {
        Some(max) if lifetime_s > max.saturating_add(LINK_CLOCK_SKEW_MAX.as_secs()) => {
            let max = format_duration(max.saturating_mul(1_000));
            let text = format!(
                "the link policy allows you a lifetime of at most {max} here; choose an earlier expiry"
            );
            refuse(ErrorCode::Forbidden, text)
        }
        _ => Ok(()),
    }
}

/// Log time can lag after a downtime.
fn now_ms(context: &Context<'_, '_>) -> u64 {
    context.wall_ms.max(context.log_ms)
}
