//! The arguments of a handler, and its reply.

use std::sync::Arc;

use hay_api::{self as api, BodyType, Endpoint};
use hay_cluster_client::filer::Idempotency;
use hay_common::error::Failure;
use http::StatusCode;
use http::request::Parts;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::app::App;
use crate::identity::auth::Authenticated;
use crate::message::json;
use crate::message::reply::{self, HttpError, Reply};
use crate::message::request::path::TreePath;
use crate::message::request::query::Query;

/// A request without its body, parsed as its endpoint declares.
#[derive(Clone, Copy)]
pub(crate) struct Call<'a> {
    pub(super) app: &'a Arc<App>,
    pub(super) caller: Authenticated,
    /// The first path parameter, decoded.
    pub(super) name: &'a str,
    /// Values of the path parameters, still percent-encoded.
    pub(super) params: (&'a str, &'a str),
    pub(super) query: &'a Query,
    pub(super) idempotency_key: Option<&'a str>,
    pub(super) head: &'a Parts,
}

impl Call<'_> {
    /// Parses the path parameter `{*path}`.
    pub(super) fn path(&self) -> Result<TreePath, Failure> {
        TreePath::parse(self.params.0)
    }

    /// Parses the query parameter `path`. Without it, returns the root.
    pub(super) fn selected_path(&self) -> Result<TreePath, Failure> {
        TreePath::parse_unencoded(self.query.text(api::PATH))
    }

    /// Ties the request's idempotency key, if it has one, to what the request asks for.
    pub(super) fn idempotency(&self, fingerprint: [u8; 32]) -> Option<Idempotency> {
        self.idempotency_key.map(|key| Idempotency { key: key.to_owned(), fingerprint })
    }
}

/// Parses an endpoint's JSON body, and frees its bytes.
pub(super) fn parse_body<B: DeserializeOwned, R>(_: &Endpoint<B, R>, bytes: Vec<u8>) -> Result<B, HttpError> {
    json::parse(&bytes)
}

/// Builds an endpoint's usual response.
pub(super) fn respond<B, R: Serialize>(endpoint: &Endpoint<B, R>, value: R) -> Reply {
    let status = StatusCode::from_u16(endpoint.definition.status).unwrap_or_default();
    match endpoint.definition.reply_type {
        BodyType::Json(_) => reply::json(status, &value),
        BodyType::Empty | BodyType::Bytes(_) => reply::empty(status),
    }
}
