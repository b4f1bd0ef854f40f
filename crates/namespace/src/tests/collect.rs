//! Tests of garbage collection, with references that return at each stage.

use std::cell::RefCell;
use std::ops::Range;

use hay_common::ids::{Cookie, VolumeId};
use hay_common::limits::GC_GRACE;
use hay_common::model::Location;

use super::*;
use crate::collect::{Cursor, condemned, garbage, is_due};
use crate::rows::{Order, Rows, RowsError, Visit};
use crate::schema::keys::Key;

const GRACE_MS: u64 = GC_GRACE.as_millis() as u64;

impl World {
    fn condemn(&mut self) -> (u64, bool) {
        match self.op(Op::Condemn { grace_ms: GRACE_MS, max: 2 }) {
            Reply::Swept { done, more } => (done, more),
            other => panic!("{other:?}"),
        }
    }

    fn condemned(&self) -> Vec<CondemnedCopy> {
        let found = condemned(&self.rows, &Cursor::start(), 100).unwrap();
        found.map(|(copies, _)| copies).unwrap_or_default()
    }

    fn forget(&mut self, copies: Vec<CondemnedCopy>) -> u64 {
        match self.op(Op::Forget { copies }) {
            Reply::Swept { done, more: false } => done,
            other => panic!("{other:?}"),
        }
    }

    fn is_due(&self) -> bool {
        is_due(&self.rows, GRACE_MS).unwrap()
    }
}

#[test]
fn a_copy_goes_when_nobody_has_pointed_to_it_for_the_grace() {
    let mut world = World::new();
    for n in 1..=3 {
        world.put(&format!("f{n}"), with_copy(n, 100 + u128::from(n))).unwrap();
    }
    world.act(delete("f1", false)).unwrap();
    world.advance(GRACE_MS - 1);
    assert!(!world.is_due());
    assert_eq!(world.condemn(), (0, false));
    for n in 2..=3 {
        world.act(delete(&format!("f{n}"), false)).unwrap();
    }
    world.advance(1);
    assert!(world.is_due());
    assert_eq!(world.condemn(), (1, false), "the others wait");
    assert_eq!(garbage(&world.rows).unwrap().oldest_ms, Some(1));
    world.advance(GRACE_MS);
    assert_eq!(world.condemn(), (2, false));
    let counters = world.counters();
    assert_eq!((counters.copies, counters.delete_queue), (3, 0));
    let copies = world.condemned();
    assert_eq!(copies.len(), 3);
    assert_eq!((copies[0].volume, copies[0].cookie), (VolumeId(3), Cookie(101)));
    // First confirm only some of the deletions, then all of them again.
    assert_eq!(world.forget(copies[..2].to_vec()), 2);
    assert_eq!((world.counters().copies, world.condemned().len()), (1, 1));
    assert_eq!(world.forget(copies), 1);
    let collected = garbage(&world.rows).unwrap().collected;
    assert_eq!(collected, CollectedRow { gone: 3, gone_bytes: 150, ..CollectedRow::default() });
    let counters = world.counters();
    assert_eq!((counters.copies, counters.copy_bytes), (0, 0));
}

#[test]
fn a_reference_that_comes_back_in_time_keeps_its_copy_and_one_that_is_late_brings_another() {
    let mut world = World::new();
    world.put("a", with_copy(1, 100)).unwrap();
    world.act(delete("a", false)).unwrap();
    world.advance(GRACE_MS);
    // A put names the copy while it waits in the delete queue.
    world.put("b", with_copy(1, 100)).unwrap();
    assert_eq!(world.condemn(), (0, false));
    assert_eq!((world.counters().delete_queue, copy_in_use(&world, 1).1), (0, CopyState::Live));
    assert!(world.condemned().is_empty());

    world.act(delete("b", false)).unwrap();
    world.advance(GRACE_MS);
    assert_eq!(world.condemn(), (1, false));
    // Once the copy is marked, its needle may already be deleted.
    assert_eq!(world.put("c", with_copy(1, 100)), Err(ErrorCode::CopyGone));
    assert_eq!(world.put("c", without_copy(1)), Err(ErrorCode::CopyGone));
    world.put("c", with_copy(1, 101)).unwrap();
    let copies = world.condemned();
    assert_eq!(world.forget(copies), 1);
    assert_eq!((world.counters().copies, copy_in_use(&world, 1)), (1, (copy(101).id, CopyState::Live)));
}

/// No other command would ever name such a copy. A final refusal stays final even if its cause goes away.
/// After other refusals, a retry may succeed as long as the session lives.
#[test]
fn what_comes_with_a_command_that_does_not_take_it_is_collected_when_it_never_will() {
    let mut world = World::new();
    world.op(Op::AgreeOn { version: STATE_VERSION });
    world.put("a", NewContent::Empty).unwrap();
    let refused = world.command(Action::PutFile(put("a/below", with_copy(1, 100))));
    assert_eq!(world.send(&refused), Err(ErrorCode::NotDirectory));
    world.act(delete("a", false)).unwrap();
    assert_eq!(world.send(&refused), Err(ErrorCode::NotDirectory), "what came with it may be gone");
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
    let gone = |world: &mut World| {
        while world.condemn().1 {}
        let mut condemned: Vec<CopyId> = world.condemned().iter().map(|condemned| condemned.copy).collect();
        condemned.sort();
        condemned
    };
    world.advance(GRACE_MS);
    assert_eq!(gone(&mut world), [copy(100).id, copy(301).id]);
    world.advance(SESSION_TTL.as_millis() as u64);
    assert_eq!(gone(&mut world), [copy(100).id, copy(200).id, copy(301).id]);
}

