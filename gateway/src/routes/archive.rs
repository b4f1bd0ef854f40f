//! Downloads a directory as an archive.

use std::sync::Arc;

use hay_api::{self as api, ArchiveFormat};
use http::header::{CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_TYPE, TRAILER};
use http::{HeaderMap, HeaderName, HeaderValue, Response};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use tokio::sync::oneshot;

use super::call::Call;
use super::table::{Operation, serve_custom};
use super::tree;
use crate::app::App;
use crate::identity::auth::Authenticated;
use crate::message::reply::entry::sandbox;
use crate::message::reply::{HttpError, Reply, ReplyBody};
use crate::message::request::path::TreePath;
use crate::meters::RouteLabel;
use crate::operations::archive::archive_directory;

/// Trailer with the number of files omitted from the archive.
const OMITTED_TRAILER: HeaderName = HeaderName::from_static("x-haystore-left-out");

pub(super) fn operations() -> Vec<Operation> {
    vec![serve_custom!(ARCHIVE_DIRECTORY, |call, _, body| archive(call, body)).label(RouteLabel::Get)]
}

async fn archive(call: Call<'_>, body: api::ArchiveRequest) -> Result<Reply, HttpError> {
    let (path, caller) = tree::open(call.app, call.caller, TreePath::parse_unencoded(&body.path)?).await?;
    stream(call.app, caller, path, body.format).await
}

/// Responds with the archive of a directory in the caller's tree.
pub(super) async fn stream(
    app: &Arc<App>,
    caller: Authenticated,
    path: TreePath,
    format: ArchiveFormat,
) -> Result<Reply, HttpError> {
    let full_path = format!("{}{}", path.tree_prefix(), path.as_str());
    let (trailer_sender, trailers) = oneshot::channel();
    // Clients that ignore trailers find the same information in the archive.
    let report_omitted = move |count: u64| {
        let _ = trailer_sender.send(HeaderMap::from_iter([(OMITTED_TRAILER, HeaderValue::from(count))]));
    };
    let stream =
        archive_directory(app, caller, path.into_directory().into_string(), format, report_omitted).await?;
    let mut reply = Response::new(ReplyBody::chunked(stream, trailers));
    let headers = reply.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(format.media_type()));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    sandbox(headers);
    headers.insert(TRAILER, HeaderValue::from(OMITTED_TRAILER));
    if let Ok(value) = HeaderValue::try_from(disposition(&full_path, format)) {
        headers.insert(CONTENT_DISPOSITION, value);
    }
    Ok(reply)
}

/// Returns a `Content-Disposition` value with the download's file name (RFC 6266).
fn disposition(directory: &str, format: ArchiveFormat) -> String {
    let name = directory.trim_end_matches('/').rsplit('/').next().filter(|name| !name.is_empty());
    let name = utf8_percent_encode(name.unwrap_or("files"), NON_ALPHANUMERIC);
    format!("attachment; filename*=UTF-8''{name}.{}", format.extension())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn download_name_is_percent_encoded() {
        for (directory, expected) in [
            ("photos/2026/", "2026.zip"),
            ("", "files.zip"),
            ("tenant:acme/", "tenant%3Aacme.zip"),
            ("a b\"\r\nü/", "a%20b%22%0D%0A%C3%BC.zip"),
        ] {
            let expected = format!("attachment; filename*=UTF-8''{expected}");
            assert_eq!(disposition(directory, ArchiveFormat::Zip), expected);
        }
    }
}
