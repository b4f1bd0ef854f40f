//! Starts a filer and its background jobs.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use futures::future::BoxFuture;
use hay_common::error::Failure;
use hay_common::limits::MIB;
use hay_consensus::{Group, GroupConfig, GroupDeps, StateMachine};
use hay_jobs::JobBoard;
use hay_namespace::schema::values::Row;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use super::backend::Backend;
use super::config::{FilerConfig, FilerDeps, FilerNetwork};
use super::core::Core;
use super::failover::{FailoverConfig, share_marks};
use super::filer::Filer;
use super::jobs::backup_exporter::BackupExporter;
use super::jobs::bucket_sizes::SizeScanner;
use super::jobs::charging::ChargingJob;
use super::jobs::collector::{Collector, CollectorConfig};
use super::jobs::deleted_rows::DeletedRows;
use super::jobs::denial_writer::DenialWriter;
use super::jobs::drainer::Drainer;
use super::jobs::feed_expiry::FeedExpiry;
use super::jobs::feed_poller::FeedPoller;
use super::jobs::free_space::FreeSpaceCheck;
use super::jobs::hint_refresher::{HintRefresher, receive_hints};
use super::jobs::lifecycle::Lifecycle;
use super::jobs::losses::{FaultPoller, LossAuditor};
use super::jobs::manifest_dedup::ManifestDedup;
use super::jobs::merger::Merger;
use super::jobs::packer::{Packer, PackerConfig};
use super::jobs::quota_counter::QuotaCounter;
use super::jobs::rename_mover::RenameMover;
use super::jobs::saved_sets::SavedSets;
use super::jobs::ticker::Ticker;
use super::reader::{Reader, Storage};
use super::requests::audit::reads::record_queued_reads;
use super::requests::state_version::{poll_version, query_version};
use super::state::audit::AuditState;
use super::state::backup_export::remove_leftovers;
use super::state::bucket_sizes::BucketSizes;
use super::state::command_gate::CommandGate;
use super::state::feed_waiters::FeedWaiters;
use super::state::free_space::FreeSpaceReserve;
use super::state::hints::HintQueue;
use super::state::losses::LossAudit;
use super::state::offsite::OffsiteState;
use super::state::referrals::Referrals;
use super::state::staging::Staging;
use super::volumes::clients::ReadReplicas;
use crate::postgres::database::Postgres;
use crate::postgres::database::shared_content::SharedContentJob;
use crate::postgres::{Address, OpenError};
use crate::store;
use crate::store::{Effort, OpenStoreError, mark_in_postgres};

