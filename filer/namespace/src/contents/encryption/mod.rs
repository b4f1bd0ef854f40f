//! Metadata for encryption at rest (docs/design/tenants.md): policies, secrets and wrapped keys.
//!
//! The filer never sees an unwrapped key or the plaintext of an encrypted content. It stores the
//! per-directory policies and the secrets, wrapped by master keys, from which content keys are derived. It
//! also ensures that no content is stored with weaker encryption than its writer's policy requires. Tenants
//! without policies incur no extra reads: a flag in the tenant's row shows whether there is anything to look
//! up.
//!
//! A *secret* (*domain key* in the schema) is the key from which content keys are derived; it is stored
//! *wrapped*, that is, encrypted with a master key.
//!
//! A tree's policies share one row, because a flag per directory would make every PUT read all ancestors. When a tenant
//! uploads a content again under a stricter policy, all its files with that content switch to the new copy. Background
//! deduplication merges only copies with the same secret.

use hay_common::encryption::{Encryption, KeyMaterial, RequiredEncryption, WrappedKey};
use hay_common::error::ErrorCode;
use hay_common::ids::{ContentHash, DomainKeyId, TenantId};
use hay_common::model::Copy;
use hay_metadata::keys::EncryptedSecret;
use hay_metadata::s3::ObjectEncryption;

use crate::access::buckets::is_encrypted_by_default;
use crate::command::Context;
use crate::contents::{policy, reuse};
use crate::limits::ENCRYPTION_POLICIES_MAX;
use crate::rows::log_state::active_version;
use crate::rows::{OpResult, Order, Rows, RowsError, entry_at, first, read, refuse};
use crate::schema::conversion;
use crate::schema::encryption::{
    DomainKeyRow, EncryptionRow, ImportedKeyRow, domain_key, encryption, imported_key,
};
use crate::schema::keys::{self, Family};
use crate::schema::policy::nearest;
use crate::schema::values::{Answer, TenantRow, TokenRow};

pub mod check;
mod moves;
pub mod query;
pub(crate) mod residue;
mod secrets;

pub use secrets::{KeyMaintenance, RewrappedContentKey, RewrappedSecret};
pub(crate) use secrets::{
    add_dependency, apply_key_maintenance, ensure_own_secret, on_tenant_deleted, remove_dependency,
    update_dependency,
};

pub use hay_metadata::policies::SetEncryption;

/// First state-machine version with encryption at rest.
pub const SINCE: u8 = 4;
/// First state-machine version in which a native write keeps the SSE-S3 of the file that it replaces.
const KEEPS_SSE_SINCE: u8 = 14;

/// Returns a tree's encryption row, if it has ever used encryption.
pub(crate) fn tree_row(rows: &dyn Rows, tenant: TenantId) -> Result<Option<EncryptionRow>, RowsError> {
    match read::<TenantRow>(rows, &keys::tenant(tenant))? {
        Some(row) if row.is_encrypted => read(rows, &encryption(Some(tenant))),
        Some(_) | None => Ok(None),
    }
}

/// Whether the tenant has a secret of its own.
pub(crate) fn has_own_secret(rows: &dyn Rows, tenant: TenantId) -> Result<bool, RowsError> {
    Ok(tree_row(rows, tenant)?.is_some_and(|row| row.key.is_some()))
}

/// Returns the encryption mode that a policy or a bucket's default requires at `path`. Without a path, returns
/// the strictest mode in the tree.
pub(crate) fn policy_mode(
    rows: &dyn Rows,
    tenant: TenantId,
    path: Option<&str>,
) -> Result<Encryption, RowsError> {
    let Some(row) = tree_row(rows, tenant)? else { return Ok(Encryption::None) };
    if row.key.is_some() && is_encrypted_by_default(rows, tenant, path)? {
        return Ok(Encryption::Tenant);
    }
    let policy = match path {
        Some(path) => nearest(&row.directories, path).map(|policy| policy.value),
        None => row.directories.iter().map(|policy| policy.value).max(),
    };
    Ok(policy.unwrap_or_default())
}

/// Returns the encryption mode that a native write to `path` needs.
pub(crate) fn required_mode(
    rows: &dyn Rows,
    tenant: TenantId,
    path: Option<&str>,
) -> Result<Encryption, RowsError> {
    let Some(row) = tree_row(rows, tenant)? else { return Ok(Encryption::None) };
    match path {
        Some(path) if row.key.is_some() && keeps_sse(rows, tenant, path)? => Ok(Encryption::Tenant),
        _ => policy_mode(rows, tenant, path),
    }
}

/// Like [`required_mode`], but tells a policy of `none`, by which an administrator allows plaintext, from no policy.
pub(crate) fn stated_mode(
    rows: &dyn Rows,
    tenant: TenantId,
    path: &str,
) -> Result<Option<Encryption>, RowsError> {
    let Some(row) = tree_row(rows, tenant)? else { return Ok(None) };
    let mode = required_mode(rows, tenant, Some(path))?;
    Ok((mode > Encryption::None || nearest(&row.directories, path).is_some()).then_some(mode))
}

