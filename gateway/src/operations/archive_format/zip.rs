//! Streaming zip writer without compression. The output cannot seek, so sizes and checksums follow each
//! file's data and are repeated in the central directory (the index). Values of 4 GiB or more use zip64
//! fields. Numbers in parentheses are sections of PKWARE's APPNOTE 6.3.10.
//!
//! A streaming reader cannot find the end of a "stored" entry whose size follows it. Data is therefore
//! written as a deflate stream of uncompressed blocks (RFC 1951, 3.2.4), which marks its own end.

use bytes::{BufMut, Bytes};
use crc32fast::Hasher;
use jiff::Timestamp;
use jiff::tz::TimeZone;

use super::ArchiveEntry;

/// Marks a 32-bit field whose real value is in a zip64 field.
const ZIP64_MARKER: u32 = u32::MAX;
/// Maximum size of an index entry without its name: zip64 field (4.5.3), timestamp field and fixed header.
pub(super) const INDEX_ENTRY_BYTES_MAX: usize = 28 + TIME_BYTES as usize + 46;
const TIME_BYTES: u16 = 9;

const VERSION_NEEDED: u16 = 20;
const VERSION_NEEDED_ZIP64: u16 = 45;
/// Made on Unix (4.4.2), so the upper half of the attributes holds the file mode.
const VERSION_MADE_BY: u16 = 3 << 8 | VERSION_NEEDED_ZIP64;
/// Names are UTF-8 (4.4.4, bit 11).
const UTF8: u16 = 1 << 11;
/// Sizes and checksum follow the data (bit 3).
const HAS_DATA_DESCRIPTOR: u16 = 1 << 3;
/// Compression methods (4.4.5).
const STORED: u16 = 0;
const DEFLATED: u16 = 8;

/// Maximum data in an uncompressed deflate block.
const BLOCK_BYTES_MAX: u64 = u16::MAX as u64;
const BLOCK_HEADER_BYTES: u64 = 5;

/// A zip file being written.
#[derive(Default)]
pub(crate) struct Zip {
    /// Current offset in the archive.
    offset: u64,
    /// The central directory so far.
    index: Vec<u8>,
    count: u64,
    file: Option<File>,
}

/// The file being written.
struct File {
    name: String,
    size: u64,
    modified_s: u64,
    /// Offset of its local header.
    header_offset: u64,
    checksum: Hasher,
    /// Data bytes written so far.
    written: u64,
}

impl File {
    /// Whether the data starts with an empty block. Readers disagree on the size of the data descriptor if
    /// the deflate stream has exactly [`ZIP64_MARKER`] bytes.
    fn is_padded(&self) -> bool {
        blocks_bytes(self.size) == u64::from(ZIP64_MARKER)
    }

    /// The length of the deflate stream.
    fn deflated_size(&self) -> u64 {
        blocks_bytes(self.size) + if self.is_padded() { BLOCK_HEADER_BYTES } else { 0 }
    }

    /// Returns the header of the block that starts at the current offset.
    fn next_block(&self) -> Vec<u8> {
        let remaining = self.size.saturating_sub(self.written);
        block_header(u16::try_from(remaining).unwrap_or(u16::MAX), remaining <= BLOCK_BYTES_MAX)
    }

    fn needs_zip64(&self) -> bool {
        self.deflated_size() >= u64::from(ZIP64_MARKER)
    }

    fn is_directory(&self) -> bool {
        self.name.ends_with('/')
    }

    /// Writes the fields common to the local header and the index entry (4.3.7), from the version to the name
    /// length.
    fn write_common_fields(&self, checksum: u32, sizes: [u64; 2], out: &mut Vec<u8>) {
        out.put_u16_le(if self.needs_zip64() { VERSION_NEEDED_ZIP64 } else { VERSION_NEEDED });
        out.put_u16_le(if self.size == 0 { UTF8 } else { UTF8 | HAS_DATA_DESCRIPTOR });
        out.put_u16_le(if self.size == 0 { STORED } else { DEFLATED });
        let (time, date) = dos_time(self.modified_s);
        out.put_u16_le(time);
        out.put_u16_le(date);
        out.put_u32_le(checksum);
        for size in sizes {
            out.put_u32_le(if self.needs_zip64() { ZIP64_MARKER } else { size as u32 });
        }
        // Path length limits keep this within 16 bits.
        out.put_u16_le(self.name.len() as u16);
    }

