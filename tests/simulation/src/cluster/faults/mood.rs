//! The fault profile of a run.

use rand::RngExt;
use rand::rngs::StdRng;

use super::{FIRST_SERVER, Place, World};

/// The kinds and rates of faults in one run, drawn from the seed.
pub struct Mood {
    /// The only faults are partitions of servers and writers from the masters.
    pub is_only_cut_off: bool,
    /// Maximum time between two faults, in milliseconds.
    pub pause_ms: u64,
    /// The machines that may be crashed.
    pub mortal: std::ops::Range<Place>,
    /// Percentage of crashes among the faults that can be either a crash or a link fault.
    pub kills_percent: u32,
    /// Whether volume servers' disks may fill up.
    pub fills_up: bool,
    /// Whether a disk may be lost.
    pub wipes: bool,
}

impl Mood {
    pub fn new(rng: &mut StdRng, world: &World) -> Self {
        let (all, masters, servers) = (0..world.mortal(), 0..FIRST_SERVER, FIRST_SERVER..world.mortal());
        Self {
            is_only_cut_off: rng.random_bool(0.25),
            pause_ms: [1_000, 3_000, 6_000][rng.random_range(0..3)],
            mortal: [all.clone(), all, masters, servers][rng.random_range(0..4)].clone(),
            kills_percent: [10, 40, 70][rng.random_range(0..3)],
            fills_up: rng.random_bool(0.25),
            wipes: rng.random_bool(0.25),
        }
    }
}
