//! Tenants and their keys.
//!
//! Deleting a tenant takes one commit, which removes its tokens and frees its name. Its tree is removed
//! afterwards in bounded batches, each of which continues from whatever remains.

use hay_common::audit::Stream;
use hay_common::error::ErrorCode;
use hay_common::ids::{EntryId, TenantId};
use hay_common::limits::SEGMENT_BYTES_MAX;

use super::apply::{Applied, Context, authenticate, refuse};
use super::command::{Reply, TokenHash};
use super::rows::{Order, Rows, RowsError, Walk, first, read};
use super::{
    audit, charging, chunking, delete, encryption, feed, manifest, people, permissions, shares, spaces,
    uploads,
};
use crate::limits::{AUDIT_PERMISSIONS_KEPT_MAX, DELETE_BATCH_MAX};
use crate::schema::keys::{self, Family, Key};
use crate::schema::refused::refused;
use crate::schema::values::{
    Answer, DeletedTenantRow, EntryRow, KeyRow, ManifestRow, ManifestState, Row, TenantNameRow, TenantRow,
    TokenRow, UsageRow,
};

mod change;
pub mod query;
mod secrets;
mod standing;

pub use change::{Administer, Change};
pub use secrets::{NewKey, NewSecret};
pub(super) use secrets::{change_tokens, forget_key, keys_behind};

/// The name prefix of the administrator keys that a server registers at its first start.
const FIRST_KEY: &str = "administrator-";

/// Fails with `forbidden` unless the principal is a cluster administrator.
pub(super) fn may_administer(who: &TokenRow) -> Applied<()> {
    match who.administrator {
        true => Ok(()),
        false => refuse(ErrorCode::Forbidden, "only the cluster's administrator may do this"),
    }
}

/// Authorises, applies and audits an administrative change.
pub(super) fn administer(
    context: &mut Context<'_, '_>,
    (token, who): (&TokenHash, &TokenRow),
    wanted: &Administer,
) -> Applied<Answer> {
    people::may_change(context.batch, who, &wanted.change)?;
    let (chain, told) = audit::of_change(context, who, &wanted.change)?;
    let answer = change(context, (token, who), &wanted.change)?;
    match chain.stream {
        // Managers can make these changes without limit, so the stream is bounded.
        Stream::Permissions => audit::record_some(context, (chain, told), AUDIT_PERMISSIONS_KEPT_MAX)?,
        _ => audit::record(context, (chain, told))?,
    }
    Ok(answer)
}

fn change(
    context: &mut Context<'_, '_>,
    (token, who): (&TokenHash, &TokenRow),
    change: &Change,
) -> Applied<Answer> {
    match change {
        Change::People { tenant, change } => people::change(context, who, *tenant, change),
        Change::Space(wanted) => spaces::change(context, who, wanted),
        Change::CreateTenant { name, tenant, root } => create(context, name, *tenant, *root),
        Change::DeleteTenant { tenant } => end(context, token, *tenant),
        Change::SuspendTenant { tenant } => standing::suspend(context, token, *tenant, true),
        Change::ResumeTenant { tenant } => standing::suspend(context, token, *tenant, false),
        Change::RenameTenant { tenant, name } => standing::rename(context, token, *tenant, name),
        Change::CreateKey { tenant, name, principal, token, access } => {
            let (principal, tenant, access) = (*principal, *tenant, *access);
            let row = TokenRow::new(principal, tenant, access);
            secrets::create(context, name, (*token, None), &row)?;
            Ok(Answer::Key { id: principal })
        }
        Change::MakeKey(wanted) => secrets::make(context, wanted),
        Change::RotateKey { tenant, name, secret, overlap_ms } => {
            secrets::rotate(context, (*tenant, name), secret, *overlap_ms)
        }
        Change::SetQuota { tenant, quota } => {
            // Shared namespaces have quotas too.
            if !context.exists(&keys::tenant(*tenant))? {
                return nobody(*tenant);
            }
            context.account(*tenant, |u| u.quota = *quota)?;
            Ok(Answer::Done)
        }
        Change::SetCharging { mode } => {
            charging::set(context, *mode)?;
            Ok(Answer::Done)
        }
        Change::Encryption(wanted) => encryption::set(context, who, wanted),
        Change::Chunking(wanted) => chunking::set(context, who, wanted),
        Change::RevokeKey { tenant, name } => secrets::revoke(context, token, *tenant, name),
    }
}

