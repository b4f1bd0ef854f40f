//! Golden bytes of the trash and snapshots.

use hay_metadata::s3::VersionId;
use hay_metadata::undo::{CopyFiles, Existing, SavedKind, SavedList, Source, Totals, UndoOp, UndoProgress};

use super::s3_buckets::check_spaced;
use super::*;
use crate::model::undo_suite::{restore, snapshot, step};
use crate::schema::moves::{self, MoveNumberRow, MoveRow, MovesRow};
use crate::schema::saved::{self, Accounting, Capture, SavedStateRow, SetNameRow, SetRow, Task, TaskRow};

#[test]
fn golden_saved_keys() {
    for (key, expected) in [
        (saved::deleted_policy(tenant(), "a"), format!("b5{T}61")),
        (saved::state(tenant()), format!("b0{T}")),
        (saved::set(tenant(), SavedList::Trash, 1), format!("b1{T}00fffffffffffffffe")),
        (saved::set(tenant(), SavedList::Snapshots, 1), format!("b1{T}01fffffffffffffffe")),
        (saved::deletion(tenant(), sample_id(EntryId::from_random)), format!("b2{T}00{M}")),
        (saved::snapshot_name(tenant(), "a"), format!("b2{T}0161")),
        (saved::entry(tenant(), 1, b"a"), format!("b3{T}000000000000000161")),
        (Task { due_ms: 2, id: 1 }.key(tenant()), format!("b40000000000000002{T}0000000000000001")),
    ] {
        assert_eq!(hex(&key), expected);
    }
    // Shares store addresses.
    assert_eq!(Source::Snapshot("a".into()).address("d/"), "tenant:/@a/d/");
}

#[test]
fn golden_saved_rows() {
    check_spaced(
        TenantRow { trash_keep_ms: Some(9), ..TenantRow::new("a", 5) },
        "06 0161 05 000000 00 00 00 0109 00",
    );
    let renames = vec![PendingRename { from: "c".into(), to: "d".into(), next: Vec::new() }];
    let captures = vec![Capture { id: 4, path: "a".into(), next: b"b".into(), renames }];
    check_spaced(
        SavedStateRow { last_id: 5, snapshots: 2, captures },
        "01 05 02 01 04 0161 0162 01 0163 0164 00",
    );
    let totals = Totals { files: 1, directories: 2, bytes: 3 };
    for (kind, bytes) in [
        (SavedKind::Deleted, "00"),
        (SavedKind::Overwritten, "01"),
        (SavedKind::Snapshot("n".into()), "02016e"),
    ] {
        let set = SetRow {
            id: 4,
            kind,
            path: "a".into(),
            created_ms: 5,
            due_ms: Some(6),
            totals,
            deleting: Some(sample_id(EntryId::from_random)),
            policies: vec![("b".into(), Encryption::Tenant)],
            restores: vec![(7, b"c".into())],
            directories: Vec::new(),
            actor: None,
            accounting: Accounting::Quota,
        };
        let fields = format!("04 {bytes} 0161 05 0106 010203 0110{M} 01016202 01070163");
        check_spaced(set.clone(), &format!("01 {fields}"));
        let viewer = Accounting::Viewer(sample_id(PrincipalId::from_random));
        for (accounting, suffix) in [(Accounting::Exempt, "01".to_owned()), (viewer, format!("02 10{M}"))] {
            check_spaced(SetRow { accounting, ..set.clone() }, &format!("03 {fields} 00 00 {suffix}"));
        }
        let directories = vec![sample_id(EntryId::from_random)];
        check_spaced(
            SetRow { directories, actor: Some(crate::schema::feed::Actor::Anonymous), ..set },
            &format!("02 {fields} 0110{M} 0102"),
        );
    }
    check_spaced(SetNameRow { id: 4 }, "01 04");
    check_spaced(TaskRow { next: b"a".into() }, "01 0161");
    check_spaced(Answer::Undo(UndoProgress { totals, skipped: 4, resume: Some(5) }), "01 10 010203 04 0105");
}

#[test]
fn golden_undo_commands() {
    let files = vec![("a".to_owned(), "b".to_owned())];
    for (op, expected) in [
        (UndoOp::SetTrash { keep_ms: Some(9) }, "000109"),
        (UndoOp::EmptyTrash { item: Some(4), prefix: "a".into() }, "0101040161"),
        (snapshot("n", "a"), "02016e0161"),
        (UndoOp::DeleteSnapshot { name: "n".into() }, "03016e"),
        (restore(Source::Snapshot("n".into()), Some("a"), Existing::Refuse), "0400016e0001016100"),
        (restore(Source::Trash(4), None, Existing::Keep), "040104000001"),
        (restore(Source::Version(VersionId::Null), None, Existing::Replace), "040200000002"),
        (
            UndoOp::Copy(CopyFiles { files, keeps_existing: true, md5_bytes_max: Some(9) }),
            "050101610162010109",
        ),
    ] {
        let bytes = postcard::to_vec(&step(op, Some(7), 8)).unwrap();
        assert_eq!(hex(&bytes), format!("11{expected}01070800"));
    }
    let op = Op::SweepSaved { tenant: tenant(), tasks: vec![Task { due_ms: 2, id: 3 }], entries: 4 };
    check_spaced(Proposal { wall_ms: 5, op }, &format!("01 05 24 10{T} 010203 04"));
}

#[test]
fn golden_directory_moves() {
    let id = sample_id(EntryId::from_random);
    assert_eq!(hex(&moves::state(tenant())), format!("b7{T}00"));
    assert_eq!(hex(&moves::of_directory(tenant(), id)), format!("b7{T}01{M}"));
    assert_eq!(hex(&moves::numbered(tenant(), 3)), format!("b7{T}020000000000000003"));
    check_spaced(MovesRow { last: 4, last_set: 3, forgotten_set: 2 }, "01 04 03 02");
    check_spaced(
        MoveRow { number: 4, last_set: 3, path: "a/".into(), directories: vec![id] },
        &format!("01 04 03 02612f 0110{M}"),
    );
    check_spaced(MoveNumberRow(id), &format!("01 10{M}"));
    assert_eq!(hex(saved::convert_id(id, 1).as_bytes()), "2222222222234222a222222222222222");
}
