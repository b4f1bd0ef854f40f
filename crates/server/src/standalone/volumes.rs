//! Connects the volume servers of `hay server` to its master and to each other by direct calls.

use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;

use hay_client::Peers;
use hay_master::MasterCore;
use hay_proto::rpc::{Guard, Peer, Role, direct_master, direct_volume};
use hay_volume_server::store::StoreConfig;
use sha2::{Digest, Sha256};

use super::args::Args;
use super::read_ports::ReadPorts;
use super::roles::{Environment, IN_PROCESS};
use super::weak_volume::WeakVolume;
use crate::tiers::{Layout, PlannedDirectory, Purpose, ServerConnections, SharedConfig, VolumeServers};

pub(super) fn shared_config(args: &Args, env: &Environment) -> SharedConfig {
    let store = StoreConfig {
        durability: args.durability.into(),
        trim: crate::allocator::trim,
        scrub_every: args.scrub_every,
        maintenance_bytes_per_s: args.background_rate,
        needle_index: args.needle_index.into(),
        index_cache_bytes: crate::process::index_cache_bytes(args.index_cache_mb),
        memory: crate::process::memory_limit(),
        ..StoreConfig::new(&args.dir, env.key.cluster())
    };
    SharedConfig {
        store,
        free_space_reserve: args.free_space_reserve,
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
    let (mut all_connections, mut all_peers) = (Vec::new(), Vec::new());
    for (index, directory) in layout.directories().iter().enumerate() {
        let (master, guard, peers) = (master.clone(), guard.clone(), Peers::new(None));
        all_peers.push(peers.clone());
        all_connections.push(ServerConnections {
            address: ports
                .volume_address(index)
                .unwrap_or_else(|| if index == 0 { IN_PROCESS.to_owned() } else { address(directory) }),
            master: Box::new(move |node| {
                direct_master(master, guard, Peer { role: Role::VolumeServer, node })
            }),
            peers: Box::new(move |_| peers),
        });
    }
    let servers = VolumeServers::start(layout, shared, all_connections).await?;
    for (caller, peers) in servers.iter().zip(all_peers) {
        let peer = Peer { role: Role::VolumeServer, node: caller.server.node() };
        for other in servers.iter().filter(|other| other.address != caller.address) {
            let volume = Arc::new(WeakVolume(Arc::downgrade(&other.server)));
            peers.register(&other.address, direct_volume(volume, guard.clone(), peer));
        }
    }
    Ok(servers)
}

/// Clients with which `caller` reaches all of `servers`.
pub(super) fn peers(servers: &VolumeServers, guard: &Arc<Guard>, caller: Peer) -> Peers {
    let peers = Peers::new(None);
    for running in servers.iter() {
        peers.register(&running.address, direct_volume(running.server.clone(), guard.clone(), caller));
    }
    peers
}

/// The placeholder address of an additional directory. It stays the same across restarts, because the master
/// returns the addresses from the previous run until the servers send their first heartbeats.
fn address(directory: &PlannedDirectory) -> String {
    match directory.purpose {
        Purpose::Volumes | Purpose::Stubs => format!("{IN_PROCESS}-{}", directory.tier),
        Purpose::Draining => {
            let [a, b, c, d, ..]: [u8; 32] = Sha256::digest(directory.path.as_os_str().as_bytes()).into();
            format!("{IN_PROCESS}-draining-{}", hex::encode([a, b, c, d]))
        }
    }
}
