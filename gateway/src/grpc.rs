//! The public gRPC services, which share the port and tokens of HTTP: the change feed stream, and the methods
//! that [`calls`] derives from the route table.

mod calls;

use std::sync::Arc;

use futures::stream;
use hay_client::filer::{ChangeKind, Changes, ChangesPage, Since, TreeChange};
use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::CHANGES_PAGE_DEFAULT;
use hay_proto::api::v1;
use hay_proto::api::v1::changes_server::{Changes as Service, ChangesServer};
use hay_proto::rpc::{BoxStream, to_status};
use http::Method;
use http::header::CONTENT_TYPE;
use hyper::body::Incoming;
use tonic::codegen::Service as _;
use tonic::{Request, Response, Status};

use crate::app::App;
use crate::auth::Authenticated;
use crate::limits::{BODY_RATE_WINDOW, CHANGES_REQUEST_BYTES_MAX, CHANGES_WAIT_MAX};
use crate::reply::{Reply, ReplyBody};
use crate::request::conditions::entity_tag;
use crate::request::path::TreePath;
use crate::routes::changes::{next_page, since};
use crate::routes::tree;

/// Whether a request is a gRPC call. It must be a POST, because an uploaded file may have any content type.
pub(crate) fn is_call<B>(request: &http::Request<B>) -> bool {
    let kind = request.headers().get(CONTENT_TYPE);
    request.method() == Method::POST
        && kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
}

/// Handles a gRPC call, including a call of an unknown method.
pub(crate) async fn answer(app: &Arc<App>, request: http::Request<Incoming>) -> Reply {
    // Authenticate before reading the body, so that an unauthenticated client costs no time or memory.
    let caller = app.authenticate(request.headers()).await;
    let known = match caller {
        Ok(caller) => app.whoami(&caller).await.map(|_| caller).map_err(|failure| caller.explained(failure)),
        Err(failure) => Err(failure),
    };
    let known = match known {
        Ok(caller) => app.place(&app.portions.requests, &caller).await.map(|portion| (portion, caller)),
        Err(failure) => Err(failure),
    };
    let (portion, caller) = match known {
        Ok(known) => known,
        Err(failure) => return refused(failure),
    };
    let mut reply = run(app, caller, request).await;
    reply.body_mut().keep_portion(portion);
    reply
}

async fn run(app: &Arc<App>, caller: Authenticated, request: http::Request<Incoming>) -> Reply {
    if let Some(call) = calls::call(request.uri().path()) {
        return calls::answer(app, caller, call, request).await;
    }
    let service = ChangesServer::new(Feed(app.clone()));
    let mut service = service.max_decoding_message_size(CHANGES_REQUEST_BYTES_MAX);
    match tokio::time::timeout(BODY_RATE_WINDOW, service.call(request)).await {
        Ok(Ok(response)) => response.map(ReplyBody::messages),
        Ok(Err(never)) => match never {},
        Err(_) => refused(Failure::new(ErrorCode::TooSlow, "the call did not come to its end")),
    }
}

fn refused(failure: Failure) -> Reply {
    to_status(failure).into_http::<tonic::body::Body>().map(ReplyBody::messages)
}

struct Feed(Arc<App>);

/// The state of a change feed stream between replies.
struct Follower {
    app: Arc<App>,
    caller: Authenticated,
    front: String,
    wanted: Changes,
}

impl Follower {
    async fn next(&mut self) -> Result<v1::WatchReply, Status> {
        let page = next_page(&self.app, &self.caller, self.wanted.clone()).await.map_err(to_status)?;
        self.caller.is_still_good(self.app.deps.clock.as_ref()).map_err(to_status)?;
        self.wanted.since = Since::Cursor(page.next.clone());
        Ok(reply(page, &self.front))
    }
}

#[tonic::async_trait]
impl Service for Feed {
    type WatchStream = BoxStream<v1::WatchReply>;

    async fn watch(&self, request: Request<v1::WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let caller = self.0.authenticate(request.metadata().as_ref()).await.map_err(to_status)?;
        let v1::WatchRequest { prefix, after } = request.into_inner();
        let prefix = TreePath::of_json(&prefix).map_err(to_status)?;
        let (prefix, caller) = tree::open(&self.0, caller, prefix).await.map_err(to_status)?;
        let wanted = Changes {
            since: since(&after).map_err(to_status)?,
            prefix: prefix.as_str().to_owned(),
            limit: u32::try_from(CHANGES_PAGE_DEFAULT).unwrap_or(u32::MAX),
            wait: std::time::Duration::ZERO,
        };
        let mut follower = Follower { app: self.0.clone(), caller, front: prefix.front(), wanted };
        // Fetch the first page immediately. It rejects invalid requests, and gives a client that starts now
        // its cursor.
        let first = follower.next().await?;
        follower.wanted.wait = CHANGES_WAIT_MAX;
        let rest = stream::unfold(Some(follower), |follower| async {
            let mut follower = follower?;
            if follower.app.is_stopping() {
                let text = "the server is being stopped: go on at another, after the last `next`";
                return Some((Err(to_status(Failure::new(ErrorCode::Unavailable, text))), None));
            }
            let next = follower.next().await;
            let left = next.is_ok().then_some(follower);
            Some((next, left))
        });
        let first = stream::once(std::future::ready(Ok(first)));
        Ok(Response::new(Box::pin(futures::StreamExt::chain(first, rest))))
    }
}

fn reply(page: ChangesPage, front: &str) -> v1::WatchReply {
    let changes = page.changes.into_iter().map(|change| told(change, front)).collect();
    v1::WatchReply { changes, next: hex::encode(&page.next) }
}

fn told(change: TreeChange, front: &str) -> v1::Change {
    let kind = match change.kind {
        ChangeKind::Created => v1::change::Kind::Created,
        ChangeKind::Replaced => v1::change::Kind::Replaced,
        ChangeKind::Removed => v1::change::Kind::Removed,
        ChangeKind::Renamed => v1::change::Kind::Renamed,
    };
    v1::Change {
        kind: kind.into(),
        path: format!("{front}{}", change.path),
        from: change.from.map(|from| format!("{front}{from}")).unwrap_or_default(),
        id: change.id.to_string(),
        size: change.file.map_or(0, |(_, size)| size),
        etag: change.file.map(|(hash, _)| entity_tag(hash)).unwrap_or_default(),
        time_ms: change.ms,
        cursor: hex::encode(&change.cursor),
    }
}
