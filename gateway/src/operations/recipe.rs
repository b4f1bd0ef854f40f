//! Stores a chunk of an upload that arrives as a recipe: ranges of a base, and new bytes (docs/design/contents.md).
//!
//! The chunk is assembled as a stream that takes the place of a request body. Its hash, memory, quota and encryption
//! are therefore those of a chunk that was sent whole.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use hay_blocks::{Ingredient, Malformed, RecipeReader};
use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::{CHUNK_BYTES_MAX, RPC_BULK_TIMEOUT};
use http_body::Frame;
use http_body_util::StreamBody;
use tokio::sync::mpsc;

use super::ranges::{NamedFile, Purpose, RangeSource, charged_bytes};
use super::resumable::UploadHandle;
use super::resumable::data::next_part;
use super::store::StoreError;
use super::uploads::{Md5Source, store_piece};
use crate::admission::{Admission, Direction};
use crate::app::App;
use crate::memory::downloads::attach_guard;
use crate::transfer::ingest::body::{BodyReader, ByteStream};
use crate::transfer::ingest::chunk::Chunker;

/// The next bytes of the chunk. An error keeps the chunk from being stored.
type Part = Result<Bytes, Failure>;

/// A chunk that a client sends as a recipe.
pub(crate) struct RecipeChunk {
    pub(crate) upload: UploadHandle,
    pub(crate) number: u64,
    pub(crate) sha256: [u8; 32],
    pub(crate) base: Option<NamedFile>,
}

impl RecipeChunk {
    /// Adds or replaces the chunk. Returns how long it waited for the client.
    ///
    /// # Errors
    /// Returns `invalid_argument` for a malformed recipe, `precondition_failed` for an unusable base, or any error of
    /// a download or of a chunk that is sent whole. The upload is then unchanged.
    pub(crate) async fn store(
        self,
        app: &Arc<App>,
        body: BodyReader<impl ByteStream>,
    ) -> Result<Duration, StoreError> {
        let while_receiving = |failure| StoreError::while_receiving(app, failure);
        let mut assembler = Assembler::begin(app, body, self.base).await.map_err(while_receiving)?;
        let (parts, receiver) = mpsc::channel(1);
        let chunker = chunker(app, receiver, assembler.recipe.remaining_bytes());
        let assembling = async {
            // The end of the channel is the end of the chunk.
            let parts = parts;
            let assembled = assembler.run(&parts).await;
            if let Err(failure) = &assembled {
                let _ = parts.send(Err(failure.clone())).await;
            }
            assembled
        };
        tokio::select! {
            // Prefer the assembler's error, which explains a truncated chunk.
            biased;
            Err(failure) = assembling => return Err(while_receiving(failure)),
            stored = store_piece(app, self.upload, self.number, chunker, Some(self.sha256), Md5Source::Client) => stored?,
        }
        Ok(assembler.input.waited)
    }
}

/// Treats the assembled parts as a body. Under memory pressure, a stalled chunk gives up its buffer as any upload does.
fn chunker(app: &App, mut parts: mpsc::Receiver<Part>, length: u64) -> Chunker<impl ByteStream + use<>> {
    let frames = futures::stream::poll_fn(move |cx| parts.poll_recv(cx).map_ok(Frame::data));
    let mut rules = app.writes.body_rules(http::Version::HTTP_11);
    // The client's own rate is checked where its body is read. A slow base is not its fault.
    rules.rate.window += RPC_BULK_TIMEOUT;
    let reader = BodyReader::new(StreamBody::new(frames), Some(length), rules, app.deps.clock.clone());
    Chunker::new(reader, app.writes.uploads.clone(), CHUNK_BYTES_MAX)
}

/// The client's body, and the part of it that has not been decoded yet.
struct Input<B> {
    body: BodyReader<B>,
    buffer: BytesMut,
    waited: Duration,
}

impl<B: ByteStream> Input<B> {
    /// Returns false at the end of the body.
    async fn receive(&mut self, app: &App) -> Result<bool, Failure> {
        let started = app.deps.clock.monotonic();
        let next = self.body.next(None).await?;
        self.waited += app.deps.clock.monotonic().saturating_sub(started);
        self.buffer.extend_from_slice(next.as_deref().unwrap_or_default());
        Ok(next.is_some())
    }

