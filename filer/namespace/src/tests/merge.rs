//! Tests of merging several tenants' copies of a content into one.
//!
//! Test content `tenant_number` has 100 + `tenant_number` bytes.
//!
//! `world.merge(content, winner, loser, max)` moves up to `max` tenants, and returns how many it moved and
//! whether more remain.
//!
//! `with_copy(content, copy_id)` is a content with a newly uploaded copy. `without_copy(content)` names a
//! content by its hash only. The flag of `delete` means recursive.

use std::collections::BTreeSet;

use hay_common::ids::TenantId;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::contents::gc::{Cursor, marked_copies};
use crate::contents::merge::{Duplicates, duplicates};
use crate::limits::MERGE_COPIES_MAX;

fn token(tenant_number: u8) -> TokenHash {
    TokenHash([0x40 + tenant_number; 32])
}

fn tenant_id(tenant_number: u8) -> TenantId {
    TenantId::from_random(1_000 + u128::from(tenant_number))
}

/// A world with tenants 0, 1 and 2.
fn world() -> World {
    let mut world = World::new();
    for tenant_number in 0..3 {
        let reply = world.op(Op::Bootstrap(Bootstrap {
            tenant_name: format!("t{tenant_number}"),
            tenant: tenant_id(tenant_number),
            root: EntryId::from_random(2_000 + u128::from(tenant_number)),
            principal: PrincipalId::from_random(3_000 + u128::from(tenant_number)),
            token: token(tenant_number),
        }));
        assert!(matches!(reply, Reply::Bootstrapped(Ok(_))));
    }
    world
}

impl World {
    fn act_as_tenant(&mut self, tenant_number: u8, action: Action) -> Result<Answer, ErrorCode> {
        let command = ClientCommand { token: token(tenant_number), ..self.command(action) };
        self.send(&command)
    }

    fn merge(&mut self, content: u64, winner: u128, loser: u128, max: u32) -> (u64, bool) {
        let merge = Merge { hash: chunk(content).hash, winner: copy(winner).id, loser: copy(loser).id, max };
        let reply = self.op(Op::Merge(merge));
        check_invariants(&self.rows);
        match reply {
            Reply::Progress { done, more } => (done, more),
            other => panic!("{other:?}"),
        }
    }

    fn copy_used_by(&self, tenant_number: u8, content: u64) -> CopyId {
        ContentRefRow::decode(&self.rows[&keys::content_ref(tenant_id(tenant_number), &chunk(content).hash)])
            .unwrap()
            .copy
    }

    fn duplicates(&self) -> Vec<Duplicates> {
        let (mut cursor, mut all_pages) = (None, Vec::new());
        loop {
            let scan = duplicates(&self.rows, cursor, 1).unwrap();
            all_pages.extend(scan.found);
            cursor = scan.next;
            if cursor.is_none() {
                return all_pages;
            }
        }
    }
}

#[test]
fn staged_copy_is_merged_after_packing() {
    let mut world = world();
    for tenant_number in 0..2 {
        world
            .act_as_tenant(tenant_number, Action::PutStaged(staged("a", 7, 100 + u128::from(tenant_number))))
            .unwrap();
    }
    assert_eq!(world.duplicates(), []);
    assert_eq!(world.merge(7, 100, 101, 10), (0, false));
    let packed = world.packed_needles(10);
    assert_eq!(world.pack(&packed), 2);
    assert_eq!(world.duplicates().len(), 1);
    assert_eq!(world.merge(7, 100, 101, 10), (1, false));
}

#[test]
fn merge_moves_references_and_frees_loser() {
    let mut world = world();
    for tenant_number in 0..3 {
        world
            .act_as_tenant(
                tenant_number,
                Action::PutFile(put("a", with_copy(7, 100 + u128::from(tenant_number)))),
            )
            .unwrap();
        world
            .act_as_tenant(
                tenant_number,
                Action::PutFile(put(
                    "b",
                    with_copy(u64::from(tenant_number), 200 + u128::from(tenant_number)),
                )),
            )
            .unwrap();
    }
    // An unreferenced copy is not a duplicate, since it will be collected anyway.
    world.act_as_tenant(0, Action::PutFile(put("c", with_copy(0, 300)))).unwrap();
    let found = world.duplicates();
    assert_eq!(found.iter().map(|found| found.chunk).collect::<Vec<_>>(), [chunk(7)]);
    assert_eq!(found[0].copies.len(), 3);
    assert_eq!(world.merge(7, 100, 101, 9), (1, false));
    assert_eq!(
        [0, 1, 2].map(|tenant_number| world.copy_used_by(tenant_number, 7)),
        [100, 100, 102].map(|id| copy(id).id)
    );
    assert_eq!(world.merge(7, 100, 101, 9), (0, false), "the copy is unreferenced");
    assert_eq!(world.merge(7, 100, 102, 9), (1, false));
    assert!(world.duplicates().is_empty());
    assert_eq!(world.counters().delete_queue, 3);
    // Each tenant still has its own file, and the copy is queued with the last of them.
    for tenant_number in 0..3 {
        world.act_as_tenant(tenant_number, delete("a", false)).unwrap();
        assert_eq!(world.counters().delete_queue, if tenant_number == 2 { 4 } else { 3 });
    }
}

