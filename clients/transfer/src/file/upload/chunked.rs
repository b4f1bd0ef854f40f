//! Resumable uploads of large files. Chunks are sent in parallel, skipping those that the server already has.
//!
//! The server reports the hashes of the chunks it received. The same command can therefore resume an upload
//! from any machine, and resends chunks that have changed since. The server publishes the file only if its
//! hash matches the one computed here.
//!
//! A client cannot predict the ETag of an upload that the gateway rechunks, so it verifies that of the chunks as sent.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use hay_common::error::ErrorCode;
use hay_common::hashing::Md5;
use hay_common::ids::ContentHash;
use hay_common::manifest;
use hay_http_client::remote::RemotePath;
use hay_http_client::{ApiError, Attributes, Client, Recipe};
use hay_transfer_types::Progress;

use super::base_blocks::BaseBlocks;
use super::destination::{Destination, UploadError, blocking, compare};
use super::sender::{Sender, Started, UploadData, read_chunk};
use super::smaller::{self, CHUNK_SIZES};
use super::unchanged::are_equal;
use crate::local::source::{OpenFile, SourceError};
use crate::plan::delta::CHUNK_BYTES;
use crate::store::entries::expected_content;

/// A file with the size of its upload's chunks.
#[derive(Clone)]
pub struct SplitFile {
    file: Arc<OpenFile>,
    chunk_bytes: u64,
    blocks: Option<Arc<BaseBlocks>>,
}

impl SplitFile {
    pub fn new(file: Arc<OpenFile>, chunk_bytes: u64) -> Self {
        Self { file, chunk_bytes, blocks: None }
    }

    pub(super) fn with_blocks(self, blocks: BaseBlocks) -> Self {
        Self { blocks: Some(Arc::new(blocks)), ..self }
    }

    fn in_chunks_of(&self, chunk_bytes: u64) -> Arc<Self> {
        Arc::new(Self { chunk_bytes, ..self.clone() })
    }
}

impl UploadData for SplitFile {
    fn file(&self) -> &OpenFile {
        &self.file
    }

    fn size(&self) -> u64 {
        self.file.len()
    }

    fn chunk_bytes(&self) -> u64 {
        self.chunk_bytes
    }

    fn local_ranges(&self, chunk: Range<u64>) -> Vec<Range<u64>> {
        vec![chunk]
    }

    fn recipe(&self, local: &[Range<u64>], chunk: &Bytes, hash: ContentHash) -> Option<Recipe> {
        self.blocks.as_ref()?.recipe(local, chunk, hash)
    }
}

/// Uploads a large file and returns its size. Resumes the upload `id` if given. Otherwise resumes a matching upload
/// to the same path, or starts a new one, with smaller chunks if a proxy requires them.
///
/// # Errors
/// Received chunks stay on the server after a failure, unless the upload cannot be resumed.
pub async fn upload(
    client: &Client,
    data: SplitFile,
    to: &Destination<'_>,
    id: Option<&str>,
    progress: &Progress,
) -> Result<u64, UploadError> {
    let mut data = Arc::new(data);
    let is_given = id.is_some();
    let (sender, sent) = loop {
        let started = match id {
            Some(id) => Started { id: id.to_owned(), received: client.received_chunks(id).await? },
            None => {
                let sizes = (data.size(), data.chunk_bytes);
                let begin = || client.begin_upload(to.path, sizes, Some(to.attributes));
                let started = resume_or_start(client, &data, to.path, begin).await;
                match started {
                    // An interrupted upload of this file in smaller chunks may be what uses the quota.
                    Err(UploadError::Api(error)) if error.code() == Some(ErrorCode::QuotaExceeded) => {
                        data = interrupted_split(client, to.path, &data).await?.ok_or(error)?;
                        continue;
                    }
                    started => started?,
                }
            }
        };
        let sender = Sender::new(client, started, to.compression, progress);
        let sent = send_and_complete(client, &data, &sender).await;
        let smaller = match &sent {
            Err(error) if !is_given => {
                let id = &sender.upload.id;
                smaller::after_upload(client, error, id, sender.bodies(), data.chunk_bytes, data.size()).await
            }
            _ => None,
        };
        let Some(smaller) = smaller else { break (sender, sent) };
        progress.rewind();
        data = data.in_chunks_of(smaller);
    };
    let id = &sender.upload.id;
    let is_new = sender.upload.received.is_empty();
    let should_abort = match &sent {
        Err(error) if !is_resumable(error) => true,
        // An upload that received nothing is not worth resuming, and it counts towards the limit on open
        // uploads.
        Err(UploadError::Api(ApiError::Server { .. }) | UploadError::Source(_)) if is_new => {
            client.upload(id).await.is_ok_and(|upload| upload.received_bytes == 0)
        }
        _ => false,
    };
    if should_abort {
        // If this fails, the upload expires, or the next attempt aborts it to get under the quota.
        let _ = client.abort_upload(id).await;
    }
    let size = sent?;
    if !is_new && !is_given {
        update_attributes(client, to).await?;
    }
    Ok(size)
}

