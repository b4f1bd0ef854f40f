//! openraft's network layer. Wraps its requests in envelopes and sends them through a
//! [`Transport`](crate::transport).
//!
//! With openraft's feature `loosen-follower-log-revert`, a leader resends entries that a follower's disk lost,
//! instead of panicking. A member accepts two messages with entries and 64 others at a time, because openraft's
//! queue is unbounded.

pub(crate) mod candidacy;
mod commit_pacer;
pub(crate) mod probe;
mod round_trip;
pub(crate) mod routes;
pub(crate) mod transfer;
pub(crate) mod wire;

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hay_common::clock::SharedClock;
use hay_common::ids::{ClusterId, MemberId};
use hay_common::limits::{PROBE_PADDING_BYTES, RPC_TIMEOUT};
use hay_common::random::SharedRandom;
use hay_common::retry::RetryPolicy;
use openraft::BasicNode;
use openraft::OptionalSend;
use openraft::error::{
    Fatal, NetworkError, RPCError, RaftError, ReplicationClosed, StreamingError, Unreachable,
};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::storage::Snapshot;
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::Notify;
use tokio::task::JoinHandle;

use self::candidacy::{ElectionFlags, hide_log_position, is_blocked};
use self::commit_pacer::{CommitPacer, Plan};
use self::probe::{Link, Probes};
use self::wire::{PeerState, SnapshotHeader};
use crate::error::Malformed;
use crate::limits::{BOOTSTRAP_CALL_TIMEOUT, RAFT_BACKOFF_FIRST, RAFT_BACKOFF_MAX, RAFT_SNAPSHOT_KEEPALIVE};
use crate::storage::group_id::GroupIdStore;
use crate::storage::health::Health;
use crate::storage::types::{LogId, Types, Vote};
use crate::transport::{CallKind, Envelope, SharedTransport, TransportError};

type CallError = RPCError<u64, BasicNode, RaftError<u64>>;

/// The connection status of another member.
#[derive(Debug, Clone)]
pub(crate) struct Contact {
    /// When it last answered, on the monotonic clock.
    pub(crate) last_contact: Option<Duration>,
    /// The error of the last call, if that call failed.
    pub(crate) problem: Option<String>,
}

/// Connection status by member id. Bounded by the number of members that existed during the life of the
/// process.
pub(crate) type Contacts = Arc<Mutex<BTreeMap<u64, Contact>>>;

/// Sends messages to the other members of one group.
#[derive(Clone)]
pub(crate) struct Network {
    pub(crate) cluster: ClusterId,
    pub(crate) group: String,
    pub(crate) member: MemberId,
    pub(crate) group_id_store: Arc<GroupIdStore>,
    pub(crate) transport: SharedTransport,
    pub(crate) random: SharedRandom,
    pub(crate) clock: SharedClock,
    pub(crate) contacts: Contacts,
    /// Notified when a candidate with a shorter log refuses its vote to this member; see [`is_blocked`].
    pub(crate) blocked: Arc<Notify>,
    pub(crate) election: Arc<ElectionFlags>,
    pub(crate) probes: Arc<Probes>,
    pub(crate) health: Arc<Health>,
}

impl Network {
    pub(crate) fn envelope(&self, to: Option<MemberId>, body: Bytes) -> Envelope {
        Envelope {
            cluster: self.cluster,
            group: self.group.clone(),
            group_id: self.group_id_store.id(),
            from: self.member,
            to,
            body,
        }
    }

    /// Sends a request that is not part of Raft itself, such as a bootstrap call, to the server at `address`.
    pub(crate) async fn call(
        &self,
        address: &str,
        kind: CallKind,
        to: Option<MemberId>,
        body: Bytes,
    ) -> Result<Bytes, String> {
        let envelope = self.envelope(to, body);
        let call = self.transport.call(address, kind, envelope, BOOTSTRAP_CALL_TIMEOUT);
        // Enforce the timeout here as well as in the transport, so that a hung peer cannot delay the others.
        match tokio::time::timeout(BOOTSTRAP_CALL_TIMEOUT, call).await {
            Ok(response) => response.map_err(|e| e.to_string()),
            Err(_) => Err("request timed out".to_owned()),
        }
    }

