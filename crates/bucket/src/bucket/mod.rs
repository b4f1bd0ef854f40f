//! One cluster's objects in a bucket, and the limits on calls to it.

mod abilities;
pub(crate) mod claim;
pub(crate) mod immutable;

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt, TryStreamExt, stream};
use hay_common::clock::SharedClock;
use hay_common::ids::{ClusterId, NodeId, VolumeId};
use hay_common::tiers::ObjectName;
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{Attribute, PutMode, PutOptions, PutPayload};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;

use self::abilities::Abilities;
use self::claim::WriteRight;
use crate::backend::Backend;
use crate::breaker::Breaker;
use crate::cloud::{self, Variables};
use crate::config::{Access, BucketConfig, Location};
use crate::directory::Directory;
use crate::error::{BucketError, Cause, ErrorContext};
use crate::limits::{
    DELETES_IN_FLIGHT_MAX, GET_TIMEOUT, GET_TIMEOUT_PER_MIB, GETS_IN_FLIGHT_MAX, LIST_TIMEOUT,
    OTHER_CALLS_IN_FLIGHT_MAX, PUT_TIMEOUT_PER_MIB, WRITE_TIMEOUT,
};
use crate::listing::{IndexName, Listing};
use crate::patience::{Backoff, Patience};

/// A client for the objects of one cluster. Its calls need a tokio runtime with timers.
pub struct Bucket {
    backend: Backend,
    error_context: ErrorContext,
    /// `PREFIX/CLUSTER`.
    root: Path,
    clock: SharedClock,
    access: Access,
    write_right: watch::Sender<WriteRight>,
    storage_class: Option<String>,
    patience: Option<Patience>,
    backoff: Mutex<Backoff>,
    abilities: Mutex<Abilities>,
    /// Gets have their own lane, so that slow or refused uploads do not affect reads.
    gets: Lane,
    other_calls: Lane,
    problem: Mutex<Option<BucketError>>,
    /// As of the last successful probe.
    is_versioned: AtomicBool,
    requests: AtomicU64,
}

/// A concurrency limit and a circuit breaker for one group of operations.
struct Lane {
    permits: Semaphore,
    breaker: Mutex<Breaker>,
}

impl Lane {
    fn new(in_flight_max: usize) -> Self {
        Self { permits: Semaphore::new(in_flight_max), breaker: Mutex::default() }
    }
}

#[derive(Clone, Copy)]
pub(crate) enum Operation {
    Get {
        bytes: u64,
    },
    Put {
        bytes: u64,
    },
    List,
    Delete,
    /// The put that precedes the right to write.
    Claim,
}

impl Operation {
    fn name(self) -> &'static str {
        match self {
            Self::Get { .. } => "get",
            Self::Put { .. } | Self::Claim => "put",
            Self::List => "list",
            Self::Delete => "delete",
        }
    }

    pub fn timeout(self) -> Duration {
        let scaled =
            |per_mib: Duration, bytes: u64| per_mib * u32::try_from(bytes >> 10).unwrap_or(u32::MAX) / 1024;
        match self {
            Self::Get { bytes } => GET_TIMEOUT + scaled(GET_TIMEOUT_PER_MIB, bytes),
            Self::Put { bytes } => WRITE_TIMEOUT + scaled(PUT_TIMEOUT_PER_MIB, bytes),
            Self::List => LIST_TIMEOUT,
            Self::Delete | Self::Claim => WRITE_TIMEOUT,
        }
    }
}

/// A request that has not started. It is boxed to keep the callers' futures small.
type Request<'a, T> = BoxFuture<'a, Result<T, Cause>>;

impl Bucket {
    /// Reads the credentials from the environment, and sends no request. A `file://` directory need not exist
    /// yet: calls fail until it does, and never create it.
    pub fn connect(
        config: &BucketConfig,
        access: Access,
        cluster: ClusterId,
        clock: SharedClock,
    ) -> Result<Arc<Self>, BucketError> {
        Self::connect_with(config, access, cluster, clock, &|name| std::env::var(name).ok()).map(Arc::new)
    }

