//! Conversions of the types in `hay_metadata::uploads`.

use bytes::Bytes;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ContentHash, PrincipalId, UploadId};
use hay_metadata::caller::Caller;
use hay_metadata::files::NewContent;
use hay_metadata::uploads::{
    AddChunks, BeginUpload, ChunkSource, ChunksPage, CompleteRechunked, CompleteUpload, ConcatPart,
    JoinUploads, Run, Upload, UploadMode, UploadOp, UploadProgress, UploadQuery, UploadResult, UploadStatus,
};

use super::action::NoMessage;
use super::files::{decode_put, encode_put};
use super::{
    ConvertError, Paged, WireId, decode_all, decode_caller, encode_all, encode_limit, encode_optional,
    encode_optional_array, optional, optional_array, required, text,
};
use crate::v1;
use crate::v1::complete_rechunked::Content as RechunkedContent;
use crate::v1::put_file::Content;
use crate::v1::upload_done::Result as WireResult;
use crate::v1::upload_op::Op as WireOp;
use crate::v1::uploads_request::Query as WireQuery;

fn encode_progress(UploadProgress { chunks, bytes, replaced }: UploadProgress) -> Option<v1::UploadProgress> {
    Some(v1::UploadProgress { chunks, bytes, replaced })
}

fn decode_progress(progress: Option<v1::UploadProgress>) -> Result<UploadProgress, ConvertError> {
    let v1::UploadProgress { chunks, bytes, replaced } = required("upload_op.progress", progress)?;
    Ok(UploadProgress { chunks, bytes, replaced })
}

impl TryFrom<UploadOp> for v1::UploadOp {
    type Error = NoMessage;

    fn try_from(op: UploadOp) -> Result<Self, NoMessage> {
        let op = match op {
            UploadOp::Begin(begin) => WireOp::Begin(v1::BeginUpload {
                id: begin.upload.to_wire(),
                file: Some(encode_put(begin.file, None)),
                size: begin.size,
                piece_bytes: begin.mode.piece_bytes().unwrap_or(0),
                digest: encode_optional_array(begin.digest),
                client_metadata: begin.client_metadata,
                ttl_ms: begin.ttl_ms,
            }),
            UploadOp::AddChunks(add) => {
                let (chunks, manifest) = match add.chunks {
                    ChunkSource::Inline(chunks) => (encode_all(chunks), Bytes::new()),
                    ChunkSource::Manifest(manifest) => (Vec::new(), manifest.to_wire()),
                };
                WireOp::AddChunks(v1::AddChunks {
                    upload: add.upload.to_wire(),
                    offset: add.offset,
                    expected_bytes: add.expected_bytes,
                    chunks,
                    manifest,
                })
            }
            UploadOp::SetSize { upload, size } => {
                WireOp::SetSize(v1::SetUploadSize { upload: upload.to_wire(), size })
            }
            UploadOp::Complete(complete) => WireOp::Complete(v1::CompleteUpload {
                upload: complete.upload.to_wire(),
                path: complete.path.into(),
                progress: encode_progress(complete.progress),
                root_hash: complete.root.to_wire(),
            }),
            UploadOp::Abort { upload, started_by } => WireOp::Abort(v1::AbortUpload {
                upload: upload.to_wire(),
                started_by: encode_optional(started_by),
            }),
            UploadOp::Join(join) => WireOp::Join(v1::JoinUploads {
                id: join.upload.to_wire(),
                file: Some(encode_put(join.file, None)),
                client_metadata: join.client_metadata,
                parts: encode_all(join.parts),
                root_hash: join.root.to_wire(),
            }),
            UploadOp::CompleteRechunked(complete) => WireOp::CompleteRechunked(v1::CompleteRechunked {
                upload: complete.upload.to_wire(),
                path: complete.path.into(),
                progress: encode_progress(complete.progress),
                content: match Content::from(complete.content) {
                    Content::Empty(_) => None,
                    Content::Chunk(chunk) => Some(RechunkedContent::Chunk(chunk)),
                    Content::Manifest(manifest) => Some(RechunkedContent::Manifest(manifest)),
                },
                client_metadata: complete.client_metadata,
            }),
            #[allow(unreachable_patterns, reason = "for new variants")]
            _ => return Err(NoMessage),
        };
        Ok(Self { op: Some(op) })
    }
}

impl TryFrom<v1::UploadOp> for UploadOp {
    type Error = Failure;

