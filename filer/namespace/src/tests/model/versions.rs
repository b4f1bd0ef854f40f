//! The invariants of the history of versioned objects.

use std::collections::BTreeMap;

use super::*;
use crate::schema::s3::objects::{NullVersionRow, history_in, null_version, version_number};

/// Checks the history rows against the entries and the null-version rows, and returns all of them.
pub(super) fn audit_history(all_rows: &MemoryRows) -> Vec<(TenantId, EntryRow)> {
    let history: Vec<(Vec<u8>, EntryRow)> = rows_of(all_rows, Family::History);
    let (mut nulls, mut previous_object) = (BTreeMap::new(), None);
    for (key, version) in &history {
        let (tenant, (path, number)) = (tenant_in_key(key), history_in(key).unwrap());
        assert!(!version.has_grants() && version.hint().is_none(), "{version:?}");
        let current = all_rows.get(&keys::entry(tenant, path)).map(|row| EntryRow::decode(row).unwrap());
        let current = current.filter(|entry| !entry.is_link());
        match version.version {
            Some(id) => assert_eq!(version_number(id), number),
            None => {
                assert!(current.as_ref().is_none_or(|entry| entry.version.is_some()), "two null versions");
                assert_eq!(nulls.insert(null_version(tenant, path), NullVersionRow { number }), None);
            }
        }
        let is_newest = previous_object.replace((tenant, path)) != Some((tenant, path));
        // A deleted tenant's entries are removed before its history.
        if is_newest && all_rows.contains_key(&keys::tenant(tenant)) {
            match current {
                Some(current) => assert!(current.version.is_none_or(|id| version_number(id) > number)),
                None => assert!(version.delete_marker, "the latest version is not in the tree: {version:?}"),
            }
        }
    }
    assert_eq!(rows_of(all_rows, Family::NullVersion), Vec::from_iter(nulls));
    history.into_iter().map(|(key, version)| (tenant_in_key(&key), version)).collect()
}
