//! The route table and request dispatch. Protected handlers are reachable only through the table, and take an
//! [`Authenticated`].

mod activity;
mod admin;
mod archive;
mod arguments;
mod audit;
mod audited_directories;
mod backups;
mod batch;
mod batch_copy;
mod batch_write;
mod blocks;
mod bucket_list;
mod buckets;
mod call;
pub(crate) mod changes;
mod chunking;
mod chunks;
mod compose;
mod consistency;
pub(crate) mod console;
mod declarations;
mod delta;
mod directory_quota;
mod encryption;
mod endpoints;
mod entries;
pub(crate) mod health;
mod history;
mod identities;
mod ietf;
mod ietf_start;
mod imported_keys;
mod jobs;
mod keys;
mod labels;
mod links;
mod list;
mod losses;
mod maintenance;
mod mirror_fences;
mod namespaces;
mod offsite;
mod open_files;
pub(crate) mod openapi;
mod other_uploads;
mod page;
mod patch;
mod permissions;
mod policy_path;
mod presigned;
mod put;
mod read;
mod remove;
mod rename;
mod review;
mod root_sign_in;
mod s3_settings;
mod share_recipients;
mod shared_with_me;
mod shares;
mod sso;
pub(crate) mod status;
pub(crate) mod table;
mod tenants;
mod tiers;
pub(crate) mod tree;
mod tus;
mod undeclared;
mod undo;
mod uploads;
mod usage;
mod usage_reports;
mod users;
mod volumes;
mod webhooks;
mod weights;
mod write_reply;

use std::sync::{Arc, LazyLock};

use hay_api::BodyType;
use http::Request;
use http_body::Body;

use crate::admission::{Admission, Api, RequestKind, Subject};
use crate::app::App;
use crate::identity::auth::Authenticated;
use crate::limits::{BODY_RATE_WINDOW, UNREAD_BODY_TIMEOUT};
use crate::message::activity::InFlight;
use crate::message::backlog::ClientBody;
use crate::message::envelope;
use crate::message::reply::{HttpError, Reply};
use crate::message::request::query::Query;
use crate::message::request::write_options;
use crate::message::unread::RequestBody;
use crate::routes::presigned::use_token;
use crate::routes::table::{Handler, HttpRequest, Operation, RawCall, Route, RouteMatch, Table};
use hay_cluster_client::filer::Connection;
use hay_common::error::{ErrorCode, Failure};

/// Every operation of the HTTP API. Routing, `Allow` headers, documented access levels, the accepted
/// query parameters and the OpenAPI document derive from this table.
///
/// To add an operation, define its endpoint in `hay_api`, and add a row to `operations()` in its handler's
/// module. A new module also needs a line here.
pub(crate) static TABLE: LazyLock<Table> = LazyLock::new(|| {
    Table::new([
        ("Files", read::operations()),
        ("Files", put::operations()),
        ("Uploads", uploads::operations()),
        ("Uploads", tus::operations()),
        ("Uploads", ietf::operations()),
        ("Files", remove::operations()),
        ("Files", rename::operations()),
        ("Files", compose::operations()),
        ("Files", patch::operations()),
        ("Files", list::operations()),
        ("Files", entries::operations()),
        ("Files", chunks::operations()),
        ("Files", blocks::operations()),
        ("Files", chunking::operations()),
        ("Files", archive::operations()),
        ("Files", batch::operations()),
        ("Files", batch_write::operations()),
        ("Files", batch_copy::operations()),
        ("Files", labels::operations()),
        ("Files", delta::operations()),
        ("Files", changes::operations()),
        ("Files", history::operations()),
        ("Open files", open_files::operations()),
        ("Buckets", bucket_list::operations()),
        ("Buckets", buckets::operations()),
        ("Buckets", directory_quota::operations()),
        ("Mirrors", mirror_fences::operations()),
        ("Undo", undo::operations()),
        ("Webhooks", webhooks::operations()),
        ("The caller", admin::caller_operations()),
        ("Tenants and keys", tenants::operations()),
        ("Tenants and keys", keys::operations()),
        ("Tenants and keys", imported_keys::operations()),
        ("Users and groups", users::operations()),
        ("Users and groups", identities::operations()),
        ("Applied documents", declarations::operations()),
        ("Sharing", permissions::operations()),
        ("Sharing", shares::operations()),
        ("Sharing", links::operations()),
        ("Presigned URLs", presigned::operations()),
        ("Sharing", namespaces::operations()),
        ("Sharing", shared_with_me::operations()),
        ("Sharing", s3_settings::operations()),
        ("Access review", review::operations()),
        ("Usage and charges", usage_reports::operations()),
        ("Usage and charges", usage::operations()),
        ("Encryption", encryption::operations()),
        ("Audit log", audit::operations()),
        ("Audit log", audited_directories::operations()),
        ("Operations", activity::operations()),
        ("Cluster", status::operations()),
        ("Cluster", endpoints::operations()),
        ("Cluster", admin::operations()),
        ("Cluster", volumes::operations()),
        ("Cluster", maintenance::operations()),
        ("Cluster", jobs::operations()),
        ("Cluster", offsite::operations()),
        ("Tiers", tiers::operations()),
        ("Tiers", weights::operations()),
        ("Cluster", consistency::operations()),
        ("Cluster", losses::operations()),
        ("Cluster", backups::operations()),
        ("Operations", health::operations()),
        ("The upload page", page::operations()),
        ("The web console", console::operations()),
        ("Single sign-on", sso::operations()),
        ("Drop-in mode", root_sign_in::operations()),
    ])
});

