//! The uncommitted content of a file: its changed bytes on local disk, and those already sent to an upload.

mod extents;
mod spill;

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use fuser::Errno;
use hay_common::ids::ContentHash;
use sha2::{Digest, Sha256};
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::{JoinHandle, block_in_place};

pub use self::extents::Source;
use self::extents::{Extent, Extents};
use self::spill::Spill;
use crate::limits::CHUNK_BYTES;
use crate::server::{Result, Server};

/// A chunk whose data the spill file still has.
struct Chunk {
    extents: Vec<Extent>,
    /// `None` once the request has ended.
    request: Option<JoinHandle<Result<()>>>,
}

pub struct Upload {
    pub id: String,
    server: Arc<Server>,
    /// The number of chunks before `recent`. They are full, and the server has them.
    settled: usize,
    recent: VecDeque<Chunk>,
}

impl Upload {
    pub fn new(id: String, server: Arc<Server>) -> Self {
        Self { id, server, settled: 0, recent: VecDeque::new() }
    }
}

pub struct Draft {
    pub extents: Extents,
    pub spill: Spill,
    pub upload: Option<Upload>,
}

impl Draft {
    pub fn new(directory: &Path, stored_size: u64) -> io::Result<Self> {
        Ok(Self { extents: Extents::new(stored_size), spill: Spill::new(directory)?, upload: None })
    }

    pub fn write(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.spill.write(offset, bytes)?;
        self.extents.write(offset..offset + bytes.len() as u64);
        Ok(())
    }

    pub fn resize(&mut self, size: u64) -> io::Result<()> {
        self.spill.resize(size)?;
        self.extents.resize(size);
        Ok(())
    }

    /// Starts to send `ranges` as the upload's next chunk.
    pub fn send(&mut self, ranges: Vec<Range<u64>>, permit: OwnedSemaphorePermit) -> Result<()> {
        let mut bytes = Vec::new();
        block_in_place(|| ranges.iter().try_for_each(|range| self.spill.read(range.clone(), &mut bytes)))?;
        let upload = self.upload.as_mut().ok_or(Errno::EIO)?;
        let number = upload.settled + upload.recent.len();
        let (server, id, bytes) = (upload.server.clone(), upload.id.clone(), Bytes::from(bytes));
        let request = tokio::spawn(async move {
            let _permit = permit;
            let hash = block_in_place(|| ContentHash(Sha256::digest(&bytes).into()));
            server.call(|| server.client.send_chunk(&id, number, (bytes.clone(), hash))).await
        });
        let extents = self.extents.mark_sent(ranges, number as u64 * CHUNK_BYTES);
        upload.recent.push_back(Chunk { extents, request: Some(request) });
        Ok(())
    }

    /// Collects the results of the chunks that have ended, or with `all`, waits for every chunk.
    pub async fn wait_for_chunks(&mut self, all: bool) -> Result<()> {
        let mut result = Ok(());
        let Some(upload) = &mut self.upload else { return result };
        for chunk in &mut upload.recent {
            if let Some(request) = chunk.request.take_if(|request| all || request.is_finished()) {
                result = result.and(request.await.unwrap_or(Err(Errno::EIO)));
            }
        }
        result
    }

    /// Forgets the streamed chunks that the server has received, and frees their disk space if it is short.
    pub fn settle(&mut self) {
        let Some(upload) = &mut self.upload else { return };
        while let Some(chunk) = upload.recent.pop_front_if(|chunk| chunk.request.is_none()) {
            upload.settled += 1;
            if !self.spill.is_too_large() {
                continue;
            }
            for range in self.extents.discard(&chunk.extents) {
                block_in_place(|| self.spill.free(range));
            }
        }
    }

    /// Prepares to send the recent chunks again after a failure.
    pub async fn rewind(&mut self) {
        // Their numbers are used again, so no request may remain.
        let _ = self.wait_for_chunks(true).await;
        let Some(upload) = &mut self.upload else { return };
        for chunk in upload.recent.drain(..) {
            self.extents.mark_unsent(&chunk.extents);
        }
    }

    /// Gives up the upload, unless it has the only copy of some data.
    pub fn take_upload(&mut self) -> Option<Upload> {
        if self.extents.has_discarded() {
            return None;
        }
        let mut sent = self.extents.all();
        sent.retain(|extent| extent.in_upload().is_some());
        self.extents.mark_unsent(&sent);
        self.upload.take()
    }

    /// Gives up an upload that has expired or was aborted. Returns whether its data can be sent again.
    pub async fn restart_upload(&mut self) -> bool {
        self.rewind().await;
        self.take_upload().is_some()
    }

    /// Keeps the spill file of the stored file `path`, with a list of where each range is.
    pub fn keep(&mut self, name: PathBuf, path: &str) -> io::Result<PathBuf> {
        let mut lines = vec![format!("{path}\n")];
        for extent in self.extents.all() {
            let place = match (extent.source, extent.in_upload(), &self.upload) {
                (Source::Stored, ..) => "unchanged".to_owned(),
                (Source::Zeros, ..) => "zeros".to_owned(),
                (_, Some(sent), Some(upload)) if self.extents.is_discarded(&extent.range) => {
                    format!("upload {} {}-{}", upload.id, sent.start, sent.end - 1)
                }
                _ => "local".to_owned(),
            };
            lines.push(format!("{}-{} {place}\n", extent.range.start, extent.range.end - 1));
        }
        block_in_place(|| self.spill.keep(name, &lines.concat()))
    }
}
