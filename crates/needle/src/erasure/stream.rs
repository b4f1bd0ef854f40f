//! Distributes needles over the data shards, and finds them again.
//!
//! ```text
//! 0   1       2        6     22       26                   30
//! | 1 | codec | length | key | cookie | CRC32C of the data | data |   …   zeros to the end of the block
//! ```

use bytes::{Buf, Bytes, BytesMut};
use hay_common::checksum::crc32c_append;
use hay_common::ids::{Cookie, NeedleKey};
use hay_common::limits::NEEDLE_BYTES_MAX;
use hay_common::tiers::{Scheme, ShardId, StripeId};
use reed_solomon_simd::rate::EncoderWork;

use super::{CodedStub, ParityError, SHARD_BLOCK_BYTES, parity};
use crate::BlockChecksums;
use crate::codec::{FieldReader, all_zero};

const MARKER: u8 = 1;
const PREFIX_BYTES: usize = 30;

/// A needle's name and the location of its data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CodedEntry {
    pub key: NeedleKey,
    pub cookie: Cookie,
    pub stub: CodedStub,
}

/// Turns needles into the rows of a stripe.
pub struct StripeEncoder {
    stripe: StripeId,
    scheme: Scheme,
    /// The bytes of each data shard after `offset`.
    streams: Vec<BytesMut>,
    offset: u64,
    work: Option<EncoderWork>,
    /// The length and CRC32C of each shard's part of the rows so far.
    pub digests: Vec<(u64, u32)>,
    pub data_bytes: u64,
}

impl StripeEncoder {
    pub fn new(stripe: StripeId, scheme: Scheme) -> Self {
        let (streams, digests) = (vec![BytesMut::new(); scheme.data()], vec![(0, 0); scheme.shards()]);
        Self { stripe, scheme, streams, offset: 0, work: None, digests, data_bytes: 0 }
    }

    /// Appends a needle to the shortest stream.
    pub fn push(
        &mut self,
        key: NeedleKey,
        cookie: Cookie,
        codec: u8,
        parts: &[Bytes],
        checksums: &BlockChecksums,
    ) -> CodedEntry {
        let (length, mut shard, mut offset) = (checksums.len() as u32, 0, self.offset);
        if let Some((number, stream)) =
            self.streams.iter_mut().enumerate().min_by_key(|(_, stream)| stream.len())
        {
            stream.reserve(PREFIX_BYTES + checksums.len());
            let (name, crc) = (key.0.to_be_bytes(), checksums.total().to_le_bytes());
            for field in [&[MARKER, codec][..], &length.to_le_bytes(), &name, &cookie.0.to_le_bytes(), &crc] {
                stream.extend_from_slice(field);
            }
            (shard, offset) = (number as u8, offset + stream.len() as u64);
            parts.iter().for_each(|part| stream.extend_from_slice(part));
        }
        self.data_bytes += u64::from(length);
        let checksums = checksums.blocks().collect();
        CodedEntry {
            key,
            cookie,
            stub: CodedStub { codec, length, stripe: self.stripe, shard, offset, checksums },
        }
    }

    /// Returns the offset and parts of the next row, if every stream can fill it. After the last needle, `flush`
    /// returns the remaining rows, in which a data shard's part may be short or empty.
    pub fn next_row(
        &mut self,
        row_bytes: usize,
        flush: bool,
    ) -> Result<Option<(u64, Vec<Bytes>)>, ParityError> {
        let lengths = || self.streams.iter().map(|stream| stream.len().min(row_bytes));
        let bytes = lengths().max().unwrap_or(0).next_multiple_of(SHARD_BLOCK_BYTES);
        if bytes == 0 || !flush && lengths().any(|length| length < row_bytes) {
            return Ok(None);
        }
        let lengths: Vec<usize> = lengths().collect();
        let take = |(stream, length): (&mut BytesMut, &usize)| {
            let mut part = stream.split_to(*length);
            part.resize(bytes, 0);
            part.freeze()
        };
        let mut row: Vec<Bytes> = self.streams.iter_mut().zip(&lengths).map(take).collect();
        row.extend(parity::encode(self.scheme, &row, &mut self.work)?.into_iter().map(Bytes::from));
        for (part, length) in row.iter_mut().zip(lengths) {
            part.truncate(length.next_multiple_of(SHARD_BLOCK_BYTES));
        }
        for ((length, crc), part) in self.digests.iter_mut().zip(&row) {
            (*length, *crc) = (*length + part.len() as u64, crc32c_append(*crc, part));
        }
        self.offset += bytes as u64;
        Ok(Some((self.offset - bytes as u64, row)))
    }
}

/// Finds the needles in a data shard that is read from its start.
pub struct StreamParser {
    id: ShardId,
    /// The bytes from `offset` on, which hold less than one needle between calls.
    pending: BytesMut,
    offset: u64,
}

impl StreamParser {
    pub fn new(id: ShardId) -> Self {
        Self { id, pending: BytesMut::new(), offset: 0 }
    }

    /// Returns the needles that `bytes` completes, or `None` if the stream is invalid.
    pub fn feed(&mut self, bytes: &[u8]) -> Option<Vec<CodedEntry>> {
        Some(self.feed_with_data(bytes)?.into_iter().map(|(entry, _)| entry).collect())
    }

    /// Like `feed`, but also returns each needle's data.
    pub fn feed_with_data(&mut self, bytes: &[u8]) -> Option<Vec<(CodedEntry, Bytes)>> {
        self.pending.extend_from_slice(bytes);
        let mut entries = Vec::new();
        while let Some(rest) = self.pending.strip_prefix(&[MARKER]) {
            if self.pending.len() < PREFIX_BYTES {
                return Some(entries);
            }
            let mut fields = FieldReader(rest);
            let (codec, length) =
                (fields.u8()?, fields.u32().filter(|length| *length as usize <= NEEDLE_BYTES_MAX)?);
            let (key, cookie, crc) = (NeedleKey(fields.u128_be()?), Cookie(fields.u32()?), fields.u32()?);
            let Some(data) = fields.bytes(length as usize) else { return Some(entries) };
            let checksums =
                Some(BlockChecksums::of([data])).filter(|sums| sums.total() == crc)?.blocks().collect();
            let (stripe, shard, offset) = (self.id.stripe, self.id.number, self.offset + PREFIX_BYTES as u64);
            let stub = CodedStub { codec, length, stripe, shard, offset, checksums };
            self.offset = offset + u64::from(length);
            self.pending.advance(PREFIX_BYTES);
            entries.push((CodedEntry { key, cookie, stub }, self.pending.split_to(length as usize).freeze()));
        }
        let is_padding = all_zero(&self.pending);
        // One zero stays, so that nothing can follow the padding.
        self.pending.truncate(1);
        is_padding.then_some(entries)
    }
}
