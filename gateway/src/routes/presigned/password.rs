//! Admits the visitors of a public link that may have a password (docs/design/tenants.md).
//!
//! The proof of a password is a signed cookie for one link. Any gateway can verify it, and browsers send it for images,
//! players and downloads. A proof in the URL would be copied with it. Each request still checks the link's row.
//!
//! The idempotency record omits the password. For a repeated request, the gateway compares the link's stored hash.

use hay_cluster_client::filer::requests::CheckPublicLink;
use hay_cluster_client::filer::{LinkTerms, SecretHash};
use hay_common::error::{ErrorCode, Failure};
use hay_fair::Owner;
use http::header::{ACCEPT_LANGUAGE, COOKIE, SET_COOKIE, USER_AGENT, WWW_AUTHENTICATE};
use http::{HeaderMap, HeaderValue};
use unicode_normalization::UnicodeNormalization;

use crate::admission::{current_owner, current_sender};
use crate::app::App;
use crate::identity::auth::{Authenticated, basic_credentials, token};
use crate::identity::presigned::Grant;
use crate::limits::LINK_UNLOCK_TTL;
use crate::message::reply::{HttpError, Reply};
use crate::message::request::forwarded::claimed_address;

/// A URL that is still valid. Its label is available only through [`Link::unlock`].
pub(super) struct Link(LinkTerms);

/// A request that may use its link.
pub(super) struct Visit {
    pub(super) label: String,
    /// The link policy can make this earlier than the URL's own expiry.
    pub(super) expires_ms: u64,
    cookie: Option<HeaderValue>,
}

/// # Errors
/// Returns `unauthenticated` for a public link that was revoked, or that the link policy forbids.
pub(super) async fn find_link(app: &App, caller: &Authenticated, grant: &Grant) -> Result<Link, Failure> {
    if !grant.is_public_link() {
        return Ok(Link(LinkTerms::until(grant.expires_ms)));
    }
    let query = CheckPublicLink { id: grant.id(), expires_ms: grant.expires_ms };
    let terms = app.deps.filer.call(token(caller), query).await?;
    if terms.password.is_some() != grant.has_password() {
        return Err(Failure::new(ErrorCode::Unauthenticated, "the stored link does not match its URL"));
    }
    Ok(Link(terms))
}

impl Link {
    /// Checks the request's cookie or password, if the link needs one.
    ///
    /// # Errors
    /// Returns `unauthenticated` without a password, `forbidden` for a wrong one, or `overloaded`.
    pub(super) async fn unlock(
        self,
        app: &App,
        caller: &Authenticated,
        grant: &Grant,
        headers: &HeaderMap,
    ) -> Result<Visit, HttpError> {
        let LinkTerms { label, password: stored, expires_ms } = self.0;
        let Some(stored) = stored.filter(|_| !has_proof(app, grant, headers)) else {
            return Ok(Visit { label, expires_ms, cookie: None });
        };
        let password = basic_password(headers).ok_or_else(|| password_required(headers))?;
        let peer = current_sender();
        // With trusted proxies, `peer` already tells the clients apart.
        let claimed = claimed_address(headers).filter(|_| app.config.trusted_proxies.is_empty());
        // Each link takes turns with its tenant's other links and keys.
        let owner = Owner { key: grant.id(), ..current_owner() };
        let hashed = async { hash(app, owner, grant, &password).await.map(|hash| hash.0) };
        let attempt = app.link_guesses.verify(grant.id(), peer, claimed, stored, &password, hashed);
        if !Box::pin(attempt).await? {
            let text = "the password of this link is wrong; try again, or ask the link's sender";
            return Err(HttpError::new(ErrorCode::Forbidden, text));
        }
        Ok(Visit { label, expires_ms, cookie: new_cookie(app, caller, grant, headers) })
    }
}

impl Visit {
    /// Gives a proof to a visitor who has just sent the password.
    pub(super) fn finish(&self, reply: &mut Reply) {
        if let Some(cookie) = &self.cookie {
            reply.headers_mut().append(SET_COOKIE, cookie.clone());
        }
    }
}

/// Hashes a link's password. Keyboards differ in how they compose accented letters, so it is normalised.
pub(super) async fn hash(
    app: &App,
    owner: Owner,
    grant: &Grant,
    password: &str,
) -> Result<SecretHash, Failure> {
    let normalised = password.nfc().collect();
    app.passwords.hash_for(owner, normalised, &grant.password_salt()).await.map(SecretHash)
}

fn cookie_prefix(grant: &Grant) -> String {
    format!("hay_link_{:016x}=", grant.id())
}

fn has_proof(app: &App, grant: &Grant, headers: &HeaderMap) -> bool {
    let prefix = cookie_prefix(grant);
    let now_ms = app.deps.clock.wall_ms();
    let cookies = headers.get_all(COOKIE).iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    let mut proofs = cookies.filter_map(|cookie| cookie.trim_ascii().strip_prefix(prefix.as_bytes()));
    proofs.any(|proof| app.credentials.url_signer.is_valid_proof(grant, proof, now_ms))
}

/// Without a `Path`, the cookie applies to the directory of the URL as the browser sees it, behind any proxy.
fn new_cookie(app: &App, caller: &Authenticated, grant: &Grant, headers: &HeaderMap) -> Option<HeaderValue> {
    let lifetime_s = LINK_UNLOCK_TTL.as_secs();
    let proof = app.credentials.url_signer.sign_proof(grant, app.deps.clock.wall_ms() + lifetime_s * 1_000);
    let is_https = caller.connection().is_some_and(|connection| connection.is_tls)
        || headers.get("x-forwarded-proto").is_some_and(|scheme| scheme == "https");
    let secure = if is_https { "; Secure" } else { "" };
    let prefix = cookie_prefix(grant);
    format!("{prefix}{proof}; Max-Age={lifetime_s}; HttpOnly; SameSite=Lax{secure}").parse().ok()
}

/// Returns the password of HTTP Basic authentication. The user name is ignored.
fn basic_password(headers: &HeaderMap) -> Option<String> {
    let (_, password) = basic_credentials(headers)?;
    (!password.is_empty()).then_some(password)
}

/// Programs such as wget send a password only after a challenge. A browser would answer that with its own dialog.
fn password_required(headers: &HeaderMap) -> HttpError {
    let text =
        "this link needs a password; send it with HTTP Basic authentication, as in `curl -u visitor URL`";
    let error = HttpError::new(ErrorCode::Unauthenticated, text);
    let is_mozilla = headers.get(USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"Mozilla/"));
    // PowerShell has such a name too, but no language.
    if is_mozilla && headers.contains_key(ACCEPT_LANGUAGE) {
        return error;
    }
    let challenge = HeaderValue::from_static("Basic realm=\"public link\", charset=\"UTF-8\"");
    error.with_header(WWW_AUTHENTICATE, challenge)
}
