//! A real master and a gateway's real client in a large cluster whose volumes are all being read. The volume servers
//! are scripted heartbeat streams, and there is no network.
//!
//! A soak run keeps pace with real time, and prints how long the master leaves servers unanswered.
//! Otherwise the clock waits for the master.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use futures::StreamExt;
use hay_cluster_client::MasterClient;
use hay_common::clock::{Clock, ManualClock};
use hay_common::disk::RealDisk;
use hay_common::ids::{ClusterId, Epoch, NodeId, VolumeId};
use hay_common::limits::{GIB, HEARTBEAT_INTERVAL};
use hay_common::model::{SizeClass, VolumeState, volumes_digest};
use hay_common::random::SeededRandom;
use hay_common::tiers::{ServerTiering, TieringPolicy};
use hay_master::state::{self, Class, Member, MemberRole, Node, State, Volume};
use hay_master::{Master, MasterConfig, MasterCore, MasterDeps};
use hay_rpc::convert::{WireId, volume_state};
use hay_rpc::credential::ClusterKey;
use hay_rpc::v1::{self, heartbeat_command::Command};
use hay_rpc::{BoxStream, DynMaster, Guard, Peer, Role, direct_master, in_process};
use hay_simulated_disk::is_soak_run;
use metrics_exporter_prometheus::PrometheusBuilder;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{Notify, mpsc};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Request, Status};

use crate::clock::EPOCH_MS;

const ZONES: usize = 5;
/// The number of heartbeats in which a real server reports the reads of all its volumes.
const READ_TURNS: usize = 60;

fn node(n: usize) -> NodeId {
    NodeId::from_random(n as u128 + 1)
}

fn location(n: usize) -> Node {
    let (zone, rack) = (format!("zone-{}", n % ZONES), format!("rack-{}", n % 40));
    Node { address: format!("server-{n}"), zone, rack, tier: "hot".into(), ..Node::default() }
}

struct Cluster {
    servers: usize,
    volumes: usize,
    clock: Arc<ManualClock>,
    key: Arc<ClusterKey>,
    /// Makes each server send a heartbeat.
    ticks: Vec<Notify>,
    /// The master has answered all reports of each server.
    answered: Vec<Notify>,
    is_first_server_down: AtomicBool,
    confirmed_replicas: AtomicU64,
    /// The longest time for which a server has heard nothing. A real one reconnects if it is too long.
    silence_ms_max: AtomicU64,
}

impl Cluster {
    /// The servers of a volume, which are in three zones.
    fn members(&self, id: usize) -> [usize; 3] {
        [0, 1, 2].map(|replica| (id + replica * (1 + id / self.servers * ZONES)) % self.servers)
    }

    /// Each server is the primary of four writable volumes. The other volumes are sealed.
    fn fill_map(&self, state: &mut State) {
        state.nodes.extend((0..self.servers).map(|n| (node(n), location(n))));
        for id in 1..=self.volumes {
            let age = (self.volumes - id) / self.servers;
            let size = [SizeClass::Small, SizeClass::Large][age % 2];
            let volume = Volume {
                class: Class { size, replicas: 3, tier: "hot".into(), collection: String::new() },
                state: if age < 4 { VolumeState::Writable } else { VolumeState::Sealed },
                epoch: Epoch(2),
                members: self.members(id).map(|n| Member { node: node(n), role: MemberRole::Replica }).into(),
                changed_version: id as u64,
            };
            state.volumes.insert(VolumeId(id as u32), volume);
        }
        (state.last_volume, state.version) = (self.volumes as u32, self.volumes as u64);
    }

