//! The limits of this crate. Limits that several crates share are in `hay_common::limits`.

/// Maximum length of a profile's name. A token is longer, so it cannot become a name by mistake.
pub const PROFILE_NAME_BYTES_MAX: usize = 64;

/// Maximum size of an error response body.
pub const ERROR_BYTES_MAX: usize = 64 << 10;

/// Maximum size of a JSON response. Fits a page of 10,000 entries with the longest paths and attributes.
pub const JSON_BYTES_MAX: usize = 64 << 20;

/// Size limit for a credentials file, which has two or three lines.
pub const CREDENTIALS_BYTES_MAX: u64 = 64 << 10;

/// Maximum size of one record of a batch read: a file of 1 MiB and its description.
pub const BATCH_RECORD_BYTES_MAX: usize = (1 << 20) + (128 << 10);