/// Validates the name of a tenant, key, user, group or shared namespace.
pub(super) fn check_name(what: &str, name: &str) -> Applied<()> {
    let odd = name.contains('/') || name.chars().any(char::is_control) || name.trim() != name;
    // An id is accepted wherever a name is, so a name must not parse as one.
    let is_id = name.parse::<TenantId>().is_ok();
    if name.is_empty() || name.len() > SEGMENT_BYTES_MAX || odd || is_id || name == "." || name == ".." {
        return refuse(
            ErrorCode::InvalidArgument,
            format!(
                "{name:?} can't be the name of a {what}: it has 1 to {SEGMENT_BYTES_MAX} bytes, no slash, no control \
                 characters, no space around it, and is no id"
            ),
        );
    }
    Ok(())
}

/// Returns an existing tenant, or `not_found`. Excludes shared namespaces, which have neither keys nor users.
pub(super) fn known(rows: &dyn Rows, tenant: TenantId) -> Applied<TenantRow> {
    match read::<TenantRow>(rows, &keys::tenant(tenant))? {
        Some(row) if !row.is_space() => Ok(row),
        _ => nobody(tenant),
    }
}

fn nobody<T>(tenant: TenantId) -> Applied<T> {
    refuse(ErrorCode::NotFound, format!("there is no tenant {tenant}"))
}

/// Whether a tenant exists and is not suspended, so that its grants and shares apply.
pub(super) fn is_open(rows: &dyn Rows, tenant: TenantId) -> Result<bool, RowsError> {
    Ok(read::<TenantRow>(rows, &keys::tenant(tenant))?.is_some_and(|row| row.suspended_ms.is_none()))
}

fn create(context: &mut Context<'_, '_>, name: &str, tenant: TenantId, root: EntryId) -> Applied<Answer> {
    check_name("tenant", name)?;
    if context.exists(&keys::tenant_name(name))? {
        return refuse(ErrorCode::AlreadyExists, format!("there is a tenant {name:?} already"));
    }
    if context.exists(&keys::tenant(tenant))? || context.exists(&keys::deleted_tenant(tenant))? {
        return refuse(ErrorCode::InvalidArgument, format!("the id {tenant} was used before"));
    }
    make(context, name, tenant, root);
    Ok(Answer::Tenant { id: tenant })
}

/// Writes the rows of a new tenant.
pub(super) fn make(context: &mut Context<'_, '_>, name: &str, tenant: TenantId, root: EntryId) {
    context.batch.put(keys::tenant_name(name), &TenantNameRow { tenant });
    plant(context, name, tenant, root);
}

/// Writes the rows of a new tree, for a tenant or a shared namespace.
pub(super) fn plant(context: &mut Context<'_, '_>, name: &str, tenant: TenantId, root: EntryId) {
    context.batch.put(keys::tenant(tenant), &TenantRow::new(name, context.wall_ms));
    context.batch.put(keys::entry(tenant, b""), &EntryRow::directory(root, context.wall_ms));
    context.batch.put(keys::usage(tenant), &UsageRow::default());
}

/// Creates the named key for a bootstrap token if it has none. Data directories from before keys had names
/// lack it.
pub(super) fn name_first_key(
    context: &mut Context<'_, '_>,
    token: TokenHash,
    row: &TokenRow,
) -> Result<(), RowsError> {
    if row.administrator && !has_name(context.batch, row)? {
        secrets::name_key(context, &first_key(row), (token, None), row);
    }
    Ok(())
}

fn first_key(row: &TokenRow) -> String {
    format!("{FIRST_KEY}{:.8}", row.principal.to_string())
}

/// Whether a bootstrap token has its named key.
pub fn has_name(rows: &dyn Rows, row: &TokenRow) -> Result<bool, RowsError> {
    Ok(rows.get(&keys::tenant_key(row.tenant, &first_key(row)))?.is_some())
}

/// Returns a tenant with its keys and its users' identities. Refuses a tenant that has an administrator's
/// key, since the operation would lock administrators out.
fn ordinary(
    context: &Context<'_, '_>,
    asking: &TokenHash,
    tenant: TenantId,
    done: &str,
) -> Applied<(TenantRow, Vec<(Key, KeyRow)>)> {
    let tenant_row = known(context.batch, tenant)?;
    let mut all = Vec::new();
    // The caller is an administrator, so its tenant has such a token even if no key row names it.
    let mut administers = authenticate(context.batch, asking)?.tenant == tenant;
    context.batch.walk(&keys::tenant_keys(tenant), Order::Forward, &mut |key, value| {
        let row = KeyRow::decode(value)?;
        administers |= row.administrator;
        all.push((key.to_vec(), row));
        Ok(Walk::On)
    })?;
    if administers {
        return refuse(
            ErrorCode::PreconditionFailed,
            format!("tenant {:?} has the key of an administrator: it can't be {done}", tenant_row.name),
        );
    }
    all.extend(people::identities::as_keys(context.batch, tenant, None)?);
    Ok((tenant_row, all))
}