#[test]
fn merge_rejects_unusable_winner() {
    let mut world = world();
    for tenant_number in 0..2 {
        world
            .act_as_tenant(
                tenant_number,
                Action::PutFile(put("a", with_copy(7, 100 + u128::from(tenant_number)))),
            )
            .unwrap();
    }
    let report = Action::ReportDamaged { hash: chunk(7).hash, copy: copy(100).id };
    world.act_as_tenant(0, report).unwrap();
    assert_eq!(world.merge(7, 100, 101, 9), (0, false), "a damaged copy cannot win");
    assert_eq!(world.merge(7, 101, 101, 9), (0, false), "a copy cannot replace itself");
    assert_eq!(world.merge(7, 999, 101, 9), (0, false), "a missing copy cannot win");
    // Merging replaces a tenant's damaged copy with a good one.
    assert_eq!(world.merge(7, 101, 100, 9), (1, false));
    assert_eq!(world.copy_used_by(0, 7), copy(101).id);
    // An unreferenced copy is about to be collected, so it cannot win.
    world.act_as_tenant(2, Action::PutFile(put("a", with_copy(7, 102)))).unwrap();
    world.act_as_tenant(2, delete("a", false)).unwrap();
    assert_eq!(world.merge(7, 102, 101, 9), (0, false));
    world.op(Op::MarkGarbage { grace_ms: 0, max: 10 });
    assert_eq!(world.merge(7, 102, 101, 9), (0, false), "a copy marked for deletion cannot win");
    assert_eq!(world.merge(7, 101, 102, 9), (0, false));
}

#[test]
fn merge_tolerates_inconsistent_rows() {
    let mut world = world();
    for tenant_number in 0..2 {
        world
            .act_as_tenant(
                tenant_number,
                Action::PutFile(put("a", with_copy(7, 100 + u128::from(tenant_number)))),
            )
            .unwrap();
    }
    world.rows.insert(keys::copy_tenant(copy(101).id, tenant_id(2)), EmptyValue.encode());
    let merge = Merge { hash: chunk(7).hash, winner: copy(100).id, loser: copy(101).id, max: 9 };
    assert_eq!(world.op(Op::Merge(merge)), Reply::Progress { done: 1, more: false });
    assert_eq!(world.copy_used_by(1, 7), copy(100).id);
}

#[test]
fn merge_is_batched() {
    let mut world = world();
    world.act_as_tenant(0, Action::PutFile(put("a", with_copy(7, 100)))).unwrap();
    for tenant_number in 1..3 {
        // Both use the same copy, as after an earlier merge.
        world.act_as_tenant(tenant_number, Action::PutFile(put("a", with_copy(7, 101)))).unwrap();
    }
    assert_eq!(world.merge(7, 100, 101, 1), (1, true));
    assert_eq!(world.counters().delete_queue, 0, "another tenant still references it");
    assert_eq!(world.merge(7, 100, 101, 1), (1, false));
    assert_eq!(world.counters().delete_queue, 1);
}

#[test]
fn cross_tenant_dedup_needs_no_own_copy() {
    let mut world = world();
    world.act_as_tenant(0, Action::PutFile(put("a", with_copy(7, 100)))).unwrap();
    let put_with_cross_tenant_dedup = |world: &mut World, tenant_number: u8, path: &str, content| {
        let command = ClientCommand {
            token: token(tenant_number),
            ..world.command(Action::PutFile(put(path, content)))
        };
        let reply = world.op(Op::AcrossTenants(Box::new(Op::Client(command))));
        check_invariants(&world.rows);
        match reply {
            Reply::Client(result) => result.map(drop).map_err(|failure| failure.code),
            other => panic!("{other:?}"),
        }
    };
    let without_dedup = world.act_as_tenant(1, Action::PutFile(put("a", without_copy(7))));
    assert_eq!(
        without_dedup,
        Err(ErrorCode::CopyGone),
        "refused unless cross-tenant deduplication is enabled"
    );
    assert_eq!(put_with_cross_tenant_dedup(&mut world, 1, "a", without_copy(7)), Ok(()));
    assert_eq!((world.copy_used_by(1, 7), world.counters().copies), (copy(100).id, 1));
    let wrong_size = ChunkRef { chunk: Chunk { size: 5, ..chunk(7) }, new_copy: None };
    for content in [without_copy(8), NewContent::Chunk(wrong_size)] {
        assert_eq!(
            put_with_cross_tenant_dedup(&mut world, 2, "a", content),
            Err(ErrorCode::CopyGone),
            "{content:?}"
        );
    }
    // Neither an unreferenced copy nor a damaged one is used for deduplication.
    for tenant_number in 0..2 {
        world.act_as_tenant(tenant_number, delete("a", false)).unwrap();
    }
    assert_eq!(put_with_cross_tenant_dedup(&mut world, 2, "a", without_copy(7)), Err(ErrorCode::CopyGone));
    world.act_as_tenant(0, Action::PutFile(put("b", with_copy(9, 200)))).unwrap();
    world.act_as_tenant(0, report_damaged(9, 200)).unwrap();
    assert_eq!(put_with_cross_tenant_dedup(&mut world, 2, "b", without_copy(9)), Err(ErrorCode::CopyGone));
}

