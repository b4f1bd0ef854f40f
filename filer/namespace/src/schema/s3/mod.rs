//! Keys and values of the S3 API. See [`crate::s3`].

pub mod buckets;
pub mod multipart;
pub mod objects;

/// First state-machine version with the S3 API.
pub const SINCE: u8 = 8;

/// First state-machine version in which S3 and the native API agree on access, names and checksums. The changes
/// are listed in `schema/state_version.rs`.
pub const AGREEMENT_SINCE: u8 = 11;
