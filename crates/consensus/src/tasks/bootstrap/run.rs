//! The bootstrap task: a new member polls its peers until it belongs to a group.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::future::join_all;
use hay_common::ids::MemberId;
use hay_common::random::SharedRandom;
use openraft::BasicNode;
use tokio::sync::watch;

use super::decide::{Conflict, LocalState, Step, conflict_message, decide, find_conflict};
use crate::config::{BootstrapCheck, Verdict};
use crate::error::Rejection;
use crate::limits::{BOOTSTRAP_CALL_TIMEOUT, BOOTSTRAP_POLL_INTERVAL};
use crate::network::Network;
use crate::network::wire::{self, JoinRequest, PeerState};
use crate::storage::group_id::{BootstrapRecord, GroupId, GroupIdStore};
use crate::storage::quarantine::Marker;
use crate::storage::types::Raft;
use crate::transport::CallKind;

/// State of the bootstrap task.
pub(crate) struct Bootstrapper {
    pub(crate) me: MemberId,
    pub(crate) address: String,
    /// The other addresses in the peer list.
    pub(crate) peers: Vec<String>,
    /// Whether this member's own address is in the peer list.
    pub(crate) is_in_peer_list: bool,
    /// Whether this member has state but no group id, because it was restored or did not accept
    /// connections before. It does not campaign until it has started a group.
    pub(crate) has_state_without_group_id: bool,
    pub(crate) check: BootstrapCheck,
    /// Set if this member may only return to its former group.
    pub(crate) rejoin: Option<Marker>,
    pub(crate) group_id_store: Arc<GroupIdStore>,
    pub(crate) network: Network,
    pub(crate) raft: Raft,
    pub(crate) random: SharedRandom,
    /// Human-readable reason why the member is waiting. `None` once it belongs to a group.
    pub(crate) wait_reason: watch::Sender<Option<String>>,
}

impl Bootstrapper {
    /// Runs until this member belongs to a group, that is, has the group's log.
    pub(crate) async fn run(self) {
        if self.has_state_without_group_id && !self.start_from_state().await {
            return;
        }
        loop {
            if !self.group_id_store.has_no_log() {
                // A rejoin continues until the member has replaced its former id.
                if self.rejoin.is_none() {
                    self.wait_reason.send_replace(None);
                }
                return;
            }
            if let Some(reason) = self.step().await {
                self.report_waiting(
                    self.rejoin.as_ref().map(|marker| marker.wait_reason(&reason)).unwrap_or(reason),
                );
            }
            self.pause().await;
        }
    }

    fn report_waiting(&self, reason: String) {
        if self.wait_reason.borrow().as_ref() != Some(&reason) {
            tracing::info!(group = self.network.group, member = %self.me, reason, "waiting to join a group");
            self.wait_reason.send_replace(Some(reason));
        }
    }

    /// Sleeps with jitter, so that members that start together do not poll in lockstep.
    async fn pause(&self) {
        let jitter = f64::from(self.random.u32()) / f64::from(u32::MAX);
        tokio::time::sleep(BOOTSTRAP_POLL_INTERVAL.mul_f64(0.5 + jitter)).await;
    }

    /// Starts a group from this member's existing state and returns whether it did. Refuses if another group
    /// exists, because both would accept writes independently.
    async fn start_from_state(&self) -> bool {
        if let Some(peer_address) = &self.group_id_store.conflicting_peer {
            return self.report_conflict(peer_address);
        }
        let mut has_waited = false;
        loop {
            // Pause before polling, so that a peer that polled before this member started has time to record
            // its new group.
            self.pause().await;
            let peers = self.poll_peers().await;
            match find_conflict(&self.address, &peers, has_waited) {
                Some(Conflict::GroupExists(peer_address)) => {
                    // Do not poll again while retrying, because the other group may be unreachable by then.
                    while let Err(error) = self.group_id_store.record_conflict(&peer_address).await {
                        self.report_waiting(format!(
                            "{}. This conflict could not be recorded yet: {error}",
                            conflict_message(&peer_address)
                        ));
                        self.pause().await;
                    }
                    return self.report_conflict(&peer_address);
                }
                Some(Conflict::PeerHasPriority(reason)) => self.report_waiting(reason),
                Some(Conflict::PeerMayBePolling(reason)) => {
                    self.report_waiting(reason);
                    tokio::time::sleep(BOOTSTRAP_CALL_TIMEOUT).await;
                    has_waited = true;
                }
                None => match self.record_new_group().await {
                    Ok(()) => return true,
                    Err(reason) => self.report_waiting(reason.to_string()),
                },
            }
        }
    }

    /// Reports that the group found at `peer_address` blocks this member. Returns `false`, as the result for
    /// [`Self::start_from_state`].
    fn report_conflict(&self, peer_address: &str) -> bool {
        let reason = conflict_message(peer_address);
        tracing::error!(group = self.network.group, member = %self.me, reason, "refusing to start a group");
        self.wait_reason.send_replace(Some(reason));
        false
    }

