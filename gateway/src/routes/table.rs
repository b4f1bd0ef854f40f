//! Types of the route table: the description of each operation, and the router that finds it.

use std::sync::Arc;

use futures::future::BoxFuture;
use hay_common::error::ErrorCode;
use hay_common::limits::LIST_PAGE_MAX;
use http::Method;
use http::request::Parts;
use matchit::Router;
use schemars::{JsonSchema, Schema, SchemaGenerator};

use crate::admission::RequestKind;
use crate::app::App;
use crate::identity::auth::Authenticated;
use crate::message::reply::{HttpError, Reply};
use crate::message::unread::RequestBody;
use crate::meters::RouteLabel;

/// Who may call an operation, apart from grants on individual entries. docs/users.md defines the roles,
/// and the test `matrix_every_operation_follows_its_access_rule` checks every operation with each role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AccessLevel {
    /// Any client, without a token.
    Public,
    /// Holders of a presigned URL for the path. Bearer tokens are not accepted.
    Presigned,
    /// Any caller with a valid token.
    Authenticated,
    /// Callers who may read the path.
    Viewer,
    /// Callers who may modify the path.
    Editor,
    /// Callers who may grant access to the path.
    Owner,
    /// Keys that belong to the tenant rather than to a user, the tenant's managers, and administrators.
    Tenant,
    /// Like `Tenant`, but the key must have write access.
    TenantWriter,
    /// The tenant's managers and administrators.
    Manager,
    /// Cluster administrators.
    Administrator,
}

impl AccessLevel {
    /// The value of `x-haystore-access` in the OpenAPI document.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Public => "open",
            Self::Presigned => "presigned",
            Self::Authenticated => "anybody",
            Self::Viewer => "viewer",
            Self::Editor => "editor",
            Self::Owner => "owner",
            Self::Tenant => "tenant",
            Self::TenantWriter => "tenant-writer",
            Self::Manager => "manager",
            Self::Administrator => "administrator",
        }
    }
}

/// The type of a parameter's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ParameterType {
    Text,
    Flag,
    /// An integer in this inclusive range.
    Number(usize, usize),
}

/// A query or header parameter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Parameter {
    pub(crate) name: &'static str,
    pub(crate) value_type: ParameterType,
    pub(crate) description: &'static str,
    pub(crate) is_required: bool,
}

impl Parameter {
    pub(crate) const fn text(name: &'static str, description: &'static str) -> Self {
        Self { name, value_type: ParameterType::Text, description, is_required: false }
    }

    pub(crate) const fn flag(name: &'static str, description: &'static str) -> Self {
        Self { name, value_type: ParameterType::Flag, description, is_required: false }
    }

    pub(crate) const fn number(
        name: &'static str,
        min: usize,
        max: usize,
        description: &'static str,
    ) -> Self {
        Self { name, value_type: ParameterType::Number(min, max), description, is_required: false }
    }

    /// Marks the parameter as required.
    pub(crate) const fn required(self) -> Self {
        Self { is_required: true, ..self }
    }
}

pub(crate) const AFTER: Parameter =
    Parameter::text("after", "The previous page's `next`. Omit it for the first page.");
pub(crate) const LIMIT: Parameter =
    Parameter::number("limit", 1, LIST_PAGE_MAX, "Maximum number of items per page. Default: 1,000.");
pub(crate) const TENANT: Parameter = Parameter::text(
    "tenant",
    "A tenant's name or ID. Only administrators may select another tenant. Default: the caller's tenant.",
);
pub(crate) const DRY_RUN: Parameter =
    Parameter::flag("dry_run", "Reports the planned action without performing it.");
pub(crate) const IDEMPOTENCY_KEY: Parameter = Parameter::text(
    "Idempotency-Key",
    "A request repeated with the same key takes effect once and returns the first response.",
);

pub(crate) const WRITE_OPTIONS: Parameter = Parameter::text(
    "X-Haystore-Write",
    "Options for open files: `edit`, `placeholder`, `encrypted`, `anchor=ID` and `lease=ID.HOLDER`. A mirror sends \
     `mirror=RUN`.",
);
pub(crate) const NO_FOLLOW: Parameter = Parameter::text(
    "X-Haystore-No-Follow",
    "Fails with `is_link` instead of following a link or, if the value is `mounts`, a link or a mount.",
);

/// The type of a request or response body.
#[derive(Clone, Copy)]
pub(crate) enum BodyType {
    Empty,
    /// JSON, with the function that generates its schema.
    Json(fn(&mut SchemaGenerator) -> Schema),
    /// Raw bytes of this media type.
    Bytes(&'static str),
}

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

/// The arguments of a handler.
pub(crate) struct Call<'a> {
    pub(crate) app: &'a Arc<App>,
    pub(crate) caller: Authenticated,
    /// Values of the path parameters, still percent-encoded.
    pub(crate) params: (&'a str, &'a str),
    pub(crate) request: HttpRequest,
}

impl Call<'_> {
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
    Authenticated(for<'a> fn(Call<'a>) -> HandlerFuture<'a>),
}

/// Wraps a handler for the table, as in `handler!(call => users(call.app, &call.caller, call.query()))`.
macro_rules! handler {
    ($call:ident => $future:expr) => {
        $crate::routes::table::Handler::Authenticated(|$call| Box::pin(async move { $future.await }))
    };
}
pub(crate) use handler;

