//! Lets tenants take turns at reading from the cold tier.
//!
//! A cold server sends only a few requests to its bucket at once, and queues the rest in order of arrival. It
//! knows no tenants, so the queue must form in the gateway.
//!
//! Each read from the cold tier is a request to the bucket. Slow clients therefore read whole MiB there while half of
//! the read-ahead memory is free.

use std::collections::HashMap;

use hay_cluster_client::ReplicaAddresses;
use hay_common::clock::SharedClock;
use hay_fair::{FairPool, Permit};
use hay_rpc::Phase;
use parking_lot::Mutex;

use crate::admission::current_owner;
use crate::limits::{COLD_READS_MAX, COLD_READS_PER_CALL_MAX};

pub(crate) struct ColdReads {
    /// By the lowest address among a volume's servers.
    pools: Mutex<HashMap<String, FairPool>>,
    clock: SharedClock,
}

impl ColdReads {
    pub(crate) fn new(clock: SharedClock) -> Self {
        Self { pools: Mutex::default(), clock }
    }

    /// Waits for the turn of one call that reads this many `ranges`, if the volume is cold.
    pub(crate) async fn take(&self, replicas: &ReplicaAddresses, ranges: usize) -> Option<Permit> {
        if !replicas.is_cold() {
            return None;
        }
        let server = replicas.all().iter().min()?;
        let pool = {
            let mut pools = self.pools.lock();
            if !pools.contains_key(server) {
                // Addresses can change, so unused pools must not accumulate.
                pools.retain(|_, pool| pool.status().held > 0);
                pools.insert(
                    server.clone(),
                    FairPool::strict(COLD_READS_MAX, self.clock.clone()).named("cold_reads"),
                );
            }
            pools.get(server)?.clone()
        };
        let _waiting = Phase::Volumes.enter();
        // Boxed, so that it does not enlarge the future of every read.
        Some(Box::pin(pool.take(current_owner(), ranges.min(COLD_READS_PER_CALL_MAX))).await)
    }
}
