//! What a follower does for its application: it serves reads, and passes notes to the leader.

use bytes::Bytes;
use tokio::sync::{broadcast, oneshot};

use super::Group;
use crate::error::{ReadError, Rejection};
use crate::network::wire;
use crate::storage::types::Vote;
use crate::tasks::read_index::Agreement;
use crate::transport::{CallKind, Envelope};

impl Group {
    /// Like [`Group::read_barrier`], on a follower. The leader reports its commit index after the call starts.
    ///
    /// # Errors
    /// Soon fails with `NotLeader`, unless this member is a sound voter that follows a leader and has its entries.
    pub async fn follower_barrier(&self) -> Result<(), ReadError> {
        let (reply, response) = oneshot::channel();
        let is_queued = !self.is_superseded() && self.inner.follower_reads.try_send(reply).is_ok();
        if is_queued && response.await == Ok(true) {
            return Ok(());
        }
        Err(ReadError::NotLeader { group: self.inner.name.clone(), leader: self.other_leader() })
    }

    /// Sends `note` to the [receivers](Group::notes) on the leader, if that is another member. It may be lost.
    pub async fn send_note(&self, note: Bytes) {
        let Some(leader) = self.other_leader() else { return };
        let sent = self.inner.network.call(&leader.address, CallKind::Note, Some(leader.member), note);
        if let Err(error) = sent.await {
            tracing::debug!(group = self.inner.name, error, "note to the leader was lost");
        }
    }

    /// Receives the notes that followers send to this member from now on.
    pub fn notes(&self) -> broadcast::Receiver<Bytes> {
        self.inner.notes.subscribe()
    }

    fn is_superseded(&self) -> bool {
        self.inner.receiver.discoveries.is_superseded()
    }

    pub(super) async fn handle_read_index(&self, envelope: &Envelope) -> Result<Bytes, Rejection> {
        let agreement = self.agreement_with(envelope.from.0, wire::decode(&envelope.body)?).await;
        Ok(wire::encode(&agreement)?)
    }

    async fn agreement_with(&self, sender: u64, theirs: Vote) -> Option<Agreement> {
        let index = &self.inner.read_index;
        let vote = index.vote().filter(|vote| *vote == theirs && !self.is_superseded())?;
        if vote.leader_id.node_id != sender {
            // The sender is a follower, and relies on the commit index.
            if !index.leads_with(vote) || !index.is_voter(sender) {
                return None;
            }
            if !index.is_quorum_with(sender) {
                self.read_barrier().await.ok()?;
            }
        }
        let committed = index.committed()?;
        index.network.election.record_announced(Some(committed));
        Some(Agreement { committed, wall_ms: index.network.clock.wall_ms() })
    }
}
