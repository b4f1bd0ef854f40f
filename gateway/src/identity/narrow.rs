//! Narrow tokens: presigned grants that are sent as bearer tokens (docs/design/tenants.md).
//!
//! ```text
//! hayn_ │ the path within its tree, in unpadded base64url │ . │ the grant's signature
//! ```
//!
//! The signature has the kind [`UrlKind::Token`], which is not valid in a URL. No other kind is valid in a token.
//!
//! A holder is a visitor, who must learn nothing about the tenant. Its uploads always store their bytes, so that their
//! speed reveals no duplicate. Its idempotency keys are private to the token, and its errors omit quota figures. It can
//! set no user metadata, because clients take some files for symlinks by their metadata.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hay_cluster_client::filer::scope::Scope;
use hay_common::error::{ErrorCode, Failure};

use crate::identity::presigned::{Grant, UrlKind, UrlSigner};
use crate::identity::token_terms::{PrefixHash, TokenTerms};

/// Distinguishes a narrow token from other bearer tokens.
const PREFIX: &str = "hayn_";

/// The limits of a caller with a narrow token.
#[derive(Clone, Copy)]
pub(crate) struct Narrowing {
    pub(crate) scope: Scope,
    pub(crate) tree_prefix: PrefixHash,
}

impl Narrowing {
    /// Returns `None` for the grant of a URL.
    pub(super) fn of(grant: &Grant) -> Option<Self> {
        let UrlKind::Token(TokenTerms { access, file_bytes_max, tree_prefix }) = grant.kind else {
            return None;
        };
        Some(Self { scope: Scope::new(grant.tree?, &grant.path, access, file_bytes_max), tree_prefix })
    }
}

/// Whether a bearer token claims to be a narrow one.
pub(crate) fn is_narrow(token: &str) -> bool {
    token.starts_with(PREFIX)
}

pub(crate) fn issue(signer: &UrlSigner, grant: &Grant) -> String {
    format!("{PREFIX}{}.{}", URL_SAFE_NO_PAD.encode(&grant.path), signer.sign(grant))
}

/// Returns a token's grant, which always has a [`Narrowing`].
///
/// # Errors
/// Returns `unauthenticated` if the token is forged, from another cluster, or expired.
pub(crate) fn verify(signer: &UrlSigner, token: &str, now_ms: u64) -> Result<Grant, Failure> {
    let text = match read(signer, token) {
        Some(grant) if now_ms < grant.expires_ms => return Ok(grant),
        Some(_) => "the narrow token has expired; ask for a new one",
        None => "the narrow token is not valid; check that it was copied completely and unchanged",
    };
    Err(Failure::new(ErrorCode::Unauthenticated, text))
}

fn read(signer: &UrlSigner, token: &str) -> Option<Grant> {
    let (path, signature) = token.strip_prefix(PREFIX)?.split_once('.')?;
    let path = String::from_utf8(URL_SAFE_NO_PAD.decode(path).ok()?).ok()?;
    signer.read(&path, signature).filter(|grant| grant.is_token() && grant.tree.is_some())
}

/// Rewrites an error for a token's holder, who must learn nothing about the tenant's keys, usage or servers.
pub(super) fn redact(failure: Failure) -> Failure {
    let text = match failure.code {
        ErrorCode::Unauthenticated => "the narrow token is no longer valid; ask for a new one",
        ErrorCode::QuotaExceeded => "there is no space for this file; tell the token's issuer",
        code if code.http_status() >= 500 || code == ErrorCode::Overloaded => {
            tracing::debug!(%failure, "request with a narrow token failed");
            "the server cannot complete the request now; try again later"
        }
        _ => return failure,
    };
    Failure::new(failure.code, text)
}

#[cfg(test)]
mod tests {
    use hay_cluster_client::filer::scope::ScopeAccess;
    use hay_common::ids::{ClusterId, TenantId};
    use hay_common::random::SeededRandom;
    use hay_rpc::credential::ClusterKey;

    use super::*;
    use crate::identity::presigned::{Purpose, Salt};

    #[test]
    fn token_is_valid_only_unchanged_unexpired_and_as_a_token() {
        let signer = UrlSigner::new(&ClusterKey::from_seed(ClusterId::from_random(3), &[1; 32]).unwrap());
        let terms =
            TokenTerms { access: ScopeAccess::Create, file_bytes_max: 9, tree_prefix: PrefixHash::of("") };
        let grant = Grant {
            salt: Salt::generate(SeededRandom::shared(1).as_ref()),
            token_hash: [0xab; 32],
            tree: Some(TenantId::from_random(5)),
            path: "in/ä/".into(),
            purpose: Purpose::Upload,
            expires_ms: 1_000,
            kind: UrlKind::Token(terms),
        };
        let token = issue(&signer, &grant);
        assert!(verify(&signer, &token, 999).unwrap() == grant);
        assert!(verify(&signer, &token, 1_000).is_err());
        for at in 0..token.len() {
            let mut changed = token.clone();
            changed.replace_range(at..=at, if token.as_bytes()[at] == b'A' { "B" } else { "A" });
            assert!(
                verify(&signer, &changed, 0).is_err() && verify(&signer, &token[..at], 0).is_err(),
                "{at}"
            );
        }
        assert!(signer.verify(&grant.path, &signer.sign(&grant), 0).is_err(), "a token is no URL");
        let url = Grant { kind: UrlKind::Presigned, ..grant };
        assert!(verify(&signer, &issue(&signer, &url), 0).is_err(), "a URL is no token");
    }
}
