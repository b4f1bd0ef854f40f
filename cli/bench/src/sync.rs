//! The baseline for durable writes: a bare group commit into a prewritten file, using the same file
//! primitives as the server. Writes that arrive during a sync are written and synced together.

use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use bytes::Bytes;
use hay_common::clock::Clock;
use hay_common::disk::{DiskFile, OpenMode, RealDisk};
use hay_common::random::Random;
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, oneshot};

use super::load::{self, Load, LoadError, LoadLimits};

/// Minimum size of the prewritten file. It holds many groups and takes a second or two to write.
const FILE_BYTES_MIN: u64 = 64 << 20;
/// Maximum size of the prewritten file, unless a single write is larger.
pub const FILE_BYTES_MAX: u64 = 512 << 20;
/// Maximum size of a group, unless a single write is larger.
const GROUP_BYTES_MAX: u64 = 64 << 20;
/// Maximum number of buffers in one `pwritev`.
const GROUP_WRITES_MAX: usize = 512;

/// The results of one timed run of this baseline.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SyncMeasurement {
    /// Number of completed writes.
    pub ops: u64,
    /// Number of groups. Each is one sync, unless syncing is disabled.
    pub syncs: u64,
    /// Duration of the run.
    pub elapsed_ns: u64,
}

/// The group commit baseline and its private, prewritten file.
pub struct SyncBaseline {
    file: Arc<dyn DiskFile>,
    file_bytes: u64,
    data: Bytes,
    writers: usize,
    synced: bool,
}

struct Write {
    data: Bytes,
    done: oneshot::Sender<io::Result<()>>,
}

/// Creates an unlinked file in `directory`, which disappears however the process ends.
pub fn unlinked_file(directory: &Path, random: &dyn Random) -> io::Result<Arc<dyn DiskFile>> {
    let disk = RealDisk::shared();
    let path = directory.join(format!(".hay-bench-{:016x}", random.u64()));
    let file = disk.open(&path, OpenMode::CreateNew)?;
    disk.remove_file(&path)?;
    Ok(file)
}

impl SyncBaseline {
    /// Creates and zero-fills the file that each run overwrites. Blocks.
    pub fn prepare(directory: &Path, data: Bytes, writers: usize, random: &dyn Random) -> io::Result<Self> {
        let file = unlinked_file(directory, random)?;
        let wanted = (data.len() as u64).saturating_mul(writers as u64).saturating_mul(4);
        let file_bytes = wanted.clamp(FILE_BYTES_MIN, FILE_BYTES_MAX).max(data.len() as u64);
        file.preallocate_zeros(0, file_bytes)?;
        Ok(Self { file, file_bytes, data, writers, synced: true })
    }

    /// Disables syncing.
    pub fn unsynced(mut self) -> Self {
        self.synced = false;
        self
    }

    /// Runs for `time`. Blocks.
    pub fn run(&self, time: Duration, clock: &dyn Clock) -> io::Result<SyncMeasurement> {
        if self.writers == 1 {
            return self.run_single_writer(time, clock);
        }
        let (to, writes) = mpsc::channel(self.writers);
        std::thread::scope(|scope| {
            let committer = scope.spawn(move || self.commit(writes));
            let writers = Writers { data: self.data.clone(), to };
            let limits = LoadLimits {
                from: 0,
                count_max: u64::MAX,
                time_max: time,
                concurrency: self.writers,
                threads: 1,
            };
            let measurement = load::run(&writers, limits, clock, &AtomicBool::new(false));
            // Dropping the sender stops the committer thread.
            drop(writers);
            let syncs = committer.join().map_err(|_| io::Error::other("the committer thread panicked"))?;
            let measurement = measurement.map_err(io::Error::other)?;
            Ok(SyncMeasurement { ops: measurement.ops, syncs, elapsed_ns: ns(measurement.elapsed) })
        })
    }

    /// A single writer has no group to join, so it writes directly.
    fn run_single_writer(&self, time: Duration, clock: &dyn Clock) -> io::Result<SyncMeasurement> {
        let started = clock.monotonic();
        let (mut position, mut ops) = (0, 0);
        loop {
            position = self.put(&[IoSlice::new(&self.data)], self.data.len() as u64, position)?;
            ops += 1;
            let elapsed = clock.monotonic() - started;
            if elapsed >= time {
                return Ok(SyncMeasurement { ops, syncs: ops, elapsed_ns: ns(elapsed) });
            }
        }
    }

    /// Writes and syncs at `position`, wrapping around at the end of the file. Returns the next position.
    fn put(&self, parts: &[IoSlice<'_>], bytes: u64, position: u64) -> io::Result<u64> {
        let position = if position + bytes > self.file_bytes { 0 } else { position };
        self.file.write_all_at(parts, position)?;
        if self.synced {
            self.file.sync_data()?;
        }
        Ok(position + bytes)
    }

    fn commit(&self, mut writes: mpsc::Receiver<Write>) -> u64 {
        let (mut position, mut syncs) = (0, 0);
        while let Some(first) = writes.blocking_recv() {
            let mut bytes = first.data.len() as u64;
            let mut group = vec![first];
            while group.len() < GROUP_WRITES_MAX && bytes + self.data.len() as u64 <= GROUP_BYTES_MAX {
                let Ok(next) = writes.try_recv() else { break };
                bytes += next.data.len() as u64;
                group.push(next);
            }
            let parts: Vec<IoSlice<'_>> = group.iter().map(|write| IoSlice::new(&write.data)).collect();
            let written = self.put(&parts, bytes, position);
            position = *written.as_ref().unwrap_or(&0);
            syncs += 1;
            for write in group {
                let result = match &written {
                    Ok(_) => Ok(()),
                    Err(error) => Err(io::Error::new(error.kind(), error.to_string())),
                };
                // The writer may have exited already.
                let _ = write.done.send(result);
            }
        }
        syncs
    }
}

/// The concurrent writers. They run under the same load generator as the workload, so both include its
/// overhead.
struct Writers {
    data: Bytes,
    to: mpsc::Sender<Write>,
}

impl Load for Writers {
    type Session = ();

    async fn open(&self) -> Result<(), LoadError> {
        Ok(())
    }

    async fn execute(&self, _: &mut (), _: u64) -> Result<(), LoadError> {
        let stopped = || LoadError::Local("the committer thread has stopped".to_owned());
        let (done, result) = oneshot::channel();
        self.to.send(Write { data: self.data.clone(), done }).await.map_err(|_| stopped())?;
        result.await.map_err(|_| stopped())?.map_err(LoadError::local)
    }
}

fn ns(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}
