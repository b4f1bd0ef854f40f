//! Tracks whether this member may serve requests: it must be the leader, have caught up, and be in contact
//! with a quorum.
//!
//! A leader with other voters stops serving after four heartbeats in which no quorum has answered, or in which its
//! disk has blocked it. openraft would keep it as the leader. It serves again as soon as a quorum answers.

use std::sync::Arc;
use std::time::Duration;

use openraft::{RaftMetrics, ServerState};
use tokio::sync::watch;

use super::members::Members;
use super::tenure::{Service, Tenure};
use crate::error::MembersError;
use crate::limits::{METRICS_POLL_INTERVAL, RAFT_BACKOFF_MAX};
use crate::network::probe::{Probes, sync_allowance};
use crate::storage::health::Health;
use crate::storage::types::{Batch, Raft, Vote};

/// State of the task that tracks leadership.
pub(crate) struct Leadership {
    pub(crate) group: String,
    pub(crate) raft: Raft,
    pub(crate) members: Members,
    pub(crate) health: Arc<Health>,
    /// This member's advertised address. Empty if no other member needs to reach it.
    pub(crate) address: String,
    /// The leader stops serving if no quorum has answered for this long.
    pub(crate) quorum_timeout: Duration,
    pub(crate) probes: Arc<Probes>,
}

/// The channels on which the leadership is published.
pub(crate) struct Publisher {
    group: String,
    /// The term in which this member leads. Set once an entry of that term is applied locally, which implies
    /// that all acknowledged entries are applied.
    pub(crate) ready: watch::Sender<Option<u64>>,
    /// The term of the [`Tenure`].
    pub(crate) tenure_term: watch::Sender<Option<u64>>,
    tenure: Tenure,
    /// The last term in which this member served.
    served_term: Option<u64>,
}

/// Clears the channels however the task ends, so that no caller keeps acting as the leader.
impl Drop for Publisher {
    fn drop(&mut self) {
        self.publish(Service::Off, Duration::ZERO);
    }
}

impl Publisher {
    pub(crate) fn new(group: String) -> Self {
        let (ready, tenure_term) = (watch::Sender::new(None), watch::Sender::new(None));
        Self { group, ready, tenure_term, tenure: Tenure::default(), served_term: None }
    }

    fn publish(&mut self, service: Service, now: Duration) {
        let change = self.update(service, now);
        let group = &self.group;
        match change {
            Some(Change::Elected(term)) => tracing::info!(group, term, "became leader"),
            Some(Change::Resumed(term)) => tracing::info!(group, term, "leader is serving again"),
            Some(Change::Stalled(term)) => {
                tracing::warn!(group, term, "leader is not serving: its quorum or its disk does not answer");
            }
            None => {}
        }
    }

    /// Sets the channels, and returns what to log.
    fn update(&mut self, service: Service, now: Duration) -> Option<Change> {
        let set = |channel: &watch::Sender<Option<u64>>, term: Option<u64>| {
            channel.send_if_modified(|current| std::mem::replace(current, term) != term)
        };
        let ready_term = match service {
            Service::Serving(term) => Some(term),
            Service::Stalled(_) | Service::Off => None,
        };
        set(&self.tenure_term, self.tenure.update(service, now));
        if !set(&self.ready, ready_term) {
            return None;
        }
        match service {
            Service::Serving(term) if self.served_term == Some(term) => Some(Change::Resumed(term)),
            Service::Serving(term) => {
                self.served_term = Some(term);
                Some(Change::Elected(term))
            }
            Service::Stalled(term) => Some(Change::Stalled(term)),
            Service::Off => None,
        }
    }
}

/// A change of the leadership that is logged. The numbers are terms.
#[derive(Debug, PartialEq, Eq)]
enum Change {
    Elected(u64),
    Stalled(u64),
    Resumed(u64),
}