/// Whether a native write to `path` inherits SSE-S3 from the file there. Unlike an S3 client, it cannot ask.
pub(crate) fn keeps_sse(rows: &dyn Rows, tenant: TenantId, path: &str) -> Result<bool, RowsError> {
    let Some(entry) = entry_at(rows, tenant, path)? else { return Ok(false) };
    Ok(entry.object().is_some_and(|object| object.encryption == ObjectEncryption::Server)
        && active_version(rows, u8::MAX)? >= KEEPS_SSE_SINCE)
}

/// Returns the mode for a new copy of a content that the tenant already stores in mode `current_mode`. It is
/// never weaker than `current_mode`, on which other files of the tenant may rely.
pub(crate) fn mode_for_new_copy(
    rows: &dyn Rows,
    tenant: TenantId,
    required: Encryption,
    current_mode: Encryption,
) -> Result<Encryption, RowsError> {
    if current_mode <= required || active_version(rows, u8::MAX)? >= reuse::SINCE {
        return Ok(required.max(current_mode));
    }
    if tree_row(rows, tenant)?.is_none() {
        return Ok(required);
    }
    // Older versions fall back to a weaker mode if the tenant has no secret for that of an imported copy.
    for candidate in [current_mode, Encryption::Content].into_iter().filter(|candidate| *candidate > required)
    {
        if secret_for(rows, tenant, candidate)?.is_some() {
            return Ok(candidate);
        }
    }
    Ok(required)
}

/// Returns the owner of the secret for a mode: `Some(None)` is the cluster, and `None` means that no secret
/// is needed.
fn secret_owner(tenant: TenantId, encryption: Encryption) -> Option<Option<TenantId>> {
    match encryption {
        Encryption::None => None,
        // The cluster's secret, which belongs to no tenant.
        Encryption::Content => Some(None),
        Encryption::Tenant => Some(Some(tenant)),
    }
}

/// Returns the secret that encrypts the tenant's contents in mode `required`.
fn secret_for(
    rows: &dyn Rows,
    tenant: TenantId,
    required: Encryption,
) -> Result<Option<WrappedKey>, RowsError> {
    let Some(owner) = secret_owner(tenant, required) else { return Ok(None) };
    match read::<EncryptionRow>(rows, &encryption(owner))?.and_then(|row| row.key) {
        Some(id) => secret(rows, id),
        None => Ok(None),
    }
}

/// Like [`secret_for`], for a new copy of the content `replaced`. A tenant without a secret of its own keeps using
/// the one on which its import of that content depends.
fn secret_for_copy(
    rows: &dyn Rows,
    tenant: TenantId,
    mode: Encryption,
    replaced: Option<&ContentHash>,
) -> Result<Option<WrappedKey>, RowsError> {
    match (secret_for(rows, tenant, mode)?, replaced) {
        (None, Some(hash))
            if mode == Encryption::Tenant && active_version(rows, u8::MAX)? >= reuse::SINCE =>
        {
            let imported: Option<ImportedKeyRow> = read(rows, &imported_key(tenant, hash))?;
            imported.map_or(Ok(None), |row| secret(rows, row.secret))
        }
        (own, _) => Ok(own),
    }
}

fn secret(rows: &dyn Rows, id: DomainKeyId) -> Result<Option<WrappedKey>, RowsError> {
    Ok(read::<DomainKeyRow>(rows, &domain_key(id))?.map(|row| row.wrapped(id)))
}

fn missing_secret(subject: impl std::fmt::Display) -> RowsError {
    RowsError::Contradiction(format!("{subject} is encrypted, but its secret is missing"))
}

/// Returns the mode and secret with which a gateway must encrypt the tenant's contents, or `None` for
/// plaintext. `replaced` is the content whose current copy has set the mode, if any.
pub(crate) fn upload_encryption(
    rows: &dyn Rows,
    tenant: TenantId,
    encryption: Encryption,
    replaced: Option<&ContentHash>,
) -> Result<Option<RequiredEncryption>, RowsError> {
    if encryption == Encryption::None {
        return Ok(None);
    }
    let key = secret_for_copy(rows, tenant, encryption, replaced)?;
    let key = key.ok_or_else(|| missing_secret(format_args!("the data of tenant {tenant}")))?;
    Ok(Some(RequiredEncryption { encryption, key }))
}

/// Returns the wrapped keys that `tenant` needs to decrypt a copy, or `None` for plaintext.
pub(crate) fn key_material_for(
    rows: &dyn Rows,
    tenant: TenantId,
    hash: &ContentHash,
    copy: &Copy,
) -> Result<Option<Box<KeyMaterial>>, RowsError> {
    let Some(encryption_params) = copy.codec.encryption_params() else { return Ok(None) };
    let missing_secret = || missing_secret(format_args!("content {hash}"));
    let is_own = |row: &DomainKeyRow| row.owner.is_none_or(|owner| owner == tenant);
    if let Some(row) = read::<DomainKeyRow>(rows, &domain_key(encryption_params.key))?.filter(is_own) {
        return Ok(Some(Box::new(KeyMaterial {
            key: row.wrapped(encryption_params.key),
            content_key: Vec::new(),
        })));
    }
    // The secret belongs to another tenant.
    let row: ImportedKeyRow = read(rows, &imported_key(tenant, hash))?.ok_or_else(missing_secret)?;
    let key = secret(rows, row.secret)?.ok_or_else(missing_secret)?;
    Ok(Some(Box::new(KeyMaterial { key, content_key: row.content_key.0 })))
}

