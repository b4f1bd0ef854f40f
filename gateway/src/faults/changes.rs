//! Tests of change feed long polling, which polls the filer repeatedly.

use hay_client::filer::{Changes, Since};
use hay_proto::v1::{self, changes_request};

use super::inner::World;
use super::*;
use crate::routes::changes::next_page;

/// Returns the cursor for position `at`.
fn place(at: u8) -> Bytes {
    Bytes::copy_from_slice(&[at; 16])
}

/// Serves the next scripted page, and records the cursor it was requested with.
pub(super) fn answer(
    world: &mut World,
    request: v1::ChangesRequest,
) -> Result<tonic::Response<v1::ChangesReply>, tonic::Status> {
    world.calls.push(match request.since {
        None => "changes from now on",
        Some(changes_request::Since::Oldest(_)) => "all changes",
        Some(changes_request::Since::Cursor(cursor)) if cursor == place(1) => "changes after 1",
        Some(changes_request::Since::Cursor(cursor)) if cursor == place(2) => "changes after 2",
        Some(changes_request::Since::Cursor(_)) => "changes after another place",
    });
    let (next, path) = world.changes.pop_front().unwrap_or((9, None));
    let change = |path: &'static str| v1::Change {
        cursor: place(next),
        kind: v1::ChangeKind::Created.into(),
        id: Bytes::from_static(&[1; 16]),
        path: path.into(),
        ..Default::default()
    };
    let changes = path.map(change).into_iter().collect();
    Ok(tonic::Response::new(v1::ChangesReply { changes, next: place(next), more: false }))
}

fn wanted(wait: Duration) -> Changes {
    Changes { since: Since::Now, prefix: String::new(), limit: 10, wait }
}

#[tokio::test]
async fn who_waits_for_a_change_goes_on_from_page_to_page_until_one_says_something() {
    let inner = Inner::default();
    inner.0.lock().changes.extend([(1, None), (2, None), (3, Some("a/file")), (4, Some("b"))]);
    let app = app(&inner);
    let page = next_page(&app, &caller(), wanted(SOME_TIME)).await.unwrap();
    assert_eq!((page.changes[0].path.as_str(), page.next), ("a/file", place(3)));
    assert_eq!(inner.0.lock().calls, ["changes from now on", "changes after 1", "changes after 2"]);
}

#[tokio::test]
async fn who_does_not_wait_or_waits_at_a_server_that_stops_is_answered_at_once() {
    let inner = Inner::default();
    inner.0.lock().changes.extend([(1, None), (2, None)]);
    let app = app(&inner);
    let page = next_page(&app, &caller(), wanted(Duration::ZERO)).await.unwrap();
    assert_eq!((page.changes.len(), page.next), (0, place(1)));
    app.stopping.cancel();
    let page = next_page(&app, &caller(), wanted(SOME_TIME)).await.unwrap();
    assert_eq!((page.changes.len(), page.next), (0, place(2)));
}

#[tokio::test]
async fn those_who_wait_leave_places_to_others() {
    let inner = Inner::default();
    let app = app(&inner);
    let all = app.watchers.clone().try_acquire_many_owned(app.watchers.available_permits() as u32).unwrap();
    let refused = next_page(&app, &caller(), wanted(SOME_TIME)).await.unwrap_err();
    assert_eq!(refused.code, ErrorCode::Overloaded);
    next_page(&app, &caller(), wanted(Duration::ZERO)).await.unwrap();
    drop(all);
}

#[tokio::test]
async fn changes_come_by_grpc_on_the_same_port_until_the_server_is_stopped() {
    use hay_proto::api::v1::changes_client::ChangesClient;
    use hay_proto::api::v1::{WatchRequest, change::Kind};

    let wire = wire::wire(GatewayConfig::default()).await;
    wire.inner.0.lock().changes.extend([(1, None), (2, Some("a/file"))]);
    let mut client = ChangesClient::connect(format!("http://{}", wire.address)).await.unwrap();
    let refused = client.watch(WatchRequest::default()).await.unwrap_err();
    assert_eq!(refused.code(), tonic::Code::Unauthenticated);
    let request = |after: &str| {
        let mut request = tonic::Request::new(WatchRequest { prefix: "/a/".into(), after: after.into() });
        request.metadata_mut().insert("authorization", "Bearer t".parse().unwrap());
        request
    };
    assert_eq!(client.watch(request("x")).await.unwrap_err().code(), tonic::Code::InvalidArgument);
    let mut stream = client.watch(request("")).await.unwrap().into_inner();
    let first = stream.message().await.unwrap().unwrap();
    assert_eq!((first.changes.len(), first.next), (0, hex::encode(place(1))));
    let second = stream.message().await.unwrap().unwrap();
    assert_eq!((second.changes[0].kind(), second.changes[0].path.as_str()), (Kind::Created, "a/file"));
    assert_eq!(second.next, hex::encode(place(2)));
    wire.app.stopping.cancel();
    let ended = async {
        while let Ok(Some(reply)) = stream.message().await {
            assert!(reply.changes.is_empty());
        }
    };
    tokio::time::timeout(SOME_TIME, ended).await.expect("it ends");
}
