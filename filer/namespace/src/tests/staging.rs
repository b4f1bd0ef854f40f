//! Tests of staged contents and of packing them into volumes.
//!
//! Test content `n` has 100 + `n` bytes. `TOKEN` is the administrator's token.
//!
//! `with_copy(content, copy_id)` is a content with a newly uploaded copy. The flag of `delete` means
//! recursive.

use hay_common::model::Location;
use hay_common::staged::StagedData;

use super::*;
use crate::command::Packed;
use crate::contents::reuse;
use crate::contents::staged::staging_totals;
use crate::features::staging::{PutStaged, oldest};

impl World {
    fn stage(&mut self, path: &str, content: u64, copy_id: u128) -> Result<Answer, ErrorCode> {
        self.act(Action::PutStaged(staged(path, content, copy_id)))
    }

    /// The number and bytes of the staged copies.
    fn staged_totals(&self) -> (u64, u64) {
        let totals = staging_totals(&self.rows).unwrap();
        (totals.contents, totals.bytes)
    }

    /// The needles that the packer would store for all staged copies, with cookies starting at `cookie`.
    pub(super) fn packed_needles(&self, cookie: u128) -> Vec<Packed> {
        let oldest = oldest(&self.rows, 0, 100, 10_000).unwrap();
        let to_packed = |(index, (number, row)): (usize, (u64, StagedRow))| Packed {
            hash: row.hash,
            number,
            copy: Copy { id: row.copy, ..copy(cookie + index as u128) },
            fallback_copy_id: CopyId::from_random(900 + cookie + index as u128),
        };
        oldest.into_iter().enumerate().map(to_packed).collect()
    }

    pub(super) fn pack(&mut self, packed: &[Packed]) -> u64 {
        let reply = self.op(Op::Pack { packed: packed.to_vec() });
        check_invariants(&self.rows);
        let Reply::Progress { done, more: false } = reply else { panic!("{reply:?}") };
        done
    }

    /// The location of a file's first chunk, and whether its bytes were returned inline.
    fn first_chunk_location(&self, path: &str) -> (Location, bool) {
        let request = ChunkRange { count: 1, ..ChunkRange::default() };
        let (_, chunks) = query::resolve(&self.rows, &TOKEN, path, request).unwrap();
        let staged = chunks[0].staged.clone();
        assert!(staged.is_none() || staged == Some(data(chunks[0].chunk)));
        (chunks[0].copy.location, staged.is_some())
    }
}

#[test]
fn staged_bytes_follow_file_lifetime() {
    let mut world = World::new();
    world.stage("a", 1, 100).unwrap();
    assert_eq!(world.first_chunk_location("a"), (Location::Staged { group: 0, number: 0 }, true));
    world.stage("b", 1, 101).unwrap();
    assert_eq!(world.staged_totals(), (1, 50), "the tenant already has the content");
    world.stage("a", 2, 102).unwrap();
    world.stage("b", 2, 103).unwrap();
    assert_eq!(
        (world.staged_totals(), world.counters().copies),
        ((1, 50), 1),
        "the first content is unreferenced"
    );
    assert_eq!(world.first_chunk_location("b"), (Location::Staged { group: 0, number: 1 }, true));
    world.act(delete("a", false)).unwrap();
    world.act(delete("b", false)).unwrap();
    let counters = world.counters();
    assert_eq!((world.staged_totals(), counters.copies, counters.delete_queue), ((0, 0), 0, 0));
}

#[test]
fn full_staging_area_ignores_inline_bytes() {
    let mut world = World::new();
    let put_with_low_limit = |path: &str, content, copy_id| {
        Action::PutStaged(PutStaged { staged_bytes_max: 99, ..staged(path, content, copy_id) })
    };
    let first = world.command(put_with_low_limit("a", 1, 100));
    let answer = world.send(&first).unwrap();
    assert_eq!(world.act(put_with_low_limit("b", 2, 101)), Err(ErrorCode::CopyGone));
    world.act(put_with_low_limit("b", 1, 102)).unwrap();
    // A retry gets the stored reply, even if the filer no longer stages bytes.
    assert_eq!(world.send(&first), Ok(answer));
    let Action::PutStaged(PutStaged { file, .. }) = first.action.clone() else { panic!() };
    assert_eq!(world.send(&ClientCommand { action: Action::PutFile(file), ..first }), Ok(answer));
    assert_eq!(world.staged_totals(), (1, 50));
}

/// The filer declines to stage the bytes, so the put is retried with a copy in a volume under the same
/// sequence number.
#[test]
fn late_first_attempt_has_no_effect() {
    let mut world = World::new();
    let refused = world.command(Action::PutStaged(PutStaged { staged_bytes_max: 0, ..staged("a", 1, 100) }));
    assert_eq!(world.send(&refused), Err(ErrorCode::CopyGone));
    let next = ClientCommand { action: Action::PutFile(put("a", with_copy(1, 101))), ..refused.clone() };
    let answer = world.send(&next).unwrap();
    world.act(delete("a", false)).unwrap();
    // A delayed first attempt, sent while staging still had capacity.
    let late = ClientCommand { action: Action::PutStaged(staged("a", 1, 100)), ..refused };
    assert_eq!(world.send(&late), Ok(answer));
    assert_eq!(world.resolve("a", ChunkRange::default()), Err(ErrorCode::NotFound));
    assert_eq!(world.staged_totals(), (0, 0));
}

