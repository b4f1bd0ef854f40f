//! Replication tests with several servers on real files, connected by links with injected faults.
//!
//! Fault model: a link delivers a call, rejects it before it arrives, loses its reply, or delays it. Each
//! direction fails independently. A killed server restarts from what its files held at that moment. The tests
//! act as the masters, and the heartbeat only sends acknowledgements.
//!
//! In `TestCluster` calls, servers are identified by their index and needles by their key.

mod basic;
mod coded;
mod compactions;
mod fills;
mod histories;
mod links;
mod mixed;
mod moves;
mod salvage;
mod wire;

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use hay_cluster_client::{Peers, VolumeClient};
use hay_common::clock::SystemClock;
use hay_common::disk::RealDisk;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{Cookie, Epoch, NeedleKey, NodeId, VolumeId};
use hay_common::model::{Codec, LeasedVolume, SizeClass, VolumeState};
use hay_common::random::SeededRandom;
use hay_rpc::lease::LeaseToken;
use hay_rpc::v1;
use hay_rpc::{Guard, Peer, Role, direct_volume};
use hay_simulated_disk::is_soak_run;

use super::status::Membership;
use super::{Confirmation, Member};
use crate::grpc::tests::key;
use crate::grpc::tests::master::TestMaster;
use crate::store::tests::disk::UnsyncedDisk;
use crate::store::{ReadError, StoreConfig};
use crate::{Deps, VolumeServer, VolumeServerConfig};
use links::{LinkFault, Links};

const VOLUME: VolumeId = VolumeId(7);
const FIRST_EPOCH: Epoch = Epoch(1);
const COOKIE: Cookie = Cookie(9);

pub(super) fn data(key: u128, len: usize) -> Bytes {
    (0..len).map(|i| (key as usize * 31 + i + i / 251) as u8).collect::<Vec<u8>>().into()
}

struct Server {
    dir: tempfile::TempDir,
    node: NodeId,
}

/// Servers that share a volume.
struct TestCluster {
    links: Arc<Links>,
    servers: Vec<Server>,
    client: VolumeClient,
    class: SizeClass,
    /// The number of servers, counted from the first, that hold the volume.
    holders: usize,
}

fn address(n: usize) -> String {
    format!("server-{n}:1")
}

/// A master that only acknowledges reports.
fn acknowledging_master() -> Arc<TestMaster> {
    let (master, mut sessions) = TestMaster::scripted();
    tokio::spawn(async move {
        while let Some(mut session) = sessions.recv().await {
            tokio::spawn(async move {
                while let Some(Ok(_)) = futures::StreamExt::next(&mut session.reports).await {
                    let acknowledgement = v1::Acknowledge::default();
                    session.send(v1::heartbeat_command::Command::Acknowledge(acknowledgement)).await;
                }
            });
        }
    });
    master
}

async fn start(n: usize, dir: &Path, links: &Arc<Links>, reserve_bytes: u64) -> Arc<VolumeServer> {
    let store =
        StoreConfig { zero_ahead_bytes: 1 << 20, reserve_bytes, ..StoreConfig::new(dir, key().cluster()) };
    start_on(n, store, links).await
}

async fn start_on(n: usize, store: StoreConfig, links: &Arc<Links>) -> Arc<VolumeServer> {
    let config = VolumeServerConfig {
        store,
        address: address(n),
        rack: String::new(),
        zone: String::new(),
        tier: "hot".to_owned(),
    };
    let to_others = links.clone();
    let deps = Deps {
        // Soak runs measure latency, so they need real syncs.
        disk: if is_soak_run() { RealDisk::shared() } else { Arc::new(UnsyncedDisk) },
        clock: SystemClock::shared(),
        random: SeededRandom::shared(n as u64 + 100),
        lease_key: key().public(),
        master: Box::new(move |_| acknowledging_master()),
        peers: Box::new(move |node| to_others.peers(n, node)),
    };
    VolumeServer::start(config, deps).await.unwrap()
}

impl TestCluster {
    /// Starts `count` servers, all of which hold the volume.
    async fn new(count: usize, class: SizeClass) -> Self {
        Self::with_holders(count, count, class).await
    }

    async fn with_holders(count: usize, holders: usize, class: SizeClass) -> Self {
        let links = Links::between(count);
        let mut servers = Vec::new();
        for n in 0..count {
            let dir = tempfile::tempdir().unwrap();
            let server_core = start(n, dir.path(), &links, 0).await;
            servers.push(Server { dir, node: server_core.node() });
            links.set_server(n, Some(server_core));
        }
        let peers = Peers::new(None);
        let guard = Arc::new(Guard::new(&key(), SystemClock::shared()));
        for n in 0..count {
            let gateway = Peer { role: Role::Gateway, node: NodeId::from_random(77) };
            peers.register(&address(n), direct_volume(links.link(count, n), guard.clone(), gateway));
        }
        let cluster = Self { links, servers, client: VolumeClient::new(peers), class, holders };
        for n in 0..holders {
            cluster.create(n).await;
        }
        cluster
    }