    /// Starts a master that has the whole map and has heard from no server, like a new leader.
    async fn start_master(&self, dir: &Path) -> Arc<MasterCore> {
        let tiering = Some(TieringPolicy::default());
        let config = MasterConfig { replicas: Some(3), tiering, ..MasterConfig::standalone(dir) };
        let deps =
            || MasterDeps { disk: RealDisk::shared(), clock: self.clock.clone(), key: self.key.clone() };
        let master = Master::start(config.clone(), deps()).await.unwrap();
        self.fill_map(&mut master.state().write());
        // After a change, the shutdown writes a snapshot.
        master.change(&state::Command::Register { node: node(0), info: location(0) }).await.unwrap();
        master.shutdown().await;
        drop(master);
        Master::start(config, deps()).await.unwrap()
    }

    fn connect(&self, master: &Arc<MasterCore>, role: Role, n: usize) -> DynMaster {
        let guard = Arc::new(Guard::new(&self.key, self.clock.clone()));
        direct_master(master.clone(), guard, Peer { role, node: node(n) })
    }

    /// Advances the clock, and spreads the servers' heartbeats over each second.
    async fn run_clock(self: Arc<Self>) {
        let (mut pace, is_real_time) = (tokio::time::interval(Duration::from_millis(1)), is_soak_run());
        for n in (0..self.servers).cycle() {
            pace.tick().await;
            let step = HEARTBEAT_INTERVAL / self.servers as u32;
            if !is_real_time && self.is_first_server_down.load(Relaxed) {
                // The planner pauses in real time. On a faster clock, it would take that for a stall and restart
                // the server's timeout.
                pace.reset_after(step);
            }
            self.clock.advance(step);
            if n > 0 || !self.is_first_server_down.load(Relaxed) {
                if !is_real_time {
                    self.answered[n].notified().await;
                }
                self.ticks[n].notify_one();
            }
        }
    }

    /// Looks up every volume once, in a scattered order.
    async fn read_all(&self, gateway: &MasterClient) {
        for number in 0..self.volumes {
            let id = number * 7_919 % self.volumes + 1;
            let found = gateway.locate(VolumeId(id as u32)).await.unwrap();
            assert!(
                found.all().contains(&format!("server-{}", self.members(id)[1])),
                "volume {id}: {found:?}"
            );
            if number % 1_000 == 0 {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        }
    }

    fn end_phase(&self, name: &str) {
        let silence = Duration::from_millis(self.silence_ms_max.swap(0, Relaxed));
        println!(
            "{name} at {:.1?}; longest time between two answers to a server {silence:?}",
            self.clock.monotonic()
        );
    }
}

struct Server {
    cluster: Arc<Cluster>,
    n: usize,
    volumes: BTreeMap<u32, Replica>,
    digest: u64,
    sequence: u64,
    reads_cursor: u32,
    reports: mpsc::UnboundedSender<Result<v1::HeartbeatReport, Status>>,
}

#[derive(Clone, Copy)]
struct Replica {
    epoch: u64,
    class: i32,
    state: v1::VolumeState,
}

impl Server {
    fn put(&mut self, id: u32, replica: Replica) {
        let digest = |replica: Replica| {
            volumes_digest([(
                VolumeId(id),
                Epoch(replica.epoch),
                volume_state("state", replica.state.into()).unwrap(),
            )])
        };
        let before = self.volumes.insert(id, replica).map_or(0, digest);
        self.digest = self.digest.wrapping_add(digest(replica)).wrapping_sub(before);
    }

    fn report(&mut self, ids: Vec<u32>) {
        self.sequence += 1;
        let heat = v1::Heat {
            score: self.sequence,
            read_ms: self.cluster.clock.wall_ms(),
            written_ms: EPOCH_MS,
            moved_ms: 0,
        };
        let describe = |id| {
            let Replica { epoch, class, state } = self.volumes[&id];
            v1::VolumeReport {
                id,
                epoch,
                class,
                state: state.into(),
                size_bytes: GIB,
                needles: 1_000,
                reads: 1,
                heat: Some(heat),
                names_digest: (state == v1::VolumeState::Sealed).then_some(1),
                corrupt: false,
                ..Default::default()
            }
        };
        let Node { address, rack, zone, tier, .. } = location(self.n);
        let report = v1::HeartbeatReport {
            full: self.sequence == 1,
            node: node(self.n).to_wire(),
            cluster: self.cluster.key.cluster().to_wire(),
            address,
            rack,
            zone,
            tier: tier.as_str().to_owned(),
            volumes: ids.into_iter().map(describe).collect(),
            free_bytes: 50_000 * GIB,
            total_bytes: 100_000 * GIB,
            free_space_reserve_bytes: 100 * GIB,
            digest: self.digest,
            sequence: self.sequence,
            tiering: Some(ServerTiering::default().into()),
            ..Default::default()
        };
        self.reports.send(Ok(report)).unwrap();
    }

