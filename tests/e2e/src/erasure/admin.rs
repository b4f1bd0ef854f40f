//! Codes volumes and inspects them as the administrator.

use serde_json::Value;

use crate::harness::seed;
use crate::tiers::admin::{Admin, list};
use crate::tiers::files::{File, LARGE_BYTES};

impl Admin {
    /// Stores `count` files, and returns the volume that got most of them, with its files.
    pub async fn fill_volume(&self, count: u64) -> (u64, Vec<File>) {
        self.fullest_volume(&File::many(&self.api(), seed(), "files", count, LARGE_BYTES).await)
    }

    #[track_caller]
    pub fn wait_scheme_fits(&self) {
        self.until_reply("the scheme fits", "tiers", |status| {
            status["erasure"]["scheme"].is_string() && status["erasure"]["blocker"].is_null()
        });
    }

    /// Waits until the cluster has this health, and its most endangered volume can lose this many shards.
    #[track_caller]
    pub fn wait_tolerates(&self, failures: u64, health: &str) {
        self.until_reply(&format!("{failures} failures are tolerated"), "tiers", |status| {
            status["erasure"]["tolerated_failures"] == failures && status["erasure"]["shards_rebuilding"] == 0
        });
        self.wait_cluster_health(health);
    }

    #[track_caller]
    pub fn wait_cluster_health(&self, health: &str) {
        self.until_reply(&format!("the status is {health}"), "cluster/status", |status| {
            status["health"] == health
        });
    }

    /// One field of each shard of a volume, such as `host`.
    pub fn shard_fields(&self, volume: u64, field: &str) -> Vec<String> {
        let text = |shard: &Value| shard[field].as_str().unwrap().to_owned();
        list(&self.volume(volume)["coding"]["shards"]).iter().map(text).collect()
    }
}
