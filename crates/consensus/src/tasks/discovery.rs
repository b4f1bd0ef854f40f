//! Polls every address that may have a member, to find members that have moved and groups that a forced recovery
//! has started. Each poll also introduces this member, so one working direction is enough.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::future::join_all;
use hay_common::ids::MemberId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::members::{Members, check_address};
use crate::limits::{DISCOVERY_INTERVAL, RAFT_MEMBERS_MAX};
use crate::network::Network;
use crate::network::routes::{Addresses, Routes, choose_routes};
use crate::network::wire::{self, PeerState};
use crate::storage::files::Speed;
use crate::storage::group_id::{GroupId, GroupIdStore};
use crate::storage::lineage::{Lineage, Recoveries, Relation, SUPERSEDED, superseded_message};
use crate::transport::CallKind;

/// The body of a poll.
#[derive(Serialize, Deserialize)]
struct Introduction {
    address: String,
    lineage: Option<Lineage>,
}

/// What a member has found out about the others. Only callers with the group's role and the cluster key add to it.
pub(crate) struct Discoveries {
    group_id_store: Arc<GroupIdStore>,
    recoveries: watch::Sender<Recoveries>,
    /// The addresses of the members that have called since the last poll.
    callers: Mutex<BTreeSet<String>>,
    /// Describes the rivals and the superseded members of the last poll.
    pub(crate) warnings: Mutex<Vec<String>>,
    /// Why this member has stopped. Set once its successor is on disk.
    pub(crate) superseded: watch::Sender<Option<String>>,
}

impl Discoveries {
    pub(crate) fn new(group_id_store: Arc<GroupIdStore>, recoveries: Recoveries) -> Arc<Self> {
        Arc::new(Self {
            group_id_store,
            recoveries: watch::Sender::new(recoveries),
            callers: Mutex::default(),
            warnings: Mutex::default(),
            superseded: watch::Sender::new(None),
        })
    }

    /// A member without a log has only promised to join a group, and may still join another.
    fn group_id(&self) -> Option<GroupId> {
        self.group_id_store.id().filter(|_| !self.group_id_store.has_no_log())
    }

    pub(crate) fn lineage(&self) -> Option<Lineage> {
        self.group_id().map(|id| self.recoveries.borrow().lineage(id))
    }

    pub(crate) fn is_superseded(&self) -> bool {
        self.group_id().is_some_and(|id| self.recoveries.borrow().successor(id).is_some())
    }

    /// Takes in the body of a `Describe` call, which is empty unless the call is a poll.
    pub(crate) fn hear_caller(&self, body: &[u8]) {
        let Ok(Introduction { address, lineage: Some(lineage) }) = wire::decode(body) else { return };
        self.learn(&address, &lineage);
        let is_own_group = self.group_id() == Some(lineage.group_id);
        let mut callers = self.callers.lock();
        if is_own_group && callers.len() < RAFT_MEMBERS_MAX {
            callers.insert(address);
        }
    }

    fn learn(&self, address: &str, other: &Lineage) {
        if let Some(own) = self.group_id() {
            self.recoveries.send_if_modified(|recoveries| recoveries.learn(own, address, other));
        }
    }
}

/// A polled address and its reply.
type Reply = (String, Result<PeerState, String>);

/// State of the task that polls.
pub(crate) struct Discovery {
    pub(crate) discoveries: Arc<Discoveries>,
    pub(crate) network: Network,
    pub(crate) routes: Routes,
    pub(crate) members: Members,
    /// This member's advertised address.
    pub(crate) address: String,
    pub(crate) peers: Vec<String>,
}

impl Discovery {
    /// Returns a task that runs until this member is superseded.
    pub(crate) fn start(self) -> impl Future<Output = ()> {
        // Old members that return must hear of a recovery before they can elect a leader.
        self.network.election.awaits_discovery.store(true, Ordering::Relaxed);
        let changes = self.discoveries.recoveries.subscribe();
        async move {
            tokio::select! {
                () = self.keep_polling() => {}
                () = self.store_recoveries(changes) => {}
            }
        }
    }

    async fn keep_polling(&self) {
        while let Some(recorded) = self.recorded_addresses().await {
            let replies = self.poll(&recorded).await;
            let own_group = self.discoveries.group_id();
            let of_own_group: Vec<(&str, &PeerState)> = replies
                .iter()
                .filter_map(|(address, reply)| Some((address.as_str(), reply.as_ref().ok()?)))
                .filter(|(_, peer)| own_group.is_some() && peer.group_id == own_group)
                .filter(|(_, peer)| peer.member != self.network.member.0)
                .collect();
            let answers: Vec<_> =
                of_own_group.iter().map(|(address, peer)| (*address, peer.member)).collect();
            self.routes.replace(choose_routes(&recorded, &self.routes.found(), &answers));
            *self.discoveries.warnings.lock() =
                replies.iter().filter_map(|(address, reply)| self.warning(address, reply)).collect();
            self.network.election.awaits_discovery.store(self.discoveries.is_superseded(), Ordering::Relaxed);
            self.record_moves(&recorded, &of_own_group).await;
            tokio::time::sleep(DISCOVERY_INTERVAL).await;
        }
        // Raft has stopped, but a successor may still have to be stored.
        std::future::pending().await
    }

