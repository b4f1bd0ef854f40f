//! The metrics of a pool.

use std::time::Duration;

use hay_common::clock::Clock;
use metrics::{Gauge, Histogram, gauge, histogram};

/// Pools of the same name are added up.
pub struct PoolMeters {
    units: f64,
    capacity: Gauge,
    used: Gauge,
    waiters: Gauge,
    waits: Histogram,
}

impl PoolMeters {
    pub fn new(name: &str, units: usize) -> Self {
        let labels = [("pool", name.replace([' ', '-'], "_"))];
        let meters = Self {
            units: units as f64,
            capacity: gauge!("hay_pool_capacity", &labels),
            used: gauge!("hay_pool_used", &labels),
            waiters: gauge!("hay_pool_waiters", &labels),
            waits: histogram!("hay_pool_wait_seconds", &labels),
        };
        meters.capacity.increment(meters.units);
        meters
    }

    /// Records a change in the units of one holder.
    pub fn record_use(&self, before: usize, after: usize) {
        self.used.increment(after as f64 - before as f64);
    }

    pub fn begin_wait<'a>(&'a self, clock: &'a dyn Clock) -> CountedWait<'a> {
        self.waiters.increment(1);
        CountedWait { meters: self, clock, since: clock.monotonic() }
    }
}

impl Drop for PoolMeters {
    fn drop(&mut self) {
        self.capacity.decrement(self.units);
    }
}

/// A wait, which ends when this is dropped.
pub struct CountedWait<'a> {
    meters: &'a PoolMeters,
    clock: &'a dyn Clock,
    since: Duration,
}

impl Drop for CountedWait<'_> {
    fn drop(&mut self) {
        self.meters.waiters.decrement(1);
        self.meters.waits.record(self.clock.monotonic().saturating_sub(self.since));
    }
}
