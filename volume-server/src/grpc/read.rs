//! Read handlers: several small ranges in one reply, or one range streamed in parts.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::stream::{self, StreamExt};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{Cookie, NeedleKey, VolumeId};
use hay_common::limits::{RPC_BATCH_ITEMS_MAX, RPC_BULK_PART_BYTES, RPC_MESSAGE_BYTES_MAX};
use hay_common::tiers::Tier;
use hay_rpc::convert::WireId;
use hay_rpc::v1;
use hay_rpc::{BoxStream, Role, to_status};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

use crate::failure;
use crate::limits::{BATCH_CONCURRENT_READS_MAX, READ_BATCHES_BYTES_MAX, READ_PART_BYTES};
use crate::replicate::Replication;
use crate::server::VolumeServer;
use crate::store::{Located, Needle, NeedleParts, ReadError, Span, Store};
use crate::tiers::NeedleId;

// A reply retains less than twice the bytes that it returns of a needle, so a single batch always fits the
// budget.
const _: () = assert!(4 * RPC_MESSAGE_BYTES_MAX <= READ_BATCHES_BYTES_MAX / 2);

/// A parsed `ReadItem`.
#[derive(Clone, Copy)]
pub(super) struct ReadRequest {
    pub id: NeedleId,
    pub span: Span,
    /// Set by a server that copies the needle.
    pub checksum: bool,
    /// How much the read counts towards tiering decisions. `None` unless a client is reading.
    pub tiering_weight: Option<u32>,
    pub is_from_filer: bool,
    /// For a cold-tier needle, return its stub (the pointer into the bucket) instead of its data.
    pub stub: bool,
    /// The same for a stub that points to a shard.
    pub coded_stub: bool,
    /// Return only the tier that would serve the read.
    pub locate: bool,
}

impl ReadRequest {
    pub fn new(item: &v1::ReadItem, caller: Option<Role>) -> Result<Self, Failure> {
        let key = NeedleKey::from_wire("read_item.key", &item.key)?;
        Ok(Self {
            id: NeedleId { volume: VolumeId(item.volume), key, cookie: Cookie(item.cookie) },
            tiering_weight: (caller == Some(Role::Gateway) && !item.verify).then(|| item.weight.unwrap_or(1)),
            is_from_filer: caller == Some(Role::Filer),
            stub: item.stub,
            coded_stub: item.coded_stub,
            locate: item.locate,
            span: match item.length {
                0 => Span::From(item.offset),
                length => Span::Exact(item.offset, length),
            },
            checksum: item.checksum,
        })
    }

    pub fn result(&self, needle: Needle) -> v1::ReadResult {
        let crc32c = self.checksum.then(|| crc32c::crc32c(&needle.data));
        v1::ReadResult { data: needle.data, codec: u32::from(needle.codec), crc32c, ..Default::default() }
    }
}

fn part(data: Bytes, codec: u8, checksum: bool) -> v1::ReadPart {
    match checksum {
        true => v1::ReadPart { crc32c: Some(crc32c::crc32c(&data)), codec: u32::from(codec), data },
        false => v1::ReadPart { data, ..v1::ReadPart::default() },
    }
}

impl VolumeServer {
    /// Looks up the needle in the index.
    pub(super) async fn locate(&self, request: &ReadRequest) -> Result<Located, Failure> {
        let located = self.store.locate(request.id.volume, request.id.key, request.id.cookie).await;
        located.map_err(|error| self.read_failure(error, request.checksum))
    }

    pub(super) fn read_failure(&self, error: ReadError, is_copy: bool) -> Failure {
        read_failure(&self.store, &self.replication, error, is_copy)
    }