    /// Writes the extended timestamp, in UTC seconds. The DOS time is local and has a resolution of two
    /// seconds.
    fn write_timestamp(&self, out: &mut Vec<u8>) {
        out.put_u16_le(0x5455);
        out.put_u16_le(TIME_BYTES - 4);
        out.put_u8(1);
        // The field is signed.
        out.put_i32_le(i32::try_from(self.modified_s).unwrap_or(i32::MAX));
    }
}

impl Zip {
    /// Returns an entry's local header (4.3.7) and the header of its first block. An entry without data is
    /// added to the index immediately.
    pub(super) fn entry_header(&mut self, entry: ArchiveEntry<'_>) -> Vec<u8> {
        let file = File {
            name: entry.name.to_owned(),
            size: entry.size,
            modified_s: entry.modified_s(),
            header_offset: self.offset,
            checksum: Hasher::new(),
            written: 0,
        };
        let mut entry_header = Vec::with_capacity(INDEX_ENTRY_BYTES_MAX + file.name.len());
        entry_header.put_u32_le(0x0403_4b50);
        file.write_common_fields(0, [0; 2], &mut entry_header);
        entry_header.put_u16_le(TIME_BYTES + if file.needs_zip64() { 20 } else { 0 });
        entry_header.extend_from_slice(file.name.as_bytes());
        file.write_timestamp(&mut entry_header);
        if file.needs_zip64() {
            // The presence of the zip64 field signals that the data descriptor has 64-bit sizes.
            entry_header.put_u16_le(1);
            entry_header.put_u16_le(16);
            entry_header.put_bytes(0, 16);
        }
        self.offset += entry_header.len() as u64;
        if file.size == 0 {
            self.add_to_index(&file, 0);
        } else {
            if file.is_padded() {
                entry_header.extend(block_header(0, false));
            }
            entry_header.extend(file.next_block());
            self.file = Some(file);
        }
        entry_header
    }

    /// Adds the next bytes of the current file to its checksum, and returns them with block headers.
    pub(super) fn data(&mut self, mut bytes: Bytes) -> Vec<Bytes> {
        let mut pieces = Vec::new();
        let Some(file) = &mut self.file else { return pieces };
        file.checksum.update(&bytes);
        while !bytes.is_empty() {
            let length = (BLOCK_BYTES_MAX - file.written % BLOCK_BYTES_MAX).min(bytes.len() as u64);
            pieces.push(bytes.split_to(length as usize));
            file.written += length;
            if file.written.is_multiple_of(BLOCK_BYTES_MAX) && file.written < file.size {
                pieces.push(file.next_block().into());
            }
        }
        pieces
    }

    /// Returns the data descriptor (4.3.9) and adds the file to the index.
    pub(super) fn entry_footer(&mut self) -> Vec<u8> {
        let Some(file) = self.file.take() else { return Vec::new() };
        let checksum = file.checksum.clone().finalize();
        let mut entry_footer = Vec::with_capacity(24);
        entry_footer.put_u32_le(0x0807_4b50);
        entry_footer.put_u32_le(checksum);
        for size in [file.deflated_size(), file.size] {
            entry_footer.put_uint_le(size, if file.needs_zip64() { 8 } else { 4 });
        }
        self.offset += file.deflated_size() + entry_footer.len() as u64;
        self.add_to_index(&file, checksum);
        entry_footer
    }