/// The file as an interrupted upload has split it, if that has smaller chunks than `data`.
async fn interrupted_split(
    client: &Client,
    path: &RemotePath,
    data: &SplitFile,
) -> Result<Option<Arc<SplitFile>>, UploadError> {
    for chunk_bytes in CHUNK_SIZES.into_iter().filter(|bytes| *bytes < data.chunk_bytes) {
        let data = data.in_chunks_of(chunk_bytes);
        if find_interrupted(client, path, &data, &mut Vec::new()).await?.is_some() {
            return Ok(Some(data));
        }
    }
    Ok(None)
}

/// Corrects the attributes of a resumed upload, which are those of the command that started it.
async fn update_attributes(client: &Client, to: &Destination<'_>) -> Result<(), ApiError> {
    let stat = match client.stat(to.path).await {
        Ok(stat) => stat,
        // The file has been removed since, or the caller may not read it.
        Err(ApiError::Server { status: 403 | 404, .. }) => return Ok(()),
        Err(error) => return Err(error),
    };
    let content = expected_content(stat.etag.as_deref(), stat.size);
    let stored = Attributes { content_type: stat.content_type, metadata: stat.metadata };
    match content.filter(|_| !are_equal(&stored, to.attributes)) {
        Some(content) => {
            client.set_attributes(to.path, (content.etag, content.size), to.attributes).await.map(drop)
        }
        None => Ok(()),
    }
}

/// Whether running the command again can finish the upload that failed with `error`.
fn is_resumable(error: &UploadError) -> bool {
    match error {
        UploadError::Source(SourceError::Changed) => false,
        // Every chunk was sent, so "incomplete" means that the server can no longer use the stored ones.
        UploadError::Api(error) => error.code() != Some(ErrorCode::UploadIncomplete),
        _ => true,
    }
}

/// Returns an interrupted upload of this file, or else a new upload.
pub(super) async fn resume_or_start<F: Future<Output = Result<String, ApiError>>>(
    client: &Client,
    data: &Arc<impl UploadData>,
    path: &RemotePath,
    begin: impl Fn() -> F,
) -> Result<Started, UploadError> {
    let mut superseded = Vec::new();
    if let Some(interrupted) = find_interrupted(client, path, data, &mut superseded).await? {
        return Ok(interrupted);
    }
    let id = match begin().await {
        // Another command may still be sending the superseded uploads, so they are aborted only when the
        // quota leaves no space for this one.
        Err(error) if error.code() == Some(ErrorCode::QuotaExceeded) && !superseded.is_empty() => {
            for id in &superseded {
                let _ = client.abort_upload(id).await;
            }
            begin().await?
        }
        started => started?,
    };
    Ok(Started { id, received: BTreeMap::new() })
}

/// Sends the chunks that the upload is missing and completes it. Returns the file's size.
async fn send_and_complete(
    client: &Client,
    data: &Arc<SplitFile>,
    sender: &Arc<Sender>,
) -> Result<u64, UploadError> {
    let id = &sender.upload.id;
    let open_file = &data.file;
    let size = open_file.len();
    let md5 = md5_of(open_file, client.wants_md5(id).await?);
    let (chunks, md5) = tokio::try_join!(sender.send_all(data), md5)?;
    if open_file.has_changed().map_err(SourceError::Io)? {
        return Err(SourceError::Changed.into());
    }
    let hash = manifest::content_hash(&chunks);
    compare(hash, &client.complete_upload_with_md5(id, hash, size, md5).await?)?;
    Ok(size)
}

/// Reads the file again, because MD5 needs its bytes in order.
pub(super) async fn md5_of(
    open_file: &Arc<OpenFile>,
    is_wanted: bool,
) -> Result<Option<[u8; 16]>, UploadError> {
    if !is_wanted {
        return Ok(None);
    }
    let mut md5 = Md5::new();
    for number in 0..open_file.len().div_ceil(CHUNK_BYTES) as usize {
        let (open_file, (offset, length)) =
            (open_file.clone(), chunk_extent(open_file.len(), CHUNK_BYTES, number));
        let add = move || open_file.add_to_md5(&mut md5, offset, length).map(|()| md5);
        md5 = blocking(add).await??;
    }
    Ok(Some(md5.finalize()))
}

