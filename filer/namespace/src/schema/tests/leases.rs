//! Golden bytes of locks, handles and write options.

use hay_metadata::leases::{LeaseAnswer, LeaseOp, LockRange, SetLocks, WriteOptions, WrittenFile};
use hay_metadata::s3::VersionId;
use hay_metadata::undo::{HeldFile, SavedKind, SavedList, Source, Totals};

use super::s3_buckets::check_spaced;
use super::*;
use crate::schema::leases::{HoldingsRow, LeaseGrantee, LeaseRow, Leased, holdings, lease_in, removal};
use crate::schema::saved;

const RANGE: LockRange = LockRange { first: 2, last: 3, is_exclusive: true };
const ETAG: ContentHash = ContentHash([0xab; 32]);

fn file_id() -> EntryId {
    sample_id(EntryId::from_random)
}

fn held() -> HeldFile {
    HeldFile { entry: file_id(), etag: ETAG, version: Some(VersionId::Null), displaced_ms: Some(5) }
}

fn check_encoding(value: &impl serde::Serialize, expected: &str) {
    assert_eq!(hex(&postcard::to_vec(value).unwrap()), expected.replace(' ', ""));
}

#[test]
fn golden_lease_keys() {
    for (leased, bytes) in
        [(Leased::Locks(file_id()), format!("00{M}")), (Leased::Handle(4), "010000000000000004".to_owned())]
    {
        let key = leased.key(tenant(), sample_id(PrincipalId::from_random), 7);
        assert_eq!(hex(&key), format!("c4{T}{bytes}{M}0000000000000007"));
        assert_eq!(hex(&removal(5, &key)), format!("c50000000000000005{T}{bytes}{M}0000000000000007"));
        assert_eq!(lease_in(&removal(5, &key)), key);
    }
    assert_eq!(hex(&holdings(tenant(), sample_id(PrincipalId::from_random))), format!("c6{T}{M}"));
    assert_eq!(hex(&saved::set(tenant(), SavedList::Handles, 1)), format!("b1{T}02fffffffffffffffe"));
    let h = hex(&ETAG.0);
    let name_hash = hex(&hay_common::hashing::content_hash(b"null a").0);
    assert_eq!(hex(&saved::held_name(tenant(), &held(), "a")), format!("b2{T}02{M}{h}{name_hash}"));
    assert_eq!(Source::Handle(4).address("a"), "tenant:/@handle=4/a");
}

#[test]
fn golden_lease_rows() {
    let h = hex(&ETAG.0);
    let row = LeaseRow {
        removal_ms: 6,
        expires_ms: 5,
        sequence: 4,
        ranges: vec![RANGE],
        path: Some("a".into()),
        grantee: None,
    };
    check_spaced(row.clone(), "01 06 05 04 01020301 010161");
    let grantee = Some(LeaseGrantee { home: tenant(), token: TokenHash([0xab; 32]) });
    check_spaced(LeaseRow { grantee, ..row }, &format!("02 06 05 04 01020301 010161 01 10{T} {h}"));
    let displaced = Totals { files: 1, directories: 2, bytes: 3 };
    check_spaced(HoldingsRow { locks: 5, handles: 4, displaced }, "01 05 04 010203");
    check_encoding(&SavedKind::Held(held()), &format!("03 10{M} {h} 0100 0105"));
    check_encoding(&[Attribute::Placeholder, Attribute::Permanent], "0d 0e");
    let file = WrittenFile { id: file_id(), etag: ETAG, size: 9 };
    for (answer, bytes) in [
        (LeaseAnswer::Done, "00".to_owned()),
        (LeaseAnswer::Conflict(RANGE), "01 020301".to_owned()),
        (LeaseAnswer::Handle { id: 4, etag: ETAG }, format!("02 04 {h}")),
        (LeaseAnswer::Applied(Some(file)), format!("03 01 10{M} {h} 09")),
    ] {
        check_spaced(Answer::Lease(answer), &format!("01 11 {bytes}"));
    }
}

#[test]
fn golden_lease_commands() {
    let h = hex(&ETAG.0);
    let set = SetLocks {
        path: "a".into(),
        entry: file_id(),
        holder: 7,
        sequence: 4,
        ranges: vec![RANGE],
        is_removed: true,
        is_dry_run: false,
    };
    for (op, bytes) in [
        (LeaseOp::SetLocks(set), format!("00 0161 10{M} 07 04 01020301 01 00")),
        (LeaseOp::Hold { path: "a".into(), holder: 7, if_match: Some(ETAG) }, format!("01 0161 07 01{h}")),
        (LeaseOp::CloseHandle { id: 4, holder: 7 }, "02 04 07".to_owned()),
        (LeaseOp::Settle { path: "a".into(), key: "b".into() }, "03 0161 0162".to_owned()),
    ] {
        check_encoding(&Action::Lease(op), &format!("15 {bytes}"));
    }
    check_encoding(&Source::Handle(4), "03 04");
    let edit = WriteOptions { is_edit: true, ..WriteOptions::default() };
    for (options, bytes) in [
        (
            WriteOptions { is_placeholder: true, anchor: Some(file_id()), ..edit },
            format!("01010000 0110{M} 00"),
        ),
        (
            WriteOptions { is_append: true, lease: Some((file_id(), 7)), ..edit },
            format!("01000001 00 0110{M}07"),
        ),
    ] {
        let op = Op::WithOptions { options, suggested_type: Some("a".into()), op: Box::new(Op::Tick) };
        check_spaced(Proposal { wall_ms: 5, op }, &format!("01 05 2b {bytes} 010161 02"));
    }
}

#[test]
fn golden_labels() {
    use hay_metadata::labels::{Labels, NewLabels};
    use hay_metadata::s3::StoredHeader;

    let headers = vec![(StoredHeader::ContentEncoding, "a".to_owned())];
    let stated = Labels { headers, tags: Some(vec![("b".into(), "c".into())]), runs_scripts: true };
    for (labels, bytes) in
        [(NewLabels::Stated(stated), "00 01020161 010101620163 01"), (NewLabels::OfSource, "01")]
    {
        let op = Op::WithLabels(Box::new(labels), Box::new(Op::Tick));
        check_spaced(Proposal { wall_ms: 5, op }, &format!("01 05 31 {bytes} 02"));
    }
}
