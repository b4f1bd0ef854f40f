//! Reads the small files of an archive in batches, before their turn.
//!
//! Any archive has a little memory of its own for this. Beyond that, only a fast client gets spare download memory,
//! and nothing waits for it. No batch starts behind a streamed file, which may take long to send.
//!
//! Files of one chunk and up to 1 MiB are read ahead, in up to four batches of 64 entries and 1 MiB. A batch takes one
//! call to the filer, which checks and audits each file, and one to each replica of each volume. Batches bypass the
//! read cache.
//!
//! A failed call is repeated once, with the volume's current location. From the first file that still cannot be read,
//! the batch's files are read singly, with retries and damage reports.
//!
//! A revocation misses at most the 256 entries that were read ahead, and an interrupted archive may have audit records
//! for as many files that it never sent.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;

use futures::future::{MaybeDone, maybe_done};
use hay_cluster_client::filer::Page;
use hay_common::error::Failure;
use tokio_util::task::AbortOnDropHandle;

use super::source::{ArchiveSource, EarlyFile, ListedEntry, ListedKind, Listing, WantedFile};
use crate::admission::Admission;
use crate::admission::pace::Speed;
use crate::limits::{
    ARCHIVE_BATCH_BYTES_MAX, ARCHIVE_BATCH_ENTRIES_MAX, ARCHIVE_BATCHES_MAX, ARCHIVE_OWN_BYTES_MAX,
    DOWNLOAD_PIECE_BYTES,
};
use crate::transfer::download::producer::spawn_in_request;

pub(super) struct ReadAhead {
    source: Arc<ArchiveSource>,
    /// Their entries come before those that are still in the listing.
    batches: VecDeque<Batch>,
    listing: Listing,
}

struct Batch {
    entries: VecDeque<ListedEntry>,
    /// One item for each file among the entries. They are read in a task, because a future would not be polled while
    /// the client is slow, and could hold resources that other requests need.
    files: MaybeDone<AbortOnDropHandle<VecDeque<EarlyFile>>>,
    own_bytes: usize,
    has_shared_memory: bool,
}

impl ReadAhead {
    pub(super) fn new(source: Arc<ArchiveSource>, first_page: Page) -> Self {
        let listing = Listing::new(&source, first_page);
        Self { source, batches: VecDeque::new(), listing }
    }

    /// Returns the next entry. The second value means something only for a file.
    pub(super) async fn next(&mut self) -> Result<Option<(ListedEntry, EarlyFile)>, Failure> {
        // Memory is reused a batch at a time. Otherwise the batches would shrink to single files.
        if self.batches.front().is_none_or(|batch| batch.entries.is_empty()) {
            self.batches.pop_front();
            self.start_batches().await?;
        }
        Ok(match self.batches.front_mut() {
            Some(batch) => batch.next().await,
            None => self.listing.entries.pop_front().map(|entry| (entry, EarlyFile::Deferred)),
        })
    }

    /// Drops the batches that hold shared memory, and those behind them. Their files will be read again.
    pub(super) fn release_shared_memory(&mut self) {
        let Some(first) = self.batches.iter().position(|batch| batch.has_shared_memory) else { return };
        for entry in self.batches.drain(first..).flat_map(|batch| batch.entries).rev() {
            self.listing.entries.push_front(entry);
        }
    }

    async fn start_batches(&mut self) -> Result<(), Failure> {
        while self.batches.len() < ARCHIVE_BATCHES_MAX {
            self.listing.fill(&self.source, ARCHIVE_BATCH_ENTRIES_MAX).await?;
            let Some(batch) = self.start_batch() else { break };
            self.batches.push_back(batch);
        }
        Ok(())
    }

    /// Starts reading as many of the next entries as fit in one batch and in the available memory, if any do.
    fn start_batch(&mut self) -> Option<Batch> {
        let downloads = &self.source.app.reads.downloads;
        let is_fast = Admission::current().read_speed() == Speed::Fast;
        let own_bytes_held: usize = self.batches.iter().map(|batch| batch.own_bytes).sum();
        let (mut files, mut entry_count) = (Vec::new(), 0);
        let (mut own_bytes, mut shared_bytes) = (0, 0);
        for entry in self.listing.entries.iter().take(ARCHIVE_BATCH_ENTRIES_MAX) {
            if entry.kind == ListedKind::File {
                let size = usize::try_from(entry.size).unwrap_or(usize::MAX);
                if entry.has_several_chunks || size > ARCHIVE_BATCH_BYTES_MAX - own_bytes - shared_bytes {
                    break;
                }
                let own_bytes_left = ARCHIVE_OWN_BYTES_MAX - own_bytes_held - own_bytes;
                let memory = if size <= own_bytes_left.min(DOWNLOAD_PIECE_BYTES) {
                    own_bytes += size;
                    downloads.count_piece(size)
                } else {
                    // Until the file is decoded, its stored bytes are in memory too.
                    let Some(memory) = is_fast.then(|| downloads.try_spare(2 * size)).flatten() else {
                        break;
                    };
                    shared_bytes += size;
                    memory
                };
                files.push(WantedFile { path: entry.path.clone(), size: entry.size, memory });
            }
            entry_count += 1;
        }
        if entry_count == 0 {
            return None;
        }
        let source = Arc::clone(&self.source);
        Some(Batch {
            entries: self.listing.entries.drain(..entry_count).collect(),
            files: maybe_done(spawn_in_request(async move { source.read_batch(files).await })),
            own_bytes,
            has_shared_memory: shared_bytes > 0,
        })
    }
}

impl Batch {
    async fn next(&mut self) -> Option<(ListedEntry, EarlyFile)> {
        let entry = self.entries.pop_front()?;
        let mut file = None;
        if entry.kind == ListedKind::File {
            (&mut self.files).await;
            if let Some(Ok(files)) = Pin::new(&mut self.files).output_mut() {
                file = files.pop_front();
            }
        }
        Some((entry, file.unwrap_or(EarlyFile::Deferred)))
    }
}
