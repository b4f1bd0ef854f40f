//! How a bucket's settings and an object's S3 state affect native commands.

use std::collections::BTreeMap;

use hay_common::encryption::Encryption;
use hay_common::error::ErrorCode;
use hay_common::ids::{EntryId, TenantId};
use hay_metadata::s3::{ObjectEncryption, VersionId, Versioning};
use hay_metadata::undo::Address;

use super::history::{add_marker, needs_marker};
use crate::access::buckets::{is_encrypted_by_default, settings_at};
use crate::command::Context;
use crate::contents::encryption::keeps_sse;
use crate::rows::{OpResult, Order, Rows, RowsError, first, refuse};
use crate::schema::keys::{self, Key};
use crate::schema::leases;
use crate::schema::path::EntryPath;
use crate::schema::s3::multipart::{PartListRow, part_list};
use crate::schema::s3::objects::{ObjectAttributes, history_under};
use crate::schema::values::{Attribute, Content, EntryRow};

pub(crate) fn versioning_at(rows: &dyn Rows, tenant: TenantId, path: &str) -> Result<Versioning, RowsError> {
    Ok(settings_at(rows, tenant, Address::parse(path).original)?
        .map_or(Versioning::Off, |settings| settings.versioning))
}

/// Refuses a rename from or to a versioned bucket. The history would stay behind, and a locked version would
/// leave the bucket. Only a file may be renamed within its bucket, as a new version.
/// Also keeps public ACLs in the bucket that accepted them.
pub(crate) fn check_rename(
    context: &Context<'_, '_>,
    tenant: TenantId,
    from: &str,
    to: &str,
    entry: &EntryRow,
) -> OpResult<()> {
    let rows: &dyn Rows = context.batch;
    let is_one_bucket = from.split_inclusive('/').next() == to.split_inclusive('/').next();
    if is_one_bucket && entry.content.hash().is_some() && context.version >= leases::SINCE {
        return Ok(());
    }
    let source = settings_at(rows, tenant, Address::parse(from).original)?.unwrap_or_default();
    let target = settings_at(rows, tenant, Address::parse(to).original)?.unwrap_or_default();
    for (path, versioning) in [(from, source.versioning), (to, target.versioning)] {
        if versioning != Versioning::Off {
            let text = format!(
                "{path:?} is in a bucket with versioning, which allows only renames of files within it; \
                 copy and delete instead"
            );
            return refuse(ErrorCode::PreconditionFailed, text);
        }
    }
    if is_one_bucket {
        return Ok(());
    }
    let relies_on_block =
        target.block.is_some_and(|block| block.block_public_acls && !block.ignore_public_acls);
    let reason = if entry.object().is_some_and(|object| object.acl.is_public()) {
        "has a public ACL"
    } else if from.ends_with('/') && (source.has_anonymous_objects || relies_on_block) {
        // A directory can be too large to search.
        "may contain objects with public ACLs"
    } else {
        return Ok(());
    };
    let text = format!("{from:?} {reason} and cannot be moved out of its bucket; copy and delete instead");
    refuse(ErrorCode::PreconditionFailed, text)
}

/// Takes the entries that a delete of `path` removes. In a versioned bucket, hides the files among them with
/// delete markers, which it adds to `markers`. Returns the entries that remain to be removed.
pub(crate) fn retain_versions(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    path: EntryPath<'_>,
    entries: Vec<(Key, EntryRow)>,
    markers: &mut BTreeMap<EntryId, VersionId>,
) -> OpResult<Vec<(Key, EntryRow)>> {
    let versioning = versioning_at(context.batch, tenant, path.as_str())?;
    if versioning == Versioning::Off {
        return Ok(entries);
    }
    let (files, mut others): (Vec<_>, Vec<_>) =
        entries.into_iter().partition(|(_, entry)| entry.content.hash().is_some());
    let history = history_under(tenant, path.as_str().as_bytes());
    let is_bucket = path.parents().next().is_none();
    if is_bucket && (!files.is_empty() || first(context.batch, &history, Order::Forward)?.is_some()) {
        let text = format!(
            "bucket {:?} has object versions or delete markers; delete them through the S3 API first",
            path.as_str()
        );
        return refuse(ErrorCode::DirectoryNotEmpty, text);
    }
    for (key, entry) in files {
        // A native delete carries no random value, but an entry's id is random and is deleted only once.
        let seed = entry.id.0.as_u128().rotate_left(64);
        let path = String::from_utf8_lossy(keys::entry_path(&key));
        if !needs_marker(context.batch, tenant, &path, &entry)? {
            others.push((key, entry));
            continue;
        }
        markers.insert(entry.id, add_marker(context, tenant, &path, Some(entry), versioning, seed)?);
    }
    Ok(others)
}

/// The attribute that reports a natively written file as SSE-S3, if that is its bucket's default or the
/// replaced file had it. `mode` is the encryption that the write enforced.
pub(crate) fn mark_encrypted(
    rows: &dyn Rows,
    tenant: TenantId,
    path: &str,
    mode: Encryption,
) -> Result<Option<Attribute>, RowsError> {
    let is_sse = mode == Encryption::Tenant
        && (is_encrypted_by_default(rows, tenant, Some(path))? || keeps_sse(rows, tenant, path)?);
    let object = || ObjectAttributes { encryption: ObjectEncryption::Server, ..ObjectAttributes::default() };
    Ok(is_sse.then(|| Attribute::Object(Box::new(object()))))
}

/// Returns the S3 state of a file that `tenant` imports from the entry `source` of `owner`, and copies a long
/// part list to the new file's manifest. Tags, ACL and locks stay with the owner.
pub(crate) fn import_attributes(
    context: &mut Context<'_, '_>,
    owner: TenantId,
    source: &EntryRow,
    tenant: TenantId,
    content: &Content,
) -> Result<Option<Attribute>, RowsError> {
    let Some(object) = source.object() else { return Ok(None) };
    if let (Some(from), Some(to)) = (source.content.manifest(), content.manifest())
        && let Some(parts) = context.read::<PartListRow>(&part_list(owner, from))?
    {
        context.batch.put(part_list(tenant, to), &parts);
    }
    let encryption = match object.encryption {
        // The importer may use its own unencrypted copy of a chunk.
        ObjectEncryption::Server => ObjectEncryption::None,
        encryption => encryption,
    };
    Ok(Some(Attribute::Object(Box::new(ObjectAttributes {
        digests: object.digests.clone(),
        parts: object.parts.clone(),
        headers: object.headers.clone(),
        encryption,
        ..ObjectAttributes::default()
    }))))
}
