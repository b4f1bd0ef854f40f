//! Creates or replaces a file.
//!
//! A *manifest* is the chunk list of a large file. A *revocable share* is one whose owner can later withdraw
//! the files that others imported from it.

use hay_common::encryption::Encryption;
use hay_common::error::ErrorCode;
use hay_common::ids::{ShareId, TenantId};
use hay_common::limits::{
    CONTENT_TYPE_BYTES_MAX, FILE_BYTES_MAX, USER_METADATA_BYTES_MAX, USER_METADATA_PAIRS_MAX,
};

use super::command::{NewContent, PutFile};
use super::context::Context;
use super::directory::{
    check_condition, check_no_directory_conflict, entry_at, make_parents, missing_parents,
};
use super::feed::append_changes;
use super::path::EntryPath;
use super::pending_renames::check_name_available;
use super::refusal::{OpResult, refuse};
use super::rename::track_path_size;
use super::rows::{Rows, RowsError};
use super::{content, encryption, hints, links, manifest, quota};
use crate::schema::hints::LocationHint;
use crate::schema::keys;
use crate::schema::values::{
    Answer, Attribute, Content, EntryRow, FileSummary, TokenRow, TreeChange, UsageRow,
};

/// The state of a put's target path.
pub(super) struct TargetState<'p> {
    /// The existing entry, if any.
    pub existing: Option<EntryRow>,
    /// The missing parent directories, from the innermost outwards.
    pub missing: Vec<&'p str>,
}

/// Checks everything about a put except its content: path, attributes, name conflicts and preconditions.
pub(super) fn check_target<'p>(
    rows: &dyn Rows,
    tenant: TenantId,
    request: &'p PutFile,
) -> OpResult<TargetState<'p>> {
    let path = EntryPath::file(&request.path)?;
    check_attributes(request)?;
    let existing = entry_at(rows, tenant, path.as_str())?;
    let missing = match &existing {
        // The preconditions and the write itself apply to the link's target.
        Some(row) if row.is_link() => return links::is_link_error(path.as_str()),
        // An existing file has all its parents, and no directory has its name.
        Some(_) => Vec::new(),
        None => {
            check_name_available(rows, tenant, path.as_str())?;
            let missing = missing_parents(rows, tenant, path)?;
            // If a parent is missing, no directory can have the file's name.
            if missing.is_empty() {
                check_no_directory_conflict(rows, tenant, path.as_str())?;
            }
            missing
        }
    };
    check_condition(&request.condition, path.as_str(), existing.as_ref())?;
    Ok(TargetState { existing, missing })
}

fn check_attributes(request: &PutFile) -> OpResult<()> {
    if request.content_type.as_ref().is_some_and(|t| t.len() > CONTENT_TYPE_BYTES_MAX) {
        return refuse(
            ErrorCode::TooLarge,
            format!("the content type must be at most {CONTENT_TYPE_BYTES_MAX} bytes"),
        );
    }
    let pairs = &request.user_metadata;
    let bytes: usize = pairs.iter().map(|(name, value)| name.len() + value.len()).sum();
    if pairs.len() > USER_METADATA_PAIRS_MAX || bytes > USER_METADATA_BYTES_MAX {
        return refuse(
            ErrorCode::TooLarge,
            format!(
                "user metadata is limited to {USER_METADATA_PAIRS_MAX} pairs and \
                 {USER_METADATA_BYTES_MAX} bytes"
            ),
        );
    }
    let is_sorted = pairs.iter().zip(pairs.iter().skip(1)).all(|((a, _), (b, _))| a < b);
    let is_lower_case =
        pairs.iter().all(|(name, _)| !name.is_empty() && !name.bytes().any(|b| b.is_ascii_uppercase()));
    if !is_sorted || !is_lower_case {
        return refuse(
            ErrorCode::InvalidArgument,
            "user metadata names must be non-empty, lower-case, sorted and unique",
        );
    }
    Ok(())
}

/// Applies a put of `content`. Adds the new references, then writes the entry, then drops the old references.
pub(super) fn put_file(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    request: &PutFile,
    content: &NewContent,
) -> OpResult<Answer> {
    let usage_before = quota::usage(context.batch, auth.tenant)?;
    put_with_usage_before(context, auth, (request, content), &usage_before)
}

/// Like `put_file`, for a command that has already reduced the tenant's usage. `usage_before` is the usage
/// at the command's start.
pub(super) fn put_with_usage_before(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    request: (&PutFile, &NewContent),
    usage_before: &UsageRow,
) -> OpResult<Answer> {
    put_with_share(context, auth, request, (usage_before, None))
}

