//! The pages that a browser gets for a link (docs/design/tenants.md).
//!
//! - Only a navigation gets a page: a `GET` without `Range` that accepts `text/html`, and whose `Sec-Fetch` headers
//!   describe a top-level document. Over plain HTTP, browsers omit those headers, so `Upgrade-Insecure-Requests`
//!   decides. A frame then looks like a tab, and pages refuse to be framed; embed an `inline` link instead.
//! - A page is one response. Its content security policy allows the embedded style and script by their hashes. Its
//!   addresses change only the query, so the signed path and a proxy's prefix stay.
//! - The photo grid has its own script. The console's modules need a session, and routes that a proxy may not forward.
//!
//! A folder of up to 5,000 entries lists its subfolders first and sorts names naturally. A larger one is in byte order.
//! Listings and archives omit links, mounts and the files that the link's creator cannot read.

mod browse;
mod html;
mod listing;
mod preview;

use hay_common::error::ErrorCode;
use http::header::{RANGE, UPGRADE_INSECURE_REQUESTS};
use http::request::Parts;
use http::{Method, StatusCode};

use super::password::Visit;
use crate::message::reply;
use crate::message::reply::{HttpError, Reply};
use crate::routes::console::accepts_html;
pub(super) use browse::browse;
use html::{Page, Text, header};

/// Whether a person has opened the URL in a browser's tab. `Accept` alone does not show this, because Java asks
/// for HTML by default.
pub(crate) fn is_navigation(head: &Parts) -> bool {
    let headers = &head.headers;
    let opens_tab = match headers.get("sec-fetch-mode") {
        Some(mode) => mode == "navigate" && headers.get("sec-fetch-dest").is_none_or(|to| to == "document"),
        // Browsers send `Sec-Fetch-Mode` only over HTTPS and to the local host.
        None => headers.contains_key(UPGRADE_INSECURE_REQUESTS),
    };
    opens_tab && head.method == Method::GET && accepts_html(headers) && !headers.contains_key(RANGE)
}

/// Shows an error with its usual status. Expired, revoked and invalid links get the same page.
pub(crate) fn error_page(error: HttpError) -> Reply {
    let code = error.code();
    let reply = error.into_reply();
    let (title, advice) = match code {
        ErrorCode::NotFound | ErrorCode::CustomerKeyRequired => {
            ("This file or folder is not available", "Ask the person who sent you the link.")
        }
        ErrorCode::TooLarge => ("This folder is too large for one download", "Download it in smaller parts."),
        _ if reply.status().is_server_error() || reply.status() == StatusCode::TOO_MANY_REQUESTS => {
            ("The server cannot answer now", "Try again in a moment.")
        }
        _ => (
            "This link is not available",
            "Check that you copied all of it, or ask its sender for a new one.",
        ),
    };
    let body =
        format!(r#"<div class="card notice"><i class="alert"></i><h1>{title}</h1><p>{advice}</p></div>"#);
    Page { title, body }.replace_body(reply)
}

/// Asks for the link's password, and shows nothing about the link.
pub(super) fn password_page(refusal: HttpError) -> Reply {
    let body = include_str!("../../../../page/link-password.html").to_owned();
    Page { title: "Password required", body }.replace_body(refusal.into_reply())
}

/// Shows a drop zone for the file that is stored as `name`.
pub(super) fn upload_page(visit: &Visit, name: &str) -> Reply {
    let title = "Upload a file";
    let form = format!(include_str!("../../../../page/link-upload.html"), name = Text(name));
    Page { title, body: header(visit, title, "") + &form }.replace_body(reply::empty(StatusCode::OK))
}

/// Shows a drop zone for any number of files, and nothing about their folder.
pub(super) fn folder_upload_page(visit: &Visit) -> Reply {
    let title = "Upload files";
    let body = header(visit, title, "") + include_str!("../../../../page/link-folder-upload.html");
    Page { title, body }.replace_body(reply::empty(StatusCode::OK))
}
