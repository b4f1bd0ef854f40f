//! The limits that both the gateway and the filer enforce. Most are those of S3 multipart uploads.

/// The highest part number.
pub const PART_NUMBER_MAX: u16 = 10_000;
/// Bytes in each part of an object but the last.
pub const PART_BYTES_MIN: u64 = 5 << 20;
/// Bytes in a part.
pub const PART_BYTES_MAX: u64 = 5 << 30;
/// Chunks in a [`crate::s3::ChunkBatch`]. Changing this value needs a new state-machine version.
pub const BATCH_CHUNKS_MAX: usize = 1_024;
/// Tenants in one [`crate::requests::TenantStates`].
pub const TENANT_STATES_MAX: usize = 256;
