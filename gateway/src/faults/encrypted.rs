//! Tests that contents are encrypted before they leave the gateway.

use hay_common::encryption::{Encryption, Lock, SealWith};
use hay_common::ids::DomainKeyId;
use hay_proto::v1;

use super::compressed::{located, noise, source, text};
use super::*;
use crate::encryption::LocalKeys;

const TEXT: &[u8] = b"what nobody is to read ";

fn with_key() -> GatewayConfig {
    let keys = LocalKeys::parse(&"ab".repeat(32)).unwrap();
    GatewayConfig { masters: Some(Arc::new(keys)), ..GatewayConfig::default() }
}

/// Makes the filer require encryption under the secret with this ID.
async fn want_sealed(inner: &Inner, id: u128) -> SealWith {
    let masters = with_key().masters.unwrap();
    let key = masters.wrap(DomainKeyId::from_random(id), [id as u8; 32]).await.unwrap();
    let with = SealWith { encryption: Encryption::Tenant, key };
    inner.0.lock().seal = Some(v1::SealWith::from(with.clone()));
    with
}

/// Whether the stored bytes contain plaintext or the content's hash.
fn shows(stored: &[u8], content: &[u8]) -> bool {
    let has = |part: &[u8]| stored.windows(part.len()).any(|window| window == part);
    has(&TEXT[..8]) || has(&sha(content).0[..8])
}

async fn read_back(
    app: &Arc<App>,
    references: Vec<v1::ChunkRef>,
    with: &SealWith,
    range: (usize, usize),
) -> Vec<u8> {
    let lock = Lock { key: with.key.clone(), content_key: Vec::new() };
    let chunks = located(references)
        .into_iter()
        .map(|chunk| LocatedChunk { lock: Some(Box::new(lock.clone())), ..chunk });
    let plan = Plan::new(range.0 as u64, range.1 as u64, chunks.collect());
    let download = Download { app: app.clone(), caller: caller(), source: source(), plan };
    let pieces: Vec<_> = download.start().await.unwrap().collect().await;
    pieces.into_iter().map(Result::unwrap).collect::<Vec<Bytes>>().concat()
}

#[tokio::test]
async fn a_small_file_is_sealed_and_takes_two_calls() {
    let inner = Inner::default();
    inner.0.lock().begun_stage_bytes_max = 8192;
    let with = want_sealed(&inner, 5).await;
    let app = app_with(&inner, with_key());
    for bytes in [Bytes::from_static(TEXT), Bytes::from(TEXT.repeat(50))] {
        put_known(&app, &caller(), &ask(&app), small(&bytes)).await.unwrap();
        let mut world = inner.0.lock();
        assert_eq!(std::mem::take(&mut world.calls), ["begin", "put"]);
        let staged = world.staged.pop().unwrap();
        assert_eq!(staged.seal.unwrap().key, with.key.id.as_bytes()[..]);
        assert!(!shows(&staged.data.unwrap().data, &bytes));
    }
}

#[tokio::test]
async fn a_large_file_is_sealed_and_every_range_of_it_reads_back() {
    for bytes in [Bytes::from([TEXT.repeat(40_000), text(300_000).to_vec()].concat()), noise(1_400_000)] {
        let inner = Inner::default();
        let with = want_sealed(&inner, 6).await;
        let app = app_with(&inner, with_key());
        upload(&app, &bytes, bytes.len(), Some(sha(&bytes).0)).await.unwrap();
        let world = inner.0.lock().needles.clone();
        assert!(world.values().all(|needle| !shows(needle, &bytes[..CHUNK])));
        let references = inner.0.lock().manifests.values().next().unwrap().clone();
        let end = bytes.len();
        for range in [(0, end), (5, 6), (65_000, 70_000), (CHUNK - 1, 3 * CHUNK + 70_000), (end - 1, end)] {
            let came = read_back(&app, references.clone(), &with, range).await;
            assert!(came == bytes[range.0..range.1], "{range:?}");
        }
        nothing_is_held(&app, "after all was read").await;
        // The disks and the metadata are useless without the master key.
        let without = app_with(&inner, GatewayConfig::default());
        let lock = Some(Box::new(Lock { key: with.key.clone(), content_key: Vec::new() }));
        let located = LocatedChunk { lock, ..located(references).remove(0) };
        let refused = read_whole(&without, &caller(), &source(), Wanted { located, start: 0, end: 9 }).await;
        assert_eq!(refused.unwrap_err().code, ErrorCode::KeyUnavailable);
        assert!(!inner.0.lock().calls.contains(&"report"), "that is no damage");
    }
}

