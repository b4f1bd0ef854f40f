//! Handles incoming messages. The envelope's cluster, group and receiver are checked before the body is used.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures::StreamExt;
use hay_common::ids::{ClusterId, MemberId};
use hay_common::limits::RPC_STREAM_DEPTH;
use openraft::raft::AppendEntriesResponse;
use openraft::storage::Snapshot;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use super::Group;
use super::member_scrub::MemberScrubs;
use crate::error::Rejection;
use crate::limits::{
    RAFT_APPENDS_WAITING_MAX, RAFT_CALLS_WAITING_MAX, RAFT_SNAPSHOT_KEEPALIVE, RAFT_SNAPSHOT_STALL_TIMEOUT,
};
use crate::network::transfer::{self, ReceivedSnapshot};
use crate::network::wire::{self, JoinRequest, PeerState, SnapshotHeader};
use crate::storage::group_id::{BootstrapRecord, GroupIdGuard, GroupIdStore};
use crate::storage::health::Health;
use crate::storage::snapshot::{SnapshotDir, Snapshots};
use crate::storage::types::{Raft, Vote};
use crate::tasks::discovery::Discoveries;
use crate::tasks::members::Members;
use crate::tasks::pre_vote::VoterState;
use crate::transport::{Acks, CallKind, Envelope, IncomingParts, SnapshotAck, SnapshotPart, TransportError};

/// Handles the messages sent to one member.
pub(crate) struct Receiver {
    pub(crate) cluster: ClusterId,
    pub(crate) group: String,
    pub(crate) member: MemberId,
    pub(crate) address: String,
    pub(crate) state_version: u8,
    /// The peer list, including this member's own address.
    pub(crate) peers: BTreeSet<String>,
    pub(crate) group_id_store: Arc<GroupIdStore>,
    pub(crate) raft: Raft,
    pub(crate) members: Members,
    pub(crate) snapshots: Arc<Snapshots>,
    pub(crate) permits: Permits,
    pub(crate) scrubs: MemberScrubs,
    /// Whether this member started with a [rejoin](crate::group::rejoin) marker.
    pub(crate) is_rejoining: bool,
    pub(crate) health: Arc<Health>,
    pub(crate) discoveries: Arc<Discoveries>,
}

/// Concurrency limits for incoming messages, needed because openraft's queue is unbounded. A message holds
/// its permit until openraft has answered, even if the sender stops waiting.
pub(crate) struct Permits {
    /// Only one snapshot is received at a time.
    snapshots: Arc<Semaphore>,
    appends: Arc<Semaphore>,
    others: Arc<Semaphore>,
}

impl Default for Permits {
    fn default() -> Self {
        let with_permits = |count| Arc::new(Semaphore::new(count));
        Self {
            snapshots: with_permits(1),
            appends: with_permits(RAFT_APPENDS_WAITING_MAX),
            others: with_permits(RAFT_CALLS_WAITING_MAX),
        }
    }
}

impl Permits {
    fn acquire(semaphore: &Arc<Semaphore>, rejection: Rejection) -> Result<OwnedSemaphorePermit, Rejection> {
        semaphore.clone().try_acquire_owned().map_err(|_| rejection)
    }
}

/// Runs `work` to completion in its own task. A cancelled caller therefore cannot release the permit or the
/// group id guard while the message is still in openraft's queue.
async fn run_to_completion<T: Send + 'static>(
    guard: (GroupIdGuard, OwnedSemaphorePermit),
    work: impl Future<Output = T> + Send + 'static,
) -> Result<T, Rejection> {
    let task = tokio::spawn(async move {
        let done = work.await;
        drop(guard);
        done
    });
    task.await.map_err(|error| Rejection::Stopped(error.to_string()))
}