fn end(context: &mut Context<'_, '_>, asking: &TokenHash, tenant: TenantId) -> Applied<Answer> {
    let (there, all) = ordinary(context, asking, tenant, "deleted")?;
    encryption::end(context, tenant, &there)?;
    chunking::end(context, tenant);
    let TenantRow { name, created_ms, .. } = there;
    all.into_iter().for_each(|(key, row)| forget_key(context, key, &row));
    context.batch.remove(keys::tenant_name(&name));
    context.batch.remove(keys::tenant(tenant));
    // Pending renames are abandoned. The entries are removed under their stored keys.
    context.batch.remove(keys::moves(tenant));
    let row = DeletedTenantRow { name, created_ms, deleted_ms: context.wall_ms };
    context.batch.put(keys::deleted_tenant(tenant), &row);
    Ok(Answer::Tenant { id: tenant })
}

/// Removes a batch of a deleted tenant's data: entries in reverse order, then uploads in progress, then its
/// other rows. The drain job drops the manifests' references. The tenant's last rows are removed once that
/// has finished.
pub(super) fn clear(context: &mut Context<'_, '_>) -> Result<Reply, RowsError> {
    let Some((key, _)) = first(context.batch, &keys::all(Family::DeletedTenant), Order::Forward)? else {
        return Ok(Reply::Swept { done: 0, more: false });
    };
    let tenant = keys::tenant_in(&key).ok_or_else(|| RowsError::cut_short(Family::DeletedTenant))?;
    let tree = keys::under(keys::entry(tenant, b""));
    let doomed = delete::last_entries(context.batch, &tree, DELETE_BATCH_MAX)?;
    let mut done = doomed.len();
    delete::remove_all(context, tenant, doomed)?;
    if done == 0 {
        done = uploads::clear(context, tenant, DELETE_BATCH_MAX)?;
    }
    if done == 0 {
        done = give_up_uploads(context, tenant)?;
    }
    if done == 0 {
        done = feed::drop_oldest(context, tenant, u64::MAX, DELETE_BATCH_MAX)?;
    }
    if done == 0 {
        done = permissions::forget_tenant(context, tenant)?;
    }
    if done == 0 {
        done = spaces::clear(context, tenant, DELETE_BATCH_MAX)?;
    }
    if done == 0 {
        done = shares::clear(context, tenant, DELETE_BATCH_MAX)?;
    }
    if done == 0 {
        done = charging::shared::clear(context, tenant, DELETE_BATCH_MAX)?;
    }
    if done == 0 {
        done = people::clear(context, tenant, DELETE_BATCH_MAX)?;
    }
    if done == 0 && first(context.batch, &keys::manifests(tenant), Order::Forward)?.is_none() {
        charging::end(context, tenant)?;
        context.batch.remove(keys::usage(tenant));
        context.batch.remove(refused(tenant));
        context.batch.remove(keys::feed(tenant));
        audit::forget_empty(context, tenant)?;
        context.batch.remove(key);
        done = 1;
    }
    Ok(Reply::Swept { done: done as u64, more: true })
}

fn give_up_uploads(context: &mut Context<'_, '_>, tenant: TenantId) -> Result<usize, RowsError> {
    let (mut unpublished, mut seen) = (Vec::new(), 0);
    context.batch.walk(&keys::manifests(tenant), Order::Forward, &mut |key, value| {
        seen += 1;
        if let ManifestState::Unpublished { expires_ms, .. } = ManifestRow::decode(value)?.state
            && let Some(id) = keys::manifest_in(key)
        {
            unpublished.push((id, expires_ms));
        }
        // Draining manifests use up this scan's limit until the drain job has removed them.
        Ok(if seen < DELETE_BATCH_MAX { Walk::On } else { Walk::Stop })
    })?;
    for (id, expires_ms) in &unpublished {
        manifest::give_up(context, tenant, *id, *expires_ms)?;
    }
    Ok(unpublished.len())
}