    /// Asks the server at `address` to describe its state.
    pub(crate) async fn describe(&self, address: &str, to: Option<MemberId>) -> Result<PeerState, String> {
        let reply = self.call(address, CallKind::Describe, to, Bytes::new()).await?;
        wire::decode(&reply).map_err(|e| e.to_string())
    }

    /// Lengthens a timeout that suits a fast network by the recent round trips to `member`.
    pub(crate) fn timeout_for(&self, member: u64, timeout: Duration) -> Duration {
        timeout + self.probes.round_trips.allowance(member)
    }

    /// Sends a request that openraft does not know to a member, and records whether it answered.
    pub(crate) async fn request<T: DeserializeOwned>(
        &self,
        member: u64,
        address: &str,
        kind: CallKind,
        request: &(impl Serialize + Sync),
        timeout: Duration,
    ) -> Result<T, TransportError> {
        let malformed = |e: Malformed| TransportError::Unreachable(e.to_string());
        let envelope = self.envelope(Some(MemberId(member)), wire::encode(request).map_err(malformed)?);
        let timeout = self.timeout_for(member, timeout);
        let response =
            tokio::time::timeout(timeout, self.transport.call(address, kind, envelope, timeout)).await;
        let response = response.unwrap_or(Err(TransportError::TimedOut));
        let error = response.as_ref().err();
        // A member that cannot replicate still answers these calls.
        if !matches!(kind, CallKind::Scrub | CallKind::ReadIndex) {
            self.record_result(member, address, error);
        }
        wire::decode(&response?).map_err(malformed)
    }

    /// Sends both probes to a member. Returns `None` if it refuses them.
    pub(crate) async fn probe(&self, member: u64, address: &str) -> Option<Link> {
        let passes = async |kind: CallKind, bytes_min: usize| {
            let envelope = self.envelope(Some(MemberId(member)), self.probes.encode(bytes_min).ok()?);
            let timeout = self.timeout_for(member, self.probes.interval);
            let reply =
                tokio::time::timeout(timeout, self.transport.call(address, kind, envelope, timeout)).await;
            match reply.unwrap_or(Err(TransportError::TimedOut)) {
                Ok(body) => self.probes.receive(member, &body).ok().map(|()| true),
                Err(TransportError::TimedOut | TransportError::Unreachable(_)) => Some(false),
                Err(TransportError::Refused(_)) => None,
            }
        };
        let timed_small = async {
            let sent_at = self.clock.monotonic();
            let passed = passes(CallKind::Probe, 0).await;
            if passed == Some(true) {
                self.probes.round_trips.record(member, sent_at);
            }
            passed
        };
        let (small, large) = tokio::join!(timed_small, passes(CallKind::LargeProbe, PROBE_PADDING_BYTES));
        Some(match (small?, large?) {
            (_, true) => Link::Sound,
            (true, false) => Link::SmallOnly,
            (false, false) => Link::Unreachable,
        })
    }

    /// Records the result of a call. A rejection is logged once, when it first occurs. An unresponsive peer
    /// is not logged here; its own log has the cause.
    fn record_result(&self, member: u64, address: &str, error: Option<&TransportError>) {
        let mut contacts = self.contacts.lock();
        let contact = contacts.entry(member).or_insert(Contact { last_contact: None, problem: None });
        match error {
            None => *contact = Contact { last_contact: Some(self.clock.monotonic()), problem: None },
            Some(error) => {
                let problem = error.to_string();
                if matches!(error, TransportError::Refused(_)) && contact.problem.as_ref() != Some(&problem) {
                    tracing::warn!(
                        group = self.group,
                        member,
                        address,
                        problem,
                        "request rejected by member"
                    );
                }
                contact.problem = Some(problem);
            }
        }
    }

