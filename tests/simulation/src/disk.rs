//! The disk of a machine. Its fault model stands at the top of `simulated-disk/src/lib.rs`; of it machines have crashes, full disks
//! and slow ones.

use std::time::Duration;

use hay_simulated_disk::{Choices, Odds, SimulatedDisk};

use crate::trace::Sum;

/// So long a piece of work takes at most, on a disk as it usually is.
pub const USUAL: Duration = Duration::from_millis(3);

/// In the names of checkpoints, whole or being written.
const CHECKPOINT: &str = ".checkpoint";

/// An empty one. What is left to chance follows from `seed`.
pub fn new(seed: u64) -> SimulatedDisk {
    let disk = SimulatedDisk::new(Choices::seeded(seed));
    disk.set_odds(Odds { uncached: 5, ..Odds::default() });
    disk.slow_down(USUAL);
    disk
}

/// The sum of all that is on it, but for what is in checkpoints: their order is that of the index's tables, whose hash has a seed of
/// its own in each process. Nothing that reads them depends on it.
pub fn add(disk: &SimulatedDisk, sum: &mut Sum) {
    sum.add_number(disk.image().digest(|path| !path.to_string_lossy().contains(CHECKPOINT)));
}
