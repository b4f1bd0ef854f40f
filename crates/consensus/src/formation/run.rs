//! The bootstrap task: a new member polls its peers until it belongs to a group.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::join_all;
use hay_common::ids::MemberId;
use hay_common::random::SharedRandom;
use openraft::BasicNode;
use tokio::sync::watch;

use super::decide::{Hindrance, Me, Step, decide, hindrance, other_group};
use super::{BootstrapCheck, Description, Formation, FormationId, Formed, Verdict};
use crate::error::Refusal;
use crate::limits::{RAFT_FORMATION_EVERY, RAFT_FORMATION_TIMEOUT};
use crate::network::Network;
use crate::transport::CallKind;
use crate::types::Raft;
use crate::wire::{self, JoinRequest};

/// State of the bootstrap task.
pub(crate) struct Forming {
    pub(crate) me: MemberId,
    pub(crate) address: String,
    /// The other addresses in the peer list.
    pub(crate) peers: Vec<String>,
    /// Whether this member's own address is in the peer list.
    pub(crate) listed: bool,
    /// Whether this member has state but no formation id, because it was restored or did not accept
    /// connections before. It does not campaign until it has started a group.
    pub(crate) begins: bool,
    pub(crate) check: BootstrapCheck,
    pub(crate) formed: Arc<Formed>,
    pub(crate) network: Network,
    pub(crate) raft: Raft,
    pub(crate) random: SharedRandom,
    /// Human-readable reason why the member is waiting. `None` once it belongs to a group.
    pub(crate) news: watch::Sender<Option<String>>,
}

impl Forming {
    /// Runs until this member belongs to a group, that is, has the group's log.
    pub(crate) async fn run(self) {
        if self.begins && !self.begin().await {
            return;
        }
        loop {
            if !self.formed.pristine() {
                self.news.send_replace(None);
                return self.announce().await;
            }
            if let Some(waiting) = self.step().await {
                self.tell(waiting);
            }
            self.pause().await;
        }
    }

    fn tell(&self, waiting: String) {
        if self.news.borrow().as_ref() != Some(&waiting) {
            tracing::info!(group = self.network.group, member = %self.me, waiting, "no member of a group yet");
            self.news.send_replace(Some(waiting));
        }
    }

    /// Sleeps with jitter, so that members that start together do not poll in lockstep.
    async fn pause(&self) {
        let share = f64::from(self.random.u32()) / f64::from(u32::MAX);
        tokio::time::sleep(RAFT_FORMATION_EVERY.mul_f64(0.5 + share)).await;
    }

    /// Starts a group from this member's existing state and returns whether it did. Refuses if another group
    /// exists, because both would accept writes independently.
    async fn begin(&self) -> bool {
        if let Some(at) = &self.formed.hindered_by {
            return self.give_up(at);
        }
        let mut has_waited = false;
        loop {
            // Pause before polling, so that a peer that polled before this member started has time to record
            // its new group.
            self.pause().await;
            let peers = self.ask_peers().await;
            match hindrance(&self.address, &peers, has_waited) {
                Some(Hindrance::Begun(at)) => {
                    // Do not poll again while retrying, because the other group may be unreachable by then.
                    while let Err(error) = self.formed.note_hindrance(&at).await {
                        self.tell(format!("{}. That is not noted yet: {error}", other_group(&at)));
                        self.pause().await;
                    }
                    return self.give_up(&at);
                }
                Some(Hindrance::Earlier(why)) => self.tell(why),
                Some(Hindrance::Asking(why)) => {
                    self.tell(why);
                    tokio::time::sleep(RAFT_FORMATION_TIMEOUT).await;
                    has_waited = true;
                }
                None => match self.begin_alone().await {
                    Ok(()) => return true,
                    Err(why) => self.tell(why.to_string()),
                },
            }
        }
    }

    /// Reports that the group found at `at` blocks this member. Returns `false`, as the result for
    /// [`Self::begin`].
    fn give_up(&self, at: &str) -> bool {
        let why = other_group(at);
        tracing::error!(group = self.network.group, member = %self.me, why, "begins no group");
        self.news.send_replace(Some(why));
        false
    }

    /// Records a new formation and enables elections. Even with `async` durability, the log stays synced
    /// until the next start, because other members are expected to join.
    async fn begin_alone(&self) -> Result<(), Refusal> {
        let members = BTreeMap::from([(self.me.0, self.address.clone())]);
        let formation = Formation { id: FormationId(self.random.u128()), members };
        let mut record = self.formed.lock().await;
        self.formed.keep(&mut record, formation).await?;
        self.raft.runtime_config().elect(true);
        Ok(())
    }

