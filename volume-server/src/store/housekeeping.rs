//! Per-volume housekeeping: zeroing ahead and checkpoints, which run on short-lived threads, and
//! truncation after a seal.
//!
//! Zeroing ahead pays because a sync that changes the file size costs twice as much. A checkpoint is written when
//! the file has grown by four times the checkpoint's size, clamped to between 256 MiB and 1 GiB.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use hay_common::disk::publish_with;
use hay_common::model::Durability;
use hay_needle::{Checkpoint, Index};

use super::index::NeedleIndex;
use super::volume::Volume;
use crate::limits::{CHECKPOINT_PIECE_BYTES, CHECKPOINT_TAIL_FACTOR, ZERO_STEP_BYTES};

/// Starts zeroing if too little is zeroed ahead. Only the appender may call this.
pub(crate) fn zero_ahead_if_due(volume: &Arc<Volume>) {
    if volume.writable().is_err() || !volume.shared.space.has_space_for(ZERO_STEP_BYTES) {
        return;
    }
    let end = volume.content.read().end;
    let Some(target) = volume.preallocator.due(end, volume.shared.config.volume_bytes_max) else { return };
    let this = volume.clone();
    let disk = volume.shared.disk.as_ref();
    let started =
        hay_blocking::spawn_background(disk, format!("zero-{}", volume.id), move || zero(&this, target));
    if let Err(error) = started {
        volume.preallocator.abandon();
        tracing::warn!(volume = %volume.id, %error, "cannot start zeroing thread");
    }
}

fn zero(volume: &Volume, target: u64) {
    let shared = &volume.shared;
    let zeroed = volume.preallocator.run(target, |from, to| {
        if !shared.space.has_space_for(to - from) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        volume.background_file.preallocate_zeros(from, to)?;
        shared.space.subtract(to - from);
        shared.metrics.zeroed_bytes.increment(to - from);
        Ok(())
    });
    if let Err(error) = zeroed {
        // Zeroing syncs the same file, so after an error its contents on disk are unknown.
        volume.fail(&format!("zeroing ahead failed: {error}"));
    }
}

/// Starts a checkpoint if enough has been written since the last one.
pub(crate) fn checkpoint_if_due(volume: &Arc<Volume>) {
    if !is_checkpoint_due(volume) || volume.checkpoint_due.swap(true, Ordering::AcqRel) {
        return;
    }
    /// Clears `checkpoint_due` even after a panic, so that later checkpoints can run.
    struct ClearOnDrop(Arc<Volume>);
    impl Drop for ClearOnDrop {
        fn drop(&mut self) {
            self.0.checkpoint_due.store(false, Ordering::Release);
        }
    }
    let guard = ClearOnDrop(volume.clone());
    let disk = volume.shared.disk.as_ref();
    let started = hay_blocking::spawn_background(disk, format!("checkpoint-{}", volume.id), move || {
        guard.0.prefetch_rows();
        checkpoint_now(&guard.0);
    });
    if let Err(error) = started {
        tracing::warn!(volume = %volume.id, %error, "cannot start checkpoint thread");
    }
}

/// The tail length at which a checkpoint is due. A checkpoint holds every needle, so a volume with many small
/// needles writes it less often. The tail must still be short enough to replay at startup.
fn checkpoint_tail_threshold(every: u64, needles: usize) -> u64 {
    let scaled = CHECKPOINT_TAIL_FACTOR * Checkpoint::encoded_len(needles);
    scaled.clamp(every, every.saturating_mul(CHECKPOINT_TAIL_FACTOR))
}

fn is_checkpoint_due(volume: &Volume) -> bool {
    let content = volume.content.read();
    let tail = content.end.saturating_sub(volume.checkpoint_at.load(Ordering::Relaxed));
    let every = volume.shared.config.checkpoint_every_bytes;
    match &content.index {
        NeedleIndex::Memory(index) => tail >= checkpoint_tail_threshold(every, index.len()),
        // An on-disk index writes only its changes, so the threshold does not scale.
        index_db => tail >= every || index_db.has_many_changes(false),
    }
}

