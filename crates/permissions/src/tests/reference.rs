//! Naive reference implementation. It recomputes the full membership table until nothing changes.
//!
//! Exclusions use alternating fixpoints (van Gelder 1989): the table is over- and underestimated in turn
//! until both estimates agree. This does not depend on the evaluation order that `Model` assumes, and so
//! shows that every accepted model has a unique answer.

use crate::model::{Model, Rewrite};
use crate::tuple::{Grant, Object, Relation, Subject, Tuple, Userset};

/// A bit set of principals. Bits 0 to 6 are the principals with those ids, and the highest bit represents all
/// others.
pub type Who = u8;
pub const STRANGER: Who = 0x80;

/// Exclusive upper bound of object ids and relation numbers.
const NUMBERS: usize = 8;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Table([Who; 4 * NUMBERS * NUMBERS]);

fn place(of: &Userset) -> usize {
    let (object, relation) = (usize::from(of.object.id.0[15]), usize::from(of.relation.0));
    assert!(object < NUMBERS && relation < NUMBERS);
    ((of.object.kind as usize - 1) * NUMBERS + object) * NUMBERS + relation
}

impl Table {
    pub fn who(&self, of: &Userset) -> Who {
        self.0[place(of)]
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
        let good = tuples.iter().filter(|(tuple, grant)| {
            model.takes(tuple) && grant.expires_ms.is_none_or(|expires_ms| expires_ms > now_ms)
        });
        Self { model, objects, tuples: good.map(|(tuple, _)| *tuple).collect() }
    }

    /// Computes the members of every userset.
    pub fn table(&self) -> Table {
        let mut too_little = Table([0; 4 * NUMBERS * NUMBERS]);
        loop {
            let too_much = self.least(&too_little);
            let next = self.least(&too_much);
            if next == too_much {
                return next;
            }
            assert_ne!(next, too_little, "the model leaves open who has what");
            too_little = next;
        }
    }

    /// Computes the least fixpoint, evaluating excluded operands against `other`.
    fn least(&self, other: &Table) -> Table {
        let mut table = Table([0; 4 * NUMBERS * NUMBERS]);
        loop {
            let mut changed = false;
            for definition in self.model.definitions() {
                for object in self.objects.iter().filter(|o| o.kind == definition.kind) {
                    let of = Userset { object: *object, relation: definition.relation };
                    let who = self.evaluate(&definition.rewrite, &of, &table, other);
                    changed |= who != table.who(&of);
                    table.0[place(&of)] = who;
                }
            }
            if !changed {
                return table;
            }
        }
    }

    fn evaluate(&self, rewrite: &Rewrite, of: &Userset, table: &Table, other: &Table) -> Who {
        let named = |relation: Relation| {
            let wanted = Userset { relation, ..*of };
            self.tuples.iter().filter(move |tuple| tuple.of == wanted).map(|tuple| tuple.subject)
        };
        match rewrite {
            Rewrite::Direct => named(of.relation).fold(0, |who, subject| match subject {
                Subject::Everybody => 0xff,
                Subject::Set(set) => who | table.who(&set),
                Subject::Object(_) => who,
                Subject::Principal(id) => who | 1 << id.0[15],
            }),
            Rewrite::Computed(relation) => table.who(&Userset { relation: *relation, ..*of }),
            Rewrite::Through { by, relation } => named(*by).fold(0, |who, subject| match subject {
                Subject::Object(object) => who | table.who(&Userset { object, relation: *relation }),
                _ => who,
            }),
            Rewrite::Union(all) => all.iter().fold(0, |who, one| who | self.evaluate(one, of, table, other)),
            Rewrite::Intersection(left, right) => {
                self.evaluate(left, of, table, other) & self.evaluate(right, of, table, other)
            }
            Rewrite::Exclusion(left, right) => {
                self.evaluate(left, of, table, other) & !self.evaluate(right, of, other, table)
            }
        }
    }
}