    /// Each item succeeds or fails independently.
    pub(super) async fn read_items(
        &self,
        items: Vec<v1::ReadItem>,
        caller: Option<Role>,
    ) -> Result<Vec<v1::ReadResult>, Failure> {
        if items.len() > RPC_BATCH_ITEMS_MAX {
            let text = format!("the batch exceeds the limit of {RPC_BATCH_ITEMS_MAX} items");
            return Err(Failure::new(ErrorCode::InvalidArgument, text));
        }
        if let [item] = items.as_slice()
            && item.verify
        {
            let failure = Box::pin(self.verify_item(item, caller)).await.err();
            return Ok(vec![v1::ReadResult { failure: failure.map(Into::into), ..Default::default() }]);
        }
        if let Some(cold) = &self.tiers.cold {
            return Ok(Box::pin(self.read_stub_items(cold, &items, caller)).await);
        }
        if let Some(coded) = self.tiers.coded.as_deref() {
            return Ok(Box::pin(self.read_stub_items(coded, &items, caller)).await);
        }
        // The index overestimates lengths by up to a quarter, so the exact limit is enforced after reading.
        let mut planned_bytes_left = 2 * RPC_MESSAGE_BYTES_MAX;
        // A message has additional space for its ids and texts.
        let mut reply_bytes_left = RPC_MESSAGE_BYTES_MAX;
        // A gateway sends one item, which needs no queue of concurrent reads.
        if let [item] = items.as_slice() {
            let planned = plan(self, item, caller, &mut planned_bytes_left).await;
            let _budget = self.reserve_batch(planned.as_ref().map_or(0, Planned::buffer_bytes)).await?;
            return Ok(vec![fit_into_reply(self.read_planned(planned).await, &mut reply_bytes_left)]);
        }
        let mut planned = Vec::with_capacity(items.len());
        for item in &items {
            planned.push(plan(self, item, caller, &mut planned_bytes_left).await);
        }
        let _budget = self.reserve_batch(planned.iter().flatten().map(Planned::buffer_bytes).sum()).await?;
        let mut results = Vec::with_capacity(planned.len());
        let mut reads = stream::iter(planned)
            .map(|planned| self.read_planned(planned))
            .buffered(BATCH_CONCURRENT_READS_MAX);
        while let Some(read) = reads.next().await {
            results.push(fit_into_reply(read, &mut reply_bytes_left));
        }
        Ok(results)
    }

