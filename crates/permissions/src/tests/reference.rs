//! Naive reference implementation. It recomputes the full membership table until nothing changes.
//!
//! Exclusions use alternating fixpoints (van Gelder 1989): the table is over- and underestimated in turn
//! until both estimates agree. This does not depend on the evaluation order that `Model` assumes, and so
//! shows that every accepted model has a unique answer.

use crate::model::{Model, Rewrite};
use crate::tuple::{Grant, Object, Relation, Subject, Tuple, Userset};

/// A bit set of principals. Bits 0 to 6 are the principals with those ids, and the highest bit represents all
/// others.
pub type PrincipalSet = u8;
pub const UNNAMED: PrincipalSet = 0x80;

/// Exclusive upper bound of object ids and relation numbers.
const NUMBERS: usize = 8;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Table([PrincipalSet; 4 * NUMBERS * NUMBERS]);

fn index(userset: &Userset) -> usize {
    let (object, relation) = (usize::from(userset.object.id.0[15]), usize::from(userset.relation.0));
    assert!(object < NUMBERS && relation < NUMBERS);
    ((userset.object.kind as usize - 1) * NUMBERS + object) * NUMBERS + relation
}

impl Table {
    pub fn members(&self, userset: &Userset) -> PrincipalSet {
        self.0[index(userset)]
    }
}

pub struct World<'w> {
    pub model: &'w Model,
    pub objects: &'w [Object],
    /// The unexpired tuples that the model accepts.
    pub tuples: Vec<Tuple>,
}

impl<'w> World<'w> {
    pub fn new(model: &'w Model, objects: &'w [Object], tuples: &[(Tuple, Grant)], now_ms: u64) -> Self {
        let valid = tuples.iter().filter(|(tuple, grant)| {
            model.accepts(tuple) && grant.expires_ms.is_none_or(|expires_ms| expires_ms > now_ms)
        });
        Self { model, objects, tuples: valid.map(|(tuple, _)| *tuple).collect() }
    }

    /// Computes the members of every userset.
    pub fn table(&self) -> Table {
        let mut lower_bound = Table([0; 4 * NUMBERS * NUMBERS]);
        loop {
            let upper_bound = self.least_fixpoint(&lower_bound);
            let next = self.least_fixpoint(&upper_bound);
            if next == upper_bound {
                return next;
            }
            assert_ne!(next, lower_bound, "the model has no unique solution");
            lower_bound = next;
        }
    }

    /// Computes the least fixpoint, evaluating excluded operands against `other`.
    fn least_fixpoint(&self, other: &Table) -> Table {
        let mut table = Table([0; 4 * NUMBERS * NUMBERS]);
        loop {
            let mut changed = false;
            for definition in self.model.definitions() {
                for object in self.objects.iter().filter(|o| o.kind == definition.kind) {
                    let userset = Userset { object: *object, relation: definition.relation };
                    let members = self.evaluate(&definition.rewrite, &userset, &table, other);
                    changed |= members != table.members(&userset);
                    table.0[index(&userset)] = members;
                }
            }
            if !changed {
                return table;
            }
        }
    }

    fn evaluate(&self, rewrite: &Rewrite, userset: &Userset, table: &Table, other: &Table) -> PrincipalSet {
        let subjects_of = |relation: Relation| {
            let selected = Userset { relation, ..*userset };
            self.tuples.iter().filter(move |tuple| tuple.userset == selected).map(|tuple| tuple.subject)
        };
        match rewrite {
            Rewrite::Direct => subjects_of(userset.relation).fold(0, |members, subject| match subject {
                Subject::Everybody => 0xff,
                Subject::Set(set) => members | table.members(&set),
                Subject::Object(_) => members,
                Subject::Principal(id) => members | 1 << id.0[15],
            }),
            Rewrite::Computed(relation) => table.members(&Userset { relation: *relation, ..*userset }),
            Rewrite::Through { tupleset, relation } => {
                subjects_of(*tupleset).fold(0, |members, subject| match subject {
                    Subject::Object(object) => {
                        members | table.members(&Userset { object, relation: *relation })
                    }
                    _ => members,
                })
            }
            Rewrite::Union(all) => {
                all.iter().fold(0, |members, one| members | self.evaluate(one, userset, table, other))
            }
            Rewrite::Intersection(left, right) => {
                self.evaluate(left, userset, table, other) & self.evaluate(right, userset, table, other)
            }
            Rewrite::Exclusion(left, right) => {
                self.evaluate(left, userset, table, other) & !self.evaluate(right, userset, other, table)
            }
        }
    }
}
