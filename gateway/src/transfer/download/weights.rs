//! Tenant weights: how many times a download counts towards its content's heat, the read frequency by which
//! contents are promoted to a faster tier.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use hay_cluster_client::filer::StoredWeight;
use hay_common::ids::TenantId;
use hay_common::limits::TENANT_WEIGHT_MAX;
use parking_lot::RwLock;

use crate::config::GatewayConfig;
use crate::limits::CALLER_CACHE_ENTRIES_MAX;

/// The configured weights, and a cache of the weight of each token.
pub(crate) struct Weights {
    by_id: HashMap<TenantId, u32>,
    by_name: HashMap<String, u32>,
    default: u32,
    /// Maps a token's hash to its weight and the monotonic time at which the entry expires.
    by_token: RwLock<HashMap<[u8; 32], (u32, Duration)>>,
}

impl Weights {
    pub(crate) fn new(config: &GatewayConfig) -> Self {
        let configured_weights =
            || config.tenant_weights.iter().map(|(tenant, weight)| (tenant, TENANT_WEIGHT_MAX.min(*weight)));
        Self {
            by_id: configured_weights()
                .filter_map(|(tenant, weight)| Some((tenant.parse().ok()?, weight)))
                .collect(),
            by_name: configured_weights().map(|(tenant, weight)| (tenant.clone(), weight)).collect(),
            default: config.default_weight.min(TENANT_WEIGHT_MAX),
            by_token: RwLock::default(),
        }
    }

    /// Returns the weight of all tenants, unless some have their own.
    pub(crate) fn uniform(&self) -> Option<u32> {
        self.by_name.is_empty().then_some(self.default)
    }

    /// The weight of a caller for whom none is configured.
    pub(crate) fn default_weight(&self) -> u32 {
        self.default
    }

    /// Returns the weights in force, by tenant name or ID: those of `stored`, and the other configured ones.
    pub(crate) fn in_force(&self, stored: Vec<StoredWeight>) -> BTreeMap<String, u32> {
        let mut weights: BTreeMap<_, _> = self.by_name.clone().into_iter().collect();
        for StoredWeight { tenant, name, weight } in stored {
            weights.remove(&tenant.to_string());
            weights.insert(name, weight);
        }
        weights
    }

    pub(crate) fn for_tenant(&self, id: TenantId, name: &str) -> u32 {
        self.by_id.get(&id).or_else(|| self.by_name.get(name)).copied().unwrap_or(self.default)
    }

    pub(crate) fn cached(&self, token: &[u8; 32], now: Duration) -> Option<u32> {
        self.by_token.read().get(token).filter(|(_, expiry)| now < *expiry).map(|(weight, _)| *weight)
    }

    pub(crate) fn cache(&self, token: [u8; 32], weight: u32, expiry: Duration) {
        let mut by_token = self.by_token.write();
        if by_token.len() >= CALLER_CACHE_ENTRIES_MAX && !by_token.contains_key(&token) {
            by_token.clear();
        }
        by_token.insert(token, (weight, expiry));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::WEIGHT_CACHE_TTL;

    #[test]
    fn id_overrides_name_and_weights_are_capped() {
        let (configured_by_id, other) = (TenantId::from_random(1), TenantId::from_random(2));
        let tenant_weights =
            vec![("acme".to_owned(), 4), (configured_by_id.to_string(), 0), ("huge".to_owned(), 1000)];
        let weights =
            Weights::new(&GatewayConfig { tenant_weights, default_weight: 2, ..Default::default() });
        assert_eq!(weights.for_tenant(configured_by_id, "acme"), 0);
        assert_eq!(weights.for_tenant(other, "acme"), 4);
        assert_eq!(weights.for_tenant(other, "huge"), TENANT_WEIGHT_MAX);
        assert_eq!(weights.for_tenant(other, "globex"), 2);
        let stored = StoredWeight { tenant: configured_by_id, name: "acme".to_owned(), weight: 9 };
        let expected = [("acme".to_owned(), 9), ("huge".to_owned(), TENANT_WEIGHT_MAX)];
        assert_eq!(weights.in_force(vec![stored]), expected.into());
    }

    #[test]
    fn cache_expires_and_is_bounded() {
        let weights = Weights::new(&GatewayConfig::default());
        weights.cache([1; 32], 4, WEIGHT_CACHE_TTL);
        assert_eq!(weights.cached(&[1; 32], WEIGHT_CACHE_TTL / 2), Some(4));
        assert_eq!(weights.cached(&[1; 32], WEIGHT_CACHE_TTL), None);
        for number in 0..CALLER_CACHE_ENTRIES_MAX as u64 {
            let mut token = [0; 32];
            token[..8].copy_from_slice(&number.to_le_bytes());
            weights.cache(token, 1, WEIGHT_CACHE_TTL);
        }
        assert!(weights.by_token.read().len() <= CALLER_CACHE_ENTRIES_MAX);
    }
}
