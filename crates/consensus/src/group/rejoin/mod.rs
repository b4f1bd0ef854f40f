//! Recovery of a member whose damage cannot be repaired from its own files.
//!
//! 1. The member stays closed and changes nothing, until the leader of its group has committed an entry
//!    without it. A quorum of other members then holds every entry that this member has acknowledged.
//! 2. It writes a marker and [quarantines](quarantine) its files.
//! 3. It opens empty, under a new id, so that it cannot vote twice in a term. The marker lets it join only its
//!    former group, and never bootstrap one.
//! 4. Once it has caught up, it asks the leader to [replace](replace) the voter at its address, and removes
//!    the marker.
//!
//! A directory that was wiped has no marker, so its member remains a learner until an operator promotes it.

mod replace;

use std::io;

use bytes::Bytes;
use futures::future::join_all;
use hay_common::cluster::GroupMember;
use hay_common::disk::SharedDisk;
use hay_common::ids::MemberId;
use serde::{Deserialize, Serialize};

use super::start::GroupDeps;
use super::status::GroupStatus;
use crate::config::GroupConfig;
use crate::error::{StartError, io_failed};
use crate::limits::{BOOTSTRAP_CALL_TIMEOUT, REJOIN_POLL_INTERVAL, REJOIN_QUARANTINES_MAX};
use crate::network::wire::{self, PeerState};
use crate::storage::group_id::{GroupId, read_record};
use crate::storage::identity;
use crate::storage::open::random_member_id;
use crate::storage::quarantine::{self, Marker};
use crate::transport::{CallKind, Envelope, TransportError};

/// The body of a rejoin call. The reply is empty.
#[derive(Debug, Serialize, Deserialize)]
enum RejoinRequest {
    /// Asks the leader to commit an entry.
    ConfirmQuorum,
    /// Asks the leader to put the sender in the place of the other members at its address.
    Replace,
}

/// What the damaged directory still shows of its owner. A field is `None` if its file is corrupt.
#[derive(Debug, Clone, Copy)]
struct FormerMember {
    id: Option<MemberId>,
    group_id: Option<GroupId>,
}

/// A member that failed to open with an error for which [`StartError::is_damage`] holds.
pub struct DamagedMember {
    pub config: GroupConfig,
    pub deps: GroupDeps,
}

impl DamagedMember {
    /// Waits for a quorum of the other members, and then quarantines this member's files. `report` receives
    /// the reason for the wait. Returns `true` if the member can now be opened again, and `false` if it has no
    /// group to rejoin.
    ///
    /// # Errors
    /// Fails if the disk fails. [`finish_quarantine`](crate::finish_quarantine) completes an interrupted quarantine.
    pub async fn prepare_rejoin(&self, damage: &str, report: impl Fn(String)) -> Result<bool, StartError> {
        let group = &self.config.name;
        if self.other_peers().next().is_none() {
            return Ok(false);
        }
        let Some(former) = self.with_disk(former_member).await? else { return Ok(false) };
        tracing::error!(group, damage, "metadata is corrupt; waiting for a quorum of the other members");
        let mut logged = String::new();
        let group_id = loop {
            let obstacle = match self.confirm_quorum(former).await {
                Ok(group_id) => break group_id,
                Err(obstacle) => obstacle,
            };
            report(format!(
                "{damage}. This {group} {KEEPS_FILES} once the other {group}s have a quorum: {obstacle}"
            ));
            if logged != obstacle {
                tracing::warn!(group, reason = obstacle, "cannot rejoin yet");
                logged = obstacle;
            }
            tokio::time::sleep(REJOIN_POLL_INTERVAL).await;
        };
        let (marker, now_ms) = (Marker { group_id, damage: damage.to_owned() }, self.deps.clock.wall_ms());
        self.with_disk(move |disk, config| quarantine::quarantine(disk, config.role_dir(), &marker, now_ms))
            .await?;
        Ok(true)
    }

    fn other_peers(&self) -> impl Iterator<Item = &String> {
        self.config.peers.iter().filter(|peer| **peer != self.config.address)
    }

