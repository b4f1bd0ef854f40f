//! Opens a member's directory and checks that its identity, snapshots, log and state are consistent before
//! Raft starts. Damage is repaired here if the directory has what that takes.

use std::io;
use std::path::Path;
use std::sync::Arc;

use hay_common::disk::{DirLock, Disk, SharedDisk};
use hay_common::ids::MemberId;
use hay_common::model::Durability;
use hay_common::random::{Random, SharedRandom, SystemRandom};
use tokio::sync::oneshot;

use super::apply::{Applied, Applier};
use super::checked_file;
use super::group_id::{CONFLICT_FILE, GroupIdStore, RECORD_FILE};
use super::health::Health;
use super::identity::{self, IDENTITY_FILE};
use super::lineage::LINEAGE_FILE;
use super::log::{self, LogConfig, LogHandle, Request};
use super::rebuild::Rebuild;
use super::snapshot::Snapshots;
use super::types::LogId;
use crate::config::GroupConfig;
use crate::error::{StartError, io_failed};
use crate::machine::StateMachine;

/// The files in a member's directory that are written once or rarely. The log looks after its own.
const SMALL_FILES: [&str; 4] = [IDENTITY_FILE, RECORD_FILE, CONFLICT_FILE, LINEAGE_FILE];

/// The opened components of a member.
pub(crate) struct Opened {
    pub(crate) lock: Box<dyn DirLock>,
    pub(crate) log: LogHandle,
    pub(crate) applier: Applier,
    pub(crate) member: MemberId,
    pub(crate) group_id_store: GroupIdStore,
    pub(crate) snapshots: Arc<Snapshots>,
    /// The recovery copy, if any.
    pub(crate) copies: Arc<Snapshots>,
    pub(crate) health: Arc<Health>,
    /// Descriptions of the damage that was repaired.
    pub(crate) repairs: Vec<String>,
    /// Whether the member has never belonged to a group.
    pub(crate) is_new: bool,
}

/// Opens or creates everything in `config.dir`. Blocks.
pub(crate) fn open(
    config: &GroupConfig,
    mut machine: Box<dyn StateMachine>,
    disk: SharedDisk,
    random: SharedRandom,
) -> Result<Opened, StartError> {
    let dir = config.dir.as_path();
    disk.create_dir_all(dir).map_err(io_failed("cannot create", dir))?;
    // The directory entry must survive a power loss too, because a member without its directory looks new.
    if let Some(parent) = dir.parent().filter(|parent| !parent.as_os_str().is_empty()) {
        disk.sync_dir(parent).map_err(io_failed("cannot sync", parent))?;
    }
    let lock = disk
        .lock(&dir.join("lock"))
        .map_err(io_failed("another process may be using the directory: cannot lock", dir))?;
    let member = identity::check(disk.as_ref(), config, || random_member_id(random.as_ref()))?;

    let snapshots = Arc::new(Snapshots::open(dir.join("snapshots"), disk.clone())?);
    let copies = Arc::new(Snapshots::open(dir.join("recovery"), disk.clone())?);
    let health = Health::open(config, disk.clone(), machine.verifier());
    let rebuild = Rebuild::plan(&health, machine.as_ref(), &snapshots, &copies)?;

    let log_config = LogConfig {
        dir: dir.join("log"),
        cluster: config.cluster,
        name: config.name.clone(),
        segment_bytes: config.segment_bytes,
        durability: config.durability,
        random,
        applied: rebuild.base(),
        command_time: machine.command_time(),
    };
    let log = log::open(log_config, disk.clone())?;
    clear_own_leadership(&log, member);
    log.shared.health.get_or_init(|| health.clone());
    let mut repairs = log.take_repairs();
    let parts = rebuild.run(config, member, machine.as_mut(), &log).and_then(|(applied, repair)| {
        let is_new = check_consistency(config, &log, &applied, &snapshots)?;
        finish_purge(&log, applied.last).map_err(io_failed("cannot purge the log in", dir))?;
        repairs.extend(repair);
        repairs.extend(repair_small_files(disk.as_ref(), dir)?);
        let group_id_store = GroupIdStore::open(disk, dir, log.clone())?;
        let disk_space = log.shared.disk_space.clone();
        let applier = Applier::start(health.clone(), machine, applied, snapshots.clone(), disk_space);
        Ok((is_new, group_id_store, applier.map_err(io_failed("cannot start a thread for", dir))?))
    });
    match parts {
        Ok((is_new, group_id_store, applier)) => Ok(Opened {
            lock,
            log,
            applier,
            member,
            group_id_store,
            snapshots,
            copies,
            health,
            repairs,
            is_new,
        }),
        Err(error) => {
            log.stop();
            Err(error)
        }
    }
}

