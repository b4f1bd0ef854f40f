//! The limits of this crate. Limits that several crates share are in `hay_common::limits`.

use std::time::Duration;

/// Chunks of one stream that are in memory at once, being read or sent.
pub const STREAM_CHUNKS_IN_FLIGHT: usize = 4;

/// How long the upload of a stream stays open after its command was killed. It counts against the quota
/// until then.
pub const STREAM_UPLOAD_TTL: Duration = Duration::from_secs(3_600);

/// Interval at which the upload of an idle stream is renewed. Well below [`STREAM_UPLOAD_TTL`].
pub const STREAM_RENEW_INTERVAL: Duration = Duration::from_secs(600);

/// Interval at which an empty non-blocking stream is polled.
pub const STREAM_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Linux's limit on the value of an extended attribute, and on a file's list of attribute names.
pub const EXTENDED_ATTRIBUTE_BYTES_MAX: usize = 64 << 10;

/// Maximum files and directories on each side of `hay sync`, which holds both listings in memory.
pub const SYNC_ENTRIES_MAX: usize = 5_000_000;

/// `hay sync --delete` asks before it halves a target with more files than this.
pub const SYNC_UNGUARDED_FILES_MAX: usize = 20;

/// `hay sync` remembers a comparison only if the local file is this old. File times are as coarse as 2 s.
pub const SYNC_FILE_AGE_MIN: Duration = Duration::from_secs(3);

/// How long the remembered comparisons of a sync command are kept after their last change.
pub const SYNC_CACHE_AGE_MAX: Duration = Duration::from_hours(90 * 24);

/// Maximum concurrent transfers. More would only queue at the server.
pub const JOBS_MAX: usize = 256;

/// A download fails if the file keeps being replaced and this many versions were tried.
pub const DOWNLOAD_VERSIONS_MAX: u32 = 5;

/// Largest file that is transferred in a batch.
pub const BATCH_FILE_BYTES_MAX: u64 = 256 << 10;

/// Files in one batch.
pub const BATCH_FILES_MAX: usize = 128;

/// A batch is full once it has this much data.
pub const BATCH_BYTES: u64 = 2 << 20;

/// Full batches that one command holds in memory, whatever `--jobs` is.
pub const BATCHES_IN_FLIGHT_MAX: usize = 16;

/// How long a batch waits for its next file.
pub const BATCH_DELAY: Duration = Duration::from_millis(3);

/// After a batch has failed, this many files are transferred singly. The server may be overloaded, or limit the rate.
pub const BATCH_PAUSE_FILES: usize = 2_048;

/// Size of an *anchor*: a sample of a stored chunk, which is searched for in a local file.
pub const ANCHOR_BYTES: u64 = 1 << 10;

/// Anchors that are fetched at once.
pub const ANCHORS_PER_FETCH: usize = 8;

/// Occurrences of one anchor at which the chunk is hashed. Repetitive data has many.
pub const ANCHOR_CANDIDATES_MAX: usize = 2;

/// An anchor is searched for at least this far on each side of its expected position.
pub const ANCHOR_SEARCH_BYTES_MIN: u64 = 8 << 20;

/// The search for matching chunks before a found one ends after this many consecutive differences.
pub const MATCH_MISSES_MAX: usize = 3;

/// A file is sent whole unless its base saves this percentage, because its chunks then follow the directory's policy.
pub const DELTA_REUSE_PERCENT_MIN: u64 = 10;

/// Local files that are opened, hashed or synced at once. Each takes a thread and a few file descriptors.
pub const DISK_TASKS_MAX: usize = 32;

/// How far a block is looked for in the base, to each side of the chunk's expected position.
pub const BLOCK_WINDOW_BYTES: u64 = 16 << 20;
/// The comparison of blocks stops after this many bytes in a row without a match.
pub const BLOCK_MISS_BYTES_MAX: u64 = 32 << 20;
/// A chunk with a smaller share of matching blocks counts as having no match.
pub const BLOCK_MATCH_PERCENT_MIN: u64 = 2;

/// Memory for the added and removed files among which `hay diff` looks for renames at one time.
pub const RENAME_CANDIDATES_BYTES_MAX: usize = 64 << 20;

/// Maximum failures listed in the summary of a recursive command. All are counted and printed to stderr.
pub const FAILURES_LISTED_MAX: usize = 1_000;

/// How many files a directory walk, and with it the expected total, may run ahead of their transfers.
pub const WALK_QUEUE_MAX: usize = 16_384;

/// Minimum share of a bandwidth limit per transfer, because the server times out much slower clients.
pub const TRANSFER_BYTES_PER_S_MIN: u64 = 32 << 10;

/// After this many consecutive batches have failed, `hay cp -r` copies the remaining files singly.
pub const COPY_BATCH_FAILURES_MAX: usize = 3;

/// Chunks that one copier has in memory on their way between two stores, over all files.
pub const COPY_CHUNKS_IN_FLIGHT: usize = 8;