    pub(crate) fn connect_with(
        config: &BucketConfig,
        access: Access,
        cluster: ClusterId,
        clock: SharedClock,
        variables: Variables<'_>,
    ) -> Result<Self, BucketError> {
        let variables = |name: &str| variables(name).filter(|value| !value.is_empty());
        let location = config.parse()?;
        let label = config.label();
        let (backend, prefix, credentials) = match location {
            Location::Directory(path) => {
                let root = std::path::absolute(path).map_err(|error| {
                    BucketError::new(format!("{label} cannot be resolved ({error}); use an absolute path"))
                })?;
                (Backend::Directory(Directory::new(root, cluster)), Path::default(), None)
            }
            Location::Cloud(location) => {
                let store = cloud::open(&location, &variables, &label, &clock)
                    .map_err(|error| BucketError::new(format!("{label}: {error}")))?;
                let hint = cloud::credentials_hint(&location, &variables);
                (Backend::Store(store), location.prefix, Some(hint))
            }
        };
        let bucket =
            Self::new(backend, ErrorContext { label, credentials }, prefix.join(cluster.to_string()), clock);
        Ok(Self { access, storage_class: config.storage_class.clone(), ..bucket })
    }

    /// An empty bucket for tests. It uses no threads, so it suits a simulation.
    pub fn in_memory(cluster: ClusterId, clock: SharedClock) -> Arc<Self> {
        let error_context = ErrorContext { label: "bucket \"memory\"".to_owned(), credentials: None };
        let backend = Backend::Store(Arc::new(InMemory::new()));
        Arc::new(Self::new(backend, error_context, cluster.to_string().into(), clock))
    }

    fn new(backend: Backend, error_context: ErrorContext, root: Path, clock: SharedClock) -> Self {
        metrics::counter!("hay_bucket_errors_total").increment(0);
        Self {
            backend,
            error_context,
            root,
            clock,
            access: Access::ReadWrite,
            write_right: watch::Sender::default(),
            storage_class: None,
            patience: None,
            backoff: Mutex::default(),
            abilities: Mutex::default(),
            gets: Lane::new(GETS_IN_FLIGHT_MAX),
            other_calls: Lane::new(OTHER_CALLS_IN_FLIGHT_MAX),
            problem: Mutex::new(None),
            is_versioned: AtomicBool::new(false),
            requests: AtomicU64::new(0),
        }
    }

    /// Fails if the process may only read. Uploads and deletes check this themselves.
    pub fn check_writable(&self) -> Result<(), BucketError> {
        match self.access {
            Access::ReadWrite => self.denial().map_or(Ok(()), Err),
            Access::ReadOnly => Err(self.error_context.error(&Cause::ReadOnly, &self.root)),
        }
    }

    fn put_options(&self, mode: PutMode) -> PutOptions {
        let class = self.storage_class.clone().map(|class| (Attribute::StorageClass, class));
        PutOptions { mode, attributes: class.into_iter().collect(), ..PutOptions::default() }
    }

    /// Declares that the cluster has stored objects here before. A `file://` directory without the cluster's
    /// subdirectory then counts as unmounted. Otherwise that is noticed only if it disappears while in use.
    pub fn expect_objects(&self) {
        if let Some(directory) = self.backend.directory() {
            directory.mark_in_use();
        }
    }

    /// Stores the concatenated `parts`, replacing an object or index of that name. It is durable on return.
    pub async fn put(
        &self,
        volume: VolumeId,
        name: impl fmt::Display,
        parts: Vec<Bytes>,
    ) -> Result<(), BucketError> {
        let path = self.object(volume, name);
        let payload: PutPayload = parts.into_iter().filter(|part| !part.is_empty()).collect();
        let operation = Operation::Put { bytes: payload.content_length() as u64 };
        let request = self.backend.put(&path, payload, self.put_options(PutMode::Overwrite));
        self.call(operation, &path, request.boxed()).await.map(drop)
    }

    /// Returns exactly `range`, with one request. An empty range needs no request.
    pub async fn get(
        &self,
        volume: VolumeId,
        name: impl fmt::Display,
        range: Range<u64>,
    ) -> Result<Bytes, BucketError> {
        if range.is_empty() {
            return Ok(Bytes::new());
        }
        let path = self.object(volume, name);
        let operation = Operation::Get { bytes: range.end - range.start };
        self.call(operation, &path, self.backend.get(&path, range).boxed()).await
    }

    pub async fn list(&self, volume: VolumeId) -> Result<Listing, BucketError> {
        let folder = self.folder(volume);
        self.call(Operation::List, &folder, self.backend.list(&folder).boxed()).await.map(Listing::new)
    }

    /// The volume ids that have a folder.
    pub async fn volumes(&self) -> Result<BTreeSet<VolumeId>, BucketError> {
        let names =
            self.call(Operation::List, &self.root, self.backend.list_folders(&self.root).boxed()).await?;
        Ok(names.iter().filter_map(|name| name.parse().ok().map(VolumeId)).collect())
    }

