//! Resumable uploads: in numbered chunks, by tus, and by the IETF's draft.

use hay_common::error::ErrorCode::*;

use crate::*;

/// A body that continues a tus upload.
pub const TUS_MEDIA_TYPE: &str = "application/offset+octet-stream";
/// A body that continues an upload by the IETF's draft.
pub const PARTIAL_UPLOAD_MEDIA_TYPE: &str = "application/partial-upload";

const AFTER_CHUNK: Parameter = AFTER.of_type(ParameterType::Position(u32::MAX as usize));
pub const EXPECTED_ETAG: Parameter =
    Parameter::text("etag", "The expected ETag. On a mismatch, the file is not published.");
pub const MD5: Parameter =
    Parameter::text("md5", "The file's hexadecimal MD5, which becomes its ETag in S3. Requires `etag`.");
pub const ALL_CALLERS: Parameter =
    Parameter::flag("all", "Lists all callers' uploads, also those that are not resumable (managers only).");

const TUS_RESUMABLE: Parameter = Parameter::text("Tus-Resumable", "`1.0.0`.").required();
const UPLOAD_OFFSET: Parameter =
    Parameter::text("Upload-Offset", "Byte offset of the body in the file.").required();
const UPLOAD_COMPLETE: Parameter =
    Parameter::text("Upload-Complete", "`?1` if the file ends with this body, `?0` if more follows.")
        .required();

pub static BEGIN_UPLOAD: Endpoint<StartUploadRequest, StartedUpload> =
    Endpoint::post("/api/nfs/upload/init", "beginUpload", AccessLevel::Editor)
        .narrow(NarrowAccess::WRITERS)
        .summary("Starts an upload in numbered chunks, which may be sent in any order and in parallel.")
        .status(201)
        .headers(&[
            Parameter::text(
                "If-Match",
                "A list of ETags, or `*`. The existing file must match when the upload completes.",
            ),
            IF_NONE_MATCH,
            NO_FOLLOW,
        ])
        .idempotent()
        .errors(&[
            NotFound,
            IsDirectory,
            NotDirectory,
            PreconditionFailed,
            TooLarge,
            QuotaExceeded,
            LinkRevoked,
            LinkDangling,
            StorageFull,
        ]);

pub static WRITE_CHUNK: Endpoint<Binary, ()> =
    Endpoint::put("/api/nfs/upload/{id}/chunk/{number}", "writeChunk", AccessLevel::Editor)
        .narrow(NarrowAccess::WRITERS)
        .summary("Stores one chunk of an upload. Numbers start at 0. Resending a chunk replaces it.")
        .binary_body("application/octet-stream")
        .headers(&[
            Parameter::text("X-Haystore-Sha256", "Hexadecimal SHA-256 that the chunk must have."),
            Parameter::text("Content-Digest", "SHA-256 of the chunk in the form `sha-256=:BASE64:`."),
            Parameter::text(
                "X-Haystore-Want-Md5",
                "`?0` if the client will state the file's MD5, so that the gateway need not compute it.",
            ),
        ])
        .errors(&[
            NotFound,
            UploadConflict,
            DigestMismatch,
            IncompleteBody,
            TooSlow,
            TooLarge,
            QuotaExceeded,
            StorageFull,
        ]);

pub static GET_UPLOAD: Endpoint<(), Upload> =
    Endpoint::get("/api/nfs/upload/{id}", "getUpload", AccessLevel::Editor)
        .narrow(NarrowAccess::WRITERS)
        .summary("Returns an upload's progress and the chunks received.")
        .query(&[AFTER_CHUNK.describe("The previous response's `next`, to list further ranges.")])
        .errors(&[NotFound]);

pub static LIST_CHUNKS: Endpoint<(), UploadChunkPage> =
    Endpoint::get("/api/nfs/upload/{id}/chunks", "listChunks", AccessLevel::Editor)
        .narrow(NarrowAccess::WRITERS)
        .summary("Lists the received chunks in order, with their SHA-256.")
        .query(&[AFTER_CHUNK, LIMIT])
        .errors(&[NotFound, UploadConflict]);

pub static COMPLETE_UPLOAD: Endpoint<(), Entry> =
    Endpoint::post("/api/nfs/upload/{id}/complete", "completeUpload", AccessLevel::Editor)
        .narrow(NarrowAccess::WRITERS)
        .summary("Completes an upload and publishes the file. A retry returns the same response.")
        .other_responses(&[(201, BodyType::of::<Entry>())])
        .query(&[EXPECTED_ETAG, MD5])
        .errors(&[
            NotFound,
            UploadIncomplete,
            UploadConflict,
            DigestMismatch,
            IsDirectory,
            NotDirectory,
            PreconditionFailed,
            QuotaExceeded,
            IsLink,
            StorageFull,
        ]);

pub static ABORT_UPLOAD: Endpoint<(), ()> =
    Endpoint::delete("/api/nfs/upload/{id}", "abortUpload", AccessLevel::Editor)
        .narrow(NarrowAccess::WRITERS)
        .summary("Aborts an upload and discards its chunks.")
        .errors(&[NotFound, UploadConflict]);

