//! Who there is: tenants, and the keys that open their trees.
//!
//! A tenant ends in one commit: with its tokens gone nobody can ask for anything of it, and its name is free. Its tree
//! is removed afterwards, a bounded piece at a time, by commands that go on from whatever is left.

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

/// What stands in front of the names of keys that no administrator made: those of a server's first start.
const FIRST_KEY: &str = "administrator-";

/// Whether a principal administers the cluster.
///
/// # Errors
/// `forbidden` where it does not.
pub(super) fn may_administer(who: &TokenRow) -> Applied<()> {
    match who.administrator {
        true => Ok(()),
        false => refuse(ErrorCode::Forbidden, "only the cluster's administrator may do this"),
    }
}

/// Changes who there is.
pub(super) fn administer(
    context: &mut Context<'_, '_>,
    (token, who): (&TokenHash, &TokenRow),
    wanted: &Administer,
) -> Applied<Answer> {
    people::may_change(context.batch, who, &wanted.change)?;
    let (chain, told) = audit::of_change(context, who, &wanted.change)?;
    let answer = change(context, (token, who), &wanted.change)?;
    match chain.stream {
        // Managers may do this as often as they like.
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
            // A shared namespace has one, too.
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

/// Refuses what can't be a name.
pub(super) fn check_name(what: &str, name: &str) -> Applied<()> {
    let odd = name.contains('/') || name.chars().any(char::is_control) || name.trim() != name;
    // Where a tenant is named, its id may stand.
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

/// A tenant that has to be there. Shared namespaces are none: they have neither keys nor users.
pub(super) fn known(rows: &dyn Rows, tenant: TenantId) -> Applied<TenantRow> {
    match read::<TenantRow>(rows, &keys::tenant(tenant))? {
        Some(row) if !row.is_space() => Ok(row),
        _ => nobody(tenant),
    }
}

fn nobody<T>(tenant: TenantId) -> Applied<T> {
    refuse(ErrorCode::NotFound, format!("there is no tenant {tenant}"))
}

/// Whether a tenant is there and not suspended: then others may have what it lets them.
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

/// Writes those of a new tree.
pub(super) fn plant(context: &mut Context<'_, '_>, name: &str, tenant: TenantId, root: EntryId) {
    context.batch.put(keys::tenant(tenant), &TenantRow::new(name, context.wall_ms));
    context.batch.put(keys::entry(tenant, b""), &EntryRow::directory(root, context.wall_ms));
    context.batch.put(keys::usage(tenant), &UsageRow::default());
}

/// Gives the token of a server's first start a name, unless it has one: directories from before keys had names lack it.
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

/// Whether the token of a server's first start has its name.
///
/// # Errors
/// When rows can't be read.
pub fn has_name(rows: &dyn Rows, row: &TokenRow) -> Result<bool, RowsError> {
    Ok(rows.get(&keys::tenant_key(row.tenant, &first_key(row)))?.is_some())
}

/// A tenant and its keys, with its users' identities, unless one of them is an administrator's: what is done to it would shut those out.
fn ordinary(
    context: &Context<'_, '_>,
    asking: &TokenHash,
    tenant: TenantId,
    done: &str,
) -> Applied<(TenantRow, Vec<(Key, KeyRow)>)> {
    let tenant_row = known(context.batch, tenant)?;
    let mut all = Vec::new();
    // Whoever asks administers, and has a key there even if nothing names it.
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
    // Its rows are removed wherever they stand.
    context.batch.remove(keys::moves(tenant));
    let row = DeletedTenantRow { name, created_ms, deleted_ms: context.wall_ms };
    context.batch.put(keys::deleted_tenant(tenant), &row);
    Ok(Answer::Tenant { id: tenant })
}

/// Removes some of what a deleted tenant had: entries from the last to the first, then uploads that were under way. What
/// their references hold is dropped by the drain, and when that is through the tenant's last rows go.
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
        // Those that are being drained are in the way until they are.
        Ok(if seen < DELETE_BATCH_MAX { Walk::On } else { Walk::Stop })
    })?;
    for (id, expires_ms) in &unpublished {
        manifest::give_up(context, tenant, *id, *expires_ms)?;
    }
    Ok(unpublished.len())
}
