//! Master startup.

use std::sync::Arc;

use futures::future::BoxFuture;
use hay_common::random::SystemRandom;
use hay_consensus::{Group, GroupConfig, GroupDeps};

use crate::config::{MasterConfig, MasterDeps, MasterNetwork};
use crate::core::MasterCore;
use crate::error::StartError;
use crate::limits::RECOVERY_COPY_RESERVE_BYTES;
use crate::machine::Machine;
use crate::planner::Planner;
use crate::standalone_id::load_or_create;

/// Starts masters.
pub struct Master;

impl Master {
    /// Opens or creates a standalone master in `config.dir`, and waits until it is the leader.
    ///
    /// # Errors
    /// See [`StartError`].
    pub fn start(
        config: MasterConfig,
        deps: MasterDeps,
    ) -> BoxFuture<'static, Result<Arc<MasterCore>, StartError>> {
        // Box the future, so that it is compiled once in this crate instead of in every crate that calls it.
        Box::pin(Self::start_standalone(config, deps))
    }

    async fn start_standalone(config: MasterConfig, deps: MasterDeps) -> Result<Arc<MasterCore>, StartError> {
        let (machine, shared) = Machine::new(deps.disk.clone());
        let group_config = GroupConfig {
            address: config.address.clone(),
            ..with_master_settings(
                &config,
                GroupConfig::standalone("master", &config.dir, deps.key.cluster()),
            )
        };
        let (disk, random) = (deps.disk.clone(), SystemRandom::shared().map_err(StartError::Random)?);
        let group = Group::start(group_config, Box::new(machine), deps.disk.clone()).await?;
        let core = MasterCore::new(&config, deps, shared, group);
        core.standalone_id.get_or_init(|| load_or_create(disk.as_ref(), &config.dir, random.as_ref()));
        if let Err(error) = core.configure().await {
            core.shutdown().await;
            return Err(error.into());
        }
        start_planner(&core);
        Ok(core)
    }

    /// Opens or creates a master that other masters can reach. Without other peers, it bootstraps a group
    /// alone and returns once it is the leader. With peers, it returns immediately. Add [`MasterCore::group`]
    /// to the process's [`hay_consensus::RaftEndpoint`] so that the masters can find each other.
    ///
    /// # Errors
    /// See [`StartError`].
    pub fn join(
        config: MasterConfig,
        deps: MasterDeps,
        network: MasterNetwork,
    ) -> BoxFuture<'static, Result<Arc<MasterCore>, StartError>> {
        Box::pin(Self::open_member(config, deps, network))
    }

    async fn open_member(
        config: MasterConfig,
        deps: MasterDeps,
        network: MasterNetwork,
    ) -> Result<Arc<MasterCore>, StartError> {
        let (machine, shared) = Machine::new(deps.disk.clone());
        let MasterNetwork { peers, random, transport } = network;
        let cluster = deps.key.cluster();
        let group_config = GroupConfig::member_of("master", &config.dir, cluster, &config.address, &peers);
        let group_deps = GroupDeps { disk: deps.disk.clone(), random, clock: deps.clock.clone(), transport };
        let group =
            Group::open(with_master_settings(&config, group_config), Box::new(machine), group_deps).await?;
        let core = MasterCore::new(&config, deps, shared, group);
        start_planner(&core);
        Ok(core)
    }
}

fn with_master_settings(config: &MasterConfig, group: GroupConfig) -> GroupConfig {
    let snapshot_every_entries = config.snapshot_every_entries;
    let (election_min, election_max) = config.election.unwrap_or((group.election_min, group.election_max));
    let durability = config.durability;
    GroupConfig {
        durability,
        snapshot_every_entries,
        election_min,
        election_max,
        integrity: config.integrity,
        free_space_reserve_bytes: RECOVERY_COPY_RESERVE_BYTES,
        ..group
    }
}

fn start_planner(core: &Arc<MasterCore>) {
    let job = core.job_board.run(Planner::new(core.clone()), core.closing.subscribe());
    *core.planner_task.lock() = Some(tokio::spawn(job));
}
