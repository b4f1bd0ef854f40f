//! Tests of files that are deleted during a download.

use hay_common::ids::ManifestId;
use hay_common::limits::REFS_PER_ROW_MAX;

use super::*;
use crate::limits::DOWNLOAD_CHUNKS_KNOWN_MAX;

const CHUNKS: u32 = 3 * REFS_PER_ROW_MAX as u32 + 5;
const CHUNK_BYTES: usize = 1000;

/// Returns a download whose manifest has several pages, of which the first is known.
fn long(app: &Arc<App>, inner: &Inner) -> Download {
    let located = |number: u32| {
        inner.0.lock().needles.insert((1, number), vec![number as u8; CHUNK_BYTES].into());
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
        LocatedChunk { number, offset: u64::from(number * size), chunk, copy, staged: None, lock: None }
    };
    let all: Vec<LocatedChunk> = (0..CHUNKS).map(located).collect();
    inner.0.lock().listed = all.iter().cloned().map(Into::into).collect();
    let plan = Plan::new(0, (CHUNKS as usize * CHUNK_BYTES) as u64, all[..REFS_PER_ROW_MAX].to_vec());
    let manifest = Some(ManifestId::from_random(1));
    let source = Source { path: "a/file".into(), content_hash: None, manifest };
    Download { app: app.clone(), caller: caller(), source, plan }
}

/// Reads a few chunks, makes manifest reads fail with `answer`, and reads the rest. Returns the bytes
/// received and whether the download completed.
async fn read_while(app: &Arc<App>, inner: &Inner, answer: ErrorCode) -> (usize, bool) {
    let mut stream = long(app, inner).start().await.unwrap();
    let mut came = 0;
    while let Some(piece) = stream.next().await {
        let Ok(piece) = piece else { return (came, false) };
        assert!(piece.iter().all(|b| *b == (came / CHUNK_BYTES) as u8), "at {came}");
        came += piece.len();
        if came == 8 * CHUNK_BYTES {
            inner.0.lock().list_failure = Some(answer);
        }
    }
    (came, true)
}

#[tokio::test]
async fn a_long_file_comes_whole_though_it_is_removed_while_it_is_read() {
    let inner = Inner::default();
    let app = app(&inner);
    let all = CHUNKS as usize * CHUNK_BYTES;
    assert_eq!(read_while(&app, &inner, ErrorCode::NotFound).await, (all, true));
    // When the prefetch budget is exhausted, no further pages are known in advance.
    inner.0.lock().list_failure = None;
    let taken =
        app.downloads.places_for_chunks(DOWNLOAD_CHUNKS_KNOWN_MAX).expect("all places are given back");
    let first_page = REFS_PER_ROW_MAX * CHUNK_BYTES;
    assert_eq!(read_while(&app, &inner, ErrorCode::NotFound).await, (first_page, false));
    drop(taken);
}

#[tokio::test]
async fn what_is_known_of_a_long_file_is_no_way_around_a_share_that_was_withdrawn() {
    for refused in [ErrorCode::ShareWithdrawn, ErrorCode::Forbidden, ErrorCode::Unauthenticated] {
        let inner = Inner::default();
        let app = app(&inner);
        let first_page = REFS_PER_ROW_MAX * CHUNK_BYTES;
        assert_eq!(read_while(&app, &inner, refused).await, (first_page, false), "{refused}");
    }
}
