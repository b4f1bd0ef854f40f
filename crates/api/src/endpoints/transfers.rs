//! Chunks, blocks, deltas and batches, with which clients transfer less.

use hay_common::error::ErrorCode::{self, *};
use hay_common::limits::{CHUNK_BYTES_MAX, FILE_BYTES_MAX};

use super::files::{WRITE_ERRORS, WRITE_HEADERS};
use crate::*;

/// Lines of JSON, each followed by the data of a file.
pub const BATCH_MEDIA_TYPE: &str = "application/x-haystore-batch";
/// The lengths and hashes of blocks.
pub const BLOCKS_MEDIA_TYPE: &str = "application/x-haystore-blocks";
/// Frames of data, which may be compressed.
pub const FRAMES_MEDIA_TYPE: &str = "application/x-haystore-frames";

/// The errors of reading a file that is named with its ETag.
const BASE_ERRORS: &[ErrorCode] = &[
    NotFound,
    IsDirectory,
    NotDirectory,
    PreconditionFailed,
    RangeNotSatisfiable,
    TooLarge,
    ShareWithdrawn,
    LinkRevoked,
    LinkDangling,
    Corrupt,
    DataLost,
];

pub const CUTTER: Parameter =
    Parameter::text("cutter", "The algorithm and its block sizes: `fastcdc2020-2048-8192-32768`.").required();
pub const OFFSET: Parameter =
    Parameter::number("offset", 0, FILE_BYTES_MAX as usize, "The range's first byte. Default: 0.");
pub const LENGTH: Parameter =
    Parameter::number("length", 1, CHUNK_BYTES_MAX, "The range's size in bytes.").required();
pub const FILE_ETAG: Parameter = Parameter::text("etag", "The ETag that the file must have.");
pub const BASE: Parameter = Parameter::text("base", "Path of the base, if the recipe uses one.");
pub const BASE_ETAG: Parameter =
    Parameter::text("base_etag", "The ETag that the base must have. Required with `base`.");
pub const LAST_USE: Parameter =
    Parameter::flag("last_use", "Allows the gateway to abort the upload, to free its quota.");

pub static LIST_FILE_CHUNKS: Endpoint<(), FileChunkPage> =
    Endpoint::get("/api/nfs/chunks/{*path}", "listFileChunks", AccessLevel::Viewer)
        .summary("Lists a file's chunks in order. The ETag of a multi-chunk file is computed from them.")
        .query(&[AFTER.of_type(ParameterType::Position(FILE_BYTES_MAX as usize)), LIMIT, CIPHERTEXT])
        .errors(&[CustomerKeyRequired, IsDirectory, NotDirectory, ShareWithdrawn, LinkRevoked, LinkDangling]);

pub static LIST_BLOCKS: Endpoint<(), Binary> =
    Endpoint::get("/api/nfs/blocks/{*path}", "listBlocks", AccessLevel::Viewer)
        .summary(
            "Cuts a range of a file into blocks of about 8 KiB, and returns the length and hash of each.",
        )
        .binary_reply(BLOCKS_MEDIA_TYPE)
        .query(&[CUTTER, OFFSET, LENGTH, FILE_ETAG])
        .errors(BASE_ERRORS);

pub static READ_RANGES: Endpoint<RangesRequest, Binary> =
    Endpoint::post("/api/nfs/ranges", "readRanges", AccessLevel::Viewer)
        .summary("Reads many ranges of a file, and returns their bytes as frames, which may be compressed.")
        .binary_reply(FRAMES_MEDIA_TYPE)
        .errors(BASE_ERRORS)
        .errors(&[CustomerKeyRequired]);

pub static WRITE_RECIPE: Endpoint<Binary, ()> =
    Endpoint::put("/api/nfs/upload/{id}/recipe/{number}", "writeRecipe", AccessLevel::Editor)
        .summary(
            "Stores one chunk of an upload from ranges of a readable base and new bytes, which may be \
             compressed.",
        )
        .binary_body("application/x-haystore-recipe")
        .query(&[BASE, BASE_ETAG])
        .headers(&[
            Parameter::text("X-Haystore-Sha256", "Hexadecimal SHA-256 that the chunk must have.").required()
        ])
        .errors(BASE_ERRORS)
        .errors(&[UploadConflict, DigestMismatch, IncompleteBody, TooSlow, QuotaExceeded, StorageFull]);

pub static WRITE_DELTA: Endpoint<DeltaRequest, Entry> =
    Endpoint::post("/api/nfs/delta", "writeDelta", AccessLevel::Editor)
        .summary("Stores a file from the chunks of a readable base and an upload of the changed bytes.")
        .other_responses(&[(201, BodyType::of::<Entry>()), (204, BodyType::Empty)])
        .query(&[LAST_USE])
        .headers(WRITE_HEADERS)
        .idempotent()
        .errors(WRITE_ERRORS)
        .errors(&[UploadConflict, DigestMismatch, Corrupt, DataLost]);

pub static READ_BATCH: Endpoint<BatchReadRequest, Binary> =
    Endpoint::post("/api/nfs/batch/read", "readBatch", AccessLevel::Authenticated)
        .summary(
            "Reads many files of up to 1 MiB, and checks access to each. For each path, the response has a \
             `BatchRecord` as one line of JSON, followed by the file's data.",
        )
        .binary_reply(BATCH_MEDIA_TYPE)
        .errors(&[TooLarge, Overloaded]);

pub static WRITE_BATCH: Endpoint<Binary, BatchWriteResults> =
    Endpoint::post("/api/nfs/batch/write", "writeBatch", AccessLevel::Authenticated)
        .summary(
            "Writes up to 512 files of up to 1 MiB, and checks access to each. For each file, the body of \
             up to 4 MiB has a `BatchWriteRecord` as one line of JSON, followed by the file's data.",
        )
        .binary_body(BATCH_MEDIA_TYPE)
        .headers(&[NO_FOLLOW])
        .errors(&[TooLarge, TooSlow, IncompleteBody, Overloaded]);

pub static COPY_BATCH: Endpoint<BatchCopyRequest, BatchCopyResult> =
    Endpoint::post("/api/nfs/batch/copy", "copyBatch", AccessLevel::Editor)
        .summary("Copies all of these files or none. After 412, they can be copied one by one.")
        .headers(&[NO_FOLLOW])
        .idempotent()
        .errors(&[
            NotFound,
            IsDirectory,
            NotDirectory,
            PreconditionFailed,
            ShareWithdrawn,
            TooLarge,
            QuotaExceeded,
            StorageFull,
        ]);

pub static READ_LABELS: Endpoint<LabelsRequest, LabelsList> =
    Endpoint::post("/api/nfs/batch/labels", "readLabels", AccessLevel::Authenticated)
        .summary(
            "Returns the stored headers, tags and protection of up to 128 files, and checks access to each.",
        )
        .errors(&[TooLarge, PreconditionFailed]);
