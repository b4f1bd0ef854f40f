//! The stored form of links, the entries that point into another tenant's tree. See [`super::values`].

use hay_common::ids::{EntryId, TenantId};
use serde::{Deserialize, Serialize};

use super::values::{Attribute, Content, EntryRow};

/// The target of a link.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredTarget {
    /// The tenant that owns the target.
    pub tenant: TenantId,
    /// A directory's path ends in a slash, and the root's is empty.
    pub path: String,
    /// The entry at `path` when the link was created. Reads follow `path` while anything has it. Otherwise
    /// this id identifies a directory that was renamed. It also selects the error when reads fail.
    pub entry: EntryId,
}

impl EntryRow {
    /// Whether the entry is a link or a mount, which is a link to a shared namespace.
    pub fn is_link(&self) -> bool {
        matches!(self.content, Content::Link | Content::Mount)
    }

    /// Whether writes may pass through this link, which is at `path`. An acceptance ends with a rename, because an
    /// editor could otherwise move the link to where the owner writes.
    pub fn is_writable_link(&self, path: &str) -> bool {
        let is_accepted =
            |attribute: &Attribute| matches!(attribute, Attribute::AcceptedAt(at) if at == path);
        !self.attributes.contains(&Attribute::ReadOnly) || self.attributes.iter().any(is_accepted)
    }

    /// The target, if the entry is a link.
    pub fn link_target(&self) -> Option<&StoredTarget> {
        self.attributes.iter().find_map(|attribute| match attribute {
            Attribute::StoredTarget(target) => Some(target),
            _ => None,
        })
    }
}