    /// Deletes the matching objects with their indexes, and returns the number of objects. In a directory, it
    /// also deletes their interrupted uploads, and the volume's subdirectory if that is then empty.
    pub async fn delete_where(
        &self,
        volume: VolumeId,
        matches: &(dyn Fn(ObjectName) -> bool + Sync),
    ) -> Result<usize, BucketError> {
        let (folder, Listing { mut objects, mut indexes }) = (self.folder(volume), self.list(volume).await?);
        objects.retain(|name, _| matches(*name));
        indexes.retain(|name, _| matches(name.object));
        self.delete(objects.keys().map(|name| self.object(volume, name)).collect()).await?;
        if let Some(directory) = self.backend.directory() {
            let is_match = |name: &str| {
                name.parse().is_ok_and(matches)
                    || IndexName::parse(name).is_some_and(|name| matches(name.object))
            };
            self.call(Operation::Delete, &folder, directory.delete_uploads(&folder, &is_match).boxed())
                .await?;
        }
        // The indexes go last, because they tell a repeated call's caller whose the objects are.
        self.delete(indexes.keys().map(|name| self.object(volume, name)).collect()).await?;
        if let Some(directory) = self.backend.directory() {
            self.call(Operation::Delete, &folder, directory.prune(&folder).boxed()).await?;
        }
        Ok(objects.len())
    }

    async fn delete(&self, paths: Vec<Path>) -> Result<(), BucketError> {
        let delete = |path: Path| async move {
            self.call_patiently(Operation::Delete, &path, || self.backend.delete(&path).boxed()).await
        };
        stream::iter(paths.into_iter().map(Ok)).try_for_each_concurrent(DELETES_IN_FLIGHT_MAX, delete).await
    }

    /// Writes, reads, lists and deletes a small object, regardless of the circuit breakers and concurrency
    /// limits. Success closes the breakers and clears [`Bucket::problem`]. A read-only process only lists.
    pub async fn probe(&self, server: NodeId) -> Result<(), BucketError> {
        let (folder, name) = (self.root.clone().join("probe"), server.to_string());
        if let Err(cause) = self.round_trip(&folder, &name).await {
            let error = self.error_context.error(&cause.of_new_object(), &folder);
            *self.problem.lock() = Some(error.clone());
            return Err(error);
        }
        self.gets.breaker.lock().succeeded();
        self.other_calls.breaker.lock().succeeded();
        *self.problem.lock() = None;
        Ok(())
    }

    async fn round_trip(&self, folder: &Path, name: &str) -> Result<(), Cause> {
        if !self.may_write() {
            return self.send(Operation::List, self.backend.list(folder).boxed()).await.map(drop);
        }
        let path = folder.clone().join(name);
        let data = Bytes::from(format!("{name} {}\n", self.clock.wall_ms()));
        let bytes = data.len() as u64;
        let put = self.backend.put(&path, data.clone().into(), self.put_options(PutMode::Overwrite));
        let version = self.send(Operation::Put { bytes }, put.boxed()).await?;
        let read = self.send(Operation::Get { bytes }, self.backend.get(&path, 0..bytes).boxed()).await?;
        let listing = self.send(Operation::List, self.backend.list(folder).boxed()).await?;
        let delete = async {
            self.backend.delete(&path).await?;
            if let Some(directory) = self.backend.directory() {
                directory.delete_uploads(folder, &|object| object == name).await?;
            }
            match version {
                Some(version) => self.backend.keeps_version(&path, version).await,
                None => Ok(false),
            }
        };
        let is_versioned = self.send(Operation::Delete, delete.boxed()).await?;
        self.is_versioned.store(is_versioned, Ordering::Relaxed);
        if read != data || !listing.contains(&(name.to_owned(), bytes)) {
            return Err(Cause::Inconsistent);
        }
        Ok(())
    }

    /// The last failure that was not the fault of one object, until a probe succeeds.
    pub fn problem(&self) -> Option<String> {
        self.problem.lock().clone().or(self.claim_problem()).map(|error| error.to_string())
    }