/// Why a filer failed to start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The local store could not be opened.
    #[error("cannot open the filer's metadata")]
    Store(#[from] OpenStoreError),
    /// The Raft group could not be started.
    #[error("cannot start the filer's Raft group")]
    Consensus(#[from] hay_consensus::StartError),
    /// The database could not be opened.
    #[error(transparent)]
    Postgres(#[from] OpenError),
    /// The metadata is unreadable or has a newer state-machine version.
    #[error("the filer cannot use its metadata: {0}")]
    Metadata(Failure),
    /// The thread that opens the metadata panicked or was cancelled.
    #[error("opening the filer's metadata was aborted: {0}")]
    Interrupted(String),
}

impl StartError {
    /// Describes the damage, if the filer's files are damaged beyond local repair.
    pub fn damage(&self) -> Option<String> {
        match self {
            Self::Consensus(error) => error.damage(),
            Self::Store(OpenStoreError::Layout(store::LayoutError::Lost { path, .. })) => {
                Some(format!("{} is missing", path.display()))
            }
            _ => None,
        }
    }
}

async fn start_group(
    config: &FilerConfig,
    deps: &FilerDeps,
    network: Option<FilerNetwork>,
    machine: Box<dyn StateMachine>,
) -> Result<Group, hay_consensus::StartError> {
    let dir = config.dir.join("raft");
    let configure = |group: GroupConfig| GroupConfig {
        role_dir: Some(config.dir.clone()),
        integrity: config.integrity,
        holds_log: config.offsite.target.is_some(),
        free_space_reserve_bytes: config.free_space_reserve_bytes,
        bootstrap_check: config.bootstrap_check.clone(),
        durability: config.durability,
        segment_bytes: config.log_segment_bytes,
        state_version: config.state_version,
        snapshot_every_entries: config.snapshot_every_entries,
        ..group
    };
    let Some(FilerNetwork { peers, transport }) = network else {
        let standalone_config = GroupConfig::standalone("filer", dir, config.cluster);
        let standalone_config =
            GroupConfig { member: Some(config.member), address: config.address.clone(), ..standalone_config };
        return Group::start(configure(standalone_config), machine, deps.disk.clone()).await;
    };
    let member = GroupConfig::member_of("filer", dir, config.cluster, &config.address, &peers);
    let FilerDeps { disk, clock, random } = deps.clone();
    Group::open(configure(member), machine, GroupDeps { disk, random, clock, transport }).await
}

impl Filer {
    /// Starts a single filer: opens or creates its directory, then starts its Raft group and background jobs.
    pub fn start(config: FilerConfig, deps: FilerDeps) -> BoxFuture<'static, Result<Arc<Self>, StartError>> {
        // Boxing compiles the future once in this crate, instead of in every program that starts a filer.
        Box::pin(Self::open(config, deps, None))
    }

    /// Starts a filer that other filers can reach. Without peers, a new filer bootstraps a group of one and
    /// returns once it is the leader. With peers it returns immediately, and finds them after
    /// [`Filer::group`] is added to the process's [`hay_consensus::RaftEndpoint`]. A formerly single filer
    /// becomes an ordinary member that others can join.
    pub fn join(
        config: FilerConfig,
        deps: FilerDeps,
        network: FilerNetwork,
    ) -> BoxFuture<'static, Result<Arc<Self>, StartError>> {
        Box::pin(Self::open(config, deps, Some(network)))
    }

    async fn open(
        config: FilerConfig,
        deps: FilerDeps,
        network: Option<FilerNetwork>,
    ) -> Result<Arc<Self>, StartError> {
        let (machine, reader) = {
            let (dir, disk) = (config.dir.clone(), deps.disk.clone());
            let cache_bytes = config.cache_size_mb.max(1) * MIB;
            let mode = config.path_index_mode;
            tokio::task::spawn_blocking(move || store::open(&dir, mode, cache_bytes, disk))
                .await
                .map_err(|error| StartError::Interrupted(error.to_string()))??
        };
        let version = reader.query(Effort::Small, query_version(config.state_version)).await;
        // The group replaces corrupt metadata, and the machine then checks the version itself.
        if !reader.is_damaged() {
            version.map_err(StartError::Metadata)?;
        }
        let machine = machine.with_supported_version(config.state_version);
        let group = start_group(&config, &deps, network, Box::new(machine)).await?;
        let reader = reader.reporting_to(group.clone()).with_inline_reads(deps.clock.clone());
        Self::with_backend(config, deps, Backend::Raft(group), Storage::Store(reader)).await
    }

    /// Starts a filer whose metadata is in PostgreSQL. It stores no metadata itself and belongs to no Raft
    /// group. Any number of filers can share the database.
    pub fn on_postgres(
        config: FilerConfig,
        deps: FilerDeps,
        database: Address,
    ) -> BoxFuture<'static, Result<Arc<Self>, StartError>> {
        Self::on_postgres_with(config, deps, database, FailoverConfig::default())
    }

    /// Like [`Filer::on_postgres`], with the settings for a failover. The distributed mode ignores them.
    pub fn on_postgres_with(
        config: FilerConfig,
        deps: FilerDeps,
        database: Address,
        failover: FailoverConfig,
    ) -> BoxFuture<'static, Result<Arc<Self>, StartError>> {
        Box::pin(async move {
            let (dir, disk) = (config.dir.clone(), deps.disk.clone());
            let marked = tokio::task::spawn_blocking(move || mark_in_postgres(&dir, disk.as_ref())).await;
            marked.map_err(|error| StartError::Interrupted(error.to_string()))??;
            let (clock, random) = (deps.clock.clone(), deps.random.clone());
            let postgres =
                Postgres::open(&database, config.cluster, config.durability, &config.address, clock, random)
                    .await?;
            postgres.set_supported_version(config.state_version);
            let version = postgres.query(query_version(config.state_version)).await;
            let version = version.map_err(StartError::Metadata)?;
            if !postgres.is_distributed() {
                failover.enable(&postgres, config.durability).await?;
            }
            // The metadata does not grow on the local disk, so no reserve is needed.
            let config = FilerConfig { free_space_reserve_bytes: 0, ..config };
            let backend = Backend::Postgres(postgres.clone());
            let filer =
                Self::with_backend(config, deps, backend, Storage::Postgres(postgres.clone())).await?;
            filer.core.cache_version(version);
            if !postgres.is_distributed() {
                filer.start_job(SharedContentJob::new(postgres.clone()));
                if let Some(masters) = failover.masters {
                    let task = share_marks(masters, postgres.failover.marks.clone(), filer.stop.subscribe());
                    filer.tasks.lock().push(tokio::spawn(task));
                }
            }
            let weak = Arc::downgrade(&filer);
            postgres.publish_job_report(move || {
                weak.upgrade().map(|filer| filer.own_job_report().encode()).unwrap_or_default()
            });
            filer.tasks.lock().push(tokio::spawn(postgres.maintain_lease(filer.stop.subscribe())));
            Ok(filer)
        })
    }

    async fn with_backend(
        config: FilerConfig,
        deps: FilerDeps,
        backend: Backend,
        rows: Storage,
    ) -> Result<Arc<Self>, StartError> {
        let FilerDeps { disk, clock, random } = deps;
        if config.dedup_across_tenants {
            tracing::warn!(
                "cross-tenant deduplication is enabled; upload latency reveals which contents other tenants store"
            );
        }
        let reserve = FreeSpaceReserve::new(disk, config.dir.clone(), config.free_space_reserve_bytes);
        let core = Arc::new(Core {
            reader: Reader::new(rows, &backend, clock.clone()),
            command_gate: CommandGate::new(&backend, &clock),
            activity: Arc::default(),
            feed_waiters: FeedWaiters::new(clock.clone()),
            backend,
            clock,
            random,
            reserve,
            ticked: AtomicBool::new(false),
            drain_wakeup: Notify::new(),
            gc_status: Mutex::default(),
            conversion_leases: Default::default(),
            merge_status: Mutex::default(),
            check_totals: Mutex::default(),
            rename_wakeup: Notify::new(),
            state_version: config.state_version,
            active_version_cache: watch::Sender::new(0),
            changes_retention: config.changes_retention,
            dedup_across_tenants: config.dedup_across_tenants,
            audit_state: AuditState::new(config.audit_retention),
            usage_retention: config.usage_retention,
            backup: Mutex::default(),
            backup_wakeup: Notify::new(),
            volume_clients: Mutex::default(),
            staging: Staging::default(),
            offsite: OffsiteState::new(config.offsite.clone()),
            hint_queue: HintQueue::default(),
            referrals: Referrals::default(),
            bucket_sizes: BucketSizes::new(),
            loss_audit: LossAudit::default(),
        });
        let (blocking_core, dir) = (core.clone(), config.dir.clone());
        let prepare = move || {
            remove_leftovers(&dir);
            blocking_core.reserve.measure();
        };
        tokio::task::spawn_blocking(prepare)
            .await
            .map_err(|error| StartError::Interrupted(error.to_string()))?;
        let (jobs, stop) = (JobBoard::new(core.clock.clone()), watch::Sender::new(false));
        let awaits_administrator = false.into();
        let filer =
            Arc::new(Self { core, config, jobs, stop, tasks: Mutex::default(), awaits_administrator });
        filer.start_metadata_jobs();
        Ok(filer)
    }

    /// Starts the background work that needs no volume servers.
    fn start_metadata_jobs(&self) {
        let core = || self.core.clone();
        self.spawn_until_stop(poll_version(core()));
        self.start_job_at_once(Ticker::new(core()));
        self.start_job(Drainer::new(core()));
        self.start_job(RenameMover::new(core()));
        self.start_job(QuotaCounter::new(core()));
        self.start_job(SizeScanner(core()));
        self.start_job(SavedSets::new(core(), self.config.applies_lifecycle));
        self.start_job(ManifestDedup::new(core()));
        self.start_job(HintRefresher::new(core()));
        self.spawn_until_stop(receive_hints(core()));
        if self.config.applies_lifecycle {
            self.start_job(Lifecycle::new(core(), self.config.s3_lifecycle_day));
        }
        self.start_job(FeedPoller::new(core()));
        self.start_job(FeedExpiry::new(core()));
        self.start_job(DenialWriter::new(core()));
        self.start_job(ChargingJob::new(core()));
        self.start_job(BackupExporter::new(core(), self.config.dir.clone()));
        self.start_job_at_once(FreeSpaceCheck::new(core()));
        if let Storage::Store(store) = &self.core.reader.rows {
            self.start_job(DeletedRows { core: core(), store: store.clone() });
        }
        self.spawn_until_stop(record_queued_reads(core()));
    }

    /// Starts the garbage collector, which stops with the filer.
    pub fn collect(&self, config: CollectorConfig) {
        self.core.gc_status.lock().gc_grace = Some(config.gc_grace);
        self.core.volume_clients.lock().needles = Some(config.needles.clone());
        self.start_job(Collector::new(self.core.clone(), config));
    }

    /// Starts the deduplication job, with `interval` between scans. It stops with the filer.
    pub fn merge(&self, replicas: Arc<dyn ReadReplicas>, interval: Duration) {
        self.core.volume_clients.lock().replicas = Some(replicas.clone());
        self.start_job(Merger::new(self.core.clone(), replicas, interval));
    }

    /// Starts the jobs that keep the record of losses. They stop with the filer.
    pub fn audit_losses(&self, replicas: Arc<dyn ReadReplicas>) {
        self.core.loss_audit.started_at.get_or_init(|| self.core.clock.monotonic());
        self.core.loss_audit.replicas.get_or_init(|| replicas.clone());
        self.start_job(FaultPoller::new(self.core.clone(), replicas.clone()));
        self.start_job(LossAuditor::new(self.core.clone(), replicas));
    }

    /// Starts the packer, which moves small contents from the metadata to volumes. It stops with the filer.
    pub fn pack(&self, config: PackerConfig) {
        self.start_job(Packer::new(self.core.clone(), config));
    }
}
