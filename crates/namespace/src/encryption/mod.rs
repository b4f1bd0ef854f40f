//! Contents that are encrypted at rest (docs/design/encryption.md): which are to be, with what, and what opens them.
//!
//! The filer sees neither a key nor a byte of theirs. It says what is wanted where, keeps the secrets from which keys follow as master keys wrap them, and
//! sees to it that no content is kept less secret than somebody who counts on it wants. Where nobody has said anything this costs nothing: a flag in the
//! tenant's row says that there is something to look at.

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

/// From this version of what commands do on there is this.
pub const SINCE: u8 = 4;

/// Says how contents are kept that come to a directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetEncryption {
    /// The tenant or the shared namespace in whose tree it is.
    pub tenant: TenantId,
    /// Empty for the root, else with a slash at the end.
    pub path: String,
    /// `None`: as in the directory above.
    pub encryption: Option<Encryption>,
    /// Taken where the tenant, or the cluster, has no secret yet.
    pub key: Option<WrappedKey>,
}

/// What is said of a tree, if anything ever was.
fn of_tree(rows: &dyn Rows, tenant: TenantId) -> Result<Option<EncryptionRow>, RowsError> {
    match read::<TenantRow>(rows, &keys::tenant(tenant))? {
        Some(row) if row.is_encrypted => read(rows, &encryption(Some(tenant))),
        Some(_) | None => Ok(None),
    }
}

/// How contents are to be kept that come to a path. Without one: as in the most secret directory.
pub(super) fn wanted(rows: &dyn Rows, tenant: TenantId, path: Option<&str>) -> Result<Encryption, RowsError> {
    let Some(row) = of_tree(rows, tenant)? else { return Ok(Encryption::None) };
    let said = match path {
        Some(path) => nearest(&row.directories, path).map(|said| said.how),
        None => row.directories.iter().map(|said| said.how).max(),
    };
    Ok(said.unwrap_or_default())
}

/// How a content is to be kept of which the tenant has a copy that is kept so: never less secret than that, for others of its files may count on it.
pub(super) fn at_least(
    rows: &dyn Rows,
    tenant: TenantId,
    wanted: Encryption,
    have: Encryption,
) -> Result<Encryption, RowsError> {
    if have <= wanted || of_tree(rows, tenant)?.is_none() {
        return Ok(wanted);
    }
    // What came by an import may be encrypted in a way for which the tenant has no secret. Then the next weaker way has to do, and never less than that.
    for way in [have, Encryption::Content].into_iter().filter(|way| *way > wanted) {
        if secret_for(rows, tenant, way)?.is_some() {
            return Ok(way);
        }
    }
    Ok(wanted)
}

/// Whose secret it takes to keep contents of a tenant so.
fn domain(tenant: TenantId, encryption: Encryption) -> Option<Option<TenantId>> {
    match encryption {
        Encryption::None => None,
        Encryption::Content => Some(None),
        Encryption::Tenant => Some(Some(tenant)),
    }
}

/// The secret with which contents of a tenant are encrypted so.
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

/// What contents of a tenant are to be sealed with that are to be kept so.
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

/// What opens a copy for a tenant that reads it.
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
    // It is another's.
    let row: OpenerRow = read(rows, &opener(tenant, hash))?.ok_or_else(missing)?;
    let key = secret(rows, row.by)?.ok_or_else(missing)?;
    Ok(Some(Box::new(Lock { key, content_key: row.content_key.0 })))
}

/// Whether a new copy is sealed as the tenant's are now, if it is.
pub(super) fn fits(rows: &dyn Rows, tenant: TenantId, new: &Copy) -> Result<bool, RowsError> {
    let Some(seal) = new.codec.seal() else { return Ok(true) };
    let wanted = secret_for(rows, tenant, new.codec.encryption())?;
    Ok(wanted.is_some_and(|key| key.id == seal.key))
}

/// Refuses what came as it was to be kept before.
pub(super) fn changed_meanwhile<T>() -> Applied<T> {
    refuse(
        ErrorCode::Overloaded,
        "how contents are kept there was changed while this one came: send it again",
    )
}

/// Says how contents are kept that come to a directory. What is there stays as it is.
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

/// What is said of a directory goes with it to its new name.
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

/// Directories of these paths are gone, and what was said of them.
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

/// Whether anything may be encrypted in the cluster.
///
/// # Errors
/// When rows can't be read.
pub fn is_used(rows: &dyn Rows) -> Result<bool, RowsError> {
    Ok(first(rows, &keys::all(Family::DomainKey), Order::Forward)?.is_some())
}

/// As a row keeps it.
fn kept(secret: &[u8]) -> Sealed {
    Sealed(secret.to_vec())
}
