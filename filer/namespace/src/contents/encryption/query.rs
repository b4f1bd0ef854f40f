//! Queries for encryption policies, and for the pending key maintenance that gateways perform.
//!
//! A *retired* secret belongs to a deleted tenant and is kept only for tenants that imported its contents.

use hay_common::encryption::{Encryption, RequiredEncryption, WrappedKey};
use hay_common::ids::{ContentHash, TenantId};
use hay_common::model::Codec;

use super::{key_material_for, mode_for_new_copy, required_mode, secret_for, tree_row, upload_encryption};
use crate::access::authentication::{authenticate, require_administrator, require_tenant_access};
use crate::access::permissions::{authorize_full, identify};
use crate::command::{Caller, TokenHash};
use crate::contents::losses;
use crate::limits::{KEY_MAINTENANCE_BATCH_MAX, TENANTS_REPORTED_MAX};
use crate::rows::{OpResult, Order, Rows, RowsError, TreeView, Walk, first, read};
use crate::schema::encryption::{
    DomainKeyRow, EncryptionPolicy, EncryptionRow, domain_key, domain_key_in, parse_secret_dependency,
    secret_dependencies,
};
use crate::schema::keys::{self, Family, Key};
use crate::schema::policy::nearest;
use crate::schema::values::{ContentRefRow, CopyRow, Row, TenantRow};

pub use hay_metadata::policies::{ClusterEncryption, SecretDependency, TreeEncryption};

/// Returns the tenant's row for a content, whether a write may rely on its copy, and the copy's encryption mode.
fn content_status(
    rows: &dyn Rows,
    tenant: TenantId,
    hash: &ContentHash,
) -> Result<Option<(ContentRefRow, bool, Encryption)>, RowsError> {
    let Some(reference_row) = read::<ContentRefRow>(rows, &keys::content_ref(tenant, hash))? else {
        return Ok(None);
    };
    let Some(CopyRow { copy, .. }) = read(rows, &keys::copy(hash, reference_row.copy))? else {
        return Ok(None);
    };
    Ok(Some((reference_row, losses::is_trusted(rows, &copy)?, copy.codec.encryption())))
}

/// Prepares a write to `path`. Returns whether the tenant already has the content `known` with sufficient
/// encryption, and the secret with which to encrypt it otherwise.
pub fn prepare_write(
    rows: &dyn Rows,
    tenant: TenantId,
    path: Option<&str>,
    known: Option<(&ContentHash, u32)>,
) -> Result<(bool, Option<RequiredEncryption>), RowsError> {
    let (exists, upload_mode) = mode_for_upload(rows, tenant, required_mode(rows, tenant, path)?, known)?;
    Ok((exists, upload_encryption(rows, tenant, upload_mode, known.map(|(hash, _)| hash))?))
}

/// Like [`prepare_write`], for a write that needs the mode `required`. Returns a mode instead of a secret.
pub(crate) fn mode_for_upload(
    rows: &dyn Rows,
    tenant: TenantId,
    required: Encryption,
    known: Option<(&ContentHash, u32)>,
) -> Result<(bool, Encryption), RowsError> {
    let existing = match known {
        Some((hash, size)) => {
            content_status(rows, tenant, hash)?.filter(|(reference_row, ..)| reference_row.size == size)
        }
        None => None,
    };
    Ok(match existing {
        Some((_, is_live, current_mode)) => {
            (is_live && current_mode >= required, mode_for_new_copy(rows, tenant, required, current_mode)?)
        }
        None => (false, required),
    })
}

/// Takes contents with a flag for whether each is already stored, and clears it for those whose encryption
/// is too weak for `path`. Also returns the secret with which to encrypt the contents that must be uploaded.
pub fn filter_by_encryption(
    rows: &dyn Rows,
    caller: Caller,
    path: Option<&str>,
    contents: Vec<(ContentHash, bool)>,
) -> OpResult<(Vec<bool>, Option<RequiredEncryption>)> {
    let tenant = identify(rows, caller)?.auth.tenant;
    filter_by_mode(rows, tenant, required_mode(&TreeView::new(rows, tenant)?, tenant, path)?, contents)
}

