//! Builds a batch in memory: admits needles, assigns their offsets and encodes the bytes to write.

use std::io::IoSlice;

use bytes::Bytes;
use hashbrown::HashSet;
use hay_common::ids::{Cookie, Epoch, NeedleKey, VolumeId};
use hay_needle::{
    ALIGN_BYTES, Batch, HEADER_BYTES, Header, NeedleHeader, NeedleIdHash, Seeds, prefix_len, record_len,
};

use super::error::AppendError;
use super::queue::NewNeedle;
use super::rules::{Rule, is_disabled};

/// Data up to this length is copied into `frames`, which is cheaper than a separate slice in the vectored
/// write.
const COPIED_BYTES_MAX: u32 = 1024;

/// The conditions that an append is checked against.
pub(crate) struct Admission<'a> {
    pub volume: VolumeId,
    pub epoch: Epoch,
    /// Whether the volume already has a needle with this name.
    pub contains: &'a dyn Fn(NeedleKey, Cookie) -> Result<bool, AppendError>,
    /// The maximum length of the file.
    pub bytes_max: u64,
    /// Whether the disk has space for this many more bytes.
    pub has_space_for: &'a dyn Fn(u64) -> bool,
}

/// An index entry to insert once the batch is written.
pub(crate) struct Entry {
    pub name: NeedleIdHash,
    pub offset: u64,
    pub length: u32,
}

/// A batch under construction. Does no I/O.
pub(crate) struct BatchBuilder {
    seeds: Seeds,
    start: u64,
    end: u64,
    /// The batch header, followed by record headers, checksums, short data and padding.
    frames: Vec<u8>,
    /// The longer data, each with the position in `frames` at which it belongs.
    data: Vec<(usize, Vec<Bytes>)>,
    /// The buffers that were copied into `frames`. They are freed with the builder, after the callers have
    /// their replies, because freeing another thread's allocation takes a fifth of the time spent here on a
    /// short needle.
    copied: Vec<Vec<Bytes>>,
    pub entries: Vec<Entry>,
    names: HashSet<(NeedleKey, Cookie)>,
    records: u32,
    pub data_bytes: u64,
}

impl BatchBuilder {
    /// Creates a batch that will be written at offset `start`.
    pub fn new(seeds: Seeds, start: u64) -> Self {
        Self {
            seeds,
            start,
            end: start + HEADER_BYTES as u64,
            frames: vec![0; HEADER_BYTES],
            data: Vec::new(),
            copied: Vec::new(),
            entries: Vec::new(),
            names: HashSet::new(),
            records: 0,
            data_bytes: 0,
        }
    }

    /// Reserves capacity for needles of these lengths.
    pub fn reserve(&mut self, lengths: impl Iterator<Item = usize>) {
        let (needles, bytes) = lengths.fold((0, 0), |(needles, bytes), length| {
            let copied = if length <= COPIED_BYTES_MAX as usize { length } else { 0 };
            (needles + 1, bytes + prefix_len(length as u32) + copied + ALIGN_BYTES)
        });
        self.names.reserve(needles);
        self.entries.reserve(needles);
        self.copied.reserve(needles);
        self.frames.reserve(bytes);
    }

    /// Checks a needle against `admission` and adds it.
    pub fn add(&mut self, needle: NewNeedle, admission: &Admission<'_>) -> Result<(), AppendError> {
        let NewNeedle { epoch, key, cookie, length, .. } = needle;
        if epoch < admission.epoch && !is_disabled(Rule::StaleEpochRejected) {
            return Err(AppendError::StaleEpoch {
                volume: admission.volume,
                given: epoch,
                current: admission.epoch,
            });
        }
        let is_taken = self.names.contains(&(key, cookie)) || (admission.contains)(key, cookie)?;
        if is_taken && !is_disabled(Rule::DuplicateNameRejected) {
            return Err(AppendError::Exists { volume: admission.volume });
        }
        let end = self.end + record_len(length);
        if end > admission.bytes_max {
            return Err(AppendError::Full(admission.volume));
        }
        if !(admission.has_space_for)(end - self.start) {
            return Err(AppendError::StorageFull);
        }
        self.names.insert((key, cookie));
        self.put(needle);
        Ok(())
    }

    /// Adds a needle without checks. Used directly when rewriting a volume, whose needles were already
    /// admitted.
    pub fn put(&mut self, needle: NewNeedle) {
        let NewNeedle { key, cookie, codec, parts, length, checksums, .. } = needle;
        let checksum = self.header(&Header::Needle(NeedleHeader { key, cookie, codec, length }));
        checksums.encode(checksum, &mut self.frames);
        if length <= COPIED_BYTES_MAX {
            parts.iter().for_each(|part| self.frames.extend_from_slice(part));
            self.copied.push(parts);
        } else {
            self.data.push((self.frames.len(), parts));
        }
        let padding = record_len(length) as usize - prefix_len(length) - length as usize;
        self.frames.resize(self.frames.len() + padding, 0);
        self.entries.push(Entry { name: self.seeds.name(key, cookie), offset: self.end, length });
        self.data_bytes += u64::from(length);
        self.end += record_len(length);
    }

    /// Adds a tombstone for the named needle at `offset`.
    pub fn delete(&mut self, key: NeedleKey, cookie: Cookie, offset: u64) {
        self.header(&Header::Tombstone { key, cookie, offset });
        self.end += HEADER_BYTES as u64;
    }

    /// Appends a record header and returns its checksum.
    fn header(&mut self, header: &Header) -> u32 {
        let header = header.encode(self.seeds, self.end);
        self.frames.extend_from_slice(&header);
        self.records += 1;
        header.last_chunk().map_or(0, |sum| u32::from_le_bytes(*sum))
    }

    pub fn is_empty(&self) -> bool {
        self.records == 0
    }

    pub fn start(&self) -> u64 {
        self.start
    }

    /// The offset at which the next batch begins.
    pub fn end(&self) -> u64 {
        self.end
    }

    /// Writes the batch header. `synced` is the durable length of the file, and `time_ms` is the batch
    /// time.
    pub fn close(&mut self, synced: u64, time_ms: u64) {
        let bytes = (self.end - self.start) as u32 - HEADER_BYTES as u32;
        let batch = Batch { synced, records: self.records, bytes, time_ms };
        if let Some(front) = self.frames.first_chunk_mut::<HEADER_BYTES>() {
            *front = Header::Batch(batch).encode(self.seeds, self.start);
        }
    }

    /// Returns the slices for a vectored write, without copying long data.
    pub fn slices(&self) -> Vec<IoSlice<'_>> {
        let mut slices = Vec::with_capacity(self.data.len() * 2 + 1);
        let mut done = 0;
        for (before, parts) in &self.data {
            slices.push(IoSlice::new(self.frames.get(done..*before).unwrap_or_default()));
            slices.extend(parts.iter().filter(|p| !p.is_empty()).map(|part| IoSlice::new(part)));
            done = *before;
        }
        slices.push(IoSlice::new(self.frames.get(done..).unwrap_or_default()));
        slices
    }
}