#[tokio::test]
async fn without_a_master_key_nothing_is_stored_in_the_clear() {
    let inner = Inner::default();
    want_sealed(&inner, 5).await;
    let app = app_with(&inner, GatewayConfig::default());
    let refused = put_known(&app, &caller(), &ask(&app), small(&Bytes::from_static(TEXT))).await;
    assert_eq!(refused.unwrap_err().code, ErrorCode::KeyUnavailable);
    let bytes = TEXT.repeat(40_000);
    let refused = upload(&app, &bytes, bytes.len(), None).await;
    assert_eq!(refused.unwrap_err().code, ErrorCode::KeyUnavailable);
    let world = inner.0.lock();
    assert!(world.needles.is_empty() && world.staged.is_empty() && world.files.is_empty());
}

/// A client that uploads existing content may hold the last readable copy, and delete it afterwards.
#[tokio::test]
async fn what_the_tenant_has_counts_only_where_it_opens() {
    let inner = Inner::default();
    let with = want_sealed(&inner, 5).await;
    let (one, many) = (Bytes::from_static(TEXT), TEXT.repeat(40_000));
    inner.0.lock().opener = Some(with.key.into());
    inner.0.lock().owned = many.chunks(CHUNK).map(|chunk| sha(chunk).0.to_vec()).collect();
    let another = LocalKeys::parse(&"cd".repeat(32)).unwrap();
    let another = GatewayConfig { masters: Some(Arc::new(another)), ..GatewayConfig::default() };
    for (config, expected) in [(another, Err(ErrorCode::KeyUnavailable)), (with_key(), Ok(()))] {
        let app = app_with(&inner, config);
        let stored = [
            put_known(&app, &caller(), &ask(&app), small(&one)).await,
            upload(&app, &many, many.len(), None).await,
        ];
        assert_eq!(stored.map(|put| put.map(drop).map_err(|refused| refused.code)), [expected; 2]);
        assert_eq!(inner.0.lock().files.is_empty(), expected.is_err());
    }
    let world = inner.0.lock();
    assert!(world.needles.is_empty() && world.staged.is_empty(), "all of it was there");
}

/// The filer's reply to a write may require a different secret than the one already applied.
#[tokio::test]
async fn what_was_sealed_for_one_is_sealed_anew_for_another() {
    let inner = Inner::default();
    let first = want_sealed(&inner, 5).await;
    let app = app_with(&inner, with_key());
    for bytes in [Bytes::from(TEXT.repeat(50)), noise(200_000)] {
        let (mut full, hash) = (small(&bytes), sha(&bytes));
        let second = want_sealed(&inner, 7).await;
        let mut seen = Vec::new();
        for with in [Some(&first), Some(&second), None, Some(&first)] {
            full.seal_with = with.cloned().map(Box::new);
            app.coding.seal(&app.secrets, &hash, &mut full).await.unwrap();
            assert_eq!(full.codec.seal().map(|seal| seal.key), with.map(|with| with.key.id));
            seen.push(full.data.clone());
        }
        assert_eq!((&seen[2], &seen[3]), (&bytes, &seen[0]));
        assert_ne!(seen[0], seen[1]);
    }
}
