//! Creates or replaces a file.

use hay_common::encryption::Encryption;
use hay_common::error::ErrorCode;
use hay_common::ids::{ShareId, TenantId};
use hay_common::limits::{
    CONTENT_TYPE_BYTES_MAX, FILE_BYTES_MAX, USER_METADATA_BYTES_MAX, USER_METADATA_PAIRS_MAX,
};

use super::apply::{Applied, Context, refuse};
use super::command::{NewContent, PutFile};
use super::directory::{check_condition, entry_at, make_parents, missing_parents, no_directory_in_the_way};
use super::feed::tell;
use super::moves::name_is_free;
use super::path::EntryPath;
use super::rename::note_path;
use super::rows::{Rows, RowsError};
use super::{content, encryption, links, manifest, quota};
use crate::schema::keys;
use crate::schema::values::{
    Answer, Attribute, Content, EntryRow, FileSummary, TokenRow, TreeChange, UsageRow,
};

/// The state of a put's target path.
pub(super) struct Place<'p> {
    /// The existing entry, if any.
    pub there: Option<EntryRow>,
    /// The missing parent directories, from the innermost outwards.
    pub missing: Vec<&'p str>,
}

/// Checks everything about a put except its content: path, attributes, name conflicts and preconditions.
pub(super) fn place<'p>(rows: &dyn Rows, tenant: TenantId, wanted: &'p PutFile) -> Applied<Place<'p>> {
    let path = EntryPath::file(&wanted.path)?;
    check_attributes(wanted)?;
    let there = entry_at(rows, tenant, path.as_str())?;
    let missing = match &there {
        // The preconditions and the write itself apply to the link's target.
        Some(row) if row.is_link() => return links::in_the_way(path.as_str()),
        // An existing file has all its parents, and no directory has its name.
        Some(_) => Vec::new(),
        None => {
            name_is_free(rows, tenant, path.as_str())?;
            let missing = missing_parents(rows, tenant, path)?;
            // If a parent is missing, no directory can have the file's name.
            if missing.is_empty() {
                no_directory_in_the_way(rows, tenant, path.as_str())?;
            }
            missing
        }
    };
    check_condition(&wanted.condition, path.as_str(), there.as_ref())?;
    Ok(Place { there, missing })
}

fn check_attributes(wanted: &PutFile) -> Applied<()> {
    if wanted.content_type.as_ref().is_some_and(|t| t.len() > CONTENT_TYPE_BYTES_MAX) {
        return refuse(
            ErrorCode::TooLarge,
            format!("a content type has at most {CONTENT_TYPE_BYTES_MAX} bytes"),
        );
    }
    let pairs = &wanted.user_metadata;
    let bytes: usize = pairs.iter().map(|(name, value)| name.len() + value.len()).sum();
    if pairs.len() > USER_METADATA_PAIRS_MAX || bytes > USER_METADATA_BYTES_MAX {
        return refuse(
            ErrorCode::TooLarge,
            format!(
                "user metadata has at most {USER_METADATA_PAIRS_MAX} pairs and {USER_METADATA_BYTES_MAX} bytes"
            ),
        );
    }
    let ordered = pairs.iter().zip(pairs.iter().skip(1)).all(|((a, _), (b, _))| a < b);
    let lower =
        pairs.iter().all(|(name, _)| !name.is_empty() && !name.bytes().any(|b| b.is_ascii_uppercase()));
    if !ordered || !lower {
        return refuse(
            ErrorCode::InvalidArgument,
            "names of user metadata are lower-case, sorted and unique",
        );
    }
    Ok(())
}

/// Applies a put of `content`. Adds the new references, then writes the entry, then drops the old references.
pub(super) fn put_file(
    context: &mut Context<'_, '_>,
    who: &TokenRow,
    wanted: &PutFile,
    content: &NewContent,
) -> Applied<Answer> {
    let before = quota::usage(context.batch, who.tenant)?;
    put_since(context, who, (wanted, content), &before)
}

