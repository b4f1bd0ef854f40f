//! Format of the small checksummed files: identity, hard state and snapshot metadata.
//!
//! ```text
//! frame  magic 8 | version u32 | length u32 | CRC32C of all other fields u32 | contents
//! file   a frame that contains: body (postcard) | copy | zeros up to offset 4096 | copy
//! copy   a frame that contains only the body
//! ```
//! Integers are little-endian. The copies replace a damaged body. They are in the same file, so they are
//! never older than the body, which matters for a vote. Files of older releases have none.

use std::borrow::Cow;
use std::io;
use std::path::Path;

use hay_common::disk::{Disk, OpenMode, atomic_publish, read_exact_at};
use hay_common::limits::MIB;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::{StartError, io_failed};

const HEADER_BYTES: usize = 20;
/// The second copy starts at a multiple of this, so that one damaged disk block cannot hit both.
const BLOCK_BYTES: usize = 4096;
/// Largest file without copies in which one wrong byte is corrected by search. The chance of a wrong
/// correction of worse damage is the size times 2^-24.
const CORRECTED_BYTES_MAX: usize = 512;

/// A file type: its magic number and the newest format version that this program supports.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FileFormat {
    pub(crate) magic: [u8; 8],
    pub(crate) version: u32,
}

impl FileFormat {
    /// Encodes a complete file.
    pub(crate) fn encode<T: Serialize>(self, body: &T) -> io::Result<Vec<u8>> {
        let body = postcard::to_vec(body).map_err(io::Error::other)?;
        with_copies(&frame(&[self.magic.as_slice(), &self.version.to_le_bytes()].concat(), &body)?)
    }

    /// Verifies a complete file and decodes its body. `path` is only used in errors.
    pub(crate) fn decode<T: DeserializeOwned>(self, path: &Path, bytes: &[u8]) -> Result<T, StartError> {
        let corrupt = |what: &str| StartError::Corrupt { path: path.to_owned(), what: what.to_owned() };
        let bytes = if is_intact(bytes) { Some(Cow::Borrowed(bytes)) } else { plain_frame(bytes) };
        let parts = bytes.as_ref().and_then(|bytes| bytes.split_at_checked(HEADER_BYTES));
        let (head, body) = parts.ok_or_else(|| corrupt("checksum mismatch"))?;
        if !head.starts_with(&self.magic) {
            return Err(corrupt("wrong magic number"));
        }
        let version = head.get(8..12).and_then(|v| v.try_into().ok()).map_or(0, u32::from_le_bytes);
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
        read_bytes(disk, path)?.map(|bytes| self.decode(path, &bytes)).transpose()
    }

    /// Replaces the file at `path`, atomically and durably.
    pub(crate) fn publish<T: Serialize>(self, disk: &dyn Disk, path: &Path, body: &T) -> io::Result<()> {
        atomic_publish(disk, path, &self.encode(body)?)
    }
}

/// Frames `contents`. `kind` holds the magic number and the version.
fn frame(kind: &[u8], contents: &[u8]) -> io::Result<Vec<u8>> {
    let length = u32::try_from(contents.len()).map_err(io::Error::other)?.to_le_bytes();
    let covered = [kind, &length].concat();
    let crc = crc32c::crc32c_append(crc32c::crc32c(&covered), contents).to_le_bytes();
    Ok([&covered, crc.as_slice(), contents].concat())
}

/// Builds the complete file from a frame that contains only the body.
fn with_copies(copy: &[u8]) -> io::Result<Vec<u8>> {
    let (kind, body) = copy.get(..12).zip(copy.get(HEADER_BYTES..)).ok_or(io::ErrorKind::InvalidInput)?;
    let mut contents = [body, copy].concat();
    contents.resize((HEADER_BYTES + contents.len()).next_multiple_of(BLOCK_BYTES) - HEADER_BYTES, 0);
    contents.extend_from_slice(copy);
    frame(kind, &contents)
}

fn is_intact(frame: &[u8]) -> bool {
    frame.split_first_chunk::<HEADER_BYTES>().is_some_and(|(head, contents)| {
        let (covered, crc) = head.split_at(HEADER_BYTES - 4);
        crc32c::crc32c_append(crc32c::crc32c(covered), contents).to_le_bytes() == crc
    })
}

/// Extracts an intact frame that contains only the body from a file, which may be damaged.
fn plain_frame(file: &[u8]) -> Option<Cow<'_, [u8]>> {
    let frame_at = |at: usize| {
        let rest = file.get(at..)?;
        let length = u32::from_le_bytes(*rest.get(12..)?.first_chunk()?) as usize;
        rest.get(..HEADER_BYTES + length).filter(|frame| is_intact(frame))
    };
    if let Some(frame) = (HEADER_BYTES..file.len()).chain([0]).find_map(frame_at) {
        return Some(Cow::Borrowed(frame));
    }
    let mut candidate = Some(file).filter(|file| file.len() <= CORRECTED_BYTES_MAX)?.to_vec();
    for (at, stored) in file.iter().enumerate() {
        // The last value restores the stored byte.
        for change in (0..=255u8).rev() {
            *candidate.get_mut(at)? = stored ^ change;
            if is_intact(&candidate) {
                return Some(Cow::Owned(candidate));
            }
        }
    }
    None
}