    /// If this member's address has changed, reports it to the leader until the membership is updated.
    async fn announce(&self) {
        loop {
            tokio::time::sleep(RAFT_FORMATION_EVERY * 4).await;
            let (recorded, leads) = {
                let metrics = self.raft.server_metrics();
                let now = metrics.borrow();
                let node = now.membership_config.membership().get_node(&self.me.0);
                (node.map(|node| node.addr.clone()), now.state.is_leader())
            };
            // A removed member does not ask to rejoin, and a leader updates its own address.
            if leads || recorded.is_none_or(|recorded| recorded == self.address) {
                return;
            }
            let peers = self.ask_peers().await;
            let leader = peers.values().flatten().filter_map(|said| said.leader.clone()).next();
            if let Some((_, address)) = leader
                && let Err(why) = self.join(&address).await
            {
                tracing::info!(
                    group = self.network.group,
                    why,
                    "the group does not know this member's address yet"
                );
            }
        }
    }

    /// Polls the peers once and acts on the result. Returns a human-readable reason if the member must wait.
    async fn step(&self) -> Option<String> {
        let peers = self.ask_peers().await;
        // Every member runs the check, so that each reports the reason. Only the initiator's verdict counts.
        if peers.values().all(|peer| peer.as_ref().is_some_and(|peer| !peer.initialised)) {
            match self.check.run().await {
                Verdict::Allow => {}
                Verdict::Wait(reason) => return Some(reason),
                Verdict::Refuse(reason) => {
                    if self.news.send_replace(Some(reason.clone())).as_ref() != Some(&reason) {
                        tracing::error!(group = self.network.group, reason, "bootstrap refused");
                    }
                    return None;
                }
            }
        }
        let me = Me { member: self.me.0, address: self.address.clone(), voted: self.formed.voted() };
        match decide(&me, self.listed, &peers) {
            Step::Wait(why) => Some(why),
            Step::Form(members) => self.form(members).await.err(),
            Step::Enter(formation) => {
                self.enter(formation).await.err().or_else(|| Some("the leader has not come yet".to_owned()))
            }
            Step::Join(formation, address) => match self.enter(formation).await {
                Ok(()) => self.join(&address).await.err(),
                Err(why) => Some(why),
            },
        }
    }

    async fn ask_peers(&self) -> BTreeMap<String, Option<Description>> {
        let asked = self.peers.iter().map(|address| async move {
            let said = self.network.describe(address, None).await;
            if let Err(error) = &said {
                tracing::debug!(group = self.network.group, address, error, "a peer did not answer");
            }
            (address.clone(), said.ok())
        });
        join_all(asked).await.into_iter().collect()
    }

    async fn ask(
        &self,
        address: &str,
        kind: CallKind,
        to: Option<MemberId>,
        body: bytes::Bytes,
    ) -> Result<bytes::Bytes, String> {
        self.network.ask(address, kind, to, body).await
    }

    /// Collects a promise from every peer, then bootstraps the group. An interruption is harmless, because
    /// promises for an uncompleted formation are not binding.
    async fn form(&self, members: BTreeMap<u64, String>) -> Result<(), String> {
        let formation = Formation { id: FormationId(self.random.u128()), members };
        self.formed.enter(formation.clone()).await.map_err(|e| e.to_string())?;
        let body = wire::encode(&formation).map_err(|e| e.to_string())?;
        let others = formation.members.iter().filter(|(id, _)| **id != self.me.0);
        let promises = others.map(|(id, address)| {
            let body = body.clone();
            async move {
                let promised = self.ask(address, CallKind::Promise, Some(MemberId(*id)), body).await;
                promised.map_err(|e| format!("{address} does not promise: {e}"))
            }
        });
        join_all(promises).await.into_iter().collect::<Result<Vec<_>, _>>()?;
        // The lock prevents this member from promising to another initiator.
        let record = self.formed.lock().await;
        if record.as_ref() != Some(&formation) || !self.formed.pristine() || self.formed.voted() {
            return Err("another member formed a group meanwhile".to_owned());
        }
        let nodes: BTreeMap<u64, BasicNode> =
            formation.members.iter().map(|(id, address)| (*id, BasicNode::new(address))).collect();
        tracing::info!(group = self.network.group, formation = %formation.id, members = ?formation.members, "forms the group");
        self.raft.initialize(nodes).await.map_err(|e| e.to_string())
    }

    async fn enter(&self, formation: FormationId) -> Result<(), String> {
        if self.formed.id() == Some(formation) {
            return Ok(());
        }
        let formation = Formation { id: formation, members: BTreeMap::new() };
        self.formed.enter(formation).await.map_err(|e| e.to_string())
    }

    async fn join(&self, address: &str) -> Result<(), String> {
        let request =
            wire::encode(&JoinRequest { address: self.address.clone() }).map_err(|e| e.to_string())?;
        let asked = self.ask(address, CallKind::Join, None, request).await;
        asked.map(drop).map_err(|e| format!("{address} did not take this member in: {e}"))
    }
}
