//! The uncommitted content of a file: its changed bytes on local disk, and those already sent to an upload.

mod extents;
mod spill;

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use fuser::Errno;
use hay_common::hashing::Sha256;
use hay_common::ids::ContentHash;
use serde::{Deserialize, Serialize};
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::{JoinHandle, block_in_place};

use self::extents::Extents;
pub use self::extents::{Extent, Source};
use self::spill::Spill;
use crate::data::Data;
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
    /// The last commit, while its outcome is unknown.
    pub attempt: Option<Attempt>,
    /// A record on local disk relies on the spill file, so nothing more is discarded.
    pub is_recorded: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Attempt {
    pub key: String,
    pub started_ms: u64,
    /// The size that the draft had.
    pub size: u64,
    /// Whether the draft has changed since.
    pub is_outdated: bool,
}

/// A draft without its spill file.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct SavedDraft {
    extents: Vec<Extent>,
    /// The id of the upload with the discarded data, and its number of chunks.
    upload: Option<(String, usize)>,
    pub attempt: Option<Attempt>,
}

impl SavedDraft {
    /// The bytes that were written.
    pub fn changed_bytes(&self) -> u64 {
        self.extents
            .iter()
            .filter(|extent| !matches!(extent.source, Source::Stored | Source::Zeros))
            .map(Extent::size)
            .sum()
    }

    /// Whether the spill file is the whole new file.
    pub fn is_whole(&self) -> bool {
        self.extents.iter().all(|extent| matches!(extent.source, Source::Unsent | Source::Zeros))
    }

    pub fn restore(&self, file: Arc<File>, server: &Arc<Server>) -> Draft {
        let upload =
            self.upload.clone().map(|(id, settled)| Upload { settled, ..Upload::new(id, server.clone()) });
        Draft {
            extents: Extents::from_saved(&self.extents),
            spill: Spill { file },
            is_recorded: true,
            upload,
            attempt: self.attempt.clone(),
        }
    }
}

impl Draft {
    pub fn new(directory: &Path, stored_size: u64) -> io::Result<Self> {
        Ok(Self {
            extents: Extents::new(stored_size),
            spill: Spill::new(directory)?,
            upload: None,
            attempt: None,
            is_recorded: false,
        })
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
    pub fn send(&mut self, ranges: Vec<Range<u64>>, permit: OwnedSemaphorePermit, data: Data) -> Result<()> {
        let mut bytes = Vec::new();
        block_in_place(|| ranges.iter().try_for_each(|range| self.spill.read(range.clone(), &mut bytes)))?;
        let upload = self.upload.as_mut().ok_or(Errno::EIO)?;
        let number = upload.settled + upload.recent.len();
        let (server, id, bytes) = (upload.server.clone(), upload.id.clone(), Bytes::from(bytes));
        let request = tokio::spawn(async move {
            let _permit = permit;
            let hash = block_in_place(|| ContentHash(Sha256::digest(&bytes)));
            data.remember_chunk(hash, &bytes);
            server.call(|| server.client.send_chunk(&id, number, (bytes.clone(), hash))).await
        });
        let extents = self.extents.mark_sent(ranges, number as u64 * CHUNK_BYTES);
        upload.recent.push_back(Chunk { extents, request: Some(request) });
        Ok(())
    }

    pub async fn wait_for_chunks(&mut self) -> Result<()> {
        self.collect_chunks(|_| true).await
    }

    pub async fn check_finished_chunks(&mut self) -> Result<()> {
        self.collect_chunks(JoinHandle::is_finished).await
    }

    /// Waits for the selected requests, and returns the first error.
    async fn collect_chunks(&mut self, selects: fn(&JoinHandle<Result<()>>) -> bool) -> Result<()> {
        let mut result = Ok(());
        let Some(upload) = &mut self.upload else { return result };
        for chunk in &mut upload.recent {
            if let Some(request) = chunk.request.take_if(|request| selects(request)) {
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
            if self.is_recorded || !self.spill.is_too_large() {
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
        let _ = self.wait_for_chunks().await;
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

    /// The bytes that the upload is known to have.
    pub fn uploaded_bytes(&self) -> u64 {
        self.upload.as_ref().map_or(0, |upload| upload.settled as u64 * CHUNK_BYTES)
    }

    pub fn mark_changed(&mut self) {
        if let Some(attempt) = &mut self.attempt {
            attempt.is_outdated = true;
        }
    }

    pub fn to_saved(&self) -> SavedDraft {
        let mut extents = self.extents.clone();
        for chunk in self.upload.iter().flat_map(|upload| &upload.recent) {
            extents.mark_unsent(&chunk.extents);
        }
        let upload = self.upload.as_ref().filter(|_| extents.has_discarded());
        SavedDraft {
            extents: extents.to_saved(),
            upload: upload.map(|upload| (upload.id.clone(), upload.settled)),
            attempt: self.attempt.clone(),
        }
    }
}
