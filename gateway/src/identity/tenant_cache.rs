//! Caches the tenant of each API key. A key never changes tenant, so entries do not expire.

use std::collections::HashMap;

use hay_common::ids::TenantId;
use parking_lot::Mutex;

use crate::limits::CALLER_CACHE_ENTRIES_MAX;

/// Maps token hashes of API keys to their tenants.
#[derive(Default)]
pub(crate) struct TenantCache(Mutex<HashMap<[u8; 32], TenantId>>);

impl TenantCache {
    pub(crate) fn get(&self, token: &[u8; 32]) -> Option<TenantId> {
        self.0.lock().get(token).copied()
    }

    pub(crate) fn insert(&self, token: [u8; 32], tenant: TenantId) {
        let mut cache = self.0.lock();
        if cache.len() >= CALLER_CACHE_ENTRIES_MAX {
            cache.clear();
        }
        cache.insert(token, tenant);
    }
}
