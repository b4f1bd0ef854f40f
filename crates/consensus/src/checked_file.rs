//! Format of the small checksummed files: identity, hard state and snapshot metadata.
//!
//! ```text
//! magic 8 | version u32 | length u32 | CRC32C of all other fields u32 | body (postcard)
//! ```
//! Integers are little-endian.

use std::io;
use std::path::Path;

use hay_common::disk::{Disk, OpenMode, atomic_publish, read_exact_at};
use hay_common::limits::MIB;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::StartError;

const HEADER_BYTES: usize = 20;

/// A file type: its magic number and the newest format version that this program supports.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FileFormat {
    pub(crate) magic: [u8; 8],
    pub(crate) version: u32,
}

impl FileFormat {
    /// Encodes a complete file.
    pub(crate) fn encode<T: Serialize>(self, body: &T) -> io::Result<Vec<u8>> {
        let body = postcard::to_stdvec(body).map_err(io::Error::other)?;
        let length = u32::try_from(body.len()).map_err(io::Error::other)?;
        let mut bytes = Vec::with_capacity(HEADER_BYTES + body.len());
        bytes.extend_from_slice(&self.magic);
        bytes.extend_from_slice(&self.version.to_le_bytes());
        bytes.extend_from_slice(&length.to_le_bytes());
        let crc = crc32c::crc32c_append(crc32c::crc32c(&bytes), &body);
        bytes.extend_from_slice(&crc.to_le_bytes());
        bytes.extend_from_slice(&body);
        Ok(bytes)
    }

    /// Verifies a complete file and decodes its body. `path` is only used in errors.
    pub(crate) fn decode<T: DeserializeOwned>(self, path: &Path, bytes: &[u8]) -> Result<T, StartError> {
        let corrupt = |what: &str| StartError::Corrupt { path: path.to_owned(), what: what.to_owned() };
        let (head, body) =
            bytes.split_at_checked(HEADER_BYTES).ok_or_else(|| corrupt("the file is too short"))?;
        let (covered, crc) = head.split_at(HEADER_BYTES - 4);
        if !covered.starts_with(&self.magic) {
            return Err(corrupt("wrong magic number"));
        }
        if crc32c::crc32c_append(crc32c::crc32c(covered), body).to_le_bytes() != crc {
            return Err(corrupt("checksum mismatch"));
        }
        let version = covered.get(8..12).and_then(|v| v.try_into().ok()).map_or(0, u32::from_le_bytes);
        if version != self.version {
            return Err(StartError::NewerVersion {
                path: path.to_owned(),
                found: version,
                known: self.version,
            });
        }
        postcard::from_bytes(body).map_err(|_| corrupt("the body cannot be decoded"))
    }

    /// Reads the body of the file at `path`, or returns `None` if the file does not exist.
    pub(crate) fn read<T: DeserializeOwned>(
        self,
        disk: &dyn Disk,
        path: &Path,
    ) -> Result<Option<T>, StartError> {
        let io = |source| StartError::Io { what: "cannot read", path: path.to_owned(), source };
        let Some(len) = disk.file_len(path).map_err(io)? else { return Ok(None) };
        if len > MIB as u64 {
            return Err(StartError::Corrupt {
                path: path.to_owned(),
                what: format!("the file is too large ({len} bytes)"),
            });
        }
        let file = disk.open(path, OpenMode::Read).map_err(io)?;
        let mut bytes = vec![0; usize::try_from(len).unwrap_or(MIB)];
        read_exact_at(file.as_ref(), &mut bytes, 0).map_err(io)?;
        self.decode(path, &bytes).map(Some)
    }

    /// Replaces the file at `path`, atomically and durably.
    pub(crate) fn publish<T: Serialize>(self, disk: &dyn Disk, path: &Path, body: &T) -> io::Result<()> {
        atomic_publish(disk, path, &self.encode(body)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE_FORMAT: FileFormat = FileFormat { magic: *b"hayTests", version: 3 };

    #[test]
    fn bit_flips_and_truncation_are_detected() {
        let bytes = FILE_FORMAT.encode(&(7u64, "some text".to_owned())).unwrap();
        let path = Path::new("x");
        assert_eq!(FILE_FORMAT.decode::<(u64, String)>(path, &bytes).unwrap(), (7, "some text".to_owned()));
        for cut in 0..bytes.len() {
            assert!(FILE_FORMAT.decode::<(u64, String)>(path, &bytes[..cut]).is_err(), "cut at {cut}");
        }
        for bit in 0..bytes.len() * 8 {
            let mut bad = bytes.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert!(FILE_FORMAT.decode::<(u64, String)>(path, &bad).is_err(), "bit {bit}");
        }
    }

    #[test]
    fn newer_format_is_reported() {
        let newer = FileFormat { version: 4, ..FILE_FORMAT }.encode(&1u64).unwrap();
        let error = FILE_FORMAT.decode::<u64>(Path::new("x"), &newer).unwrap_err();
        assert!(matches!(error, StartError::NewerVersion { found: 4, known: 3, .. }), "{error}");
    }
}