    /// Adds an entry to the index (4.3.12).
    fn add_to_index(&mut self, file: &File, checksum: u32) {
        let clamp_to_u32 = |number: u64| u32::try_from(number).unwrap_or(ZIP64_MARKER);
        let mut zip64_fields = Vec::with_capacity(24);
        if file.needs_zip64() {
            [file.size, file.deflated_size()].into_iter().for_each(|size| zip64_fields.put_u64_le(size));
        }
        if clamp_to_u32(file.header_offset) == ZIP64_MARKER {
            zip64_fields.put_u64_le(file.header_offset);
        }
        let index = &mut self.index;
        index.put_u32_le(0x0201_4b50);
        index.put_u16_le(VERSION_MADE_BY);
        file.write_common_fields(checksum, [file.deflated_size(), file.size], index);
        let zip64_bytes = if zip64_fields.is_empty() { 0 } else { 4 + zip64_fields.len() as u16 };
        index.put_u16_le(TIME_BYTES + zip64_bytes);
        // No comment, first disk, binary data.
        index.put_bytes(0, 6);
        // The Unix mode and the DOS directory attribute.
        index.put_u32_le(if file.is_directory() { 0o040_755 << 16 | 0x10 } else { 0o100_644 << 16 });
        index.put_u32_le(clamp_to_u32(file.header_offset));
        index.extend_from_slice(file.name.as_bytes());
        file.write_timestamp(index);
        if !zip64_fields.is_empty() {
            index.put_u16_le(1);
            index.put_u16_le(zip64_fields.len() as u16);
            index.extend_from_slice(&zip64_fields);
        }
        self.count += 1;
    }

    /// Returns the index and the end records that point to it.
    pub(super) fn end(self) -> Vec<u8> {
        let Self { offset, mut index, count, .. } = self;
        let length = index.len() as u64;
        let clamped_count = u16::try_from(count).unwrap_or(u16::MAX);
        if clamped_count == u16::MAX || offset + length >= u64::from(ZIP64_MARKER) {
            // 4.3.14
            index.put_u32_le(0x0606_4b50);
            index.put_u64_le(44);
            index.put_u16_le(VERSION_MADE_BY);
            index.put_u16_le(VERSION_NEEDED_ZIP64);
            index.put_u64_le(0);
            [count, count, length, offset].into_iter().for_each(|number| index.put_u64_le(number));
            // 4.3.15
            index.put_u32_le(0x0706_4b50);
            index.put_u32_le(0);
            index.put_u64_le(offset + length);
            index.put_u32_le(1);
        }
        // 4.3.16
        index.put_u32_le(0x0605_4b50);
        index.put_u32_le(0);
        index.put_u16_le(clamped_count);
        index.put_u16_le(clamped_count);
        index.put_u32_le(u32::try_from(length).unwrap_or(ZIP64_MARKER));
        index.put_u32_le(u32::try_from(offset).unwrap_or(ZIP64_MARKER));
        index.put_u16_le(0);
        index
    }
}

/// The length of `size` bytes in full blocks, with their headers.
fn blocks_bytes(size: u64) -> u64 {
    size + size.div_ceil(BLOCK_BYTES_MAX) * BLOCK_HEADER_BYTES
}

fn block_header(length: u16, is_last: bool) -> Vec<u8> {
    let mut header = vec![u8::from(is_last)];
    header.put_u16_le(length);
    header.put_u16_le(!length);
    header
}

/// Returns the DOS time and date in UTC (4.4.6), clamped to the years 1980 to 2107.
fn dos_time(seconds: u64) -> (u16, u16) {
    let timestamp = i64::try_from(seconds).ok().and_then(|seconds| Timestamp::from_second(seconds).ok());
    let datetime = timestamp.unwrap_or(Timestamp::MAX).to_zoned_datetime(TimeZone::UTC).datetime();
    // These components are never negative.
    let unsigned = |number: i8| u16::from(number.unsigned_abs());
    match datetime.year() {
        ..1980 => (0, 1 << 5 | 1),
        year @ 1980..=2107 => (
            unsigned(datetime.hour()) << 11
                | unsigned(datetime.minute()) << 5
                | (unsigned(datetime.second()) / 2),
            (year - 1980).unsigned_abs() << 9 | unsigned(datetime.month()) << 5 | unsigned(datetime.day()),
        ),
        _ => (23 << 11 | 59 << 5 | 29, 127 << 9 | 12 << 5 | 31),
    }
}