/// Whether a new copy is plaintext or uses the current secret for its mode.
pub(crate) fn uses_current_secret(
    rows: &dyn Rows,
    tenant: TenantId,
    hash: &ContentHash,
    new_copy: &Copy,
) -> Result<bool, RowsError> {
    let Some(encryption_params) = new_copy.codec.encryption_params() else { return Ok(true) };
    let current_secret = secret_for_copy(rows, tenant, new_copy.codec.encryption(), Some(hash))?;
    Ok(current_secret.is_some_and(|key| key.id == encryption_params.key))
}

/// Refuses a content that was prepared under an outdated policy.
pub(crate) fn policy_changed<T>() -> OpResult<T> {
    refuse(
        ErrorCode::Overloaded,
        "the encryption policy or secret changed during the upload; upload the file again",
    )
}

/// Sets a directory's encryption policy. Existing contents are not changed.
pub(crate) fn set(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    request: &SetEncryption,
) -> OpResult<Answer> {
    let tenant = request.tenant;
    let Some(mut row) = context.read::<TenantRow>(&keys::tenant(tenant))? else {
        return refuse(ErrorCode::NotFound, format!("tenant {tenant} not found"));
    };
    let existing = tree_row(context.batch, tenant)?.unwrap_or_default().directories;
    let path = request.path.as_str();
    // A policy that has outlasted its directory can still be changed or removed.
    if context.version < conversion::SINCE || existing.iter().all(|policy| policy.path != path) {
        policy::check_directory(context, auth, tenant, path)?;
    }
    if let Some(owner) = secret_owner(tenant, request.encryption.unwrap_or_default()) {
        secrets::ensure_secret(context, owner, request.key.as_ref())?;
    }
    let key = encryption(Some(tenant));
    let mut policies: EncryptionRow = context.read(&key)?.unwrap_or_default();
    let now_ms = context.timestamp_ms();
    policy::set(&mut policies.directories, path, request.encryption, now_ms, ENCRYPTION_POLICIES_MAX)?;
    context.batch.put(key, &policies);
    if !row.is_encrypted {
        row.is_encrypted = true;
        context.batch.put(keys::tenant(tenant), &row);
    }
    Ok(Answer::Done)
}

/// Gives the new path of a renamed directory its policies.
pub(crate) fn on_rename(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    from: &str,
    to: &str,
) -> OpResult<()> {
    let Some(mut row) = tree_row(context.batch, tenant)?.filter(|_| from.ends_with('/')) else {
        return Ok(());
    };
    if !row.directories.iter().any(|policy| policy.path.starts_with(from)) {
        return Ok(());
    }
    if context.version < conversion::SINCE {
        policy::on_rename(&mut row.directories, from, to);
    } else {
        row.directories = moves::after_rename(&row.directories, from, to)?;
    }
    context.batch.put(encryption(Some(tenant)), &row);
    Ok(())
}

/// Removes the exemptions of deleted directories. Policies that encrypt stay, for a later directory at their path.
pub(crate) fn on_delete(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    deleted: &[Vec<u8>],
) -> Result<(), RowsError> {
    let Some(mut row) = tree_row(context.batch, tenant)? else { return Ok(()) };
    let count_before = row.directories.len();
    row.directories.retain(|policy| {
        let outlasts = context.version >= conversion::SINCE && policy.value > Encryption::None;
        outlasts || deleted.iter().all(|deleted| deleted != policy.path.as_bytes())
    });
    if row.directories.len() < count_before {
        context.batch.put(encryption(Some(tenant)), &row);
    }
    Ok(())
}

/// Gives a restored directory the policy that it had, unless its new place requires as much.
pub(crate) fn on_restore(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    path: &str,
    mode: Encryption,
) -> OpResult<()> {
    if mode > policy_mode(context.batch, tenant, Some(path))?
        && let Some(mut row) = tree_row(context.batch, tenant)?
    {
        policy::set(&mut row.directories, path, Some(mode), context.timestamp_ms(), ENCRYPTION_POLICIES_MAX)?;
        context.batch.put(encryption(Some(tenant)), &row);
    }
    Ok(())
}

/// Whether the cluster has any secret, and so may hold encrypted contents.
pub fn is_used(rows: &dyn Rows) -> Result<bool, RowsError> {
    Ok(first(rows, &keys::all(Family::DomainKey), Order::Forward)?.is_some())
}

/// Converts a wrapped key to its stored form.
fn to_stored(secret: &[u8]) -> EncryptedSecret {
    EncryptedSecret(secret.to_vec())
}
