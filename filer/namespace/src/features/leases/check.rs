//! Predicts whether a write will be accepted, for a client that must report errors before it commits.

use hay_common::encryption::Encryption;
use hay_common::limits::CHUNK_BYTES_MAX;
use hay_metadata::caller::Caller;
use hay_metadata::leases::{DeltaCheck, DeltaProspect, WriteCheck, WriteProspect};
use hay_metadata::s3::{S3Action, Versioning};

use crate::access::authentication::require_write;
use crate::access::buckets::Denials;
use crate::access::permissions::{Requester, RequiredAccess, identify};
use crate::contents::{directory_quota, encryption, quota};
use crate::limits::{SPARE_BYTES, SPARE_OBJECTS};
use crate::rows::{OpResult, Rows, TreeView, entry_at, unless_refused};
use crate::schema::path::EntryPath;
use crate::schema::values::UsageRow;
use crate::tree::follow::check_no_link;
use crate::tree::mirror_fences;
use crate::tree::versioning::native::versioning_at;

/// # Errors
/// `quota_exceeded`, `is_link`, and the errors of an access check.
pub fn check_write(rows: &dyn Rows, caller: Caller, check: &WriteCheck) -> OpResult<WriteProspect> {
    let requester = identify(rows, caller)?;
    let tenant = requester.auth.tenant;
    let tree = writable_tree(rows, &requester, &check.path)?;
    mirror_fences::admit(&tree, tenant, &check.path, mirror_fences::stated_run(&caller, &requester.auth))?;

    let keeps_versions = versioning_at(&tree, tenant, &check.path)? == Versioning::Enabled;
    let keeps_old = keeps_versions || (quota::has_trash(rows, tenant)? && !check.is_append);
    let existing = entry_at(&tree, tenant, &check.path)?;
    let freed = existing.as_ref().filter(|old| old.is_placeholder() || !keeps_old);
    // The chunks of a large file count before its commit frees the old ones.
    let is_small = check.size <= CHUNK_BYTES_MAX as u64;
    let freed_bytes = freed.filter(|_| is_small).map_or(0, |old| old.content.size());
    let bytes = check.size.saturating_sub(check.uploaded_bytes).saturating_add(check.other_bytes);
    let before = quota::usage(rows, tenant)?;
    let after = UsageRow {
        files: before.files + u64::from(freed.is_none()),
        ..quota::with_upload(before, freed_bytes, bytes)
    };
    requester.redact(quota::check_hard_limits(rows, tenant, &before, &after, None))?;
    // A directory's quota counts neither the trash, nor the chunks that an append reuses.
    let replaced = existing.as_ref().filter(|_| !keeps_versions && (is_small || check.is_append));
    directory_quota::admit(&tree, tenant, &check.path, replaced, Some(bytes))?;
    let with_spare = bytes.saturating_add(SPARE_BYTES);
    let has_spare = quota::fits(rows, tenant, with_spare, SPARE_OBJECTS)?
        && unless_refused(directory_quota::admit(&tree, tenant, &check.path, None, Some(with_spare)))?
            .is_some();
    let encryption = encryption::stated_mode(&tree, tenant, &check.path)?;
    Ok(WriteProspect { spare_bytes: if has_spare { SPARE_BYTES } else { 0 }, keeps_versions, encryption })
}

/// Checks that a delta fits the quotas on bytes.
///
/// # Errors
/// As [`check_write`].
pub fn check_delta(rows: &dyn Rows, caller: Caller, check: &DeltaCheck) -> OpResult<DeltaProspect> {
    let requester = identify(rows, caller)?;
    let tenant = requester.auth.tenant;
    let tree = writable_tree(rows, &requester, &check.path)?;

    let keeps_versions = versioning_at(&tree, tenant, &check.path)? == Versioning::Enabled;
    let keeps_old = keeps_versions || (quota::has_trash(rows, tenant)? && !check.skips_trash);
    let with_reused = check.size.saturating_sub(check.uploaded_bytes);
    let without_reused = with_reused.saturating_sub(check.reused_bytes);
    let before = quota::usage(rows, tenant)?;
    // A kept version counts in full beside the new file, except as distinct bytes.
    let bytes = if keeps_old && before.distinct_bytes().is_none() { with_reused } else { without_reused };
    let after = quota::with_upload(before, 0, bytes);
    requester.redact(quota::check_hard_limits(rows, tenant, &before, &after, None))?;
    // A directory's quota does not count the trash.
    let directory_bytes = if keeps_versions { with_reused } else { without_reused };
    directory_quota::admit(&tree, tenant, &check.path, None, Some(directory_bytes))?;
    let (_, required) = encryption::query::prepare_write(&tree, tenant, Some(&check.path), None)?;
    let encryption = required.map_or(Encryption::None, |required| required.encryption);
    let has_quota = before.quota.hard_bytes.is_some()
        || before.quota.hard_objects.is_some()
        || directory_quota::covering(&tree, tenant, &check.path)?.is_some();
    Ok(DeltaProspect { encryption, has_quota })
}

/// Checks that the caller may write a file at `path`, and returns its tree.
fn writable_tree<'r>(rows: &'r dyn Rows, requester: &Requester, path: &str) -> OpResult<TreeView<'r>> {
    let tenant = requester.auth.tenant;
    requester.authorize_now(rows, RequiredAccess::Write(path))?;
    require_write(&requester.auth)?;
    let tree = TreeView::new(rows, tenant)?;
    Denials::new(&tree, requester).check(S3Action::PutObject, path, None)?;
    check_no_link(&tree, tenant, EntryPath::stored(path)?)?;
    Ok(tree)
}
