//! The member that is left of a group for good goes on alone.
//!
//! A majority that is lost can't agree to anything any more, so this is done behind the consensus's back, in the directory of a
//! member that does not run: its log gets a membership of this member only, in a term of its own. What stood in the log before is
//! committed with it. In this order, each step durable before the next:
//!
//! 1. The member belongs to a new formation. From here on it and the others refuse each other, whoever of them comes back.
//! 2. It has voted for itself in the next term.
//! 3. The log has the owner's commands and, last of all, the membership.
//!
//! Cut off behind 1 the member waits for a majority that does not know it, until this is done once more. Never does it lead alone
//! while others could take it for one of theirs.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use bytes::Bytes;
use hay_common::disk::SharedDisk;
use hay_common::ids::MemberId;
use hay_common::model::Durability;
use hay_common::random::Random;
use openraft::storage::{RaftLogStorage, RaftLogStorageExt, StorageHelper};
use openraft::{BasicNode, CommittedLeaderId, EntryPayload};

use crate::config::GroupConfig;
use crate::error::StartError;
use crate::formation::{Formation, FormationId};
use crate::group::stop_owners;
use crate::identity;
use crate::log::LogStore;
use crate::machine::{Position, StateMachine};
use crate::open::{Opened, open};
use crate::start::{raft_failed, system_random};
use crate::types::{Batch, Entry, LogId, StorageError, Vote};

/// A member that can go on alone, or does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Survivor {
    /// Which.
    pub member: MemberId,
    /// The last entry in its log. What the others acknowledged after it is lost.
    pub last: Position,
    /// Whether it had a vote. One that had none may lack more than others.
    pub is_voter: bool,
    /// Those that belong to the group no more: their ids and addresses. None: it is alone already.
    pub others: Vec<(MemberId, String)>,
}

/// What makes the survivor, where it is not only looked at.
pub struct GoingOn<'a> {
    /// Draws the id of the formation.
    pub random: &'a dyn Random,
    /// What the state machine applies before anything else.
    pub commands: Vec<Bytes>,
}

/// Has the member of `group` in `dir`, which must not run, be the only one of its group. Without `going_on` it only says what that would
/// mean. Repeatable, wherever it was cut off.
///
/// # Errors
/// A directory of no member, one in use or damaged, a failing disk or state machine.
pub async fn go_on_alone(
    (dir, group): (&Path, &str),
    machine: Box<dyn StateMachine>,
    disk: &SharedDisk,
    going_on: Option<GoingOn<'_>>,
) -> Result<Survivor, StartError> {
    let none = || StartError::Config(format!("{} holds no member of a group", dir.display()));
    let cluster = identity::cluster(disk.as_ref(), dir)?.ok_or_else(none)?;
    // Where power was lost under `--durability async` the log may end before the state does. That is gone, and no reason to stay here.
    let durability = Durability::Async;
    let config = GroupConfig { member: None, durability, ..GroupConfig::sole(group, dir, cluster) };
    let (opening, on, random) = (config.clone(), disk.clone(), system_random(dir)?);
    let opened = hay_blocking::blocking(disk.as_ref(), move || open(&opening, machine, on, random)).await;
    let opened = opened.map_err(|error| raft_failed(group, &error))??;
    let last = opened.log.shared.index.lock().last();
    let done = match last {
        // It may have voted, but was never part of anything.
        None => Err(none()),
        Some(last) => settle(group, &opened, last, going_on).await,
    };
    let Opened { lock, log, applier, .. } = opened;
    stop_owners(log, applier).await;
    drop(lock);
    done
}

async fn settle(
    group: &str,
    opened: &Opened,
    last: LogId,
    going_on: Option<GoingOn<'_>>,
) -> Result<Survivor, StartError> {
    let Opened { log, applier, member, formed, .. } = opened;
    let failed = |error: StorageError| raft_failed(group, &error);
    let mut store = LogStore { log: log.clone(), reached: Some(applier.reached()) };
    let members = StorageHelper::new(&mut store, &mut applier.clone()).get_membership().await;
    let members = members.map_err(failed)?.effective().clone();
    let others = members.nodes().filter(|(id, _)| **id != member.0);
    let survivor = Survivor {
        member: *member,
        last: Position { index: last.index, term: last.leader_id.term },
        is_voter: members.voter_ids().any(|id| id == member.0),
        others: others.map(|(id, node)| (MemberId(*id), node.addr.clone())).collect(),
    };
    let Some(GoingOn { random, commands }) = going_on.filter(|_| !survivor.others.is_empty()) else {
        return Ok(survivor);
    };
    let mut record = formed.lock().await;
    let formation = Formation { id: FormationId(random.u128()), members: BTreeMap::new() };
    formed.keep(&mut record, formation).await.map_err(|error| raft_failed(group, &error))?;
    drop(record);
    let voted = log.shared.vote.lock().map_or(0, |vote| vote.leader_id.term);
    let term = voted.max(last.leader_id.term) + 1;
    store.save_vote(&Vote::new(term, member.0)).await.map_err(failed)?;
    let node = members.get_node(&member.0).cloned().unwrap_or_else(|| BasicNode::new(""));
    let alone =
        openraft::Membership::new(vec![BTreeSet::from([member.0])], BTreeMap::from([(member.0, node)]));
    let payloads = [EntryPayload::Normal(Batch::new(commands)), EntryPayload::Membership(alone)];
    let entries = payloads.into_iter().zip(last.index + 1..).map(|(payload, index)| {
        let log_id = LogId::new(CommittedLeaderId::new(term, member.0), index);
        Entry { log_id, payload }
    });
    // One after the other, each synced: a torn end must not have the membership without what goes before it.
    for entry in entries {
        store.blocking_append([entry]).await.map_err(failed)?;
    }
    Ok(survivor)
}
