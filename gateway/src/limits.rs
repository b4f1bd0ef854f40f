//! The limits of this crate. Limits that several crates share are in `hay_common::limits`.

use std::time::Duration;

use hay_common::limits::{CDC_CHUNK_BYTES_MIN, FILE_CHUNKS_MAX, KIB, MIB};

// ---- HTTP ----

/// Total bytes of a request's headers.
pub const HTTP_HEADER_BYTES_MAX: usize = 32 * KIB;
/// Number of request headers.
pub const HTTP_HEADERS_MAX: usize = 100;
/// Length of the path in `X-Forwarded-Prefix`.
pub const FORWARDED_PREFIX_BYTES_MAX: usize = 256;
/// How long a browser may reuse the answer to a CORS preflight request.
pub const CORS_PREFLIGHT_MAX_AGE: Duration = Duration::from_secs(600);
/// Size of a JSON body.
pub const HTTP_JSON_BYTES_MAX: usize = 64 * KIB;
/// Largest body that counts as small. It is received before any filer call, in a memory pool of its own.
pub const SMALL_BODY_BYTES_MAX: usize = 64 * KIB;
/// The same for a signed S3 request with a declared length. It is below the smallest content-defined chunk.
pub const S3_SMALL_BODY_BYTES_MAX: usize = 256 * KIB;
/// Maximum number of digests of S3 bodies that have a thread, or collect bytes for one. Further bodies are hashed by
/// their receivers.
pub const S3_HASH_WORKERS_MAX: usize = 16;
/// Bytes that are collected before such a thread starts.
pub const S3_HASH_BATCH_BYTES: usize = 256 * KIB;
/// Bytes queued for one of those threads at which reception pauses.
pub const S3_HASH_QUEUE_BYTES_MAX: usize = MIB;
/// The least that a queued frame counts towards [`S3_HASH_QUEUE_BYTES_MAX`].
pub const S3_HASH_FRAME_BYTES_MIN: usize = 16 * KIB;
/// Chunks in flight per upload.
pub const UPLOAD_CHUNKS_IN_FLIGHT: usize = 4;
/// Read-ahead per download.
pub const DOWNLOAD_PREFETCH_BYTES: usize = 2 * MIB;
/// Parts of compressed or encrypted chunks that a download reads and decodes besides the one that it needs next.
pub(crate) const DOWNLOAD_EARLY_PARTS_MAX: usize = 4;
/// The flow-control window of a stream from a volume server. The next plain chunk is opened this long before the
/// current one ends, and is charged this much and one part until its turn.
pub(crate) const DOWNLOAD_EARLY_STREAM_BYTES: usize = 4 * MIB;
/// Memory for reading the next chunk's frame table early: an encrypted frame and its plaintext.
pub(crate) const DOWNLOAD_EARLY_TABLE_BYTES: usize = 2 * DOWNLOAD_PIECE_BYTES;
/// ETags in one `If-Match` or `If-None-Match`.
pub const CONDITION_ETAGS_MAX: usize = 64;
/// Ranges per request. A `Range` header with more is ignored.
pub const RANGES_MAX: usize = 64;
/// Ranges at most this far apart are merged, since the framing of a part is about as long.
pub const RANGE_MERGE_GAP_BYTES: u64 = 128;
/// Paths, and hashes of cached chunks, in one batch read. Also the files in one batch write.
pub const BATCH_PATHS_MAX: usize = 512;
/// Size of a file in a batch. A larger one gains nothing from a batch, and would delay the others.
pub const BATCH_FILE_BYTES_MAX: u64 = MIB as u64;
/// Files that a batch reads at once. Each read holds a request permit while it runs.
pub const BATCH_READS_IN_FLIGHT: usize = 16;

/// Files that a batch writes at once. Each write holds a request permit while it runs.
pub const BATCH_WRITES_IN_FLIGHT: usize = 32;

