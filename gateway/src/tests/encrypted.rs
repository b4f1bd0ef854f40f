//! Tests that contents are encrypted before they leave the gateway.

use hay_common::encryption::{Encryption, KeyMaterial, RequiredEncryption};
use hay_common::ids::DomainKeyId;

use super::compressed::{located, noise, source, text};
use super::*;
use crate::encryption::LocalKeys;

const TEXT: &[u8] = b"confidential plaintext ";

pub(super) fn config_with_master_key() -> GatewayConfig {
    let keys = LocalKeys::parse(&"ab".repeat(32)).unwrap();
    GatewayConfig { master_keys: Some(Arc::new(keys)), ..GatewayConfig::default() }
}

/// Makes the filer require encryption under the secret with this ID.
pub(super) async fn require_encryption(services: &FakeServices, id: u128) -> RequiredEncryption {
    let master_keys = config_with_master_key().master_keys.unwrap();
    let key = master_keys.wrap(DomainKeyId::from_random(id), [id as u8; 32]).await.unwrap();
    let required = RequiredEncryption { encryption: Encryption::Tenant, key };
    services.0.lock().required_encryption = Some(required.clone());
    required
}

/// Whether the stored bytes contain plaintext or the content's hash.
fn leaks_plaintext(stored: &[u8], content: &[u8]) -> bool {
    let has = |part: &[u8]| stored.windows(part.len()).any(|window| window == part);
    has(&TEXT[..8]) || has(&sha256(content).0[..8])
}

async fn read_back(
    app: &Arc<App>,
    references: Vec<ChunkRef>,
    required: &RequiredEncryption,
    range: (usize, usize),
) -> Vec<u8> {
    let key_material = KeyMaterial { key: required.key.clone(), content_key: Vec::new() };
    let chunks = located(references)
        .into_iter()
        .map(|chunk| LocatedChunk { key_material: Some(Box::new(key_material.clone())), ..chunk });
    let plan = Plan::new(range.0 as u64, range.1 as u64, chunks.collect());
    let download = Download { reads: Arc::clone(&app.reads), caller: caller(), source: source(), plan };
    let pieces: Vec<_> = download.start().await.unwrap().collect().await;
    pieces.into_iter().map(Result::unwrap).collect::<Vec<Bytes>>().concat()
}

#[tokio::test]
async fn small_file_is_encrypted_in_two_calls() {
    let services = FakeServices::default();
    services.0.lock().begin_stage_bytes_max = 8192;
    let required = require_encryption(&services, 5).await;
    let app = app_with(&services, config_with_master_key());
    for bytes in [Bytes::from_static(TEXT), Bytes::from(TEXT.repeat(50))] {
        put_small(&app, small_body(&bytes)).await.unwrap();
        let mut fake_state = services.0.lock();
        assert_eq!(std::mem::take(&mut fake_state.calls), ["begin", "put"]);
        let staged = fake_state.staged.pop().unwrap();
        assert_eq!(staged.codec.encryption_params().unwrap().key, required.key.id);
        assert!(!leaks_plaintext(staged.data.verified().unwrap(), &bytes));
    }
}

#[tokio::test]
async fn encrypted_large_file_supports_range_reads() {
    for bytes in [Bytes::from([TEXT.repeat(40_000), text(300_000).to_vec()].concat()), noise(1_400_000)] {
        let services = FakeServices::default();
        let required = require_encryption(&services, 6).await;
        let app = app_with(&services, config_with_master_key());
        upload(&app, &bytes, bytes.len(), Some(sha256(&bytes).0)).await.unwrap();
        let needles = services.0.lock().needles.clone();
        assert!(needles.values().all(|needle| !leaks_plaintext(needle, &bytes[..CHUNK])));
        let references = services.0.lock().manifests.values().next().unwrap().clone();
        let end = bytes.len();
        for range in [(0, end), (5, 6), (65_000, 70_000), (CHUNK - 1, 3 * CHUNK + 70_000), (end - 1, end)] {
            let received = read_back(&app, references.clone(), &required, range).await;
            assert!(received == bytes[range.0..range.1], "{range:?}");
        }
        assert_buffers_released(&app, "after all reads").await;
        // The disks and the metadata are useless without the master key.
        let app_without_key = app_with(&services, GatewayConfig::default());
        let key_material = Some(Box::new(KeyMaterial { key: required.key.clone(), content_key: Vec::new() }));
        let located = LocatedChunk { key_material, ..located(references).remove(0) };
        let error = read_whole(
            &app_without_key.reads,
            &caller(),
            &source(),
            ChunkSlice { located, start: 0, end: 9 },
        )
        .await;
        assert_eq!(error.unwrap_err().code, ErrorCode::KeyUnavailable);
        assert!(!services.0.lock().calls.contains(&"report"), "no damage is reported");
    }
}

