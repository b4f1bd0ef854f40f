//! The lifecycle of the secrets from which content keys are derived.
//!
//! A tenant's secret is destroyed with the tenant, so that contents which only that tenant had become
//! unreadable, whatever remains on disks. Importers keep using the secret until gateways, which hold the
//! master key, have wrapped the affected content keys with the importers' own secrets. Each remaining
//! dependency has a (secret, tenant, content) row, and the secret is removed with the last one.

use hay_common::encryption::{Encryption, WrappedKey};
use hay_common::error::ErrorCode;
use hay_common::ids::{ContentHash, CopyId, DomainKeyId, TenantId};
use serde::{Deserialize, Serialize};

use super::kept;
use crate::apply::{Applied, Context, refuse};
use crate::command::Reply;
use crate::rows::{Order, RowsError, first};
use crate::schema::encryption::{
    DomainKeyRow, EncryptionRow, OpenerRow, all_borrowed, borrowed, domain_key, encryption, opener,
};
use crate::schema::keys;
use crate::schema::values::{CopyRow, Mark, OwnRow, TenantRow};

/// The results of a gateway's key maintenance. Outdated items are skipped.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeepKeys {
    /// New secrets for tenants that had none.
    pub made: Vec<(TenantId, WrappedKey)>,
    /// Content keys that are now wrapped with the importer's own secret.
    pub reopened: Vec<Reopened>,
    /// Secrets that are now wrapped with another master key.
    pub rewrapped: Vec<Rewrapped>,
}

/// A content key that was rewrapped with another secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reopened {
    /// The importing tenant.
    pub tenant: TenantId,
    pub hash: ContentHash,
    /// The copy that the tenant used when the gateway read it.
    pub copy: CopyId,
    /// The previous secret.
    pub from: DomainKeyId,
    /// The new secret.
    pub by: DomainKeyId,
    /// The content key, wrapped with `by`.
    pub content_key: Vec<u8>,
}

/// A secret that was rewrapped with another master key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rewrapped {
    /// The name of the previous master key.
    pub before: String,
    /// The newly wrapped secret.
    pub key: WrappedKey,
}

/// Ensures that the tenant `of`, or the cluster for `None`, has a secret. Stores `offered` if it has none.
pub(super) fn have(
    context: &mut Context<'_, '_>,
    of: Option<TenantId>,
    offered: Option<&WrappedKey>,
) -> Applied<()> {
    let row: EncryptionRow = context.read(&encryption(of))?.unwrap_or_default();
    match offered {
        _ if row.key.is_some() => Ok(()),
        Some(key) if !context.exists(&domain_key(key.id))? => {
            take(context, of, row, key);
            Ok(())
        }
        Some(key) => refuse(ErrorCode::InvalidArgument, format!("the id {} is in use", key.id)),
        None => refuse(
            ErrorCode::KeyUnavailable,
            "nothing can be encrypted before gateways have a master key: see docs/encryption.md",
        ),
    }
}

fn take(context: &mut Context<'_, '_>, of: Option<TenantId>, row: EncryptionRow, key: &WrappedKey) {
    let kept = DomainKeyRow {
        of,
        master: key.master.clone(),
        secret: kept(&key.secret),
        created_ms: context.moment(),
        is_retired: false,
    };
    context.batch.put(domain_key(key.id), &kept);
    context.batch.put(encryption(of), &EncryptionRow { key: Some(key.id), ..row });
}

/// Records that `tenant` now uses a copy of `from`. If the copy is encrypted with a tenant's secret, `tenant`
/// gets the same keys as `from`.
pub(crate) fn lend(
    context: &mut Context<'_, '_>,
    (from, tenant): (TenantId, TenantId),
    (hash, copy): (&ContentHash, CopyId),
) -> Result<(), RowsError> {
    if context.read::<TenantRow>(&keys::tenant(from))?.is_none_or(|row| !row.is_encrypted) {
        return Ok(());
    }
    let codec = context.read::<CopyRow>(&keys::copy(hash, copy))?.map(|row| row.copy.codec);
    let Some((codec, seal)) = codec.and_then(|codec| Some((codec, codec.seal()?))) else { return Ok(()) };
    if codec.encryption() != Encryption::Tenant {
        return Ok(());
    }
    let theirs = context.read::<OpenerRow>(&opener(from, hash))?;
    let theirs = theirs.unwrap_or_else(|| OpenerRow { by: seal.key, content_key: kept(&[]) });
    if !is_of(context, theirs.by, tenant)? {
        context.batch.put(borrowed(theirs.by, tenant, hash), &Mark);
    } else if theirs.by == seal.key {
        // The tenant is importing a copy encrypted with its own secret.
        return Ok(());
    }
    context.batch.put(opener(tenant, hash), &theirs);
    note_used(context, tenant)
}

