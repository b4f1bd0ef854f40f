//! Decides whether a load balancer should send requests to this gateway.
//!
//! A gateway leaves the balancer when it has reached no serving filer for a while. It stays if the filers
//! themselves report an outage, because every other gateway would fail too. Masters are ignored, because most
//! requests need none.

use std::time::Duration;

use hay_cluster_client::FilerClient;
use hay_common::clock::SharedClock;
use metrics::gauge;
use parking_lot::Mutex;

use crate::limits::{TRAFFIC_OUTAGE_MAX, TRAFFIC_PROBE_INTERVAL};

/// The results of a gateway's probes of the filers.
pub(crate) struct TrafficCheck {
    clock: SharedClock,
    state: Mutex<State>,
}

struct State {
    /// When a probe last passed, on the monotonic clock.
    passed_at: Option<Duration>,
    /// Why the last probe failed.
    failure: Option<String>,
}

impl TrafficCheck {
    pub(crate) fn new(clock: SharedClock) -> Self {
        let failure = Some("no filer has answered yet".to_owned());
        Self { clock, state: Mutex::new(State { passed_at: None, failure }) }
    }

    fn record(&self, probe: Result<(), String>) {
        let mut state = self.state.lock();
        if probe.is_ok() {
            state.passed_at = Some(self.clock.monotonic());
        }
        state.failure = probe.err();
    }

    /// Why the last probe failed, if it did.
    pub(crate) fn last_failure(&self) -> Option<String> {
        self.state.lock().failure.clone()
    }

    /// Fails with the reason if this gateway should get no traffic.
    pub(crate) fn check(&self) -> Result<(), String> {
        let (state, now) = (self.state.lock(), self.clock.monotonic());
        match state.passed_at {
            Some(passed_at) if now.saturating_sub(passed_at) < TRAFFIC_OUTAGE_MAX => Ok(()),
            _ => Err(state.failure.clone().unwrap_or_else(|| "the filer does not answer".to_owned())),
        }
    }

    /// Probes the filers until it is dropped.
    pub(crate) async fn monitor(&self, filer: &FilerClient) {
        let mut took_traffic = false;
        loop {
            // A sole filer has no timeout of its own for a failover.
            let probe = tokio::time::timeout(TRAFFIC_OUTAGE_MAX / 2, filer.probe()).await;
            self.record(match probe {
                Ok(probe) => probe.map_err(|failure| failure.message),
                Err(_) => {
                    Err("the filer does not answer a large message; check it and the network".to_owned())
                }
            });
            let verdict = self.check();
            gauge!("hay_gateway_takes_traffic").set(u8::from(verdict.is_ok()));
            if let (true, Err(reason)) = (std::mem::replace(&mut took_traffic, verdict.is_ok()), verdict) {
                tracing::warn!(reason, "gateway leaves the load balancer");
            }
            tokio::time::sleep(TRAFFIC_PROBE_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use hay_common::clock::ManualClock;

    use super::*;

    #[test]
    fn gateway_takes_traffic_from_its_first_contact_until_a_lasting_outage() {
        let clock = ManualClock::at(0);
        let traffic = TrafficCheck::new(clock.clone());
        assert!(traffic.check().is_err());
        traffic.record(Ok(()));
        clock.advance(TRAFFIC_OUTAGE_MAX / 2);
        traffic.record(Err("cut off".to_owned()));
        assert_eq!(traffic.check(), Ok(()), "an election is no reason to leave");
        clock.advance(TRAFFIC_OUTAGE_MAX / 2);
        assert_eq!(traffic.check(), Err("cut off".to_owned()));
        traffic.record(Ok(()));
        assert_eq!((traffic.check(), traffic.last_failure()), (Ok(()), None));
    }
}
