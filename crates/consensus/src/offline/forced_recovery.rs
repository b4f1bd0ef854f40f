//! Forced recovery after quorum loss: turns one surviving member into a group of one.
//!
//! Without a quorum Raft cannot change the membership, so this module edits the directory of a stopped
//! member. It appends a single-member membership in a new term, which also commits all earlier entries. Each
//! step is durable before the next starts:
//!
//! 1. Record the group as an [ancestor](crate::storage::lineage), and write a new group id. From then on this
//!    member and any former member reject each other's messages, and a former member that meets it stops.
//! 2. Write a vote for this member in the next term.
//! 3. Append the caller's recovery commands, then the membership.
//! 4. Record the competing groups that this member has met as ancestors too.
//!
//! If the run is interrupted after step 1, the member waits for a quorum that rejects it until the run is
//! repeated. It never leads alone while the former members could still accept it as a peer.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use hay_common::disk::{Disk, SharedDisk};
use hay_common::ids::MemberId;
use hay_common::model::Durability;
use hay_common::random::Random;
use openraft::storage::{RaftLogStorage, RaftLogStorageExt, StorageHelper};
use openraft::{BasicNode, CommittedLeaderId, EntryPayload};

use crate::config::GroupConfig;
use crate::error::{StartError, io_failed, raft_failed};
use crate::machine::{Position, StateMachine};
use crate::storage::files::Speed;
use crate::storage::group_id::{BootstrapRecord, GroupId};
use crate::storage::health::Health;
use crate::storage::identity;
use crate::storage::lineage::Recoveries;
use crate::storage::log::LogStore;
use crate::storage::open::{Opened, open, stop_threads, system_random};
use crate::storage::types::{Batch, Entry, LogId, StorageError, Vote};

/// The member that continues as a group of one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Survivor {
    pub member: MemberId,
    /// The last entry in its log. Later entries that only the other members acknowledged are lost.
    pub last: Position,
    /// Whether it was a voter. A learner may be missing more entries than a voter.
    pub is_voter: bool,
    /// Ids and addresses of the members to remove. Empty if this is already the only member.
    pub others: Vec<(MemberId, String)>,
    /// Where it has met groups from other forced recoveries. This recovery supersedes them.
    pub competitors: Vec<String>,
    /// How many forced recoveries led to those groups.
    pub competing_recoveries: usize,
}

impl Survivor {
    /// Whether a recovery would change nothing.
    pub fn is_recovered(&self) -> bool {
        self.others.is_empty() && self.competitors.is_empty()
    }
}

/// Inputs for performing the recovery. A dry run has none.
pub struct ForcedRecovery<'a> {
    /// Source of the new group id.
    pub random: &'a dyn Random,
    /// Recovery commands, which the state machine applies before any new command.
    pub commands: Vec<Bytes>,
}

/// Makes the stopped member in `dir` the only member of `group`. If `recovery` is `None`, only reports what
/// would change. An interrupted run can be repeated.
///
/// # Errors
/// Fails if the directory holds no member, is in use or is corrupt, or if the disk or the state machine
/// fails.
pub async fn force_single_node(
    dir: &Path,
    group: &str,
    machine: Box<dyn StateMachine>,
    disk: &SharedDisk,
    recovery: Option<ForcedRecovery<'_>>,
) -> Result<Survivor, StartError> {
    let not_a_member =
        || StartError::Config(format!("{} is not the directory of a Raft member", dir.display()));
    let cluster = identity::cluster(disk.as_ref(), dir)?.ok_or_else(not_a_member)?;
    // After a power loss under `--durability async`, the log may end before the applied state. Those entries
    // are lost, which must not block the recovery.
    let durability = Durability::Async;
    let config = GroupConfig { member: None, durability, ..GroupConfig::standalone(group, dir, cluster) };
    let (open_config, open_disk, random) = (config.clone(), disk.clone(), system_random(dir)?);
    let opened =
        hay_blocking::blocking(disk.as_ref(), move || open(&open_config, machine, open_disk, random)).await;
    let opened = opened.map_err(|error| raft_failed(group, &error))??;
    let last = opened.log.shared.index.lock().last();
    let result = match (opened.health.damage(), last) {
        // A damaged state opens for reading, but the member could not start with it afterwards.
        (Some(damage), _) => Err(StartError::Corrupt { path: dir.to_owned(), what: damage.describe() }),
        // The member may have voted, but it never belonged to a group.
        (None, None) => Err(not_a_member()),
        (None, Some(last)) => recover(group, &opened, last, recovery).await,
    };
    let Opened { lock, log, applier, .. } = opened;
    stop_threads(log, applier).await;
    drop(lock);
    result
}

