//! Tests of sequential uploads with arbitrarily truncated bodies and disappearing copies.

use hay_cluster_client::filer::{AddChunks, Attributes, ChunkSource, Upload, UploadProgress};
use hay_common::ids::{PrincipalId, UploadId};
use hay_common::limits::CHUNK_BYTES_MAX;

use super::*;
use crate::operations::resumable::append::{Appended, append, append_atomically};
use crate::operations::resumable::{UploadHandle, md5};
use crate::transfer::ingest::digest::Digest as DeclaredDigest;

fn end_offset(manifest_chunks: &[LocatedChunk]) -> u64 {
    manifest_chunks.last().map_or(0, |last| last.offset + u64::from(last.chunk.size))
}

/// Simulates the filer adding chunks to a sequential upload.
pub(super) fn add_chunks(manifest_chunks: &mut Vec<LocatedChunk>, command: AddChunks) {
    assert_eq!(
        command.expected_bytes,
        Some(end_offset(manifest_chunks)),
        "a fragment starts at the end of the upload"
    );
    if command.offset.is_multiple_of(CHUNK_BYTES_MAX as u64) {
        manifest_chunks.retain(|located| located.offset < command.offset);
    }
    assert_eq!(command.offset, end_offset(manifest_chunks));
    let ChunkSource::Inline(chunks) = command.chunks else { panic!("expected inline chunks") };
    for ChunkRef { chunk, new_copy } in chunks {
        let (number, offset) = (manifest_chunks.len() as u32, end_offset(manifest_chunks));
        manifest_chunks.push(LocatedChunk {
            number,
            offset,
            chunk,
            copy: new_copy.unwrap(),
            staged: None,
            key_material: None,
        });
    }
}

/// An upload, and all bytes sent to it.
struct SequentialUpload {
    services: FakeServices,
    app: Arc<App>,
    sent: Vec<u8>,
}

impl SequentialUpload {
    fn new() -> Self {
        let services = FakeServices::default();
        let config = GatewayConfig { compress: false, computes_md5: true, ..GatewayConfig::default() };
        Self { app: app_with(&services, config), services, sent: Vec::new() }
    }

    /// Returns the MD5 that the gateway has for the upload, if the file is to consist of `chunks`.
    async fn md5(&self, chunks: &[Chunk]) -> Option<[u8; 16]> {
        let (handle, upload) = self.upload();
        md5::finish(&self.app, &handle, &upload, content_hash(chunks)).await
    }

    fn chunks(&self) -> Vec<Chunk> {
        self.services.0.lock().manifest_chunks.iter().map(|located| located.chunk).collect()
    }

    fn upload(&self) -> (UploadHandle, Upload) {
        let id = UploadId::from_random(9);
        let fake_state = self.services.0.lock();
        let progress = UploadProgress {
            chunks: fake_state.manifest_chunks.len() as u32,
            bytes: end_offset(&fake_state.manifest_chunks),
            replaced: 0,
        };
        let upload = Upload {
            id,
            path: "a/file".into(),
            attributes: Attributes::default(),
            size: None,
            piece_bytes: None,
            digest: None,
            client_metadata: String::new(),
            started_ms: 0,
            expires_ms: u64::MAX,
            progress,
            started_by: PrincipalId::from_random(7),
        };
        (UploadHandle { id, caller: caller(), started_by: None }, upload)
    }

    /// Sends `bytes` in a body whose declared length, `declared_length`, may be larger.
    async fn send(
        &mut self,
        bytes: &[u8],
        declared_length: usize,
        digest: Option<DeclaredDigest>,
    ) -> Appended {
        let clock = ManualClock::at(0);
        let steps = bytes.chunks(5_000).map(|part| (Duration::ZERO, data(part))).collect();
        let reader =
            BodyReader::new(scripted(steps, clock.clone()), Some(declared_length as u64), rules(), clock);
        let chunker = Chunker::new(reader, self.app.writes.uploads.clone(), CHUNK_BYTES_MAX);
        let (handle, upload) = self.upload();
        let appended = match digest {
            None => append(&self.app, &handle, &upload, chunker).await,
            Some(digest) => append_atomically(&self.app, &handle, &upload, digest, chunker).await,
        };
        let appended =
            appended.unwrap_or_else(|failure| Appended { end: self.sent.len() as u64, error: Some(failure) });
        self.sent.extend(&bytes[..appended.end as usize - self.sent.len()]);
        assert!(self.stored() == self.sent, "{} bytes received", self.sent.len());
        assert_buffers_released(&self.app, "after a body").await;
        appended
    }

    /// Returns the upload's data by reading the needles that the filer lists.
    fn stored(&self) -> Vec<u8> {
        let fake_state = self.services.0.lock();
        let needle = |located: &LocatedChunk| {
            let copy: Copy = located.copy;
            let Location::Volume { volume, cookie } = copy.location else {
                panic!("expected a volume location")
            };
            fake_state.needles.get(&(volume.0, cookie.0)).unwrap().to_vec()
        };
        fake_state.manifest_chunks.iter().flat_map(needle).collect()
    }
}

