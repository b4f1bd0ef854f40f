//! Stores a tenant's rate limits, and answers the queries that gateways need to enforce them.
//!
//! The limits are in the tenant's own row, which readers cache. The state of a tenant therefore costs one
//! lookup, and its limits are removed with it.

use std::ops::RangeInclusive;

use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;
use hay_metadata::s3::is_bucket_name;
use hay_metadata::tenants::{CallerTenant, RateLimits, TENANT_STATES_MAX, TenantState};

use crate::access::accounts::existing_tenant;
use crate::access::authentication::authenticate_signer;
use crate::access::buckets::claimant;
use crate::command::{Context, TokenHash};
use crate::limits::{RATE_LIMIT_BYTES_PER_S, RATE_LIMIT_REQUESTS_PER_S};
use crate::rows::{OpResult, Refusal, Rows, RowsError, read, refuse};
use crate::schema::keys;
use crate::schema::values::{Answer, DeletedTenantRow, TenantRow};

/// First state-machine version with rate limits.
pub const SINCE: u8 = 15;

pub(super) fn set(context: &mut Context<'_, '_>, tenant: TenantId, limits: RateLimits) -> OpResult<Answer> {
    check("request rate", limits.requests_per_s, RATE_LIMIT_REQUESTS_PER_S, "requests")?;
    check("read rate", limits.read_bytes_per_s, RATE_LIMIT_BYTES_PER_S, "bytes")?;
    check("write rate", limits.write_bytes_per_s, RATE_LIMIT_BYTES_PER_S, "bytes")?;
    let row = existing_tenant(context.batch, tenant)?;
    context.batch.put(keys::tenant(tenant), &TenantRow { limits, ..row });
    Ok(Answer::Done)
}

fn check(noun: &str, limit: Option<u64>, allowed: RangeInclusive<u64>, unit: &str) -> OpResult<()> {
    let Some(limit) = limit.filter(|limit| !allowed.contains(limit)) else { return Ok(()) };
    let (min, max) = allowed.into_inner();
    let advice = if limit == 0 { "; to stop all of its requests, suspend the tenant" } else { "" };
    refuse(
        ErrorCode::InvalidArgument,
        format!(
            "a {noun} of {limit} {unit} a second is invalid: use {min} to {max}, or remove the limit{advice}"
        ),
    )
}

/// The detail of the audit record. Its action is that of a quota, and old logs must replay to the same record.
pub(super) fn describe(limits: &RateLimits) -> String {
    let all = [
        ("requests_per_s", limits.requests_per_s),
        ("read_bytes_per_s", limits.read_bytes_per_s),
        ("write_bytes_per_s", limits.write_bytes_per_s),
    ];
    let set: Vec<_> =
        all.into_iter().filter_map(|(name, limit)| Some(format!("{name} {}", limit?))).collect();
    format!("rate limits: {}", if set.is_empty() { "none".to_owned() } else { set.join(", ") })
}

/// Returns the states of `tenants`, in order. A tenant that no longer exists counts as suspended.
///
/// # Errors
/// `invalid_argument` for more than [`TENANT_STATES_MAX`] ids.
pub fn tenant_states(rows: &dyn Rows, tenants: &[TenantId]) -> OpResult<Vec<TenantState>> {
    if tenants.len() > TENANT_STATES_MAX {
        let text = format!("the query names {} tenants; ask for at most {TENANT_STATES_MAX}", tenants.len());
        return refuse(ErrorCode::InvalidArgument, text);
    }
    rows.prefetch(tenants.iter().copied().map(keys::tenant).collect())?;
    Ok(tenants.iter().map(|tenant| state_of(rows, *tenant)).collect::<Result<_, _>>()?)
}

/// Returns the tenant of a token, or `None` if the token is refused.
///
/// # Errors
/// Only if rows cannot be read.
pub fn caller_tenant(rows: &dyn Rows, token: &TokenHash) -> OpResult<Option<CallerTenant>> {
    let row = match authenticate_signer(rows, token) {
        Err(Refusal::Failure(_)) => return Ok(None),
        row => row?,
    };
    let state = state_of(rows, row.tenant)?;
    Ok(Some(CallerTenant {
        id: row.tenant,
        is_administrator: row.administrator,
        is_provisioner: row.provisioner,
        state,
    }))
}

pub(super) fn state_of(rows: &dyn Rows, tenant: TenantId) -> Result<TenantState, RowsError> {
    if let Some(row) = read::<TenantRow>(rows, &keys::tenant(tenant))? {
        return Ok(TenantState {
            is_suspended: row.suspended_ms.is_some(),
            limits: row.limits,
            weight: row.weight,
        });
    }
    let deleted: Option<DeletedTenantRow> = read(rows, &keys::deleted_tenant(tenant))?;
    let is_suspended = deleted.is_none_or(|row| !row.is_shared_namespace());
    Ok(TenantState { is_suspended, limits: RateLimits::default(), weight: None })
}

/// Returns the tenant whose bucket an unsigned request for `name` reaches, even if that tenant is suspended.
///
/// # Errors
/// Only if rows cannot be read.
pub fn bucket_owner(rows: &dyn Rows, name: &str) -> OpResult<Option<TenantId>> {
    Ok(if is_bucket_name(name) { claimant(rows, name)? } else { None })
}
