//! Lists a file's chunks, from which a client can recompute the ETag.

use std::sync::Arc;

use hay_client::filer::Resolve;
use hay_common::error::ErrorCode;
use hay_common::limits::{FILE_BYTES_MAX, LIST_PAGE_DEFAULT, LIST_PAGE_MAX};
use hay_common::model::{EntryKind, LocatedChunk};
use http::StatusCode;
use schemars::JsonSchema;
use serde::Serialize;

use super::read::{Standing, find, replaced};
use super::table::{AFTER, LIMIT, Operation, Who, run};
use super::tree::path_to_resolve;
use crate::app::{App, token};
use crate::auth::Authenticated;
use crate::download::plan::end_of;
use crate::meters::RouteLabel;
use crate::reply::{self, Refusal, Reply};
use crate::request::conditions::entity_tag;
use crate::request::query::Query;

pub(super) fn calls() -> Vec<Operation> {
    vec![
        Operation::get("/api/nfs/chunks/{*path}", "listFileChunks", Who::Viewer)
            .to(run!(call => chunks(call.app, call.caller, (call.names.0, call.query()))))
            .answers::<FileChunksPageJson>(200)
            .about("Lists a file's chunks in order. The ETag of a multi-chunk file is computed from them.")
            .query([AFTER, LIMIT])
            .fails([
                ErrorCode::IsDirectory,
                ErrorCode::NotDirectory,
                ErrorCode::ShareWithdrawn,
                ErrorCode::LinkRevoked,
                ErrorCode::LinkDangling,
            ])
            .label(RouteLabel::List),
    ]
}

#[derive(Serialize, JsonSchema)]
struct FileChunkJson {
    /// SHA-256 of the chunk.
    hash: String,
    /// Byte offset of the chunk in the file.
    offset: u64,
    size: u32,
}

#[derive(Serialize, JsonSchema)]
struct FileChunksPageJson {
    /// The file's ETag. If it changes between pages, the file was replaced.
    etag: Option<String>,
    /// File size in bytes.
    size: u64,
    chunks: Vec<FileChunkJson>,
    /// Offset of the next chunk, to pass as `after`. Null on the last page.
    next: Option<u64>,
}

impl From<&LocatedChunk> for FileChunkJson {
    fn from(located: &LocatedChunk) -> Self {
        Self { hash: located.chunk.hash.to_string(), offset: located.offset, size: located.chunk.size }
    }
}

async fn chunks(
    app: &Arc<App>,
    caller: Authenticated,
    (raw_path, query): (&str, Option<&str>),
) -> Result<Reply, Refusal> {
    let at = path_to_resolve(app, caller, raw_path).await?;
    let query = Query::parse(query)?;
    let limit = query.count("limit", LIST_PAGE_DEFAULT, LIST_PAGE_MAX)?;
    let offset = query.number("after", usize::try_from(FILE_BYTES_MAX).unwrap_or(usize::MAX))? as u64;
    let count = |chunks: usize| u32::try_from(chunks).unwrap_or(u32::MAX);
    let wanted = |path: &str| Resolve { path: path.to_owned(), offset, chunks: count(limit), suffix: None };
    let found = find(app, at, wanted).await?.filter(|found| found.entry.kind == EntryKind::File);
    let Some(Standing { entry, chunks: mut some, caller, .. }) = found else {
        return Err(Refusal::new(ErrorCode::IsDirectory, "a directory is there, which has no chunks"));
    };
    let (mut chunks, mut end) = (Vec::new(), offset);
    // The filer returns a limited number of chunks per call.
    while let Some(last) = some.last() {
        let number = last.number.saturating_add(1);
        end = end_of(last);
        chunks.extend(some.iter().map(FileChunkJson::from));
        let left = limit.saturating_sub(chunks.len());
        some = match entry.manifest {
            Some(manifest) if left > 0 && end < entry.size => {
                let more = app.deps.filer.read_manifest(token(&caller), manifest, number, count(left)).await;
                more.map_err(|gone| if gone.code == ErrorCode::NotFound { replaced() } else { gone })?
            }
            _ => break,
        };
    }
    let next = (end < entry.size).then_some(end);
    let etag = entry.content_hash.map(entity_tag);
    Ok(reply::json(StatusCode::OK, &FileChunksPageJson { etag, size: entry.size, chunks, next }))
}