/// Size of a batch write's body. It is received into one chunk buffer, so it must be less than a chunk.
pub const BATCH_WRITE_BYTES_MAX: usize = 4 * MIB;
/// Size of a batch read's JSON body.
pub const BATCH_JSON_BYTES_MAX: usize = BATCH_READS_IN_FLIGHT * HTTP_JSON_BYTES_MAX;
/// What each range of a recipe or of a read of many ranges counts against the tenant's read limit, at least.
pub(crate) const RANGE_CHARGE_BYTES_MIN: u64 = 8 * KIB as u64;
/// How long the data that a request reads or writes without transferring it may take at the tenant's rate limit. The
/// client hears nothing meanwhile, and several such requests may share the limit.
pub(crate) const CHARGED_WORK_TIME_MAX: Duration = Duration::from_secs(5);
/// Transfer permits of an archive or a batch read, each of which buffers several small files.
pub const MULTI_FILE_TRANSFER_PERMITS: usize = 4;
/// Entries in one batch of an archive. The filer's reply must fit in one message, even if all files are staged.
pub(crate) const ARCHIVE_BATCH_ENTRIES_MAX: usize = 64;
/// Total size of the files in such a batch. A larger file is streamed.
pub(crate) const ARCHIVE_BATCH_BYTES_MAX: usize = MIB;
/// Batches that an archive holds at once.
pub(crate) const ARCHIVE_BATCHES_MAX: usize = 4;
/// Total size of the files that any archive may read ahead regardless of the download budget.
pub(crate) const ARCHIVE_OWN_BYTES_MAX: usize = 3 * DOWNLOAD_PIECE_BYTES;
/// Memory for the indexes of the zip archives in flight. Each entry takes about 100 bytes. Tenants within their
/// equal share can take as much again.
pub const ARCHIVE_INDEX_BYTES_MAX: usize = 16 * MIB;
/// Minimum rate of a request body. A slower body loses its buffer.
pub const BODY_BYTES_PER_S_MIN: u64 = 4 * KIB as u64;
/// Window over which the minimum rate is measured.
pub const BODY_RATE_WINDOW: Duration = Duration::from_secs(30);
/// Length of a bearer token.
pub const TOKEN_BYTES_MAX: usize = 512;
/// How long a graceful shutdown waits for requests in flight.
pub const SHUTDOWN_GRACE: Duration = Duration::from_secs(30);

// ---- HTTPS ----

/// Time from accepting a connection to the end of its TLS handshake.
pub const TLS_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Bytes that an HTTPS connection may receive besides [`HTTP_SHORT_HEADERS_BYTES`]: a handshake, and one
/// record, which must arrive completely before the headers in it can be read.
pub const TLS_HEAD_OVERHEAD_BYTES: usize = 20 * KIB;
/// Bytes of a plain HTTP request to the HTTPS port that are discarded, so that the client sees the response.
pub const PLAIN_HTTP_DRAIN_BYTES_MAX: u64 = 64 * MIB as u64;
/// Time for which such a request is discarded.
pub const PLAIN_HTTP_DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

// ---- gateway buffers ----

