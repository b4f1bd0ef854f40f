//! Queries for encryption policies, and for the pending key maintenance that gateways perform.

use std::collections::BTreeMap;

use hay_common::encryption::{Encryption, Lock, SealWith, WrappedKey};
use hay_common::ids::{ContentHash, CopyId, DomainKeyId, TenantId};
use hay_common::model::{Codec, CopyState};

use super::{at_least, lock, of_tree, seal_with, secret_for, wanted};
use crate::across::copy_of_others;
use crate::apply::{Applied, authenticate};
use crate::command::{Caller, TokenHash};
use crate::limits::{KEYS_AT_ONCE, TENANTS_REPORTED_MAX};
use crate::people::acts_for_tenant;
use crate::permissions::{enter, visit};
use crate::rows::{Order, Rows, RowsError, Walk, first, read};
use crate::schema::encryption::{
    DomainKeyRow, EncryptionRow, Said, all_borrowed, borrowed_in, domain_key, domain_key_in,
};
use crate::schema::keys::{self, Family, Key};
use crate::schema::said::nearest;
use crate::schema::values::{CopyRow, OwnRow, Row, TenantRow};
use crate::tenants::may_administer;

/// Returns the tenant's row for a content, whether its copy is live, and the copy's encryption mode.
fn standing(
    rows: &dyn Rows,
    tenant: TenantId,
    hash: &ContentHash,
) -> Result<Option<(OwnRow, bool, Encryption)>, RowsError> {
    let Some(own) = read::<OwnRow>(rows, &keys::own(tenant, hash))? else { return Ok(None) };
    let copy = read::<CopyRow>(rows, &keys::copy(hash, own.copy))?.map(|row| row.copy);
    Ok(copy.map(|copy| (own, copy.state == CopyState::Live, copy.codec.encryption())))
}

/// Prepares a write to `path`. Returns whether the tenant already has the content `known` with sufficient
/// encryption, and the secret with which to encrypt it otherwise.
pub fn coming(
    rows: &dyn Rows,
    tenant: TenantId,
    path: Option<&str>,
    known: Option<(&ContentHash, u32)>,
) -> Result<(bool, Option<SealWith>), RowsError> {
    let wanted = wanted(rows, tenant, path)?;
    let own = match known {
        Some((hash, size)) => standing(rows, tenant, hash)?.filter(|(own, ..)| own.size == size),
        None => None,
    };
    let (is_there, least) = match own {
        Some((_, is_live, have)) => (is_live && have >= wanted, at_least(rows, tenant, wanted, have)?),
        None => (false, wanted),
    };
    Ok((is_there, seal_with(rows, tenant, least)?))
}

/// Clears the flag of each found content whose encryption is too weak for `path`. Also returns the secret
/// with which to encrypt the contents that must be uploaded.
pub fn sift(
    rows: &dyn Rows,
    caller: Caller,
    path: Option<&str>,
    mut found: Vec<(ContentHash, bool)>,
) -> Applied<(Vec<bool>, Option<SealWith>)> {
    let tenant = visit(rows, caller)?.who.tenant;
    if of_tree(rows, tenant)?.is_none() {
        return Ok((found.into_iter().map(|(_, is_there)| is_there).collect(), None));
    }
    let wanted = wanted(rows, tenant, path)?;
    let mut least = wanted;
    for (hash, is_there) in &mut found {
        match standing(rows, tenant, hash)? {
            Some((.., have)) => {
                *is_there &= have >= wanted;
                least = least.max(at_least(rows, tenant, wanted, have)?);
            }
            // The copy is another tenant's and follows that tenant's policy.
            None => *is_there &= wanted == Encryption::None,
        }
    }
    Ok((found.into_iter().map(|(_, is_there)| is_there).collect(), seal_with(rows, tenant, least)?))
}

