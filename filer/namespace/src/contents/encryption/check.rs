//! Checks, for `hay fsck --cluster`, that the metadata still lets every holder of an encrypted content
//! decrypt it.

use hay_common::encryption::Encryption;
use hay_common::ids::{ContentHash, DomainKeyId, TenantId};
use hay_common::model::Copy;

use crate::limits::CONTENT_TENANTS_MAX;
use crate::rows::{Order, Rows, RowsError, collect_keys, read};
use crate::schema::encryption::{
    DomainKeyRow, ImportedKeyRow, domain_key, encrypted_needle, imported_key, secret_dependency,
};
use crate::schema::keys::{self, Family};

/// Describes the encryption metadata that a copy is missing: a secret that it needs, or a row that records
/// that dependency. Returns `None` if nothing is missing.
pub fn missing_metadata(
    rows: &dyn Rows,
    hash: &ContentHash,
    copy: &Copy,
) -> Result<Option<String>, RowsError> {
    let Some(encryption_params) = copy.codec.encryption_params() else { return Ok(None) };
    if rows.get(&encrypted_needle(encryption_params.needle, copy.id))?.is_none() {
        let text = "the encrypted needle has no index row, so `hay fsck --cluster --repair` would delete \
             it as an orphan";
        return Ok(Some(text.to_owned()));
    }
    let row: Option<DomainKeyRow> = read(rows, &domain_key(encryption_params.key))?;
    if copy.codec.encryption() == Encryption::Content {
        return Ok(row.is_none().then(|| lost_secret(encryption_params.key)));
    }
    let owner = row.and_then(|row| row.owner);
    for key in collect_keys(rows, &keys::holders(copy.id), Order::Forward, CONTENT_TENANTS_MAX)? {
        let tenant = keys::holder_tenant(&key).ok_or_else(|| RowsError::truncated_key(Family::Holder))?;
        // A deleted tenant's references are still being dropped, and its secret was removed first.
        let exists = rows.get(&keys::tenant(tenant))?.is_some();
        if exists
            && owner != Some(tenant)
            && let Some(problem) = missing_importer_metadata(rows, tenant, hash, encryption_params.key)?
        {
            return Ok(Some(format!("tenant {tenant}: {problem}")));
        }
    }
    Ok(None)
}

fn lost_secret(secret: DomainKeyId) -> String {
    format!(
        "its secret {secret} is missing, so it cannot be decrypted; only a metadata backup \
         may still have the secret"
    )
}

/// Like `missing_metadata`, for a tenant that reads a copy encrypted with another tenant's secret.
fn missing_importer_metadata(
    rows: &dyn Rows,
    tenant: TenantId,
    hash: &ContentHash,
    original_secret: DomainKeyId,
) -> Result<Option<String>, RowsError> {
    let Some(ImportedKeyRow { secret: secret_id, .. }) = read(rows, &imported_key(tenant, hash))? else {
        return Ok(Some(lost_secret(original_secret)));
    };
    let Some(row) = read::<DomainKeyRow>(rows, &domain_key(secret_id))? else {
        return Ok(Some(lost_secret(secret_id)));
    };
    let is_recorded =
        row.owner == Some(tenant) || rows.get(&secret_dependency(secret_id, tenant, hash))?.is_some();
    Ok((!is_recorded).then(|| {
        format!(
            "its secret {secret_id} belongs to another tenant and would be destroyed with that tenant; \
             upload the file again"
        )
    }))
}
