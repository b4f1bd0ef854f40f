//! Types of the route table: the description of each operation, and the router that finds it.

use std::sync::Arc;

use futures::future::BoxFuture;
use hay_common::error::ErrorCode;
use hay_common::limits::LIST_PAGE_MAX;
use http::{HeaderMap, Method};
use matchit::Router;
use schemars::{JsonSchema, Schema, SchemaGenerator};

use super::Ask;
use crate::app::App;
use crate::auth::Authenticated;
use crate::meters::RouteLabel;
use crate::reply::{Refusal, Reply};

/// Who may call an operation, leaving aside grants on individual entries. docs/users.md defines the roles,
/// and the test `matrix_every_call_answers_everybody_as_its_row_says` checks each one's responses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Who {
    /// Any client, without a token.
    Open,
    /// Any caller with a valid token.
    Anybody,
    /// Callers who may read the path.
    Viewer,
    /// Callers who may modify the path.
    Editor,
    /// Callers who may grant access to the path.
    Owner,
    /// The tenant's own keys, its managers and administrators.
    Tenant,
    /// Like `Tenant`, but the key must have write access.
    TenantWriter,
    /// The tenant's managers and administrators.
    Manager,
    /// Cluster administrators.
    Administrator,
}

impl Who {
    /// The value of `x-haystore-access` in the OpenAPI document.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Open => "open",
            Self::Anybody => "anybody",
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
pub(crate) enum Takes {
    Text,
    Flag,
    /// An integer in this inclusive range.
    Number(usize, usize),
}

/// A query or header parameter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Parameter {
    pub(crate) name: &'static str,
    pub(crate) takes: Takes,
    pub(crate) about: &'static str,
    pub(crate) is_required: bool,
}

impl Parameter {
    pub(crate) const fn text(name: &'static str, about: &'static str) -> Self {
        Self { name, takes: Takes::Text, about, is_required: false }
    }

    pub(crate) const fn flag(name: &'static str, about: &'static str) -> Self {
        Self { name, takes: Takes::Flag, about, is_required: false }
    }

    pub(crate) const fn number(
        name: &'static str,
        (least, most): (usize, usize),
        about: &'static str,
    ) -> Self {
        Self { name, takes: Takes::Number(least, most), about, is_required: false }
    }

    /// Marks the parameter as required.
    pub(crate) const fn required(self) -> Self {
        Self { is_required: true, ..self }
    }
}

pub(crate) const AFTER: Parameter =
    Parameter::text("after", "The previous page's `next`. Omit it for the first page.");
pub(crate) const LIMIT: Parameter =
    Parameter::number("limit", (1, LIST_PAGE_MAX), "Maximum number of items per page. Default: 1,000.");
pub(crate) const TENANT: Parameter = Parameter::text(
    "tenant",
    "A tenant's name or ID. Only administrators may select another tenant. Default: the caller's tenant.",
);
pub(crate) const DRY_RUN: Parameter =
    Parameter::flag("dry_run", "Reports the planned action without performing it.");
pub(crate) const ONCE: Parameter = Parameter::text(
    "Idempotency-Key",
    "A request repeated with the same key takes effect once and returns the first response.",
);

/// The type of a request or response body.
#[derive(Clone, Copy)]
pub(crate) enum Content {
    Nothing,
    /// JSON, with the function that generates its schema.
    Json(fn(&mut SchemaGenerator) -> Schema),
    /// Raw bytes of this media type.
    Bytes(&'static str),
}

/// The arguments of a handler.
pub(crate) struct Call<'a> {
    pub(crate) app: &'a Arc<App>,
    pub(crate) caller: Authenticated,
    /// Values of the path parameters, still percent-encoded.
    pub(crate) names: (&'a str, &'a str),
    pub(crate) ask: Ask,
}

impl Call<'_> {
    pub(crate) fn query(&self) -> Option<&str> {
        self.ask.head.uri.query()
    }
}

/// The future that a handler returns.
pub(crate) type Answering<'a> = BoxFuture<'a, Result<Reply, Refusal>>;

/// A handler that needs no token and sees only the request headers.
pub(crate) type OpenRun = for<'a> fn(&'a Arc<App>, &'a HeaderMap) -> Answering<'a>;

