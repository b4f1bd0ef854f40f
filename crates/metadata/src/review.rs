//! The *access review*: who has access, why, and the changes by which an owner limits it.

use hay_common::ids::{PrincipalId, TenantId};
use serde::{Deserialize, Serialize};

use crate::feed::NamedActor;
use crate::permissions::Relation;

/// Each `after` is the previous page's `next`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReviewQuery {
    /// Who can read the file, or list the directory, at a path.
    Readers {
        path: String,
        after: Option<Vec<u8>>,
        /// As in [`crate::requests::ListPublicLinks`].
        idle_ms_max: Option<u64>,
        /// Whether the gateway serves unsigned S3 requests.
        serves_anonymous: bool,
    },
    /// What a user or key can read. `principal` is `user:NAME` or `key:NAME`.
    Reachable { tenant: TenantId, principal: String, after: Option<Vec<u8>> },
    /// The locks and handles at and below a path.
    OpenFiles { path: String, after: Option<Vec<u8>> },
}

/// A page can be empty although more follow.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReviewReply {
    /// `next` can contain what the caller may not know, so the gateway encrypts it.
    Access {
        items: Vec<AccessItem>,
        next: Option<Vec<u8>>,
    },
    OpenFiles {
        items: Vec<OpenFile>,
        next: Option<Vec<u8>>,
    },
}

/// One way in which a principal, or a class of callers, has access.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessItem {
    pub reader: Reader,
    pub reason: Reason,
    /// The role, group, link or share that gives the access.
    pub via: Option<String>,
    /// The entry on which the access is given, with its tree's prefix and without a leading slash.
    pub path: String,
    pub relation: Relation,
    pub expires_ms: Option<u64>,
    /// What else the access depends on, in words.
    pub condition: Option<String>,
    /// Whether the reader is a tenant that can pass the access on to its ordinary users.
    #[serde(default)]
    pub admits_users: bool,
    #[serde(default)]
    pub public_link: Option<LinkOrigin>,
}

/// What tells one public link from another.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkOrigin {
    pub label: String,
    pub creator: NamedActor,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reader {
    /// `user:NAME`, `key:NAME`, `principal`, `tenant`, `everybody`, `administrators` or `anonymous`.
    pub name: String,
    pub tenant: Option<String>,
    pub id: Option<PrincipalId>,
}

impl Reader {
    /// Callers that belong to no single tenant.
    pub fn class(name: &str) -> Self {
        Self { name: name.to_owned(), tenant: None, id: None }
    }
}

impl AccessItem {
    /// Read access without an expiry or a condition.
    pub fn new(reader: Reader, reason: Reason, path: String) -> Self {
        Self {
            reader,
            reason,
            via: None,
            path,
            relation: Relation::VIEWER,
            expires_ms: None,
            condition: None,
            admits_users: false,
            public_link: None,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reason {
    /// The reader is an administrator, a manager or a tenant key.
    Role,
    Grant,
    Group,
    /// A public link, or a link between tenants.
    Link,
    Share,
    Namespace,
    /// A bucket policy or an ACL, which applies only to S3.
    Policy,
    /// A public link that accepts uploads. It allows no reads, whatever the item's relation.
    UploadLink,
}

/// One holder's locks on a file, or its handle.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenFile {
    /// For [`ReviewChange::EndLeases`].
    pub id: Vec<u8>,
    pub kind: OpenKind,
    /// The last known path. Empty for a file that was locked after its removal.
    pub path: String,
    pub holder: NamedActor,
    /// What the file counts against the quota because it is open. All its holders share this.
    pub quota_bytes: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum OpenKind {
    Handle,
    SharedLock,
    ExclusiveLock,
}

/// Each change is harmless to repeat, and checks the caller's access itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReviewChange {
    /// Binds a suspended public link to what its path has now.
    ResumePublicLink {
        id: u64,
    },
    /// Lets a public link follow its name. A gateway sends this before it reveals the new link's URL.
    FollowName {
        id: u64,
    },
    /// Allows writes through the link at `path`, provided that it has this target.
    AcceptLink {
        path: String,
        target_tree: TenantId,
        target_path: String,
    },
    EndLeases(Vec<Vec<u8>>),
}
