//! Tests of members that give up their corrupt files and rejoin.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use hay_common::clock::SystemClock;
use hay_common::disk::RealDisk;
use hay_common::ids::MemberId;
use tokio::task::JoinHandle;

use super::{Cluster, TIMEOUT, eventually};
use crate::{DamagedMember, GroupDeps, StartError, finish_quarantine};

/// A damaged member that waits for a quorum.
struct Waiting {
    /// Number of refused attempts.
    attempts: Arc<AtomicUsize>,
    reason: Arc<parking_lot::Mutex<String>>,
    task: JoinHandle<bool>,
}

impl Waiting {
    async fn is_refused(&self, attempts: usize) {
        eventually("a refusal", || (self.attempts.load(Ordering::Relaxed) >= attempts).then_some(())).await;
        assert!(!self.task.is_finished());
    }

    async fn quarantined(self) {
        assert!(tokio::time::timeout(TIMEOUT, self.task).await.unwrap().unwrap());
    }
}

impl Cluster {
    /// Kills member `n` and overwrites all copies of the data in `file`.
    async fn destroy(&mut self, n: usize, file: &str) {
        self.kill(n).await;
        std::fs::write(self.config(n).dir.join(file), [0xff; 100]).unwrap();
    }

    async fn start_damaged(&mut self, n: usize) -> Waiting {
        let damage = self.try_start(n).await.unwrap_err().damage().unwrap();
        let (transport, random) = (self.network.transport_for(&self.slots[n].address), self.random.clone());
        let deps = GroupDeps { disk: RealDisk::shared(), random, clock: SystemClock::shared(), transport };
        let member = DamagedMember { config: self.config(n), deps };
        let (attempts, reason) =
            (Arc::new(AtomicUsize::new(0)), Arc::<parking_lot::Mutex<String>>::default());
        let (count, text) = (attempts.clone(), reason.clone());
        let report = move |reason| {
            *text.lock() = reason;
            count.fetch_add(1, Ordering::Relaxed);
        };
        let task = tokio::spawn(async move { member.prepare_rejoin(&damage, report).await.unwrap() });
        Waiting { attempts, reason, task }
    }

    /// Waits until member `n` has no problem, and checks that the running members are the group's only ones.
    async fn wait_rejoined(&self, n: usize) {
        eventually("the rejoin", || self.group(n).status().problem().is_none().then_some(())).await;
        let mut running: Vec<_> = self.running().iter().map(|n| (self.group(*n).member(), true)).collect();
        running.sort();
        let members = self.group(n).status().members;
        assert_eq!(members.iter().map(|member| (member.id, member.voter)).collect::<Vec<_>>(), running);
        assert!(!self.config(n).dir.join("rejoining").exists());
    }

    fn quarantines(&self, n: usize) -> Vec<PathBuf> {
        let paths = std::fs::read_dir(self.config(n).dir).unwrap().map(|entry| entry.unwrap().path());
        paths.filter(|path| path.to_string_lossy().contains("before-rejoin-")).collect()
    }

