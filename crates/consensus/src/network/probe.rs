//! Probes, by which each member learns about the links and disks of the whole group.
//!
//! Every round, a member sends each other member a small probe and a large one. Requests and replies both carry the
//! sender's [`Report`], so a report also crosses a link that works in only one direction. Probes never wait for
//! openraft, which does nothing during a sync.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hay_common::clock::SharedClock;
use hay_common::disk::{SyncTimes, SyncWatch};
use hay_common::limits::PROBE_PADDING_BYTES;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::round_trip::RoundTrips;
use super::wire;
use crate::error::Malformed;
use crate::limits::{PROBE_REPORT_ROUNDS, SUCCESSOR_SPARE_BYTES_MIN, SYNC_ALLOWANCE_MAX};

/// The result of one member's probes of another. It is encoded by position.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Link {
    Sound,
    /// The small probe passes, but the large one or its reply is lost.
    SmallOnly,
    Unreachable,
}

/// A member's free space, compared with its reserve. It is encoded by position.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum FreeSpace {
    #[default]
    Unknown,
    /// Below the reserve.
    Short,
    /// So little above the reserve that the member may soon be short.
    Tight,
    Ample,
}

impl FreeSpace {
    pub(crate) fn of(free_bytes: u64, reserve_bytes: u64) -> Self {
        match free_bytes.checked_sub(reserve_bytes) {
            None => Self::Short,
            Some(..SUCCESSOR_SPARE_BYTES_MIN) => Self::Tight,
            Some(_) => Self::Ample,
        }
    }
}

/// What a member knows about itself. It is encoded by position, and may grow only at its end.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Report {
    /// By the id of the member that was probed. An unknown link is missing.
    pub(crate) links: BTreeMap<u64, Link>,
    pub(crate) syncs: SyncTimes,
    /// See [`SyncWatch::pessimistic_latency`].
    pub(crate) pessimistic_latency: Duration,
    pub(crate) free_space: FreeSpace,
}

/// The recent reports of all members that have one, by id.
pub(crate) type Reports = BTreeMap<u64, Report>;

/// One member's probe results, and the reports that it has received.
pub(crate) struct Probes {
    me: u64,
    /// The time between two rounds.
    pub(crate) interval: Duration,
    pub(crate) syncs: Arc<SyncWatch>,
    pub(crate) round_trips: RoundTrips,
    clock: SharedClock,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    links: BTreeMap<u64, Link>,
    last_round: BTreeMap<u64, Link>,
    free_space: FreeSpace,
    /// Each report with the time of its arrival.
    received: BTreeMap<u64, (Report, Duration)>,
}

impl Probes {
    pub(crate) fn new(me: u64, interval: Duration, clock: SharedClock) -> Self {
        let syncs = Arc::new(SyncWatch::new(clock.clone()));
        let round_trips = RoundTrips::new(clock.clone());
        Self { me, interval, syncs, round_trips, clock, state: Mutex::default() }
    }

    fn own_report(&self) -> Report {
        let (syncs, pessimistic_latency) = (self.syncs.times(), self.syncs.pessimistic_latency());
        let state = self.state.lock();
        Report { links: state.links.clone(), syncs, pessimistic_latency, free_space: state.free_space }
    }

    pub(crate) fn record_free_space(&self, free_space: FreeSpace) {
        self.state.lock().free_space = free_space;
    }

    /// The body of a probe or of its reply, padded to at least `bytes_min`.
    pub(crate) fn encode(&self, bytes_min: usize) -> Result<Bytes, Malformed> {
        let mut body = Vec::from(wire::encode(&self.own_report())?);
        body.resize(body.len().max(bytes_min), 0);
        Ok(body.into())
    }

    /// Stores the report in a probe or reply from `member`.
    pub(crate) fn receive(&self, member: u64, body: &[u8]) -> Result<(), Malformed> {
        let report = wire::decode(body)?;
        self.state.lock().received.insert(member, (report, self.clock.monotonic()));
        Ok(())
    }

    /// Stores the report in a probe, and returns a reply that is as large as the probe.
    pub(crate) fn answer(&self, member: u64, body: &[u8]) -> Result<Bytes, Malformed> {
        self.receive(member, body)?;
        self.encode(body.len().min(PROBE_PADDING_BYTES))
    }

    /// Records the results of a round. One failure leaves a link as it was, because a connection may still be opening.
    pub(crate) fn record_round(&self, results: BTreeMap<u64, Link>) {
        let mut state = self.state.lock();
        let settled = results.iter().filter_map(|(member, result)| {
            let failed_before = state.last_round.get(member).is_some_and(|before| *before != Link::Sound);
            let link =
                if *result == Link::Sound || failed_before { result } else { state.links.get(member)? };
            Some((*member, *link))
        });
        state.links = settled.collect();
        state.last_round = results;
    }

    /// The recent reports, including this member's own.
    pub(crate) fn reports(&self) -> Reports {
        let mut reports = Reports::from([(self.me, self.own_report())]);
        let (now, age_max) = (self.clock.monotonic(), self.interval * PROBE_REPORT_ROUNDS);
        let mut state = self.state.lock();
        state.received.retain(|_, (_, arrived_at)| now.saturating_sub(*arrived_at) <= age_max);
        reports.extend(state.received.iter().map(|(member, (report, _))| (*member, report.clone())));
        reports
    }
}

/// The time that is added to a timeout if syncs take `latency`. Two syncs can lie between heartbeats.
pub(crate) fn sync_allowance(latency: Duration) -> Duration {
    latency.saturating_mul(2).min(SYNC_ALLOWANCE_MAX)
}

#[cfg(test)]
mod tests {
    use hay_common::clock::ManualClock;

    use super::*;

    #[test]
    fn link_fails_after_two_rounds_and_recovers_after_one() {
        use Link::{SmallOnly, Sound, Unreachable};
        let probes = Probes::new(1, Duration::from_secs(1), ManualClock::at(0));
        let rounds = [
            (Some(Unreachable), None),
            (Some(Sound), Some(Sound)),
            (Some(SmallOnly), Some(Sound)),
            (Some(Sound), Some(Sound)),
            (Some(Unreachable), Some(Sound)),
            (Some(SmallOnly), Some(SmallOnly)),
            (Some(Sound), Some(Sound)),
            (None, None),
        ];
        for (result, link) in rounds {
            probes.record_round(result.map(|result| (2, result)).into_iter().collect());
            assert_eq!(probes.own_report().links.get(&2).copied(), link);
        }
    }

    #[test]
    fn reply_is_as_large_as_the_probe_and_reports_expire() {
        let (clock, interval) = (ManualClock::at(0), Duration::from_secs(1));
        let (sender, receiver) =
            (Probes::new(1, interval, clock.clone()), Probes::new(2, interval, clock.clone()));
        sender.record_round([(3, Link::Sound)].into());
        let reply = receiver.answer(1, &sender.encode(PROBE_PADDING_BYTES).unwrap()).unwrap();
        assert_eq!(reply.len(), PROBE_PADDING_BYTES);
        assert_eq!(receiver.reports()[&1], sender.own_report());
        assert_eq!(receiver.answer(1, &[200]), Err(Malformed));
        clock.advance(interval * (PROBE_REPORT_ROUNDS + 1));
        assert!(receiver.reports().keys().eq(&[2]));
    }
}
