//! Types of the route table: its rows, and the router that finds them.

use std::ops::Deref;
use std::sync::Arc;

use futures::future::BoxFuture;
use hay_api::{AccessLevel, BodyType, Definition, Endpoint};
use http::Method;
use http::request::Parts;
use matchit::Router;

use crate::admission::RequestKind;
use crate::app::App;
use crate::identity::auth::Authenticated;
use crate::message::reply::{HttpError, Reply};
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

/// The arguments of a handler that streams a file. The others take a [`Call`](super::call::Call).
pub(crate) struct RawCall<'a> {
    pub(crate) app: &'a Arc<App>,
    pub(crate) caller: Authenticated,
    /// Values of the path parameters, still percent-encoded.
    pub(crate) params: (&'a str, &'a str),
    pub(crate) request: HttpRequest,
}

impl RawCall<'_> {
    pub(crate) fn query(&self) -> Option<&str> {
        self.request.head.uri.query()
    }
}

/// The future that a handler returns.
pub(crate) type HandlerFuture<'a> = BoxFuture<'a, Result<Reply, HttpError>>;

/// A handler that needs no token and sees no request body.
pub(crate) type PublicHandler = for<'a> fn(&'a Arc<App>, &'a Parts) -> HandlerFuture<'a>;

/// An operation's handler.
#[derive(Clone, Copy)]
pub(crate) enum Handler {
    /// Needs no token. If the operation's level is [`AccessLevel::Administrator`], as for `/metrics`, a token
    /// is still required unless the gateway is configured to serve it publicly.
    Public(PublicHandler),
    Authenticated(for<'a> fn(RawCall<'a>) -> HandlerFuture<'a>),
}

/// A row of the route table: an endpoint's definition, to which it dereferences, and its handler.
pub(crate) struct Operation {
    definition: &'static Definition,
    /// An undocumented alias of the path.
    alias: Option<&'static str>,
    /// The OpenAPI tag.
    pub(crate) tag: &'static str,
    pub(crate) label: RouteLabel,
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
        Self { definition: &endpoint.definition, alias: None, tag: "", label: RouteLabel::Admin, handler }
    }

    /// Sets the route label used in metrics.
    pub(crate) fn label(self, label: RouteLabel) -> Self {
        Self { label, ..self }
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
