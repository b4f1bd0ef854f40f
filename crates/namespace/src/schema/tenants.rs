//! What is kept of tenants beside their trees. See [`super::values`].

use std::fmt;

use hay_common::ids::{KeyId, PrincipalId};
use hay_common::limits::{PATH_BYTES_MAX, PATH_DEPTH_MAX};
use serde::{Deserialize, Serialize};

use super::keys::{Family, Key, key};
use super::often::often;
use super::values::{Access, DecodeRowError, Meter, Row, decode_current};
use crate::command::TokenHash;

/// A tenant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantRow {
    /// Its name.
    pub name: String,
    /// When it was made, in ms.
    pub created_ms: u64,
    /// Whether it has a row of [`super::keys::moves`].
    pub moving: bool,
    /// No path of it has more bytes, or ever had.
    pub path_bytes_max: u16,
    /// No path of it has more segments, or ever had.
    pub path_depth_max: u16,
    /// Since when it is suspended, in ms.
    pub suspended_ms: Option<u64>,
    /// Whether it has a row of [`super::encryption::encryption`].
    pub is_encrypted: bool,
}

impl TenantRow {
    /// A new one with an empty tree.
    pub fn new(name: &str, created_ms: u64) -> Self {
        Self {
            name: name.to_owned(),
            created_ms,
            moving: false,
            path_bytes_max: 0,
            path_depth_max: 0,
            suspended_ms: None,
            is_encrypted: false,
        }
    }
}

impl TenantRow {
    /// From what version 2 held, and version 3 added.
    fn of_first(
        (name, created_ms, moving, path_bytes_max, path_depth_max): (String, u64, bool, u16, u16),
        suspended_ms: Option<u64>,
    ) -> Self {
        let is_encrypted = false;
        Self { name, created_ms, moving, path_bytes_max, path_depth_max, suspended_ms, is_encrypted }
    }
}

impl Row for TenantRow {
    const NAME: &'static str = "tenant";
    const VERSION: u8 = 4;
    often!(Tenant);

    /// That of one of which nothing newer is to be said is of an older version as ever: older filers beside this one write the same.
    fn encode(&self) -> Vec<u8> {
        let Self { name, created_ms, moving, path_bytes_max, path_depth_max, suspended_ms, is_encrypted } =
            self;
        let first = (name, created_ms, moving, path_bytes_max, path_depth_max);
        let encoded = match (suspended_ms, is_encrypted) {
            (None, false) => postcard::to_extend(&first, vec![2]),
            (Some(_), false) => postcard::to_extend(&(first, suspended_ms), vec![3]),
            (_, true) => postcard::to_extend(self, vec![Self::VERSION]),
        };
        // Growing a Vec can't fail, and postcard refuses none of these types.
        encoded.unwrap_or_default()
    }

    fn decode(bytes: &[u8]) -> Result<Self, DecodeRowError> {
        match bytes.split_first() {
            // Version 1 kept no account of its paths: they may be as long as any.
            Some((1, rest)) => match postcard::take_from_bytes::<(String, u64)>(rest) {
                Ok(((name, created_ms), [])) => Ok(Self {
                    path_bytes_max: PATH_BYTES_MAX as u16,
                    path_depth_max: PATH_DEPTH_MAX as u16,
                    ..Self::new(&name, created_ms)
                }),
                Ok(_) | Err(_) => Err(DecodeRowError::Damaged { row: Self::NAME }),
            },
            Some((2, rest)) => match postcard::take_from_bytes(rest) {
                Ok((first, [])) => Ok(Self::of_first(first, None)),
                Ok(_) | Err(_) => Err(DecodeRowError::Damaged { row: Self::NAME }),
            },
            Some((3, rest)) => match postcard::take_from_bytes(rest) {
                Ok(((first, suspended_ms), [])) => Ok(Self::of_first(first, suspended_ms)),
                Ok(_) | Err(_) => Err(DecodeRowError::Damaged { row: Self::NAME }),
            },
            _ => decode_current(bytes),
        }
    }
}

/// Large directories of a tenant that have a new name.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct MovesRow {
    /// No two overlap. The first is worked on.
    pub moves: Vec<Move>,
}

/// A directory that has a new name, while rows are carried over to it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    /// The old name, with its slash.
    pub from: String,
    /// The new name, with its slash.
    pub to: String,
    /// From this path on, counted from either name, rows still stand under the old one.
    pub next: Vec<u8>,
}

/// A key of a tenant: a bearer token with a name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyRow {
    /// The token's row.
    pub token: TokenHash,
    /// As in the token's row.
    pub principal: PrincipalId,
    /// As in the token's row.
    pub administrator: bool,
    /// As in the token's row.
    pub access: Access,
    /// When it was made, in ms.
    pub created_ms: u64,
    /// The access key id of its secret; `None`: it has been the same since before secrets had any.
    pub id: Option<KeyId>,
    /// It opens nothing from this moment on, in ms.
    pub ends_ms: Option<u64>,
    /// Secrets that it had before, and that may still be good.
    pub before: Vec<OldSecret>,
}

/// A secret that was replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct OldSecret {
    /// The token's row.
    pub token: TokenHash,
    /// As in [`KeyRow::id`].
    pub id: Option<KeyId>,
    /// It opens nothing from this moment on, in ms.
    pub ends_ms: u64,
}