    async fn with_one_write(seed: u64) -> Self {
        let cluster = Self::bootstrapped(3, seed).await;
        cluster.write_among(&[0, 1, 2], "one").await;
        cluster.wait_converged(&[0, 1, 2]).await;
        cluster
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_member_replaces_its_former_id() {
    let mut cluster = Cluster::with_one_write(1).await;
    for (n, file) in ["identity", "formation", "log/state"].into_iter().enumerate() {
        let former = cluster.group(n).member();
        cluster.destroy(n, file).await;
        cluster.start_damaged(n).await.quarantined().await;
        assert_eq!(std::fs::read(cluster.quarantines(n)[0].join(file)).unwrap(), [0xff; 100]);
        // The rejoin continues after a restart of all members.
        cluster.start(n).await;
        for any in 0..3 {
            cluster.kill(any).await;
            cluster.start(any).await;
        }
        cluster.wait_rejoined(n).await;
        assert_ne!(cluster.group(n).member(), former);
        cluster.wait_converged(&[0, 1, 2]).await;
    }
    assert_eq!(cluster.read_among(&[0, 1, 2]).await, ["one"]);
    eventually("the leader has every member's warnings", || {
        let status = (0..3).map(|n| cluster.group(n).status()).find(|status| status.leading)?;
        let (warnings, others) =
            (&status.integrity.warnings, status.members.iter().filter(|m| m.id != status.member));
        let is_named = |address: &String| {
            warnings.iter().any(|w| w.starts_with(address) && w.contains("before-rejoin-"))
        };
        others.map(|member| &member.address).all(is_named).then_some(())
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_damaged_members_keep_their_files() {
    let mut cluster = Cluster::with_one_write(2).await;
    let leader = cluster.leader().await;
    let followers = [(leader + 1) % 3, (leader + 2) % 3];
    let mut waiting = Vec::new();
    for n in followers {
        cluster.destroy(n, "log/state").await;
    }
    for n in followers {
        waiting.push(cluster.start_damaged(n).await);
    }
    for (n, waiting) in followers.into_iter().zip(waiting) {
        waiting.is_refused(2).await;
        let reason = waiting.reason.lock().clone();
        assert!(reason.contains("log/state is corrupt") && reason.contains("recovery.md"), "{reason}");
        assert!(cluster.quarantines(n).is_empty() && cluster.config(n).dir.join("identity").exists());
        waiting.task.abort();
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejoining_member_never_bootstraps() {
    let mut cluster = Cluster::with_one_write(3).await;
    cluster.destroy(0, "identity").await;
    cluster.start_damaged(0).await.quarantined().await;
    let peers = std::mem::take(&mut cluster.peers);
    let alone = cluster.try_start(0).await.unwrap_err();
    assert!(matches!(&alone, StartError::Config(text) if text.contains("--peers")), "{alone}");
    cluster.peers = peers;
    for n in [1, 2] {
        cluster.wipe(n).await;
    }
    // The lowest id initiates the bootstrap.
    cluster.adjust_config =
        |config| crate::GroupConfig { member: (config.address == "m1:1").then_some(MemberId(5)), ..config };
    for n in 0..3 {
        cluster.start(n).await;
    }
    eventually("the refusal", || {
        cluster.group(1).status().bootstrap_wait.filter(|r| r.contains("m0:1 did not accept"))
    })
    .await;
    assert!((0..3).all(|n| cluster.group(n).status().last_log_index.is_none()));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn interrupted_rejoins_are_completed_and_limited() {
    let mut cluster = Cluster::with_one_write(5).await;
    cluster.destroy(0, "log/state").await;
    cluster.start_damaged(0).await.quarantined().await;
    // Undo the last steps, as if the process had been killed before them.
    let (dir, finished) = (cluster.config(0).dir, cluster.quarantines(0).remove(0));
    std::fs::rename(finished.join("log"), dir.join("log")).unwrap();
    std::fs::rename(&finished, finished.with_extension("new")).unwrap();
    finish_quarantine(&RealDisk, &dir).unwrap();
    assert!(finished.join("log/state").exists() && !dir.join("log").exists());

    cluster.destroy(0, "rejoining").await;
    cluster.start_damaged(0).await.quarantined().await;
    cluster.start(0).await;
    cluster.wait_rejoined(0).await;

    cluster.destroy(0, "identity").await;
    let waiting = cluster.start_damaged(0).await;
    waiting.is_refused(1).await;
    assert!(waiting.reason.lock().contains("check its disk"));
    // An old quarantine does not count, and is removed.
    let old = dir.join("before-rejoin-1");
    std::fs::rename(finished, &old).unwrap();
    waiting.quarantined().await;
    assert!(cluster.quarantines(0).len() == 2 && !old.exists());
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scrub_reports_every_member() {
    let mut cluster = Cluster::with_one_write(6).await;
    let leader = cluster.leader().await;
    let (stopped, learner) = ((leader + 1) % 3, cluster.add_slot());
    cluster.start(learner).await;
    cluster.wait_converged(&[leader, learner]).await;
    cluster.kill(stopped).await;
    let mut scrubs = cluster.group(leader).scrub_members(true).await;
    while scrubs.iter().any(|scrub| scrub.running) {
        scrubs = cluster.group(leader).scrub_members(false).await;
    }
    for (n, slot) in cluster.slots.iter().enumerate() {
        let scrub = scrubs.iter().find(|scrub| scrub.address == slot.address).unwrap();
        let outcome = (scrub.error.is_some(), scrub.skipped.is_some(), &scrub.damage);
        assert_eq!(outcome, (n == stopped, false, &None), "member {n}: {scrub:?}");
        if n != stopped {
            assert!(cluster.group(n).status().integrity.last_scrub_ms.is_some());
        }
    }
    cluster.stop().await;
}