/// Returns the secrets on which the caller's tenant would depend if it deduplicated these contents. Plaintext
/// copies need none.
///
/// # Errors
/// `unauthenticated`.
pub fn openers(
    rows: &dyn Rows,
    caller: Caller,
    hashes: impl IntoIterator<Item = ContentHash>,
) -> Applied<Vec<WrappedKey>> {
    let tenant = visit(rows, caller)?.who.tenant;
    let mut openers = Vec::new();
    for hash in hashes {
        let copy = match read::<OwnRow>(rows, &keys::own(tenant, &hash))? {
            Some(own) => read::<CopyRow>(rows, &keys::copy(&hash, own.copy))?.map(|row| row.copy),
            None => copy_of_others(rows, &hash)?.map(|(copy, _)| copy),
        };
        if let Some(copy) = copy {
            openers.extend(lock(rows, tenant, &hash, &copy)?.map(|lock| lock.key));
        }
    }
    Ok(openers)
}

/// Whether data encoded with `codec` satisfies the encryption policy at `path`.
///
/// # Errors
/// `unauthenticated`.
pub fn may_come(rows: &dyn Rows, caller: Caller, path: &str, codec: Codec) -> Applied<bool> {
    let tenant = visit(rows, caller)?.who.tenant;
    Ok(wanted(rows, tenant, Some(path))? <= codec.encryption())
}

/// The encryption policies of a tree.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TreeEncryption {
    pub tenant: TenantId,
    /// The tenant's name.
    pub name: String,
    /// The policies, ordered by path.
    pub directories: Vec<Said>,
}

/// Returns the policy that applies to a path, and all policies of its tree.
///
/// # Errors
/// `unauthenticated`; `forbidden` for users who do not manage their tenant; `not_found` for other tenants.
pub fn at_path(rows: &dyn Rows, caller: Caller, path: &str) -> Applied<(Option<Said>, TreeEncryption)> {
    let who = enter(rows, caller)?;
    acts_for_tenant(&who)?;
    let row = of_tree(rows, who.tenant)?.unwrap_or_default();
    let name = read::<TenantRow>(rows, &keys::tenant(who.tenant))?.map(|row| row.name).unwrap_or_default();
    let said = nearest(&row.directories, path).cloned();
    Ok((said, TreeEncryption { tenant: who.tenant, name, directories: row.directories }))
}

/// The cluster's encryption policies and a summary of its secrets.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ClusterEncryption {
    /// The trees that have policies.
    pub trees: Vec<TreeEncryption>,
    /// Whether `trees` was truncated.
    pub more: bool,
    /// Number of secrets wrapped by each master key.
    pub masters: BTreeMap<String, u64>,
    /// Number of deleted tenants' secrets that importers still depend on.
    pub retired: u64,
}

/// Returns the encryption state of all tenants.
///
/// # Errors
/// `unauthenticated`; `forbidden` unless the caller is an administrator.
pub fn of_cluster(rows: &dyn Rows, token: &TokenHash) -> Applied<ClusterEncryption> {
    may_administer(&authenticate(rows, token)?)?;
    let mut found = ClusterEncryption::default();
    rows.walk(&keys::all(Family::DomainKey), Order::Forward, &mut |_, value| {
        let row = DomainKeyRow::decode(value)?;
        found.retired += u64::from(row.is_retired);
        *found.masters.entry(row.master).or_default() += 1;
        Ok(Walk::On)
    })?;
    rows.walk(&keys::all(Family::Encryption), Order::Forward, &mut |key, value| {
        let tenant = keys::tenant_in(key).ok_or_else(|| RowsError::cut_short(Family::Encryption))?;
        let EncryptionRow { directories, .. } = EncryptionRow::decode(value)?;
        if directories.is_empty() {
            return Ok(Walk::On);
        }
        found.more = found.trees.len() == TENANTS_REPORTED_MAX;
        if found.more {
            return Ok(Walk::Stop);
        }
        found.trees.push(TreeEncryption { tenant, name: String::new(), directories });
        Ok(Walk::On)
    })?;
    for tree in &mut found.trees {
        let row = read::<TenantRow>(rows, &keys::tenant(tree.tenant))?;
        tree.name = row.map(|row| row.name).unwrap_or_default();
    }
    Ok(found)
}

