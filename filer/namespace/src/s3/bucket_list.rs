//! Lists a caller's buckets.

use hay_metadata::s3::{ANONYMOUS, BucketPage, S3Action, S3Code, is_bucket_name};

use crate::access::accounts::name_of;
use crate::access::buckets::Bucket;
use crate::access::buckets::scope::{Caller, SHARED_PREFIX, bucket_target};
use crate::limits::{BUCKETS_LISTED_MAX, BUCKETS_SCANNED_MAX};
use crate::rows::{OpResult, Order, Refusal, Rows, RowsError, TreeView, Walk};
use crate::schema::keys;
use crate::schema::shared_namespaces::MOUNT_DIRECTORY;
use crate::schema::values::{EntryRow, Row, TokenRow};

/// Lists the buckets that start with `prefix` and follow `after`. A restricted caller sees those that it may list.
/// As on MinIO, a key whose policy lacks `s3:ListAllMyBuckets` sees those that the policy names. `scope` only
/// describes the request.
pub(super) fn list(
    rows: &dyn Rows,
    scope: &Bucket,
    prefix: &str,
    after: &str,
    limit: u32,
) -> OpResult<BucketPage> {
    let key_lists_all = scope.check_bucket_list(rows)?;
    // `scope` applies the key's policy, because only it has the request's values for conditions.
    let caller = (scope.token(), TokenRow { policy: None, ..scope.auth() });
    if caller.0 == ANONYMOUS {
        return Ok(BucketPage { owner: "anonymous".to_owned(), buckets: Vec::new(), next: None });
    }
    let tenant = caller.1.tenant;
    let tree = TreeView::new(rows, tenant)?;
    // Rows are not in the order of bucket names: `a/` follows `a-b/`, and mounts are elsewhere. A page is
    // therefore selected from all candidates.
    let (mut candidates, mut budget) = (Vec::new(), BUCKETS_SCANNED_MAX);
    children(&tree, keys::entry(tenant, b""), prefix, &mut budget, &mut |name, entry| {
        let is_bucket = name.ends_with('/') || (!entry.is_mount() && bucket_target(entry).is_some());
        if is_bucket && !name.starts_with(SHARED_PREFIX) {
            candidates.push((name.trim_end_matches('/').to_owned(), entry.modified_ms, entry.is_link()));
        }
    })?;
    children(&tree, keys::entry(tenant, MOUNT_DIRECTORY.as_bytes()), "", &mut budget, &mut |name, entry| {
        if entry.is_mount() {
            candidates.push((format!("{SHARED_PREFIX}{name}"), entry.modified_ms, true));
        }
    })?;
    if budget == 0 {
        return S3Code::InvalidRequest.fail(format!(
            "the tenant has more than {BUCKETS_SCANNED_MAX} top-level entries; list its buckets with a prefix"
        ));
    }
    candidates.retain(|(name, ..)| name.starts_with(prefix) && name.as_str() > after && is_bucket_name(name));
    candidates.sort_unstable();
    let limit = (limit as usize).clamp(1, BUCKETS_LISTED_MAX);
    let mut page = BucketPage { owner: name_of(rows, tenant)?, buckets: Vec::new(), next: None };
    for (name, created_ms, is_link) in candidates {
        if !key_lists_all && !scope.key_reveals(rows, &name)? {
            continue;
        }
        if (is_link || caller.1.is_ordinary_user()) && !may_list(rows, caller, &name)? {
            continue;
        }
        if page.buckets.len() == limit {
            page.next = page.buckets.last().map(|(last, _)| last.clone());
            break;
        }
        page.buckets.push((name, created_ms));
    }
    if !key_lists_all && page.buckets.is_empty() && prefix.is_empty() && after.is_empty() {
        return S3Code::AccessDenied
            .fail("the key's policy does not allow s3:ListAllMyBuckets on the resource *");
    }
    Ok(page)
}

/// Visits the entries of the directory with this key whose names start with `prefix`, until `budget` is used up.
pub(crate) fn children(
    tree: &TreeView<'_>,
    directory: keys::Key,
    prefix: &str,
    budget: &mut usize,
    visit: &mut dyn FnMut(&str, &EntryRow),
) -> Result<(), RowsError> {
    tree.walk(&keys::under([&directory, prefix.as_bytes()].concat()), Order::Forward, &mut |key, value| {
        *budget = budget.saturating_sub(1);
        let name = String::from_utf8_lossy(key.get(directory.len()..).unwrap_or_default());
        if *budget == 0 || name.trim_end_matches('/').contains('/') {
            return Ok(Walk::Stop);
        }
        if !name.is_empty() {
            visit(&name, &EntryRow::decode(value)?);
        }
        Ok(if name.ends_with('/') { Walk::Seek(keys::under(key.to_vec()).end) } else { Walk::Continue })
    })
}

fn may_list(rows: &dyn Rows, caller: Caller, name: &str) -> OpResult<bool> {
    match Bucket::find(rows, caller, name, None) {
        Ok(bucket) => bucket.allows(&TreeView::new(rows, bucket.tenant)?, S3Action::ListBucket, None, None),
        Err(Refusal::Failure(_)) => Ok(false),
        Err(error) => Err(error),
    }
}
