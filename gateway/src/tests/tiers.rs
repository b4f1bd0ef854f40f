//! Tests of read weights, of reads from an unreachable bucket, and of the tiers of a file.

use hay_common::ids::TenantId;
use hay_common::limits::REFS_PER_ROW_MAX;
use hay_common::tiers::Tier;

use super::compressed::source;
use super::*;
use crate::message::reply::HttpError;
use crate::transfer::download::reader::Reader;
use crate::transfer::download::tiers::FileTiers;

const CHUNK_BYTES: u32 = 100;

/// Stores a chunk whose cookie is its number.
fn chunk(services: &FakeServices, number: u32, volume: u32) -> LocatedChunk {
    services.0.lock().needles.insert((volume, number), vec![7; CHUNK_BYTES as usize].into());
    let copy = Copy {
        id: CopyId::from_random(u128::from(number)),
        location: Location::Volume { volume: VolumeId(volume), cookie: Cookie(number) },
        codec: Codec::PLAIN,
        stored_bytes: CHUNK_BYTES,
        state: CopyState::Live,
    };
    let chunk = Chunk { hash: ContentHash([7; 32]), size: CHUNK_BYTES };
    LocatedChunk {
        number,
        offset: u64::from(number * CHUNK_BYTES),
        chunk,
        copy,
        staged: None,
        key_material: None,
    }
}

fn chunk_range(services: &FakeServices) -> ChunkSlice {
    ChunkSlice { located: chunk(services, 0, 1), start: 0, end: CHUNK_BYTES }
}

fn weighted(services: &FakeServices, tenant: &str, default_weight: u32) -> Arc<App> {
    let tenant_weights = vec![(tenant.to_owned(), 4)];
    app_with(services, GatewayConfig { tenant_weights, default_weight, ..GatewayConfig::default() })
}

fn read_weights(services: &FakeServices) -> Vec<Option<u32>> {
    services.0.lock().reads.iter().map(|item| item.weight).collect()
}

fn count(services: &FakeServices, call: &str) -> usize {
    services.0.lock().calls.iter().filter(|name| **name == call).count()
}

#[tokio::test]
async fn uniform_weights_need_no_tenant_lookup() {
    for (default_weight, sent) in [(1, None), (0, Some(0))] {
        let services = FakeServices::default();
        let app = app_with(&services, GatewayConfig { default_weight, ..GatewayConfig::default() });
        read_whole(&app.reads, &caller(), &source(), chunk_range(&services)).await.unwrap();
        assert_eq!(read_weights(&services), [sent]);
        assert_eq!(count(&services, "whoami"), 0);
    }
}

#[tokio::test]
async fn downloads_carry_the_weight_of_the_readers_tenant() {
    let services = FakeServices::default();
    let app = weighted(&services, "acme", 1);
    let in_other_tree = caller().in_tree(TenantId::from_random(9));
    read_whole(&app.reads, &in_other_tree, &source(), chunk_range(&services)).await.unwrap();
    let mut body = download(&app, &services).start().await.unwrap();
    while let Some(piece) = body.next().await {
        piece.unwrap();
    }
    let weights = read_weights(&services);
    assert!(weights.len() >= 5 && weights.iter().all(|weight| *weight == Some(4)), "{weights:?}");
    assert_eq!(count(&services, "whoami"), 1);
}

#[tokio::test]
async fn unlisted_tenant_gets_default_weight_and_failed_lookup_zero() {
    let services = FakeServices::default();
    assert_eq!(weighted(&services, "globex", 2).reads.read_weight(&caller()).await, 2);
    let app = weighted(&services, "acme", 2);
    let mut headers = HeaderMap::new();
    headers.insert("authorization", "Bearer unknown".parse().unwrap());
    assert_eq!(app.reads.read_weight(&app.authenticate(&headers).await.unwrap()).await, 0);
}

#[tokio::test]
async fn internal_reads_have_weight_zero() {
    let services = FakeServices::default();
    let app = weighted(&services, "acme", 1);
    Reader::new(&app.reads, &caller(), &source(), chunk_range(&services)).next().await.unwrap();
    assert_eq!(read_weights(&services), [Some(0)]);
}

#[tokio::test(start_paused = true)]
async fn unreachable_bucket_gives_503_and_no_damage_report() {
    let (services, clock) = (FakeServices::default(), ManualClock::at(0));
    let deps = GatewayDeps { clock: clock.clone(), ..app(&services).deps.clone() };
    let app = App::new(GatewayConfig::default(), deps, None, CancellationToken::new());
    services.0.lock().read_failures.extend([ErrorCode::Unavailable; 1000]);
    // The filer's answer during the retries must not replace the cause either.
    services.0.lock().resolve_failure = Some(ErrorCode::NotFound);
    let (caller, source) = (caller(), source());
    let (read, ()) = tokio::join!(read_whole(&app.reads, &caller, &source, chunk_range(&services)), async {
        tokio::time::sleep(crate::limits::READ_RETRY_TIMEOUT).await;
        clock.advance(crate::limits::READ_RETRY_TIMEOUT);
    });
    assert_eq!(HttpError::from(read.unwrap_err()).into_reply().status(), 503);
    assert_eq!(count(&services, "report"), 0);
}

#[tokio::test]
async fn file_tier_is_the_coldest_chunk_tier() {
    let services = FakeServices::default();
    let app = app(&services);
    let last = 2 * REFS_PER_ROW_MAX as u32 + 2;
    // The first two chunks are warm, the last two cold, and the others hot.
    let volume = |number: u32| {
        if number < 2 {
            2
        } else if number < last - 1 {
            1
        } else {
            3
        }
    };
    let chunks: Vec<LocatedChunk> =
        (0..=last).map(|number| chunk(&services, number, volume(number))).collect();
    {
        let mut fake_state = services.0.lock();
        fake_state.manifest_chunks = chunks.to_vec();
        fake_state.volume_tiers.extend([(2, "warm"), (3, "cold")]);
        // The server names no tier for chunk 1. One cold chunk is promoted.
        fake_state.needle_tiers.extend([(0, "warm"), (last - 1, "hot"), (last, "cold")]);
    }
    let file = (u64::from((last + 1) * CHUNK_BYTES), Some(ManifestId::from_random(1)));
    let find = async || {
        FileTiers::find(&app.reads, &caller(), file.0, file.1, chunks[..REFS_PER_ROW_MAX].to_vec()).await
    };
    let tiers = find().await.unwrap();
    assert_eq!(tiers.coldest(), Tier::Cold);
    let bytes = [Tier::Hot, Tier::Warm, Tier::Cold].map(|tier| tiers.bytes_in(tier));
    assert_eq!(bytes, [file.0 - 300, 200, 100]);
    assert_eq!(tiers.volumes().collect::<Vec<_>>(), [1, 2, 3].map(VolumeId));
    assert_eq!(read_weights(&services), [Some(0); 4], "only chunks outside the hot tier are queried");

    services.0.lock().read_failures.push_back(ErrorCode::NotFound);
    assert_eq!(find().await.err().unwrap().code, ErrorCode::Corrupt);
    services.0.lock().manifest_read_failure = Some(ErrorCode::NotFound);
    assert_eq!(find().await.err().unwrap().code, ErrorCode::Unavailable);
}

#[tokio::test]
async fn empty_file_is_hot() {
    let tiers = FileTiers::find(&test_app().reads, &caller(), 0, None, Vec::new()).await.unwrap();
    assert_eq!((tiers.coldest(), tiers.bytes_in(Tier::Hot), tiers.volumes().count()), (Tier::Hot, 0, 0));
}
