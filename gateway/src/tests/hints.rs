//! Tests of reads whose location hint is stale.

use std::collections::VecDeque;

use hay_cluster_client::filer::{HintUse, Resolved};
use hay_common::ids::EntryId;
use hay_common::limits::RPC_BULK_PART_BYTES;
use hay_common::model::{EntryInfo, EntryKind};
use hay_rpc::v1;
use tonic::Response;

use super::services::FakeState;
use super::sockets::{TestServer, server};
use super::*;

/// The filer's scripted replies to path lookups, and the requests that it has received.
#[derive(Default)]
pub(super) struct Lookups {
    /// The last reply is repeated.
    replies: VecDeque<Result<Resolved, ErrorCode>>,
    received: Vec<HintUse>,
}

pub(super) fn resolve(
    state: &mut FakeState,
    request: &v1::ResolveBatchRequest,
) -> Result<Response<v1::ResolveBatchReply>, ErrorCode> {
    state.resolve_failure.map_or(Ok(()), Err)?;
    let Lookups { replies, received } = &mut state.lookups;
    received.push(request.items[0].hints().into());
    let reply = if replies.len() > 1 { replies.pop_front() } else { replies.front().cloned() };
    let resolved = reply.unwrap_or(Err(ErrorCode::Internal))?;
    Ok(Response::new(v1::ResolveBatchReply { items: vec![Ok((resolved, None)).into()] }))
}

/// Describes a file with `text` as its only chunk, in the needle with this cookie.
pub(super) fn file(text: &str, cookie: u32) -> Resolved {
    let chunk = Chunk { hash: sha256(text.as_bytes()), size: text.len() as u32 };
    let copy = Copy {
        id: CopyId::from_random(u128::from(cookie)),
        location: Location::Volume { volume: VolumeId(1), cookie: Cookie(cookie) },
        codec: Codec::PLAIN,
        stored_bytes: chunk.size,
        state: CopyState::Live,
    };
    let entry = EntryInfo {
        id: EntryId::from_random(1),
        path: "f".into(),
        kind: EntryKind::File,
        size: u64::from(chunk.size),
        content_hash: Some(chunk.hash),
        modified_ms: 1,
        content_type: None,
        user_metadata: Vec::new(),
        manifest: None,
        chunk_count: 1,
        link: None,
        md5: None,
        is_ciphertext: false,
        is_irrevocable: true,
    };
    let located = LocatedChunk { number: 0, offset: 0, chunk, copy, staged: None, key_material: None };
    Resolved { entry, chunks: vec![located] }
}

/// The cookie of the only needle that exists.
const CURRENT: u32 = 2;
const DELETED: u32 = 1;

async fn serve(stored: &str, replies: impl IntoIterator<Item = Result<Resolved, ErrorCode>>) -> TestServer {
    let server = server(GatewayConfig::default()).await;
    server.services.0.lock().needles.insert((1, CURRENT), Bytes::copy_from_slice(stored.as_bytes()));
    server.services.0.lock().lookups.replies.extend(replies);
    server
}

/// Returns the status, headers and body of a GET with these extra header lines.
async fn get(server: &TestServer, headers: &str) -> (u16, String, String) {
    let head = format!("GET /api/nfs/files/f HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer t{headers}");
    let response = server.request(&head, b"").await;
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    (head[9..12].parse().unwrap(), head.to_owned(), body.to_owned())
}

#[track_caller]
fn assert_lookups_without_damage(server: &TestServer, expected: &[HintUse]) {
    let state = server.services.0.lock();
    assert_eq!(state.lookups.received, expected);
    assert!(!state.calls.contains(&"report"), "a stale hint is not damage");
}

/// Texts that are read into one buffer, and streamed from one call.
fn texts(alphabet: &str) -> [String; 2] {
    [100, 2 * DOWNLOAD_PIECE_BYTES].map(|bytes| alphabet.repeat(bytes / alphabet.len()))
}

#[tokio::test]
async fn valid_hint_needs_one_lookup() {
    let server = serve("hello", [Ok(file("hello", CURRENT))]).await;
    assert_eq!(get(&server, "").await.2, "hello");
    assert_lookups_without_damage(&server, &[HintUse::Accept]);
}

#[tokio::test]
async fn stale_hint_is_replaced_by_the_current_location() {
    for text in texts("0123456789") {
        for (range, status, expected) in [
            ("", 200, &text[..]),
            ("\r\nRange: bytes=3-", 206, &text[3..]),
            ("\r\nRange: bytes=-7", 206, &text[text.len() - 7..]),
        ] {
            let server = serve(&text, [Ok(file(&text, DELETED)), Ok(file(&text, CURRENT))]).await;
            let (received_status, _, body) = get(&server, range).await;
            assert!(received_status == status && body == expected, "{} bytes, {range:?}", text.len());
            assert_lookups_without_damage(&server, &[HintUse::Accept, HintUse::Stale]);
        }
    }
}