/// Percentage of the chunk budget for buffers that grow as data arrives. What no pool takes is divided into
/// slots, each of which fits one whole chunk.
pub const CHUNK_BUDGET_GROWING_PERCENT: usize = 25;
/// Percentage of the chunk budget for compression and encryption output. It is taken from the slots.
pub const CHUNK_BUDGET_CODEC_PERCENT: usize = 12;
/// Total size of the chunk buffers kept for reuse, within the budget.
pub const CHUNK_BUFFERS_SPARE_BYTES_MAX: usize = 32 * MIB;
/// The smallest chunk buffer that is reused. Larger ones are reused if their size is a power of two.
pub const CHUNK_BUFFER_REUSED_BYTES_MIN: usize = MIB;
/// Spare buffers are freed after being unused for this long.
pub const CHUNK_BUFFERS_SPARE_TTL: Duration = Duration::from_secs(1);
/// Maximum concurrent encoding threads, and also decoding threads. Each needs a context of about 200 KiB
/// besides its data. Also the number of contexts kept for reuse.
pub const CODEC_CONTEXTS_MAX: usize = 8;
/// Under memory pressure, a body that has been idle for this long may be evicted if it cannot be spilled.
pub const BODY_EVICT_AFTER_IDLE: Duration = Duration::from_secs(1);
/// Under memory pressure, a body that has been idle for this long may be spilled or moved out of its slot. It
/// keeps its data.
pub const BODY_SPILL_AFTER_IDLE: Duration = Duration::from_millis(10);
/// Size of the one buffer that any download may hold regardless of the budget. Shorter ranges are read at
/// once.
pub const DOWNLOAD_PIECE_BYTES: usize = 64 * KIB;
/// A client that reads at least this fast may hold read-ahead memory. It takes a part within 100 ms.
pub const DOWNLOAD_FAST_BYTES_PER_S: u64 = 10 * MIB as u64;
/// A client that sends more slowly than this keeps its data on disk while others wait for memory.
pub const UPLOAD_FAST_BYTES_PER_S: u64 = 4 * MIB as u64;
/// Concurrent reads from one server of the cold tier, which is what that server sends to its bucket at once.
pub const COLD_READS_MAX: usize = 64;
/// How many of them one call with several ranges counts as, which is what the server sends at once for that call.
pub(crate) const COLD_READS_PER_CALL_MAX: usize = 8;
/// Response data that the kernel accepts beyond what it has sent. Without this limit, it would buffer several MiB
/// for each slow client, which would make that client look fast.
pub const TCP_UNSENT_BYTES_MAX: u32 = 256 * KIB as u32;
/// Default size of a separate gateway's read cache.
pub const READ_CACHE_BYTES: usize = 64 * MIB;
/// How long the read cache serves a needle before it reads it again.
pub const READ_CACHE_AGE_MAX: Duration = Duration::from_secs(10);
/// What the read cache charges for a needle besides its data.
pub const READ_CACHE_ENTRY_BYTES: usize = 512;
/// The number of uncached needles whose last read is remembered. Each takes about 130 bytes.
pub const READ_CACHE_CANDIDATES_MAX: usize = 16_384;
/// Manifest entries that all downloads together may prefetch, so that a large file can be read to its end
/// even if it is deleted meanwhile. Covers 512 GiB of data in about 9 MiB.
pub const DOWNLOAD_PREFETCH_CHUNKS_MAX: usize = 64 * 1024;
/// Total size of buffered responses waiting for their clients, and of the documents of S3 requests. Those up
/// to [`DOWNLOAD_PIECE_BYTES`] do not count.
pub const RESPONSE_BUDGET_BYTES: usize = 64 * MIB;
/// A client that reads nothing of a response for this long is disconnected.
pub const HTTP_WRITE_STALL_TIMEOUT: Duration = Duration::from_secs(300);
/// At shutdown, a connection from another host that was used within this time stays open for as long again, so
/// that its next response can announce the close.
pub const HTTP_SHUTDOWN_LINGER: Duration = Duration::from_secs(2);
/// Bytes of a rejected body that are read and discarded, so that the client sees the response.
pub const DRAINED_BODY_BYTES_MAX: usize = 64 * MIB;
/// How long a response waits for the rest of an unneeded body, so that the connection can be reused.
pub const UNREAD_BODY_TIMEOUT: Duration = Duration::from_millis(100);
/// How much of a body is read to see whether it is blank, if the operation takes none.
pub const UNEXPECTED_BODY_BYTES_MAX: usize = 64;
/// How long a rejected body is drained.
pub const DRAINED_BODY_TIMEOUT: Duration = Duration::from_secs(5);
/// Concurrent HTTP/2 streams per connection.
pub const HTTP2_STREAMS_MAX: u32 = 64;
/// HTTP/2 flow-control window per stream. It allows 100 MiB/s at a round trip of 40 ms.
pub const HTTP2_STREAM_WINDOW_BYTES: u32 = 4 * MIB as u32;
/// Unread request data that any HTTP/2 connection may hold. More is charged to a pool, in steps of this size.
pub const HTTP2_BACKLOG_STEP_BYTES: usize = 512 * KIB;
/// The capacity of that pool, and also its reserve.
pub const HTTP2_BACKLOG_BYTES: usize = 16 * MIB;

// ---- keys, tokens and external issuers ----

