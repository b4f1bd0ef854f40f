//! Combines the concurrent transfers of small files into batch requests.
//!
//! A batch is attempted once. Whatever it leaves undecided is transferred singly, with the usual retries and errors.
//!
//! Files of up to 256 KiB qualify. A batch is sent when it reaches 128 files or 2 MiB, or after 3 ms without another
//! file. Each write keeps its idempotency key, so it applies once. After a failed or overloaded batch, the next 2,048
//! files go singly, because the server may be overloaded or limit the rate.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use futures::FutureExt;
use hay_api::BatchWriteRecord;
use hay_common::error::ErrorCode;
use hay_http_client::remote::RemotePath;
use hay_http_client::{ApiError, BatchItem, Client, Stored};
use tokio::sync::{Semaphore, SemaphorePermit, mpsc, oneshot};
use tokio::task::{JoinError, JoinSet};

use crate::limits::{
    BATCH_BYTES, BATCH_DELAY, BATCH_FILE_BYTES_MAX, BATCH_FILES_MAX, BATCH_PAUSE_FILES, BATCHES_IN_FLIGHT_MAX,
};

/// Limits the transfers that a command has started. A small file takes only its share of one of the `jobs` slots.
pub struct Slots {
    jobs: usize,
    used: u64,
}

impl Slots {
    pub fn new(jobs: usize) -> Self {
        Self { jobs, used: 0 }
    }

    /// Starts a transfer, and returns the units to release. `size` is that of a file that may join a batch.
    pub fn take(&mut self, size: Option<u64>) -> u64 {
        let share = |size: u64| {
            size.max(BATCH_BYTES / BATCH_FILES_MAX as u64) * self.jobs.div_ceil(BATCHES_IN_FLIGHT_MAX) as u64
        };
        let units =
            size.filter(|size| is_batched(self.jobs, *size)).map_or(BATCH_BYTES, share).min(BATCH_BYTES);
        self.used += units;
        units
    }

    pub fn release(&mut self, units: u64) {
        self.used -= units;
    }

    pub fn are_full(&self) -> bool {
        self.used >= self.jobs as u64 * BATCH_BYTES
    }
}

/// The tasks of a command's transfers, with their slots.
pub struct Transfers<T> {
    tasks: JoinSet<(u64, T)>,
    slots: Slots,
}

impl<T: Send + 'static> Transfers<T> {
    pub fn new(jobs: usize) -> Self {
        Self { tasks: JoinSet::new(), slots: Slots::new(jobs) }
    }

    /// See [`Slots::take`].
    pub fn spawn(&mut self, size: Option<u64>, transfer: impl Future<Output = T> + Send + 'static) {
        let units = self.slots.take(size);
        self.tasks.spawn(transfer.map(move |result| (units, result)));
    }

    pub fn is_empty(&self) -> bool {
        self.tasks.is_empty()
    }

    pub fn is_full(&self) -> bool {
        // A task that panics keeps its slot.
        self.slots.are_full() && !self.is_empty()
    }

    pub async fn join_next(&mut self) -> Option<Result<T, JoinError>> {
        let joined = self.tasks.join_next().await?;
        Some(joined.map(|(units, result)| {
            self.slots.release(units);
            result
        }))
    }
}

/// With one job, the files are transferred in order.
fn is_batched(jobs: usize, size: u64) -> bool {
    jobs > 1 && size <= BATCH_FILE_BYTES_MAX
}

type BatchResult<T> = Result<Vec<Result<T, ApiError>>, ApiError>;

/// A file to read or write.
pub trait Item: Sized + Send + 'static {
    type Reply: Send + 'static;

    fn send(client: &Client, items: Vec<Self>) -> impl Future<Output = BatchResult<Self::Reply>> + Send;
}

impl Item for RemotePath {
    type Reply = BatchItem;

    async fn send(client: &Client, paths: Vec<Self>) -> BatchResult<BatchItem> {
        client.read_batch_once(&paths, &[]).await
    }
}

pub type SmallFile = (BatchWriteRecord, Bytes);

impl Item for SmallFile {
    type Reply = Stored;

    async fn send(client: &Client, files: Vec<Self>) -> BatchResult<Stored> {
        client.write_batch_once(files).await
    }
}

/// What became of a file that was offered to a batch.
pub enum Batched<'b, T> {
    Done(T),
    /// The caller must transfer the file itself, while it holds this permit.
    Declined {
        _permit: SemaphorePermit<'b>,
    },
}

