//! Lists a tree's buckets with their main settings, for the native API.

use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;
use hay_metadata::buckets::{BucketSummaries, BucketSummary, BucketsQuery};
use hay_permissions::Relation;

use super::bucket_list::children;
use super::sizes::BucketRef;
use crate::access::buckets::scope::{check_new_name, is_granted};
use crate::access::buckets::settings_of;
use crate::access::permissions::{RequiredAccess, identify};
use crate::command::Caller;
use crate::contents::directory_quota;
use crate::features::directory_quotas::authorize_size;
use crate::limits::{BUCKET_SUMMARIES_MAX, BUCKETS_SCANNED_MAX};
use crate::rows::{OpResult, Rows, RowsError, TreeView, read, refuse};
use crate::schema::keys;
use crate::schema::s3::buckets::{BucketSettings, Document, PolicyRow};
use crate::schema::values::EntryRow;

/// Returns a page without sizes, and the bucket to measure for each of its items.
///
/// # Errors
/// `unauthenticated`; `not_found` for another tenant's tree in which the caller has no grant; `too_large`.
pub fn list(
    rows: &dyn Rows,
    caller: Caller,
    query: &BucketsQuery,
) -> OpResult<(BucketSummaries, Vec<BucketRef>)> {
    let requester = identify(rows, caller)?;
    if requester.is_foreign() {
        requester.authorize_now(rows, RequiredAccess::AnywhereInTree(Relation::VIEWER))?;
    }
    let tenant = requester.auth.tenant;
    let tree = TreeView::new(rows, tenant)?;
    let limit = (query.limit as usize).clamp(1, BUCKET_SUMMARIES_MAX);
    let mut page = BucketSummaries::default();
    let mut buckets = Vec::new();
    for (name, entry) in candidates(&tree, tenant, query)? {
        let directory = format!("{name}/");
        if !is_granted(authorize_size(rows, &requester, &directory))? {
            continue;
        }
        if page.buckets.len() == limit {
            page.next = page.buckets.last().map(|last| last.name.clone());
            break;
        }
        let settings = settings_of(rows, tenant, &entry)?.unwrap_or_default();
        let bucket = BucketRef { tenant, id: entry.id, directory };
        page.buckets.push(BucketSummary {
            name,
            created_ms: entry.modified_ms,
            versioning: settings.versioning,
            is_public: is_public(rows, &bucket, &settings)?,
            size: None,
            quota: directory_quota::of(&tree, tenant, &bucket.directory)?.map(|row| row.report()),
        });
        buckets.push(bucket);
    }
    Ok((page, buckets))
}

/// The top-level directories that the query selects, by name. Their rows are in another order: `a/` follows `a-b/`.
fn candidates(
    tree: &TreeView<'_>,
    tenant: TenantId,
    query: &BucketsQuery,
) -> OpResult<Vec<(String, EntryRow)>> {
    let prefix = query.name.as_ref().map(|name| format!("{name}/")).unwrap_or_default();
    let mut found = Vec::new();
    let mut budget = BUCKETS_SCANNED_MAX;
    children(tree, keys::entry(tenant, b""), &prefix, &mut budget, &mut |name, entry| {
        if let Some(name) = name.strip_suffix('/')
            && name > query.after.as_str()
            && check_new_name(name).is_ok()
        {
            found.push((name.to_owned(), entry.clone()));
        }
    })?;
    if budget == 0 {
        let text =
            format!("the tenant has more than {BUCKETS_SCANNED_MAX} top-level entries; name one bucket");
        return refuse(ErrorCode::TooLarge, text);
    }
    found.sort_unstable_by(|a, b| a.0.cmp(&b.0));
    Ok(found)
}

/// Whether the policy or an ACL may allow an unsigned request, in spite of the public access block.
fn is_public(rows: &dyn Rows, bucket: &BucketRef, settings: &BucketSettings) -> Result<bool, RowsError> {
    let block = settings.block.unwrap_or_default();
    let has_public_acl = settings.has_anonymous_objects || settings.acl.admits_anonymous();
    if has_public_acl && !block.ignore_public_acls && !settings.ignores_acls() {
        return Ok(true);
    }
    if !settings.has_anonymous_policy || !block.restrict_public_buckets {
        return Ok(settings.has_anonymous_policy);
    }
    // The block does not restrict a policy that admits only fixed networks.
    let row = read::<PolicyRow>(rows, &PolicyRow::key(bucket.tenant, bucket.id))?;
    Ok(row.is_some_and(|row| !row.policy.is_public()))
}
