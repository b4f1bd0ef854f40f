//! Lists the policy statements and ACL grants that concern a path, to be shown beside its native grants.

use hay_metadata::s3::{ANONYMOUS, AccessRule, AccessRules, Acl, AclGrant, AclGrantee, Selection};

use crate::access::buckets::Bucket;
use crate::access::buckets::scope::is_granted;
use crate::access::permissions::{RequiredAccess, identify};
use crate::command::Caller;
use crate::limits::{ACCESS_RULES_BYTES_MAX, CONFIGURED_BUCKETS_MAX};
use crate::rows::{OpResult, Order, Rows, RowsError, TreeView, Walk, entry_at};
use crate::schema::path::EntryPath;
use crate::schema::path::escape::unescape;
use crate::schema::s3::buckets::{BucketSettings, buckets};
use crate::schema::values::{EntryRow, Row, TokenRow};

/// Lists the rules for `path`, or for all buckets. As with grants, an owner sees none above what it owns.
pub(super) fn list(rows: &dyn Rows, caller: Caller, path: Option<&str>) -> OpResult<AccessRules> {
    let requester = identify(rows, caller)?;
    let owns = |path| requester.authorize_now(rows, RequiredAccess::Share(path));
    owns(path.unwrap_or_default())?;
    let (auth, mut found) = (requester.auth, AccessRules::default());
    let tree = TreeView::new(rows, auth.tenant)?;
    let Some(path) = path else {
        let (mut names, mut bytes) = (Vec::new(), 0);
        tree.walk(&buckets(auth.tenant), Order::Forward, &mut |_, value| {
            let settings = BucketSettings::decode(value)?;
            if settings.has_policy || settings.has_anonymous_objects || !settings.acl.is_private() {
                names.push(settings.name);
            }
            Ok(if names.len() < CONFIGURED_BUCKETS_MAX { Walk::Continue } else { Walk::Stop })
        })?;
        names.sort_unstable();
        for name in names {
            let rules =
                open(&tree, auth, &name)?.map(|bucket| of_bucket(&bucket, "", false)).unwrap_or_default();
            bytes += postcard::to_vec(&rules).unwrap_or_default().len();
            if bytes > ACCESS_RULES_BYTES_MAX {
                return Ok(AccessRules { is_truncated: true, ..found });
            }
            found.rules.extend(rules);
        }
        return Ok(found);
    };
    EntryPath::stored(path)?;
    let (name, key) = path.split_once('/').unwrap_or((path, ""));
    let Some(bucket) = open(&tree, auth, name)? else { return Ok(found) };
    let file = entry_at(&tree, auth.tenant, path)?.filter(|entry| entry.content.hash().is_some());
    found.rules = of_bucket(&bucket, &unescape(key), file.is_some());
    let of_others = if is_granted(owns(&bucket.directory))? { 0 } else { found.rules.len() };
    if let Some(object) = file.as_ref().and_then(EntryRow::object) {
        let grants = effective_grants(&bucket, &object.acl);
        found.rules.extend(grants.map(|grant| (path.to_owned(), AccessRule::ObjectGrant(grant))));
    }
    // Another tenant must not learn the names of this tenant's users.
    let withheld = if requester.is_foreign() { found.rules.len() } else { of_others };
    found.rules.drain(..withheld);
    found.is_truncated = withheld > 0;
    Ok(found)
}

fn open(tree: &TreeView<'_>, auth: TokenRow, name: &str) -> Result<Option<Bucket>, RowsError> {
    let Some(directory) = entry_at(tree, auth.tenant, &[name, "/"].concat())? else { return Ok(None) };
    let mut bucket = Bucket::new(tree, (ANONYMOUS, auth), name, directory.id);
    bucket.load_settings(tree, &directory)?;
    Ok(Some(bucket))
}

/// The bucket's own rules that may concern the keys that start with `prefix`, or their listing. For a
/// file, `prefix` is its key.
fn of_bucket(bucket: &Bucket, prefix: &str, is_file: bool) -> Vec<(String, AccessRule)> {
    let mut rules = Vec::new();
    if let Some(policy) = &bucket.policy {
        let statements = policy.statements.iter().filter(|statement| {
            let Selection { items, .. } = &statement.resources;
            let covers = if is_file {
                policy.may_name(statement, prefix)
            } else {
                policy.may_cover(statement, prefix)
            };
            covers || items.iter().any(|pattern| pattern.matches(&policy.bucket))
        });
        rules.extend(statements.cloned().map(AccessRule::Statement));
    }
    rules.extend(effective_grants(bucket, &bucket.settings.acl).map(AccessRule::BucketGrant));
    if !is_file && bucket.settings.has_anonymous_objects && applies(bucket, &AclGrantee::AllUsers) {
        rules.push(AccessRule::PublicObjects);
    }
    rules.into_iter().map(|rule| (bucket.directory.clone(), rule)).collect()
}

fn effective_grants<'a>(bucket: &'a Bucket, acl: &'a Acl) -> impl Iterator<Item = AclGrant> + 'a {
    acl.grants().iter().filter(|grant| applies(bucket, &grant.grantee)).cloned()
}

/// Whether the bucket's settings let a grant to `grantee` give access.
fn applies(bucket: &Bucket, grantee: &AclGrantee) -> bool {
    let ignores_public = bucket.settings.block.is_some_and(|block| block.ignore_public_acls);
    !bucket.settings.ignores_acls()
        && match grantee {
            AclGrantee::Owner => false,
            AclGrantee::AllUsers | AclGrantee::AuthenticatedUsers => !ignores_public,
            AclGrantee::Account { .. } => true,
        }
}
