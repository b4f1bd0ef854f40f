//! SIGKILL at each step of coding, rebuilding and decoding loses nothing and leaves nothing behind.

use std::path::PathBuf;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::setup::{start_cluster, start_server};
use super::shards::{Shard, wait_rebuilt, wait_settled};
use crate::harness::{Cluster, LogWatch, cluster_permit, is_soak_run, seed, test_size};
use crate::tiers::admin::{Admin, TIMEOUT, list};
use crate::tiers::store::{Store, TierDirs};

const CODING: [&str; 10] = [
    "move started",
    "copy started",
    "shard created",
    "shard stored",
    "shards written",
    "shards verified",
    "copy verified",
    "move committed",
    "release started",
    "volume released",
];
const REBUILDING: [&str; 5] =
    ["shard rebuild started", "rebuilding shard", "shard created", "shard stored", "shard rebuild committed"];
const DECODING: [&str; 7] = [
    "move started",
    "copy started",
    "copy verified",
    "move committed",
    "release started",
    "volume released",
    "shard deleted",
];

/// A server or a cluster.
trait Processes {
    fn connect(&mut self) -> Admin;
    /// The directory above all disks.
    fn root(&self) -> PathBuf;
    fn logs(&mut self) -> Vec<PathBuf>;
    /// Kills and starts the process whose log has this position.
    async fn restart(&mut self, position: usize);
}

impl Processes for Store {
    fn connect(&mut self) -> Admin {
        self.admin()
    }

    fn root(&self) -> PathBuf {
        self.tier_dirs.path("")
    }

    fn logs(&mut self) -> Vec<PathBuf> {
        vec![self.server.log_file().to_owned()]
    }

    async fn restart(&mut self, _: usize) {
        self.server.restart();
    }
}

impl Processes for Cluster {
    fn connect(&mut self) -> Admin {
        Admin(self.endpoint(0))
    }

    fn root(&self) -> PathBuf {
        self.directory("")
    }

    fn logs(&mut self) -> Vec<PathBuf> {
        self.names("").iter().map(|name| self.process(name).log_file().to_owned()).collect()
    }

    async fn restart(&mut self, position: usize) {
        let name = &self.names("")[position];
        self.process(name).kill();
        self.start_one(name);
        self.wait_process_ready(name).await;
    }
}

/// Starts an operation, and restarts the first process that logs `event`.
async fn kill_at(processes: &mut impl Processes, route: &str, event: &str) -> Admin {
    println!("{route}: killing at {event:?}");
    let admin = processes.connect();
    admin.wait_scheme_fits();
    let logs = LogWatch::start(processes.logs());
    admin.post(route);
    let position = logs.wait_for(event, TIMEOUT);
    processes
        .restart(position.unwrap_or_else(|| panic!("no process logged {event:?}{}", admin.state())))
        .await;
    processes.connect()
}

/// Each round codes, rebuilds and decodes one volume, with a kill at the next step of each.
async fn kill_at_steps(mut processes: impl Processes, replicas: usize) {
    let (volume, files) = processes.connect().fill_volume(if is_soak_run() { 100 } else { 12 }).await;
    let (root, first) = (processes.root(), StdRng::seed_from_u64(seed()).random_range(0..1_000));
    for round in (first..).take(test_size("HAY_ROUNDS", 2, CODING.len() as u64) as usize) {
        let step = |events: &[&'static str]| events[round % events.len()];

        let admin = kill_at(&mut processes, &format!("volumes/{volume}/move?to=coded"), step(&CODING)).await;
        wait_settled(&admin, &root, volume, "coded");
        admin.assert_intact(&files, "after coding").await;

        let shards = Shard::read_all(&root, volume);
        shards[round % shards.len()].corrupt();
        let admin = kill_at(&mut processes, &format!("volumes/{volume}/verify"), step(&REBUILDING)).await;
        wait_rebuilt(&admin, &root, volume, &shards);
        admin.assert_intact(&files, "after rebuilding").await;

        let admin = kill_at(&mut processes, &format!("volumes/{volume}/move?to=hot"), step(&DECODING)).await;
        wait_settled(&admin, &root, volume, "hot");
        assert_eq!(list(&admin.volume(volume)["members"]).len(), replicas, "{}", admin.state());
        admin.assert_intact(&files, "after decoding").await;
    }
}

#[tokio::test]
async fn erasure_survives_a_kill_at_each_step_in_a_server() {
    kill_at_steps(start_server(TierDirs::new(), 3, "2+1", &[]), 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn erasure_survives_a_kill_at_each_step_in_a_cluster_in_soak() {
    let _permit = cluster_permit().await;
    let (cluster, _) = start_cluster(4, 2, &["--erasure=2+2"]).await;
    kill_at_steps(cluster, 2).await;
}
