//! Verifies request signatures. The secret access key is the key's token or an imported secret. The filer
//! stores it encrypted.
//!
//! Secrets are cached without expiry. A verified signature only yields the token's hash, which the filer checks
//! on every call. Revocation is therefore immediate.
//!
//! A wrong signature never reaches the filer, and is not audited.

use std::sync::Arc;

use hay_cluster_client::filer::s3::{ANONYMOUS, ErrorFields, S3Code, SessionPolicy};
use hay_common::error::{ErrorCode, Failure};
use hay_s3::address::Address;
use hay_s3::signature::{ChunkSigner, Claim};
use http::header::AUTHORIZATION;
use http::request::Parts;

use crate::app::App;
use crate::identity::access_keys::{StoredSecret, fetch, key_id};
use crate::identity::auth::Authenticated;
use crate::identity::credentials::Secret;

/// The sender of a request.
pub(crate) struct Identity {
    pub(crate) caller: Authenticated,
    pub(crate) is_anonymous: bool,
    pub(crate) session: Option<Arc<SessionPolicy>>,
    /// Verifies the body's chunks, if they are signed.
    pub(super) signing: Option<Box<ChunkSigner>>,
}

impl Identity {
    pub(crate) fn anonymous() -> Self {
        Self {
            caller: Authenticated::from_signature(ANONYMOUS.0),
            is_anonymous: true,
            session: None,
            signing: None,
        }
    }
}

/// Identifies a request's sender, and copies the `x-amz-*` parameters of a presigned URL or a write into the headers.
///
/// # Errors
/// Fails unless the request is unsigned or has a valid signature.
pub(crate) async fn authenticate(
    app: &App,
    head: &mut Parts,
    address: &Address,
) -> Result<Identity, Failure> {
    let host_bucket = address.is_virtual_host.then_some(address.bucket.as_str());
    match Claim::from_request(head, host_bucket, app.deps.clock.wall_ms())? {
        Some(claim) => verify(app, claim, !head.headers.contains_key(AUTHORIZATION)).await,
        None => Ok(Identity::anonymous()),
    }
}

/// Checks a signature against the secret of its access key. The sender of a presigned URL or form does not
/// hold that secret.
pub(super) async fn verify(app: &App, claim: Claim, is_presigned: bool) -> Result<Identity, Failure> {
    if let Some(token) = &claim.session_token {
        let (caller, session) =
            app.credentials.s3_sessions.caller(&claim.access_key_id, token, app.deps.clock.wall_ms())?;
        let key = claim.signing_key(app.credentials.s3_sessions.secret(token).as_bytes());
        let signing = claim.verify(&key)?;
        return Ok(Identity {
            caller: caller.presigned(is_presigned),
            session,
            is_anonymous: false,
            signing,
        });
    }
    let id = key_id(&claim.access_key_id);
    let verify_and_cache = |stored: StoredSecret| {
        let (token_hash, signing_key) = (stored.token_hash, claim.signing_key(&stored.secret));
        // Only a valid signature changes the cache.
        let signing = claim.verify(&signing_key)?;
        app.credentials.s3_secrets.insert(id, Arc::new(Secret { stored, signing_key }));
        Ok::<_, Failure>((token_hash, signing))
    };
    let verified =
        app.credentials.s3_secrets.get(&id).and_then(|cached| match claim.accepts(&cached.signing_key) {
            true => Some((cached.stored.token_hash, claim.verify(&cached.signing_key).ok()?)),
            false => verify_and_cache(cached.stored.clone()).ok(),
        });
    let (token_hash, signing) = match verified {
        Some(verified) => verified,
        // A mismatch is not final: after a restore, the id may have been imported with another secret.
        // Boxed, so that this rare call does not enlarge the future of every request.
        None => verify_and_cache(Box::pin(fetch_secret(app, &claim.access_key_id)).await?)?,
    };
    let caller = Authenticated::from_signature(token_hash).presigned(is_presigned);
    Ok(Identity { caller, session: None, is_anonymous: false, signing })
}

/// Returns the caller that an access key id stands for, without any proof that the request comes from it.
/// It may be used only to find the CORS rules of that key's tenant.
pub(super) async fn unverified_caller(app: &App, id: &str) -> Result<Authenticated, Failure> {
    Ok(Authenticated::from_signature(fetch_secret(app, id).await?.token_hash))
}

async fn fetch_secret(app: &App, id: &str) -> Result<StoredSecret, Failure> {
    if let Some(secret) = app.config.s3.root_key.as_ref().and_then(|root| root.secret_of(id)) {
        return Ok(secret);
    }
    // The request has not been admitted yet.
    let _permit = app.admission.request_permit().await?;
    let stored = match fetch(&app.deps.filer, &app.deps.key, key_id(id)).await {
        Ok(stored) => stored,
        Err(failure) if matches!(failure.code, ErrorCode::NotFound | ErrorCode::Unauthenticated) => {
            return Err(unknown_key(id));
        }
        Err(failure) => return Err(failure),
    };
    stored.ok_or_else(|| {
        S3Code::InvalidAccessKeyId
            .failure("the key's secret was stored under another cluster key; rotate the key")
    })
}

fn unknown_key(id: impl std::fmt::Display) -> Failure {
    S3Code::InvalidAccessKeyId
        .failure("the access key id is not known; use the access_key_id that `hay key create` prints")
        .with("AWSAccessKeyId", id)
}
