//! Staged data: a needle's data that is not in a volume yet, as it appears in commands, rows and messages.

use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Data with an end-to-end checksum, computed at its origin and verified by its consumers, like a needle's.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StagedData {
    #[serde(with = "as_bytes")]
    data: Bytes,
    crc32c: u32,
}

impl StagedData {
    /// Wraps data that is known to be intact, and computes its checksum.
    pub fn new(data: Bytes) -> Self {
        let crc32c = crc32c::crc32c(&data);
        Self { data, crc32c }
    }

    /// Wraps received data and its checksum, without verifying them.
    pub fn received(data: Bytes, crc32c: u32) -> Self {
        Self { data, crc32c }
    }

    /// Returns the data if it matches the checksum.
    pub fn verified(&self) -> Option<&Bytes> {
        (crc32c::crc32c(&self.data) == self.crc32c).then_some(&self.data)
    }

    /// Length of the data in bytes. A needle's length always fits in 32 bits.
    pub fn length(&self) -> u32 {
        u32::try_from(self.data.len()).unwrap_or(u32::MAX)
    }

    /// Returns the data and the checksum, without verifying them.
    pub fn into_parts(self) -> (Bytes, u32) {
        (self.data, self.crc32c)
    }
}

impl fmt::Debug for StagedData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Omit the bytes, which are user data.
        write!(f, "StagedData({} bytes)", self.data.len())
    }
}

/// Serializes `Bytes` as one byte string. By default serde would process it byte by byte.
mod as_bytes {
    use std::fmt;

    use bytes::Bytes;
    use serde::de::{Error, Visitor};
    use serde::{Deserializer, Serializer};

    pub fn serialize<S: Serializer>(bytes: &Bytes, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(bytes)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Bytes, D::Error> {
        struct BytesVisitor;

        impl Visitor<'_> for BytesVisitor {
            type Value = Bytes;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("bytes")
            }

            fn visit_bytes<E: Error>(self, bytes: &[u8]) -> Result<Bytes, E> {
                Ok(Bytes::copy_from_slice(bytes))
            }
        }

        deserializer.deserialize_bytes(BytesVisitor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flipped_bit_fails_verification() {
        let staged = StagedData::new(Bytes::from_static(b"123456789"));
        let stored = postcard::to_vec(&staged).unwrap();
        assert_eq!(stored[..10], *b"\x09123456789");
        assert_eq!(postcard::from_bytes::<StagedData>(&stored), Ok(staged.clone()));
        assert_eq!(staged.verified().unwrap(), "123456789");
        assert_eq!(staged.length(), 9);
        assert_eq!(format!("{staged:?}"), "StagedData(9 bytes)");
        for bit in 0..8 * stored.len() {
            let mut corrupted = stored.clone();
            corrupted[bit / 8] ^= 1 << (bit % 8);
            let verified =
                postcard::from_bytes::<StagedData>(&corrupted).is_ok_and(|read| read.verified().is_some());
            assert!(!verified, "bit {bit}");
        }
    }
}
