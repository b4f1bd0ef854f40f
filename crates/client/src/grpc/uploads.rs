//! Filer calls for resumable uploads.

use bytes::Bytes;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ContentHash, PrincipalId, UploadId};
use hay_proto::convert::{ConvertError, WireId, array, pairs, required, text};
use hay_proto::rpc::{DynFiler, to_failure};
use hay_proto::v1::{
    self, command::Op, complete_cut, upload_done::CameOfIt as Came, uploading::Change, uploads_request::Ask,
};
use tonic::Request;

use super::filer::{caller, chunk_ref, manifest_ref, put_done, put_file};
use crate::filer::{
    Arrived, Attributes, Caller, CameOfIt, Content, FoundUpload, JoinUploads, NewUpload, TakeChunks, Upload,
    UploadPage, UploadRun, UploadSeen,
};

fn op(change: Change) -> Op {
    Op::Upload(v1::Uploading { change: Some(change) })
}

pub(crate) fn begin_op(new: NewUpload) -> Op {
    op(Change::Begin(v1::BeginUpload {
        id: new.id.to_wire(),
        file: Some(put_file(new.put, None)),
        size: new.size,
        piece_bytes: new.piece_bytes.unwrap_or_default(),
        digest: new.digest.map(|digest| Bytes::copy_from_slice(&digest)).unwrap_or_default(),
        note: new.note,
        life_ms: u64::try_from(new.life.as_millis()).unwrap_or(u64::MAX),
    }))
}

pub(crate) fn take_op(take: TakeChunks) -> Op {
    let (chunks, manifest) = match take.chunks {
        Arrived::Here(chunks) => (chunks.into_iter().map(chunk_ref).collect(), Bytes::new()),
        Arrived::Gathered(manifest) => (Vec::new(), manifest.to_wire()),
    };
    let (upload, offset, behind) = (take.upload.to_wire(), take.offset, take.behind);
    op(Change::Take(v1::TakeChunks { upload, offset, behind, chunks, manifest }))
}

pub(crate) fn set_size_op(upload: UploadId, size: u64) -> Op {
    op(Change::SetSize(v1::SetUploadSize { upload: upload.to_wire(), size }))
}

fn seen_out(seen: UploadSeen) -> Option<v1::UploadSeen> {
    Some(v1::UploadSeen { chunks: seen.chunks, bytes: seen.bytes, replaced: seen.replaced })
}

pub(crate) fn complete_op(upload: &Upload, seen: UploadSeen, root_hash: ContentHash) -> Op {
    op(Change::Complete(v1::CompleteUpload {
        upload: upload.id.to_wire(),
        path: upload.path.clone().into(),
        seen: seen_out(seen),
        root_hash: root_hash.to_wire(),
    }))
}

pub(crate) fn complete_cut_op(upload: &Upload, content: Content, note: String) -> Op {
    op(Change::CompleteCut(v1::CompleteCut {
        upload: upload.id.to_wire(),
        path: upload.path.clone().into(),
        seen: seen_out(upload.seen),
        content: match content {
            Content::Empty => None,
            Content::Chunk(chunk) => Some(complete_cut::Content::Chunk(chunk_ref(chunk))),
            Content::Manifest(manifest) => Some(complete_cut::Content::Manifest(manifest_ref(manifest))),
        },
        note,
    }))
}

pub(crate) fn abort_op(upload: UploadId, begun_by: Option<PrincipalId>) -> Op {
    let begun_by = begun_by.map(|id| id.to_wire()).unwrap_or_default();
    op(Change::Abort(v1::AbortUpload { upload: upload.to_wire(), begun_by }))
}

pub(crate) fn join_op(join: JoinUploads) -> Op {
    let part = |(upload, seen): (UploadId, UploadSeen)| v1::JoinedPart {
        upload: upload.to_wire(),
        seen: seen_out(seen),
    };
    op(Change::Join(v1::JoinUploads {
        id: join.id.to_wire(),
        file: Some(put_file(join.put, None)),
        note: join.note,
        parts: join.parts.into_iter().map(part).collect(),
        root_hash: join.root_hash.to_wire(),
    }))
}

