//! The web console. Its files are static and need no authentication: the page calls the API with the token
//! that the user enters.

use std::collections::HashMap;
use std::sync::LazyLock;

use bytes::Bytes;
use hay_api as api;
use hay_common::error::ErrorCode;
use http::header::{ACCEPT, CONTENT_SECURITY_POLICY, LOCATION};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, StatusCode};

use super::page::{CSS, File, HTML, SCRIPT, file};
use super::table::Operation;
use crate::message::reply;
use crate::message::reply::{HttpError, Reply};

/// Content security policy: no external resources, no inline code, no framing, and no text parsed as HTML.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; font-src 'self'; connect-src 'self'; \
                      img-src 'self' data:; media-src 'self'; form-action 'none'; frame-ancestors 'none'; \
                      frame-src 'self'; base-uri 'none'; require-trusted-types-for 'script'; trusted-types 'none'";

const PAGE_PATH: &str = "/ui/";
const FILES_PATH: &str = "/ui/console/";
const UNKNOWN_MEDIA: &str = "application/octet-stream";

/// The name and content of each file in `gateway/console`, as listed by `build.rs`.
static EMBEDDED: &[(&str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/console_files.rs"));

static PAGE: LazyLock<File> =
    LazyLock::new(|| File::new(HTML, Bytes::from_static(include_bytes!("../../console/index.html"))));
static FILES: LazyLock<HashMap<&str, File>> = LazyLock::new(|| {
    EMBEDDED
        .iter()
        .map(|(name, bytes)| (*name, File::new(media_type(name), Bytes::from_static(bytes))))
        .collect()
});

pub(super) fn operations() -> Vec<Operation> {
    vec![
        file(&api::GET_CONSOLE, |_, head, _| Box::pin(async { Ok(page(head)) })).alias("/ui"),
        file(&api::GET_CONSOLE_FILE, |_, head, _| Box::pin(async { asset(head) })),
    ]
}

/// Returns the path by which to route a request. `/` leads to the console only in a browser; for other
/// clients it is no route.
pub(crate) fn routed_path<'p>(method: &Method, path: &'p str, headers: &HeaderMap) -> &'p str {
    if path == "/" && matches!(*method, Method::GET | Method::HEAD) && accepts_html(headers) {
        PAGE_PATH
    } else {
        path
    }
}

pub(super) fn accepts_html(headers: &HeaderMap) -> bool {
    let values = headers.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok());
    let mut types = values.flat_map(|value| value.split([',', ';']));
    types.any(|media| media.trim().eq_ignore_ascii_case("text/html"))
}

fn page(head: &Parts) -> Reply {
    if head.uri.path() == PAGE_PATH {
        return respond(&PAGE, &head.headers);
    }
    // A relative location keeps a proxy's prefix. It is the same from `/` and from `/ui`.
    let mut reply = reply::empty(StatusCode::FOUND);
    reply.headers_mut().insert(LOCATION, HeaderValue::from_static("ui/"));
    reply
}

fn asset(head: &Parts) -> Result<Reply, HttpError> {
    let found = head.uri.path().strip_prefix(FILES_PATH).and_then(|name| FILES.get(name));
    let missing = || HttpError::new(ErrorCode::NotFound, "the console has no such file; reload the page");
    Ok(respond(found.ok_or_else(missing)?, &head.headers))
}

fn respond(file: &File, request_headers: &HeaderMap) -> Reply {
    let mut reply = file.respond(request_headers);
    reply.headers_mut().insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY));
    reply
}

fn media_type(name: &str) -> &'static str {
    match name.rsplit(['.', '/']).next() {
        Some("js") => SCRIPT,
        Some("css") => CSS,
        Some("svg") => "image/svg+xml",
        Some("woff2") => "font/woff2",
        Some("LICENSE") => "text/plain; charset=utf-8",
        _ => UNKNOWN_MEDIA,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::routes::TABLE;

    /// Returns each text that is between one of `starts` and the next `end`.
    fn between<'t>(text: &'t str, starts: &[&str], end: char) -> Vec<&'t str> {
        let rests = starts.iter().flat_map(|start| text.split(*start).skip(1));
        rests.filter_map(|rest| rest.split(end).next()).collect()
    }

    /// Returns the modules that a script imports.
    fn imports(script: &str) -> Vec<&str> {
        let lines = script.lines().filter(|line| line.starts_with("import ") || line.starts_with("} from "));
        lines.filter_map(|line| line.split('\'').nth(1)).collect()
    }

    /// Resolves a relative reference in the file `base`.
    fn resolve(base: &str, reference: &str) -> String {
        let url = reqwest::Url::parse(&format!("http://localhost{base}")).unwrap().join(reference).unwrap();
        assert_eq!(url.host_str(), Some("localhost"), "{base} loads {reference} from another host");
        assert!(!reference.starts_with('/'), "{base}: {reference} ignores a proxy's prefix");
        url.path().to_owned()
    }

    fn is_served(path: &str) -> bool {
        match path.strip_prefix(FILES_PATH) {
            Some(name) => FILES.contains_key(name),
            None => TABLE.find(path).is_some_and(|found| found.route.is_public(false)),
        }
    }

    #[test]
    fn console_references_only_served_files() {
        let page = include_str!("../../console/index.html");
        assert_eq!(page.matches("<script").count(), page.matches("></script>").count(), "inline script");
        let linked = between(page, &[" href=\"", " src=\""], '"');
        let mut paths: Vec<String> = linked.iter().map(|reference| resolve(PAGE_PATH, reference)).collect();
        for (name, bytes) in EMBEDDED {
            let text = String::from_utf8_lossy(bytes);
            let references = match media_type(name) {
                SCRIPT => imports(&text),
                CSS => between(&text, &["url("], ')'),
                _ => continue,
            };
            let references = references.iter().map(|reference| reference.trim_matches(['\'', '"']));
            let files = references.filter(|reference| !reference.starts_with("data:"));
            paths.extend(files.map(|reference| resolve(&format!("{FILES_PATH}{name}"), reference)));
        }
        for expected in ["/main.js", "/lib/api.js", ".woff2"] {
            assert!(
                paths.iter().any(|path| path.ends_with(expected)),
                "no reference to {expected} was found"
            );
        }
        paths.retain(|path| !is_served(path));
        assert!(paths.is_empty(), "not served: {paths:?}");
    }

    #[test]
    fn files_have_media_types_and_libraries_have_licences() {
        for (name, _) in EMBEDDED {
            assert_ne!(media_type(name), UNKNOWN_MEDIA, "{name}");
            if let Some((library, _)) = name.rsplit_once('/').filter(|_| name.starts_with("third-party/")) {
                assert!(FILES.contains_key(format!("{library}/LICENSE").as_str()), "{name}");
            }
        }
    }
}