    /// Capped exponential backoff with jitter, so that members that failed together do not retry together.
    pub(crate) fn backoff_delays(&self) -> impl Iterator<Item = Duration> + Send + use<> {
        let random = self.random.clone();
        let policy = RetryPolicy {
            attempts_max: u32::MAX,
            initial_delay: RAFT_BACKOFF_FIRST,
            max_delay: RAFT_BACKOFF_MAX,
        };
        (1..u32::MAX).map(move |attempt| policy.pause(attempt, random.as_ref()).unwrap_or(RAFT_BACKOFF_MAX))
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = PeerClient;

    async fn new_client(&mut self, target: u64, node: &BasicNode) -> PeerClient {
        PeerClient::new(self.clone(), target, node.addr.clone())
    }
}

/// openraft's client for one member. Cheap to create, because the transport owns the connections.
pub(crate) struct PeerClient {
    network: Network,
    target: u64,
    address: String,
    pending: Option<PendingAppend>,
    pacer: CommitPacer,
}

/// An `AppendEntries` call in flight. An attempt ends after about one heartbeat, so a large call over a
/// slow link or to a slow disk would restart forever. Instead the call keeps running, and the retry waits for
/// its response.
struct PendingAppend {
    vote: Vote,
    previous: Option<LogId>,
    last: Option<LogId>,
    response: JoinHandle<Result<AppendEntriesResponse<u64>, CallError>>,
}

impl Drop for PendingAppend {
    fn drop(&mut self) {
        self.response.abort();
    }
}

impl PeerClient {
    fn new(network: Network, target: u64, address: String) -> Self {
        Self { network, target, address, pending: None, pacer: CommitPacer::default() }
    }

    /// Fails while this member is [silent](ElectionFlags::is_silent). To Raft, the message is simply lost.
    fn check_not_silent(&self) -> Result<(), Unreachable> {
        match self.network.election.is_silent() {
            true => Err(Unreachable::new(&std::io::Error::other("the leader is standing down"))),
            false => Ok(()),
        }
    }

    /// Waits for the call in flight. Returns its response and the id of the last entry that it sent.
    async fn await_pending(&mut self) -> Result<(AppendEntriesResponse<u64>, Option<LogId>), CallError> {
        let disconnected = || CallError::Unreachable(Unreachable::new(&Malformed));
        let pending = self.pending.as_mut().ok_or_else(disconnected)?;
        let response = (&mut pending.response).await;
        let last = pending.last;
        self.pending = None;
        Ok((response.map_err(|_| disconnected())??, last))
    }

    async fn call<T: DeserializeOwned>(
        &self,
        kind: CallKind,
        body: Result<Bytes, Malformed>,
        timeout: Duration,
    ) -> Result<T, CallError> {
        let body = body.map_err(|e| CallError::Unreachable(Unreachable::new(&e)))?;
        let envelope = self.network.envelope(Some(MemberId(self.target)), body);
        let response = self.network.transport.call(&self.address, kind, envelope, timeout).await;
        let response = response.and_then(|response| {
            wire::decode(&response).map_err(|e| TransportError::Unreachable(e.to_string()))
        });
        self.record_result(response.as_ref().err());
        response.map_err(|e| CallError::Unreachable(Unreachable::new(&e)))
    }

    fn record_result(&self, error: Option<&TransportError>) {
        self.network.record_result(self.target, &self.address, error);
    }

    /// Records for as long as the member answers, so that the log after its snapshot is not purged. Never
    /// returns.
    async fn keep_contact(&self) {
        loop {
            tokio::time::sleep(RAFT_SNAPSHOT_KEEPALIVE).await;
            if self.network.describe(&self.address, Some(MemberId(self.target))).await.is_ok() {
                let mut contacts = self.network.contacts.lock();
                let contact =
                    contacts.entry(self.target).or_insert(Contact { last_contact: None, problem: None });
                contact.last_contact = Some(self.network.clock.monotonic());
            }
        }
    }

    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: Snapshot<Types>,
    ) -> Result<SnapshotResponse<u64>, TransportError> {
        let malformed = |e: Malformed| TransportError::Unreachable(e.to_string());
        // Reading the whole snapshot is too expensive to repeat for a member that is down.
        let described = self.network.describe(&self.address, Some(MemberId(self.target))).await;
        described.map_err(TransportError::Unreachable)?;
        // No stall timeout runs yet.
        let Network { health, clock, .. } = &self.network;
        tokio::select! {
            biased;
            verified = transfer::verify_outgoing(health, &snapshot.snapshot, clock.as_ref()) => verified?,
            () = self.keep_contact() => {}
        }
        let header =
            wire::encode(&SnapshotHeader { vote, meta: snapshot.meta.clone() }).map_err(malformed)?;
        let begin = self.network.envelope(Some(MemberId(self.target)), header);
        let parts = transfer::read_parts(begin, *snapshot.snapshot);
        let acks = self.network.transport.snapshot(&self.address, parts).await?;
        let response = transfer::await_done(acks, |_| self.record_result(None)).await?;
        wire::decode(&response).map_err(malformed)
    }
}

