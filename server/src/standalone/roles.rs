//! Starts the four roles in one process, connected by direct calls.

use std::sync::Arc;

use anyhow::Context;
use hay_cluster_client::{FilerClient, MasterClient, Remover, ReplicaReader, VolumeClient, Writer};
use hay_common::ids::NodeId;
use hay_common::tiers::{Tier, TieringPolicy};
use hay_filer::{CollectorConfig, Filer, FilerConfig, FilerDeps, PackerConfig, TokenHash};
use hay_gateway::{Gateway, GatewayConfig, GatewayDeps, Listeners, ReadyCheck, S3Config};
use hay_master::plan::Policy;
use hay_master::{Master, MasterConfig, MasterCore, MasterDeps};
use hay_rpc::{Guard, Peer, ReadOnly, Role, direct_filer, direct_master};
use tokio_util::sync::CancellationToken;

use super::args::Args;
use super::environment::Environment;
use super::read_ports::ReadPorts;
use super::{redundancy, volumes};
use crate::directory::{DataDirectory, FIRST_TENANT, SPILL_SUBDIR, free_space_reserve};
use crate::empty_metadata::{EmptyMetadataGuard, MetadataLocation};
use crate::roles::listen::Serving;
use crate::tiers::{Layout, Tiers, VolumeServers};

/// The running roles.
pub struct Roles {
    gateway: Gateway,
    master_client: MasterClient,
    filer_client: FilerClient,
    filer: Arc<Filer>,
    volumes: VolumeServers,
    master: Arc<MasterCore>,
    read_ports: Vec<Serving>,
}

