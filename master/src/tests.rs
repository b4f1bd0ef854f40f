//! Tests of a complete master through its service trait. Volume servers are simulated as heartbeat streams.
//!
//! On the wire, a backfill is a `Fill`. A new cluster creates four volumes, two of each size class.

mod adoption;
mod jobs;
mod maintenance;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::future::BoxFuture;
use hay_common::clock::{ManualClock, SharedClock};
use hay_common::cluster::ClusterStatus;
use hay_common::disk::RealDisk;
use hay_common::error::ErrorCode;
use hay_common::ids::{ClusterId, Epoch, NodeId, VolumeId};
use hay_common::limits::GIB;
use hay_common::model::{SizeClass, VolumeState, volumes_digest};
use hay_common::random::SeededRandom;
use hay_consensus::transport::{Acks, CallKind, Envelope, Parts, Transport, TransportError};
use hay_rpc::convert::{WireId, volume_state};
use hay_rpc::credential::ClusterKey;
use hay_rpc::lease::LeaseVerifier;
use hay_rpc::v1::{self, heartbeat_command::Command};
use hay_rpc::{BoxStream, DynMaster, Guard, Peer, Role, direct_master, in_process, to_failure};
use tokio::sync::mpsc;
use tonic::{Request, Status};

use crate::limits::{REPLICA_CATCH_UP_AFTER, SURVEY_EVERY};
use crate::state::{self, Class, NewVolume, Node, Outcome};
use crate::{Master, MasterConfig, MasterCore, MasterDeps, MasterNetwork};

fn key() -> Arc<ClusterKey> {
    Arc::new(ClusterKey::from_seed(ClusterId::from_random(77), &[7; 32]).unwrap())
}

fn node(n: u8) -> NodeId {
    NodeId::from_random(u128::from(n) + 50)
}

struct Harness {
    core: Arc<MasterCore>,
    clock: Arc<ManualClock>,
}

impl Harness {
    async fn start(dir: &Path) -> Self {
        Self::start_with(dir, None).await
    }

    async fn start_with(dir: &Path, replicas: Option<u8>) -> Self {
        let clock = ManualClock::at(1_000_000);
        let shared: SharedClock = clock.clone();
        let deps = MasterDeps { disk: RealDisk::shared(), clock: shared, key: key() };
        let config = MasterConfig { replicas, ..MasterConfig::standalone(dir) };
        let core = Master::start(config, deps).await.unwrap();
        Self { core, clock }
    }

    /// A client that calls the master as node `n` with this role.
    fn as_role(&self, role: Role, n: u8) -> DynMaster {
        let clock: SharedClock = self.clock.clone();
        direct_master(self.core.clone(), Arc::new(Guard::new(&key(), clock)), Peer { role, node: node(n) })
    }

    /// Requests a write lease that excludes the volumes in `avoid`. Waits for volumes that are being created.
    async fn lease(&self, avoid: &[u32]) -> Result<v1::WriteLease, Status> {
        let request = v1::LeaseWriteRequest { avoid: avoid.to_vec() };
        let gateway = self.as_role(Role::Gateway, 200);
        gateway.lease_write(Request::new(request)).await.map(tonic::Response::into_inner)
    }

    /// Polls `check` until it returns a value.
    async fn poll_until<T>(&self, mut check: impl FnMut(&MasterCore) -> Option<T>) -> T {
        loop {
            if let Some(found) = check(&self.core) {
                return found;
            }
            tokio::task::yield_now().await;
        }
    }
}

/// A fake volume server that implements only the heartbeat protocol.
struct Server {
    n: u8,
    reports: mpsc::Sender<Result<v1::HeartbeatReport, Status>>,
    commands: BoxStream<v1::HeartbeatCommand>,
    volumes: Vec<v1::VolumeReport>,
    sequence: u64,
}

