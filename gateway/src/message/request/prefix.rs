//! The path under which a reverse proxy serves the gateway.
//!
//! Any client can send the header. That is harmless, because it changes only the URLs in the response to the
//! same request, and a valid prefix cannot make them point to another host.
//!
//! A proxy's path prefix comes from `X-Forwarded-Prefix`, so that one gateway can be reached both directly and through
//! proxies. A relative `Location` would break clients that append it to the server's address.

use hay_common::error::{ErrorCode, Failure};
use http::{HeaderMap, HeaderName};

use super::headers::header_text;
use crate::limits::FORWARDED_PREFIX_BYTES_MAX;

const FORWARDED_PREFIX: HeaderName = HeaderName::from_static("x-forwarded-prefix");

/// Returns the path to put before the URLs in a response, such as `/store`. It has no trailing slash, and is
/// empty without `X-Forwarded-Prefix`.
///
/// # Errors
/// Returns `invalid_argument` unless the header is an absolute path of unreserved characters.
pub(crate) fn forwarded_prefix(headers: &HeaderMap) -> Result<&str, Failure> {
    let text = header_text(headers, &FORWARDED_PREFIX)?.unwrap_or_default();
    let prefix = text.strip_suffix('/').unwrap_or(text);
    let is_segment = |segment: &str| {
        !matches!(segment, "" | "." | "..")
            && segment.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte))
    };
    let is_path = prefix.strip_prefix('/').is_some_and(|path| path.split('/').all(is_segment));
    if prefix.is_empty() || (is_path && prefix.len() <= FORWARDED_PREFIX_BYTES_MAX) {
        return Ok(prefix);
    }
    let message = format!(
        "X-Forwarded-Prefix must be a path such as /store, of at most {FORWARDED_PREFIX_BYTES_MAX} letters, \
         digits and -._~/ characters; correct the proxy's configuration"
    );
    Err(Failure::new(ErrorCode::InvalidArgument, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Option<String> {
        let headers = HeaderMap::from_iter([(FORWARDED_PREFIX, text.parse().unwrap())]);
        forwarded_prefix(&headers).ok().map(str::to_owned)
    }

    #[test]
    fn prefix_has_no_trailing_slash() {
        assert_eq!(forwarded_prefix(&HeaderMap::new()).unwrap(), "");
        for (text, expected) in [("", ""), ("/", ""), ("/store/", "/store"), ("/a/v1.2_~-", "/a/v1.2_~-")] {
            assert_eq!(parse(text).as_deref(), Some(expected));
        }
    }

    #[test]
    fn prefix_cannot_leave_the_origin_or_need_escaping() {
        let long = "/a".repeat(FORWARDED_PREFIX_BYTES_MAX);
        for text in [
            "store",
            "//",
            "//host",
            "/\\host",
            "https://host",
            "/a/..",
            "/%2e",
            "/a?b",
            "/a,/b",
            "/\"",
            &long,
        ] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
