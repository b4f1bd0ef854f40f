//! Per-tenant rows outside the tree: the tenant, its keys, usage and pending renames. See [`super::values`].

use hay_common::ids::{ContentHash, KeyId, PrincipalId};
use hay_common::limits::{PATH_BYTES_MAX, PATH_DEPTH_MAX};
use hay_common::prefixed::encode_after;
use hay_metadata::caller::TokenHash;
use serde::{Deserialize, Serialize};

use super::hot_rows::hot_row;
use super::keys::{Family, Key, key};
use super::values::{Access, DecodeRowError, Meter, Row, decode_current, decode_fields, encode_fields};

pub use hay_metadata::keys::EncryptedSecret;
pub use hay_metadata::tenants::{Quota, RateLimits};

/// A tenant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantRow {
    pub name: String,
    /// The creation time, in ms.
    pub created_ms: u64,
    /// Whether the tenant has pending renames, in a row of [`super::keys::pending_renames`].
    pub has_pending_renames: bool,
    /// An upper bound on the length of all its paths, past and present.
    pub path_bytes_max: u16,
    /// An upper bound on the depth of all its paths, past and present.
    pub path_depth_max: u16,
    /// When the tenant was suspended, in ms.
    pub suspended_ms: Option<u64>,
    /// Whether the tenant has a row of [`super::encryption::encryption`].
    pub is_encrypted: bool,
    /// Whether one of the tenant's buckets has ever had settings.
    pub has_bucket_settings: bool,
    /// How long deleted files are kept, or `None` if the trash is off.
    pub trash_keep_ms: Option<u64>,
    /// Whether a snapshot is being created: see [`super::saved::Capture`].
    pub is_capturing: bool,
    pub limits: RateLimits,
    /// Whether the tenant has a row of [`super::keys::audited_directories`].
    #[serde(skip)]
    pub is_audited: bool,
    /// An upper bound on the depth of its directories that have a quota, or 0 if none has.
    #[serde(skip)]
    pub quota_depth_max: u16,
    /// Whether its row of [`super::mirror_fences::mirror_fences`] has a fence.
    #[serde(skip)]
    pub has_mirror_fences: bool,
    /// How many times each of its reads counts in tiering decisions, unless the gateways' settings decide.
    #[serde(skip)]
    pub weight: Option<u32>,
}

impl TenantRow {
    /// A new tenant with an empty tree.
    pub fn new(name: &str, created_ms: u64) -> Self {
        Self {
            name: name.to_owned(),
            created_ms,
            has_pending_renames: false,
            path_bytes_max: 0,
            path_depth_max: 0,
            suspended_ms: None,
            is_encrypted: false,
            has_bucket_settings: false,
            trash_keep_ms: None,
            is_capturing: false,
            limits: RateLimits::default(),
            is_audited: false,
            quota_depth_max: 0,
            has_mirror_fences: false,
            weight: None,
        }
    }
}

/// The fields of a [`TenantRow`] of version 2, with which those of later versions start.
#[derive(Deserialize)]
struct TenantFieldsV2 {
    name: String,
    created_ms: u64,
    has_pending_renames: bool,
    path_bytes_max: u16,
    path_depth_max: u16,
}

impl TenantRow {
    /// Builds a row from the fields of version 2 and the one that version 3 added.
    fn from_v2_fields(fields: TenantFieldsV2, suspended_ms: Option<u64>) -> Self {
        let TenantFieldsV2 { name, created_ms, has_pending_renames, path_bytes_max, path_depth_max } = fields;
        Self {
            name,
            created_ms,
            has_pending_renames,
            path_bytes_max,
            path_depth_max,
            suspended_ms,
            is_encrypted: false,
            has_bucket_settings: false,
            trash_keep_ms: None,
            is_capturing: false,
            limits: RateLimits::default(),
            is_audited: false,
            quota_depth_max: 0,
            has_mirror_fences: false,
            weight: None,
        }
    }
}

impl Row for TenantRow {
    const NAME: &'static str = "tenant";
    const VERSION: u8 = 11;
    hot_row!(Tenant);

