//! The index of an object in the cold tier's bucket: the names and stubs of its needles.
//!
//! ```text
//! 0          8         9       10
//! | hayIndex | version | class | entry … | CRC32C of all bytes before it |
//!
//!        0     16       20            22
//! entry: | key | cookie | stub length | stub |
//! ```

use hay_common::ids::{Cookie, NeedleKey};
use hay_common::model::SizeClass;

use crate::Stub;
use crate::codec::{FieldReader, push_crc, verify_crc};

const MAGIC: [u8; 8] = *b"hayIndex";
const VERSION: u8 = 1;

/// A needle's name and the location of its data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IndexEntry {
    pub key: NeedleKey,
    pub cookie: Cookie,
    pub stub: Stub,
}

impl IndexEntry {
    pub fn encoded_bytes(&self) -> u64 {
        22 + self.stub.encode().len() as u64
    }
}

/// What a server needs to recreate the stubs of one object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectIndex {
    /// The size class of the volume.
    pub class: SizeClass,
    pub entries: Vec<IndexEntry>,
}

/// Why bytes are not a usable index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ObjectIndexError {
    #[error("it is corrupt")]
    Corrupt,
    #[error("it has version {0}; use a newer release")]
    Version(u8),
}

impl ObjectIndex {
    /// The size of an index without entries.
    pub const EMPTY_BYTES: u64 = 14;

    pub fn encode(&self) -> Vec<u8> {
        let mut out = MAGIC.to_vec();
        out.extend([VERSION, u8::from(self.class == SizeClass::Large)]);
        for IndexEntry { key, cookie, stub } in &self.entries {
            let stub = stub.encode();
            out.extend(key.0.to_be_bytes());
            out.extend(cookie.0.to_le_bytes());
            out.extend((stub.len() as u16).to_le_bytes());
            out.extend(stub);
        }
        push_crc(&mut out);
        out
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, ObjectIndexError> {
        let body = verify_crc(bytes).and_then(|body| body.strip_prefix(&MAGIC));
        match body.and_then(<[u8]>::split_first) {
            Some((&VERSION, rest)) => Self::decode_fields(FieldReader(rest)).ok_or(ObjectIndexError::Corrupt),
            Some((&version, _)) => Err(ObjectIndexError::Version(version)),
            None => Err(ObjectIndexError::Corrupt),
        }
    }

    fn decode_fields(mut fields: FieldReader<'_>) -> Option<Self> {
        let class = *[SizeClass::Small, SizeClass::Large].get(usize::from(fields.u8()?))?;
        let mut entries = Vec::new();
        while !fields.0.is_empty() {
            let (key, cookie, length) = (NeedleKey(fields.u128_be()?), Cookie(fields.u32()?), fields.u16()?);
            entries.push(IndexEntry { key, cookie, stub: Stub::decode(fields.bytes(length.into())?)? });
        }
        Some(Self { class, entries })
    }
}

#[cfg(test)]
mod tests {
    use hay_common::ids::{Epoch, Incarnation};
    use hay_common::tiers::ObjectName;

    use super::*;
    use crate::BlockChecksums;

    #[test]
    fn object_index_golden_bytes_and_damage() {
        let object = ObjectName { epoch: Epoch(3), file: Incarnation::from_random(9), nonce: 7 };
        let stub = Stub::new(1, &BlockChecksums::of([&b"123456789"[..]]), object, 256);
        let entry = IndexEntry { key: NeedleKey(5), cookie: Cookie(6), stub: stub.clone() };
        let index = ObjectIndex { class: SizeClass::Large, entries: vec![entry.clone()] };
        let mut bytes =
            [&b"hayIndex\x01\x01"[..], &[0; 15], &[5, 6, 0, 0, 0, 46, 0], &stub.encode()].concat();
        push_crc(&mut bytes);
        assert_eq!((index.encode(), ObjectIndex::decode(&bytes)), (bytes.clone(), Ok(index)));
        assert_eq!(bytes.len() as u64, ObjectIndex::EMPTY_BYTES + entry.encoded_bytes());
        for at in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[at] ^= 1;
            assert_eq!(ObjectIndex::decode(&flipped), Err(ObjectIndexError::Corrupt));
            assert_eq!(ObjectIndex::decode(&bytes[..at]), Err(ObjectIndexError::Corrupt));
        }
        let mut newer = b"hayIndex\x02".to_vec();
        push_crc(&mut newer);
        assert_eq!(ObjectIndex::decode(&newer), Err(ObjectIndexError::Version(2)));
    }
}