impl Roles {
    /// Starts the master, volume servers, filer and gateway in dependency order. Registers the
    /// administrator's token if it `is_new` or no tenant exists yet.
    pub async fn start(
        args: &Args,
        directory: &DataDirectory,
        env: Environment,
        listeners: Listeners,
        token: TokenHash,
        is_new: bool,
    ) -> anyhow::Result<Self> {
        let cluster = env.key.cluster();
        let disk = env.disk.as_ref();
        let node_id = NodeId::from_random(env.random.u128());
        let guard = Arc::new(Guard::new(&env.key, env.clock.clone()));

        let engine = args.filer.path_index_mode.embedded();
        let mut offsite = args.offsite.config(engine.is_none(), &env.key, &env.clock, &env.random)?;
        offsite.begins_empty = args.filer.begin_empty;
        offsite.is_past_state = args.is_past_state;
        offsite.own_key = Some(crate::key_origin::own_key(disk, directory, &env.key)?);
        offsite.directory_identity = crate::copies::directory_identity(directory.path(), env.random.as_ref());
        // Adding tiers cannot be undone, so check first that the filer will accept the metadata engine.
        if let Some(mode) = args.filer.embedded_mode()? {
            hay_filer::store::check_mode(&directory.path().join("filer"), mode, disk)
                .context("cannot start the filer")?;
        }
        let shared = volumes::shared_config(args, &env);
        let mut tiers = args.resolved_tiers(directory.path())?;
        tiers.lacks_metadata = engine.is_some()
            && directory.is_new()
            && !args.filer.begin_empty
            && disk.file_len(&directory.join("filer/raft"))?.is_none();
        let layout = Layout::prepare(&tiers, directory, &shared).await?;
        let ports = ReadPorts::bind(args.listen, &args.process.tls, layout.directories().len(), &env).await?;
        let master = start_master(args, args.tiering.policy()?, Some(&tiers), directory, &env).await?;
        let volumes = volumes::start(layout, &shared, &guard, &master, &ports).await?;
        let read_ports = ports.serve(&master, &volumes, &guard);
        let as_gateway = Peer { role: Role::Gateway, node: node_id };
        let peers = volumes::peers(volumes.slots(), &guard, as_gateway);

        let as_filer = Peer { role: Role::Filer, node: node_id };
        let masters = direct_master(master.clone(), guard.clone(), as_filer);
        let empty_metadata_guard = EmptyMetadataGuard {
            masters: masters.clone(),
            clock: env.clock.clone(),
            random: env.random.clone(),
            metadata: if engine.is_some() {
                MetadataLocation::Standalone
            } else {
                MetadataLocation::Postgres
            },
            // Nothing can have been stored before the first start has completed.
            skip_check: args.filer.begin_empty || directory.is_new(),
            wait_reason: Arc::default(),
        };
        let dir = empty_metadata_guard.check_directory(directory, disk, args.filer.begin_empty).await?;
        let reserve_bytes = free_space_reserve(disk, &dir, args.storage.free_space_reserve)?;
        let filer_config = FilerConfig {
            address: volumes::IN_PROCESS.to_owned(),
            bootstrap_check: empty_metadata_guard.bootstrap_check(),
            durability: args.data.durability.into(),
            free_space_reserve_bytes: reserve_bytes,
            integrity: args.integrity.config(),
            offsite,
            applies_lifecycle: !args.is_past_state,
            ..args.filer.config(&dir, cluster)?
        };
        let deps = FilerDeps { disk: env.disk.clone(), clock: env.clock.clone(), random: env.random.clone() };
        let filer = match engine {
            None => {
                let database = args
                    .filer
                    .postgres
                    .address(false)?
                    .distributed(args.filer.path_index_mode.is_distributed());
                empty_metadata_guard.check_database(&database).await.context("cannot start the filer")?;
                let failover = args.filer.on_lost_commits.config(masters.clone());
                Filer::on_postgres_with(filer_config, deps, database, failover)
            }
            Some(_) => Filer::start(filer_config, deps),
        };
        let filer = filer.await.context("cannot start the filer")?;
        filer.check_commits().context("cannot start the filer")?;
        let is_registered = match filer.bootstrap_once(FIRST_TENANT, token, is_new).await {
            // The start must continue, so that the filer can recover or serve the readable rows.
            Err(_) if !is_new && filer.group_status().integrity.damage.is_some() => true,
            checked => checked.context("cannot create the first tenant")?,
        };
        if !is_registered {
            tracing::warn!(
                "the token in credentials.toml is revoked or was never registered; move the file away and start \
                 once with --new-token"
            );
        }
        let filer_peers = volumes::peers(volumes.slots(), &guard, as_filer);
        let replicas = Arc::new(ReplicaReader::new(masters.clone(), filer_peers.clone()));
        filer.merge(replicas.clone(), args.filer.merge_every);
        filer.audit_losses(replicas.clone());
        let needles = Arc::new(Remover::new(masters.clone(), filer_peers.clone()));
        filer.collect(CollectorConfig { gc_grace: args.filer.gc_grace, ..CollectorConfig::new(needles) });
        let lease_client = MasterClient::start(masters, env.clock.clone(), env.random.clone());
        let needles = Writer::new(lease_client.clone(), VolumeClient::new(filer_peers), env.random.clone());
        if !args.is_past_state {
            if filer.has_unfetched_contents().await == Ok(true) {
                super::surviving::adopt(&master, &volumes).await;
            }
            filer.consolidate(replicas.clone(), needles.clone(), args.filer.gc_grace);
            filer.record_own_key().await;
            filer.ship(lease_client, replicas, needles.clone());
            filer.deliver_events(env.key.clone());
            filer.reencrypt_secrets(&env.key);
        }
        filer.pack(PackerConfig { stage_bytes_max: args.filer.stage_max, needles: Arc::new(needles) });

        let master_client = MasterClient::start(
            direct_master(master.clone(), guard.clone(), as_gateway),
            env.clock.clone(),
            env.random.clone(),
        );
        let filer_client = FilerClient::new(
            match args.is_past_state {
                true => direct_filer(ReadOnly::wrap(filer.clone()), guard, as_gateway),
                false => direct_filer(filer.clone(), guard, as_gateway),
            },
            env.clock.clone(),
            env.random.clone(),
        );
        let deps = GatewayDeps {
            filer: filer_client.clone(),
            master: master_client.clone(),
            volumes: VolumeClient::new(peers),
            disk: env.disk,
            clock: env.clock,
            random: env.random,
            key: env.key,
            metrics: env.metrics,
            ready: ready_checks(&master, &volumes, &filer),
        };
        redundancy::warn_if_unfit(&tiers, &master);
        let s3 = prepare_s3(args, directory, &filer, &deps, token).await?;
        let config = GatewayConfig {
            // The spill directory holds only temporary data, so it skips the check for lost role directories.
            spill_dir: Some(directory.join("gateway").join(SPILL_SUBDIR)),
            free_space_reserve_bytes: reserve_bytes,
            backups: redundancy::backup_schedule(args, &tiers, &master)?,
            s3,
            ..args.gateway.config(&deps.clock)?
        };
        let gateway = Gateway::start(config, deps, listeners, CancellationToken::new())
            .await
            .context("cannot start the gateway")?;
        Ok(Self { gateway, master_client, filer_client, filer, volumes, master, read_ports })
    }

    /// The gateway's client of the filer.
    pub fn filer_client(&self) -> &FilerClient {
        &self.filer_client
    }

