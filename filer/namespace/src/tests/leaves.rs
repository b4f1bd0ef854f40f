//! Tests of shared manifest leaves.
//!
//! Test content `n` has 100 + `n` bytes.

use super::*;
use crate::contents::leaves::next_to_dedup;
use crate::model::leaf_suite::{check_revoked_leaves, run_leaf_history};
use crate::schema::keys::Family;

#[test]
fn random_leaf_dedup_preserves_files() {
    for seed in 0..8 {
        let run = std::panic::catch_unwind(|| run_leaf_history(&mut MemoryRows::new(), seed, 40));
        assert!(run.is_ok(), "seed {seed}");
    }
}

#[test]
fn revocation_covers_shared_leaves() {
    check_revoked_leaves(&mut MemoryRows::new());
}

/// Stores a file of equal chunks with one row per chunk, as a numbered upload does.
fn store(world: &mut World, id: u128, chunk_count: u32) {
    let id = ManifestId::from_random(id);
    for number in 0..chunk_count {
        let chunks = vec![ChunkRef { chunk: chunk(1), new_copy: Some(copy(1)) }];
        let first_offset = u64::from(number) * 101;
        let add = AddReferences { manifest: id, first_number: number, first_offset, chunks };
        let command = world.command(Action::AddReferences(add));
        world.send(&command).unwrap();
    }
    let (root, size) = (ContentHash([9; 32]), u64::from(chunk_count) * 101);
    world.put("large", NewContent::Manifest { id, root, chunk_count, size }).unwrap();
}

fn row_count(world: &World, family: Family) -> usize {
    world.rows.range(keys::all(family)).count()
}

#[test]
fn leaf_dedup_waits_for_version() {
    let mut world = World::new();
    let chunks_per_leaf = MANIFEST_FANOUT as u32;
    store(&mut world, 1, chunks_per_leaf);
    assert_eq!(next_to_dedup(&world.rows, None).unwrap(), None);
    world.op(Op::ActivateVersion { version: STATE_VERSION });
    // One chunk short of a full leaf.
    store(&mut world, 2, chunks_per_leaf - 1);
    assert_eq!(next_to_dedup(&world.rows, None).unwrap(), None);
    store(&mut world, 3, chunks_per_leaf + 65);
    let (tenant, manifest) = next_to_dedup(&world.rows, None).unwrap().unwrap();
    while matches!(world.op(Op::Drain), Reply::Progress { more: true, .. }) {}
    assert_eq!(row_count(&world, Family::Refs), MANIFEST_FANOUT + 65);
    for (done, more) in [(1024, true), (65, false), (0, false)] {
        assert_eq!(world.op(Op::DedupLeaf { tenant, manifest }), Reply::Progress { done, more });
        check_invariants(&world.rows);
    }
    // One row points to the leaf, 16 hold its chunks, and two hold the tail.
    assert_eq!(row_count(&world, Family::Refs), 1 + 16 + 2);
    assert_eq!((row_count(&world, Family::Manifest), row_count(&world, Family::LeafDedup)), (2, 0));
}
