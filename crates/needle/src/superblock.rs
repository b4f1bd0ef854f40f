//! The superblock: the first 4 KiB of a volume file, written once at creation. Mutable metadata is in the
//! state file.

use hay_common::ids::{ClusterId, Epoch, Incarnation, VolumeId};
use hay_common::model::SizeClass;

use crate::Seeds;
use crate::codec::{FieldReader, all_zero, push_crc, verify_crc};

/// Size of the superblock, and thus the offset of the first record.
pub const SUPERBLOCK_BYTES: usize = 4096;

const MAGIC: [u8; 8] = *b"HAYVOLUM";
/// Version 1 was never released.
const VERSION: u16 = 2;

/// The identity of a volume file.
///
/// ```text
/// 0        8         10      11     12       16        32            48      56        64          4092
/// | magic  | version | class | zero | volume | cluster | incarnation | epoch | created | zeros ... | CRC32C |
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
    pub created_ms: u64,
}

/// Why a superblock is unusable.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SuperblockError {
    /// The magic is missing or does not match.
    #[error("not a Haystore volume file")]
    NotAVolume,
    /// The superblock is intact, but its version is unknown to this program.
    #[error("format version is {0}, {hint}", hint = version_hint(*.0))]
    Version(u16),
    /// The superblock is truncated, its checksum does not match, or a field is invalid.
    #[error("the superblock is corrupt")]
    Damaged,
}

/// Advice for the operator about a file of another version.
fn version_hint(version: u16) -> &'static str {
    match version < VERSION {
        true => {
            "a pre-release format; download the files with the program that wrote them, and upload them again"
        }
        false => "which is newer than this program supports; upgrade Haystore",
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
        out.extend_from_slice(&self.created_ms.to_le_bytes());
        out.resize(SUPERBLOCK_BYTES - 4, 0);
        push_crc(&mut out);
        out
    }

    /// Decodes the first [`SUPERBLOCK_BYTES`] of a file.
    pub fn decode(bytes: &[u8]) -> Result<Self, SuperblockError> {
        let mut fields = FieldReader(bytes);
        if fields.array::<8>() != Some(MAGIC) {
            return Err(SuperblockError::NotAVolume);
        }
        let block = bytes.get(..SUPERBLOCK_BYTES).ok_or(SuperblockError::Damaged)?;
        let body = verify_crc(block).ok_or(SuperblockError::Damaged)?;
        Self::decode_fields(FieldReader(body)).unwrap_or(Err(SuperblockError::Damaged))
    }

    fn decode_fields(mut fields: FieldReader<'_>) -> Option<Result<Self, SuperblockError>> {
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
        let (epoch, created_ms) = (Epoch(fields.u64()?), fields.u64()?);
        if zero != 0 || !all_zero(fields.0) {
            return None;
        }
        Some(Ok(Self { cluster, volume, incarnation, epoch, class, created_ms }))
    }

    /// The seeds of the file's checksums.
    pub fn seeds(&self) -> Seeds {
        Seeds::new(self.volume, self.incarnation)
    }
}