/// Like [`filter_by_encryption`], for a write that needs the mode `required`.
pub(crate) fn filter_by_mode(
    rows: &dyn Rows,
    tenant: TenantId,
    required: Encryption,
    mut contents: Vec<(ContentHash, bool)>,
) -> OpResult<(Vec<bool>, Option<RequiredEncryption>)> {
    let (mut upload_mode, mut replaced) = (required, None);
    for (hash, exists) in &mut contents {
        match content_status(rows, tenant, hash)? {
            Some((.., current_mode)) => {
                *exists &= current_mode >= required;
                let mode = mode_for_new_copy(rows, tenant, required, current_mode)?;
                if mode > upload_mode {
                    (upload_mode, replaced) = (mode, Some(*hash));
                }
            }
            // The copy is another tenant's and follows that tenant's policy.
            None => *exists &= required == Encryption::None,
        }
    }
    Ok((
        contents.into_iter().map(|(_, exists)| exists).collect(),
        upload_encryption(rows, tenant, upload_mode, replaced.as_ref())?,
    ))
}

/// Whether data encoded with `codec` satisfies the encryption policy at `path`.
///
/// # Errors
/// `unauthenticated`.
pub fn satisfies_policy(rows: &dyn Rows, caller: Caller, path: &str, codec: Codec) -> OpResult<bool> {
    let tenant = identify(rows, caller)?.auth.tenant;
    Ok(required_mode(&TreeView::new(rows, tenant)?, tenant, Some(path))? <= codec.encryption())
}

/// Returns the policy that applies to a path, and all policies of its tree.
///
/// # Errors
/// `unauthenticated`; `forbidden` for users who do not manage their tenant; `not_found` for other tenants.
pub fn at_path(
    rows: &dyn Rows,
    caller: Caller,
    path: &str,
) -> OpResult<(Option<EncryptionPolicy>, TreeEncryption)> {
    let auth = authorize_full(rows, caller)?;
    require_tenant_access(&auth)?;
    let row = tree_row(rows, auth.tenant)?.unwrap_or_default();
    let name = read::<TenantRow>(rows, &keys::tenant(auth.tenant))?.map(|row| row.name).unwrap_or_default();
    let policy = nearest(&row.directories, path).cloned();
    Ok((policy, TreeEncryption { tenant: auth.tenant, name, directories: row.directories }))
}

/// Returns the encryption state of all tenants.
///
/// # Errors
/// `unauthenticated`; `forbidden` unless the caller is an administrator.
pub fn cluster_encryption(rows: &dyn Rows, token: &TokenHash) -> OpResult<ClusterEncryption> {
    require_administrator(&authenticate(rows, token)?)?;
    let mut report = ClusterEncryption::default();
    rows.walk(&keys::all(Family::DomainKey), Order::Forward, &mut |_, value| {
        let row = DomainKeyRow::decode(value)?;
        report.retired_secrets += u64::from(row.is_retired);
        *report.secrets_by_master_key.entry(row.master).or_default() += 1;
        Ok(Walk::Continue)
    })?;
    rows.walk(&keys::all(Family::Encryption), Order::Forward, &mut |key, value| {
        let tenant = keys::tenant_in(key).ok_or_else(|| RowsError::truncated_key(Family::Encryption))?;
        let EncryptionRow { directories, .. } = EncryptionRow::decode(value)?;
        if directories.is_empty() {
            return Ok(Walk::Continue);
        }
        report.more = report.trees.len() == TENANTS_REPORTED_MAX;
        if report.more {
            return Ok(Walk::Stop);
        }
        report.trees.push(TreeEncryption { tenant, name: String::new(), directories });
        Ok(Walk::Continue)
    })?;
    for tree in &mut report.trees {
        let row = read::<TenantRow>(rows, &keys::tenant(tree.tenant))?;
        tree.name = row.map(|row| row.name).unwrap_or_default();
    }
    Ok(report)
}

