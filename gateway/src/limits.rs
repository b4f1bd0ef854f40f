//! The limits of this crate. Limits that several crates share are in `hay_common::limits`.

use std::time::Duration;

use hay_common::limits::{CUT_BYTES_MIN, FILE_CHUNKS_MAX, KIB, MIB};

// ---- HTTP ----

/// Bytes of all request headers together.
pub const HTTP_HEADER_BYTES_MAX: usize = 32 * KIB;
/// Request headers.
pub const HTTP_HEADERS_MAX: usize = 100;
/// Bytes of a JSON body.
pub const HTTP_JSON_BYTES_MAX: usize = 64 * KIB;
/// A body up to this size needs no chunk slot.
pub const SMALL_BODY_BYTES_MAX: usize = 64 * KIB;
/// Chunks of one upload in flight at once.
pub const UPLOAD_CHUNKS_IN_FLIGHT: usize = 4;
/// Bytes that one download prefetches.
pub const DOWNLOAD_PREFETCH_BYTES: usize = 2 * MIB;
/// Ranges of a file that one request may ask for; a header that lists more is ignored.
pub const RANGES_MAX: usize = 64;
/// Ranges with no more than this between them are sent as one: what stands around a part is as long.
pub const RANGES_JOINED_BYTES: u64 = 128;
/// Archives that a gateway sends at once …
pub const ARCHIVES_MAX: usize = 64;
/// … each of which reads so many small files ahead.
pub const ARCHIVE_FILES_AHEAD: usize = 4;
/// What the zip files among them have to remember until their ends, together: some 100 bytes for each entry.
pub const ARCHIVE_INDEX_BYTES_MAX: usize = 16 * MIB;
/// A body that holds a chunk slot loses it below this rate …
pub const BODY_BYTES_PER_S_MIN: u64 = 4 * KIB as u64;
/// … over this window.
pub const BODY_RATE_WINDOW: Duration = Duration::from_secs(30);
/// Bytes of a bearer token.
pub const TOKEN_BYTES_MAX: usize = 512;
/// How long a graceful shutdown waits for what is in flight.
pub const SHUTDOWN_GRACE: Duration = Duration::from_secs(30);

// ---- gateway buffers ----

/// Of the chunk budget, the share that larger bodies take as they arrive, without a slot, in percent; the rest is slots.
pub const CHUNK_BUDGET_OPEN_PERCENT: usize = 25;
/// Of the chunk budget, the share for chunks that are being compressed, in percent: it is taken from the slots.
pub const CHUNK_BUDGET_CODING_PERCENT: usize = 12;
/// Buffers of whole chunks that are kept for the next ones, within the budget …
pub const CHUNK_BUFFERS_SPARE_MAX: usize = 2;
/// … until none was needed for so long.
pub const CHUNK_BUFFERS_KEPT: Duration = Duration::from_secs(1);
/// Chunks that are compressed on threads at once, and as many that are decoded: each has a context of some 200 KiB beside its
/// bytes. So many contexts are kept for the next ones.
pub const CODEC_CONTEXTS_MAX: usize = 8;
/// When buffers run short, a body that nothing came from for this long may lose its buffer.
pub const BODY_PRESSURE_IDLE: Duration = Duration::from_secs(1);
/// When slots run short, a body that nothing came from for this long gives its slot back and keeps its bytes.
pub const BODY_PARK_IDLE: Duration = Duration::from_millis(10);
/// A piece that every download may hold, whatever others hold. What is no longer than this is read in one piece.
pub const DOWNLOAD_PIECE_BYTES: usize = 64 * KIB;
/// Chunks that all downloads know before they need them, so that whoever reads a long file gets all of it though it is removed meanwhile:
/// those of half a TiB, in some 9 MiB.
pub const DOWNLOAD_CHUNKS_KNOWN_MAX: usize = 64 * 1024;
/// Bytes of answers that were made as a whole and wait for their clients, of all together; those no longer than [`DOWNLOAD_PIECE_BYTES`] don't
/// count.
pub const ANSWERS_BYTES_MAX: usize = 64 * MIB;
/// A client that takes no byte of an answer for this long is cut off.
pub const HTTP_WRITE_STALL: Duration = Duration::from_secs(300);
/// Bytes of a refused body that are read and dropped, so that the client sees the answer.
pub const DRAINED_BODY_BYTES_MAX: usize = 64 * MIB;
/// How long the answer waits for the rest of a body that nobody wants: the connection can be used again then.
pub const UNREAD_BODY_PATIENCE: Duration = Duration::from_millis(100);
/// How long a refused body is read for.
pub const DRAINED_BODY_TIME: Duration = Duration::from_secs(5);
/// HTTP/2 streams of one connection.
pub const HTTP2_STREAMS_MAX: u32 = 64;
/// Bytes of a body that an HTTP/2 client may send ahead on one stream.
pub const HTTP2_STREAM_WINDOW_BYTES: u32 = 64 * KIB as u32;

