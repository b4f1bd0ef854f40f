//! Probes the other members, and makes a sick leader stand down.
//!
//! openraft cannot step down, and its followers refuse to vote while they hear a leader. The leader therefore falls
//! silent, which Raft treats as message loss, and the others hold an ordinary election.
//!
//! A vote takes two syncs, and a candidate waits 600 ms for it at the least. Voters whose syncs take 300 ms or more
//! might therefore elect no one, and no leader stands down for them, not even on request.
//!
//! A sick member campaigns 3 s later than its range says, and refuses a leadership transfer. It is never barred
//! from campaigning, because it may have the only complete log. A member that is short of space also campaigns late
//! while any voter has ample space, and is the last choice for a transfer.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::future::join_all;
use hay_common::disk::{SYNC_SLOW, SharedDisk};
use metrics::{Label, counter, gauge};
use openraft::{BasicNode, StoredMembership};
use tokio::time::MissedTickBehavior;

use super::diagnosis::{GroupView, Sickness};
use crate::limits::{
    SICK_ROUNDS_MIN, STAND_DOWN_PAUSE_ROUNDS_MAX, STAND_DOWN_PAUSE_ROUNDS_MIN, STAND_DOWN_WAIT_ROUNDS,
};
use crate::network::Network;
use crate::network::probe::Link;
use crate::storage::types::Raft;

/// Why a leader stands down.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Cause {
    Sick(Sickness),
    Operator,
}

impl Cause {
    const ALL: [Self; 4] = [
        Self::Sick(Sickness::Network),
        Self::Sick(Sickness::Disk),
        Self::Sick(Sickness::Space),
        Self::Operator,
    ];

    fn name(self) -> &'static str {
        match self {
            Self::Sick(Sickness::Network) => "network",
            Self::Sick(Sickness::Disk) => "disk",
            Self::Sick(Sickness::Space) => "space",
            Self::Operator => "operator",
        }
    }

    fn counter(self, group: &str) -> metrics::Counter {
        counter!("hay_raft_stand_downs_total", "group" => group.to_owned(), "cause" => self.name())
    }
}

/// Falls silent until another member leads, or the wait ends. Returns the successor's id. Cancelling it resumes
/// the leadership.
pub(crate) async fn stand_down(raft: &Raft, network: &Network, cause: Cause) -> Option<u64> {
    tracing::warn!(group = network.group, cause = cause.name(), "leader is standing down");
    cause.counter(&network.group).increment(1);
    let _silence = network.election.silence();
    let mut metrics = raft.server_metrics();
    let succeeded = metrics.wait_for(|current| current.current_leader.is_some_and(|id| id != current.id));
    // On a slow network the others wait one allowance longer, and their election takes up to two more.
    let allowance = network.probes.round_trips.longest_allowance();
    let wait = network.probes.interval * STAND_DOWN_WAIT_ROUNDS + 3 * allowance;
    let succeeded = tokio::time::timeout(wait, succeeded).await;
    let successor = succeeded.ok().and_then(|current| current.ok()?.current_leader);
    if successor.is_none() {
        tracing::warn!(group = network.group, "no successor is known; resuming");
    }
    successor
}

/// Decides in which round of probes a sick leader stands down.
#[derive(Debug, Default)]
struct Schedule {
    /// Consecutive rounds as a sick leader.
    sick_rounds: u32,
    /// Rounds since the last stand-down.
    elapsed_rounds: u32,
    /// Rounds that must pass between the last stand-down and the next. 0 before the first.
    pause_rounds: u32,
}

impl Schedule {
    /// Records a round, and returns whether to stand down now.
    fn is_due(&mut self, is_sick_leader: bool) -> bool {
        self.sick_rounds = if is_sick_leader { self.sick_rounds.saturating_add(1) } else { 0 };
        self.elapsed_rounds = self.elapsed_rounds.saturating_add(1);
        if self.sick_rounds < SICK_ROUNDS_MIN || self.elapsed_rounds < self.pause_rounds {
            return false;
        }
        let is_repeated = self.elapsed_rounds < 2 * STAND_DOWN_PAUSE_ROUNDS_MAX;
        let doubled = if is_repeated { 2 * self.pause_rounds } else { 0 };
        let pause_rounds = doubled.clamp(STAND_DOWN_PAUSE_ROUNDS_MIN, STAND_DOWN_PAUSE_ROUNDS_MAX);
        *self = Self { pause_rounds, ..Self::default() };
        true
    }
}

/// State of the task that probes the group.
pub(crate) struct Monitor {
    pub(crate) raft: Raft,
    pub(crate) network: Network,
    pub(crate) disk: SharedDisk,
    /// The member's directory.
    pub(crate) dir: PathBuf,
}

