//! A download of more than one piece: a task reads ahead, the connection takes.
//!
//! Each part is paid for out of the common budget until the connection has written it, and is asked for only when the
//! client has taken one before it. A volume server counts a needle that it holds as long as the reading is open, so the
//! reading stays open until its last part is written.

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

/// How long a client may take over one part in transit. What it has not taken by then is read again later.
const TRANSIT_PATIENCE: Duration = Duration::from_millis(500);

/// How long a reading is left open for a client that takes nothing.
const READING_PATIENCE: Duration = Duration::from_millis(500);

/// What a download is of.
pub(crate) struct Download {
    pub(crate) app: Arc<App>,
    pub(crate) caller: Authenticated,
    pub(crate) source: Source,
    pub(crate) plan: Plan,
}

impl Download {
    /// Starts reading. The answer comes with its first bytes, so that what fails at once is refused, not broken off.
    ///
    /// # Errors
    /// What the first read said.
    pub(crate) async fn start(self) -> Result<PartStream, Failure> {
        // One more is being read.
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
                // The list can wait: a filer that is silent must not hold up what is known.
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
            // Removed or replaced since the download began. Whoever may not read it any more hears something else.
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

    /// Learns one page of the list that is not needed yet, where there is one and room for it. What goes wrong shows when it is needed.
    async fn look_ahead(&self, ahead: &mut Ahead) {
        let (Some(manifest), Some(number)) = (self.source.manifest, ahead.wanted(&self.plan)) else { return };
        let Some(places) = self.app.downloads.places_for_chunks(REFS_PER_ROW_MAX) else { return };
        if let Ok(chunks) = self.page(manifest, number).await
            && chunks.first().is_some_and(|c| c.number == number)
        {
            ahead.keep(chunks, places);
        }
    }

    /// False: the client is gone. `is_slow`: whether it ever let a reading wait.
    async fn send_chunk(
        &self,
        wanted: Wanted,
        sender: &mpsc::Sender<Piece>,
        is_slow: &mut bool,
    ) -> Result<bool, Failure> {
        let mut reader = Reader::new(&self.app, &self.caller, &self.source, wanted);
        if *is_slow {
            reader.suspend();
        }
        while reader.left() > 0 {
            // First a client that takes something, then room: one that stalls waits here and holds nothing.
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

    /// Sends copies of a part, as much as the client takes within [`TRANSIT_PATIENCE`]: a slice would hold the whole.
    /// Says how many bytes; `None`: the client is gone.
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
