//! A disk in memory that fails as disks do. Tests put it in the place of the machine's own: see [`hay_common::disk::Disk`].
//!
//! # Fault model
//!
//! **Crash.** A process that is killed loses nothing that it wrote: whoever starts next reads it, synced or not. When the power
//! fails, of what was not synced any part survives:
//! - blocks of 512 bytes, each for itself and in any of the versions that were written since the last sync, so that a write
//!   tears at every such place and later writes may survive earlier ones;
//! - names, each for itself: a file is made, moved or removed durably once its directory is synced, and not by its own sync; a
//!   move is kept or lost as a whole;
//! - lengths, up to some point in their order, whatever became of the bytes.
//!
//! **Failing calls.** Any call may fail with `EIO`, and any that changes something with `ENOSPC`; of a failing write any first
//! part was done. Only reads that fail may succeed when they are repeated and mean it. After a sync that failed the kernel holds
//! for clean what it could not write: later syncs succeed and write none of it, reads see it until the next crash, or see at once
//! what was there before.
//!
//! **Bad media.** Bits flip, and stay flipped. A read gives what stands at another place, of the same file or another: once, so
//! that the next read gives what is there, or from then on.
//!
//! **Caches.** Of what is not cached, or only in part, a read that must not wait gives nothing or a first part.
//!
//! Directories themselves are durable when they are made. A disk that says it has synced and has not is no part of the model, as
//! no single copy survives that, but [`SimulatedDisk::lie`] makes one, to see that a test would find a sync that is missing.
//!
//! # Use
//!
//! What is left to chance comes from [`Choices`]. Short workloads are enumerated: [`SimulatedDisk::record`] keeps the disk as it
//! was before each change, and [`explore`] starts again on all that a crash there could have left. Long ones are drawn from a
//! seed. All calls return at once and are done in turn ([`Disk::takes`]), so that the same choices give the same history, of
//! which [`SimulatedDisk::trace`] is the sum. Each call is logged at `debug`. A simulation with a clock of its own lets pieces of work
//! take time: [`SimulatedDisk::slow_down`].
//!
//! Bytes that come from elsewhere than a disk are damaged by [`damage`], from a seed too.
//!
//! [`Disk::takes`]: hay_common::disk::Disk::takes

mod choices;
mod error;
mod faults;
mod file;
mod fuzz;
mod image;
mod running;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::sync::Arc;
use std::time::Duration;

use hay_common::disk::SharedDisk;
use parking_lot::Mutex;

pub use choices::{Choices, explore};
pub use faults::{Failure, Misreads, Odds};
pub use file::BLOCK_BYTES;
pub use fuzz::{damage, each_seed, seed_count};
pub use image::Image;
pub use running::Call;

/// The disk as it was when a call came that changes something.
#[derive(Debug, Clone)]
pub struct Moment {
    /// Which call.
    pub before: Call,
    /// All that was on the disk.
    pub image: Image,
}

/// How a process comes to its end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Death {
    /// The process alone: its files keep everything.
    Killed,
    /// The whole machine: of what was not synced any part survives.
    PowerLost,
}

/// What it says that it has synced, and has not.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lie {
    /// Files that were opened under names that end so.
    Named(&'static str),
    /// What is written to large files, as volumes and logs are that are written ahead; but for their length and first bytes, which say
    /// whose they are, and would give it away at once.
    Large,
}

struct State {
    image: Image,
    choices: Choices,
    /// Which process may use it.
    run: u64,
    locked: BTreeSet<OsString>,
    odds: Odds,
    /// The call that fails, as a number since the beginning.
    fails: Option<(u64, Failure)>,
    /// Changes until one in the middle of which the process dies.
    dies_in: Option<(u32, Death)>,
    has_died: bool,
    is_full: bool,
    misreads: Option<Misreads>,
    /// The last read gave what stands elsewhere.
    has_misread: bool,
    lie: Option<Lie>,
    /// The greatest time that a piece of work takes.
    slowness: Duration,
    calls: u64,
    trace: u64,
    moments: Option<Vec<Moment>>,
}

/// The disk of one machine; clones are the same disk.
#[derive(Clone)]
pub struct SimulatedDisk(Arc<Mutex<State>>);

