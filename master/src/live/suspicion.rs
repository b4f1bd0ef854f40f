//! Decides which servers are suspected, based on the replica failures that servers report about each other.
//!
//! Two servers that cannot reach each other blame each other, and a partitioned server blames all its peers.
//! The server with more accusers is therefore trusted less.
//!
//! A server that fails again whenever its suspicion expires would keep getting new volumes. Each suspicion
//! period is therefore twice as long as the last, and is halved for every period of that length in which the
//! server was healthy.
//!
//! A suspected server is avoided for new volumes. Its *accusers* are the servers that reported its failure.

use std::collections::HashMap;
use std::time::Duration;

use hay_common::ids::NodeId;
use hay_common::limits::NODE_SUSPICION_PERIOD;

use crate::limits::NODE_SUSPECTED_MAX;

/// Failure reports between servers, and the resulting suspicion periods.
#[derive(Debug, Default)]
pub struct Suspicions {
    /// The expiry time of each report, by accused server and then by accuser.
    accused: HashMap<NodeId, HashMap<NodeId, Duration>>,
    /// The current or most recent suspicion period of each server.
    periods: HashMap<NodeId, Period>,
}

/// One suspicion period.
#[derive(Debug, Clone, Copy)]
struct Period {
    until: Duration,
    length: Duration,
    /// The end and length of the previous period, restored if this suspicion proves unfounded.
    before: Option<(Duration, Duration)>,
    /// Cleared when the server reconnects or more credible reports contradict the suspicion.
    active: bool,
}

impl Period {
    /// Starts a new period. `earlier` is the end and length of the previous one.
    fn after(earlier: Option<(Duration, Duration)>, now: Duration) -> Self {
        let length = earlier.map_or(NODE_SUSPICION_PERIOD, |(until, length)| {
            let healthy_periods = now.saturating_sub(until).as_millis() / length.as_millis().max(1);
            // Cap the shift. After 16 halvings any period is below the minimum.
            let halved = length / (1 << healthy_periods.min(16));
            (halved * 2).clamp(NODE_SUSPICION_PERIOD, NODE_SUSPECTED_MAX)
        });
        Self { until: now + length, length, before: earlier, active: true }
    }

    fn is_running(&self, now: Duration) -> bool {
        self.active && now < self.until
    }
}

impl Suspicions {
    /// Records that `accuser` reported a failure of `node`.
    pub fn record_failure(&mut self, accuser: NodeId, node: NodeId, now: Duration) {
        self.accused.retain(|_, accusers| {
            accusers.retain(|_, until| *until > now);
            !accusers.is_empty()
        });
        self.accused.entry(node).or_default().insert(accuser, now + NODE_SUSPICION_PERIOD);
        self.reevaluate(now);
    }

    /// Re-evaluates all suspicions, because later reports can discredit the first one.
    fn reevaluate(&mut self, now: Duration) {
        self.periods.retain(|_, period| now < period.until.saturating_add(NODE_SUSPECTED_MAX * 4));
        for node in self.accused.keys().copied().collect::<Vec<_>>() {
            let known = self.periods.get(&node).copied();
            let is_running = known.is_some_and(|period| period.is_running(now));
            match (self.is_accused(node, now), known) {
                (true, Some(period)) if is_running => {
                    let until = period.until.max(now + NODE_SUSPICION_PERIOD);
                    self.periods.insert(node, Period { until, ..period });
                }
                (true, known) => {
                    let earlier = known.map(|period| (period.until, period.length));
                    self.periods.insert(node, Period::after(earlier, now));
                }
                (false, Some(period)) if is_running => match period.before {
                    Some((until, length)) => {
                        self.periods.insert(node, Period { until, length, before: None, active: false });
                    }
                    None => drop(self.periods.remove(&node)),
                },
                (false, _) => {}
            }
        }
    }

    /// Discards all failure reports by and about a server that has reconnected, because they date from its
    /// outage.
    pub fn clear(&mut self, node: NodeId) {
        self.accused.remove(&node);
        let mut cleared = vec![node];
        for (accused, accusers) in &mut self.accused {
            if accusers.remove(&node).is_some() && accusers.is_empty() {
                cleared.push(*accused);
            }
        }
        for node in cleared {
            // Keep the period's length, because reconnecting does not prove that the server is healthy.
            if let Some(period) = self.periods.get_mut(&node) {
                period.active = false;
            }
        }
    }

    fn accusers(&self, node: NodeId, now: Duration) -> impl Iterator<Item = NodeId> {
        let accusers = self.accused.get(&node).into_iter().flatten();
        accusers.filter(move |(_, until)| **until > now).map(|(by, _)| *by)
    }

    /// Number of servers with an unexpired failure report about `node`.
    pub fn accuser_count(&self, node: NodeId, now: Duration) -> usize {
        self.accusers(node, now).count()
    }

