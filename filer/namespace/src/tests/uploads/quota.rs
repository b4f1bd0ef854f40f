//! Tests of how open resumable uploads count against a quota.

use super::*;
use crate::contents::open_uploads::SINCE;
use crate::features::uploads::{ConcatPart, JoinUploads};
use crate::schema::values::STATED_CHUNKS_SINCE;
use crate::tests::quotas::{byte_quota, object_quota, set_quota};

const REFUSED: Result<(), ErrorCode> = Err(ErrorCode::QuotaExceeded);

fn world_at(version: u8, quota: Quota) -> World {
    let mut world = World::new();
    world.op(Op::ActivateVersion { version });
    world.act(set_quota(quota)).unwrap();
    world
}

fn sequential(upload_number: u128, path: &str) -> BeginUpload {
    begin(upload_number, path, UploadMode::Sequential, None)
}

fn abort(upload_number: u128) -> Action {
    Action::Upload(UploadOp::Abort { upload: upload_id(upload_number), started_by: None })
}

/// Sends `chunk` at `offset` to a sequential upload that has `received` bytes.
fn append(upload_number: u128, received: u64, offset: u64, chunk: Chunk) -> Action {
    let Action::Upload(UploadOp::AddChunks(add)) = add_chunks(upload_number, offset, vec![chunk]) else {
        panic!("not an addition")
    };
    Action::Upload(UploadOp::AddChunks(AddChunks { expected_bytes: Some(received), ..add }))
}

#[test]
fn open_uploads_count_as_objects_until_they_end() {
    let mut world = world_at(SINCE, object_quota(3));
    for (number, path) in [(1, "a"), (2, "b"), (3, "c")] {
        world.begin_upload(sequential(number, path)).unwrap();
    }
    assert_eq!(world.begin_upload(sequential(4, "d")), REFUSED);
    assert_eq!(world.check_early("d", 0), REFUSED);
    assert_eq!(world.put("d", NewContent::Empty).map(drop), REFUSED);

    world.act(complete(1, "a", &[])).expect("the file takes its upload's place");
    world.act(abort(2)).unwrap();
    world.put("d", NewContent::Empty).unwrap();
    world.advance(9 * HOUR_MS);
    world.op(Op::Expire);
    assert!(world.usage().open.is_zero());
}

#[test]
fn full_tenant_replaces_files_but_gains_none() {
    let mut world = world_at(SINCE, object_quota(1));
    world.put("a", NewContent::Empty).unwrap();
    for number in 1..=REPLACING_UPLOADS_MAX {
        world.begin_upload(sequential(number.into(), "a")).unwrap();
    }
    assert_eq!(world.begin_upload(sequential(99, "a")), REFUSED);
    assert_eq!(world.begin_upload(sequential(99, "")), REFUSED);
    world.act(complete(1, "a", &[])).unwrap();

    let rename = Rename {
        from: "a".to_owned(),
        to: "b".to_owned(),
        replace: false,
        condition: Condition::default(),
        directory_seed: 0x5000,
        batch_size: 1,
        idempotency: None,
    };
    world.act(Action::Rename(rename)).unwrap();
    assert_eq!(world.act(complete(2, "a", &[])).map(drop), REFUSED, "the upload no longer replaces anything");
}

#[test]
fn full_tenant_replaces_a_file_by_concatenation() {
    let mut world = world_at(SINCE, object_quota(1));
    world.put("a", NewContent::Empty).unwrap();
    for number in [1, 2] {
        world.begin_upload(begin(number, "", UploadMode::Sequential, Some(0))).unwrap();
    }
    let join = |path| {
        let progress = UploadProgress { chunks: 0, bytes: 0, replaced: 0 };
        Action::Upload(UploadOp::Join(JoinUploads {
            upload: upload_id(3),
            parts: [1, 2].map(|number| ConcatPart { upload: upload_id(number), progress }).into(),
            file: put(path, NewContent::Empty),
            root: hay_common::manifest::content_hash(&[]),
            client_metadata: String::new(),
        }))
    };
    assert_eq!(world.act(join("b")).map(drop), REFUSED);
    world.act(join("a")).unwrap();
    assert!(world.usage().open.is_zero());
}

