//! Tests of backups stored in volumes.
//!
//! Test content `n` has 100 + `n` bytes.
//!
//! `with_copy(content, copy_id)` is a content with a newly uploaded copy.

use hay_common::backup::BackupPart;
use hay_common::ids::BackupId;

use super::*;
use crate::contents::gc::{Cursor, marked_copies};
use crate::contents::stored_backup::is_in_volumes;

/// Stores a part of a backup. Returns 1 if the part was accepted, and 0 if it was refused.
fn store_part(world: &mut World, id: BackupId, number: u32, copy_id: u128) -> u64 {
    match world.op(Op::StoreBackupPart { id, number, copy: copy(copy_id) }) {
        Reply::Progress { done, more: false } => done,
        other => panic!("{other:?}"),
    }
}

fn begin_backup(world: &mut World, backup_number: u128) -> BackupId {
    let id = BackupId::from_random(backup_number << 96);
    assert_eq!(
        world.op(Op::BeginBackup { id, keep_ms: 1_000_000 }),
        Reply::Progress { done: 1, more: false }
    );
    id
}

/// Runs expiry, and returns the copies that are marked for deletion.
fn expire_and_list_marked(world: &mut World) -> Vec<CopyId> {
    while matches!(world.op(Op::Expire), Reply::Progress { more: true, .. }) {}
    world.counters();
    let found = marked_copies(&world.rows, &Cursor::start(), 10_000).unwrap();
    found.map_or_else(Vec::new, |(copies, _)| copies.iter().map(|copy| copy.copy).collect())
}

#[test]
fn parts_are_deleted_with_their_backup() {
    let mut world = World::new();
    world.put("a", with_copy(1, 1)).unwrap();
    let (first, second) = (begin_backup(&mut world, 1), begin_backup(&mut world, 2));
    for (id, number, copy_id) in [(first, 1, 100), (first, 1, 101), (second, 1, 200), (first, 2, 102)] {
        assert_eq!(store_part(&mut world, id, number, copy_id), 1);
    }
    assert_eq!(store_part(&mut world, first, 2, 102), 1, "retry after a lost reply");
    assert_eq!(world.counters().copies, 5);
    assert!(!is_in_volumes(&world.rows, first).unwrap(), "part 0 is stored last");
    assert_eq!(store_part(&mut world, first, 0, 103), 1);
    assert!(is_in_volumes(&world.rows, first).unwrap() && !is_in_volumes(&world.rows, second).unwrap());
    assert_eq!(expire_and_list_marked(&mut world), []);

    world.op(Op::ReleaseBackup { id: first });
    assert_eq!(store_part(&mut world, first, 3, 104), 0, "the backup is no longer retained");
    let removed: Vec<CopyId> = [103, 100, 101, 102].map(CopyId::from_random).into();
    // The other backup does not pin these parts, although it began before they were marked: only a restore
    // reads them.
    let mut found = expire_and_list_marked(&mut world);
    assert_eq!(expire_and_list_marked(&mut world).len(), found.len(), "parts are marked only once");
    found.sort();
    let mut expected = removed.clone();
    expected.sort();
    assert_eq!(found, expected);
    let (copies, _) = marked_copies(&world.rows, &Cursor::start(), 100).unwrap().unwrap();
    world.op(Op::RemoveCopies { copies });
    assert_eq!(world.counters().copies, 2, "the copies of the file and the other backup remain");

    world.advance(1_000_001);
    assert_eq!(expire_and_list_marked(&mut world), [CopyId::from_random(200)], "the backup has expired");
}

#[test]
fn late_part_is_refused() {
    let mut world = World::new();
    let id = begin_backup(&mut world, 1);
    world.op(Op::ReleaseBackup { id });
    let id = BackupId::from_random(3);
    world.op(Op::BeginBackup { id, keep_ms: 10 * SESSION_TTL.as_millis() as u64 });
    world.advance(SESSION_TTL.as_millis() as u64);
    assert_eq!(store_part(&mut world, id, 1, 100), 0);
}

/// About one content in several billion has a hash with the same prefix as a backup part.
#[test]
fn content_with_part_prefix_is_kept() {
    let mut world = World::new();
    let id = begin_backup(&mut world, 1);
    let mut hash = BackupPart::new(id, 7).hash();
    hash.0[20] ^= 1;
    let lookalike = ChunkRef { chunk: Chunk { hash, size: 5 }, new_copy: Some(copy(100)) };
    world.put("a", NewContent::Chunk(lookalike)).unwrap();
    store_part(&mut world, id, 8, 101);
    world.op(Op::ReleaseBackup { id });
    assert_eq!(expire_and_list_marked(&mut world), [CopyId::from_random(101)]);
}

/// More parts than one command can process.
#[test]
fn part_expiry_is_batched() {
    let mut world = World::new();
    let id = begin_backup(&mut world, 1);
    let count = EXPIRE_BATCH_MAX as u32 + 10;
    for number in 0..count {
        store_part(&mut world, id, number, u128::from(number) + 10);
    }
    world.op(Op::ReleaseBackup { id });
    assert_eq!(world.op(Op::Expire), Reply::Progress { done: EXPIRE_BATCH_MAX as u64, more: true });
    assert_eq!(expire_and_list_marked(&mut world).len(), count as usize);
}