impl Server {
    async fn connect(harness: &Harness, n: u8, volumes: Vec<v1::VolumeReport>) -> Self {
        let (reports, rest) = mpsc::channel(10);
        let stream = in_process(tokio_stream::wrappers::ReceiverStream::new(rest));
        let master = harness.as_role(Role::VolumeServer, n);
        let commands = master.heartbeat(Request::new(stream)).await.unwrap().into_inner();
        let mut server = Self { n, reports, commands, volumes, sequence: 0 };
        server.report(true).await;
        server
    }

    fn message(&mut self, full: bool) -> v1::HeartbeatReport {
        self.sequence += 1;
        let digest = self
            .volumes
            .iter()
            .map(|v| (VolumeId(v.id), Epoch(v.epoch), volume_state("state", v.state).unwrap()));
        v1::HeartbeatReport {
            full,
            node: node(self.n).to_wire(),
            cluster: key().cluster().to_wire(),
            address: format!("server-{}", self.n),
            volumes: if full { self.volumes.clone() } else { Vec::new() },
            free_bytes: 100 * GIB,
            total_bytes: 200 * GIB,
            digest: volumes_digest(digest),
            sequence: self.sequence,
            ..v1::HeartbeatReport::default()
        }
    }

    /// Sends a heartbeat, which lists all volumes if `full` is set.
    async fn report(&mut self, full: bool) {
        let message = self.message(full);
        self.reports.send(Ok(message)).await.unwrap();
    }

    /// The next command, skipping acknowledgements and confirmations.
    async fn next_command(&mut self) -> Result<Command, Status> {
        loop {
            match self.commands.next().await.unwrap()?.command.unwrap() {
                Command::Acknowledge(acknowledge) => {
                    assert_eq!(acknowledge.lease_key, key().public().current.to_vec())
                }
                Command::Confirm(_) => {}
                other => return Ok(other),
            }
        }
    }

    /// Executes the next `count` commands, then sends a full report.
    async fn execute_commands(&mut self, count: usize) {
        for _ in 0..count {
            let command = self.next_command().await.unwrap();
            assert_eq!(self.execute(command), None);
        }
        self.report(true).await;
    }

    /// Executes commands and reports until a backfill command arrives. Returns its volume id.
    async fn execute_until_backfill(&mut self) -> u32 {
        loop {
            if let Ok(command) = tokio::time::timeout(Duration::from_millis(20), self.next_command()).await
                && let Some(volume) = self.execute(command.unwrap())
            {
                return volume;
            }
            self.report(true).await;
        }
    }

