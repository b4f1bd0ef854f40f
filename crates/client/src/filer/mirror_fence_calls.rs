//! Calls for the fence of a mirror's target.

use hay_common::error::Failure;
use hay_metadata::mirror_fences::{ChangeFence, MirrorFence};

use super::undo_calls::wrong_reply;
use super::{Action, Caller, FilerClient, MetadataQuery, MetadataReply};

impl FilerClient {
    /// See [`MetadataQuery::MirrorFence`].
    pub async fn mirror_fence(&self, caller: Caller, path: String) -> Result<Option<MirrorFence>, Failure> {
        match self.query(caller, &MetadataQuery::MirrorFence(path)).await? {
            MetadataReply::MirrorFence(fence) => Ok(fence),
            _ => Err(wrong_reply()),
        }
    }

    /// Sets, releases or claims a fence.
    pub async fn change_mirror_fence(&self, caller: Caller, change: ChangeFence) -> Result<(), Failure> {
        self.commit(caller, Action::MirrorFence(Box::new(change))).await.map(drop)
    }
}