impl Receiver {
    fn check(&self, envelope: &Envelope) -> Result<(), Rejection> {
        if envelope.cluster != self.cluster {
            return Err(Rejection::WrongCluster { ours: self.cluster, theirs: envelope.cluster });
        }
        if envelope.group != self.group {
            return Err(Rejection::WrongGroup { ours: self.group.clone(), theirs: envelope.group.clone() });
        }
        if let Some(intended) = envelope.to.filter(|intended| *intended != self.member) {
            return Err(Rejection::WrongMember { intended, actual: self.member });
        }
        if envelope.from == self.member {
            return Err(Rejection::DuplicateMember(self.member));
        }
        Ok(())
    }

    pub(crate) async fn call(
        &self,
        group: &Group,
        kind: CallKind,
        envelope: Envelope,
    ) -> Result<Bytes, Rejection> {
        // Answer `Describe` even if the sender has this member's id, so that it can detect the duplicate.
        if kind != CallKind::Describe || envelope.from != self.member {
            self.check(&envelope)?;
        }
        match kind {
            CallKind::Describe => {
                // Also a sender with this member's id, which may have been recovered from a copy of its directory.
                self.discoveries.hear_caller(&envelope.body);
                Ok(wire::encode(&self.describe())?)
            }
            CallKind::Promise => self.promise(&envelope).await,
            CallKind::Join => {
                let request: JoinRequest = wire::decode(&envelope.body)?;
                self.members.handle_join(envelope.from, &request.address).await?;
                Ok(Bytes::new())
            }
            CallKind::Rejoin => group.handle_rejoin(&envelope).await.map(|()| Bytes::new()),
            CallKind::Scrub => group.handle_scrub(&envelope).await,
            CallKind::Probe | CallKind::LargeProbe => {
                drop(self.group_id_store.check_and_pin(envelope.group_id).await?);
                Ok(group.inner.network.probes.answer(envelope.from.0, &envelope.body)?)
            }
            CallKind::ReadIndex => {
                drop(self.group_id_store.check_and_pin(envelope.group_id).await?);
                group.handle_read_index(&envelope).await
            }
            CallKind::Note => {
                drop(self.group_id_store.check_and_pin(envelope.group_id).await?);
                // The application need not listen.
                let _ = group.inner.notes.send(envelope.body);
                Ok(Bytes::new())
            }
            CallKind::Append => {
                let guard = self.group_id_store.check_and_pin(envelope.group_id).await?;
                let request = wire::decode_append(envelope.body)?;
                let semaphore =
                    if request.entries.is_empty() { &self.permits.others } else { &self.permits.appends };
                let permit = Permits::acquire(semaphore, Rejection::Backlogged)?;
                let (raft, committed) = (self.raft.clone(), request.leader_commit.map(|id| id.index));
                let work = async move { raft.append_entries(request).await };
                let response = run_to_completion((guard, permit), work).await?;
                let response = response.map_err(|e| Rejection::Stopped(e.to_string()))?;
                if !matches!(response, AppendEntriesResponse::HigherVote(_)) {
                    self.members.election.hears_leader.store(true, Ordering::Relaxed);
                    *self.members.election.leader_commit.lock() = committed;
                }
                Ok(wire::encode(&response)?)
            }
            CallKind::PreVote => {
                let state = self.voter_state(&envelope).await?;
                let request = wire::decode(&envelope.body)?;
                let allowance = group.inner.network.probes.round_trips.longest_allowance();
                Ok(wire::encode(&state.grants(request, self.members.election_max, allowance))?)
            }
            CallKind::TakeOver => Ok(wire::encode(&self.take_over(&envelope).await?)?),
            CallKind::Vote => {
                let guard = self.group_id_store.check_and_pin(envelope.group_id).await?;
                let request = wire::decode(&envelope.body)?;
                let permit = Permits::acquire(&self.permits.others, Rejection::Backlogged)?;
                let raft = self.raft.clone();
                let response =
                    run_to_completion((guard, permit), async move { raft.vote(request).await }).await?;
                Ok(wire::encode(&response.map_err(|e| Rejection::Stopped(e.to_string()))?)?)
            }
        }
    }