impl Leadership {
    /// Watches the group until it stops.
    pub(crate) async fn watch(self, mut publisher: Publisher) {
        let mut publish = |service| publisher.publish(service, self.members.clock.monotonic());
        let mut metrics = self.raft.metrics();
        let mut caught_up = None;
        // openraft does nothing while it is blocked on the disk: it sends no heartbeats, and its metrics are
        // stale. Other voters may elect a new leader meanwhile.
        let mut is_blocked = false;
        loop {
            let (role, term, alone, has_quorum, stopped) = {
                let current = metrics.borrow_and_update();
                (
                    (current.state, current.vote),
                    current.state.is_leader().then_some(current.current_term),
                    current.membership_config.voter_ids().all(|id| id == current.id),
                    !is_blocked && self.has_quorum_contact(&current),
                    current.running_state.is_err(),
                )
            };
            if stopped {
                break;
            }
            if term.is_some() && term != caught_up {
                publish(Service::Off);
                caught_up = self.catch_up(&mut metrics, term).await;
                if caught_up.is_some() {
                    self.reconcile();
                    is_blocked = false;
                    continue;
                }
            }
            let service = match term.filter(|_| term == caught_up) {
                None => Service::Off,
                Some(term) if alone => Service::Serving(term),
                Some(_) if !self.health.serves_reads() || self.members.election.is_silent() => Service::Off,
                Some(term) if has_quorum => Service::Serving(term),
                Some(term) => Service::Stalled(term),
            };
            publish(service);
            if term.is_none() || matches!(service, Service::Serving(_)) {
                self.pause_while(role).await;
            }
            is_blocked = match tokio::time::timeout(self.current_quorum_timeout(), metrics.changed()).await {
                Ok(Ok(())) => false,
                Ok(Err(_)) => break,
                Err(_) => true,
            };
        }
    }

    /// Waits for [`METRICS_POLL_INTERVAL`], unless this member's role or vote changes or the group stops.
    async fn pause_while(&self, role: (ServerState, Vote)) {
        let mut server = self.raft.server_metrics();
        let has_changed = server.wait_for(|current| (current.state, current.vote) != role);
        let _ = tokio::time::timeout(METRICS_POLL_INTERVAL, has_changed).await;
    }

    /// Whether a quorum has answered recently. openraft does not make an isolated leader step down, although
    /// that leader can neither commit entries nor confirm reads.
    fn has_quorum_contact(&self, current: &RaftMetrics<u64, openraft::BasicNode>) -> bool {
        let since_quorum_ack = current.millis_since_quorum_ack.map(Duration::from_millis);
        since_quorum_ack.is_some_and(|since_quorum_ack| since_quorum_ack <= self.current_quorum_timeout())
    }

    /// If the voters are distant or all have slow disks, their answers come late, and so do their campaigns.
    fn current_quorum_timeout(&self) -> Duration {
        let for_syncs = sync_allowance(*self.members.election.common_sync_latency.lock());
        self.quorum_timeout + for_syncs + self.probes.round_trips.longest_allowance()
    }

    /// Commits an empty entry, because openraft does not report when its own first entry of the term is
    /// applied. Returns the term, or `None` if leadership was lost meanwhile.
    async fn catch_up(
        &self,
        metrics: &mut watch::Receiver<RaftMetrics<u64, openraft::BasicNode>>,
        term: Option<u64>,
    ) -> Option<u64> {
        let written = self.raft.client_write(Batch::default());
        tokio::pin!(written);
        loop {
            tokio::select! {
                written = &mut written => return match written {
                    Ok(written) if Some(written.log_id.leader_id.term) == term => term,
                    Ok(_) => None,
                    Err(error) => {
                        tracing::debug!(group = self.group, %error, "leadership lost before catching up");
                        None
                    }
                },
                changed = metrics.changed() => {
                    let current = metrics.borrow();
                    let leader_term = current.state.is_leader().then_some(current.current_term);
                    // A write from a term that has ended may never be answered.
                    if changed.is_err() || leader_term != term || current.running_state.is_err() {
                        return None;
                    }
                }
            }
        }
    }

    /// Completes any membership change that the previous leader left unfinished, and updates this member's
    /// recorded address.
    fn reconcile(&self) {
        let (members, address) = (self.members.clone(), self.address.clone());
        tokio::spawn(async move {
            while let Err(error) = members.reconcile(&address).await {
                tracing::debug!(%error, "membership reconciliation failed");
                // A member that was waiting for a leader may have just asked to join. Retry in that case.
                if !matches!(error, MembersError::InProgress) {
                    return;
                }
                tokio::time::sleep(RAFT_BACKOFF_MAX).await;
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn election_is_logged_once_in_each_term() {
        let steps = [
            (Service::Serving(1), Some(Change::Elected(1))),
            (Service::Serving(1), None),
            (Service::Stalled(1), Some(Change::Stalled(1))),
            (Service::Stalled(1), None),
            (Service::Serving(1), Some(Change::Resumed(1))),
            // It stands down, and finds no successor.
            (Service::Off, None),
            (Service::Serving(1), Some(Change::Resumed(1))),
            (Service::Off, None),
            (Service::Serving(3), Some(Change::Elected(3))),
        ];
        let mut publisher = Publisher::new("test".to_owned());
        for (step, (service, change)) in steps.into_iter().enumerate() {
            assert_eq!(publisher.update(service, Duration::ZERO), change, "step {step}");
        }
    }
}