/// Replaces openraft's timeout; see [`crate::storage::runtime`]. As after that one, openraft retries without a backoff.
async fn within<T>(
    timeout: Duration,
    call: impl Future<Output = Result<T, CallError>>,
) -> Result<T, CallError> {
    let result = tokio::time::timeout(timeout, call).await;
    result.map_err(|elapsed| CallError::Network(NetworkError::new(&elapsed)))?
}

impl RaftNetwork<Types> for PeerClient {
    async fn append_entries(
        &mut self,
        mut rpc: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<u64>, CallError> {
        self.check_not_silent()?;
        match self.pacer.plan(&rpc, self.network.clock.monotonic()) {
            Plan::Send(committed) => rpc.leader_commit = committed,
            Plan::Skip => return Ok(AppendEntriesResponse::Success),
        }
        self.network.election.record_announced(rpc.leader_commit);
        let timeout = self.network.timeout_for(self.target, option.hard_ttl());
        if rpc.entries.is_empty() {
            return within(timeout, self.call(CallKind::Append, wire::encode_append(&rpc), timeout)).await;
        }
        let (vote, previous) = (rpc.vote, rpc.prev_log_id);
        let last = rpc.entries.last().map(|entry| entry.log_id);
        let is_retry_of = |pending: &PendingAppend| pending.vote == vote && pending.previous == previous;
        if self.pending.as_ref().is_none_or(|pending| !is_retry_of(pending)) {
            let client = Self::new(self.network.clone(), self.target, self.address.clone());
            let body = wire::encode_append(&rpc);
            let response =
                tokio::spawn(async move { client.call(CallKind::Append, body, RPC_TIMEOUT).await });
            self.pending = Some(PendingAppend { vote, previous, last, response });
        }
        match within(timeout, self.await_pending()).await? {
            // The retry may contain more entries than the original call sent.
            (AppendEntriesResponse::Success, sent) if sent < last => {
                Ok(AppendEntriesResponse::PartialSuccess(sent))
            }
            (AppendEntriesResponse::Success, _) => {
                self.pacer.on_acknowledged(last);
                Ok(AppendEntriesResponse::Success)
            }
            (response, _) => Ok(response),
        }
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<u64>,
        option: RPCOption,
    ) -> Result<VoteResponse<u64>, CallError> {
        let timeout = self.network.timeout_for(self.target, option.hard_ttl());
        let response = within(timeout, self.call(CallKind::Vote, wire::encode_vote(&rpc), timeout)).await?;
        if is_blocked(&rpc, &response, self.target) {
            self.network.blocked.notify_one();
        }
        Ok(hide_log_position(response))
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot<Types>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<u64>, StreamingError<Types, Fatal<u64>>> {
        self.check_not_silent()?;
        let (group, member) = (self.network.group.clone(), self.target);
        tracing::info!(group, member, snapshot = %snapshot.meta.snapshot_id, "sending snapshot");
        let sent = tokio::select! {
            closed = cancel => return Err(closed.into()),
            sent = self.send_snapshot(vote, snapshot) => sent,
        };
        self.record_result(sent.as_ref().err());
        sent.map_err(|error| {
            tracing::warn!(group, member, %error, "snapshot transfer failed, will retry");
            StreamingError::Unreachable(Unreachable::new(&error))
        })
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(self.network.backoff_delays())
    }
}