/// Default time for which a key's old secret remains valid after a rotation.
pub const KEY_OVERLAP_DEFAULT: Duration = Duration::from_secs(24 * 3600);
/// External token issuers per gateway.
pub const OIDC_ISSUERS_MAX: usize = 8;
/// Length of an external issuer's token.
pub const OIDC_TOKEN_BYTES_MAX: usize = 28 * KIB;
/// Size of each document fetched from an issuer.
pub const OIDC_DOCUMENT_BYTES_MAX: usize = 256 * KIB;
/// Signing keys per issuer. Further keys are ignored.
pub const OIDC_KEYS_MAX: usize = 64;
/// Timeout for fetching an issuer's keys.
pub const OIDC_FETCH_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval at which an issuer's keys are refreshed.
pub const OIDC_REFRESH_INTERVAL: Duration = Duration::from_secs(600);
/// Minimum interval between fetches triggered by an unknown key. A request with such a key waits for the
/// fetch.
pub const OIDC_FETCH_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// How long cached keys remain valid while they cannot be refreshed.
pub const OIDC_KEYS_TTL: Duration = Duration::from_secs(24 * 3600);
/// Sizes of an RSA modulus that can be verified: 2,048 to 8,192 bits.
pub const OIDC_RSA_MODULUS_BYTES: std::ops::RangeInclusive<usize> = 256..=1024;
/// Requests waiting for issuers' keys.
pub const OIDC_WAITING_MAX: usize = 64;
/// Allowed clock skew between an issuer and a gateway.
pub const OIDC_LEEWAY: Duration = Duration::from_secs(60);
/// Timeout for a request to the issuer during single sign-on.
pub const SSO_REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a spent refresh token still leads to its successor.
pub const SSO_REPEAT_WINDOW: Duration = Duration::from_secs(15 * 60);
/// The same, once a client has presented that successor. After this, the issuer can detect a stolen token again.
pub const SSO_OVERLAP_WINDOW: Duration = Duration::from_secs(60);
/// The lifetime that is assumed for a token that does not say when it was issued.
pub const OIDC_ASSUMED_LIFETIME: Duration = Duration::from_secs(24 * 3600);
/// Maximum number of subjects whose spent refresh tokens are remembered.
pub const SSO_SUBJECTS_MAX: usize = 4_096;
/// Maximum number of remembered refresh tokens for each of them.
pub const SSO_SPENT_TOKENS_MAX: usize = 16;
/// Longest lifetime of a token after a renewal that returned no ID token.
pub const SSO_TOKEN_TTL_MAX: Duration = Duration::from_secs(3600);
/// Maximum number of keys that are tried for one token. There are several if it has no `kid`.
pub const OIDC_KEYS_TRIED_MAX: usize = 4;
/// Maximum number of rules that the error for a refused token names.
pub const OIDC_RULES_EXPLAINED_MAX: usize = 3;
/// Rules that map claims to tenants.
pub const OIDC_RULES_MAX: usize = 1_000;
/// Length of a role's name, as in AWS.
pub const OIDC_ROLE_BYTES_MAX: usize = 64;
/// Groups that a rule yields for one token.
pub const OIDC_GROUPS_MAX: usize = 2_000;
/// Size of the body of an STS request.
pub const STS_BODY_BYTES_MAX: usize = 2 * OIDC_TOKEN_BYTES_MAX + 16 * KIB;

// ---- shares between tenants ----

/// Tenants that one share may name. The filer enforces it, and an end-to-end test checks that both agree.
pub const SHARE_TENANTS_MAX: usize = 64;
/// Share passwords that a gateway hashes at once. Each takes a few tenths of a second of CPU time.
pub const SHARE_PASSWORD_CONCURRENCY: usize = 1;
/// Requests per gateway that are hashing a password or waiting to.
pub const SHARE_PASSWORDS_WAITING_MAX: usize = 32;

// ---- protection against clients that hold resources ----

/// Tokens whose tenant a gateway caches.
pub const CALLER_CACHE_ENTRIES_MAX: usize = 16 * 1024;
/// How long a token or a bucket's name is attributed to a tenant before the filer is asked again.
pub const CALLER_TENANT_TTL: Duration = Duration::from_secs(10);
/// How long the answer is then kept, in case the next lookup fails.
pub const CALLER_TENANT_RETENTION: Duration = Duration::from_secs(600);
/// A response of up to this size needs no permit while it waits for an HTTP/2 client.
pub const UNCOUNTED_RESPONSE_BYTES_MAX: u64 = 4 * KIB as u64;
/// Interval at which a gateway reads the limits and suspensions of its active tenants.
pub const TENANT_REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// How long an administrative request waits for the lookup of its caller before it continues without a tenant.
pub const ADMINISTRATOR_LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a request waits for a permit, or usually for its turn under a rate limit, before it gets 503. The AWS SDK
/// for C++ gives up after three seconds of silence.
pub const ADMISSION_WAIT_MAX: Duration = Duration::from_secs(2);
/// The reserve of a limit that only counts requests, as a multiple of its capacity. It covers the equal shares of
/// about 25 tenants that each arrive at a full pool.
pub const RESERVE_FACTOR: usize = 3;
/// How long the status reports overload after a refusal.
pub const OVERLOAD_REPORT_TIME: Duration = Duration::from_secs(60);
/// The status also reports overload once no upload has been given memory for this long, although some wait.
pub const BODY_MEMORY_OVERLOAD_AFTER: Duration = Duration::from_secs(5);
/// Uploads, streamed responses and long polls in progress.
pub const HTTP_TRANSFERS_MAX: usize = 5_000;
/// Time after which an idle connection is closed.
pub const HTTP_IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// At the connection limit, a connection that has been idle for this long may be evicted for a new one.
pub const HTTP_EVICTION_IDLE_MIN: Duration = Duration::from_secs(1);
/// Connections evicted at once, longest idle first. Batching amortises the scan.
pub const HTTP_EVICTION_BATCH: usize = 64;
/// How long a body waits for buffer memory before it gets 503.
pub const BODY_MEMORY_TIMEOUT: Duration = Duration::from_secs(60);
/// Total bytes of partially received request headers on all connections. Beyond this, only short ones are
/// read.
pub const HTTP_PARTIAL_HEADERS_BYTES_MAX: usize = 32 * MIB;
/// Request headers up to this size are read regardless of that total.
pub const HTTP_SHORT_HEADERS_BYTES: usize = 4 * KIB;
/// Under memory pressure, a body below this rate may lose its buffer.
pub const BODY_PRESSURE_BYTES_PER_S: u64 = 64 * KIB as u64;
/// Window over which the rate under memory pressure is measured.
pub const BODY_PRESSURE_WINDOW: Duration = Duration::from_secs(5);

