//! Metadata for encryption at rest (docs/design/encryption.md): policies, secrets and wrapped keys.
//!
//! The filer never sees an unwrapped key or the plaintext of an encrypted content. It stores the
//! per-directory policies and the secrets, wrapped by master keys, from which content keys are derived. It
//! also ensures that no content is stored with weaker encryption than its writer's policy requires. Tenants
//! without policies pay nothing for this: a flag in the tenant's row shows whether there is anything to look
//! up.

use hay_common::encryption::{Encryption, Lock, SealWith, WrappedKey};
use hay_common::error::ErrorCode;
use hay_common::ids::{ContentHash, DomainKeyId, TenantId};
use hay_common::model::Copy;
use serde::{Deserialize, Serialize};

use super::apply::{Applied, Context, refuse};
use super::rows::{Order, Rows, RowsError, first, read};
use super::said;
use crate::limits::ENCRYPTED_DIRECTORIES_MAX;
use crate::schema::encryption::{DomainKeyRow, EncryptionRow, OpenerRow, domain_key, encryption, opener};
use crate::schema::keys::{self, Family};
use crate::schema::said::nearest;
use crate::schema::values::{Answer, Sealed, TenantRow, TokenRow};

pub mod check;
pub mod query;
mod secrets;

pub use secrets::{KeepKeys, Reopened, Rewrapped};
pub(super) use secrets::{end, give_back, keep, lend};

/// First state-machine version with encryption at rest.
pub const SINCE: u8 = 4;

/// Sets the encryption policy for new contents in a directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetEncryption {
    /// The tenant or shared namespace that contains the directory.
    pub tenant: TenantId,
    /// Empty for the root; otherwise ends in a slash.
    pub path: String,
    /// `None` inherits the parent directory's policy.
    pub encryption: Option<Encryption>,
    /// A new secret, used only if the tenant or the cluster has none yet.
    pub key: Option<WrappedKey>,
}

/// Returns a tree's encryption row, if it has ever used encryption.
fn of_tree(rows: &dyn Rows, tenant: TenantId) -> Result<Option<EncryptionRow>, RowsError> {
    match read::<TenantRow>(rows, &keys::tenant(tenant))? {
        Some(row) if row.is_encrypted => read(rows, &encryption(Some(tenant))),
        Some(_) | None => Ok(None),
    }
}

/// Returns the encryption mode required at `path`. Without a path, returns the strictest mode in the tree.
pub(super) fn wanted(rows: &dyn Rows, tenant: TenantId, path: Option<&str>) -> Result<Encryption, RowsError> {
    let Some(row) = of_tree(rows, tenant)? else { return Ok(Encryption::None) };
    let said = match path {
        Some(path) => nearest(&row.directories, path).map(|said| said.how),
        None => row.directories.iter().map(|said| said.how).max(),
    };
    Ok(said.unwrap_or_default())
}

/// Returns the mode for a new copy of a content that the tenant already stores in mode `have`. It is never
/// weaker than `have`, on which other files of the tenant may rely.
pub(super) fn at_least(
    rows: &dyn Rows,
    tenant: TenantId,
    wanted: Encryption,
    have: Encryption,
) -> Result<Encryption, RowsError> {
    if have <= wanted || of_tree(rows, tenant)?.is_none() {
        return Ok(wanted);
    }
    // An imported copy may use a mode for which the tenant has no secret. Fall back to the next weaker mode,
    // but no further.
    for way in [have, Encryption::Content].into_iter().filter(|way| *way > wanted) {
        if secret_for(rows, tenant, way)?.is_some() {
            return Ok(way);
        }
    }
    Ok(wanted)
}

/// Returns the owner of the secret for a mode: `Some(None)` is the cluster, and `None` means that no secret
/// is needed.
fn domain(tenant: TenantId, encryption: Encryption) -> Option<Option<TenantId>> {
    match encryption {
        Encryption::None => None,
        Encryption::Content => Some(None),
        Encryption::Tenant => Some(Some(tenant)),
    }
}

/// Returns the secret that encrypts the tenant's contents in mode `wanted`.
fn secret_for(
    rows: &dyn Rows,
    tenant: TenantId,
    wanted: Encryption,
) -> Result<Option<WrappedKey>, RowsError> {
    let Some(of) = domain(tenant, wanted) else { return Ok(None) };
    match read::<EncryptionRow>(rows, &encryption(of))?.and_then(|row| row.key) {
        Some(id) => secret(rows, id),
        None => Ok(None),
    }
}

fn secret(rows: &dyn Rows, id: DomainKeyId) -> Result<Option<WrappedKey>, RowsError> {
    Ok(read::<DomainKeyRow>(rows, &domain_key(id))?.map(|row| row.wrapped(id)))
}

