//! Engine conformance tests for content-defined chunking policies, and for uploads that are rechunked at
//! completion.
//!
//! Tests number contents and copies: `chunk(7)` is content 7 and has 100 + 7 bytes, `copy(30)` is copy 30,
//! and `with_copy(7, 30)` uploads content 7 as copy 30. `part(61, size)` is content 61 with the given size.
//! `references` counts the uses of contents by files.
//!
//! Tenants are numbered too (tenant 1 is named `t1`). Driver methods take the acting tenant, or its token,
//! first. `view` runs a query on the stored rows.

use hay_common::chunking::Chunking;
use hay_common::ids::UploadId;
use hay_common::limits::{CDC_CHUNK_BYTES_MIN, CHUNK_BYTES_MAX};

use super::multi_tenant::{MultiTenant, tenant_id, token, with_error_code};
use super::upload_history::{part, split_into_chunks};
use super::*;
use crate::contents::chunking::{SetChunking, at_path};
use crate::features::query::{ContentHint, check_put};
use crate::features::uploads::query::{UploadState, find};
use crate::features::uploads::{
    AddChunks, BeginUpload, ChunkSource, CompleteRechunked, UploadOp, UploadProgress,
};
use crate::schema::uploads::UploadMode;

const CHUNK_BYTES: u64 = CHUNK_BYTES_MAX as u64;
const CONTENT_DEFINED: Option<Chunking> = Some(Chunking::Content);

impl MultiTenant<'_> {
    fn set_chunking(&mut self, tenant: u8, path: &str, chunking: Option<Chunking>) -> Result<(), ErrorCode> {
        let request = SetChunking { tenant: tenant_id(tenant), path: path.to_owned(), chunking };
        self.administer(Change::Chunking(request)).map(drop)
    }

    /// The chunking policy that `check_put` returns for a file of `tenant`.
    fn chunking_for(&self, tenant: u8, path: &str, size: Option<u64>) -> Chunking {
        let (request, incoming) = (put(path, NewContent::Empty), ContentHint { known: None, size });
        view(self.engine, |rows| with_error_code(check_put(rows, &token(tenant), &request, incoming, None)))
            .unwrap()
            .chunking
    }
}

/// Runs the chunking conformance tests on an engine.
pub fn check_chunking(engine: &mut dyn Engine) {
    let mut driver = MultiTenant::open(engine, 2);
    check_nearest_policy_applies(&mut driver);
    check_rechunked_completion(&mut driver);
}

fn check_nearest_policy_applies(driver: &mut MultiTenant<'_>) {
    driver.put(1, "a/b/e", NewContent::Empty);
    assert_eq!(driver.chunking_for(1, "a/b/x", None), Chunking::Fixed);
    assert_eq!(driver.set_chunking(1, "nowhere/", CONTENT_DEFINED), Err(ErrorCode::NotFound));
    // Tenant 9 does not exist.
    assert_eq!(driver.set_chunking(9, "", CONTENT_DEFINED), Err(ErrorCode::NotFound));
    let set_policy = SetChunking { tenant: tenant_id(1), path: String::new(), chunking: CONTENT_DEFINED };
    let by_tenant = Administer { change: Change::Chunking(set_policy), idempotency: None };
    assert_eq!(
        driver.act(1, Action::Administer(by_tenant)),
        Err(ErrorCode::Forbidden),
        "only administrators may set the policy"
    );

    driver.set_chunking(1, "", CONTENT_DEFINED).unwrap();
    driver.set_chunking(1, "a/b/", Some(Chunking::Fixed)).unwrap();
    let chunking_at = |driver: &MultiTenant<'_>, path| driver.chunking_for(1, path, None);
    assert_eq!(
        (chunking_at(driver, "x"), chunking_at(driver, "a/b/x")),
        (Chunking::Content, Chunking::Fixed)
    );
    assert_eq!(driver.chunking_for(2, "x", None), Chunking::Fixed, "the tree belongs to another tenant");
    // A file that is one chunk under any policy needs no lookup.
    let min_chunk_bytes = CDC_CHUNK_BYTES_MIN as u64;
    assert_eq!(driver.chunking_for(1, "x", Some(min_chunk_bytes)), Chunking::Fixed);
    assert_eq!(driver.chunking_for(1, "x", Some(min_chunk_bytes + 1)), Chunking::Content);

    let rename = Rename {
        from: "a/".to_owned(),
        to: "moved/".to_owned(),
        replace: false,
        condition: Condition::default(),
        directory_seed: 0x9000,
        batch_size: 1,
        idempotency: None,
    };
    driver.act(1, Action::Rename(rename)).unwrap();
    assert_eq!(chunking_at(driver, "moved/b/x"), Chunking::Fixed, "the policy follows the rename");
    driver.engine.restart(AFTER_CRASH);
    let (policy, all_policies) =
        view(driver.engine, |rows| with_error_code(at_path(rows, (&token(1)).into(), "moved/b/x"))).unwrap();
    assert_eq!(policy.map(|policy| policy.path), Some("moved/b/".to_owned()));
    assert_eq!(all_policies.len(), 2);
    // Finish moving the renamed directory's rows.
    while let Reply::Progress { more: true, .. } =
        driver.op(Op::MoveEntries { tenant: tenant_id(1), entries: 10 })
    {}
    assert_eq!(chunking_at(driver, "a/b/x"), Chunking::Content);
    driver.act(1, delete("moved/", RECURSIVE)).unwrap();
    assert_eq!(
        chunking_at(driver, "moved/b/x"),
        Chunking::Content,
        "a new directory at the old path has no policy"
    );

    // The policies are removed with the tenant.
    let policy_count =
        |driver: &MultiTenant<'_>| dump(driver.engine).range(keys::all(Family::Chunking)).count();
    assert_eq!(policy_count(driver), 1);
    driver.administer(Change::DeleteTenant { tenant: tenant_id(1) }).unwrap();
    assert_eq!(policy_count(driver), 0);
    driver.set_chunking(2, "", CONTENT_DEFINED).unwrap();
    driver.set_chunking(2, "", None).unwrap();
    assert_eq!(policy_count(driver), 0, "the policy is removed");
}