/// An operation's handler.
#[derive(Clone, Copy)]
pub(crate) enum Run {
    /// Needs no token. With [`Who::Administrator`], that applies only if the gateway is configured to allow
    /// it.
    Open(OpenRun),
    Guarded(for<'a> fn(Call<'a>) -> Answering<'a>),
}

/// Wraps a handler for the table, as in `run!(call => users(call.app, &call.caller, call.query()))`.
macro_rules! run {
    ($call:ident => $answer:expr) => {
        $crate::routes::table::Run::Guarded(|$call| Box::pin(async move { $answer.await }))
    };
}
pub(crate) use run;

/// One API operation: a row of the route table.
pub(crate) struct Operation {
    pub(crate) method: Method,
    /// Path template. `{name}` matches one segment, and `{*path}` the rest of the path.
    pub(crate) path: &'static str,
    /// An undocumented alias of `path`.
    also: Option<&'static str>,
    /// The OpenAPI `operationId`.
    pub(crate) id: &'static str,
    /// The OpenAPI tag.
    pub(crate) subject: &'static str,
    pub(crate) about: &'static str,
    pub(crate) who: Who,
    pub(crate) query: Vec<Parameter>,
    pub(crate) headers: Vec<Parameter>,
    pub(crate) takes: Content,
    /// Status and body of each successful response.
    pub(crate) gives: Vec<(u16, Content)>,
    /// Error codes beyond those common to all operations.
    pub(crate) codes: Vec<ErrorCode>,
    pub(crate) label: RouteLabel,
    /// The handler.
    pub(crate) run: Option<Run>,
}

impl Operation {
    fn new(method: Method, path: &'static str, id: &'static str, who: Who) -> Self {
        Self {
            method,
            path,
            also: None,
            id,
            subject: "",
            about: "",
            who,
            query: Vec::new(),
            headers: Vec::new(),
            takes: Content::Nothing,
            gives: Vec::new(),
            codes: Vec::new(),
            label: RouteLabel::Admin,
            run: None,
        }
    }

    pub(crate) fn get(path: &'static str, id: &'static str, who: Who) -> Self {
        Self::new(Method::GET, path, id, who)
    }

    pub(crate) fn head(path: &'static str, id: &'static str, who: Who) -> Self {
        Self::new(Method::HEAD, path, id, who)
    }

    pub(crate) fn post(path: &'static str, id: &'static str, who: Who) -> Self {
        Self::new(Method::POST, path, id, who)
    }

    pub(crate) fn put(path: &'static str, id: &'static str, who: Who) -> Self {
        Self::new(Method::PUT, path, id, who)
    }

    pub(crate) fn delete(path: &'static str, id: &'static str, who: Who) -> Self {
        Self::new(Method::DELETE, path, id, who)
    }

    pub(crate) fn patch(path: &'static str, id: &'static str, who: Who) -> Self {
        Self::new(Method::PATCH, path, id, who)
    }

    pub(crate) fn options(path: &'static str, id: &'static str, who: Who) -> Self {
        Self::new(Method::OPTIONS, path, id, who)
    }

    /// Sets the handler.
    pub(crate) fn to(self, run: Run) -> Self {
        Self { run: Some(run), ..self }
    }

    /// Sets the OpenAPI summary, a sentence or two.
    pub(crate) fn about(self, about: &'static str) -> Self {
        Self { about, ..self }
    }

    /// Declares a JSON request body of type `T`.
    pub(crate) fn takes<T: JsonSchema>(self) -> Self {
        Self { takes: Content::Json(SchemaGenerator::subschema_for::<T>), ..self }
    }

    /// Declares a binary request body.
    pub(crate) fn takes_bytes(self, media: &'static str) -> Self {
        Self { takes: Content::Bytes(media), ..self }
    }

    /// Declares a JSON response of type `T`.
    pub(crate) fn answers<T: JsonSchema>(mut self, status: u16) -> Self {
        self.gives.push((status, Content::Json(SchemaGenerator::subschema_for::<T>)));
        self
    }

    /// Declares a binary response for each status.
    pub(crate) fn gives_bytes(
        mut self,
        media: &'static str,
        statuses: impl IntoIterator<Item = u16>,
    ) -> Self {
        self.gives.extend(statuses.into_iter().map(|status| (status, Content::Bytes(media))));
        self
    }