    async fn with_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&SharedDisk, &GroupConfig) -> Result<T, StartError> + Send + 'static,
    ) -> Result<T, StartError> {
        let (disk, config) = (self.deps.disk.clone(), self.config.clone());
        let done = hay_blocking::blocking(self.deps.disk.as_ref(), move || work(&disk, &config)).await;
        done.map_err(|error| io_failed("cannot work on", &self.config.dir)(io::Error::other(error)))?
    }

    /// Returns the id of the group whose leader has committed an entry, or the obstacle and the next step.
    async fn confirm_quorum(&self, former: FormerMember) -> Result<GroupId, String> {
        let now_ms = self.deps.clock.wall_ms();
        let is_too_soon =
            self.with_disk(move |disk, config| quarantine::is_too_soon(disk, config.role_dir(), now_ms));
        if is_too_soon.await.map_err(|error| error.to_string())? {
            return Err(format!(
                "it has done so {REJOIN_QUARANTINES_MAX} times within an hour; check its disk and memory, then \
                 wait or delete the directories before-rejoin-* in {}",
                self.config.role_dir().display()
            ));
        }
        // The calls never use the former id, which has lost its state.
        let from = random_member_id(self.deps.random.as_ref());
        let describe = async |address: &String| {
            let reply = self.call(from, None, address, CallKind::Describe, Bytes::new()).await;
            wire::decode::<PeerState>(&reply.ok()?).ok()
        };
        let replies: Vec<PeerState> =
            join_all(self.other_peers().map(describe)).await.into_iter().flatten().collect();
        let (group_id, leader) = choose_leader(former, &self.config.address, &replies)?;
        let request = wire::encode(&RejoinRequest::ConfirmQuorum).map_err(|error| error.to_string())?;
        self.call(from, Some(group_id), &leader, CallKind::Rejoin, request)
            .await
            .map(|_| group_id)
            .map_err(|error| format!("{leader} has not confirmed one ({error}). {START_OTHERS}"))
    }

    async fn call(
        &self,
        from: MemberId,
        group_id: Option<GroupId>,
        address: &str,
        kind: CallKind,
        body: Bytes,
    ) -> Result<Bytes, TransportError> {
        let (cluster, group) = (self.config.cluster, self.config.name.clone());
        let envelope = Envelope { cluster, group, group_id, from, to: None, body };
        let call = self.deps.transport.call(address, kind, envelope, BOOTSTRAP_CALL_TIMEOUT);
        tokio::time::timeout(BOOTSTRAP_CALL_TIMEOUT, call).await.unwrap_or(Err(TransportError::TimedOut))
    }
}

impl GroupStatus {
    /// Returns a sentence about each member that waits with damage, to append to a report of no quorum. Such a
    /// member refuses all calls, and gives its reason in the error.
    pub(crate) fn damaged_peers(&self) -> String {
        let describe = |member: &GroupMember| {
            let reason = member.problem.as_ref().filter(|problem| problem.contains(KEEPS_FILES))?;
            Some(format!(". {} reports: {reason}", member.address))
        };
        self.members.iter().filter_map(describe).collect()
    }
}

const KEEPS_FILES: &str = "keeps its files, and fetches the metadata again";
const START_OTHERS: &str = "Start them; if a majority is lost or corrupt, see docs/operations/recovery.md";

/// Returns `None` if the member never had a group id, as after a restore. No group then has its data.
fn former_member(disk: &SharedDisk, config: &GroupConfig) -> Result<Option<FormerMember>, StartError> {
    /// `Some(None)` if the file is corrupt, and `None` if it is missing.
    fn tolerate_damage<T>(read: Result<Option<T>, StartError>) -> Result<Option<Option<T>>, StartError> {
        match read {
            Err(error) if error.is_damage() => Ok(Some(None)),
            read => Ok(read?.map(Some)),
        }
    }
    let id = tolerate_damage(identity::member(disk.as_ref(), &config.dir))?.flatten();
    let record = tolerate_damage(read_record(disk.as_ref(), &config.dir))?;
    let record = record.map(|record| record.map(|record| record.id));
    let marker = tolerate_damage(quarantine::read(disk.as_ref(), config.role_dir()))?;
    Ok(match marker.map(|marker| marker.map(|marker| marker.group_id)) {
        // The group may not list the new id of an unfinished rejoin.
        Some(group_id) => Some(FormerMember { id: None, group_id: record.flatten().or(group_id) }),
        None => record.map(|group_id| FormerMember { id, group_id }),
    })
}