#[test]
fn only_single_chunk_files_are_staged() {
    let mut world = World::new();
    for content in [NewContent::Empty, with_copy(1, 100)] {
        let request = PutStaged { file: put("a", content), ..staged("a", 1, 101) };
        assert_eq!(world.act(Action::PutStaged(request)), Err(ErrorCode::InvalidArgument));
    }
    assert_eq!(world.staged_totals(), (0, 0), "a refusal leaves nothing");
}

#[test]
fn packing_relocates_copies_and_frees_unused_needles() {
    let mut world = World::new();
    for content in 1..=4 {
        world.stage(&format!("f{content}"), content, 100 + u128::from(content)).unwrap();
    }
    let (first_packer, second_packer) = (world.packed_needles(10), world.packed_needles(20));
    // While the needles were being stored, one file was deleted and one copy reported damaged.
    world.act(delete("f1", false)).unwrap();
    let report = Action::ReportDamaged { hash: chunk(2).hash, copy: CopyId::from_random(102) };
    world.act(report).unwrap();
    assert_eq!(world.pack(&first_packer), 3);
    assert_eq!(
        (world.staged_totals(), world.counters().delete_queue),
        ((0, 0), 1),
        "the needle of the deleted file"
    );
    assert_eq!(world.first_chunk_location("f3"), (first_packer[2].copy.location, false));
    let damaged = CopyRow::decode(&world.rows[&keys::copy(&chunk(2).hash, first_packer[1].copy.id)]).unwrap();
    assert_eq!(
        (damaged.copy.state, damaged.copy.location),
        (CopyState::Damaged, first_packer[1].copy.location)
    );
    // Repeating the command changes nothing. Another packer's needles are queued for collection.
    assert_eq!(world.pack(&first_packer), 0);
    assert_eq!(world.counters().delete_queue, 1);
    assert_eq!(world.pack(&second_packer), 0);
    assert_eq!((world.counters().delete_queue, world.counters().copies), (5, 8));
    assert_eq!(world.first_chunk_location("f3"), (first_packer[2].copy.location, false));
}

#[test]
fn damaged_staged_copy_is_replaced() {
    let mut world = World::new();
    world.stage("a", 1, 100).unwrap();
    let report = Action::ReportDamaged { hash: chunk(1).hash, copy: CopyId::from_random(100) };
    world.act(report).unwrap();
    world.stage("b", 1, 101).unwrap();
    assert_eq!(world.first_chunk_location("a"), (Location::Staged { group: 0, number: 1 }, true));
    assert_eq!(world.staged_totals(), (1, 50));
}

#[test]
fn large_file_can_reference_staged_copy() {
    let mut world = World::new();
    world.stage("small", 1, 100).unwrap();
    let manifest = ManifestId::from_random(5);
    let chunks = vec![
        ChunkRef { chunk: chunk(1), new_copy: None },
        ChunkRef { chunk: chunk(2), new_copy: Some(copy(101)) },
    ];
    let size = chunks.iter().map(|request| u64::from(request.chunk.size)).sum();
    world
        .act(Action::AddReferences(AddReferences { manifest, first_number: 0, first_offset: 0, chunks }))
        .unwrap();
    let root = hay_common::manifest::content_hash(&[chunk(1), chunk(2)]);
    world.put("large", NewContent::Manifest { id: manifest, root, chunk_count: 2, size }).unwrap();
    world.act(delete("small", false)).unwrap();
    assert_eq!(world.first_chunk_location("large"), (Location::Staged { group: 0, number: 0 }, true));
    let read = query::read_manifest(&world.rows, &TOKEN, manifest, 0, 2).unwrap();
    assert_eq!(read.iter().map(|found| found.staged.is_some()).collect::<Vec<_>>(), [true, false]);
}

#[test]
fn bytes_replace_a_copy_in_a_volume_from_version_28() {
    for (version, after_append, after_staging) in [(reuse::SINCE - 1, 100, 100), (reuse::SINCE, 101, 102)] {
        let mut world = World::new();
        world.op(Op::ActivateVersion { version });
        world.put("a", with_copy(1, 100)).unwrap();
        world.put("b", with_copy(1, 101)).unwrap();
        assert_eq!(copy_in_use(&world, 1).0, copy(after_append).id);
        world.stage("c", 1, 102).unwrap();
        world.stage("d", 1, 103).unwrap();
        assert_eq!(copy_in_use(&world, 1).0, copy(after_staging).id, "a staged copy is not replaced");
    }
}

#[test]
fn put_whose_bytes_are_not_staged_relies_on_no_needle() {
    let mut world = World::new();
    world.op(Op::ActivateVersion { version: reuse::SINCE });
    world.put("a", with_copy(1, 100)).unwrap();
    let too_many = PutStaged { staged_bytes_max: 0, ..staged("b", 1, 101) };
    let dropped = PutStaged { data: StagedData::new(Vec::new().into()), ..staged("b", 1, 102) };
    for put in [too_many, dropped] {
        assert_eq!(world.act(Action::PutStaged(put)), Err(ErrorCode::CopyGone));
    }
    assert_eq!(world.staged_totals(), (0, 0));
}
