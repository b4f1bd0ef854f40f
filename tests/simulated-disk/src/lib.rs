//! An in-memory implementation of [`hay_common::disk::Disk`] that injects the faults of real disks.
//!
//! # Fault model
//!
//! **Crashes.** Killing a process loses nothing that it wrote: the next process reads it, synced or not.
//! After a power loss, any part of the unsynced changes may survive:
//! - Each 512-byte block survives independently, in any version written since the last sync. A write can tear
//!   at every block boundary, and later writes may survive while earlier ones are lost.
//! - Each directory change survives independently. A creation, rename or removal is made durable by syncing
//!   the directory, not the file. A rename is atomic.
//! - A prefix of a file's length changes survives, regardless of what happens to its data.
//!
//! **Failing calls.** Any call may fail with `EIO`, and any modifying call with `ENOSPC`. A failed write may
//! have written any prefix. Only a failed read can safely be retried. After a failed sync the kernel treats
//! the unwritten pages as clean, so later syncs succeed without writing them. Reads either see those pages
//! until the next crash, or see the previous content at once.
//!
//! **Bad media.** Bits flip permanently. A read may return data from another location in the same or another
//! file, either once or permanently.
//!
//! **Page cache.** A non-blocking read of data that is not fully cached returns nothing or a prefix.
//!
//! Directories themselves are durable as soon as they are created. A disk that falsely reports a sync is
//! outside the model, since no single replica survives that. [`SimulatedDisk::fake_syncs`] simulates one only
//! to verify that a test would detect a missing sync.
//!
//! # Use
//!
//! All nondeterminism comes from [`Choices`]. Short workloads are enumerated: [`SimulatedDisk::record`]
//! snapshots the disk before each modifying call, and [`explore`] restarts from every state that a crash at
//! that point could leave. Long workloads draw their choices from a seed.
//!
//! All calls return at once and run inline ([`Disk::simulated_latency`]), so the same choices give the same
//! history. [`SimulatedDisk::trace`] returns a digest of it, and each call is logged at `debug`. A simulation
//! with its own clock can add latency with [`SimulatedDisk::set_latency`].
//!
//! [`damage`] applies seeded corruption to bytes that do not come from a disk.
//!
//! [`Disk::simulated_latency`]: hay_common::disk::Disk::simulated_latency

mod choices;
mod error;
mod faults;
mod file;
mod fuzz;
mod image;
mod process;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::sync::Arc;
use std::time::Duration;

use hay_common::disk::SharedDisk;
use parking_lot::Mutex;

pub use choices::{Choices, explore};
pub use faults::{Failure, FaultRates, Misreads};
pub use file::BLOCK_BYTES;
pub use fuzz::{damage, each_seed, is_soak_run, seed_count, soak_cases};
pub use image::Image;
pub use process::Call;

/// A snapshot of the disk taken just before a modifying call.
#[derive(Debug, Clone)]
pub struct Snapshot {
    /// The call that was about to run.
    pub before: Call,
    pub image: Image,
}

/// The kind of crash.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CrashKind {
    /// Only the process dies, and its files keep all written data.
    Killed,
    /// The machine loses power, and any part of the unsynced data may be lost.
    PowerLost,
}

/// The files for which the disk falsely reports a successful sync.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FalseSync {
    /// Files opened under a name with this suffix.
    Suffix(&'static str),
    /// Large files, such as preallocated volumes and logs. Their length and first bytes are still synced,
    /// because losing the header that identifies the file would expose the lie at once.
    Large,
}

struct State {
    image: Image,
    choices: Choices,
    /// The generation number of the process that may use the disk.
    generation: u64,
    locked: BTreeSet<OsString>,
    fault_rates: FaultRates,
    /// The sequence number of a call that will fail, and its error.
    scheduled_failure: Option<(u64, Failure)>,
    /// Countdown of modifying calls. The process crashes during the last one.
    scheduled_crash: Option<(u32, CrashKind)>,
    has_crashed: bool,
    is_full: bool,
    misreads: Option<Misreads>,
    /// Whether the previous read returned data from another location.
    has_misread: bool,
    false_sync: Option<FalseSync>,
    /// Maximum simulated latency of one blocking disk task.
    latency_max: Duration,
    calls: u64,
    /// A running hash of all calls, for checking that a run is deterministic.
    trace: u64,
    snapshots: Option<Vec<Snapshot>>,
}

/// The disk of one machine. Clones refer to the same disk.
#[derive(Clone)]
pub struct SimulatedDisk(Arc<Mutex<State>>);

impl SimulatedDisk {
    /// Creates a disk with only the root directory.
    pub fn new(choices: Choices) -> Self {
        Self::with(Image::empty(), choices)
    }