/// Finds the group that `former` belongs to among the peers' `replies`, and returns its id and its leader's
/// address.
fn choose_leader(
    former: FormerMember,
    address: &str,
    replies: &[PeerState],
) -> Result<(GroupId, String), String> {
    let with_log: Vec<&PeerState> = replies.iter().filter(|peer| peer.has_log).collect();
    if with_log.is_empty() {
        return Err(format!("none of them responds with metadata. {START_OTHERS}"));
    }
    let lists_member = |peer: &PeerState| {
        let mut at_address =
            peer.members.iter().filter(|(_, at)| *at == address).map(|(id, _)| MemberId(*id));
        match (former.group_id, former.id) {
            (Some(group_id), _) => peer.group_id == Some(group_id) && at_address.next().is_some(),
            (None, former_id) => at_address.any(|id| former_id.is_none_or(|former_id| former_id == id)),
        }
    };
    let own: Vec<&PeerState> = with_log.into_iter().filter(|peer| lists_member(peer)).collect();
    let group_id = own.first().and_then(|peer| peer.group_id);
    let Some(group_id) = group_id.filter(|id| own.iter().all(|peer| peer.group_id == Some(*id))) else {
        return Err(format!(
            "those that respond belong to another group, or have no member at {address}. To join them anyway, move \
             this directory away and start with an empty one"
        ));
    };
    // A follower can name a leader that is gone.
    let leaders = own.iter().filter_map(|peer| peer.leader.as_ref().map(|(id, at)| (*id == peer.member, at)));
    match leaders.filter(|(_, leader)| *leader != address).max() {
        Some((_, leader)) => Ok((group_id, leader.clone())),
        None => Err(format!("they have no leader. {START_OTHERS}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The reply of `member` of the group `group_id`, whose members 1 to 3 are at `m1` to `m3`.
    fn peer(member: u64, group_id: u128, leader: Option<u64>) -> PeerState {
        PeerState {
            member,
            address: format!("m{member}"),
            has_log: true,
            voted: true,
            group_id: Some(GroupId(group_id)),
            leader: leader.map(|id| (id, format!("m{id}"))),
            members: (1..=3).map(|id| (id, format!("m{id}"))).collect(),
            state_version: 1,
            lineage: None,
        }
    }

    #[test]
    fn only_a_leader_of_the_former_group_is_asked() {
        let former = |id: Option<u64>, group_id: Option<u128>| FormerMember {
            id: id.map(MemberId),
            group_id: group_id.map(GroupId),
        };
        let (intact, group) = (former(Some(1), Some(7)), [peer(2, 7, Some(3)), peer(3, 7, Some(3))]);
        for known in [intact, former(None, Some(7)), former(Some(1), None), former(None, None)] {
            assert_eq!(choose_leader(known, "m1", &group), Ok((GroupId(7), "m3".to_owned())), "{known:?}");
        }
        let obstacle =
            |former, address, replies: &[PeerState]| choose_leader(former, address, replies).unwrap_err();
        assert!(obstacle(former(Some(1), Some(8)), "m1", &group).contains("another group"));
        assert!(obstacle(former(Some(9), None), "m1", &group).contains("another group"));
        assert!(obstacle(intact, "removed", &group).contains("no member at removed"));
        let split = [peer(2, 7, Some(2)), peer(3, 8, Some(3))];
        assert!(obstacle(former(None, None), "m1", &split).contains("another group"));
        assert!(obstacle(intact, "m1", &[peer(2, 7, Some(1)), peer(3, 7, None)]).contains("no leader"));
        let wiped = PeerState { has_log: false, ..peer(2, 7, None) };
        assert!(obstacle(intact, "m1", &[wiped]).contains("none of them responds"));
    }
}
