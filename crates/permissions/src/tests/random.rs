//! Compares the engine with the reference implementation on random models and tuples. `HAY_SEEDS` sets the
//! number of seeds, and `HAY_FIRST_SEED` the first.

use super::memory::Memory;
use super::reference::{Table, UNNAMED, World};
use super::{id, object, set};
use crate::check::{Decision, Limits, Permissions};
use crate::model::{Definition, Model, Rewrite, SubjectType};
use crate::tuple::{Grant, Kind, Object, Relation, Subject, Tuple, Userset};

/// Takes about three seconds in `make test`.
const SEEDS: u64 = 60_000;
const NOW_MS: u64 = 1_000;
const PRINCIPALS: u8 = 4;
const RELATIONS: u8 = 4;
const NO_LIMITS: Limits = Limits { depth: 10_000, breadth: 10_000, reads: 1_000_000 };

/// A SplitMix64 random number generator.
struct Rng(u64);

impl Rng {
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

    fn pick<'a, T>(&mut self, all: &'a [T]) -> &'a T {
        &all[usize::from(self.below(all.len() as u8))]
    }

    fn kind(&mut self) -> Kind {
        // Fewer kinds give a more connected graph.
        *self.pick(&[Kind::Entry, Kind::Entry, Kind::Group, Kind::Group, Kind::Tenant])
    }

    fn relation(&mut self) -> Relation {
        Relation(self.below(RELATIONS))
    }

    fn rewrite(&mut self, depth: u8) -> Rewrite {
        let variant_count = if depth == 0 { 4 } else { 9 };
        match self.below(variant_count) {
            0 | 1 => Rewrite::Direct,
            2 => Rewrite::Computed(self.relation()),
            3 => Rewrite::Through { tupleset: self.relation(), relation: self.relation() },
            4..=6 => {
                let count = 1 + self.below(3);
                Rewrite::Union((0..count).map(|_| self.rewrite(depth - 1)).collect())
            }
            7 => Rewrite::Intersection(Box::new(self.rewrite(depth - 1)), Box::new(self.rewrite(depth - 1))),
            _ => Rewrite::Exclusion(Box::new(self.rewrite(depth - 1)), Box::new(self.rewrite(depth - 1))),
        }
    }

    fn subject_type(&mut self) -> Vec<SubjectType> {
        let mut accepts = Vec::new();
        if !self.one_in(5) {
            accepts.push(SubjectType::Principals);
        }
        if self.one_in(6) {
            accepts.push(SubjectType::Everybody);
        }
        for _ in 0..self.below(3) {
            accepts.push(SubjectType::Sets(self.kind(), self.relation()));
        }
        for _ in 0..self.below(3) {
            accepts.push(SubjectType::Objects(self.kind()));
        }
        accepts
    }

    /// Returns a valid model and the number of invalid ones generated before it.
    fn model(&mut self) -> (Model, u32) {
        let mut refused = 0;
        loop {
            let mut definitions = Vec::new();
            for kind in [Kind::Entry, Kind::Group, Kind::Tenant] {
                for relation in 0..RELATIONS {
                    let (accepts, rewrite) = (self.subject_type(), self.rewrite(2));
                    definitions.push(Definition { kind, relation: Relation(relation), accepts, rewrite });
                }
            }
            match Model::new(definitions) {
                Ok(model) => return (model, refused),
                Err(_) => refused += 1,
            }
        }
    }

    fn tuple(&mut self, model: &Model, objects: &[Object]) -> (Tuple, Grant) {
        let definition = self.pick(model.definitions());
        let pick_object = |rng: &mut Self, kind| {
            let all: Vec<Object> = objects.iter().copied().filter(|o| o.kind == kind).collect();
            *rng.pick(&all)
        };
        // Include some subjects that the relation does not accept. They must be ignored.
        let subject_type = match definition.accepts.as_slice() {
            [] => SubjectType::Principals,
            some if some.contains(&SubjectType::Principals) && self.one_in(2) => SubjectType::Principals,
            _ if self.one_in(10) => SubjectType::Sets(self.kind(), self.relation()),
            some => *self.pick(some),
        };
        let subject = match subject_type {
            SubjectType::Principals => Subject::Principal(id(self.below(PRINCIPALS))),
            SubjectType::Everybody => Subject::Everybody,
            SubjectType::Sets(kind, relation) => Subject::Set(set(pick_object(self, kind), relation)),
            SubjectType::Objects(kind) => Subject::Object(pick_object(self, kind)),
        };
        let userset = set(pick_object(self, definition.kind), definition.relation);
        let expires_ms = match self.below(8) {
            0 => Some(NOW_MS),
            1 => Some(NOW_MS + 1),
            _ => None,
        };
        (Tuple { userset, subject }, Grant { expires_ms })
    }
}

