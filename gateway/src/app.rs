//! State shared by all requests of a gateway.

pub(crate) mod authentication;
pub(crate) mod callers;
pub(crate) mod fragment_cache;
mod link_guesses;
pub(crate) mod md5_cache;
pub(crate) mod passwords;
pub(crate) mod path_locks;
pub(crate) mod rereads;
pub(crate) mod space;
mod traffic;

pub(crate) use authentication::Lifetime;

use std::sync::Arc;
use std::time::Duration;

use hay_cluster_client::Writer;
use hay_common::limits::KIB;
use hay_fair::FairPool;
use hay_jobs::JobBoard;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::admission::AdmissionControl;
use crate::config::{GatewayConfig, GatewayDeps};
use crate::encryption::Secrets;
use crate::identity::credentials::Credentials;
use crate::limits::HTTP2_BACKLOG_BYTES;
use crate::memory::archives::ArchiveMemory;
use crate::memory::downloads::DownloadMemory;
use crate::memory::gauge::BufferGauge;
use crate::memory::responses::ResponseMemory;
use crate::memory::spill::SpillDir;
use crate::memory::uploads::UploadMemory;
use crate::meters::Meters;
use crate::records::Records;
use crate::transfer::chunk_codec::ChunkCodec;
use crate::transfer::download::cache::ReadCache;
use crate::transfer::download::cold::ColdReads;
use crate::transfer::download::path::ReadPath;
use crate::transfer::download::weights::Weights;
use crate::transfer::ingest::boundaries::GearTable;
use crate::transfer::ingest::hashing::HashWorkers;
use crate::transfer::ingest::path::WritePath;
use fragment_cache::FragmentCache;
use link_guesses::LinkGuesses;
use md5_cache::Md5Cache;
use passwords::Passwords;
use path_locks::PathLocks;
use rereads::Rereads;
use space::SpaceMeter;
use traffic::TrafficCheck;

/// The time of a readiness check, and a (role, reason) pair for each role that was not ready.
pub(crate) type Readiness = (Duration, Vec<(String, String)>);

/// The components of one gateway. The lower layers get only their own.
pub(crate) struct App {
    pub(crate) config: Arc<GatewayConfig>,
    pub(crate) deps: GatewayDeps,
    pub(crate) credentials: Credentials,
    pub(crate) writes: Arc<WritePath>,
    pub(crate) reads: Arc<ReadPath>,
    pub(crate) archives: ArchiveMemory,
    pub(crate) response_memory: ResponseMemory,
    /// Secrets for content encryption.
    pub(crate) secrets: Arc<Secrets>,
    pub(crate) buffers: BufferGauge,
    pub(crate) meters: Arc<Meters>,
    /// Bytes of partially received request headers.
    pub(crate) partial_headers: BufferGauge,
    /// KiB of request data that HTTP/2 connections have received, and handlers have not read.
    pub(crate) http2_backlog: FairPool,
    pub(crate) admission: AdmissionControl,
    pub(crate) records: Arc<Records>,
    /// Resumable uploads that are being reread, to verify a digest or to rechunk them.
    pub(crate) rereads: Rereads,
    pub(crate) md5_cache: Md5Cache,
    pub(crate) fragment_cache: FragmentCache,
    /// Per-file locks for PATCH.
    pub(crate) patch_locks: PathLocks,
    pub(crate) passwords: Passwords,
    pub(crate) link_guesses: LinkGuesses,
    /// The cached result of the last readiness check.
    pub(crate) readiness: tokio::sync::Mutex<Option<Readiness>>,
    pub(crate) traffic: TrafficCheck,
    pub(crate) space: SpaceMeter,
    pub(crate) jobs: JobBoard,
    /// Cancelled when shutdown begins.
    pub(crate) stopping: CancellationToken,
    /// Connection and upload tasks, which shutdown waits for.
    pub(crate) tasks: TaskTracker,
}

impl App {
    pub(crate) fn new(
        config: GatewayConfig,
        deps: GatewayDeps,
        spill: Option<SpillDir>,
        stopping: CancellationToken,
    ) -> Arc<Self> {
        let buffers = BufferGauge::default();
        let config = Arc::new(config);
        let clock = &deps.clock;
        let chunk_codec = ChunkCodec::new(&config, buffers.clone(), clock);
        let secrets = Arc::new(Secrets::new(config.master_keys.clone(), clock.clone()));
        let meters = Arc::new(Meters::new());
        let tasks = TaskTracker::new();
        let writes = WritePath {
            config: Arc::clone(&config),
            deps: deps.clone(),
            writer: Writer::new(deps.master.clone(), deps.volumes.clone(), deps.random.clone()),
            uploads: UploadMemory::new(config.ledger(), clock.clone(), buffers.clone(), spill),
            chunk_codec: Arc::clone(&chunk_codec),
            secrets: Arc::clone(&secrets),
            // This key derivation label must never change.
            gear_table: Arc::new(GearTable::new(&deps.key.seeds().original().derive("boundaries of chunks"))),
            hash_workers: HashWorkers::default(),
            meters: Arc::clone(&meters),
            stopping: stopping.clone(),
            tasks: tasks.clone(),
        };
        let admission =
            AdmissionControl::new(config.capacities(), config.refuse_privileged, &deps.filer, clock);
        let reads = ReadPath {
            deps: deps.clone(),
            downloads: DownloadMemory::new(config.download_budget_bytes, buffers.clone(), clock),
            read_cache: ReadCache::new(config.read_cache_bytes),
            cold_reads: ColdReads::new(clock.clone()),
            chunk_codec,
            secrets: Arc::clone(&secrets),
            weights: Weights::new(&config),
            stored_weights: config.uses_stored_weights.then(|| admission.stored_weights()),
        };
        let backlog_kib = HTTP2_BACKLOG_BYTES / KIB;
        Arc::new(Self {
            credentials: Credentials::new(&config.oidc, &deps.key, clock, &deps.random),
            writes: Arc::new(writes),
            reads: Arc::new(reads),
            archives: ArchiveMemory::new(clock),
            response_memory: ResponseMemory::new(config.response_budget_bytes, buffers.clone(), clock),
            secrets,
            buffers,
            meters,
            partial_headers: BufferGauge::default(),
            http2_backlog: FairPool::elastic(backlog_kib, backlog_kib, clock.clone())
                .named("http2_backlog_kib"),
            records: Records::new(config.records.clone(), &deps, admission.tallies()),
            admission,
            rereads: Rereads::new(clock.clone()),
            md5_cache: Md5Cache::new(clock.clone()),
            fragment_cache: FragmentCache::new(config.fragment_cache_bytes()),
            patch_locks: PathLocks::default(),
            passwords: Passwords::new(clock),
            link_guesses: LinkGuesses::new(clock.clone()),
            readiness: tokio::sync::Mutex::new(None),
            traffic: TrafficCheck::new(clock.clone()),
            space: SpaceMeter::default(),
            jobs: JobBoard::new(deps.clock.clone()),
            stopping,
            tasks,
            config,
            deps,
        })
    }

    /// Whether shutdown has begun.
    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.is_cancelled()
    }
}
