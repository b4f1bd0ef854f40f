//! The permission decision cache. Decisions are cached per directory, because a caller
//! that reads one file usually reads others in the same directory (docs/design/tenants.md).
//!
//! Denials, expiring grants and users' access to shared namespaces yield no cached decision. This cache and that of
//! rows are invalidated before a commit is written, because validating them on use would repeat the lookups. Any change
//! to tuples, users, groups, the tenant, the directory or its ancestors invalidates a decision.

use hay_common::ids::TenantId;
use hay_metadata::undo::{Address, OriginalPath};
use hay_permissions::Relation;

use super::access::Requester;
use super::path_tuples::PathTuples;
use super::subjects::SubjectSet;
use crate::access::membership::is_shared_namespace;
use crate::rows::{DecisionKey, OpResult, Rows};
use crate::schema::keys;
use crate::schema::path::EntryPath;

/// The directory that a path names, or the parent directory of a file path.
fn directory_of(path: OriginalPath<'_>) -> &str {
    let path = path.as_str();
    path.rfind('/').and_then(|slash| path.get(..=slash)).unwrap_or_default()
}

impl Requester {
    /// The cache key for this caller, whose tenant is `home`, and a path.
    pub fn decision_key(&self, home: TenantId, path: OriginalPath<'_>) -> DecisionKey {
        let directory = keys::entry(self.auth.tenant, directory_of(path).as_bytes());
        let credential = self.auth.credential.map(|credential| credential.id);
        DecisionKey { credential, home, principal: self.auth.principal, user: self.auth.user, directory }
    }

    /// Whether the caller has full access or a cached decision to read `address`. Other callers need a check
    /// that reads more than the file's row.
    pub fn has_cached_access(&self, rows: &dyn Rows, address: &Address<'_>) -> bool {
        match self.restricted_home {
            Some(home) => {
                address.in_tree().and_then(|path| rows.cached_decision(&self.decision_key(home, path)))
                    == Some(true)
            }
            None => true,
        }
    }

    /// Whether the caller may view the path's directory, and so all its contents, until a permission changes.
    /// `tree` must have the pending-rename overlay applied.
    pub(super) fn has_permanent_view(
        &self,
        tree: &dyn Rows,
        home: TenantId,
        path: OriginalPath<'_>,
    ) -> OpResult<bool> {
        let tenant = self.auth.tenant;
        if self.auth.is_ordinary_user() && home != tenant && is_shared_namespace(tree, tenant)? {
            // An ordinary user's access there also depends on the tree of the user's own tenant.
            return Ok(false);
        }
        let subject_set = SubjectSet::for_token(tree, home, &self.auth)?;
        let tuples =
            PathTuples::new(tree, tenant, &subject_set).at(EntryPath::stored(directory_of(path))?, true)?;
        // Grants with an expiry do not count.
        Ok(tuples.has(Relation::VIEWER, u64::MAX)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_use_their_directory_key() {
        for (path, directory) in [("", ""), ("a", ""), ("a/", "a/"), ("a/b", "a/"), ("a/b/", "a/b/")] {
            assert_eq!(directory_of(Address::parse(path).original), directory, "{path:?}");
        }
    }
}
