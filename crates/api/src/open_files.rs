//! Locks, handles and the other requests of a client that keeps files open.
//!
//! - In a rename with the option `edit`, a file without a content type gets that of the replaced file, or else the
//!   one that its name suggests.
//! - A version that handles keep counts once against the quota, for all readers. A revocation, or a change to the
//!   tree's users or members, frees the quota of up to 500 handles at once. The others end when they are not renewed.

use hay_common::encryption::Encryption;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The request header with the options of a write.
pub const WRITE_OPTIONS_HEADER: &str = "x-haystore-write";
/// With this request header, a write fails with `is_link` instead of following a link. It is not an option of
/// [`WRITE_OPTIONS_HEADER`], because batches refuse that header.
pub const NO_FOLLOW_HEADER: &str = "x-haystore-no-follow";
/// The value of [`NO_FOLLOW_HEADER`] with which a change also fails instead of entering a shared namespace.
pub const NO_FOLLOW_MOUNTS: &str = "mounts";

/// A lock on an inclusive range of bytes. It may lie beyond the end of the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LockRange {
    pub first: u64,
    pub last: u64,
    /// An exclusive lock needs write access, and conflicts with all others.
    pub exclusive: bool,
}

/// Replaces all locks of one holder on a file, and renews their lease for 30 seconds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LockRequest {
    pub path: String,
    /// The file's ID, to which the locks belong.
    pub id: String,
    /// A random number that identifies the lease.
    pub holder: u64,
    /// 0 until the first lock is granted, and then higher in each request.
    #[serde(default)]
    pub sequence: u64,
    /// At most 64 ranges. An empty list ends the lease.
    pub ranges: Vec<LockRange>,
    /// Allows locks on a file that was at `path`, and has been removed.
    #[serde(default)]
    pub removed: bool,
    /// Only looks for a conflict.
    #[serde(default)]
    pub dry_run: bool,
}

/// The result of a request for locks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct LockResult {
    /// Another holder's lock that prevents the request. If it is set, nothing has changed.
    pub conflict: Option<LockRange>,
}

/// Opens a handle, or renews it for five minutes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct HandleRequest {
    /// A file, or the address of a handle.
    pub path: String,
    /// A random number that identifies the lease.
    pub holder: u64,
    /// The ETag that the file must have.
    pub if_match: Option<String>,
    /// Closes the handle at `path` instead.
    #[serde(default)]
    pub close: bool,
}

/// A version of a file that stays readable for the caller. Both fields are empty once it is closed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Handle {
    /// Replaces the path in reads, and in the sources of copies.
    pub address: String,
    pub etag: String,
}

/// A write that the caller is preparing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct WriteCheckRequest {
    pub path: String,
    /// The size of the file after the write.
    pub size: u64,
    /// What the caller is about to write to other files.
    #[serde(default)]
    pub other_bytes: u64,
    /// The part of `size` that already counts against the quota, in an upload.
    #[serde(default)]
    pub uploaded_bytes: u64,
    /// The write is an append with the option `edit`, which adds nothing to the trash.
    #[serde(default)]
    pub append: bool,
}

/// The write would be accepted now. Nothing is reserved.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct WriteCheckResult {
    /// At least this many further bytes would fit the quota.
    pub spare_bytes: u64,
    /// Whether each write of the file adds a version.
    pub keeps_versions: bool,
    /// The mode in which the file would be stored. Null if no policy applies, in which case it is not encrypted.
    pub encryption: Option<Encryption>,
}

/// A write whose response was lost.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SettleRequest {
    pub path: String,
    pub idempotency_key: String,
}

/// The final outcome of a write.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct SettleResult {
    pub applied: bool,
    /// The ID of the file that the write stored.
    pub id: Option<String>,
    pub etag: Option<String>,
    pub size: Option<u64>,
}
