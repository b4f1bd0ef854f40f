//! The limits of this crate.

use std::time::Duration;

/// Size of a PEM file. A bundle of all public certificate authorities takes about a quarter of this.
pub const PEM_FILE_BYTES_MAX: u64 = 1 << 20;
/// Interval at which certificate files are checked for changes.
pub const RELOAD_INTERVAL: Duration = Duration::from_secs(1);
