//! Tests of copying many files in one command. The driver checks all reference counts after each command.

use hay_metadata::undo::CopyFiles;

use super::*;
use crate::features::undo::COPY_SINCE;

fn copy_request(files: &[(&str, &str)]) -> CopyFiles {
    let files = files.iter().map(|&(from, to)| (from.to_owned(), to.to_owned())).collect();
    CopyFiles { files, keeps_existing: false, md5_bytes_max: None }
}

#[test]
fn copies_outlive_their_sources() {
    let mut rows = MemoryRows::new();
    let mut driver = MultiTenant::open(&mut rows, 1);
    driver.put(1, "d/empty", NewContent::Empty);
    driver.put(1, "d/f", with_copy(1, 100));
    driver.put_large(1, "d/large", &[2, 3]);
    let before = driver.below("d/", true);
    let request = copy_request(&[("d/empty", "e/empty"), ("d/f", "e/f"), ("d/large", "e/large")]);
    let totals = driver.undo(1, UndoOp::Copy(request)).unwrap().totals;
    assert_eq!((totals.files, totals.bytes), (3, 101 + 102 + 103));
    driver.act(1, delete("d/", true)).unwrap();
    assert_eq!(driver.below("e/", true), before);
    driver.act(1, delete("e/", true)).unwrap();
}

#[test]
fn existing_target_is_kept_or_moved_to_the_trash() {
    let mut rows = MemoryRows::new();
    let mut driver = with_trash(&mut rows);
    driver.put(1, "old", with_copy(2, 200));
    for (keeps_existing, size, trash_items) in [(true, 102, 0), (false, 101, 1)] {
        let request = CopyFiles { keeps_existing, ..copy_request(&[("d/f", "old")]) };
        assert_eq!(driver.undo(1, UndoOp::Copy(request)).unwrap().skipped, u64::from(keeps_existing));
        assert_eq!(driver.resolved_size(1, 1, "old"), Ok(size));
        assert_eq!(trash_paths(&driver, 1).len(), trash_items);
    }
}

#[test]
fn refused_file_undoes_the_earlier_copies() {
    let mut rows = MemoryRows::new();
    let mut driver = with_trash(&mut rows);
    driver.put(1, "old", with_copy(2, 200));
    let before = driver.below("", true).unwrap();
    for (last, expected) in [
        (("missing", "x"), ErrorCode::PreconditionFailed),
        (("d/f", "d"), ErrorCode::IsDirectory),
        (("d/f", "d/f/x"), ErrorCode::NotDirectory),
    ] {
        let request = copy_request(&[("d/f", "new/f"), ("d/f", "old"), last]);
        assert_eq!(driver.undo(1, UndoOp::Copy(request)), Err(expected));
        assert_eq!(driver.below("", true).unwrap(), before, "{last:?}");
        assert!(trash_paths(&driver, 1).is_empty());
    }
}

#[test]
fn copy_waits_for_its_version() {
    let mut rows = MemoryRows::new();
    let mut driver = with_trash(&mut rows);
    driver
        .op(Op::Load { rows: vec![(keys::log_time(), LogTimeRow::new(START_MS, COPY_SINCE - 1).encode())] });
    let op = UndoOp::Copy(copy_request(&[("d/f", "g")]));
    assert_eq!(driver.undo(1, op.clone()), Err(ErrorCode::PreconditionFailed));
    driver.op(Op::ActivateVersion { version: COPY_SINCE });
    assert_eq!(driver.undo(1, op).unwrap().totals.files, 1);
}
