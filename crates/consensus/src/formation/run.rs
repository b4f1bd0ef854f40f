//! A new member on its way into a group: asks its peers, again and again, until it belongs to one.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::join_all;
use hay_common::ids::MemberId;
use hay_common::random::SharedRandom;
use openraft::BasicNode;
use tokio::sync::watch;

use super::decide::{Hindrance, Me, Step, decide, hindrance, other_group};
use super::{Description, Formation, FormationId, Formed};
use crate::error::Refusal;
use crate::limits::{RAFT_FORMATION_EVERY, RAFT_FORMATION_TIMEOUT};
use crate::network::Network;
use crate::transport::CallKind;
use crate::types::Raft;
use crate::wire::{self, JoinRequest};

/// A new member on its way into a group.
pub(crate) struct Forming {
    pub(crate) me: MemberId,
    pub(crate) address: String,
    /// The other addresses of the static list.
    pub(crate) peers: Vec<String>,
    /// Whether its own address is in that list.
    pub(crate) listed: bool,
    /// It has a state and belongs to no formation: it was restored, or others could not reach it before. Until it has begun a group it does not
    /// stand for election.
    pub(crate) begins: bool,
    pub(crate) formed: Arc<Formed>,
    pub(crate) network: Network,
    pub(crate) raft: Raft,
    pub(crate) random: SharedRandom,
    /// What it waits for, for people; `None` once it belongs to a group.
    pub(crate) news: watch::Sender<Option<String>>,
}

impl Forming {
    /// Until this member belongs to a group: it has a log of it.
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

    /// Members that start together must not ask in step for ever.
    async fn pause(&self) {
        let share = f64::from(self.random.u32()) / f64::from(u32::MAX);
        tokio::time::sleep(RAFT_FORMATION_EVERY.mul_f64(0.5 + share)).await;
    }

    /// Begins a group of this member with the state that it has, and gives whether it did. Not where another group is there: both would take
    /// writes, and neither would know of the other's.
    async fn begin(&self) -> bool {
        if let Some(at) = &self.formed.hindered_by {
            return self.give_up(at);
        }
        let mut has_waited = false;
        loop {
            // Before it looks: one that looked when this one was not there yet has written down by now that it has begun.
            self.pause().await;
            let peers = self.ask_peers().await;
            match hindrance(&self.address, &peers, has_waited) {
                Some(Hindrance::Begun(at)) => {
                    // It looks no more meanwhile: the other group may be away by then.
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

    /// Begins no group for the one that was met at that address: `false`, as [`Self::begin`] gives it.
    fn give_up(&self, at: &str) -> bool {
        let why = other_group(at);
        tracing::error!(group = self.network.group, member = %self.me, why, "begins no group");
        self.news.send_replace(Some(why));
        false
    }

    /// With `async` it waits for the disk until its next start, as one that is not alone does: others are to join it.
    async fn begin_alone(&self) -> Result<(), Refusal> {
        let members = BTreeMap::from([(self.me.0, self.address.clone())]);
        let formation = Formation { id: FormationId(self.random.u128()), members };
        let mut record = self.formed.lock().await;
        self.formed.keep(&mut record, formation).await?;
        self.raft.runtime_config().elect(true);
        Ok(())
    }

    /// A member that came back at another address says so, until the group knows.
    async fn announce(&self) {
        loop {
            tokio::time::sleep(RAFT_FORMATION_EVERY * 4).await;
            let (recorded, leads) = {
                let metrics = self.raft.server_metrics();
                let now = metrics.borrow();
                let node = now.membership_config.membership().get_node(&self.me.0);
                (node.map(|node| node.addr.clone()), now.state.is_leader())
            };
            // One that was removed does not ask to be taken in again; a leader sets its own right.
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

    /// One look at the peers and what follows; what it waits for, for people.
    async fn step(&self) -> Option<String> {
        let peers = self.ask_peers().await;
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

    /// Takes every peer's promise, and forms the group. Broken off anywhere, nothing has happened: promises of a formation
    /// that never was bind nobody.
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
        // While this is held nobody else can have this member's promise.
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
