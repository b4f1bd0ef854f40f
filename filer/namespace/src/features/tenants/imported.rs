//! Imported keys, and buckets from a server's configuration. Each leaves a permanent row in the commit that
//! creates it, so neither a restart nor a second gateway can create it again.

use hay_common::error::ErrorCode;
use hay_common::ids::{EntryId, KeyId, TenantId};
use hay_common::limits::SEGMENT_BYTES_MAX;
use hay_metadata::keys::{KeyPolicy, NewKey, NewSecret};
use hay_metadata::tenants::InitialItem;

use super::secrets;
use crate::access::buckets::scope::check_new_name;
use crate::command::{Context, MakeDirectory};
use crate::rows::{OpResult, Order, Rows, RowsError, first, refuse};
use crate::schema::keys::{self, Family};
use crate::schema::principals::principal;
use crate::schema::tenants::{UsedNameRow, imported_access_key, initial_bucket, replaced_secret};
use crate::schema::values::{Answer, EmptyValue, KeyRow, PrincipalRow, TokenRow};
use crate::tree::directory::make_directory;

pub(super) fn import_key(
    context: &mut Context<'_, '_>,
    key: &NewKey,
    id_text: &str,
    policy: Option<&KeyPolicy>,
) -> OpResult<Answer> {
    if id_text.len() > SEGMENT_BYTES_MAX {
        return refuse(ErrorCode::TooLarge, format!("the access key id exceeds {SEGMENT_BYTES_MAX} bytes"));
    }
    let used = imported_access_key(key.secret.id);
    if context.exists(&used)? {
        let text = format!(
            "access key id {id_text:?} has already been used, and ids are never reused, even after a \
             revocation; choose another id, or correct a wrong secret with `hay key import --replace`"
        );
        return refuse(ErrorCode::AlreadyExists, text);
    }
    context.batch.put(used, &UsedNameRow { name: id_text.to_owned() });
    secrets::create_rotatable(context, key, policy)
}

/// Returns an id as its importer wrote it, or `None` if it was never imported.
pub(super) fn id_text(context: &Context<'_, '_>, id: KeyId) -> Result<Option<String>, RowsError> {
    Ok(context.read::<UsedNameRow>(&imported_access_key(id))?.map(|row| row.name))
}

/// Removes the old secret's token row, on which its sessions and the gateways' cached copies depend. The same
/// secret would yield the same row and revive them, so it is refused from then on.
pub(super) fn replace_secret(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    name: &str,
    user: Option<&str>,
    secret: &NewSecret,
) -> OpResult<Answer> {
    let Some(key) = context.read::<KeyRow>(&keys::tenant_key(tenant, name))? else {
        let text = format!("the tenant has no key {name:?}; see `hay key list`");
        return refuse(ErrorCode::NotFound, text);
    };
    if key.id != Some(secret.id) || id_text(context, secret.id)?.is_none() {
        let text = format!(
            "key {name:?} was not imported with this access key id, or has been rotated; see `hay key list`"
        );
        return refuse(ErrorCode::PreconditionFailed, text);
    }
    let owner = context.read::<PrincipalRow>(&principal(tenant, key.principal))?.map(|row| row.name);
    if owner.as_deref() != user {
        let text = match owner {
            Some(owner) => format!("key {name:?} belongs to user {owner:?}; name that user"),
            None => format!("key {name:?} belongs to the tenant itself; name no user"),
        };
        return refuse(ErrorCode::PreconditionFailed, text);
    }
    if key.token == secret.token {
        let text = format!("key {name:?} already has this secret; nothing was changed");
        return refuse(ErrorCode::AlreadyExists, text);
    }
    if context.exists(&replaced_secret(&secret.token))? {
        let text = format!(
            "key {name:?} had this secret before, and its old sessions and URLs would work again; choose a new \
             secret"
        );
        return refuse(ErrorCode::AlreadyExists, text);
    }
    context.batch.put(replaced_secret(&key.token), &EmptyValue);
    secrets::rotate(context, tenant, name, secret, 0)
}

pub(super) fn create_bucket(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    name: &str,
    entry_id: EntryId,
) -> OpResult<Answer> {
    check_new_name(name)?;
    if context.exists(&initial_bucket(name))? {
        return refuse(ErrorCode::AlreadyExists, format!("bucket {name:?} has already been created once"));
    }
    context.batch.put(initial_bucket(name), &UsedNameRow { name: name.to_owned() });
    let path = format!("{name}/");
    let directory = MakeDirectory { path, entry_id, directory_seed: 0, exist_ok: true, idempotency: None };
    make_directory(context, auth, &directory).map(|_| Answer::Done)
}

/// Whether `item` has ever been created, or `None` if the store has no tenant yet.
pub fn was_created(rows: &dyn Rows, item: &InitialItem) -> OpResult<Option<bool>> {
    let key = match item {
        InitialItem::Key(id) => imported_access_key(*id),
        InitialItem::Bucket(name) => initial_bucket(name),
    };
    let has_tenant = first(rows, &keys::all(Family::TenantName), Order::Forward)?.is_some();
    Ok(has_tenant.then_some(rows.get(&key)?.is_some()))
}