#[tokio::test]
async fn truncated_bodies_keep_all_received_bytes() {
    for seed in 0..6 {
        let (random, mut sequential) = (SeededRandom::shared(seed), SequentialUpload::new());
        // Send enough fragments to force a merge.
        for step in 0..150 {
            let context = format!("seed {seed}, body {step}");
            let declared_length = 1 + random.u32() as usize % 20_000;
            let is_truncated = random.u32().is_multiple_of(2);
            let mut bytes =
                vec![0; if is_truncated { random.u32() as usize % declared_length } else { declared_length }];
            random.fill(&mut bytes);
            if random.u32().is_multiple_of(16) {
                sequential.services.0.lock().commit_failures.push_back(ErrorCode::CopyGone);
            }
            // As if another gateway had stored the fragments, which must then be read.
            if seed % 2 == 0 {
                sequential.app.fragment_cache.take(UploadId::from_random(9), std::iter::empty());
            }
            let received_bytes = sequential.sent.len();
            let appended = sequential.send(&bytes, declared_length, None).await;
            assert_eq!(
                appended.end as usize,
                received_bytes + bytes.len(),
                "{context}: {:?}",
                appended.error
            );
            assert_eq!(
                appended.error.map(|f| f.code),
                is_truncated.then_some(ErrorCode::IncompleteBody),
                "{context}"
            );
        }
        sequential.services.0.lock().commit_failures.clear();
        assert!(sequential.services.0.lock().manifest_chunks.len() < 64);
    }
}

#[tokio::test]
async fn body_with_checksum_is_appended_atomically() {
    let mut sequential = SequentialUpload::new();
    let (first, second) = (vec![1; 70_000], vec![2; 70_000]);
    let digest_of = |bytes: &[u8]| Some(DeclaredDigest::Sha256(sha256(bytes).0));
    sequential.send(&first, first.len(), digest_of(&first)).await;
    for (sent, digest, code) in [
        (&second[..], digest_of(&first), ErrorCode::DigestMismatch),
        (&second[..9_000], digest_of(&second), ErrorCode::IncompleteBody),
    ] {
        let appended = sequential.send(sent, second.len(), digest).await;
        assert_eq!((appended.end, appended.error.map(|f| f.code)), (70_000, Some(code)));
    }
    let appended = sequential.send(&second, second.len(), digest_of(&second)).await;
    assert_eq!((appended.end, appended.error), (140_000, None));
}

#[tokio::test]
async fn failed_append_reports_the_offset_reached() {
    let mut sequential = SequentialUpload::new();
    sequential.send(&[1; 10_000], 10_000, None).await;
    for code in [ErrorCode::QuotaExceeded, ErrorCode::UploadConflict] {
        sequential.services.0.lock().commit_failures.push_back(code);
        let appended = sequential.send(&[2; 10_000], 10_000, None).await;
        assert_eq!((appended.end, appended.error.map(|f| f.code)), (10_000, Some(code)));
    }
    sequential.services.0.lock().append_failures.extend([ErrorCode::StorageFull; 20]);
    let appended = sequential.send(&[2; 10_000], 10_000, None).await;
    assert_eq!((appended.end, appended.error.map(|f| f.code)), (10_000, Some(ErrorCode::StorageFull)));
}

#[tokio::test]
async fn chunks_are_merged_and_hashed_without_a_read() {
    let mut sequential = SequentialUpload::new();
    let mut bytes = vec![0; 2 * CHUNK_BYTES_MAX];
    SeededRandom::shared(1).fill(&mut bytes);
    for body in bytes.chunks(5_000_000) {
        assert_eq!(sequential.send(body, body.len(), None).await.error, None);
    }
    assert_eq!(sequential.md5(&sequential.chunks()).await, Some(hay_s3::checksum::md5(&bytes)));
    assert_eq!(sequential.services.0.lock().reads.len(), 0);
}

#[tokio::test]
async fn md5_is_finished_by_reading_and_only_for_the_hashed_chunks() {
    let bytes = vec![7; CHUNK_BYTES_MAX + 100];
    for is_replaced in [false, true] {
        let mut sequential = SequentialUpload::new();
        sequential.send(&bytes, bytes.len(), None).await;
        let mut chunks = sequential.chunks();
        if is_replaced {
            chunks[0].hash = sha256(b"other");
        }
        assert_eq!(sequential.md5(&chunks).await, (!is_replaced).then(|| hay_s3::checksum::md5(&bytes)));
    }
}

#[tokio::test]
async fn last_chunk_of_a_rejected_body_is_reported_to_the_filer() {
    let mut sequential = SequentialUpload::new();
    sequential.services.0.lock().commit_failures.push_back(ErrorCode::QuotaExceeded);
    let bytes = vec![7; CHUNK_BYTES_MAX + 100];
    let appended = sequential.send(&bytes, bytes.len(), None).await;
    assert_eq!((appended.end, appended.error.map(|f| f.code)), (0, Some(ErrorCode::QuotaExceeded)));
    let fake_state = sequential.services.0.lock();
    // The filer knows the first chunk from the command that it refused.
    assert_eq!((fake_state.needles.len(), fake_state.reported_copies), (2, 1));
}
