//! The common header of a volume's companion files, and the checks made before a file's contents are trusted.
//!
//! ```text
//! 0       8         10      12       16            32
//! | magic | version | flags | volume | incarnation | ...
//! ```
//!
//! The magic, the version and the trailing checksum keep their positions in all future versions, so an older
//! program can distinguish a newer file from a corrupt one.
//!
//! The *companion files* are the checkpoint, state and scrub files next to the data file.

use hay_common::ids::{Incarnation, VolumeId};

use crate::codec::{FieldReader, verify_crc};

/// The header fields that follow the magic and version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FileHeader {
    /// Two bytes whose meaning depends on the file type.
    pub flags: [u8; 2],
    pub volume: VolumeId,
    pub incarnation: Incarnation,
}

/// Decoding errors common to all file types.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FileHeaderError {
    /// The magic does not match.
    Magic,
    /// The file is intact but has another version.
    Version(u16),
    /// The checksum does not match, or the checksummed part is too short.
    Damaged,
}

impl FileHeader {
    pub fn encode(&self, magic: [u8; 8], version: u16) -> Vec<u8> {
        let mut out = magic.to_vec();
        out.extend_from_slice(&version.to_le_bytes());
        out.extend_from_slice(&self.flags);
        out.extend_from_slice(&self.volume.0.to_le_bytes());
        out.extend_from_slice(self.incarnation.as_bytes());
        out
    }

    /// Decodes the header from bytes that end with their checksum. Also returns the remaining fields.
    pub fn decode(
        bytes: &[u8],
        magic: [u8; 8],
        version: u16,
    ) -> Result<(Self, FieldReader<'_>), FileHeaderError> {
        if !bytes.starts_with(&magic) {
            return Err(FileHeaderError::Magic);
        }
        let mut fields = FieldReader(verify_crc(bytes).ok_or(FileHeaderError::Damaged)?);
        let found = fields.array::<8>().and_then(|_| fields.u16()).ok_or(FileHeaderError::Damaged)?;
        if found != version {
            return Err(FileHeaderError::Version(found));
        }
        let header = Self::decode_fields(&mut fields).ok_or(FileHeaderError::Damaged)?;
        Ok((header, fields))
    }

    fn decode_fields(fields: &mut FieldReader<'_>) -> Option<Self> {
        let (flags, volume) = (fields.array()?, VolumeId(fields.u32()?));
        Some(Self { flags, volume, incarnation: Incarnation::from_slice(fields.bytes(16)?)? })
    }
}
