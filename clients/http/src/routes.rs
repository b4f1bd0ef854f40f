//! Fills in the arguments of an endpoint of the HTTP API (docs/reference/http.md).

use std::fmt::{self, Display};
use std::marker::PhantomData;
use std::ops::Deref;
use std::time::Duration;

use bytes::Bytes;
use hay_api::Endpoint;
use http::Method;
use serde::Serialize;

use crate::remote::encode_query;

/// An endpoint with its arguments, for [`Client::call`](crate::Client::call). `Body` is the type of the body that
/// it still lacks.
pub struct Route<Body, Reply> {
    raw: RawRoute,
    types: PhantomData<fn(Body) -> Reply>,
}

/// A [`Route`] without its types, so that the code that sends it is compiled once. Displays as its path and query.
pub struct RawRoute {
    pub(crate) method: &'static Method,
    path_and_query: String,
    /// Empty unless [`Route::json`] has set it.
    pub(crate) json: Bytes,
    pub(crate) processing_time: Duration,
}

/// Starts a request, as in `route(&api::LIST_MEMBERS).at("staff").query("tenant", "acme")`.
pub fn route<Body, Reply>(endpoint: &Endpoint<Body, Reply>) -> Route<Body, Reply> {
    Route::from_raw(RawRoute {
        method: endpoint.definition.method,
        path_and_query: endpoint.definition.path.to_owned(),
        json: Bytes::new(),
        processing_time: Duration::ZERO,
    })
}

impl<Body, Reply> Route<Body, Reply> {
    fn from_raw(raw: RawRoute) -> Self {
        Self { raw, types: PhantomData }
    }

    /// Sets the next parameter of the endpoint's path.
    pub fn at(mut self, value: impl Display) -> Self {
        self.raw.fill_path(&value);
        self
    }

    /// Adds a query parameter. The gateway refuses a name that the endpoint does not declare.
    pub fn query(mut self, name: &str, value: impl Display) -> Self {
        self.raw.add_query(name, &value);
        self
    }

    /// Adds a query parameter if it has a value.
    pub fn optional(self, name: &str, value: Option<impl Display>) -> Self {
        match value {
            Some(value) => self.query(name, value),
            None => self,
        }
    }

    /// Adds a boolean query parameter if it is true.
    pub fn flag(self, name: &str, is_set: bool) -> Self {
        self.optional(name, is_set.then_some(true))
    }

    /// Sets the request's body.
    pub fn json(self, body: &Body) -> Route<(), Reply>
    where
        Body: Serialize,
    {
        Route::from_raw(RawRoute { json: json_body(body), ..self.raw })
    }

    /// Extends the timeout of a write by the time that the server is expected to need.
    pub(crate) fn taking(self, processing_time: Duration) -> Self {
        Self::from_raw(RawRoute { processing_time, ..self.raw })
    }

    /// Parses another of the endpoint's responses, or a part of its reply. `()` ignores the reply.
    pub(crate) fn expecting<Other>(self) -> Route<Body, Other> {
        Route::from_raw(self.raw)
    }
}

impl<Body, Reply> Deref for Route<Body, Reply> {
    type Target = RawRoute;

    fn deref(&self) -> &RawRoute {
        &self.raw
    }
}

impl RawRoute {
    /// Replaces the first `{name}` or `{*path}`. An encoded value has no braces, so it is never taken for one.
    fn fill_path(&mut self, value: &dyn Display) {
        let Some((before, rest)) = self.path_and_query.split_once('{') else { return };
        let Some((name, after)) = rest.split_once('}') else { return };
        let mut encoded = encode_query(&value.to_string());
        if name.starts_with('*') {
            encoded = encoded.replace("%2F", "/");
        }
        self.path_and_query = format!("{before}{encoded}{after}");
    }

    fn add_query(&mut self, name: &str, value: &dyn Display) {
        let separator = if self.path_and_query.contains('?') { '&' } else { '?' };
        self.path_and_query += &format!("{separator}{name}={}", encode_query(&value.to_string()));
    }
}

impl Display for RawRoute {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.path_and_query)
    }
}

/// Serializes a request body. The API's request types have no field that can fail to serialize.
pub(super) fn json_body(request: &impl Serialize) -> Bytes {
    serde_json::to_vec(request).unwrap_or_default().into()
}

#[cfg(test)]
mod tests {
    use hay_api as api;

    use super::*;

    #[test]
    fn only_a_file_path_keeps_its_slashes() {
        assert_eq!(route(&api::READ_FILE).at("a b/%2F?/").to_string(), "/api/nfs/files/a%20b/%252F%3F/");
        let setting = route(&api::GET_BUCKET_SETTING).at("{a/b}").at("cors");
        assert_eq!(setting.to_string(), "/api/nfs/buckets/%7Ba%2Fb%7D/cors");
    }

    #[test]
    fn queries_are_escaped_and_omit_unset_parameters() {
        let list =
            route(&api::LIST_DIRECTORY).at("a").flag("metadata", false).optional("prefix", None::<&str>);
        assert_eq!(list.to_string(), "/api/nfs/list/a");
        let page = list.flag("recursive", true).query("limit", 10).optional("after", Some("x/y&z"));
        assert_eq!(page.to_string(), "/api/nfs/list/a?recursive=true&limit=10&after=x%2Fy%26z");
    }
}
