//! The filer service: startup, request handling, background jobs and shutdown.

mod across;
mod agreement;
mod alone;
mod audit;
mod background;
pub(crate) mod backup;
mod bootstrap;
mod carry;
mod charging;
mod collector;
mod config;
mod conversion;
pub(crate) mod core;
pub(crate) mod encryption;
mod feed;
mod folding;
mod log;
mod merger;
mod packer;
pub(crate) mod people;
pub(crate) mod permissions;
mod quiet;
mod reconciler;
mod restored;
mod shares;
mod space;
mod status;
mod telling;
#[cfg(test)]
mod tests;
mod turns;
mod unjoined;
pub(crate) mod uploads;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8};

use futures::future::BoxFuture;
use hay_common::error::Failure;
use hay_common::limits::MIB;
use hay_consensus::{Group, GroupConfig, GroupDeps, StateMachine};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;

pub use self::alone::go_on_alone;
pub(crate) use self::collector::Collecting;
pub use self::collector::{CollectorConfig, RemoveNeedles, Removed};
pub use self::config::{CACHE_SIZE_MB_DEFAULT, FilerConfig, FilerDeps, FilerNetwork, PathIndexMode};
pub use self::conversion::{ConversionError, Progress, from_postgres, into_postgres};
use self::core::Core;
use self::log::{Log, Reader, Source};
pub use self::merger::ReadReplicas;
pub(crate) use self::packer::Stage;
pub use self::packer::{PackerConfig, StoreNeedles};
pub use self::restored::note_restored;
use self::space::Reserve;
use crate::postgres::{Address, OpenError, Postgres};
use crate::store::{self, Effort, OpenStoreError, note_postgres};

