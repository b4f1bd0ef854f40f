//! Compression and encryption of chunks, with pooled codec contexts, blocking threads for large chunks and a
//! memory budget for the output.

mod sealing;

use std::sync::Arc;

use bytes::Bytes;
use hay_common::codec::{Decoder, Encoder, Part, stored_bytes_max};
use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::CHUNK_BYTES_MAX;
use hay_common::model::Codec;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::config::GatewayConfig;
use crate::encryption::sealed::sealed_bytes;
use crate::ingest::chunk::FullChunk;
use crate::limits::{CODEC_CONTEXTS_MAX, SMALL_BODY_BYTES_MAX};
use crate::memory::gauge::{BufferGauge, Held};
use crate::memory::uploads::Lease;

/// Larger contents are coded on the blocking pool. This size takes about 100 µs, and the handoff about half
/// of that.
const INLINE_BYTES_MAX: usize = SMALL_BODY_BYTES_MAX;

/// Memory reservations for a chunk's input and output.
type Paid = (Option<Arc<Lease>>, Held, OwnedSemaphorePermit);

/// Compresses, encrypts, decrypts and decompresses a gateway's chunks.
pub(crate) struct Coding {
    compresses: bool,
    encoders: Contexts<Encoder>,
    decoders: Contexts<Decoder>,
    /// Budget for output buffers, in bytes. Waiters already have a complete chunk, and holders wait only for
    /// a thread, so chunks cannot deadlock.
    room: Arc<Semaphore>,
    gauge: BufferGauge,
}

impl Coding {
    /// Sizes the output budget from `config`, with at least enough for one chunk.
    pub(crate) fn new(config: &GatewayConfig, gauge: BufferGauge) -> Arc<Self> {
        let room = config.coding_bytes().max(sealed_bytes(CHUNK_BYTES_MAX));
        Arc::new(Self {
            compresses: config.compress,
            encoders: Contexts::default(),
            decoders: Contexts::default(),
            room: Arc::new(Semaphore::new(room)),
            gauge,
        })
    }

    /// Compresses a chunk if that saves space. The result replaces the input in the chunk's own memory until
    /// the chunk is stored and referenced.
    pub(crate) async fn compress(self: &Arc<Self>, chunk: &mut FullChunk) {
        let is_plain = chunk.codec == Codec::PLAIN;
        if !is_plain || !self.compresses || !self.encoders.lend(|e| e.is_promising(&chunk.data)) {
            return;
        }
        let own = Arc::clone(self);
        let encode = move |plain: &[u8]| own.encoders.lend(|e| e.encode(plain));
        // If the thread failed, the chunk is stored uncompressed.
        if let Ok((Some(data), _paid)) = self.work(chunk, stored_bytes_max(chunk.data.len()), encode).await {
            chunk.recode(Codec::ZSTD, data.into());
        }
    }

    /// Runs `work` on a chunk's data, on the blocking pool if it is large. `bytes` is the maximum output
    /// size.
    async fn work<T: Send + 'static>(
        self: &Arc<Self>,
        chunk: &FullChunk,
        bytes: usize,
        work: impl FnOnce(&[u8]) -> T + Send + 'static,
    ) -> Result<(T, Option<Paid>), Failure> {
        if chunk.data.len() <= INLINE_BYTES_MAX {
            return Ok((work(&chunk.data), None));
        }
        let broken_off = || Failure::new(ErrorCode::Internal, "coding a chunk did not end");
        let room = Arc::clone(&self.room).acquire_many_owned(bytes as u32).await;
        let room = room.map_err(|_| broken_off())?;
        let turn = self.encoders.turn().await;
        let data = chunk.data.clone();
        // Aborting an upload does not stop the thread, so input and output stay charged until it finishes.
        // The permit is dropped last, so its next holder finds them already uncharged.
        let paid = (chunk.lease(), self.gauge.hold(bytes), room);
        let work = move || {
            let _turn = turn;
            (work(&data), Some(paid))
        };
        tokio::task::spawn_blocking(work).await.map_err(|_| broken_off())
    }

    /// Decompresses part of a chunk from its stored bytes.
    ///
    /// # Errors
    /// Returns `corrupt` if the data cannot be decoded.
    pub(crate) async fn decode(self: &Arc<Self>, stored: Bytes, part: Part) -> Result<Bytes, Failure> {
        let decoded = if part.content.len() <= INLINE_BYTES_MAX {
            self.decoders.lend(|d| d.part(&stored, &part))
        } else {
            let (own, turn) = (Arc::clone(self), self.decoders.turn().await);
            let work = tokio::task::spawn_blocking(move || {
                let _turn = turn;
                own.decoders.lend(|d| d.part(&stored, &part))
            });
            work.await.map_err(|_| Failure::new(ErrorCode::Internal, "decoding a chunk did not end"))?
        };
        decoded.map(Bytes::from).map_err(|damaged| Failure::new(ErrorCode::Corrupt, damaged.to_string()))
    }
}

/// A pool of idle codec contexts, since creating one costs more than coding a small content. Also limits the
/// number of coding threads: more threads than cores are no faster, and each holds a context, a stack and its
/// data.
struct Contexts<T> {
    spare: Mutex<Vec<T>>,
    turns: Arc<Semaphore>,
}

impl<T> Default for Contexts<T> {
    fn default() -> Self {
        Self { spare: Mutex::new(Vec::new()), turns: Arc::new(Semaphore::new(CODEC_CONTEXTS_MAX)) }
    }
}

impl<T: Default> Contexts<T> {
    fn lend<R>(&self, work: impl FnOnce(&mut T) -> R) -> R {
        let spare = self.spare.lock().pop();
        let mut context = spare.unwrap_or_default();
        let done = work(&mut context);
        let mut spare = self.spare.lock();
        if spare.len() < CODEC_CONTEXTS_MAX {
            spare.push(context);
        }
        done
    }

    /// Takes a permit to be held while a thread works. Holders wait for nothing else.
    async fn turn(&self) -> Option<OwnedSemaphorePermit> {
        // The semaphore is never closed.
        Arc::clone(&self.turns).acquire_owned().await.ok()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use futures::FutureExt;
    use hay_common::clock::SystemClock;

    use super::*;
    use crate::memory::uploads::UploadMemory;

    #[test]
    fn what_a_thread_holds_is_counted_until_it_is_done_whoever_waits_for_it() {
        // Occupy the only blocking thread, so that the next job queues.
        let runtime = tokio::runtime::Builder::new_current_thread().max_blocking_threads(1).build().unwrap();
        let (go_on, wait) = mpsc::channel::<()>();
        runtime.spawn_blocking(move || wait.recv());
        runtime.block_on(async {
            let (config, gauge) = (GatewayConfig::default(), BufferGauge::default());
            let coding = Coding::new(&config, gauge.clone());
            let memory = UploadMemory::new(config.ledger(), SystemClock::shared(), gauge.clone(), None);
            let plain = vec![7_u8; 1_000_000];
            let mut share = memory.share();
            share.grow(plain.len()).await.unwrap();
            let mut chunk = FullChunk::new(plain.into(), Some(share), None);
            assert!(coding.compress(&mut chunk).now_or_never().is_none());
            drop(chunk);
            assert_eq!(gauge.held(), 1_000_000 + stored_bytes_max(1_000_000) as u64);
            assert_eq!(coding.encoders.turns.available_permits(), CODEC_CONTEXTS_MAX - 1);
            go_on.send(()).unwrap();
            gauge.emptied().await;
            let all = coding.room.acquire_many(config.coding_bytes() as u32).await;
            assert!(all.is_ok(), "its room is given back");
        });
    }
}