    /// Whether `node` is suspected: it is accused by a server with no more accusers than it has, or its
    /// suspicion period is still running.
    pub fn is_suspected(&self, node: NodeId, now: Duration) -> bool {
        self.is_accused(node, now) || self.periods.get(&node).is_some_and(|period| period.is_running(now))
    }

    fn is_accused(&self, node: NodeId, now: Duration) -> bool {
        let accuser_count = self.accuser_count(node, now);
        self.accusers(node, now).any(|by| self.accuser_count(by, now) <= accuser_count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(100);

    fn node(n: u128) -> NodeId {
        NodeId::from_random(n)
    }

    fn suspected_servers(suspicions: &Suspicions, now: Duration) -> Vec<u128> {
        (1..=3).filter(|n| suspicions.is_suspected(node(*n), now)).collect()
    }

    #[test]
    fn partitioned_server_is_suspected_regardless_of_order() {
        let mut suspicions = Suspicions::default();
        suspicions.record_failure(node(1), node(2), NOW);
        assert_eq!(suspected_servers(&suspicions, NOW), [2], "only one report so far");
        suspicions.record_failure(node(1), node(3), NOW);
        suspicions.record_failure(node(2), node(1), NOW);
        suspicions.record_failure(node(3), node(1), NOW);
        assert_eq!(suspected_servers(&suspicions, NOW), [1]);
    }

    #[test]
    fn mutual_reports_make_both_suspected() {
        let mut suspicions = Suspicions::default();
        suspicions.record_failure(node(1), node(2), NOW);
        suspicions.record_failure(node(2), node(1), NOW);
        assert_eq!(suspected_servers(&suspicions, NOW), [1, 2]);
    }

    #[test]
    fn failure_report_ends_on_timeout_or_reconnect() {
        let mut suspicions = Suspicions::default();
        suspicions.record_failure(node(1), node(2), NOW);
        let cleared = NOW + NODE_SUSPICION_PERIOD;
        assert_eq!(suspected_servers(&suspicions, cleared), [0; 0]);
        suspicions.record_failure(node(3), node(2), cleared);
        assert_eq!(
            (suspected_servers(&suspicions, cleared), suspicions.accuser_count(node(2), cleared)),
            (vec![2], 1)
        );
        suspicions.clear(node(2));
        assert_eq!(suspected_servers(&suspicions, cleared), [0; 0]);
        suspicions.record_failure(node(1), node(2), cleared);
        suspicions.clear(node(1));
        assert_eq!(suspected_servers(&suspicions, cleared), [0; 0]);
    }

    /// Has the other servers accuse server 1, and returns how long it is suspected.
    fn period(suspicions: &mut Suspicions, now: Duration) -> Duration {
        // Server 1 accuses the others too, and does so first.
        suspicions.record_failure(node(1), node(2), now);
        suspicions.record_failure(node(1), node(3), now);
        suspicions.record_failure(node(2), node(1), now);
        suspicions.record_failure(node(3), node(1), now);
        assert_eq!(suspected_servers(suspicions, now), [1]);
        let second = Duration::from_secs(1);
        let cleared =
            (1..).map(|n| now + second * n).find(|at| !suspicions.is_suspected(node(1), *at)).unwrap();
        assert_eq!(
            suspected_servers(suspicions, cleared),
            [0; 0],
            "the other servers are not suspected for longer"
        );
        cleared - now
    }

    #[test]
    fn repeated_failures_lengthen_suspicion() {
        let mut suspicions = Suspicions::default();
        let (mut now, mut suspicion_count) = (NOW, 0);
        let mut periods = Vec::new();
        // Simulate one day of a server that can reach the masters but no other server.
        while now < NOW + Duration::from_secs(24 * 3600) {
            let period = period(&mut suspicions, now);
            periods.push(period);
            now += period + Duration::from_secs(1);
            suspicion_count += 1;
        }
        assert_eq!(periods[..4], [1, 2, 4, 8].map(|n| NODE_SUSPICION_PERIOD * n));
        assert_eq!(periods.last(), Some(&NODE_SUSPECTED_MAX));
        assert!(suspicion_count < 60, "the server gets new volumes {suspicion_count} times a day");
        // After two healthy periods, the next one is half as long. Eventually it resets to the minimum.
        now += NODE_SUSPECTED_MAX * 2;
        assert_eq!(period(&mut suspicions, now), NODE_SUSPECTED_MAX / 2);
        now += NODE_SUSPECTED_MAX * 8;
        assert_eq!(period(&mut suspicions, now), NODE_SUSPICION_PERIOD);
        // Reconnecting does not reset the backoff.
        suspicions.clear(node(1));
        assert!(!suspicions.is_suspected(node(1), now));
        now += Duration::from_secs(1);
        assert_eq!(period(&mut suspicions, now), NODE_SUSPICION_PERIOD * 2);
    }
}