/// Returns a page of all secrets, and the cursor for the next page.
pub fn all_keys(rows: &dyn Rows, after: &[u8]) -> Result<(Vec<WrappedKey>, Option<Key>), RowsError> {
    let (mut found, mut more) = (Vec::new(), false);
    let all = keys::all(Family::DomainKey);
    rows.walk(&(start_after(&all.start, after)..all.end), Order::Forward, &mut |key, value| {
        if found.len() == KEY_MAINTENANCE_BATCH_MAX {
            more = true;
            return Ok(Walk::Stop);
        }
        let id = domain_key_in(key).ok_or_else(|| RowsError::truncated_key(Family::DomainKey))?;
        found.push(DomainKeyRow::decode(value)?.wrapped(id));
        Ok(Walk::Continue)
    })?;
    let next = found.last().filter(|_| more).map(|key| domain_key(key.id));
    Ok((found, next))
}

/// Returns the first key of the page after the cursor `after`.
fn start_after(start: &Key, after: &[u8]) -> Key {
    if after.is_empty() { start.clone() } else { start.clone().max([after, &[0]].concat()) }
}

/// Returns a page of the contents that depend on deleted tenants' secrets, and the cursor for the next page.
pub fn retired_secret_dependencies(
    rows: &dyn Rows,
    after: &[u8],
) -> Result<(Vec<SecretDependency>, Option<Key>), RowsError> {
    let all = keys::all(Family::SecretDependency);
    let truncated_key = || RowsError::truncated_key(Family::SecretDependency);
    let (mut cursor, mut pending) = (start_after(&all.start, after), Vec::new());
    // For a secret whose tenant still exists, read only the first row and skip the rest.
    for _ in 0..KEY_MAINTENANCE_BATCH_MAX {
        let Some((key, _)) = first(rows, &(cursor.clone()..all.end.clone()), Order::Forward)? else {
            return Ok((load_dependencies(rows, pending)?, None));
        };
        let (id, ..) = parse_secret_dependency(&key).ok_or_else(truncated_key)?;
        let end = secret_dependencies(id).end;
        if read::<DomainKeyRow>(rows, &domain_key(id))?.is_some_and(|row| row.is_retired) {
            rows.walk(&(key..end.clone()), Order::Forward, &mut |key, _| {
                let (_, tenant, hash) = parse_secret_dependency(key).ok_or_else(truncated_key)?;
                pending.push((tenant, hash));
                cursor = key.to_vec();
                Ok(if pending.len() < KEY_MAINTENANCE_BATCH_MAX { Walk::Continue } else { Walk::Stop })
            })?;
            if pending.len() >= KEY_MAINTENANCE_BATCH_MAX {
                break;
            }
        }
        cursor = end;
    }
    Ok((load_dependencies(rows, pending)?, Some(cursor)))
}

fn load_dependencies(
    rows: &dyn Rows,
    pending: Vec<(TenantId, ContentHash)>,
) -> Result<Vec<SecretDependency>, RowsError> {
    let mut found = Vec::with_capacity(pending.len());
    for (tenant, hash) in pending {
        // If the importer is deleted too, its references are being dropped anyway.
        if rows.get(&keys::tenant(tenant))?.is_some() {
            found.extend(load_dependency(rows, tenant, hash)?);
        }
    }
    Ok(found)
}

fn load_dependency(
    rows: &dyn Rows,
    tenant: TenantId,
    hash: ContentHash,
) -> Result<Option<SecretDependency>, RowsError> {
    let Some(reference_row) = read::<ContentRefRow>(rows, &keys::content_ref(tenant, &hash))? else {
        return Ok(None);
    };
    let Some(row) = read::<CopyRow>(rows, &keys::copy(&hash, reference_row.copy))? else { return Ok(None) };
    let Some((encryption_params, material)) =
        row.copy.codec.encryption_params().zip(key_material_for(rows, tenant, &hash, &row.copy)?)
    else {
        return Ok(None);
    };
    let key = secret_for(rows, tenant, Encryption::Tenant)?;
    Ok(Some(SecretDependency {
        tenant,
        hash,
        copy: reference_row.copy,
        original_secret: encryption_params.key,
        key_material: *material,
        own_secret: key,
    }))
}
