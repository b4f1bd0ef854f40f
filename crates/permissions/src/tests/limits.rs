//! Tests that reaching a limit never grants access, in particular through a partly evaluated exclusion.

use super::memory::Memory;
use super::{id, object, set, tuple};
use crate::check::{Decision, Limits, Permissions};
use crate::model::{Definition, Model, Rewrite, SubjectType};
use crate::tuple::{Grant, Kind, Relation, Subject, Tuple};

const WIDE: Limits = Limits { depth: 100, breadth: 1_000, reads: 100_000 };
const BLOCKED: Relation = Relation(7);

/// A model with group members, and with viewers minus blocked principals.
fn model() -> Model {
    let members = SubjectType::Sets(Kind::Group, Relation::MEMBER);
    let define = |kind, relation, rewrite| Definition {
        kind,
        relation,
        accepts: vec![SubjectType::Principals, members],
        rewrite,
    };
    let open = Rewrite::Exclusion(Box::new(Rewrite::Direct), Box::new(Rewrite::Computed(BLOCKED)));
    Model::new(vec![
        define(Kind::Group, Relation::MEMBER, Rewrite::Direct),
        define(Kind::Entry, BLOCKED, Rewrite::Direct),
        define(Kind::Entry, Relation::VIEWER, open),
    ])
    .unwrap()
}

fn group_in(outer: u8, inner: u8) -> (Tuple, Grant) {
    let members = Subject::Set(set(object(Kind::Group, inner), Relation::MEMBER));
    tuple(object(Kind::Group, outer), Relation::MEMBER, members)
}

fn view(memory: &Memory, principal_number: u8, limits: Limits) -> Decision {
    let model = model();
    let permissions = Permissions { model: &model, tuples: memory, now_ms: 0, limits };
    permissions.check(id(principal_number), &set(object(Kind::Entry, 1), Relation::VIEWER)).unwrap()
}

/// Principal 1 is a viewer of entry 1, but is blocked through `depth` nested groups that come after `breadth`
/// other groups.
fn blocked(depth: u8, breadth: u8) -> Memory {
    let entry = object(Kind::Entry, 1);
    let first = |number| Subject::Set(set(object(Kind::Group, number), Relation::MEMBER));
    let chain = (0..depth).map(|n| group_in(100 + n, 101 + n));
    let others = (100 - breadth..=100).map(|n| tuple(entry, BLOCKED, first(n)));
    let last = tuple(object(Kind::Group, 100 + depth), Relation::MEMBER, Subject::Principal(id(1)));
    let open = [1, 2]
        .map(|principal_number| tuple(entry, Relation::VIEWER, Subject::Principal(id(principal_number))));
    chain.chain(others).chain(open).chain([last]).collect()
}

#[test]
fn exclusion_holds_under_every_limit() {
    let memory = blocked(20, 30);
    assert_eq!(view(&memory, 1, WIDE), Decision::Denied);
    assert_eq!(view(&memory, 2, WIDE), Decision::Allowed);
    let mut undecided = 0;
    for limit in 0..200 {
        for limits in [
            Limits { depth: limit, ..WIDE },
            Limits { breadth: limit, ..WIDE },
            Limits { reads: limit, ..WIDE },
        ] {
            let decision = view(&memory, 1, limits);
            assert!(!decision.is_allowed(), "{limits:?}");
            undecided += u32::from(decision == Decision::Undecided);
        }
    }
    assert!(undecided > 50, "the limits were reached {undecided} times");
}

#[test]
fn groups_beyond_limits_grant_nothing() {
    let entry = object(Kind::Entry, 1);
    let members = |number| Subject::Set(set(object(Kind::Group, number), Relation::MEMBER));
    let principal = |group| tuple(object(Kind::Group, group), Relation::MEMBER, Subject::Principal(id(1)));
    // Groups 1 to 10 are nested below the entry.
    let deep: Memory = (1..10)
        .map(|n| group_in(n, n + 1))
        .chain([tuple(entry, Relation::VIEWER, members(1)), principal(10)])
        .collect();
    assert_eq!(view(&deep, 1, Limits { depth: 10, ..WIDE }), Decision::Allowed);
    assert_eq!(view(&deep, 1, Limits { depth: 9, ..WIDE }), Decision::Undecided);
    // Groups 1 to 10 are all direct viewers.
    let broad: Memory =
        (1..=10).map(|n| tuple(entry, Relation::VIEWER, members(n))).chain([principal(10)]).collect();
    assert_eq!(view(&broad, 1, Limits { breadth: 10, ..WIDE }), Decision::Allowed);
    assert_eq!(view(&broad, 1, Limits { breadth: 9, ..WIDE }), Decision::Undecided);
    // A principal in no group is `Denied`, not `Undecided`.
    assert_eq!(view(&broad, 2, WIDE), Decision::Denied);
}

#[test]
fn cyclic_groups_have_linear_cost() {
    // The number of paths is factorial, so a search that followed each one would never finish.
    let all = (0..40).flat_map(|outer| (0..40).map(move |inner| group_in(outer, inner)));
    let entry = tuple(
        object(Kind::Entry, 1),
        Relation::VIEWER,
        Subject::Set(set(object(Kind::Group, 0), Relation::MEMBER)),
    );
    let memory: Memory = all.chain([entry]).collect();
    assert_eq!(view(&memory, 1, WIDE), Decision::Denied);
    assert!(memory.lookups.get() < 100, "{} lookups", memory.lookups.get());
}