    fn try_from(op: v1::UploadOp) -> Result<Self, Failure> {
        Ok(match required("upload_op.op", op.op)? {
            WireOp::Begin(begin) => Self::Begin(BeginUpload {
                upload: UploadId::from_wire("begin_upload.id", &begin.id)?,
                file: decode_put(required("begin_upload.file", begin.file)?)?.0,
                size: begin.size,
                mode: match begin.piece_bytes {
                    0 => UploadMode::Sequential,
                    bytes => UploadMode::Pieces { bytes },
                },
                digest: optional_array("begin_upload.digest", &begin.digest)?,
                client_metadata: begin.client_metadata,
                ttl_ms: begin.ttl_ms,
            }),
            WireOp::AddChunks(add) => Self::AddChunks(AddChunks {
                upload: UploadId::from_wire("add_chunks.upload", &add.upload)?,
                offset: add.offset,
                expected_bytes: add.expected_bytes,
                chunks: match optional("add_chunks.manifest", &add.manifest)? {
                    Some(manifest) => ChunkSource::Manifest(manifest),
                    None => ChunkSource::Inline(decode_all(add.chunks)?),
                },
            }),
            WireOp::SetSize(set) => Self::SetSize {
                upload: UploadId::from_wire("set_upload_size.upload", &set.upload)?,
                size: set.size,
            },
            WireOp::Complete(complete) => Self::Complete(CompleteUpload {
                upload: UploadId::from_wire("complete_upload.upload", &complete.upload)?,
                path: text("complete_upload.path", complete.path)?,
                progress: decode_progress(complete.progress)?,
                root: ContentHash::from_wire("complete_upload.root_hash", &complete.root_hash)?,
            }),
            WireOp::Abort(abort) => Self::Abort {
                upload: UploadId::from_wire("abort_upload.upload", &abort.upload)?,
                started_by: optional("abort_upload.started_by", &abort.started_by)?,
            },
            WireOp::Join(join) => Self::Join(JoinUploads {
                upload: UploadId::from_wire("join_uploads.id", &join.id)?,
                file: decode_put(required("join_uploads.file", join.file)?)?.0,
                client_metadata: join.client_metadata,
                parts: decode_all(join.parts)?,
                root: ContentHash::from_wire("join_uploads.root_hash", &join.root_hash)?,
            }),
            WireOp::CompleteRechunked(complete) => Self::CompleteRechunked(CompleteRechunked {
                upload: UploadId::from_wire("complete_rechunked.upload", &complete.upload)?,
                path: text("complete_rechunked.path", complete.path)?,
                progress: decode_progress(complete.progress)?,
                content: NewContent::try_from(
                    match required("complete_rechunked.content", complete.content)? {
                        RechunkedContent::Chunk(chunk) => Content::Chunk(chunk),
                        RechunkedContent::Manifest(manifest) => Content::Manifest(manifest),
                    },
                )?,
                client_metadata: complete.client_metadata,
            }),
        })
    }
}

impl From<ConcatPart> for v1::ConcatPart {
    fn from(part: ConcatPart) -> Self {
        Self { upload: part.upload.to_wire(), progress: encode_progress(part.progress) }
    }
}

impl TryFrom<v1::ConcatPart> for ConcatPart {
    type Error = ConvertError;

    fn try_from(part: v1::ConcatPart) -> Result<Self, ConvertError> {
        let upload = UploadId::from_wire("concat_part.upload", &part.upload)?;
        Ok(Self { upload, progress: decode_progress(part.progress)? })
    }
}

impl v1::UploadsRequest {
    pub fn new(caller: Caller, query: UploadQuery) -> Self {
        let query = match query {
            UploadQuery::One(id) => WireQuery::One(id.to_wire()),
            UploadQuery::List { after, limit } => {
                WireQuery::List(v1::ListUploads { after: encode_optional(after), limit: encode_limit(limit) })
            }
            UploadQuery::All { after, limit } => {
                let (started_by, after) = after.unzip();
                WireQuery::All(v1::ListAllUploads {
                    started_by: encode_optional(started_by),
                    after: encode_optional(after),
                    limit: encode_limit(limit),
                })
            }
            UploadQuery::Chunks { upload, from, with_chunks } => {
                WireQuery::Chunks(v1::UploadChunks { upload: upload.to_wire(), from, with_chunks })
            }
        };
        Self { caller: Some(caller.into()), query: Some(query) }
    }
}

impl TryFrom<v1::UploadsRequest> for (Caller, UploadQuery) {
    type Error = Failure;

    fn try_from(request: v1::UploadsRequest) -> Result<Self, Failure> {
        let query = match required("uploads.query", request.query)? {
            WireQuery::One(id) => UploadQuery::One(UploadId::from_wire("uploads.one", &id)?),
            WireQuery::List(list) => UploadQuery::List {
                after: optional("list_uploads.after", &list.after)?,
                limit: list.limit as usize,
            },
            WireQuery::All(list) => {
                let started_by = optional::<PrincipalId>("list_all_uploads.started_by", &list.started_by)?;
                let after = optional::<UploadId>("list_all_uploads.after", &list.after)?;
                UploadQuery::All { after: started_by.zip(after), limit: list.limit as usize }
            }
            WireQuery::Chunks(chunks) => UploadQuery::Chunks {
                upload: UploadId::from_wire("upload_chunks.upload", &chunks.upload)?,
                from: chunks.from,
                with_chunks: chunks.with_chunks,
            },
        };
        Ok((decode_caller(request.caller)?, query))
    }
}

