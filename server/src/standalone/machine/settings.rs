//! Derives the settings of the four roles from those of `hay server --peers`.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use hay_common::limits::COMPACT_GARBAGE_PERCENT;
use hay_common::tiers::Tier;

use crate::limits::CLUSTER_REPLICAS;
use crate::machine_address::{MachineAddress, PortOffset};
use crate::roles::flags::{ProcessFlags, ServiceFlags, StorageFlags};
use crate::roles::{FilerArgs, GatewayArgs, MasterArgs, VolumeServerArgs};
use crate::standalone::args::Args;
use crate::tiers::FailureDomain;

pub(super) struct Settings<'a> {
    pub args: &'a Args,
    pub address: MachineAddress,
    pub listen_ip: IpAddr,
}

impl Settings<'_> {
    /// Whether the machine runs a master and a filer.
    pub fn is_peer(&self) -> bool {
        self.args.cluster.peers.contains(&self.address)
    }

    fn listen(&self, offset: PortOffset) -> SocketAddr {
        SocketAddr::new(self.listen_ip, self.address.port(offset))
    }

    pub fn peers(&self, offset: PortOffset) -> Vec<String> {
        self.args.cluster.peers.iter().map(|peer| peer.of(offset)).collect()
    }

    pub fn process(&self) -> ProcessFlags {
        let (args, cluster) = (self.args, &self.args.cluster);
        ProcessFlags {
            config: None,
            cluster_key: cluster.cluster_key.clone().unwrap_or_else(|| args.dir.join("cluster.key")),
            operations: args.operations,
            insecure_no_tls: cluster.insecure_no_tls,
            workers: args.workers,
            log_format: args.log_format,
            traces: args.traces.clone(),
            tls: cluster.tls.clone(),
        }
    }

    fn service(&self, offset: PortOffset) -> ServiceFlags {
        ServiceFlags {
            dir: self.args.dir.clone(),
            advertise: Some(self.address.of(offset)),
            durability: self.args.durability,
        }
    }

    fn storage(&self) -> StorageFlags {
        StorageFlags { free_space_reserve: self.args.free_space_reserve }
    }

    pub fn master(&self) -> MasterArgs {
        let args = self.args;
        MasterArgs {
            listen: self.listen(PortOffset::Master),
            peers: self.peers(PortOffset::Master),
            replicas: args.replicas,
            initial_replicas: Some(CLUSTER_REPLICAS),
            replicas_min: args.cluster.replicas_min,
            integrity: args.integrity.clone(),
            service: self.service(PortOffset::Master),
            process: self.process(),
            healing: args.cluster.healing.clone(),
            tiering: args.tiering.as_ref().clone(),
        }
    }

    pub fn volume_server(&self) -> VolumeServerArgs {
        let (args, cluster) = (self.args, &self.args.cluster);
        VolumeServerArgs {
            listen: self.listen(PortOffset::Hot),
            masters: self.peers(PortOffset::Master),
            host: Some(cluster.host.clone().unwrap_or_else(|| self.address.host().to_owned())),
            failure_domain: FailureDomain::Host,
            rack: cluster.rack.clone().unwrap_or_default(),
            zone: cluster.zone.clone().unwrap_or_default(),
            tier: Tier::Hot.name().to_owned(),
            scrub_every: args.scrub_every,
            compact_garbage: COMPACT_GARBAGE_PERCENT,
            background_rate: args.background_rate,
            needle_index: args.needle_index,
            index_cache_mb: args.index_cache_mb,
            service: self.service(PortOffset::Hot),
            storage: self.storage(),
            process: self.process(),
            tiers: args.tiers.clone(),
            warm_listen: (!args.tiers.warm_dir.is_empty()).then(|| self.listen(PortOffset::Warm)),
            cold_listen: args.tiers.cold_url.is_some().then(|| self.listen(PortOffset::Cold)),
            coded_listen: Some(self.listen(PortOffset::Coded)),
            draining_listen: Some(self.listen(PortOffset::Draining)),
            shares_process: true,
            erasure: args.tiering.erasure.unwrap_or_default(),
            buckets: args.offsite.access.buckets,
        }
    }

    /// `client_settings` are the gateway's URL and CA file, for the credentials file.
    pub fn filer(&self, client_settings: (String, Option<PathBuf>)) -> FilerArgs {
        let (args, (gateway, gateway_ca_file)) = (self.args, client_settings);
        let has_group = args.path_index_mode.embedded().is_some();
        FilerArgs {
            listen: self.listen(PortOffset::Filer),
            masters: self.peers(PortOffset::Master),
            gc_grace: args.gc_grace,
            merge_every: args.merge_every,
            dedup_across_tenants: args.dedup_across_tenants,
            changes_retention: args.changes_retention,
            deprecated_changes_retention: None,
            audit_retention: args.audit_retention,
            deprecated_audit_retention: None,
            usage_retention: args.usage_retention,
            deprecated_usage_retention: None,
            s3_lifecycle_day: args.s3_lifecycle_day,
            stage_max: args.stage_max,
            peers: if has_group { self.peers(PortOffset::Filer) } else { Vec::new() },
            gateway,
            gateway_ca_file,
            path_index_mode: args.path_index_mode,
            path_index_layout: args.path_index_layout,
            cache_size_mb: args.cache_size_mb,
            postgres: args.postgres.clone(),
            on_lost_commits: args.on_lost_commits,
            snapshot_every: args.snapshot_every,
            new_token: args.new_token,
            begin_empty: args.begin_empty,
            integrity: args.integrity.clone(),
            service: self.service(PortOffset::Filer),
            storage: self.storage(),
            process: self.process(),
            offsite: args.offsite.clone(),
        }
    }

    pub fn gateway(&self, reserve_bytes: u64) -> GatewayArgs {
        let args = self.args;
        GatewayArgs {
            http: args.http,
            https: args.https.clone(),
            cors: args.cors.clone(),
            proxies: args.proxies.clone(),
            records: args.records.clone(),
            s3: args.s3.clone(),
            masters: self.peers(PortOffset::Master),
            filers: self.peers(PortOffset::Filer),
            restored_dir: None,
            compress: args.compress,
            spill_dir: Some(args.dir.join("gateway")),
            deprecated_spill_dir: None,
            free_space_reserve: reserve_bytes,
            read_cache_mb: args.cluster.read_cache_mb,
            backups: args.backups.clone(),
            oidc: args.oidc.clone(),
            master_key: args.master_key.clone(),
            lost_master_keys: args.lost_master_keys.clone(),
            process: self.process(),
            weights: args.weights.clone(),
        }
    }
}