    /// A setting of the bucket that an operator should know of, although all calls work.
    pub fn warning(&self) -> Option<String> {
        if self.access == Access::ReadOnly {
            // Masters recognise this warning by the flag's name.
            return Some(format!(
                "{} is read-only for this process, so moves to the cold tier fail and deletes free no space in it; \
                 remove --buckets-read-only, unless this is a drill or a clone",
                self.error_context.label
            ));
        }
        if let Some(denial) = self.denial() {
            return Some(denial.to_string());
        }
        self.is_versioned.load(Ordering::Relaxed).then(|| {
            format!(
                "{} is versioned, so deletes and compactions free no space and deleted files stay in it; turn \
                 versioning off, or have a lifecycle rule expire noncurrent versions",
                self.error_context.label
            )
        })
    }

    /// Requests so far. Retries and further pages of a listing are not counted.
    pub fn requests(&self) -> u64 {
        self.requests.load(Ordering::Relaxed)
    }

    fn folder(&self, volume: VolumeId) -> Path {
        self.root.clone().join(format!("{:08}", volume.0))
    }

    fn object(&self, volume: VolumeId, name: impl fmt::Display) -> Path {
        self.folder(volume).join(name.to_string())
    }

    /// Like [`Bucket::call`], but repeats the request for as long as the [`Patience`] allows.
    async fn call_patiently<'a, T>(
        &self,
        operation: Operation,
        path: &Path,
        request: impl Fn() -> Request<'a, T>,
    ) -> Result<T, BucketError> {
        loop {
            let error = match self.call(operation, path, request()).await {
                Ok(value) => return Ok(value),
                Err(error) => error,
            };
            self.back_off(error).await?;
        }
    }

    /// Waits until the call that has failed should be repeated, or returns its error.
    async fn back_off(&self, error: BucketError) -> Result<(), BucketError> {
        let Some(patience) = &self.patience else { return Err(error) };
        let now = self.clock.monotonic();
        let pause = self.backoff.lock().pause(error.outlook, patience.limit, now);
        let Some(pause) = pause else { return Err(error) };
        if self.backoff.lock().take_notice(now) {
            // The next step follows the last semicolon, and does not apply yet.
            let message = error.to_string();
            (patience.notify)(message.rsplit_once("; ").map_or(message.as_str(), |(cause, _)| cause));
        }
        tokio::time::sleep(pause).await;
        Ok(())
    }

    /// Sends a request, subject to its lane's concurrency limit and circuit breaker.
    async fn call<T>(
        &self,
        operation: Operation,
        path: &Path,
        request: Request<'_, T>,
    ) -> Result<T, BucketError> {
        if matches!(operation, Operation::Put { .. } | Operation::Delete) {
            self.wait_for_write_right().await?;
        }
        let lane = if matches!(operation, Operation::Get { .. }) { &self.gets } else { &self.other_calls };
        lane.breaker.lock().check(self.clock.monotonic())?;
        // A long queue is no failure of the bucket, so the breaker does not count it.
        let Ok(Ok(_permit)) = timeout(operation.timeout(), lane.permits.acquire()).await else {
            return Err(self.error_context.error(&Cause::Busy, path));
        };
        // The breaker may have opened during the wait.
        lane.breaker.lock().admit(self.clock.monotonic())?;
        let result = match self.send(operation, request).await {
            // The bucket was not asked, so this says nothing about its health.
            Err(Cause::ReadOnly) => return Err(self.error_context.error(&Cause::ReadOnly, path)),
            result => result.map_err(|cause| self.error_context.error(&cause, path)),
        };
        match &result {
            Err(error) if error.object_fault().is_none() => {
                lane.breaker.lock().failed(error, self.clock.monotonic());
                *self.problem.lock() = Some(error.clone());
            }
            _ => {
                lane.breaker.lock().succeeded();
                self.backoff.lock().succeeded();
            }
        }
        result
    }

    /// Every request passes through here, so this alone enforces [`Access::ReadOnly`] and the [`WriteRight`].
    async fn send<T>(&self, operation: Operation, request: Request<'_, T>) -> Result<T, Cause> {
        let is_allowed = match operation {
            Operation::Get { .. } | Operation::List => true,
            Operation::Claim => self.access == Access::ReadWrite,
            Operation::Put { .. } | Operation::Delete => self.may_write(),
        };
        if !is_allowed {
            return Err(Cause::ReadOnly);
        }
        self.requests.fetch_add(1, Ordering::Relaxed);
        metrics::counter!("hay_bucket_requests_total", "operation" => operation.name()).increment(1);
        let limit = operation.timeout();
        let result = hay_dns::timeout(limit, request).await.unwrap_or(Err(Cause::Timeout(limit)));
        if result.is_err() {
            metrics::counter!("hay_bucket_errors_total").increment(1);
        }
        result
    }
}

impl fmt::Debug for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.error_context.label)
    }
}
