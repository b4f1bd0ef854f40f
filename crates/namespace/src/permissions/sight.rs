//! Keys and values of the permission decision cache. Decisions are cached per directory, because a caller
//! that reads one file usually reads others beside it (docs/design/access-control.md).

use hay_common::ids::{PrincipalId, TenantId};
use hay_permissions::Relation;

use super::guest::{Near, Visitor};
use super::somebody::Somebody;
use crate::apply::Applied;
use crate::path::EntryPath;
use crate::rows::Rows;
use crate::schema::keys::{self, Key};
use crate::schema::values::Role;
use crate::spaces::is_space;

/// A key of the decision cache: a principal and a directory that it may or may not view.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Sight {
    /// The principal's own tenant.
    home: TenantId,
    principal: PrincipalId,
    /// The principal's role, if it is a user.
    user: Option<Role>,
    /// The key of the directory's entry.
    pub directory: Key,
}

/// The directory that a path names, or the parent directory of a file path.
fn directory_of(path: &str) -> &str {
    path.rfind('/').and_then(|slash| path.get(..=slash)).unwrap_or_default()
}

impl Visitor {
    /// The cache key for this caller, whose tenant is `home`, and a path.
    pub fn sight(&self, home: TenantId, path: &str) -> Sight {
        let directory = keys::entry(self.who.tenant, directory_of(path).as_bytes());
        Sight { home, principal: self.who.principal, user: self.who.user, directory }
    }

    /// Whether the caller has full access or a cached decision to read `path`. Other callers need a check
    /// that reads more than the file's row.
    pub fn is_known_to_see(&self, rows: &dyn Rows, path: &str) -> bool {
        match self.guest_of {
            Some(home) => rows.sees(&self.sight(home, path)) == Some(true),
            None => true,
        }
    }

    /// Whether the caller may view the path's directory, and so all its contents, until a permission changes.
    /// `tree` must have the pending-rename overlay applied.
    pub(super) fn sees_for_good(&self, tree: &dyn Rows, home: TenantId, path: &str) -> Applied<bool> {
        let tenant = self.who.tenant;
        if self.who.is_members() && home != tenant && is_space(tree, tenant)? {
            // An ordinary user's access there also depends on the tree of the user's own tenant.
            return Ok(false);
        }
        let somebody = Somebody::behind(tree, home, &self.who)?;
        let near = Near::of(tree, tenant, &somebody).at(EntryPath::parse(directory_of(path))?, true)?;
        // Grants with an expiry do not count.
        Ok(near.has(Relation::VIEWER, u64::MAX)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_in_a_directory_is_seen_with_it() {
        for (path, directory) in [("", ""), ("a", ""), ("a/", "a/"), ("a/b", "a/"), ("a/b/", "a/b/")] {
            assert_eq!(directory_of(path), directory, "{path:?}");
        }
    }
}
