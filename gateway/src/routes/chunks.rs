//! Lists a file's chunks, from which a client can recompute the ETag.

use std::sync::Arc;

use hay_api as api;
use hay_common::error::ErrorCode;
use hay_common::limits::{FILE_BYTES_MAX, LIST_PAGE_DEFAULT, LIST_PAGE_MAX};
use hay_common::model::{EntryKind, LocatedChunk};
use http::StatusCode;

use super::read::CIPHERTEXT;
use super::table::{AFTER, AccessLevel, LIMIT, Operation, handler};
use super::tree::parse_lookup;
use crate::app::{App, token};
use crate::auth::Authenticated;
use crate::download::plan::end_of;
use crate::meters::RouteLabel;
use crate::operations::read::{ChunkPage, FoundEntry, file_replaced, look_up, refuse_ciphertext};
use crate::reply::{self, HttpError, Reply};
use crate::request::conditions::entity_tag;
use crate::request::query::Query;

pub(super) fn operations() -> Vec<Operation> {
    vec![
        Operation::get("/api/nfs/chunks/{*path}", "listFileChunks", AccessLevel::Viewer)
            .handler(handler!(call => chunks(call.app, call.caller, call.params.0, call.query())))
            .json_response::<api::FileChunkPage>(200)
            .summary("Lists a file's chunks in order. The ETag of a multi-chunk file is computed from them.")
            .query([AFTER, LIMIT, CIPHERTEXT])
            .errors([
                ErrorCode::CustomerKeyRequired,
                ErrorCode::IsDirectory,
                ErrorCode::NotDirectory,
                ErrorCode::ShareWithdrawn,
                ErrorCode::LinkRevoked,
                ErrorCode::LinkDangling,
            ])
            .label(RouteLabel::List),
    ]
}

fn file_chunk_json(located: &LocatedChunk) -> api::FileChunk {
    api::FileChunk { hash: located.chunk.hash.to_string(), offset: located.offset, size: located.chunk.size }
}

async fn chunks(
    app: &Arc<App>,
    caller: Authenticated,
    raw_path: &str,
    query: Option<&str>,
) -> Result<Reply, HttpError> {
    let location = parse_lookup(app, caller, raw_path).await?;
    let query = Query::parse(query)?;
    let limit = query.count("limit", LIST_PAGE_DEFAULT, LIST_PAGE_MAX)?;
    let offset = query.number("after", usize::try_from(FILE_BYTES_MAX).unwrap_or(usize::MAX))? as u64;
    let to_u32 = |chunks: usize| u32::try_from(chunks).unwrap_or(u32::MAX);
    let page = ChunkPage::at(offset).limit(to_u32(limit));
    let found = look_up(app, location, page).await?.filter(|found| found.entry.kind == EntryKind::File);
    let Some(FoundEntry { entry, chunks: mut batch, caller, .. }) = found else {
        return Err(HttpError::new(
            ErrorCode::IsDirectory,
            "the path is a directory; only files have chunks",
        ));
    };
    if !query.flag(CIPHERTEXT.name)? {
        refuse_ciphertext(&entry)?;
    }
    let (mut chunks, mut end) = (Vec::new(), offset);
    // The filer returns a limited number of chunks per call.
    while let Some(last) = batch.last() {
        let next_number = last.number.saturating_add(1);
        end = end_of(last);
        chunks.extend(batch.iter().map(file_chunk_json));
        let remaining = limit.saturating_sub(chunks.len());
        batch = match entry.manifest {
            Some(manifest) if remaining > 0 && end < entry.size => {
                let more = app
                    .deps
                    .filer
                    .read_manifest(token(&caller), manifest, next_number, to_u32(remaining))
                    .await;
                more.map_err(
                    |failure| if failure.code == ErrorCode::NotFound { file_replaced() } else { failure },
                )?
            }
            _ => break,
        };
    }
    let next = (end < entry.size).then_some(end);
    let etag = entry.content_hash.map(entity_tag);
    Ok(reply::json(StatusCode::OK, &api::FileChunkPage { etag, size: entry.size, chunks, next }))
}
