//! What is kept of links: entries that lead into the tree of another tenant. See [`super::values`].

use hay_common::ids::{EntryId, TenantId};
use serde::{Deserialize, Serialize};

use super::values::{Attribute, Content, EntryRow};

/// Where a link leads.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeadsTo {
    /// Into whose tree.
    pub tenant: TenantId,
    /// To which path. A directory's ends in a slash, the root's is empty.
    pub path: String,
    /// What stood there when the link was made. What stands there now is read all the same: this only tells why something can't be.
    pub entry: EntryId,
}

impl EntryRow {
    /// Whether it is a link, or a mount, which is one to a shared namespace.
    pub fn is_link(&self) -> bool {
        matches!(self.content, Content::Link | Content::Mount)
    }

    /// Where it leads, if it is a link.
    pub fn leads_to(&self) -> Option<&LeadsTo> {
        self.attributes.iter().find_map(|attribute| match attribute {
            Attribute::LeadsTo(place) => Some(place),
            _ => None,
        })
    }
}
