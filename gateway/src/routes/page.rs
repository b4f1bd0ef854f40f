//! The browser upload page. It is static and needs no authentication: it calls the API with the token that the user
//! enters.
//!
//! `/ui/upload` keeps its token in `sessionStorage`; a cookie would require CSRF protection on every route. Stored
//! files cannot run as pages of the gateway's origin, because they need a token in a header and are sandboxed. Serving
//! other pages on that origin through a proxy would expose the token.
//!
//! The page embeds tus-js-client unmodified, so building needs no Node.js. Small files use PUT, since tus costs two
//! requests and about four commits.

use std::sync::LazyLock;

use bytes::Bytes;
use hay_api as api;
use http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG, IF_NONE_MATCH, REFERRER_POLICY,
    X_CONTENT_TYPE_OPTIONS,
};
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode};
use sha2::{Digest, Sha256};

use super::table::{Handler, Operation, PublicHandler};
use crate::message::reply;
use crate::message::reply::{Reply, ReplyBody};
use crate::meters::RouteLabel;

/// Content security policy: no external resources, no inline code and no framing.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self' data:; \
                      form-action 'none'; frame-ancestors 'none'; base-uri 'none'";

/// Headers for every file of the page. Browsers must revalidate each time, because scripts from different
/// versions are incompatible.
const HEADERS: [(HeaderName, &str); 4] = [
    (CONTENT_SECURITY_POLICY, POLICY),
    (REFERRER_POLICY, "no-referrer"),
    (X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (CACHE_CONTROL, "no-cache"),
];

pub(super) const HTML: &str = "text/html; charset=utf-8";
pub(super) const CSS: &str = "text/css; charset=utf-8";
pub(super) const SCRIPT: &str = "text/javascript; charset=utf-8";

static PAGE: LazyLock<File> =
    LazyLock::new(|| File::new(HTML, Bytes::from_static(include_bytes!("../../page/upload.html"))));
static STYLE: LazyLock<File> =
    LazyLock::new(|| File::new(CSS, Bytes::from_static(include_bytes!("../../page/upload.css"))));
static UPLOAD_SCRIPT: LazyLock<File> =
    LazyLock::new(|| File::new(SCRIPT, Bytes::from_static(include_bytes!("../../page/upload.js"))));
static PRESIGNED_SCRIPT: LazyLock<File> =
    LazyLock::new(|| File::new(SCRIPT, Bytes::from_static(include_bytes!("../../page/presigned.js"))));
static TUS: LazyLock<File> = LazyLock::new(|| {
    let licences = include_str!("../../page/third-party/tus-js-client/LICENSE");
    let script = include_str!("../../page/third-party/tus-js-client/tus.min.js");
    // The licences must accompany every copy.
    File::new(SCRIPT, Bytes::from(format!("/*!\n{licences}*/\n{script}\n")))
});

pub(super) fn operations() -> Vec<Operation> {
    vec![
        file(&api::GET_UPLOAD_PAGE, |_, head, _| Box::pin(async { Ok(PAGE.respond(&head.headers)) })),
        file(&api::GET_UPLOAD_STYLE, |_, head, _| Box::pin(async { Ok(STYLE.respond(&head.headers)) })),
        file(&api::GET_UPLOAD_SCRIPT, |_, head, _| {
            Box::pin(async { Ok(UPLOAD_SCRIPT.respond(&head.headers)) })
        }),
        file(&api::GET_TUS_SCRIPT, |_, head, _| Box::pin(async { Ok(TUS.respond(&head.headers)) })),
        file(&api::GET_PRESIGNED_SCRIPT, |_, head, _| {
            Box::pin(async { Ok(PRESIGNED_SCRIPT.respond(&head.headers)) })
        }),
    ]
}

/// Describes the route of a static file. Its label keeps page loads out of the metrics of file reads.
pub(super) fn file(endpoint: &'static api::Endpoint<(), api::Binary>, run: PublicHandler) -> Operation {
    Operation::new(endpoint, Handler::Public(run)).label(RouteLabel::Operations)
}

/// A static file embedded in the binary.
pub(super) struct File {
    media: &'static str,
    bytes: Bytes,
    /// The ETag: the quoted SHA-256 of `bytes`.
    tag: String,
}

impl File {
    pub(super) fn new(media: &'static str, bytes: Bytes) -> Self {
        let tag = format!("\"{}\"", hex::encode(Sha256::digest(&bytes)));
        Self { media, bytes, tag }
    }

    /// Returns the file, or 304 if `If-None-Match` contains its ETag.
    pub(super) fn respond(&self, request_headers: &HeaderMap) -> Reply {
        let mut client_tags =
            request_headers.get_all(IF_NONE_MATCH).iter().filter_map(|tags| tags.to_str().ok());
        let mut reply = if client_tags.any(|tags| tags.contains(&self.tag)) {
            reply::empty(StatusCode::NOT_MODIFIED)
        } else {
            let mut reply = Response::new(ReplyBody::full(self.bytes.clone()));
            reply.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(self.media));
            reply
        };
        let headers = reply.headers_mut();
        headers.extend(HEADERS.map(|(name, value)| (name, HeaderValue::from_static(value))));
        if let Ok(tag) = HeaderValue::try_from(&self.tag) {
            headers.insert(ETAG, tag);
        }
        reply
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matching_etag_returns_not_modified() {
        let file = File::new(CSS, Bytes::from_static(b"* {}"));
        let status_for = |tags: &str| {
            let headers = HeaderMap::from_iter([(IF_NONE_MATCH, HeaderValue::from_str(tags).unwrap())]);
            let reply = file.respond(&headers);
            assert_eq!(reply.headers()[ETAG], file.tag.as_str());
            assert_eq!(reply.headers()[CONTENT_SECURITY_POLICY], POLICY);
            reply.status().as_u16()
        };
        assert_eq!((status_for("\"other\""), status_for("*")), (200, 200));
        // A compressing proxy makes the ETag weak.
        assert_eq!((status_for(&file.tag), status_for(&format!("\"other\", W/{}", file.tag))), (304, 304));
    }

    #[test]
    fn page_complies_with_its_content_security_policy() {
        let page = std::str::from_utf8(&PAGE.bytes).unwrap();
        for forbidden in [" style=", " onclick=", " onload=", "<style", "http://", "https://"] {
            // An XML namespace URL is never fetched.
            let page = page.replace("http://www.w3.org/2000/svg", "");
            assert!(!page.contains(forbidden), "{forbidden}");
        }
        let scripts = page.matches("<script").count();
        assert_eq!(scripts, page.matches("></script>").count(), "the page has an inline script");
        assert!(!page.contains("href=\"/") && !page.contains("src=\"/"), "a link ignores a proxy's prefix");
        let linked = page.split("=\"./").skip(1).filter_map(|rest| rest.split('"').next());
        let served = operations();
        for name in linked {
            let path = format!("/ui/{name}");
            assert!(served.iter().any(|call| call.path == path), "{path} is not served");
        }
    }
}
