//! Checks, for `hay fsck --cluster`, that the metadata still lets every holder of an encrypted content
//! decrypt it.

use hay_common::encryption::Encryption;
use hay_common::ids::{ContentHash, DomainKeyId, TenantId};
use hay_common::model::Copy;

use crate::limits::CONTENT_TENANTS_MAX;
use crate::rows::{Order, Rows, RowsError, keys_of, read};
use crate::schema::encryption::{DomainKeyRow, OpenerRow, borrowed, domain_key, opener, sealed_needle};
use crate::schema::keys::{self, Family};

/// Describes the encryption metadata that a copy is missing: a secret that it needs, or a row that records
/// that dependency. Returns `None` if nothing is missing.
pub fn missing(rows: &dyn Rows, hash: &ContentHash, copy: &Copy) -> Result<Option<String>, RowsError> {
    let Some(seal) = copy.codec.seal() else { return Ok(None) };
    if rows.get(&sealed_needle(seal.needle, copy.id))?.is_none() {
        let text = "nothing says any more which content the encrypted needle holds, and `hay fsck --cluster --repair` would delete it";
        return Ok(Some(text.to_owned()));
    }
    let row: Option<DomainKeyRow> = read(rows, &domain_key(seal.key))?;
    if copy.codec.encryption() == Encryption::Content {
        return Ok(row.is_none().then(|| gone(seal.key)));
    }
    let of = row.and_then(|row| row.of);
    for key in keys_of(rows, &keys::holders(copy.id), Order::Forward, CONTENT_TENANTS_MAX)? {
        let tenant = keys::holding_tenant(&key).ok_or_else(|| RowsError::cut_short(Family::Holder))?;
        // A deleted tenant's references are still being dropped, and its secret was removed first.
        let is_there = rows.get(&keys::tenant(tenant))?.is_some();
        if is_there
            && of != Some(tenant)
            && let Some(problem) = missing_for(rows, tenant, hash, seal.key)?
        {
            return Ok(Some(format!("tenant {tenant}: {problem}")));
        }
    }
    Ok(None)
}

fn gone(secret: DomainKeyId) -> String {
    format!(
        "its secret {secret} is gone, and nobody can open it: only a backup of the metadata may have that"
    )
}

/// Like `missing`, for a tenant that reads a copy encrypted with another tenant's secret.
fn missing_for(
    rows: &dyn Rows,
    tenant: TenantId,
    hash: &ContentHash,
    sealed_with: DomainKeyId,
) -> Result<Option<String>, RowsError> {
    let Some(OpenerRow { by, .. }) = read(rows, &opener(tenant, hash))? else {
        return Ok(Some(gone(sealed_with)));
    };
    let Some(row) = read::<DomainKeyRow>(rows, &domain_key(by))? else { return Ok(Some(gone(by))) };
    let is_noted = row.of == Some(tenant) || rows.get(&borrowed(by, tenant, hash))?.is_some();
    Ok((!is_noted).then(|| {
        format!("its secret {by} is another's, and would go with that one: store the file once more")
    }))
}