#[test]
fn metadata_of_uploads_counts_as_bytes() {
    let mut world = world_at(SINCE, byte_quota(0));
    let large = |number| BeginUpload { client_metadata: "x".repeat(8_000), ..sequential(number, "a") };
    let accepted = (1..100).take_while(|number| world.begin_upload(large(*number)).is_ok()).count() as u64;
    let allowed = UPLOAD_METADATA_FREE_BYTES;
    assert!((allowed / 9_000..=allowed / 8_000).contains(&accepted), "{accepted}");
    world.act(abort(1)).unwrap();
    world.begin_upload(large(100)).unwrap();
}

#[test]
fn short_chunks_count_until_one_replaces_them() {
    let mut world = world_at(SINCE, Quota::default());
    world.begin_upload(sequential(1, "a")).unwrap();
    let empty = world.usage().open.metadata_bytes;
    for offset in 0..5 {
        world.act(append(1, offset, offset, part(offset + 1, 1))).unwrap();
    }
    assert_eq!(world.usage().open.metadata_bytes, empty + 4 * UPLOAD_ITEM_BYTES);
    world.act(append(1, 5, 0, part(9, 6))).unwrap();
    assert_eq!(world.usage().open.metadata_bytes, empty);
}

#[test]
fn uploads_of_an_earlier_version_release_only_what_was_counted() {
    let mut world = world_at(SINCE - 1, object_quota(2));
    for (number, path) in [(1, "a"), (2, "b"), (3, "c")] {
        world.begin_upload(sequential(number, path)).unwrap();
    }
    for offset in 0..3 {
        world.act(append(1, offset, offset, part(offset + 1, 1))).unwrap();
    }
    assert!(world.usage().open.is_zero());

    world.op(Op::ActivateVersion { version: SINCE });
    world.begin_upload(BeginUpload { ttl_ms: 20 * HOUR_MS, ..sequential(4, "d") }).unwrap();
    let counted = world.usage().open;
    world.act(append(1, 3, 0, part(9, 4))).unwrap();
    world.act(abort(1)).unwrap();
    world.act(complete(2, "b", &[])).unwrap();
    world.advance(9 * HOUR_MS);
    world.op(Op::Expire);
    world.counters();
    assert!(!world.has_upload(&TOKEN, 3));
    assert_eq!((world.usage().open, counted.uploads), (counted, 1));
}

#[test]
fn short_pieces_need_a_digest_of_zeros_and_count_once_each() {
    let chunk = Chunk { hash: hay_common::hashing::content_hash(b"x"), size: 1 };
    let piece = |number: u64| add_chunks(1, number * u64::from(PIECE_BYTES), vec![chunk]);
    let invalid = Err(ErrorCode::InvalidArgument);
    for (version, digest, expected, items) in [
        (STATED_CHUNKS_SINCE, Some([0; 32]), Ok(()), 2),
        (STATED_CHUNKS_SINCE, None, invalid, 0),
        (STATED_CHUNKS_SINCE - 1, Some([0; 32]), invalid, 0),
    ] {
        let mut world = world_at(version, object_quota(1));
        world.begin_upload(BeginUpload { digest, ..begin(1, "a", PIECES_MODE, None) }).unwrap();
        let before = world.usage().open.metadata_bytes;
        world.act(piece(0)).unwrap();
        world.act(piece(0)).unwrap();
        assert_eq!(world.act(piece(1)).map(drop), expected);
        assert_eq!(world.usage().open.metadata_bytes - before, items * crate::limits::UPLOAD_ITEM_BYTES);
        world.act(abort(1)).unwrap();
        assert!(world.usage().open.is_zero());
    }
}