    /// Uses the oldest version that can hold the row, so that old logs replay to the same bytes.
    fn encode(&self) -> Vec<u8> {
        let Self {
            name,
            created_ms,
            has_pending_renames,
            path_bytes_max,
            path_depth_max,
            suspended_ms,
            is_encrypted,
            has_bucket_settings,
            trash_keep_ms,
            is_capturing,
            limits,
            is_audited,
            quota_depth_max,
            has_mirror_fences,
            weight,
        } = self;
        let v2_fields = (name, created_ms, has_pending_renames, path_bytes_max, path_depth_max);
        let encoded = match (suspended_ms, is_encrypted, has_bucket_settings) {
            _ if weight.is_some() => {
                return encode_fields(11, &(self, is_audited, quota_depth_max, has_mirror_fences, weight), 0);
            }
            _ if *has_mirror_fences => {
                return encode_fields(10, &(self, is_audited, quota_depth_max, has_mirror_fences), 0);
            }
            _ if *quota_depth_max > 0 => return encode_fields(9, &(self, is_audited, quota_depth_max), 0),
            _ if *is_audited => return encode_fields(8, &(self, is_audited), 0),
            _ if *limits != RateLimits::default() => return encode_fields(7, self, 0),
            _ if trash_keep_ms.is_some() || *is_capturing => {
                let v5_fields = (v2_fields, suspended_ms, is_encrypted, has_bucket_settings);
                encode_after(vec![6], &(v5_fields, trash_keep_ms, is_capturing))
            }
            (None, false, false) => encode_after(vec![2], &v2_fields),
            (Some(_), false, false) => encode_after(vec![3], &(v2_fields, suspended_ms)),
            (_, true, false) => encode_after(vec![4], &(v2_fields, suspended_ms, is_encrypted)),
            (_, _, true) => encode_after(vec![5], &(v2_fields, suspended_ms, is_encrypted, true)),
        };
        // Growing a `Vec` cannot fail, and postcard supports all of these types.
        encoded.unwrap_or_default()
    }

    fn decode(bytes: &[u8]) -> Result<Self, DecodeRowError> {
        match bytes.split_first() {
            // Version 1 did not track path lengths, so assume the maximum.
            Some((1, rest)) => match postcard::take_from_bytes::<(String, u64)>(rest) {
                Ok(((name, created_ms), [])) => Ok(Self {
                    path_bytes_max: PATH_BYTES_MAX as u16,
                    path_depth_max: PATH_DEPTH_MAX as u16,
                    ..Self::new(&name, created_ms)
                }),
                Ok(_) | Err(_) => Err(DecodeRowError::Damaged { row: Self::NAME }),
            },
            Some((2, rest)) => match postcard::take_from_bytes(rest) {
                Ok((v2_fields, [])) => Ok(Self::from_v2_fields(v2_fields, None)),
                Ok(_) | Err(_) => Err(DecodeRowError::Damaged { row: Self::NAME }),
            },
            Some((3, rest)) => match postcard::take_from_bytes(rest) {
                Ok(((v2_fields, suspended_ms), [])) => Ok(Self::from_v2_fields(v2_fields, suspended_ms)),
                Ok(_) | Err(_) => Err(DecodeRowError::Damaged { row: Self::NAME }),
            },
            Some((4, rest)) => match postcard::take_from_bytes(rest) {
                Ok(((v2_fields, suspended_ms, is_encrypted), [])) => {
                    Ok(Self { is_encrypted, ..Self::from_v2_fields(v2_fields, suspended_ms) })
                }
                Ok(_) | Err(_) => Err(DecodeRowError::Damaged { row: Self::NAME }),
            },
            Some((5, rest)) => match postcard::take_from_bytes(rest) {
                Ok(((v2_fields, suspended_ms, is_encrypted, has_bucket_settings), [])) => Ok(Self {
                    is_encrypted,
                    has_bucket_settings,
                    ..Self::from_v2_fields(v2_fields, suspended_ms)
                }),
                Ok(_) | Err(_) => Err(DecodeRowError::Damaged { row: Self::NAME }),
            },
            Some((6, rest)) => match postcard::take_from_bytes(rest) {
                Ok(((v5_fields, trash_keep_ms, is_capturing), [])) => {
                    let (v2_fields, suspended_ms, is_encrypted, has_bucket_settings) = v5_fields;
                    Ok(Self {
                        is_encrypted,
                        has_bucket_settings,
                        trash_keep_ms,
                        is_capturing,
                        ..Self::from_v2_fields(v2_fields, suspended_ms)
                    })
                }
                Ok(_) | Err(_) => Err(DecodeRowError::Damaged { row: Self::NAME }),
            },
            Some((7, rest)) => decode_fields(Self::NAME, rest),
            Some((8, rest)) => {
                let (row, is_audited) = decode_fields(Self::NAME, rest)?;
                Ok(Self { is_audited, ..row })
            }
            Some((9, rest)) => {
                let (row, is_audited, quota_depth_max) = decode_fields(Self::NAME, rest)?;
                Ok(Self { is_audited, quota_depth_max, ..row })
            }
            Some((10, rest)) => {
                let (row, is_audited, quota_depth_max, has_mirror_fences) = decode_fields(Self::NAME, rest)?;
                Ok(Self { is_audited, quota_depth_max, has_mirror_fences, ..row })
            }
            Some((11, rest)) => {
                let (row, is_audited, quota_depth_max, has_mirror_fences, weight) =
                    decode_fields(Self::NAME, rest)?;
                Ok(Self { is_audited, quota_depth_max, has_mirror_fences, weight, ..row })
            }
            _ => decode_current(bytes),
        }
    }
}

