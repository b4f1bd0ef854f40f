//! Uploads with a presigned URL, and the page from which a browser sends them.

use std::sync::Arc;

use hay_common::error::ErrorCode;
use http::{HeaderMap, StatusCode};
use hyper::body::Body;

use super::password::Visit;
use super::target::name_of;
use super::{pages, record};
use crate::app::App;
use crate::identity::auth::Authenticated;
use crate::identity::presigned::Grant;
use crate::message::reply;
use crate::message::reply::{HttpError, Reply};
use crate::message::request::attributes::parse_attributes;
use crate::message::request::digest;
use crate::operations::put_new::NewFile;
use crate::operations::store::{StoreOptions, store_file};
use crate::routes::table::HttpRequest;
use crate::routes::{ietf_start, put};

/// The only headers that reach the PUT handler.
const ALLOWED: [&str; 7] = [
    "content-type",
    "content-length",
    "transfer-encoding",
    "expect",
    "content-digest",
    "repr-digest",
    "x-haystore-sha256",
];

/// Prefixes of headers that change what a PUT means. Ignoring one would store a file that the client did not
/// intend.
const REFUSED: [&str; 4] = ["x-haystore-", "if-", "content-range", "upload-offset"];

/// Removes all headers but [`ALLOWED`].
///
/// # Errors
/// Returns `forbidden` for a copy, a precondition, user metadata or a partial upload.
pub(super) fn keep_allowed_headers(headers: &mut HeaderMap) -> Result<(), HttpError> {
    let refuse = |name: &str| {
        let text =
            format!("a presigned upload does not accept the header {name}; send the whole file without it");
        Err(HttpError::new(ErrorCode::Forbidden, text))
    };
    if ietf_start::upload_complete(headers) == Some(false) {
        return refuse("upload-complete");
    }
    let mut kept = HeaderMap::new();
    for (name, value) in &*headers {
        if ALLOWED.contains(&name.as_str()) {
            kept.append(name, value.clone());
        } else if REFUSED.iter().any(|prefix| name.as_str().starts_with(prefix)) {
            return refuse(name.as_str());
        }
    }
    *headers = kept;
    Ok(())
}

/// Stores the file. The response is the same whether or not it replaced one.
pub(super) async fn upload(
    app: &Arc<App>,
    caller: Authenticated,
    grant: &Grant,
    raw_path: &str,
    request: HttpRequest,
) -> Result<Reply, HttpError> {
    record(app, &caller, grant, true).await?;
    Box::pin(put::put(app, caller, raw_path, request)).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

/// Stores a file in the link's folder. The response is the same whether or not the name was taken.
pub(super) async fn upload_into_folder(
    app: &Arc<App>,
    caller: Authenticated,
    grant: &Grant,
    name: &str,
    HttpRequest { head, body }: HttpRequest,
) -> Result<Reply, HttpError> {
    put::check_length(&head, body.size_hint().exact())?;
    let options = StoreOptions { sha256: digest::declared(&head.headers)?, ..StoreOptions::default() };
    let file = NewFile::begin(app, caller, grant.event(true), name, parse_attributes(&head.headers)?).await?;
    store_file(app, file, app.writes.receive(body, head.version), options).await?;
    Ok(reply::empty(StatusCode::NO_CONTENT))
}

/// Returns the upload page, if the URL's key is still valid.
pub(super) async fn page(
    app: &App,
    caller: &Authenticated,
    grant: &Grant,
    visit: &Visit,
) -> Result<Reply, HttpError> {
    app.whoami(caller).await?;
    if grant.is_folder_upload() {
        return Ok(pages::folder_upload_page(visit));
    }
    Ok(pages::upload_page(visit, name_of(&grant.path)))
}
