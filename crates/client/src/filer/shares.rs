//! Shares, imports and links between tenants.

use hay_common::error::Failure;
use hay_common::ids::{ImportId, ShareId, TenantId};

use super::{Caller, FilerClient, Idempotency, NewIds};
use crate::grpc::shares as grpc;

/// A request to create a share, which other tenants can import.
#[derive(Clone, PartialEq, Eq)]
pub struct NewShare {
    /// Randomly generated.
    pub id: ShareId,
    /// A file, or a directory if it ends in a slash.
    pub path: String,
    /// SHA-256 of the share reference.
    pub reference_hash: [u8; 32],
    /// When the share stops accepting imports, in ms since the Unix epoch.
    pub expires_ms: Option<u64>,
    /// Names or ids of tenants that may import. If empty, any tenant with the reference may.
    pub allowed_tenants: Vec<String>,
    pub max_imports: Option<u64>,
    /// A slow hash of the password, if there is one.
    pub password_hash: Option<[u8; 32]>,
    /// Whether imported files stay readable after the share is revoked.
    pub keep: bool,
}

/// A request to import another tenant's share.
#[derive(Clone, PartialEq, Eq)]
pub struct NewImport {
    /// Randomly generated.
    pub id: ImportId,
    /// SHA-256 of the share reference.
    pub reference_hash: [u8; 32],
    /// As in [`NewShare::password_hash`].
    pub password_hash: Option<[u8; 32]>,
    /// Destination path. A trailing slash is ignored.
    pub target: String,
}

/// A request to create a link into another tenant's tree.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewLink {
    /// The tenant whose tree the link points into.
    pub source_tree: TenantId,
    /// The path in that tree. A directory's trailing slash is optional.
    pub source: String,
    /// Path of the link itself.
    pub target: String,
    /// `owner`, `editor` or `viewer`: the minimum relation that the link's tenant must have on the source.
    pub relation: String,
    pub ids: NewIds,
}

/// The progress of an import.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Imported {
    pub id: ImportId,
    pub files: u64,
    /// Excludes the destination's parent directories.
    pub directories: u64,
    /// The sum of the files' sizes.
    pub bytes: u64,
    /// Files skipped because the owner may not share them or their destination was occupied.
    pub left_out: u64,
    /// Whether the share is a directory.
    pub is_directory: bool,
    /// Whether the import must be continued with [`FilerClient::go_on_importing`].
    pub more: bool,
}

/// A share as its owner sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Share {
    pub id: ShareId,
    pub path: String,
    /// Creation time, in ms since the Unix epoch.
    pub created_ms: u64,
    /// When the share stops accepting imports.
    pub expires_ms: Option<u64>,
    /// As given at creation. If empty, any tenant with the reference may import.
    pub allowed_tenants: Vec<String>,
    pub max_imports: Option<u64>,
    /// Number of imports so far.
    pub imports: u64,
    pub has_password: bool,
    /// Whether imported files stay readable after the share is revoked.
    pub keep: bool,
    /// Whether imports are disabled after too many wrong passwords.
    pub locked: bool,
}

impl FilerClient {
    /// Creates a share and returns its id. A retry with the same `Idempotency-Key` returns the original id,
    /// not the requested one.
    pub async fn create_share(
        &self,
        caller: Caller,
        share: NewShare,
        once: Option<Idempotency>,
    ) -> Result<Option<ShareId>, Failure> {
        let outcome = self.commit_anywhere(caller, grpc::create_op(share, once)).await?;
        Ok(ShareId::from_slice(&outcome.made))
    }

    /// Revokes a share of the caller's tenant.
    pub async fn revoke_share(
        &self,
        caller: Caller,
        share: ShareId,
        once: Option<Idempotency>,
    ) -> Result<(), Failure> {
        self.commit_anywhere(caller, grpc::revoke_op(share, once)).await.map(drop)
    }

    /// Starts an import. A small import completes in this call.
    pub async fn import_shared(
        &self,
        caller: Caller,
        import: NewImport,
        once: Option<Idempotency>,
    ) -> Result<Imported, Failure> {
        grpc::imported(self.commit_anywhere(caller, grpc::import_op(import, once)).await?)
    }

    /// Creates a link. If the link's tenant lacks access to the source and the caller may grant it, also
    /// grants it.
    pub async fn create_link(
        &self,
        caller: Caller,
        link: NewLink,
        once: Option<Idempotency>,
    ) -> Result<(), Failure> {
        self.commit_anywhere(caller, grpc::link_op(link, once)).await.map(drop)
    }

    /// Resolves a path that contains a link to the tree and path where a write should go. Returns `not_found`
    /// if the caller may not see the target.
    pub async fn follow_link(&self, caller: Caller, path: &str) -> Result<(TenantId, String), Failure> {
        self.once_more((), |()| grpc::follow(&self.0.filer, caller, path)).await
    }

    /// Imports the next batch of an unfinished import.
    pub async fn go_on_importing(&self, caller: Caller, import: ImportId) -> Result<Imported, Failure> {
        grpc::imported(self.commit_anywhere(caller, grpc::go_on_op(import)).await?)
    }

    /// Returns up to `limit` shares of the caller's tenant after the id `after`, and whether more follow.
    pub async fn shares(
        &self,
        caller: Caller,
        after: Option<ShareId>,
        limit: u32,
    ) -> Result<(Vec<Share>, bool), Failure> {
        self.once_more((), |()| grpc::shares(&self.0.filer, caller, after, limit)).await
    }
}
