//! Test harness for multi-member groups on the in-process network. Faults are driven by a seed, which is
//! printed.
//!
//! Fault model: members stop and return with their synced data or with an empty directory. Links are cut in
//! one or both directions. Messages are delayed, lost, duplicated and reordered, and large ones are lost on
//! some links. Disks are slow, hang and fill up. Corrupt disk contents are covered by `crash`.

mod bootstrap;
mod checker;
mod damage;
mod disks;
mod distance;
mod elections;
mod failover;
mod follower_reads;
mod forced_recovery;
mod grpc;
mod histories;
mod members;
mod partial_failures;
mod rejoin;
mod snapshots;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hay_common::disk::{Disk, RealDisk};
use hay_common::ids::{ClusterId, MemberId};
use hay_common::random::{SeededRandom, SharedRandom};
use openraft::storage::RaftLogStorage;
use tempfile::TempDir;

use super::disk::{DiskFaults, FailingDisk};
use super::{CLUSTER, Journal};
use crate::memory_network::MemoryNetwork;
use crate::storage::log::{self, LogConfig, LogStore};
use crate::{Group, GroupConfig, GroupDeps, MembersError, StartError};

/// A slot for one member, which may or may not be running.
pub(super) struct Slot {
    pub(super) address: String,
    pub(super) group: Option<Group>,
    pub(super) journal: Journal,
    /// The disk of the current or most recent run.
    pub(super) disk: Arc<DiskFaults>,
    /// On the next start, the disk blocks changes to files whose path contains this string.
    pub(super) blocked_path_fragment: Option<&'static str>,
}

impl Slot {
    fn new(address: &str) -> Self {
        let (disk, journal) = (DiskFaults::none(), Journal::default());
        Self { address: address.to_owned(), group: None, journal, disk, blocked_path_fragment: None }
    }
}

/// A set of members connected by one `MemoryNetwork`.
pub(super) struct Cluster {
    dir: TempDir,
    pub(super) network: MemoryNetwork,
    pub(super) random: SharedRandom,
    pub(super) slots: Vec<Slot>,
    pub(super) peers: Vec<String>,
    /// Applied to each member's configuration when it starts.
    pub(super) adjust_config: fn(GroupConfig) -> GroupConfig,
}

/// A temporary directory in memory, if there is enough space. These tests are about messages, so syncs should
/// be free.
pub(super) fn fast_dir() -> TempDir {
    let shm = Path::new("/dev/shm");
    // Containers often have only 64 MiB in `/dev/shm`.
    let has_space = RealDisk.space(shm).is_ok_and(|space| space.free > 1 << 30);
    if has_space { tempfile::tempdir_in(shm).unwrap() } else { tempfile::tempdir().unwrap() }
}

/// Shortens the heartbeat, so that elections keep up with frequent faults. Only for tests that tolerate a
/// leader change at any time, because on a busy machine any stall causes an election.
pub(super) fn fast_heartbeat(config: GroupConfig) -> GroupConfig {
    GroupConfig { heartbeat: Duration::from_millis(50), ..config }
}

impl Cluster {
    /// Whether member `n` has purged its log past `index`. A snapshot does not imply this, because entries in
    /// flight to another member are kept until the call ends.
    pub(super) fn has_purged(&self, n: usize, index: u64) -> bool {
        let metrics = self.group(n).inner.raft.metrics();
        let purged = metrics.borrow().purged;
        purged.is_some_and(|at| at.index > index)
    }

