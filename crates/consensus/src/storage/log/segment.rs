//! The segment format. A segment is a preallocated file that is filled with records and later reused under a
//! new generation.
//!
//! ```text
//!  0 magic "hayRaftL" 8 | 8 format u32: 2 | 12 zero u32 | 16 cluster id 16 | 32 generation u64
//! 40 CRC32C of bytes 0..40 u32 | 44 salt u64 | 52 CRC32C of bytes 0..52 u32 | 56 zeros up to 64
//! 64 records
//! ```
//! Each use of the file gets a random salt. Salt + generation (modulo 2^64) is the segment's *mark*, which every record
//! carries. Records contain client data, and the file's previous contents remain after the last record. A client that
//! does not know the salt cannot make such data look like a record.
//!
//! Format 1 has no salt and is zero from offset 44, so its mark is the easily guessed generation. Such
//! segments are read but never appended to.
//!
//! Zeroing a reused segment would double the writes. Seeding the 32-bit checksum instead of using a salt would be
//! too weak, since a segment fits a million forged headers.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use hay_common::disk::{Disk, DiskFile, OpenMode};
use hay_common::ids::ClusterId;

use crate::error::StartError;
use crate::limits::LOG_READ_ATTEMPTS;

/// Offset of the first record.
pub(crate) const FIRST_RECORD: u64 = 64;
const MAGIC: [u8; 8] = *b"hayRaftL";
const FORMAT: u32 = 2;

pub(crate) struct Segment {
    pub(crate) generation: u64,
    /// `None` for a format 1 segment, written by an older release.
    pub(crate) salt: Option<u64>,
    pub(crate) file: Arc<dyn DiskFile>,
    pub(crate) path: PathBuf,
    /// Preallocated size in bytes. Records beyond it extend the file, which is slower but correct.
    pub(crate) capacity: u64,
}

impl Segment {
    /// The `mark` in the headers of this segment's records. Generations are never reused, so the tag differs
    /// even if a salt repeats.
    pub(crate) fn record_tag(&self) -> u64 {
        self.salt.unwrap_or_default().wrapping_add(self.generation)
    }

    /// Durably overwrites a damaged header.
    pub(crate) fn rewrite_header(&self, cluster: ClusterId) -> io::Result<()> {
        self.file.write_all_at(&[IoSlice::new(&encode_header(cluster, self.generation, self.salt))], 0)?;
        self.file.sync_data()
    }
}

/// File name of a segment in use.
pub(crate) fn live_name(generation: u64) -> String {
    format!("log-{generation:016x}")
}

/// File name of an empty segment kept for reuse.
pub(crate) fn spare_name(generation: u64) -> String {
    format!("spare-{generation:016x}")
}

/// The kind of file that a name in the log directory denotes.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Name {
    Live(u64),
    Spare(u64),
    /// An incomplete file left by a crash.
    Unfinished,
    Other,
}

pub(crate) fn parse_name(name: &Path) -> Name {
    let Some(name) = name.to_str() else { return Name::Other };
    if name.ends_with(".new") {
        return Name::Unfinished;
    }
    let number = |text: &str| (text.len() == 16).then(|| u64::from_str_radix(text, 16).ok()).flatten();
    let live = name.strip_prefix("log-").and_then(number).map(Name::Live);
    live.or_else(|| name.strip_prefix("spare-").and_then(number).map(Name::Spare)).unwrap_or(Name::Other)
}

/// Writes a segment's header without syncing it.
pub(crate) fn write_header(
    file: &dyn DiskFile,
    cluster: ClusterId,
    generation: u64,
    salt: u64,
) -> io::Result<()> {
    file.write_all_at(&[IoSlice::new(&encode_header(cluster, generation, Some(salt)))], 0)
}

fn encode_header(cluster: ClusterId, generation: u64, salt: Option<u64>) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(FIRST_RECORD as usize);
    bytes.extend_from_slice(&MAGIC);
    bytes.extend_from_slice(&salt.map_or(1, |_| FORMAT).to_le_bytes());
    bytes.extend_from_slice(&[0; 4]);
    bytes.extend_from_slice(cluster.as_bytes());
    bytes.extend_from_slice(&generation.to_le_bytes());
    // This checksum lets an older release distinguish a newer format from corruption.
    let crc = crc32c::crc32c(&bytes);
    bytes.extend_from_slice(&crc.to_le_bytes());
    if let Some(salt) = salt {
        bytes.extend_from_slice(&salt.to_le_bytes());
        let crc = crc32c::crc32c(&bytes);
        bytes.extend_from_slice(&crc.to_le_bytes());
    }
    bytes.resize(FIRST_RECORD as usize, 0);
    bytes
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HeaderState {
    Intact,
    /// One byte is wrong, but the salt is known.
    Corrected,
    /// The salt is unknown, so no record can be recognized.
    Unreadable,
}

