//! External identities from OpenID Connect.

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::limits::IDENTITY_BYTES_MAX;

/// A user's permanent identity at a token issuer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The issuer's URL, exactly as it appears in its tokens.
    pub issuer: String,
    /// The subject claim of the user's tokens.
    pub subject: String,
}

impl Identity {
    /// The hash under which the identity is stored in the token table, beside the SHA-256 hashes of bearer
    /// tokens. It cannot collide with them, because tokens contain no NUL.
    pub fn token_hash(&self) -> [u8; 32] {
        let hasher = Sha256::new().chain_update(b"oidc\0").chain_update(&self.issuer);
        hasher.chain_update([0]).chain_update(&self.subject).finalize().into()
    }

    /// Whether issuer and subject each have 1 to [`IDENTITY_BYTES_MAX`] bytes and no control characters. This
    /// ensures that distinct identities have distinct hashes.
    pub fn is_usable(&self) -> bool {
        let is_valid_part = |name: &String| {
            (1..=IDENTITY_BYTES_MAX).contains(&name.len()) && !name.chars().any(char::is_control)
        };
        [&self.issuer, &self.subject].into_iter().all(is_valid_part)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity(issuer: &str, subject: &str) -> Identity {
        Identity { issuer: issuer.to_owned(), subject: subject.to_owned() }
    }

    #[test]
    fn identity_hash_cannot_collide_with_a_token() {
        let ann = identity("https://id.example", "ann");
        // Golden value: the hash is stored as a metadata key.
        let expected: [u8; 32] = Sha256::digest(b"oidc\0https://id.example\0ann").into();
        assert_eq!(ann.token_hash(), expected);
        assert_ne!(ann.token_hash(), identity("https://id.exampl", "eann").token_hash());
        assert!(ann.is_usable());
        let long = "x".repeat(IDENTITY_BYTES_MAX + 1);
        for (issuer, subject) in [("", "a"), ("a", ""), ("a\0b", "c"), ("a", "b\0c"), ("a", &long)] {
            assert!(!identity(issuer, subject).is_usable(), "{issuer:?} {subject:?}");
        }
    }
}
