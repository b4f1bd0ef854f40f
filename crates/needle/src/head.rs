//! The common header of a volume's companion files, and the checks made before a file's contents are trusted.
//!
//! ```text
//! 0       8         10    12       16            32
//! | magic | version | own | volume | incarnation | ...
//! ```
//!
//! The magic, the version and the trailing checksum keep their positions in all future versions, so an older
//! program can distinguish a newer file from a corrupt one.

use hay_common::ids::{Incarnation, VolumeId};

use crate::codec::{Fields, checked};

/// The header fields that follow the magic and version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Head {
    /// Two bytes whose meaning depends on the file type.
    pub own: [u8; 2],
    pub volume: VolumeId,
    pub incarnation: Incarnation,
}

/// Decoding errors common to all file types.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unfit {
    /// The magic does not match.
    Kind,
    /// The file is intact but has another version.
    Version(u16),
    /// The checksum does not match, or the checksummed part is too short.
    Damaged,
}

impl Head {
    pub fn encode(&self, magic: [u8; 8], version: u16) -> Vec<u8> {
        let mut out = magic.to_vec();
        out.extend_from_slice(&version.to_le_bytes());
        out.extend_from_slice(&self.own);
        out.extend_from_slice(&self.volume.0.to_le_bytes());
        out.extend_from_slice(self.incarnation.as_bytes());
        out
    }

    /// Decodes the header from bytes that end with their checksum. Also returns the remaining fields.
    pub fn decode(bytes: &[u8], magic: [u8; 8], version: u16) -> Result<(Self, Fields<'_>), Unfit> {
        if !bytes.starts_with(&magic) {
            return Err(Unfit::Kind);
        }
        let mut fields = Fields(checked(bytes).ok_or(Unfit::Damaged)?);
        let found = fields.array::<8>().and_then(|_| fields.u16()).ok_or(Unfit::Damaged)?;
        if found != version {
            return Err(Unfit::Version(found));
        }
        let head = Self::fields(&mut fields).ok_or(Unfit::Damaged)?;
        Ok((head, fields))
    }

    fn fields(fields: &mut Fields<'_>) -> Option<Self> {
        let (own, volume) = (fields.array()?, VolumeId(fields.u32()?));
        Some(Self { own, volume, incarnation: Incarnation::from_slice(fields.bytes(16)?)? })
    }
}
