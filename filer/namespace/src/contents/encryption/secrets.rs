//! The lifecycle of the secrets from which content keys are derived.
//!
//! A tenant's secret is destroyed with the tenant, so that contents which only that tenant had become
//! unreadable, whatever remains on disks. Importers keep using the secret until gateways, which hold the
//! master key, have wrapped the affected content keys with the importers' own secrets. Each remaining
//! dependency has a (secret, tenant, content) row, and the secret is removed with the last one.

use hay_common::encryption::{Encryption, WrappedKey};
use hay_common::error::ErrorCode;
use hay_common::ids::{ContentHash, CopyId, DomainKeyId, TenantId};
use hay_common::model::Copy;

use super::to_stored;
use crate::command::{Context, Reply};
use crate::rows::{OpResult, Order, RowsError, first, refuse};
use crate::schema::encryption::{
    DomainKeyRow, EncryptionRow, ImportedKeyRow, domain_key, encryption, imported_key, secret_dependencies,
    secret_dependency,
};
use crate::schema::keys;
use crate::schema::values::{ContentRefRow, CopyRow, EmptyValue, TenantRow};

pub use hay_metadata::policies::{KeyMaintenance, RewrappedContentKey, RewrappedSecret};

/// Ensures that the tenant `owner`, or the cluster for `None`, has a secret. Stores `offered` if it has none.
pub(super) fn ensure_secret(
    context: &mut Context<'_, '_>,
    owner: Option<TenantId>,
    offered: Option<&WrappedKey>,
) -> OpResult<()> {
    let row: EncryptionRow = context.read(&encryption(owner))?.unwrap_or_default();
    match offered {
        _ if row.key.is_some() => Ok(()),
        Some(key) if !context.exists(&domain_key(key.id))? => {
            store_secret(context, owner, row, key);
            Ok(())
        }
        Some(key) => refuse(ErrorCode::InvalidArgument, format!("id {} is already in use", key.id)),
        None => refuse(
            ErrorCode::KeyUnavailable,
            "encryption requires a master key on the gateways; see docs/operations/keys.md",
        ),
    }
}

/// Ensures that a tenant has a secret of its own, whether or not it has an encryption policy.
pub(crate) fn ensure_own_secret(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    offered: &WrappedKey,
) -> OpResult<()> {
    mark_encrypted(context, tenant)?;
    ensure_secret(context, Some(tenant), Some(offered))
}

fn store_secret(
    context: &mut Context<'_, '_>,
    owner: Option<TenantId>,
    row: EncryptionRow,
    key: &WrappedKey,
) {
    let secret_row = DomainKeyRow {
        owner,
        master: key.master.clone(),
        secret: to_stored(&key.secret),
        created_ms: context.timestamp_ms(),
        is_retired: false,
    };
    context.batch.put(domain_key(key.id), &secret_row);
    context.batch.put(encryption(owner), &EncryptionRow { key: Some(key.id), ..row });
}

/// Records that `importer` now uses a copy that `exporter` holds. If the copy is encrypted with a tenant's
/// secret, `importer` gets the same keys as `exporter`.
pub(crate) fn add_dependency(
    context: &mut Context<'_, '_>,
    exporter: TenantId,
    importer: TenantId,
    hash: &ContentHash,
    copy: CopyId,
) -> Result<(), RowsError> {
    if context.read::<TenantRow>(&keys::tenant(exporter))?.is_none_or(|row| !row.is_encrypted) {
        return Ok(());
    }
    let codec = context.read::<CopyRow>(&keys::copy(hash, copy))?.map(|row| row.copy.codec);
    let Some((codec, encryption_params)) = codec.and_then(|codec| Some((codec, codec.encryption_params()?)))
    else {
        return Ok(());
    };
    if codec.encryption() != Encryption::Tenant {
        return Ok(());
    }
    let exporter_keys = context.read::<ImportedKeyRow>(&imported_key(exporter, hash))?;
    let exporter_keys = exporter_keys
        .unwrap_or_else(|| ImportedKeyRow { secret: encryption_params.key, content_key: to_stored(&[]) });
    if !is_owned_by(context, exporter_keys.secret, importer)? {
        context.batch.put(secret_dependency(exporter_keys.secret, importer, hash), &EmptyValue);
    } else if exporter_keys.secret == encryption_params.key {
        // The tenant is importing a copy encrypted with its own secret.
        return Ok(());
    }
    context.batch.put(imported_key(importer, hash), &exporter_keys);
    mark_encrypted(context, importer)
}

fn is_owned_by(context: &Context<'_, '_>, id: DomainKeyId, tenant: TenantId) -> Result<bool, RowsError> {
    let row = context.read::<DomainKeyRow>(&domain_key(id))?;
    Ok(row.is_some_and(|row| row.owner == Some(tenant) && !row.is_retired))
}

/// Flags the tenant as having encrypted contents, which imports from it must take into account.
fn mark_encrypted(context: &mut Context<'_, '_>, tenant: TenantId) -> Result<(), RowsError> {
    let key = keys::tenant(tenant);
    if let Some(mut row) = context.read::<TenantRow>(&key)?.filter(|row| !row.is_encrypted) {
        row.is_encrypted = true;
        context.batch.put(key, &row);
        context.batch.put(encryption(Some(tenant)), &EncryptionRow::default());
    }
    Ok(())
}