    /// Records a new group id and enables elections. Even with `async` durability, the log stays synced
    /// until the next start, because other members are expected to join.
    async fn record_new_group(&self) -> Result<(), Rejection> {
        let members = BTreeMap::from([(self.me.0, self.address.clone())]);
        let bootstrap = BootstrapRecord { id: GroupId(self.random.u128()), members };
        let mut record = self.group_id_store.lock().await;
        self.group_id_store.persist(&mut record, bootstrap).await?;
        self.network.election.awaits_group.store(false, Ordering::Relaxed);
        Ok(())
    }

    /// Polls the peers once and acts on the result. Returns a human-readable reason if the member must wait.
    async fn step(&self) -> Option<String> {
        let mut peers = self.poll_peers().await;
        if let Some(marker) = &self.rejoin {
            // With only such peers, the next step is always to join them.
            peers.retain(|_, peer| {
                let lineage = peer.as_ref().and_then(|peer| peer.lineage.as_ref());
                lineage.is_some_and(|of| {
                    of.group_id == marker.group_id || of.ancestors.contains(&marker.group_id)
                })
            });
            if peers.is_empty() {
                let reason = "no member of its former group responds. Start them; to join another group, start \
                              this member with an empty directory";
                return Some(reason.to_owned());
            }
        }
        // Every member runs the check, so that each reports the reason. Only the initiator's verdict counts.
        if peers.values().all(|peer| peer.as_ref().is_some_and(|peer| !peer.has_log)) {
            match self.check.run().await {
                Verdict::Allow => {}
                Verdict::Wait(reason) => return Some(reason),
                Verdict::Refuse(reason) => {
                    if self.wait_reason.send_replace(Some(reason.clone())).as_ref() != Some(&reason) {
                        tracing::error!(group = self.network.group, reason, "bootstrap refused");
                    }
                    return None;
                }
            }
        }
        let me = LocalState {
            member: self.me.0,
            address: self.address.clone(),
            voted: self.group_id_store.voted(),
        };
        match decide(&me, self.is_in_peer_list, &peers) {
            Step::Wait(reason) => Some(reason),
            Step::Bootstrap(members) => self.bootstrap_group(members).await.err(),
            Step::AwaitLeader(group_id) => self
                .store_group_id(group_id)
                .await
                .err()
                .or_else(|| Some("waiting for the leader to make contact".to_owned())),
            Step::Join(group_id, address) => match self.store_group_id(group_id).await {
                Ok(()) => self.join(&address).await.err(),
                Err(reason) => Some(reason),
            },
        }
    }

    async fn poll_peers(&self) -> BTreeMap<String, Option<PeerState>> {
        let polls = self.peers.iter().map(|address| async move {
            let reply = self.network.describe(address, None).await;
            if let Err(error) = &reply {
                tracing::debug!(group = self.network.group, address, error, "peer did not respond");
            }
            (address.clone(), reply.ok())
        });
        join_all(polls).await.into_iter().collect()
    }

    async fn call(
        &self,
        address: &str,
        kind: CallKind,
        to: Option<MemberId>,
        body: bytes::Bytes,
    ) -> Result<bytes::Bytes, String> {
        self.network.call(address, kind, to, body).await
    }

    /// Collects a promise from every peer, then bootstraps the group. An interruption is harmless, because
    /// promises for an uncompleted bootstrap are not binding.
    async fn bootstrap_group(&self, members: BTreeMap<u64, String>) -> Result<(), String> {
        let bootstrap = BootstrapRecord { id: GroupId(self.random.u128()), members };
        self.group_id_store.promise(bootstrap.clone()).await.map_err(|e| e.to_string())?;
        let body = wire::encode(&bootstrap).map_err(|e| e.to_string())?;
        let others = bootstrap.members.iter().filter(|(id, _)| **id != self.me.0);
        let promises = others.map(|(id, address)| {
            let body = body.clone();
            async move {
                let promised = self.call(address, CallKind::Promise, Some(MemberId(*id)), body).await;
                promised.map_err(|e| format!("{address} did not accept the bootstrap: {e}"))
            }
        });
        join_all(promises).await.into_iter().collect::<Result<Vec<_>, _>>()?;
        // The lock prevents this member from promising to another initiator.
        let record = self.group_id_store.lock().await;
        if record.as_ref() != Some(&bootstrap)
            || !self.group_id_store.has_no_log()
            || self.group_id_store.voted()
        {
            return Err("another member has bootstrapped the group".to_owned());
        }
        let nodes: BTreeMap<u64, BasicNode> =
            bootstrap.members.iter().map(|(id, address)| (*id, BasicNode::new(address))).collect();
        tracing::info!(group = self.network.group, group_id = %bootstrap.id, members = bootstrap.members.len(), "bootstrapping group");
        self.raft.initialize(nodes).await.map_err(|e| e.to_string())
    }

    async fn store_group_id(&self, group_id: GroupId) -> Result<(), String> {
        if self.group_id_store.id() == Some(group_id) {
            return Ok(());
        }
        let bootstrap = BootstrapRecord { id: group_id, members: BTreeMap::new() };
        self.group_id_store.promise(bootstrap).await.map_err(|e| e.to_string())
    }

    async fn join(&self, address: &str) -> Result<(), String> {
        let request =
            wire::encode(&JoinRequest { address: self.address.clone() }).map_err(|e| e.to_string())?;
        let reply = self.call(address, CallKind::Join, None, request).await;
        reply.map(drop).map_err(|e| format!("{address} did not accept the join request: {e}"))
    }
}
