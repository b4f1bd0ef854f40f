//! Gives each kind of background encryption work to one gateway at a time.
//!
//! This only saves effort. Work that is done twice, as after a change of leader, does no harm.

use std::time::Duration;

use parking_lot::Mutex;

/// Another gateway takes over once the holder has not asked for this long.
const LEASE_DURATION: Duration = Duration::from_secs(20);

#[derive(Default)]
pub(crate) struct ConversionLeases {
    pub encryption: WorkLease,
    pub compaction: WorkLease,
}

/// The holder, and the expiry on the monotonic clock.
#[derive(Default)]
pub(crate) struct WorkLease(Mutex<Option<(u64, Duration)>>);

impl WorkLease {
    /// Returns `work` if `gateway` holds the lease or can take it, and otherwise nothing.
    pub fn assign<T>(&self, work: Vec<T>, gateway: u64, now: Duration) -> Vec<T> {
        let mut lease = self.0.lock();
        if work.is_empty() || lease.is_some_and(|(holder, expiry)| holder != gateway && now < expiry) {
            return Vec::new();
        }
        *lease = Some((gateway, now + LEASE_DURATION));
        work
    }
}
