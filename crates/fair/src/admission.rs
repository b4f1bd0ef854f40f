//! Decides whether a pool admits a request. The decision depends only on counts.
//!
//! A pool has a reserve beyond its capacity. Keeping part of the capacity free instead would both waste it and give a
//! second tenant far less than half. However much a tenant's busiest key holds, its other keys can still get an eighth
//! of the tenant's share. The holders of a key's presigned URLs and public links count as a key of their own.

/// A tenant may hold this many times what is left of the reserve. Each tenant therefore leaves some for the next.
const RESERVE_FACTOR: usize = 4;
/// A tenant's busiest key cannot keep its other keys from one part in this many of the tenant's share.
const OTHER_KEYS_DIVISOR: usize = 8;

/// The dimensions of a pool, in units.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Size {
    /// What one tenant can take of an idle pool.
    pub(crate) capacity: usize,
    /// What tenants within their equal share can take beyond the capacity. It is 0 for a strict pool.
    pub(crate) reserve: usize,
}

/// A request for units, and the use of the pool without it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Demand {
    pub(crate) units: usize,
    pub(crate) pool_held: usize,
    /// The tenants that hold units or wait, including the one that asks.
    pub(crate) tenants: usize,
    pub(crate) tenant_held: usize,
    /// What the tenant holds apart from its busiest key. `None` if that key asks.
    pub(crate) other_keys_held: Option<usize>,
}

impl Size {
    /// Whether the units fit within the capacity.
    pub(crate) fn has_free(self, pool_held: usize, units: usize) -> bool {
        pool_held + units <= self.capacity
    }

    /// Whether the reserve covers a request that does not fit within the capacity.
    pub(crate) fn reserve_covers(self, demand: Demand) -> bool {
        let left = (self.capacity + self.reserve).saturating_sub(demand.pool_held);
        if demand.units > left {
            return false;
        }
        if demand.tenant_held == 0 {
            return true;
        }
        let share = self.capacity.div_ceil(demand.tenants.max(1));
        let within = |held: usize, limit: usize| held + demand.units <= limit && held < RESERVE_FACTOR * left;
        within(demand.tenant_held, share)
            || demand.other_keys_held.is_some_and(|held| within(held, share / OTHER_KEYS_DIVISOR))
    }
}