/// One API operation: a row of the route table.
pub(crate) struct Operation {
    pub(crate) method: Method,
    /// Path template. `{name}` matches one segment, and `{*path}` the rest of the path.
    pub(crate) path: &'static str,
    /// An undocumented alias of `path`.
    alias: Option<&'static str>,
    /// The OpenAPI `operationId`.
    pub(crate) id: &'static str,
    /// The OpenAPI tag.
    pub(crate) tag: &'static str,
    pub(crate) summary: &'static str,
    pub(crate) access: AccessLevel,
    pub(crate) query: Vec<Parameter>,
    pub(crate) headers: Vec<Parameter>,
    pub(crate) body_type: BodyType,
    /// See [`Operation::lenient`].
    pub(crate) is_lenient: bool,
    /// Status and body of each successful response.
    pub(crate) responses: Vec<(u16, BodyType)>,
    /// Error codes beyond those common to all operations.
    pub(crate) codes: Vec<ErrorCode>,
    pub(crate) label: RouteLabel,
    pub(crate) handler: Option<Handler>,
}

impl Operation {
    fn new(method: Method, path: &'static str, id: &'static str, access: AccessLevel) -> Self {
        Self {
            method,
            path,
            alias: None,
            id,
            tag: "",
            summary: "",
            access,
            query: Vec::new(),
            headers: Vec::new(),
            body_type: BodyType::Empty,
            is_lenient: false,
            responses: Vec::new(),
            codes: Vec::new(),
            label: RouteLabel::Admin,
            handler: None,
        }
    }

    pub(crate) fn get(path: &'static str, id: &'static str, access: AccessLevel) -> Self {
        Self::new(Method::GET, path, id, access)
    }

    pub(crate) fn head(path: &'static str, id: &'static str, access: AccessLevel) -> Self {
        Self::new(Method::HEAD, path, id, access)
    }

    pub(crate) fn post(path: &'static str, id: &'static str, access: AccessLevel) -> Self {
        Self::new(Method::POST, path, id, access)
    }

    pub(crate) fn put(path: &'static str, id: &'static str, access: AccessLevel) -> Self {
        Self::new(Method::PUT, path, id, access)
    }

    pub(crate) fn delete(path: &'static str, id: &'static str, access: AccessLevel) -> Self {
        Self::new(Method::DELETE, path, id, access)
    }

    pub(crate) fn patch(path: &'static str, id: &'static str, access: AccessLevel) -> Self {
        Self::new(Method::PATCH, path, id, access)
    }

    pub(crate) fn options(path: &'static str, id: &'static str, access: AccessLevel) -> Self {
        Self::new(Method::OPTIONS, path, id, access)
    }

    pub(crate) fn handler(self, handler: Handler) -> Self {
        Self { handler: Some(handler), ..self }
    }

    /// Sets the OpenAPI summary, a sentence or two.
    pub(crate) fn summary(self, summary: &'static str) -> Self {
        Self { summary, ..self }
    }

    /// Declares a JSON request body of type `T`.
    pub(crate) fn json_body<T: JsonSchema>(self) -> Self {
        Self { body_type: BodyType::Json(SchemaGenerator::subschema_for::<T>), ..self }
    }

    /// Declares a binary request body.
    pub(crate) fn binary_body(self, media: &'static str) -> Self {
        Self { body_type: BodyType::Bytes(media), ..self }
    }

    /// Declares a JSON response of type `T`.
    pub(crate) fn json_response<T: JsonSchema>(mut self, status: u16) -> Self {
        self.responses.push((status, BodyType::Json(SchemaGenerator::subschema_for::<T>)));
        self
    }

    /// Declares a binary response for each status.
    pub(crate) fn binary_response(
        mut self,
        media: &'static str,
        statuses: impl IntoIterator<Item = u16>,
    ) -> Self {
        self.responses.extend(statuses.into_iter().map(|status| (status, BodyType::Bytes(media))));
        self
    }

    /// Declares a response without a body.
    pub(crate) fn empty_response(mut self, status: u16) -> Self {
        self.responses.push((status, BodyType::Empty));
        self
    }

    /// Sets the query parameters. A request with any other is refused before the handler runs.
    pub(crate) fn query(self, query: impl IntoIterator<Item = Parameter>) -> Self {
        Self { query: query.into_iter().collect(), ..self }
    }

    /// Ignores undeclared query parameters and bodies. Only for URLs to which browsers, mail programs, sign-on
    /// services or monitors add their own.
    pub(crate) fn lenient(self) -> Self {
        Self { is_lenient: true, ..self }
    }

    /// Adds request headers.
    pub(crate) fn headers(mut self, headers: impl IntoIterator<Item = Parameter>) -> Self {
        self.headers.extend(headers);
        self
    }

    /// Declares support for `Idempotency-Key`.
    pub(crate) fn idempotent(self) -> Self {
        self.headers([IDEMPOTENCY_KEY]).errors([ErrorCode::IdempotencyConflict])
    }

    /// Adds error codes beyond those common to all operations.
    pub(crate) fn errors(mut self, codes: impl IntoIterator<Item = ErrorCode>) -> Self {
        self.codes.extend(codes);
        self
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
            |method: &Method| self.operations.iter().find(|operation| operation.method == *method);
        for_method(method).or_else(|| for_method(&Method::GET).filter(|_| *method == Method::HEAD))
    }

    /// Returns the metrics label of a request with this method.
    pub(crate) fn label(&self, method: &Method) -> RouteLabel {
        self.operation(method).map_or(RouteLabel::Refused, |operation| operation.label)
    }

    /// Whether the route is served without a token.
    pub(crate) fn is_public(&self, metrics_are_public: bool) -> bool {
        let is_public = |operation: &Operation| {
            matches!(operation.handler, Some(Handler::Public(_)))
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
    /// See [`Call::params`].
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
