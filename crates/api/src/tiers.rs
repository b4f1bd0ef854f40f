//! The status of the storage tiers.

use std::collections::BTreeMap;

use hay_common::tiers::TierStatus;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The status of all tiers, and the responding gateway's weights. Counters run from each volume server's
/// start.
#[derive(Debug, Clone, PartialEq, Serialize, JsonSchema)]
#[serde(rename = "TierStatus")]
pub struct TierReport {
    #[serde(flatten)]
    pub status: TierStatus,
    /// How many times a tenant's read counts towards promotion, by the tenant's name or ID: the stored weights (at
    /// most 10,000), and the gateway's configured ones for other tenants.
    pub tenant_weights: BTreeMap<String, u32>,
    /// The weight of all other tenants.
    pub default_weight: u32,
}

/// How many times each read by a tenant counts in tiering decisions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TenantWeight {
    /// The weight that is stored with the tenant, or null.
    pub weight: Option<u32>,
    /// The stored weight, or else the one from the responding gateway's settings.
    pub effective_weight: u32,
}

/// A tenant's new weight.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "NewTenantWeight")]
#[serde(deny_unknown_fields)]
pub struct SetTenantWeightRequest {
    /// From 0 to 64. If it is omitted or null, the gateways' settings apply again.
    pub weight: Option<u32>,
}