/// Like `put_file`, for a command that has already released some usage. `before` is the usage at the
/// command's start.
pub(super) fn put_since(
    context: &mut Context<'_, '_>,
    who: &TokenRow,
    wanted: (&PutFile, &NewContent),
    before: &UsageRow,
) -> Applied<Answer> {
    put_given(context, who, wanted, (before, None))
}

/// Like `put_since`, for a content that may come from the revocable share `came_by`.
pub(super) fn put_given(
    context: &mut Context<'_, '_>,
    who: &TokenRow,
    (wanted, content): (&PutFile, &NewContent),
    (before, came_by): (&UsageRow, Option<ShareId>),
) -> Applied<Answer> {
    let tenant = who.tenant;
    let place = place(context.batch, tenant, wanted)?;
    let kept = encryption::wanted(context.batch, tenant, Some(&wanted.path))?;
    let content = take_content(context, tenant, (content, kept))?;
    let mut attributes = Vec::new();
    attributes.extend(wanted.content_type.clone().map(Attribute::ContentType));
    if !wanted.user_metadata.is_empty() {
        attributes.push(Attribute::UserMetadata(wanted.user_metadata.clone()));
    }
    if place.there.as_ref().is_some_and(EntryRow::is_granted) {
        attributes.push(Attribute::Granted);
    }
    attributes.extend(came_by.map(Attribute::Imported));
    stand(context, tenant, (wanted, place), (content, attributes), before)
}

/// Writes a file's entry. Its references must already exist, and `before` is the tenant's usage without them.
pub(super) fn stand(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    (wanted, Place { there, missing }): (&PutFile, Place<'_>),
    (content, attributes): (Content, Vec<Attribute>),
    before: &UsageRow,
) -> Applied<Answer> {
    let old_size = there.as_ref().map_or(0, |row| row.content.size());
    let logical_bytes = quota::bytes_with(context, tenant, (old_size, content.size()))?;
    make_parents(context, tenant, &missing, wanted.directory_seed)?;
    // A replaced file keeps its id, because grants refer to it.
    let id = there.as_ref().map_or(wanted.entry_id, |row| row.id);
    let row = EntryRow {
        id,
        version: None,
        delete_marker: false,
        content,
        modified_ms: context.wall_ms,
        attributes,
    };
    context.batch.put(keys::entry(tenant, wanted.path.as_bytes()), &row);
    context.account(tenant, |u| {
        u.logical_bytes = logical_bytes;
        u.files += u64::from(there.is_none());
    })?;
    quota::settle(context, tenant, before)?;
    if there.is_none() {
        note_path(context, tenant, &wanted.path)?;
    }
    if let Some(old) = &there {
        drop_content(context, tenant, &old.content)?;
    }
    let created = there.is_none();
    let path = wanted.path.clone();
    let change = match FileSummary::of(&content) {
        Some(file) => TreeChange::Put { id, path, created, file },
        None if row.is_mount() => TreeChange::Mounted { id, path },
        None => TreeChange::Linked { id, path },
    };
    tell(context, tenant, [change])?;
    Ok(Answer::Put { id, created, content, modified_ms: row.modified_ms })
}

fn take_content(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    (wanted, kept): (&NewContent, Encryption),
) -> Applied<Content> {
    match *wanted {
        NewContent::Empty => Ok(Content::Empty),
        NewContent::Chunk(chunk) => {
            content::hold_so(context, tenant, &chunk, kept)?;
            Ok(Content::Chunk(chunk.chunk))
        }
        NewContent::Manifest { id, root, chunk_count, size } => {
            if size > FILE_BYTES_MAX {
                return refuse(ErrorCode::TooLarge, format!("a file has at most {FILE_BYTES_MAX} bytes"));
            }
            manifest::publish(context, tenant, id, (root, chunk_count, size), kept)?;
            Ok(Content::Manifest { id, root, chunk_count, size })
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