fn missing(what: impl std::fmt::Display) -> RowsError {
    RowsError::Contradiction(format!("{what} is encrypted, and there is no secret for it"))
}

/// Returns the mode and secret with which a gateway must encrypt the tenant's contents, or `None` for
/// plaintext.
pub(super) fn seal_with(
    rows: &dyn Rows,
    tenant: TenantId,
    encryption: Encryption,
) -> Result<Option<SealWith>, RowsError> {
    if encryption == Encryption::None {
        return Ok(None);
    }
    let key = secret_for(rows, tenant, encryption)?;
    let key = key.ok_or_else(|| missing(format_args!("what tenant {tenant} stores")))?;
    Ok(Some(SealWith { encryption, key }))
}

/// Returns the wrapped keys that `tenant` needs to decrypt a copy, or `None` for plaintext.
pub(super) fn lock(
    rows: &dyn Rows,
    tenant: TenantId,
    hash: &ContentHash,
    copy: &Copy,
) -> Result<Option<Box<Lock>>, RowsError> {
    let Some(seal) = copy.codec.seal() else { return Ok(None) };
    let missing = || missing(format_args!("content {hash}"));
    let is_own = |row: &DomainKeyRow| row.of.is_none_or(|of| of == tenant);
    if let Some(row) = read::<DomainKeyRow>(rows, &domain_key(seal.key))?.filter(is_own) {
        return Ok(Some(Box::new(Lock { key: row.wrapped(seal.key), content_key: Vec::new() })));
    }
    // The secret belongs to another tenant.
    let row: OpenerRow = read(rows, &opener(tenant, hash))?.ok_or_else(missing)?;
    let key = secret(rows, row.by)?.ok_or_else(missing)?;
    Ok(Some(Box::new(Lock { key, content_key: row.content_key.0 })))
}

/// Whether a new copy is plaintext or uses the current secret for its mode.
pub(super) fn fits(rows: &dyn Rows, tenant: TenantId, new: &Copy) -> Result<bool, RowsError> {
    let Some(seal) = new.codec.seal() else { return Ok(true) };
    let wanted = secret_for(rows, tenant, new.codec.encryption())?;
    Ok(wanted.is_some_and(|key| key.id == seal.key))
}

/// Refuses a content that was prepared under an outdated policy.
pub(super) fn changed_meanwhile<T>() -> Applied<T> {
    refuse(
        ErrorCode::Overloaded,
        "how contents are kept there was changed while this one came: send it again",
    )
}

/// Sets a directory's encryption policy. Existing contents are not changed.
pub(super) fn set(context: &mut Context<'_, '_>, who: &TokenRow, wanted: &SetEncryption) -> Applied<Answer> {
    let tenant = wanted.tenant;
    let Some(mut row) = context.read::<TenantRow>(&keys::tenant(tenant))? else {
        return refuse(ErrorCode::NotFound, format!("there is no tenant {tenant}"));
    };
    let path = said::directory(context, who, (tenant, &wanted.path))?;
    if let Some(of) = domain(tenant, wanted.encryption.unwrap_or_default()) {
        secrets::have(context, of, wanted.key.as_ref())?;
    }
    let key = encryption(Some(tenant));
    let mut all: EncryptionRow = context.read(&key)?.unwrap_or_default();
    let moment = context.moment();
    said::say(&mut all.directories, (path, wanted.encryption), moment, ENCRYPTED_DIRECTORIES_MAX)?;
    context.batch.put(key, &all);
    if !row.is_encrypted {
        row.is_encrypted = true;
        context.batch.put(keys::tenant(tenant), &row);
    }
    Ok(Answer::Done)
}

/// Moves the policies of a renamed directory to its new path.
pub(super) fn renamed(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    (from, to): (&str, &str),
) -> Result<(), RowsError> {
    let Some(mut row) = of_tree(context.batch, tenant)?.filter(|_| from.ends_with('/')) else {
        return Ok(());
    };
    if said::renamed(&mut row.directories, (from, to)) {
        context.batch.put(encryption(Some(tenant)), &row);
    }
    Ok(())
}

/// Removes the policies of deleted directories.
pub(super) fn removed(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    gone: &[Vec<u8>],
) -> Result<(), RowsError> {
    let Some(mut row) = of_tree(context.batch, tenant)? else { return Ok(()) };
    if said::removed(&mut row.directories, gone) {
        context.batch.put(encryption(Some(tenant)), &row);
    }
    Ok(())
}

/// Whether the cluster has any secret, and so may hold encrypted contents.
pub fn is_used(rows: &dyn Rows) -> Result<bool, RowsError> {
    Ok(first(rows, &keys::all(Family::DomainKey), Order::Forward)?.is_some())
}

/// Converts a wrapped key to its stored form.
fn kept(secret: &[u8]) -> Sealed {
    Sealed(secret.to_vec())
}
