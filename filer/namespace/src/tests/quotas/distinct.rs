//! Tests of quotas on distinct bytes. The model checks the counter after every command.

use hay_metadata::undo::UndoOp;

use super::*;
use crate::limits::DISTINCT_SCAN_CONTENTS_MAX;
use crate::model::distinct::count_distinct;
use crate::model::multi_tenant::{MultiTenant, share_of, tenant_id};
use crate::model::undo_suite::snapshot;
use crate::tests::tenants::change;

fn distinct_bytes(driver: &MultiTenant<'_>) -> Option<u64> {
    view(driver.engine, |rows| crate::contents::quota::usage(rows, tenant_id(1)).unwrap().distinct_bytes())
}

/// A new copy of content `number`, with 100 bytes.
fn uniform(number: u64) -> ChunkRef {
    ChunkRef { chunk: Chunk { size: 100, ..chunk(number) }, new_copy: Some(copy(u128::from(number) + 1)) }
}

#[test]
fn thirty_snapshots_cost_what_changes_between_them() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 1);
    driver
        .administer(Change::SetQuota { tenant: tenant_id(1), quota: byte_quota(10_000 * 100 / 60) })
        .unwrap();
    driver.put_chunks(1, "d/stable", &(100..199).map(uniform).collect::<Vec<_>>());
    driver.put(1, "d/changing", NewContent::Chunk(uniform(0)));
    assert_eq!(driver.undo(1, snapshot("refused", "d/")), Err(ErrorCode::QuotaExceeded));
    driver.administer(count_distinct(tenant_id(1))).unwrap();
    for number in 1..=30 {
        driver.undo(1, snapshot(&number.to_string(), "d/")).unwrap();
        driver.put(1, "d/changing", NewContent::Chunk(uniform(number)));
        assert_eq!(distinct_bytes(&driver), Some(10_000 + 100 * number));
    }
    for number in 1..=30 {
        driver.undo(1, UndoOp::DeleteSnapshot { name: number.to_string() }).unwrap();
    }
    while driver.sweep_saved(100, true) {}
    assert_eq!(distinct_bytes(&driver), Some(10_000));
}

#[test]
fn writes_between_the_steps_of_the_scan_are_counted_once() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 1);
    let mut chunks: Vec<_> = (0..DISTINCT_SCAN_CONTENTS_MAX as u64 + 4).map(uniform).collect();
    chunks.sort_by_key(|reference| reference.chunk.hash.0);
    let [new_behind, old_behind, kept @ .., old_ahead, new_ahead] = &chunks[..] else {
        panic!("too few chunks")
    };
    driver.put(1, "behind", NewContent::Chunk(*old_behind));
    driver.put(1, "ahead", NewContent::Chunk(*old_ahead));
    driver.put_chunks(1, "kept", kept);
    driver.administer(count_distinct(tenant_id(1))).unwrap();
    driver.put(1, "behind", NewContent::Chunk(*new_behind));
    driver.put(1, "ahead", NewContent::Chunk(*new_ahead));
    assert_eq!(distinct_bytes(&driver), None);
    driver.administer(count_distinct(tenant_id(1))).unwrap();
    assert_eq!(distinct_bytes(&driver), Some(100 * (kept.len() as u64 + 2)));
}

#[test]
fn imports_count_once_whatever_their_owner_does() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 2);
    driver.administer(count_distinct(tenant_id(1))).unwrap();
    driver.put(1, "own", with_copy(1, 1));
    driver.put_large(2, "d/f", &[1, 2]);
    driver.share(2, share_of("d/", 1)).unwrap();
    driver.import(1, 1, "imported/").unwrap();
    assert_eq!(distinct_bytes(&driver), Some(203));
    driver.act(2, delete("d/f", false)).unwrap();
    driver.sweep();
    assert_eq!(distinct_bytes(&driver), Some(203));
}

#[test]
fn duplicates_are_admitted_like_new_contents() {
    // The tenant has either the content that is uploaded, or another of the same size.
    for stored in [0, 1] {
        let mut world = World::new();
        world.op(Op::ActivateVersion { version: STATE_VERSION });
        world.act(change(count_distinct(tenant()))).unwrap();
        world.act(set_quota(byte_quota(299))).unwrap();
        world.put("a", NewContent::Chunk(uniform(stored))).unwrap();
        world.add_chunk(0x100, 0, 0).unwrap();
        assert_eq!(world.usage().distinct_bytes(), Some(200));
        assert_eq!(world.add_chunk(0x100, 1, 0), Err(ErrorCode::QuotaExceeded));
        for path in ["a", "b"] {
            assert_eq!(world.check_early(path, 99), Ok(()));
            assert_eq!(world.check_early(path, 100), Err(ErrorCode::QuotaExceeded));
            assert_eq!(world.put(path, without_copy(0)), Err(ErrorCode::QuotaExceeded));
        }
        world.act(Action::AbandonManifest { manifest: ManifestId::from_random(0x100) }).unwrap();
        world.op(Op::Drain);
        assert_eq!(world.usage().distinct_bytes(), Some(100));
    }
}