    /// Checks the sender's group id, and reads this member's state.
    async fn voter_state(&self, envelope: &Envelope) -> Result<VoterState, Rejection> {
        let guard = self.group_id_store.check_and_pin(envelope.group_id).await?;
        let permit = Permits::acquire(&self.permits.others, Rejection::Backlogged)?;
        let raft = self.raft.clone();
        let state = run_to_completion((guard, permit), async move { VoterState::read(&raft).await }).await?;
        state.map_err(|e| Rejection::Stopped(e.to_string()))
    }

    /// Campaigns without a pre-vote, if the sender is still this member's leader and this member is not sick.
    /// Returns whether it did.
    async fn take_over(&self, envelope: &Envelope) -> Result<bool, Rejection> {
        let leaders_vote: Vote = wire::decode(&envelope.body)?;
        let election = &self.members.election;
        let is_fit = || election.may_campaign() && !election.is_sick.load(Ordering::Relaxed);
        if self.voter_state(envelope).await?.vote != leaders_vote || !is_fit() {
            return Ok(false);
        }
        tracing::info!(group = self.group, from = %envelope.from, "taking over leadership");
        self.raft.trigger().elect().await.map_err(|e| Rejection::Stopped(e.to_string()))?;
        Ok(true)
    }

    fn describe(&self) -> PeerState {
        let metrics = self.raft.server_metrics();
        let current = metrics.borrow();
        let members = current.membership_config.nodes().map(|(id, node)| (*id, node.addr.clone()));
        let members: std::collections::BTreeMap<u64, String> = members.collect();
        let leader = self.members.election.live_leader(self.member, current.current_leader);
        let leader = leader.and_then(|id| members.get(&id).map(|address| (id, address.clone())));
        PeerState {
            member: self.member.0,
            address: self.address.clone(),
            has_log: !self.group_id_store.has_no_log(),
            voted: self.group_id_store.voted(),
            group_id: self.group_id_store.id(),
            leader,
            members,
            state_version: self.state_version,
            lineage: self.discoveries.lineage(),
        }
    }

    /// Handles a bootstrap promise request. Both the sender and this member must be in the proposed
    /// group.
    async fn promise(&self, envelope: &Envelope) -> Result<Bytes, Rejection> {
        if self.is_rejoining {
            return Err(Rejection::Rejoining);
        }
        let bootstrap: BootstrapRecord = wire::decode(&envelope.body)?;
        let includes = |member: u64| bootstrap.members.contains_key(&member);
        if !includes(envelope.from.0) || !includes(self.member.0) {
            return Err(Rejection::Malformed);
        }
        // Members with different peer lists could form two groups, each with its own quorum.
        let theirs: BTreeSet<String> = bootstrap.members.values().cloned().collect();
        if theirs != self.peers {
            let text = |list: &BTreeSet<String>| list.iter().cloned().collect::<Vec<_>>().join(",");
            return Err(Rejection::PeerListMismatch { ours: text(&self.peers), theirs: text(&theirs) });
        }
        // Spawn the write so that it cannot be cancelled halfway and race with the next promise.
        let group_id_store = self.group_id_store.clone();
        let promised = tokio::spawn(async move { group_id_store.promise(bootstrap).await }).await;
        promised.map_err(|error| Rejection::Stopped(error.to_string()))??;
        Ok(Bytes::new())
    }