async fn ask(filer: &DynFiler, from: Caller, ask: Ask) -> Result<v1::UploadsReply, Failure> {
    let request = v1::UploadsRequest { caller: caller(from), ask: Some(ask) };
    let reply = filer.uploads(Request::new(request)).await.map_err(|status| to_failure(&status))?;
    Ok(reply.into_inner())
}

pub(crate) async fn one(filer: &DynFiler, from: Caller, id: UploadId) -> Result<FoundUpload, Failure> {
    let reply = ask(filer, from, Ask::One(id.to_wire())).await?;
    if let Some(done) = reply.done {
        let came_of_it = match required("upload_done.came_of_it", done.came_of_it)? {
            Came::Put(outcome) => CameOfIt::Put(put_done(outcome)?),
            Came::Joined(id) => CameOfIt::Joined(UploadId::from_wire("upload_done.joined", &id)?),
        };
        return Ok(FoundUpload::Done(came_of_it, done.note));
    }
    let found = reply.uploads.into_iter().next();
    let found = found.ok_or_else(|| Failure::new(ErrorCode::Internal, "the filer told of no upload"))?;
    Ok(FoundUpload::Open(upload(found)?))
}

pub(crate) async fn list(
    filer: &DynFiler,
    from: Caller,
    after: Option<UploadId>,
    limit: u32,
) -> Result<(Vec<Upload>, bool), Failure> {
    let after = after.map(|id| id.to_wire()).unwrap_or_default();
    page(ask(filer, from, Ask::List(v1::ListUploads { after, limit })).await?)
}

pub(crate) async fn list_all(
    filer: &DynFiler,
    from: Caller,
    after: Option<(PrincipalId, UploadId)>,
    limit: u32,
) -> Result<(Vec<Upload>, bool), Failure> {
    let (begun_by, after) = after.map(|(by, id)| (by.to_wire(), id.to_wire())).unwrap_or_default();
    page(ask(filer, from, Ask::All(v1::ListAllUploads { begun_by, after, limit })).await?)
}

fn page(reply: v1::UploadsReply) -> Result<(Vec<Upload>, bool), Failure> {
    Ok((reply.uploads.into_iter().map(upload).collect::<Result<_, _>>()?, reply.more))
}

pub(crate) async fn chunks(
    filer: &DynFiler,
    of: Caller,
    (id, from): (UploadId, u32),
    with_chunks: bool,
) -> Result<UploadPage, Failure> {
    let wanted = v1::UploadChunks { upload: id.to_wire(), from, with_chunks };
    let reply = ask(filer, of, Ask::Chunks(wanted)).await?;
    let run = |run: v1::UploadRun| UploadRun {
        first: run.first,
        chunks: run.chunks,
        offset: run.offset,
        bytes: run.bytes,
    };
    Ok(UploadPage {
        runs: reply.runs.into_iter().map(run).collect(),
        chunks: reply.chunks.into_iter().map(TryInto::try_into).collect::<Result<_, ConvertError>>()?,
        next: reply.next,
    })
}

fn upload(upload: v1::Upload) -> Result<Upload, ConvertError> {
    let attributes = upload.attributes.unwrap_or_default();
    let v1::UploadSeen { chunks, bytes, replaced } = required("upload.seen", upload.seen)?;
    let digest = match upload.digest.is_empty() {
        true => None,
        false => Some(array("upload.digest", &upload.digest)?),
    };
    Ok(Upload {
        id: UploadId::from_wire("upload.id", &upload.id)?,
        path: text("upload.path", upload.path)?,
        attributes: Attributes {
            content_type: attributes.content_type,
            user_metadata: pairs(attributes.user_metadata),
        },
        size: upload.size,
        piece_bytes: Some(upload.piece_bytes).filter(|bytes| *bytes > 0),
        digest,
        note: upload.note,
        begun_ms: upload.begun_ms,
        expires_ms: upload.expires_ms,
        seen: UploadSeen { chunks, bytes, replaced },
        begun_by: PrincipalId::from_wire("upload.begun_by", &upload.begun_by)?,
    })
}
