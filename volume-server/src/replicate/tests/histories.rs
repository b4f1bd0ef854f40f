//! Seeded random histories with failures. Every acknowledged needle must be on all replicas, and on every
//! survivor after a seal. Once any one member is sealed, nothing more may be acknowledged.
//!
//! A *history* is a sequence of writes, faults, restarts and seals.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;

struct History {
    cluster: TestCluster,
    rng: StdRng,
    seed: u64,
    next: u128,
    acknowledged: BTreeMap<u128, usize>,
    /// A member has persisted the fencing epoch.
    fenced: bool,
}

impl History {
    async fn new(seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let count = rng.random_range(2..4);
        let class = if rng.random_bool(0.8) { SizeClass::Small } else { SizeClass::Large };
        let cluster = TestCluster::new(count, class).await;
        Self { cluster, rng, seed, next: 0, acknowledged: BTreeMap::new(), fenced: false }
    }

    fn server(&mut self) -> usize {
        self.rng.random_range(0..self.cluster.servers.len())
    }

    async fn step(&mut self) {
        match self.rng.random_range(0..100) {
            0..55 => self.write().await,
            55..75 => self.inject_link_fault(),
            75..80 => self.cluster.links.heal(),
            80..88 => {
                let n = self.server();
                self.cluster.kill_and_start(n).await;
                if self.rng.random_bool(0.7) && !self.fenced {
                    self.cluster.confirm(n, FIRST_EPOCH, VolumeState::Writable, Membership::Member).await;
                }
            }
            88..94 => {
                let n = self.server();
                let (epoch, state) = if self.fenced {
                    (Epoch(2), VolumeState::Sealed)
                } else {
                    (FIRST_EPOCH, VolumeState::Writable)
                };
                self.cluster.confirm(n, epoch, state, Membership::Member).await;
            }
            _ => {
                let n = self.server();
                self.cluster.seal(n, Epoch(2)).await;
                self.fenced = true;
            }
        }
    }

    fn inject_link_fault(&mut self) {
        let (from, to) = (self.server(), self.server());
        let fault = match self.rng.random_range(0..3) {
            0 => LinkFault::Partitioned,
            1 => LinkFault::ReplyLost,
            _ => LinkFault::Slow(Duration::from_millis(self.rng.random_range(1..20))),
        };
        self.cluster.links.set(from, to, fault);
    }

    /// Runs concurrent writers, some with a mismatched epoch or a server other than the primary.
    async fn write(&mut self) {
        let is_large = self.cluster.class == SizeClass::Large;
        let len = if is_large { (1 << 20) + 3 } else { self.rng.random_range(0..3000) };
        let count = if is_large { 2 } else { self.rng.random_range(1..8) };
        let requests: Vec<_> = (0..count)
            .map(|n| {
                let primary = if self.rng.random_bool(0.8) { 0 } else { self.server() };
                let epoch = if self.rng.random_bool(0.9) { FIRST_EPOCH } else { Epoch(2) };
                (self.next + n, primary, epoch)
            })
            .collect();
        self.next += count;
        let cluster = &self.cluster;
        let (seed, was_fenced) = (self.seed, self.fenced);
        let written = requests.into_iter().map(|(needle, primary, epoch)| async move {
            cluster.append_at(primary, epoch, needle, len).await.ok()?;
            assert!(!was_fenced, "seed {seed}: needle {needle} was acknowledged after a member was sealed");
            for n in 0..cluster.servers.len() {
                assert!(cluster.has(n, needle), "seed {seed}: needle {needle} is not on server {n}");
            }
            Some(needle)
        });
        let written = join_all(written).await;
        self.acknowledged.extend(written.into_iter().flatten().map(|needle| (needle, len)));
    }

    /// Kills and restarts every server, then reads all acknowledged needles on each.
    async fn end(mut self) -> usize {
        self.cluster.links.heal();
        for n in 0..self.cluster.servers.len() {
            self.cluster.kill_and_start(n).await;
            self.cluster.confirm(n, Epoch(2), VolumeState::Sealed, Membership::Member).await;
            for (needle, len) in &self.acknowledged {
                let held = self.cluster.can_read(n, *needle, *len).await;
                assert!(held, "seed {}: needle {needle} is lost on server {n}", self.seed);
            }
        }
        self.acknowledged.len()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_needles_are_on_every_replica_under_faults() {
    let mut acknowledged = 0;
    for seed in 0..40 {
        let mut history = History::new(seed).await;
        for _ in 0..30 {
            history.step().await;
        }
        acknowledged += history.end().await;
    }
    assert!(acknowledged > 300, "only {acknowledged} needles were acknowledged at all");
}
