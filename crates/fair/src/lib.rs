//! Divides a limited resource between tenants, without configuration.
//!
//! A [`FairPool`] counts units, such as requests, threads or KiB, by tenant and by key. One tenant can take all
//! of an idle pool. A tenant's *equal share* is the capacity divided by the number of tenants that hold units or
//! wait for them. There are two kinds of pool:
//!
//! - A [strict](FairPool::strict) pool never exceeds its capacity. It suits units that the server itself holds
//!   briefly. A free unit goes to the waiting tenant that has used least, so no tenant waits behind the backlog
//!   of another.
//! - An [elastic](FairPool::elastic) pool suits units that a client can hold for as long as it likes. Such units
//!   cannot be taken back, so a full pool still admits a tenant up to its equal share, from a reserve.

mod admission;
mod meters;
mod pool;
mod state;
#[cfg(test)]
mod tests;

use hay_common::ids::TenantId;

pub use meters::{CountedWait, PoolMeters};
pub use pool::{FairPool, Permit, PoolFull, PoolStatus};

/// The party that units are counted against.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Owner {
    /// `None` stands for callers whose tenant is not known. Together they count as one tenant.
    pub tenant: Option<TenantId>,
    /// Distinguishes a tenant's callers, such as its access keys.
    pub key: u64,
}

impl Owner {
    /// The server's own work, and callers that have not been identified.
    pub const UNKNOWN: Self = Self { tenant: None, key: 0 };

    /// Returns an owner for a pool that does not distinguish a tenant's callers.
    pub fn tenant(tenant: TenantId) -> Self {
        Self { tenant: Some(tenant), key: 0 }
    }
}
