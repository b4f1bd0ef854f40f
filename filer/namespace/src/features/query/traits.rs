//! Reports which entries are buckets, are shared or keep versions, and what a change to them would keep. Listings
//! omit this, since it costs more reads.

use std::collections::{BTreeMap, BTreeSet};

use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;
use hay_metadata::s3::{Displaced, EntryTraits, TraitsQuery, VersionId, Versioning};
use hay_metadata::undo::Source;

use crate::access::buckets::Denials;
use crate::access::buckets::scope::{check_new_name, is_granted};
use crate::access::membership::is_shared_namespace;
use crate::access::permissions::{RequiredAccess, identify, object_of};
use crate::command::Caller;
use crate::limits::{DENIAL_STEPS_MAX, GRANTS_LISTED_MAX};
use crate::rows::entry_cache::EntryCache;
use crate::rows::log_state::log_time;
use crate::rows::{OpResult, Rows, TreeView, entry_at, read, refuse};
use crate::schema::path::EntryPath;
use crate::schema::shared_namespaces::MOUNT_DIRECTORY;
use crate::schema::shares::{ShareRow, shares};
use crate::schema::values::{Access, GrantRow, TenantRow};
use crate::schema::{grants, keys};
use crate::tree::saved::{scan, trash};
use crate::tree::versioning::history::find_version;
use crate::tree::versioning::native::versioning_at;

/// Returns the traits of the query's path, followed by those of the paths below it.
///
/// # Errors
/// `unauthenticated`, `invalid_path`, `invalid_argument`; `not_found` unless the caller may read the path.
pub fn traits(rows: &dyn Rows, caller: Caller, query: &TraitsQuery) -> OpResult<Vec<EntryTraits>> {
    let (requester, cache) = (identify(rows, caller)?, EntryCache::new(rows));
    let (tenant, paths) = (requester.auth.tenant, paths_of(query)?);
    requester.authorize_now(&cache, RequiredAccess::Read(&query.path))?;
    rows.prefetch(paths.iter().map(|path| keys::entry(tenant, path.as_bytes())).collect())?;
    let (tree, has_buckets) = (TreeView::new(&cache, tenant)?, !is_shared_namespace(rows, tenant)?);
    let now_ms = log_time(rows)?.max(rows.clock_ms());
    let is_live = |expires_ms: Option<u64>| expires_ms.is_none_or(|end| end > now_ms);
    let mut offered = BTreeSet::new();
    // Only these callers may list shares.
    if requester.restricted_home.is_none() && requester.auth.access == Access::Write {
        let found = scan::<ShareRow>(rows, b"", &shares(tenant), GRANTS_LISTED_MAX)?.rows;
        offered.extend(found.iter().filter(|(_, row)| is_live(row.expires_ms)).map(|(_, row)| row.entry));
    }
    let may = |need: RequiredAccess<'_>| is_granted(requester.authorize_now(&cache, need));
    let tenant_row = read::<TenantRow>(rows, &keys::tenant(tenant))?;
    let of_tree = EntryTraits {
        trash_replaced_ms: tenant_row.as_ref().and_then(|row| row.trash_keep_ms),
        trash_deleted_ms: tenant_row.as_ref().and_then(trash::deleted_keep_ms),
        ..EntryTraits::default()
    };
    let mut denials = Denials::new(&tree, &requester);
    let (mut buckets, mut found) = (BTreeMap::new(), Vec::new());
    for path in &paths {
        let top = path.find('/').and_then(|end| path.get(..=end)).unwrap_or_default();
        let (versioning, may_read_versions) = match buckets.get(top) {
            Some(known) => *known,
            None => {
                let versioning = versioning_at(&tree, tenant, top)?;
                let address = Source::Version(VersionId::Null).address(top);
                (versioning, versioning != Versioning::Off && may(RequiredAccess::Read(&address))?)
            }
        };
        buckets.insert(top, (versioning, may_read_versions));
        let displaces = match versioning {
            Versioning::Off => Displaced::File,
            Versioning::Enabled => Displaced::Nothing,
            Versioning::Suspended if may_read_versions && may_examine(&mut denials, path)? => {
                displaced_while_suspended(&tree, tenant, path)?
            }
            Versioning::Suspended => Displaced::AnyNullVersion,
        };
        let mut traits = EntryTraits { versioning, may_read_versions, displaces, ..of_tree };
        if let Some(entry) = entry_at(&tree, tenant, path)? {
            let has_bucket_name = top != MOUNT_DIRECTORY && check_new_name(top.trim_end_matches('/')).is_ok();
            traits.is_bucket = has_buckets && path == top && has_bucket_name;
            let is_owner = (traits.is_bucket || entry.has_grants()) && may(RequiredAccess::Share(path))?;
            traits.may_read_settings = traits.is_bucket && is_owner && caller.tree.is_none();
            traits.is_shared = offered.contains(&entry.id);
            if is_owner && entry.has_grants() {
                let range = grants::grants_on(tenant, &object_of(&entry));
                let granted = scan::<GrantRow>(rows, b"", &range, GRANTS_LISTED_MAX)?.rows;
                traits.is_shared |= granted.iter().any(|(_, grant)| is_live(grant.expires_ms));
            }
        }
        found.push(traits);
    }
    Ok(found)
}

/// Whether `path` is a file's, and the bucket's policy lets the caller list its versions.
fn may_examine(denials: &mut Denials<'_>, path: &str) -> OpResult<bool> {
    if path.ends_with('/') || denials.steps > DENIAL_STEPS_MAX {
        return Ok(false);
    }
    Ok(!denials.denies_listing(&Source::Version(VersionId::Null).address(path), true)?)
}

fn displaced_while_suspended(rows: &dyn Rows, tenant: TenantId, path: &str) -> OpResult<Displaced> {
    let null = find_version(rows, tenant, path, Some(VersionId::Null))?;
    Ok(match null.filter(|version| !version.entry.delete_marker) {
        Some(version) if version.is_current() => Displaced::File,
        Some(_) => Displaced::OlderVersion,
        None => Displaced::Nothing,
    })
}

fn paths_of(query: &TraitsQuery) -> OpResult<Vec<String>> {
    let (path, max) = (&query.path, TraitsQuery::BELOW_MAX);
    // Access to the file `a` must not reveal anything about `ab`.
    let is_file = !path.is_empty() && !path.ends_with('/');
    if query.below.len() > max || (is_file && !query.below.is_empty()) {
        let text = format!("`below` can have at most {max} paths, and needs a `path` that ends in a slash");
        return refuse(ErrorCode::InvalidArgument, text);
    }
    let mut paths = vec![path.clone()];
    paths.extend(query.below.iter().map(|rest| format!("{path}{rest}")));
    for path in &paths {
        EntryPath::stored(path)?;
    }
    Ok(paths)
}
