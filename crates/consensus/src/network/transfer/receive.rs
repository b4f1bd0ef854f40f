//! Receives a snapshot into a new directory, which is deleted unless the copy is complete, verified and
//! durable.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures::StreamExt;
use hay_common::limits::{RPC_BULK_PART_BYTES, RPC_STREAM_DEPTH};
use tokio::sync::mpsc;

use super::files::{add_file, safe_name};
use crate::limits::{RAFT_SNAPSHOT_FILES_MAX, RAFT_SNAPSHOT_STALL_TIMEOUT};
use crate::storage::snapshot::IncomingDir;
use crate::transport::{FilePart, IncomingParts, SnapshotEnd, SnapshotPart, TransportError};

/// Why receiving a snapshot failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReceiveError {
    #[error("the snapshot transfer was interrupted")]
    Interrupted,
    #[error("the snapshot transfer stalled")]
    Stalled,
    #[error("the received snapshot is corrupt: {0}")]
    Corrupt(&'static str),
    #[error("cannot write the snapshot")]
    Io(#[from] io::Error),
    #[error(transparent)]
    Transport(#[from] TransportError),
}

/// A complete, durable received snapshot.
#[derive(Debug)]
pub(crate) struct ReceivedSnapshot {
    pub(crate) dir: Arc<IncomingDir>,
}

/// Writes the parts after `Begin` into `dir`. Calls `progress` with the number of bytes written so far.
pub(crate) async fn receive(
    dir: IncomingDir,
    mut parts: IncomingParts,
    progress: impl Fn(u64),
) -> Result<ReceivedSnapshot, ReceiveError> {
    let (queue, incoming_parts) = mpsc::channel(RPC_STREAM_DEPTH);
    let (written, mut progress_rx) = tokio::sync::watch::channel(0u64);
    // The writer owns the directory. Even if this future is cancelled, the files are deleted only after
    // writing has stopped.
    let mut writing = tokio::task::spawn_blocking(move || write_all(dir, incoming_parts, &written));
    let mut queue = Some(queue);
    loop {
        tokio::select! {
            done = &mut writing => return done.map_err(io::Error::other)?,
            part = next_part(&mut parts), if queue.is_some() => {
                let part = match part {
                    Ok(part) => part,
                    Err(error) => {
                        // Stop the writer, and prefer its error if it failed first.
                        drop(queue.take());
                        return match writing.await.map_err(io::Error::other)? {
                            Ok(_) | Err(ReceiveError::Interrupted) => Err(error),
                            Err(reason) => Err(reason),
                        };
                    }
                };
                let last = matches!(part, SnapshotPart::End(_));
                if let Some(queue) = &queue
                    && queue.send(part).await.is_err()
                {
                    // The writer has failed. Return its error.
                    return writing.await.map_err(io::Error::other)?;
                }
                if last {
                    queue = None;
                }
            }
            Ok(()) = progress_rx.changed() => progress(*progress_rx.borrow_and_update()),
        }
    }
}

async fn next_part(parts: &mut IncomingParts) -> Result<SnapshotPart, ReceiveError> {
    match tokio::time::timeout(RAFT_SNAPSHOT_STALL_TIMEOUT, parts.next()).await {
        Err(_) => Err(ReceiveError::Stalled),
        Ok(None) => Err(ReceiveError::Interrupted),
        Ok(Some(part)) => Ok(part?),
    }
}

fn write_all(
    dir: IncomingDir,
    mut incoming_parts: mpsc::Receiver<SnapshotPart>,
    written: &tokio::sync::watch::Sender<u64>,
) -> Result<ReceivedSnapshot, ReceiveError> {
    let mut files = FileWriter {
        dir: dir.path().to_owned(),
        open: None,
        totals: SnapshotEnd { files: 0, bytes: 0, crc: 0 },
    };
    loop {
        match incoming_parts.blocking_recv() {
            None => return Err(ReceiveError::Interrupted),
            Some(SnapshotPart::Begin(_)) => return Err(ReceiveError::Corrupt("duplicate header")),
            Some(SnapshotPart::File(part)) => {
                files.write_part(&part)?;
                written.send_replace(files.totals.bytes + files.open.as_ref().map_or(0, |open| open.length));
            }
            Some(SnapshotPart::End(end)) => {
                files.check(end)?;
                sync_dirs(&files.dir)?;
                return Ok(ReceivedSnapshot { dir: Arc::new(dir) });
            }
        }
    }
}

struct OpenFile {
    name: String,
    file: fs::File,
    length: u64,
    crc: u32,
}

struct FileWriter {
    dir: PathBuf,
    open: Option<OpenFile>,
    totals: SnapshotEnd,
}

impl FileWriter {
    fn write_part(&mut self, part: &FilePart) -> Result<(), ReceiveError> {
        if part.data.len() > RPC_BULK_PART_BYTES || crc32c::crc32c(&part.data) != part.crc {
            return Err(ReceiveError::Corrupt("checksum mismatch in a part"));
        }
        let mut open = match self.open.take() {
            Some(open) if open.name == part.name && open.length == part.offset => open,
            None if part.offset == 0 => self.create_file(&part.name)?,
            Some(_) | None => return Err(ReceiveError::Corrupt("parts out of order")),
        };
        open.file.write_all(&part.data)?;
        open.length += part.data.len() as u64;
        open.crc = crc32c::crc32c_append(open.crc, &part.data);
        if part.last {
            open.file.sync_all()?;
            self.totals.files += 1;
            self.totals.bytes += open.length;
            self.totals.crc = add_file(self.totals.crc, &open.name, open.length, open.crc);
        } else {
            self.open = Some(open);
        }
        Ok(())
    }

    fn create_file(&self, name: &str) -> Result<OpenFile, ReceiveError> {
        let path = safe_name(name).ok_or(ReceiveError::Corrupt("invalid file name"))?;
        if self.totals.files >= RAFT_SNAPSHOT_FILES_MAX {
            return Err(ReceiveError::Corrupt("too many files"));
        }
        let path = self.dir.join(path);
        if let Some(parent) = path.parent() {
            fs::create_dir_all(parent)?;
        }
        let file = fs::OpenOptions::new().write(true).create_new(true).open(path)?;
        Ok(OpenFile { name: name.to_owned(), file, length: 0, crc: 0 })
    }

    fn check(&self, end: SnapshotEnd) -> Result<(), ReceiveError> {
        if self.open.is_some() {
            return Err(ReceiveError::Corrupt("the last file is incomplete"));
        }
        if self.totals != end {
            return Err(ReceiveError::Corrupt("the files do not match the sender's totals"));
        }
        Ok(())
    }
}

fn sync_dirs(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            sync_dirs(&entry.path())?;
        }
    }
    fs::File::open(dir)?.sync_all()
}
