//! A simulated machine's disk. Of the fault model in `simulated-disk/src/lib.rs`, the cluster uses crashes,
//! full disks and slow disks.

use std::time::Duration;

use hay_simulated_disk::{Choices, FaultRates, SimulatedDisk};

use crate::trace::Digest;

/// Maximum latency of one blocking disk task on a healthy disk.
pub const DEFAULT_LATENCY: Duration = Duration::from_millis(3);

/// Occurs in the names of checkpoint files, including temporary ones.
const CHECKPOINT: &str = ".checkpoint";

/// Creates an empty disk whose random choices derive from `seed`.
pub fn new(seed: u64) -> SimulatedDisk {
    let disk = SimulatedDisk::new(Choices::seeded(seed));
    // One non-blocking read in five misses the page cache.
    disk.set_fault_rates(FaultRates { page_cache_miss: 5, ..FaultRates::default() });
    disk.set_latency(DEFAULT_LATENCY);
    disk
}

/// Adds the disk's contents to `digest`, except the data of checkpoints. The order of their entries follows
/// the index's hash tables, which are seeded per process, and no reader depends on it.
pub fn add_to_digest(disk: &SimulatedDisk, digest: &mut Digest) {
    digest.add_number(disk.image().digest(|path| !path.to_string_lossy().contains(CHECKPOINT)));
}
