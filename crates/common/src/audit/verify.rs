//! Verifies that an audit chain has not been tampered with.

use std::collections::BTreeSet;

use super::{Chain, ChainedRecord, Head, Record, chained_hash};

/// The first inconsistency found in a chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    /// The record differs from what was written.
    #[error("record {0} was changed")]
    Changed(u64),
    /// The record is missing, but later ones exist.
    #[error("record {0} was removed")]
    Removed(u64),
    /// The record is out of order.
    #[error("record {0} is out of order")]
    Reordered(u64),
    /// This record and all later ones are missing.
    #[error("record {0} and all later records were removed")]
    CutOff(u64),
    /// This record and any later ones lie past the chain's stored head.
    #[error("record {0} lies past the end of the chain")]
    PastHead(u64),
}

/// Verifies the records of a chain one at a time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verifier {
    chain: Chain,
    /// The most recent record.
    last: Head,
    /// Whether `last` is a record that was examined, rather than the last expired one.
    last_was_verified: bool,
    fault: Option<Fault>,
}

impl Verifier {
    /// Verifies the records after `last_expired`, the last expired record. Pass [`Head::empty_chain`] if none has
    /// expired.
    pub fn after(chain: Chain, last_expired: Head) -> Self {
        Self { chain, last: last_expired, last_was_verified: false, fault: None }
    }

    /// Skips the records up to `last_expired`, which expired during the verification.
    pub fn skip_expired(&mut self, last_expired: Head) {
        if self.fault.is_none() && last_expired.number > self.last.number {
            (self.last, self.last_was_verified) = (last_expired, false);
        }
    }

    /// Verifies the next stored record, and returns it if it can be decoded.
    pub fn verify_next(&mut self, chained: &ChainedRecord) -> Option<Record> {
        let next = self.last.number.saturating_add(1);
        let record = Record::decode(&chained.record).ok();
        let is_intact = chained_hash(&chained.before, &chained.record) == chained.hash;
        let number = match &record {
            Some(record) if is_intact && record.chain == self.chain => record.number,
            _ => {
                self.fault.get_or_insert(Fault::Changed(next));
                next
            }
        };
        match self.fault {
            // The missing record appears later in the chain.
            Some(Fault::Removed(missing)) if missing == number => self.fault = Some(Fault::Reordered(number)),
            Some(_) => {}
            None if number > next => self.fault = Some(Fault::Removed(next)),
            None if number < next => self.fault = Some(Fault::Reordered(number)),
            None if chained.before != self.last.hash => {
                // This record is intact but expects a different previous hash, so its predecessor was
                // rewritten.
                self.fault =
                    Some(Fault::Changed(if self.last_was_verified { self.last.number } else { number }));
            }
            None => {}
        }
        (self.last, self.last_was_verified) = (Head { number, hash: chained.hash }, true);
        record
    }

    /// Finishes after the last record, checking that the chain ends at its stored `head`.
    ///
    /// # Errors
    /// Returns the fault of the first affected record.
    pub fn end(self, head: Head) -> Result<(), Fault> {
        match self.fault {
            Some(fault) => Err(fault),
            None if self.last.number < head.number => Err(Fault::CutOff(self.last.number.saturating_add(1))),
            None if self.last.number > head.number => Err(Fault::PastHead(head.number.saturating_add(1))),
            None if self.last.hash != head.hash => Err(Fault::Changed(head.number)),
            None => Ok(()),
        }
    }
}

/// Heads that were saved elsewhere and must still be found in a chain.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SavedHeads(BTreeSet<(u64, super::Hash)>);

impl SavedHeads {
    pub fn new(heads: impl IntoIterator<Item = Head>) -> Self {
        Self(heads.into_iter().map(|head| (head.number, head.hash)).collect())
    }

    /// Marks `head` as found: a chain contains this record, or has it as its last expired record.
    pub fn mark_found(&mut self, head: &Head) {
        self.0.remove(&(head.number, head.hash));
    }

    /// Returns the heads that were not found in any chain.
    pub fn missing(&self) -> impl Iterator<Item = Head> + '_ {
        self.0.iter().map(|(number, hash)| Head { number: *number, hash: *hash })
    }
}
