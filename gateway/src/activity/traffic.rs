//! Counts each tenant's requests and bytes for its usage, and reports them to the filer in batches.
//!
//! A request adds to its tenant's counter in the gateway's memory when it ends, because only its status shows whether
//! it is free.
//!
//! A report has the random id of the gateway's process and a sequence number. The filer stores the last number for as
//! long as the daily records. A session would not do, because it can expire during an outage.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use hay_cluster_client::FilerClient;
use hay_cluster_client::filer::{NO_CALLER, TRAFFIC_REPORT_TENANTS_MAX, Traffic, TrafficReport};
use hay_common::clock::SharedClock;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::TenantId;
use parking_lot::Mutex;
use tokio::time::MissedTickBehavior;

/// A crash loses the traffic of this long.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// How long a running gateway waits for the filer to confirm a report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a stopping gateway does.
const LAST_REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// A tenant's traffic that is in no report yet.
pub(crate) type TrafficCounter = Arc<Mutex<Traffic>>;

/// The counters that are in use or not zero.
#[derive(Default)]
pub(crate) struct TrafficCounters(Mutex<BTreeMap<TenantId, TrafficCounter>>);

impl TrafficCounters {
    pub(super) fn of(&self, tenant: TenantId) -> TrafficCounter {
        Arc::clone(self.0.lock().entry(tenant).or_default())
    }

    /// Takes the traffic of the next tenants after `after`, for one report.
    fn take(&self, after: Option<TenantId>) -> Vec<(TenantId, Traffic)> {
        let counters = self.0.lock();
        let next = counters.range((after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded));
        next.map(|(tenant, counter)| (*tenant, std::mem::take(&mut *counter.lock())))
            .filter(|(_, traffic)| *traffic != Traffic::default())
            .take(TRAFFIC_REPORT_TENANTS_MAX)
            .collect()
    }

    fn remove_unused(&self) {
        // In this order, because an unused counter cannot change any more.
        self.0
            .lock()
            .retain(|_, counter| Arc::strong_count(counter) > 1 || *counter.lock() != Traffic::default());
    }
}

/// Sends one report at a time, and repeats it unchanged until the filer confirms it. The filer recognises a repetition by
/// its sequence number.
pub(crate) struct TrafficReporter {
    gateway: u64,
    clock: SharedClock,
    last_sequence: u64,
    unconfirmed: Option<TrafficReport>,
}

impl TrafficReporter {
    /// `gateway` must be random, because a restarted gateway begins its sequence again.
    pub(crate) fn new(gateway: u64, clock: SharedClock) -> Self {
        Self { gateway, clock, last_sequence: 0, unconfirmed: None }
    }

    /// Never returns. Cancelling it loses nothing.
    pub(crate) async fn report_periodically(&mut self, counters: &TrafficCounters, filer: &FilerClient) {
        let mut ticks = tokio::time::interval(REPORT_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            if let Err(failure) = self.report(counters, filer, REPORT_TIMEOUT).await {
                tracing::debug!(reason = failure.message, "cannot report the traffic to the filer");
            }
            counters.remove_unused();
        }
    }

    pub(crate) async fn report_at_stop(mut self, counters: &TrafficCounters, filer: &FilerClient) {
        if let Err(failure) = self.report(counters, filer, LAST_REPORT_TIMEOUT).await {
            tracing::info!(
                reason = failure.message,
                "the last requests may be missing from the usage reports"
            );
        }
    }

    /// Makes one pass over the tenants, so that it ends even while they are busy.
    async fn report(
        &mut self,
        counters: &TrafficCounters,
        filer: &FilerClient,
        timeout: Duration,
    ) -> Result<(), Failure> {
        let mut after = None;
        while let Some(report) = self.next_report(counters, &mut after) {
            let timed_out = |_| Failure::new(ErrorCode::Unavailable, "the filer did not answer in time");
            tokio::time::timeout(timeout, filer.call(NO_CALLER, report)).await.map_err(timed_out)??;
            self.unconfirmed = None;
        }
        Ok(())
    }

    /// Returns the unconfirmed report. If there is none, makes one for the tenants after `after`, and advances that.
    fn next_report(
        &mut self,
        counters: &TrafficCounters,
        after: &mut Option<TenantId>,
    ) -> Option<TrafficReport> {
        if self.unconfirmed.is_none() {
            let tenants = counters.take(*after);
            *after = Some(tenants.last()?.0);
            self.last_sequence += 1;
            self.unconfirmed = Some(TrafficReport {
                gateway: self.gateway,
                sequence: self.last_sequence,
                made_ms: self.clock.wall_ms(),
                tenants,
            });
        }
        self.unconfirmed.clone()
    }
}

#[cfg(test)]
mod tests {
    use hay_common::clock::ManualClock;

    use super::*;

    #[test]
    fn a_report_is_repeated_unchanged_and_an_idle_gateway_makes_none() {
        let counters = TrafficCounters::default();
        let count_request =
            |number: usize| counters.of(TenantId::from_random((number as u128) << 96)).lock().requests += 1;
        let mut reporter = TrafficReporter::new(7, ManualClock::at(0));
        (0..=TRAFFIC_REPORT_TENANTS_MAX).for_each(count_request);
        let first = reporter.next_report(&counters, &mut None).unwrap();
        assert_eq!((first.sequence, first.tenants.len()), (1, TRAFFIC_REPORT_TENANTS_MAX));

        count_request(0);
        counters.remove_unused();
        assert_eq!(reporter.next_report(&counters, &mut None), Some(first));
        reporter.unconfirmed = None;
        let second = reporter.next_report(&counters, &mut None).unwrap();
        let requests: Vec<_> = second.tenants.iter().map(|(_, traffic)| traffic.requests).collect();
        assert_eq!((second.sequence, requests), (2, vec![1, 1]));

        reporter.unconfirmed = None;
        assert_eq!(reporter.next_report(&counters, &mut None), None);
        counters.remove_unused();
        assert!(counters.0.lock().is_empty());
    }
}
