//! Decides which servers are suspected, based on the replica failures that servers report about each other.
//!
//! Two servers that cannot reach each other blame each other, and a partitioned server blames all its peers.
//! The server with more accusers is therefore trusted less.
//!
//! A server that fails again whenever its suspicion expires would keep getting new volumes. Each suspicion
//! period is therefore twice as long as the last, and is halved for every period of that length in which the
//! server was healthy.

use std::collections::HashMap;
use std::time::Duration;

use hay_common::ids::NodeId;
use hay_common::limits::NODE_SUSPECTED;

use crate::limits::NODE_SUSPECTED_MAX;

/// Failure reports between servers, and the resulting suspicion periods.
#[derive(Debug, Default)]
pub struct Suspicions {
    /// The expiry time of each report, by accused server and then by accuser.
    accused: HashMap<NodeId, HashMap<NodeId, Duration>>,
    /// The current or most recent suspicion period of each server.
    terms: HashMap<NodeId, Term>,
}

/// One suspicion period.
#[derive(Debug, Clone, Copy)]
struct Term {
    until: Duration,
    length: Duration,
    /// The end and length of the previous period, restored if this suspicion proves unfounded.
    before: Option<(Duration, Duration)>,
    /// Cleared when the server reconnects or more credible reports contradict the suspicion.
    holds: bool,
}

impl Term {
    /// Starts a new period. `earlier` is the end and length of the previous one.
    fn after(earlier: Option<(Duration, Duration)>, now: Duration) -> Self {
        let length = earlier.map_or(NODE_SUSPECTED, |(until, length)| {
            let well = now.saturating_sub(until).as_millis() / length.as_millis().max(1);
            // Cap the shift. After 16 halvings any period is below the minimum.
            let halved = length / (1 << well.min(16));
            (halved * 2).clamp(NODE_SUSPECTED, NODE_SUSPECTED_MAX)
        });
        Self { until: now + length, length, before: earlier, holds: true }
    }

    fn runs(&self, now: Duration) -> bool {
        self.holds && now < self.until
    }
}

impl Suspicions {
    /// Records that `by` reported a failure of `node`.
    pub fn accuse(&mut self, by: NodeId, node: NodeId, now: Duration) {
        self.accused.retain(|_, accusers| {
            accusers.retain(|_, until| *until > now);
            !accusers.is_empty()
        });
        self.accused.entry(node).or_default().insert(by, now + NODE_SUSPECTED);
        self.judge(now);
    }

    /// Re-evaluates all suspicions, because later reports can discredit the first one.
    fn judge(&mut self, now: Duration) {
        self.terms.retain(|_, term| now < term.until.saturating_add(NODE_SUSPECTED_MAX * 4));
        for node in self.accused.keys().copied().collect::<Vec<_>>() {
            let known = self.terms.get(&node).copied();
            let runs = known.is_some_and(|term| term.runs(now));
            match (self.is_accused(node, now), known) {
                (true, Some(term)) if runs => {
                    let until = term.until.max(now + NODE_SUSPECTED);
                    self.terms.insert(node, Term { until, ..term });
                }
                (true, known) => {
                    let earlier = known.map(|term| (term.until, term.length));
                    self.terms.insert(node, Term::after(earlier, now));
                }
                (false, Some(term)) if runs => match term.before {
                    Some((until, length)) => {
                        self.terms.insert(node, Term { until, length, before: None, holds: false });
                    }
                    None => drop(self.terms.remove(&node)),
                },
                (false, _) => {}
            }
        }
    }

    /// Discards all failure reports by and about a server that has reconnected, because they date from its
    /// outage.
    pub fn acquit(&mut self, node: NodeId) {
        self.accused.remove(&node);
        let mut over = vec![node];
        for (accused, accusers) in &mut self.accused {
            if accusers.remove(&node).is_some() && accusers.is_empty() {
                over.push(*accused);
            }
        }
        for node in over {
            // Keep the period's length, because reconnecting does not prove that the server is healthy.
            if let Some(term) = self.terms.get_mut(&node) {
                term.holds = false;
            }
        }
    }

    fn accusers(&self, node: NodeId, now: Duration) -> impl Iterator<Item = NodeId> {
        let accusers = self.accused.get(&node).into_iter().flatten();
        accusers.filter(move |(_, until)| **until > now).map(|(by, _)| *by)
    }

    /// Number of servers with an unexpired failure report about `node`.
    pub fn weight(&self, node: NodeId, now: Duration) -> usize {
        self.accusers(node, now).count()
    }

