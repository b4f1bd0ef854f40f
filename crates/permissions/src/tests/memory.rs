//! In-memory tuple store, indexed by object and by subject.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::ops::Bound::{Excluded, Included, Unbounded};

use crate::tuple::{
    Grant, Id, Kind, Object, Relation, ReverseTuples, Subject, SubjectFilter, Tuple, Tuples, Userset,
};

#[derive(Default)]
pub struct Memory {
    forward: BTreeMap<Tuple, Grant>,
    reverse: BTreeSet<(Subject, Userset)>,
    /// Number of lookups so far.
    pub lookups: Cell<u32>,
}

impl FromIterator<(Tuple, Grant)> for Memory {
    fn from_iter<I: IntoIterator<Item = (Tuple, Grant)>>(tuples: I) -> Self {
        let mut memory = Self::default();
        for (tuple, grant) in tuples {
            memory.forward.insert(tuple, grant);
            memory.reverse.insert((tuple.subject, tuple.userset));
        }
        memory
    }
}

impl Memory {
    pub fn remove(&mut self, tuple: &Tuple) {
        assert!(self.forward.remove(tuple).is_some());
        assert!(self.reverse.remove(&(tuple.subject, tuple.userset)));
    }

    fn count_lookup(&self) {
        self.lookups.set(self.lookups.get() + 1);
    }
}

const LAST: Userset =
    Userset { object: Object { kind: Kind::Namespace, id: Id([0xff; 16]) }, relation: Relation(0xff) };

impl Tuples for Memory {
    type Error = Infallible;

    fn find(&self, tuple: &Tuple) -> Result<Option<Grant>, Infallible> {
        self.count_lookup();
        Ok(self.forward.get(tuple).copied())
    }

    fn subjects(
        &self,
        userset: &Userset,
        filter: SubjectFilter,
        after: Option<&Subject>,
        max: usize,
        page: &mut Vec<(Subject, Grant)>,
    ) -> Result<(), Infallible> {
        self.count_lookup();
        let from = after.map_or(Included(Subject::Everybody), |after| Excluded(*after));
        let from = from.map(|subject| Tuple { userset: *userset, subject });
        let all = self.forward.range((from, Unbounded)).take_while(|(tuple, _)| tuple.userset == *userset);
        let selected = all.take_while(|(tuple, _)| {
            filter == SubjectFilter::All || !matches!(tuple.subject, Subject::Principal(_))
        });
        page.extend(selected.take(max).map(|(tuple, grant)| (tuple.subject, *grant)));
        Ok(())
    }
}

impl ReverseTuples for Memory {
    fn usersets_of(
        &self,
        subject: &Subject,
        after: Option<&Userset>,
        max: usize,
        page: &mut Vec<(Userset, Grant)>,
    ) -> Result<(), Infallible> {
        self.count_lookup();
        let first = Userset { object: Object { kind: Kind::Entry, id: Id([0; 16]) }, relation: Relation(0) };
        let from = after.map_or(Included(first), |after| Excluded(*after)).map(|userset| (*subject, userset));
        for (subject, userset) in self.reverse.range((from, Included((*subject, LAST)))).take(max) {
            page.push((*userset, self.forward[&Tuple { userset: *userset, subject: *subject }]));
        }
        Ok(())
    }
}
