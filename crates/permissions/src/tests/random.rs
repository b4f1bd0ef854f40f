//! Compares the engine with the reference implementation on random models and tuples. `HAY_SEEDS` sets the
//! number of seeds, and `HAY_FIRST_SEED` the first.

use super::memory::Memory;
use super::reference::{STRANGER, Table, World};
use super::{id, object, set};
use crate::check::{Decision, Limits, Permissions};
use crate::model::{Definition, Model, Rewrite, Taken};
use crate::tuple::{Grant, Kind, Object, Relation, Subject, Tuple, Userset};

/// Takes about three seconds in `make test`.
const SEEDS: u64 = 60_000;
const NOW_MS: u64 = 1_000;
const PRINCIPALS: u8 = 4;
const RELATIONS: u8 = 4;
const NO_LIMITS: Limits = Limits { depth: 10_000, breadth: 10_000, reads: 1_000_000 };

/// A SplitMix64 random number generator.
struct Dice(u64);

impl Dice {
    fn below(&mut self, end: u8) -> u8 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) % u64::from(end)) as u8
    }

    fn one_in(&mut self, many: u8) -> bool {
        self.below(many) == 0
    }

    fn of<'a, T>(&mut self, all: &'a [T]) -> &'a T {
        &all[usize::from(self.below(all.len() as u8))]
    }

    fn kind(&mut self) -> Kind {
        // Fewer kinds give a more connected graph.
        *self.of(&[Kind::Entry, Kind::Entry, Kind::Group, Kind::Group, Kind::Tenant])
    }

    fn relation(&mut self) -> Relation {
        Relation(self.below(RELATIONS))
    }

    fn rewrite(&mut self, depth: u8) -> Rewrite {
        let deeper = if depth == 0 { 4 } else { 9 };
        match self.below(deeper) {
            0 | 1 => Rewrite::Direct,
            2 => Rewrite::Computed(self.relation()),
            3 => Rewrite::Through { by: self.relation(), relation: self.relation() },
            4..=6 => {
                let count = 1 + self.below(3);
                Rewrite::Union((0..count).map(|_| self.rewrite(depth - 1)).collect())
            }
            7 => Rewrite::Intersection(Box::new(self.rewrite(depth - 1)), Box::new(self.rewrite(depth - 1))),
            _ => Rewrite::Exclusion(Box::new(self.rewrite(depth - 1)), Box::new(self.rewrite(depth - 1))),
        }
    }

    fn taken(&mut self) -> Vec<Taken> {
        let mut takes = Vec::new();
        if !self.one_in(5) {
            takes.push(Taken::Principals);
        }
        if self.one_in(6) {
            takes.push(Taken::Everybody);
        }
        for _ in 0..self.below(3) {
            takes.push(Taken::Sets(self.kind(), self.relation()));
        }
        for _ in 0..self.below(3) {
            takes.push(Taken::Objects(self.kind()));
        }
        takes
    }

    /// Returns a valid model and the number of invalid ones generated before it.
    fn model(&mut self) -> (Model, u32) {
        let mut refused = 0;
        loop {
            let mut definitions = Vec::new();
            for kind in [Kind::Entry, Kind::Group, Kind::Tenant] {
                for relation in 0..RELATIONS {
                    let (takes, rewrite) = (self.taken(), self.rewrite(2));
                    definitions.push(Definition { kind, relation: Relation(relation), takes, rewrite });
                }
            }
            match Model::new(definitions) {
                Ok(model) => return (model, refused),
                Err(_) => refused += 1,
            }
        }
    }

    fn tuple(&mut self, model: &Model, objects: &[Object]) -> (Tuple, Grant) {
        let definition = self.of(model.definitions());
        let among = |dice: &mut Self, kind| {
            let all: Vec<Object> = objects.iter().copied().filter(|o| o.kind == kind).collect();
            *dice.of(&all)
        };
        // Include some subjects that the relation does not accept. They must be ignored.
        let taken = match definition.takes.as_slice() {
            [] => Taken::Principals,
            some if some.contains(&Taken::Principals) && self.one_in(2) => Taken::Principals,
            _ if self.one_in(10) => Taken::Sets(self.kind(), self.relation()),
            some => *self.of(some),
        };
        let subject = match taken {
            Taken::Principals => Subject::Principal(id(self.below(PRINCIPALS))),
            Taken::Everybody => Subject::Everybody,
            Taken::Sets(kind, relation) => Subject::Set(set(among(self, kind), relation)),
            Taken::Objects(kind) => Subject::Object(among(self, kind)),
        };
        let of = set(among(self, definition.kind), definition.relation);
        let expires_ms = match self.below(8) {
            0 => Some(NOW_MS),
            1 => Some(NOW_MS + 1),
            _ => None,
        };
        (Tuple { of, subject }, Grant { expires_ms })
    }
}

/// Coverage counters, which show that the random cases are not trivial.
#[derive(Default, Debug)]
struct Seen {
    allowed: u64,
    denied: u64,
    undecided: u64,
    with_exclusion: u64,
    refused: u64,
}

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().expect(name))
}

