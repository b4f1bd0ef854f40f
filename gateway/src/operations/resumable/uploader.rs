//! Tells the filer which upload a body's chunks are for, so that they can borrow quota.

use std::sync::Arc;

use hay_cluster_client::filer::{Action, AddReferences, Discard, OwnedContents, Session, UploadOp};
use hay_common::error::Failure;
use hay_common::ids::{ContentHash, ManifestId};

use super::UploadHandle;
use crate::identity::auth::{Authenticated, token};
use crate::transfer::ingest::path::WritePath;
use crate::transfer::ingest::uploader::{Destination, Uploader};

impl Uploader for UploadHandle {
    fn caller(&self) -> &Authenticated {
        &self.caller
    }

    async fn find_owned(
        &self,
        writes: &WritePath,
        hash: ContentHash,
        mut destination: Destination<'_>,
    ) -> Result<OwnedContents, Failure> {
        destination.incoming.may_borrow = true;
        self.caller.find_owned(writes, hash, destination).await
    }

    async fn add_references(
        &self,
        writes: &WritePath,
        session: &Arc<Session>,
        request: AddReferences,
    ) -> Result<(), Failure> {
        let action = Action::Upload(UploadOp::AddReferences { upload: self.id, request });
        writes.deps.filer.commit_with(token(&self.caller), &session.ticket(), action).await.map(drop)
    }

    async fn discard(
        &self,
        writes: &WritePath,
        session: &Arc<Session>,
        discard: Discard,
    ) -> Result<(), Failure> {
        self.caller.discard(writes, session, discard).await
    }

    async fn abandon(
        &self,
        writes: &WritePath,
        session: &Arc<Session>,
        manifest: ManifestId,
    ) -> Result<(), Failure> {
        self.caller.abandon(writes, session, manifest).await
    }
}
