//! The superblock: the first 4 KiB of a volume file, written once at creation. Mutable metadata is in the
//! state file.

use hay_common::ids::{ClusterId, Epoch, Incarnation, VolumeId};
use hay_common::model::SizeClass;

use crate::Seeds;
use crate::codec::{Fields, all_zero, checked, push_crc};

/// Size of the superblock, and thus the offset of the first record.
pub const SUPERBLOCK_BYTES: usize = 4096;

const MAGIC: [u8; 8] = *b"HAYVOLUM";
/// Version 1 was never released.
const VERSION: u16 = 2;

/// The identity of a volume file.
///
/// ```text
/// 0        8         10      11     12       16        32            48      56     64          4092
/// | magic  | version | class | zero | volume | cluster | incarnation | epoch | made | zeros ... | CRC32C |
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Superblock {
    pub cluster: ClusterId,
    pub volume: VolumeId,
    /// A random id that changes whenever the volume is rewritten.
    pub incarnation: Incarnation,
    /// The epoch at creation. The state file may hold a higher one.
    pub epoch: Epoch,
    pub class: SizeClass,
    /// When the creation of this file began, in milliseconds since 1970 by the server's clock, or 0 if
    /// unknown.
    pub made_ms: u64,
}

/// Why a superblock is unusable.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SuperblockError {
    /// The magic is missing or does not match.
    #[error("it is not a Haystore volume")]
    NotAVolume,
    /// The superblock is intact, but its version is unknown to this program.
    #[error("its format version is {0}, {hint}", hint = way_out(*.0))]
    Version(u16),
    /// The superblock is truncated, its checksum does not match, or a field is invalid.
    #[error("its superblock is damaged")]
    Damaged,
}

/// Advice for the operator about a file of another version.
fn way_out(version: u16) -> &'static str {
    match version < VERSION {
        true => {
            "a draft from before the first release: get its files with the program that wrote it, and store them anew"
        }
        false => "which is newer than this program: use a newer one",
    }
}

impl Superblock {
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(SUPERBLOCK_BYTES);
        out.extend_from_slice(&MAGIC);
        out.extend_from_slice(&VERSION.to_le_bytes());
        out.push(match self.class {
            SizeClass::Small => 1,
            SizeClass::Large => 2,
        });
        out.push(0);
        out.extend_from_slice(&self.volume.0.to_le_bytes());
        out.extend_from_slice(self.cluster.as_bytes());
        out.extend_from_slice(self.incarnation.as_bytes());
        out.extend_from_slice(&self.epoch.0.to_le_bytes());
        out.extend_from_slice(&self.made_ms.to_le_bytes());
        out.resize(SUPERBLOCK_BYTES - 4, 0);
        push_crc(&mut out);
        out
    }

    /// Decodes the first [`SUPERBLOCK_BYTES`] of a file.
    pub fn decode(bytes: &[u8]) -> Result<Self, SuperblockError> {
        let mut fields = Fields(bytes);
        if fields.array::<8>() != Some(MAGIC) {
            return Err(SuperblockError::NotAVolume);
        }
        let block = bytes.get(..SUPERBLOCK_BYTES).ok_or(SuperblockError::Damaged)?;
        let body = checked(block).ok_or(SuperblockError::Damaged)?;
        Self::fields(Fields(body)).unwrap_or(Err(SuperblockError::Damaged))
    }

    fn fields(mut fields: Fields<'_>) -> Option<Result<Self, SuperblockError>> {
        fields.array::<8>()?;
        let version = fields.u16()?;
        if version != VERSION {
            return Some(Err(SuperblockError::Version(version)));
        }
        let class = match fields.u8()? {
            1 => SizeClass::Small,
            2 => SizeClass::Large,
            _ => return None,
        };
        let zero = fields.u8()?;
        let volume = VolumeId(fields.u32()?);
        let cluster = ClusterId::from_slice(fields.bytes(16)?)?;
        let incarnation = Incarnation::from_slice(fields.bytes(16)?)?;
        let (epoch, made_ms) = (Epoch(fields.u64()?), fields.u64()?);
        if zero != 0 || !all_zero(fields.0) {
            return None;
        }
        Some(Ok(Self { cluster, volume, incarnation, epoch, class, made_ms }))
    }

    /// The seeds of the file's checksums.
    pub fn seeds(&self) -> Seeds {
        Seeds::new(self.volume, self.incarnation)
    }
}