/// Returns a page of all secrets, and the cursor for the next page.
pub fn all_keys(rows: &dyn Rows, after: &[u8]) -> Result<(Vec<WrappedKey>, Option<Key>), RowsError> {
    let (mut found, mut more) = (Vec::new(), false);
    let all = keys::all(Family::DomainKey);
    rows.walk(&(behind(&all.start, after)..all.end), Order::Forward, &mut |key, value| {
        if found.len() == KEYS_AT_ONCE {
            more = true;
            return Ok(Walk::Stop);
        }
        let id = domain_key_in(key).ok_or_else(|| RowsError::cut_short(Family::DomainKey))?;
        found.push(DomainKeyRow::decode(value)?.wrapped(id));
        Ok(Walk::On)
    })?;
    let next = found.last().filter(|_| more).map(|key| domain_key(key.id));
    Ok((found, next))
}

/// Returns the first key of the page after the cursor `after`.
fn behind(start: &Key, after: &[u8]) -> Key {
    if after.is_empty() { start.clone() } else { start.clone().max([after, &[0]].concat()) }
}

/// A content that a tenant decrypts with a deleted tenant's secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Borrowed {
    /// The importing tenant.
    pub tenant: TenantId,
    pub hash: ContentHash,
    /// The copy that the tenant reads.
    pub copy: CopyId,
    /// The secret with which the copy was originally encrypted.
    pub sealed_with: DomainKeyId,
    /// The keys that currently decrypt the copy.
    pub lock: Lock,
    /// The importer's own secret, if it has one.
    pub own: Option<WrappedKey>,
}

/// Returns a page of the contents that depend on deleted tenants' secrets, and the cursor for the next page.
pub fn all_borrowed_from_the_gone(
    rows: &dyn Rows,
    after: &[u8],
) -> Result<(Vec<Borrowed>, Option<Key>), RowsError> {
    let all = keys::all(Family::Borrowed);
    let cut_short = || RowsError::cut_short(Family::Borrowed);
    let (mut at, mut left) = (behind(&all.start, after), Vec::new());
    // For a secret whose tenant still exists, read only the first row and skip the rest.
    for _ in 0..KEYS_AT_ONCE {
        let Some((key, _)) = first(rows, &(at.clone()..all.end.clone()), Order::Forward)? else {
            return Ok((open_all(rows, left)?, None));
        };
        let (id, ..) = borrowed_in(&key).ok_or_else(cut_short)?;
        let end = all_borrowed(id).end;
        if read::<DomainKeyRow>(rows, &domain_key(id))?.is_some_and(|row| row.is_retired) {
            rows.walk(&(key..end.clone()), Order::Forward, &mut |key, _| {
                let (_, tenant, hash) = borrowed_in(key).ok_or_else(cut_short)?;
                left.push((tenant, hash));
                at = key.to_vec();
                Ok(if left.len() < KEYS_AT_ONCE { Walk::On } else { Walk::Stop })
            })?;
            if left.len() >= KEYS_AT_ONCE {
                break;
            }
        }
        at = end;
    }
    Ok((open_all(rows, left)?, Some(at)))
}

fn open_all(rows: &dyn Rows, left: Vec<(TenantId, ContentHash)>) -> Result<Vec<Borrowed>, RowsError> {
    let mut found = Vec::with_capacity(left.len());
    for (tenant, hash) in left {
        // If the importer is deleted too, its references are being dropped anyway.
        if rows.get(&keys::tenant(tenant))?.is_some() {
            found.extend(borrowed(rows, tenant, hash)?);
        }
    }
    Ok(found)
}

fn borrowed(rows: &dyn Rows, tenant: TenantId, hash: ContentHash) -> Result<Option<Borrowed>, RowsError> {
    let Some(own) = read::<OwnRow>(rows, &keys::own(tenant, &hash))? else { return Ok(None) };
    let Some(row) = read::<CopyRow>(rows, &keys::copy(&hash, own.copy))? else { return Ok(None) };
    let Some((seal, lock)) = row.copy.codec.seal().zip(lock(rows, tenant, &hash, &row.copy)?) else {
        return Ok(None);
    };
    let key = secret_for(rows, tenant, Encryption::Tenant)?;
    Ok(Some(Borrowed { tenant, hash, copy: own.copy, sealed_with: seal.key, lock: *lock, own: key }))
}
