//! Lists a file's chunks, from which a client can recompute the ETag.

use hay_api as api;
use hay_common::model::LocatedChunk;

use super::call::Call;
use super::table::{Operation, serve};
use super::tree;
use crate::message::reply::HttpError;
use crate::message::reply::entry::is_specified;
use crate::message::request::conditions::entity_tag;
use crate::message::request::path::TreePath;
use crate::meters::RouteLabel;
use crate::operations::delta::can_be_base;
use crate::operations::read::list_chunks;
use crate::transfer::download::plan::end_of;

pub(super) fn operations() -> Vec<Operation> {
    vec![serve!(LIST_FILE_CHUNKS, chunks(call, path)).label(RouteLabel::List)]
}

pub(super) fn file_chunk_json(located: &LocatedChunk) -> api::FileChunk {
    api::FileChunk { hash: located.chunk.hash.to_string(), offset: located.offset, size: located.chunk.size }
}

async fn chunks(call: Call<'_>, path: TreePath) -> Result<api::FileChunkPage, HttpError> {
    let Call { app, caller, .. } = call;
    let location = tree::lookup(app, caller, path).await?;
    let limit = call.query.number(api::LIMIT);
    let offset = call.query.number(api::AFTER) as u64;
    let accepts_ciphertext = call.query.flag(api::CIPHERTEXT);
    let (entry, chunks) = list_chunks(app, location, offset, limit, accepts_ciphertext).await?;
    let next = Some(chunks.last().map_or(offset, end_of)).filter(|end| *end < entry.size);
    Ok(api::FileChunkPage {
        etag: entry.content_hash.map(entity_tag),
        size: entry.size,
        chunks: chunks.iter().map(file_chunk_json).collect(),
        next,
        reusable: can_be_base(&entry),
        wants_md5: app.config.computes_md5,
        md5: entry.md5.filter(|_| !entry.is_ciphertext).map(hex::encode),
        content_type: entry.content_type.filter(|text| is_specified(text)),
        metadata: Some(entry.user_metadata.into_iter().collect()),
    })
}
