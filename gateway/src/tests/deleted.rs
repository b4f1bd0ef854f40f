//! Tests of files that are deleted during a download.

use hay_common::limits::REFS_PER_ROW_MAX;

use super::*;
use crate::limits::DOWNLOAD_PREFETCH_CHUNKS_MAX;

const CHUNKS: u32 = 3 * REFS_PER_ROW_MAX as u32 + 5;
const CHUNK_BYTES: usize = 1000;

/// Returns a download whose manifest has several pages, of which the first is known.
fn multi_page_download(app: &Arc<App>, services: &FakeServices) -> Download {
    let located = |number: u32| {
        services.0.lock().needles.insert((1, number), vec![number as u8; CHUNK_BYTES].into());
        let location = Location::Volume { volume: VolumeId(1), cookie: Cookie(number) };
        let size = CHUNK_BYTES as u32;
        let copy = Copy {
            id: CopyId::from_random(u128::from(number)),
            location,
            codec: Codec::PLAIN,
            stored_bytes: size,
            state: CopyState::Live,
        };
        let chunk = Chunk { hash: ContentHash([number as u8; 32]), size };
        LocatedChunk {
            number,
            offset: u64::from(number * size),
            chunk,
            copy,
            staged: None,
            key_material: None,
        }
    };
    let all: Vec<LocatedChunk> = (0..CHUNKS).map(located).collect();
    services.0.lock().manifest_chunks = all.to_vec();
    let plan = Plan::new(0, (CHUNKS as usize * CHUNK_BYTES) as u64, all[..REFS_PER_ROW_MAX].to_vec());
    let manifest = Some(ManifestId::from_random(1));
    let source = FileRef { path: "a/file".into(), content_hash: None, manifest, is_hinted: false };
    Download { reads: Arc::clone(&app.reads), caller: caller(), source, plan }
}

/// Reads a few chunks, makes manifest reads fail with `code`, and reads the rest. Returns the bytes
/// received and whether the download completed.
async fn read_with_manifest_failure(
    app: &Arc<App>,
    services: &FakeServices,
    code: ErrorCode,
) -> (usize, bool) {
    let mut stream = multi_page_download(app, services).start().await.unwrap();
    let mut received = 0;
    while let Some(piece) = stream.next().await {
        let Ok(piece) = piece else { return (received, false) };
        assert!(piece.iter().all(|b| *b == (received / CHUNK_BYTES) as u8), "at {received}");
        received += piece.len();
        if received == 8 * CHUNK_BYTES {
            services.0.lock().manifest_read_failure = Some(code);
        }
    }
    (received, true)
}

#[tokio::test]
async fn download_survives_deletion_of_the_file() {
    let services = FakeServices::default();
    let app = app(&services);
    let all = CHUNKS as usize * CHUNK_BYTES;
    assert_eq!(read_with_manifest_failure(&app, &services, ErrorCode::NotFound).await, (all, true));
    // When the prefetch budget is exhausted, no further pages are known in advance.
    services.0.lock().manifest_read_failure = None;
    let consumed = app
        .reads
        .downloads
        .try_reserve_chunks(DOWNLOAD_PREFETCH_CHUNKS_MAX)
        .expect("all permits are released");
    let first_page = REFS_PER_ROW_MAX * CHUNK_BYTES;
    assert_eq!(read_with_manifest_failure(&app, &services, ErrorCode::NotFound).await, (first_page, false));
    drop(consumed);
}

#[tokio::test]
async fn prefetched_manifest_does_not_bypass_revocation() {
    for error in [ErrorCode::ShareWithdrawn, ErrorCode::Forbidden, ErrorCode::Unauthenticated] {
        let services = FakeServices::default();
        let app = app(&services);
        let first_page = REFS_PER_ROW_MAX * CHUNK_BYTES;
        assert_eq!(read_with_manifest_failure(&app, &services, error).await, (first_page, false), "{error}");
    }
}
