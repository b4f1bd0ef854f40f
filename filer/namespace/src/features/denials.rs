//! Counts denied requests in groups, so that a flood of them needs bounded memory and only a few audit
//! records.
//!
//! A denial in another tenant's tree is counted twice, independently. The caller's log groups by the tenant
//! name as the caller wrote it, so it does not reveal which tenants exist. The owner's log groups by the
//! tenant's id, so a caller cannot hide from it by first trying many invented names.
//!
//! Denials are grouped by caller, action, outcome and tree, and written with the first path. As a filer's unwritten
//! records grow, it merges further denials:
//!
//! - Beyond 16 for one caller, they omit the tree in the caller's log.
//! - Beyond 16 for one owner, or 128 for all, they omit the caller in the owner's log.
//! - Beyond 128 for all callers, they omit the caller, and go to the cluster-wide log.
//! - Beyond 512 for all owners, they appear only in the caller's log.

use std::collections::BTreeMap;

use hay_common::ids::TenantId;

use crate::access::authentication::authenticate;
use crate::access::permission_query::resolve_tree;
use crate::command::Caller;
use crate::command::denials::{Denial, DenialGroup, DenialLog, Target};
use crate::limits::{
    AUDIT_DENIAL_GROUPS_MAX, AUDIT_DENIAL_GROUPS_PER_SOURCE_MAX, AUDIT_DENIAL_OWNER_GROUPS_MAX,
    AUDIT_DENIED_OBJECT_BYTES_MAX,
};
use crate::rows::{OpResult, Rows};
use crate::schema::grants::NO_TENANT;
use crate::tree::follow::destination_of;

/// The denials that have not been written yet.
#[derive(Debug, Default)]
pub struct PendingDenials(BTreeMap<DenialGroup, (u64, String)>);

impl PendingDenials {
    /// Adds `count` denials. Beyond the limits, they join a coarser group.
    pub fn add(&mut self, mut group: DenialGroup, count: u64, path: &str) {
        if let DenialLog::Caller(Target::Named(name)) = &mut group.log {
            name.truncate(name.floor_char_boundary(AUDIT_DENIED_OBJECT_BYTES_MAX));
        }
        let group = if self.0.contains_key(&group) { Some(group) } else { self.coarsen_to_limits(group) };
        let Some(group) = group else { return };
        let path = path.get(..path.floor_char_boundary(AUDIT_DENIED_OBJECT_BYTES_MAX)).unwrap_or_default();
        self.0.entry(group).or_insert_with(|| (0, path.to_owned())).0 += count;
    }

    /// Returns the new `group`, made coarser if there are too many groups. Returns `None` only for a group of
    /// an owner's log, whose denials are still counted for the caller.
    fn coarsen_to_limits(&self, mut group: DenialGroup) -> Option<DenialGroup> {
        let is_for_owner = |group: &DenialGroup| matches!(group.log, DenialLog::Owner(_));
        let groups_of_same_kind =
            || self.0.keys().filter(|other| is_for_owner(other) == is_for_owner(&group));
        let total = groups_of_same_kind().count();
        if is_for_owner(&group) {
            let owner_groups = groups_of_same_kind().filter(|other| other.log == group.log).count();
            if owner_groups >= AUDIT_DENIAL_GROUPS_PER_SOURCE_MAX || total >= AUDIT_DENIAL_GROUPS_MAX {
                group.token = None;
            }
            return (total < AUDIT_DENIAL_OWNER_GROUPS_MAX || self.0.contains_key(&group)).then_some(group);
        }
        let caller_groups = groups_of_same_kind().filter(|other| other.token == group.token).count();
        let is_full = total >= AUDIT_DENIAL_GROUPS_MAX;
        if (is_full || caller_groups >= AUDIT_DENIAL_GROUPS_PER_SOURCE_MAX)
            && group.log != DenialLog::Caller(Target::Own)
        {
            group.log = DenialLog::Caller(Target::Various);
        }
        if is_full && !self.0.contains_key(&group) {
            group.token = None;
        }
        Some(group)
    }

    /// Removes and returns all counts.
    pub fn take(&mut self) -> Vec<Denial> {
        let groups = std::mem::take(&mut self.0).into_iter();
        groups.map(|(group, (count, path))| Denial { group, count, path }).collect()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Returns the other tenant or shared namespace that a denied request addressed, and the path in its tree.
/// `tenant` is the name that the request gave, if any. With `through_link`, the denial was at a link's
/// target.
///
/// # Errors
/// Those of [`resolve_tree`].
pub fn denied_owner(
    rows: &dyn Rows,
    caller: Caller,
    tenant: Option<&str>,
    path: &str,
    through_link: bool,
) -> OpResult<Option<(TenantId, String)>> {
    let home = authenticate(rows, &caller.token)?.tenant;
    let tree = match tenant {
        Some(name) => resolve_tree(rows, &caller.token, name)?,
        None => caller.tree,
    };
    let tree = tree.unwrap_or(home);
    let found = if through_link { destination_of(rows, tree, path)? } else { Some((tree, path.to_owned())) };
    Ok(found.filter(|(owner, _)| ![home, NO_TENANT].contains(owner)))
}
