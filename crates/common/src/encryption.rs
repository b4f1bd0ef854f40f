//! Metadata types for encryption at rest (see docs/design/tenants.md). The cipher itself is in the
//! gateway.
//!
//! There are three levels of keys. A *content key* encrypts one content. It is derived from, or wrapped with,
//! a *domain key*: a secret that belongs to the cluster or to one tenant. Domain keys are stored in the
//! metadata, wrapped with a *master key* that the operator provides.

use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::{DomainKeyId, NeedleKey};

/// How contents are encrypted at rest. The modes are ordered from weakest to strongest.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum Encryption {
    /// Not encrypted.
    #[default]
    None,
    /// Encrypted with the cluster's secret. Tenants that store the same content still share a copy.
    Content,
    /// Encrypted with the tenant's own secret, which is destroyed with the tenant. Copies are shared only
    /// with tenants that import them.
    Tenant,
}

impl Encryption {
    /// All modes, weakest first.
    pub const ALL: [Self; 3] = [Self::None, Self::Content, Self::Tenant];

    /// The name shown to users.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Content => "content",
            Self::Tenant => "tenant",
        }
    }
}

impl fmt::Display for Encryption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The text does not name an encryption mode.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not an encryption mode: use `none`, `content` or `tenant`")]
pub struct ParseEncryptionError(String);

impl FromStr for Encryption {
    type Err = ParseEncryptionError;

    fn from_str(text: &str) -> Result<Self, ParseEncryptionError> {
        let found = Self::ALL.into_iter().find(|mode| mode.as_str() == text);
        found.ok_or_else(|| ParseEncryptionError(text.chars().take(40).collect()))
    }
}

/// The encryption parameters of a copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct EncryptionParams {
    /// The domain key from which the copy's content key is derived.
    pub key: DomainKeyId,
    /// The needle's key. It reveals nothing about the content.
    pub needle: NeedleKey,
}

/// A domain key in its stored form: wrapped with a master key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WrappedKey {
    pub id: DomainKeyId,
    /// The name of the master key.
    pub master: String,
    /// The wrapped key bytes.
    pub secret: Vec<u8>,
}

impl fmt::Debug for WrappedKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WrappedKey")
            .field("id", &self.id)
            .field("master", &self.master)
            .finish_non_exhaustive()
    }
}

/// The key material that decrypts a copy, given the master key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyMaterial {
    /// The domain key that the copy needs.
    pub key: WrappedKey,
    /// The content key, wrapped with the domain key. Empty if it is derived from the domain key instead.
    pub content_key: Vec<u8>,
}

impl fmt::Debug for KeyMaterial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyMaterial").field("key", &self.key).finish_non_exhaustive()
    }
}

/// How new contents must be encrypted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequiredEncryption {
    /// The mode. Never [`Encryption::None`].
    pub encryption: Encryption,
    /// The domain key from which their content keys are derived.
    pub key: WrappedKey,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modes_sort_by_strength_and_names_round_trip() {
        assert!(Encryption::ALL.is_sorted());
        for mode in Encryption::ALL {
            assert_eq!(mode.as_str().parse(), Ok(mode));
        }
        assert!("Tenant".parse::<Encryption>().is_err());
    }

    #[test]
    fn debug_output_omits_secrets() {
        let key = WrappedKey { id: DomainKeyId::from_random(1), master: "m".into(), secret: vec![77; 9] };
        let debug_output = format!("{:?}", KeyMaterial { key, content_key: vec![77; 9] });
        assert!(debug_output.contains("\"m\"") && !debug_output.contains("77"), "{debug_output}");
    }
}
