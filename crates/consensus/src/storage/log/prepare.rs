//! Preallocates the next segment while the current one fills, so that appends do not wait for zero-filling.

use std::io;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};

use hay_blocking::Actor;
use hay_common::disk::{DiskFile, OpenMode, SharedDisk};
use hay_common::ids::ClusterId;

use super::segment::{self, FIRST_RECORD, Segment};
use crate::limits::{LOG_SEGMENT_BYTES_MIN, LOG_SEGMENT_FREE_SPACE_DIVISOR};

/// A request to prepare one segment.
#[derive(Debug, Clone)]
pub(crate) struct SegmentSpec {
    pub(crate) generation: u64,
    /// Random value chosen for this segment only.
    pub(crate) salt: u64,
    /// Size to preallocate, unless the disk is nearly full.
    pub(crate) bytes: u64,
    /// An empty segment to reuse, if available.
    pub(crate) spare: Option<PathBuf>,
}

/// Preallocates a segment, then gives it its final name atomically and durably.
pub(crate) fn prepare(
    disk: &SharedDisk,
    dir: &Path,
    cluster: ClusterId,
    spec: &SegmentSpec,
) -> io::Result<Segment> {
    let path = dir.join(segment::live_name(spec.generation));
    // The spare may be missing if an earlier attempt failed after renaming it.
    let spare = match &spec.spare {
        Some(spare) if disk.file_len(spare)?.is_some() => Some(spare.clone()),
        Some(_) | None => None,
    };
    match spare {
        Some(spare) => {
            let file = disk.open(&spare, OpenMode::ReadWrite)?;
            initialize(disk, dir, cluster, spec, &spare, file)
        }
        None => {
            let new = path.with_extension("new");
            if disk.file_len(&new)?.is_some() {
                disk.remove_file(&new)?;
            }
            let file = disk.open(&new, OpenMode::CreateNew)?;
            initialize(disk, dir, cluster, spec, &new, file).inspect_err(|_| {
                // Remove the partial file, which only wastes space on a full disk. If it was already renamed,
                // it is complete.
                let _ = disk.remove_file(&new);
            })
        }
    }
}

fn initialize(
    disk: &SharedDisk,
    dir: &Path,
    cluster: ClusterId,
    spec: &SegmentSpec,
    from: &Path,
    file: Arc<dyn DiskFile>,
) -> io::Result<Segment> {
    let path = dir.join(segment::live_name(spec.generation));
    segment::write_header(file.as_ref(), cluster, spec.generation, spec.salt)?;
    let written = file.len()?.max(FIRST_RECORD);
    let affordable = disk.space(dir).map_or(u64::MAX, |space| space.free / LOG_SEGMENT_FREE_SPACE_DIVISOR);
    let capacity = spec.bytes.min(affordable.max(LOG_SEGMENT_BYTES_MIN)).max(written);
    // Syncs the header too.
    file.preallocate_zeros(written, capacity)?;
    disk.rename(from, &path)?;
    disk.sync_dir(dir)?;
    Ok(Segment { generation: spec.generation, salt: Some(spec.salt), file, path, capacity })
}

enum Task {
    Prepare(SegmentSpec),
    Remove(PathBuf),
    Stop,
}

/// The thread that prepares segments and removes surplus ones.
pub(crate) struct Preparer {
    tasks: Actor<Task>,
    ready: mpsc::Receiver<io::Result<Segment>>,
}

impl Preparer {
    pub(crate) fn start(name: &str, disk: SharedDisk, dir: PathBuf, cluster: ClusterId) -> io::Result<Self> {
        let (done, ready) = mpsc::channel();
        let thread_disk = disk.clone();
        let handler = move |task| {
            match task {
                Task::Prepare(spec) => {
                    if done.send(prepare(&thread_disk, &dir, cluster, &spec)).is_err() {
                        return ControlFlow::Break(());
                    }
                }
                Task::Remove(path) => {
                    if let Err(error) = thread_disk.remove_file(&path) {
                        tracing::warn!(path = %path.display(), %error, "cannot remove spare log segment");
                    }
                }
                Task::Stop => return ControlFlow::Break(()),
            }
            ControlFlow::Continue(())
        };
        let tasks = Actor::spawn(&disk, format!("{name}-log-prep"), || Task::Stop, handler)?;
        Ok(Self { tasks, ready })
    }

    /// Requests the next segment. Only one request may be outstanding.
    pub(crate) fn request(&self, spec: SegmentSpec) {
        self.send(Task::Prepare(spec));
    }

    pub(crate) fn remove(&self, path: PathBuf) {
        self.send(Task::Remove(path));
    }

    fn send(&self, task: Task) {
        // If the thread has died, `take` reports the error.
        let _ = self.tasks.send(task);
    }

    /// Waits for the requested segment.
    pub(crate) fn take(&self) -> io::Result<Segment> {
        self.tasks.process_pending();
        self.ready.recv().map_err(|_| io::Error::other("the log preallocation thread has stopped"))?
    }
}

impl Drop for Preparer {
    fn drop(&mut self) {
        if self.tasks.stop(Task::Stop).is_err() {
            tracing::error!("log preallocation thread panicked");
        }
    }
}
