//! Predicts what bucket policies and ACLs do to a principal's reads, with the code that checks real requests.

use hay_common::ids::TenantId;
use hay_permissions::s3::{Case, ConditionKey, Effect, Known, S3Action};

use super::scope::Caller;
use super::{Bucket, Denials};
use crate::access::permissions::Requester;
use crate::rows::{OpResult, Rows, TreeView, entry_at, unless_refused};
use crate::schema::path::escape::unescape;
use crate::schema::values::EntryRow;

/// Whether a file can be read, or a directory listed and read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Prospect {
    Denied,
    /// It depends on the request, for example on its address, or on the file within a directory.
    Conditional,
    Allowed,
}

impl Prospect {
    pub fn condition(self) -> Option<String> {
        (self == Self::Conditional)
            .then(|| "only the requests and files that the bucket's rules allow".to_owned())
    }
}

/// The effect of a policy's denials on a caller who has a native right. `tree` must have the tree's overlay.
pub(crate) fn native_prospect(
    tree: &dyn Rows,
    requester: &Requester,
    known: Known,
    path: &str,
) -> OpResult<Prospect> {
    let denials = |case| Denials::new(tree, requester).assuming(case, known);
    let mut worst = denials(Case::Worst);
    if path.ends_with('/') {
        // A caller who may not list a directory can still read its files by name.
        let is_limited = worst.denies_listing(path, false)? || worst.may_deny_read(path)?;
        return Ok(if is_limited { Prospect::Conditional } else { Prospect::Allowed });
    }
    Ok(if !worst.denies_read(path)? {
        Prospect::Allowed
    } else if denials(Case::Best).denies_read(path)? {
        Prospect::Denied
    } else {
        Prospect::Conditional
    })
}

/// The access through S3 of one of the tenant's users, or of an unsigned request. `rows` must have no overlay.
pub(crate) fn s3_prospect(
    rows: &dyn Rows,
    caller: Caller,
    tenant: TenantId,
    path: &str,
) -> OpResult<Prospect> {
    let Some((name, key)) = path.split_once('/') else { return Ok(Prospect::Denied) };
    let bucket = unless_refused(Bucket::find(rows, caller, name, None))?;
    let Some(mut bucket) = bucket.filter(|bucket| bucket.tenant == tenant && bucket.snapshot.is_none())
    else {
        return Ok(Prospect::Denied);
    };
    let policy = bucket.policy.take();
    if let Some(block) = &mut bucket.settings.block {
        // Without its conditions, the policy would look more public than it is.
        block.restrict_public_buckets &= policy.as_ref().is_some_and(|policy| policy.is_public());
    }
    let assuming = |case| policy.clone().map(|policy| policy.assuming(case, Known::Principal));
    let tree = TreeView::new(rows, tenant)?;
    let key = unescape(key);
    bucket.policy = assuming(Case::Best);
    if path.ends_with('/') {
        return Ok(if may_open_below(&tree, bucket, &key)? {
            Prospect::Conditional
        } else {
            Prospect::Denied
        });
    }
    let entry = entry_at(&tree, tenant, path)?;
    let object = entry.as_ref().and_then(EntryRow::object);
    if !bucket.allows(&tree, S3Action::GetObject, Some(&key), object)? {
        return Ok(Prospect::Denied);
    }
    bucket.policy = assuming(Case::Worst);
    let is_certain = bucket.allows(&tree, S3Action::GetObject, Some(&key), object)?;
    Ok(if is_certain { Prospect::Allowed } else { Prospect::Conditional })
}

/// Whether the caller may list a prefix, or read some object in it. It errs towards true.
fn may_open_below(tree: &dyn Rows, mut bucket: Bucket, prefix: &str) -> OpResult<bool> {
    bucket.values =
        vec![(ConditionKey::Prefix, prefix.to_owned()), (ConditionKey::Delimiter, "/".to_owned())];
    let block = bucket.settings.block.unwrap_or_default();
    let has_public_objects =
        bucket.settings.has_anonymous_objects && !block.ignore_public_acls && !bucket.settings.ignores_acls();
    if has_public_objects || bucket.allows(tree, S3Action::ListBucket, Some(prefix), None)? {
        return Ok(true);
    }
    let Some(mut policy) = bucket.policy.take() else { return Ok(false) };
    policy.statements.retain(|statement| statement.effect == Effect::Allow);
    let is_blocked = block.restrict_public_buckets && bucket.is_anonymous();
    Ok(!is_blocked && policy.may_apply_below(&bucket.caller_ids(), S3Action::GetObject, prefix))
}
