//! The route table and request dispatch. Protected handlers are reachable only through the table, and take an
//! [`Authenticated`].

mod admin;
mod archive;
mod audit;
mod backups;
mod change;
pub(crate) mod changes;
mod chunking;
mod chunks;
mod compose;
mod encryption;
mod growing;
mod identities;
mod keys;
mod links;
mod list;
mod namespaces;
pub(crate) mod operations;
mod page;
mod partial;
mod people;
mod permissions;
mod put;
mod read;
mod records;
mod remove;
mod rename;
mod shares;
pub(crate) mod status;
pub(crate) mod table;
mod tenants;
mod tiers;
pub(crate) mod tree;
mod tus;
mod uploads;
mod usage;
mod volumes;

use std::sync::{Arc, LazyLock};

use http::request::Parts;
use http::{Method, Request};
use hyper::body::Incoming;
use tokio::sync::OwnedSemaphorePermit;

use crate::app::{App, CallerPortions};
use crate::auth::Authenticated;
use crate::grpc;
use crate::meters::RouteLabel;
use crate::portions::Taken;
use crate::reply::{Refusal, Reply};
use crate::request::envelope;
use crate::request::unread::RequestBody;
use crate::routes::table::{Call, Content, Found, Place, Run, Table};
use crate::server::service::Receives;
use crate::server::usage::InWork;
use hay_common::error::{ErrorCode, Failure};

/// Every operation of the HTTP API. Routing, `Allow` headers, documented access levels and the OpenAPI
/// document derive from this table.
///
/// To add an operation, add a row to `calls()` in its handler's module: method, path, operation ID, allowed
/// callers and handler, followed by its description, request type and response types. `people.rs` has an
/// example of each kind. A new module also needs a line here.
pub(crate) static TABLE: LazyLock<Table> = LazyLock::new(|| {
    Table::new([
        ("Files", read::calls()),
        ("Files", put::calls()),
        ("Uploads", uploads::calls()),
        ("Uploads", tus::calls()),
        ("Uploads", partial::calls()),
        ("Files", remove::calls()),
        ("Files", rename::calls()),
        ("Files", compose::calls()),
        ("Files", change::calls()),
        ("Files", list::calls()),
        ("Files", chunks::calls()),
        ("Files", chunking::calls()),
        ("Files", archive::calls()),
        ("Files", changes::calls()),
        ("The caller", admin::own_calls()),
        ("Tenants and keys", tenants::calls()),
        ("Tenants and keys", keys::calls()),
        ("Users and groups", people::calls()),
        ("Users and groups", identities::calls()),
        ("Sharing", permissions::calls()),
        ("Sharing", shares::calls()),
        ("Sharing", links::calls()),
        ("Sharing", namespaces::calls()),
        ("Usage and charges", usage::calls()),
        ("Encryption", encryption::calls()),
        ("Audit log", audit::calls()),
        ("Cluster", status::calls()),
        ("Cluster", admin::calls()),
        ("Cluster", volumes::calls()),
        ("Tiers", tiers::calls()),
        ("Cluster", records::calls()),
        ("Cluster", backups::calls()),
        ("Operations", operations::calls()),
        ("The upload page", page::calls()),
    ])
});

/// Returns the metrics label of a request, or `None` if its path matches no route.
pub(crate) fn label(method: &Method, path: &str) -> Option<RouteLabel> {
    let found = TABLE.find(path)?;
    Some(found.place.operation(method).map_or(RouteLabel::Refused, |operation| operation.label))
}

/// The Raft group whose membership is changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Group {
    Masters,
    Filers,
}

/// An HTTP request, split into head and body.
pub(crate) struct Ask {
    pub(crate) head: Parts,
    pub(crate) body: RequestBody,
}

impl Ask {
    /// Whether this is a HEAD request.
    fn is_head(&self) -> bool {
        self.head.method == Method::HEAD
    }
}

/// Handles any request. The first error determines the response. `permit` is the request's concurrency
/// permit, held for as long as its body is in use.
pub(crate) async fn answer(
    app: &Arc<App>,
    in_work: &InWork,
    permit: Option<Arc<OwnedSemaphorePermit>>,
    request: Request<Incoming>,
) -> Reply {
    if grpc::is_call(&request) {
        return grpc::answer(app, request).await;
    }
    let (head, body) = request.into_parts();
    let (body, unread) = RequestBody::new(body, &head);
    // These clones are cheap, because the URI shares its bytes.
    let (method, uri) = (head.method.clone(), head.uri.clone());
    let mut ask = Ask { head, body };
    let replied = match TABLE.find(uri.path()) {
        Some(found) if found.place.is_open(app.config.metrics_open) => {
            let Ask { head, body } = ask;
            // Drop the body so that `unread` gets it back before checking how much is left.
            drop(body);
            open(app, found.place, &head).await
        }
        found => match known(app, &ask).await {
            Ok((caller, portion)) => {
                let portion = Arc::new(portion);
                ask.body.keep((permit, Arc::clone(&portion)));
                let answered = async {
                    let mut reply = behind_the_door(app, caller, found, ask).await?;
                    app.count_answer(&caller, &method, &mut reply).await?;
                    reply.body_mut().keep_portion(portion);
                    Ok::<_, Refusal>(reply)
                };
                answered.await.map_err(|refusal| refusal.reworded(|failure| caller.explained(failure)))
            }
            Err(failure) => {
                drop(ask);
                Err(failure.into())
            }
        },
    };
    let mut reply = replied.unwrap_or_else(Refusal::into_reply);
    unread.settle(&mut reply, &app.tasks, in_work).await;
    reply
}