fn check_rechunked_completion(driver: &mut MultiTenant<'_>) {
    let upload = UploadId::from_random(0x51);
    let begin = BeginUpload {
        upload,
        file: put("large", NewContent::Empty),
        size: Some(2 * CHUNK_BYTES),
        mode: UploadMode::Sequential,
        digest: None,
        client_metadata: "before".to_owned(),
        ttl_ms: 60_000,
    };
    let upload_op = |driver: &mut MultiTenant<'_>, request| driver.act(2, Action::Upload(request));
    upload_op(driver, UploadOp::Begin(begin)).unwrap();
    let with_new_copy = |(copy_number, chunk): (usize, Chunk)| ChunkRef {
        chunk,
        new_copy: Some(copy(5_100 + copy_number as u128)),
    };
    let received =
        split_into_chunks(51, 2 * CHUNK_BYTES).into_iter().enumerate().map(with_new_copy).collect();
    let add_chunks =
        AddChunks { upload, offset: 0, expected_bytes: Some(0), chunks: ChunkSource::Inline(received) };
    upload_op(driver, UploadOp::AddChunks(add_chunks)).unwrap();

    // The tenant already has the second chunk.
    let chunks = [part(61, CHUNK_BYTES / 2), part(52, CHUNK_BYTES), part(62, CHUNK_BYTES / 2)];
    let manifest = ManifestId::from_random(0x52);
    let chunk_refs = [
        with_new_copy((10, chunks[0])),
        ChunkRef { chunk: chunks[1], new_copy: None },
        with_new_copy((11, chunks[2])),
    ];
    let add = AddReferences { manifest, first_number: 0, first_offset: 0, chunks: chunk_refs.to_vec() };
    driver.act(2, Action::AddReferences(add)).unwrap();
    let content =
        |size| NewContent::Manifest { id: manifest, root: content_hash(&chunks), chunk_count: 3, size };
    let progress = UploadProgress { chunks: 2, bytes: 2 * CHUNK_BYTES, replaced: 0 };
    let complete_with = |progress, content| {
        let (path, client_metadata) = ("large".to_owned(), "after".to_owned());
        UploadOp::CompleteRechunked(CompleteRechunked { upload, path, progress, content, client_metadata })
    };
    let complete = |progress, size| complete_with(progress, content(size));
    // A single chunk that was stored only for this command.
    let single_chunk = |copy_number: usize| NewContent::Chunk(with_new_copy((copy_number, part(63, 5))));
    let delete_queue_length = |driver: &MultiTenant<'_>| driver.counters().delete_queue;
    let stale_progress = UploadProgress { replaced: 1, ..progress };
    assert_eq!(upload_op(driver, complete(stale_progress, 2 * CHUNK_BYTES)), Err(ErrorCode::UploadConflict));
    assert_eq!(upload_op(driver, complete(progress, CHUNK_BYTES)), Err(ErrorCode::InvalidArgument));
    let queued_before = delete_queue_length(driver);
    assert_eq!(upload_op(driver, complete_with(progress, single_chunk(20))), Err(ErrorCode::InvalidArgument));
    assert_eq!(delete_queue_length(driver), queued_before + 1, "the unused copy is queued for collection");
    let answer = upload_op(driver, complete(progress, 2 * CHUNK_BYTES)).unwrap();
    assert_eq!(
        upload_op(driver, complete(progress, 2 * CHUNK_BYTES)),
        Ok(answer),
        "retry after a lost reply"
    );
    let queued_before = delete_queue_length(driver);
    assert_eq!(
        upload_op(driver, complete_with(progress, single_chunk(21))),
        Ok(answer),
        "another gateway was slower"
    );
    assert_eq!(delete_queue_length(driver), queued_before + 1, "the slower gateway's copy is collected");
    let Ok(UploadState::Done(done)) = view(driver.engine, |rows| find(rows, (&token(2)).into(), upload))
    else {
        panic!("the upload is not complete")
    };
    assert_eq!((done.answer, done.client_metadata.as_str()), (answer, "after"));

    driver.sweep();
    let counters = driver.counters();
    assert_eq!(
        (counters.references, counters.manifests_unpublished),
        (3, 0),
        "the original chunks are discarded"
    );
    let request = ChunkRange { count: 9, ..ChunkRange::default() };
    let (entry, located) =
        view(driver.engine, |rows| with_error_code(query::resolve(rows, &token(2), "large", request)))
            .unwrap();
    assert_eq!(located.iter().map(|located| located.chunk).collect::<Vec<_>>(), chunks);
    assert_eq!(entry.content_hash, Some(content_hash(&chunks)));
}
