//! Whether a chain is what it was.

use std::collections::BTreeSet;

use super::{Chain, Head, Record, Sealed, hash_of};

/// The first thing that is wrong with a chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    /// A record is not what was written.
    #[error("record {0} was changed")]
    Changed(u64),
    /// A record is not there, and later ones are.
    #[error("record {0} was removed")]
    Removed(u64),
    /// Another record stands where this one belongs.
    #[error("record {0} does not stand where it belongs")]
    Reordered(u64),
    /// From this record on nothing is there.
    #[error("the end was cut off, from record {0} on")]
    CutOff(u64),
    /// From this record on there is more than the chain's own end says.
    #[error("record {0} stands behind the end")]
    Beyond(u64),
}

/// Looks at the records of a chain, one after the other.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verifier {
    chain: Chain,
    /// The record that came last.
    at: Head,
    /// Whether `at` is a record that was seen, and not the one that was dropped last.
    has_seen: bool,
    fault: Option<Fault>,
}

impl Verifier {
    /// For the records that come after `dropped`: those up to it are not kept any more. [`Head::of_none`] where all are.
    pub fn after(chain: Chain, dropped: Head) -> Self {
        Self { chain, at: dropped, has_seen: false, fault: None }
    }

    /// Those up to `dropped` went meanwhile: they had been kept for long enough.
    pub fn pass(&mut self, dropped: Head) {
        if self.fault.is_none() && dropped.number > self.at.number {
            (self.at, self.has_seen) = (dropped, false);
        }
    }

    /// Looks at the next record that there is. Gives what it says, where it can be read.
    pub fn take(&mut self, sealed: &Sealed) -> Option<Record> {
        let next = self.at.number.saturating_add(1);
        let record = Record::decode(&sealed.record).ok();
        let is_whole = hash_of(&sealed.before, &sealed.record) == sealed.hash;
        let number = match &record {
            Some(record) if is_whole && record.chain == self.chain => record.number,
            _ => {
                self.fault.get_or_insert(Fault::Changed(next));
                next
            }
        };
        match self.fault {
            // It is there after all, further behind.
            Some(Fault::Removed(missing)) if missing == number => self.fault = Some(Fault::Reordered(number)),
            Some(_) => {}
            None if number > next => self.fault = Some(Fault::Removed(next)),
            None if number < next => self.fault = Some(Fault::Reordered(number)),
            None if sealed.before != self.at.hash => {
                // This one is whole and knows another hash of the one before: that was written anew.
                self.fault = Some(Fault::Changed(if self.has_seen { self.at.number } else { number }));
            }
            None => {}
        }
        (self.at, self.has_seen) = (Head { number, hash: sealed.hash }, true);
        record
    }

    /// After the last record: whether all is as it was, up to the end that the chain says it has.
    ///
    /// # Errors
    /// What is wrong, by the first record that it concerns.
    pub fn end(self, head: Head) -> Result<(), Fault> {
        match self.fault {
            Some(fault) => Err(fault),
            None if self.at.number < head.number => Err(Fault::CutOff(self.at.number.saturating_add(1))),
            None if self.at.number > head.number => Err(Fault::Beyond(head.number.saturating_add(1))),
            None if self.at.hash != head.hash => Err(Fault::Changed(head.number)),
            None => Ok(()),
        }
    }
}

/// Heads that were noted elsewhere, and have to be found again.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Noted(BTreeSet<(u64, super::Hash)>);

impl Noted {
    /// These.
    pub fn new(heads: impl IntoIterator<Item = Head>) -> Self {
        Self(heads.into_iter().map(|head| (head.number, head.hash)).collect())
    }

    /// A chain has this record, or had it as its last one that is not kept any more.
    pub fn see(&mut self, head: &Head) {
        self.0.remove(&(head.number, head.hash));
    }

    /// Those that no chain has.
    pub fn missing(&self) -> impl Iterator<Item = Head> + '_ {
        self.0.iter().map(|(number, hash)| Head { number: *number, hash: *hash })
    }
}
