//! Which documents list a tenant's users, keys and bucket policies. A *document* is a file of `hay apply`, or a
//! server's list of initial keys. What the last one drops is disabled, and enabled when one lists it again.

use std::fmt;
use std::str::FromStr;

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::TenantId;
use serde::{Deserialize, Serialize};

/// The name of an initial key is this prefix and its access key id.
pub const INITIAL_KEY_PREFIX: &str = "initial-";

/// Something that a document lists in a tenant.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Item {
    User(String),
    Key(String),
    /// The policy of this bucket.
    Policy(String),
    /// Another tenant of the same document. It lets a later run find a tenant that the document has dropped.
    Tenant(String),
}

impl Item {
    pub fn name(&self) -> &str {
        let (Self::User(name) | Self::Key(name) | Self::Policy(name) | Self::Tenant(name)) = self;
        name
    }
}

/// Row keys contain this text, so it must not change.
impl fmt::Display for Item {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self {
            Self::User(_) => "user",
            Self::Key(_) => "key",
            Self::Policy(_) => "policy",
            Self::Tenant(_) => "tenant",
        };
        write!(formatter, "{kind}:{}", self.name())
    }
}

impl FromStr for Item {
    type Err = Failure;

    fn from_str(text: &str) -> Result<Self, Failure> {
        match text.split_once(':') {
            Some(("user", name)) => Ok(Self::User(name.to_owned())),
            Some(("key", name)) => Ok(Self::Key(name.to_owned())),
            Some(("policy", name)) => Ok(Self::Policy(name.to_owned())),
            Some(("tenant", name)) => Ok(Self::Tenant(name.to_owned())),
            _ => Err(Failure::new(
                ErrorCode::InvalidArgument,
                format!("item {text:?} is invalid; use user:NAME, key:NAME, policy:BUCKET or tenant:NAME"),
            )),
        }
    }
}

/// What the store knows about an item that a document lists, or once listed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Declaration {
    /// The names of the documents that list it, oldest first.
    pub documents: Vec<String>,
    /// Whether a document has disabled it, and it has not been disabled or enabled by hand since.
    pub is_pruned: bool,
}

impl Declaration {
    pub fn is_listed_by(&self, document: &str) -> bool {
        self.documents.iter().any(|name| name == document)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeclareOp {
    /// The document lists the items, which need not exist yet.
    List,
    /// The document does not list the items.
    Unlist,
    /// Like `List`, and enables the users and keys that a document has disabled.
    Enable,
    /// Like `Unlist`, and disables the users and keys that no other document lists.
    Disable,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Declare {
    pub tenant: TenantId,
    pub document: String,
    pub op: DeclareOp,
    pub items: Vec<Item>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeclarationPage {
    /// Ordered by the text of their items.
    pub declarations: Vec<(String, Declaration)>,
    pub has_more: bool,
}

/// A key that a server's configuration has created, and that has been neither revoked nor rotated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InitialKey {
    pub tenant: TenantId,
    pub access_key_id: String,
    pub is_disabled: bool,
    /// `None` until the configuration drops the key for the first time.
    pub declaration: Option<Declaration>,
}