    fn report_reads(&mut self) {
        let in_turn = self.volumes.range(self.reads_cursor + 1..).chain(&self.volumes).map(|(id, _)| *id);
        let ids: Vec<u32> = in_turn.take(self.volumes.len().div_ceil(READ_TURNS)).collect();
        self.reads_cursor = ids[ids.len() - 1];
        self.report(ids);
    }

    fn execute(&mut self, command: Command) {
        match command {
            Command::Acknowledge(answer) if answer.sequence == self.sequence => {
                self.cluster.answered[self.n].notify_one()
            }
            Command::Confirm(confirm) => {
                self.cluster.confirmed_replicas.fetch_add(confirm.volumes.len() as u64, Relaxed);
            }
            Command::Create(v1::CreateVolume { volume, epoch, class, .. }) => {
                self.put(volume, Replica { epoch, class, state: v1::VolumeState::Writable });
                self.report(vec![volume]);
            }
            Command::Seal(v1::SealVolume { volume, epoch }) => {
                self.put(volume, Replica { epoch, state: v1::VolumeState::Sealed, ..self.volumes[&volume] });
                self.report(vec![volume]);
            }
            _ => {}
        }
    }

    async fn run(mut self, mut commands: BoxStream<v1::HeartbeatCommand>) {
        let cluster = self.cluster.clone();
        self.report(self.volumes.keys().copied().collect());
        let mut answered_ms = cluster.clock.wall_ms();
        loop {
            let command = tokio::select! {
                () = cluster.ticks[self.n].notified() => None,
                command = commands.next() => command.unwrap().unwrap().command,
            };
            match command {
                _ if self.n == 0 && cluster.is_first_server_down.load(Relaxed) => {
                    cluster.answered[0].notify_one()
                }
                None => self.report_reads(),
                Some(command) => {
                    let before = std::mem::replace(&mut answered_ms, cluster.clock.wall_ms());
                    // The first server is silent on purpose.
                    cluster
                        .silence_ms_max
                        .fetch_max(if self.n == 0 { 0 } else { answered_ms - before }, Relaxed);
                    self.execute(command);
                }
            }
        }
    }
}

/// Opens all heartbeat streams, and then lets all servers report at once.
async fn start_servers(cluster: &Arc<Cluster>, master: &Arc<MasterCore>, runtime: &Runtime) {
    let mut servers = Vec::new();
    for n in 0..cluster.servers {
        let (reports, stream) = mpsc::unbounded_channel();
        let request = Request::new(in_process(UnboundedReceiverStream::new(stream)));
        let commands = cluster.connect(master, Role::VolumeServer, n).heartbeat(request).await.unwrap();
        let (cluster, volumes) = (cluster.clone(), BTreeMap::new());
        servers.push((
            Server { cluster, n, volumes, digest: 0, sequence: 0, reads_cursor: 0, reports },
            commands,
        ));
    }
    for (id, volume) in &master.state().read().volumes {
        let class = v1::SizeClass::from(volume.class.size).into();
        for n in cluster.members(id.0 as usize) {
            servers[n].0.put(id.0, Replica { epoch: volume.epoch.0, class, state: volume.state.into() });
        }
    }
    runtime.spawn(cluster.clone().run_clock());
    for (server, commands) in servers {
        runtime.spawn(server.run(commands.into_inner()));
    }
}

async fn read_through_gateway(cluster: &Cluster, master: &Arc<MasterCore>, map_calls: impl Fn() -> usize) {
    let now_s = || cluster.clock.monotonic().as_secs();
    while cluster.confirmed_replicas.load(Relaxed) < 3 * cluster.volumes as u64 {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    cluster.end_phase("all replicas confirmed");

    let connection = cluster.connect(master, Role::Gateway, cluster.servers);
    let gateway = MasterClient::start(connection, cluster.clock.clone(), SeededRandom::shared(1));
    gateway.writable(SizeClass::Small).await.unwrap();
    // A page is fetched again if the map changed meanwhile, or five seconds after a timeout.
    let (mut calls, mut last_call_s) = (0, now_s());
    loop {
        let started_s = now_s();
        cluster.read_all(&gateway).await;
        if map_calls() > calls {
            (calls, last_call_s) = (map_calls(), now_s());
        } else if started_s > last_call_s + 5 {
            break;
        }
        assert!(calls <= cluster.volumes / 16, "{calls} calls have not filled the cache");
    }
    cluster.end_phase(&format!("cache filled by {calls} calls"));

    let on_first_server = VolumeId(cluster.servers as u32);
    for dead in [vec![location(0).address], vec![]] {
        cluster.is_first_server_down.store(!dead.is_empty(), Relaxed);
        while gateway.locate(on_first_server).await.unwrap().split_by_liveness().1 != dead {
            assert!(
                now_s() < last_call_s + 1_000,
                "the gateway has not learned that the dead servers are {dead:?}"
            );
            cluster.read_all(&gateway).await;
        }
    }
    while now_s() < last_call_s + 32 {
        cluster.read_all(&gateway).await;
    }
    cluster.end_phase("a server has failed and returned");
    assert_eq!(map_calls(), calls, "steady reads call no master");
    let created = master.state().read().volumes.len() - cluster.volumes;
    println!("{created} volumes created");
}

#[test]
fn large_cluster_is_read_without_master_calls() {
    let (servers, volumes) = if is_soak_run() { (1_000, 1_000_000) } else { (40, 4_000) };
    let notifiers = || (0..servers).map(|_| Notify::new()).collect();
    let cluster = Arc::new(Cluster {
        servers,
        volumes,
        clock: ManualClock::at(EPOCH_MS),
        key: Arc::new(ClusterKey::from_seed(ClusterId::from_random(1), &[7; 32]).unwrap()),
        ticks: notifiers(),
        answered: notifiers(),
        is_first_server_down: AtomicBool::new(false),
        confirmed_replicas: AtomicU64::new(0),
        silence_ms_max: AtomicU64::new(0),
    });
    let dir = tempfile::tempdir().unwrap();
    let runtime = |name: &str| {
        Builder::new_multi_thread().worker_threads(2).thread_name(name).enable_all().build().unwrap()
    };
    let (master_runtime, server_runtime) = (runtime("master"), runtime("servers"));
    let master = master_runtime.block_on(cluster.start_master(dir.path()));
    master_runtime.block_on(start_servers(&cluster, &master, &server_runtime));

    // The gateway's tasks all run on this thread, so the recorder sees its background calls too.
    let recorder = PrometheusBuilder::new().build_recorder();
    let map_calls = || {
        let text = recorder.handle().render();
        let lines = text
            .lines()
            .filter(|line| line.starts_with("hay_rpc_calls_total") && line.contains("volume_map"));
        lines.map(|line| line.rsplit(' ').next().unwrap().parse::<usize>().unwrap()).sum()
    };
    let gateway_runtime = Builder::new_current_thread().enable_all().build().unwrap();
    metrics::with_local_recorder(&recorder, || {
        gateway_runtime.block_on(read_through_gateway(&cluster, &master, map_calls))
    });
    assert!(map_calls() > volumes / 256);
    drop(server_runtime);
    master_runtime.block_on(master.shutdown());
}