/// The offset and length of chunk `number` in a file of `size` bytes.
fn chunk_extent(size: u64, chunk_bytes: u64, number: usize) -> (u64, usize) {
    let offset = number as u64 * chunk_bytes;
    (offset, chunk_bytes.min(size.saturating_sub(offset)) as usize)
}

/// Finds an interrupted upload of this file: same path and size, and its first received chunk matches.
/// Adds the caller's uploads of other data to that path to `superseded`.
async fn find_interrupted(
    client: &Client,
    path: &RemotePath,
    data: &Arc<impl UploadData>,
    superseded: &mut Vec<String>,
) -> Result<Option<Started>, UploadError> {
    let mut after = String::new();
    loop {
        let page = client.uploads(path.as_str(), false, &after).await?;
        for upload in page.uploads {
            if upload.path != path.as_str()
                || upload.chunk_size != Some(data.chunk_bytes())
                || upload.received_bytes == 0
            {
                continue;
            }
            superseded.push(upload.upload_id.clone());
            if upload.total_size != Some(data.size()) {
                continue;
            }
            let received = match client.received_chunks(&upload.upload_id).await {
                Ok(received) => received,
                // The upload was completed or aborted since it was listed.
                Err(ApiError::Server { .. }) => continue,
                Err(error) => return Err(error.into()),
            };
            if let Some((number, hash)) = received.first_key_value()
                && read_chunk(data, *number).await?.hash.to_string() == *hash
            {
                return Ok(Some(Started { id: upload.upload_id, received }));
            }
        }
        match page.next {
            Some(next) => after = next,
            None => return Ok(None),
        }
    }
}

#[cfg(test)]
mod tests {
    use hay_common::clock::SystemClock;
    use hay_common::limits::CHUNK_BYTES_MAX;
    use hay_http_client::Compression;
    use hay_http_client::mock::{Step, response, start_mock};

    use super::*;
    use crate::local::source::{self, Source};

    #[tokio::test]
    async fn rejected_empty_upload_is_aborted() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");
        std::fs::write(&file, vec![1; source::IN_MEMORY_BYTES_MAX as usize + 1]).unwrap();
        let Ok(Source::Stream(open_file)) = source::open(&file, false) else {
            panic!("expected a streamed source")
        };
        let rejection = br#"{"error":{"code":"quota_exceeded","message":"quota exceeded"}}"#;
        let started =
            br#"{"upload_id":"ab","kind":"resumable","path":"x","complete":false,"received_bytes":0}"#;
        let (client, log) = start_mock(vec![
            Step::Respond(response("200 OK", "", br#"{"uploads":[]}"#)),
            Step::Respond(response("201 Created", "", started)),
            Step::Respond(response("200 OK", "", started)),
            Step::Respond(response("413 Payload Too Large", "", rejection)),
            Step::Respond(response("200 OK", "", started)),
            Step::Respond(response("204 No Content", "", b"")),
        ])
        .await;
        let (path, clock) = (RemotePath::parse("/x").unwrap(), SystemClock::shared());
        let to = Destination {
            path: &path,
            attributes: &Attributes::default(),
            appends: false,
            clock: &clock,
            compression: &Compression::new(clock.clone()),
        };
        let sent =
            upload(&client, SplitFile::new(Arc::new(open_file), CHUNK_BYTES), &to, None, &Progress::hidden())
                .await;
        assert!(matches!(sent, Err(UploadError::Api(ApiError::Server { status: 413, .. }))), "{sent:?}");
        let log = log.lock().clone();
        assert!(log.last().unwrap().head.starts_with("DELETE /api/nfs/upload/ab "), "{log:?}");
    }

    #[test]
    fn chunk_extents_cover_file() {
        assert_eq!(chunk_extent(CHUNK_BYTES + 5, CHUNK_BYTES, 0), (0, CHUNK_BYTES_MAX));
        assert_eq!(chunk_extent(CHUNK_BYTES + 5, CHUNK_BYTES, 1), (CHUNK_BYTES, 5));
        assert_eq!(chunk_extent(CHUNK_BYTES, CHUNK_BYTES, 0), (0, CHUNK_BYTES_MAX));
    }
}