impl SimulatedDisk {
    /// With nothing on it but the root.
    pub fn new(choices: Choices) -> Self {
        Self::with(Image::empty(), choices)
    }

    /// With this on it.
    pub fn with(image: Image, choices: Choices) -> Self {
        Self(Arc::new(Mutex::new(State {
            image,
            choices,
            run: 0,
            locked: BTreeSet::new(),
            odds: Odds::default(),
            fails: None,
            dies_in: None,
            has_died: false,
            is_full: false,
            misreads: None,
            has_misread: false,
            lie: None,
            slowness: Duration::ZERO,
            calls: 0,
            trace: 0,
            moments: None,
        })))
    }

    /// For a process that starts. Whoever used the disk before was killed: each of their calls fails.
    pub fn start(&self) -> SharedDisk {
        let mut state = self.0.lock();
        state.switch_off();
        state.has_died = false;
        state.image.forget_closed();
        Arc::new(running::Running { disk: self.clone(), run: state.run })
    }

    /// The power fails: the process is gone, and with it any part of what was not synced.
    pub fn lose_power(&self) {
        let mut state = self.0.lock();
        state.switch_off();
        let State { image, choices, .. } = &mut *state;
        image.lose_power(choices);
    }

    /// Whichever process comes to that many changes from now dies in the middle of the last: of a write any first part is done.
    /// `None`: none does.
    pub fn die_in(&self, changes: Option<(u32, Death)>) {
        self.0.lock().dies_in = changes.map(|(changes, death)| (changes.max(1), death));
    }

    /// The process is gone at once, if it has not died before.
    pub fn end(&self, death: Death) {
        let mut state = self.0.lock();
        if !state.has_died {
            state.die(death);
        }
    }

    /// Whether a process has died so, and nobody has started since, nor is about to.
    pub fn has_died(&self) -> bool {
        self.0.lock().has_died
    }

    /// A process will start soon.
    pub fn plug_in(&self) {
        self.0.lock().has_died = false;
    }

    /// Everything on it is gone: another one is put in its place.
    pub fn wipe(&self) {
        let mut state = self.0.lock();
        state.switch_off();
        state.dies_in = None;
        state.image = Image::empty();
    }

    /// A piece of work takes up to this from now on.
    pub fn slow_down(&self, slowness: Duration) {
        self.0.lock().slowness = slowness;
    }

    /// All that is on it.
    pub fn image(&self) -> Image {
        self.0.lock().image.clone()
    }

    /// Changes what is on it, behind everybody's back.
    pub fn spoil(&self, spoil: impl FnOnce(&mut Image)) {
        spoil(&mut self.0.lock().image);
    }

    /// How often calls fail from now on.
    pub fn set_odds(&self, odds: Odds) {
        self.0.lock().odds = odds;
    }

    /// The call after so many others fails.
    pub fn fail_after(&self, calls: u64, failure: Failure) {
        let mut state = self.0.lock();
        state.fails = Some((state.calls + calls + 1, failure));
    }

    /// After so many others these reads give other bytes than there are.
    pub fn misread(&self, misreads: Misreads) {
        self.0.lock().misreads = Some(misreads);
    }

    /// So many such reads are still to come.
    pub fn misreads_left(&self) -> u32 {
        self.0.lock().misreads.map_or(0, |misreads| misreads.reads)
    }

    /// Whether files can't grow from now on.
    pub fn fill_up(&self, is_full: bool) {
        self.0.lock().is_full = is_full;
    }

    /// From now on it says that it has synced what it has not.
    pub fn lie(&self, about: Lie) {
        self.0.lock().lie = Some(about);
    }

    /// Keeps the disk as it is before each change from now on, until [`SimulatedDisk::moments`] is called.
    pub fn record(&self) {
        self.0.lock().moments = Some(Vec::new());
    }

    /// What was recorded.
    pub fn moments(&self) -> Vec<Moment> {
        self.0.lock().moments.take().unwrap_or_default()
    }

    /// How many calls there were.
    pub fn calls(&self) -> u64 {
        self.0.lock().calls
    }

    /// The sum of all calls, with their places and outcomes; not of the bytes: those of a hash map may stand in another order each
    /// time.
    pub fn trace(&self) -> u64 {
        self.0.lock().trace
    }
}
