//! The identity of a caller and of its request.

use std::fmt;
use std::net::IpAddr;

use hay_common::ids::TenantId;
use hay_common::model::Principal;
use serde::{Deserialize, Serialize};

use crate::leases::WriteOptions;

use crate::keys::Access;
use crate::scope::Scope;

/// SHA-256 of a bearer token.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TokenHash(pub [u8; 32]);

impl fmt::Debug for TokenHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenHash(…)")
    }
}

/// The caller of a request and the tree that it addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Caller {
    pub token: TokenHash,
    /// The tenant whose tree is addressed, if it is not the token's own. Requires a grant or an
    /// administrator.
    pub tree: Option<TenantId>,
    /// `None` if the gateway does not report it.
    pub connection: Option<Connection>,
    /// Travels only with commands.
    #[serde(skip)]
    pub options: Option<WriteOptions>,
    /// Whether the request has only a presigned URL or a public link of the token's holder.
    #[serde(skip)]
    pub is_link: bool,
    /// Set if the request has only a narrow token of the token's holder.
    pub scope: Option<Scope>,
}

impl Caller {
    /// A caller whose connection is unknown.
    pub const fn new(token: TokenHash, tree: Option<TenantId>) -> Self {
        Self { token, tree, connection: None, options: None, is_link: false, scope: None }
    }
}

/// How a request's client has connected, to the gateway or to a trusted proxy. A bucket policy can test it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Connection {
    /// The unspecified address if the request has passed a proxy, and no trusted one has named the client.
    pub peer: IpAddr,
    pub is_tls: bool,
}

impl From<&TokenHash> for Caller {
    fn from(token: &TokenHash) -> Self {
        Self::new(*token, None)
    }
}

/// Identifies a request that the client wants applied only once.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Idempotency {
    /// The client's `Idempotency-Key`.
    pub key: String,
    /// SHA-256 of the request's identifying fields.
    pub fingerprint: [u8; 32],
}

impl Idempotency {
    /// Placeholder for a fingerprint that is not known yet.
    pub const UNKNOWN_FINGERPRINT: [u8; 32] = [0; 32];

    /// Returns a key for a request that is not fully known yet. It can only check whether the key was used.
    pub fn without_fingerprint(key: &str) -> Self {
        Self { key: key.to_owned(), fingerprint: Self::UNKNOWN_FINGERPRINT }
    }
}

/// The identity that a token authenticates.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Whoami {
    pub principal: Principal,
    pub tenant_name: String,
    /// Name of the user who owns the token. `None` for a tenant's own key.
    pub user: Option<String>,
    /// Whether the user is a manager of the tenant.
    pub is_manager: bool,
    /// Whether the token is one of a provisioner's own keys.
    pub is_provisioner: bool,
    /// Whether the token may write.
    pub access: Option<Access>,
}
