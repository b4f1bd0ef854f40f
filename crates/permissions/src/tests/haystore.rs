//! Tests of the access that Haystore's model grants.

use super::memory::Memory;
use super::{id, object, set, tuple};
use crate::check::{Decision, Limits, Permissions};
use crate::expand::Expanded;
use crate::model::haystore;
use crate::tuple::{Grant, Kind, Object, Relation, Subject, Tuple, Userset};

const LIMITS: Limits = Limits { depth: 50, breadth: 50, reads: 1_000 };
const ALL: [Relation; 3] = [Relation::OWNER, Relation::EDITOR, Relation::VIEWER];

fn entry(number: u8) -> Object {
    object(Kind::Entry, number)
}

fn members(kind: Kind, number: u8) -> Subject {
    Subject::Set(set(object(kind, number), Relation::MEMBER))
}

fn principal(number: u8) -> Subject {
    Subject::Principal(id(number))
}

/// Builds a chain of nested directories, with entry 1 as the root.
fn folders(to: u8) -> impl Iterator<Item = (Tuple, Grant)> {
    (2..=to).map(|n| tuple(entry(n), Relation::PARENT, Subject::Object(entry(n - 1))))
}

/// Returns the relations that `principal_number` has to an entry at `now_ms`.
fn has_at(memory: &Memory, principal_number: u8, userset: Object, now_ms: u64) -> Vec<Relation> {
    let model = haystore().unwrap();
    let permissions = Permissions { model: &model, tuples: memory, now_ms, limits: LIMITS };
    let decided =
        permissions.check_all(id(principal_number), &ALL.map(|relation| set(userset, relation))).unwrap();
    assert!(!decided.contains(&Decision::Undecided));
    ALL.into_iter().zip(decided).filter(|(_, d)| d.is_allowed()).map(|(relation, _)| relation).collect()
}

fn has(memory: &Memory, principal_number: u8, userset: Object) -> Vec<Relation> {
    has_at(memory, principal_number, userset, 0)
}

#[test]
fn stronger_relations_imply_weaker() {
    let memory: Memory = [
        tuple(entry(1), Relation::OWNER, principal(1)),
        tuple(entry(1), Relation::EDITOR, principal(2)),
        tuple(entry(1), Relation::VIEWER, principal(3)),
    ]
    .into_iter()
    .collect();
    assert_eq!(has(&memory, 1, entry(1)), ALL);
    assert_eq!(has(&memory, 2, entry(1)), [Relation::EDITOR, Relation::VIEWER]);
    assert_eq!(has(&memory, 3, entry(1)), [Relation::VIEWER]);
    assert_eq!(has(&memory, 4, entry(1)), []);
    assert_eq!(has(&memory, 1, entry(2)), []);
}

#[test]
fn grants_are_inherited_only_downwards() {
    let shared = tuple(entry(3), Relation::EDITOR, principal(1));
    let mut memory: Memory = folders(6).chain([shared]).collect();
    for below in 3..=6 {
        assert_eq!(has(&memory, 1, entry(below)), [Relation::EDITOR, Relation::VIEWER]);
    }
    assert_eq!(has(&memory, 1, entry(2)), []);
    memory.remove(&shared.0);
    assert_eq!(has(&memory, 1, entry(6)), []);
}

#[test]
fn nested_groups_and_tenants_give_access() {
    let of_group = |group, subject| tuple(object(Kind::Group, group), Relation::MEMBER, subject);
    let memory: Memory = [
        tuple(entry(1), Relation::VIEWER, members(Kind::Group, 1)),
        tuple(entry(1), Relation::EDITOR, members(Kind::Tenant, 1)),
        of_group(1, members(Kind::Group, 2)),
        of_group(2, members(Kind::Group, 3)),
        // This closes a cycle of groups.
        of_group(3, members(Kind::Group, 1)),
        of_group(3, principal(1)),
        tuple(object(Kind::Tenant, 1), Relation::MEMBER, principal(2)),
    ]
    .into_iter()
    .collect();
    assert_eq!(has(&memory, 1, entry(1)), [Relation::VIEWER]);
    assert_eq!(has(&memory, 2, entry(1)), [Relation::EDITOR, Relation::VIEWER]);
    assert_eq!(has(&memory, 3, entry(1)), []);
}

#[test]
fn grants_and_memberships_expire() {
    let until = |end, (tuple, _): (Tuple, Grant)| (tuple, Grant { expires_ms: Some(end) });
    let memory: Memory = [
        until(100, tuple(entry(1), Relation::VIEWER, principal(1))),
        until(200, tuple(entry(1), Relation::VIEWER, members(Kind::Group, 1))),
        until(150, tuple(object(Kind::Group, 1), Relation::MEMBER, principal(2))),
    ]
    .into_iter()
    .collect();
    assert_eq!(has_at(&memory, 1, entry(1), 99), [Relation::VIEWER]);
    assert_eq!(has_at(&memory, 1, entry(1), 100), []);
    assert_eq!(has_at(&memory, 2, entry(1), 149), [Relation::VIEWER]);
    assert_eq!(has_at(&memory, 2, entry(1), 150), []);
}

#[test]
fn public_grant_allows_only_viewing() {
    let memory: Memory = folders(3).chain([tuple(entry(2), Relation::VIEWER, Subject::Everybody)]).collect();
    assert_eq!(has(&memory, 9, entry(3)), [Relation::VIEWER]);
    assert_eq!(has(&memory, 9, entry(1)), []);
}

#[test]
fn lists_subjects_and_objects() {
    let group = object(Kind::Group, 1);
    let memory: Memory = folders(4)
        .chain([
            tuple(entry(2), Relation::VIEWER, members(Kind::Group, 1)),
            tuple(group, Relation::MEMBER, principal(7)),
            tuple(entry(4), Relation::OWNER, principal(8)),
        ])
        .collect();
    let model = haystore().unwrap();
    let permissions = Permissions { model: &model, tuples: &memory, now_ms: 0, limits: LIMITS };
    let viewers = permissions.list_subjects(&set(entry(4), Relation::VIEWER)).unwrap();
    assert_eq!((viewers.principals, viewers.everybody, viewers.complete), (vec![id(7), id(8)], false, true));
    let viewed = permissions.list_objects(id(7), Kind::Entry, Relation::VIEWER).unwrap();
    assert_eq!((viewed.objects, viewed.complete), (vec![entry(2), entry(3), entry(4)], true));

    let why = permissions.expand(&set(entry(4), Relation::VIEWER)).unwrap().unwrap();
    let expected = Expanded::Union(vec![
        Expanded::Named { subjects: vec![], more: false },
        Expanded::Set(set(entry(4), Relation::EDITOR)),
        Expanded::Through { sets: vec![set(entry(3), Relation::VIEWER)], more: false },
    ]);
    assert_eq!(why, expected);
    assert_eq!(permissions.expand(&set(group, Relation::OWNER)).unwrap(), None);
}

#[test]
fn direct_grant_costs_one_lookup() {
    let memory: Memory = folders(5).chain([tuple(entry(5), Relation::VIEWER, principal(1))]).collect();
    let model = haystore().unwrap();
    let permissions = Permissions { model: &model, tuples: &memory, now_ms: 0, limits: LIMITS };
    let userset = Userset { object: entry(5), relation: Relation::VIEWER };
    assert_eq!(permissions.check(id(1), &userset), Ok(Decision::Allowed));
    assert_eq!(memory.lookups.get(), 1);
}