/// Returns a segment's salt and the state of its header.
pub(crate) fn read_header(
    path: &Path,
    bytes: &[u8],
    cluster: ClusterId,
    generation: u64,
) -> Result<(Option<u64>, HeaderState), StartError> {
    match check_header(path, bytes, cluster, generation) {
        Ok(salt) => return Ok((salt, HeaderState::Intact)),
        Err(StartError::Corrupt { .. }) => {}
        Err(error) => return Err(error),
    }
    // Everything but the salt is known, so look for the one valid header that differs in a single byte.
    let stored = bytes.get(44..).and_then(<[u8]>::first_chunk).map_or(0, |salt| u64::from_le_bytes(*salt));
    let changes = (0..8).flat_map(|byte| (1..=255u64).map(move |change| change << (8 * byte)));
    let salts = changes.chain([0]).map(|change| Some(stored ^ change)).chain([None]);
    let is_near = |salt: &Option<u64>| {
        let header = encode_header(cluster, generation, *salt);
        bytes.len() >= header.len() && header.iter().zip(bytes).filter(|(a, b)| a != b).count() == 1
    };
    Ok(match salts.filter(is_near).collect::<Vec<_>>().as_slice() {
        [salt] => (*salt, HeaderState::Corrected),
        _ => (None, HeaderState::Unreadable),
    })
}

/// Like `check_header`, for a caller that does not know the cluster.
pub(super) fn check_own_header(
    path: &Path,
    bytes: &[u8],
    generation: u64,
) -> Result<Option<u64>, StartError> {
    let cluster = bytes.get(16..32).and_then(ClusterId::from_slice).unwrap_or(ClusterId::from_random(0));
    check_header(path, bytes, cluster, generation)
}

/// Validates a segment's header and returns its salt.
fn check_header(
    path: &Path,
    bytes: &[u8],
    cluster: ClusterId,
    generation: u64,
) -> Result<Option<u64>, StartError> {
    let corrupt = |what: &str| StartError::Corrupt { path: path.to_owned(), what: what.to_owned() };
    let head = bytes.first_chunk::<64>().ok_or_else(|| corrupt("the file is shorter than its header"))?;
    let (covered, rest) = head.split_at(40);
    if !covered.starts_with(&MAGIC) || rest.get(..4) != Some(&crc32c::crc32c(covered).to_le_bytes()) {
        return Err(corrupt("header checksum mismatch"));
    }
    let format = covered.get(8..12).and_then(|b| b.try_into().ok()).map_or(0, u32::from_le_bytes);
    let salt = match format {
        1 => None,
        // The salt needs a checksum, because a corrupt salt would hide all records.
        FORMAT => Some(read_salt(head).ok_or_else(|| corrupt("salt checksum mismatch in the header"))?),
        _ => return Err(StartError::NewerVersion { path: path.to_owned(), found: format, known: FORMAT }),
    };
    if covered.get(16..32) != Some(cluster.as_bytes().as_slice()) {
        let found =
            covered.get(16..32).and_then(ClusterId::from_slice).map(|c| c.to_string()).unwrap_or_default();
        return Err(StartError::Foreign {
            path: path.to_owned(),
            found: format!("cluster {found}"),
            expected: format!("cluster {cluster}"),
        });
    }
    if covered.get(32..40) != Some(generation.to_le_bytes().as_slice()) {
        return Err(corrupt("the generation in the header differs from the file name"));
    }
    Ok(salt)
}

fn read_salt(head: &[u8; 64]) -> Option<u64> {
    let (covered, rest) = head.split_at(52);
    let salt = covered.last_chunk::<8>().map(|salt| u64::from_le_bytes(*salt));
    salt.filter(|_| rest.starts_with(&crc32c::crc32c(covered).to_le_bytes()))
}

/// Whether the error is `EIO`, which a bad sector causes.
pub(crate) fn is_device_error(error: &io::Error) -> bool {
    error.raw_os_error() == Some(rustix::io::Errno::IO.raw_os_error())
}

/// Opens an existing segment and reads all of it. Also returns whether it was readable.
///
/// A segment with a bad sector reads as zeros, like one whose header is destroyed. Zeroing only that sector
/// could make acknowledged records look as if they had never been written.
pub(crate) fn read_all(
    disk: &dyn Disk,
    path: &Path,
    mode: OpenMode,
) -> io::Result<(Arc<dyn DiskFile>, Vec<u8>, bool)> {
    let file = disk.open(path, mode)?;
    let len = usize::try_from(file.len()?).map_err(io::Error::other)?;
    let mut bytes = vec![0; len];
    for _ in 0..LOG_READ_ATTEMPTS {
        match hay_common::disk::read_exact_at(file.as_ref(), &mut bytes, 0) {
            Ok(()) => return Ok((file, bytes, true)),
            Err(error) if is_device_error(&error) => {
                tracing::warn!(path = %path.display(), %error, "cannot read log segment");
            }
            Err(error) => return Err(error),
        }
    }
    bytes.fill(0);
    Ok((file, bytes, false))
}
