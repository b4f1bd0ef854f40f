//! Reads stored files through a cache on the local disk (docs/guides/mount.md).
//!
//! The cache holds *blocks*: parts of a chunk of up to 1 MiB, named by the chunk's hash, and the smaller
//! *pieces* of random reads. A read uses only hashes
//! that the server has returned for the file, so the cache gives no access and is never invalidated.

mod cache;
mod checks;
mod disk;
mod file;
mod limits;
mod order;
mod pattern;
mod prefetch;
mod source;
#[cfg(test)]
mod tests;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hay_common::clock::{SharedClock, SystemClock};
use hay_common::error::ErrorCode;
use hay_common::hashing::content_hash;
use hay_common::ids::ContentHash;
use hay_http_client::api::FileChunk;
use hay_http_client::remote::RemotePath;
use hay_http_client::{ApiError, BatchItem, Client, FileVersion, Node};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use self::cache::Cache;
use self::checks::{Checks, Ticket};
use self::disk::{BlockId, Disk};
pub use self::file::StoredFile;
use self::limits::READ_AHEAD_IN_FLIGHT;
use self::order::{ListingOrder, SmallFile};
pub use self::prefetch::Prefetched;

/// The settings of the cache.
#[derive(Debug, Clone)]
pub struct DataConfig {
    /// Has a subdirectory for each tenant. Processes of one user may share it.
    pub cache_directory: PathBuf,
    /// The limit of each subdirectory.
    pub cache_bytes: u64,
    /// How long an access check covers later opens.
    pub open_ttl: Duration,
}

/// Why the cache cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum DataError {
    /// The server did not identify the caller's tenant.
    #[error(transparent)]
    Api(#[from] ApiError),
    /// The directory is unusable.
    #[error("cannot use the cache {}: {cause}; choose another with --cache-dir", .directory.display())]
    Cache {
        /// The tenant's subdirectory.
        directory: PathBuf,
        /// The problem with it.
        cause: io::Error,
    },
}

/// Opens stored files. Cheap to clone.
#[derive(Clone)]
pub struct Data(Arc<Shared>);

struct Shared {
    client: Client,
    clock: SharedClock,
    cache: Arc<Cache>,
    open_ttl: Duration,
    checks: Mutex<Checks>,
    order: Mutex<ListingOrder>,
    read_ahead: Arc<Semaphore>,
    /// Held while a chunk is loaded, so that it is fetched once. The first byte of its hash selects the lock.
    chunk_locks: Vec<tokio::sync::Mutex<()>>,
}

impl Data {
    /// Opens the cache of the caller's tenant. With a common cache, timing would reveal what others have read.
    pub async fn new(client: Client, config: DataConfig) -> Result<Self, DataError> {
        let directory = config.cache_directory.join(client.whoami().await?.tenant.to_string());
        let disk = Disk { directory, bytes_max: config.cache_bytes, clock: SystemClock::shared() };
        match disk.prepare() {
            Err(cause) if cause.kind() != io::ErrorKind::StorageFull => {
                Err(DataError::Cache { directory: disk.directory, cause })
            }
            _ => Ok(Self::on_disk(client, disk, config.open_ttl)),
        }
    }

    fn on_disk(client: Client, disk: Disk, open_ttl: Duration) -> Self {
        Self(Arc::new(Shared {
            client,
            clock: Arc::clone(&disk.clock),
            cache: Cache::new(disk),
            open_ttl,
            checks: Mutex::default(),
            order: Mutex::new(ListingOrder::new()),
            read_ahead: Arc::new(Semaphore::new(READ_AHEAD_IN_FLIGHT)),
            chunk_locks: (0..=u8::MAX).map(|_| tokio::sync::Mutex::new(())).collect(),
        }))
    }

    /// Opens the current version of a file. `known` is what the caller last saw at the path. If that is still
    /// true, one request authorises the read and also fetches a small file that is not cached.
    pub async fn open(&self, path: &RemotePath, known: Option<&Node>) -> Result<Arc<StoredFile>, ApiError> {
        self.read_following(path);
        let checked = self.0.checks.lock().get(path, self.0.clock.monotonic());
        let version = match checked.filter(|version| known.is_none_or(|node| *node == version.node)) {
            Some(version) => version,
            None => self.request_version(path, known.and_then(SmallFile::of)).await?,
        };
        Ok(StoredFile::new(self.clone(), version))
    }

