//! Admits a request with a narrow token to an ordinary route. The filer checks its paths and sizes.

use hay_cluster_client::filer::requests::CheckSignIn;
use hay_cluster_client::filer::scope::{Scope, ScopeAccess, TokenEvent};
use hay_cluster_client::filer::{Action, PresignedEvent, PresignedMethod};
use hay_common::error::{ErrorCode, Failure};
use http::header::IF_NONE_MATCH;
use http::{HeaderMap, HeaderName, HeaderValue};

use super::create_token::scope_access;
use crate::admission::Admission;
use crate::app::App;
use crate::identity::auth::{Authenticated, bearer_token, token};
use crate::identity::narrow;
use crate::identity::presigned::Grant;
use crate::message::request::idempotency;
use crate::operations::fingerprint::Fingerprint;
use crate::routes::ietf_start;
use crate::routes::table::{HttpRequest, Operation};

/// The only headers of Haystore's own that a token may send. The others copy, or set metadata or options.
const ALLOWED_OWN_HEADERS: [&str; 4] =
    ["x-haystore-sha256", "x-haystore-want-sent-etag", "x-haystore-want-md5", "x-haystore-no-follow"];

pub(in crate::routes) fn has_token(headers: &HeaderMap) -> bool {
    bearer_token(headers).is_ok_and(narrow::is_narrow)
}

/// Identifies the caller by its narrow token, and leaves the grant in the request for [`admit`].
///
/// # Errors
/// Returns `unauthenticated` unless the token is valid.
pub(in crate::routes) fn authenticate(
    app: &App,
    admission: &Admission,
    request: &mut HttpRequest,
) -> Result<Authenticated, Failure> {
    let text = bearer_token(&request.head.headers)?;
    let grant = narrow::verify(&app.credentials.url_signer, text, app.deps.clock.wall_ms())?;
    Ok(super::accept(admission, grant, request))
}

/// Checks that the token may call `operation` with these headers, adapts them, and audits the use.
///
/// # Errors
/// Returns `forbidden`, or `unauthenticated` if the token's key has ended.
pub(in crate::routes) async fn admit(
    app: &App,
    caller: &Authenticated,
    scope: Scope,
    operation: &Operation,
    request: &mut HttpRequest,
) -> Result<(), Failure> {
    let Some(grant) = request.head.extensions.remove::<Grant>() else { return Err(scope.refusal()) };
    let allows = |wanted| operation.narrow_access.iter().any(|access| scope_access(*access) == wanted);
    let headers = &mut request.head.headers;
    let checked =
        if allows(scope.access) { check_headers(scope.access, headers) } else { Err(scope.refusal()) };
    if let Err(refusal) = checked {
        app.whoami(caller).await?;
        return Err(refusal);
    }
    adapt_headers(scope.access, grant.id(), headers)?;
    if let Some(idle_ms_max) = app.credentials.link_idle_ms_max() {
        app.deps.filer.call(token(caller), CheckSignIn { idle_ms_max }).await?;
    }
    // A token's reads and its writes have separate records.
    let (method, cell_id) = match allows(ScopeAccess::Read) {
        true => (PresignedMethod::Download, grant.id()),
        false => (PresignedMethod::Upload, !grant.id()),
    };
    let record = || async {
        let grant = PresignedEvent { method, ..grant.event(true) };
        let event = TokenEvent { grant, access: scope.access, file_bytes_max: scope.file_bytes_max };
        app.deps.filer.commit(token(caller), Action::NarrowToken(event)).await.map(drop)
    };
    let recorded = app.credentials.audited_downloads.cell(cell_id, app.deps.clock.monotonic());
    recorded.get_or_try_init(record).await.copied()
}

/// Refuses the headers that would turn an allowed route into another operation.
fn check_headers(access: ScopeAccess, headers: &HeaderMap) -> Result<(), Failure> {
    let is_refused = |name: &HeaderName, value: &HeaderValue| match name.as_str() {
        "upload-concat" => true,
        "upload-complete" => ietf_start::upload_complete(headers) == Some(false),
        "if-none-match" if value == "*" => false,
        name if name.starts_with("if-") => access == ScopeAccess::Create,
        name => name.starts_with("x-haystore-") && !ALLOWED_OWN_HEADERS.contains(&name),
    };
    let Some((name, _)) = headers.iter().find(|(name, value)| is_refused(name, value)) else { return Ok(()) };
    let text = format!("this narrow token does not allow the header {name}; send the request without it");
    Err(Failure::new(ErrorCode::Forbidden, text))
}

fn adapt_headers(access: ScopeAccess, token_id: u64, headers: &mut HeaderMap) -> Result<(), Failure> {
    if access == ScopeAccess::Create {
        headers.insert(IF_NONE_MATCH, HeaderValue::from_static("*"));
    }
    // The filer stores replies by principal, but a token must not get those of its key or of another token.
    if let Some(key) = idempotency::key(headers)? {
        let own_key = Fingerprint::new("narrow token").with(&token_id.to_be_bytes()).with(key.as_bytes());
        let own_key = HeaderValue::try_from(hex::encode(own_key.finish()))
            .map_err(|_| Failure::new(ErrorCode::Internal, "cannot derive the token's Idempotency-Key"))?;
        headers.insert("idempotency-key", own_key);
    }
    Ok(())
}
