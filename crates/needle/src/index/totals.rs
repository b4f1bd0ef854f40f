//! What an index says of all its needles together.

use super::Lengths;
use crate::{Index, NameHash};

/// Of the needles of one volume: how many, sums over their names, and how long they are at most.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Totals {
    /// Order-free sums over the names of each shard.
    pub(crate) digests: Vec<u64>,
    /// The same over all of them.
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
    /// Order-free sums over the names that each shard holds: equal on replicas that hold the same.
    pub fn digests(&self) -> &[u64] {
        &self.digests
    }

    /// The same over all names, in one number.
    pub fn digest(&self) -> u64 {
        self.digest
    }

    /// How many needles.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(super) fn came(&mut self, name: NameHash, class: u8, length: u32) {
        self.lengths.saw(class, length);
        self.len += 1;
        self.toggle(name);
    }

    pub(super) fn went(&mut self, name: NameHash) {
        self.len = self.len.saturating_sub(1);
        self.toggle(name);
    }

    fn toggle(&mut self, name: NameHash) {
        if let Some(digest) = self.digests.get_mut(usize::from(name.shard)) {
            *digest ^= name.digest();
            self.digest ^= name.digest();
        }
    }
}
