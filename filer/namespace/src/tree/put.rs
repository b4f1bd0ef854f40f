//! Creates or replaces a file.

use hay_common::encryption::Encryption;
use hay_common::error::ErrorCode;
use hay_common::ids::{EntryId, ShareId, TenantId};
use hay_common::limits::{
    CONTENT_TYPE_BYTES_MAX, FILE_BYTES_MAX, USER_METADATA_BYTES_MAX, USER_METADATA_PAIRS_MAX,
};
use hay_metadata::labels::NewLabels;
use hay_metadata::undo::{Address, SavedKind};

use crate::access::buckets::settings_at;
use crate::command::{Context, NewContent, PutFile};
use crate::contents::manifest::{self, drop_content};
use crate::contents::{encryption, quota, references};
use crate::rows::{OpResult, Rows, entry_at, refuse};
use crate::schema::hints::LocationHint;
use crate::schema::keys;
use crate::schema::path::EntryPath;
use crate::schema::s3::AGREEMENT_SINCE;
use crate::schema::s3::buckets::BucketSettings;
use crate::schema::values::{
    Answer, Attribute, Content, EntryRow, FileSummary, ObjectEvent, SAME_KIND_SINCE, TokenRow, TreeChange,
    UsageRow,
};
use crate::tree::arrival;
use crate::tree::directory::{
    check_condition, check_no_directory_conflict, is_link_error, make_parents, missing_parents,
    track_path_size,
};
use crate::tree::feed::append_events;
use crate::tree::hints;
use crate::tree::labels;
use crate::tree::lost_files::check_manifest;
use crate::tree::pending_renames::check_name_available;
use crate::tree::saved::trash;
use crate::tree::versioning::history::supersede;
use crate::tree::versioning::lock::{apply_default_retention, check_not_imported};
use crate::tree::versioning::native::mark_encrypted;
use crate::tree::versioning::relabel::{keep_labels, keep_state};

/// The state of a put's target path.
pub(crate) struct TargetState<'p> {
    /// The existing entry, if any.
    pub existing: Option<EntryRow>,
    /// The missing parent directories, from the innermost outwards.
    pub missing: Vec<&'p str>,
}

