//! The arguments of handlers, and the macros that make a row of the route table from an endpoint and its handler.
//!
//! A handler takes the body type of its endpoint and returns its reply type, so the compiler checks it against
//! the OpenAPI document. Each argument is parsed when the handler asks for it, because the handler decides whether
//! a malformed request or missing access is reported first.

use std::borrow::Cow;
use std::marker::PhantomData;
use std::sync::Arc;

use hay_api::{BodyType, Endpoint};
use hay_common::error::Failure;
use http::StatusCode;
use http::request::Parts;
use http_body::Body;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::app::App;
use crate::identity::auth::Authenticated;
use crate::message::json;
use crate::message::reply::{self, HttpError, Reply};
use crate::message::request::idempotency;
use crate::message::request::path::{self, TreePath};
use crate::message::request::query::Query;
use crate::message::unread::RequestBody;

/// A request without its body.
#[derive(Clone, Copy)]
pub(super) struct Call<'a> {
    pub(super) app: &'a Arc<App>,
    pub(super) caller: Authenticated,
    /// Values of the path parameters, still percent-encoded.
    pub(super) params: (&'a str, &'a str),
    pub(super) head: &'a Parts,
}

impl<'a> Call<'a> {
    /// Decodes the first path parameter.
    pub(super) fn name(&self) -> Result<Cow<'a, str>, Failure> {
        path::decode(self.params.0)
    }

    /// Parses the path parameter `{*path}`.
    pub(super) fn path(&self) -> Result<TreePath, Failure> {
        TreePath::parse(self.params.0)
    }

    pub(super) fn query(&self) -> Result<Query, Failure> {
        Query::parse(self.head.uri.query())
    }

    pub(super) fn idempotency_key(&self) -> Result<Option<String>, Failure> {
        idempotency::key(&self.head.headers)
    }
}

/// A JSON body that has not been read yet.
pub(super) struct Json<T>(RequestBody, PhantomData<fn() -> T>);

impl<T: DeserializeOwned> Json<T> {
    pub(super) fn of<R>(_: &Endpoint<T, R>, body: RequestBody) -> Self {
        Self(body, PhantomData)
    }

    /// The length that the request's headers state.
    pub(super) fn declared_bytes(&self) -> Option<u64> {
        self.0.size_hint().upper()
    }

    /// See [`json::read`]. Authenticate the caller first.
    pub(super) fn read(self) -> impl Future<Output = Result<T, HttpError>> {
        json::read(self.0)
    }

    pub(super) fn read_up_to(self, bytes_max: usize) -> impl Future<Output = Result<T, HttpError>> {
        json::read_up_to(self.0, bytes_max)
    }
}

/// Builds an endpoint's usual response.
pub(super) fn respond<B, R: Serialize>(endpoint: &Endpoint<B, R>, value: R) -> Reply {
    let status = StatusCode::from_u16(endpoint.definition.status).unwrap_or_default();
    match endpoint.definition.reply_type {
        BodyType::Json(_) => reply::json(status, &value),
        BodyType::Empty | BodyType::Bytes(_) => reply::empty(status),
    }
}

/// Makes the row of a handler that returns the endpoint's reply, as in `serve!(GET_TENANT, show(call))` or
/// `serve!(CREATE_TENANT, create(call, body))`. Further arguments may follow, and a closure can arrange them freely.
macro_rules! serve {
    ($endpoint:ident, $handler:ident(call, body $(, $argument:expr)*)) => {
        serve!($endpoint, |call, body| $handler(call, body $(, $argument)*))
    };
    ($endpoint:ident, $handler:ident(call $(, $argument:expr)*)) => {{
        let _without_body: &hay_api::Endpoint<(), _> = &hay_api::$endpoint;
        serve!($endpoint, |call, _| $handler(call $(, $argument)*))
    }};
    ($endpoint:ident, |$call:ident, $body:pat_param| $future:expr) => {
        $crate::routes::call::serve_custom!($endpoint, |$call, $body| async {
            $future.await.map(|value| $crate::routes::call::respond(&hay_api::$endpoint, value))
        })
    };
}
pub(super) use serve;

/// Like [`serve!`], for a handler that returns a [`Reply`] because it chooses the status, headers or media type.
macro_rules! serve_custom {
    ($endpoint:ident, |$call:ident, $body:pat_param| $future:expr) => {
        $crate::routes::call::serve_raw!($endpoint, |raw| async move {
            let $crate::routes::table::RawCall { app, caller, params, request } = raw;
            let $call = $crate::routes::call::Call { app, caller, params, head: &request.head };
            let body = $crate::routes::call::Json::of(&hay_api::$endpoint, request.body);
            let $body = body;
            $future.await
        })
    };
}
pub(super) use serve_custom;

/// Makes the row of a handler that streams files. It takes a [`RawCall`](super::table::RawCall).
macro_rules! serve_raw {
    ($endpoint:ident, |$call:ident| $future:expr) => {
        $crate::routes::table::Operation::new(
            &hay_api::$endpoint,
            $crate::routes::table::Handler::Authenticated(|$call| Box::pin(async move { $future.await })),
        )
    };
}
pub(super) use serve_raw;

/// Like [`serve!`], for a handler that needs no token. It takes the app and the request's head.
macro_rules! serve_public {
    ($endpoint:ident, $handler:ident) => {{
        let handler = $crate::routes::table::Handler::Public(|app, head| {
            Box::pin(async move {
                let value = $handler(app, head).await;
                value.map(|value| $crate::routes::call::respond(&hay_api::$endpoint, value))
            })
        });
        $crate::routes::table::Operation::new(&hay_api::$endpoint, handler)
    }};
}
pub(super) use serve_public;
