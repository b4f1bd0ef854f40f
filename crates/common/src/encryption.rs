//! Contents that are encrypted at rest, as the metadata speak of them (docs/design/encryption.md). The cipher is the gateways' business.

use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::{DomainKeyId, NeedleKey};

/// How contents are kept. Each is stronger than those before it.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum Encryption {
    /// As they are.
    #[default]
    None,
    /// With a secret of the cluster's. Tenants that store the same still share a copy.
    Content,
    /// With a secret of the tenant's own, which ends with it. It shares copies only with those who import them.
    Tenant,
}

impl Encryption {
    /// All of them, the weakest first.
    pub const ALL: [Self; 3] = [Self::None, Self::Content, Self::Tenant];

    /// What people call it.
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

/// A text that names no way of keeping contents.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is none of `none`, `content` and `tenant`")]
pub struct ParseEncryptionError(String);

impl FromStr for Encryption {
    type Err = ParseEncryptionError;

    fn from_str(text: &str) -> Result<Self, ParseEncryptionError> {
        let known = Self::ALL.into_iter().find(|known| known.as_str() == text);
        known.ok_or_else(|| ParseEncryptionError(text.chars().take(40).collect()))
    }
}

/// What an encrypted copy is sealed with.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Seal {
    /// The secret that its key follows from.
    pub key: DomainKeyId,
    /// The key of its needle. It says nothing of the content.
    pub needle: NeedleKey,
}

/// A secret that keys of contents follow from, as it is kept: it opens with a master key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WrappedKey {
    /// Its own name.
    pub id: DomainKeyId,
    /// The name of the master key.
    pub master: String,
    /// The secret, wrapped.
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

/// What opens an encrypted copy, for those who have the master key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lock {
    /// The secret that it takes.
    pub key: WrappedKey,
    /// The content's own key, wrapped with that secret. Empty: it follows from the secret.
    pub content_key: Vec<u8>,
}

impl fmt::Debug for Lock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lock").field("key", &self.key).finish_non_exhaustive()
    }
}

/// What contents that come are to be sealed with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SealWith {
    /// For whom they can be opened: never [`Encryption::None`].
    pub encryption: Encryption,
    /// The secret that their keys follow from.
    pub key: WrappedKey,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stronger_is_the_greater_and_reads_back_from_its_name() {
        assert!(Encryption::ALL.is_sorted());
        for one in Encryption::ALL {
            assert_eq!(one.as_str().parse(), Ok(one));
        }
        assert!("Tenant".parse::<Encryption>().is_err());
    }

    #[test]
    fn secrets_are_not_shown() {
        let key = WrappedKey { id: DomainKeyId::from_random(1), master: "m".into(), secret: vec![77; 9] };
        let shown = format!("{:?}", Lock { key, content_key: vec![77; 9] });
        assert!(shown.contains("\"m\"") && !shown.contains("77"), "{shown}");
    }
}