/// Handles any request. The first error determines the response.
pub(crate) async fn answer(
    app: &Arc<App>,
    in_flight: &InFlight,
    admission: &Admission,
    connection: Connection,
    found: Option<RouteMatch<'static, '_>>,
    request: Request<ClientBody>,
) -> Reply {
    let (head, body) = request.into_parts();
    let (body, unread_body) = RequestBody::new(body, &head);
    let method = head.method.clone();
    let wants_page = found.is_some_and(|found| found.route.is_presigned()) && presigned::is_navigation(&head);
    let mut request = HttpRequest { head, body };
    let result = match found {
        // Health checks and the web pages' files need no permit, since they matter most under load.
        Some(found) if found.route.is_public(app.config.metrics_open) => {
            dispatch_public(app, found.route, request).await
        }
        found => match admit(app, admission, found, &mut request).await {
            Ok(caller) => {
                let caller = caller.over(connection);
                let handled = async {
                    let mut reply = dispatch_authenticated(app, caller, found, request).await?;
                    app.charge_response(admission, &method, &mut reply)?;
                    Ok::<_, HttpError>(reply)
                };
                handled.await.map_err(|error| error.map_failure(|failure| caller.explain_failure(failure)))
            }
            Err(failure) => {
                drop(request);
                Err(failure.into())
            }
        },
    };
    let mut reply =
        result.unwrap_or_else(if wants_page { presigned::error_page } else { HttpError::into_reply });
    unread_body.drain_or_close(&mut reply, &app.tasks, in_flight).await;
    reply
}

/// Authenticates the caller and admits the request.
async fn admit(
    app: &App,
    admission: &Admission,
    found: Option<RouteMatch<'static, '_>>,
    request: &mut HttpRequest,
) -> Result<Authenticated, Failure> {
    let caller = match found {
        Some(found) if found.route.is_presigned() => {
            presigned::authenticate(app, admission, found.params.0, request)?
        }
        _ if use_token::has_token(&request.head.headers) => use_token::authenticate(app, admission, request)?,
        _ => app.authenticate(&request.head.headers).await?,
    };
    let operation = found.and_then(|found| found.route.operation(&request.head.method));
    let kind = match operation.map_or(RequestKind::Other, Operation::request_kind) {
        // An administrator's narrow token must not escape the rate limits.
        RequestKind::Administration if caller.narrowing().is_some() => RequestKind::Other,
        kind => kind,
    };
    app.admission
        .admit(admission, Api::Native, Some(Subject::Caller(&caller)), kind, !request.body.is_end_stream())
        .await?;
    Ok(caller)
}