pub(crate) async fn stop_threads(log: LogHandle, applier: Applier) {
    let disk = log.disk.clone();
    let stopped = hay_blocking::blocking(disk.as_ref(), move || {
        applier.stop();
        log.stop();
    });
    if let Err(error) = stopped.await {
        tracing::error!(%error, "cannot stop the group's threads");
    }
}

/// Rewrites the small files that are damaged or have no copies, and describes the damage. Blocks.
pub(crate) fn repair_small_files(disk: &dyn Disk, dir: &Path) -> Result<Vec<String>, StartError> {
    SMALL_FILES.iter().filter_map(|name| checked_file::repair(disk, &dir.join(name)).transpose()).collect()
}

/// The system's random source. `dir` is only used in the error.
pub(crate) fn system_random(dir: &Path) -> Result<SharedRandom, StartError> {
    SystemRandom::shared().map_err(io_failed("cannot open the system's random source for", dir))
}

/// Picks a random 52-bit id: large enough to avoid collisions, and small enough for any JSON parser. Ids up
/// to 2^16 are reserved for manual assignment and tests.
pub(crate) fn random_member_id(random: &dyn Random) -> MemberId {
    loop {
        let id = random.u64() >> 12;
        if id > 1 << 16 {
            return MemberId(id);
        }
    }
}

/// Forces a former leader to win a new election in a later term. openraft would let it resume its old term.
/// If its log had lost entries that others hold, as was possible with `async` in older releases, it would
/// reuse their ids. The change is not persisted; every start repeats it.
fn clear_own_leadership(log: &LogHandle, member: MemberId) {
    let mut vote = log.shared.vote.lock();
    if let Some(own_vote) = vote.as_mut().filter(|vote| vote.leader_id.node_id == member.0) {
        own_vote.committed = false;
    }
}

/// Purges a log that ends below the applied state, which happens after a crash between storing a received
/// snapshot and purging. openraft does this only if the log's last term is older too, but the log may end
/// with an uncommitted entry from a later term.
fn finish_purge(log: &LogHandle, applied: Option<LogId>) -> io::Result<()> {
    let last = log.shared.index.lock().last();
    match applied {
        Some(applied) if last.is_none_or(|last| last.index < applied.index) => {
            let (done, mut response) = oneshot::channel();
            log.send(Request::Purge(applied, done))?;
            log.catch_up();
            match response.try_recv() {
                Ok(purged) => purged,
                Err(_) => response.blocking_recv().map_err(io::Error::other)?,
            }
        }
        Some(_) | None => Ok(()),
    }
}

/// Checks that the log and the state are consistent, and returns whether the member is new.
fn check_consistency(
    config: &GroupConfig,
    log: &LogHandle,
    applied: &Applied,
    snapshots: &Snapshots,
) -> Result<bool, StartError> {
    let corrupt = |what: String| StartError::Corrupt { path: config.dir.clone(), what };
    let (purged, last) = {
        let index = log.shared.index.lock();
        (index.purged, index.last())
    };
    if purged > applied.last {
        let entry = purged.map_or(0, |id| id.index);
        return Err(corrupt(format!(
            "the log starts after entry {entry}, but the state machine lacks earlier entries"
        )));
    }
    let snapshot = snapshots.current().and_then(|snapshot| snapshot.meta.last_log_id);
    // With `async`, a power loss can leave the log shorter than the state. With `sync` it cannot.
    if applied.last > last && applied.last > snapshot && config.durability == Durability::Sync {
        let (state, log) = (applied.last.map_or(0, |id| id.index), last.map_or(0, |id| id.index));
        return Err(corrupt(format!(
            "the state machine has applied entry {state}, but the log ends at {log}"
        )));
    }
    let voted = log.shared.vote.lock().is_some();
    Ok(last.is_none() && !voted && applied.last.is_none() && snapshot.is_none())
}