    async fn require_more(&mut self, app: &App) -> Result<(), Failure> {
        if self.receive(app).await? { Ok(()) } else { Err(invalid_recipe("it ends early")) }
    }

    async fn require_end(&mut self, app: &App) -> Result<(), Failure> {
        if self.buffer.is_empty() && !self.receive(app).await? {
            return Ok(());
        }
        Err(invalid_recipe("bytes follow its end"))
    }
}

struct Assembler<'a, B> {
    app: &'a App,
    input: Input<B>,
    recipe: RecipeReader,
    base: Option<RangeSource>,
    /// Whether the receiver of the parts has ever stalled.
    is_slow: bool,
}

impl<'a, B: ByteStream> Assembler<'a, B> {
    /// Reads the recipe's steps, opens its base, and charges the tenant's rate limits.
    async fn begin(app: &'a App, body: BodyReader<B>, base: Option<NamedFile>) -> Result<Self, Failure> {
        let body_bytes = body.remaining().unwrap_or(0);
        let mut input = Input { body, buffer: BytesMut::new(), waited: Duration::ZERO };
        let recipe = loop {
            match RecipeReader::start(&mut input.buffer).map_err(malformed)? {
                Some(recipe) => break recipe,
                None => input.require_more(app).await?,
            }
        };
        let ranges = recipe.base_ranges();
        let read_bytes = charged_bytes(&ranges);
        // The body itself is charged as it arrives.
        let written_bytes = recipe.remaining_bytes().saturating_sub(body_bytes);
        let admission = Admission::current();
        admission.check_charge(Direction::Read, read_bytes)?;
        admission.check_charge(Direction::Write, written_bytes)?;
        let base = match base.filter(|_| !ranges.is_empty()) {
            Some(base) => Some(RangeSource::open(app, base, &ranges, Purpose::Base).await?),
            None => None,
        };
        admission.charge(Direction::Read, read_bytes).await;
        admission.charge(Direction::Write, written_bytes).await;
        Ok(Self { app, input, recipe, base, is_slow: false })
    }

    /// Sends the chunk to `parts`, and stops early if their receiver is dropped.
    async fn run(&mut self, parts: &mpsc::Sender<Part>) -> Result<(), Failure> {
        let app = self.app;
        while !parts.is_closed() {
            let next = app
                .reads
                .chunk_codec
                .with_decoder(|decoder| self.recipe.next(&mut self.input.buffer, decoder));
            match next.map_err(malformed)? {
                None => self.input.require_more(app).await?,
                Some(Ingredient::New(bytes)) => drop(parts.send(Ok(bytes)).await),
                Some(Ingredient::Base(range)) => self.send_base_range(range, parts).await?,
                Some(Ingredient::End) => return self.input.require_end(app).await,
            }
        }
        Ok(())
    }

    async fn send_base_range(
        &mut self,
        mut range: Range<u64>,
        parts: &mpsc::Sender<Part>,
    ) -> Result<(), Failure> {
        let Some(base) = &mut self.base else {
            return Err(invalid_recipe("it refers to a base; name that in `base` and `base_etag`"));
        };
        while let Some(mut reader) = base.next_reader(self.app, &mut range).await? {
            while reader.remaining() > 0 {
                let Some(slot) = reader.wait_for_receiver(parts, &mut self.is_slow).await else {
                    return Ok(());
                };
                let Some(part) = next_part(&mut reader).await? else { break };
                // The part is copied, because download memory must not be held while waiting for upload memory.
                let memory = self.app.response_memory.reserve(part.len())?;
                slot.send(Ok(attach_guard(Bytes::copy_from_slice(&part), memory)));
            }
        }
        Ok(())
    }
}

fn malformed(cause: Malformed) -> Failure {
    invalid_recipe(&cause.to_string())
}

fn invalid_recipe(cause: &str) -> Failure {
    Failure::new(ErrorCode::InvalidArgument, format!("invalid recipe: {cause}; see docs/reference/http.md"))
}