/// A smaller chunk is copied whole, because its block lists would cost two round trips.
pub const COPY_MATCHED_CHUNK_BYTES_MIN: u64 = 64 << 10;

/// Interval at which a copy renews the handle on its source, which lasts five minutes.
pub const COPY_HANDLE_RENEW_INTERVAL: Duration = Duration::from_secs(60);

/// Maximum changed paths, and renames, that a mirror remembers. After more, it compares both directories.
pub const MIRROR_HINTS_MAX: usize = 100_000;
/// Maximum failing paths that a mirror remembers. It finds the others by comparing both directories.
pub const MIRROR_FAILURES_MAX: usize = 10_000;
/// Failing paths that a mirror retries at a time. New changes wait meanwhile.
pub const MIRROR_RETRY_PATHS_MAX: usize = 64;
/// A mirror's pause before its first retry, and between attempts to reach a store.
pub const MIRROR_RETRY_DELAY_MIN: Duration = Duration::from_secs(1);
/// A mirror's longest pause between retries.
pub const MIRROR_RETRY_DELAY_MAX: Duration = Duration::from_secs(60);
/// How long one request of an idle mirror waits for a change.
pub const MIRROR_POLL_WAIT: Duration = Duration::from_secs(25);
/// A following mirror adds up the deletions of this period.
pub const MIRROR_DELETE_WINDOW_MINUTES: u64 = 60;
/// Maximum recently created files whose deletion a mirror does not count.
pub const MIRROR_YOUNG_FILES_MAX: usize = 100_000;
/// Maximum failing paths in a mirror's status.
pub const MIRROR_FAILURES_REPORTED_MAX: usize = 100;
/// A following mirror copies larger files beside its rounds. Only those are worth a base under another name.
pub const MIRROR_SMALL_FILE_BYTES_MAX: u64 = BATCH_FILE_BYTES_MAX;
/// Larger files have their own lane in a mirror's queue.
pub const MIRROR_MEDIUM_FILE_BYTES_MAX: u64 = 8 << 20;
/// Maximum files of the target that a mirror remembers as bases.
pub const MIRROR_BASES_MAX: usize = 100_000;
/// A mirror guesses a base with other content only for a file of this size, because a guess costs requests.
pub const MIRROR_GUESS_BYTES_MIN: u64 = 1 << 20;
/// The size of a guessed base differs from the file's by at most this percentage.
pub const MIRROR_BASE_SIZE_PERCENT: u64 = 25;
/// An idle mirror renews the position in its target after this time, so that the position does not expire.
pub const MIRROR_POSITION_AGE_MAX: Duration = Duration::from_hours(1);
/// Maximum size of a mirror's state file.
pub const MIRROR_STATE_BYTES_MAX: u64 = 64 << 10;

/// A download uses a base only for a larger file. Smaller ones take one request, or a share of one.
pub const DOWNLOAD_BASE_BYTES_MIN: u64 = BATCH_FILE_BYTES_MAX;

/// A download is compressed only for a larger file, because that takes a request more.
pub const DOWNLOAD_COMPRESSION_BYTES_MIN: u64 = 1 << 20;

/// A shorter chunk is downloaded with its neighbours, because its blocks would take two requests of their own.
pub const PATCH_CHUNK_BYTES_MIN: u64 = 64 << 10;

/// Block lists that one upload or download requests at once.
pub const BLOCK_LISTS_IN_FLIGHT_MAX: usize = 4;

/// A loopback address counts as a tunnel if one of the concurrent reads is slower than this.
pub const LOOPBACK_BYTES_PER_S_MIN: u64 = 8 << 20;

/// A shorter read says nothing about the link.
pub const LOOPBACK_SAMPLE_TIME_MIN: Duration = Duration::from_millis(250);

/// Size of the first reads from a loopback address.
pub const LOOPBACK_SAMPLE_BYTES: u64 = 2 << 20;

/// Up to this size, an upload does not compare a file with the one that it replaces. A delta takes several requests.
pub const DELTA_FILE_BYTES_MIN: u64 = 1 << 20;

/// Fewer changed bytes than this are sent without asking for the base's blocks.
pub const BLOCK_SEARCH_BYTES_MIN: u64 = 32 << 10;

/// Ranges of a base that one upload remembers, at 24 bytes each. The rest of the file is sent.
pub const SHARED_RANGES_MAX: usize = 1 << 20;

/// A smaller file is sent in one plain request, because compression would not repay an upload's further requests.
pub const COMPRESSED_FILE_BYTES_MIN: u64 = 4 << 20;

/// How long a promotion waits for the source to become read-only.
pub const FAILOVER_SOURCE_TIMEOUT: Duration = Duration::from_secs(10);

/// Interval at which a failover checks whether the mirror has caught up, or a snapshot is complete.
pub const FAILOVER_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Concurrent requests with which a failover reads the labels of a directory's files.
pub const FAILOVER_LABEL_REQUESTS_MAX: usize = 8;