impl KeyRow {
    /// All its secrets that may be good.
    pub fn secrets(&self) -> impl Iterator<Item = (&TokenHash, Option<KeyId>)> {
        [(&self.token, self.id)].into_iter().chain(self.before.iter().map(|old| (&old.token, old.id)))
    }
}

/// The secret behind an access key id.
pub fn access_key(id: KeyId) -> Key {
    key(Family::AccessKey, &[id.as_bytes()])
}

/// A secret for those who need it as it is, to verify what was signed with it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessKeyRow {
    /// The row that says whose it is, and until when it is good.
    pub token: TokenHash,
    /// The secret.
    pub sealed: Sealed,
}

/// A secret that opens with a key which is kept elsewhere.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sealed(pub Vec<u8>);

impl fmt::Debug for Sealed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Sealed(…)")
    }
}

/// A tenant that was deleted, until nothing is left of it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedTenantRow {
    /// The name that it had. Another may have it now.
    pub name: String,
    /// When it was made, in ms.
    pub created_ms: u64,
    /// When it was deleted, in ms.
    pub deleted_ms: u64,
}

/// What a tenant uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct UsageRow {
    /// The sum of its files' sizes.
    pub logical_bytes: u64,
    /// Its files.
    pub files: u64,
    /// Its directories, without the root.
    pub directories: u64,
    /// Bytes of uploads that are under way: of manifests that no entry has yet.
    pub uploading_bytes: u64,
    /// What it may use.
    pub quota: Quota,
    /// What it has used: see [`crate::charging`].
    pub meter: Option<Meter>,
}

impl Row for UsageRow {
    const NAME: &'static str = "usage";
    const VERSION: u8 = 3;
    often!(Usage);

    /// Without a meter it is version 2 as ever: older filers beside this one write the same.
    fn encode(&self) -> Vec<u8> {
        let Self { logical_bytes, files, directories, uploading_bytes, quota, meter } = self;
        let start = |version| {
            let mut bytes = Vec::with_capacity(160);
            bytes.push(version);
            bytes
        };
        let encoded = match meter {
            None => {
                postcard::to_extend(&(logical_bytes, files, directories, uploading_bytes, quota), start(2))
            }
            Some(_) => postcard::to_extend(self, start(Self::VERSION)),
        };
        // Growing a Vec can't fail, and postcard refuses none of these types.
        encoded.unwrap_or_default()
    }

    fn decode(bytes: &[u8]) -> Result<Self, DecodeRowError> {
        match bytes.split_first() {
            // Version 1 knew no quotas.
            Some((1, rest)) => match postcard::take_from_bytes(rest) {
                Ok(((logical_bytes, files, directories), [])) => {
                    Ok(Self { logical_bytes, files, directories, ..Self::default() })
                }
                Ok(_) | Err(_) => Err(DecodeRowError::Damaged { row: Self::NAME }),
            },
            Some((2, rest)) => match postcard::take_from_bytes(rest) {
                Ok(((logical_bytes, files, directories, uploading_bytes, quota), [])) => {
                    Ok(Self { logical_bytes, files, directories, uploading_bytes, quota, meter: None })
                }
                Ok(_) | Err(_) => Err(DecodeRowError::Damaged { row: Self::NAME }),
            },
            _ => decode_current(bytes),
        }
    }
}

/// What a tenant may use. Beyond a hard limit nothing is stored; beyond a soft one it is said.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Quota {
    /// Bytes of its files and of its uploads that are under way.
    pub hard_bytes: Option<u64>,
    /// The same.
    pub soft_bytes: Option<u64>,
    /// Its files and directories.
    pub hard_objects: Option<u64>,
    /// The same.
    pub soft_objects: Option<u64>,
}

impl Quota {
    /// Whether anything is refused for it.
    pub fn is_hard(&self) -> bool {
        self.hard_bytes.is_some() || self.hard_objects.is_some()
    }
}

impl Row for KeyRow {
    const NAME: &'static str = "tenant-key";
    const VERSION: u8 = 2;

    /// With one secret without an id it is version 1 as ever: older filers beside this one write the same.
    fn encode(&self) -> Vec<u8> {
        let Self { token, principal, administrator, access, created_ms, id, ends_ms, before } = self;
        let encoded = match (id, ends_ms, before.as_slice()) {
            (None, None, []) => {
                postcard::to_extend(&(token, principal, administrator, access, created_ms), vec![1])
            }
            _ => postcard::to_extend(self, vec![Self::VERSION]),
        };
        // Growing a Vec can't fail, and postcard refuses none of these types.
        encoded.unwrap_or_default()
    }

    fn decode(bytes: &[u8]) -> Result<Self, DecodeRowError> {
        match bytes.split_first() {
            // Version 1 had one secret without an id, for good.
            Some((1, rest)) => match postcard::take_from_bytes(rest) {
                Ok(((token, principal, administrator, access, created_ms), [])) => {
                    let (id, ends_ms, before) = (None, None, Vec::new());
                    Ok(Self { token, principal, administrator, access, created_ms, id, ends_ms, before })
                }
                Ok(_) | Err(_) => Err(DecodeRowError::Damaged { row: Self::NAME }),
            },
            _ => decode_current(bytes),
        }
    }
}

impl Row for AccessKeyRow {
    const NAME: &'static str = "access-key";
}

impl Row for DeletedTenantRow {
    const NAME: &'static str = "deleted-tenant";
}

impl Row for MovesRow {
    const NAME: &'static str = "moves";
}