#[test]
fn whatever_the_model_answers_are_those_of_the_reference() {
    let first = number("HAY_FIRST_SEED").unwrap_or(0);
    let count = number("HAY_SEEDS").unwrap_or(if cfg!(debug_assertions) { SEEDS / 50 } else { SEEDS });
    println!("seeds {first} to {}", first + count);
    let mut seen = Seen::default();
    for seed in first..first + count {
        one_case(seed, &mut seen);
    }
    println!("{seen:?}");
    if count >= 1_000 {
        for (what, often) in [
            ("allowed", seen.allowed),
            ("denied", seen.denied),
            ("undecided", seen.undecided),
            ("models with exclusions", seen.with_exclusion),
        ] {
            assert!(often > count / 20, "only {often} {what} in {count} cases");
        }
    }
}

fn one_case(seed: u64, seen: &mut Seen) {
    let mut dice = Dice(seed.wrapping_mul(0x5851_f42d_4c95_7f2d));
    let (model, refused) = dice.model();
    seen.refused += u64::from(refused);
    seen.with_exclusion += u64::from(model.definitions().iter().any(|d| excludes(&d.rewrite)));
    let mut objects = Vec::new();
    for kind in [Kind::Entry, Kind::Group, Kind::Tenant] {
        objects.extend((0..1 + dice.below(3)).map(|number| object(kind, number)));
    }
    // Keep tuples unique: a duplicate replaces the earlier grant.
    let mut tuples: Vec<(Tuple, Grant)> = Vec::new();
    for _ in 0..4 + dice.below(20) {
        let (tuple, grant) = dice.tuple(&model, &objects);
        tuples.retain(|(other, _)| *other != tuple);
        tuples.push((tuple, grant));
    }
    let table = World::new(&model, &objects, &tuples, NOW_MS).table();
    let memory: Memory = tuples.iter().copied().collect();
    let permissions = Permissions { model: &model, tuples: &memory, now_ms: NOW_MS, limits: NO_LIMITS };

    let sets: Vec<Userset> = (0..6).map(|_| set(*dice.of(&objects), dice.relation())).collect();
    checks(seed, &permissions, &table, (&sets, dice.below(PRINCIPALS)), seen);
    let limits =
        Limits { depth: dice.below(5).into(), breadth: dice.below(4).into(), reads: dice.below(20).into() };
    under_limits(seed, &Permissions { limits, ..permissions }, &table, (&sets, dice.below(PRINCIPALS)), seen);
    let permissions = Permissions { model: &model, tuples: &memory, now_ms: NOW_MS, limits: NO_LIMITS };
    lists(seed, &permissions, &table, (&objects, &sets[0], dice.below(PRINCIPALS)));
}

fn excludes(rewrite: &Rewrite) -> bool {
    match rewrite {
        Rewrite::Exclusion(..) => true,
        Rewrite::Union(all) => all.iter().any(excludes),
        Rewrite::Intersection(left, right) => excludes(left) || excludes(right),
        Rewrite::Direct | Rewrite::Computed(_) | Rewrite::Through { .. } => false,
    }
}

fn checks(
    seed: u64,
    permissions: &Permissions<'_, Memory>,
    table: &Table,
    (sets, who): (&[Userset], u8),
    seen: &mut Seen,
) {
    let together = permissions.check_all(id(who), sets).unwrap();
    for (of, among_others) in sets.iter().zip(together) {
        let expected = if table.who(of) & (1 << who) != 0 { Decision::Allowed } else { Decision::Denied };
        let alone = permissions.check(id(who), of).unwrap();
        assert_eq!(alone, expected, "seed {seed}: {who} in {of:?}");
        assert_eq!(among_others, expected, "seed {seed}, several at once: {who} in {of:?}");
        match expected {
            Decision::Allowed => seen.allowed += 1,
            Decision::Denied | Decision::Undecided => seen.denied += 1,
        }
    }
}

/// Checks that definite decisions are correct under any limits.
fn under_limits(
    seed: u64,
    permissions: &Permissions<'_, Memory>,
    table: &Table,
    (sets, who): (&[Userset], u8),
    seen: &mut Seen,
) {
    let limits = permissions.limits;
    for (of, decision) in sets.iter().zip(permissions.check_all(id(who), sets).unwrap()) {
        let has = table.who(of) & (1 << who) != 0;
        match decision {
            Decision::Allowed => assert!(has, "seed {seed}, {limits:?}: {who} got into {of:?}"),
            Decision::Denied => assert!(!has, "seed {seed}, {limits:?}: {who} was kept out of {of:?}"),
            Decision::Undecided => seen.undecided += 1,
        }
    }
}

fn lists(
    seed: u64,
    permissions: &Permissions<'_, Memory>,
    table: &Table,
    (objects, of, who): (&[Object], &Userset, u8),
) {
    let (kind, relation) = (of.object.kind, of.relation);
    let found = permissions.list_objects(id(who), kind, relation).unwrap();
    let has = |o: &Object| o.kind == kind && table.who(&set(*o, relation)) & (1 << who) != 0;
    let expected: Vec<Object> = objects.iter().copied().filter(has).collect();
    assert_eq!(
        (found.objects, found.complete),
        (expected, true),
        "seed {seed}: {relation} of {kind:?} by {who}"
    );

    let found = permissions.list_subjects(of).unwrap();
    assert!(found.complete);
    assert_eq!(found.everybody, table.who(of) & STRANGER != 0, "seed {seed}: everybody in {of:?}");
    for who in 0..PRINCIPALS {
        let is_listed = found.principals.contains(&id(who));
        let is_in = is_listed || (found.everybody && !found.except.contains(&id(who)));
        assert_eq!(is_in, table.who(of) & (1 << who) != 0, "seed {seed}: {who} listed in {of:?}");
    }
}