#[tokio::test]
async fn any_read_failure_checks_the_hint() {
    use ErrorCode::{Corrupt, Internal, Unavailable, VolumeNotFound};
    for code in [Corrupt, Internal, Unavailable, VolumeNotFound] {
        let server = serve("hello", [Ok(file("hello", DELETED)), Ok(file("hello", CURRENT))]).await;
        server.services.0.lock().read_failures.push_back(code);
        assert_eq!(get(&server, "").await.2, "hello", "{code}");
        assert_lookups_without_damage(&server, &[HintUse::Accept, HintUse::Stale]);
    }
}

#[tokio::test]
async fn file_replaced_after_a_stale_hint_is_read_in_its_new_state() {
    let new = "the new content";
    for old in texts("old") {
        let if_match = format!("\r\nIf-Match: \"{}\"", sha256(old.as_bytes()));
        for (headers, status, expected) in
            [("", 200, Some(new)), ("\r\nRange: bytes=4-6", 206, Some("new")), (&if_match, 412, None)]
        {
            let server = serve(new, [Ok(file(&old, DELETED)), Ok(file(new, CURRENT))]).await;
            let (received_status, head, body) = get(&server, headers).await;
            assert_eq!(received_status, status);
            if let Some(expected) = expected {
                assert_eq!(body, expected);
                assert!(head.contains(&sha256(new.as_bytes()).to_string()), "{head}");
            }
            assert_lookups_without_damage(&server, &[HintUse::Accept, HintUse::Stale, HintUse::Ignore]);
        }
    }
}

#[tokio::test]
async fn deletion_or_revocation_after_a_stale_hint_is_reported() {
    for (code, status) in [(ErrorCode::NotFound, 404), (ErrorCode::Forbidden, 403)] {
        let server = serve("hello", [Ok(file("hello", DELETED)), Err(code)]).await;
        assert_eq!(get(&server, "").await.0, status);
        assert_lookups_without_damage(&server, &[HintUse::Accept, HintUse::Stale, HintUse::Ignore]);
    }
}

#[tokio::test]
async fn missing_needle_at_the_current_location_is_damage() {
    let server = serve("hello", [Ok(file("hello", DELETED))]).await;
    let (status, _, body) = get(&server, "").await;
    assert!(status == 500 && body.contains("corrupt"), "{status} {body}");
    assert!(server.services.0.lock().calls.contains(&"report"));
}

#[tokio::test]
async fn read_recovers_from_volume_errors_while_the_filer_is_unavailable() {
    let server = serve("hello", [Ok(file("hello", CURRENT)), Err(ErrorCode::Unavailable)]).await;
    server.services.0.lock().read_failures.extend([ErrorCode::Unavailable; 2]);
    assert_eq!(get(&server, "").await.2, "hello");
}

#[tokio::test]
async fn hint_is_checked_again_after_a_failed_lookup() {
    let replies = [Ok(file("hello", DELETED)), Err(ErrorCode::Overloaded), Ok(file("hello", CURRENT))];
    let server = serve("hello", replies).await;
    assert_eq!(get(&server, "").await.2, "hello");
    assert_lookups_without_damage(&server, &[HintUse::Accept, HintUse::Stale, HintUse::Stale]);
}

#[tokio::test]
async fn missing_needle_at_an_unverified_location_is_not_damage() {
    let server = serve("hello", [Ok(file("hello", DELETED)), Err(ErrorCode::Unavailable)]).await;
    let (status, _, body) = get(&server, "").await;
    assert!(status == 503 && body.contains("did not confirm"), "{status} {body}");
    assert!(!server.services.0.lock().calls.contains(&"report"));
}

#[tokio::test]
async fn file_of_several_parts_keeps_its_grace_period() {
    let text = "x".repeat(RPC_BULK_PART_BYTES + 1);
    let server = serve(&text, [Ok(file(&text, CURRENT)), Err(ErrorCode::NotFound)]).await;
    server.services.0.lock().read_failures.push_back(ErrorCode::Unavailable);
    assert_eq!(get(&server, "\r\nRange: bytes=0-2").await.2, "xxx");
    assert_lookups_without_damage(&server, &[HintUse::Accept]);
}

#[tokio::test]
async fn restarted_read_counts_its_bytes_once() {
    let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
    let _installed = metrics::set_default_local_recorder(&recorder);
    let server = serve("newer", [Ok(file("old", DELETED)), Ok(file("newer", CURRENT))]).await;
    assert_eq!(get(&server, "").await.2, "newer");
    let rendered = recorder.handle().render();
    assert!(rendered.lines().any(|line| line == "hay_http_sent_bytes_total 5"), "{rendered}");
}

#[tokio::test]
async fn multipart_response_uses_no_hint() {
    let text = "0123456789".repeat(1000);
    let server = serve(&text, [Ok(file(&text, CURRENT))]).await;
    let (status, head, _) = get(&server, "\r\nRange: bytes=0-1,9000-9001").await;
    assert!(status == 206 && head.contains("multipart/byteranges"), "{head}");
    assert_lookups_without_damage(&server, &[HintUse::Ignore]);
}
