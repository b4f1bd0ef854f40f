//! The public handle to a Raft group.

mod archive;
pub(crate) mod change_members;
mod follower;
mod hand_over;
mod integrity;
pub(crate) mod member_scrub;
pub(crate) mod newcomer;
mod receive;
pub(crate) mod rejoin;
mod retry;
pub(crate) mod start;
pub(crate) mod status;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::try_join_all;
use hay_common::disk::DirLock;
use hay_common::ids::MemberId;
use parking_lot::Mutex;
use tokio::sync::{broadcast, mpsc, oneshot, watch};
use tokio::task::JoinHandle;

use self::receive::Receiver;
use crate::error::{Leader, MembersError, ProposeError, ReadError, Rejection, ShutdownError};
use crate::limits::{COMMAND_BYTES_MAX, LOG_ASYNC_SYNC_EVERY, SNAPSHOT_POLL_INTERVAL};
use crate::network::Network;
use crate::storage::apply::Applier;
use crate::storage::health::{Health, Part, Response};
use crate::storage::log::{LogHandle, Request};
use crate::storage::open::stop_threads;
use crate::storage::snapshot::PinnedSnapshot;
use crate::storage::types::{ApplyProgress, Raft};
use crate::tasks::barrier::WaitingRead;
use crate::tasks::follower_reads::FollowerRead;
use crate::tasks::integrity::Guardian;
use crate::tasks::members::Members;
use crate::tasks::proposer::{BatchDelay, ProposalCounters, QueuedCommand};
use crate::tasks::read_index::ReadIndex;
use crate::transport::{Acks, CallKind, Envelope, IncomingParts};

/// How long a shutdown waits for queued commands to finish.
const SHUTDOWN_WAIT: Duration = Duration::from_secs(3);

/// Handle to a Raft group. Cheap to clone. Stop the group with [`Group::shutdown`].
#[derive(Clone)]
pub struct Group {
    pub(crate) inner: Arc<Inner>,
}

pub(crate) struct Inner {
    pub(crate) name: String,
    pub(crate) member: MemberId,
    pub(crate) raft: Raft,
    pub(crate) log: LogHandle,
    pub(crate) applier: Applier,
    pub(crate) counters: Arc<ProposalCounters>,
    pub(crate) ready: watch::Receiver<Option<u64>>,
    pub(crate) tenure: watch::Receiver<Option<u64>>,
    /// Why this member is still waiting to bootstrap or join the group.
    pub(crate) wait_reason: watch::Receiver<Option<String>>,
    pub(crate) members: Members,
    pub(crate) network: Network,
    pub(crate) receiver: Arc<Receiver>,
    /// `None` once the group shuts down.
    pub(crate) proposals: Mutex<Option<mpsc::Sender<QueuedCommand>>>,
    pub(crate) reads: Mutex<Option<mpsc::Sender<WaitingRead>>>,
    pub(crate) follower_reads: mpsc::Sender<FollowerRead>,
    pub(crate) read_index: ReadIndex,
    pub(crate) notes: broadcast::Sender<Bytes>,
    pub(crate) batch_delay: Arc<BatchDelay>,
    pub(crate) proposer: Mutex<Option<JoinHandle<()>>>,
    /// Closes when the proposer has answered its last command.
    pub(crate) proposer_running: watch::Receiver<()>,
    /// Whether this member has given up its leadership in [`Group::hand_over`].
    pub(crate) has_resigned: AtomicBool,
    pub(crate) tasks: Vec<JoinHandle<()>>,
    pub(crate) health: Arc<Health>,
    pub(crate) guardian: Arc<Guardian>,
    pub(crate) integrity_tasks: Mutex<Vec<JoinHandle<()>>>,
    pub(crate) lock: Mutex<Option<Box<dyn DirLock>>>,
}

