//! Tests of compressed chunks, including data that fails to decode.

use hay_common::codec::{Encoder, FRAME_BYTES};

use super::*;

pub(super) fn text(len: usize) -> Bytes {
    (0..).flat_map(|n: u32| format!("line {n}\n").into_bytes()).take(len).collect()
}

pub(super) fn noise(len: usize) -> Bytes {
    let mut bytes = vec![0; len];
    SeededRandom::shared(3).fill(&mut bytes);
    bytes.into()
}

/// Random letters that compress to about half their size, so the stored data is still large.
fn letters(len: usize) -> Bytes {
    noise(len).iter().map(|byte| b'a' + byte % 16).collect()
}

pub(super) fn located(references: Vec<ChunkRef>) -> Vec<LocatedChunk> {
    let mut offset = 0;
    let located = |(number, reference): (usize, ChunkRef)| {
        let chunk: Chunk = reference.chunk;
        let copy = reference.new_copy.unwrap();
        offset += u64::from(chunk.size);
        let offset = offset - u64::from(chunk.size);
        LocatedChunk { number: number as u32, offset, chunk, copy, staged: None, key_material: None }
    };
    references.into_iter().enumerate().map(located).collect()
}

/// Stores a small file and returns its chunk's location.
async fn put_and_locate(app: &Arc<App>, services: &FakeServices, bytes: &Bytes) -> LocatedChunk {
    let put = put_small(app, small_body(bytes)).await.unwrap();
    assert_eq!((put.entry.size, put.entry.content_hash), (bytes.len() as u64, Some(sha256(bytes))));
    let Some(NewContent::Chunk(reference)) = services.0.lock().files.get(b"a/file".as_slice()).copied()
    else {
        panic!("no file")
    };
    located(vec![reference]).remove(0)
}

pub(super) fn source() -> FileRef {
    FileRef { path: "a/file".into(), content_hash: None, manifest: None, is_hinted: false }
}

#[tokio::test]
async fn only_compressible_data_is_compressed() {
    let always = GatewayConfig::default;
    let never = || GatewayConfig { compress: false, ..GatewayConfig::default() };
    for (bytes, config, codec) in [
        (text(5000), always(), Codec::ZSTD),
        (text(60_000), always(), Codec::ZSTD),
        (text(300), always(), Codec::PLAIN),
        (noise(5000), always(), Codec::PLAIN),
        (text(5000), never(), Codec::PLAIN),
    ] {
        let services = FakeServices::default();
        let app = app_with(&services, config);
        let located = put_and_locate(&app, &services, &bytes).await;
        let stored = services.0.lock().needles.values().next().unwrap().len();
        assert_eq!((located.copy.codec, located.copy.stored_bytes), (codec, stored as u32));
        assert_eq!(stored < bytes.len(), codec == Codec::ZSTD);
        let range = ChunkSlice { located, start: 100, end: 250 };
        assert_eq!(read_whole(&app.reads, &caller(), &source(), range).await.unwrap(), bytes[100..250]);
    }
}

#[tokio::test]
async fn compressed_download_returns_the_range_within_budget() {
    let services = FakeServices::default();
    let app = app_with(&services, GatewayConfig::default());
    let bytes = text(5 * CHUNK - 1000);
    upload(&app, &bytes, bytes.len(), Some(sha256(&bytes).0)).await.unwrap();
    let stored: usize = services.0.lock().needles.values().map(Bytes::len).sum();
    assert!(stored < bytes.len() / 2, "{stored} bytes are stored");
    let references = services.0.lock().manifests.values().next().unwrap().clone();
    let end = bytes.len();
    for (from, to) in [
        (0, end),
        (FRAME_BYTES - 1, 2 * FRAME_BYTES + 1),
        (CHUNK - 1, 3 * CHUNK + 70_000),
        (end - 99_999, end),
    ] {
        let plan = Plan::new(from as u64, to as u64, located(references.clone()));
        let download = Download { reads: Arc::clone(&app.reads), caller: caller(), source: source(), plan };
        let mut stream = download.start().await.unwrap();
        let mut received = Vec::new();
        while let Some(piece) = stream.next().await {
            received.extend_from_slice(&piece.unwrap());
        }
        assert!(received == bytes[from..to], "{from}..{to}");
        drop(stream);
        assert_eq!(app.buffers.held(), 0);
    }
}