    fn server_core(&self, n: usize) -> Arc<VolumeServer> {
        self.links.server_core(n).unwrap()
    }

    fn members(&self) -> Vec<Member> {
        let member = |(n, server): (usize, &Server)| Member { node: server.node, address: address(n) };
        self.servers.iter().take(self.holders).enumerate().map(member).collect()
    }

    async fn create(&self, n: usize) {
        let (server_core, members, class) = (self.server_core(n), self.members(), self.class);
        let create_volume = move || server_core.replication.create(VOLUME, FIRST_EPOCH, class, &members);
        tokio::task::spawn_blocking(create_volume).await.unwrap().unwrap();
    }

    /// Sends server `n` a confirmation, as a master would.
    async fn confirm(&self, n: usize, epoch: Epoch, state: VolumeState, membership: Membership) {
        let server_core = self.server_core(n);
        let confirmation = Confirmation { volume: VOLUME, epoch, state, membership, members: self.members() };
        let done = move || server_core.replication.confirm(&confirmation);
        tokio::task::spawn_blocking(done).await.unwrap().unwrap();
    }

    async fn seal(&self, n: usize, epoch: Epoch) {
        let server_core = self.server_core(n);
        tokio::task::spawn_blocking(move || server_core.store().seal(VOLUME, epoch)).await.unwrap().unwrap();
    }

    /// Appends as a gateway would, through server `primary`.
    async fn append_at(&self, primary: usize, epoch: Epoch, needle: u128, len: usize) -> Result<(), Failure> {
        let token = LeaseToken { cluster: key().cluster(), volumes: vec![(VOLUME, epoch)], expires_ms: 1 };
        let mut replicas: Vec<String> = (0..self.servers.len()).map(address).collect();
        replicas.swap(0, primary);
        let target = LeasedVolume { volume: VOLUME, epoch, class: self.class, replicas };
        let (name, token) = (NeedleKey(needle), token.sign(&key()));
        self.client.append(&target, &token, name, COOKIE, Codec::PLAIN, data(needle, len)).await
    }

    async fn append(&self, needle: u128, len: usize) -> Result<(), Failure> {
        self.append_at(0, FIRST_EPOCH, needle, len).await
    }

    /// Whether server `n` has the needle in its index.
    fn has(&self, n: usize, needle: u128) -> bool {
        self.server_core(n).store().has(VOLUME, NeedleKey(needle), COOKIE)
    }

    /// Whether server `n` can read the needle. Panics if its data is wrong.
    async fn can_read(&self, n: usize, needle: u128, len: usize) -> bool {
        match self.server_core(n).store().read(VOLUME, NeedleKey(needle), COOKIE).await {
            Ok(found) => {
                assert!(found.data == data(needle, len), "needle {needle} on server {n} differs");
                true
            }
            Err(ReadError::Absent(_)) => false,
            Err(error) => panic!("needle {needle} on server {n}: {error}"),
        }
    }

    /// Kills a server and restarts it from a copy of its files.
    async fn kill_and_start(&mut self, n: usize) {
        self.links.set_server(n, None);
        let copy = tempfile::tempdir().unwrap();
        for name in std::fs::read_dir(self.servers[n].dir.path()).unwrap() {
            let name = name.unwrap();
            match std::fs::copy(name.path(), copy.path().join(name.file_name())) {
                // The file was renamed or deleted after the directory was listed.
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
                copied => drop(copied.unwrap()),
            }
        }
        self.servers[n].dir = copy;
        self.start(n).await;
    }

    /// Shuts a server down cleanly, releasing its directory.
    async fn shut_down(&self, n: usize) {
        let server_core = self.server_core(n);
        self.links.set_server(n, None);
        server_core.shutdown().await;
        // The store is dropped when the last task ends.
        let store = Arc::downgrade(server_core.store());
        drop(server_core);
        while store.strong_count() > 0 {
            tokio::task::yield_now().await;
        }
    }

    /// Makes server `n` unreachable, without shutting it down.
    fn stop(&self, n: usize) {
        self.links.set_server(n, None);
    }

    async fn start(&mut self, n: usize) {
        self.start_with(n, 0).await;
    }

    async fn start_with(&mut self, n: usize, reserve_bytes: u64) {
        let server_core = start(n, self.servers[n].dir.path(), &self.links, reserve_bytes).await;
        assert_eq!(server_core.node(), self.servers[n].node);
        self.links.set_server(n, Some(server_core));
    }
}
