//! Tests of garbage collection, including copies that are referenced again at each stage.
//!
//! Test content `n` has 100 + `n` bytes.
//!
//! `with_copy(content, copy_id)` is a content with a newly uploaded copy. `without_copy(content)` names a
//! content by its hash only. The flag of `delete` means recursive.

use std::cell::RefCell;
use std::ops::Range;

use hay_common::ids::{Cookie, VolumeId};
use hay_common::limits::GC_GRACE;
use hay_common::model::Location;

use super::*;
use crate::contents::gc::{Cursor, garbage, is_due, marked_copies};
use crate::rows::{Order, Rows, RowsError, Visit};
use crate::schema::keys::Key;

const GRACE_MS: u64 = GC_GRACE.as_millis() as u64;

impl World {
    /// Marks up to two copies for deletion. Returns how many it marked, and whether more are due.
    fn mark(&mut self) -> (u64, bool) {
        match self.op(Op::MarkGarbage { grace_ms: GRACE_MS, max: 2 }) {
            Reply::Progress { done, more } => (done, more),
            other => panic!("{other:?}"),
        }
    }

    fn marked(&self) -> Vec<MarkedCopy> {
        let found = marked_copies(&self.rows, &Cursor::start(), 100).unwrap();
        found.map(|(copies, _)| copies).unwrap_or_default()
    }

    fn remove_copies(&mut self, copies: Vec<MarkedCopy>) -> u64 {
        match self.op(Op::RemoveCopies { copies }) {
            Reply::Progress { done, more: false } => done,
            other => panic!("{other:?}"),
        }
    }

    /// Whether any queued copy has outlived the grace period.
    fn is_due(&self) -> bool {
        is_due(&self.rows, GRACE_MS).unwrap()
    }
}

#[test]
fn unreferenced_copy_is_collected_after_grace() {
    let mut world = World::new();
    for content in 1..=3 {
        world.put(&format!("f{content}"), with_copy(content, 100 + u128::from(content))).unwrap();
    }
    world.act(delete("f1", false)).unwrap();
    world.advance(GRACE_MS - 1);
    assert!(!world.is_due());
    assert_eq!(world.mark(), (0, false));
    for content in 2..=3 {
        world.act(delete(&format!("f{content}"), false)).unwrap();
    }
    world.advance(1);
    assert!(world.is_due());
    assert_eq!(world.mark(), (1, false), "the other copies are not due yet");
    assert_eq!(garbage(&world.rows).unwrap().oldest_ms, Some(1));
    world.advance(GRACE_MS);
    assert_eq!(world.mark(), (2, false));
    let counters = world.counters();
    assert_eq!((counters.copies, counters.delete_queue), (3, 0));
    let copies = world.marked();
    assert_eq!(copies.len(), 3);
    assert_eq!((copies[0].volume, copies[0].cookie), (VolumeId(3), Cookie(101)));
    // First confirm only some of the deletions, then all of them again.
    assert_eq!(world.remove_copies(copies[..2].to_vec()), 2);
    assert_eq!((world.counters().copies, world.marked().len()), (1, 1));
    assert_eq!(world.remove_copies(copies), 1);
    let collected = garbage(&world.rows).unwrap().collected;
    assert_eq!(collected, GcCountersRow { collected: 3, collected_bytes: 150, ..GcCountersRow::default() });
    let counters = world.counters();
    assert_eq!((counters.copies, counters.copy_bytes), (0, 0));
}

