//! Reading, writing and listing files and directories, and their changes.

use hay_common::error::ErrorCode::{self, *};

use crate::limits::{CHANGES_WAIT_MAX, HISTORY_PAGE_DEFAULT, HISTORY_PAGE_MAX};
use crate::*;

const SHA256: Parameter =
    Parameter::text("X-Haystore-Sha256", "Hexadecimal SHA-256 of the body. A mismatch is rejected.");
const CONTENT_DIGEST: Parameter =
    Parameter::text("Content-Digest", "SHA-256 of the body in the form `sha-256=:BASE64:`.");
const FILE_MATCHES: Parameter = Parameter::text("If-Match", "A list of ETags, or `*`. The file must match.");
pub const ANCHOR: Parameter =
    Parameter::text("anchor", "The ID that the directory which contains the requested entries must have.");
pub const APPEND: Parameter = Parameter::flag("append", "Appends the body, creating the file if necessary.");
pub const RECURSIVE: Parameter = Parameter::flag("recursive", "Includes all descendants.");
pub const NAME_PREFIX: Parameter = Parameter::text("prefix", "Selects direct children by name prefix.");
pub const WITH_METADATA: Parameter =
    Parameter::flag("metadata", "Includes the user metadata of each file and directory.");
pub const SEARCH_TEXT: Parameter =
    Parameter::text("name", "Any part of a name. Letter case and accents are ignored.").required();
pub const WITH_CHUNKS: Parameter =
    Parameter::flag("chunks", "Includes a file's first chunks. This counts as a read.");
pub const WITH_QUOTA: Parameter = Parameter::flag("quota", "Includes the hard quota of the entry's tree.");
pub const PATH_PREFIX: Parameter = Parameter::text("prefix", "Selects changes by path prefix.");
pub const WAIT: Parameter =
    Parameter::seconds("wait", 0, CHANGES_WAIT_MAX, "Seconds to wait for a change if none is ready.");

const READ_ERRORS: &[ErrorCode] = &[
    CustomerKeyRequired,
    IsDirectory,
    NotDirectory,
    ShareWithdrawn,
    LinkRevoked,
    LinkDangling,
    PreconditionFailed,
    RangeNotSatisfiable,
    Corrupt,
    DataLost,
];
const ENTRY_ERRORS: &[ErrorCode] =
    &[CustomerKeyRequired, IsDirectory, NotDirectory, ShareWithdrawn, LinkRevoked, LinkDangling];
/// The errors of a write that reads other files.
pub(super) const WRITE_ERRORS: &[ErrorCode] = &[
    NotFound,
    IsDirectory,
    NotDirectory,
    PreconditionFailed,
    RangeNotSatisfiable,
    SourceChanged,
    ShareWithdrawn,
    TooLarge,
    QuotaExceeded,
    LinkRevoked,
    LinkDangling,
    StorageFull,
];
pub(super) const WRITE_HEADERS: &[Parameter] = &[IF_MATCH, IF_NONE_MATCH, WRITE_OPTIONS, NO_FOLLOW];
/// Range and precondition headers of a read.
pub(super) const READ_CONDITIONS: &[Parameter] = &[
    Parameter::text("Range", "`bytes=A-B`, `bytes=A-`, `bytes=-N`, or several comma-separated ranges."),
    Parameter::text(
        "If-Range",
        "An ETag or date. If it does not match, `Range` is ignored and the whole file is returned.",
    ),
    Parameter::text("If-Match", "A list of ETags, or `*`. Returns 412 unless the file matches."),
    Parameter::text("If-None-Match", "A list of ETags, or `*`. Returns 304 if the file matches."),
    Parameter::text("If-Modified-Since", "Returns 304 if the file has not been modified since this date."),
    Parameter::text("If-Unmodified-Since", "Returns 412 if the file has been modified since this date."),
];

pub static READ_FILE: Endpoint<(), Binary> =
    Endpoint::get("/api/nfs/files/{*path}", "readFile", AccessLevel::Viewer)
        .narrow(NarrowAccess::READERS)
        .summary("Reads a file, or byte ranges of it.")
        .binary_reply("application/octet-stream")
        .other_responses(&[
            (206, BodyType::Bytes("application/octet-stream")),
            (206, BodyType::Bytes("multipart/byteranges")),
        ])
        .query(&[CIPHERTEXT])
        .lenient()
        .headers(READ_CONDITIONS)
        .errors(READ_ERRORS);

pub static STAT_FILE: Endpoint<(), ()> =
    Endpoint::head("/api/nfs/files/{*path}", "statFile", AccessLevel::Viewer)
        .narrow(NarrowAccess::READERS)
        .summary(
            "Returns the headers of a read without the body. `X-Haystore-Type` is `file` or `directory`.",
        )
        .status(200)
        .query(&[CIPHERTEXT])
        .lenient()
        .headers(READ_CONDITIONS)
        .errors(READ_ERRORS);

