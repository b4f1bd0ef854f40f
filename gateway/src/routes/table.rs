//! The route table: its rows, the macros that make a row from an endpoint and its handler, and the router.
//!
//! A handler takes the body type of its endpoint and returns its reply type, so the compiler checks it against
//! the OpenAPI document.

use std::ops::Deref;
use std::sync::Arc;

use futures::future::BoxFuture;
use hay_api::{AccessLevel, BodyType, Definition, Endpoint};
use hay_cluster_client::filer::Whoami;
use http::Method;
use http::request::Parts;
use matchit::Router;

use super::call::Call;
use crate::admission::RequestKind;
use crate::app::App;
use crate::identity::auth::Authenticated;
use crate::limits::HTTP_JSON_BYTES_MAX;
use crate::message::reply::{HttpError, Reply};
use crate::message::request::query::Query;
use crate::message::unread::RequestBody;
use crate::meters::RouteLabel;

/// An HTTP request, split into head and body.
pub(crate) struct HttpRequest {
    pub(crate) head: Parts,
    pub(crate) body: RequestBody,
}

impl HttpRequest {
    pub(crate) fn is_head(&self) -> bool {
        self.head.method == Method::HEAD
    }
}

/// The arguments of a handler that streams a file. The others take a [`Call`].
pub(crate) struct RawCall<'a> {
    pub(crate) app: &'a Arc<App>,
    pub(crate) caller: Authenticated,
    /// Values of the path parameters, still percent-encoded.
    pub(crate) params: (&'a str, &'a str),
    pub(crate) query: Query,
    pub(crate) request: HttpRequest,
}

/// The future that a handler returns.
pub(crate) type HandlerFuture<'a> = BoxFuture<'a, Result<Reply, HttpError>>;

/// A handler that needs no token and sees no request body.
pub(crate) type PublicHandler = for<'a> fn(&'a Arc<App>, &'a Parts, &'a Query) -> HandlerFuture<'a>;

/// A handler whose arguments the dispatcher parses.
#[derive(Clone, Copy)]
pub(crate) enum ParsedHandler {
    /// The token may be unverified, which saves a call if the handler passes it to the filer anyway.
    Plain(for<'a> fn(Call<'a>) -> HandlerFuture<'a>),
    /// Also takes the caller's verified identity, and the JSON body if the endpoint has one.
    Identified(for<'a> fn(Call<'a>, Whoami, Vec<u8>) -> HandlerFuture<'a>),
}

/// An operation's handler.
#[derive(Clone, Copy)]
pub(crate) enum Handler {
    /// Needs no token. If the operation's level is [`AccessLevel::Administrator`], as for `/metrics`, a token
    /// is still required unless the gateway is configured to serve it publicly.
    Public(PublicHandler),
    Parsed(ParsedHandler),
    Raw(for<'a> fn(RawCall<'a>) -> HandlerFuture<'a>),
}

/// A row of the route table: an endpoint's definition, to which it dereferences, and its handler.
pub(crate) struct Operation {
    definition: &'static Definition,
    /// An undocumented alias of the path.
    alias: Option<&'static str>,
    /// The OpenAPI tag.
    pub(crate) tag: &'static str,
    pub(crate) label: RouteLabel,
    pub(crate) json_bytes_max: usize,
    pub(crate) handler: Handler,
}

impl Deref for Operation {
    type Target = Definition;

    fn deref(&self) -> &Definition {
        self.definition
    }
}

impl Operation {
    pub(crate) fn new<B, R>(endpoint: &'static Endpoint<B, R>, handler: Handler) -> Self {
        Self {
            definition: &endpoint.definition,
            alias: None,
            tag: "",
            label: RouteLabel::Admin,
            json_bytes_max: HTTP_JSON_BYTES_MAX,
            handler,
        }
    }

    /// Sets the route label used in metrics.
    pub(crate) fn label(self, label: RouteLabel) -> Self {
        Self { label, ..self }
    }

    /// Raises the limit on the size of the JSON body.
    pub(crate) fn json_up_to(self, json_bytes_max: usize) -> Self {
        Self { json_bytes_max, ..self }
    }