/// Removes a tenant's dependency on a secret when it stops using a copy encrypted in `tenant` mode.
pub(crate) fn remove_dependency(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    hash: &ContentHash,
) -> Result<(), RowsError> {
    let key = imported_key(tenant, hash);
    let Some(ImportedKeyRow { secret, .. }) = context.read(&key)? else { return Ok(()) };
    context.batch.remove(key);
    release_secret(context, secret, tenant, hash)
}

/// Adjusts a tenant's dependency when `new` replaces its copy encrypted in `tenant` mode. The dependency stays if
/// `new` is encrypted with that other tenant's secret.
pub(crate) fn update_dependency(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    hash: &ContentHash,
    new: &Copy,
) -> Result<(), RowsError> {
    let (key, new_secret) =
        (imported_key(tenant, hash), new.codec.encryption_params().map(|params| params.key));
    match context.read::<ImportedKeyRow>(&key)?.map(|row| row.secret) {
        Some(secret) if Some(secret) == new_secret && !is_owned_by(context, secret, tenant)? => {
            // A wrapped content key belongs to the old copy.
            context.batch.put(key, &ImportedKeyRow { secret, content_key: to_stored(&[]) });
            Ok(())
        }
        _ => remove_dependency(context, tenant, hash),
    }
}

fn release_secret(
    context: &mut Context<'_, '_>,
    id: DomainKeyId,
    tenant: TenantId,
    hash: &ContentHash,
) -> Result<(), RowsError> {
    context.batch.remove(secret_dependency(id, tenant, hash));
    let row = context.read::<DomainKeyRow>(&domain_key(id))?;
    if row.is_some_and(|row| row.is_retired) && !has_dependents(context, id)? {
        context.batch.remove(domain_key(id));
    }
    Ok(())
}

fn has_dependents(context: &Context<'_, '_>, id: DomainKeyId) -> Result<bool, RowsError> {
    Ok(first(context.batch, &secret_dependencies(id), Order::Forward)?.is_some())
}

/// Destroys a deleted tenant's secret, or retires it (keeps it for decryption only) if tenants that
/// imported its contents still depend on it.
pub(crate) fn on_tenant_deleted(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    row: &TenantRow,
) -> Result<(), RowsError> {
    let key = encryption(Some(tenant));
    let policy: Option<EncryptionRow> = if row.is_encrypted { context.read(&key)? } else { None };
    let Some(policy) = policy else { return Ok(()) };
    context.batch.remove(key);
    let Some(id) = policy.key else { return Ok(()) };
    match context.read::<DomainKeyRow>(&domain_key(id))? {
        Some(row) if has_dependents(context, id)? => {
            context.batch.put(domain_key(id), &DomainKeyRow { is_retired: true, ..row });
        }
        Some(_) | None => context.batch.remove(domain_key(id)),
    }
    Ok(())
}

/// Stores the results of a gateway's key maintenance.
pub(crate) fn apply_key_maintenance(
    context: &mut Context<'_, '_>,
    results: &KeyMaintenance,
) -> Result<Reply, RowsError> {
    let mut count = 0;
    for (tenant, key) in &results.new_secrets {
        let is_storable = context.exists(&keys::tenant(*tenant))? && !context.exists(&domain_key(key.id))?;
        let row: EncryptionRow = context.read(&encryption(Some(*tenant)))?.unwrap_or_default();
        if is_storable && row.key.is_none() {
            mark_encrypted(context, *tenant)?;
            store_secret(context, Some(*tenant), row, key);
            count += 1;
        }
    }
    for item in &results.content_keys {
        count += u64::from(store_content_key(context, item)?);
    }
    for RewrappedSecret { old_master_key, key } in &results.rewrapped {
        let row = context.read::<DomainKeyRow>(&domain_key(key.id))?;
        if let Some(row) = row.filter(|row| row.master == *old_master_key) {
            let row = DomainKeyRow { master: key.master.clone(), secret: to_stored(&key.secret), ..row };
            context.batch.put(domain_key(key.id), &row);
            count += 1;
        }
    }
    Ok(Reply::Progress { done: count, more: false })
}

/// Stores a rewrapped content key, but only if the tenant still uses the same copy. Another copy may have
/// another key.
fn store_content_key(context: &mut Context<'_, '_>, item: &RewrappedContentKey) -> Result<bool, RowsError> {
    let RewrappedContentKey { tenant, hash, copy, old_secret, new_secret, content_key } = item;
    let reference_row = context.read::<ContentRefRow>(&keys::content_ref(*tenant, hash))?;
    let imported = context.read::<ImportedKeyRow>(&imported_key(*tenant, hash))?;
    if reference_row.is_none_or(|reference_row| reference_row.copy != *copy)
        || imported.is_none_or(|row| row.secret != *old_secret)
        || !is_owned_by(context, *new_secret, *tenant)?
    {
        return Ok(false);
    }
    context.batch.put(
        imported_key(*tenant, hash),
        &ImportedKeyRow { secret: *new_secret, content_key: to_stored(content_key) },
    );
    release_secret(context, *old_secret, *tenant, hash)?;
    Ok(true)
}
