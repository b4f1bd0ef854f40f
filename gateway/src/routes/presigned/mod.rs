//! The routes that create and serve presigned URLs and narrow tokens (docs/design/tenants.md).
//!
//! The signature is in the query, because paths are logged.
//!
//! Audit records precede the transfer, and use the same streams and actions as other records. Uses can evict the
//! creation's record, so each repeats its details. A gateway remembers 65,536 recently recorded URLs, because a video
//! player sends many requests.
//!
//! An upload reveals nothing about stored files. Preconditions are refused, errors omit quota figures, and duplicates
//! are written, since skipping them would be measurably faster. Haystore's own headers are refused unless they are on
//! an allowlist, so a future one cannot widen a URL's access.

mod create;
mod create_token;
mod download;
mod media_type;
mod pages;
mod password;
mod policy;
mod public_links;
mod target;
mod upload;
mod upload_path;
pub(super) mod use_token;

use hay_api::{DOWNLOAD, ENTRY, PAGE_AFTER, PREVIEW, READ_PRESIGNED, SIGNATURE, UNLOCK, UPLOAD_NAME};
use hay_cluster_client::filer::Action;
use hay_cluster_client::filer::requests::CheckSignIn;
use hay_common::error::{ErrorCode, Failure};
use http::StatusCode;

use self::create::create;
use self::create_token::create_token;
use crate::admission::Admission;
use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::identity::presigned::{Grant, Purpose};
use crate::message::reply;
use crate::message::reply::{HttpError, Reply};
use crate::message::request::path;
use crate::message::request::query::Query;
use crate::meters::RouteLabel;
use crate::routes::table::{HttpRequest, Operation, RawCall, serve, serve_raw};
pub(super) use pages::{error_page, is_navigation};

/// The path of a presigned URL, up to the file's path.
const PREFIX: &str = "/api/nfs/presigned/";

pub(super) fn operations() -> Vec<Operation> {
    let mut operations = vec![
        serve!(PRESIGN, create(call, identity, body)),
        serve!(CREATE_NARROW_TOKEN, create_token(call, identity, body)),
        serve_raw!(READ_PRESIGNED, |call| serve(call)).label(RouteLabel::Get),
        serve_raw!(WRITE_PRESIGNED, |call| serve(call)).label(RouteLabel::Put),
    ];
    operations.extend(public_links::operations());
    operations.extend(policy::operations());
    operations
}

/// Identifies the caller by the URL's signature, and leaves the grant in the request for the handler. Any
/// `Authorization` header is ignored.
///
/// # Errors
/// Returns `unauthenticated` unless the signature is valid for the path.
pub(super) fn authenticate(
    app: &App,
    admission: &Admission,
    raw_path: &str,
    request: &mut HttpRequest,
) -> Result<Authenticated, Failure> {
    let query = Query::parse_only(request.head.uri.query(), &[SIGNATURE]).unwrap_or_default();
    let signature = query.text(SIGNATURE);
    let grant =
        app.credentials.url_signer.verify(&path::decode(raw_path)?, signature, app.deps.clock.wall_ms())?;
    Ok(accept(admission, grant, request))
}

/// Returns the caller of a verified grant, and leaves the grant in the request.
fn accept(admission: &Admission, grant: Grant, request: &mut HttpRequest) -> Authenticated {
    let caller = Authenticated::from_grant(&grant);
    admission.notes.lock().link = Some(grant.id());
    request.head.extensions.insert(grant);
    caller
}

