//! The leader's part in a rejoin, and the task with which the new member replaces its former id.

use std::path::PathBuf;

use hay_common::cluster::GroupMember;
use hay_common::ids::MemberId;
use tokio::sync::watch;

use super::RejoinRequest;
use crate::error::{MembersError, Rejection};
use crate::group::Group;
use crate::limits::{BOOTSTRAP_CALL_TIMEOUT, BOOTSTRAP_POLL_INTERVAL};
use crate::network::wire;
use crate::storage::quarantine::{Marker, remove_marker};
use crate::storage::types::Batch;
use crate::transport::{CallKind, Envelope};

impl Group {
    pub(crate) async fn handle_rejoin(&self, envelope: &Envelope) -> Result<(), Rejection> {
        drop(self.inner.receiver.group_id_store.check_and_pin(envelope.group_id).await?);
        match wire::decode(&envelope.body)? {
            RejoinRequest::ConfirmQuorum => self.commit_empty_entry().await,
            RejoinRequest::Replace => {
                // Spawned, because a change that is cancelled halfway leaves the group in joint consensus.
                let (group, member) = (self.clone(), envelope.from);
                let replaced = tokio::spawn(async move { group.replace_predecessors(member).await }).await;
                Ok(replaced.map_err(|error| Rejection::Stopped(error.to_string()))??)
            }
        }
    }

    async fn commit_empty_entry(&self) -> Result<(), Rejection> {
        // The barrier fails on a damaged leader, and keeps the log from growing while there is no quorum.
        self.read_barrier().await.map_err(|error| Rejection::Unconfirmed(error.to_string()))?;
        let written = self.inner.raft.client_write(Batch::default()).await;
        written.map(drop).map_err(|error| Rejection::Unconfirmed(error.to_string()))
    }

    /// The other members at the address of `member`, or `None` if the group does not list `member`.
    fn predecessors(&self, member: MemberId) -> Option<Vec<GroupMember>> {
        let mut members = self.status().members;
        let address = members.iter().find(|listed| listed.id == member)?.address.clone();
        members.retain(|other| other.id != member && other.address == address);
        Some(members)
    }

    /// Promotes `member` if it succeeds a voter, and then removes its predecessors. Any leader can continue
    /// after any step.
    async fn replace_predecessors(&self, member: MemberId) -> Result<(), MembersError> {
        let members = &self.inner.members;
        members.reconcile("").await?;
        let unknown = || MembersError::Unknown { group: self.name().to_owned(), member };
        let predecessors = self.predecessors(member).ok_or_else(unknown)?;
        if predecessors.iter().any(|predecessor| predecessor.voter) {
            match members.promote(member).await {
                Ok(()) | Err(MembersError::Voter(_)) => {}
                Err(error) => return Err(error),
            }
        }
        for predecessor in predecessors {
            members.remove(predecessor.id).await?;
        }
        Ok(())
    }

    /// Runs until this member has replaced its former id. It keeps `wait_reason` set meanwhile, so that a rolling
    /// restart does not stop another member.
    pub(crate) async fn complete_rejoin(
        self,
        role_dir: PathBuf,
        marker: Marker,
        wait_reason: watch::Sender<Option<String>>,
    ) {
        loop {
            // Until the leader has added this member, the bootstrap task reports the reason.
            if let Some(predecessors) = self.predecessors(self.member()) {
                let step = match predecessors.first() {
                    Some(predecessor) => Some(self.request_replacement(predecessor.id).await),
                    None => self.record_rejoin(role_dir.clone(), &marker).await.err(),
                };
                let Some(step) = step else { break };
                wait_reason.send_replace(Some(marker.wait_reason(&step)));
            }
            tokio::time::sleep(BOOTSTRAP_POLL_INTERVAL).await;
        }
        tracing::info!(group = self.name(), member = %self.member(), "rejoined the group");
        wait_reason.send_replace(None);
    }

    /// Asks the leader once, and returns what this member is waiting for.
    async fn request_replacement(&self, predecessor: MemberId) -> String {
        let me = self.member();
        let replaced = match self.leader() {
            None => return "waiting for a leader".to_owned(),
            Some(leader) if leader.member == me => {
                self.replace_predecessors(me).await.map_err(|error| error.to_string())
            }
            Some(leader) => {
                let (id, address, request) = (leader.member.0, &leader.address, &RejoinRequest::Replace);
                let network = &self.inner.network;
                let reply = network.request(id, address, CallKind::Rejoin, request, BOOTSTRAP_CALL_TIMEOUT);
                reply.await.map_err(|error| error.to_string())
            }
        };
        match replaced {
            Ok(()) => format!("replacing member {predecessor}"),
            Err(cause) => format!("cannot replace member {predecessor} yet: {cause}"),
        }
    }

    async fn record_rejoin(&self, dir: PathBuf, marker: &Marker) -> Result<(), String> {
        let inner = self.inner.clone();
        let text = format!("fetched the metadata from the other members, because {}", marker.damage);
        let recorded = hay_blocking::blocking(self.inner.log.disk.as_ref(), move || {
            remove_marker(inner.log.disk.as_ref(), &dir).map_err(|error| error.to_string())?;
            inner.health.record_repair(inner.network.clock.wall_ms(), text);
            Ok(())
        });
        recorded.await.map_err(|error| error.to_string())?
    }
}
