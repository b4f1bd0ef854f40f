//! Wire conversions for resumable uploads.

use hay_common::error::Failure;
use hay_common::ids::{ContentHash, ManifestId, PrincipalId, UploadId};
use hay_namespace::command::Caller;
use hay_namespace::schema::uploads::{Arrival, UploadDoneRow};
use hay_namespace::schema::values::Answer;
use hay_namespace::uploads::query::{ChunksPage, Found, Run, Upload};
use hay_namespace::uploads::{
    Arrived, BeginUpload, CompleteCut, CompleteUpload, JoinUploads, JoinedPart, Seen, TakeChunks, Uploading,
};
use hay_proto::convert::{ConvertError, WireId, array, name_values, optional, required, text};
use hay_proto::v1::{self, complete_cut, put_file, upload_done, uploading::Change, uploads_request::Ask};

use super::{inbound, outbound};
use crate::server::uploads::{Asked, Told};

/// Decodes an upload command.
pub(super) fn uploading(wanted: v1::Uploading) -> Result<Uploading, Failure> {
    Ok(match required("uploading.change", wanted.change)? {
        Change::Begin(begin) => Uploading::Begin(BeginUpload {
            upload: UploadId::from_wire("begin_upload.id", &begin.id)?,
            file: inbound::put_file(required("begin_upload.file", begin.file)?)?.0,
            size: begin.size,
            arrival: match begin.piece_bytes {
                0 => Arrival::InOrder,
                bytes => Arrival::Pieces { bytes },
            },
            digest: digest(&begin.digest)?,
            note: begin.note,
            life_ms: begin.life_ms,
        }),
        Change::Take(take) => Uploading::Take(TakeChunks {
            upload: UploadId::from_wire("take_chunks.upload", &take.upload)?,
            offset: take.offset,
            behind: take.behind,
            chunks: match optional::<ManifestId>("take_chunks.manifest", &take.manifest)? {
                Some(manifest) => Arrived::Gathered(manifest),
                None => {
                    Arrived::Here(take.chunks.into_iter().map(inbound::chunk_ref).collect::<Result<_, _>>()?)
                }
            },
        }),
        Change::SetSize(set) => Uploading::SetSize {
            upload: UploadId::from_wire("set_upload_size.upload", &set.upload)?,
            size: set.size,
        },
        Change::Complete(complete) => Uploading::Complete(CompleteUpload {
            upload: UploadId::from_wire("complete_upload.upload", &complete.upload)?,
            path: text("complete_upload.path", complete.path)?,
            seen: seen(complete.seen)?,
            root: ContentHash::from_wire("complete_upload.root_hash", &complete.root_hash)?,
        }),
        Change::Abort(abort) => Uploading::Abort {
            upload: UploadId::from_wire("abort_upload.upload", &abort.upload)?,
            begun_by: optional("abort_upload.begun_by", &abort.begun_by)?,
        },
        Change::Join(join) => Uploading::Join(JoinUploads {
            upload: UploadId::from_wire("join_uploads.id", &join.id)?,
            file: inbound::put_file(required("join_uploads.file", join.file)?)?.0,
            note: join.note,
            parts: join.parts.into_iter().map(part).collect::<Result<_, _>>()?,
            root: ContentHash::from_wire("join_uploads.root_hash", &join.root_hash)?,
        }),
        Change::CompleteCut(cut) => Uploading::CompleteCut(CompleteCut {
            upload: UploadId::from_wire("complete_cut.upload", &cut.upload)?,
            path: text("complete_cut.path", cut.path)?,
            seen: seen(cut.seen)?,
            content: inbound::content(match required("complete_cut.content", cut.content)? {
                complete_cut::Content::Chunk(chunk) => put_file::Content::Chunk(chunk),
                complete_cut::Content::Manifest(manifest) => put_file::Content::Manifest(manifest),
            })?,
            note: cut.note,
        }),
    })
}

fn digest(bytes: &[u8]) -> Result<Option<[u8; 32]>, ConvertError> {
    if bytes.is_empty() { Ok(None) } else { array("begin_upload.digest", bytes).map(Some) }
}

