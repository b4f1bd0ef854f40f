//! Identifier types. Each is a distinct type, so that they cannot be mixed up.

use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The text is not a valid id of the expected kind.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not a {kind}")]
pub struct ParseIdError {
    kind: &'static str,
    text: String,
}

impl ParseIdError {
    fn new(kind: &'static str, text: &str) -> Self {
        Self { kind, text: text.chars().take(80).collect() }
    }
}

/// SHA-256 of a content, or of a manifest's root node.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ContentHash(pub [u8; 32]);

impl ContentHash {
    /// The needle key of an unencrypted content: the first 128 bits of its hash.
    pub fn needle_key(&self) -> NeedleKey {
        let mut key = [0; 16];
        key.copy_from_slice(self.0.first_chunk::<16>().unwrap_or(&[0; 16]));
        NeedleKey(u128::from_be_bytes(key))
    }

    /// Returns `None` unless `bytes` has exactly 32 bytes.
    pub fn from_slice(bytes: &[u8]) -> Option<Self> {
        bytes.try_into().ok().map(Self)
    }
}

impl fmt::Display for ContentHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = [0; 64];
        // Cannot fail: 32 bytes are 64 hex digits.
        let _ = hex::encode_to_slice(self.0, &mut text);
        f.write_str(std::str::from_utf8(&text).unwrap_or_default())
    }
}

impl fmt::Debug for ContentHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for ContentHash {
    type Err = ParseIdError;

    fn from_str(text: &str) -> Result<Self, ParseIdError> {
        let mut bytes = [0; 32];
        hex::decode_to_slice(text, &mut bytes).map_err(|_| ParseIdError::new("content hash", text))?;
        Ok(Self(bytes))
    }
}

/// The key half of a needle's identity (key, cookie).
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NeedleKey(pub u128);

impl fmt::Debug for NeedleKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl fmt::Display for NeedleKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// The random half of a needle's identity.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Cookie(pub u32);

impl fmt::Debug for Cookie {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0)
    }
}

macro_rules! number_id {
    ($(#[$doc:meta])* $name:ident, $repr:ty) => {
        $(#[$doc])*
        #[derive(
            Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug, Default, Serialize, Deserialize, JsonSchema,
        )]
        #[schemars(inline)]
        pub struct $name(pub $repr);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }
    };
}

number_id!(
    /// A volume. The masters assign these ids and never reuse them.
    VolumeId,
    u32
);
number_id!(
    /// A volume's epoch. Appends that carry a lower one are rejected.
    Epoch,
    u64
);
number_id!(
    /// A member of a Raft group.
    MemberId,
    u64
);

macro_rules! uuid_id {
    ($(#[$doc:meta])* $name:ident, $kind:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
        #[schemars(inline)]
        pub struct $name(pub Uuid);

        impl $name {
            /// Returns `None` unless `bytes` has exactly 16 bytes.
            pub fn from_slice(bytes: &[u8]) -> Option<Self> {
                Uuid::from_slice(bytes).ok().map(Self)
            }

            /// Creates an id from random bits supplied by the caller.
            pub fn from_random(bits: u128) -> Self {
                Self(uuid::Builder::from_random_bytes(bits.to_be_bytes()).into_uuid())
            }

            /// The 16 bytes, as they appear in row keys.
            pub fn as_bytes(&self) -> &[u8; 16] {
                self.0.as_bytes()
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }

        impl FromStr for $name {
            type Err = ParseIdError;

            fn from_str(text: &str) -> Result<Self, ParseIdError> {
                Uuid::parse_str(text).map(Self).map_err(|_| ParseIdError::new($kind, text))
            }
        }
    };
}

uuid_id!(
    /// A billing and isolation domain.
    TenantId,
    "tenant id"
);
uuid_id!(
    /// A user, a service key or the administrator. Groups use these ids too.
    PrincipalId,
    "principal id"
);
uuid_id!(
    /// The access key id of one of a key's secrets, used in signatures. It is not secret.
    KeyId,
    "access key id"
);
uuid_id!(
    /// The metadata entry of one path. Never reused.
    EntryId,
    "entry id"
);
uuid_id!(
    /// A file's chunk list, before and after it has been published.
    ManifestId,
    "manifest id"
);
uuid_id!(
    /// The metadata's record of one stored copy of a content.
    CopyId,
    "copy id"
);
uuid_id!(
    /// An ingest session of a gateway.
    SessionId,
    "session id"
);
uuid_id!(
    /// The cluster that a directory, a credential or a volume belongs to.
    ClusterId,
    "cluster id"
);
uuid_id!(
    /// A server's identity, stored in a file in its directory.
    NodeId,
    "node id"
);
uuid_id!(
    /// A backup of a filer's metadata.
    BackupId,
    "backup id"
);
uuid_id!(
    /// A share, which other tenants can import with its reference.
    ShareId,
    "share id"
);
uuid_id!(
    /// One import of another tenant's share.
    ImportId,
    "import id"
);
uuid_id!(
    /// A resumable upload.
    UploadId,
    "upload id"
);
uuid_id!(
    /// A secret from which the keys of encrypted contents are derived.
    DomainKeyId,
    "domain key id"
);
uuid_id!(
    /// One generation of a volume's file. Compaction creates a new one.
    Incarnation,
    "volume incarnation"
);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn needle_key_is_hash_prefix() {
        let mut bytes = [0u8; 32];
        for (i, b) in bytes.iter_mut().enumerate() {
            *b = i as u8;
        }
        assert_eq!(ContentHash(bytes).needle_key().to_string(), "000102030405060708090a0b0c0d0e0f");
    }

    #[test]
    fn hash_round_trips_through_text() {
        let hash = ContentHash([0xab; 32]);
        assert_eq!(hash.to_string().parse::<ContentHash>().unwrap(), hash);
        assert!("ab".parse::<ContentHash>().is_err());
        assert!("zz".repeat(32).parse::<ContentHash>().is_err());
    }
}
