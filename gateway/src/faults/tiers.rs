//! Tests of read weights, of reads from an unreachable bucket, and of the tiers of a file.

use hay_common::ids::{ManifestId, TenantId};
use hay_common::limits::REFS_PER_ROW_MAX;
use hay_common::tiers::Tier;

use super::compressed::source;
use super::*;
use crate::download::needle::Reader;
use crate::download::tiers::FileTiers;
use crate::reply::Refusal;

const CHUNK_BYTES: u32 = 100;

/// Stores a chunk whose cookie is its number.
fn chunk(inner: &Inner, number: u32, volume: u32) -> LocatedChunk {
    inner.0.lock().needles.insert((volume, number), vec![7; CHUNK_BYTES as usize].into());
    let copy = Copy {
        id: CopyId::from_random(u128::from(number)),
        location: Location::Volume { volume: VolumeId(volume), cookie: Cookie(number) },
        codec: Codec::PLAIN,
        stored_bytes: CHUNK_BYTES,
        state: CopyState::Live,
    };
    let chunk = Chunk { hash: ContentHash([7; 32]), size: CHUNK_BYTES };
    LocatedChunk { number, offset: u64::from(number * CHUNK_BYTES), chunk, copy, staged: None, lock: None }
}

fn wanted(inner: &Inner) -> Wanted {
    Wanted { located: chunk(inner, 0, 1), start: 0, end: CHUNK_BYTES }
}

fn weighted(inner: &Inner, tenant: &str, default_weight: u32) -> Arc<App> {
    let tenant_weights = vec![(tenant.to_owned(), 4)];
    app_with(inner, GatewayConfig { tenant_weights, default_weight, ..GatewayConfig::default() })
}

fn count(inner: &Inner, call: &str) -> usize {
    inner.0.lock().calls.iter().filter(|made| **made == call).count()
}

#[tokio::test]
async fn without_tenant_weights_no_tenant_is_looked_up() {
    for (default_weight, sent) in [(1, None), (0, Some(0))] {
        let inner = Inner::default();
        let app = app_with(&inner, GatewayConfig { default_weight, ..GatewayConfig::default() });
        read_whole(&app, &caller(), &source(), wanted(&inner)).await.unwrap();
        assert_eq!(inner.0.lock().read_weights, [sent]);
        assert_eq!(count(&inner, "whoami"), 0);
    }
}

#[tokio::test]
async fn downloads_carry_the_weight_of_the_readers_tenant() {
    let inner = Inner::default();
    let app = weighted(&inner, "acme", 1);
    let in_other_tree = caller().in_tree(TenantId::from_random(9));
    read_whole(&app, &in_other_tree, &source(), wanted(&inner)).await.unwrap();
    let mut body = download(&app, &inner).start().await.unwrap();
    while let Some(piece) = body.next().await {
        piece.unwrap();
    }
    let weights = inner.0.lock().read_weights.clone();
    assert!(weights.len() >= 5 && weights.iter().all(|weight| *weight == Some(4)), "{weights:?}");
    assert_eq!(count(&inner, "whoami"), 1);
}

#[tokio::test]
async fn an_unlisted_tenant_gets_the_default_weight_and_a_failed_lookup_none() {
    let inner = Inner::default();
    assert_eq!(weighted(&inner, "globex", 2).read_weight(&caller()).await, 2);
    let app = weighted(&inner, "acme", 2);
    let mut headers = HeaderMap::new();
    headers.insert("authorization", "Bearer unknown".parse().unwrap());
    assert_eq!(app.read_weight(&app.authenticate(&headers).await.unwrap()).await, 0);
}

#[tokio::test]
async fn the_gateways_own_reads_leave_no_heat() {
    let inner = Inner::default();
    let app = weighted(&inner, "acme", 1);
    Reader::new(&app, &caller(), &source(), wanted(&inner)).next().await.unwrap();
    assert_eq!(inner.0.lock().read_weights, [Some(0)]);
}

#[tokio::test(start_paused = true)]
async fn an_unreachable_bucket_gives_503_and_no_damage_report() {
    let (inner, clock) = (Inner::default(), ManualClock::at(0));
    let deps = GatewayDeps { clock: clock.clone(), ..app(&inner).deps.clone() };
    let app = App::new(GatewayConfig::default(), deps, None, CancellationToken::new());
    inner.0.lock().read_failures.extend([ErrorCode::Unavailable; 1000]);
    // The filer's answer during the retries must not replace the cause either.
    inner.0.lock().resolve_failure = Some(ErrorCode::NotFound);
    let (caller, source) = (caller(), source());
    let (read, ()) = tokio::join!(read_whole(&app, &caller, &source, wanted(&inner)), async {
        tokio::time::sleep(crate::limits::READ_PATIENCE).await;
        clock.advance(crate::limits::READ_PATIENCE);
    });
    assert_eq!(Refusal::from(read.unwrap_err()).into_reply().status(), 503);
    assert_eq!(count(&inner, "report"), 0);
}

#[tokio::test]
async fn a_files_tier_is_the_coldest_of_all_its_chunks() {
    let inner = Inner::default();
    let app = app(&inner);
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
    let chunks: Vec<LocatedChunk> = (0..=last).map(|number| chunk(&inner, number, volume(number))).collect();
    {
        let mut world = inner.0.lock();
        world.listed = chunks.iter().cloned().map(Into::into).collect();
        world.volume_tiers.extend([(2, "warm"), (3, "cold")]);
        // The server names no tier for chunk 1, like an older release. One cold chunk is promoted.
        world.needle_tiers.extend([(0, "warm"), (last - 1, "hot"), (last, "cold")]);
    }
    let file = (u64::from((last + 1) * CHUNK_BYTES), Some(ManifestId::from_random(1)));
    let find = async || FileTiers::find(&app, &caller(), file, chunks[..REFS_PER_ROW_MAX].to_vec()).await;
    let tiers = find().await.unwrap();
    assert_eq!(tiers.coldest(), Tier::Cold);
    let bytes = [Tier::Hot, Tier::Warm, Tier::Cold].map(|tier| tiers.bytes_in(tier));
    assert_eq!(bytes, [file.0 - 300, 200, 100]);
    assert_eq!(tiers.volumes().collect::<Vec<_>>(), [1, 2, 3].map(VolumeId));
    assert_eq!(inner.0.lock().read_weights, [Some(0); 4], "hot volumes are not asked");

    inner.0.lock().read_failures.push_back(ErrorCode::NotFound);
    assert_eq!(find().await.err().unwrap().code, ErrorCode::Corrupt);
    inner.0.lock().list_failure = Some(ErrorCode::NotFound);
    assert_eq!(find().await.err().unwrap().code, ErrorCode::Unavailable);
}

#[tokio::test]
async fn an_empty_file_is_hot() {
    let tiers = FileTiers::find(&app_alone(), &caller(), (0, None), Vec::new()).await.unwrap();
    assert_eq!((tiers.coldest(), tiers.bytes_in(Tier::Hot), tiers.volumes().count()), (Tier::Hot, 0, 0));
}
