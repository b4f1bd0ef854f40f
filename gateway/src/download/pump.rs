//! Streams a download of more than one piece. A task reads ahead while the connection sends.
//!
//! Each part is charged to the shared budget until the connection has written it, and is requested only after
//! the client has consumed an earlier one. A volume server accounts for a needle's memory only while the read
//! stream is open, so the stream stays open until its last part is written.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::ManifestId;
use hay_common::limits::{REFS_PER_ROW_MAX, RPC_BULK_PART_BYTES};
use hay_common::model::LocatedChunk;
use tokio::sync::mpsc::{self, Permit};

use super::ahead::Ahead;
use super::needle::{Reader, Source};
use super::plan::{Plan, Wanted};
use super::relay::{Piece, relay};
use crate::app::{App, token};
use crate::auth::Authenticated;
use crate::limits::{DOWNLOAD_PIECE_BYTES, DOWNLOAD_PREFETCH_BYTES};
use crate::memory::downloads::{Room, tied};
use crate::reply::body::PartStream;

/// How long a client has to consume a part held in transit memory. The remainder is dropped and read again
/// later.
const TRANSIT_PATIENCE: Duration = Duration::from_millis(500);

/// How long a read stream stays open for a stalled client.
const READING_PATIENCE: Duration = Duration::from_millis(500);

/// A download in progress.
pub(crate) struct Download {
    pub(crate) app: Arc<App>,
    pub(crate) caller: Authenticated,
    pub(crate) source: Source,
    pub(crate) plan: Plan,
}

impl Download {
    /// Starts reading and waits for the first bytes, so that an immediate failure becomes an error response
    /// instead of an aborted body.
    ///
    /// # Errors
    /// Returns the error of the first read.
    pub(crate) async fn start(self) -> Result<PartStream, Failure> {
        // The extra slot is for the part being read.
        let depth = (DOWNLOAD_PREFETCH_BYTES / RPC_BULK_PART_BYTES).max(1) + 1;
        relay(depth, |sender| async move { self.pump(&sender).await }).await
    }

    async fn pump(mut self, sender: &mpsc::Sender<Piece>) -> Result<(), Failure> {
        let (mut is_slow, mut ahead) = (false, Ahead::default());
        loop {
            if let Some(number) = self.plan.missing() {
                self.learn(number, &mut ahead).await?;
            }
            let next = self.plan.next().map_err(|hole| Failure::new(ErrorCode::Corrupt, hole.to_string()))?;
            let Some(wanted) = next else { return Ok(()) };
            let mut sending = pin!(self.send_chunk(wanted, sender, &mut is_slow));
            let is_there = tokio::select! {
                biased;
                () = self.look_ahead(&mut ahead) => sending.await,
                // Prefetching can wait: an unresponsive filer must not delay chunks that are already known.
                sent = &mut sending => sent,
            };
            if !is_there? {
                return Ok(());
            }
        }
    }

    async fn learn(&mut self, number: u32, ahead: &mut Ahead) -> Result<(), Failure> {
        let Some(manifest) = self.source.manifest else {
            return Err(Failure::new(ErrorCode::Corrupt, "the file has fewer chunks than bytes"));
        };
        let chunks = match (self.page(manifest, number).await, ahead.take(number)) {
            // The file was deleted or replaced during the download. A loss of access would give a different
            // error.
            (Err(gone), Some(known))
                if gone.code == ErrorCode::NotFound && ahead.is_in_time(self.app.deps.clock.monotonic()) =>
            {
                known
            }
            (page, _) => page?,
        };
        if chunks.first().is_none_or(|c| c.number != number) {
            return Err(Failure::new(
                ErrorCode::Corrupt,
                format!("the chunk list of the file ends before {number}"),
            ));
        }
        self.plan.learn(chunks);
        Ok(())
    }

    async fn page(&self, manifest: ManifestId, number: u32) -> Result<Vec<LocatedChunk>, Failure> {
        let count = u32::try_from(REFS_PER_ROW_MAX).unwrap_or(u32::MAX);
        self.app.deps.filer.read_manifest(token(&self.caller), manifest, number, count).await
    }

    /// Prefetches one manifest page, if there is one and the budget allows. Errors are ignored until the page
    /// is needed.
    async fn look_ahead(&self, ahead: &mut Ahead) {
        let (Some(manifest), Some(number)) = (self.source.manifest, ahead.wanted(&self.plan)) else { return };
        let Some(places) = self.app.downloads.places_for_chunks(REFS_PER_ROW_MAX) else { return };
        if let Ok(chunks) = self.page(manifest, number).await
            && chunks.first().is_some_and(|c| c.number == number)
        {
            ahead.keep(chunks, places);
        }
    }

    /// Sends one chunk range. Returns false if the client has disconnected. `is_slow` records whether it has
    /// ever stalled.
    async fn send_chunk(
        &self,
        wanted: Wanted,
        sender: &mpsc::Sender<Piece>,
        is_slow: &mut bool,
    ) -> Result<bool, Failure> {
        let weight = self.app.read_weight(&self.caller).await;
        let mut reader = Reader::new(&self.app, &self.caller, &self.source, wanted).with_weight(weight);
        if *is_slow {
            reader.suspend();
        }
        while reader.left() > 0 {
            // Wait for the client before reserving memory, so that a stalled client holds none.
            let slot = match tokio::time::timeout(READING_PATIENCE, sender.reserve()).await {
                Ok(slot) => slot,
                Err(_) => {
                    *is_slow = true;
                    reader.suspend();
                    sender.reserve().await
                }
            };
            let Ok(slot) = slot else { return Ok(false) };
            let room = self.app.downloads.room(reader.room_bytes()).await;
            let Some(part) = reader.next().await? else { break };
            match room {
                Room::Ahead(mut room) => {
                    room.shrink(part.len());
                    let reading = if reader.left() == 0 { reader.take_reading() } else { None };
                    slot.send(Ok(tied(part, (room, reading))));
                }
                Room::Transit(room) => {
                    let Some(sent) = self.send_copied(&part, slot, sender).await else { return Ok(false) };
                    reader.step_back(part.len() - sent);
                    drop(room);
                }
            }
        }
        Ok(true)
    }

    /// Sends as much of a part as the client consumes within [`TRANSIT_PATIENCE`]. Pieces are copied, because
    /// a slice would keep the whole part in memory. Returns the number of bytes sent, or `None` if the client
    /// has disconnected.
    async fn send_copied(
        &self,
        part: &Bytes,
        slot: Permit<'_, Piece>,
        sender: &mpsc::Sender<Piece>,
    ) -> Option<usize> {
        let mut patience = pin!(tokio::time::sleep(TRANSIT_PATIENCE));
        let (mut slot, mut rest) = (slot, part.clone());
        loop {
            let piece = rest.split_to(rest.len().min(DOWNLOAD_PIECE_BYTES));
            let room = self.app.downloads.minimum(piece.len());
            slot.send(Ok(tied(Bytes::copy_from_slice(&piece), room)));
            if rest.is_empty() {
                return Some(part.len());
            }
            slot = tokio::select! {
                biased;
                next = sender.reserve() => next.ok()?,
                () = &mut patience => return Some(part.len() - rest.len()),
            };
        }
    }
}