    /// Executes a command. A backfill is not executed; its volume id is returned instead.
    fn execute(&mut self, command: Command) -> Option<u32> {
        match command {
            Command::Create(create) => {
                assert!(create.replicas.contains(&format!("server-{}", self.n)));
                self.volumes.push(v1::VolumeReport {
                    id: create.volume,
                    epoch: create.epoch,
                    class: create.class,
                    state: v1::VolumeState::Writable.into(),
                    size_bytes: 4096,
                    needles: 1,
                    ..v1::VolumeReport::default()
                });
            }
            Command::Seal(seal) => {
                let volume = self.volumes.iter_mut().find(|v| v.id == seal.volume).unwrap();
                volume.epoch = seal.epoch;
                volume.state = v1::VolumeState::Sealed.into();
                // Each server reports a different needle digest.
                volume.names_digest = Some(self.n.into());
            }
            Command::Fill(backfill) => return Some(backfill.volume),
            other => panic!("{other:?}"),
        }
        None
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_cluster_is_ready_after_first_heartbeats() {
    let dir = tempfile::tempdir().unwrap();
    let harness = Harness::start(dir.path()).await;
    assert_eq!(harness.core.ready().unwrap_err(), "no volume server has reported yet");
    // A request made before any volume exists waits for the volumes instead of failing.
    let early_request = tokio::spawn({
        let gateway = harness.as_role(Role::Gateway, 200);
        async move { gateway.lease_write(Request::new(v1::LeaseWriteRequest::default())).await }
    });
    let mut server = Server::connect(&harness, 1, Vec::new()).await;
    server.execute_commands(4).await;
    let lease = early_request.await.unwrap().unwrap().into_inner();
    harness.core.ready().unwrap();
    assert_eq!(lease.volumes.len(), 4);
    let verifier = LeaseVerifier::new(key().cluster(), key().public());
    for volume in &lease.volumes {
        assert_eq!(volume.replicas, ["server-1"]);
        verifier.check(&lease.token, VolumeId(volume.volume), Epoch(volume.epoch)).unwrap();
    }
    assert_eq!(verifier.verify(&lease.token).unwrap().expires_ms, 1_000_000 + lease.ttl_ms);

    let admin = harness.as_role(Role::Admin, 201);
    let status = admin.cluster_status(Request::new(v1::ClusterStatusRequest {})).await.unwrap().into_inner();
    assert!(status.ready, "{}", status.not_ready_reason);
    assert_eq!((status.volumes_writable, status.volumes_creating, status.volumes_sealed), (4, 0, 0));
    assert_eq!((status.masters.len(), status.nodes.len()), (1, 1));
    assert!(status.masters[0].leader && status.nodes[0].alive);
    assert_eq!((status.nodes[0].volumes, status.durability.as_str()), (4, "sync"));
    assert_eq!((status.nodes[0].no_new_volumes.as_str(), status.replicas), ("", 1));
    assert_eq!(
        (status.servers_unknown, status.volumes_under_replicated, status.warnings),
        (false, 0, Vec::new())
    );

    let page = |after, limit| v1::VolumeMapRequest { after, limit, ..Default::default() };
    let first = admin.volume_map(Request::new(page(0, 3))).await.unwrap().into_inner();
    assert_eq!(first.volumes.iter().map(|v| v.id).collect::<Vec<_>>(), [1, 2, 3]);
    assert!(first.more && first.volumes[0].size_bytes == 4096 && first.volumes[0].members[0].alive);
    let rest = admin.volume_map(Request::new(page(3, 3))).await.unwrap().into_inner();
    assert_eq!((rest.volumes.len(), rest.more), (1, false));
    let by_id = v1::VolumeMapRequest { volumes: vec![2, 99], ..Default::default() };
    let by_id = admin.volume_map(Request::new(by_id)).await.unwrap().into_inner();
    assert_eq!(by_id.volumes.iter().map(|v| v.id).collect::<Vec<_>>(), [2]);
    harness.core.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn avoided_volumes_are_excluded_and_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let harness = Harness::start(dir.path()).await;
    let mut server = Server::connect(&harness, 1, Vec::new()).await;
    server.execute_commands(4).await;
    let first = harness.lease(&[]).await.unwrap();
    let small = first.volumes[0].volume;
    let lease_without_small = harness.lease(&[small]).await.unwrap();
    assert_eq!(lease_without_small.volumes.len(), 3);
    assert_eq!(harness.core.state().read().volumes.len(), 4, "one remaining volume of the class is enough");

    let all: Vec<u32> = first.volumes.iter().map(|v| v.volume).collect();
    let (others, ()) = tokio::join!(harness.lease(&all), server.execute_commands(4));
    let others = others.unwrap();
    assert!(others.volumes.iter().all(|volume| !all.contains(&volume.volume)));
    assert_eq!(others.volumes.len(), 4);
    let many: Vec<u32> = (0..100).collect();
    assert_eq!(to_failure(&harness.lease(&many).await.unwrap_err()).code, ErrorCode::InvalidArgument);
    harness.core.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_master_keeps_map_and_relearns_servers() {
    let dir = tempfile::tempdir().unwrap();
    let harness = Harness::start(dir.path()).await;
    let mut server = Server::connect(&harness, 1, Vec::new()).await;
    server.execute_commands(4).await;
    harness.lease(&[]).await.unwrap();
    harness.core.shutdown().await;
    assert!(harness.lease(&[]).await.is_err());
    assert!(
        server.commands.next().await.is_none_or(|command| command.is_ok()),
        "the stream ends without an error"
    );

    let harness = Harness::start(dir.path()).await;
    assert_eq!(harness.core.state().read().volumes.len(), 4);
    assert!(harness.core.ready().is_err(), "no server has reported yet");
    assert_eq!(harness.core.status().nodes[0].last_heard_ms_ago, None);
    let mut server = Server::connect(&harness, 1, server.volumes).await;
    let lease = harness.lease(&[]).await.unwrap();
    assert_eq!(lease.volumes.len(), 4, "one full report is enough");

    // Id assignment continues where it stopped.
    let all: Vec<u32> = lease.volumes.iter().map(|v| v.volume).collect();
    let (others, ()) = tokio::join!(harness.lease(&all), server.execute_commands(4));
    assert!(others.unwrap().volumes.iter().all(|volume| volume.volume > 4));
    harness.core.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_term_resets_soft_state_once() {
    let dir = tempfile::tempdir().unwrap();
    let harness = Harness::start(dir.path()).await;
    let mut server = Server::connect(&harness, 1, Vec::new()).await;
    server.execute_commands(4).await;
    harness.lease(&[]).await.unwrap();
    // Pretend that the soft state is from an earlier term.
    *harness.core.live_term.lock() = Some(0);
    assert!(harness.core.ready().is_err(), "no server has reported yet");
    let _server = Server::connect(&harness, 1, server.volumes).await;
    assert_eq!(harness.lease(&[]).await.unwrap().volumes.len(), 4);
    harness.core.ready().unwrap();
    harness.core.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watchers_receive_latest_changes() {
    let dir = tempfile::tempdir().unwrap();
    let harness = Harness::start(dir.path()).await;
    let mut server = Server::connect(&harness, 1, Vec::new()).await;
    server.execute_commands(4).await;
    harness.lease(&[]).await.unwrap();
    let gateway = harness.as_role(Role::Gateway, 200);
    let request = Request::new(v1::WatchVolumeMapRequest { after_version: 0 });
    let mut watch_stream = gateway.watch_volume_map(request).await.unwrap().into_inner();

    assert_eq!(watch_stream.next().await.unwrap().unwrap().dead_servers, Some(v1::DeadServers::default()));

    // When a server seals a volume by itself, the master fences it and notifies watchers.
    server.volumes[0].state = v1::VolumeState::Sealed.into();
    let sealed = server.volumes[0].id;
    server.report(true).await;
    server.execute_commands(2).await;
    let mut last_version = 0;
    let last = loop {
        let page = watch_stream.next().await.unwrap().unwrap();
        assert!(page.version > last_version, "versions grow");
        last_version = page.version;
        if let Some(volume) = page.volumes.into_iter().find(|volume| volume.id == sealed) {
            break volume;
        }
    };
    assert_eq!((last.state(), last.epoch), (v1::VolumeState::Sealed, 2));

    // A watch from an old version gets every change since then.
    let request = Request::new(v1::WatchVolumeMapRequest { after_version: 1 });
    let mut late_watch = gateway.watch_volume_map(request).await.unwrap().into_inner();
    let page = late_watch.next().await.unwrap().unwrap();
    assert!(page.volumes.len() >= 4);
    harness.core.shutdown().await;
    assert!(late_watch.next().await.is_none(), "streams end with the master");
}

/// A watcher's version must advance past the change of a dropped volume, or it would loop forever.
#[tokio::test]
async fn watch_version_advances_past_dropped_volume() {
    let dir = tempfile::tempdir().unwrap();
    let harness = Harness::start(dir.path()).await;
    let text = |text: &str| text.to_owned();
    let info = Node {
        address: text("here:1"),
        rack: text(""),
        host: text(""),
        zone: text(""),
        tier: text("").into(),
    };
    harness.core.change(&state::Command::Register { node: node(1), info }).await.unwrap();
    let class = Class { size: SizeClass::Small, replicas: 1, tier: text("").into(), collection: text("") };
    let new_volume = NewVolume { class, nodes: vec![node(1)] };
    let created = harness.core.change(&state::Command::Create(vec![new_volume])).await.unwrap();
    let Outcome::Created(ids) = created else { panic!("{created:?}") };
    let first_page = harness.core.changes(0);
    assert_eq!((first_page.volumes.len(), first_page.more), (1, false));
    let abandon = state::Command::Abandon { volume: ids[0], epoch: first_page.volumes[0].epoch };
    harness.core.change(&abandon).await.unwrap();
    let page = harness.core.changes(0);
    assert_eq!((page.volumes.len(), page.version), (0, first_page.version));
    harness.core.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn digest_mismatch_requests_full_report() {
    let dir = tempfile::tempdir().unwrap();
    let harness = Harness::start(dir.path()).await;
    let mut server = Server::connect(&harness, 1, Vec::new()).await;
    server.execute_commands(4).await;
    harness.lease(&[]).await.unwrap();
    // The server lost a volume, and the report of that loss never arrived.
    let lost = server.volumes.pop().unwrap().id;
    server.report(false).await;
    assert_eq!(server.next_command().await.unwrap(), Command::FullReport(v1::FullReport {}));
    server.report(true).await;
    server.execute_commands(1).await;
    let counts =
        |status: ClusterStatus| (status.volumes_creating, status.volumes_writable, status.volumes_sealed);
    harness.poll_until(|core| (counts(core.status()) == (0, 5, 0)).then_some(())).await;
    let lease = harness.lease(&[]).await.unwrap();
    assert!(lease.volumes.iter().all(|volume| volume.volume != lost));
    assert_eq!(lease.volumes.len(), 4);
    // A stream that does not start with a full report is asked for one.
    let (reports, rest) = mpsc::channel(10);
    let stream = in_process(tokio_stream::wrappers::ReceiverStream::new(rest));
    let commands =
        harness.as_role(Role::VolumeServer, 1).heartbeat(Request::new(stream)).await.unwrap().into_inner();
    let mut second = Server { n: 1, reports, commands, volumes: server.volumes.clone(), sequence: 0 };
    second.report(false).await;
    assert_eq!(second.next_command().await.unwrap(), Command::FullReport(v1::FullReport {}));
    // The earlier stream has been replaced.
    server.report(true).await;
    let refused = server.next_command().await.unwrap_err();
    assert!(refused.message().contains("newer heartbeat stream"), "{refused}");
    harness.core.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_or_unauthorized_heartbeats_are_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let harness = Harness::start(dir.path()).await;
    type Change = fn(&mut v1::HeartbeatReport);
    let cases: [(ErrorCode, Change); 4] = [
        (ErrorCode::InvalidArgument, |report| report.cluster = ClusterId::from_random(1).to_wire()),
        (ErrorCode::Forbidden, |report| report.node = node(9).to_wire()),
        (ErrorCode::InvalidArgument, |report| report.node = vec![1, 2, 3].into()),
        (ErrorCode::InvalidArgument, |report| report.address = String::new()),
    ];
    for (number, (code, change)) in cases.into_iter().enumerate() {
        let (reports, rest) = mpsc::channel(10);
        let stream = in_process(tokio_stream::wrappers::ReceiverStream::new(rest));
        let commands = harness
            .as_role(Role::VolumeServer, 1)
            .heartbeat(Request::new(stream))
            .await
            .unwrap()
            .into_inner();
        let mut server = Server { n: 1, reports, commands, volumes: Vec::new(), sequence: 0 };
        let mut message = server.message(true);
        change(&mut message);
        server.reports.send(Ok(message)).await.unwrap();
        assert_eq!(to_failure(&server.next_command().await.unwrap_err()).code, code, "case {number}");
    }
    assert!(harness.core.state().read().nodes.is_empty());
    let gateway = harness.as_role(Role::Gateway, 1);
    let stream = in_process(futures::stream::pending::<Result<v1::HeartbeatReport, Status>>());
    let refused = gateway.heartbeat(Request::new(stream)).await.err().unwrap();
    assert_eq!(to_failure(&refused).code, ErrorCode::Forbidden);
    harness.core.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_times_out_and_recovers_on_next_report() {
    let dir = tempfile::tempdir().unwrap();
    let harness = Harness::start(dir.path()).await;
    let mut server = Server::connect(&harness, 1, Vec::new()).await;
    server.execute_commands(4).await;
    harness.lease(&[]).await.unwrap();
    harness.clock.advance(Duration::from_secs(9));
    harness.core.ready().unwrap();
    // The master treats a clock jump as its own stall and may restart the timeout, so keep advancing.
    harness
        .poll_until(|core| {
            harness.clock.advance(Duration::from_secs(2));
            (core.ready().is_err() && !core.status().nodes[0].alive).then_some(())
        })
        .await;
    server.report(false).await;
    harness.poll_until(|core| core.ready().ok()).await;
    harness.core.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn master_without_quorum_serves_local_map() {
    let dir = tempfile::tempdir().unwrap();
    let harness = Harness::start(dir.path()).await;
    let gateway = harness.as_role(Role::Gateway, 200);
    let map = |allow_stale| {
        let request = v1::VolumeMapRequest { limit: 10, allow_stale, ..Default::default() };
        gateway.volume_map(Request::new(request))
    };
    // An empty local map is not returned, because other masters may know more.
    let empty_map_error = map(true).await.unwrap_err();
    assert_eq!(to_failure(&empty_map_error).code, ErrorCode::Unavailable);
    assert!(map(false).await.unwrap().into_inner().volumes.is_empty());

    let mut server = Server::connect(&harness, 1, Vec::new()).await;
    server.execute_commands(4).await;
    harness.lease(&[]).await.unwrap();
    harness.core.group.shutdown().await.unwrap();
    harness.clock.advance(Duration::from_secs(3600));
    assert!(map(false).await.is_err());
    let known = map(true).await.unwrap().into_inner();
    assert_eq!(known.volumes.len(), 4);
    // It receives no heartbeats, so it reports no server as dead.
    assert!(known.volumes.iter().all(|volume| volume.members.iter().all(|member| member.alive)), "{known:?}");
    harness.core.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_below_reserve_is_excluded_with_reason() {
    let dir = tempfile::tempdir().unwrap();
    let harness = Harness::start(dir.path()).await;
    let mut server = Server::connect(&harness, 1, Vec::new()).await;
    server.execute_commands(4).await;
    harness.poll_until(|core| core.ready().ok()).await;
    let message = v1::HeartbeatReport { free_space_reserve_bytes: 150 * GIB, ..server.message(false) };
    server.reports.send(Ok(message)).await.unwrap();
    let reason = harness.poll_until(|core| core.status().nodes[0].no_new_volumes.clone()).await;
    assert!(reason.contains("near the reserve"), "{reason}");
    assert_eq!(harness.core.status().nodes[0].free_bytes, 100 * GIB);
    let refused = to_failure(&harness.lease(&[1, 2, 3, 4]).await.unwrap_err());
    assert_eq!(refused.code, ErrorCode::StorageFull, "{refused}");
    harness.core.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changed_replica_count_raises_warning() {
    let dir = tempfile::tempdir().unwrap();
    let has_warning =
        |harness: &Harness| harness.core.status().warnings.iter().any(|text| text.contains("changed from 2"));
    let harness = Harness::start_with(dir.path(), Some(2)).await;
    let _server = Server::connect(&harness, 1, Vec::new()).await;
    harness.poll_until(|core| (!core.status().nodes.is_empty()).then_some(())).await;
    assert!(!has_warning(&harness), "a new cluster gets no warning");
    harness.core.shutdown().await;
    let harness = Harness::start_with(dir.path(), Some(3)).await;
    assert_eq!(harness.core.status().replicas, 3);
    assert!(has_warning(&harness), "{:?}", harness.core.status().warnings);
    harness.core.shutdown().await;
    let harness = Harness::start_with(dir.path(), None).await;
    assert_eq!(
        (harness.core.status().replicas, has_warning(&harness)),
        (3, false),
        "the recorded count is kept"
    );
    harness.core.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn operator_creates_and_seals_volumes() {
    let dir = tempfile::tempdir().unwrap();
    let harness = Harness::start(dir.path()).await;
    let mut server = Server::connect(&harness, 1, Vec::new()).await;
    server.execute_commands(4).await;
    harness.lease(&[]).await.unwrap();
    let gateway = harness.as_role(Role::Gateway, 200);
    let create = |count| v1::CreateVolumesRequest { class: v1::SizeClass::Small.into(), count };
    let (new_volumes, ()) =
        tokio::join!(gateway.create_volumes(Request::new(create(2))), server.execute_commands(2));
    let new_volumes = new_volumes.unwrap().into_inner().volumes;
    let seen: Vec<_> = new_volumes.iter().map(|volume| (volume.id, volume.state())).collect();
    assert_eq!(seen, [(5, v1::VolumeState::Writable), (6, v1::VolumeState::Writable)]);
    // Creation is all or nothing, and the number of volumes per class is limited.
    for (count, code) in [(0, ErrorCode::InvalidArgument), (60, ErrorCode::PreconditionFailed)] {
        let refused = gateway.create_volumes(Request::new(create(count))).await.unwrap_err();
        assert_eq!(to_failure(&refused).code, code, "{refused}");
    }
    assert_eq!(harness.core.state().read().volumes.len(), 6);

    let seal = |volume, dry_run| gateway.seal_volume(Request::new(v1::SealVolumeRequest { volume, dry_run }));
    let found = seal(5, true).await.unwrap().into_inner().volume.unwrap();
    assert_eq!((found.id, found.state()), (5, v1::VolumeState::Writable));
    let (sealed, ()) = tokio::join!(seal(5, false), server.execute_commands(1));
    let sealed = sealed.unwrap().into_inner().volume.unwrap();
    assert_eq!((sealed.state(), sealed.epoch), (v1::VolumeState::Sealed, 2));
    let again = seal(5, false).await.unwrap().into_inner().volume.unwrap();
    assert_eq!(again.epoch, 2, "sealing again changes nothing");
    assert_eq!(to_failure(&seal(99, false).await.unwrap_err()).code, ErrorCode::NotFound);

    let unauthorized = harness.as_role(Role::VolumeServer, 1);
    let refused = unauthorized.seal_volume(Request::new(v1::SealVolumeRequest::default())).await.unwrap_err();
    assert_eq!(to_failure(&refused).code, ErrorCode::Forbidden);
    harness.core.shutdown().await;
}

/// A transport on which every call times out.
struct UnreachableTransport;

impl Transport for UnreachableTransport {
    fn call(
        &self,
        _address: &str,
        _kind: CallKind,
        _envelope: Envelope,
        _timeout: Duration,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        Box::pin(std::future::ready(Err(TransportError::TimedOut)))
    }

    fn snapshot(&self, _address: &str, _parts: Parts) -> BoxFuture<'static, Result<Acks, TransportError>> {
        Box::pin(std::future::ready(Err(TransportError::TimedOut)))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn single_peer_master_records_configuration() {
    let dir = tempfile::tempdir().unwrap();
    let clock: SharedClock = ManualClock::at(1_000_000);
    let address = "alone:1".to_owned();
    let config =
        MasterConfig { address: address.clone(), replicas: Some(3), ..MasterConfig::standalone(dir.path()) };
    let deps = MasterDeps { disk: RealDisk::shared(), clock, key: key() };
    let network = MasterNetwork {
        peers: vec![address],
        random: SeededRandom::shared(1),
        transport: Arc::new(UnreachableTransport),
    };
    let core = Master::join(config, deps, network).await.unwrap();
    while core.state().read().configuration.replicas != 3 {
        tokio::task::yield_now().await;
    }
    core.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pending_lease_fails_when_leadership_is_lost() {
    let dir = tempfile::tempdir().unwrap();
    let harness = Harness::start(dir.path()).await;
    let mut server = Server::connect(&harness, 1, Vec::new()).await;
    server.execute_commands(4).await;
    let first = harness.lease(&[]).await.unwrap();
    // Avoid all volumes but one, so that the request waits for replacements but could still be granted.
    let avoid: Vec<u32> = first.volumes.iter().skip(1).map(|v| v.volume).collect();
    let waiting = tokio::spawn({
        let gateway = harness.as_role(Role::Gateway, 200);
        async move { gateway.lease_write(Request::new(v1::LeaseWriteRequest { avoid })).await }
    });
    // The create command shows that the request has started waiting.
    assert!(matches!(server.next_command().await.unwrap(), Command::Create(_)));
    harness.core.group.shutdown().await.unwrap();
    let refused = to_failure(&waiting.await.unwrap().unwrap_err());
    assert_eq!(refused.code, ErrorCode::NotLeader, "{refused}");
    assert!(!harness.core.is_leader());
    let reason = harness.core.status().not_ready.unwrap();
    assert!(reason.contains("stopped until the next restart"), "{reason}");
    assert!(harness.core.status().servers_unknown, "a former leader receives no heartbeats");
    harness.core.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn divergent_replicas_catch_up_automatically() {
    let dir = tempfile::tempdir().unwrap();
    let harness = Harness::start_with(dir.path(), Some(2)).await;
    let (mut one, mut other) =
        (Server::connect(&harness, 1, Vec::new()).await, Server::connect(&harness, 2, Vec::new()).await);
    let writable = |core: &MasterCore| {
        let state = core.state();
        let state = state.read();
        state.open_volumes().find(|(_, volume)| volume.state == VolumeState::Writable).map(|(id, _)| id)
    };
    let mut sealed = None;
    let advance_clock = async {
        let volume = *sealed.insert(harness.poll_until(writable).await);
        harness.core.seal_volume(volume, false).await.unwrap();
        let both_reported = |core: &MasterCore| {
            let (now, live) = (core.clock.monotonic(), core.live.lock());
            let names = |n| live.report(node(n), volume, now).and_then(|report| report.names_digest);
            (names(1).is_some() && names(2).is_some()).then_some(())
        };
        harness.poll_until(both_reported).await;
        harness.clock.advance(REPLICA_CATCH_UP_AFTER);
        // Advance in steps shorter than the heartbeat timeout, and often enough for the survey to run again.
        for _ in 0..200 {
            tokio::time::sleep(Duration::from_millis(100)).await;
            harness.clock.advance(SURVEY_EVERY / 2);
        }
    };
    let backfilled = tokio::select! {
        volume = one.execute_until_backfill() => volume,
        volume = other.execute_until_backfill() => volume,
        () = advance_clock => panic!("no catch-up repair was started"),
    };
    assert_eq!(sealed, Some(VolumeId(backfilled)));
    let warnings = harness.core.status().warnings;
    assert!(!warnings.iter().any(|text| text.contains("hold different needles")), "no warning is due yet");
    harness.core.shutdown().await;
}