// ---- spilling to disk ----

/// Bytes of partial chunks that a gateway may spill to disk. That is a chunk for nearly every transfer.
pub const SPILL_BYTES_MAX: usize = 64 << 30;
/// Spill files take at most half of the usable disk space beyond this amount.
pub const SPILL_UNCONDITIONAL_BYTES: usize = 1 << 30;
/// Concurrent spill writes.
pub const SPILL_WRITES_MAX: usize = 4;
/// The least that a slow client's spill file gives to the disk at once. Less would cost a hard disk too many seeks.
pub const SPILL_WRITE_BACK_BYTES: usize = 256 * KIB;
/// Smaller buffers are not spilled while larger ones are available.
pub const SPILL_PREFERRED_BYTES_MIN: usize = 8 * KIB;
/// Size of a body's first buffer after a spill, so that one that stalls again holds little memory.
pub const SPILL_TAIL_BYTES: usize = 4 * KIB;
/// Spilling stops if it would leave less than this above the free-space reserve.
pub const SPILL_HEADROOM_BYTES: u64 = 64 * MIB as u64;
/// A spill write that takes this long counts as hung, and idle bodies are evicted instead. A disk that is merely
/// busy can take seconds. This must stay well below `BODY_MEMORY_TIMEOUT`.
pub const SPILL_STUCK_AFTER: Duration = Duration::from_secs(15);
/// How long spilling is suspended after a failed write.
pub const SPILL_RETRY_PAUSE: Duration = Duration::from_secs(1);

// ---- read retries ----

/// How long a read is retried after transient failures.
pub const READ_RETRY_TIMEOUT: Duration = Duration::from_secs(8);

// ---- change feeds ----

/// Size of a gRPC request for a change stream, which holds a path and a cursor.
pub const CHANGES_REQUEST_BYTES_MAX: usize = 8 * KIB;

// ---- resumable uploads ----

/// Default lifetime of an upload after it last received data, by the filer's replicated clock.
pub const UPLOAD_TTL_DEFAULT: Duration = Duration::from_secs(7 * 24 * 3600);
/// Ranges of received chunks per response.
pub const UPLOAD_RANGES_MAX: usize = 1_000;
/// How many times completion starts over because the upload changed meanwhile.
pub const UPLOAD_COMPLETION_ATTEMPTS_MAX: usize = 8;

// ---- content-defined chunking ----

/// The typical size of a content-defined chunk. None exceeds `CHUNK_BYTES_MAX`.
pub const CDC_TARGET_BYTES: usize = 2 * MIB;
/// Content-defined chunking applies to this much of a file, to respect the limit on chunks per file. The rest
/// gets fixed chunks, as does all of a file declared to be longer.
pub const CDC_FILE_BYTES_MAX: u64 = 1 << 40;
const _: () = assert!(CDC_FILE_BYTES_MAX / CDC_CHUNK_BYTES_MIN as u64 <= FILE_CHUNKS_MAX as u64);
/// Largest resumable or multipart upload that is reread and rechunked at completion.
pub const RECHUNK_BYTES_MAX: u64 = 64 << 30;
/// Uploads that a gateway rechunks at once, at most one per tenant. Others wait.
pub const RECHUNK_CONCURRENCY: usize = 8;
/// Largest resumable upload that is reread at completion only for its MD5. That takes seconds, within the
/// timeouts of proxies.
pub const UPLOAD_MD5_BYTES_MAX: u64 = 2 << 30;
/// Files whose unfinished MD5 a gateway keeps. Each takes a few hundred bytes.
pub const MD5_STATES_MAX: usize = 4096;
/// Uploads whose MD5 a gateway computes while their data arrives. Each takes 36 bytes per chunk.
pub const MD5_UPLOADS_MAX: usize = 256;
/// How many pieces of such an upload may arrive before an earlier one. Hashing stops at the others.
pub const MD5_EARLY_PIECES_MAX: usize = 64;
/// Uploads that are hashed in the background at once. Tenants within their equal share can add as many again.
pub const MD5_TASKS_MAX: usize = 16;
/// Size of the cache of sequential uploads' fragments, as a percentage of the chunk budget, to which it adds.
pub const FRAGMENT_CACHE_PERCENT: usize = 25;
/// The least that a fragment counts towards the size of that cache.
pub const FRAGMENT_CHARGE_BYTES_MIN: usize = 4 * KIB;

