//! Fair sharing of concurrency limits. A tenant may hold at most 75% of the permits, however many tokens it
//! has, and a token at most 75% of its tenant's share. A busy caller is thus rejected while others are still
//! admitted.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::TenantId;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

/// Counts the permits that each caller holds of one limit.
pub(crate) struct Portions<K: Eq + Hash> {
    each: usize,
    taken: Arc<Mutex<HashMap<K, usize>>>,
}

/// Permits held by one caller, released on drop.
pub(crate) struct Portion<K: Eq + Hash> {
    of: K,
    places: usize,
    taken: Arc<Mutex<HashMap<K, usize>>>,
}

impl<K: Eq + Hash + Copy> Portions<K> {
    /// Allows each caller three quarters of `places`, rounded up.
    pub(crate) fn of(places: usize) -> Self {
        Self { each: places - places / 4, taken: Arc::default() }
    }

    /// Takes `places` permits for a caller, capped at the per-caller maximum.
    ///
    /// # Errors
    /// Returns `overloaded` if the caller would exceed its share.
    pub(crate) fn take(&self, of: K, places: usize) -> Result<Portion<K>, Failure> {
        let places = places.min(self.each);
        let mut taken = self.taken.lock();
        let count = taken.entry(of).or_default();
        if *count + places > self.each {
            let text =
                "as many requests of this caller are in work as one may have: wait until some are done";
            return Err(Failure::new(ErrorCode::Overloaded, text));
        }
        *count += places;
        Ok(Portion { of, places, taken: Arc::clone(&self.taken) })
    }
}

impl<K: Eq + Hash> Drop for Portion<K> {
    fn drop(&mut self) {
        let mut taken = self.taken.lock();
        if let Some(count) = taken.get_mut(&self.of) {
            *count -= self.places;
            if *count == 0 {
                taken.remove(&self.of);
            }
        }
    }
}

/// One concurrency limit, with per-tenant and per-token shares.
pub(crate) struct Shared {
    all: Arc<Semaphore>,
    /// Tenant shares are enforced once fewer than this many permits are free.
    plenty: usize,
    tenants: Portions<TenantId>,
    tokens: Portions<[u8; 32]>,
}

/// Permits counted against a token and its tenant, released on drop.
pub(crate) struct Taken {
    _of_tenant: Option<Portion<TenantId>>,
    _of_token: Portion<[u8; 32]>,
}

impl Shared {
    /// Tracks shares of the semaphore `all`, which has `places` permits.
    pub(crate) fn of(all: &Arc<Semaphore>, places: usize) -> Self {
        let tenants = Portions::of(places);
        let tokens = Portions::of(tenants.each);
        Self { all: Arc::clone(all), plenty: places - places / 8, tenants, tokens }
    }

    /// Whether more than an eighth of the permits are taken. Until then tenants are not looked up, so a
    /// tenant may hold that many in addition to its share.
    pub(crate) fn is_scarce(&self) -> bool {
        self.all.available_permits() < self.plenty
    }

    /// Counts `places` permits against a token, and against its tenant if that is known.
    ///
    /// # Errors
    /// Returns `overloaded` if either would exceed its share.
    pub(crate) fn take(
        &self,
        (token, tenant): ([u8; 32], Option<TenantId>),
        places: usize,
    ) -> Result<Taken, Failure> {
        let of_tenant = tenant.map(|tenant| self.tenants.take(tenant, places)).transpose()?;
        Ok(Taken { _of_tenant: of_tenant, _of_token: self.tokens.take(token, places)? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tenant_with_many_tokens_has_no_more_places_than_with_few() {
        let all = Arc::new(Semaphore::new(64));
        let shared = Shared::of(&all, 64);
        let tenant = |n| Some(TenantId::from_random(n));
        let take = |token: u8, tenant| shared.take(([token; 32], tenant), 1).ok();
        let first: Vec<_> = std::iter::from_fn(|| take(1, tenant(1))).collect();
        assert_eq!(first.len(), 36, "it leaves some to the others of its tenant");
        let others: Vec<_> = (2..100).filter_map(|token| take(token, tenant(1))).collect();
        assert_eq!(first.len() + others.len(), 48);
        let refused = shared.take(([100; 32], tenant(1)), 1).err().map(|failure| failure.code);
        assert_eq!(refused, Some(ErrorCode::Overloaded));
        assert!(take(101, tenant(2)).is_some(), "another tenant comes in");
        drop(first);
        assert!(take(100, tenant(1)).is_some());
        drop(others);
        assert!(shared.tenants.taken.lock().is_empty() && shared.tokens.taken.lock().is_empty());
        assert!(!shared.is_scarce());
        let _held = all.try_acquire_many(9).unwrap();
        assert!(shared.is_scarce());
    }

    #[test]
    fn nobody_takes_all_and_nothing_is_left_of_who_is_gone() {
        let places = Portions::of(8);
        let mut first: Vec<_> = (0..6).map(|_| places.take(1, 1).ok()).collect();
        assert!(first.iter().all(Option::is_some));
        assert_eq!(places.take(1, 1).err().map(|failure| failure.code), Some(ErrorCode::Overloaded));
        let second = places.take(2, 1).ok();
        assert!(second.is_some(), "others come in");
        first.pop();
        assert!(places.take(1, 2).is_err() && places.take(1, 1).is_ok());
        drop((first, second));
        assert!(places.taken.lock().is_empty());
        assert!(places.take(1, 100).is_ok(), "whoever wants more than one may have gets that");
        assert!(Portions::of(1).take(1, 1).is_ok());
    }
}
