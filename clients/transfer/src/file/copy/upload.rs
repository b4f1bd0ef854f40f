//! The upload on the target that collects the chunks of a copy.

use std::collections::BTreeMap;

use hay_api::WriteCheckRequest;
use hay_common::error::ErrorCode;
use hay_common::limits::CHUNK_BYTES_MAX;
use hay_http_client::remote::RemotePath;
use hay_http_client::{ApiError, Client};

use crate::limits::STREAM_UPLOAD_TTL;
use crate::plan::matcher::PlacedChunk;

pub struct Upload {
    pub id: String,
    /// The hashes of the chunks that it had when it was opened.
    received: BTreeMap<usize, String>,
}

impl Upload {
    pub async fn begin(target: &Client, path: &RemotePath) -> Result<Self, ApiError> {
        let id = target.begin_chunks_upload(path, STREAM_UPLOAD_TTL).await?;
        Ok(Self { id, received: BTreeMap::new() })
    }

    /// Returns `None` for an upload of another kind, such as that of `hay put -`.
    async fn resume(target: &Client, id: String) -> Result<Option<Self>, ApiError> {
        if !target.has_stated_chunks(&id).await? {
            return Ok(None);
        }
        Ok(Some(Self { received: target.received_chunks(&id).await?, id }))
    }

    pub fn has(&self, number: usize, placed: &PlacedChunk) -> bool {
        self.received.get(&number) == Some(&placed.chunk.hash.to_string())
    }
}

/// Whether the target's quota has room for `bytes` more. Reserves nothing.
pub async fn has_room(target: &Client, path: &RemotePath, bytes: u64) -> bool {
    // A size of at most one chunk would get credit for the replaced file, which an upload does not.
    let uploaded_bytes = CHUNK_BYTES_MAX as u64;
    let size = bytes + uploaded_bytes;
    let request = WriteCheckRequest { path: path.absolute(), size, uploaded_bytes, ..Default::default() };
    // The write itself reports any other error.
    let checked = target.check_write(&request).await;
    !checked.is_err_and(|error| error.code() == Some(ErrorCode::QuotaExceeded))
}

/// Finds the upload of the caller's interrupted copy to `path`.
pub async fn find_interrupted(target: &Client, path: &RemotePath) -> Result<Option<Upload>, ApiError> {
    let is_match = |upload: &hay_api::Upload| {
        upload.path == path.as_str()
            && upload.total_size.is_none()
            && upload.chunk_size == Some(CHUNK_BYTES_MAX as u64)
    };
    let mut next = Some(String::new());
    while let Some(after) = next {
        let page = target.uploads(path.as_str(), false, &after).await?;
        for listed in page.uploads.into_iter().filter(is_match) {
            match Upload::resume(target, listed.upload_id).await {
                Ok(None) => {}
                // It has expired since it was listed.
                Err(error) if error.code() == Some(ErrorCode::NotFound) => {}
                resumed => return resumed,
            }
        }
        next = page.next;
    }
    Ok(None)
}
