//! Sends the changed bytes of a large draft to a resumable upload, from which the commit takes them.
//!
//! A sequential writer streams whole chunks. If the upload expires, the spill file is sent again. That is
//! impossible for a file that has outgrown the local disk, because its streamed bytes were only in the upload. A
//! file does so when it exceeds both 64 MiB and a quarter of the space that is still free.

use std::ops::Range;

use fuser::Errno;
use hay_http_client::Part;

use super::Publisher;
use crate::draft::{Draft, Extent, Source, Upload};
use crate::limits::UPLOAD_TTL;
use crate::server::Result;

impl Publisher {
    /// Uploads the unsent ranges end to end, and returns the parts of the new version.
    pub(super) async fn send_parts(&self, draft: &mut Draft) -> Result<Vec<Part>> {
        // A file with a part of a revocable import would end with the share, and take the written bytes along.
        if self.is_base_revocable()
            && draft.extents.all().iter().any(|extent| !matches!(extent.source, Source::Stored))
        {
            let stored = draft.extents.stored();
            self.copy_to_spill(draft, stored).await?;
        }
        let gaps = draft.extents.gaps_to_fill();
        self.copy_to_spill(draft, gaps).await?;
        loop {
            let ranges = draft.extents.next_unsent();
            if ranges.is_empty() {
                break;
            }
            self.send_chunk(draft, ranges).await?;
        }
        draft.wait_for_chunks().await?;
        draft.extents.all().into_iter().map(|extent| self.part(draft, extent)).collect()
    }

    pub(super) fn is_base_revocable(&self) -> bool {
        self.base.as_ref().is_some_and(|base| base.version.node().is_revocable)
    }

    fn part(&self, draft: &Draft, extent: Extent) -> Result<Part> {
        Ok(match extent.source {
            Source::Zeros => Part::Zeros(extent.size()),
            Source::Stored => {
                let base = self.base()?;
                let etag = base.version.node().etag.ok_or(Errno::ESTALE)?;
                Part::File { path: base.path.clone(), etag, range: extent.range }
            }
            Source::Unsent | Source::Sent { .. } => {
                let upload = draft.upload.as_ref().ok_or(Errno::EIO)?;
                Part::Upload { id: upload.id.clone(), range: extent.in_upload().ok_or(Errno::EIO)? }
            }
        })
    }

    /// Sends a full chunk of a sequential writer in the background.
    pub async fn stream_chunk(&self, draft: &mut Draft, chunk: Range<u64>) -> Result<()> {
        let result = Box::pin(self.send_chunk(draft, vec![chunk])).await;
        // The upload has expired, so a new one gets all the data.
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
        draft.check_finished_chunks().await?;
        draft.send(ranges, permit, self.data.clone())
    }
}
