//! The limits of this crate.

use std::time::Duration;

/// The length of a bucket's URL or endpoint. With `DETAIL_CHARS_MAX`, it bounds the length of errors.
pub(crate) const URL_BYTES_MAX: usize = 512;
/// The length of a region's name, which becomes one label of a host name.
pub(crate) const REGION_BYTES_MAX: usize = 63;
/// The length of a storage class's name.
pub(crate) const STORAGE_CLASS_BYTES_MAX: usize = 32;
/// The size of a Google service account key file, or of an AWS credentials file. Real ones have about 2 KiB.
pub(crate) const KEY_FILE_BYTES_MAX: u64 = 64 << 10;

/// How long credentials are used before their source is consulted again.
pub(crate) const CREDENTIALS_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a request waits for a refresh if it has usable credentials. It is below `GET_TIMEOUT`.
pub(crate) const CREDENTIALS_WAIT: Duration = Duration::from_millis(500);
/// The time for one refresh of the credentials.
pub(crate) const CREDENTIALS_REFRESH_TIMEOUT: Duration = Duration::from_secs(10);
/// The validity that temporary credentials have left at least, if object_store still returns them from its cache.
pub(crate) const CREDENTIALS_VALIDITY_MIN: Duration = Duration::from_secs(240);
/// The validity that they have left at most, once object_store tries to refresh them.
pub(crate) const CREDENTIALS_GRACE: Duration = Duration::from_secs(300);

/// How much of an error response is searched for its error code.
pub(crate) const ERROR_BODY_BYTES_MAX: usize = 4 << 10;
/// The length of a server's error code, such as `NoSuchBucket`.
pub(crate) const ERROR_CODE_BYTES_MAX: usize = 48;
/// How much of an operating system's or TLS library's message an error quotes.
pub(crate) const DETAIL_CHARS_MAX: usize = 200;

/// The size of a server's claim. Real ones have about 100 bytes.
pub(crate) const CLAIM_BYTES_MAX: u64 = 1 << 10;
/// How long an upload or delete waits for the server's claim. A moved server takes half a minute to get it.
pub(crate) const CLAIM_WAIT_MAX: Duration = Duration::from_secs(60);

/// Gets in flight.
pub(crate) const GETS_IN_FLIGHT_MAX: usize = 64;
/// Puts, lists and deletes in flight.
pub(crate) const OTHER_CALLS_IN_FLIGHT_MAX: usize = 16;
/// Deletes in flight for one call. It is below `OTHER_CALLS_IN_FLIGHT_MAX`, so that a purge cannot block
/// uploads.
pub(crate) const DELETES_IN_FLIGHT_MAX: usize = 8;

/// The time for a get of a small range, with its retries. A client is waiting for it.
pub(crate) const GET_TIMEOUT: Duration = Duration::from_millis(2500);
/// The additional time for each MiB of a get.
pub(crate) const GET_TIMEOUT_PER_MIB: Duration = Duration::from_secs(1);
/// The time for a small put or a delete, with its retries.
pub(crate) const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// The additional time for each MiB of a put.
pub(crate) const PUT_TIMEOUT_PER_MIB: Duration = Duration::from_secs(3);
/// The time for all pages of one volume's listing.
pub(crate) const LIST_TIMEOUT: Duration = Duration::from_secs(30);
/// The objects in one page of a listing, as S3 and Google return them.
pub(crate) const LIST_PAGE_OBJECTS: usize = 1_000;
/// How much longer each MiB of the off-site copy may take, because its bucket is far away.
pub(crate) const OFFSITE_TIMEOUT_FACTOR: u64 = 8;
/// The time to connect, after the name lookup. It is below `GET_TIMEOUT`, so that a get can try a second address.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_millis(1500);
/// How long an unused connection is kept. S3 closes its end after about 20 seconds.
pub(crate) const IDLE_CONNECTION_TIMEOUT: Duration = Duration::from_secs(15);

/// Retries of one request after a transport error, a server error, a conflict or throttling.
pub(crate) const RETRIES_MAX: usize = 3;
/// The pause before the first retry.
pub(crate) const RETRY_PAUSE_MIN: Duration = Duration::from_millis(50);
/// The longest pause between retries.
pub(crate) const RETRY_PAUSE_MAX: Duration = Duration::from_millis(400);

/// The first pause of a long job whose call has failed after its retries.
pub(crate) const BACKOFF_PAUSE_MIN: Duration = Duration::from_millis(250);
/// The longest such pause.
pub(crate) const BACKOFF_PAUSE_MAX: Duration = Duration::from_secs(15);
/// The shortest interval between two notices that a long job is waiting for the bucket.
pub(crate) const BACKOFF_NOTICE_INTERVAL: Duration = Duration::from_secs(30);

/// Consecutive failures that open a circuit breaker.
pub(crate) const BREAKER_FAILURES: u32 = 5;
/// The interval between the trial calls that an open circuit breaker lets through.
pub(crate) const BREAKER_TRIAL_INTERVAL: Duration = Duration::from_secs(1);