fn read_bytes(disk: &dyn Disk, path: &Path) -> Result<Option<Vec<u8>>, StartError> {
    let io = io_failed("cannot read", path);
    let Some(len) = disk.file_len(path).map_err(io)? else { return Ok(None) };
    let file = disk.open(path, OpenMode::Read).map_err(io)?;
    // Take the length of the open file, because the name may have been replaced meanwhile.
    let len = file.len().unwrap_or(len);
    if len > MIB as u64 {
        let what = format!("the file is too large ({len} bytes)");
        return Err(StartError::Corrupt { path: path.to_owned(), what });
    }
    let mut bytes = vec![0; usize::try_from(len).unwrap_or(MIB)];
    read_exact_at(file.as_ref(), &mut bytes, 0).map_err(io)?;
    Ok(Some(bytes))
}

/// Whether the file exists and has a wrong byte, regardless of whether its body can be recovered.
pub(crate) fn is_damaged(disk: &dyn Disk, path: &Path) -> io::Result<bool> {
    match read_bytes(disk, path) {
        Ok(bytes) => Ok(bytes.is_some_and(|bytes| !is_intact(&bytes))),
        Err(StartError::Io { source, .. }) => Err(source),
        Err(_) => Ok(true),
    }
}

/// Rewrites a file that is damaged or has no copies, and describes the damage, if any. A failed write is only
/// logged, because the file is still readable.
///
/// # Errors
/// `Corrupt` if the body cannot be recovered.
pub(crate) fn repair(disk: &dyn Disk, path: &Path) -> Result<Option<String>, StartError> {
    let Some(bytes) = read_bytes(disk, path)? else { return Ok(None) };
    let was_intact = is_intact(&bytes);
    if was_intact && bytes.len() > BLOCK_BYTES {
        return Ok(None);
    }
    let corrupt = || StartError::Corrupt { path: path.to_owned(), what: "checksum mismatch".to_owned() };
    let copy = plain_frame(&bytes).ok_or_else(corrupt)?;
    if let Err(error) = with_copies(&copy).and_then(|file| atomic_publish(disk, path, &file)) {
        tracing::warn!(path = %path.display(), %error, "cannot rewrite file");
        return Ok(None);
    }
    Ok((!was_intact).then(|| format!("{}: checksum mismatch", path.display())))
}

#[cfg(test)]
mod tests {
    use hay_common::disk::RealDisk;

    use super::*;

    const FILE_FORMAT: FileFormat = FileFormat { magic: *b"hayTests", version: 3 };

    fn body() -> (u64, String) {
        (7, "some text".to_owned())
    }

    fn decode(bytes: &[u8]) -> Option<(u64, String)> {
        FILE_FORMAT.decode(Path::new("x"), bytes).ok()
    }

    /// The file as an older release wrote it.
    fn without_copies() -> Vec<u8> {
        frame(b"hayTests\x03\0\0\0", &postcard::to_vec(&body()).unwrap()).unwrap()
    }

    #[test]
    fn body_survives_any_wrong_byte() {
        for bytes in [FILE_FORMAT.encode(&body()).unwrap(), without_copies()] {
            for at in 0..bytes.len() {
                let mut bad = bytes.clone();
                bad[at] ^= 1 << (at % 8);
                assert!(!is_intact(&bad), "byte {at}");
                assert_eq!(decode(&bad), Some(body()), "byte {at} of {}", bytes.len());
            }
        }
    }

    #[test]
    fn body_survives_a_lost_block_but_not_two() {
        let bytes = FILE_FORMAT.encode(&body()).unwrap();
        assert_eq!(decode(&bytes[..BLOCK_BYTES]), Some(body()));
        let mut bad = bytes.clone();
        bad[..BLOCK_BYTES].fill(0);
        assert_eq!(decode(&bad), Some(body()));
        bad[BLOCK_BYTES + HEADER_BYTES] ^= 1;
        assert_eq!(decode(&bad), None);
        let old = without_copies();
        assert!((0..old.len()).all(|cut| decode(&old[..cut]).is_none()));
    }

    #[test]
    fn older_releases_find_the_body_first() {
        let bytes = FILE_FORMAT.encode(&body()).unwrap();
        assert!(is_intact(&bytes) && bytes[..12] == without_copies()[..12]);
        assert_eq!(postcard::from_bytes::<(u64, String)>(&bytes[HEADER_BYTES..]).unwrap(), body());
    }

    #[test]
    fn repair_restores_the_file_and_adds_copies() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        assert_eq!(repair(&RealDisk, &path).unwrap(), None);
        let intact = FILE_FORMAT.encode(&body()).unwrap();
        let mut flipped = intact.clone();
        flipped[HEADER_BYTES] ^= 1;
        for (bytes, is_reported) in [(without_copies(), false), (flipped, true), (intact.clone(), false)] {
            std::fs::write(&path, bytes).unwrap();
            assert_eq!(repair(&RealDisk, &path).unwrap().is_some(), is_reported);
            assert_eq!(std::fs::read(&path).unwrap(), intact);
        }
        std::fs::write(&path, [7; 100]).unwrap();
        assert!(matches!(repair(&RealDisk, &path), Err(StartError::Corrupt { .. })));
    }

    #[test]
    fn newer_format_is_reported() {
        let newer = FileFormat { version: 4, ..FILE_FORMAT }.encode(&1u64).unwrap();
        let error = FILE_FORMAT.decode::<u64>(Path::new("x"), &newer).unwrap_err();
        assert!(matches!(error, StartError::NewerVersion { found: 4, known: 3, .. }), "{error}");
    }
}