#[tokio::test]
async fn large_reads_are_streamed_with_any_codec() {
    let services = FakeServices::default();
    let app = app_with(&services, GatewayConfig::default());
    let bytes = letters(8 << 20);
    let stored = Encoder::default().encode(&bytes).unwrap();
    let copy = Copy {
        id: CopyId::from_random(1),
        location: Location::Volume { volume: VolumeId(1), cookie: Cookie(9) },
        codec: Codec::ZSTD,
        stored_bytes: stored.len() as u32,
        state: CopyState::Live,
    };
    services.0.lock().needles.insert((1, 9), stored.into());
    let chunk = Chunk { hash: sha256(&bytes), size: bytes.len() as u32 };
    let plan = Plan::new(
        0,
        bytes.len() as u64,
        vec![LocatedChunk { number: 0, offset: 0, chunk, copy, staged: None, key_material: None }],
    );
    let mut stream = Download { reads: Arc::clone(&app.reads), caller: caller(), source: source(), plan }
        .start()
        .await
        .unwrap();
    let mut received = Vec::new();
    while let Some(piece) = stream.next().await {
        received.extend_from_slice(&piece.unwrap());
    }
    assert!(received == bytes);
    let fake_state = services.0.lock();
    // Only the frame table and other short reads use unary calls.
    assert!(fake_state.unary_read_lengths.iter().all(|bytes| *bytes as usize <= DOWNLOAD_PIECE_BYTES));
    let streams = fake_state.calls.iter().filter(|call| **call == "read").count();
    assert!(streams > 5, "{streams} streams for 8 MiB");
}

/// The first server returns wrong bytes that match their checksum, so it cannot detect the corruption.
#[tokio::test]
async fn undecodable_data_is_read_from_another_replica() {
    let (services, replica) = (FakeServices::default(), FakeServices::default());
    services.0.lock().replica = Some(replica.clone());
    let app = app_with(&services, GatewayConfig::default());
    // Try several contents, because the hash determines which replica is read first.
    for len in 5000..5008 {
        let bytes = text(len);
        services.0.lock().needles.clear();
        let located = put_and_locate(&app, &services, &bytes).await;
        let needles = services.0.lock().needles.clone();
        let corrupted = |needle: &Bytes| needle.iter().map(|byte| byte ^ 0x55).collect::<Bytes>();
        services.0.lock().needles.values_mut().for_each(|needle| *needle = corrupted(needle));
        replica.0.lock().needles = needles;
        let range = ChunkSlice { located, start: 0, end: len as u32 };
        assert_eq!(read_whole(&app.reads, &caller(), &source(), range.clone()).await.unwrap(), bytes);
        assert!(!services.0.lock().calls.contains(&"report"));

        // If no replica is intact, the copy is reported as corrupt.
        replica.0.lock().needles.values_mut().for_each(|needle| *needle = corrupted(needle));
        let failure = read_whole(&app.reads, &caller(), &source(), range).await.unwrap_err();
        assert_eq!(failure.code, ErrorCode::Corrupt);
        assert!(services.0.lock().calls.contains(&"report"));
        services.0.lock().calls.clear();
    }
}

#[tokio::test]
async fn unknown_codec_is_not_reported_as_damage() {
    let services = FakeServices::default();
    let app = app_with(&services, GatewayConfig::default());
    let mut located = put_and_locate(&app, &services, &text(5000)).await;
    located.copy.codec = Codec::of(9, None).unwrap();
    let range = ChunkSlice { located, start: 0, end: 5000 };
    let failure = read_whole(&app.reads, &caller(), &source(), range).await.unwrap_err();
    assert_eq!(failure.code, ErrorCode::Internal);
    assert!(!services.0.lock().calls.contains(&"report"));
}