// ---- filer, its queries and background ----

/// How long the secret that a key had before is good, unless somebody says how long.
pub const KEY_OVERLAP_DEFAULT: Duration = Duration::from_secs(24 * 3600);
/// How long a bearer token is good that is issued for a key, unless somebody says how long.
pub const ISSUED_TOKEN_TTL_DEFAULT: Duration = Duration::from_secs(3600);
/// Issuers of tokens that a gateway takes.
pub const OIDC_ISSUERS_MAX: usize = 8;
/// Bytes of a token that an issuer has signed.
pub const OIDC_TOKEN_BYTES_MAX: usize = 16 * KIB;
/// Bytes of each document that an issuer is asked for.
pub const OIDC_DOCUMENT_BYTES_MAX: usize = 256 * KIB;
/// Keys of one issuer; further ones are not looked at.
pub const OIDC_KEYS_MAX: usize = 64;
/// How long an issuer may take to tell its keys.
pub const OIDC_FETCH_TIMEOUT: Duration = Duration::from_secs(5);
/// An issuer is asked for its keys so often …
pub const OIDC_KEYS_FRESH: Duration = Duration::from_secs(600);
/// … and for one that is not among them no sooner than so long after it was last asked for such a one. Whoever shows one waits for that.
pub const OIDC_ASK_PAUSE: Duration = Duration::from_secs(1);
/// So long the keys of an issuer are good that does not tell them any more.
pub const OIDC_KEYS_KEPT: Duration = Duration::from_secs(24 * 3600);
/// Requests that wait for issuers to tell their keys.
pub const OIDC_WAITING_MAX: usize = 64;
/// So far the clocks of an issuer and of a gateway may differ.
pub const OIDC_LEEWAY: Duration = Duration::from_secs(60);

// ---- filer, shares between tenants ----

/// Passwords of shares that one gateway hashes at once: each takes some tenths of a second of a processor.
pub const SHARE_PASSWORDS_AT_ONCE: usize = 1;
/// Requests of one gateway that wait for that, or are at it; further ones are answered 503.
pub const SHARE_PASSWORDS_WAITING_MAX: usize = 32;

// ---- gateway, against those who hold on to things ----

/// Tokens of which a gateway remembers whose tenant's they are.
pub const CALLERS_KNOWN_MAX: usize = 16 * 1024;
/// Uploads whose bodies are being received, at once; further ones are answered 503.
pub const HTTP_BODIES_MAX: usize = 4_096;
/// A connection without requests is closed after this long.
pub const HTTP_IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// When all connections are taken, one that has rested for this long gives its place to who comes …
pub const HTTP_REST_MIN: Duration = Duration::from_secs(1);
/// … and so many do at once, those that have rested longest: looking for them takes time.
pub const HTTP_PLACES_CLEARED: usize = 64;
/// A body waits this long for room in the buffers before it is answered 503.
pub const BODY_ROOM_WAIT: Duration = Duration::from_secs(60);
/// Bytes of heads that are not complete yet, of all connections; beyond it only short heads are read on.
pub const HTTP_HEADS_BYTES_MAX: usize = 32 * MIB;
/// A head of no more bytes than this is read on whatever the others hold.
pub const HTTP_HEAD_SHORT_BYTES: usize = 4 * KIB;
/// When buffers run short, a body below this rate …
pub const BODY_PRESSURE_BYTES_PER_S: u64 = 64 * KIB as u64;
/// … over this window may lose its buffer.
pub const BODY_PRESSURE_WINDOW: Duration = Duration::from_secs(5);