#[test]
fn new_reference_revives_copy_only_before_marking() {
    let mut world = World::new();
    world.put("a", with_copy(1, 100)).unwrap();
    world.act(delete("a", false)).unwrap();
    world.advance(GRACE_MS);
    // A put names the copy while it waits in the delete queue.
    world.put("b", with_copy(1, 100)).unwrap();
    assert_eq!(world.mark(), (0, false));
    assert_eq!((world.counters().delete_queue, copy_in_use(&world, 1).1), (0, CopyState::Live));
    assert!(world.marked().is_empty());

    world.act(delete("b", false)).unwrap();
    world.advance(GRACE_MS);
    assert_eq!(world.mark(), (1, false));
    // Once the copy is marked, its needle may already be deleted.
    assert_eq!(world.put("c", with_copy(1, 100)), Err(ErrorCode::CopyGone));
    assert_eq!(world.put("c", without_copy(1)), Err(ErrorCode::CopyGone));
    world.put("c", with_copy(1, 101)).unwrap();
    let copies = world.marked();
    assert_eq!(world.remove_copies(copies), 1);
    assert_eq!((world.counters().copies, copy_in_use(&world, 1)), (1, (copy(101).id, CopyState::Live)));
}

/// No other command would ever reference the copies that a refused command supplied. A final refusal stays
/// final even if its cause goes away. After other refusals, a retry may succeed as long as the session lives.
#[test]
fn copies_of_refused_commands_are_collected() {
    let mut world = World::new();
    world.op(Op::ActivateVersion { version: STATE_VERSION });
    world.put("a", NewContent::Empty).unwrap();
    let refused = world.command(Action::PutFile(put("a/below", with_copy(1, 100))));
    assert_eq!(world.send(&refused), Err(ErrorCode::NotDirectory));
    world.act(delete("a", false)).unwrap();
    assert_eq!(world.send(&refused), Err(ErrorCode::NotDirectory), "its copies may already be collected");
    let chunks = vec![
        ChunkRef { chunk: chunk(2), new_copy: Some(copy(200)) },
        ChunkRef { chunk: chunk(9), new_copy: None },
    ];
    let add =
        AddReferences { manifest: ManifestId::from_random(5), first_number: 0, first_offset: 0, chunks };
    assert_eq!(world.act(Action::AddReferences(add)), Err(ErrorCode::CopyGone));
    // A retry by a client that missed the reply.
    for copy in [300, 301] {
        let idempotency = Some(Idempotency { key: "c".into(), fingerprint: [1; 32] });
        world.act(Action::PutFile(PutFile { idempotency, ..put("c", with_copy(3, copy)) })).unwrap();
    }
    let counters = world.counters();
    assert_eq!((counters.copies, counters.delete_queue, counters.references), (4, 3, 1));
    let mark_all = |world: &mut World| {
        while world.mark().1 {}
        let mut marked: Vec<CopyId> = world.marked().iter().map(|marked| marked.copy).collect();
        marked.sort();
        marked
    };
    world.advance(GRACE_MS);
    assert_eq!(mark_all(&mut world), [copy(100).id, copy(301).id]);
    world.advance(SESSION_TTL.as_millis() as u64);
    assert_eq!(mark_all(&mut world), [copy(100).id, copy(200).id, copy(301).id]);
}

/// Only the rows of copies that are still marked, and at the reported location, are removed.
#[test]
fn remove_copies_skips_unmarked_and_moved_copies() {
    let mut world = World::new();
    world.put("a", with_copy(1, 100)).unwrap();
    world.put("gone", with_copy(2, 200)).unwrap();
    world.act(delete("gone", false)).unwrap();
    world.advance(GRACE_MS);
    world.mark();
    let marked_copy = world.marked()[0];
    let live = MarkedCopy { hash: chunk(1).hash, copy: copy(100).id, ..marked_copy };
    let wrong_volume = MarkedCopy { volume: VolumeId(4), ..marked_copy };
    let wrong_cookie = MarkedCopy { cookie: Cookie(1), ..marked_copy };
    let live = MarkedCopy { cookie: Cookie(100), ..live };
    assert_eq!(world.remove_copies(vec![live, wrong_volume, wrong_cookie]), 0);
    assert_eq!(world.counters().copies, 2);
    assert_eq!(world.remove_copies(vec![marked_copy, marked_copy]), 1);
    assert_eq!(world.counters().copies, 1);
}