    /// Whether `node` is suspected: it is accused by a server with no more accusers than it has, or its
    /// suspicion period is still running.
    pub fn failed(&self, node: NodeId, now: Duration) -> bool {
        self.is_accused(node, now) || self.terms.get(&node).is_some_and(|term| term.runs(now))
    }

    fn is_accused(&self, node: NodeId, now: Duration) -> bool {
        let weight = self.weight(node, now);
        self.accusers(node, now).any(|by| self.weight(by, now) <= weight)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Duration = Duration::from_secs(100);

    fn node(n: u128) -> NodeId {
        NodeId::from_random(n)
    }

    fn failed(suspicions: &Suspicions, now: Duration) -> Vec<u128> {
        (1..=3).filter(|n| suspicions.failed(node(*n), now)).collect()
    }

    #[test]
    fn the_one_that_is_cut_off_is_found_whoever_speaks_first() {
        let mut suspicions = Suspicions::default();
        suspicions.accuse(node(1), node(2), NOW);
        assert_eq!(failed(&suspicions, NOW), [2], "nobody has said anything else");
        suspicions.accuse(node(1), node(3), NOW);
        suspicions.accuse(node(2), node(1), NOW);
        suspicions.accuse(node(3), node(1), NOW);
        assert_eq!(failed(&suspicions, NOW), [1]);
    }

    #[test]
    fn between_two_nobody_is_right() {
        let mut suspicions = Suspicions::default();
        suspicions.accuse(node(1), node(2), NOW);
        suspicions.accuse(node(2), node(1), NOW);
        assert_eq!(failed(&suspicions, NOW), [1, 2]);
    }

    #[test]
    fn an_accusation_ends_with_its_time_and_with_a_return_of_either() {
        let mut suspicions = Suspicions::default();
        suspicions.accuse(node(1), node(2), NOW);
        let over = NOW + NODE_SUSPECTED;
        assert_eq!(failed(&suspicions, over), [0; 0]);
        suspicions.accuse(node(3), node(2), over);
        assert_eq!((failed(&suspicions, over), suspicions.weight(node(2), over)), (vec![2], 1));
        suspicions.acquit(node(2));
        assert_eq!(failed(&suspicions, over), [0; 0]);
        suspicions.accuse(node(1), node(2), over);
        suspicions.acquit(node(1));
        assert_eq!(failed(&suspicions, over), [0; 0]);
    }

    /// Has the other servers accuse server 1, and returns how long it is suspected.
    fn term(suspicions: &mut Suspicions, now: Duration) -> Duration {
        // Server 1 accuses the others too, and does so first.
        suspicions.accuse(node(1), node(2), now);
        suspicions.accuse(node(1), node(3), now);
        suspicions.accuse(node(2), node(1), now);
        suspicions.accuse(node(3), node(1), now);
        assert_eq!(failed(suspicions, now), [1]);
        let second = Duration::from_secs(1);
        let over = (1..).map(|n| now + second * n).find(|at| !suspicions.failed(node(1), *at)).unwrap();
        assert_eq!(failed(suspicions, over), [0; 0], "the others no longer than that");
        over - now
    }

    #[test]
    fn who_fails_again_and_again_is_avoided_for_longer_each_time() {
        let mut suspicions = Suspicions::default();
        let (mut now, mut made) = (NOW, 0);
        let mut terms = Vec::new();
        // Simulate one day of a server that can reach the masters but no other server.
        while now < NOW + Duration::from_secs(24 * 3600) {
            let term = term(&mut suspicions, now);
            terms.push(term);
            now += term + Duration::from_secs(1);
            made += 1;
        }
        assert_eq!(terms[..4], [1, 2, 4, 8].map(|n| NODE_SUSPECTED * n));
        assert_eq!(terms.last(), Some(&NODE_SUSPECTED_MAX));
        assert!(made < 60, "{made} times a day it gets new volumes");
        // After two healthy periods, the next one is half as long. Eventually it resets to the minimum.
        now += NODE_SUSPECTED_MAX * 2;
        assert_eq!(term(&mut suspicions, now), NODE_SUSPECTED_MAX / 2);
        now += NODE_SUSPECTED_MAX * 8;
        assert_eq!(term(&mut suspicions, now), NODE_SUSPECTED);
        // Reconnecting does not reset the backoff.
        suspicions.acquit(node(1));
        assert!(!suspicions.failed(node(1), now));
        now += Duration::from_secs(1);
        assert_eq!(term(&mut suspicions, now), NODE_SUSPECTED * 2);
    }
}
