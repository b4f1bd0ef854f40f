//! Distributes needles over the data shards, and finds them again.
//!
//! ```text
//! 0   1       2        6     22       26                   30
//! | 1 | codec | length | key | cookie | CRC32C of the data | data |   …   zeros to the end of the block
//! ```

use bytes::{Bytes, BytesMut};
use crc32c::crc32c_append;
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
    /// The position of the needle that is being read. The other fields cover its bytes so far.
    offset: u64,
    prefix: Vec<u8>,
    checksums: BlockChecksums,
    data: Vec<u8>,
}

impl StreamParser {
    pub fn new(id: ShardId) -> Self {
        Self { id, offset: 0, prefix: Vec::new(), checksums: BlockChecksums::default(), data: Vec::new() }
    }

    /// Returns the needles that `bytes` completes, or `None` if the stream is invalid. It copies no data.
    pub fn feed(&mut self, bytes: &[u8]) -> Option<Vec<CodedEntry>> {
        Some(self.parse(bytes, false)?.into_iter().map(|(entry, _)| entry).collect())
    }

    /// Like `feed`, but also returns each needle's data. A stream must use only one of the two methods.
    pub fn feed_with_data(&mut self, bytes: &[u8]) -> Option<Vec<(CodedEntry, Bytes)>> {
        self.parse(bytes, true)
    }

    fn parse(&mut self, mut bytes: &[u8], keeps_data: bool) -> Option<Vec<(CodedEntry, Bytes)>> {
        let mut entries = Vec::new();
        loop {
            self.prefix.extend_from_slice(take_up_to(&mut bytes, PREFIX_BYTES - self.prefix.len()));
            let Some(rest) = self.prefix.strip_prefix(&[MARKER]) else {
                // The first zeros stay in `prefix`, so that nothing can follow the padding.
                return (all_zero(&self.prefix) && all_zero(bytes)).then_some(entries);
            };
            if self.prefix.len() < PREFIX_BYTES {
                return Some(entries);
            }
            let mut fields = FieldReader(rest);
            let (codec, length) =
                (fields.u8()?, fields.u32().filter(|length| *length as usize <= NEEDLE_BYTES_MAX)?);
            let (key, cookie, crc) = (NeedleKey(fields.u128_be()?), Cookie(fields.u32()?), fields.u32()?);
            let data = take_up_to(&mut bytes, length as usize - self.checksums.len());
            self.checksums.add(data);
            if keeps_data {
                self.data.extend_from_slice(data);
            }
            if self.checksums.len() < length as usize {
                return Some(entries);
            }
            if self.checksums.total() != crc {
                return None;
            }
            let checksums = std::mem::take(&mut self.checksums).blocks().collect();
            let (stripe, shard, offset) = (self.id.stripe, self.id.number, self.offset + PREFIX_BYTES as u64);
            let stub = CodedStub { codec, length, stripe, shard, offset, checksums };
            self.offset = offset + u64::from(length);
            self.prefix.clear();
            entries.push((CodedEntry { key, cookie, stub }, std::mem::take(&mut self.data).into()));
        }
    }
}

fn take_up_to<'a>(bytes: &mut &'a [u8], count: usize) -> &'a [u8] {
    let (taken, rest) = bytes.split_at(count.min(bytes.len()));
    *bytes = rest;
    taken
}
