//! Derives the settings of the four roles from those of `hay server --peers`.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use hay_cluster_client::machine_address::{MachineAddress, PortOffset};
use hay_common::limits::COMPACT_GARBAGE_PERCENT;
use hay_common::tiers::Tier;

use crate::limits::CLUSTER_REPLICAS;
use crate::roles::flags::{ClusterKeyFlag, ServiceFlags};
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

    pub fn key(&self) -> ClusterKeyFlag {
        let given = self.args.cluster.cluster_key.clone();
        ClusterKeyFlag { cluster_key: given.unwrap_or_else(|| self.args.data.dir.join("cluster.key")) }
    }

    fn service(&self, offset: PortOffset) -> ServiceFlags {
        ServiceFlags { advertise: Some(self.address.of(offset)) }
    }

    pub fn master(&self) -> MasterArgs {
        let args = self.args;
        MasterArgs {
            listen: self.listen(PortOffset::Master),
            peers: self.peers(PortOffset::Master),
            master: args.master.clone(),
            initial_replicas: Some(CLUSTER_REPLICAS),
            integrity: args.integrity.clone(),
            data: args.data.clone(),
            service: self.service(PortOffset::Master),
            key: self.key(),
            process: args.process.clone(),
            tiering: args.tiering.as_ref().clone(),
        }
    }

    pub fn volume_server(&self) -> VolumeServerArgs {
        let args = self.args;
        let mut volumes = args.volumes.clone();
        volumes.host.get_or_insert_with(|| self.address.host().to_owned());
        VolumeServerArgs {
            listen: self.listen(PortOffset::Hot),
            masters: self.peers(PortOffset::Master),
            volumes,
            failure_domain: FailureDomain::Host,
            tier: Tier::Hot.name().to_owned(),
            compact_garbage: COMPACT_GARBAGE_PERCENT,
            data: args.data.clone(),
            service: self.service(PortOffset::Hot),
            storage: args.storage.clone(),
            key: self.key(),
            process: args.process.clone(),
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
        let has_group = args.filer.path_index_mode.embedded().is_some();
        FilerArgs {
            listen: self.listen(PortOffset::Filer),
            masters: self.peers(PortOffset::Master),
            peers: if has_group { self.peers(PortOffset::Filer) } else { Vec::new() },
            gateway,
            gateway_ca_file,
            filer: args.filer.clone(),
            integrity: args.integrity.clone(),
            data: args.data.clone(),
            service: self.service(PortOffset::Filer),
            storage: args.storage.clone(),
            key: self.key(),
            process: args.process.clone(),
            offsite: args.offsite.clone(),
        }
    }

    pub fn gateway(&self, reserve_bytes: u64) -> GatewayArgs {
        let args = self.args;
        GatewayArgs {
            gateway: args.gateway.clone(),
            masters: self.peers(PortOffset::Master),
            filers: self.peers(PortOffset::Filer),
            restored_dir: None,
            spill_dir: Some(args.data.dir.join("gateway")),
            free_space_reserve: reserve_bytes,
            key: self.key(),
            process: args.process.clone(),
        }
    }
}