#[test]
fn unreferenced_copies_do_not_block_merge() {
    let mut world = world();
    for id in 100..100 + 2 * MERGE_COPIES_MAX as u128 {
        world.act_as_tenant(2, Action::PutFile(put("a", with_copy(7, id)))).unwrap();
        world.act_as_tenant(2, delete("a", false)).unwrap();
    }
    for tenant_number in 0..2 {
        world
            .act_as_tenant(
                tenant_number,
                Action::PutFile(put("a", with_copy(7, 900 + u128::from(tenant_number)))),
            )
            .unwrap();
    }
    assert_eq!(world.duplicates(), [Duplicates { chunk: chunk(7), copies: vec![copy(900), copy(901)] }]);
}

/// Randomly interleaves three tenants' uploads and deletes of the same contents with the steps of the merge
/// job and the collector.
struct Race {
    world: World,
    random: StdRng,
    /// Needles in the volumes.
    needles: BTreeSet<CopyId>,
    /// Merges that the job has verified but not yet proposed. The command must handle any change since then.
    verified_merges: Vec<Merge>,
    last_copy_id: u128,
    /// The number of tenants that merges have moved to a winner.
    merged: u64,
}

impl Race {
    fn step(&mut self) {
        let (tenant_number, content) = (self.random.random_range(0..3u8), self.random.random_range(0..2u64));
        let path = format!("f{content}");
        match self.random.random_range(0..10) {
            0..3 => {
                self.last_copy_id += 1;
                self.needles.insert(copy(self.last_copy_id).id);
                self.world
                    .act_as_tenant(
                        tenant_number,
                        Action::PutFile(put(&path, with_copy(content, self.last_copy_id))),
                    )
                    .unwrap();
            }
            // Refused if the tenant has no live copy.
            3 => drop(
                self.world.act_as_tenant(tenant_number, Action::PutFile(put(&path, without_copy(content)))),
            ),
            4..6 => drop(self.world.act_as_tenant(tenant_number, delete(&path, false))),
            6 => {
                for Duplicates { chunk, mut copies } in self.world.duplicates() {
                    copies.shuffle(&mut self.random);
                    self.verified_merges.push(Merge {
                        hash: chunk.hash,
                        winner: copies[0].id,
                        loser: copies[1].id,
                        max: 1,
                    });
                }
            }
            7 if !self.verified_merges.is_empty() => {
                let merge =
                    self.verified_merges.swap_remove(self.random.random_range(0..self.verified_merges.len()));
                let Reply::Progress { done, .. } = self.world.op(Op::Merge(merge)) else {
                    panic!("{merge:?}")
                };
                self.merged += done;
            }
            _ => {
                let removes_rows = self.random.random();
                self.collect(removes_rows);
            }
        }
    }

    /// Marks copies and deletes their needles. Removes their rows only with `removes_rows`, to simulate a
    /// crash. Returns whether there was any work.
    fn collect(&mut self, removes_rows: bool) -> bool {
        let marking = self.world.op(Op::MarkGarbage { grace_ms: 0, max: 2 });
        let Some((copies, _)) = marked_copies(&self.world.rows, &Cursor::start(), 9).unwrap() else {
            return matches!(marking, Reply::Progress { more: true, .. });
        };
        self.needles.retain(|needle| copies.iter().all(|removed| removed.copy != *needle));
        if removes_rows {
            self.world.op(Op::RemoveCopies { copies });
        }
        true
    }
}

#[test]
fn random_merges_neither_lose_nor_leak_needles() {
    let seeds = hay_simulated_disk::seed_count(3_000);
    let mut merged = 0;
    for seed in 0..seeds {
        let (random, needles) = (StdRng::seed_from_u64(seed), BTreeSet::new());
        let mut race = Race {
            world: world(),
            random,
            needles,
            verified_merges: Vec::new(),
            last_copy_id: 1_000,
            merged: 0,
        };
        for _ in 0..60 {
            race.step();
            check_invariants(&race.world.rows);
            for (_, content_ref) in
                rows_of::<ContentRefRow>(&dump(&race.world.rows), crate::schema::keys::Family::ContentRef)
            {
                assert!(
                    race.needles.contains(&content_ref.copy),
                    "seed {seed}: a referenced needle was deleted"
                );
            }
        }
        for (tenant_number, path) in
            (0..3).flat_map(|tenant_number| [(tenant_number, "f0"), (tenant_number, "f1")])
        {
            let _ = race.world.act_as_tenant(tenant_number, delete(path, false));
        }
        while race.collect(true) {}
        assert_eq!(
            (race.needles.len(), race.world.counters().copies),
            (0, 0),
            "seed {seed}: a needle leaked"
        );
        merged += race.merged;
    }
    println!("{merged} merges took effect in {seeds} histories");
    assert!(merged > seeds);
}