// ---- server-side copy, concatenation and patching ----

/// A smaller chunk where two sources meet is merged with its neighbour, so that many small edits do not
/// fragment a file.
pub const COMPOSED_CHUNK_BYTES_MIN: usize = MIB;
/// An append always rewrites a smaller last chunk, which costs less than the rows of another chunk.
pub const APPENDED_CHUNK_BYTES_MIN: u64 = KIB as u64;
/// The chunks that a delta may have beyond those that its size allows. Joined uploads can have as many short ones.
pub const DELTA_SHORT_CHUNKS_MAX: u64 = 256;
/// The most that is read to find out whether a delta only appends. A client sends up to two of the last chunks again.
pub const DELTA_COMPARED_BYTES_MAX: u64 = 16 * MIB as u64;
/// Largest JSON body of a concatenation, whose parts may each have a path, a range and an ETag.
pub const CONCAT_JSON_BYTES_MAX: usize = 256 * KIB;
/// Largest concatenated, patched or copied file that is read for its MD5.
pub const COMPOSED_MD5_BYTES_MAX: u64 = 256 << 20;

/// The same for an append. It is lower, because a growing file is read again for each one.
pub const APPENDED_MD5_BYTES_MAX: u64 = 8 << 20;
/// Manifest pages read at once, and concurrent commands that reference their chunks.
pub const COMPOSE_PAGE_CONCURRENCY: u64 = 8;

// ---- encryption ----

/// Interval at which a gateway polls for files to encrypt, once the cluster has a secret.
pub const CONVERSION_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The longest pause after an encryption has failed. It exceeds the filer's lease, so that another gateway can take over.
pub const CONVERSION_RETRY_DELAY: Duration = Duration::from_secs(30);

/// Interval at which a gateway polls for content keys to rewrap.
pub const KEY_REWRAP_INTERVAL: Duration = Duration::from_secs(10);
/// Unwrapped secrets that a gateway caches.
pub const SECRET_CACHE_ENTRIES_MAX: usize = 4_096;
/// Lifetime of a cached secret. A gateway that loses access to a master key can decrypt for at most this
/// long.
pub const SECRET_CACHE_TTL: Duration = Duration::from_secs(300);
/// Interval at which a gateway checks that it can use the master keys of the stored secrets.
pub const MASTER_KEYS_CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// Interval at which the Vault token's file is checked for a new token. Also the shortest renewal interval.
pub const VAULT_TOKEN_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Longest interval between renewals of a Vault token.
pub const VAULT_RENEWAL_INTERVAL_MAX: Duration = Duration::from_secs(3600);
/// Pause after a renewal that failed because Vault was unavailable.
pub const VAULT_RENEWAL_RETRY_PAUSE: Duration = Duration::from_secs(5);
/// Pause after a renewal that Vault refused.
pub const VAULT_RENEWAL_REFUSED_PAUSE: Duration = Duration::from_secs(60);
/// Timeout of a Vault request.
pub const VAULT_TIMEOUT: Duration = Duration::from_secs(5);
/// Size of a Vault response. Normal ones have a few hundred bytes.
pub const VAULT_RESPONSE_BYTES_MAX: usize = 16 * KIB;

// ---- tiers ----

