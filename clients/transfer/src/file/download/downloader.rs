//! Downloads one file, by the method that suits its size.

use std::io::{self, Read, Write};
use std::path::PathBuf;
use std::sync::Arc;

use hay_common::clock::SharedClock;
use hay_common::hashing::content_hash;
use hay_common::limits::CHUNK_BYTES_MAX;
use hay_common::manifest;
use hay_common::model::Chunk;
use hay_http_client::remote::RemotePath;
use hay_http_client::{ApiError, BatchItem, Client, Fetched};
use hay_transfer_types::attributes::FileAttributes;
use hay_transfer_types::{Error, Progress};

use super::link::Link;
use super::ranged;
use crate::limits::{DOWNLOAD_BASE_BYTES_MIN, DOWNLOAD_COMPRESSION_BYTES_MIN, PATCH_CHUNK_BYTES_MIN};
use crate::local::disk::disk_task;
use crate::local::error::LocalError;
use crate::local::root::{LocalRoot, PartFile};
use crate::store::batch::{Batched, Batcher};
use crate::store::download::{DownloadError, DownloadStream, check_hash, download};
use crate::store::entries::expected_content;

const OWNER_WRITE: u32 = 0o200;

/// Where the downloads of one command get their data.
#[derive(Clone)]
pub struct Downloader {
    pub link: Link,
    pub batcher: Arc<Batcher<RemotePath>>,
    /// The local file whose data is reused, instead of the one that is replaced. It may be missing or unrelated.
    pub base: Option<PathBuf>,
}

impl Downloader {
    pub fn new(client: &Client, jobs: usize, bandwidth: Option<u64>, clock: &SharedClock) -> Self {
        Self { link: Link::new(client, clock), batcher: Batcher::start(client, jobs, bandwidth), base: None }
    }

    /// Whether the further requests of a download by chunks may gain time for a file that one request could fetch.
    fn may_save_bytes(&self, size: u64, replaced_bytes: u64) -> bool {
        let has_base = self.base.is_some() || replaced_bytes >= PATCH_CHUNK_BYTES_MIN;
        (has_base && size > DOWNLOAD_BASE_BYTES_MIN)
            || (size > DOWNLOAD_COMPRESSION_BYTES_MIN && self.link.should_compress())
    }
}

/// Like [`download_one`], for a file that has not been listed. `preserve` restores its mode and modification time.
pub async fn download_unlisted(
    downloader: &Downloader,
    path: &RemotePath,
    root: &LocalRoot,
    relative: &str,
    preserve: bool,
    progress: &Progress,
) -> Result<Fetched, Error> {
    let stat = match downloader.link.client.stat(path).await {
        Ok(stat) => Some(stat),
        // Otherwise the download could succeed without the attributes.
        Err(error) if preserve && error.is_transient() => return Err(error.into()),
        Err(error @ ApiError::Connection { .. }) => return Err(error.into()),
        // The GET will report a better error than HEAD can.
        Err(_) => None,
    };
    let expected = stat.as_ref().and_then(|stat| expected_content(stat.etag.as_deref(), stat.size));
    let attributes = stat.as_ref().filter(|_| preserve).map(FileAttributes::of_stat).unwrap_or_default();
    progress.expect(expected.map_or(0, |expected| expected.size));
    download_one(downloader, path, root, relative, expected, attributes, progress).await
}

/// Like [`fetch_into`], and then applies `attributes`, also to a file that was already identical.
pub async fn download_one(
    downloader: &Downloader,
    path: &RemotePath,
    root: &LocalRoot,
    relative: &str,
    expected: Option<Fetched>,
    attributes: FileAttributes,
    progress: &Progress,
) -> Result<Fetched, Error> {
    let fetch =
        || fetch_into(downloader, path, root.clone(), relative.to_owned(), expected, attributes, progress);
    let fetched = match fetch().await {
        // An earlier download may have restored a read-only mode, which must not block updates.
        Err(error @ DownloadError::Local(LocalError::ReadOnly)) if attributes.mode.is_some() => {
            let file = root.open_existing(relative);
            let Some(mode) = file.and_then(|file| FileAttributes::of_local(&file.metadata().ok()?).mode)
            else {
                return Err(error.into());
            };
            let set_mode = |mode| apply(root, relative, FileAttributes { mode: Some(mode), modified: None });
            set_mode(mode | OWNER_WRITE).await.map_err(|_| error)?;
            let fetched = fetch().await;
            if fetched.is_err() {
                // The download's error is the one to report.
                let _ = set_mode(mode).await;
            }
            fetched?
        }
        // A concurrent command may have downloaded the same content, which the second attempt accepts.
        Err(DownloadError::Local(LocalError::Appeared)) => Box::pin(fetch()).await?,
        fetched => fetched?,
    };
    if attributes != FileAttributes::default() {
        apply(root, relative, attributes).await?;
    }
    Ok(fetched)
}

