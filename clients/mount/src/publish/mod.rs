//! Stores a draft in one atomic request. It needs no inode, so it also serves deferred commits.
//!
//! | Draft | Request |
//! |---|---|
//! | Only adds bytes at the end | `PATCH` with these bytes |
//! | Small, or new and within one chunk | `PUT` with the whole file |
//! | Any other | Concatenation of stored ranges and of the changes, which an upload has |
//!
//! With `O_EXCL` or without `O_TRUNC`, a conditional `PUT` of an empty placeholder precedes the first commit, because
//! the result of the `open` depends on whether the file exists. With `O_APPEND`, the `PATCH` has no precondition, so
//! appends by several clients do not conflict. If a concatenation would have too many parts, the shortest unchanged
//! ranges are uploaded too.

mod attempt;
mod plan;
mod upload;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fuser::Errno;
use hay_http_client::remote::RemotePath;
use hay_http_client::{Client, Node};

pub use self::attempt::{Applied, new_attempt, settle};
pub use self::plan::{Method, Plan};
use crate::data::Data;
use crate::draft::{Draft, Source};
use crate::limits::{CHUNK_BYTES, COMMIT_BYTES_PER_SECOND_MIN, REWRITTEN_BYTES_MAX};
use crate::server::{Result, Server};
use crate::version::Version;

/// The version that has a draft's stored ranges, and where it is.
#[derive(Clone)]
pub struct Base {
    pub version: Arc<Version>,
    pub path: RemotePath,
}

impl Base {
    /// Prefers the address of the version's handle, which stays valid after the version has left its path.
    pub fn through_handle(&self) -> Self {
        Self {
            version: self.version.clone(),
            path: self.version.address().unwrap_or_else(|| self.path.clone()),
        }
    }
}

/// The result of a commit.
pub struct Published {
    pub node: Node,
    /// The content, if the commit had it in memory.
    pub bytes: Option<Bytes>,
}

/// Reads and sends the drafts of one file.
pub struct Publisher {
    pub server: Arc<Server>,
    pub data: Data,
    pub path: RemotePath,
    pub base: Option<Base>,
}

impl Publisher {
    pub async fn read(&self, draft: Option<&Draft>, range: Range<u64>) -> Result<Bytes> {
        let Some(draft) = draft else { return self.read_base(range).await };
        if draft.extents.is_discarded(&range) {
            return Err(Errno::EIO);
        }
        let mut bytes = Vec::new();
        for extent in draft.extents.within(range) {
            match extent.source {
                Source::Stored => bytes.extend_from_slice(&self.read_base(extent.range).await?),
                Source::Zeros => bytes.resize(bytes.len() + extent.size() as usize, 0),
                Source::Unsent | Source::Sent { .. } => draft.spill.read(extent.range, &mut bytes)?,
            }
        }
        Ok(bytes.into())
    }

    fn base(&self) -> Result<&Base> {
        self.base.as_ref().ok_or(Errno::ESTALE)
    }

    async fn read_base(&self, range: Range<u64>) -> Result<Bytes> {
        let base = self.base()?;
        base.version.read(&self.server, &base.path, range).await
    }

    /// Rewrites ranges with their own content, so that the spill file has them.
    pub async fn copy_to_spill(&self, draft: &mut Draft, ranges: Vec<Range<u64>>) -> Result<()> {
        for range in ranges {
            for start in range.clone().step_by(CHUNK_BYTES as usize) {
                let bytes = self.read(Some(draft), start..range.end.min(start + CHUNK_BYTES)).await?;
                draft.write(start, &bytes)?;
            }
        }
        Ok(())
    }

    /// Sends the draft's attempt. The file or its directory must have the id `anchor`. `ESTALE` means that a
    /// condition has failed, or that the base is gone.
    pub async fn publish(&self, draft: &mut Draft, plan: &Plan, anchor: Option<String>) -> Result<Published> {
        let key = draft.attempt.as_ref().ok_or(Errno::EIO)?.key.clone();
        let client = self.server.editor(key, |options| {
            options.anchor = anchor;
            options.lease.clone_from(&plan.lease);
        });
        let mut result = Box::pin(self.store(&client, draft, plan)).await;
        // The missing object may be an expired upload, whose data the spill file still has.
        if matches!(result, Err(Errno::ENOENT)) && draft.restart_upload().await {
            result = Box::pin(self.store(&client, draft, plan)).await;
        }
        if result.is_err() {
            draft.rewind().await;
        }
        result.map_err(|errno| if errno == Errno::ENOENT { Errno::ESTALE } else { errno })
    }

    async fn store(&self, client: &Client, draft: &mut Draft, plan: &Plan) -> Result<Published> {
        let whole_bytes_max =
            if draft.extents.stored().is_empty() { CHUNK_BYTES } else { REWRITTEN_BYTES_MAX };
        match plan.method {
            Method::Append(start) | Method::Extend(start) => self.append(client, draft, plan, start).await,
            _ if draft.extents.size() <= whole_bytes_max => self.put(client, draft, plan).await,
            _ => self.concatenate(client, draft, plan).await,
        }
    }

    async fn append(&self, client: &Client, draft: &Draft, plan: &Plan, start: u64) -> Result<Published> {
        let added = start..draft.extents.size();
        let append =
            || client.append_file_if(&self.path, draft.spill.file.clone(), added.clone(), plan.condition());
        let node = self.server.call_slowly(commit_time(draft), append).await?;
        Ok(Published { node: Node { attributes: plan.attributes(), ..node }, bytes: None })
    }

    async fn put(&self, client: &Client, draft: &Draft, plan: &Plan) -> Result<Published> {
        let attributes = plan.attributes();
        let bytes = self.read(Some(draft), 0..draft.extents.size()).await?;
        let put = || client.put_if(&self.path, bytes.clone(), &attributes, plan.condition());
        Ok(Published { node: self.server.call(put).await?, bytes: Some(bytes) })
    }

    async fn concatenate(&self, client: &Client, draft: &mut Draft, plan: &Plan) -> Result<Published> {
        let attributes = plan.attributes();
        let parts = self.send_parts(draft).await?;
        let compose = || client.compose(&self.path, &parts, &attributes, plan.condition());
        let mut node = self.server.call_slowly(commit_time(draft), compose).await;
        // The upload and the new file both count against the quota. A `PUT` needs the space only once.
        if node == Err(Errno::EDQUOT)
            && draft.extents.stored().is_empty()
            && let Some(upload) = draft.take_upload()
        {
            self.server.abort_upload(&upload.id).await;
            let size = draft.extents.size();
            let put = || {
                client.put_file_if(&self.path, draft.spill.file.clone(), size, &attributes, plan.condition())
            };
            node = self.server.call_slowly(commit_time(draft), put).await;
        }
        // A file that is only cut or copied from a revocable import is one too.
        let is_revocable = self.is_base_revocable() && !draft.extents.stored().is_empty();
        Ok(Published { node: Node { is_revocable, ..node? }, bytes: None })
    }
}

/// How much longer than another request the commit may take.
fn commit_time(draft: &Draft) -> Duration {
    Duration::from_secs(draft.extents.size() / COMMIT_BYTES_PER_SECOND_MIN)
}