/// How long a token's read weight is cached. A renamed tenant gets its new weight after at most this long.
pub const WEIGHT_CACHE_TTL: Duration = Duration::from_secs(60);
/// How long a read waits for the lookup of its tenant, and how long weight 0 applies if that fails.
pub const WEIGHT_LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);
/// Concurrent internal calls while looking up the tiers of one file.
pub const FILE_TIER_CALLS_MAX: usize = 16;
/// Entries, and also chunks, in a page of a directory's tiers or promotion.
pub const TIER_PAGE_ITEMS_MAX: usize = hay_common::limits::LIST_NEEDLES_PAGE_MAX;
/// A page of a directory's tiers ends after this many bytes of files.
pub const TIER_PAGE_BYTES: u64 = 16 << 30;
/// The same for a page of its promotion, which reads them.
pub const PROMOTION_PAGE_BYTES: u64 = 256 << 20;
/// Volume IDs listed in the response about a file's tiers.
pub const FILE_TIER_VOLUMES_MAX: usize = 256;
/// Volume servers that one listing of background jobs queries concurrently.
pub const JOB_STATUS_CALLS_MAX: usize = 32;
/// How long a listing of background jobs waits for one volume server.
pub const JOB_STATUS_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a command that gives up a volume server's data waits for that server to answer.
pub const LOST_SERVER_TIMEOUT: Duration = Duration::from_secs(3);

// ---- presigned URLs ----

/// Lifetime of a presigned URL if the request names none.
pub const PRESIGNED_TTL_DEFAULT: Duration = Duration::from_secs(3600);
/// Longest lifetime of a presigned URL.
pub const PRESIGNED_TTL_MAX: Duration = Duration::from_secs(7 * 24 * 3600);
/// Longest lifetime of a narrow token.
pub const NARROW_TOKEN_TTL_MAX: Duration = Duration::from_secs(12 * 3600);
/// Lifetime of a public link if the request names none.
pub const PUBLIC_LINK_TTL_DEFAULT: Duration = Duration::from_secs(7 * 24 * 3600);
/// Entries on one page of a public link's folder.
pub const LINK_PAGE_ENTRIES_MAX: usize = 200;
/// Entries of a folder that such a page still sorts naturally, as the console does.
pub const LINK_SORTED_ENTRIES_MAX: usize = 5_000;
/// Listings that one such page reads to get past the entries that it omits.
pub const LINK_PAGE_LISTINGS_MAX: usize = 50;
/// The start of a text file that a public link's page shows.
pub const LINK_PREVIEW_TEXT_BYTES_MAX: u64 = 64 * 1024;
/// Longest lifetime of a public link.
pub const PUBLIC_LINK_TTL_MAX: Duration = Duration::from_secs(365 * 24 * 3600);
/// How long a browser can use a link after it has sent the password.
pub const LINK_UNLOCK_TTL: Duration = Duration::from_secs(4 * 3600);
/// The time between a wrong password and the next attempt, for one link and client address.
pub const LINK_GUESS_INTERVAL: Duration = Duration::from_secs(1);
/// Pairs of a link and a client address whose last attempt a gateway remembers.
pub const LINK_GUESS_QUEUES_MAX: usize = 16_384;
/// Queues for one link and peer, among which `X-Forwarded-For` selects. A client that forges the header uses them
/// all, so this must stay well below [`SHARE_PASSWORDS_WAITING_MAX`].
pub const LINK_GUESS_LANES: u8 = 16;
/// Attempts in progress for one link and client address. The limit on requests bounds their total.
pub const LINK_GUESSES_PER_QUEUE_MAX: usize = 16;
/// A gateway audits the downloads of one presigned URL once in this time.
pub const PRESIGNED_AUDIT_INTERVAL: Duration = Duration::from_secs(3600);
/// Presigned URLs whose latest audited download a gateway remembers.
pub const PRESIGNED_AUDIT_CACHE_MAX: usize = 65_536;

// ---- slow S3 copies and completions ----

/// Default time after which the response begins. The AWS SDK for C++ gives up after a few seconds of silence.
pub const S3_KEEP_ALIVE_AFTER: Duration = Duration::from_secs(3);
/// A response that may have a version id waits this many times longer, because an early one lacks that header.
/// The default stays below the Java SDK's timeout of 30 seconds.
pub const S3_KEEP_ALIVE_VERSIONED_FACTOR: u32 = 8;
/// Time between two spaces. The AWS SDK for C++ requires one byte per second.
pub const S3_KEEP_ALIVE_INTERVAL: Duration = Duration::from_millis(500);

// ---- status and scheduled backups ----