/// Applies attributes to a downloaded file. A FIFO or device keeps its own.
async fn apply(root: &LocalRoot, relative: &str, attributes: FileAttributes) -> Result<(), Error> {
    let (root, relative) = (root.clone(), relative.to_owned());
    let applied = disk_task(move || match root.open_existing(&relative) {
        Some(file) => attributes.apply(&file),
        None if root.is_special(&relative) => Ok(()),
        None => Err(io::Error::other("the local file cannot be opened")),
    });
    applied.await.flatten().map_err(|error| {
        Error::local(format!("cannot set the mode and modification time: {error}; check the file's owner"))
    })
}

/// Downloads a file to `relative` below `root`, and verifies it before giving it its name. An identical local
/// file is skipped, so rerunning an interrupted command resumes it.
async fn fetch_into(
    downloader: &Downloader,
    path: &RemotePath,
    root: LocalRoot,
    relative: String,
    expected: Option<Fetched>,
    attributes: FileAttributes,
    progress: &Progress,
) -> Result<Fetched, DownloadError> {
    let Downloader { link, batcher, base } = downloader;
    let client = &link.client;
    let by_chunks = || {
        Box::pin(ranged::fetch(
            link,
            path,
            root.clone(),
            relative.clone(),
            base.as_deref(),
            attributes,
            progress,
        ))
    };
    if let Some(expected) = expected {
        if expected.size > CHUNK_BYTES_MAX as u64 && !root.is_special(&relative) {
            return by_chunks().await;
        }
        let (local, name) = (root.clone(), relative.clone());
        let replaced = disk_task(move || compare_replaced(&local, &name, expected)).await;
        let Replaced::Different { bytes } = replaced.unwrap_or(Replaced::Different { bytes: 0 }) else {
            let progress = progress.child();
            progress.skip(expected.size);
            progress.confirm();
            return Ok(expected);
        };
        if downloader.may_save_bytes(expected.size, bytes) && !root.is_special(&relative) {
            match by_chunks().await {
                // One request reads a file however often it changes.
                Err(DownloadError::Api(ApiError::Changed { .. })) => {}
                fetched => return fetched,
            }
        }
    }
    let random = Arc::clone(client.random());
    let create = move || {
        let part = root.create(&relative, random.as_ref())?;
        part.protect(attributes)?;
        Ok::<_, DownloadError>(part)
    };
    match batcher.offer(path.clone(), expected.map_or(u64::MAX, |expected| expected.size)).await? {
        Batched::Done(item) => {
            let fetched = verify(&item)?;
            disk_task(move || write_item(create()?, &item)).await??;
            progress.advance(fetched.size);
            Ok(fetched)
        }
        Batched::Declined { _permit } => {
            download(client, path, progress, move |stream| write_and_publish(create()?, stream)).await
        }
    }
}

/// Checks that the chunks of a batch, each of which has been verified, are the whole file.
fn verify(item: &BatchItem) -> Result<Fetched, DownloadError> {
    let chunks: Vec<_> =
        item.data.iter().map(|(hash, data)| Chunk { hash: *hash, size: data.len() as u32 }).collect();
    let node = &item.version.node;
    let no_etag =
        || ApiError::InvalidResponse { request: node.name.clone(), cause: "the ETag is missing".into() };
    check_hash(
        Fetched { etag: node.etag.ok_or_else(no_etag)?, size: node.size },
        manifest::content_hash(&chunks),
    )
}

fn write_item(mut part: PartFile, item: &BatchItem) -> Result<(), DownloadError> {
    item.data.iter().try_for_each(|(_, data)| part.write_all(data))?;
    Ok(part.publish()?)
}

/// The file at a download's destination.
enum Replaced {
    Identical,
    /// A file that is missing or unreadable has no bytes.
    Different {
        bytes: u64,
    },
}

/// Compares a small download with the file at its destination. Blocks.
fn compare_replaced(root: &LocalRoot, relative: &str, expected: Fetched) -> Replaced {
    let Some(file) = root.open_existing(relative) else { return Replaced::Different { bytes: 0 } };
    let bytes = file.metadata().map_or(0, |metadata| metadata.len());
    let mut content = Vec::new();
    let is_read = bytes == expected.size && file.take(expected.size + 1).read_to_end(&mut content).is_ok();
    if !is_read || content_hash(&content) != expected.etag {
        return Replaced::Different { bytes };
    }
    root.mark_unsynced(relative);
    Replaced::Identical
}

fn write_and_publish(mut part: PartFile, mut stream: DownloadStream) -> Result<Fetched, DownloadError> {
    while let Some(piece) = stream.next_piece() {
        part.write_all(&piece)?;
    }
    let fetched = stream.verify()?;
    part.publish()?;
    Ok(fetched)
}