async fn recover(
    group: &str,
    opened: &Opened,
    last: LogId,
    recovery: Option<ForcedRecovery<'_>>,
) -> Result<Survivor, StartError> {
    let Opened { log, applier, member, group_id_store, health, .. } = opened;
    let mut recoveries = with_directory(health, Recoveries::read).await?;
    let former_id = group_id_store.id();
    let failed = |error: StorageError| raft_failed(group, &error);
    let mut store = LogStore { log: log.clone(), progress: Some(applier.progress()) };
    let members = StorageHelper::new(&mut store, &mut applier.clone()).get_membership().await;
    let members = members.map_err(failed)?.effective().clone();
    let others = members.nodes().filter(|(id, _)| **id != member.0);
    let survivor = Survivor {
        member: *member,
        last: Position { index: last.index, term: last.leader_id.term },
        is_voter: members.voter_ids().any(|id| id == member.0),
        others: others.map(|(id, node)| (MemberId(*id), node.addr.clone())).collect(),
        competitors: recoveries.competitors().iter().map(|competitor| competitor.address.clone()).collect(),
        competing_recoveries: former_id.map_or(0, |id| recoveries.competing_groups(id).len()),
    };
    let Some(ForcedRecovery { random, commands }) = recovery.filter(|_| !survivor.is_recovered()) else {
        return Ok(survivor);
    };
    if let Some(former_id) = former_id {
        recoveries.leave(former_id);
        store_recoveries(health, recoveries.clone()).await?;
    }
    let (id, mut record) = (GroupId(random.u128()), group_id_store.lock().await);
    let bootstrap = BootstrapRecord { id, members: BTreeMap::new() };
    group_id_store.persist(&mut record, bootstrap).await.map_err(|error| raft_failed(group, &error))?;
    drop(record);
    let node = members.get_node(&member.0).cloned().unwrap_or_else(|| BasicNode::new(""));
    append_recovery(&mut store, last, *member, node, commands).await.map_err(failed)?;
    if !survivor.competitors.is_empty() {
        recoveries.supersede_competitors(id);
        store_recoveries(health, recoveries).await?;
    }
    Ok(survivor)
}

async fn store_recoveries(health: &Arc<Health>, recoveries: Recoveries) -> Result<(), StartError> {
    with_directory(health, move |disk, dir| {
        recoveries.write(disk, dir).map_err(io_failed("cannot write in", dir))
    })
    .await
}

async fn with_directory<T: Send + 'static>(
    health: &Arc<Health>,
    work: impl FnOnce(&dyn Disk, &Path) -> Result<T, StartError> + Send + 'static,
) -> Result<T, StartError> {
    let done = health.run(Speed::Full, move |health, _| Ok(work(health.disk.as_ref(), &health.dir))).await;
    done.map_err(|error| raft_failed(&health.group, &error))?
}

/// Votes for `member` in a new term, and appends `commands` and a membership of only `member` after `last`.
pub(crate) async fn append_recovery(
    store: &mut LogStore,
    last: LogId,
    member: MemberId,
    node: BasicNode,
    commands: Vec<Bytes>,
) -> Result<(), StorageError> {
    let voted_term = store.log.shared.vote.lock().map_or(0, |vote| vote.leader_id.term);
    let term = voted_term.max(last.leader_id.term) + 1;
    store.save_vote(&Vote::new(term, member.0)).await?;
    let single_member =
        openraft::Membership::new(vec![BTreeSet::from([member.0])], BTreeMap::from([(member.0, node)]));
    let payloads = [EntryPayload::Normal(Batch::new(commands)), EntryPayload::Membership(single_member)];
    let entries = payloads.into_iter().zip(last.index + 1..).map(|(payload, index)| {
        let log_id = LogId::new(CommittedLeaderId::new(term, member.0), index);
        Entry { log_id, payload }
    });
    // Sync each entry separately, so that a torn tail cannot contain the membership without the commands
    // before it.
    for entry in entries {
        store.blocking_append([entry]).await?;
    }
    Ok(())
}