    /// Reports the roles in the metrics until the process exits, and returns their readiness check.
    pub(super) fn observe(&self) -> crate::roles::operations::Ready {
        ["master", "volume server", "filer", "gateway"].into_iter().for_each(crate::gauges::publish_role);
        let (group, filer) = (self.master.group().clone(), self.filer.clone());
        crate::gauges::watch_group("master", move || group.status());
        crate::gauges::watch_group("filer", move || filer.group_status());
        let (master, volumes, filer) = (self.master.clone(), self.volumes.clone(), self.filer.clone());
        Arc::new(move || master.ready().and_then(|()| volumes.ready()).and_then(|()| filer.ready()))
    }

    pub(super) fn traffic_check(&self) -> crate::roles::operations::Purpose {
        crate::roles::operations::Purpose::Traffic(self.gateway.traffic_check())
    }

    /// Resolves with the damage when a restart can repair the master's or the filer's metadata.
    pub(super) async fn damaged(&self) -> String {
        tokio::select! {
            damage = self.master.group().wait_damaged() => damage,
            damage = crate::restart::wait_damaged(self.filer.group()) => damage,
        }
    }

    /// Resolves with a description of the failure when any role stops working.
    pub async fn exited(&self) -> &'static str {
        tokio::select! {
            () = self.master.group().wait_stopped() => "the master's Raft log has stopped",
            () = self.filer.stopped() => "the filer's Raft log has stopped",
            () = self.volumes.exited() => "a volume server task has stopped unexpectedly",
        }
    }

    /// Makes the master and the filer snapshot their current state.
    pub async fn snapshots(&self) -> anyhow::Result<()> {
        for group in [Some(self.master.group()), self.filer.group()].into_iter().flatten() {
            group.fresh_snapshot().await?;
        }
        Ok(())
    }

    /// Stops the roles from the gateway inwards, so that requests in flight can still reach the roles they
    /// need.
    pub async fn shutdown(self) {
        tokio::join!(self.gateway.shutdown(), ReadPorts::stop(self.read_ports));
        self.master_client.shutdown().await;
        if let Err(error) = self.filer.shutdown().await {
            tracing::error!(%error, "filer shutdown failed; the next start will recover");
        }
        self.volumes.shutdown().await;
        self.master.shutdown().await;
    }
}

/// Creates the configured keys and buckets, and returns the settings of the S3 API. Damaged metadata must not stop
/// the start, because only a running filer can recover.
async fn prepare_s3(
    args: &Args,
    directory: &DataDirectory,
    filer: &Filer,
    deps: &GatewayDeps,
    token: TokenHash,
) -> anyhow::Result<S3Config> {
    let is_damaged = || filer.group_status().integrity.damage.is_some();
    if !args.is_past_state && !is_damaged() {
        args.gateway.s3.initial_setup()?.apply(deps, token).await?;
    }
    let mut config = args.gateway.s3.config();
    if let Some(drop_in) = &args.drop_in {
        match drop_in.apply(&mut config, directory, deps, token).await {
            Err(error) if is_damaged() => tracing::warn!(%error, "root credentials are not usable"),
            applied => applied?,
        }
    }
    Ok(config)
}

pub(super) async fn start_master(
    args: &Args,
    tiering: Option<TieringPolicy>,
    tiers: Option<&Tiers>,
    directory: &DataDirectory,
    env: &Environment,
) -> anyhow::Result<Arc<MasterCore>> {
    let config = MasterConfig {
        durability: args.data.durability.into(),
        replicas: args.master.replicas.or((!directory.is_multi_disk()).then_some(1)),
        initial_replicas: tiers.and_then(redundancy::initial_replicas),
        replicas_min: redundancy::replicas_min(args, directory),
        tiering,
        integrity: args.integrity.config(),
        policy: Policy {
            is_standalone: true,
            has_sole_warm_directory: tiers.is_some_and(|tiers| tiers.count(Tier::Warm) == 1),
            ..args.master.healing.policy()
        },
        ..MasterConfig::standalone(directory.role_dir(env.disk.as_ref(), "master")?)
    };
    let deps = MasterDeps { disk: env.disk.clone(), clock: env.clock.clone(), key: env.key.clone() };
    Master::start(config, deps).await.context("cannot start the master")
}

fn ready_checks(
    master: &Arc<MasterCore>,
    volumes: &VolumeServers,
    filer: &Arc<Filer>,
) -> Vec<(String, ReadyCheck)> {
    fn check(
        role: &str,
        ready: impl Fn() -> Result<(), String> + Send + Sync + 'static,
    ) -> (String, ReadyCheck) {
        let check: ReadyCheck = Arc::new(move || Box::pin(std::future::ready(ready())));
        (role.to_owned(), check)
    }
    let (master, volumes, filer) = (master.clone(), volumes.clone(), filer.clone());
    vec![
        check("master", move || master.ready()),
        check("volume server", move || volumes.ready()),
        check("filer", move || filer.ready()),
    ]
}
