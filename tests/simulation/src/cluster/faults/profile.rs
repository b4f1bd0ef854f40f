//! The fault profile of a run.

use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;

use super::{FIRST_SERVER, MachineIndex, World};

/// The kinds and rates of faults in one run, drawn from the seed.
pub struct FaultProfile {
    /// The only faults are partitions of servers and writers from the masters.
    pub partitions_only: bool,
    /// Maximum time between two faults, in milliseconds.
    pub pause_ms: u64,
    /// The machines that may be crashed.
    pub crashable: std::ops::Range<MachineIndex>,
    /// Percentage of crashes among the faults that can be either a crash or a link fault.
    pub kills_percent: u32,
    /// Whether volume servers' disks may fill up.
    pub fills_disks: bool,
    /// Whether a disk may be lost.
    pub wipes: bool,
    /// When a disk is lost in addition to that chance. Automatic runs need this fault more often.
    pub wipe_at: Option<Duration>,
}

impl FaultProfile {
    pub fn new(rng: &mut StdRng, world: &World) -> Self {
        let (all, masters, servers) =
            (0..world.stateful_count(), 0..FIRST_SERVER, FIRST_SERVER..world.stateful_count());
        let survives_wipe = world.layout.replicas_min() > 1;
        Self {
            partitions_only: rng.random_bool(0.25),
            pause_ms: [1_000, 3_000, 6_000][rng.random_range(0..3)],
            crashable: [all.clone(), all, masters, servers][rng.random_range(0..4)].clone(),
            kills_percent: [10, 40, 70][rng.random_range(0..3)],
            fills_disks: rng.random_bool(0.25),
            wipes: rng.random_bool(0.25) && survives_wipe,
            wipe_at: (world.layout.is_automatic
                && survives_wipe
                && (world.layout.scheme.is_some() || rng.random_bool(0.5)))
            .then(|| Duration::from_millis(rng.random_range(10_000..35_000))),
        }
    }
}
