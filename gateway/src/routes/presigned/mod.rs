//! The routes that create and serve presigned URLs (docs/design/sharing.md).

mod create;
mod download;
mod pages;
mod password;
mod policy;
mod public_links;
mod target;
mod upload;
mod upload_path;

use hay_api as api;
use hay_cluster_client::filer::Action;
use hay_cluster_client::filer::requests::CheckSignIn;
use hay_common::error::{ErrorCode, Failure};
use http::StatusCode;

use super::table::{AccessLevel, Call, HttpRequest, Operation, Parameter, handler};
use crate::admission::Admission;
use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::identity::presigned::{Grant, Purpose};
use crate::message::reply;
use crate::message::reply::{HttpError, Reply};
use crate::message::request::path;
use crate::message::request::query::Query;
use crate::meters::RouteLabel;
pub(super) use pages::{error_page, is_navigation};

/// The path of a presigned URL, up to the file's path.
const PREFIX: &str = "/api/nfs/presigned/";
const ROUTE: &str = "/api/nfs/presigned/{*path}";

/// The secret is in the query, which the gateway never logs.
const SIGNATURE: Parameter =
    Parameter::text("signature", "The URL's secret, which replaces a token.").required();
const ENTRY: Parameter = Parameter::text(
    "entry",
    "A path relative to a public link's directory, to serve instead of it. A directory's path ends in a slash.",
);
const NAME: Parameter =
    Parameter::text("entry", "The file's name, which a folder's upload link requires. It has no slash.");
const AFTER: Parameter = Parameter::text("after", "The name after which a public link's page continues.");
const DOWNLOAD: Parameter = Parameter::text(
    "download",
    "With any value, a browser gets a public link's content instead of its page.",
);
const PREVIEW: Parameter =
    Parameter::text("preview", "With any value, a public link acts as if it had `inline`.");
const UNLOCK: Parameter =
    Parameter::text("unlock", "With any value, only checks a public link's password, and returns 204.");

/// All parameters of a public link. [`NAME`] has the name of [`ENTRY`].
const LINK_PARAMETERS: [Parameter; 6] = [SIGNATURE, ENTRY, AFTER, DOWNLOAD, PREVIEW, UNLOCK];

pub(super) fn operations() -> Vec<Operation> {
    let mut operations = vec![
        Operation::post("/api/nfs/presign", "presign", AccessLevel::Viewer)
            .handler(handler!(call => create::create(call.app, call.caller, call.request)))
            .json_body::<api::PresignRequest>()
            .json_response::<api::PresignedUrl>(201)
            .summary(
                "Creates a URL with which a client without a token can download or upload one path. An \
                 upload URL requires `editor` access.",
            )
            .errors(create::CREATION_ERRORS),
        Operation::get(ROUTE, "readPresigned", AccessLevel::Presigned)
            .handler(handler!(call => serve(call)))
            .query(LINK_PARAMETERS)
            .lenient()
            .headers(super::read::CONDITIONS)
            .binary_response("application/octet-stream", [200, 206])
            .empty_response(204)
            .summary(
                "Downloads the file of a presigned URL, or its directory as a zip archive. For an upload \
                 URL, returns a page with a file chooser. A browser that opens a public link also gets a page.",
            )
            .errors([
                ErrorCode::Forbidden,
                ErrorCode::NotFound,
                ErrorCode::PreconditionFailed,
                ErrorCode::RangeNotSatisfiable,
                ErrorCode::CustomerKeyRequired,
            ])
            .label(RouteLabel::Get),
        Operation::put(ROUTE, "writePresigned", AccessLevel::Presigned)
            .handler(handler!(call => serve(call)))
            .query([SIGNATURE, NAME])
            .lenient()
            .binary_body("application/octet-stream")
            .empty_response(204)
            .summary(
                "Creates or replaces the file of a presigned upload URL. A folder's upload link adds a file, \
                 under another name if its own is taken.",
            )
            .errors([ErrorCode::Forbidden, ErrorCode::DigestMismatch, ErrorCode::TooLarge, ErrorCode::QuotaExceeded])
            .label(RouteLabel::Put),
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
    let query = Query::parse_only(request.head.uri.query(), &[SIGNATURE.name]).unwrap_or_default();
    let signature = query.text(SIGNATURE.name).unwrap_or_default();
    let grant =
        app.credentials.url_signer.verify(&path::decode(raw_path)?, signature, app.deps.clock.wall_ms())?;
    let caller = Authenticated::from_grant(&grant);
    admission.notes.lock().link = Some(grant.id());
    request.head.extensions.insert(grant);
    Ok(caller)
}

async fn serve(
    Call { app, caller, params: (raw_path, _), mut request }: Call<'_>,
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
    let query = Query::parse_only(raw_query, &LINK_PARAMETERS.map(|parameter| parameter.name))?;
    let result = match (grant.purpose, request.head.method.is_safe()) {
        (_, true) if query.text(UNLOCK.name).is_some() => Ok(reply::empty(StatusCode::NO_CONTENT)),
        (Purpose::Upload, true) => upload::page(app, &caller, &grant, &visit).await,
        (Purpose::Upload, false) => {
            upload::keep_allowed_headers(&mut request.head.headers)?;
            if grant.is_folder_upload() {
                let name = query.text(NAME.name).unwrap_or_default();
                Box::pin(upload::upload_into_folder(app, caller, &grant, name, request)).await
            } else if query.text(NAME.name).is_some() {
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