    /// Returns which limits apply. `Administration` takes effect only if the caller is an administrator.
    pub(crate) fn request_kind(&self) -> RequestKind {
        let concerns_a_path = matches!(
            self.access,
            AccessLevel::Viewer | AccessLevel::Editor | AccessLevel::Owner | AccessLevel::Presigned
        );
        match self.label {
            RouteLabel::Put if !matches!(self.body_type, BodyType::Json(_)) => RequestKind::Upload,
            RouteLabel::Get | RouteLabel::List => RequestKind::Read,
            RouteLabel::Admin | RouteLabel::Operations if !concerns_a_path => RequestKind::Administration,
            _ => RequestKind::Other,
        }
    }

    /// Sets an undocumented alias of the path.
    pub(crate) fn alias(self, path: &'static str) -> Self {
        Self { alias: Some(path), ..self }
    }
}

/// Makes the row of a handler that returns the endpoint's reply, as in `serve!(GET_TENANT, show(call))`.
///
/// After its [`Call`], a handler can take `path`, the parameter `{*path}`; `identity`, the caller's [`Whoami`]; and
/// `body`, the parsed JSON. A closure, as for [`serve_custom!`], can arrange the arguments freely.
///
/// The dispatcher checks the role of an administrator or manager only for a handler that takes `identity` or `body`.
/// Any other handler must check it, or send a request for which the filer does.
macro_rules! serve {
    ($endpoint:ident, $handler:ident(call, identity, body)) => {
        serve!($endpoint, |call, identity, body| $handler(call, identity, body))
    };
    ($endpoint:ident, $handler:ident(call, body)) => {
        serve!($endpoint, |call, _, body| $handler(call, body))
    };
    ($endpoint:ident, $handler:ident(call, identity $(, $argument:expr)*)) => {
        serve!($endpoint, |call, identity| $handler(call, identity $(, $argument)*))
    };
    ($endpoint:ident, $handler:ident(call, path)) => {
        serve!($endpoint, |call| $handler(call, call.path()?))
    };
    ($endpoint:ident, $handler:ident(call $(, $argument:expr)*)) => {
        serve!($endpoint, |call| $handler(call $(, $argument)*))
    };
    ($endpoint:ident, |$($parameter:tt),+| $future:expr) => {
        $crate::routes::table::serve_custom!($endpoint, |$($parameter),+| async {
            $future.await.map(|value| $crate::routes::call::respond(&hay_api::$endpoint, value))
        })
    };
}
pub(super) use serve;

/// Like [`serve!`], for a handler that returns a [`Reply`] because it chooses the status, headers or media type.
macro_rules! serve_custom {
    ($endpoint:ident, |$call:ident| $future:expr) => {{
        use $crate::routes::table::{Handler, Operation, ParsedHandler};
        let handler = ParsedHandler::Plain(|$call| Box::pin(async move { $future.await }));
        Operation::new::<(), _>(&hay_api::$endpoint, Handler::Parsed(handler))
    }};
    ($endpoint:ident, |$call:ident, $identity:ident| $future:expr) => {{
        use $crate::routes::table::{Handler, Operation, ParsedHandler};
        let handler = ParsedHandler::Identified(|$call, $identity, _| Box::pin(async move { $future.await }));
        Operation::new::<(), _>(&hay_api::$endpoint, Handler::Parsed(handler))
    }};
    ($endpoint:ident, |$call:ident, $identity:pat_param, $body:ident| $future:expr) => {{
        use $crate::routes::table::{Handler, Operation, ParsedHandler};
        let handler = ParsedHandler::Identified(|$call, $identity, bytes| {
            Box::pin(async move {
                let $body = $crate::routes::call::parse_body(&hay_api::$endpoint, bytes)?;
                $future.await
            })
        });
        Operation::new(&hay_api::$endpoint, Handler::Parsed(handler))
    }};
}
pub(super) use serve_custom;

/// Makes the row of a handler that streams a file, or reads its body itself. It takes a [`RawCall`].
macro_rules! serve_raw {
    ($endpoint:ident, |$call:ident| $future:expr) => {
        $crate::routes::table::Operation::new(
            &hay_api::$endpoint,
            $crate::routes::table::Handler::Raw(|$call| Box::pin(async move { $future.await })),
        )
    };
}
pub(super) use serve_raw;

/// Like [`serve!`], for a handler that needs no token. It takes the app, the request's head and its query.
macro_rules! serve_public {
    ($endpoint:ident, $handler:ident) => {{
        let handler = $crate::routes::table::Handler::Public(|app, head, query| {
            Box::pin(async move {
                let value = $handler(app, head, query).await;
                value.map(|value| $crate::routes::call::respond(&hay_api::$endpoint, value))
            })
        });
        $crate::routes::table::Operation::new(&hay_api::$endpoint, handler)
    }};
}
pub(super) use serve_public;

