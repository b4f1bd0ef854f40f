//! Stores a draft in one atomic request. It needs no inode, so it also serves deferred commits.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fuser::Errno;
use hay_common::ids::ContentHash;
use hay_http_client::api::SettleRequest;
use hay_http_client::remote::RemotePath;
use hay_http_client::{Attributes, Client, Node, Part, Precondition};
use serde::{Deserialize, Serialize};

use crate::draft::{Attempt, Draft, Source, Upload};
use crate::limits::{CHUNK_BYTES, COMMIT_BYTES_PER_SECOND_MIN, REWRITTEN_BYTES_MAX, UPLOAD_TTL};
use crate::server::{LeaseId, Result, Server};
use crate::version::{Version, parse_etag};

/// What a commit does with its draft.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Plan {
    pub path: String,
    /// The same without links.
    pub real_path: String,
    pub content_type: Option<String>,
    pub metadata: BTreeMap<String, String>,
    /// The ETag of the version that the draft changes, or `None` for a new file.
    pub base: Option<ContentHash>,
    pub method: Method,
    pub lease: Option<LeaseId>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Method {
    /// Replaces any version.
    Overwrite,
    /// Replaces only the base.
    Replace,
    /// Adds the bytes from this offset on to any version.
    Append(u64),
    /// Adds them only to the base.
    Extend(u64),
}

impl Plan {
    pub fn attributes(&self) -> Attributes {
        Attributes { content_type: self.content_type.clone(), metadata: self.metadata.clone() }
    }

    fn condition(&self) -> Precondition {
        match self.method {
            Method::Overwrite | Method::Append(_) => Precondition::None,
            Method::Replace | Method::Extend(_) => {
                self.base.map_or(Precondition::Absent, Precondition::Matches)
            }
        }
    }
}

/// The file that an earlier attempt has stored.
pub struct Applied {
    pub id: String,
    pub etag: Option<ContentHash>,
    pub size: u64,
}

/// Returns `None` if the attempt was not applied. It then never will be.
pub async fn settle(server: &Server, plan: &Plan, attempt: &Attempt) -> Result<Option<Applied>> {
    let request = SettleRequest { path: plan.real_path.clone(), idempotency_key: attempt.key.clone() };
    let result = server.call(|| server.client.settle_write(&request)).await?;
    Ok(result.applied.then(|| Applied {
        id: result.id.unwrap_or_default(),
        etag: result.etag.as_deref().and_then(parse_etag),
        size: result.size.unwrap_or_default(),
    }))
}

pub fn new_attempt(server: &Server, draft: &Draft) -> Attempt {
    Attempt {
        key: server.client.idempotency_key(),
        started_ms: server.clock.wall_ms(),
        size: draft.extents.size(),
        is_outdated: false,
    }
}

/// Reads and sends the drafts of one file.
pub struct Publisher {
    pub server: Arc<Server>,
    pub path: RemotePath,
    /// The version with the draft's unchanged ranges, and where it is.
    pub base: Option<(Arc<Version>, RemotePath)>,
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