fn is_of(context: &Context<'_, '_>, id: DomainKeyId, tenant: TenantId) -> Result<bool, RowsError> {
    let row = context.read::<DomainKeyRow>(&domain_key(id))?;
    Ok(row.is_some_and(|row| row.of == Some(tenant) && !row.is_retired))
}

/// Flags the tenant as having encrypted contents, which imports from it must take into account.
fn note_used(context: &mut Context<'_, '_>, tenant: TenantId) -> Result<(), RowsError> {
    let key = keys::tenant(tenant);
    if let Some(mut row) = context.read::<TenantRow>(&key)?.filter(|row| !row.is_encrypted) {
        row.is_encrypted = true;
        context.batch.put(key, &row);
        context.batch.put(encryption(Some(tenant)), &EncryptionRow::default());
    }
    Ok(())
}

/// Removes a tenant's dependency on a secret when it stops using a copy encrypted in `tenant` mode.
pub(crate) fn give_back(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    hash: &ContentHash,
) -> Result<(), RowsError> {
    let key = opener(tenant, hash);
    let Some(OpenerRow { by, .. }) = context.read(&key)? else { return Ok(()) };
    context.batch.remove(key);
    return_to(context, by, (tenant, hash))
}

fn return_to(
    context: &mut Context<'_, '_>,
    id: DomainKeyId,
    (tenant, hash): (TenantId, &ContentHash),
) -> Result<(), RowsError> {
    context.batch.remove(borrowed(id, tenant, hash));
    let row = context.read::<DomainKeyRow>(&domain_key(id))?;
    if row.is_some_and(|row| row.is_retired) && !is_borrowed(context, id)? {
        context.batch.remove(domain_key(id));
    }
    Ok(())
}

fn is_borrowed(context: &Context<'_, '_>, id: DomainKeyId) -> Result<bool, RowsError> {
    Ok(first(context.batch, &all_borrowed(id), Order::Forward)?.is_some())
}

/// Destroys a deleted tenant's secret, or retires it if importers still depend on it.
pub(crate) fn end(context: &mut Context<'_, '_>, tenant: TenantId, row: &TenantRow) -> Result<(), RowsError> {
    let key = encryption(Some(tenant));
    let said: Option<EncryptionRow> = if row.is_encrypted { context.read(&key)? } else { None };
    let Some(said) = said else { return Ok(()) };
    context.batch.remove(key);
    let Some(id) = said.key else { return Ok(()) };
    match context.read::<DomainKeyRow>(&domain_key(id))? {
        Some(row) if is_borrowed(context, id)? => {
            context.batch.put(domain_key(id), &DomainKeyRow { is_retired: true, ..row });
        }
        Some(_) | None => context.batch.remove(domain_key(id)),
    }
    Ok(())
}

/// Stores the results of a gateway's key maintenance.
pub(crate) fn keep(context: &mut Context<'_, '_>, done: &KeepKeys) -> Result<Reply, RowsError> {
    let mut count = 0;
    for (tenant, key) in &done.made {
        let is_there = context.exists(&keys::tenant(*tenant))? && !context.exists(&domain_key(key.id))?;
        let row: EncryptionRow = context.read(&encryption(Some(*tenant)))?.unwrap_or_default();
        if is_there && row.key.is_none() {
            note_used(context, *tenant)?;
            take(context, Some(*tenant), row, key);
            count += 1;
        }
    }
    for one in &done.reopened {
        count += u64::from(reopen(context, one)?);
    }
    for Rewrapped { before, key } in &done.rewrapped {
        let row = context.read::<DomainKeyRow>(&domain_key(key.id))?;
        if let Some(row) = row.filter(|row| row.master == *before) {
            let row = DomainKeyRow { master: key.master.clone(), secret: kept(&key.secret), ..row };
            context.batch.put(domain_key(key.id), &row);
            count += 1;
        }
    }
    Ok(Reply::Swept { done: count, more: false })
}

/// Stores a rewrapped content key, but only if the tenant still uses the same copy. Another copy may have
/// another key.
fn reopen(context: &mut Context<'_, '_>, one: &Reopened) -> Result<bool, RowsError> {
    let Reopened { tenant, hash, copy, from, by, content_key } = one;
    let own = context.read::<OwnRow>(&keys::own(*tenant, hash))?;
    let opens = context.read::<OpenerRow>(&opener(*tenant, hash))?;
    if own.is_none_or(|own| own.copy != *copy)
        || opens.is_none_or(|row| row.by != *from)
        || !is_of(context, *by, *tenant)?
    {
        return Ok(false);
    }
    context.batch.put(opener(*tenant, hash), &OpenerRow { by: *by, content_key: kept(content_key) });
    return_to(context, *from, (*tenant, hash))?;
    Ok(true)
}
