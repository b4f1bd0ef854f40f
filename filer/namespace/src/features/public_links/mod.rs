//! Creates, revokes and cleans up public links: presigned URLs that work only while their row exists
//! (docs/design/tenants.md).
//!
//! Gateways check the row for each request, each batch of archived files, and before an upload's commit. A separate
//! access key for each link would not end with its creator's secret.

pub(crate) mod binding;
pub(crate) mod namespaces;
pub mod policy;
pub(crate) mod policy_upgrade;
pub mod query;
pub(crate) mod upgrade;

use hay_common::audit::Action;
use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;
use hay_metadata::presigned::{LinkBinding, PresignedEvent};
use hay_metadata::shares::SecretHash;

use super::presigned;
use crate::access::authentication::{authenticate, require_write};
use crate::access::permissions::{Requester, RequiredAccess};
use crate::command::{Context, TokenHash};
use crate::limits::{PUBLIC_LINK_LABEL_CHARS_MAX, PUBLIC_LINKS_PER_CREATOR_MAX, PUBLIC_LINKS_PER_TENANT_MAX};
use crate::rows::{OpResult, Order, Rows, RowsError, Walk, collect_keys, refuse, unless_refused};
use crate::schema::keys::{self, Family};
use crate::schema::public_links::{
    PublicLinkRow, SINCE, TERMS_SINCE, expiring_link, link, link_policy, links,
};
use crate::schema::values::{Answer, EmptyValue, FOLDER_UPLOADS_SINCE, Row, SAFEGUARDS_SINCE, TokenRow};

/// Stores a link. The caller is already authorised, as for a presigned URL.
pub(crate) fn create(
    context: &mut Context<'_, '_>,
    token: TokenHash,
    requester: &Requester,
    url: &PresignedEvent,
    label: &str,
    password: Option<SecretHash>,
) -> OpResult<Answer> {
    if label.chars().count() > PUBLIC_LINK_LABEL_CHARS_MAX || label.contains(char::is_control) {
        let text =
            format!("a link's label must be one line of at most {PUBLIC_LINK_LABEL_CHARS_MAX} characters");
        return refuse(ErrorCode::InvalidArgument, text);
    }
    let auth = &requester.auth;
    let row = PublicLinkRow {
        url: url.clone(),
        label: label.to_owned(),
        tree: auth.tenant,
        home: authenticate(context.batch, &token)?.tenant,
        creator: auth.principal,
        token,
        created_ms: context.timestamp_ms(),
        shows_label: context.version >= TERMS_SINCE,
        password,
        binding: LinkBinding::Unbound,
    };
    for key in row.keys() {
        if context.exists(&key)? {
            let text = format!("public link {:016x} already exists; use a new Idempotency-Key", url.id);
            return refuse(ErrorCode::AlreadyExists, text);
        }
    }
    check_limits(context.batch, row.home, &row)?;
    if row.tree != row.home {
        check_limits(context.batch, row.tree, &row)?;
    }
    store(context, &row);
    context.batch.put(row.expiry_key(), &EmptyValue);
    if presigned::is_folder_upload(url) && context.version >= FOLDER_UPLOADS_SINCE {
        presigned::record_folder_upload(context, auth, url)?;
    } else {
        presigned::record(context, auth, url)?;
    }
    policy::check_link(context, requester, url)?;
    if context.version >= SAFEGUARDS_SINCE {
        binding::bind(context, row)?;
    }
    Ok(Answer::Done)
}

fn store(context: &mut Context<'_, '_>, row: &PublicLinkRow) {
    for key in row.keys() {
        context.batch.put(key, row);
    }
}

/// Other tenants' links are counted separately, so that they cannot use up the limit of the files' owner.
fn check_limits(rows: &dyn Rows, tenant: TenantId, new: &PublicLinkRow) -> OpResult<()> {
    let (is_own, mut total, mut of_creator) = (new.home == tenant, 0, 0);
    rows.walk(&links(tenant), Order::Forward, &mut |_, value| {
        let row = PublicLinkRow::decode(value)?;
        total += usize::from((row.home == tenant) == is_own);
        of_creator += usize::from(row.creator == new.creator);
        Ok(Walk::Continue)
    })?;
    let (max, holder) = if of_creator >= PUBLIC_LINKS_PER_CREATOR_MAX {
        (PUBLIC_LINKS_PER_CREATOR_MAX, "this user or key")
    } else if total >= PUBLIC_LINKS_PER_TENANT_MAX {
        (PUBLIC_LINKS_PER_TENANT_MAX, if is_own { "your tenant" } else { "the tree of this path" })
    } else {
        return Ok(());
    };
    let text =
        format!("{holder} has reached the limit of {max} public links; revoke one, or use a presigned URL");
    refuse(ErrorCode::TooLarge, text)
}

