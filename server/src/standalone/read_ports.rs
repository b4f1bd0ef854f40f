//! The ports of `hay server --listen`, through which another process can read the volumes but change nothing.

use std::net::SocketAddr;
use std::sync::Arc;

use futures::future::join_all;
use hay_master::MasterCore;
use hay_rpc::tls::InternalTls;
use hay_rpc::{Guard, ReadOnly, Role, serve_master, serve_volume, transport};

use super::environment::Environment;
use crate::roles::InternalTlsFlags;
use crate::roles::listen::{Port, Serving};
use crate::tiers::VolumeServers;

/// The master's port and one for each volume server. All are absent without `--listen`.
#[derive(Default)]
pub(super) struct ReadPorts {
    master: Option<Port>,
    volumes: Vec<Port>,
}

impl ReadPorts {
    /// Binds `listen` for the master. The volume servers get free ports, which readers learn from the master.
    pub async fn bind(
        listen: Option<SocketAddr>,
        tls: &InternalTlsFlags,
        volume_servers: usize,
        env: &Environment,
    ) -> anyhow::Result<Self> {
        let Some(listen) = listen else { return Ok(Self::default()) };
        anyhow::ensure!(
            !listen.ip().is_unspecified(),
            "--listen needs one address of this machine, not {listen}"
        );
        let bind = async |address, role| {
            let tls = InternalTls::new(tls.settings(false)?, &env.key, role, env.clock.clone())?;
            tokio::spawn(tls.clone().watch());
            Port::bind(address, None, &tls).await
        };
        let mut ports = Self { master: Some(bind(listen, Role::Master).await?), volumes: Vec::new() };
        for _ in 0..volume_servers {
            ports.volumes.push(bind(SocketAddr::new(listen.ip(), 0), Role::VolumeServer).await?);
        }
        Ok(ports)
    }

    pub fn volume_address(&self, index: usize) -> Option<String> {
        self.volumes.get(index).map(|port| port.address.clone())
    }

    pub fn serve(
        self,
        master: &Arc<MasterCore>,
        volumes: &VolumeServers,
        guard: &Arc<Guard>,
    ) -> Vec<Serving> {
        let master = self.master.map(|port| {
            port.serve(
                transport::server().add_service(serve_master(ReadOnly::wrap(master.clone()), guard.clone())),
            )
        });
        let volumes = self.volumes.into_iter().zip(volumes.slots()).map(|(port, slot)| {
            let service = serve_volume(ReadOnly::wrap(slot.clone()), guard.clone());
            port.serve(transport::server().add_service(service))
        });
        master.into_iter().chain(volumes).collect()
    }

    pub async fn stop(serving: Vec<Serving>) {
        join_all(serving.into_iter().map(Serving::stop)).await;
    }
}