    async fn read_base(&self, range: Range<u64>) -> Result<Bytes> {
        let (version, path) = self.base.as_ref().ok_or(Errno::ESTALE)?;
        version.read(&self.server, path, range).await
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

    /// Sends the draft's attempt. Returns the new entry, and its content if that was in memory.
    pub async fn publish(
        &self,
        draft: &mut Draft,
        plan: &Plan,
        anchor: Option<String>,
    ) -> Result<(Node, Option<Bytes>)> {
        let key = draft.attempt.as_ref().ok_or(Errno::EIO)?.key.clone();
        let client = self.server.editor(key, |options| {
            options.anchor = anchor;
            options.lease.clone_from(&plan.lease);
        });
        let mut result = Box::pin(self.store(&client, draft, plan)).await;
        if matches!(result, Err(Errno::ENOENT)) && draft.restart_upload().await {
            result = Box::pin(self.store(&client, draft, plan)).await;
        }
        if result.is_err() {
            draft.rewind().await;
        }
        result.map_err(|errno| if errno == Errno::ENOENT { Errno::ESTALE } else { errno })
    }

    async fn store(&self, client: &Client, draft: &mut Draft, plan: &Plan) -> Result<(Node, Option<Bytes>)> {
        let Self { server, path, .. } = self;
        let attributes = plan.attributes();
        let condition = plan.condition();
        let size = draft.extents.size();
        let spill = draft.spill.file.clone();
        let extra_time = Duration::from_secs(size / COMMIT_BYTES_PER_SECOND_MIN);
        if let Method::Append(start) | Method::Extend(start) = plan.method {
            let append = || client.append_file_if(path, spill.clone(), start..size, condition);
            return Ok((Node { attributes, ..server.call_slowly(extra_time, append).await? }, None));
        }
        if size <= REWRITTEN_BYTES_MAX || (size <= CHUNK_BYTES && draft.extents.stored().is_empty()) {
            let bytes = self.read(Some(draft), 0..size).await?;
            let node = server.call(|| client.put_if(path, bytes.clone(), &attributes, condition)).await?;
            return Ok((node, Some(bytes)));
        }
        let parts = self.send_parts(draft).await?;
        let mut node =
            server.call_slowly(extra_time, || client.compose(path, &parts, &attributes, condition)).await;
        // The upload and the new file both count against the quota. A `PUT` needs the room only once.
        if node == Err(Errno::EDQUOT)
            && draft.extents.stored().is_empty()
            && let Some(upload) = draft.take_upload()
        {
            server.abort_upload(&upload.id).await;
            let put = || client.put_file_if(path, spill.clone(), size, &attributes, condition);
            node = server.call_slowly(extra_time, put).await;
        }
        Ok((node?, None))
    }

    /// Uploads the unsent ranges end to end, and returns the parts of the new version.
    async fn send_parts(&self, draft: &mut Draft) -> Result<Vec<Part>> {
        let gaps = draft.extents.gaps_to_fill();
        self.copy_to_spill(draft, gaps).await?;
        loop {
            let ranges = draft.extents.next_unsent();
            if ranges.is_empty() {
                break;
            }
            self.send_chunk(draft, ranges).await?;
        }
        draft.wait_for_chunks(true).await?;
        let mut parts = Vec::new();
        for extent in draft.extents.all() {
            parts.push(match extent.source {
                Source::Zeros => Part::Zeros(extent.size()),
                Source::Stored => {
                    let (version, path) = self.base.as_ref().ok_or(Errno::ESTALE)?;
                    Part::File {
                        path: path.clone(),
                        etag: version.node().etag.ok_or(Errno::ESTALE)?,
                        range: extent.range,
                    }
                }
                Source::Unsent | Source::Sent { .. } => Part::Upload {
                    id: draft.upload.as_ref().ok_or(Errno::EIO)?.id.clone(),
                    range: extent.in_upload().ok_or(Errno::EIO)?,
                },
            });
        }
        Ok(parts)
    }

    /// Sends a full chunk of a sequential writer in the background.
    pub async fn stream_chunk(&self, draft: &mut Draft, chunk: Range<u64>) -> Result<()> {
        let result = Box::pin(self.send_chunk(draft, vec![chunk])).await;
        if result == Err(Errno::ENOENT) && draft.restart_upload().await {
            return Ok(());
        }
        match result {
            Ok(()) => draft.settle(),
            Err(_) => draft.rewind().await,
        }
        result
    }

    async fn send_chunk(&self, draft: &mut Draft, ranges: Vec<Range<u64>>) -> Result<()> {
        let server = &self.server;
        if draft.upload.is_none() {
            let id = server.call(|| server.client.begin_stream_upload(&self.path, UPLOAD_TTL, None)).await?;
            draft.upload = Some(Upload::new(id, server.clone()));
        }
        let permit = server.chunk_permits.clone().acquire_owned().await.map_err(|_| Errno::EIO)?;
        draft.wait_for_chunks(false).await?;
        draft.send(ranges, permit)
    }
}
