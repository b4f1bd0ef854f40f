//! How contents are kept, for those who may know it; and for gateways what is to be done about keys.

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

/// What the copy that a tenant has of a content is good for: whether it may be relied on, and how it is kept.
fn standing(
    rows: &dyn Rows,
    tenant: TenantId,
    hash: &ContentHash,
) -> Result<Option<(OwnRow, bool, Encryption)>, RowsError> {
    let Some(own) = read::<OwnRow>(rows, &keys::own(tenant, hash))? else { return Ok(None) };
    let copy = read::<CopyRow>(rows, &keys::copy(hash, own.copy))?.map(|row| row.copy);
    Ok(copy.map(|copy| (own, copy.state == CopyState::Live, copy.codec.encryption())))
}

/// What is known of a content before it comes to a path: whether the tenant has it, kept as secret as it is to be there; and else what it is to be sealed with.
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

/// Which of the contents that were found are not kept as secret as they are to be at a path, and what those that have to come are to be sealed with.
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
            // Another tenant's, which is kept as that one wants it.
            None => *is_there &= wanted == Encryption::None,
        }
    }
    Ok((found.into_iter().map(|(_, is_there)| is_there).collect(), seal_with(rows, tenant, least)?))
}

/// The secrets of what the caller's tenant would count on if it stored these contents without their bytes. What is in the clear takes none.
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

/// Whether data that are coded so may come to a path.
///
/// # Errors
/// `unauthenticated`.
pub fn may_come(rows: &dyn Rows, caller: Caller, path: &str, codec: Codec) -> Applied<bool> {
    let tenant = visit(rows, caller)?.who.tenant;
    Ok(wanted(rows, tenant, Some(path))? <= codec.encryption())
}

/// How contents are kept in a tree.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TreeEncryption {
    /// Whose it is.
    pub tenant: TenantId,
    /// The name of that.
    pub name: String,
    /// What is said, in the order of the paths.
    pub directories: Vec<Said>,
}

/// What holds at a path, and all that is said in its tree.
///
/// # Errors
/// `unauthenticated`; `forbidden` to users who do not manage their tenant; `not_found` to guests.
pub fn at_path(rows: &dyn Rows, caller: Caller, path: &str) -> Applied<(Option<Said>, TreeEncryption)> {
    let who = enter(rows, caller)?;
    acts_for_tenant(&who)?;
    let row = of_tree(rows, who.tenant)?.unwrap_or_default();
    let name = read::<TenantRow>(rows, &keys::tenant(who.tenant))?.map(|row| row.name).unwrap_or_default();
    let said = nearest(&row.directories, path).cloned();
    Ok((said, TreeEncryption { tenant: who.tenant, name, directories: row.directories }))
}

/// How contents are kept in the cluster, and what secrets there are.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ClusterEncryption {
    /// Trees of which something is said …
    pub trees: Vec<TreeEncryption>,
    /// … and whether there are more.
    pub more: bool,
    /// How many secrets open with which master key.
    pub masters: BTreeMap<String, u64>,
    /// Secrets of tenants that are gone, with which others still read something.
    pub retired: u64,
}

/// The same for administrators, of all tenants.
///
/// # Errors
/// `unauthenticated`; `forbidden` to all others.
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

/// A page of all secrets, and where the next one begins.
///
/// # Errors
/// When rows can't be read.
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

/// Where a page begins.
fn behind(start: &Key, after: &[u8]) -> Key {
    if after.is_empty() { start.clone() } else { start.clone().max([after, &[0]].concat()) }
}

/// A content that a tenant reads with the secret of one that is gone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Borrowed {
    /// Who reads it.
    pub tenant: TenantId,
    /// The content.
    pub hash: ContentHash,
    /// By which copy.
    pub copy: CopyId,
    /// The secret that this was sealed with, once.
    pub sealed_with: DomainKeyId,
    /// What opens it now.
    pub lock: Lock,
    /// The tenant's own secret, where it has one.
    pub own: Option<WrappedKey>,
}

/// A page of those, and where the next one begins.
///
/// # Errors
/// When rows can't be read.
pub fn all_borrowed_from_the_gone(
    rows: &dyn Rows,
    after: &[u8],
) -> Result<(Vec<Borrowed>, Option<Key>), RowsError> {
    let all = keys::all(Family::Borrowed);
    let cut_short = || RowsError::cut_short(Family::Borrowed);
    let (mut at, mut left) = (behind(&all.start, after), Vec::new());
    // Of those who are still there only the first is looked at.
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
        // What a tenant has that is gone, too, is being dropped.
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