    /// Declares a response without a body.
    pub(crate) fn gives_nothing(mut self, status: u16) -> Self {
        self.gives.push((status, Content::Nothing));
        self
    }

    /// Sets the query parameters.
    pub(crate) fn query(self, query: impl IntoIterator<Item = Parameter>) -> Self {
        Self { query: query.into_iter().collect(), ..self }
    }

    /// Adds request headers.
    pub(crate) fn headers(mut self, headers: impl IntoIterator<Item = Parameter>) -> Self {
        self.headers.extend(headers);
        self
    }

    /// Declares support for `Idempotency-Key`.
    pub(crate) fn once(self) -> Self {
        self.headers([ONCE]).fails([ErrorCode::IdempotencyConflict])
    }

    /// Adds error codes beyond those common to all operations.
    pub(crate) fn fails(mut self, codes: impl IntoIterator<Item = ErrorCode>) -> Self {
        self.codes.extend(codes);
        self
    }

    /// Sets the route label used in metrics.
    pub(crate) fn label(self, label: RouteLabel) -> Self {
        Self { label, ..self }
    }

    /// Sets an undocumented alias of the path.
    pub(crate) fn also(self, path: &'static str) -> Self {
        Self { also: Some(path), ..self }
    }
}

/// A route: all operations on one path.
pub(crate) struct Place {
    pub(crate) operations: Vec<Operation>,
    /// The value of the `Allow` header.
    pub(crate) allow: String,
}

impl Place {
    /// Returns the operation for a method. HEAD falls back to GET.
    pub(crate) fn operation(&self, method: &Method) -> Option<&Operation> {
        let of = |method: &Method| self.operations.iter().find(|operation| operation.method == *method);
        of(method).or_else(|| of(&Method::GET).filter(|_| *method == Method::HEAD))
    }

    /// Whether the route is served without a token.
    pub(crate) fn is_open(&self, metrics_open: bool) -> bool {
        let is_open = |operation: &Operation| {
            matches!(operation.run, Some(Run::Open(_))) && (operation.who == Who::Open || metrics_open)
        };
        self.operations.iter().any(is_open)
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
        let known = all.iter().filter(|method| self.operation(method).is_some());
        known.map(Method::as_str).collect::<Vec<_>>().join(", ")
    }

    /// Returns all path patterns of this route. A `{*path}` route also matches the tree's root, with or
    /// without a trailing slash.
    fn paths(&self) -> Vec<String> {
        let mut paths = Vec::new();
        for operation in &self.operations {
            paths.extend(operation.also.map(str::to_owned));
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
pub(crate) struct Found<'t, 'p> {
    pub(crate) place: &'t Place,
    /// See [`Call::names`].
    pub(crate) names: (&'p str, &'p str),
}

/// All routes, and the router that matches paths to them.
pub(crate) struct Table {
    pub(crate) places: Vec<Place>,
    /// Maps a path to an index in `places`.
    router: Router<usize>,
}

impl Table {
    /// Builds the table from operations grouped by OpenAPI tag.
    pub(crate) fn new(rows: impl IntoIterator<Item = (&'static str, Vec<Operation>)>) -> Self {
        let mut places: Vec<Place> = Vec::new();
        for (subject, operations) in rows {
            for operation in operations {
                let operation = Operation { subject, ..operation };
                let same = |place: &&mut Place| place.operations.iter().any(|o| o.path == operation.path);
                match places.iter_mut().find(same) {
                    Some(place) => place.operations.push(operation),
                    None => places.push(Place { operations: vec![operation], allow: String::new() }),
                }
            }
        }
        let mut router = Router::new();
        for (index, place) in places.iter_mut().enumerate() {
            place.allow = place.methods();
            for path in place.paths() {
                // Conflicts are caught by the test that every row is reachable.
                let _ = router.insert(path, index);
            }
        }
        Self { places, router }
    }

    /// Matches a path that is still percent-encoded.
    pub(crate) fn find<'p>(&self, path: &'p str) -> Option<Found<'_, 'p>> {
        let found = self.router.at(path).ok()?;
        let mut names = found.params.iter().map(|(_, value)| value);
        let names = (names.next().unwrap_or(""), names.next().unwrap_or(""));
        Some(Found { place: self.places.get(*found.value)?, names })
    }
}
