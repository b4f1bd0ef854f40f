//! Compares SQL range scans with an in-memory map.

use std::ops::Range;

use hay_namespace::rows::{Order, Walk};
use hay_namespace::schema::keys::Key;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;

/// Returns a row's key, or a bound that is shorter or longer than one.
fn bound(random: &mut StdRng, all_keys: &[Key]) -> Key {
    let mut key = all_keys[random.random_range(0..all_keys.len())].clone();
    match random.random_range(0..6) {
        0 => key.truncate(random.random_range(1..=key.len())),
        1 => key.push(0),
        2 => key = keys::under(key).end,
        3 => {
            key.truncate(random.random_range(1..=key.len().min(17)));
            key = keys::under(key).end;
        }
        _ => {}
    }
    key
}

/// Returns the keys visited by a scan that continues, seeks and stops at random.
fn visited_keys(rows: &dyn Rows, range: &Range<Key>, order: Order, seed: u64, all_keys: &[Key]) -> Vec<Key> {
    let (mut random, mut visited) = (StdRng::seed_from_u64(seed), Vec::new());
    let with_steps = seed.is_multiple_of(3);
    rows.walk(range, order, &mut |key, _| {
        visited.push(key.to_vec());
        if !with_steps {
            return Ok(Walk::Continue);
        }
        let to = bound(&mut random, all_keys);
        let is_ahead = if order == Order::Forward { to.as_slice() > key } else { to.as_slice() < key };
        Ok(match random.random_range(0..30) {
            0 => Walk::Stop,
            1..15 if is_ahead => Walk::Seek(to),
            _ => Walk::Continue,
        })
    })
    .unwrap();
    visited
}

#[test]
fn range_scans_match_the_memory_engine() {
    let mut memory = MemoryRows::new();
    Engine::apply(&mut memory, &commands(120));
    let other = Bootstrap {
        tenant_name: "other".into(),
        tenant: TenantId::from_random(u128::MAX),
        root: hay_common::ids::EntryId::from_random(3),
        principal: hay_common::ids::PrincipalId::from_random(4),
        token: TokenHash([9; 32]),
    };
    let more = [Proposal { wall_ms: START_MS, op: Op::Bootstrap(other) }];
    Engine::apply(&mut memory, &more);
    let mut engine = TestEngine::new(RunMode { is_citus: false, concurrent: true, batched: true });
    commands(120).chunks(16).for_each(|batch| drop(engine.apply(batch)));
    engine.apply(&more);
    compare_scans(&engine, &memory, hay_simulated_disk::seed_count(1_500));
}

pub(super) fn compare_scans(engine: &impl Engine, memory: &MemoryRows, count: u64) {
    let all_keys: Vec<Key> = memory.keys().cloned().collect();
    let mut random = StdRng::seed_from_u64(7);
    for seed in 0..count {
        let (a, b) = (bound(&mut random, &all_keys), bound(&mut random, &all_keys));
        let range = a.clone().min(b.clone())..a.max(b);
        let order = if seed % 2 == 0 { Order::Forward } else { Order::Reverse };
        let expected = visited_keys(memory, &range, order, seed, &all_keys);
        let found = view(engine, |rows| visited_keys(rows, &range, order, seed, &all_keys));
        assert!(found == expected, "{range:x?} {order:?} {seed}: found {found:x?}, expected {expected:x?}");
    }
}
