//! Fills the cache with files and directory trees.

use futures::future::{join_all, try_join_all};
use hay_common::error::ErrorCode;
use hay_common::model::EntryKind;
use hay_http_client::remote::RemotePath;
use hay_http_client::{ApiError, Node};

use super::disk::{footprint, low_water_mark};
use super::limits::{BATCH_BYTES_MAX, BATCH_FILES_MAX, LOOKUPS_IN_FLIGHT, PREFETCH_IN_FLIGHT};
use super::order::SmallFile;
use super::{Data, needs_own_request};

/// The result of a prefetch.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Prefetched {
    /// The files that were fetched or already cached.
    pub files: u64,
    /// Their total size.
    pub bytes: u64,
    /// The number of errors.
    pub failed: u64,
    /// Whether the cache or its disk has no room for all the files.
    pub is_cache_full: bool,
}

impl Data {
    /// Caches files, and the files below directories except through links. Stops before it would evict them
    /// again, or after an error that every path would have.
    pub async fn prefetch(
        &self,
        paths: &[RemotePath],
        on_error: impl Fn(&RemotePath, &ApiError),
    ) -> Prefetched {
        let mut run = Prefetch {
            data: self,
            on_error,
            totals: Prefetched::default(),
            room_bytes: low_water_mark(self.0.cache.disk.bytes_max),
            is_stopped: false,
            pending: Vec::new(),
            pending_bytes: 0,
        };
        for group in paths.chunks(LOOKUPS_IN_FLIGHT) {
            let lookups = join_all(group.iter().map(|path| self.0.client.node(path)));
            for (path, found) in group.iter().zip(lookups.await) {
                match found {
                    Ok(node) if node.kind == EntryKind::File => run.add_file(path.clone(), &node).await,
                    Ok(_) => run.add_tree(path).await,
                    Err(error) => run.record(path, Err(error)),
                }
            }
            if run.is_stopped {
                break;
            }
        }
        run.read_pending().await;
        let is_written = self.0.cache.flush().await;
        Prefetched { is_cache_full: run.totals.is_cache_full || !is_written, ..run.totals }
    }

    /// Caches one file of any size, and returns that size.
    async fn load_file(&self, path: &RemotePath) -> Result<u64, ApiError> {
        let file = self.open(path, None).await?;
        let (mut offset, size) = (0, file.node().size);
        while offset < size {
            let mut loads = Vec::new();
            while offset < size && loads.len() < PREFETCH_IN_FLIGHT {
                let chunk = file.chunk_at(path, offset).await?;
                offset = chunk.range.end;
                loads.push(chunk.load());
            }
            try_join_all(loads).await?;
        }
        Ok(size)
    }
}

struct Prefetch<'d, F> {
    data: &'d Data,
    on_error: F,
    totals: Prefetched,
    room_bytes: u64,
    is_stopped: bool,
    /// The files of the next batch.
    pending: Vec<RemotePath>,
    pending_bytes: u64,
}

impl<F: Fn(&RemotePath, &ApiError)> Prefetch<'_, F> {
    async fn add_tree(&mut self, root: &RemotePath) {
        // Depth first, so that the stack has at most one page of directories for each level.
        let mut pages: Vec<(RemotePath, Option<String>)> = vec![(root.clone(), None)];
        while !self.is_stopped
            && let Some((directory, after)) = pages.pop()
        {
            let page = match self.data.0.client.list_nodes(&directory, after.as_deref()).await {
                Ok(page) => page,
                Err(error) => {
                    self.record(&directory, Err(error));
                    continue;
                }
            };
            pages.extend(page.next.map(|next| (directory.clone(), Some(next))));
            for node in page.nodes {
                match (node.kind, directory.join(&node.name)) {
                    (EntryKind::File, Ok(path)) => self.add_file(path, &node).await,
                    (EntryKind::Directory, Ok(path)) => pages.push((path, None)),
                    _ => {}
                }
            }
        }
    }

    async fn add_file(&mut self, path: RemotePath, node: &Node) {
        match self.room_bytes.checked_sub(footprint(node.size)) {
            Some(rest) => self.room_bytes = rest,
            None => (self.totals.is_cache_full, self.is_stopped) = (true, true),
        }
        if self.is_stopped {
            return;
        }
        let Some(file) = SmallFile::of(node) else { return self.read_alone(&path).await };
        if self.data.is_cached(file).await {
            return self.record(&path, Ok(file.size));
        }
        if self.pending.len() == BATCH_FILES_MAX || self.pending_bytes + file.size > BATCH_BYTES_MAX {
            self.read_pending().await;
        }
        self.pending.push(path);
        self.pending_bytes += file.size;
    }

    async fn read_alone(&mut self, path: &RemotePath) {
        let loaded = Box::pin(self.data.load_file(path)).await;
        self.record(path, loaded);
    }

    async fn read_pending(&mut self) {
        let paths = std::mem::take(&mut self.pending);
        self.pending_bytes = 0;
        let results = self.data.read_batch(&paths, &[]).await;
        let results = results.unwrap_or_else(|error| vec![Err(error); paths.len()]);
        for (path, result) in paths.iter().zip(results) {
            match result {
                Err(error) if needs_own_request(&error) && !self.is_stopped => self.read_alone(path).await,
                result => self.record(path, result.map(|version| version.node.size)),
            }
        }
    }

    /// Counts a file's size or reports its error.
    fn record(&mut self, path: &RemotePath, result: Result<u64, ApiError>) {
        match result {
            Ok(bytes) => {
                self.totals.files += 1;
                self.totals.bytes += bytes;
            }
            Err(error) => {
                self.totals.failed += 1;
                self.is_stopped |= error.is_transient() || error.code() == Some(ErrorCode::Unauthenticated);
                (self.on_error)(path, &error);
            }
        }
    }
}
