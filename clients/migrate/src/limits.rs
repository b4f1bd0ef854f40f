//! The limits of a migration.

use std::time::Duration;

use hay_common::retry::RetryPolicy;

/// Maximum size of a response that is read into memory, such as a page of a listing or an IAM export.
pub const DOCUMENT_BYTES_MAX: usize = 16 << 20;
/// Maximum number of headers in a response. AWS's 2 KiB of user metadata can be about 1,000 pairs.
pub const RESPONSE_HEADERS_MAX: usize = 2_048;
/// The filer's limit for the total size of an object's headers such as `Content-Disposition`.
pub const STORED_HEADERS_BYTES_MAX: usize = 8 << 10;
/// How many levels below a key with a backslash are searched for hidden objects. Other keys have no limit.
pub const HIDDEN_LEVELS_MAX: usize = 4;
/// Maximum number of buckets in the source.
pub const BUCKETS_MAX: usize = 10_000;
/// Maximum number of versions of one key, which are planned together.
pub const KEY_VERSIONS_MAX: usize = 100_000;
/// A batch ends with the key that takes it to this many listed or recorded versions.
pub const BATCH_VERSIONS: usize = 4_000;
/// A listing is sorted in pieces of about this many versions.
pub const SORT_VERSIONS: usize = 100_000;
/// Maximum number of such pieces that are merged at once.
pub const SORT_FILES_MAX: usize = 256;
/// Maximum number of parts of one object that are copied at once.
pub const PARTS_IN_FLIGHT: usize = 4;
/// Maximum number of keys that a report names as failed, as left out, and as unverified. It counts the others.
pub const REPORTED_KEYS_MAX: usize = 1_000;
/// A pass ends when this many keys in a row have failed, as they do under a full quota.
pub const CONSECUTIVE_FAILURES_MAX: u32 = 100;
/// Maximum time to open a connection.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum time in which a request neither sends nor receives data.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(120);
/// Retries last about a minute, which covers a restart of either store.
pub const RETRIES: RetryPolicy = RetryPolicy {
    attempts_max: 14,
    initial_delay: Duration::from_millis(100),
    max_delay: Duration::from_secs(10),
};
