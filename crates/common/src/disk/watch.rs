//! Measures the syncs of one disk, so that a slow or hung disk can be reported while its process still answers.
//!
//! Ordinary writes supply most samples. A *probe* adds one when the disk is idle or seems slow, because a disk
//! that is avoided gets no writes that could show its recovery.

use std::io::IoSlice;
use std::path::Path;
use std::time::Duration;

use metrics::{Label, gauge};
use parking_lot::Mutex;

use super::{Disk, OpenMode};
use crate::clock::SharedClock;
use crate::units::format_duration;

/// Syncs that take longer count as slow.
pub const SYNC_SLOW: Duration = Duration::from_millis(200);
/// A disk counts as hung once a sync has been running for this long.
const SYNC_HUNG: Duration = Duration::from_secs(10);
/// An idle disk is probed this often.
const IDLE_PROBE_INTERVAL: Duration = Duration::from_secs(30);
/// The latency is the median of this many syncs, so that two outliers change nothing.
const SAMPLES: usize = 5;

/// How long a disk's syncs take.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct SyncTimes {
    /// The median of the last few syncs.
    pub latency: Duration,
    /// The age of the oldest unfinished sync, or zero.
    pub pending: Duration,
}

impl SyncTimes {
    pub fn is_hung(self) -> bool {
        self.pending >= SYNC_HUNG
    }

    /// How long a sync that starts now can be expected to take.
    pub fn expected(self) -> Duration {
        self.latency.max(self.pending)
    }

    /// Describes a disk that is hung, or slower than `slow`, as the end of a sentence about that disk.
    pub fn problem(self, slow: Duration) -> Option<String> {
        if self.is_hung() {
            let age = format_duration(self.pending.as_millis() as u64);
            return Some(format!("does not respond: a sync has been running for {age}"));
        }
        (self.latency > slow).then(|| format!("is slow: its syncs take {} ms", self.latency.as_millis()))
    }

    /// Publishes the times as gauges.
    pub fn publish(self, labels: &[Label]) {
        gauge!("hay_disk_sync_latency_seconds", labels.to_vec()).set(self.latency);
        gauge!("hay_disk_sync_pending_seconds", labels.to_vec()).set(self.pending);
    }
}

/// Records the syncs of one disk.
pub struct SyncWatch {
    clock: SharedClock,
    state: Mutex<State>,
}

/// Times are on the monotonic clock.
struct State {
    /// When each unfinished sync began.
    running: Vec<Duration>,
    /// The durations of the last syncs, newest first.
    samples: [Duration; SAMPLES],
    last_ended_at: Duration,
}

impl State {
    fn median(&self) -> Duration {
        let mut sorted = self.samples;
        sorted.sort_unstable();
        sorted[SAMPLES / 2]
    }
}

/// A sync in progress, which ends when this is dropped.
pub struct RunningSync<'a> {
    watch: &'a SyncWatch,
    began_at: Duration,
    /// A disk that fails at once must not seem fast.
    has_failed: bool,
}

impl RunningSync<'_> {
    pub fn elapsed(&self) -> Duration {
        self.watch.clock.monotonic().saturating_sub(self.began_at)
    }
}

impl Drop for RunningSync<'_> {
    fn drop(&mut self) {
        let now = self.watch.clock.monotonic();
        let mut state = self.watch.state.lock();
        if let Some(position) = state.running.iter().position(|began_at| *began_at == self.began_at) {
            state.running.swap_remove(position);
        }
        if self.has_failed {
            return;
        }
        state.samples.rotate_right(1);
        state.samples[0] = now.saturating_sub(self.began_at);
        state.last_ended_at = now;
    }
}

impl SyncWatch {
    pub fn new(clock: SharedClock) -> Self {
        let last_ended_at = clock.monotonic();
        let state = State { running: Vec::new(), samples: [Duration::ZERO; SAMPLES], last_ended_at };
        Self { clock, state: Mutex::new(state) }
    }