impl Monitor {
    /// Runs until it is aborted. Nothing in a round waits for openraft or the disk.
    pub(crate) async fn run(self) {
        let Self { raft, network, .. } = &self;
        // Prometheus sees no increase in a counter that first appears with the value 1.
        Cause::ALL.iter().for_each(|cause| cause.counter(&network.group).increment(0));
        let mut rounds = tokio::time::interval(network.probes.interval);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut schedule = Schedule::default();
        loop {
            rounds.tick().await;
            let sickness = self.round().await;
            let is_leader = raft.server_metrics().borrow().state.is_leader();
            let sickness = sickness.filter(|_| is_leader && !network.election.is_silent());
            if schedule.is_due(sickness.is_some())
                && let Some(sickness) = sickness
            {
                // The probes continue meanwhile.
                let (raft, network) = (raft.clone(), network.clone());
                tokio::spawn(async move { stand_down(&raft, &network, Cause::Sick(sickness)).await });
            }
        }
    }

    /// Probes the other members and the disk, publishes the results, and returns whether this member is sick.
    async fn round(&self) -> Option<Sickness> {
        let (network, me) = (&self.network, self.network.member.0);
        let stored = membership(&self.raft);
        let others: Vec<_> = stored.nodes().filter(|(id, _)| **id != me).collect();
        if !others.is_empty() {
            self.probe_disk();
        }
        let probe = async |(id, node): (&u64, &BasicNode)| Some((*id, network.probe(*id, &node.addr).await?));
        let results = join_all(others.into_iter().map(probe)).await;
        network.probes.record_round(results.into_iter().flatten().collect());

        let reports = network.probes.reports();
        let view = GroupView { membership: stored.membership(), reports: &reports };
        let sickness = view.diagnose(me);
        network.election.is_sick.store(sickness.is_some(), Ordering::Relaxed);
        let campaigns_last = sickness.is_some() || view.has_less_space_than_another(me);
        network.election.campaigns_last.store(campaigns_last, Ordering::Relaxed);
        *network.election.common_sync_latency.lock() = view.common_latency();
        network.probes.syncs.times().publish(&[Label::new("role", network.group.clone())]);
        for (cause, link) in [("large_messages", Link::SmallOnly), ("unreachable", Link::Unreachable)] {
            let count = view.count_links(me, link);
            gauge!("hay_raft_faulty_links", "group" => network.group.clone(), "cause" => cause)
                .set(count as f64);
        }
        sickness
    }

    /// Also probes while another member's disk seems slow, which must not be compared with an old measurement.
    fn probe_disk(&self) {
        let (syncs, disk, dir) = (self.network.probes.syncs.clone(), self.disk.clone(), self.dir.clone());
        let is_any_slow =
            self.network.probes.reports().values().any(|report| report.pessimistic_latency > SYNC_SLOW);
        let is_due = syncs.needs_probe() || (is_any_slow && syncs.times().pending.is_zero());
        if is_due && disk.simulated_latency().is_none() {
            // The runtime waits for its blocking threads at shutdown, and this one may never return.
            let probe = move || syncs.probe(disk.as_ref(), &dir);
            if let Err(error) =
                hay_blocking::spawn_background(self.disk.as_ref(), "hay-probe".to_owned(), probe)
            {
                tracing::debug!(%error, "cannot start a disk probe");
            }
        }
    }
}

/// The membership as openraft last published it, which is available even while openraft waits for the disk.
pub(crate) fn membership(raft: &Raft) -> Arc<StoredMembership<u64, BasicNode>> {
    raft.server_metrics().borrow().membership_config.clone()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The rounds, out of `count`, in which a leader stands down that is sick in the rounds that `is_sick` accepts.
    fn stand_downs(count: u32, is_sick: impl Fn(u32) -> bool) -> Vec<u32> {
        let mut schedule = Schedule::default();
        (1..=count).filter(|round| schedule.is_due(is_sick(*round))).collect()
    }

    #[test]
    fn brief_sickness_is_ignored() {
        assert_eq!(stand_downs(100, |round| round % SICK_ROUNDS_MIN != 0), [0; 0]);
    }

    #[test]
    fn pause_doubles_up_to_its_limit_and_resets_after_a_long_time() {
        assert_eq!(stand_downs(2000, |_| true), [3, 13, 33, 73, 153, 313, 633, 1273, 1913]);
        assert_eq!(stand_downs(3020, |round| !(100..=3000).contains(&round)), [3, 13, 33, 73, 3003, 3013]);
    }
}