    /// Makes `members` purge their logs past `index`, even if other members need those entries. Snapshots are
    /// requested explicitly: openraft only starts one when an entry arrives, and skips it if another is in
    /// progress.
    pub(super) async fn purge(&self, members: &[usize], index: u64) {
        let all_purged = async {
            while !members.iter().all(|n| self.has_purged(*n, index)) {
                for n in members {
                    clear_contacts(&self.group(*n));
                    self.group(*n).inner.raft.trigger().snapshot().await.unwrap();
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(TIMEOUT, all_purged).await.expect("the log is never purged");
    }

    /// Creates slots for `count` members without starting them.
    pub(super) fn new(count: usize, seed: u64) -> Self {
        let random = SeededRandom::shared(seed);
        let peers: Vec<String> = (0..count).map(|n| format!("m{n}:1")).collect();
        Self {
            dir: fast_dir(),
            network: MemoryNetwork::new(random.clone()),
            slots: peers.iter().map(|address| Slot::new(address)).collect(),
            random,
            peers,
            adjust_config: |config| config,
        }
    }

    /// Starts a group of `count` members and waits for a leader.
    pub(super) async fn bootstrapped(count: usize, seed: u64) -> Self {
        let mut cluster = Self::new(count, seed);
        for n in 0..count {
            cluster.start(n).await;
        }
        cluster.leader().await;
        cluster
    }

    /// Adds a slot that is not in the peer list.
    pub(super) fn add_slot(&mut self) -> usize {
        let address = format!("m{}:1", self.slots.len());
        self.slots.push(Slot::new(&address));
        self.slots.len() - 1
    }

    pub(super) fn config(&self, n: usize) -> GroupConfig {
        let cluster = ClusterId::from_random(CLUSTER);
        let dir = self.dir.path().join(n.to_string());
        let config = GroupConfig::member_of("test", dir, cluster, &self.slots[n].address, &self.peers);
        (self.adjust_config)(GroupConfig { segment_bytes: 16 << 10, ..config }).with_slot(n)
    }

    pub(super) async fn try_start(&mut self, n: usize) -> Result<(), StartError> {
        let config = self.config(n);
        let address = self.slots[n].address.clone();
        let transport = self.network.transport_for(&address);
        let disk = DiskFaults::none();
        if let Some(fragment) = self.slots[n].blocked_path_fragment {
            disk.block_paths_containing(fragment);
        }
        self.slots[n].disk = disk.clone();
        let deps = GroupDeps {
            disk: FailingDisk::shared(&disk),
            random: self.random.clone(),
            clock: hay_common::clock::SystemClock::shared(),
            transport,
        };
        let journal = Journal::default();
        let group = Group::open(config, Box::new(journal.clone()), deps).await?;
        self.network.attach(&address, group.clone());
        self.slots[n].group = Some(group);
        self.slots[n].journal = journal;
        Ok(())
    }

    pub(super) async fn start(&mut self, n: usize) {
        self.try_start(n).await.unwrap();
    }

    /// Simulates `kill -9`: disconnects the member and stops its disk writes.
    pub(super) async fn kill(&mut self, n: usize) {
        let Some(group) = self.slots[n].group.take() else { return };
        self.network.detach(&self.slots[n].address);
        self.slots[n].disk.kill();
        group.crash().await;
    }

    /// Kills the member and deletes its directory.
    pub(super) async fn wipe(&mut self, n: usize) {
        self.kill(n).await;
        let dir = self.dir.path().join(n.to_string());
        if dir.exists() {
            std::fs::remove_dir_all(dir).unwrap();
        }
    }

    /// Removes the last `count` entries of a stopped member, like a disk that loses synced data.
    pub(super) async fn drop_log_tail(&self, n: usize, count: u64) {
        let GroupConfig { dir, cluster, name, segment_bytes, durability, .. } = self.config(n);
        let (dir, random) = (dir.join("log"), self.random.clone());
        let config = LogConfig {
            dir,
            cluster,
            name,
            segment_bytes,
            durability,
            random,
            applied: None,
            command_time: |_| None,
        };
        let log = log::open(config, RealDisk::shared()).unwrap();
        let first = {
            let index = log.shared.index.lock();
            index.id(index.last().unwrap().index + 1 - count).unwrap()
        };
        LogStore { log: log.clone(), progress: None }.truncate(first).await.unwrap();
        log.stop();
    }

    pub(super) fn group(&self, n: usize) -> Group {
        self.slots[n].group.clone().unwrap()
    }

    pub(super) fn running(&self) -> Vec<usize> {
        (0..self.slots.len()).filter(|n| self.slots[*n].group.is_some()).collect()
    }

    /// Waits for a leader that is ready to serve, and returns its index.
    pub(super) async fn leader(&self) -> usize {
        self.leader_among(&self.running()).await
    }

    pub(super) async fn leader_among(&self, among: &[usize]) -> usize {
        eventually("a leader", || {
            let is_leader = |n: &usize| self.group(*n).leading().borrow().is_some();
            let mut leaders: Vec<usize> = among.iter().copied().filter(is_leader).collect();
            leaders.sort_by_key(|n| self.group(*n).status().term);
            leaders.pop()
        })
        .await
    }

    /// Writes through the leader in `among`, retrying until the write is acknowledged.
    pub(super) async fn write_among(&self, among: &[usize], command: &str) {
        let deadline = tokio::time::Instant::now() + TIMEOUT;
        loop {
            let leader = self.leader_among(among).await;
            match self.group(leader).propose(Bytes::from(command.to_owned())).await {
                Ok(_) => return,
                Err(error) => assert!(tokio::time::Instant::now() < deadline, "{command}: {error}"),
            }
        }
    }

    /// Does a linearizable read on the leader in `among`, retrying until it succeeds.
    pub(super) async fn read_among(&self, among: &[usize]) -> Vec<String> {
        let deadline = tokio::time::Instant::now() + TIMEOUT;
        loop {
            let leader = self.leader_among(among).await;
            match self.group(leader).read_barrier().await {
                Ok(()) => return self.applied_commands(leader),
                Err(error) => assert!(tokio::time::Instant::now() < deadline, "{error}"),
            }
        }
    }

    /// The commands that member `n` has applied, as text.
    pub(super) fn applied_commands(&self, n: usize) -> Vec<String> {
        let commands = self.slots[n].journal.commands();
        commands.iter().map(|c| String::from_utf8(c.to_vec()).unwrap()).collect()
    }

    /// Waits until all members in `among` have applied the same commands in the same order.
    pub(super) async fn wait_converged(&self, among: &[usize]) {
        eventually("agreement", || {
            let first = self.applied_commands(among[0]);
            among.iter().all(|n| self.applied_commands(*n) == first).then_some(())
        })
        .await;
    }

    pub(super) async fn stop(mut self) {
        for n in 0..self.slots.len() {
            self.kill(n).await;
        }
    }
}

/// Makes all other members appear long unreachable, so that the leader stops retaining its log for them.
pub(super) fn clear_contacts(group: &Group) {
    group.inner.network.contacts.lock().clear();
}

/// Timeout for test waits, generous enough for any working machine.
pub(super) const TIMEOUT: Duration = Duration::from_secs(60);

/// Promotes a learner once it has caught up and its addition is committed, which can happen in either order.
async fn promote(leader: &Group, learner: MemberId) {
    let wait = async {
        while let Err(error) = leader.promote(learner).await {
            assert!(matches!(error, MembersError::Lagging { .. } | MembersError::InProgress), "{error}");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, wait).await.expect("timed out waiting for a promotion");
}

/// Polls `poll` until it returns a value. Panics after `TIMEOUT`.
pub(super) async fn eventually<T>(what: &str, poll: impl Fn() -> Option<T>) -> T {
    let wait = async {
        loop {
            if let Some(found) = poll() {
                return found;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, wait).await.unwrap_or_else(|_| panic!("timed out waiting for: {what}"))
}