    async fn recorded_addresses(&self) -> Option<Addresses> {
        let query = self.members.raft.with_raft_state(|state| {
            let nodes = state.membership_state.effective().nodes();
            nodes.map(|(id, node)| (*id, node.addr.clone())).collect::<Addresses>()
        });
        query.await.ok()
    }

    async fn poll(&self, recorded: &Addresses) -> Vec<Reply> {
        let mut addresses = std::mem::take(&mut *self.discoveries.callers.lock());
        let others = recorded.iter().filter(|(id, _)| **id != self.network.member.0);
        addresses.extend(others.map(|(_, address)| address.clone()));
        addresses.extend(self.peers.iter().cloned());
        addresses.extend(self.routes.found().into_values());
        addresses.retain(|address| !address.is_empty() && *address != self.address);
        let ask = |address: String| async move {
            let reply = self.ask(&address).await;
            (address, reply)
        };
        join_all(addresses.into_iter().map(ask)).await
    }

    async fn ask(&self, address: &str) -> Result<PeerState, String> {
        let introduction =
            Introduction { address: self.address.clone(), lineage: self.discoveries.lineage() };
        let body = wire::encode(&introduction).map_err(|error| error.to_string())?;
        let reply = self.network.call(address, CallKind::Describe, None, body).await?;
        let peer: PeerState = wire::decode(&reply).map_err(|error| error.to_string())?;
        if let Some(lineage) = &peer.lineage {
            self.discoveries.learn(address, lineage);
        }
        Ok(peer)
    }

    fn warning(&self, address: &str, reply: &Result<PeerState, String>) -> Option<String> {
        let peer = match reply {
            Ok(peer) => peer,
            Err(error) => return error.contains(SUPERSEDED).then(|| format!("{address} reports: {error}")),
        };
        let is_rival = self.discoveries.lineage()?.relation_of(peer.lineage.as_ref()?) == Relation::Rival;
        is_rival.then(|| {
            format!(
                "the {} at {address} comes from a rival forced recovery, and both groups accept writes; stop the \
                 member whose history you keep, and run `hay cluster force-recover` on it again",
                self.network.group
            )
        })
    }

    /// On the leader, enters the addresses that the members now advertise into the membership.
    async fn record_moves(&self, recorded: &Addresses, peers: &[(&str, &PeerState)]) {
        let is_leader = self.members.raft.server_metrics().borrow().state.is_leader();
        if !is_leader {
            return;
        }
        let routes = self.routes.found();
        let routed =
            peers.iter().filter(|(at, peer)| routes.get(&peer.member).is_some_and(|route| route == at));
        let mut advertised: Addresses = routed.map(|(_, peer)| (peer.member, peer.address.clone())).collect();
        advertised.insert(self.network.member.0, self.address.clone());
        // A single server has no network address.
        advertised.retain(|id, address| {
            check_address(address).is_ok() && recorded.get(id).is_some_and(|old| old != address)
        });
        for (member, address) in advertised {
            let group = &self.network.group;
            match self.members.update_address(MemberId(member), &address).await {
                Ok(()) => tracing::info!(group, member, address, "member address changed"),
                Err(error) => tracing::info!(group, member, address, %error, "address update failed"),
            }
        }
    }

    /// Writes each change to disk. A successor stops Raft first, because the write may take long or fail.
    async fn store_recoveries(&self, mut changes: watch::Receiver<Recoveries>) {
        let group = &self.network.group;
        while changes.changed().await.is_ok() {
            let recoveries = changes.borrow_and_update().clone();
            let successor = self.discoveries.group_id().and_then(|own| recoveries.successor(own).cloned());
            if successor.is_some()
                && let Err(error) = self.members.raft.shutdown().await
            {
                tracing::error!(group, %error, "Raft shutdown failed");
            }
            let written = self
                .network
                .health
                .run(Speed::Full, move |health, _| Ok(recoveries.write(health.disk.as_ref(), &health.dir)));
            let Ok(written) = written.await else { return };
            if let Err(error) = written {
                tracing::warn!(group, %error, "cannot record a forced recovery, will retry");
                tokio::time::sleep(DISCOVERY_INTERVAL).await;
                changes.mark_changed();
            } else if let Some(successor) = successor {
                self.discoveries.superseded.send_replace(Some(superseded_message(group, &successor)));
                return;
            }
        }
    }
}
