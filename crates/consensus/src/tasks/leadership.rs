//! Tracks whether this member may serve requests: it must be the leader, have caught up, and be in contact
//! with a quorum.

use std::sync::Arc;
use std::time::Duration;

use openraft::{RaftMetrics, ServerState};
use tokio::sync::watch;

use super::members::Members;
use crate::error::MembersError;
use crate::limits::{METRICS_POLL_INTERVAL, RAFT_BACKOFF_MAX};
use crate::network::probe::sync_allowance;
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
    /// The term in which this member leads. Set once an entry of that term is applied locally, which implies
    /// that all acknowledged entries are applied.
    pub(crate) ready: watch::Sender<Option<u64>>,
}

/// Clears `ready` however the task ends, so that no caller keeps acting as the leader.
impl Drop for Leadership {
    fn drop(&mut self) {
        self.publish(None);
    }
}

impl Leadership {
    /// Watches the group until it stops.
    pub(crate) async fn watch(self) {
        let mut metrics = self.raft.metrics();
        let mut caught_up = None;
        loop {
            let (role, term, alone, may_serve, stopped) = {
                let current = metrics.borrow_and_update();
                let leader_term = current.state.is_leader().then_some(current.current_term);
                let alone = current.membership_config.voter_ids().all(|id| id == current.id);
                (
                    (current.state, current.vote),
                    leader_term,
                    alone,
                    alone
                        || (self.has_quorum_contact(&current)
                            && self.health.serves_reads()
                            && !self.members.election.is_silent()),
                    current.running_state.is_err(),
                )
            };
            if stopped {
                break;
            }
            if term.is_some() && term != caught_up {
                self.publish(None);
                caught_up = self.catch_up(&mut metrics, term).await;
                if caught_up.is_some() {
                    self.reconcile();
                    continue;
                }
            }
            self.publish(caught_up.filter(|_| term == caught_up && may_serve));
            if term.is_none() || (term == caught_up && may_serve) {
                self.pause_while(role).await;
            }
            let changed = match tokio::time::timeout(self.current_quorum_timeout(), metrics.changed()).await {
                Ok(changed) => changed,
                Err(_) => {
                    // openraft does nothing while it is blocked on the disk: it sends no heartbeats, and its
                    // metrics are stale. Other voters may elect a new leader meanwhile.
                    if !alone {
                        self.publish(None);
                    }
                    metrics.changed().await
                }
            };
            if changed.is_err() {
                break;
            }
        }
    }

    /// Waits for [`METRICS_POLL_INTERVAL`], unless this member's role or vote changes or the group stops.
    async fn pause_while(&self, role: (ServerState, Vote)) {
        let mut server = self.raft.server_metrics();
        let has_changed = server.wait_for(|current| (current.state, current.vote) != role);
        let _ = tokio::time::timeout(METRICS_POLL_INTERVAL, has_changed).await;
    }

    fn publish(&self, term: Option<u64>) {
        let changed = self.ready.send_if_modified(|current| std::mem::replace(current, term) != term);
        if changed && let Some(term) = term {
            tracing::info!(group = self.group, term, "became leader");
        }
    }

    /// Whether a quorum has answered recently. openraft does not make an isolated leader step down, although
    /// that leader can neither commit entries nor confirm reads.
    fn has_quorum_contact(&self, current: &RaftMetrics<u64, openraft::BasicNode>) -> bool {
        let since_quorum_ack = current.millis_since_quorum_ack.map(Duration::from_millis);
        since_quorum_ack.is_some_and(|since_quorum_ack| since_quorum_ack <= self.current_quorum_timeout())
    }

    /// If all voters have slow disks, their answers come late, and so do their campaigns.
    fn current_quorum_timeout(&self) -> Duration {
        self.quorum_timeout + sync_allowance(*self.members.election.common_sync_latency.lock())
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
