//! MinIO's root credentials, in the drop-in mode (docs/guides/from-minio.md).
//!
//! The user and password exist only in the server's configuration. They stand for a stored key, whose own secret is
//! random and never shown. A weak password therefore stops working with the mode, and both values can change freely.

use hay_cluster_client::filer::TokenHash;
use hay_s3::access_key::AccessKey;
use sha2::{Digest, Sha256};

use super::access_keys::StoredSecret;

/// The root credentials, and the stored key that they act as.
#[derive(Clone)]
pub struct RootKey {
    pub(crate) credentials: AccessKey,
    pub(crate) token: TokenHash,
}

impl std::fmt::Debug for RootKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RootKey").field("user", &self.credentials.id).finish_non_exhaustive()
    }
}

impl RootKey {
    /// The secret that signs S3 requests, if `access_key_id` is the root user.
    pub(crate) fn secret_of(&self, access_key_id: &str) -> Option<StoredSecret> {
        (access_key_id == self.credentials.id).then(|| StoredSecret {
            secret: self.credentials.secret.as_bytes().to_vec(),
            token_hash: self.token.0,
        })
    }

    /// The warning about a password that `hay key import` would refuse. It does not name the weakness, which would
    /// help a reader of the log to guess.
    pub(crate) fn warning(&self) -> Option<&'static str> {
        self.credentials.is_weak().then_some(
            "the root password is weak, and gives access to all buckets; set MINIO_ROOT_PASSWORD to a random one, \
             as from `openssl rand -hex 20`",
        )
    }
}

/// A digest of `USER:PASSWORD`, the form of HTTP Basic authentication.
pub(crate) fn digest(credentials: &AccessKey) -> [u8; 32] {
    Sha256::digest(format!("{}:{}", credentials.id, credentials.secret)).into()
}
