//! A pool whose refusals reach clients, and are therefore counted and shown in the status.

use std::time::Duration;

use hay_common::clock::SharedClock;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::TenantId;
use hay_fair::{FairPool, Owner, Permit};
use hay_rpc::Phase;
use metrics::{Counter, counter};
use parking_lot::Mutex;

use super::Admission;
use crate::limits::{ADMISSION_WAIT_MAX, OVERLOAD_REPORT_TIME};

/// A gateway-wide limit. Its name appears in errors, the status and metrics.
pub(crate) struct Limit {
    name: &'static str,
    pool: FairPool,
    clock: SharedClock,
    /// The time of the latest refusal, and the refused tenant.
    last_refusal: Mutex<Option<(Duration, Option<TenantId>)>>,
    refusals: Counter,
}

/// A limit that requests have recently run into.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Overload {
    pub(crate) limit: &'static str,
    /// The tenant that was last affected, if it is known.
    pub(crate) tenant: Option<TenantId>,
}

impl Limit {
    /// See [`FairPool::elastic`].
    pub(crate) fn new(name: &'static str, capacity: usize, reserve: usize, clock: &SharedClock) -> Self {
        Self {
            name,
            pool: FairPool::elastic(capacity, reserve, clock.clone()).named(name),
            clock: clock.clone(),
            last_refusal: Mutex::default(),
            refusals: counter!("hay_gateway_refusals_total", "limit" => name),
        }
    }

    /// # Errors
    /// Returns `overloaded` if the units are not available now.
    pub(crate) fn try_take(&self, owner: Owner, units: usize) -> Result<Permit, Failure> {
        self.pool.try_take(owner, units).map_err(|_| self.refuse(owner))
    }

    /// Waits briefly, because some clients retry a refused request only twice.
    ///
    /// # Errors
    /// Returns `overloaded` if the units do not become available in time.
    pub(crate) async fn take(&self, owner: Owner, units: usize) -> Result<Permit, Failure> {
        if let Ok(permit) = self.pool.try_take(owner, units) {
            return Ok(permit);
        }
        let _waiting = Phase::Admission.enter();
        self.pool.take_within(owner, units, ADMISSION_WAIT_MAX).await.map_err(|_| self.refuse(owner))
    }

    /// Waits without a deadline. For a request that has been admitted, and holds none of these units.
    pub(crate) async fn wait(&self, owner: Owner, units: usize) -> Permit {
        let _waiting = Phase::Admission.enter();
        self.pool.take(owner, units).await
    }

    fn refuse(&self, owner: Owner) -> Failure {
        self.refusals.increment(1);
        Admission::current().mark_refused();
        *self.last_refusal.lock() = Some((self.clock.monotonic(), owner.tenant));
        let message = format!(
            "the gateway's limit on {} is reached, and this tenant has used its share; try again later",
            self.name
        );
        Failure::new(ErrorCode::Overloaded, message)
    }

    /// The number of units in use.
    pub(crate) fn held(&self) -> usize {
        self.pool.status().held
    }

    pub(crate) fn overload(&self) -> Option<Overload> {
        let (refused_at, tenant) = (*self.last_refusal.lock())?;
        let is_recent = self.clock.monotonic().saturating_sub(refused_at) < OVERLOAD_REPORT_TIME;
        is_recent.then_some(Overload { limit: self.name, tenant })
    }
}

#[cfg(test)]
mod tests {
    use hay_common::clock::ManualClock;

    use super::*;

    #[test]
    fn refusal_is_reported_for_a_limited_time() {
        let clock = ManualClock::at(0);
        let limit = Limit::new("transfers", 1, 0, &(clock.clone() as SharedClock));
        let tenant = TenantId::from_random(1);
        let _held = limit.try_take(Owner::tenant(tenant), 1).unwrap();
        assert_eq!(limit.overload(), None, "a full pool has refused nothing yet");
        let failure = limit.try_take(Owner::tenant(tenant), 1).err().unwrap();
        assert!(failure.code == ErrorCode::Overloaded && failure.message.contains("transfers"));
        assert_eq!(limit.overload(), Some(Overload { limit: "transfers", tenant: Some(tenant) }));
        clock.advance(OVERLOAD_REPORT_TIME);
        assert_eq!(limit.overload(), None);
    }
}