    async fn request_version(
        &self,
        path: &RemotePath,
        small: Option<SmallFile>,
    ) -> Result<FileVersion, ApiError> {
        if let Some(file) = small
            && !self.is_cached(file).await
        {
            match self.read_batch(std::slice::from_ref(path), &[]).await?.pop() {
                Some(Err(error)) if needs_own_request(&error) => {}
                Some(result) => return result,
                None => {}
            }
        }
        let ticket = self.ticket();
        let version = self.0.client.open_file(path).await?;
        self.note_check(ticket, path, &version);
        Ok(version)
    }

    /// Returns the version that the caller has just stored, and caches its `bytes`.
    pub fn written(&self, node: Node, bytes: Option<Bytes>) -> Arc<StoredFile> {
        let mut chunks = Vec::new();
        if let Some((etag, bytes)) = node.etag.zip(bytes)
            && !bytes.is_empty()
            && content_hash(&bytes) == etag
        {
            chunks.push(FileChunk { hash: etag.to_string(), offset: 0, size: bytes.len() as u32 });
            match SmallFile::of(&node) {
                Some(_) => self.0.cache.offer(BlockId::first(etag), bytes),
                None => self.remember_chunk(etag, &bytes),
            }
        }
        StoredFile::new(self.clone(), FileVersion { node, chunks })
    }

    /// Keeps a chunk that the mount has written in memory, because most writes bypass the kernel's page cache.
    pub(crate) fn remember_chunk(&self, chunk: ContentHash, bytes: &[u8]) {
        for (block, index) in bytes.chunks(limits::BLOCK_BYTES as usize).zip(0..) {
            self.0.cache.remember(BlockId { chunk, index }, Bytes::copy_from_slice(block));
        }
    }

    /// Notes a page of a listing, so that files which are opened in its order are read in batches.
    pub fn listed(&self, directory: &RemotePath, nodes: &[Node]) {
        self.0.order.lock().listed(directory, nodes);
    }

    /// Makes the next open of `path`, and of anything below it, ask the server.
    pub fn forget(&self, path: &RemotePath) {
        self.0.checks.lock().forget(path);
    }

    /// Runs a write to the cache's disk, and evicts cached data for as long as that disk is full.
    pub(crate) fn evicting<T>(&self, mut write: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        loop {
            let result = write();
            let is_full = result.as_ref().is_err_and(|error| {
                matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
            });
            if !is_full || !tokio::task::block_in_place(|| self.0.cache.disk.shrink_all()) {
                return result;
            }
        }
    }

    fn ticket(&self) -> Ticket {
        self.0.checks.lock().ticket(self.0.clock.monotonic().saturating_add(self.0.open_ttl))
    }

    fn note_check(&self, ticket: Ticket, path: &RemotePath, version: &FileVersion) {
        if !self.0.open_ttl.is_zero() {
            self.0.checks.lock().insert(ticket, path, version);
        }
    }

    async fn is_cached(&self, file: SmallFile) -> bool {
        self.0.cache.get(BlockId::first(file.etag), file.size).await.is_some()
    }

    /// Starts a batch for the files that are likely to be opened after `path`.
    fn read_following(&self, path: &RemotePath) {
        let Some(files) = self.0.order.lock().opened(path) else { return };
        let Ok(permit) = Arc::clone(&self.0.read_ahead).try_acquire_owned() else { return };
        let data = self.clone();
        tokio::spawn(async move {
            let (_permit, mut paths, mut cached) = (permit, Vec::new(), Vec::new());
            for (path, file) in files {
                if !data.is_cached(file).await {
                    paths.push(path);
                } else if !data.0.open_ttl.is_zero() {
                    paths.push(path);
                    cached.push(file.etag);
                }
            }
            // The open of each file reports its own error.
            let _ = data.read_batch(&paths, &cached).await;
        });
    }

    /// Reads small files into the cache, and returns a result for each.
    async fn read_batch(
        &self,
        paths: &[RemotePath],
        cached: &[ContentHash],
    ) -> Result<Vec<Result<FileVersion, ApiError>>, ApiError> {
        if paths.is_empty() {
            return Ok(Vec::new());
        }
        let (ticket, mut blocks, mut versions) = (self.ticket(), Vec::new(), Vec::new());
        let items = self.0.client.read_batch(paths, cached).await?;
        for (path, item) in paths.iter().zip(items) {
            versions.push(item.map(|BatchItem { version, data }| {
                blocks.extend(data.into_iter().map(|(hash, bytes)| (BlockId::first(hash), bytes)));
                self.note_check(ticket, path, &version);
                version
            }));
        }
        self.0.cache.insert(blocks).await;
        Ok(versions)
    }
}

/// Whether a file that failed in a batch may still be readable: it has grown, or a retry may help.
fn needs_own_request(error: &ApiError) -> bool {
    error.is_transient() || error.code() == Some(ErrorCode::TooLarge)
}
