//! The routes that create and serve presigned URLs (docs/design/sharing.md).

mod create;
mod download;
mod public_links;
mod upload;

use hay_api as api;
use hay_client::filer::{Action, MetadataQuery};
use hay_common::error::{ErrorCode, Failure};

use super::table::{AccessLevel, Call, HttpRequest, Operation, Parameter, handler};
use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::identity::presigned::{Grant, Purpose};
use crate::message::reply::{HttpError, Reply};
use crate::message::request::path;
use crate::message::request::query::Query;
use crate::meters::RouteLabel;

/// The path of a presigned URL, up to the file's path.
const PREFIX: &str = "/api/nfs/presigned/";
const ROUTE: &str = "/api/nfs/presigned/{*path}";

/// The secret is in the query, which the gateway never logs.
const SIGNATURE: Parameter =
    Parameter::text("signature", "The URL's secret, which replaces a token.").required();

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
            .query([SIGNATURE])
            .headers(super::read::CONDITIONS)
            .binary_response("application/octet-stream", [200, 206])
            .summary(
                "Downloads the file of a presigned URL, or its directory as a zip archive. For an upload \
                 URL, returns a page with a file chooser.",
            )
            .errors([
                ErrorCode::NotFound,
                ErrorCode::PreconditionFailed,
                ErrorCode::RangeNotSatisfiable,
                ErrorCode::CustomerKeyRequired,
            ])
            .label(RouteLabel::Get),
        Operation::put(ROUTE, "writePresigned", AccessLevel::Presigned)
            .handler(handler!(call => serve(call)))
            .query([SIGNATURE])
            .binary_body("application/octet-stream")
            .empty_response(204)
            .summary("Creates or replaces the file of a presigned upload URL.")
            .errors([ErrorCode::DigestMismatch, ErrorCode::TooLarge, ErrorCode::QuotaExceeded])
            .label(RouteLabel::Put),
    ];
    operations.extend(public_links::operations());
    operations
}

/// Identifies the caller by the URL's signature, and leaves the grant in the request for the handler. Any
/// `Authorization` header is ignored.
///
/// # Errors
/// Returns `unauthenticated` unless the signature is valid for the path.
pub(super) fn authenticate(
    app: &App,
    raw_path: &str,
    request: &mut HttpRequest,
) -> Result<Authenticated, Failure> {
    let query = Query::parse(request.head.uri.query()).unwrap_or_default();
    let signature = query.text(SIGNATURE.name).unwrap_or_default();
    let grant =
        app.credentials.url_signer.verify(&path::decode(raw_path)?, signature, app.deps.clock.wall_ms())?;
    let caller = Authenticated::from_grant(&grant);
    request.head.extensions.insert(grant);
    Ok(caller)
}

async fn serve(
    Call { app, caller, params: (raw_path, _), mut request }: Call<'_>,
) -> Result<Reply, HttpError> {
    let Some(grant) = request.head.extensions.remove::<Grant>() else {
        return Err(HttpError::new(ErrorCode::Unauthenticated, "this route requires a presigned URL"));
    };
    app.writes.check_public_link(&caller).await.map_err(|failure| redact(failure, grant.purpose))?;
    if let Some(idle_ms_max) = app.credentials.link_idle_ms_max() {
        let checked = app.deps.filer.query(token(&caller), &MetadataQuery::CheckSignIn { idle_ms_max }).await;
        checked.map_err(|failure| redact(failure, grant.purpose))?;
    }
    let result = match (grant.purpose, request.head.method.is_safe()) {
        (Purpose::Upload, true) => upload::page(app, &caller, raw_path).await,
        (Purpose::Upload, false) => {
            upload::keep_allowed_headers(&mut request.head.headers)?;
            Box::pin(upload::upload(app, caller, &grant, raw_path, request)).await
        }
        (_, true) => download::download(app, caller, &grant, raw_path, &request).await,
        (_, false) => return Err(HttpError::new(ErrorCode::Forbidden, "this link allows only downloads")),
    };
    result.map_err(|error| error.map_failure(|failure| redact(failure, grant.purpose)))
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