/// A tenant's pending directory renames.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct PendingRenamesRow {
    /// No two overlap. The background job works on the first.
    pub moves: Vec<PendingRename>,
}

/// A pending rename: the directory has its new name, but its rows are still being moved.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingRename {
    /// The old path, with its slash.
    pub from: String,
    /// The new path, with its slash.
    pub to: String,
    /// The cursor, relative to `from` and `to`. Rows from here onwards are still under the old path.
    pub next: Vec<u8>,
}

/// A tenant's key: a named bearer token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyRow {
    /// The hash of the current secret, which identifies its token row.
    pub token: TokenHash,
    /// As in the token's row.
    pub principal: PrincipalId,
    /// As in the token's row.
    pub administrator: bool,
    /// As in the token's row.
    pub access: Access,
    /// The creation time, in ms.
    pub created_ms: u64,
    /// The secret's access key id. `None` for a secret that predates such ids.
    pub id: Option<KeyId>,
    /// The key is invalid from this time on, in ms.
    pub ends_ms: Option<u64>,
    /// Previous secrets that may still be valid.
    pub previous: Vec<OldSecret>,
    /// The token rows of all its secrets have a copy.
    #[serde(skip)]
    pub is_disabled: bool,
    /// See [`hay_metadata::keys::KEY_USE_PRECISION_MS`].
    #[serde(skip)]
    pub last_used_ms: Option<u64>,
    /// As in the token's row.
    #[serde(skip)]
    pub policy: Option<KeyId>,
}

/// A secret that was replaced by a rotation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct OldSecret {
    /// The hash of the secret, which identifies its token row.
    pub token: TokenHash,
    /// As in [`KeyRow::id`].
    pub id: Option<KeyId>,
    /// The secret is invalid from this time on, in ms.
    pub ends_ms: u64,
}

impl KeyRow {
    /// All of the key's secrets that may be valid.
    pub fn secrets(&self) -> impl Iterator<Item = (&TokenHash, Option<KeyId>)> {
        [(&self.token, self.id)].into_iter().chain(self.previous.iter().map(|old| (&old.token, old.id)))
    }
}

/// The key of the `AccessKeyRow` for an access key id.
pub fn access_key(id: KeyId) -> Key {
    key(Family::AccessKey, &[id.as_bytes()])
}

/// An encrypted copy of a secret, for verifying request signatures, which needs the secret itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessKeyRow {
    /// Identifies the token row, which holds the principal and the expiry.
    pub token: TokenHash,
    pub encrypted: EncryptedSecret,
}

/// The key of the [`UsedNameRow`] for an imported access key id.
pub fn imported_access_key(id: KeyId) -> Key {
    key(Family::ImportedAccessKey, &[id.as_bytes()])
}

/// The key of the permanent, empty row for a secret that an imported key no longer has.
pub fn replaced_secret(token: &TokenHash) -> Key {
    key(Family::ReplacedSecret, &[&token.0])
}

/// The key of the [`UsedNameRow`] for a bucket that was created by configuration.
pub fn initial_bucket(name: &str) -> Key {
    key(Family::InitialBucket, &[name.as_bytes()])
}

/// A name that cannot be used again. The row outlives its key or bucket, and their tenant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsedNameRow {
    pub name: String,
}