/// Only the rows of copies that are still marked, and at the reported location, are removed.
#[test]
fn nothing_else_is_forgotten() {
    let mut world = World::new();
    world.put("a", with_copy(1, 100)).unwrap();
    world.put("gone", with_copy(2, 200)).unwrap();
    world.act(delete("gone", false)).unwrap();
    world.advance(GRACE_MS);
    world.condemn();
    let right = world.condemned()[0];
    let live = CondemnedCopy { hash: chunk(1).hash, copy: copy(100).id, ..right };
    let elsewhere = CondemnedCopy { volume: VolumeId(4), ..right };
    let other = CondemnedCopy { cookie: Cookie(1), ..right };
    let live = CondemnedCopy { cookie: Cookie(100), ..live };
    assert_eq!(world.forget(vec![live, elsewhere, other]), 0);
    assert_eq!(world.counters().copies, 2);
    assert_eq!(world.forget(vec![right, right]), 1);
    assert_eq!(world.counters().copies, 1);
}

#[test]
fn a_damaged_copy_is_collected_like_any_once_nobody_points_to_it() {
    let mut world = World::new();
    world.put("a", with_copy(1, 100)).unwrap();
    world.act(report(1, 100)).unwrap();
    world.advance(2 * GRACE_MS);
    assert!(!world.is_due(), "it may be all there is");
    world.put("b", with_copy(1, 101)).unwrap();
    world.advance(GRACE_MS);
    assert_eq!(world.condemn(), (1, false));
    assert_eq!(world.condemned()[0].copy, copy(100).id);
}

#[test]
fn a_command_takes_only_so_many_and_a_pass_goes_volume_by_volume() {
    let mut world = World::new();
    for n in 0..5 {
        let location = Location::Volume { volume: VolumeId(1 + n as u32 % 2), cookie: Cookie(n as u32) };
        let new_copy = Some(Copy { location, ..copy(100 + u128::from(n)) });
        let content = NewContent::Chunk(ChunkRef { chunk: chunk(n), new_copy });
        world.put(&format!("d/{n}"), content).unwrap();
    }
    world.act(delete("d/", true)).unwrap();
    world.advance(GRACE_MS);
    assert_eq!([world.condemn(), world.condemn(), world.condemn()], [(2, true), (2, true), (1, false)]);
    let mut from = Cursor::start();
    let mut pages = Vec::new();
    while let Some((copies, next)) = condemned(&world.rows, &from, 2).unwrap() {
        pages.push(copies.iter().map(|copy| copy.volume.0).collect::<Vec<_>>());
        from = next;
    }
    assert_eq!(pages, [vec![1, 1], vec![1], vec![2, 2]]);
    assert_eq!(condemned(&world.rows, &Cursor::after(VolumeId(1)), 9).unwrap().unwrap().0.len(), 2);
}

/// Rows that record the start key of each scan.
struct Noted<'r>(&'r MemoryRows, RefCell<Vec<Key>>);

impl Rows for Noted<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        Rows::get(self.0, key)
    }

    fn walk(&self, range: &Range<Key>, order: Order, visit: &mut Visit<'_>) -> Result<(), RowsError> {
        self.1.borrow_mut().push(range.start.clone());
        self.0.walk(range, order, visit)
    }
}

#[test]
fn nobody_looks_where_the_delete_queue_was() {
    let mut world = World::new();
    let remove = |world: &mut World, names: Range<u64>| {
        for n in names {
            world.put(&format!("f{n}"), with_copy(n, 100 + u128::from(n))).unwrap();
            world.act(delete(&format!("f{n}"), false)).unwrap();
        }
    };
    remove(&mut world, 1..6);
    let all: Vec<Key> =
        world.rows.range(keys::all(keys::Family::DeleteQueue)).map(|(key, _)| key.clone()).collect();
    world.advance(GRACE_MS);
    let begins = |world: &World| {
        let noted = Noted(&world.rows, RefCell::default());
        let due = is_due(&noted, GRACE_MS).unwrap();
        garbage(&noted).unwrap();
        let begins = noted.1.into_inner();
        assert_eq!(begins.len(), 2);
        (due, begins.into_iter().min().unwrap())
    };
    assert_eq!(world.condemn(), (2, true));
    assert_eq!(begins(&world), (true, all[2].clone()));
    assert_eq!([world.condemn(), world.condemn()], [(2, true), (1, false)]);
    let (due, begin) = begins(&world);
    assert!(!due && begin > all[4]);
    // Without a grace period, copies are marked at the same log time at which others still enter the queue.
    let now = |world: &mut World| world.op(Op::Condemn { grace_ms: 0, max: 100 });
    for n in [10, 20, 30, 40] {
        remove(&mut world, n..n + 3);
        assert_eq!(now(&mut world), Reply::Swept { done: 3, more: false });
    }
    assert_eq!(world.counters().delete_queue, 0);
}
