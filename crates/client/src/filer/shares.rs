//! What tenants share with each other by references.

use hay_common::error::Failure;
use hay_common::ids::{ImportId, ShareId, TenantId};

use super::{Caller, FilerClient, Idempotency, NewIds};
use crate::grpc::shares as grpc;

/// Lets other tenants import something.
#[derive(Clone, PartialEq, Eq)]
pub struct NewShare {
    /// Its id. Random.
    pub id: ShareId,
    /// A file, or with a slash at its end a directory.
    pub path: String,
    /// SHA-256 of the reference.
    pub reference_hash: [u8; 32],
    /// From then on nobody imports it, in ms since 1970.
    pub expires_ms: Option<u64>,
    /// Names or ids of tenants; none: whoever has the reference.
    pub allowed_tenants: Vec<String>,
    /// How often it may be imported.
    pub max_imports: Option<u64>,
    /// What a slow hash makes of its password.
    pub password_hash: Option<[u8; 32]>,
    /// Whether what was imported stays when the share is revoked.
    pub keep: bool,
}

/// Imports what another tenant shares.
#[derive(Clone, PartialEq, Eq)]
pub struct NewImport {
    /// Its id. Random.
    pub id: ImportId,
    /// SHA-256 of the reference.
    pub reference_hash: [u8; 32],
    /// As in [`NewShare::password_hash`].
    pub password_hash: Option<[u8; 32]>,
    /// Where it is to stand. A slash at its end changes nothing.
    pub target: String,
}

/// Makes an entry that leads into the tree of another tenant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewLink {
    /// Into whose tree it leads.
    pub source_tree: TenantId,
    /// To what there. A directory may be named without its slash.
    pub source: String,
    /// Where it is to stand.
    pub target: String,
    /// owner, editor or viewer: what the tenant that gets it may do with the source, at least.
    pub relation: String,
    /// Ids of what may be made.
    pub ids: NewIds,
}

/// What has come by an import so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Imported {
    /// Which import.
    pub id: ImportId,
    /// Files.
    pub files: u64,
    /// Directories, without those above the target.
    pub directories: u64,
    /// The sum of the files' sizes.
    pub bytes: u64,
    /// Files that were not the owner's to give, or in whose place something stood.
    pub left_out: u64,
    /// Whether a directory is shared.
    pub is_directory: bool,
    /// Whether [`FilerClient::go_on_importing`] has to bring more.
    pub more: bool,
}

/// A share as its owner sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Share {
    /// Its id.
    pub id: ShareId,
    /// What is shared.
    pub path: String,
    /// When it was made, in ms since 1970.
    pub created_ms: u64,
    /// From then on nobody imports it.
    pub expires_ms: Option<u64>,
    /// As they were named; none: whoever has the reference.
    pub allowed_tenants: Vec<String>,
    /// How often it may be imported.
    pub max_imports: Option<u64>,
    /// How often it was.
    pub imports: u64,
    /// Whether it takes a password.
    pub has_password: bool,
    /// Whether what was imported stays when it is revoked.
    pub keep: bool,
    /// Whether it takes no more imports after too many wrong passwords.
    pub locked: bool,
}

impl FilerClient {
    /// Lets other tenants import something. Gives the id of the share: another than the one that is wanted where the same request had made
    /// it before, under its `Idempotency-Key`.
    pub async fn create_share(
        &self,
        caller: Caller,
        share: NewShare,
        once: Option<Idempotency>,
    ) -> Result<Option<ShareId>, Failure> {
        let outcome = self.commit_anywhere(caller, grpc::create_op(share, once)).await?;
        Ok(ShareId::from_slice(&outcome.made))
    }

    /// Ends a share of the caller's tenant.
    pub async fn revoke_share(
        &self,
        caller: Caller,
        share: ShareId,
        once: Option<Idempotency>,
    ) -> Result<(), Failure> {
        self.commit_anywhere(caller, grpc::revoke_op(share, once)).await.map(drop)
    }

    /// Begins an import, or does all of it where that is little.
    pub async fn import_shared(
        &self,
        caller: Caller,
        import: NewImport,
        once: Option<Idempotency>,
    ) -> Result<Imported, Failure> {
        grpc::imported(self.commit_anywhere(caller, grpc::import_op(import, once)).await?)
    }

    /// Makes a link, and lets the tenant that gets it see what it leads to, where it could not yet and the caller may say so.
    pub async fn create_link(
        &self,
        caller: Caller,
        link: NewLink,
        once: Option<Idempotency>,
    ) -> Result<(), Failure> {
        self.commit_anywhere(caller, grpc::link_op(link, once)).await.map(drop)
    }

    /// The tree and the path at which something is to be stored whose path has a link in it: whoever may not know is told `not_found`.
    pub async fn follow_link(&self, caller: Caller, path: &str) -> Result<(TenantId, String), Failure> {
        self.once_more((), |()| grpc::follow(&self.0.filer, caller, path)).await
    }

    /// Brings more of an import.
    pub async fn go_on_importing(&self, caller: Caller, import: ImportId) -> Result<Imported, Failure> {
        grpc::imported(self.commit_anywhere(caller, grpc::go_on_op(import)).await?)
    }

    /// At most `limit` shares of the caller's tenant after the one of id `after`, and whether there are more.
    pub async fn shares(
        &self,
        caller: Caller,
        after: Option<ShareId>,
        limit: u32,
    ) -> Result<(Vec<Share>, bool), Failure> {
        self.once_more((), |()| grpc::shares(&self.0.filer, caller, after, limit)).await
    }
}
