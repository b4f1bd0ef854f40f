//! The checks that a *newcomer* makes before it opens any file. A newcomer is a server that is given peers for the
//! first time.
//!
//! The bootstrap is safe without these checks. However, it finds a mistake only after the server has bound its
//! directory to a cluster key, or started to serve its volumes to other masters.

mod decide;

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use bytes::Bytes;
use futures::future::join_all;
use hay_common::disk::Disk;
use hay_common::error::ErrorCode;
use hay_common::ids::{ClusterId, MemberId};
use hay_common::random::SharedRandom;

use self::decide::{Answer, Decision, Introduction, decide, two_stores};
use crate::limits::{BOOTSTRAP_CALL_TIMEOUT, BOOTSTRAP_POLL_INTERVAL, NEWCOMER_REFUSAL_DELAY};
use crate::network::wire::{self, PeerState};
use crate::storage::group_id::{GroupId, RECORD_FILE, read_record};
use crate::storage::identity;
use crate::storage::open::random_member_id;
use crate::transport::{CallKind, Envelope, SharedTransport, TransportError};

/// The group name under which newcomers describe themselves. To a member, a newcomer has not started yet.
pub(crate) const NEWCOMERS: &str = "newcomers";

/// A server that has never belonged to the group `group`.
pub struct Newcomer {
    pub group: String,
    pub cluster: ClusterId,
    pub address: String,
    /// The addresses of the members. A newcomer that is not among them only waits for their group.
    pub peers: BTreeSet<String>,
    /// Whether it has run alone, and so has state of its own.
    pub has_state: bool,
    pub transport: SharedTransport,
    pub random: SharedRandom,
}

impl Newcomer {
    /// Whether the member in `dir` has joined or started a group. Blocks.
    ///
    /// # Errors
    /// Fails if the directory is unreadable.
    pub fn has_group(disk: &dyn Disk, dir: &Path) -> io::Result<bool> {
        Ok(disk.file_len(&dir.join(RECORD_FILE))?.is_some())
    }

    /// The cluster of the member in `dir`, if it has one. Damage is left for its start to find. Blocks.
    pub fn recorded_cluster(disk: &dyn Disk, dir: &Path) -> Option<ClusterId> {
        identity::cluster(disk, dir).ok()?
    }

    /// The group of the member in `dir`, if that member started it alone. Damage is left for its start to find. Blocks.
    pub fn own_group(disk: &dyn Disk, dir: &Path) -> Option<GroupId> {
        read_record(disk, dir).ok()?.filter(|record| record.members.len() == 1).map(|record| record.id)
    }

    /// A server with state does not wait for its peers, so two that cannot reach each other both start a group.
    ///
    /// # Errors
    /// Describes a peer that belongs to another group than `own`.
    pub async fn check_only_group(&self, own: GroupId) -> Result<(), String> {
        // A group that was recovered from this one is the same store.
        let is_other = |answer: &Answer| match answer {
            Answer::Member { lineage: Some(other), .. } => {
                other.group_id != own && !other.ancestors.contains(&own)
            }
            _ => false,
        };
        match self.ask_all().await.into_iter().find(|(_, answer)| is_other(answer)) {
            Some((peer, _)) => Err(two_stores(peer)),
            None => Ok(()),
        }
    }

    fn introduction(&self) -> Introduction {
        Introduction { peers: self.peers.clone(), has_state: self.has_state }
    }

    /// The reply to other newcomers.
    pub(crate) fn describe(&self) -> Bytes {
        wire::encode(&self.introduction()).unwrap_or_default()
    }

    /// Polls the peers until this server may start, and passes each reason for waiting to `report`. Serve
    /// [`RaftEndpoint::of_newcomer`](crate::RaftEndpoint::of_newcomer) meanwhile.
    ///
    /// # Errors
    /// Returns why the server must not start with these peers.
    pub async fn meet_peers(&self, mut report: impl FnMut(String)) -> Result<(), String> {
        let own = self.introduction();
        loop {
            match decide(&self.address, &own, &self.ask_all().await) {
                Decision::Start => return Ok(()),
                Decision::Wait(reason) => report(reason),
                Decision::Refuse(reason) => {
                    tokio::time::sleep(NEWCOMER_REFUSAL_DELAY).await;
                    return Err(reason);
                }
            }
            tokio::time::sleep(BOOTSTRAP_POLL_INTERVAL).await;
        }
    }

    async fn ask_all(&self) -> Vec<(&str, Answer)> {
        let others = self.peers.iter().filter(|peer| **peer != self.address);
        join_all(others.map(async |peer| (peer.as_str(), self.ask(peer).await))).await
    }

    async fn ask(&self, address: &str) -> Answer {
        let from = random_member_id(self.random.as_ref());
        let replies =
            tokio::join!(self.call(from, address, &self.group), self.call(from, address, NEWCOMERS));
        let answer = match replies {
            (Ok(reply), _) => wire::decode(&reply)
                .map(|PeerState { has_log, lineage, .. }| Answer::Member { has_log, lineage }),
            (_, Ok(reply)) => wire::decode(&reply).map(Answer::Newcomer),
            (Err(TransportError::Refused(failure)), _) if failure.code == ErrorCode::CredentialRefused => {
                Ok(Answer::OtherKey(failure.message))
            }
            (Err(error), _) => Ok(Answer::Silent(error.to_string())),
        };
        answer.unwrap_or_else(|error| Answer::Silent(error.to_string()))
    }

    async fn call(&self, from: MemberId, address: &str, group: &str) -> Result<Bytes, TransportError> {
        let (cluster, group) = (self.cluster, group.to_owned());
        let envelope = Envelope { cluster, group, group_id: None, from, to: None, body: Bytes::new() };
        let call = self.transport.call(address, CallKind::Describe, envelope, BOOTSTRAP_CALL_TIMEOUT);
        tokio::time::timeout(BOOTSTRAP_CALL_TIMEOUT, call).await.unwrap_or(Err(TransportError::TimedOut))
    }
}