// ---- gateway, bodies set aside ----

/// Bytes of half-received chunks that one gateway keeps in files while others need the memory.
pub const ASIDE_BYTES_MAX: usize = 1 << 30;
/// Half-received chunks that are written to files at once.
pub const ASIDE_WRITES_MAX: usize = 4;
/// A buffer below this many bytes is not worth a file while there are larger ones.
pub const ASIDE_WORTH_BYTES: usize = 8 * KIB;
/// The first buffer of a body after it was set aside: one that stalls again soon holds no more than this.
pub const ASIDE_TAIL_BYTES: usize = 4 * KIB;
/// Nothing is set aside when less than this would be left above the free-space reserve.
pub const ASIDE_SPARE_BYTES: u64 = 64 * MIB as u64;
/// After a buffer could not be set aside, none is tried for this long.
pub const ASIDE_PAUSE: Duration = Duration::from_secs(1);

// ---- places of volumes, and who leads ----

/// A read that fails for the moment is tried again for this long.
pub const READ_PATIENCE: Duration = Duration::from_secs(8);

// ---- change feeds ----

/// How long a request may wait for the next change.
pub const CHANGES_WAIT_MAX: Duration = Duration::from_secs(60);
/// Bytes of a gRPC request for a stream of changes: a path and a place.
pub const CHANGES_REQUEST_BYTES_MAX: usize = 8 * KIB;

// ---- backups of the metadata ----

/// What a backup needs is kept for so long, in log time, unless told otherwise.
pub const BACKUP_KEPT: Duration = Duration::from_secs(7 * 24 * 3600);

// ---- uploads that take several requests ----

/// How long an upload is kept by default after its last piece arrived, in log time.
pub const UPLOAD_LIFE: Duration = Duration::from_secs(7 * 24 * 3600);
/// Ranges of an upload that one answer names.
pub const UPLOAD_RANGES_MAX: usize = 1_000;
/// How often an upload is completed anew into which something came meanwhile.
pub const UPLOAD_COMPLETED_AGAIN_MAX: usize = 8;

// ---- chunks that end where their content says so ----

/// The typical size of a content-defined chunk. None exceeds `CHUNK_BYTES_MAX`.
pub const CUT_BYTES_USUAL: usize = 2 * MIB;
/// So much of a file is cut so. Behind it chunks are full, and a file that is known to be longer has no others: there are only so many in one.
pub const CUT_FILE_BYTES_MAX: u64 = 1 << 40;
const _: () = assert!(CUT_FILE_BYTES_MAX / CUT_BYTES_MIN as u64 <= FILE_CHUNKS_MAX as u64);
/// A file that came by several requests is read once more for it, when it is complete, if it has no more bytes.
pub const CUT_ANEW_BYTES_MAX: u64 = 64 << 30;
/// So many files are at once by one gateway, and one of each tenant: the others wait.
pub const CUT_ANEW_AT_ONCE: usize = 2;

// ---- files made of others ----

/// A smaller chunk becomes one with what comes beside it, so that many small appends don't make a file of crumbs.
pub const COMPOSED_CHUNK_BYTES_MIN: usize = MIB;
/// So many pages of a list of chunks are read at once, and counted by as many commands.
pub const COMPOSED_PAGES_AT_ONCE: u64 = 8;

// ---- encryption ----

/// A gateway looks this often for keys to work on.
pub const KEYS_LOOKED_AT_EVERY: Duration = Duration::from_secs(10);
/// Secrets that a gateway has opened and keeps in memory.
pub const SECRETS_KNOWN_MAX: usize = 4_096;
/// For so long: whoever loses the right to use a master key loses what it opens.
pub const SECRETS_KNOWN: Duration = Duration::from_secs(300);
/// How long Vault may take to answer.
pub const VAULT_TIMEOUT: Duration = Duration::from_secs(5);
/// Its answers are some hundred bytes.
pub const VAULT_ANSWER_BYTES_MAX: usize = 16 * KIB;
