//! Tests of listing and aborting the data of single requests.

use hay_metadata::uploads::OtherUploadId;

use super::*;
use crate::s3::other_uploads::list_others;
use crate::schema::values::SERVICE_SINCE;

fn new_world() -> World {
    let mut world = World::new();
    world.op(Op::ActivateVersion { version: SERVICE_SINCE });
    world
}

/// Adds content `number`, as the chunk with that number, to a request's manifest.
fn send(manifest: ManifestId, number: u32, first_offset: u64) -> Action {
    let chunks = vec![ChunkRef { chunk: chunk(number.into()), new_copy: Some(copy(u128::from(number) + 1)) }];
    Action::AddReferences(AddReferences { manifest, first_number: number, first_offset, chunks })
}

fn abort(manifest: ManifestId) -> Action {
    Action::Upload(UploadOp::AbortOther(OtherUploadId::Request(manifest)))
}

fn listed(world: &World) -> Vec<(OtherUploadId, u64)> {
    let (page, _) = list_others(&world.rows, (&TOKEN).into(), None, 10).unwrap();
    page.into_iter().map(|upload| (upload.id, upload.bytes)).collect()
}

#[test]
fn aborted_request_frees_its_quota_and_cannot_commit() {
    let mut world = new_world();
    let id = ManifestId::from_random(7);
    world.act(send(id, 0, 0)).unwrap();
    world.act(send(id, 1, 100)).unwrap();
    assert_eq!(listed(&world), [(OtherUploadId::Request(id), 201)]);

    world.act(abort(id)).unwrap();
    assert_eq!((world.usage().uploading_bytes, listed(&world)), (0, Vec::new()));
    let root = hay_common::manifest::content_hash(&[chunk(0), chunk(1)]);
    let content = NewContent::Manifest { id, root, chunk_count: 2, size: 201 };
    assert_eq!(world.put("late", content).map(drop), Err(ErrorCode::CopyGone));
    assert_eq!(world.act(abort(id)), Err(ErrorCode::NotFound));
}

#[test]
fn piece_that_lost_its_start_is_refused() {
    let mut world = new_world();
    world.begin_upload(begin(1, "a", PIECES_MODE, None)).unwrap();
    let manifest = ManifestId::from_random(7);
    world.act(send(manifest, 1, 100)).unwrap();
    let chunks = ChunkSource::Manifest(manifest);
    let add = AddChunks { upload: upload_id(1), offset: 0, expected_bytes: None, chunks };
    assert_eq!(world.act(Action::Upload(UploadOp::AddChunks(add))), Err(ErrorCode::CopyGone));
}

#[test]
fn manifest_of_a_resumable_upload_is_no_request() {
    let mut world = new_world();
    world.begin_upload(begin(1, "a", PIECES_MODE, None)).unwrap();
    world.act(add_chunks(1, 0, vec![chunk(0)])).unwrap();
    assert_eq!(listed(&world), []);
    assert_eq!(world.act(abort(ManifestId(upload_id(1).0))), Err(ErrorCode::NotFound));
}