pub static LIST_UPLOADS: Endpoint<(), UploadPage> =
    Endpoint::get("/api/nfs/uploads", "listUploads", AccessLevel::Authenticated)
        .summary("Lists uploads in progress: the caller's own, or all of a tenant's.")
        .query(&[
            ALL_CALLERS,
            PATH.describe(
                "Selects the tenant or shared namespace that contains this path, such as `/tenant:NAME/`.",
            ),
            AFTER,
            LIMIT,
        ])
        .errors(&[NotFound]);

pub static TUS_OPTIONS: Endpoint<(), ()> =
    Endpoint::options("/api/tus", "tusOptions", AccessLevel::Authenticated)
        .narrow(NarrowAccess::WRITERS)
        .summary("Returns the supported tus version and extensions.");

pub static TUS_CREATE: Endpoint<Binary, ()> = Endpoint::post("/api/tus", "tusCreate", AccessLevel::Editor)
    .narrow(NarrowAccess::WRITERS)
    .summary("Starts a tus upload. `filename` or `path` in `Upload-Metadata` gives the destination.")
    .binary_body(TUS_MEDIA_TYPE)
    .status(201)
    .headers(&[
        TUS_RESUMABLE,
        Parameter::text("Upload-Length", "File size in bytes."),
        Parameter::text("Upload-Defer-Length", "`1` if the size will be given later."),
        Parameter::text("Upload-Metadata", "Comma-separated keys with Base64 values.").required(),
        Parameter::text("Upload-Concat", "`partial`, or `final;` followed by the URLs of the parts."),
    ])
    .errors(&[NotFound, PreconditionFailed, TooLarge, QuotaExceeded]);

pub static TUS_OFFSET: Endpoint<(), ()> = Endpoint::head("/api/tus/{id}", "tusOffset", AccessLevel::Editor)
    .narrow(NarrowAccess::WRITERS)
    .summary("Returns an upload's current offset in `Upload-Offset`.")
    .status(200)
    .headers(&[TUS_RESUMABLE])
    .errors(&[NotFound]);

pub static TUS_APPEND: Endpoint<Binary, ()> =
    Endpoint::patch("/api/tus/{id}", "tusAppend", AccessLevel::Editor)
        .narrow(NarrowAccess::WRITERS)
        .summary("Appends to an upload. The file is published when its last byte arrives.")
        .binary_body(TUS_MEDIA_TYPE)
        .headers(&[
            TUS_RESUMABLE,
            UPLOAD_OFFSET,
            Parameter::text("Upload-Checksum", "`sha1` or `sha256`, then the body's Base64 digest."),
        ])
        .errors(&[NotFound, UploadConflict, QuotaExceeded]);

pub static TUS_OVERRIDE: Endpoint<Binary, ()> =
    Endpoint::post("/api/tus/{id}", "tusOverride", AccessLevel::Editor)
        .narrow(NarrowAccess::WRITERS)
        .summary("Performs another tus request, for clients that cannot send its method.")
        .binary_body(TUS_MEDIA_TYPE)
        .headers(&[
            TUS_RESUMABLE,
            Parameter::text("X-HTTP-Method-Override", "The method to perform.").required(),
        ])
        .errors(&[NotFound, UploadConflict]);

pub static TUS_TERMINATE: Endpoint<(), ()> =
    Endpoint::delete("/api/tus/{id}", "tusTerminate", AccessLevel::Editor)
        .narrow(NarrowAccess::WRITERS)
        .summary("Terminates an upload. The file of a finished upload stays.")
        .headers(&[TUS_RESUMABLE])
        .errors(&[NotFound]);

pub static BEGIN_PARTIAL_UPLOAD: Endpoint<Binary, ()> =
    Endpoint::post("/api/nfs/files/{*path}", "beginPartialUpload", AccessLevel::Editor)
        .summary("Starts a resumable upload. `Location` gives the URL at which it continues.")
        .binary_body("application/octet-stream")
        .status(201)
        .headers(&[UPLOAD_COMPLETE, Parameter::text("Upload-Length", "File size in bytes, if known.")])
        .errors(&[NotFound, PreconditionFailed, TooLarge, QuotaExceeded]);

pub static PARTIAL_UPLOAD_OPTIONS: Endpoint<(), ()> =
    Endpoint::options("/api/nfs/files/{*path}", "partialUploadOptions", AccessLevel::Authenticated)
        .summary("Returns the limits of resumable uploads in `Upload-Limit`.");

pub static PARTIAL_UPLOAD_OFFSET: Endpoint<(), ()> =
    Endpoint::get("/api/partial/{id}", "partialUploadOffset", AccessLevel::Editor)
        .summary("Returns an upload's current offset in `Upload-Offset`.")
        .errors(&[NotFound]);

pub static APPEND_PARTIAL_UPLOAD: Endpoint<Binary, ()> =
    Endpoint::patch("/api/partial/{id}", "appendPartialUpload", AccessLevel::Editor)
        .summary(
            "Appends to an upload. With `Upload-Complete: ?1`, publishes the file and responds like a PUT.",
        )
        .binary_body(PARTIAL_UPLOAD_MEDIA_TYPE)
        .headers(&[UPLOAD_COMPLETE, UPLOAD_OFFSET])
        .errors(&[NotFound, UploadConflict, QuotaExceeded]);

pub static CANCEL_PARTIAL_UPLOAD: Endpoint<(), ()> =
    Endpoint::delete("/api/partial/{id}", "cancelPartialUpload", AccessLevel::Editor)
        .summary("Aborts an upload.")
        .errors(&[NotFound, UploadConflict]);
