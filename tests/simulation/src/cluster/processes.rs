//! The simulated server processes, which are assembled like `hay master` and `hay volume-server`.

use std::sync::Arc;
use std::time::Duration;

use hay_cluster_client::Peers;
use hay_cluster_client::group::{Members, masters};
use hay_common::ids::NodeId;
use hay_consensus::{GrpcTransport, RaftEndpoint};
use hay_master::{Master, MasterConfig, MasterDeps, MasterNetwork};
use hay_rpc::{
    Credentials, Guard, Peer, Role, remote_volume, serve_master, serve_raft, serve_volume, transport,
};
use hay_volume_server::store::StoreConfig;
use hay_volume_server::{Deps, TierRole, VolumeServer, VolumeServerConfig};

use super::layout::VOLUME_BYTES_MAX;
use super::machine::{Machine, Process};
use super::{World, grants, operator, replicas};
use crate::net;

/// Returns clients for all volume servers, by address.
pub fn peers(world: &World, credentials: &Credentials) -> Peers {
    let peers = Peers::new(None);
    for server in &world.servers {
        let address = server.address();
        peers.register(&address, remote_volume(net::dial(&address).unwrap(), credentials.clone()));
    }
    peers
}

/// Returns lazily connected channels to the masters.
pub fn members(world: &World) -> Members {
    let dialled = world.master_addresses().into_iter().map(|address| {
        let channels = net::dial(&address).unwrap();
        (address, channels)
    });
    Members::from_channels(dialled.collect()).unwrap()
}

/// Handles a process's exit. An error caused by the machine's simulated crash is not reported.
async fn handle_exit(machine: &Machine, result: turmoil::Result) -> turmoil::Result {
    match result {
        Err(_) if machine.disk.has_crashed() => std::future::pending().await,
        result => result,
    }
}

/// Runs master `n`.
pub async fn master(world: Arc<World>, n: usize) -> turmoil::Result {
    let machine = world.masters[n].clone();
    handle_exit(&machine, run_master(world, &machine, n).await).await
}

/// Runs volume server `n`.
pub async fn volume_server(world: Arc<World>, n: usize) -> turmoil::Result {
    let machine = world.servers[n].clone();
    handle_exit(&machine, run_volume_server(world, &machine, n).await).await
}

async fn run_master(world: Arc<World>, machine: &Machine, n: usize) -> turmoil::Result {
    let incoming = net::listen(machine.port).await?;
    let Process { disk, clock, random, stop } = machine.start();
    // Give each master its own election timeout range and draw from it here, because openraft would use the
    // system's randomness.
    let election_timeout = Duration::from_millis(600 + 250 * n as u64 + u64::from(random.u32() % 100));
    let config = MasterConfig {
        address: machine.address(),
        replicas: Some(world.layout.replicas),
        policy: world.layout.policy(),
        election: Some((election_timeout, election_timeout + Duration::from_millis(1))),
        ..MasterConfig::standalone("/master")
    };
    let deps = MasterDeps { disk, clock: clock.clone(), key: world.key.clone() };
    let peer = Peer { role: Role::Master, node: NodeId::from_random(random.u128()) };
    let credentials = Credentials::new(world.key.clone(), peer, clock.clone());
    let transport = GrpcTransport::with_dialer(credentials, net::dial);
    let network = MasterNetwork { peers: world.master_addresses(), random: random.clone(), transport };
    let core = Master::join(config, deps, network).await?;
    *machine.master.lock() = Some(core.clone());
    if world.layout.is_automatic {
        tokio::spawn(operator::operate(world.clone(), core.clone(), random.u64()));
    }
    let endpoint = RaftEndpoint::new();
    endpoint.add(Role::Master, core.group().clone());
    let guard = Arc::new(Guard::new(&world.key, clock));
    let recording = Arc::new(grants::RecordingMaster {
        inner: core.clone(),
        world: world.clone(),
        name: machine.name.clone(),
    });
    let services = transport::server()
        .add_service(serve_master(recording, guard.clone()))
        .add_service(serve_raft(endpoint, guard));
    tokio::select! {
        served = services.serve_with_incoming(incoming) => Ok(served?),
        () = stop.notified() => {
            core.shutdown().await;
            machine.finish_shutdown().await
        }
    }
}

async fn run_volume_server(world: Arc<World>, machine: &Machine, n: usize) -> turmoil::Result {
    let delay = world.layout.joins_at(n).saturating_sub(world.time.now());
    if !delay.is_zero() {
        tokio::time::sleep(delay).await;
    }
    let incoming = net::listen(machine.port).await?;
    let Process { disk, clock, random, stop } = machine.start();
    let store = StoreConfig {
        zero_ahead_bytes: 512 << 10,
        checkpoint_every_bytes: 64 << 10,
        volume_bytes_max: VOLUME_BYTES_MAX,
        reserve_bytes: 0,
        ..StoreConfig::new("/volumes", world.key.cluster())
    };
    let config = VolumeServerConfig {
        store,
        address: machine.address(),
        rack: world.layout.rack(n).to_owned(),
        zone: String::new(),
        tier: world.layout.tier(n).to_owned(),
    };
    let (key, sign_clock) = (world.key.clone(), clock.clone());
    let sign = move |node| Credentials::new(key, Peer { role: Role::VolumeServer, node }, sign_clock);
    let (as_client, as_peer) = (sign.clone(), sign);
    let (to_masters, to_peers) = (world.clone(), world.clone());
    let (group_clock, group_random) = (clock.clone(), random.clone());
    let deps = Deps {
        disk,
        clock: clock.clone(),
        random,
        lease_key: world.key.public(),
        master: Box::new(move |node| {
            masters(members(&to_masters), &as_client(node), group_clock, group_random)
        }),
        peers: Box::new(move |node| peers(&to_peers, &as_peer(node))),
    };
    let host = world.layout.host(n);
    let role = world.layout.scheme.map(|_| TierRole {
        process: host as u128 + 1,
        host: format!("host-{host}"),
        configured: true,
        accepts_shards: true,
        ..TierRole::default()
    });
    let core = VolumeServer::start_in_tier(config, deps, role.unwrap_or_default()).await?;
    let guard = Arc::new(Guard::new(&world.key, clock));
    *machine.server.lock() = Some(core.clone());
    let service = Arc::new(replicas::InterceptedServer { inner: core.clone(), world: world.clone() });
    let services = transport::server().add_service(serve_volume(service, guard));
    tokio::select! {
        served = services.serve_with_incoming(incoming) => Ok(served?),
        () = stop.notified() => {
            core.shutdown().await;
            machine.finish_shutdown().await
        }
    }
}