    /// Records the start of a sync.
    pub fn begin(&self) -> RunningSync<'_> {
        let began_at = self.clock.monotonic();
        self.state.lock().running.push(began_at);
        RunningSync { watch: self, began_at, has_failed: false }
    }

    /// The current times. Old samples expire, in case nothing probes the disk.
    pub fn times(&self) -> SyncTimes {
        let now = self.clock.monotonic();
        let state = self.state.lock();
        let is_recent = now.saturating_sub(state.last_ended_at) < 2 * IDLE_PROBE_INTERVAL;
        let latency = if is_recent { state.median() } else { Duration::ZERO };
        let oldest = state.running.iter().min();
        SyncTimes {
            latency,
            pending: oldest.map_or(Duration::ZERO, |began_at| now.saturating_sub(*began_at)),
        }
    }

    /// Like [`SyncTimes::expected`], but a single slow sync counts until the next one.
    pub fn pessimistic_latency(&self) -> Duration {
        let newest = self.state.lock().samples[0];
        self.times().expected().max(newest)
    }

    /// Whether [`SyncWatch::probe`] is due.
    pub fn needs_probe(&self) -> bool {
        let now = self.clock.monotonic();
        let state = self.state.lock();
        let seems_slow = state.samples[0].max(state.median()) > SYNC_SLOW;
        let is_idle = now.saturating_sub(state.last_ended_at) >= IDLE_PROBE_INTERVAL;
        state.running.is_empty() && (seems_slow || is_idle)
    }

    /// Times the write and sync of one byte in the lock file of `dir`, whose content has no meaning. Blocks.
    pub fn probe(&self, disk: &dyn Disk, dir: &Path) {
        let mut running = self.begin();
        let synced = disk.open(&dir.join("lock"), OpenMode::ReadWrite).and_then(|file| {
            file.write_all_at(&[IoSlice::new(b"\n")], 0)?;
            file.sync_data()
        });
        running.has_failed = synced.is_err();
        // A full or read-only disk is reported elsewhere.
        if let Err(error) = synced {
            tracing::debug!(dir = %dir.display(), %error, "disk probe failed");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::clock::ManualClock;
    use crate::disk::RealDisk;

    fn watch() -> (SyncWatch, Arc<ManualClock>) {
        let clock = ManualClock::at(0);
        (SyncWatch::new(clock.clone()), clock)
    }

    #[test]
    fn three_slow_syncs_make_a_slow_disk_and_probes_clear_it() {
        let ((watch, clock), dir) = (watch(), tempfile::tempdir().unwrap());
        let _lock = RealDisk.lock(&dir.path().join("lock")).unwrap();
        for _ in 0..3 {
            assert_eq!(watch.times().problem(SYNC_SLOW), None);
            let running = watch.begin();
            clock.advance(Duration::from_millis(700));
            assert!(!watch.needs_probe(), "a sync is running");
            drop(running);
            assert!(watch.needs_probe());
        }
        assert_eq!(watch.times().problem(SYNC_SLOW).unwrap(), "is slow: its syncs take 700 ms");
        for _ in 0..3 {
            assert!(watch.needs_probe());
            watch.probe(&RealDisk, dir.path());
        }
        assert_eq!((watch.times(), watch.needs_probe()), (SyncTimes::default(), false));
        assert_eq!(RealDisk.file_len(&dir.path().join("lock")).unwrap(), Some(1));
        assert!(RealDisk.lock(&dir.path().join("lock")).is_err(), "the probe keeps the lock");
        clock.advance(IDLE_PROBE_INTERVAL);
        assert!(watch.needs_probe());
    }

    #[test]
    fn one_stuck_sync_is_reported_while_others_finish() {
        let (watch, clock) = watch();
        let stuck = watch.begin();
        clock.advance(SYNC_HUNG);
        drop(watch.begin());
        let problem = watch.times().problem(SYNC_SLOW).unwrap();
        assert_eq!(problem, "does not respond: a sync has been running for 10 s");
        drop(stuck);
        assert_eq!(watch.times(), SyncTimes::default());
    }
}
