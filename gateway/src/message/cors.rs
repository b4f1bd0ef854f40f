//! Cross-origin access (CORS) to the native API, for web applications that are served from another origin.
//!
//! Callers authenticate with a header and never with a cookie, so `Access-Control-Allow-Credentials` is never
//! sent. Without credentials, browsers accept `*` in header lists, which covers all names of user metadata.

use hay_common::error::ErrorCode;
use http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
    ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_METHOD, ORIGIN, VARY,
};
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode};

use crate::config::cors::{ANY, CorsOrigin};
use crate::limits::CORS_PREFLIGHT_MAX_AGE;
use crate::message::reply;
use crate::message::reply::{HttpError, Reply};
const METHODS: HeaderValue = HeaderValue::from_static("GET, HEAD, PUT, POST, PATCH, DELETE, OPTIONS");
/// The wildcard does not include `Authorization`.
const REQUEST_HEADERS: HeaderValue = HeaderValue::from_static("Authorization, *");

/// Returns the entry of `origins` that admits the request's `Origin`.
pub(crate) fn matching<'o>(origins: &'o [CorsOrigin], headers: &HeaderMap) -> Option<&'o CorsOrigin> {
    origins.iter().find(|allowed| allowed.0 == ANY || headers.get(ORIGIN) == Some(&allowed.0))
}

/// Answers a browser's preflight request, which carries no token. The answer is the same for every path, so
/// it reveals nothing. Returns `None` for other requests, including the `OPTIONS` of tus.
pub(crate) fn preflight<B>(origins: &[CorsOrigin], request: &Request<B>) -> Option<Reply> {
    let headers = request.headers();
    let is_preflight = request.method() == Method::OPTIONS
        && headers.contains_key(ORIGIN)
        && headers.contains_key(ACCESS_CONTROL_REQUEST_METHOD);
    if !is_preflight || origins.is_empty() {
        return None;
    }
    if matching(origins, headers).is_none() {
        let message = "this origin may not call the API; add it to the gateway's --cors-origins";
        return Some(HttpError::new(ErrorCode::Forbidden, message).into_reply());
    }
    let mut reply = reply::empty(StatusCode::NO_CONTENT);
    reply.headers_mut().extend([
        (ACCESS_CONTROL_ALLOW_METHODS, METHODS),
        (ACCESS_CONTROL_ALLOW_HEADERS, REQUEST_HEADERS),
        (ACCESS_CONTROL_MAX_AGE, HeaderValue::from(CORS_PREFLIGHT_MAX_AGE.as_secs())),
    ]);
    Some(reply)
}

/// Adds the headers that let pages of `origin` read a response. `Vary` is needed without an origin too, or a
/// cache could reuse that response for a page that may read it.
pub(crate) fn add_headers(origin: Option<&CorsOrigin>, headers: &mut HeaderMap) {
    headers.append(VARY, HeaderValue::from_static("Origin"));
    if let Some(CorsOrigin(origin)) = origin {
        headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin.clone());
        headers.insert(ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static(ANY));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origins_are_normalised_as_browsers_send_them() {
        for (text, expected) in [
            (" * ", "*"),
            (" HTTPS://App.Example.com:443/", "https://app.example.com"),
            ("http://localhost:5173", "http://localhost:5173"),
            ("http://[::1]:80", "http://[::1]"),
        ] {
            assert_eq!(text.parse::<CorsOrigin>().unwrap().0, expected);
        }
    }

    #[test]
    fn anything_but_an_origin_is_rejected() {
        for text in [
            "",
            "null",
            "example.com",
            "localhost:5173",
            "ftp://example.com",
            "https://*.example.com",
            "https://example.com/app",
            "https://example.com?a",
            "https://example.com#a",
            "https://ann@example.com",
        ] {
            assert!(text.parse::<CorsOrigin>().is_err(), "{text}");
        }
    }

    #[test]
    fn origin_matches_exactly_or_by_wildcard() {
        let matches = |allowed: &str, origin: &'static str| {
            let headers = HeaderMap::from_iter([(ORIGIN, HeaderValue::from_static(origin))]);
            matching(&[allowed.parse().unwrap()], &headers).is_some()
        };
        assert!(matches("https://a.example", "https://a.example") && matches("*", "https://b.example"));
        for origin in ["http://a.example", "https://a.example:8443", "https://a.example.org", "null", "*"] {
            assert!(!matches("https://a.example", origin), "{origin}");
        }
    }
}