pub static STREAM_FILE: Endpoint<(), Binary> =
    Endpoint::get("/api/nfs/stream/{*path}", "streamFile", AccessLevel::Viewer)
        .narrow(NarrowAccess::READERS)
        .summary("Reads a file. Equivalent to `readFile`.")
        .binary_reply("application/octet-stream")
        .other_responses(&[
            (206, BodyType::Bytes("application/octet-stream")),
            (206, BodyType::Bytes("multipart/byteranges")),
        ])
        .query(&[CIPHERTEXT])
        .lenient()
        .headers(READ_CONDITIONS)
        .errors(READ_ERRORS);

pub static WRITE_FILE: Endpoint<Binary, Entry> =
    Endpoint::put("/api/nfs/files/{*path}", "writeFile", AccessLevel::Editor)
        .narrow(NarrowAccess::WRITERS)
        .summary(
            "Creates or replaces a file. A path with a trailing slash creates a directory and takes no body.",
        )
        .binary_body("application/octet-stream")
        .other_responses(&[(201, BodyType::of::<Entry>())])
        .headers(&[
            Parameter::text("Content-Type", "Stored with the file and returned when it is read."),
            IF_MATCH,
            IF_NONE_MATCH,
            SHA256,
            CONTENT_DIGEST,
            Parameter::text("Repr-Digest", "SHA-256 of the file in the form `sha-256=:BASE64:`."),
            Parameter::text(
                "X-Haystore-Want-Sent-ETag",
                "With `?1` and content-defined chunking, the response has `X-Haystore-Sent-ETag`: the ETag \
                 the file would have with 8 MiB chunks.",
            ),
            Parameter::text(
                "X-Haystore-Meta-NAME",
                "User metadata, with a NAME that the client chooses. At most 64 pairs and 8 KiB.",
            ),
            Parameter::text(
                "X-Haystore-Copy-Source",
                "Percent-encoded path of a file to copy on the server. The request must have no body.",
            ),
            Parameter::text(
                "X-Haystore-Copy-Source-Range",
                "`bytes=A-B` or `bytes=A-`: the range to copy, which must lie entirely within the source.",
            ),
            Parameter::text("X-Haystore-Copy-Source-If-Match", "The ETag that the source must have."),
            WRITE_OPTIONS,
            NO_FOLLOW,
        ])
        .idempotent()
        .errors(&[
            IsDirectory,
            NotDirectory,
            AlreadyExists,
            PreconditionFailed,
            NotFound,
            RangeNotSatisfiable,
            SourceChanged,
            DigestMismatch,
            IncompleteBody,
            TooSlow,
            TooLarge,
            QuotaExceeded,
            LinkRevoked,
            LinkDangling,
            StorageFull,
        ]);

pub static REMOVE_FILE: Endpoint<(), RemoveResult> =
    Endpoint::delete("/api/nfs/files/{*path}", "removeFile", AccessLevel::Editor)
        .summary("Deletes a file or an empty directory, or with `recursive` a directory tree.")
        .other_responses(&[(204, BodyType::Empty)])
        .query(&[RECURSIVE.describe("Also deletes everything below the directory.")])
        .headers(&[FILE_MATCHES, WRITE_OPTIONS, NO_FOLLOW])
        .idempotent()
        .errors(&[IsDirectory, NotDirectory, DirectoryNotEmpty, PreconditionFailed, IsLink]);

pub static RENAME: Endpoint<RenameRequest, RenameResult> =
    Endpoint::post("/api/nfs/rename", "rename", AccessLevel::Editor)
        .summary("Renames a file or directory atomically.")
        .headers(&[
            Parameter::text("If-Match", "A list of ETags, or `*`. The file at `from` must match."),
            WRITE_OPTIONS,
            NO_FOLLOW,
        ])
        .idempotent()
        .errors(&[
            AlreadyExists,
            IsDirectory,
            NotDirectory,
            DirectoryNotEmpty,
            PreconditionFailed,
            QuotaExceeded,
            IsLink,
            Overloaded,
        ]);

pub static JOIN_FILES: Endpoint<ConcatRequest, Entry> =
    Endpoint::post("/api/nfs/concat", "joinFiles", AccessLevel::Editor)
        .summary("Creates a file from ranges of files and uploads, and zeros. The sources are unchanged.")
        .other_responses(&[(201, BodyType::of::<Entry>())])
        .headers(WRITE_HEADERS)
        .idempotent()
        .errors(WRITE_ERRORS)
        .errors(&[UploadConflict]);

pub static CHANGE_FILE: Endpoint<Binary, Entry> =
    Endpoint::patch("/api/nfs/files/{*path}", "changeFile", AccessLevel::Editor)
        .summary("Appends the body to a file, or overwrites the byte range given by `Content-Range`.")
        .binary_body("application/octet-stream")
        .other_responses(&[(201, BodyType::of::<Entry>())])
        .query(&[APPEND])
        .headers(WRITE_HEADERS)
        .idempotent()
        .errors(WRITE_ERRORS)
        .headers(&[
            Parameter::text(
                "Content-Range",
                "`bytes A-B/*`: the range to overwrite. It may extend the file but must not leave a gap.",
            ),
            SHA256,
            CONTENT_DIGEST,
        ])
        .errors(&[DigestMismatch, IncompleteBody, TooSlow]);

