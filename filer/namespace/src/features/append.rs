//! Appends to a file in one command, which takes the unchanged chunks from the old manifest
//! (docs/design/contents.md).

use hay_common::error::ErrorCode;
use hay_common::ids::{ManifestId, TenantId};
use hay_common::model::Chunk;
use hay_metadata::files::Extension;

use super::compose::check_source;
use crate::access::permissions::Requester;
use crate::command::{AddReferences, Context, NewContent, PutFile, TokenHash};
use crate::contents::leaves::Head;
use crate::contents::{encryption, manifest, quota};
use crate::rows::{OpResult, entry_at, refuse};
use crate::schema::values::{Answer, EntryRow};
use crate::tree::put;

/// Replaces `file` with its extension, which ends with the chunk in `last`, unless that is empty.
pub(crate) fn append(
    context: &mut Context<'_, '_>,
    token: TokenHash,
    requester: &Requester,
    file: &PutFile,
    last: &NewContent,
    extension: &Extension,
) -> OpResult<Answer> {
    let Extension { source, kept_chunks, manifest: id } = extension;
    let tenant = requester.auth.tenant;
    if check_source(context, token, tenant, source, file)?.share.is_some() {
        let text = format!("{:?} was imported from a revocable share and cannot be extended", file.path);
        return refuse(ErrorCode::Forbidden, text);
    }
    let is_source = |entry: &EntryRow| entry.id == source.entry && entry.content.hash() == Some(source.hash);
    let Some(old) = entry_at(context.batch, tenant, &file.path)?.filter(is_source) else {
        return refuse(ErrorCode::InvalidArgument, "an append must replace the file that it extends");
    };
    let head = Head::read(context.batch, tenant, &old.content, *kept_chunks)?;
    head.check_encryption(
        context.batch,
        encryption::required_mode(context.batch, tenant, Some(&file.path))?,
    )?;
    let usage_before = quota::usage(context.batch, tenant)?;
    let added = add_last_chunk(context, tenant, &head, *id, last)?;
    head.write(context, *id)?;
    let (chunk_count, size) = totals(&head, &added);
    let content = NewContent::Manifest { id: *id, root: head.root(&added), chunk_count, size };
    let answer = put::put_with_usage_before(context, &requester.auth, file, &content, &usage_before)?;
    head.skip_shared_leaves(context, *id, chunk_count);
    head.take_references(context)?;
    Ok(answer)
}

/// Adds `last` to the manifest `id`, and returns all chunks that follow the head.
fn add_last_chunk(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    head: &Head,
    id: ManifestId,
    last: &NewContent,
) -> OpResult<Vec<Chunk>> {
    let mut added = head.chunks_after(context.batch, id)?;
    match *last {
        NewContent::Empty => {}
        NewContent::Chunk(reference) => {
            let (first_number, first_offset) = totals(head, &added);
            let request = AddReferences { manifest: id, first_number, first_offset, chunks: vec![reference] };
            manifest::add(context, tenant, &request, None)?;
            added.push(reference.chunk);
        }
        NewContent::Manifest { .. } => {
            return refuse(ErrorCode::InvalidArgument, "the content of an append is at most one chunk");
        }
    }
    Ok(added)
}

/// The number of chunks and bytes in the head and `added`.
fn totals(head: &Head, added: &[Chunk]) -> (u32, u64) {
    let added_bytes: u64 = added.iter().map(|chunk| u64::from(chunk.size)).sum();
    (head.chunk_count() + added.len() as u32, head.size() + added_bytes)
}
