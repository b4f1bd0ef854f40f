//! Stores a tenant's weight in tiering decisions. It reaches the gateways with the [rate limits](super::rate_limits).

use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;
use hay_common::limits::TENANT_WEIGHT_MAX;
use hay_metadata::tenants::StoredWeight;

use crate::access::accounts::existing_tenant;
use crate::access::authentication::{authenticate, require_administrator};
use crate::command::{Context, TokenHash};
use crate::limits::WEIGHTS_REPORTED_MAX;
use crate::rows::{OpResult, Order, Rows, RowsError, Walk, refuse};
use crate::schema::keys::{self, Family};
use crate::schema::values::{Answer, Row, TenantRow};

pub(super) fn set(context: &mut Context<'_, '_>, tenant: TenantId, weight: Option<u32>) -> OpResult<Answer> {
    if let Some(weight) = weight.filter(|weight| *weight > TENANT_WEIGHT_MAX) {
        let text =
            format!("a weight of {weight} is invalid: use 0 to {TENANT_WEIGHT_MAX}, or remove the weight");
        return refuse(ErrorCode::InvalidArgument, text);
    }
    let row = existing_tenant(context.batch, tenant)?;
    context.batch.put(keys::tenant(tenant), &TenantRow { weight, ..row });
    Ok(Answer::Done)
}

/// The detail of the audit record.
pub(super) fn describe(weight: Option<u32>) -> String {
    weight.map_or_else(|| "weight: none".to_owned(), |weight| format!("weight: {weight}"))
}

/// Returns the stored weights, up to a limit.
///
/// # Errors
/// `unauthenticated`; `forbidden` unless the caller is an administrator.
pub fn list(rows: &dyn Rows, token: &TokenHash) -> OpResult<Vec<StoredWeight>> {
    require_administrator(&authenticate(rows, token)?)?;
    let mut weights = Vec::new();
    rows.walk(&keys::all(Family::Tenant), Order::Forward, &mut |key, value| {
        let TenantRow { name, weight, .. } = TenantRow::decode(value)?;
        let tenant = keys::tenant_in(key).ok_or_else(|| RowsError::truncated_key(Family::Tenant))?;
        weights.extend(weight.map(|weight| StoredWeight { tenant, name, weight }));
        Ok(if weights.len() < WEIGHTS_REPORTED_MAX { Walk::Continue } else { Walk::Stop })
    })?;
    Ok(weights)
}
