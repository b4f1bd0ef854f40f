//! Fills the store with needles at full speed while sampling the process's memory.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use futures::{StreamExt, stream};
use hay_bench::load::LoadError;
use hay_command::Progress;
use hay_common::ids::VolumeId;
use hay_common::limits::{ACTIVE_VOLUMES_PER_CLASS, APPENDS_QUEUED_MAX};
use hay_common::process;
use hay_volume_server::store::{NewNeedle, Store};

use super::needles::{Needles, volume_id};

/// Number of batches in flight per volume. One is written while the others queue.
const BATCHES_IN_FLIGHT: usize = 4;
/// Target size of a batch. It keeps the memory in flight small compared with the index, even for large
/// needles.
const BATCH_BYTES: u64 = 256 << 10;
/// Interval between memory samples.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(20);
/// Minimum number of needles for a memory sample. With fewer, threads and batches in flight would distort the
/// per-needle figure.
const PEAK_NEEDLES_MIN: u64 = 2_000_000;

/// Appends one batch. Fails if any needle fails.
pub async fn append(store: &Store, volume: VolumeId, needles: Vec<NewNeedle>) -> Result<(), LoadError> {
    let stored: Result<(), _> = store.append(volume, needles).await.into_iter().collect();
    stored.map_err(LoadError::local)
}

/// Stores all needles. Returns the peak memory per needle above the initial `before` bytes, if there were
/// enough needles to measure it. Blocks.
pub fn fill(
    store: &Store,
    needles: &Needles,
    before: u64,
    stop: &AtomicBool,
) -> Result<Option<f64>, LoadError> {
    let progress = Progress::new("storing needles");
    progress.expect(needles.data_bytes());
    let stored = FillProgress { needles: AtomicU64::new(0), progress: progress.clone(), stop };
    let volumes: Vec<u32> = (0..needles.volumes).collect();
    let mut peak = None;
    // The first samples of a long run would show the fixed costs instead of the index. The second half doubles the
    // index, so it includes the cost of growing.
    let sampled_from = PEAK_NEEDLES_MIN.max(needles.count / 2);
    // Write to as many volumes at once as a real server does.
    let filled: Result<(), LoadError> = volumes.chunks(ACTIVE_VOLUMES_PER_CLASS).try_for_each(|active| {
        std::thread::scope(|scope| {
            let (alive_sender, all_done) = mpsc::channel::<()>();
            let writers: Vec<_> = active
                .iter()
                .map(|volume| {
                    let (alive_sender, stored) = (alive_sender.clone(), &stored);
                    scope.spawn(move || {
                        // Dropping this sender, even on a panic, signals that the thread has ended.
                        let _alive_sender = alive_sender;
                        fill_volume(store, needles, *volume, stored)
                    })
                })
                .collect();
            drop(alive_sender);
            while all_done.recv_timeout(SAMPLE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let count = stored.needles.load(Ordering::Relaxed);
                if count >= sampled_from {
                    peak = update_peak(peak, before, count);
                }
                // In a server, a background task does this.
                store.refresh_space();
            }
            let results = writers.into_iter().map(|writer| {
                writer.join().unwrap_or_else(|_| Err(LoadError::Start("a worker thread panicked".into())))
            });
            results.collect()
        })
    });
    progress.finish();
    filled.map(|()| peak)
}

fn update_peak(peak: Option<f64>, before: u64, stored: u64) -> Option<f64> {
    let grown = process::anonymous_bytes()?.saturating_sub(before);
    let per_needle = grown as f64 / stored as f64;
    Some(peak.map_or(per_needle, |peak| peak.max(per_needle)))
}

/// Progress shared by the writer threads.
struct FillProgress<'a> {
    needles: AtomicU64,
    progress: Progress,
    stop: &'a AtomicBool,
}

/// Stores the needles of the `n`th volume.
fn fill_volume(store: &Store, needles: &Needles, n: u32, stored: &FillProgress<'_>) -> Result<(), LoadError> {
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    let runtime = runtime.map_err(|error| LoadError::Start(error.to_string()))?;
    let needle_numbers = needles.in_volume(n);
    let length = needles.data_bytes() / needles.count;
    let batch = (BATCH_BYTES / length.max(1)).clamp(1, (APPENDS_QUEUED_MAX / BATCHES_IN_FLIGHT) as u64);
    let batches = (0..(needle_numbers.end - needle_numbers.start).div_ceil(batch)).map(|n| {
        let from = needle_numbers.start + n * batch;
        from..needle_numbers.end.min(from + batch)
    });
    let appends = stream::iter(batches).map(|numbers| async move {
        let generated: Result<Vec<_>, _> = numbers.map(|number| needles.needle(number)).collect();
        let generated = generated.map_err(LoadError::local)?;
        let (count, bytes) = (generated.len(), generated.iter().map(NewNeedle::length).sum::<usize>());
        append(store, volume_id(n), generated).await.map(|()| (count as u64, bytes as u64))
    });
    runtime.block_on(async {
        let mut appends = pin!(appends.buffered(BATCHES_IN_FLIGHT));
        while let Some(done) = appends.next().await {
            let (count, bytes) = done?;
            stored.needles.fetch_add(count, Ordering::Relaxed);
            stored.progress.advance(bytes);
            if stored.stop.load(Ordering::Relaxed) {
                break;
            }
        }
        Ok(())
    })
}