/// How long the cluster status waits for the masters and filers. It allows for one election.
pub const STATUS_TIMEOUT: Duration = Duration::from_secs(4);
/// Maximum volume servers that one request for the status probes. Those that the masters miss come first.
pub const STATUS_PROBED_SERVERS_MAX: usize = 64;
/// Maximum machines that the reason for an outage names.
pub const STATUS_NAMED_MACHINES_MAX: usize = 5;
/// Pause between a gateway's probes of the filers.
pub const TRAFFIC_PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// `/readyz?for=traffic` fails after this long without a serving filer. It outlasts a change of leader.
pub const TRAFFIC_OUTAGE_MAX: Duration = Duration::from_secs(10);
/// Pages of the volume map that the status adds up. With more volumes, it omits the use of space.
pub const SPACE_PAGES_MAX: usize = 256;
/// How often the status adds up a volume map of several pages.
pub const SPACE_RECOUNT_EVERY: Duration = Duration::from_secs(60);
/// How long the volumes and the metadata must be unchanged before their difference counts as orphans. It covers
/// a heartbeat and an audit of the bucket.
pub const SPACE_SETTLE_TIME: Duration = Duration::from_secs(2);
/// How often a gateway measures the orphans for its metrics.
pub const ORPHAN_CHECK_INTERVAL: Duration = Duration::from_mins(30);
/// The status warns of orphans from this size on.
pub const ORPHAN_WARNING_BYTES_MIN: u64 = 1 << 30;
/// They must also be this share of the volumes, because the estimate has an error of its own.
pub const ORPHAN_WARNING_PERCENT_MIN: u64 = 2;
/// The status warns when the oldest unreferenced copy has waited this much longer than two grace periods.
pub const COLLECTION_LATE_AFTER: Duration = Duration::from_hours(6);
/// Shortest interval between scheduled backups.
pub const BACKUP_EVERY_MIN: Duration = Duration::from_secs(1);
/// Number of intervals for which a scheduled backup is kept by default.
pub const BACKUPS_KEPT_DEFAULT: u32 = 7;
/// Most scheduled backups kept at once. The filers retain 64, which leaves some for operators.
pub const BACKUPS_KEPT_MAX: u32 = 48;
/// Longest pause between two checks whether a backup is due, and before a failed one is repeated.
pub const BACKUP_CHECK_EVERY_MAX: Duration = Duration::from_secs(600);
/// A scheduled backup waits at least this long for another client's backup, which it would abort.
pub const BACKUP_YIELD_MIN: Duration = Duration::from_secs(3600);
/// Longest time for which it waits. The other client may have gone.
pub const BACKUP_YIELD_MAX: Duration = Duration::from_secs(6 * 3600);
/// Interval at which a gateway checks whether the filer has exported a backup.
pub const BACKUP_EXPORT_POLL: Duration = Duration::from_millis(200);
/// How often a schedule that waits for the first content checks for it.
pub const BACKUP_EMPTY_STORE_POLL: Duration = Duration::from_secs(2);

/// Maximum size of a file with a token or with CA certificates.
pub(crate) const TEXT_FILE_BYTES_MAX: u64 = 16 << 20;

/// Volumes with unreadable data that get a warning of their own in the status.
pub(crate) const LOSS_WARNINGS_MAX: usize = 5;

/// How long a start waits for the filers to create an initial key or bucket.
pub(crate) const INITIAL_SETUP_TIMEOUT: Duration = Duration::from_mins(5);

/// The default duration from which a request is logged as slow.
pub(crate) const SLOW_REQUEST: Duration = Duration::from_secs(5);
/// A transfer may take one second longer for each this many bytes.
pub(crate) const SLOW_TRANSFER_BYTES_PER_S: u64 = 10 << 20;
/// Lines about slow and failed requests in each second.
pub(crate) const LOGGED_REQUESTS_PER_S: usize = 20;
/// One tenant's part of those lines, so that it cannot hide the others.
pub(crate) const LOGGED_TENANT_REQUESTS_PER_S: usize = 5;
/// Traces that clients can ask for in each second. Further requests are sampled like any other.
pub(crate) const REQUESTED_TRACES_PER_S: usize = 100;
/// Records that may wait for the access log. Further ones are dropped.
pub(crate) const ACCESS_LOG_QUEUE_MAX: usize = 8_192;
/// How long the access log collects records for one write.
pub(crate) const ACCESS_LOG_DELAY: Duration = Duration::from_millis(10);
/// How long shutdown waits for the access log.
pub(crate) const ACCESS_LOG_FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
/// Longer paths and messages are cut in a request's record.
pub(crate) const RECORD_TEXT_BYTES_MAX: usize = 2_048;
/// A shorter wait for admission does not count as throttling.
pub(crate) const THROTTLED_AFTER: Duration = Duration::from_millis(1);
/// Tenants that have metric series of their own.
pub(crate) const TENANT_SERIES_MAX: usize = 100;
/// How long the name of a key is reused. Finding it reads all keys of its tenant.
pub(crate) const CALLER_NAME_TTL: Duration = Duration::from_secs(60);