    /// Creates a disk that holds `image`.
    pub fn with(image: Image, choices: Choices) -> Self {
        Self(Arc::new(Mutex::new(State {
            image,
            choices,
            generation: 0,
            locked: BTreeSet::new(),
            fault_rates: FaultRates::default(),
            scheduled_failure: None,
            scheduled_crash: None,
            has_crashed: false,
            is_full: false,
            misreads: None,
            has_misread: false,
            false_sync: None,
            latency_max: Duration::ZERO,
            calls: 0,
            trace: 0,
            snapshots: None,
        })))
    }

    /// Returns the disk handle for a new process. The previous process counts as killed, and all its calls
    /// fail.
    pub fn start(&self) -> SharedDisk {
        let mut state = self.0.lock();
        state.invalidate_handles();
        state.has_crashed = false;
        state.image.drop_unlinked();
        Arc::new(process::ProcessDisk { disk: self.clone(), generation: state.generation })
    }

    /// Cuts the power, which kills the process and loses an arbitrary part of the unsynced data.
    pub fn lose_power(&self) {
        let mut state = self.0.lock();
        state.invalidate_handles();
        let State { image, choices, .. } = &mut *state;
        image.lose_power(choices);
    }

    /// Schedules a crash during the Nth modifying call from now, whichever process makes it. An interrupted
    /// write may write any prefix. `None` cancels the crash.
    pub fn schedule_crash(&self, changes: Option<(u32, CrashKind)>) {
        self.0.lock().scheduled_crash = changes.map(|(changes, crash_kind)| (changes.max(1), crash_kind));
    }

    /// Crashes the process now, unless it has already crashed.
    pub fn crash(&self, crash_kind: CrashKind) {
        let mut state = self.0.lock();
        if !state.has_crashed {
            state.crash(crash_kind);
        }
    }

    /// Whether the process has crashed, and neither `start` nor `clear_crashed` has been called since.
    pub fn has_crashed(&self) -> bool {
        self.0.lock().has_crashed
    }

    /// Clears the crashed flag before the next process starts.
    pub fn clear_crashed(&self) {
        self.0.lock().has_crashed = false;
    }

    /// Replaces the disk with an empty one.
    pub fn wipe(&self) {
        let mut state = self.0.lock();
        state.invalidate_handles();
        state.scheduled_crash = None;
        state.image = Image::empty();
    }

    /// Sets the maximum simulated latency of one blocking disk task.
    pub fn set_latency(&self, latency_max: Duration) {
        self.0.lock().latency_max = latency_max;
    }

    /// Returns a snapshot of the disk's contents.
    pub fn image(&self) -> Image {
        self.0.lock().image.clone()
    }

    /// Silently modifies the disk's contents.
    pub fn corrupt(&self, corrupt: impl FnOnce(&mut Image)) {
        corrupt(&mut self.0.lock().image);
    }

    /// Sets the rates of random faults.
    pub fn set_fault_rates(&self, fault_rates: FaultRates) {
        self.0.lock().fault_rates = fault_rates;
    }

    /// Makes one call fail after `calls` further calls.
    pub fn fail_after(&self, calls: u64, failure: Failure) {
        let mut state = self.0.lock();
        state.scheduled_failure = Some((state.calls + calls + 1, failure));
    }

    /// Schedules a run of reads that return wrong bytes.
    pub fn misread(&self, misreads: Misreads) {
        self.0.lock().misreads = Some(misreads);
    }

    /// The number of scheduled misreads that have not happened yet.
    pub fn misreads_left(&self) -> u32 {
        self.0.lock().misreads.map_or(0, |misreads| misreads.reads)
    }

    /// Sets whether the disk is full, so that files cannot grow.
    pub fn set_full(&self, is_full: bool) {
        self.0.lock().is_full = is_full;
    }

    /// Makes the disk falsely report successful syncs from now on.
    pub fn fake_syncs(&self, scope: FalseSync) {
        self.0.lock().false_sync = Some(scope);
    }

    /// Snapshots the disk before each modifying call, until [`SimulatedDisk::take_snapshots`] is called.
    pub fn record(&self) {
        self.0.lock().snapshots = Some(Vec::new());
    }

    /// Stops recording and returns the snapshots.
    pub fn take_snapshots(&self) -> Vec<Snapshot> {
        self.0.lock().snapshots.take().unwrap_or_default()
    }

    /// The number of calls so far.
    pub fn calls(&self) -> u64 {
        self.0.lock().calls
    }

    /// A digest of all calls, with their paths, offsets and outcomes. It omits the data, because a serialized
    /// hash map can have a different order in each run.
    pub fn trace(&self) -> u64 {
        self.0.lock().trace
    }
}