/// Authenticates the caller and takes one of its per-tenant concurrency permits.
async fn known(app: &App, ask: &Ask) -> Result<(Authenticated, Taken), Failure> {
    let caller = app.authenticate(&ask.head.headers).await?;
    let CallerPortions { requests, bodies, .. } = &app.portions;
    let portions = if ask.head.extensions.get::<Receives>().is_some() { bodies } else { requests };
    Ok((caller, app.place(portions, &caller).await?))
}

async fn open(app: &Arc<App>, place: &'static Place, head: &Parts) -> Result<Reply, Refusal> {
    match place.operation(&head.method).map(|operation| operation.run) {
        Some(Some(Run::Open(run))) => run(app, &head.headers).await,
        Some(_) => Err(Refusal::new(ErrorCode::Internal, "a guarded route was taken for an open one")),
        None => Err(Refusal::method(&place.allow)),
    }
}

/// Dispatches a request that carries a bearer token.
pub(crate) async fn behind_the_door(
    app: &Arc<App>,
    caller: Authenticated,
    found: Option<Found<'static, '_>>,
    ask: Ask,
) -> Result<Reply, Refusal> {
    let refusal = match found.map(|found| (found, found.place.operation(&ask.head.method))) {
        Some((Found { names, .. }, Some(operation))) => {
            let checked = match operation.takes {
                Content::Bytes(_) => envelope::check(&ask.head.headers),
                Content::Nothing | Content::Json(_) => Ok(()),
            };
            let answered = match checked.map(|()| operation.run) {
                Err(refusal) => Err(refusal),
                Ok(Some(Run::Guarded(run))) => run(Call { app, caller, names, ask }).await,
                Ok(Some(Run::Open(run))) => {
                    app.administrator(&caller).await?;
                    run(app, &ask.head.headers).await
                }
                Ok(None) => Err(Refusal::new(ErrorCode::Internal, "nothing answers this call")),
            };
            match answered {
                Err(refusal) if refusal.is_about_the_request() => refusal,
                answered => return answered,
            }
        }
        Some((found, None)) => Refusal::method(&found.place.allow),
        None => Refusal::new(ErrorCode::NotFound, "there is no such route: see docs/http-api.md"),
    };
    // A caller with an invalid token gets only 401, and learns neither what exists nor what is wrong with the
    // request.
    match app.whoami(&caller).await {
        Ok(_) => Err(refusal),
        Err(failure) => Err(refusal.replaced_by(failure)),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Returns the ID of the matching operation and the values of its path parameters.
    fn leads(request: &str) -> Option<(&'static str, &str, &str)> {
        let (method, path) = request.split_once(' ').unwrap();
        let found = TABLE.find(path)?;
        let operation = found.place.operation(&method.parse().unwrap());
        Some((operation.map_or("405", |operation| operation.id), found.names.0, found.names.1))
    }

    #[test]
    fn paths_lead_where_they_should() {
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
            ("GET /api/nfs/volumes/7", "getVolume", "7"),
            ("POST /api/nfs/volumes/adopt", "adoptVolumes", ""),
            ("POST /api/nfs/volumes/7/seal", "sealVolume", "7"),
            ("DELETE /api/nfs/tenants/a%2Fb", "deleteTenant", "a%2Fb"),
            ("PUT /api/nfs/tenants/quota/quota", "setQuota", "quota"),
        ] {
            assert_eq!(leads(request), Some((id, name, "")), "{request}");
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
            assert_eq!(leads(&format!("GET {path}")), None, "{path}");
        }
    }

    #[test]
    fn every_row_is_reached_and_says_what_it_is() {
        let mut ids = BTreeSet::new();
        for operation in TABLE.places.iter().flat_map(|place| &place.operations) {
            let path = operation.path.replace(['{', '}', '*'], "");
            let request = format!("{} {path}", operation.method);
            assert_eq!(leads(&request).map(|(id, ..)| id), Some(operation.id), "{request}");
            assert!(ids.insert(operation.id), "{}: the name stands twice", operation.id);
            assert!(operation.about.ends_with('.'), "{}: it doesn't say what it is for", operation.id);
            assert!(operation.run.is_some(), "{}: nothing answers", operation.id);
        }
    }

    #[test]
    fn only_health_and_the_page_are_open() {
        let open = |metrics_open: bool| -> Vec<&str> {
            let places = TABLE.places.iter().filter(|place| place.is_open(metrics_open));
            places.flat_map(|place| &place.operations).map(|operation| operation.path).collect()
        };
        let page = ["/ui/upload", "/ui/upload.css", "/ui/upload.js", "/ui/tus.min.js"];
        assert_eq!(open(false), [&["/healthz", "/readyz"][..], &page].concat());
        assert_eq!(open(true), [&["/healthz", "/readyz", "/metrics"][..], &page].concat());
    }
}