fn part(part: v1::JoinedPart) -> Result<JoinedPart, ConvertError> {
    let upload = UploadId::from_wire("joined_part.upload", &part.upload)?;
    Ok(JoinedPart { upload, seen: seen(part.seen)? })
}

fn seen(seen: Option<v1::UploadSeen>) -> Result<Seen, ConvertError> {
    let v1::UploadSeen { chunks, bytes, replaced } = required("uploading.seen", seen)?;
    Ok(Seen { chunks, bytes, replaced })
}

/// Decodes the caller and the upload query.
pub(super) fn asked(request: v1::UploadsRequest) -> Result<(Caller, Asked), Failure> {
    let asked = match required("uploads.ask", request.ask)? {
        Ask::One(id) => Asked::One(UploadId::from_wire("uploads.one", &id)?),
        Ask::List(list) => {
            Asked::List { after: optional("list_uploads.after", &list.after)?, limit: list.limit as usize }
        }
        Ask::All(list) => {
            let begun_by = optional::<PrincipalId>("list_all_uploads.begun_by", &list.begun_by)?;
            let after = optional::<UploadId>("list_all_uploads.after", &list.after)?;
            Asked::All { after: begun_by.zip(after), limit: list.limit as usize }
        }
        Ask::Chunks(chunks) => Asked::Chunks {
            upload: UploadId::from_wire("upload_chunks.upload", &chunks.upload)?,
            from: chunks.from,
            with_chunks: chunks.with_chunks,
        },
    };
    Ok((inbound::caller(request.caller)?, asked))
}

/// Encodes the reply to an upload query.
pub(super) fn told(told: Told) -> v1::UploadsReply {
    match told {
        Told::One(Found::Open(found)) => {
            v1::UploadsReply { uploads: vec![upload(*found)], ..Default::default() }
        }
        Told::One(Found::Done(done)) => {
            v1::UploadsReply { done: Some(upload_is_done(*done)), ..Default::default() }
        }
        Told::List(uploads, more) => v1::UploadsReply {
            uploads: uploads.into_iter().map(upload).collect(),
            more,
            ..Default::default()
        },
        Told::Chunks(ChunksPage { runs, chunks, next }) => v1::UploadsReply {
            runs: runs.into_iter().map(run).collect(),
            chunks: chunks.into_iter().map(Into::into).collect(),
            next,
            ..Default::default()
        },
    }
}

fn run(Run { first, chunks, offset, bytes }: Run) -> v1::UploadRun {
    v1::UploadRun { first, chunks, offset, bytes }
}

fn upload(Upload { id, begun_by, row, chunks, bytes }: Upload) -> v1::Upload {
    v1::Upload {
        id: id.to_wire(),
        path: row.file.path.into(),
        attributes: Some(v1::Attributes {
            content_type: row.file.content_type,
            user_metadata: name_values(row.file.user_metadata),
        }),
        size: row.size,
        piece_bytes: match row.arrival {
            Arrival::InOrder => 0,
            Arrival::Pieces { bytes } => bytes,
        },
        digest: row.digest.map(|digest| digest.to_vec().into()).unwrap_or_default(),
        note: row.note,
        begun_ms: row.begun_ms,
        expires_ms: row.expires_ms,
        seen: Some(v1::UploadSeen { chunks, bytes, replaced: row.replaced }),
        begun_by: begun_by.to_wire(),
    }
}

fn upload_is_done(row: UploadDoneRow) -> v1::UploadDone {
    let (note, expires_ms) = (row.note, row.expires_ms);
    let came_of_it = match row.answer {
        Answer::Upload { id } => upload_done::CameOfIt::Joined(id.to_wire()),
        answer => {
            let put = outbound::Asked::Put {
                path: row.path,
                content_type: row.content_type,
                user_metadata: Vec::new(),
            };
            upload_done::CameOfIt::Put(outbound::outcome(put, Ok(answer)))
        }
    };
    v1::UploadDone { came_of_it: Some(came_of_it), note, expires_ms }
}