async fn dispatch_public(
    app: &Arc<App>,
    route: &'static Route,
    request: HttpRequest,
) -> Result<Reply, HttpError> {
    let HttpRequest { head, mut body } = request;
    let operation = route.operation(&head.method).ok_or_else(|| HttpError::method(&route.allow))?;
    let Handler::Public(handler) = operation.handler else {
        return Err(HttpError::new(ErrorCode::Internal, "an authenticated route was dispatched as public"));
    };
    undeclared::check_query(operation, head.uri.query())?;
    if undeclared::may_have_body(operation, &body) {
        // The client is unknown, so it must not keep the gateway waiting.
        Box::pin(undeclared::check_body(operation, &mut body, UNREAD_BODY_TIMEOUT)).await?;
    }
    // Dropping the body returns it to its `Unread`, which then drains what the client still sends.
    drop(body);
    let query = Query::for_endpoint(operation, head.uri.query())?;
    handler(app, &head, &query).await
}

/// Checks a request against its operation's row, and returns its query.
async fn check_request(
    app: &App,
    caller: &Authenticated,
    operation: &Operation,
    request: &mut HttpRequest,
) -> Result<Query, HttpError> {
    if let Some(narrowing) = caller.narrowing() {
        Box::pin(use_token::admit(app, caller, narrowing.scope, operation, request)).await?;
    }
    undeclared::check_query(operation, request.head.uri.query())?;
    if undeclared::may_have_body(operation, &request.body) {
        // The gateway waits only for a client whose token is valid.
        Box::pin(app.whoami(caller)).await?;
        Box::pin(undeclared::check_body(operation, &mut request.body, BODY_RATE_WINDOW)).await?;
    }
    if let BodyType::Bytes(_) = operation.body_type {
        envelope::check(&request.head.headers)?;
    }
    Ok(Query::for_endpoint(operation, request.head.uri.query())?)
}

