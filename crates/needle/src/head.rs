//! The fields with which each file beside a volume begins, and what is compared before anything in it counts.
//!
//! ```text
//! 0       8         10    12       16            32
//! | magic | version | own | volume | incarnation | ...
//! ```
//!
//! Magic and version stand there in every version to come, and so does the checksum at the end: an older program can then say
//! that a file is newer, and does not take it for damaged.

use hay_common::ids::{Incarnation, VolumeId};

use crate::codec::{Fields, checked};

/// What stands there.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Head {
    /// Two bytes of which each kind of file makes its own use.
    pub own: [u8; 2],
    /// Which volume.
    pub volume: VolumeId,
    /// Which writing of it.
    pub incarnation: Incarnation,
}

/// Why a file can't be used, as far as all kinds have that in common.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unfit {
    /// Another magic.
    Kind,
    /// Whole, but of another version.
    Version(u16),
    /// The checksum does not fit, or what it covers is too short.
    Damaged,
}

impl Head {
    /// The beginning of a file.
    pub fn encode(&self, magic: [u8; 8], version: u16) -> Vec<u8> {
        let mut out = magic.to_vec();
        out.extend_from_slice(&version.to_le_bytes());
        out.extend_from_slice(&self.own);
        out.extend_from_slice(&self.volume.0.to_le_bytes());
        out.extend_from_slice(self.incarnation.as_bytes());
        out
    }

    /// Reads it from bytes that end in their checksum; also gives the fields behind it.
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