async fn serve(
    RawCall { app, caller, params: (raw_path, _), mut request, .. }: RawCall<'_>,
) -> Result<Reply, HttpError> {
    let Some(grant) = request.head.extensions.remove::<Grant>() else {
        return Err(HttpError::new(ErrorCode::Unauthenticated, "this route requires a presigned URL"));
    };
    let link =
        password::find_link(app, &caller, &grant).await.map_err(|failure| redact(failure, grant.purpose))?;
    if let Some(idle_ms_max) = app.credentials.link_idle_ms_max() {
        let checked = app.deps.filer.call(token(&caller), CheckSignIn { idle_ms_max }).await;
        checked.map_err(|failure| redact(failure, grant.purpose))?;
    }
    let visit = match link.unlock(app, &caller, &grant, &request.head.headers).await {
        Err(refusal)
            if matches!(refusal.code(), ErrorCode::Unauthenticated | ErrorCode::Forbidden)
                && is_navigation(&request.head) =>
        {
            return Ok(pages::password_page(refusal));
        }
        unlocked => unlocked?,
    };
    // A plain presigned URL has no parameter but its signature.
    let raw_query = request.head.uri.query().filter(|_| grant.is_public_link());
    // `UPLOAD_NAME` has the name of `ENTRY`, so these are also the parameters of an upload.
    let query = Query::parse_only(raw_query, READ_PRESIGNED.definition.query)?;
    let result = match (grant.purpose, request.head.method.is_safe()) {
        (_, true) if query.optional(UNLOCK).is_some() => Ok(reply::empty(StatusCode::NO_CONTENT)),
        (Purpose::Upload, true) => upload::page(app, &caller, &grant, &visit).await,
        (Purpose::Upload, false) => {
            upload::keep_allowed_headers(&mut request.head.headers)?;
            if grant.is_folder_upload() {
                let name = query.text(UPLOAD_NAME);
                Box::pin(upload::upload_into_folder(app, caller, &grant, name, request)).await
            } else if query.optional(UPLOAD_NAME).is_some() {
                let text =
                    "this link is for one file, which an upload replaces; remove the parameter `entry`";
                Err(HttpError::new(ErrorCode::InvalidArgument, text))
            } else {
                Box::pin(upload::upload(app, caller, &grant, raw_path, request)).await
            }
        }
        (_, true) => {
            let found = download::download(app, caller, &grant, &visit, &query, &request).await;
            // Another directory may have taken the path between the first check and the lookup.
            app.writes.check_public_link(&caller).await.map_err(HttpError::from).and(found)
        }
        (_, false) => return Err(HttpError::new(ErrorCode::Forbidden, "this link allows only downloads")),
    };
    let mut reply = result.map_err(|error| error.map_failure(|failure| redact(failure, grant.purpose)))?;
    visit.finish(&mut reply);
    Ok(reply)
}

/// Checks the key's access and writes the audit record, in one command.
async fn record(app: &App, caller: &Authenticated, grant: &Grant, is_use: bool) -> Result<(), Failure> {
    app.deps.filer.commit(token(caller), Action::Presigned(grant.event(is_use))).await.map(drop)
}

/// Rewrites an error for the URL's holder, who must learn nothing about the tenant's keys, usage or other
/// entries.
fn redact(failure: Failure, purpose: Purpose) -> Failure {
    let (code, text) = match failure.code {
        // These describe the holder's own request.
        ErrorCode::InvalidArgument
        | ErrorCode::TooLarge
        | ErrorCode::DigestMismatch
        | ErrorCode::IncompleteBody
        | ErrorCode::TooSlow
        | ErrorCode::RangeNotSatisfiable
        | ErrorCode::PreconditionFailed => return failure,
        ErrorCode::Unauthenticated => (failure.code, "this link is no longer valid; ask for a new one"),
        ErrorCode::CustomerKeyRequired => {
            (failure.code, "the file of this link is encrypted with its owner's key; ask the link's sender")
        }
        ErrorCode::QuotaExceeded => (failure.code, "there is no space for this file; tell the link's sender"),
        code if code.http_status() >= 500 || code == ErrorCode::Overloaded => {
            tracing::debug!(%failure, "presigned request failed");
            (code, "the server cannot complete the request now; try again later")
        }
        _ if purpose == Purpose::Upload => {
            (ErrorCode::Forbidden, "this link no longer accepts uploads; ask for a new one")
        }
        _ => (ErrorCode::NotFound, "the file of this link is no longer available; ask the link's sender"),
    };
    Failure::new(code, text)
}