/// Dispatches a request that carries a bearer token or a valid presigned URL.
pub(crate) async fn dispatch_authenticated(
    app: &Arc<App>,
    caller: Authenticated,
    found: Option<RouteMatch<'static, '_>>,
    mut request: HttpRequest,
) -> Result<Reply, HttpError> {
    let error = match found.map(|found| (found, found.route.operation(&request.head.method))) {
        Some((RouteMatch { params, .. }, Some(operation))) => {
            let checked = check_request(app, &caller, operation, &mut request).await;
            let checked =
                checked.and_then(|query| match request.head.method.is_safe() || caller.is_presigned() {
                    true => Ok((query, None)),
                    false => Ok((query, write_options::parse(&request.head.headers)?)),
                });
            let outcome = match checked {
                Err(error) => Err(error),
                Ok((query, options)) => {
                    let caller = caller.with_options(options).with_no_follow(&request.head.headers);
                    match operation.handler {
                        Handler::Raw(handler) => {
                            handler(RawCall { app, caller, params, query, request }).await
                        }
                        Handler::Parsed(handler) => {
                            let call = RawCall { app, caller, params, query, request };
                            Box::pin(arguments::parse_and_run(operation, handler, call)).await
                        }
                        Handler::Public(handler) => {
                            Box::pin(app.administrator(&caller)).await?;
                            handler(app, &request.head, &query).await
                        }
                    }
                }
            };
            match outcome {
                Err(error) if error.is_request_error() => error,
                outcome => return outcome,
            }
        }
        Some((found, None)) => HttpError::method(&found.route.allow),
        None => HttpError::new(ErrorCode::NotFound, "no such route; see docs/reference/http.md"),
    };
    // A caller with an invalid token gets only 401, and learns neither what exists nor what is wrong with the
    // request.
    match Box::pin(app.whoami(&caller)).await {
        Ok(_) => Err(error),
        Err(failure) => Err(error.replaced_by(failure)),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Returns the ID of the matching operation and the values of its path parameters.
    fn resolve(request: &str) -> Option<(&'static str, &str, &str)> {
        let (method, path) = request.split_once(' ').unwrap();
        let found = TABLE.find(path)?;
        let operation = found.route.operation(&method.parse().unwrap());
        Some((operation.map_or("405", |operation| operation.id), found.params.0, found.params.1))
    }

    #[test]
    fn paths_resolve_to_operations() {
        for (request, id, name) in [
            ("GET /api/nfs/files/a/b%20c", "readFile", "a/b%20c"),
            ("HEAD /api/nfs/files/a", "statFile", "a"),
            ("PUT /api/nfs/files//x", "writeFile", "/x"),
            ("GET /api/nfs/files/", "readFile", ""),
            ("GET /api/nfs/files", "readFile", ""),
            ("POST /api/nfs/stream/a", "405", "a"),
            ("HEAD /api/nfs/stream/a", "streamFile", "a"),
            ("GET /api/nfs/list", "listDirectory", ""),
            ("GET /api/nfs/list/a/", "listDirectory", "a/"),
            ("GET /api/nfs/cluster", "getClusterStatus", ""),
            ("GET /ui", "getConsole", ""),
            ("GET /ui/console/lib/api.js", "getConsoleFile", "lib/api.js"),
            ("GET /api/nfs/volumes/7", "getVolume", "7"),
            ("POST /api/nfs/volumes/adopt", "adoptVolumes", ""),
            ("POST /api/nfs/volumes/7/seal", "sealVolume", "7"),
            ("DELETE /api/nfs/tenants/a%2Fb", "deleteTenant", "a%2Fb"),
            ("PUT /api/nfs/tenants/quota/quota", "setQuota", "quota"),
        ] {
            assert_eq!(resolve(request), Some((id, name, "")), "{request}");
        }
        for path in [
            "/",
            "/healthz/",
            "/healthzz",
            "/healthz/deeper",
            "/api/nfs",
            "/api/nfs/",
            "/api/nfs/filesx",
            "/api/nfs/filers/burn",
            "/api/nfs/volumes/7/burn",
            "/api/nfs/whoami/x",
            "/API/nfs/files/a",
            "/api/nfs/../../healthz",
        ] {
            assert_eq!(resolve(&format!("GET {path}")), None, "{path}");
        }
    }

    #[test]
    fn every_operation_is_reachable_and_described() {
        let mut ids = BTreeSet::new();
        for operation in TABLE.routes.iter().flat_map(|route| &route.operations) {
            let path = operation.path.replace(['{', '}', '*'], "");
            let request = format!("{} {path}", operation.method);
            assert_eq!(resolve(&request).map(|(id, ..)| id), Some(operation.id), "{request}");
            assert!(ids.insert(operation.id), "{}: duplicate operation ID", operation.id);
            assert!(operation.summary.ends_with('.'), "{}: no summary", operation.id);
        }
    }

    #[test]
    fn dispatcher_identifies_the_caller_of_every_operation_that_needs_an_api_key() {
        let operations = TABLE.routes.iter().flat_map(|route| &route.operations);
        let restricted: Vec<_> = operations.filter(|operation| operation.needs_api_key).collect();
        assert!(restricted.iter().any(|operation| operation.id == "issueToken"));
        for operation in restricted {
            let is_identified =
                matches!(operation.handler, Handler::Parsed(table::ParsedHandler::Identified(_)));
            assert!(is_identified, "{}: the handler must take `identity` or `body`", operation.id);
        }
    }

    #[test]
    fn only_health_static_pages_and_sign_on_are_public() {
        let public_paths = |metrics_open: bool| -> Vec<&str> {
            let routes = TABLE.routes.iter().filter(|route| route.is_public(metrics_open));
            routes.flat_map(|route| &route.operations).map(|operation| operation.path).collect()
        };
        let page = ["/ui/upload", "/ui/upload.css", "/ui/upload.js", "/ui/tus.min.js", "/ui/presigned.js"];
        let sso = ["/api/nfs/sso", "/api/nfs/sso/start", "/api/nfs/sso/token", "/api/nfs/sso/logout"];
        let pages =
            [&page[..], &["/ui/", "/ui/console/{*file}"], &sso, &["/api/nfs/root-sign-in"; 2]].concat();
        assert_eq!(public_paths(false), [&["/healthz", "/readyz"][..], &pages].concat());
        assert_eq!(public_paths(true), [&["/healthz", "/readyz", "/metrics"][..], &pages].concat());
    }
}