/// Why a filer failed to start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The local store could not be opened.
    #[error("the filer's metadata did not open")]
    Store(#[from] OpenStoreError),
    /// The Raft group could not be started.
    #[error("the filer's log did not start")]
    Consensus(#[from] hay_consensus::StartError),
    /// The database could not be opened.
    #[error(transparent)]
    Postgres(#[from] OpenError),
    /// The metadata is unreadable or has a newer state-machine version.
    #[error("the filer can't work on its metadata: {0}")]
    Metadata(Failure),
    /// The thread that opens the metadata panicked or was cancelled.
    #[error("opening the filer's metadata ended early: {0}")]
    Interrupted(String),
}

/// A running filer. It implements the gRPC `Filer` trait (see `grpc`).
pub struct Filer {
    pub(crate) core: Arc<Core>,
    pub(crate) config: FilerConfig,
    stop: watch::Sender<bool>,
    tasks: Mutex<Vec<JoinHandle<()>>>,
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
        let in_use = reader.query(Effort::Small, agreement::look(config.state_version)).await;
        in_use.map_err(StartError::Metadata)?;
        let machine = machine.knowing(config.state_version);
        let group = start_group(&config, &deps, network, Box::new(machine)).await?;
        Self::over(config, deps, Log::Group(group), Source::Store(reader)).await
    }

    /// Starts a filer whose metadata is in PostgreSQL. It stores no metadata itself and belongs to no Raft
    /// group. Any number of filers can share the database.
    pub fn on_postgres(
        config: FilerConfig,
        deps: FilerDeps,
        database: Address,
    ) -> BoxFuture<'static, Result<Arc<Self>, StartError>> {
        Box::pin(async move {
            let (dir, disk) = (config.dir.clone(), deps.disk.clone());
            let noted = tokio::task::spawn_blocking(move || note_postgres(&dir, disk.as_ref())).await;
            noted.map_err(|ended| StartError::Interrupted(ended.to_string()))??;
            let time = (deps.clock.clone(), deps.random.clone());
            let postgres =
                Postgres::open(&database, config.cluster, config.durability, &config.address, time).await?;
            postgres.know(config.state_version);
            let in_use = postgres.query(agreement::look(config.state_version)).await;
            in_use.map_err(StartError::Metadata)?;
            // The metadata does not grow on the local disk, so no reserve is needed.
            let config = FilerConfig { free_space_reserve_bytes: 0, ..config };
            let log = Log::Postgres(postgres.clone());
            let filer = Self::over(config, deps, log, Source::Postgres(postgres.clone())).await?;
            let index =
                background::until_stop(filer.stop.subscribe(), postgres.clone().maintain_shared_index());
            filer.tasks.lock().push(tokio::spawn(index));
            filer.tasks.lock().push(tokio::spawn(postgres.attend(filer.stop.subscribe())));
            Ok(filer)
        })
    }

    async fn over(
        config: FilerConfig,
        deps: FilerDeps,
        group: Log,
        rows: Source,
    ) -> Result<Arc<Self>, StartError> {
        let FilerDeps { disk, clock, random } = deps;
        if config.dedup_across_tenants {
            tracing::warn!(
                "tenants count on each other's contents: each can tell by the time of a PUT what others have"
            );
        }
        let reserve = Reserve::of(disk, config.dir.clone(), config.free_space_reserve_bytes);
        let core = Arc::new(Core {
            group,
            reader: Reader { rows, clock: clock.clone() },
            clock,
            random,
            reserve,
            ticked: AtomicBool::new(false),
            to_drain: Notify::new(),
            collecting: Mutex::default(),
            merging: Mutex::default(),
            reconciling: Mutex::default(),
            to_carry: Notify::new(),
            renames: turns::Turns::default(),
            state_version: config.state_version,
            agreed: AtomicU8::new(0),
            changes_kept: config.changes_kept,
            dedup_across_tenants: config.dedup_across_tenants,
            auditing: audit::Auditing::keeping(config.audit_kept),
            usage_kept: config.usage_kept,
            quiet: quiet::Quiet::default(),
            backup: Mutex::default(),
            reach: Mutex::default(),
            stage: Stage::default(),
        });
        let (first_look, dir) = (core.clone(), config.dir.clone());
        let look = move || {
            backup::remove_leftovers(&dir);
            first_look.reserve.look();
        };
        tokio::task::spawn_blocking(look)
            .await
            .map_err(|error| StartError::Interrupted(error.to_string()))?;
        let (stop, stopped) = watch::channel(false);
        let tasks = background::start(&core, &stopped);
        Ok(Arc::new(Self { core, config, stop, tasks: Mutex::new(tasks) }))
    }

    /// Returns the Raft group, for the peer endpoint and for membership changes. Returns `None` on
    /// PostgreSQL.
    pub fn group(&self) -> Option<&Group> {
        match &self.core.group {
            Log::Group(group) => Some(group),
            Log::Postgres(_) => None,
        }
    }

    /// Returns the leader's address, if known.
    pub fn leader_address(&self) -> Option<String> {
        self.core.group.leader_address()
    }

    /// Waits until the Raft group has stopped for any reason. The filer can then no longer read or write.
    pub async fn gone(&self) {
        self.core.group.gone().await;
    }

    /// Finishes the work in flight and stops the filer.
    ///
    /// # Errors
    /// Returns `unavailable` if the log did not shut down cleanly. The filer has stopped regardless.
    pub async fn shutdown(&self) -> Result<(), Failure> {
        self.stop.send_replace(true);
        let tasks = std::mem::take(&mut *self.tasks.lock());
        for task in tasks {
            if let Err(error) = task.await {
                tracing::warn!(%error, "a background task of the filer ended badly");
            }
        }
        self.core.note_last_denials().await;
        self.core.group.shutdown().await
    }
}

async fn start_group(
    config: &FilerConfig,
    deps: &FilerDeps,
    network: Option<FilerNetwork>,
    machine: Box<dyn StateMachine>,
) -> Result<Group, hay_consensus::StartError> {
    let dir = config.dir.join("raft");
    let sized = |group: GroupConfig| GroupConfig {
        bootstrap_check: config.bootstrap_check.clone(),
        durability: config.durability,
        segment_bytes: config.log_segment_bytes,
        state_version: config.state_version,
        snapshot_every_entries: config.snapshot_every_entries,
        ..group
    };
    let Some(FilerNetwork { peers, transport }) = network else {
        let sole = GroupConfig::sole("filer", dir, config.cluster);
        let sole = GroupConfig { member: Some(config.member), address: config.address.clone(), ..sole };
        return Group::start(sized(sole), machine, deps.disk.clone()).await;
    };
    let member = GroupConfig::member_of("filer", dir, config.cluster, &config.address, &peers);
    let FilerDeps { disk, clock, random } = deps.clone();
    Group::open(sized(member), machine, GroupDeps { disk, random, clock, transport }).await
}
