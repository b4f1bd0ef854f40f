//! Temporary S3 credentials. Nothing is stored: the access key id and the secret derive from the session token.
//!
//! A session token has the format of [`crate::identity::tokens`], under keys of its own. It must not work as a bearer
//! token, because every presigned URL reveals it.

use std::sync::Arc;

use hay_cluster_client::filer::TokenHash;
use hay_cluster_client::filer::s3::{S3Code, SessionPolicy};
use hay_common::error::Failure;
use hay_common::random::Random;
use hay_rpc::convert::{from_postcard, to_postcard};
use hay_rpc::credential::ClusterKey;
use ring::hmac::{self, HMAC_SHA256};
use sha2::{Digest, Sha256};

use crate::identity::auth::Authenticated;
use crate::identity::tokens::{Opened, Tokens};

/// Issues and verifies session tokens.
pub(crate) struct SessionKeys {
    tokens: Tokens,
}

/// Returns the access key id of a session token, in the form that AWS uses.
pub(crate) fn access_key_id(token: &str) -> String {
    format!("ASIA{:.16}", hex::encode_upper(Sha256::digest(token)))
}

impl SessionKeys {
    pub(crate) fn new(key: &ClusterKey) -> Self {
        Self { tokens: Tokens::of_kind(key, "session tokens") }
    }

    pub(crate) fn issue(
        &self,
        user: TokenHash,
        expires_ms: u64,
        policy: Option<&SessionPolicy>,
        random: &dyn Random,
    ) -> String {
        self.tokens.issue_with(user.0, expires_ms, &policy.map(to_postcard).unwrap_or_default(), random)
    }

    /// Returns the secret access key of a session token.
    pub(crate) fn secret(&self, token: &str) -> String {
        let secret = self.tokens.seed_of(token).derive("secrets of session tokens");
        hex::encode(hmac::sign(&hmac::Key::new(HMAC_SHA256, &secret), token.as_bytes()))
    }

    /// Returns the caller that a session token stands for, and its policy. The request's signature remains to be
    /// verified.
    pub(crate) fn caller(
        &self,
        id: &str,
        token: &str,
        now_ms: u64,
    ) -> Result<(Authenticated, Option<Arc<SessionPolicy>>), Failure> {
        match self.tokens.open(token).ok().flatten().filter(|_| id == access_key_id(token)) {
            Some(Opened { token_hash, expires_ms, payload }) if now_ms < expires_ms => {
                let policy = (!payload.is_empty())
                    .then(|| from_postcard("the session's policy", &payload))
                    .transpose()?;
                Ok((
                    Authenticated::from_session(token_hash, expires_ms, policy.is_some()),
                    policy.map(Arc::new),
                ))
            }
            Some(_) => S3Code::ExpiredToken.fail("the session token has expired; assume the role again"),
            None => S3Code::InvalidToken.fail(
                "the session token was not issued by this cluster for this access key id; with a permanent \
                 key, unset AWS_SESSION_TOKEN",
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use hay_common::ids::ClusterId;
    use hay_common::random::SeededRandom;

    use super::*;

    #[test]
    fn session_is_valid_in_its_cluster_until_its_expiry() {
        let keys =
            |seed| SessionKeys::new(&ClusterKey::from_seed(ClusterId::from_random(3), &[seed; 32]).unwrap());
        let token = keys(1).issue(TokenHash([7; 32]), 1_000, None, SeededRandom::shared(1).as_ref());
        let open = |seed, now_ms| {
            let caller = keys(seed).caller(&access_key_id(&token), &token, now_ms);
            caller.map(|(caller, _)| caller.token_hash()).map_err(|failure| S3Code::of(&failure).0)
        };
        assert_eq!(open(1, 999), Ok([7; 32]));
        assert_eq!(open(1, 1_000), Err(S3Code::ExpiredToken));
        assert_eq!(open(2, 999), Err(S3Code::InvalidToken));
    }
}
