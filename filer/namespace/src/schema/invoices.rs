//! Keys and values for what an invoice needs besides the meters of [`super::charging`]: traffic, tiers, past charging
//! modes, and the names of deleted tenants.
//!
//! Rows d4 and d5 expire with the rows 74 of their day, and a row d7 with the tenant's last row 74. From version 31
//! on, a mode or a round that comes into force writes d6, and the removal of a deleted tenant writes d7.

use std::collections::BTreeMap;

use hay_common::charging::Charging;
use hay_common::ids::TenantId;
use hay_metadata::usage::{TierEstimate, Traffic};
use serde::{Deserialize, Serialize};

use super::keys::{Family, Key, key};
use super::values::Row;

/// The key of a tenant's row for the day that began at `day_ms`, in [`Family::UsageDay`] or [`Family::DayCounts`].
pub fn tenant_day(family: Family, day_ms: u64, tenant: TenantId) -> Key {
    key(family, &[&day_ms.to_be_bytes(), tenant.as_bytes()])
}

/// The day and the tenant in a key of [`tenant_day`].
pub fn day_and_tenant(key: &[u8]) -> Option<(u64, TenantId)> {
    let (day_ms, tenant) = key.get(1..)?.split_first_chunk()?;
    Some((u64::from_be_bytes(*day_ms), TenantId::from_slice(tenant)?))
}

/// The key of a [`DayCountsRow`].
pub fn day_counts(day_ms: u64, tenant: TenantId) -> Key {
    tenant_day(Family::DayCounts, day_ms, tenant)
}

/// The key of a [`TrafficSequenceRow`].
pub fn traffic_sequence(day_ms: u64, gateway: u64) -> Key {
    key(Family::TrafficSequence, &[&day_ms.to_be_bytes(), &gateway.to_be_bytes()])
}

/// The key of the [`ChargingHistoryRow`].
pub fn charging_history() -> Key {
    key(Family::ChargingHistory, &[])
}

/// The key of a [`RemovedTenantRow`].
pub fn removed_tenant(tenant: TenantId) -> Key {
    key(Family::RemovedTenant, &[tenant.as_bytes()])
}

/// What gateways and a background job record about a tenant's day. It is not part of the usage row, so that they do not
/// conflict with the tenant's writes in a database.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct DayCountsRow {
    pub traffic: Traffic,
    pub tiers: Option<TierEstimate>,
}

/// The last of a gateway's reports that has been counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrafficSequenceRow {
    pub sequence: u64,
}

/// The charging modes, by the log time at which they came into force. Earlier ones are unknown.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChargingHistoryRow {
    pub modes: BTreeMap<u64, Charging>,
}

/// A deleted tenant or shared namespace whose data is all gone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemovedTenantRow {
    /// The former name. Another tenant may have it now.
    pub name: String,
    /// The start of the day of its last usage record, with which this row expires.
    pub last_day_ms: u64,
}

impl Row for DayCountsRow {
    const NAME: &'static str = "day-counts";
}

impl Row for TrafficSequenceRow {
    const NAME: &'static str = "traffic-sequence";
}

impl Row for ChargingHistoryRow {
    const NAME: &'static str = "charging-history";
}

impl Row for RemovedTenantRow {
    const NAME: &'static str = "removed-tenant";
}
