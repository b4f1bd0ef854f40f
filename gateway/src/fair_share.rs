//! Fair sharing of concurrency limits. A tenant may hold at most 75% of the permits, however many tokens it
//! has, and a token at most 75% of its tenant's share. A busy caller is thus rejected while others are still
//! admitted.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::TenantId;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Takes a permit of a gateway-wide limit without waiting.
///
/// # Errors
/// Returns `overloaded` if none is free.
pub(crate) fn try_acquire(limit: &Arc<Semaphore>) -> Result<OwnedSemaphorePermit, Failure> {
    Arc::clone(limit)
        .try_acquire_owned()
        .map_err(|_| Failure::new(ErrorCode::Overloaded, "too many requests are in flight; try again later"))
}

/// Counts the permits that each caller holds of one limit.
pub(crate) struct PerCallerLimit<K: Eq + Hash> {
    per_caller_max: usize,
    held: Arc<Mutex<HashMap<K, usize>>>,
}

/// Permits held by one caller, released on drop.
pub(crate) struct CallerPermit<K: Eq + Hash> {
    caller: K,
    permits: usize,
    held: Arc<Mutex<HashMap<K, usize>>>,
}

impl<K: Eq + Hash + Copy> PerCallerLimit<K> {
    /// Allows each caller three quarters of `permits`, rounded up.
    pub(crate) fn new(permits: usize) -> Self {
        Self { per_caller_max: permits - permits / 4, held: Arc::default() }
    }

    /// Takes `permits` permits for a caller, capped at the per-caller maximum.
    ///
    /// # Errors
    /// Returns `overloaded` if the caller would exceed its share.
    pub(crate) fn take(&self, caller: K, permits: usize) -> Result<CallerPermit<K>, Failure> {
        let permits = permits.min(self.per_caller_max);
        let mut held = self.held.lock();
        let count = held.entry(caller).or_default();
        if *count + permits > self.per_caller_max {
            let message = "this caller has too many requests in flight; retry when some have finished";
            return Err(Failure::new(ErrorCode::Overloaded, message));
        }
        *count += permits;
        Ok(CallerPermit { caller, permits, held: Arc::clone(&self.held) })
    }
}

impl<K: Eq + Hash> Drop for CallerPermit<K> {
    fn drop(&mut self) {
        let mut held = self.held.lock();
        if let Some(count) = held.get_mut(&self.caller) {
            *count -= self.permits;
            if *count == 0 {
                held.remove(&self.caller);
            }
        }
    }
}

/// One concurrency limit, with per-tenant and per-token shares.
pub(crate) struct FairLimit {
    all: Arc<Semaphore>,
    /// Tenant shares are enforced once fewer than this many permits are free.
    scarcity_threshold: usize,
    tenants: PerCallerLimit<TenantId>,
    tokens: PerCallerLimit<[u8; 32]>,
}

/// Permits counted against a token and its tenant, released on drop.
pub(crate) struct SharePermit {
    _tenant_permit: Option<CallerPermit<TenantId>>,
    _token_permit: CallerPermit<[u8; 32]>,
}

impl FairLimit {
    /// Tracks shares of the semaphore `all`, which has `permits` permits.
    pub(crate) fn new(all: &Arc<Semaphore>, permits: usize) -> Self {
        let tenants = PerCallerLimit::new(permits);
        let tokens = PerCallerLimit::new(tenants.per_caller_max);
        Self { all: Arc::clone(all), scarcity_threshold: permits - permits / 8, tenants, tokens }
    }

    /// Whether more than an eighth of the permits are taken. Until then tenants are not looked up, so a
    /// tenant may hold that many in addition to its share.
    pub(crate) fn is_scarce(&self) -> bool {
        self.all.available_permits() < self.scarcity_threshold
    }

    /// Counts `permits` permits against a token, and against its tenant if that is known.
    ///
    /// # Errors
    /// Returns `overloaded` if either would exceed its share.
    pub(crate) fn take(
        &self,
        token: [u8; 32],
        tenant: Option<TenantId>,
        permits: usize,
    ) -> Result<SharePermit, Failure> {
        let tenant_permit = tenant.map(|tenant| self.tenants.take(tenant, permits)).transpose()?;
        Ok(SharePermit { _tenant_permit: tenant_permit, _token_permit: self.tokens.take(token, permits)? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn more_tokens_do_not_raise_a_tenants_share() {
        let all = Arc::new(Semaphore::new(64));
        let limit = FairLimit::new(&all, 64);
        let tenant = |n| Some(TenantId::from_random(n));
        let take = |token: u8, tenant| limit.take([token; 32], tenant, 1).ok();
        let first: Vec<_> = std::iter::from_fn(|| take(1, tenant(1))).collect();
        assert_eq!(first.len(), 36, "a token leaves permits for the tenant's other tokens");
        let others: Vec<_> = (2..100).filter_map(|token| take(token, tenant(1))).collect();
        assert_eq!(first.len() + others.len(), 48);
        let error = limit.take([100; 32], tenant(1), 1).err().map(|failure| failure.code);
        assert_eq!(error, Some(ErrorCode::Overloaded));
        assert!(take(101, tenant(2)).is_some(), "another tenant is admitted");
        drop(first);
        assert!(take(100, tenant(1)).is_some());
        drop(others);
        assert!(limit.tenants.held.lock().is_empty() && limit.tokens.held.lock().is_empty());
        assert!(!limit.is_scarce());
        let _held = all.try_acquire_many(9).unwrap();
        assert!(limit.is_scarce());
    }

    #[test]
    fn share_is_capped_and_released_on_drop() {
        let permits = PerCallerLimit::new(8);
        let mut first: Vec<_> = (0..6).map(|_| permits.take(1, 1).ok()).collect();
        assert!(first.iter().all(Option::is_some));
        assert_eq!(permits.take(1, 1).err().map(|failure| failure.code), Some(ErrorCode::Overloaded));
        let second = permits.take(2, 1).ok();
        assert!(second.is_some(), "other callers are admitted");
        first.pop();
        assert!(permits.take(1, 2).is_err() && permits.take(1, 1).is_ok());
        drop((first, second));
        assert!(permits.held.lock().is_empty());
        assert!(permits.take(1, 100).is_ok(), "an oversized request is capped at the share");
        assert!(PerCallerLimit::new(1).take(1, 1).is_ok());
    }
}