/// A deleted tenant whose data is still being removed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedTenantRow {
    /// The former name. Another tenant may have it now.
    pub name: String,
    /// The creation time, in ms.
    pub created_ms: u64,
    /// The deletion time, in ms.
    pub deleted_ms: u64,
}

/// What open resumable and multipart uploads count against a quota, besides their data. Each upload stores its
/// own part of the tree's total. That is zero for an upload from before state-machine version 15.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct UploadUsage {
    pub uploads: u64,
    pub metadata_bytes: u64,
}

impl UploadUsage {
    pub fn is_zero(&self) -> bool {
        *self == Self::default()
    }

    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        Self {
            uploads: self.uploads.saturating_add(other.uploads),
            metadata_bytes: self.metadata_bytes.saturating_add(other.metadata_bytes),
        }
    }

    #[must_use]
    pub fn minus(self, other: Self) -> Self {
        Self {
            uploads: self.uploads.saturating_sub(other.uploads),
            metadata_bytes: self.metadata_bytes.saturating_sub(other.metadata_bytes),
        }
    }
}

/// The counter of a tenant whose quota counts distinct bytes: see [`crate::contents::distinct`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DistinctUsage {
    /// The total size of the tenant's contents before `next`.
    pub bytes: u64,
    /// Where the initial scan continues, or `None` once it is complete.
    pub next: Option<ContentHash>,
}

impl DistinctUsage {
    /// Whether the initial scan has passed this content.
    pub fn covers(&self, hash: &ContentHash) -> bool {
        self.next.is_none_or(|next| hash.0 < next.0)
    }
}

/// A tenant's usage and quota.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct UsageRow {
    /// The sum of its files' sizes.
    pub logical_bytes: u64,
    /// Number of files.
    pub files: u64,
    /// Number of directories, excluding the root.
    pub directories: u64,
    /// Bytes of uploads in progress, that is, of unpublished manifests.
    pub uploading_bytes: u64,
    pub quota: Quota,
    /// Usage over time: see [`crate::features::charging`].
    pub meter: Option<Meter>,
    pub open: UploadUsage,
    #[serde(skip)]
    pub distinct: Option<DistinctUsage>,
    /// The sum of the tenant's [`super::uploads::DuplicatesRow`]s, which can outlast `distinct`.
    #[serde(skip)]
    pub duplicate_bytes: u64,
    /// The size of the files in sets with [`super::saved::Accounting::Exempt`]. It is not part of `logical_bytes`.
    #[serde(skip)]
    pub exempt_bytes: u64,
}

impl UsageRow {
    /// The bytes that count against the quota, including uploads, or `None` while it counts logical bytes.
    pub fn distinct_bytes(&self) -> Option<u64> {
        let distinct = self.distinct.filter(|distinct| distinct.next.is_none())?;
        let bytes = distinct.bytes.saturating_add(self.duplicate_bytes);
        if self.exempt_bytes == 0 {
            return Some(bytes);
        }
        // Exempt files may share their contents with others, so an unlimited credit would lift the quota.
        let credit = self.exempt_bytes.min(self.quota.hard_bytes.unwrap_or_default());
        Some(bytes.saturating_sub(credit).min(self.logical_bytes.saturating_add(self.uploading_bytes)))
    }
}

impl Row for UsageRow {
    const NAME: &'static str = "usage";
    const VERSION: u8 = 6;
    hot_row!(Usage);

    /// Uses the oldest version that can hold the row, so that old logs replay to the same bytes.
    fn encode(&self) -> Vec<u8> {
        let Self { logical_bytes, files, directories, uploading_bytes, quota, meter, open, .. } = self;
        let v5_fields = (self.distinct, self.duplicate_bytes);
        let start = |version| {
            let mut bytes = Vec::with_capacity(160);
            bytes.push(version);
            bytes
        };
        let v2_fields = (logical_bytes, files, directories, uploading_bytes, quota);
        let encoded = match meter {
            _ if self.exempt_bytes > 0 => return encode_fields(6, &(self, v5_fields, self.exempt_bytes), 0),
            _ if v5_fields != (None, 0) => return encode_fields(5, &(self, v5_fields), 0),
            _ if !open.is_zero() => return encode_fields(4, self, 0),
            None => encode_after(start(2), &v2_fields),
            Some(_) => encode_after(start(3), &(v2_fields, meter)),
        };
        // Growing a `Vec` cannot fail, and postcard supports all of these types.
        encoded.unwrap_or_default()
    }

