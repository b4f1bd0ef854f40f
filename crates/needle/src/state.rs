//! The state file: a volume's mutable metadata, kept outside the append-only data file and replaced
//! atomically.
//!
//! A *fill* copies a replica from other servers to this one.
//!
//! After worse damage than one flipped bit, `hay fsck --repair` writes a new file, and the volume is read-only until
//! rebuilt or compacted. Startup never writes such a file, since a backup may have the original and the epoch cannot be
//! guessed: too low admits stale writers, and too high rejects the masters. A second state file would cost another sync
//! or share the damage.

use hay_common::ids::{Epoch, Incarnation, NodeId, VolumeId};
use hay_common::model::SizeClass;

use crate::codec::{FieldReader, push_crc};
use crate::file_header::{FileHeader, FileHeaderError};

const MAGIC: [u8; 8] = *b"HAYSTATE";
/// Version 1 was never released.
const VERSION: u16 = 2;
/// Maximum number of members of a volume.
const MEMBERS_MAX: usize = 16;
/// A longer read-only reason is truncated.
const REASON_BYTES_MAX: usize = 1024;
/// Maximum size of a state file.
const FILE_BYTES_MAX: usize = 48 + 16 * MEMBERS_MAX + REASON_BYTES_MAX + 4;

const SEALED: u8 = 1;
const HAS_REASON: u8 = 1 << 1;
const INCOMPLETE: u8 = 1 << 2;
const FILLING: u8 = 1 << 3;
const COMPACTED: u8 = 1 << 4;
const LARGE: u8 = 1 << 5;

/// The contents of a state file.
///
/// ```text
/// 0       8         10     11      12       16            32      40       48        48 + 16 n
/// | magic | version | bits | count | volume | incarnation | epoch | sealed | members | reason | CRC32C |
/// bits: bit 0 sealed, 1 read-only with a reason, 2 incomplete, 3 filling, 4 compacted, 5 large contents
/// count: n, the number of members (16 bytes each); sealed: the synced length when sealed, otherwise 0
/// reason: UTF-8
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct State {
    pub volume: VolumeId,
    pub incarnation: Incarnation,
    /// Duplicated from the superblock, so that the volume can be opened without it.
    pub class: SizeClass,
    /// The highest epoch seen. Appends with a lower epoch are rejected.
    pub epoch: Epoch,
    /// If the volume is sealed, its final length, all of which is durable.
    pub sealed: Option<u64>,
    /// If set, why this replica is read-only until it is rebuilt.
    pub read_only: Option<String>,
    /// Records are unreadable or were truncated as a torn tail. An unknown needle may have been one of them,
    /// so it must not be reported as absent. Cleared only by repair from a complete replica.
    pub incomplete: bool,
    /// A *fill* is in progress: the volume is being copied to this server from other replicas, which may
    /// still hold a needle that is missing here.
    pub filling: bool,
    /// The file was written by compaction. It holds every live needle of the file that it replaced, even if
    /// `incomplete` is set.
    pub compacted: bool,
    /// The servers that hold the volume, primary first. If the list is empty or names only this server,
    /// appends are not replicated.
    pub members: Vec<NodeId>,
}

/// Why a state file is unusable.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StateError {
    /// The magic does not match.
    #[error("not a volume state file")]
    NotAState,
    #[error("format version is {0}, but this release supports only version {VERSION}")]
    Version(u16),
    /// The checksum does not match, or a field is invalid.
    #[error("the file is corrupt")]
    Damaged,
}

impl From<FileHeaderError> for StateError {
    fn from(error: FileHeaderError) -> Self {
        match error {
            FileHeaderError::Magic => Self::NotAState,
            FileHeaderError::Version(version) => Self::Version(version),
            FileHeaderError::Damaged => Self::Damaged,
        }
    }
}

impl State {
    /// Encodes the file, truncating the reason to 1 KiB.
    pub fn encode(&self) -> Vec<u8> {
        let reason = self.read_only.as_deref().unwrap_or_default();
        let reason_len = reason.floor_char_boundary(REASON_BYTES_MAX);
        let members = self.members.get(..MEMBERS_MAX).unwrap_or(&self.members);
        let bits = [
            (SEALED, self.sealed.is_some()),
            (HAS_REASON, self.read_only.is_some()),
            (INCOMPLETE, self.incomplete),
            (FILLING, self.filling),
            (COMPACTED, self.compacted),
            (LARGE, self.class == SizeClass::Large),
        ];
        let bits = bits.into_iter().filter(|(_, is_set)| *is_set).fold(0, |all, (bit, _)| all | bit);
        let flags = [bits, members.len() as u8];
        let mut out =
            FileHeader { flags, volume: self.volume, incarnation: self.incarnation }.encode(MAGIC, VERSION);
        out.extend_from_slice(&self.epoch.0.to_le_bytes());
        out.extend_from_slice(&self.sealed.unwrap_or(0).to_le_bytes());
        members.iter().for_each(|node| out.extend_from_slice(node.as_bytes()));
        out.extend_from_slice(reason.get(..reason_len).unwrap_or_default().as_bytes());
        push_crc(&mut out);
        out
    }

    /// Decodes a whole state file.
    pub fn decode(bytes: &[u8]) -> Result<Self, StateError> {
        let (header, fields) = FileHeader::decode(bytes, MAGIC, VERSION)?;
        Self::decode_fields(header, fields).ok_or(StateError::Damaged)
    }

    /// Decodes a state file by correcting one flipped bit. Returns `None` if the file is intact or has worse
    /// damage. Valid files of equal length differ in at least four bits, so the correction is unambiguous and
    /// two flipped bits are never mistaken for one.
    pub fn correct_bit_flip(bytes: &[u8]) -> Option<Self> {
        if bytes.len() > FILE_BYTES_MAX || Self::decode(bytes).is_ok() {
            return None;
        }
        (0..8 * bytes.len()).find_map(|bit| {
            let mut corrected = bytes.to_vec();
            *corrected.get_mut(bit / 8)? ^= 1 << (bit % 8);
            Self::decode(&corrected).ok()
        })
    }

    fn decode_fields(header: FileHeader, mut fields: FieldReader<'_>) -> Option<Self> {
        let FileHeader { flags: [bits, count], volume, incarnation } = header;
        let epoch = Epoch(fields.u64()?);
        let length = fields.u64()?;
        let members: Option<Vec<NodeId>> =
            (0..count).map(|_| NodeId::from_slice(fields.bytes(16)?)).collect();
        let members = members?;
        let reason = std::str::from_utf8(fields.0).ok()?;
        let has = |bit| bits & bit != 0;
        let is_valid = bits < LARGE << 1
            && members.len() <= MEMBERS_MAX
            && (has(SEALED) || length == 0)
            && (has(HAS_REASON) || reason.is_empty())
            && reason.len() <= REASON_BYTES_MAX;
        is_valid.then(|| Self {
            volume,
            incarnation,
            class: if has(LARGE) { SizeClass::Large } else { SizeClass::Small },
            epoch,
            sealed: has(SEALED).then_some(length),
            read_only: has(HAS_REASON).then(|| reason.to_owned()),
            incomplete: has(INCOMPLETE),
            filling: has(FILLING),
            compacted: has(COMPACTED),
            members,
        })
    }
}
