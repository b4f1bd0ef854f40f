//! Decides from an archive's own structure whether it is complete.
//!
//! HTTP framing is not enough: a proxy that uses HTTP/1.0 to the gateway cannot tell a crash of the gateway
//! from the end of the response.
//! Neither is matching the last bytes, because an archived file may end in zeros or be an archive itself.

use hay_api::ArchiveFormat;

const TAR_BLOCK_BYTES: usize = 512;
/// Size of a zip file's end record without a comment (APPNOTE 4.3.16).
const ZIP_END_BYTES: usize = 22;
/// Size of the zip64 end record (4.3.14), its locator (4.3.15) and the end record.
const ZIP64_END_BYTES: usize = 56 + 20 + ZIP_END_BYTES;

/// Parses a streamed archive just enough to detect its end.
pub(super) enum ArchiveEnd {
    Tar(Tar),
    /// Holds the last [`ZIP64_END_BYTES`] bytes.
    Zip(Vec<u8>),
}

/// The position in a tar archive.
#[derive(Default)]
pub(super) struct Tar {
    /// The part of the next header that has arrived.
    header: Vec<u8>,
    /// Remaining data and padding of the current entry.
    data_bytes: u64,
    /// Number of consecutive zero blocks in place of a header. Two end the archive.
    zero_blocks: u64,
}

impl ArchiveEnd {
    pub(super) fn new(format: ArchiveFormat) -> Self {
        match format {
            ArchiveFormat::Tar => Self::Tar(Tar::default()),
            ArchiveFormat::Zip => Self::Zip(Vec::new()),
        }
    }

    /// Processes the next bytes of the archive.
    pub(super) fn push(&mut self, bytes: &[u8]) {
        match self {
            Self::Tar(tar) => tar.push(bytes),
            Self::Zip(tail) => {
                tail.extend_from_slice(bytes.rchunks(ZIP64_END_BYTES).next().unwrap_or_default());
                tail.drain(..tail.len().saturating_sub(ZIP64_END_BYTES));
            }
        }
    }

    /// Whether the `size` bytes pushed so far are a complete archive.
    pub(super) fn is_reached(&self, size: u64) -> bool {
        match self {
            Self::Tar(tar) => tar.zero_blocks >= 2 && tar.header.is_empty(),
            Self::Zip(tail) => zip_size(tail) == Some(size),
        }
    }
}

impl Tar {
    fn push(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let skipped = self.data_bytes.min(bytes.len() as u64);
            self.data_bytes -= skipped;
            let (_, rest) = bytes.split_at(skipped as usize);
            let (header, rest) = rest.split_at(rest.len().min(TAR_BLOCK_BYTES - self.header.len()));
            self.header.extend_from_slice(header);
            bytes = rest;
            if self.header.len() < TAR_BLOCK_BYTES {
                continue;
            }
            if self.header.iter().all(|byte| *byte == 0) {
                self.zero_blocks += 1;
            } else {
                // After an invalid header, the end is never reached.
                (self.zero_blocks, self.data_bytes) = (0, tar_data_bytes(&self.header).unwrap_or(u64::MAX));
            }
            self.header.clear();
        }
    }
}

/// Returns the padded size of a tar entry's data. Sizes are octal, or big-endian from 8 GiB.
fn tar_data_bytes(header: &[u8]) -> Option<u64> {
    let size = match header.get(124..136)? {
        [0x80, 0, 0, 0, binary @ ..] => u64::from_be_bytes(binary.try_into().ok()?),
        octal => u64::from_str_radix(str::from_utf8(octal).ok()?.trim_matches(['\0', ' ']), 8).ok()?,
    };
    size.checked_next_multiple_of(TAR_BLOCK_BYTES as u64)
}

/// Returns the size of the zip file that ends in `tail`, according to the offsets in its end records.
fn zip_size(tail: &[u8]) -> Option<u64> {
    let (before, end) = tail.split_last_chunk::<ZIP_END_BYTES>()?;
    if !end.starts_with(b"PK\x05\x06") {
        return None;
    }
    if before.starts_with(b"PK\x06\x06") && before.get(56..60) == Some(b"PK\x06\x07") {
        let offset = u64::from_le_bytes(before.get(64..72)?.try_into().ok()?);
        return offset.checked_add(ZIP64_END_BYTES as u64);
    }
    let field = |at: usize| Some(u64::from(u32::from_le_bytes(end.get(at..at + 4)?.try_into().ok()?)));
    // The central directory's size and offset.
    Some(field(12)? + field(16)? + ZIP_END_BYTES as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tar_header(size: &[u8]) -> Vec<u8> {
        let mut header = vec![0; TAR_BLOCK_BYTES];
        header[0] = b'a';
        header[124..136].copy_from_slice(size);
        header
    }

    fn tar(data: &[u8]) -> Vec<u8> {
        let mut bytes = [&tar_header(format!("{:011o}\0", data.len()).as_bytes()), data].concat();
        bytes.resize(bytes.len().next_multiple_of(TAR_BLOCK_BYTES) + 2 * TAR_BLOCK_BYTES, 0);
        bytes
    }

    fn zip(data: &[u8], is_zip64: bool) -> Vec<u8> {
        let mut bytes = [b"PK\x03\x04", data, b"PK\x01\x02"].concat();
        let mut offset = bytes.len() as u32 - 4;
        if is_zip64 {
            let at = (bytes.len() as u64).to_le_bytes();
            bytes.extend([&b"PK\x06\x06"[..], &[0; 52], b"PK\x06\x07", &[0; 4], &at, &[1, 0, 0, 0]].concat());
            offset = u32::MAX;
        }
        [&bytes[..], b"PK\x05\x06", &[0; 8], &4_u32.to_le_bytes(), &offset.to_le_bytes(), &[0; 2]].concat()
    }

    #[test]
    fn no_prefix_of_an_archive_is_complete() {
        let archives = [
            (ArchiveFormat::Tar, vec![0; 2 * TAR_BLOCK_BYTES]),
            (ArchiveFormat::Tar, tar(&[0; 2_049])),
            (ArchiveFormat::Tar, tar(&tar(b"nested"))),
            (ArchiveFormat::Zip, zip(&zip(b"nested", false), false)),
            (ArchiveFormat::Zip, zip(&zip(b"nested", true), true)),
        ];
        for (format, bytes) in archives {
            for piece_bytes in [1, 7, 512, 1_000, bytes.len()] {
                let (mut end, mut size) = (ArchiveEnd::new(format), 0);
                for piece in bytes.chunks(piece_bytes) {
                    assert!(!end.is_reached(size), "{format:?}: {size} of {} bytes", bytes.len());
                    end.push(piece);
                    size += piece.len() as u64;
                }
                assert!(end.is_reached(size), "{format:?} in pieces of {piece_bytes}");
            }
        }
    }

    #[test]
    fn tar_sizes_from_8_gib_are_binary() {
        let size = [&[0x80, 0, 0, 0][..], &((8_u64 << 30) + 1).to_be_bytes()].concat();
        assert_eq!(tar_data_bytes(&tar_header(&size)), Some((8 << 30) + 512));
        assert_eq!(tar_data_bytes(&tar_header(b"not a number")), None);
    }
}
