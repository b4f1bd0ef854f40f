//! Downloads with a presigned URL.

use std::sync::Arc;

use hay_api::ArchiveFormat;
use http::header::{CONTENT_DISPOSITION, CONTENT_SECURITY_POLICY, CONTENT_TYPE, REFERRER_POLICY};
use http::{HeaderName, HeaderValue, StatusCode};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use super::media_type::{PDF, is_pdf};
use super::password::Visit;
use super::target::Target;
use super::{DOWNLOAD, ENTRY, PREVIEW, pages, record};
use crate::app::App;
use crate::identity::auth::Authenticated;
use crate::identity::presigned::{Grant, Purpose};
use crate::message::reply::{HttpError, Reply};
use crate::message::request::attributes::USER_METADATA_PREFIX;
use crate::message::request::query::Query;
use crate::routes::table::HttpRequest;
use crate::routes::{archive, read};

pub(super) async fn download(
    app: &Arc<App>,
    caller: Authenticated,
    grant: &Grant,
    visit: &Visit,
    query: &Query,
    request: &HttpRequest,
) -> Result<Reply, HttpError> {
    let recorded = app.credentials.audited_downloads.cell(grant.id(), app.deps.clock.monotonic());
    recorded.get_or_try_init(|| record(app, &caller, grant, true)).await?;
    let target = Target::new(&grant.path, query.text(ENTRY))?;
    let is_view = grant.purpose == Purpose::View || query.optional(PREVIEW).is_some();
    let wants_content = is_view || query.optional(DOWNLOAD).is_some();
    if grant.is_public_link() && !wants_content && pages::is_navigation(&request.head) {
        return Ok(Box::pin(pages::browse(app, caller, visit, &target, query)).await?);
    }
    if !target.entry.is_empty() {
        Box::pin(target.find(app, caller)).await?;
    }
    content(app, caller, target, is_view, request).await
}

/// Responds with the file, or with the directory's archive. With `is_view`, a browser may display safe types.
async fn content(
    app: &Arc<App>,
    caller: Authenticated,
    target: Target<'_>,
    is_view: bool,
    request: &HttpRequest,
) -> Result<Reply, HttpError> {
    let mut name = target.name().to_owned();
    let mut reply = if target.path.is_directory() {
        name.push_str(".zip");
        archive::stream(app, caller, target.path, ArchiveFormat::Zip).await?
    } else {
        let raw_path = utf8_percent_encode(target.path.as_str(), NON_ALPHANUMERIC).to_string();
        read::read(app, caller, &raw_path, request).await?
    };
    // A cache would replace the headers of its stored response with those of a 304.
    if reply.status() == StatusCode::NOT_MODIFIED {
        reply.headers_mut().remove(CONTENT_SECURITY_POLICY);
        return Ok(reply);
    }
    let headers = reply.headers_mut();
    // The URL gives access to the content, not to what the tenant has noted about it.
    let is_metadata = |name: &&HeaderName| name.as_str().starts_with(USER_METADATA_PREFIX);
    for name in headers.keys().filter(is_metadata).cloned().collect::<Vec<_>>() {
        headers.remove(name);
    }
    let content_type = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let is_inline = is_view && content_type.is_some_and(is_passive_media);
    let shows_pdf = is_view && is_pdf(&name, content_type.unwrap_or_default());
    if shows_pdf {
        // With `nosniff`, this type reaches only the browser's PDF viewer, whatever the content is.
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(PDF));
    } else if is_inline {
        // A browser's player fetches the URL again, which fails from an opaque origin. Scripts stay disabled.
        headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static("sandbox allow-same-origin"));
    }
    if let Ok(value) = HeaderValue::try_from(disposition(&name, is_inline || shows_pdf)) {
        headers.insert(CONTENT_DISPOSITION, value);
    }
    headers.insert(REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
    Ok(reply)
}

/// Whether this is an image, audio or video type that cannot contain a script, as SVG can. A browser reads
/// the last type of a list, so lists are refused.
fn is_passive_media(content_type: &str) -> bool {
    let content_type = content_type.to_ascii_lowercase();
    ["image/", "audio/", "video/"].iter().any(|kind| content_type.starts_with(kind))
        && !content_type.contains("xml")
        && !content_type.contains(',')
}

/// Returns a `Content-Disposition` value (RFC 6266), with an ASCII name for clients such as `curl -OJ`.
fn disposition(name: &str, is_inline: bool) -> String {
    let kind = if is_inline { "inline" } else { "attachment" };
    let ascii = name.replace(|c: char| !c.is_ascii_alphanumeric() && !" .-_()".contains(c), "_");
    format!("{kind}; filename=\"{ascii}\"; filename*=UTF-8''{}", utf8_percent_encode(name, NON_ALPHANUMERIC))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_media_without_scripts_is_shown() {
        for shown in ["image/png", "Video/MP4", "audio/ogg; codecs=opus"] {
            assert!(is_passive_media(shown), "{shown}");
        }
        for saved in
            ["text/html", "image/svg+xml", "image/SVG+XML", "image/png, text/html", "application/pdf"]
        {
            assert!(!is_passive_media(saved), "{saved}");
        }
    }

    #[test]
    fn name_cannot_leave_its_parameter() {
        let expected = "attachment; filename=\"_____.a\"; filename*=UTF-8''%C3%A4%22%3B%0A%5C%2Ea";
        assert_eq!(disposition("ä\";\n\\.a", false), expected);
    }
}
