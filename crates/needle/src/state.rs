//! What changes about a volume while its data file only grows: a small file beside it, replaced atomically.

use hay_common::ids::{Epoch, Incarnation, NodeId, VolumeId};
use hay_common::model::SizeClass;

use crate::codec::{Fields, push_crc};
use crate::head::{Head, Unfit};

const MAGIC: [u8; 8] = *b"HAYSTATE";
/// Version 1 was a draft, which no release has written.
const VERSION: u16 = 2;
/// Servers of one volume.
const MEMBERS_MAX: usize = 16;
/// A reason is cut to this many bytes.
const REASON_BYTES_MAX: usize = 1024;
/// No state file is longer.
const FILE_BYTES_MAX: usize = 48 + 16 * MEMBERS_MAX + REASON_BYTES_MAX + 4;

const SEALED: u8 = 1;
const HAS_REASON: u8 = 1 << 1;
const INCOMPLETE: u8 = 1 << 2;
const FILLING: u8 = 1 << 3;
const COMPACTED: u8 = 1 << 4;
const LARGE: u8 = 1 << 5;

/// The state file of a volume.
///
/// ```text
/// 0       8         10    11      12       16            32      40       48          48 + 16 n
/// | magic | version | set | count | volume | incarnation | epoch | sealed | members ... | reason (UTF-8) ... | CRC32C |
/// set: bit 0 sealed, bit 1 there is a reason, bit 2 incomplete, bit 3 filling, bit 4 compacted, bit 5 of large contents;
/// count: n members, 16 bytes each; sealed: 0, or the synced length it was sealed at.
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct State {
    /// Which volume.
    pub volume: VolumeId,
    /// Which writing of it.
    pub incarnation: Incarnation,
    /// Which contents it takes. The superblock says so too: with this it can be done without.
    pub class: SizeClass,
    /// The highest epoch seen: lower ones are refused.
    pub epoch: Epoch,
    /// Where it takes no more appends: the length it was sealed at, all of it on disk.
    pub sealed: Option<u64>,
    /// Why it is read-only on this server until it is rebuilt, where it is.
    pub read_only: Option<String>,
    /// Records of it can't be read, or were cut off as a torn write: a needle that it does not know may have been one of
    /// them, and must not be called absent. Never taken back.
    pub incomplete: bool,
    /// It is being copied here: what it does not hold may be at its sources.
    pub filling: bool,
    /// A compaction has written it: it has all that the file had whose place it takes, also where it is incomplete.
    pub compacted: bool,
    /// The servers that hold the volume, the primary first. Empty, or this server alone: nobody else must have an append.
    pub members: Vec<NodeId>,
}

/// Why a state file can't be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StateError {
    /// Another kind of file.
    #[error("it is not a state file of a volume")]
    NotAState,
    /// A version that this program does not know.
    #[error("its format version is {0}, this program knows version {VERSION} only")]
    Version(u16),
    /// The checksum, or a field, does not fit.
    #[error("it is damaged")]
    Damaged,
}

impl From<Unfit> for StateError {
    fn from(unfit: Unfit) -> Self {
        match unfit {
            Unfit::Kind => Self::NotAState,
            Unfit::Version(version) => Self::Version(version),
            Unfit::Damaged => Self::Damaged,
        }
    }
}

impl State {
    /// As it stands on disk. A reason beyond 1 KiB is cut.
    pub fn encode(&self) -> Vec<u8> {
        let reason = self.read_only.as_deref().unwrap_or_default();
        let cut = reason.floor_char_boundary(REASON_BYTES_MAX);
        let members = self.members.get(..MEMBERS_MAX).unwrap_or(&self.members);
        let set = [
            (SEALED, self.sealed.is_some()),
            (HAS_REASON, self.read_only.is_some()),
            (INCOMPLETE, self.incomplete),
            (FILLING, self.filling),
            (COMPACTED, self.compacted),
            (LARGE, self.class == SizeClass::Large),
        ];
        let set = set.into_iter().filter(|(_, is_set)| *is_set).fold(0, |all, (bit, _)| all | bit);
        let own = [set, members.len() as u8];
        let mut out = Head { own, volume: self.volume, incarnation: self.incarnation }.encode(MAGIC, VERSION);
        out.extend_from_slice(&self.epoch.0.to_le_bytes());
        out.extend_from_slice(&self.sealed.unwrap_or(0).to_le_bytes());
        members.iter().for_each(|node| out.extend_from_slice(node.as_bytes()));
        out.extend_from_slice(reason.get(..cut).unwrap_or_default().as_bytes());
        push_crc(&mut out);
        out
    }

    /// Reads a whole state file.
    ///
    /// # Errors
    /// Another kind of file, another version, and damage are told apart.
    pub fn decode(bytes: &[u8]) -> Result<Self, StateError> {
        let (head, fields) = Head::decode(bytes, MAGIC, VERSION)?;
        Self::fields(head, fields).ok_or(StateError::Damaged)
    }

    /// What a state file says of which one bit has flipped; `None` where it is whole, or more of it is damaged. There is never a choice,
    /// and two flipped bits never pass for one: any two files of one length that fit their checksums differ in at least four bits.
    pub fn mended(bytes: &[u8]) -> Option<Self> {
        if bytes.len() > FILE_BYTES_MAX || Self::decode(bytes).is_ok() {
            return None;
        }
        (0..8 * bytes.len()).find_map(|bit| {
            let mut mended = bytes.to_vec();
            *mended.get_mut(bit / 8)? ^= 1 << (bit % 8);
            Self::decode(&mended).ok()
        })
    }

    fn fields(head: Head, mut fields: Fields<'_>) -> Option<Self> {
        let Head { own: [set, count], volume, incarnation } = head;
        let epoch = Epoch(fields.u64()?);
        let length = fields.u64()?;
        let members: Option<Vec<NodeId>> =
            (0..count).map(|_| NodeId::from_slice(fields.bytes(16)?)).collect();
        let members = members?;
        let reason = std::str::from_utf8(fields.0).ok()?;
        let has = |bit| set & bit != 0;
        let fits = set < LARGE << 1
            && members.len() <= MEMBERS_MAX
            && (has(SEALED) || length == 0)
            && (has(HAS_REASON) || reason.is_empty())
            && reason.len() <= REASON_BYTES_MAX;
        fits.then(|| Self {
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