#[tokio::test]
async fn missing_master_key_never_stores_plaintext() {
    let services = FakeServices::default();
    require_encryption(&services, 5).await;
    let app = app_with(&services, GatewayConfig::default());
    let error = put_small(&app, small_body(&Bytes::from_static(TEXT))).await;
    assert_eq!(error.unwrap_err().code, ErrorCode::KeyUnavailable);
    let bytes = TEXT.repeat(40_000);
    let error = upload(&app, &bytes, bytes.len(), None).await;
    assert_eq!(error.unwrap_err().code, ErrorCode::KeyUnavailable);
    let fake_state = services.0.lock();
    assert!(fake_state.needles.is_empty() && fake_state.staged.is_empty() && fake_state.files.is_empty());
}

/// A client may delete its own copy after a successful upload, so the stored copy must be readable.
#[tokio::test]
async fn deduplication_requires_a_decryptable_copy() {
    let services = FakeServices::default();
    let required = require_encryption(&services, 5).await;
    let (small_file, large_file) = (Bytes::from_static(TEXT), TEXT.repeat(40_000));
    services.0.lock().existing_copy_secret = Some(required.key);
    services.0.lock().owned_hashes = large_file.chunks(CHUNK).map(|chunk| sha256(chunk).0.to_vec()).collect();
    let wrong_key = LocalKeys::parse(&"cd".repeat(32)).unwrap();
    let wrong_key = GatewayConfig { master_keys: Some(Arc::new(wrong_key)), ..GatewayConfig::default() };
    for (config, expected) in
        [(wrong_key, Err(ErrorCode::KeyUnavailable)), (config_with_master_key(), Ok(()))]
    {
        let app = app_with(&services, config);
        let stored = [
            put_small(&app, small_body(&small_file)).await,
            upload(&app, &large_file, large_file.len(), None).await,
        ];
        assert_eq!(stored.map(|put| put.map(drop).map_err(|error| error.code)), [expected; 2]);
        assert_eq!(services.0.lock().files.is_empty(), expected.is_err());
    }
    let fake_state = services.0.lock();
    assert!(fake_state.needles.is_empty() && fake_state.staged.is_empty(), "all chunks were deduplicated");
}

/// The filer's reply to a write may require a different secret than the one already applied.
#[tokio::test]
async fn chunk_is_reencrypted_when_the_secret_changes() {
    let services = FakeServices::default();
    let first = require_encryption(&services, 5).await;
    let app = app_with(&services, config_with_master_key());
    for bytes in [Bytes::from(TEXT.repeat(50)), noise(200_000)] {
        let (mut buffered, hash) = (small_body(&bytes), sha256(&bytes));
        let second = require_encryption(&services, 7).await;
        let mut encodings = Vec::new();
        for required in [Some(&first), Some(&second), None, Some(&first)] {
            buffered.required_encryption = required.cloned().map(Box::new);
            app.writes.chunk_codec.encrypt(&app.secrets, &hash, &mut buffered).await.unwrap();
            assert_eq!(
                buffered.codec.encryption_params().map(|seal| seal.key),
                required.map(|required| required.key.id)
            );
            encodings.push(buffered.data.clone());
        }
        assert_eq!((&encodings[2], &encodings[3]), (&bytes, &encodings[0]));
        assert_ne!(encodings[0], encodings[1]);
    }
}
