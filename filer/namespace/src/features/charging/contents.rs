//! Reports which tenants reference a content, through which copies, and what each pays.

use hay_common::charging::Charging;
use hay_common::error::ErrorCode;
use hay_common::ids::{ContentHash, TenantId};
use hay_common::model::Copy;

use super::apportion::{Holder, apportion_charge};
use super::report::name_of;
use crate::access::authentication::{authenticate, require_administrator};
use crate::command::TokenHash;
use crate::limits::CONTENT_TENANTS_MAX;
use crate::rows::meter::charging_state;
use crate::rows::{OpResult, Order, Rows, RowsError, Walk, collect_keys, read, refuse};
use crate::schema::charging::ContentRefRow;
use crate::schema::keys::{self, Family};
use crate::schema::values::{CopyRow, Row};

pub use hay_metadata::usage::{ContentReport, ReferencingTenant};

/// Reports the tenants and copies of a content.
///
/// # Errors
/// `forbidden` unless the caller is an administrator; `not_found` if no tenant has the content; `too_large`
/// if too many do.
pub fn content(rows: &dyn Rows, token: &TokenHash, hash: &ContentHash) -> OpResult<ContentReport> {
    require_administrator(&authenticate(rows, token)?)?;
    let mut copies = Vec::new();
    rows.walk(&keys::copies(hash), Order::Forward, &mut |_, value| {
        copies.push(CopyRow::decode(value)?.copy);
        Ok(Walk::Continue)
    })?;
    let tenant_refs = referencing_tenants(rows, hash, &copies)?;
    let Some((_, ContentRefRow { size, .. })) = tenant_refs.first().copied() else {
        let text = format!(
            "content {hash} not found in any tenant; for a large file, look up the hash of one of \
                 its chunks"
        );
        return refuse(ErrorCode::NotFound, text);
    };
    let charging = charging_state(rows)?.mode;
    let mut holders: Vec<_> = tenant_refs
        .iter()
        .map(|(tenant, reference)| Holder { since_ms: reference.since_ms, tenant: *tenant })
        .collect();
    let charges = apportion_charge(charging, size.into(), &mut holders);
    let mut tenants = Vec::with_capacity(tenant_refs.len());
    for (tenant, bytes) in charges {
        let Some((_, reference)) = tenant_refs.iter().find(|(owner, _)| *owner == tenant) else { continue };
        let multiplier = if charging == Charging::Full { reference.references } else { 1 };
        let (name, charged_bytes) = (name_of(rows, tenant)?, bytes.saturating_mul(multiplier));
        tenants.push(ReferencingTenant {
            tenant,
            name,
            references: reference.references,
            copy: reference.copy,
            charged_bytes,
        });
    }
    Ok(ContentReport { size, charging, tenants, copies })
}

/// Returns each tenant that references one of `copies`, once.
fn referencing_tenants(
    rows: &dyn Rows,
    hash: &ContentHash,
    copies: &[Copy],
) -> OpResult<Vec<(TenantId, ContentRefRow)>> {
    let mut tenants = Vec::new();
    for copy in copies {
        let remaining = (CONTENT_TENANTS_MAX + 1).saturating_sub(tenants.len());
        for key in collect_keys(rows, &keys::holders(copy.id), Order::Forward, remaining)? {
            tenants.push(keys::holder_tenant(&key).ok_or_else(|| RowsError::truncated_key(Family::Holder))?);
        }
    }
    if tenants.len() > CONTENT_TENANTS_MAX {
        let text = format!(
            "more than {CONTENT_TENANTS_MAX} tenants reference this content, which is too many to list"
        );
        return refuse(ErrorCode::TooLarge, text);
    }
    rows.prefetch(tenants.iter().map(|tenant| keys::content_ref(*tenant, hash)).collect())?;
    let mut tenant_refs = Vec::with_capacity(tenants.len());
    for tenant in tenants {
        tenant_refs.extend(
            read::<ContentRefRow>(rows, &keys::content_ref(tenant, hash))?
                .map(|reference| (tenant, reference)),
        );
    }
    Ok(tenant_refs)
}
