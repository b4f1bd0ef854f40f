//! What the documents of `hay apply` list in a tenant.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Something that a document lists, or once listed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Declaration {
    /// `user:NAME`, `key:NAME`, `policy:BUCKET`, or `tenant:NAME` for another tenant of the same document.
    pub item: String,
    /// The names of the documents that list it.
    pub documents: Vec<String>,
    /// Whether a document has disabled it, and it has not been disabled or enabled by hand since.
    pub pruned: bool,
}

/// A page of a tenant's declarations.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DeclarationPage {
    pub declarations: Vec<Declaration>,
    /// The `after` of the next page, or null on the last.
    pub next: Option<String>,
}

/// What a document does with some items. `list` and `unlist` only record whether it has them, and they need not exist
/// yet. `enable` also enables the users and keys that a document has disabled. `disable` also disables those that no
/// other document lists.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DeclareAction {
    List,
    Unlist,
    Enable,
    Disable,
}

/// Records what a document lists.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DeclareRequest {
    /// The document's name.
    pub document: String,
    pub action: DeclareAction,
    /// At most 256. Users need a manager, and keys and tenants an administrator.
    pub items: Vec<String>,
}