/// Writes a checkpoint. A failure only makes the next startup slower.
pub(crate) fn checkpoint_now(volume: &Volume) {
    let _guard = volume.checkpointing.lock();
    if volume.retired.load(Ordering::Acquire) {
        return;
    }
    let (covered, garbage, is_unwritten) = {
        let content = volume.content.read();
        (content.end, content.garbage, content.index.is_unwritten())
    };
    if covered == volume.checkpoint_at.load(Ordering::Relaxed) && !is_unwritten {
        return;
    }
    let head = Checkpoint { volume: volume.id, incarnation: volume.incarnation, covered, garbage };
    let written = match volume.shared.index_db {
        Some(_) => volume.write_rows(&head),
        None => write_checkpoint(volume, &head),
    };
    match written {
        Ok(()) => {
            volume.checkpoint_at.store(covered, Ordering::Relaxed);
            volume.shared.metrics.checkpoints.increment(1);
        }
        Err(error) => {
            tracing::warn!(volume = %volume.id, %error, "checkpoint failed; the next start will take longer")
        }
    }
}

fn write_checkpoint(volume: &Volume, head: &Checkpoint) -> io::Result<()> {
    let disk = volume.shared.disk.as_ref();
    publish_with(disk, &volume.paths.checkpoint, |file| {
        let mut counts = Vec::with_capacity(Index::SHARDS);
        let (mut at, mut buffer) = (Checkpoint::HEADER_BYTES as u64, Vec::new());
        for shard in 0..Index::SHARDS {
            // Lock once per shard. With one long lock, an append would wait for it and every reader would
            // queue behind the append.
            let section = match &volume.content.read().index {
                NeedleIndex::Memory(index) => head.encode_section(index, shard),
                NeedleIndex::Disk(_) => None,
            };
            let (bytes, count) = section.ok_or_else(|| io::Error::other("the index is packed"))?;
            counts.push(count);
            buffer.extend_from_slice(&bytes);
            if buffer.len() >= CHECKPOINT_PIECE_BYTES || shard + 1 == Index::SHARDS {
                file.write_all_at(&[io::IoSlice::new(&buffer)], at)?;
                at += buffer.len() as u64;
                buffer.clear();
            }
        }
        let bytes = head.encode_header(volume.content.read().index.totals(), &counts);
        file.write_all_at(&[io::IoSlice::new(&bytes)], 0)?;
        sync_covered(volume)
    })
}

/// Makes everything that a checkpoint covers durable. With sync durability, records are already synced before
/// they enter the index.
pub(super) fn sync_covered(volume: &Volume) -> io::Result<()> {
    match volume.shared.config.durability {
        Durability::Sync => Ok(()),
        Durability::Async => {
            let synced = volume.background_file.sync_data();
            synced.inspect_err(|error| volume.fail(&format!("a sync failed: {error}")))
        }
    }
}

/// Packs the in-memory index of a sealed volume, one shard at a time.
pub(crate) fn pack(volume: &Volume) {
    for shard in 0..Index::SHARDS {
        match &mut volume.content.write().index {
            NeedleIndex::Memory(index) => index.pack(shard),
            NeedleIndex::Disk(_) => return,
        };
    }
}

/// Truncates the zeros after the last record of a sealed volume. If a crash prevents it, the next startup
/// does it.
pub(crate) fn truncate(volume: &Volume, end: u64) {
    match volume.data.set_len(end) {
        Ok(()) => {
            if let Err(error) = volume.data.sync_data() {
                volume.fail(&format!("a sync failed: {error}"));
            }
        }
        Err(error) => {
            tracing::warn!(volume = %volume.id, %error, "cannot truncate sealed volume")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::checkpoint_tail_threshold;

    #[test]
    fn checkpoint_interval_grows_with_needle_count_within_bounds() {
        let every = 256 << 20;
        assert_eq!(checkpoint_tail_threshold(every, 0), every);
        assert_eq!(checkpoint_tail_threshold(every, 1 << 20), every);
        let tail = checkpoint_tail_threshold(every, 8 << 20);
        assert!(tail >= 4 * 9 * (8 << 20) && tail < 4 * every, "{tail}");
        assert_eq!(checkpoint_tail_threshold(every, 1 << 30), 4 * every);
    }
}