struct Waiting<I: Item> {
    item: I,
    size: u64,
    /// Dropped if the file is declined.
    reply: oneshot::Sender<Result<I::Reply, ApiError>>,
}

/// Collects the files of one command.
pub struct Batcher<I: Item> {
    queue: mpsc::Sender<Waiting<I>>,
    jobs: usize,
    /// One permit for each request, whether a batch or a declined file.
    requests: Arc<Semaphore>,
    /// The number of files to decline before the next batch.
    pause: Arc<AtomicUsize>,
}

impl<I: Item> Batcher<I> {
    /// Under a `bandwidth` limit a batch takes about a second, so that an interruption loses little.
    pub fn start(client: &Client, jobs: usize, bandwidth: Option<u64>) -> Arc<Self> {
        let batch_bytes =
            bandwidth.map_or(BATCH_BYTES, |bytes_per_s| BATCH_BYTES.min(bytes_per_s / jobs as u64));
        let (queue, waiting) = mpsc::channel(BATCH_FILES_MAX);
        let batcher = Self { queue, jobs, requests: Arc::new(Semaphore::new(jobs)), pause: Arc::default() };
        tokio::spawn(collect(
            client.clone(),
            waiting,
            batch_bytes,
            Arc::clone(&batcher.requests),
            Arc::clone(&batcher.pause),
        ));
        Arc::new(batcher)
    }

    /// # Errors
    /// Returns the server's refusal of this file, or `Cancelled` after [`Batcher::stop`].
    pub async fn offer(&self, item: I, size: u64) -> Result<Batched<'_, I::Reply>, ApiError> {
        let is_paused = || {
            self.pause.try_update(Ordering::Relaxed, Ordering::Relaxed, |files| files.checked_sub(1)).is_ok()
        };
        let (reply, replied) = oneshot::channel();
        if is_batched(self.jobs, size)
            && !is_paused()
            && self.queue.send(Waiting { item, size, reply }).await.is_ok()
            && let Ok(result) = replied.await
        {
            return result.map(Batched::Done);
        }
        Ok(Batched::Declined { _permit: self.single_request().await? })
    }

    /// Admits a request for one file, which may have taken only a part of a slot.
    pub async fn single_request(&self) -> Result<SemaphorePermit<'_>, ApiError> {
        self.requests.acquire().await.map_err(|_| ApiError::Cancelled)
    }

    /// Cancels the files whose request has not begun.
    pub fn stop(&self) {
        self.requests.close();
    }
}

async fn collect<I: Item>(
    client: Client,
    mut waiting: mpsc::Receiver<Waiting<I>>,
    batch_bytes: u64,
    requests: Arc<Semaphore>,
    pause: Arc<AtomicUsize>,
) {
    while let Some(first) = waiting.recv().await {
        let Ok(permit) = Arc::clone(&requests).acquire_owned().await else { continue };
        let mut bytes = first.size;
        let mut batch = vec![first];
        while batch.len() < BATCH_FILES_MAX
            && bytes < batch_bytes
            && let Ok(Some(next)) = tokio::time::timeout(BATCH_DELAY, waiting.recv()).await
        {
            bytes += next.size;
            batch.push(next);
        }
        if batch.len() > 1 && pause.load(Ordering::Relaxed) == 0 {
            let client = client.clone();
            let pause = Arc::clone(&pause);
            tokio::spawn(async move {
                send(&client, batch, &pause).await;
                drop(permit);
            });
        }
    }
}

async fn send<I: Item>(client: &Client, batch: Vec<Waiting<I>>, pause: &AtomicUsize) {
    let (items, replies): (Vec<_>, Vec<_>) = batch.into_iter().map(|file| (file.item, file.reply)).unzip();
    let Ok(results) = I::send(client, items).await else {
        return pause.store(BATCH_PAUSE_FILES, Ordering::Relaxed);
    };
    for (reply, result) in replies.into_iter().zip(results) {
        match &result {
            Err(error) if error.code() == Some(ErrorCode::Overloaded) => {
                pause.store(BATCH_PAUSE_FILES, Ordering::Relaxed)
            }
            Err(error) if may_succeed_singly(error) => {}
            _ => drop(reply.send(result)),
        }
    }
}

/// A single request has retries, a renewed token, no size limit and `--ciphertext`.
fn may_succeed_singly(error: &ApiError) -> bool {
    error.is_transient()
        || matches!(
            error.code(),
            Some(ErrorCode::Unauthenticated | ErrorCode::TooLarge | ErrorCode::CustomerKeyRequired)
        )
}
