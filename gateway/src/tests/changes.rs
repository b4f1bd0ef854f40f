//! Tests of change feed long polling, which polls the filer repeatedly.

use hay_cluster_client::filer::{ChangeCursor, ChangeKind, ChangesQuery, FeedChange, FeedPage, Since};
use hay_common::ids::EntryId;

use super::services::FakeState;
use super::*;
use crate::admission::Admission;
use crate::routes::changes::next_page;

/// Returns the cursor for position `at`.
fn cursor_at(at: u8) -> ChangeCursor {
    ChangeCursor([at; 16])
}

/// Serves the next scripted page, and records the cursor it was requested with.
pub(super) fn response(fake_state: &mut FakeState, since: Since) -> FeedPage {
    fake_state.calls.push(match since {
        Since::Now => "changes from now on",
        Since::Oldest => "all changes",
        Since::Cursor(cursor) if cursor == cursor_at(1) => "changes after 1",
        Since::Cursor(cursor) if cursor == cursor_at(2) => "changes after 2",
        Since::Cursor(_) => "changes after another cursor",
    });
    let (next, path) = fake_state.changes.pop_front().unwrap_or((9, None));
    let change = |path: &'static str| FeedChange {
        cursor: cursor_at(next),
        ms: 0,
        kind: ChangeKind::Created,
        id: EntryId::from_slice(&[1; 16]).unwrap(),
        path: path.into(),
        from: None,
        file: None,
        is_mount: false,
        actor: None,
    };
    let changes = path.map(change).into_iter().collect();
    FeedPage {
        changes,
        next: cursor_at(next),
        more: false,
        private_ttl_ms: None,
        withheld: Default::default(),
    }
}

fn changes_query() -> ChangesQuery {
    ChangesQuery { since: Since::Now, prefix: String::new(), limit: 10 }
}

#[tokio::test]
async fn long_poll_skips_empty_pages() {
    let services = FakeServices::default();
    services.0.lock().changes.extend([(1, None), (2, None), (3, Some("a/file")), (4, Some("b"))]);
    let app = app(&services);
    let page =
        next_page(&app, &Admission::current(), &caller(), changes_query(), TEST_TIMEOUT).await.unwrap();
    assert_eq!((page.changes[0].path.as_str(), page.next), ("a/file", cursor_at(3)));
    assert_eq!(services.0.lock().calls, ["changes from now on", "changes after 1", "changes after 2"]);
}

#[tokio::test]
async fn poll_returns_at_once_without_wait_or_during_shutdown() {
    let services = FakeServices::default();
    services.0.lock().changes.extend([(1, None), (2, None)]);
    let app = app(&services);
    let page =
        next_page(&app, &Admission::current(), &caller(), changes_query(), Duration::ZERO).await.unwrap();
    assert_eq!((page.changes.len(), page.next), (0, cursor_at(1)));
    app.stopping.cancel();
    let page =
        next_page(&app, &Admission::current(), &caller(), changes_query(), TEST_TIMEOUT).await.unwrap();
    assert_eq!((page.changes.len(), page.next), (0, cursor_at(2)));
}

#[tokio::test]
async fn watchers_do_not_exhaust_request_permits() {
    let services = FakeServices::default();
    let app = app(&services);
    let all = app.admission.watchers.try_take(Admission::current().owner(), usize::MAX).unwrap();
    let error =
        next_page(&app, &Admission::current(), &caller(), changes_query(), TEST_TIMEOUT).await.unwrap_err();
    assert_eq!(error.code, ErrorCode::Overloaded);
    next_page(&app, &Admission::current(), &caller(), changes_query(), Duration::ZERO).await.unwrap();
    drop(all);
}

#[tokio::test]
async fn grpc_streams_changes_until_shutdown() {
    use hay_rpc::api::v1::changes_client::ChangesClient;
    use hay_rpc::api::v1::{WatchRequest, change::Kind};

    let server = sockets::server(GatewayConfig::default()).await;
    server.services.0.lock().changes.extend([(1, None), (2, Some("a/file"))]);
    let mut client = ChangesClient::connect(format!("http://{}", server.address)).await.unwrap();
    let error = client.watch(WatchRequest::default()).await.unwrap_err();
    assert_eq!(error.code(), tonic::Code::Unauthenticated);
    let request = |after: &str| {
        let mut request = tonic::Request::new(WatchRequest { prefix: "/a/".into(), after: after.into() });
        request.metadata_mut().insert("authorization", "Bearer t".parse().unwrap());
        request
    };
    assert_eq!(client.watch(request("x")).await.unwrap_err().code(), tonic::Code::InvalidArgument);
    let mut stream = client.watch(request("")).await.unwrap().into_inner();
    let first = stream.message().await.unwrap().unwrap();
    assert_eq!((first.changes.len(), first.next), (0, hex::encode(cursor_at(1).0)));
    let second = stream.message().await.unwrap().unwrap();
    assert_eq!((second.changes[0].kind(), second.changes[0].path.as_str()), (Kind::Created, "a/file"));
    assert_eq!(second.next, hex::encode(cursor_at(2).0));
    server.app.stopping.cancel();
    let ended = async {
        while let Ok(Some(reply)) = stream.message().await {
            assert!(reply.changes.is_empty());
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, ended).await.expect("the stream ends at shutdown");
}
