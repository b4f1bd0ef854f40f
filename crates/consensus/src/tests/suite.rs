//! Runs openraft's conformance suite against this crate's log and snapshots.

use std::sync::Arc;

use hay_common::disk::RealDisk;
use hay_common::ids::ClusterId;
use hay_common::model::Durability;
use hay_common::random::SystemRandom;
use openraft::testing::{StoreBuilder, Suite};
use tempfile::TempDir;

use super::{CLUSTER, Journal};
use crate::StateMachine;
use crate::storage::apply::{Applied, Applier};
use crate::storage::health::Health;
use crate::storage::log::{self, LogConfig, LogHandle, LogStore};
use crate::storage::snapshot::Snapshots;
use crate::storage::types::{StorageError, Types};

struct Builder;

/// Stops the threads and removes the directory on drop.
struct Guard(LogHandle, Applier, #[expect(dead_code, reason = "held, not read")] TempDir);

impl Drop for Guard {
    fn drop(&mut self) {
        self.1.stop();
        self.0.stop();
    }
}

impl StoreBuilder<Types, LogStore, Applier, Guard> for Builder {
    async fn build(&self) -> Result<(Guard, LogStore, Applier), StorageError> {
        let dir = tempfile::tempdir().unwrap();
        let config = LogConfig {
            dir: dir.path().join("log"),
            cluster: ClusterId::from_random(CLUSTER),
            name: "suite".to_owned(),
            // Only a few records fit in a segment, so that the suite crosses segment boundaries.
            segment_bytes: 512,
            durability: Durability::Sync,
            random: SystemRandom::shared().unwrap(),
            applied: None,
            command_time: |_| None,
        };
        let log = log::open(config, RealDisk::shared()).unwrap();
        let snapshots = Snapshots::open(dir.path().join("snapshots"), RealDisk::shared()).unwrap();
        let (journal, disk_space) = (Box::new(Journal::default()), log.shared.disk_space.clone());
        let health = Health::open(&super::config(dir.path()), RealDisk::shared(), journal.verifier());
        let applier =
            Applier::start(health, journal, Applied::default(), Arc::new(snapshots), disk_space).unwrap();
        Ok((Guard(log.clone(), applier.clone(), dir), LogStore { log, progress: None }, applier))
    }
}

#[test]
fn openraft_conformance_suite_passes() {
    Suite::<Types, LogStore, Applier, Builder, Guard>::test_all(Builder).unwrap();
}