/// Decides which links a caller may list and revoke. A creator needs no access to the path any more.
struct Authority {
    /// The caller's row, with its own tenant.
    caller: TokenRow,
    manages_tree: bool,
}

impl Authority {
    fn new(rows: &dyn Rows, token: &TokenHash, requester: &Requester) -> OpResult<Self> {
        let manages_tree = unless_refused(requester.authorize(rows, RequiredAccess::Manage, 0))?.is_some();
        Ok(Self { caller: authenticate(rows, token)?, manages_tree })
    }

    /// The shared namespaces whose links the caller manages through the addressed tenant.
    fn namespaces(&self, rows: &dyn Rows, tenant: TenantId) -> Result<Vec<TenantId>, RowsError> {
        if self.manages_tree { namespaces::owned_by(rows, tenant) } else { Ok(Vec::new()) }
    }

    fn covers(&self, row: &PublicLinkRow) -> bool {
        let acts_for_creator = row.creator == self.caller.principal || !self.caller.is_ordinary_user();
        self.manages_tree || (row.home == self.caller.tenant && acts_for_creator)
    }
}

/// Returns a link that the caller may revoke or resume.
fn find_changeable(
    context: &Context<'_, '_>,
    token: TokenHash,
    requester: &Requester,
    id: u64,
) -> OpResult<PublicLinkRow> {
    let authority = Authority::new(context.batch, &token, requester)?;
    let mut found = context.read::<PublicLinkRow>(&link(requester.auth.tenant, id))?;
    if found.is_none() && context.version >= namespaces::SINCE {
        for namespace in authority.namespaces(context.batch, requester.auth.tenant)? {
            found = found.or(context.read::<PublicLinkRow>(&link(namespace, id))?);
        }
    }
    let Some(row) = found.filter(|row| authority.covers(row)) else {
        let text = format!("public link {id:016x} not found; it may have expired or been revoked");
        return refuse(ErrorCode::NotFound, text);
    };
    // A read-only key can create links, so it must be able to end them.
    if row.token != token {
        require_write(&requester.auth)?;
    }
    Ok(row)
}

pub(crate) fn revoke(
    context: &mut Context<'_, '_>,
    token: TokenHash,
    requester: &Requester,
    id: u64,
) -> OpResult<Answer> {
    let row = find_changeable(context, token, requester, id)?;
    if context.exists(&keys::tenant(row.tree))? {
        let auth = TokenRow { tenant: row.tree, ..requester.auth };
        presigned::audit(context, &auth, &row.url, Action::RevokeShare, None, "")?;
    }
    remove(context, &link(row.tree, id))?;
    Ok(Answer::Done)
}

fn remove(context: &mut Context<'_, '_>, key: &[u8]) -> Result<(), RowsError> {
    if let Some(row) = context.read::<PublicLinkRow>(key)? {
        for key in row.keys().into_iter().chain([row.expiry_key()]) {
            context.batch.remove(key);
        }
        if row.binding == LinkBinding::File {
            context.batch.remove(row.file_key());
        }
    }
    Ok(())
}

pub(crate) fn expire(context: &mut Context<'_, '_>, remaining: &mut usize) -> Result<(), RowsError> {
    if context.version < SINCE {
        return Ok(());
    }
    let due = keys::until(Family::PublicLinkExpiry, context.log_ms);
    for key in collect_keys(context.batch, &due, Order::Forward, *remaining)? {
        remove(context, &expiring_link(&key))?;
        context.batch.remove(key);
        *remaining -= 1;
    }
    Ok(())
}

/// Removes the policy and up to `max` links of a deleted tenant or shared namespace, and returns their number.
pub(crate) fn clear(context: &mut Context<'_, '_>, tenant: TenantId, max: usize) -> Result<usize, RowsError> {
    if context.exists(&link_policy(tenant))? {
        context.batch.remove(link_policy(tenant));
    }
    let found = collect_keys(context.batch, &links(tenant), Order::Forward, max)?;
    found.iter().try_for_each(|key| remove(context, key))?;
    Ok(found.len())
}