pub static LIST_DIRECTORY: Endpoint<(), EntryPage> =
    Endpoint::get("/api/nfs/list/{*path}", "listDirectory", AccessLevel::Viewer)
        .narrow(NarrowAccess::READERS)
        .summary("Lists a directory, sorted bytewise by path.")
        .query(&[
            RECURSIVE,
            NAME_PREFIX,
            WITH_METADATA,
            LIMIT,
            AFTER.describe(
                "The previous page's `next`: the path of its last entry, relative to the directory.",
            ),
            ANCHOR,
        ])
        .errors(&[NotDirectory, PreconditionFailed]);

pub static SEARCH_DIRECTORY: Endpoint<(), SearchPage> =
    Endpoint::get("/api/nfs/search/{*path}", "searchDirectory", AccessLevel::Viewer)
        .summary("Finds the entries below a directory whose names contain a text.")
        .query(&[SEARCH_TEXT, LIMIT, AFTER.describe("The previous page's `next`.")])
        .errors(&[NotDirectory]);

pub static GET_ENTRY: Endpoint<(), EntryDetails> =
    Endpoint::get("/api/nfs/entries/{*path}", "getEntry", AccessLevel::Viewer)
        .summary("Returns a file or directory with its ID and user metadata.")
        .query(&[WITH_CHUNKS, WITH_QUOTA, ANCHOR])
        .errors(ENTRY_ERRORS)
        .errors(&[PreconditionFailed]);

pub static UPDATE_METADATA: Endpoint<MetadataUpdate, EntryDetails> =
    Endpoint::patch("/api/nfs/entries/{*path}", "updateMetadata", AccessLevel::Editor)
        .summary("Sets and removes user metadata of a file or directory.")
        .headers(&[FILE_MATCHES, WRITE_OPTIONS, NO_FOLLOW])
        .idempotent()
        .errors(ENTRY_ERRORS)
        .errors(&[PreconditionFailed, QuotaExceeded, StorageFull]);

pub static ARCHIVE_DIRECTORY: Endpoint<ArchiveRequest, Binary> =
    Endpoint::post("/api/nfs/archive", "archiveDirectory", AccessLevel::Viewer)
        .summary("Streams a directory tree as a tar or zip archive.")
        .binary_reply(ArchiveFormat::Tar.media_type())
        .other_responses(&[(200, BodyType::Bytes(ArchiveFormat::Zip.media_type()))])
        .errors(&[NotDirectory, TooLarge, Overloaded]);

pub static LIST_CHANGES: Endpoint<(), ChangePage> =
    Endpoint::get("/api/nfs/changes", "listChanges", AccessLevel::Viewer)
        .summary("Returns the changes to the files that the caller may read, in commit order.")
        .query(&[
            AFTER.describe(
                "A previous `next`, a change's `cursor`, or `oldest` for all retained changes. Default: \
                 start now.",
            ),
            PATH_PREFIX,
            WAIT,
            LIMIT,
        ])
        .errors(&[ChangesGone, Overloaded]);

pub static GET_HISTORY: Endpoint<(), HistoryPage> =
    Endpoint::get("/api/nfs/history", "getHistory", AccessLevel::Viewer)
        .summary("Lists who created, changed, moved or deleted a path, including under its earlier names.")
        .query(&[
            PATH.describe("A file or directory, which need not exist any more. Default: `/`."),
            SINCE_MS,
            Parameter::number(LIMIT.name, 1, HISTORY_PAGE_MAX, "The most changes in a page. Default: 100.")
                .with_default(HISTORY_PAGE_DEFAULT),
            AFTER,
        ]);

pub static SET_LOCKS: Endpoint<LockRequest, LockResult> =
    Endpoint::post("/api/nfs/locks", "setLocks", AccessLevel::Viewer)
        .summary("Takes, changes, renews or releases advisory locks on a file.")
        .errors(&[PreconditionFailed, TooLarge, StorageFull]);

pub static HOLD_FILE: Endpoint<HandleRequest, Handle> =
    Endpoint::post("/api/nfs/handles", "holdFile", AccessLevel::Viewer)
        .summary("Opens, renews or closes a handle, which keeps one version of a file readable.")
        .errors(&[
            PreconditionFailed,
            IsDirectory,
            NotDirectory,
            IsLink,
            ShareWithdrawn,
            QuotaExceeded,
            StorageFull,
        ]);

pub static CHECK_WRITE: Endpoint<WriteCheckRequest, WriteCheckResult> =
    Endpoint::post("/api/nfs/writes/check", "checkWrite", AccessLevel::Editor)
        .summary("Checks the access and the quota for a write, without storing anything.")
        .errors(&[QuotaExceeded, IsLink]);

pub static SETTLE_WRITE: Endpoint<SettleRequest, SettleResult> =
    Endpoint::post("/api/nfs/writes/settle", "settleWrite", AccessLevel::Editor)
        .summary("Reports whether a write was applied. If it was not, it never will be.")
        .errors(&[StorageFull]);
