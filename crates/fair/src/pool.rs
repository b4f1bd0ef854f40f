//! The pool as tasks use it: permits that are released on drop, and waits that can be cancelled.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use hay_common::clock::SharedClock;
use hay_common::ids::TenantId;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::admission::Size;
use crate::state::{State, Ticket};
use crate::{Owner, PoolMeters};

/// Units of one resource, shared between tenants. Cheap to clone.
///
/// A request for more units than the capacity is reduced to the capacity, so that it can be served at all. A
/// request for no units counts as one.
#[derive(Clone)]
pub struct FairPool(Arc<Shared>);

struct Shared {
    meters: OnceLock<PoolMeters>,
    capacity: usize,
    clock: SharedClock,
    state: Mutex<State<oneshot::Sender<()>>>,
}

/// The pool is full, and the tenant has its share of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PoolFull;

/// The use of a pool at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PoolStatus {
    pub capacity: usize,
    pub held: usize,
    /// The number of requests that wait.
    pub waiting: usize,
    /// The number of tenants that hold units or wait.
    pub tenants: usize,
    /// The known tenant that holds most.
    pub largest_holder: Option<TenantId>,
}

impl FairPool {
    /// Creates a pool that never hands out more than `capacity` units.
    pub fn strict(capacity: usize, clock: SharedClock) -> Self {
        Self::elastic(capacity, 0, clock)
    }

    /// Creates a pool that hands out up to `reserve` further units to tenants within their equal share.
    pub fn elastic(capacity: usize, reserve: usize, clock: SharedClock) -> Self {
        let capacity = capacity.max(1);
        Self(Arc::new(Shared {
            meters: OnceLock::new(),
            capacity,
            clock,
            state: Mutex::new(State::new(Size { capacity, reserve })),
        }))
    }

    /// Exports the metrics of a new pool.
    #[must_use]
    pub fn named(self, name: &str) -> Self {
        self.0.meters.get_or_init(|| PoolMeters::new(name, self.0.capacity));
        self
    }

    /// Takes units without waiting.
    ///
    /// # Errors
    /// Fails if the units are neither free nor covered by the reserve.
    pub fn try_take(&self, owner: Owner, units: usize) -> Result<Permit, PoolFull> {
        let units = self.clamp(units);
        let is_admitted = self.0.state.lock().try_take(owner, units);
        is_admitted.then(|| self.permit(owner, units)).ok_or(PoolFull)
    }

    /// Waits for units. The caller bounds the number of waiters. Dropping the future leaves the queue.
    ///
    /// A task that holds units of a strict pool must not wait for more, because all holders might do the same.
    pub async fn take(&self, owner: Owner, units: usize) -> Permit {
        let units = self.clamp(units);
        let (ticket, served) = {
            let mut state = self.0.state.lock();
            if state.try_take(owner, units) {
                return self.permit(owner, units);
            }
            let (sender, served) = oneshot::channel();
            let ticket = state.enqueue(owner, units, sender);
            serve_waiters(&mut state);
            (ticket, served)
        };
        let _counted = self.0.meters.get().map(|meters| meters.begin_wait(self.0.clock.as_ref()));
        let mut wait = Wait { pool: self, owner, units, ticket: Some(ticket) };
        // The sender is dropped only by `wait`, so this cannot fail.
        served.await.ok();
        wait.ticket = None;
        self.permit(owner, units)
    }

    /// Waits for units for at most `timeout`.
    ///
    /// # Errors
    /// Fails after the timeout, or at once if the tenant has as many waiters as the pool has capacity.
    pub async fn take_within(
        &self,
        owner: Owner,
        units: usize,
        timeout: Duration,
    ) -> Result<Permit, PoolFull> {
        if let Ok(permit) = self.try_take(owner, units) {
            return Ok(permit);
        }
        if self.0.state.lock().waiting_of(owner.tenant) >= self.0.capacity {
            return Err(PoolFull);
        }
        // Boxed, so that this rare wait does not enlarge the future of every request.
        Box::pin(tokio::time::timeout(timeout, self.take(owner, units))).await.map_err(|_| PoolFull)
    }

    pub fn status(&self) -> PoolStatus {
        let state = self.0.state.lock();
        PoolStatus {
            capacity: self.0.capacity,
            held: state.held,
            waiting: state.waiting,
            tenants: state.tenant_count(),
            largest_holder: state.largest_holder().and_then(|(tenant, _)| tenant),
        }
    }

    fn clamp(&self, units: usize) -> usize {
        units.clamp(1, self.0.capacity)
    }

    fn permit(&self, owner: Owner, units: usize) -> Permit {
        self.0.meters.get().inspect(|meters| meters.record_use(0, units));
        Permit { pool: self.clone(), owner, units, taken_at: self.0.clock.monotonic() }
    }
}

fn serve_waiters(state: &mut State<oneshot::Sender<()>>) {
    while state.waiting > 0
        && let Some(sender) = state.serve_next()
    {
        // A waiter that is being dropped returns the units itself.
        sender.send(()).ok();
    }
}

/// Leaves the queue when a wait is cancelled, or returns the units if they had just been granted.
struct Wait<'a> {
    pool: &'a FairPool,
    owner: Owner,
    units: usize,
    ticket: Option<Ticket>,
}

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        let Some(ticket) = self.ticket else { return };
        let mut state = self.pool.0.state.lock();
        if state.dequeue(self.owner, ticket).is_none() {
            state.release(self.owner, self.units, Duration::ZERO);
        }
        serve_waiters(&mut state);
    }
}

/// Units of a pool. Dropping the permit releases them, and charges its owner for the time that they were held.
pub struct Permit {
    pool: FairPool,
    owner: Owner,
    units: usize,
    taken_at: Duration,
}

impl Permit {
    pub fn units(&self) -> usize {
        self.units
    }

    /// Releases all but `units` units. Does nothing if the permit has no more than that.
    pub fn shrink_to(&mut self, units: usize) {
        let released = self.units.saturating_sub(units);
        if released == 0 {
            return;
        }
        self.pool.0.meters.get().inspect(|meters| meters.record_use(self.units, units));
        self.units = units;
        let held_for = self.pool.0.clock.monotonic().saturating_sub(self.taken_at);
        let mut state = self.pool.0.state.lock();
        state.release(self.owner, released, held_for);
        serve_waiters(&mut state);
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}
