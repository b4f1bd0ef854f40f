//! Tests of the fences of wholly abandoned volumes. `copy` is in volume 3.

use hay_common::ids::{BackupId, VolumeId};
use hay_common::model::Location;

use super::*;
use crate::command::LossChange;
use crate::command::offsite::{Healed, OffsiteOp};
use crate::contents::fences;

const VOLUME: VolumeId = VolumeId(3);

impl World {
    fn with_fences() -> Self {
        let mut world = Self::new();
        world.op(Op::ActivateVersion { version: fences::SINCE });
        world
    }

    fn fence(&mut self) {
        self.op(Op::RecordLosses(vec![LossChange::Fence { volume: VOLUME }]));
    }

    fn location_of(&self, path: &str) -> Location {
        let range = ChunkRange { count: 1, ..ChunkRange::default() };
        query::resolve(&self.rows, &TOKEN, path, range).unwrap().1[0].copy.location
    }
}

/// A content with a new copy in another volume.
fn elsewhere(content: u64, copy_id: u128) -> NewContent {
    let location = Location::Volume { volume: VolumeId(4), cookie: hay_common::ids::Cookie(1) };
    NewContent::Chunk(ChunkRef { chunk: chunk(content), new_copy: Some(Copy { location, ..copy(copy_id) }) })
}

#[test]
fn new_copy_is_refused_until_the_fence_is_lifted() {
    let mut world = World::with_fences();
    world.fence();
    assert_eq!(fences::all(&world.rows).unwrap(), [VOLUME]);
    assert_eq!(world.put("a", with_copy(1, 100)), Err(ErrorCode::CopyGone));
    assert_eq!(world.counters().delete_queue, 1, "the needle is collected");
    assert_eq!(world.put("a", with_copy(1, 100)), Err(ErrorCode::CopyGone), "its row does not admit a retry");
    world.put("a", elsewhere(1, 101)).unwrap();
    world.op(Op::RecordLosses(vec![LossChange::Unfence { volume: VOLUME }]));
    world.put("b", with_copy(2, 102)).unwrap();
}

#[test]
fn existing_copy_gains_no_references_before_the_audit() {
    let mut world = World::with_fences();
    world.put("a", with_copy(1, 100)).unwrap();
    world.op(Op::RecordLosses(vec![LossChange::Abandon { volume: VOLUME }]));
    world.put("b", without_copy(1)).unwrap();
    world.fence();
    assert_eq!(world.put("c", without_copy(1)), Err(ErrorCode::CopyGone));
    assert_eq!(world.put("c", with_copy(1, 101)), Err(ErrorCode::CopyGone));
    world.put("c", elsewhere(1, 102)).unwrap();
    assert_eq!(copy_in_use(&world, 1).0, copy(102).id);
}

#[test]
fn staged_content_stays_staged() {
    let mut world = World::with_fences();
    world.act(Action::PutStaged(staged("a", 1, 100))).unwrap();
    world.fence();
    let needles = world.packed_needles(200);
    assert_eq!(world.pack(&needles), 0);
    assert!(matches!(world.location_of("a"), Location::Staged { .. }));
}

#[test]
fn healing_skips_a_fenced_needle() {
    let mut world = World::with_fences();
    world.put("a", elsewhere(1, 100)).unwrap();
    let lost = Copy { location: world.location_of("a"), ..copy(100) };
    world.fence();
    world.op(Op::Offsite(OffsiteOp::Healed(vec![Healed { hash: chunk(1).hash, lost, needle: copy(101) }])));
    assert_eq!(world.location_of("a"), lost.location);
}

#[test]
fn backup_part_is_refused() {
    let mut world = World::with_fences();
    let id = BackupId::from_random(1 << 96);
    world.op(Op::BeginBackup { id, keep_ms: 1_000_000 });
    let part = |number, copy_id| Op::StoreBackupPart { id, number, copy: copy(copy_id) };
    assert_eq!(world.op(part(1, 100)), Reply::Progress { done: 1, more: false });
    world.fence();
    assert_eq!(world.op(part(2, 101)), Reply::Progress { done: 0, more: false });
}
