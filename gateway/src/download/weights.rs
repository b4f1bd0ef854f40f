//! Tenant weights: how many times a download counts towards the heat of its content.

use std::collections::HashMap;
use std::time::Duration;

use hay_client::filer::Caller;
use hay_common::ids::TenantId;
use hay_common::limits::TENANT_WEIGHT_MAX;
use parking_lot::RwLock;

use crate::app::App;
use crate::auth::Authenticated;
use crate::config::GatewayConfig;
use crate::limits::{CALLERS_KNOWN_MAX, WEIGHT_CACHED, WEIGHT_LOOKUP_TIMEOUT};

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
        let listed =
            || config.tenant_weights.iter().map(|(tenant, weight)| (tenant, TENANT_WEIGHT_MAX.min(*weight)));
        Self {
            by_id: listed().filter_map(|(tenant, weight)| Some((tenant.parse().ok()?, weight))).collect(),
            by_name: listed().map(|(tenant, weight)| (tenant.clone(), weight)).collect(),
            default: config.default_weight.min(TENANT_WEIGHT_MAX),
            by_token: RwLock::default(),
        }
    }

    fn of_tenant(&self, id: TenantId, name: &str) -> u32 {
        self.by_id.get(&id).or_else(|| self.by_name.get(name)).copied().unwrap_or(self.default)
    }

    fn cached(&self, token: &[u8; 32], now: Duration) -> Option<u32> {
        self.by_token.read().get(token).filter(|(_, expiry)| now < *expiry).map(|(weight, _)| *weight)
    }

    fn remember(&self, token: [u8; 32], weight: u32, expiry: Duration) {
        let mut by_token = self.by_token.write();
        if by_token.len() >= CALLERS_KNOWN_MAX && !by_token.contains_key(&token) {
            by_token.clear();
        }
        by_token.insert(token, (weight, expiry));
    }
}

impl App {
    /// Returns the weight of the caller's own tenant, whichever tree the caller reads. A failed lookup
    /// yields 0, because the tenant may have that weight for privacy.
    pub(crate) async fn read_weight(&self, caller: &Authenticated) -> u32 {
        let weights = &self.weights;
        if weights.by_name.is_empty() {
            return weights.default;
        }
        let token_hash = caller.token_hash();
        if let Some(weight) = weights.cached(&token_hash, self.deps.clock.monotonic()) {
            return weight;
        }
        // Boxed, so that this rare call does not enlarge the future of every read.
        let lookup = Box::pin(self.deps.filer.whoami(Caller { token_hash, tree: None }));
        let (weight, lifetime) = match tokio::time::timeout(WEIGHT_LOOKUP_TIMEOUT, lookup).await {
            Ok(Ok(who)) => (weights.of_tenant(who.principal.tenant, &who.tenant_name), WEIGHT_CACHED),
            Ok(Err(_)) | Err(_) => (0, WEIGHT_LOOKUP_TIMEOUT),
        };
        weights.remember(token_hash, weight, self.deps.clock.monotonic() + lifetime);
        weight
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_takes_precedence_over_a_name_and_weights_are_capped() {
        let (listed, other) = (TenantId::from_random(1), TenantId::from_random(2));
        let tenant_weights = vec![("acme".to_owned(), 4), (listed.to_string(), 0), ("huge".to_owned(), 1000)];
        let weights =
            Weights::new(&GatewayConfig { tenant_weights, default_weight: 2, ..Default::default() });
        assert_eq!(weights.of_tenant(listed, "acme"), 0);
        assert_eq!(weights.of_tenant(other, "acme"), 4);
        assert_eq!(weights.of_tenant(other, "huge"), TENANT_WEIGHT_MAX);
        assert_eq!(weights.of_tenant(other, "globex"), 2);
    }

    #[test]
    fn the_cache_expires_and_is_bounded() {
        let weights = Weights::new(&GatewayConfig::default());
        weights.remember([1; 32], 4, WEIGHT_CACHED);
        assert_eq!(weights.cached(&[1; 32], WEIGHT_CACHED / 2), Some(4));
        assert_eq!(weights.cached(&[1; 32], WEIGHT_CACHED), None);
        for number in 0..CALLERS_KNOWN_MAX as u64 {
            let mut token = [0; 32];
            token[..8].copy_from_slice(&number.to_le_bytes());
            weights.remember(token, 1, WEIGHT_CACHED);
        }
        assert!(weights.by_token.read().len() <= CALLERS_KNOWN_MAX);
    }
}
