//! The readers' cache of decisions on whether a principal may view a directory. Each decision would otherwise
//! read about twenty rows.
//!
//! A decision is valid until a row that it depends on changes: permission tuples, users and groups, the
//! tenant, the directory or its ancestors. The writer invalidates it before such a write, as with cached
//! rows.

use std::collections::{BTreeSet, HashMap};
use std::ops::Bound;

use hay_namespace::rows::DecisionKey;
use hay_namespace::schema::keys::{self, Family, Key};

use crate::limits::HOT_ROWS_MAX;

/// Limit on the total length of the cached directory keys, which can be long.
const BYTES_MAX: usize = 256 * HOT_ROWS_MAX;

/// The cached decisions.
#[derive(Default)]
pub(super) struct AccessCache {
    /// True if the principal's access is unconditional. False means that each request needs a full check.
    decisions: HashMap<DecisionKey, bool>,
    /// The keys of all directories in `decisions`.
    directories: BTreeSet<Key>,
    /// Total length of the directory keys in `decisions`.
    bytes: usize,
}

impl AccessCache {
    pub fn get(&self, decision_key: &DecisionKey) -> Option<bool> {
        self.decisions.get(decision_key).copied()
    }

    pub fn insert(&mut self, decision_key: DecisionKey, has_access: bool) {
        if self.decisions.len() >= HOT_ROWS_MAX || self.bytes >= BYTES_MAX {
            self.clear();
        }
        self.bytes += decision_key.directory.len();
        self.directories.insert(decision_key.directory.clone());
        self.decisions.insert(decision_key, has_access);
    }

    /// Clears the entire cache if any decision may depend on `key`. Such changes are rare, so dependencies
    /// are not tracked. New directories are common, but no decision depends on them.
    pub fn changed(&mut self, key: &[u8]) {
        let is_dependency = match key.first() {
            Some(first) if *first == Family::Entry as u8 => {
                keys::is_directory(key) && self.has_cached_under(key)
            }
            Some(first) => {
                [Family::Tenant as u8, Family::Principal as u8].contains(first) || keys::is_tuple(key)
            }
            None => false,
        };
        if is_dependency {
            self.clear();
        }
    }

    fn has_cached_under(&self, directory: &[u8]) -> bool {
        let mut following = self.directories.range::<[u8], _>((Bound::Included(directory), Bound::Unbounded));
        following.next().is_some_and(|cached| cached.starts_with(directory))
    }

    pub fn clear(&mut self) {
        self.decisions.clear();
        self.directories.clear();
        self.bytes = 0;
    }
}

#[cfg(test)]
mod tests {
    use hay_common::ids::TenantId;
    use hay_namespace::permissions::Requester;
    use hay_namespace::schema::values::{Access, TokenRow};

    use super::*;

    fn tenant(n: u128) -> TenantId {
        TenantId::from_random(n << 64)
    }

    fn decision_key(path: &str) -> DecisionKey {
        let auth_row = TokenRow::new(hay_common::ids::PrincipalId::from_random(7), tenant(1), Access::Read);
        Requester { auth: auth_row, restricted_home: Some(tenant(2)), connection: None }
            .decision_key(tenant(2), hay_metadata::undo::Address::parse(path).original)
    }

    #[test]
    fn only_dependencies_invalidate_a_decision() {
        let entry = |n, path: &str| keys::entry(tenant(n), path.as_bytes());
        for (key, invalidates) in [
            (entry(1, "a/b/"), true),
            (entry(1, "a/"), true),
            (entry(1, ""), true),
            (entry(1, "a/b/file"), false),
            (entry(1, "a/b/new/"), false),
            (entry(1, "a/a/"), false),
            (entry(1, "a/b"), false),
            (entry(2, ""), false),
            (keys::tenant(tenant(1)), true),
            (vec![Family::Principal as u8, 1], true),
            (vec![Family::Grant as u8, 1], true),
            (vec![Family::GrantIndex as u8, 1], true),
            (keys::log_time(), false),
            (vec![Family::Token as u8, 1], false),
        ] {
            let mut cached = AccessCache::default();
            cached.insert(decision_key("a/b/file"), true);
            cached.changed(&key);
            assert_eq!(cached.get(&decision_key("a/b/other")), (!invalidates).then_some(true), "{key:?}");
        }
    }

    #[test]
    fn cache_size_is_bounded() {
        let mut cached = AccessCache::default();
        for n in 0..2 * HOT_ROWS_MAX {
            cached.insert(decision_key(&format!("{n}/{}/", "x".repeat(n % 2 * 4_000))), true);
            assert!(cached.decisions.len() <= HOT_ROWS_MAX && cached.bytes < BYTES_MAX + 5_000);
        }
    }
}