    /// Acquires a batch's whole budget at once, because batches holding partial budgets could deadlock. It is
    /// released when the reply is returned to the caller, which then owns the bytes.
    async fn reserve_batch(&self, buffer_bytes: usize) -> Result<SemaphorePermit<'_>, Failure> {
        let buffer_bytes = buffer_bytes.min(self.store.config().memory.scale(READ_BATCHES_BYTES_MAX));
        let budget = self.batch_budget.acquire_many(buffer_bytes as u32).await;
        budget.map_err(|_| failure::read(ReadError::Closing))
    }

    async fn read_planned(&self, planned: Result<Planned, Failure>) -> Result<v1::ReadResult, Failure> {
        let Planned { located, request } = planned?;
        // Box the rare paths, because a future is as large as its largest state and gets moved.
        if request.locate {
            return Ok(Box::pin(self.serving_tier(&request)).await);
        }
        if let (Some(weight), Some(_)) = (request.tiering_weight, self.tiers.promoted())
            && let Some(needle) = Box::pin(self.tiers.read_promoted(request.id, request.span, weight)).await
        {
            return Ok(request.result(needle));
        }
        let needle =
            located.read(request.span).await.map_err(|error| self.read_failure(error, request.checksum))?;
        self.count_read(&request, &needle);
        Ok(request.result(needle))
    }

    /// The reply to an item with `locate`.
    pub(super) async fn serving_tier(&self, request: &ReadRequest) -> v1::ReadResult {
        let tier = match self.tiers.promoted() {
            Some(promoted) if promoted.length_max(request.id).await.is_some() => Tier::Hot,
            _ => self.tiers.tier,
        };
        v1::ReadResult { tier: tier.name().to_owned(), ..Default::default() }
    }

    /// Records a client's read for tiering. Reads of promoted (hot-tier cached) copies are counted separately.
    pub(super) fn count_read(&self, request: &ReadRequest, needle: &Needle) {
        if let Some(weight) = request.tiering_weight {
            let full_needle = Some(needle).filter(|needle| needle.data.len() == needle.length as usize);
            self.tiers.count_read(request.id, weight, needle.data.len(), needle.length, full_needle);
        }
    }

    /// Reads a stream's range from a promoted copy, if there is one.
    async fn promoted_source(&self, request: &ReadRequest) -> Option<Source> {
        let (weight, promoted) = (request.tiering_weight?, self.tiers.promoted()?);
        let bytes = request.span.bytes_max(promoted.length_max(request.id).await?);
        let permit = promoted.budget().clone().acquire_many_owned(bytes as u32).await.ok()?;
        let needle = self.tiers.read_promoted(request.id, request.span, weight).await?;
        Some(Source::Memory { codec: needle.codec, data: with_permit(needle.data, permit) })
    }

    async fn source(&self, request: &ReadRequest) -> Result<Source, Failure> {
        // The index comes first, so that a delete also hides the promoted copy.
        let located = self.locate(request).await?;
        if let Some(source) = Box::pin(self.promoted_source(request)).await {
            return Ok(source);
        }
        if let Some(cold) = &self.tiers.cold {
            let needle = Box::pin(self.read_stub(cold, request, located)).await?;
            return Ok(Source::Memory { codec: needle.codec, data: needle.data });
        }
        if let Some(coded) = self.tiers.coded.as_deref() {
            let needle = Box::pin(self.read_stub(coded, request, located)).await?;
            return Ok(Source::Memory { codec: needle.codec, data: needle.data });
        }
        let span = request.span;
        // Readers may stall for minutes. While the budget lasts, a reader buffers its whole range, or one
        // large part of a long range. Other readers use small parts and are slower.
        let buffer_bytes = located.buffer_bytes(span) as u32;
        let permit = match span.bytes_max(located.length_max()) <= RPC_BULK_PART_BYTES {
            true => self.read_budget.clone().try_acquire_many_owned(buffer_bytes).ok(),
            false => None,
        };
        Ok(match permit {
            Some(permit) => {
                let needle =
                    located.read(span).await.map_err(|error| self.read_failure(error, request.checksum))?;
                self.count_read(request, &needle);
                Source::Memory { codec: needle.codec, data: with_permit(needle.data, permit) }
            }
            None => {
                let parts =
                    located.parts(span).await.map_err(|error| self.read_failure(error, request.checksum))?;
                if let Some(weight) = request.tiering_weight {
                    self.tiers.count_read(request.id, weight, parts.range_len(), parts.length(), None);
                }
                let budget = self.read_budget.clone();
                Source::Parts {
                    parts,
                    budget,
                    store: self.store.clone(),
                    replication: self.replication.clone(),
                    is_copy: request.checksum,
                }
            }
        })
    }

    /// Reads a range for its checksums only. The request has no tiering weight, so no promoted copy answers it.
    async fn verify_item(&self, item: &v1::ReadItem, caller: Option<Role>) -> Result<(), Failure> {
        let source = self.source(&ReadRequest::new(item, caller)?).await?;
        let mut verified_bytes = 0;
        while verified_bytes < source.len() {
            verified_bytes += source.part(verified_bytes..source.len()).await?.len();
            // Parts in the page cache are read without waiting.
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    /// Streams a range in parts of at most 1 MiB, each verified before it is sent.
    pub(super) async fn read_stream(
        &self,
        item: &v1::ReadItem,
        caller: Option<Role>,
    ) -> Result<BoxStream<v1::ReadPart>, Failure> {
        let request = ReadRequest::new(item, caller)?;
        let (source, checksum) = (self.source(&request).await?, request.checksum);
        let range = 0..source.len();
        if range.is_empty() {
            let empty = part(Bytes::new(), source.codec(), checksum);
            return Ok(Box::pin(stream::iter([Ok(empty)])));
        }
        Ok(Box::pin(stream::unfold((source, range), move |(source, range)| async move {
            if range.is_empty() {
                return None;
            }
            match source.part(range.clone()).await {
                Ok(data) => {
                    let rest = range.start + data.len()..range.end;
                    Some((Ok(part(data, source.codec(), checksum)), (source, rest)))
                }
                // An empty range ends the stream after the error.
                Err(failure) => Some((Err(to_status(failure)), (source, range.end..range.end))),
            }
        })))
    }
}

/// Converts a read error. A caller records a needle as lost when every replica reports it corrupt or absent,
/// so only a confirmed replica may report that. What an unconfirmed one has lost may be intact on the current
/// members. A server that copies this file always learns of corruption, because a retry is then useless.
fn read_failure(store: &Store, replication: &Replication, error: ReadError, is_copy: bool) -> Failure {
    failure::read(match error {
        ReadError::Absent(id) if !replication.may_report_absent(id) => ReadError::Unconfirmed(id),
        // The volume is being copied here, so the caller should ask its sources.
        ReadError::Lost(id) if store.fill_epoch(id).is_some() => ReadError::Unconfirmed(id),
        ReadError::Lost(id) | ReadError::Corrupt { volume: id, .. }
            if !is_copy && !replication.may_report_corrupt(id) =>
        {
            ReadError::Unconfirmed(id)
        }
        error => error,
    })
}

/// Bytes that release their memory budget when the last slice of them is dropped.
struct BudgetedBytes {
    data: Bytes,
    _permit: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for BudgetedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

/// Attaches `permit` to `data`.
pub(super) fn with_permit(data: Bytes, mut permit: OwnedSemaphorePermit) -> Bytes {
    let buffer_bytes = permit.num_permits();
    // A range that is less than half of the bytes read has been copied out, so release the excess.
    if data.len() < buffer_bytes / 2 {
        drop(permit.split(buffer_bytes - data.len()));
    }
    Bytes::from_owner(BudgetedBytes { data, _permit: permit })
}

/// The requested range, either in memory or still on disk.
enum Source {
    Memory {
        data: Bytes,
        codec: u8,
    },
    Parts {
        parts: NeedleParts,
        /// Each part acquires its own permits.
        budget: Arc<Semaphore>,
        store: Arc<Store>,
        replication: Arc<Replication>,
        is_copy: bool,
    },
}

impl Source {
    fn codec(&self) -> u8 {
        match self {
            Self::Memory { codec, .. } => *codec,
            Self::Parts { parts, .. } => parts.codec(),
        }
    }

    fn len(&self) -> usize {
        match self {
            Self::Memory { data, .. } => data.len(),
            Self::Parts { parts, .. } => parts.range_len(),
        }
    }

    /// Returns the first part of `range`.
    async fn part(&self, range: Range<usize>) -> Result<Bytes, Failure> {
        match self {
            Self::Memory { data, .. } => {
                Ok(data.slice(range.start..range.start + range.len().min(RPC_BULK_PART_BYTES)))
            }
            Self::Parts { parts, budget, store, replication, is_copy } => {
                let permit = budget.clone().try_acquire_many_owned(READ_PART_BYTES as u32).ok();
                let part_bytes_max = if permit.is_some() { READ_PART_BYTES } else { 0 };
                let read = parts.read(range.start, part_bytes_max).await;
                let data = read.map_err(|error| read_failure(store, replication, error, *is_copy))?;
                Ok(match permit {
                    Some(permit) => with_permit(data, permit),
                    None => data,
                })
            }
        }
    }
}

/// A batch item that has been located and may fit in the reply.
struct Planned {
    located: Located,
    request: ReadRequest,
}

impl Planned {
    fn buffer_bytes(&self) -> usize {
        self.located.buffer_bytes(self.request.span)
    }
}

pub(super) fn reply_too_large() -> Failure {
    let text = format!(
        "the reply would exceed {RPC_MESSAGE_BYTES_MAX} bytes; request less data or use the streaming Read call"
    );
    Failure::new(ErrorCode::TooLarge, text)
}

/// Returns an item's result, and subtracts its data from `reply_bytes_left`.
fn fit_into_reply(read: Result<v1::ReadResult, Failure>, reply_bytes_left: &mut usize) -> v1::ReadResult {
    let read = read.and_then(|read| {
        *reply_bytes_left = reply_bytes_left.checked_sub(read.data.len()).ok_or_else(reply_too_large)?;
        Ok(read)
    });
    read.unwrap_or_else(|failure| v1::ReadResult { failure: Some(failure.into()), ..Default::default() })
}

/// Locates an item using only the index, and subtracts its maximum reply size from `reply_bytes_left`.
async fn plan(
    server: &VolumeServer,
    item: &v1::ReadItem,
    caller: Option<Role>,
    reply_bytes_left: &mut usize,
) -> Result<Planned, Failure> {
    let request = ReadRequest::new(item, caller)?;
    let located = server.locate(&request).await?;
    *reply_bytes_left = reply_bytes_left
        .checked_sub(request.span.bytes_max(located.length_max()))
        .ok_or_else(reply_too_large)?;
    Ok(Planned { located, request })
}
