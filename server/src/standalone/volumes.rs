//! Connects the volume servers of `hay server` to its master and to each other by direct calls.

use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;

use hay_cluster_client::Peers;
use hay_master::MasterCore;
use hay_rpc::{Guard, Peer, Role, direct_master, direct_volume};
use sha2::{Digest, Sha256};

use super::args::Args;
use super::environment::Environment;
use super::read_ports::ReadPorts;
use crate::tiers::{
    FailureDomain, Layout, PlannedDirectory, Purpose, ServerConnections, ServerSlot, SharedConfig,
    VolumeServers,
};

/// Placeholder address of the filer and the first volume server. Nothing listens on it.
pub(super) const IN_PROCESS: &str = "in-process";

pub(super) fn shared_config(args: &Args, env: &Environment) -> SharedConfig {
    SharedConfig {
        store: args.volumes.store_config(&args.data, env.key.cluster()),
        free_space_reserve: args.storage.free_space_reserve,
        machine: String::new(),
        failure_domain: FailureDomain::Disk,
        outlives_disks: false,
        rack: String::new(),
        zone: String::new(),
        disk: env.disk.clone(),
        clock: env.clock.clone(),
        random: env.random.clone(),
        key: env.key.clone(),
    }
}

pub(super) async fn start(
    layout: Layout,
    shared: &SharedConfig,
    guard: &Arc<Guard>,
    master: &Arc<MasterCore>,
    ports: &ReadPorts,
) -> anyhow::Result<VolumeServers> {
    let directories = layout.directories();
    let slots = directories.iter().enumerate().map(|(index, directory)| {
        ServerSlot::new(ports.volume_address(index).unwrap_or_else(|| address(directory, directories)))
    });
    let slots: Vec<_> = slots.collect();
    let caller = |node| Peer { role: Role::VolumeServer, node };
    let all_connections = slots
        .iter()
        .map(|slot| {
            let (master, master_guard, guard, slots) =
                (master.clone(), guard.clone(), guard.clone(), slots.clone());
            ServerConnections {
                slot: slot.clone(),
                master: Arc::new(move |node| {
                    direct_master(master.clone(), master_guard.clone(), caller(node))
                }),
                peers: Arc::new(move |node| peers(&slots, &guard, caller(node))),
            }
        })
        .collect();
    VolumeServers::start(layout, shared, all_connections).await
}

/// Clients with which `caller` reaches all of `slots`.
pub(super) fn peers(slots: &[Arc<ServerSlot>], guard: &Arc<Guard>, caller: Peer) -> Peers {
    let peers = Peers::new(None);
    for slot in slots {
        peers.register(&slot.address, direct_volume(slot.clone(), guard.clone(), caller));
    }
    peers
}

/// The placeholder address of one of `all` directories. It stays the same across restarts, because the master
/// returns the addresses from the previous run until the servers send their first heartbeats.
fn address(directory: &PlannedDirectory, all: &[PlannedDirectory]) -> String {
    let earlier = all.iter().take_while(|other| *other != directory);
    let number = earlier.filter(|other| other.tier == directory.tier).count() + 1;
    match directory.purpose {
        _ if all.first() == Some(directory) => IN_PROCESS.to_owned(),
        Purpose::Volumes if number > 1 => format!("{IN_PROCESS}-{}-{number}", directory.tier),
        Purpose::Volumes | Purpose::Stubs => format!("{IN_PROCESS}-{}", directory.tier),
        Purpose::Coded => format!("{IN_PROCESS}-coded"),
        Purpose::Draining => {
            let [a, b, c, d, ..]: [u8; 32] = Sha256::digest(directory.path.as_os_str().as_bytes()).into();
            format!("{IN_PROCESS}-draining-{}", hex::encode([a, b, c, d]))
        }
    }
}
