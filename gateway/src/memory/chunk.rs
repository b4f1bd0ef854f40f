//! A complete chunk in memory.

use std::sync::Arc;

use bytes::Bytes;
use hay_common::encryption::RequiredEncryption;
use hay_common::ids::ContentHash;
use hay_common::model::Codec;

use super::gauge::GaugeGuard;
use super::uploads::{Allocation, MemoryGuard};
use crate::encryption::format::ContentKey;

/// A complete chunk in memory, with its memory reservation.
pub(crate) struct BufferedChunk {
    /// The chunk's bytes, as received until they are encoded for storage.
    pub(crate) data: Bytes,
    /// The SHA-256 of the received bytes, if it was computed while they arrived.
    pub(crate) known_hash: Option<ContentHash>,
    /// The current encoding of `data`.
    pub(crate) codec: Codec,
    /// The encryption that the filer requires before the data leaves the gateway. Set by the code that
    /// queried the filer.
    pub(crate) required_encryption: Option<Box<RequiredEncryption>>,
    /// The key that decrypts `data`, if it is encrypted.
    pub(crate) key: Option<ContentKey>,
    /// Whether the chunk ended at a boundary or the size limit, so that more chunks may follow.
    pub(crate) at_boundary: bool,
    /// Released once the chunk is stored and referenced. `None` if it arrived as one frame in the
    /// connection's buffer.
    pub(crate) allocation: Option<Allocation>,
    /// Accounts for memory that `allocation` does not cover.
    pub(crate) _charge: Option<GaugeGuard>,
}

impl BufferedChunk {
    /// Wraps unencoded bytes.
    pub(crate) fn new(data: Bytes, allocation: Option<Allocation>, charge: Option<GaugeGuard>) -> Self {
        Self {
            data,
            known_hash: None,
            codec: Codec::PLAIN,
            required_encryption: None,
            key: None,
            at_boundary: false,
            allocation,
            _charge: charge,
        }
    }

    /// Keeps the memory charged even after the chunk is dropped. For threads that work on its bytes.
    pub(crate) fn memory_guard(&self) -> Option<Arc<MemoryGuard>> {
        self.allocation.as_ref().map(Allocation::memory_guard)
    }

    /// Replaces the data with another encoding of the same content.
    pub(crate) fn recode(&mut self, codec: Codec, data: Bytes) {
        (self.codec, self.data) = (codec, data);
    }
}