    fn decode(bytes: &[u8]) -> Result<Self, DecodeRowError> {
        match bytes.split_first() {
            // Version 1 had no quotas.
            Some((1, rest)) => match postcard::take_from_bytes(rest) {
                Ok(((logical_bytes, files, directories), [])) => {
                    Ok(Self { logical_bytes, files, directories, ..Self::default() })
                }
                Ok(_) | Err(_) => Err(DecodeRowError::Damaged { row: Self::NAME }),
            },
            Some((2, rest)) => match postcard::take_from_bytes(rest) {
                Ok(((logical_bytes, files, directories, uploading_bytes, quota), [])) => {
                    Ok(Self { logical_bytes, files, directories, uploading_bytes, quota, ..Self::default() })
                }
                Ok(_) | Err(_) => Err(DecodeRowError::Damaged { row: Self::NAME }),
            },
            Some((3, rest)) => match postcard::take_from_bytes(rest) {
                Ok(((logical_bytes, files, directories, uploading_bytes, quota, meter), [])) => Ok(Self {
                    logical_bytes,
                    files,
                    directories,
                    uploading_bytes,
                    quota,
                    meter,
                    ..Self::default()
                }),
                Ok(_) | Err(_) => Err(DecodeRowError::Damaged { row: Self::NAME }),
            },
            Some((4, rest)) => decode_fields(Self::NAME, rest),
            Some((5, rest)) => {
                let (row, distinct, duplicate_bytes) = decode_fields(Self::NAME, rest)?;
                Ok(Self { distinct, duplicate_bytes, ..row })
            }
            Some((6, rest)) => {
                let (row, distinct, duplicate_bytes, exempt_bytes) = decode_fields(Self::NAME, rest)?;
                Ok(Self { distinct, duplicate_bytes, exempt_bytes, ..row })
            }
            _ => decode_current(bytes),
        }
    }
}

impl Row for KeyRow {
    const NAME: &'static str = "tenant-key";
    const VERSION: u8 = 4;

    /// A row without the newer fields is still encoded as version 1, so that old logs
    /// replay to the same bytes.
    fn encode(&self) -> Vec<u8> {
        let Self { token, principal, administrator, access, created_ms, is_disabled, last_used_ms, .. } =
            *self;
        if self.policy.is_some() {
            encode_fields(4, &(self, is_disabled, last_used_ms, self.policy), 0)
        } else if is_disabled || last_used_ms.is_some() {
            encode_fields(3, &(self, is_disabled, last_used_ms), 0)
        } else if self.id.is_some() || self.ends_ms.is_some() || !self.previous.is_empty() {
            encode_fields(2, self, 0)
        } else {
            encode_fields(1, &(token, principal, administrator, access, created_ms), 0)
        }
    }

    fn decode(bytes: &[u8]) -> Result<Self, DecodeRowError> {
        match bytes.split_first() {
            // Version 1 had a single secret, without an id or an expiry.
            Some((1, rest)) => match postcard::take_from_bytes(rest) {
                Ok(((token, principal, administrator, access, created_ms), [])) => Ok(Self {
                    token,
                    principal,
                    administrator,
                    access,
                    created_ms,
                    id: None,
                    ends_ms: None,
                    previous: Vec::new(),
                    is_disabled: false,
                    last_used_ms: None,
                    policy: None,
                }),
                Ok(_) | Err(_) => Err(DecodeRowError::Damaged { row: Self::NAME }),
            },
            Some((2, rest)) => decode_fields(Self::NAME, rest),
            Some((3, rest)) => {
                let (row, is_disabled, last_used_ms) = decode_fields(Self::NAME, rest)?;
                Ok(Self { is_disabled, last_used_ms, ..row })
            }
            Some((4, rest)) => {
                let (row, is_disabled, last_used_ms, policy) = decode_fields(Self::NAME, rest)?;
                Ok(Self { is_disabled, last_used_ms, policy, ..row })
            }
            _ => decode_current(bytes),
        }
    }
}

impl Row for AccessKeyRow {
    const NAME: &'static str = "access-key";
}

impl Row for UsedNameRow {
    const NAME: &'static str = "used-name";
}

impl Row for DeletedTenantRow {
    const NAME: &'static str = "deleted-tenant";
}

impl Row for PendingRenamesRow {
    const NAME: &'static str = "pending-renames";
}