/// Coverage counters, which show that the random cases are not trivial.
#[derive(Default, Debug)]
struct Coverage {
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
fn random_models_match_reference() {
    let first = number("HAY_FIRST_SEED").unwrap_or(0);
    let count = number("HAY_SEEDS").unwrap_or(if cfg!(debug_assertions) { SEEDS / 50 } else { SEEDS });
    println!("seeds {first} to {}", first + count);
    let mut coverage = Coverage::default();
    for seed in first..first + count {
        one_case(seed, &mut coverage);
    }
    println!("{coverage:?}");
    if count >= 1_000 {
        for (what, times) in [
            ("allowed", coverage.allowed),
            ("denied", coverage.denied),
            ("undecided", coverage.undecided),
            ("models with exclusions", coverage.with_exclusion),
        ] {
            assert!(times > count / 20, "only {times} {what} in {count} cases");
        }
    }
}

fn one_case(seed: u64, coverage: &mut Coverage) {
    let mut rng = Rng(seed.wrapping_mul(0x5851_f42d_4c95_7f2d));
    let (model, refused) = rng.model();
    coverage.refused += u64::from(refused);
    coverage.with_exclusion += u64::from(model.definitions().iter().any(|d| excludes(&d.rewrite)));
    let mut objects = Vec::new();
    for kind in [Kind::Entry, Kind::Group, Kind::Tenant] {
        objects.extend((0..1 + rng.below(3)).map(|number| object(kind, number)));
    }
    // Keep tuples unique: a duplicate replaces the earlier grant.
    let mut tuples: Vec<(Tuple, Grant)> = Vec::new();
    for _ in 0..4 + rng.below(20) {
        let (tuple, grant) = rng.tuple(&model, &objects);
        tuples.retain(|(other, _)| *other != tuple);
        tuples.push((tuple, grant));
    }
    let table = World::new(&model, &objects, &tuples, NOW_MS).table();
    let memory: Memory = tuples.iter().copied().collect();
    let permissions = Permissions { model: &model, tuples: &memory, now_ms: NOW_MS, limits: NO_LIMITS };

    let sets: Vec<Userset> = (0..6).map(|_| set(*rng.pick(&objects), rng.relation())).collect();
    checks(seed, &permissions, &table, &sets, rng.below(PRINCIPALS), coverage);
    let limits =
        Limits { depth: rng.below(5).into(), breadth: rng.below(4).into(), reads: rng.below(20).into() };
    under_limits(
        seed,
        &Permissions { limits, ..permissions },
        &table,
        &sets,
        rng.below(PRINCIPALS),
        coverage,
    );
    let permissions = Permissions { model: &model, tuples: &memory, now_ms: NOW_MS, limits: NO_LIMITS };
    lists(seed, &permissions, &table, &objects, &sets[0], rng.below(PRINCIPALS));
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
    sets: &[Userset],
    principal_number: u8,
    coverage: &mut Coverage,
) {
    let together = permissions.check_all(id(principal_number), sets).unwrap();
    for (userset, among_others) in sets.iter().zip(together) {
        let expected = if table.members(userset) & (1 << principal_number) != 0 {
            Decision::Allowed
        } else {
            Decision::Denied
        };
        let alone = permissions.check(id(principal_number), userset).unwrap();
        assert_eq!(alone, expected, "seed {seed}: {principal_number} in {userset:?}");
        assert_eq!(among_others, expected, "seed {seed}, batched: {principal_number} in {userset:?}");
        match expected {
            Decision::Allowed => coverage.allowed += 1,
            Decision::Denied | Decision::Undecided => coverage.denied += 1,
        }
    }
}

/// Checks that definite decisions are correct under any limits.
fn under_limits(
    seed: u64,
    permissions: &Permissions<'_, Memory>,
    table: &Table,
    sets: &[Userset],
    principal_number: u8,
    coverage: &mut Coverage,
) {
    let limits = permissions.limits;
    for (userset, decision) in sets.iter().zip(permissions.check_all(id(principal_number), sets).unwrap()) {
        let has = table.members(userset) & (1 << principal_number) != 0;
        match decision {
            Decision::Allowed => {
                assert!(has, "seed {seed}, {limits:?}: {principal_number} wrongly allowed in {userset:?}")
            }
            Decision::Denied => {
                assert!(!has, "seed {seed}, {limits:?}: {principal_number} wrongly denied in {userset:?}")
            }
            Decision::Undecided => coverage.undecided += 1,
        }
    }
}

fn lists(
    seed: u64,
    permissions: &Permissions<'_, Memory>,
    table: &Table,
    objects: &[Object],
    userset: &Userset,
    principal_number: u8,
) {
    let (kind, relation) = (userset.object.kind, userset.relation);
    let found = permissions.list_objects(id(principal_number), kind, relation).unwrap();
    let has = |o: &Object| o.kind == kind && table.members(&set(*o, relation)) & (1 << principal_number) != 0;
    let expected: Vec<Object> = objects.iter().copied().filter(has).collect();
    assert_eq!(
        (found.objects, found.complete),
        (expected, true),
        "seed {seed}: {relation} of {kind:?} by {principal_number}"
    );

    let found = permissions.list_subjects(userset).unwrap();
    assert!(found.complete);
    assert_eq!(
        found.everybody,
        table.members(userset) & UNNAMED != 0,
        "seed {seed}: everybody in {userset:?}"
    );
    for principal_number in 0..PRINCIPALS {
        let is_listed = found.principals.contains(&id(principal_number));
        let is_in = is_listed || (found.everybody && !found.except.contains(&id(principal_number)));
        assert_eq!(
            is_in,
            table.members(userset) & (1 << principal_number) != 0,
            "seed {seed}: {principal_number} listed in {userset:?}"
        );
    }
}
