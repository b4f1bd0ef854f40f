//! What somebody sees of a tree, as readers remember it: whoever reads one file of a directory mostly reads more (docs/design/access-control.md).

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

/// Somebody who may see a directory, or may not.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Sight {
    /// His own tenant.
    home: TenantId,
    /// Himself.
    principal: PrincipalId,
    /// What he is to his tenant.
    user: Option<Role>,
    /// The directory, by its key.
    pub directory: Key,
}

/// The directory that a path names, or in which what it names is.
fn directory_of(path: &str) -> &str {
    path.rfind('/').and_then(|slash| path.get(..=slash)).unwrap_or_default()
}

impl Visitor {
    /// What is remembered of the visitor, who comes from `home`, and a path.
    pub fn sight(&self, home: TenantId, path: &str) -> Sight {
        let directory = keys::entry(self.who.tenant, directory_of(path).as_bytes());
        Sight { home, principal: self.who.principal, user: self.who.user, directory }
    }

    /// Whether it is known that the visitor may see what is at a path: others are asked for more than that file.
    pub fn is_known_to_see(&self, rows: &dyn Rows, path: &str) -> bool {
        match self.guest_of {
            Some(home) => rows.sees(&self.sight(home, path)) == Some(true),
            None => true,
        }
    }

    /// Whether the visitor sees the directory of a path until somebody changes that, and so whatever is in it. `tree`: with each entry under its path.
    pub(super) fn sees_for_good(&self, tree: &dyn Rows, home: TenantId, path: &str) -> Applied<bool> {
        let tenant = self.who.tenant;
        if self.who.is_members() && home != tenant && is_space(tree, tenant)? {
            // What he may do there rests on the tree of his own tenant, too.
            return Ok(false);
        }
        let somebody = Somebody::behind(tree, home, &self.who)?;
        let near = Near::of(tree, tenant, &somebody).at(EntryPath::parse(directory_of(path))?, true)?;
        // What ends some day does not count.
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