/// Like `put_with_usage_before`, for a content that may come from the revocable share `source_share`.
pub(super) fn put_with_share(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    (request, content): (&PutFile, &NewContent),
    (usage_before, source_share): (&UsageRow, Option<ShareId>),
) -> OpResult<Answer> {
    let tenant = auth.tenant;
    let target = check_target(context.batch, tenant, request)?;
    let min_encryption = encryption::required_mode(context.batch, tenant, Some(&request.path))?;
    let (content, hint) = reference_content(context, tenant, (content, min_encryption))?;
    let mut attributes = Vec::new();
    attributes.extend(request.content_type.clone().map(Attribute::ContentType));
    if !request.user_metadata.is_empty() {
        attributes.push(Attribute::UserMetadata(request.user_metadata.clone()));
    }
    if target.existing.as_ref().is_some_and(EntryRow::has_grants) {
        attributes.push(Attribute::HasGrants);
    }
    attributes.extend(source_share.map(Attribute::Imported));
    if let Some(hint) = hint
        && context.version >= hints::SINCE
        && hints::are_used_by(context.batch, tenant)?
    {
        attributes.push(Attribute::LocationHint(hint));
    }
    write_entry(context, tenant, (request, target), (content, attributes), usage_before)
}

/// Writes a file's entry. Its references must already exist, and `usage_before` is the tenant's usage
/// without them.
pub(super) fn write_entry(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    (request, TargetState { existing, missing }): (&PutFile, TargetState<'_>),
    (content, attributes): (Content, Vec<Attribute>),
    usage_before: &UsageRow,
) -> OpResult<Answer> {
    let old_size = existing.as_ref().map_or(0, |row| row.content.size());
    let logical_bytes = quota::total_bytes_after(context, tenant, (old_size, content.size()))?;
    make_parents(context, tenant, &missing, request.directory_seed)?;
    // A replaced file keeps its id, because grants refer to it.
    let id = existing.as_ref().map_or(request.entry_id, |row| row.id);
    let row = EntryRow {
        id,
        version: None,
        delete_marker: false,
        content,
        modified_ms: context.wall_ms,
        attributes,
    };
    context.batch.put(keys::entry(tenant, request.path.as_bytes()), &row);
    context.update_usage(tenant, |u| {
        u.logical_bytes = logical_bytes;
        u.files += u64::from(existing.is_none());
    })?;
    quota::enforce(context, tenant, usage_before)?;
    if existing.is_none() {
        track_path_size(context, tenant, &request.path)?;
    }
    if let Some(replaced_entry) = &existing {
        drop_content(context, tenant, &replaced_entry.content)?;
    }
    let created = existing.is_none();
    let path = request.path.clone();
    let change = match FileSummary::of(&content) {
        Some(file) => TreeChange::Put { id, path, created, file },
        None if row.is_mount() => TreeChange::Mounted { id, path },
        None => TreeChange::Linked { id, path },
    };
    append_changes(context, tenant, [change])?;
    Ok(Answer::Put { id, created, content, modified_ms: row.modified_ms })
}

/// Adds the references of a new file. Returns its content, and its location hint if it can have one.
fn reference_content(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    (request, min_encryption): (&NewContent, Encryption),
) -> OpResult<(Content, Option<LocationHint>)> {
    match *request {
        NewContent::Empty => Ok((Content::Empty, None)),
        NewContent::Chunk(chunk) => {
            let copy = content::add_reference_with_mode(context, tenant, &chunk, min_encryption)?;
            Ok((Content::Chunk(chunk.chunk), LocationHint::of(&chunk.chunk, &copy)))
        }
        NewContent::Manifest { id, root, chunk_count, size } => {
            if size > FILE_BYTES_MAX {
                return refuse(
                    ErrorCode::TooLarge,
                    format!("a file can have at most {FILE_BYTES_MAX} bytes"),
                );
            }
            manifest::publish(context, tenant, id, (root, chunk_count, size), min_encryption)?;
            Ok((Content::Manifest { id, root, chunk_count, size }, None))
        }
    }
}

/// Releases the references of a removed or replaced entry.
pub(super) fn drop_content(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    content: &Content,
) -> Result<(), RowsError> {
    match content {
        Content::Directory | Content::Empty | Content::Link | Content::Mount => Ok(()),
        Content::Chunk(chunk) => content::release(context, tenant, &chunk.hash),
        Content::Manifest { id, .. } => manifest::release(context, tenant, *id),
    }
}