impl Group {
    /// Commits `command` durably on a quorum, applies it and returns its reply. Queued commands share one log
    /// entry and one sync. A queued command is proposed even if the caller stops waiting.
    ///
    /// # Errors
    /// See [`ProposeError`]. After `Unknown` or `Stopped`, the command may or may not have been applied.
    pub async fn propose(&self, command: Bytes) -> Result<Bytes, ProposeError> {
        let group = || self.inner.name.clone();
        if command.len() > COMMAND_BYTES_MAX {
            return Err(ProposeError::TooLarge { bytes: command.len(), max: COMMAND_BYTES_MAX });
        }
        let stopped = || {
            let reason = self.stop_reason().unwrap_or_else(|| "it was shut down".to_owned());
            ProposeError::Stopped { group: group(), reason }
        };
        if let Some(damage) = self.inner.health.damage() {
            return Err(if damage.response == Response::ReadOnly {
                let reason = format!("the metadata is damaged: {}", damage.describe());
                ProposeError::Stopped { group: group(), reason }
            } else {
                ProposeError::NotLeader { group: group(), leader: self.other_leader() }
            });
        }
        let Some(queue) = self.inner.proposals.lock().clone() else {
            let not_leader = ProposeError::NotLeader { group: group(), leader: self.other_leader() };
            return Err(if self.has_resigned() { not_leader } else { stopped() });
        };
        if self.inner.log.shared.disk_space.is_full() {
            return Err(ProposeError::Full(group()));
        }
        let is_leader = self.inner.raft.server_metrics().borrow().state.is_leader();
        if (!is_leader || self.inner.network.election.is_silent()) && self.stop_reason().is_none() {
            // Fail now instead of queuing after proposals that are still in flight from an earlier term.
            return Err(ProposeError::NotLeader { group: group(), leader: self.leader() });
        }
        let (reply, response) = oneshot::channel();
        queue.try_send(QueuedCommand { command, reply }).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => ProposeError::Overloaded(group()),
            mpsc::error::TrySendError::Closed(_) => stopped(),
        })?;
        self.inner.batch_delay.on_enqueue(queue.max_capacity() - queue.capacity());
        drop(queue);
        response.await.map_err(|_| stopped())?
    }

    /// Waits until the local state contains every write acknowledged before the call, which makes a following
    /// read linearizable. A quorum must confirm this member's leadership after the call starts. A sole voter
    /// returns immediately.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub async fn read_barrier(&self) -> Result<(), ReadError> {
        let group = || self.inner.name.clone();
        let stopped = || {
            let reason = self.stop_reason().unwrap_or_else(|| "it was shut down".to_owned());
            ReadError::Stopped { group: group(), reason }
        };
        if !self.inner.health.serves_reads() {
            return Err(ReadError::NotLeader { group: group(), leader: self.other_leader() });
        }
        if self.is_only_voter_and_leader() && !self.inner.read_index.may_trail_follower() {
            // No other member can have committed anything, and replies are sent only after their commands are
            // applied. A voter that was just removed may have served reads from entries that are not applied here.
            return Ok(());
        }
        if self.has_resigned() || self.inner.network.election.is_silent() {
            return Err(ReadError::NotLeader { group: group(), leader: self.other_leader() });
        }
        let Some(queue) = self.inner.reads.lock().clone() else { return Err(stopped()) };
        let (reply, response) = oneshot::channel();
        queue.try_send(reply).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => ReadError::Overloaded(group()),
            mpsc::error::TrySendError::Closed(_) => stopped(),
        })?;
        response.await.map_err(|_| stopped())?.map_err(|error| match error {
            // openraft may name a leader that has long been silent.
            ReadError::NotLeader { group, .. } => ReadError::NotLeader { group, leader: self.other_leader() },
            other => other,
        })
    }

    fn has_resigned(&self) -> bool {
        self.inner.has_resigned.load(Ordering::Acquire)
    }

    fn other_leader(&self) -> Option<Leader> {
        self.leader().filter(|leader| leader.member != self.inner.member)
    }

    fn is_only_voter_and_leader(&self) -> bool {
        let ready = *self.inner.ready.borrow();
        let metrics = self.inner.raft.server_metrics();
        let current = metrics.borrow();
        let mut voters = current.membership_config.voter_ids();
        // The channel closes when openraft stops. `ready` is cleared only later, by another task.
        let is_running = metrics.has_changed().is_ok();
        is_running
            && ready.is_some()
            && current.state.is_leader()
            && voters.next() == Some(self.inner.member.0)
            && voters.next().is_none()
            && self.inner.proposals.lock().is_some()
    }

    /// Watches the term in which this member is the leader and has caught up, or `None` while it is not.
    /// Intended for work that runs only on the leader.
    pub fn leading(&self) -> watch::Receiver<Option<u64>> {
        self.inner.ready.clone()
    }

    /// Like [`Group::leading`], but unchanged by a stall of a few seconds within one term. Intended for work that is
    /// costly to restart. Another member may lead during such a stall.
    pub fn tenure(&self) -> watch::Receiver<Option<u64>> {
        self.inner.tenure.clone()
    }

    /// The current leader, unless it has been silent for an election timeout.
    pub fn leader(&self) -> Option<Leader> {
        let metrics = self.inner.raft.server_metrics();
        let current = metrics.borrow();
        let leader = self.inner.network.election.live_leader(self.inner.member, current.current_leader);
        Leader::of(leader, leader.and_then(|id| current.membership_config.membership().get_node(&id)))
    }

    /// The leader's address, if known.
    pub fn leader_address(&self) -> Option<String> {
        self.leader().map(|leader| leader.address).filter(|address| !address.is_empty())
    }

    /// This member's id.
    pub fn member(&self) -> MemberId {
        self.inner.member
    }

    /// The name of the group.
    pub fn name(&self) -> &str {
        &self.inner.name
    }

    /// Adds `member` at `address` as a learner, replacing any earlier learner at that address. New members
    /// request this themselves.
    ///
    /// # Errors
    /// See [`MembersError`].
    pub async fn add_learner(&self, member: MemberId, address: &str) -> Result<(), MembersError> {
        self.inner.members.add_learner(member, address).await
    }

    /// Checks the preconditions of [`Group::promote`] without changing anything.
    ///
    /// # Errors
    /// See [`MembersError`].
    pub fn check_promote(&self, member: MemberId) -> Result<(), MembersError> {
        self.inner.members.check_promote(member)
    }

    /// Checks the preconditions of [`Group::remove_member`] without changing anything.
    ///
    /// # Errors
    /// See [`MembersError`].
    pub fn check_remove(&self, member: MemberId) -> Result<(), MembersError> {
        self.inner.members.check_remove(member).map(drop)
    }

    /// Promotes a learner that has caught up to voter.
    ///
    /// # Errors
    /// See [`MembersError`].
    pub async fn promote(&self, member: MemberId) -> Result<(), MembersError> {
        self.inner.members.promote(member).await
    }

    /// Removes a member. It must not return under the same id, but may rejoin with an empty directory.
    ///
    /// # Errors
    /// See [`MembersError`]. The removal is rejected if it would leave no reachable quorum.
    pub async fn remove_member(&self, member: MemberId) -> Result<(), MembersError> {
        self.inner.members.remove(member).await
    }

    /// Queries all other members, including learners, and returns the newest command version that every state
    /// machine supports. A member that joins later finds the agreed version in the log.
    ///
    /// # Errors
    /// Names the member that did not answer, and the cause.
    pub async fn min_state_version(&self) -> Result<u8, String> {
        let inner = &self.inner;
        let others: Vec<(MemberId, String)> = {
            let metrics = inner.raft.server_metrics();
            let current = metrics.borrow();
            let all = current.membership_config.nodes().map(|(id, node)| (MemberId(*id), node.addr.clone()));
            all.filter(|(id, _)| *id != inner.member).collect()
        };
        let requests = others.iter().map(|(id, address)| async move {
            let reply = inner.network.describe(address, Some(*id)).await;
            reply
                .map(|reply| reply.state_version)
                .map_err(|reason| format!("{address} did not report its version: {reason}"))
        });
        let versions = try_join_all(requests).await?;
        Ok(versions.into_iter().fold(inner.receiver.state_version, u8::min))
    }

    /// Handles a message from another member and returns the encoded reply.
    ///
    /// # Errors
    /// See [`Rejection`].
    pub async fn receive(&self, kind: CallKind, envelope: Envelope) -> Result<Bytes, Rejection> {
        self.inner.receiver.call(self, kind, envelope).await
    }

    /// Receives a snapshot from another member as a stream of parts.
    ///
    /// # Errors
    /// See [`Rejection`]. Later failures are reported in the returned stream.
    pub async fn receive_snapshot(&self, parts: IncomingParts) -> Result<Acks, Rejection> {
        self.inner.receiver.clone().snapshot(parts).await
    }

    /// Requests a snapshot now. Does not wait for it to be built.
    ///
    /// # Errors
    /// Fails if the group has stopped.
    pub async fn snapshot(&self) -> Result<(), ProposeError> {
        let requested = self.inner.raft.trigger().snapshot().await;
        requested.map_err(|e| ProposeError::Stopped { group: self.inner.name.clone(), reason: e.to_string() })
    }

    /// Returns a snapshot that contains everything this member applied before the call, building one if
    /// necessary.
    ///
    /// # Errors
    /// Fails if the group has stopped.
    pub async fn fresh_snapshot(&self) -> Result<PinnedSnapshot, ProposeError> {
        let ApplyProgress::At(applied) = *self.inner.applier.progress().borrow() else {
            let reason = "the state machine has failed".to_owned();
            return Err(ProposeError::Stopped { group: self.inner.name.clone(), reason });
        };
        loop {
            let current = self.inner.receiver.snapshots.current();
            if let Some(current) = current.filter(|current| current.meta.last_log_id >= applied) {
                return Ok(PinnedSnapshot(current));
            }
            // A snapshot already in progress may be too old, so request one on every iteration.
            self.snapshot().await?;
            tokio::time::sleep(SNAPSHOT_POLL_INTERVAL).await;
        }
    }

    pub(crate) fn stop_reason(&self) -> Option<String> {
        self.inner.raft.metrics().borrow().running_state.as_ref().err().map(ToString::to_string)
    }

    /// Waits until the group has stopped, for any reason. A stopped group does nothing until the next start.
    /// If a restart can repair the damage that stopped it, only [`Group::wait_damaged`] resolves. A caller that
    /// polls both in turn therefore cannot miss the restart.
    pub async fn wait_stopped(&self) {
        // This is the openraft channel that changes least often, so the waiter does not wake for every entry.
        // It closes when openraft stops, even after a panic.
        let mut metrics = self.inner.raft.server_metrics();
        while metrics.changed().await.is_ok() {}
        if self.inner.receiver.discoveries.is_superseded() {
            return std::future::pending().await;
        }
        if self.inner.health.response().is_some() {
            let is_final = |response| matches!(response, Response::ReadOnly | Response::OutOfService);
            self.inner.health.wait_for(|damage| is_final(damage.response)).await;
        }
    }

    /// Waits until this member has stopped because a forced recovery has superseded its group, and has recorded
    /// that. Returns the explanation. [`Group::wait_stopped`] then never resolves.
    pub async fn wait_superseded(&self) -> String {
        let mut superseded = self.inner.receiver.discoveries.superseded.subscribe();
        // `self` holds the sender, so the channel cannot close.
        let reason = superseded.wait_for(Option::is_some).await;
        reason.ok().and_then(|reason| reason.clone()).unwrap_or_default()
    }

    /// Finishes queued commands, stops the threads, closes the files and releases the directory lock. Drops
    /// the state machine.
    ///
    /// # Errors
    /// Fails if the group had already stopped because of an error.
    pub async fn shutdown(&self) -> Result<(), ShutdownError> {
        let failed = self.stop_reason().filter(|_| !self.inner.receiver.discoveries.is_superseded());
        self.stop_raft().await;
        let damaged = self.inner.health.damage().map(|damage| damage.part);
        // A snapshot of a damaged state could replace an intact one. A damaged log needs the snapshot.
        if damaged != Some(Part::State) && !self.inner.guardian.is_simulated() {
            self.inner.applier.queue_final_snapshot(damaged.is_some());
        }
        self.close_files().await;
        match failed {
            None => Ok(()),
            Some(what) => Err(ShutdownError { group: self.inner.name.clone(), what }),
        }
    }

    /// Shuts down without a final snapshot.
    pub(crate) async fn stop_tasks(&self) {
        self.stop_raft().await;
        self.close_files().await;
    }

    async fn stop_raft(&self) {
        let inner = &self.inner;
        inner.integrity_tasks.lock().iter().for_each(JoinHandle::abort);
        inner.log.shared.disk_space.close();
        drop(inner.proposals.lock().take());
        let proposer = inner.proposer.lock().take();
        if let Some(mut proposer) = proposer {
            match tokio::time::timeout(SHUTDOWN_WAIT, &mut proposer).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => tracing::error!(group = inner.name, %error, "proposer task failed"),
                // No quorum. The callers get `Stopped`, which means that their commands may still be applied.
                Err(_) => proposer.abort(),
            }
        }
        drop(inner.reads.lock().take());
        if let Err(error) = inner.raft.shutdown().await {
            tracing::error!(group = inner.name, %error, "Raft shutdown failed");
        }
        inner.tasks.iter().for_each(JoinHandle::abort);
    }

    async fn close_files(&self) {
        let inner = &self.inner;
        inner.health.close().await;
        stop_threads(inner.log.clone(), inner.applier.clone()).await;
        drop(inner.lock.lock().take());
    }
}

#[cfg(test)]
impl Group {
    /// Stops like a killed process, but releases the resources that the test process needs back.
    pub(crate) async fn crash(&self) {
        if let Some(proposer) = self.inner.proposer.lock().take() {
            proposer.abort();
        }
        self.inner.tasks.iter().for_each(JoinHandle::abort);
        self.stop_tasks().await;
    }
}

pub(crate) async fn sync_periodically(log: LogHandle) {
    let mut ticks = tokio::time::interval(LOG_ASYNC_SYNC_EVERY);
    loop {
        ticks.tick().await;
        if log.send(Request::Sync).is_err() {
            return;
        }
    }
}
