//! The public gRPC services, which share the port and tokens of HTTP: the change feed stream, and the methods
//! that [`transcode`] derives from the route table.

mod transcode;

use std::sync::Arc;

use futures::stream;
use hay_api::limits::CHANGES_WAIT_MAX;
use hay_cluster_client::filer::{ChangeKind, ChangesQuery, Connection, FeedChange, Since};
use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::CHANGES_PAGE_DEFAULT;
use hay_rpc::api::v1;
use hay_rpc::api::v1::changes_server::{Changes as Service, ChangesServer};
use hay_rpc::{BoxStream, to_status};
use http::Method;
use http::header::CONTENT_TYPE;
use tonic::codegen::Service as _;
use tonic::{Request, Response, Status};

use crate::admission::notes::OperationName;
use crate::admission::{Admission, Api, RequestKind, Subject};
use crate::app::App;
use crate::identity::auth::Authenticated;
use crate::limits::{BODY_RATE_WINDOW, CHANGES_REQUEST_BYTES_MAX};
use crate::message::backlog::ClientBody;
use crate::message::reply::{Reply, ReplyBody};
use crate::message::request::conditions::entity_tag;
use crate::message::request::path::TreePath;
use crate::routes::changes::{encode_page, next_page, since};
use crate::routes::tree;

/// Whether a request is a gRPC call. It must be a POST, because an uploaded file may have any content type.
pub(crate) fn is_call<B>(request: &http::Request<B>) -> bool {
    let kind = request.headers().get(CONTENT_TYPE);
    request.method() == Method::POST
        && kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
}

/// Handles a gRPC call, including a call of an unknown method.
pub(crate) async fn answer(
    app: &Arc<App>,
    admission: &Admission,
    connection: Connection,
    request: http::Request<ClientBody>,
) -> Reply {
    let call = transcode::find_call(request.uri().path());
    admission.notes.lock().operation = call.as_ref().map(|call| OperationName::Native(call.operation.id));
    let kind = call.as_ref().map_or(RequestKind::Other, transcode::Call::request_kind);
    // Authenticate before reading the body, so that an unauthenticated client costs no time or memory.
    let admitted = async {
        let caller = app.authenticate(request.headers()).await?;
        app.admission.admit(admission, Api::Native, Some(Subject::Caller(&caller)), kind, true).await?;
        app.whoami(&caller).await.map_err(|failure| caller.explain_failure(failure))?;
        Ok(caller.over(connection))
    };
    let caller = match admitted.await {
        Ok(caller) => caller,
        Err(failure) => return error_reply(failure),
    };
    if let Some(call) = call {
        return transcode::handle(app, caller, call, request).await;
    }
    let service = ChangesServer::new(ChangeFeed(app.clone(), caller));
    let mut service = service.max_decoding_message_size(CHANGES_REQUEST_BYTES_MAX);
    match tokio::time::timeout(BODY_RATE_WINDOW, service.call(request)).await {
        Ok(Ok(response)) => response.map(ReplyBody::grpc),
        Ok(Err(never)) => match never {},
        Err(_) => error_reply(Failure::new(ErrorCode::TooSlow, "timed out waiting for the gRPC request")),
    }
}

/// Converts the error of a call, and notes it for the call's record.
fn status_of(admission: &Admission, failure: Failure) -> Status {
    admission.notes.lock().fail(failure.code.as_str(), failure.code.http_status(), &failure);
    to_status(failure)
}

/// Like [`status_of`], for the current task's call.
fn failed(failure: Failure) -> Status {
    status_of(&Admission::current(), failure)
}

fn error_reply(failure: Failure) -> Reply {
    failed(failure).into_http::<tonic::body::Body>().map(ReplyBody::grpc)
}

struct ChangeFeed(Arc<App>, Authenticated);

/// The state of a change feed stream between replies.
struct Watcher {
    app: Arc<App>,
    /// The stream is polled outside the request's context.
    admission: Arc<Admission>,
    caller: Authenticated,
    /// Prepended to every path, such as `tenant:NAME/`. Empty for the caller's own tenant.
    tree_prefix: String,
    query: ChangesQuery,
    wait: std::time::Duration,
}

impl Watcher {
    async fn next(&mut self) -> Result<v1::WatchReply, Status> {
        let page = next_page(&self.app, &self.admission, &self.caller, self.query.clone(), self.wait)
            .await
            .and_then(|page| self.caller.check_not_expired(self.app.deps.clock.as_ref()).map(|()| page))
            .map_err(|failure| status_of(&self.admission, failure))?;
        self.query.since = Since::Cursor(page.next);
        let (changes, next) =
            encode_page(&self.app, page, |change, cursor| change_message(change, cursor, &self.tree_prefix));
        Ok(v1::WatchReply { changes, next })
    }
}

#[tonic::async_trait]
impl Service for ChangeFeed {
    type WatchStream = BoxStream<v1::WatchReply>;

    async fn watch(&self, request: Request<v1::WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let v1::WatchRequest { prefix, after } = request.into_inner();
        let prefix = TreePath::parse_unencoded(&prefix).map_err(failed)?;
        let (prefix, caller) = tree::open(&self.0, self.1, prefix).await.map_err(failed)?;
        let query = ChangesQuery {
            since: since(&self.0, &caller, prefix.as_str(), &after).await.map_err(failed)?,
            prefix: prefix.as_str().to_owned(),
            limit: CHANGES_PAGE_DEFAULT,
        };
        let wait = std::time::Duration::ZERO;
        let mut watcher = Watcher {
            app: self.0.clone(),
            admission: Admission::current(),
            caller,
            tree_prefix: prefix.tree_prefix(),
            query,
            wait,
        };
        // Fetch the first page immediately. That rejects an invalid request early, and gives the client
        // a cursor even if no change has happened yet.
        let first = watcher.next().await?;
        watcher.wait = CHANGES_WAIT_MAX;
        let rest = stream::unfold(Some(watcher), |watcher| async {
            let mut watcher = watcher?;
            if watcher.app.is_stopping() {
                let text = "the gateway is shutting down; resume from the last `next` on another gateway";
                return Some((Err(to_status(Failure::new(ErrorCode::Unavailable, text))), None));
            }
            let next = watcher.next().await;
            let state = next.is_ok().then_some(watcher);
            Some((next, state))
        });
        let first = stream::once(std::future::ready(Ok(first)));
        Ok(Response::new(Box::pin(futures::StreamExt::chain(first, rest))))
    }
}

fn change_message(change: FeedChange, cursor: String, tree_prefix: &str) -> v1::Change {
    let kind = match change.kind {
        ChangeKind::Created => v1::change::Kind::Created,
        ChangeKind::Replaced => v1::change::Kind::Replaced,
        ChangeKind::Removed => v1::change::Kind::Removed,
        ChangeKind::Renamed => v1::change::Kind::Renamed,
    };
    v1::Change {
        kind: kind.into(),
        path: format!("{tree_prefix}{}", change.path),
        from: change.from.map(|from| format!("{tree_prefix}{from}")).unwrap_or_default(),
        id: change.id.to_string(),
        size: change.file.map_or(0, |(_, size)| size),
        etag: change.file.map(|(hash, _)| entity_tag(hash)).unwrap_or_default(),
        time_ms: change.ms,
        cursor,
        actor: change.actor.map(|actor| v1::ChangeActor {
            r#type: actor.kind.name().to_owned(),
            tenant: actor.tenant.unwrap_or_default(),
            principal: actor.principal.map(|id| id.to_string()).unwrap_or_default(),
            name: actor.name.unwrap_or_default(),
        }),
    }
}