impl From<UploadStatus> for v1::UploadsReply {
    fn from(status: UploadStatus) -> Self {
        match status {
            UploadStatus::Open(upload) => Self { uploads: vec![upload.into()], ..Self::default() },
            UploadStatus::Done { result, client_metadata, expires_ms } => {
                let result = match result {
                    UploadResult::Put(put) => WireResult::Put(put.into()),
                    UploadResult::Joined(id) => WireResult::Joined(id.to_wire()),
                };
                let done = v1::UploadDone { result: Some(result), client_metadata, expires_ms };
                Self { done: Some(done), ..Self::default() }
            }
        }
    }
}

impl TryFrom<v1::UploadsReply> for UploadStatus {
    type Error = Failure;

    fn try_from(reply: v1::UploadsReply) -> Result<Self, Failure> {
        if let Some(done) = reply.done {
            let result = match required("upload_done.result", done.result)? {
                WireResult::Put(outcome) => UploadResult::Put(outcome.try_into()?),
                WireResult::Joined(id) => {
                    UploadResult::Joined(UploadId::from_wire("upload_done.joined", &id)?)
                }
            };
            return Ok(Self::Done {
                result,
                client_metadata: done.client_metadata,
                expires_ms: done.expires_ms,
            });
        }
        let missing = || Failure::new(ErrorCode::Internal, "the filer's reply contains no upload");
        Ok(Self::Open(reply.uploads.into_iter().next().ok_or_else(missing)?.try_into()?))
    }
}

impl From<Paged<Upload, bool>> for v1::UploadsReply {
    fn from(Paged { items, next: more }: Paged<Upload, bool>) -> Self {
        Self { uploads: encode_all(items), more, ..Self::default() }
    }
}

impl TryFrom<v1::UploadsReply> for (Vec<Upload>, bool) {
    type Error = ConvertError;

    fn try_from(reply: v1::UploadsReply) -> Result<Self, ConvertError> {
        Ok((decode_all(reply.uploads)?, reply.more))
    }
}

impl From<Upload> for v1::Upload {
    fn from(upload: Upload) -> Self {
        Self {
            id: upload.id.to_wire(),
            path: upload.path.into(),
            attributes: Some(upload.attributes.into()),
            size: upload.size,
            piece_bytes: upload.piece_bytes.unwrap_or(0),
            digest: encode_optional_array(upload.digest),
            client_metadata: upload.client_metadata,
            started_ms: upload.started_ms,
            expires_ms: upload.expires_ms,
            progress: encode_progress(upload.progress),
            started_by: upload.started_by.to_wire(),
        }
    }
}

impl TryFrom<v1::Upload> for Upload {
    type Error = ConvertError;

    fn try_from(upload: v1::Upload) -> Result<Self, ConvertError> {
        Ok(Self {
            id: UploadId::from_wire("upload.id", &upload.id)?,
            path: text("upload.path", upload.path)?,
            attributes: upload.attributes.unwrap_or_default().into(),
            size: upload.size,
            piece_bytes: Some(upload.piece_bytes).filter(|bytes| *bytes > 0),
            digest: optional_array("upload.digest", &upload.digest)?,
            client_metadata: upload.client_metadata,
            started_ms: upload.started_ms,
            expires_ms: upload.expires_ms,
            progress: decode_progress(upload.progress)?,
            started_by: PrincipalId::from_wire("upload.started_by", &upload.started_by)?,
        })
    }
}

impl From<ChunksPage> for v1::UploadsReply {
    fn from(page: ChunksPage) -> Self {
        let run = |Run { first, chunks, offset, bytes }| v1::UploadRun { first, chunks, offset, bytes };
        Self {
            runs: page.runs.into_iter().map(run).collect(),
            chunks: encode_all(page.chunks),
            next: page.next,
            ..Self::default()
        }
    }
}

impl TryFrom<v1::UploadsReply> for ChunksPage {
    type Error = ConvertError;

    fn try_from(reply: v1::UploadsReply) -> Result<Self, ConvertError> {
        let run = |v1::UploadRun { first, chunks, offset, bytes }| Run { first, chunks, offset, bytes };
        Ok(Self {
            runs: reply.runs.into_iter().map(run).collect(),
            chunks: decode_all(reply.chunks)?,
            next: reply.next,
        })
    }
}