#[test]
fn unreferenced_damaged_copy_is_collected() {
    let mut world = World::new();
    world.put("a", with_copy(1, 100)).unwrap();
    world.act(report_damaged(1, 100)).unwrap();
    world.advance(2 * GRACE_MS);
    assert!(!world.is_due(), "a damaged copy may be the only one");
    world.put("b", with_copy(1, 101)).unwrap();
    world.advance(GRACE_MS);
    assert_eq!(world.mark(), (1, false));
    assert_eq!(world.marked()[0].copy, copy(100).id);
}

#[test]
fn marking_is_batched_and_scans_by_volume() {
    let mut world = World::new();
    for content_number in 0..5 {
        let location = Location::Volume {
            volume: VolumeId(1 + content_number as u32 % 2),
            cookie: Cookie(content_number as u32),
        };
        let new_copy = Some(Copy { location, ..copy(100 + u128::from(content_number)) });
        let content = NewContent::Chunk(ChunkRef { chunk: chunk(content_number), new_copy });
        world.put(&format!("d/{content_number}"), content).unwrap();
    }
    world.act(delete("d/", true)).unwrap();
    world.advance(GRACE_MS);
    assert_eq!([world.mark(), world.mark(), world.mark()], [(2, true), (2, true), (1, false)]);
    let mut cursor = Cursor::start();
    let mut pages = Vec::new();
    while let Some((copies, next)) = marked_copies(&world.rows, &cursor, 2).unwrap() {
        pages.push(copies.iter().map(|copy| copy.volume.0).collect::<Vec<_>>());
        cursor = next;
    }
    assert_eq!(pages, [vec![1, 1], vec![1], vec![2, 2]]);
    assert_eq!(marked_copies(&world.rows, &Cursor::after(VolumeId(1)), 9).unwrap().unwrap().0.len(), 2);
}

/// Rows that record the start key of each scan.
struct ScanRecorder<'r>(&'r MemoryRows, RefCell<Vec<Key>>);

impl Rows for ScanRecorder<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        Rows::get(self.0, key)
    }

    fn walk(&self, range: &Range<Key>, order: Order, visit: &mut Visit<'_>) -> Result<(), RowsError> {
        self.1.borrow_mut().push(range.start.clone());
        self.0.walk(range, order, visit)
    }
}

#[test]
fn scans_skip_consumed_delete_queue() {
    let mut world = World::new();
    let put_and_delete = |world: &mut World, content_numbers: Range<u64>| {
        for content in content_numbers {
            world.put(&format!("f{content}"), with_copy(content, 100 + u128::from(content))).unwrap();
            world.act(delete(&format!("f{content}"), false)).unwrap();
        }
    };
    put_and_delete(&mut world, 1..6);
    let queue_keys: Vec<Key> =
        world.rows.range(keys::all(keys::Family::DeleteQueue)).map(|(key, _)| key.clone()).collect();
    world.advance(GRACE_MS);
    let scan_starts = |world: &World| {
        let recorder = ScanRecorder(&world.rows, RefCell::default());
        let due = is_due(&recorder, GRACE_MS).unwrap();
        garbage(&recorder).unwrap();
        let scan_starts = recorder.1.into_inner();
        assert_eq!(scan_starts.len(), 2);
        (due, scan_starts.into_iter().min().unwrap())
    };
    assert_eq!(world.mark(), (2, true));
    assert_eq!(scan_starts(&world), (true, queue_keys[2].clone()));
    assert_eq!([world.mark(), world.mark()], [(2, true), (1, false)]);
    let (due, scan_start) = scan_starts(&world);
    assert!(!due && scan_start > queue_keys[4]);
    // Without a grace period, copies are marked at the same log time at which others still enter the queue.
    let mark_now = |world: &mut World| world.op(Op::MarkGarbage { grace_ms: 0, max: 100 });
    for first_content in [10, 20, 30, 40] {
        put_and_delete(&mut world, first_content..first_content + 3);
        assert_eq!(mark_now(&mut world), Reply::Progress { done: 3, more: false });
    }
    assert_eq!(world.counters().delete_queue, 0);
}