/// A route: all operations on one path.
pub(crate) struct Route {
    pub(crate) operations: Vec<Operation>,
    /// The value of the `Allow` header.
    pub(crate) allow: String,
}

impl Route {
    /// Returns the operation for a method. HEAD falls back to GET.
    pub(crate) fn operation(&self, method: &Method) -> Option<&Operation> {
        let for_method =
            |method: &Method| self.operations.iter().find(|operation| operation.method == method);
        for_method(method).or_else(|| for_method(&Method::GET).filter(|_| *method == Method::HEAD))
    }

    /// Returns the metrics label of a request with this method.
    pub(crate) fn label(&self, method: &Method) -> RouteLabel {
        self.operation(method).map_or(RouteLabel::Refused, |operation| operation.label)
    }

    /// Whether the route is served without a token.
    pub(crate) fn is_public(&self, metrics_are_public: bool) -> bool {
        let is_public = |operation: &Operation| {
            matches!(operation.handler, Handler::Public(_))
                && (operation.access == AccessLevel::Public || metrics_are_public)
        };
        self.operations.iter().any(is_public)
    }

    /// Whether the caller is identified by the URL's signature instead of a token.
    pub(crate) fn is_presigned(&self) -> bool {
        self.operations.first().is_some_and(|operation| operation.access == AccessLevel::Presigned)
    }

    fn methods(&self) -> String {
        let all = [
            Method::GET,
            Method::HEAD,
            Method::PUT,
            Method::POST,
            Method::PATCH,
            Method::DELETE,
            Method::OPTIONS,
        ];
        let allowed = all.iter().filter(|method| self.operation(method).is_some());
        allowed.map(Method::as_str).collect::<Vec<_>>().join(", ")
    }

    /// Returns all path patterns of this route. A `{*path}` route also matches an empty path, with or
    /// without a trailing slash.
    fn paths(&self) -> Vec<String> {
        let mut paths = Vec::new();
        for operation in &self.operations {
            paths.extend(operation.alias.map(str::to_owned));
            paths.push(operation.path.to_owned());
            if let Some((directory, _)) = operation.path.split_once("/{*") {
                paths.extend([directory.to_owned(), format!("{directory}/")]);
            }
        }
        paths.sort_unstable();
        paths.dedup();
        paths
    }
}

/// A matched route and its path parameters.
#[derive(Clone, Copy)]
pub(crate) struct RouteMatch<'t, 'p> {
    pub(crate) route: &'t Route,
    /// See [`RawCall::params`].
    pub(crate) params: (&'p str, &'p str),
}

/// All routes, and the router that matches paths to them.
pub(crate) struct Table {
    pub(crate) routes: Vec<Route>,
    /// Maps a path to an index in `routes`.
    router: Router<usize>,
}

impl Table {
    /// Builds the table from operations grouped by OpenAPI tag.
    pub(crate) fn new(rows: impl IntoIterator<Item = (&'static str, Vec<Operation>)>) -> Self {
        let mut routes: Vec<Route> = Vec::new();
        for (tag, operations) in rows {
            for operation in operations {
                let operation = Operation { tag, ..operation };
                let has_same_path =
                    |route: &&mut Route| route.operations.iter().any(|o| o.path == operation.path);
                match routes.iter_mut().find(has_same_path) {
                    Some(route) => route.operations.push(operation),
                    None => routes.push(Route { operations: vec![operation], allow: String::new() }),
                }
            }
        }
        let mut router = Router::new();
        for (index, route) in routes.iter_mut().enumerate() {
            route.allow = route.methods();
            for path in route.paths() {
                // Conflicts are caught by the test that every row is reachable.
                let _ = router.insert(path, index);
            }
        }
        Self { routes, router }
    }

    /// Matches a path that is still percent-encoded.
    pub(crate) fn find<'p>(&self, path: &'p str) -> Option<RouteMatch<'_, 'p>> {
        let found = self.router.at(path).ok()?;
        let mut params = found.params.iter().map(|(_, value)| value);
        let params = (params.next().unwrap_or(""), params.next().unwrap_or(""));
        Some(RouteMatch { route: self.routes.get(*found.value)?, params })
    }
}