/// Checks everything about a put except its content: path, attributes, name conflicts and preconditions.
pub(crate) fn check_target<'p>(
    rows: &dyn Rows,
    tenant: TenantId,
    request: &'p PutFile,
) -> OpResult<TargetState<'p>> {
    let path = EntryPath::file(&request.path)?;
    check_attributes(request.content_type.as_deref(), &request.user_metadata)?;
    let existing = entry_at(rows, tenant, path.as_str())?;
    let missing = match &existing {
        // The preconditions and the write itself apply to the link's target.
        Some(row) if row.is_link() => return is_link_error(path.as_str()),
        // An existing file has all its parents. It can be replaced even if S3 has created a directory of
        // the same name.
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

/// Checks a content type and user metadata against their limits.
pub(crate) fn check_attributes(content_type: Option<&str>, pairs: &[(String, String)]) -> OpResult<()> {
    if content_type.is_some_and(|t| t.len() > CONTENT_TYPE_BYTES_MAX) {
        return refuse(
            ErrorCode::TooLarge,
            format!("the content type must be at most {CONTENT_TYPE_BYTES_MAX} bytes"),
        );
    }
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
pub(crate) fn put_file(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    request: &PutFile,
    content: &NewContent,
) -> OpResult<Answer> {
    let usage_before = quota::usage(context.batch, auth.tenant)?;
    if let NewContent::Chunk(reference) = content {
        quota::check_full_size(&usage_before, reference.chunk.size.into())?;
    }
    put_with_usage_before(context, auth, request, content, &usage_before)
}

/// Like `put_file`, for a command that has already reduced the tenant's usage. `usage_before` is the usage
/// at the command's start.
pub(crate) fn put_with_usage_before(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    request: &PutFile,
    content: &NewContent,
    usage_before: &UsageRow,
) -> OpResult<Answer> {
    put_with_share(context, auth, request, content, usage_before, None)
}

/// Like `put_with_usage_before`, for a content that may come from the revocable share `source_share`.
pub(crate) fn put_with_share(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    request: &PutFile,
    content: &NewContent,
    usage_before: &UsageRow,
    source_share: Option<ShareId>,
) -> OpResult<Answer> {
    let tenant = auth.tenant;
    let target = check_target(context.batch, tenant, request)?;
    let min_encryption = encryption::required_mode(context.batch, tenant, Some(&request.path))?;
    let (content, hint) = reference_content(context, tenant, content, min_encryption)?;
    let mut attributes = file_attributes(request.content_type.as_deref(), &request.user_metadata);
    attributes.extend(mark_encrypted(context.batch, tenant, &request.path, min_encryption)?);
    if let Some(old) = target.existing.as_ref().filter(|_| context.version >= AGREEMENT_SINCE) {
        keep_state(old, &content, &mut attributes);
    }
    if let Some(NewLabels::Stated(stated)) = &context.labels {
        labels::apply(stated, &content, context.details.md5, &mut attributes);
    }
    match &target.existing {
        Some(old) if context.options.is_edit => keep_labels(old, &mut attributes),
        None if context.options.is_placeholder && content == Content::Empty => {
            attributes.push(Attribute::Placeholder)
        }
        _ => {}
    }
    if target.existing.as_ref().is_some_and(EntryRow::has_grants) {
        attributes.push(Attribute::HasGrants);
    }
    attributes.extend(source_share.map(Attribute::Imported));
    attributes.extend(hint.map(Attribute::LocationHint));
    attributes.extend(context.details.md5.map(Attribute::md5));
    write_entry(context, tenant, request, target, content, attributes, usage_before)
}

/// The attributes that hold a content type and user metadata.
pub(crate) fn file_attributes(
    content_type: Option<&str>,
    user_metadata: &[(String, String)],
) -> Vec<Attribute> {
    let mut attributes = Vec::new();
    attributes.extend(content_type.map(|value| Attribute::ContentType(value.to_owned())));
    if !user_metadata.is_empty() {
        attributes.push(Attribute::UserMetadata(user_metadata.to_vec()));
    }
    attributes
}

/// Writes a file's entry. Its references must already exist, and `usage_before` is the tenant's usage
/// without them.
pub(crate) fn write_entry(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    request: &PutFile,
    TargetState { existing, missing }: TargetState<'_>,
    content: Content,
    attributes: Vec<Attribute>,
    usage_before: &UsageRow,
) -> OpResult<Answer> {
    make_parents(context, tenant, &missing, request.directory_seed)?;
    let created = existing.is_none();
    // Links and mounts have no versions.
    let settings = match content.hash() {
        Some(_) => settings_at(context.batch, tenant, Address::parse(&request.path).original)?,
        None => None,
    };
    let write = EntryWrite { path: &request.path, existing, entry_id: request.entry_id, content, attributes };
    let row = store_entry(context, tenant, write, settings.as_ref(), usage_before)?;
    Ok(Answer::Put { id: row.id, created, content, modified_ms: row.modified_ms })
}

/// A new entry, whose parents and references exist.
pub(crate) struct EntryWrite<'p> {
    pub path: &'p str,
    /// The entry that it replaces.
    pub existing: Option<EntryRow>,
    /// Random. The id of the entry if it is new.
    pub entry_id: EntryId,
    pub content: Content,
    pub attributes: Vec<Attribute>,
}

/// Writes an entry under the versioning and default retention of its bucket's `settings`, and returns it.
pub(crate) fn store_entry(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    EntryWrite { path, existing, entry_id, content, attributes }: EntryWrite<'_>,
    settings: Option<&BucketSettings>,
    usage_before: &UsageRow,
) -> OpResult<EntryRow> {
    // A replaced file keeps its id, because grants refer to it.
    let (id, created) = existing.as_ref().map_or((entry_id, true), |row| (row.id, false));
    let versioning = settings.map(|settings| settings.versioning).unwrap_or_default();
    let was_null_version = existing.as_ref().is_some_and(|old| old.version.is_none());
    let (version, replaced) =
        supersede(context, tenant, path, existing, versioning, entry_id.0.as_u128() as u64)?;
    // The trash needs no copy of bytes that the new file still has.
    let is_lost = |old: &&EntryRow| {
        let is_extended = context.options.is_append && was_null_version;
        // A file whose bytes are a manifest's root node has that manifest's hash.
        let is_same_kind = context.version < SAME_KIND_SINCE
            || std::mem::discriminant(&old.content) == std::mem::discriminant(&content);
        let is_equal = old.content.hash() == content.hash() && is_same_kind;
        !is_equal && !old.is_placeholder() && !is_extended
    };
    if let Some(old) = replaced.as_ref().filter(is_lost) {
        // The new file takes over the grants, so none end here.
        trash::keep_file(
            context,
            tenant,
            SavedKind::Overwritten,
            path,
            &super::saved::detached(old.clone()),
        )?;
    }
    let old_size = replaced.as_ref().map_or(0, |row| row.content.size());
    let logical_bytes = quota::total_bytes_after(context, tenant, old_size, content.size())?;
    let mut row = EntryRow {
        id,
        version,
        delete_marker: false,
        content,
        modified_ms: context.modified_ms(),
        attributes,
    };
    if let Some(settings) = settings.filter(|_| !row.is_placeholder()) {
        apply_default_retention(context, settings, &mut row)?;
        check_not_imported(context, path, &row)?;
    }
    arrival::stamp_write(context, tenant, &mut row)?;
    context.batch.put(keys::entry(tenant, path.as_bytes()), &row);
    context.update_usage(tenant, |u| {
        u.logical_bytes = logical_bytes;
        u.files += u64::from(replaced.is_none());
    })?;
    quota::enforce(context, tenant, usage_before)?;
    if created {
        track_path_size(context, tenant, path)?;
    }
    if let Some(replaced) = &replaced {
        drop_content(context, tenant, &replaced.content)?;
    }
    let path = path.to_owned();
    let change = match FileSummary::of(&content) {
        Some(file) => TreeChange::Put { id, path, created, file },
        None if row.is_mount() => TreeChange::Mounted { id, path },
        None => TreeChange::Linked { id, path },
    };
    let event = change
        .file()
        .filter(|_| !row.is_placeholder())
        .map(|_| ObjectEvent::created(context.operation, &row));
    append_events(context, tenant, [(change, event)])?;
    Ok(row)
}

/// Adds the references of a new file. Returns its content, and its location hint if it can have one.
pub(crate) fn reference_content(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    request: &NewContent,
    min_encryption: Encryption,
) -> OpResult<(Content, Option<LocationHint>)> {
    match *request {
        NewContent::Empty => Ok((Content::Empty, None)),
        NewContent::Chunk(chunk) => {
            let copy = references::add_reference_with_mode(context, tenant, &chunk, min_encryption)?;
            let hint = match LocationHint::of(&chunk.chunk, &copy) {
                Some(hint)
                    if context.version >= hints::SINCE && hints::are_used_by(context.batch, tenant)? =>
                {
                    Some(hint)
                }
                _ => None,
            };
            Ok((Content::Chunk(chunk.chunk), hint))
        }
        NewContent::Manifest { id, root, chunk_count, size } => {
            if size > FILE_BYTES_MAX {
                return refuse(
                    ErrorCode::TooLarge,
                    format!("a file can have at most {FILE_BYTES_MAX} bytes"),
                );
            }
            manifest::publish(context, tenant, id, (root, chunk_count, size), min_encryption)?;
            check_manifest(context.batch, tenant, id)?;
            Ok((Content::Manifest { id, root, chunk_count, size }, None))
        }
    }
}
