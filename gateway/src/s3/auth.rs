//! Verifies request signatures. The secret access key is the key's token, which the filer stores encrypted.
//!
//! An access key id never gets another secret, so secrets are cached without expiry. A verified signature only
//! yields the token's hash, which the filer checks on every call. Revocation is therefore immediate.

use std::collections::HashMap;
use std::sync::Arc;

use hay_client::filer::s3::{ANONYMOUS, BucketRequest, ErrorFields, RequestContext, S3Code, S3Read, S3Reply};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::KeyId;
use hay_s3::address::Address;
use hay_s3::signature::{ChunkSigner, Claim, SigningKey};
use http::header::AUTHORIZATION;
use http::request::Parts;
use parking_lot::Mutex;
use sha2::{Digest, Sha256};

use crate::app::App;
use crate::auth::Authenticated;
use crate::limits::CALLER_CACHE_ENTRIES_MAX;

/// The sender of a request.
pub(crate) struct Identity {
    pub(crate) caller: Authenticated,
    pub(crate) is_anonymous: bool,
    /// Verifies the body's chunks, if they are signed.
    pub(super) signing: Option<Box<ChunkSigner>>,
}

impl Identity {
    pub(crate) fn anonymous() -> Self {
        Self { caller: Authenticated::from_signature(ANONYMOUS.0), is_anonymous: true, signing: None }
    }
}

/// An access key's secret, with the signing key of its latest request.
struct Secret {
    token: Vec<u8>,
    token_hash: [u8; 32],
    signing_key: SigningKey,
}

/// The secrets of the access keys that have signed requests.
#[derive(Default)]
pub(crate) struct SecretCache(Mutex<HashMap<KeyId, Arc<Secret>>>);

impl SecretCache {
    fn get(&self, id: KeyId) -> Option<Arc<Secret>> {
        self.0.lock().get(&id).cloned()
    }

    fn insert(&self, id: KeyId, secret: Secret) {
        let mut cache = self.0.lock();
        if cache.len() >= CALLER_CACHE_ENTRIES_MAX {
            cache.clear();
        }
        cache.insert(id, Arc::new(secret));
    }
}

/// Identifies a request's sender, and copies a presigned URL's `x-amz-*` parameters into the headers.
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
        let caller = app.s3_sessions.caller(&claim.access_key_id, token, app.deps.clock.wall_ms())?;
        let key = claim.signing_key(app.s3_sessions.secret(token).as_bytes());
        let signing = claim.verify(&key)?;
        return Ok(Identity { caller: caller.presigned(is_presigned), is_anonymous: false, signing });
    }
    let id: KeyId = claim.access_key_id.parse().map_err(|_| unknown_key(&claim.access_key_id))?;
    let (token_hash, signing) = match app.s3_secrets.get(id) {
        Some(cached) if claim.accepts(&cached.signing_key) => {
            (cached.token_hash, claim.verify(&cached.signing_key)?)
        }
        cached => {
            let token = match cached {
                Some(cached) => cached.token.clone(),
                // Boxed, so that this rare call does not enlarge the future of every request.
                None => Box::pin(fetch_token(app, id)).await?,
            };
            let (token_hash, signing_key) = (Sha256::digest(&token).into(), claim.signing_key(&token));
            // Only a valid signature changes the cache.
            let signing = claim.verify(&signing_key)?;
            app.s3_secrets.insert(id, Secret { token, token_hash, signing_key });
            (token_hash, signing)
        }
    };
    let caller = Authenticated::from_signature(token_hash).presigned(is_presigned);
    Ok(Identity { caller, is_anonymous: false, signing })
}

/// Returns the caller that an access key id stands for, without any proof that the request comes from it.
/// It may be used only to find the CORS rules of that key's tenant.
pub(super) async fn unverified_caller(app: &App, id: &str) -> Result<Authenticated, Failure> {
    let token = fetch_token(app, id.parse().map_err(|_| unknown_key(id))?).await?;
    Ok(Authenticated::from_signature(Sha256::digest(&token).into()))
}

async fn fetch_token(app: &App, id: KeyId) -> Result<Vec<u8>, Failure> {
    let query = BucketRequest {
        bucket: String::new(),
        context: RequestContext::default(),
        op: S3Read::AccessKey(id),
    };
    let token = match app.deps.filer.s3_query(ANONYMOUS, query).await {
        Ok(S3Reply::Secret(encrypted)) => app.key_secret_cipher.decrypt(id.as_bytes(), &encrypted.0),
        Ok(_) => return S3Code::InternalError.fail("the filer's reply has an unexpected type"),
        Err(failure) if matches!(failure.code, ErrorCode::NotFound | ErrorCode::Unauthenticated) => {
            return Err(unknown_key(id));
        }
        Err(failure) => return Err(failure),
    };
    token.ok_or_else(|| {
        S3Code::InvalidAccessKeyId
            .failure("the key's secret was stored under another cluster key; rotate the key")
    })
}

fn unknown_key(id: impl std::fmt::Display) -> Failure {
    S3Code::InvalidAccessKeyId
        .failure("the access key id is not known; use the access_key_id that `hay key create` prints")
        .with("AWSAccessKeyId", id)
}
