//! The objects in which cold-tier servers claim the bucket, and the writes that depend on a claim.
//!
//! The volume server decides who holds a claim. See docs/design/volumes.md.
//!
//! A claim cannot reveal a store that was rebuilt from the bucket, or a clone of a machine with its memory. Those need
//! `--buckets-read-only`, with which reads and local writes work as usual. Moves to the cold tier are then refused,
//! and deletes of cold objects are retried until a start without the flag. The off-site copy is not written or pruned,
//! a restore cannot hold its point against pruning, and `hay offsite verify` cannot confirm a saved key.

use bytes::Bytes;
use futures::FutureExt;
use hay_common::ids::NodeId;
use object_store::path::Path;
use object_store::{ObjectStoreExt, PutOptions};
use tokio::time::timeout;

use super::{Bucket, Operation};
use crate::config::Access;
use crate::error::{BucketError, Cause};
use crate::limits::{CLAIM_BYTES_MAX, CLAIM_WAIT_MAX};

/// Whether this process may change the cluster's objects, or is part of a copy of the store.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum WriteRight {
    #[default]
    Granted,
    /// Uploads and deletes wait for the decision.
    Undecided,
    /// This failure prevents the decision.
    Failed(BucketError),
    /// The text continues a sentence after "because", and ends with the next step.
    Denied(String),
}

impl Bucket {
    pub fn write_right(&self) -> WriteRight {
        self.write_right.borrow().clone()
    }

    pub fn set_write_right(&self, right: WriteRight) {
        self.write_right.send_replace(right);
    }

    pub fn access(&self) -> Access {
        self.access
    }

    pub(super) fn may_write(&self) -> bool {
        self.access == Access::ReadWrite && *self.write_right.borrow() == WriteRight::Granted
    }

    pub(super) fn denial(&self) -> Option<BucketError> {
        let WriteRight::Denied(reason) = self.write_right() else { return None };
        let label = &self.error_context.label;
        Some(BucketError::new(format!("{label} is read-only for this process, because {reason}")))
    }

    pub(super) fn claim_problem(&self) -> Option<BucketError> {
        match self.write_right() {
            WriteRight::Failed(error) => Some(error),
            _ => None,
        }
    }

    /// Waits until the right to write is decided, and fails unless it is granted.
    pub(super) async fn wait_for_write_right(&self) -> Result<(), BucketError> {
        let mut right = self.write_right.subscribe();
        let decided = right.wait_for(|right| *right != WriteRight::Undecided);
        if timeout(CLAIM_WAIT_MAX, decided).await.is_err() {
            let label = &self.error_context.label;
            return Err(BucketError::new(format!("{label} is not claimed by this server yet; retry later")));
        }
        self.denial().or(self.claim_problem()).map_or(Ok(()), Err)
    }

    fn claim_path(&self, server: NodeId) -> Path {
        self.path(&format!("claims/{server}"))
    }

    /// Returns `None` if the server has no claim, or if the object is too large to be one.
    ///
    /// Claims bypass the concurrency limits and circuit breakers, so that a busy server does not seem to have stopped.
    pub async fn read_claim(&self, server: NodeId) -> Result<Option<Bytes>, BucketError> {
        let path = self.claim_path(server);
        let request = async {
            let object = match self.backend.store().await?.get(&path).await.map_err(Cause::from) {
                Err(Cause::NoObject) => return Ok(None),
                object => object?,
            };
            Ok(if object.meta.size > CLAIM_BYTES_MAX { None } else { Some(object.bytes().await?) })
        };
        let read = self.send(Operation::Get { bytes: CLAIM_BYTES_MAX }, request.boxed()).await;
        read.map_err(|cause| self.error_context.error(&cause.of_new_object(), &path))
    }

    /// Replaces a server's claim. It gets the bucket's default storage class, because the others charge for a minimum
    /// size and duration of each version.
    pub async fn write_claim(&self, server: NodeId, claim: Bytes) -> Result<(), BucketError> {
        let path = self.claim_path(server);
        let request = self.backend.put(&path, claim.into(), PutOptions::default());
        let written = self.send(Operation::Claim, request.boxed()).await;
        written.map(drop).map_err(|cause| self.error_context.error(&cause, &path))
    }
}
