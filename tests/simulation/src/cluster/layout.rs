//! The servers of a run and the masters' settings, drawn from the seed.

use std::ops::RangeInclusive;
use std::time::Duration;

use hay_common::tiers::{CODED_LABEL, Erasure, Scheme, TieringPolicy};
use hay_master::plan::{HealingPolicy, Policy};
use rand::RngExt;
use rand::rngs::StdRng;

/// Small, so that volumes grow, get checkpointed and fill up within a minute.
pub const VOLUME_BYTES_MAX: u64 = 4 << 20;
/// The capacity that a volume server reports to the masters in an automatic run. It is small enough for a
/// run's data to start automatic balancing.
pub const CAPACITY_BYTES: u64 = 24 << 20;

/// Manual runs as (volume servers, replicas per volume). A repeated entry is chosen more often.
const MANUAL_SIZES: [(usize, u8); 4] = [(3, 2), (3, 2), (4, 3), (5, 3)];
/// Automatic runs as (hot servers, warm servers, initial replicas, replica counts that the operator sets).
/// Every count still fits when one hot server is drained.
const AUTOMATIC_SIZES: [(usize, usize, u8, RangeInclusive<u8>); 4] =
    [(3, 2, 1, 1..=2), (4, 2, 2, 2..=2), (4, 0, 3, 2..=3), (4, 0, 2, 2..=3)];
/// Coded runs as (hot servers, warm servers, data shards, parity shards, most replicas). One host can be drained.
const CODED_SIZES: [(usize, usize, u8, u8, u8); 4] =
    [(4, 0, 2, 1, 2), (5, 0, 2, 2, 3), (3, 4, 2, 1, 2), (6, 0, 3, 2, 3)];

pub struct Layout {
    /// Whether the masters repair and balance by themselves while an operator reshapes the cluster. Otherwise
    /// the operator only requests repairs.
    pub is_automatic: bool,
    /// The hot servers come first.
    pub hot_servers: usize,
    pub warm_servers: usize,
    pub index_servers: usize,
    pub scheme: Option<Scheme>,
    /// The initial number of replicas per volume.
    pub replicas: u8,
    pub replica_counts: RangeInclusive<u8>,
    /// When the first server joins the cluster.
    first_joins_at: Duration,
    /// Whether the first server has a rack of its own, so that its arrival causes placement moves.
    has_second_rack: bool,
    /// Whether the masters demote idle volumes.
    demotes: bool,
}

impl Layout {
    pub fn new(is_automatic: bool, rng: &mut StdRng) -> Self {
        let size = rng.random_range(0..MANUAL_SIZES.len());
        if !is_automatic {
            let (hot_servers, replicas) = MANUAL_SIZES[size];
            return Self {
                is_automatic: false,
                hot_servers,
                warm_servers: 0,
                index_servers: 0,
                scheme: None,
                replicas,
                replica_counts: replicas..=replicas,
                first_joins_at: Duration::ZERO,
                has_second_rack: false,
                demotes: false,
            };
        }
        let (hot_servers, warm_servers, replicas, replica_counts) = AUTOMATIC_SIZES[size].clone();
        Self {
            is_automatic: true,
            hot_servers,
            warm_servers,
            index_servers: 0,
            scheme: None,
            replicas,
            replica_counts,
            first_joins_at: Duration::from_secs(rng.random_range(0..25)),
            has_second_rack: rng.random_bool(0.4),
            demotes: warm_servers > 0 && rng.random_bool(0.6),
        }
    }

    pub fn coded(number: usize, rng: &mut StdRng) -> Self {
        let (hot_servers, warm_servers, data, parity, replicas_max) = CODED_SIZES[number % CODED_SIZES.len()];
        Self {
            hot_servers,
            warm_servers,
            index_servers: usize::from(parity) + 2,
            scheme: Scheme::new(data, parity),
            replicas: rng.random_range(2..=replicas_max),
            replica_counts: 2..=replicas_max,
            // No stripe of these sizes could survive the loss of the larger rack.
            has_second_rack: false,
            demotes: true,
            ..Self::new(true, rng)
        }
    }

    /// The number of replicas that no volume is ever meant to fall below.
    pub fn replicas_min(&self) -> usize {
        usize::from(*self.replica_counts.start())
    }

    pub fn tier(&self, server: usize) -> &'static str {
        if server < self.hot_servers {
            "hot"
        } else if server < self.hot_servers + self.warm_servers {
            "warm"
        } else {
            CODED_LABEL
        }
    }

    /// In a coded run, one server of each tier reports the same host and process, but they fail separately.
    pub fn host(&self, server: usize) -> usize {
        (0..server).filter(|other| self.tier(*other) == self.tier(server)).count()
    }

    pub fn rack(&self, server: usize) -> &'static str {
        if server == 0 && self.has_second_rack { "second" } else { "" }
    }

    pub fn joins_at(&self, server: usize) -> Duration {
        if server == 0 { self.first_joins_at } else { Duration::ZERO }
    }

    pub fn policy(&self) -> Policy {
        let policy = Policy { volume_bytes_max: VOLUME_BYTES_MAX, ..Policy::default() };
        if !self.is_automatic {
            return Policy {
                healing: HealingPolicy { after: None, ..policy.healing },
                auto_balance: false,
                ..policy
            };
        }
        let (warm_after, check_every) = (Duration::from_secs(10), Duration::from_secs(2));
        let tiering = TieringPolicy {
            warm_after,
            check_every,
            erasure: self.scheme.map_or(Erasure::Off, Erasure::Fixed),
            promote_reads: 0,
            demote_below: u64::MAX,
            ..Default::default()
        };
        let (after, last_copy_after) = (Some(Duration::from_secs(12)), Duration::from_secs(2));
        Policy {
            healing: HealingPolicy { after, last_copy_after, ..policy.healing },
            auto_balance: true,
            free_bytes_min: VOLUME_BYTES_MAX,
            tiering: self.demotes.then_some(tiering),
            ..policy
        }
    }
}
