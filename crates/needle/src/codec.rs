//! Sequential encoding and decoding of fields, without slice indexing that could panic.

/// Reads fixed fields from the front of a slice.
pub(crate) struct FieldReader<'a>(pub &'a [u8]);

impl<'a> FieldReader<'a> {
    pub fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (head, rest) = self.0.split_first_chunk::<N>()?;
        self.0 = rest;
        Some(*head)
    }

    pub fn bytes(&mut self, len: usize) -> Option<&'a [u8]> {
        let (head, rest) = self.0.split_at_checked(len)?;
        self.0 = rest;
        Some(head)
    }

    pub fn u8(&mut self) -> Option<u8> {
        self.array::<1>().map(|[b]| b)
    }

    pub fn u16(&mut self) -> Option<u16> {
        self.array().map(u16::from_le_bytes)
    }

    pub fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_le_bytes)
    }

    pub fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_le_bytes)
    }

    pub fn u128_be(&mut self) -> Option<u128> {
        self.array().map(u128::from_be_bytes)
    }
}

/// Writes fields to the front of a slice, which must be large enough.
pub(crate) struct FieldWriter<'a>(pub &'a mut [u8]);

impl FieldWriter<'_> {
    pub fn put(&mut self, bytes: &[u8]) {
        if let Some((target, rest)) = std::mem::take(&mut self.0).split_at_mut_checked(bytes.len()) {
            target.copy_from_slice(bytes);
            self.0 = rest;
        }
    }
}

/// Appends the CRC32C of `bytes`.
pub(crate) fn push_crc(bytes: &mut Vec<u8>) {
    let crc = crc32c::crc32c(bytes);
    bytes.extend_from_slice(&crc.to_le_bytes());
}

/// Verifies a trailing CRC32C and returns the bytes before it.
pub(crate) fn verify_crc(bytes: &[u8]) -> Option<&[u8]> {
    let (body, crc) = bytes.split_last_chunk::<4>()?;
    (crc32c::crc32c(body) == u32::from_le_bytes(*crc)).then_some(body)
}

pub(crate) fn all_zero(bytes: &[u8]) -> bool {
    // Compare 16 bytes at a time: the input is usually a long run of zeros.
    let (words, rest) = bytes.as_chunks::<16>();
    words.iter().all(|w| u128::from_ne_bytes(*w) == 0) && rest.iter().all(|b| *b == 0)
}
