//! Aggregate values of an index.

use super::Lengths;
use crate::{Index, NeedleIdHash};

/// The needle count, digests of needle ids (key and cookie) and length bounds of one volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Totals {
    /// One digest per shard.
    pub(crate) digests: Vec<u64>,
    /// The XOR of `digests`.
    pub(crate) digest: u64,
    pub(crate) lengths: Lengths,
    pub(crate) len: usize,
}

impl Default for Totals {
    fn default() -> Self {
        Self { digests: vec![0; Index::SHARDS], digest: 0, lengths: Lengths::default(), len: 0 }
    }
}

impl Totals {
    /// An order-independent digest of the needle ids in each shard. Replicas with the same needles have equal
    /// digests.
    pub fn digests(&self) -> &[u64] {
        &self.digests
    }

    /// An order-independent digest of all names.
    pub fn digest(&self) -> u64 {
        self.digest
    }

    /// The number of needles.
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(super) fn record_insert(&mut self, name: NeedleIdHash, length_class: u8, length: u32) {
        self.lengths.record(length_class, length);
        self.len += 1;
        self.toggle(name);
    }

    pub(super) fn record_removal(&mut self, name: NeedleIdHash) {
        self.len = self.len.saturating_sub(1);
        self.toggle(name);
    }

    fn toggle(&mut self, name: NeedleIdHash) {
        if let Some(digest) = self.digests.get_mut(usize::from(name.shard)) {
            *digest ^= name.digest();
            self.digest ^= name.digest();
        }
    }
}