    /// Receives a snapshot. The returned stream yields acknowledgements until the snapshot is installed or
    /// rejected. Dropping it aborts the transfer.
    pub(crate) async fn snapshot(self: Arc<Self>, mut parts: IncomingParts) -> Result<Acks, Rejection> {
        let first = tokio::time::timeout(RAFT_SNAPSHOT_STALL_TIMEOUT, parts.next()).await;
        let Ok(Some(Ok(SnapshotPart::Begin(envelope)))) = first else { return Err(Rejection::Malformed) };
        self.check(&envelope)?;
        drop(self.group_id_store.check_and_pin(envelope.group_id).await?);
        let header: SnapshotHeader = wire::decode(&envelope.body)?;
        let permit = Permits::acquire(&self.permits.snapshots, Rejection::Busy)?;
        let (acks, queue) = mpsc::channel(RPC_STREAM_DEPTH);
        // Acknowledge immediately, so that the sender knows that the transfer was accepted.
        let _ = acks.try_send(Ok(SnapshotAck::Progress(0)));
        tokio::spawn(async move {
            let done = tokio::select! {
                done = self.receive_and_install(&envelope, header, parts, permit, &acks) => done,
                () = acks.closed() => return,
            };
            // The sender may have disconnected.
            let _ = acks.send(done).await;
        });
        let acks =
            futures::stream::unfold(
                queue,
                |mut queue| async move { queue.recv().await.map(|ack| (ack, queue)) },
            );
        Ok(acks.boxed())
    }

    async fn receive_and_install(
        &self,
        envelope: &Envelope,
        header: SnapshotHeader,
        parts: IncomingParts,
        permit: OwnedSemaphorePermit,
        acks: &mpsc::Sender<Result<SnapshotAck, TransportError>>,
    ) -> Result<SnapshotAck, TransportError> {
        let failed = |e: &dyn std::error::Error| TransportError::Unreachable(e.to_string());
        let snapshots = self.snapshots.clone();
        let disk = snapshots.disk().clone();
        let created = hay_blocking::blocking(disk.as_ref(), move || snapshots.incoming()).await;
        let dir = created.map_err(|e| failed(&e))?;
        let dir = dir.map_err(|e| failed(&e))?;
        // Progress acknowledgements may be dropped if the queue is full.
        let report_progress = |bytes| drop(acks.try_send(Ok(SnapshotAck::Progress(bytes))));
        let received = transfer::receive(dir, parts, report_progress).await.map_err(|error| {
            tracing::warn!(group = self.group, from = %envelope.from, %error, "snapshot transfer aborted");
            failed(&error)
        })?;
        transfer::verify_incoming(&self.health, &received, || report_progress(0)).await?;
        self.install(envelope, header, received, permit, acks).await
    }

    async fn install(
        &self,
        envelope: &Envelope,
        header: SnapshotHeader,
        received: ReceivedSnapshot,
        permit: OwnedSemaphorePermit,
        acks: &mpsc::Sender<Result<SnapshotAck, TransportError>>,
    ) -> Result<SnapshotAck, TransportError> {
        let refused =
            |rejection: Rejection| TransportError::from(hay_common::error::Failure::from(rejection));
        let guard = self.group_id_store.check_and_pin(envelope.group_id).await.map_err(refused)?;
        tracing::info!(group = self.group, from = %envelope.from, snapshot = %header.meta.snapshot_id, "installing snapshot");
        let snapshot =
            Snapshot { meta: header.meta, snapshot: Box::new(SnapshotDir::Incoming(received.dir)) };
        let raft = self.raft.clone();
        let work = async move { raft.install_full_snapshot(header.vote, snapshot).await };
        let installing = run_to_completion((guard, permit), work);
        tokio::pin!(installing);
        loop {
            match tokio::time::timeout(RAFT_SNAPSHOT_KEEPALIVE, &mut installing).await {
                Err(_) => drop(acks.try_send(Ok(SnapshotAck::Progress(0)))),
                Ok(Err(rejection)) => return Err(refused(rejection)),
                Ok(Ok(Err(fatal))) => return Err(refused(Rejection::Stopped(fatal.to_string()))),
                Ok(Ok(Ok(response))) => {
                    let response = wire::encode(&response).map_err(|e| refused(e.into()))?;
                    return Ok(SnapshotAck::Done(response));
                }
            }
        }
    }
}
