//! Group tests over gRPC on loopback, with authentication.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hay_common::clock::{SharedClock, SystemClock};
use hay_common::disk::RealDisk;
use hay_common::ids::{ClusterId, MemberId, NodeId};
use hay_common::limits::MIB;
use hay_common::random::SystemRandom;
use hay_rpc::credential::ClusterKey;
use hay_rpc::{Credentials, Guard, Peer, Role, serve_raft, transport};
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::{clear_contacts, eventually, fast_dir};
use crate::tests::Journal;
use crate::transport::{CallKind, Envelope, TransportError};
use crate::{Group, GroupConfig, GroupDeps, GrpcTransport, RaftEndpoint};

fn key(seed: u8) -> Arc<ClusterKey> {
    Arc::new(ClusterKey::from_seed(ClusterId::from_random(1), &[seed; 32]).unwrap())
}

fn credentials(key: &Arc<ClusterKey>, role: Role, clock: &SharedClock) -> Credentials {
    Credentials::new(key.clone(), Peer { role, node: NodeId::from_random(role as u128) }, clock.clone())
}

struct Server {
    address: String,
    group: Group,
    journal: Journal,
    serving: JoinHandle<()>,
    stop: oneshot::Sender<()>,
}

impl Server {
    /// Stops the server and closes its connections, as a process exit would.
    async fn stop(self) -> String {
        let _ = self.stop.send(());
        self.group.crash().await;
        self.serving.await.unwrap();
        self.address
    }
}

/// Binds all listeners first, because every member's peer list needs their addresses.
async fn listeners(count: usize) -> (Vec<TcpListener>, Vec<String>) {
    let mut listeners = Vec::new();
    for _ in 0..count {
        listeners.push(TcpListener::bind("127.0.0.1:0").await.unwrap());
    }
    let addresses = listeners.iter().map(|l| l.local_addr().unwrap().to_string()).collect();
    (listeners, addresses)
}

async fn serve(dir: &TempDir, n: usize, listener: TcpListener, peers: &[String]) -> Server {
    let (key, clock) = (key(1), SystemClock::shared());
    let address = listener.local_addr().unwrap().to_string();
    let config =
        GroupConfig::member_of("master", dir.path().join(n.to_string()), key.cluster(), &address, peers);
    let config = GroupConfig { snapshot_every_entries: 5, ..config };
    let journal = Journal::default();
    let deps = GroupDeps {
        disk: RealDisk::shared(),
        random: SystemRandom::shared().unwrap(),
        clock: clock.clone(),
        transport: GrpcTransport::shared(credentials(&key, Role::Master, &clock)),
    };
    let group = Group::open(config.with_slot(n), Box::new(journal.clone()), deps).await.unwrap();
    let endpoint = RaftEndpoint::new();
    endpoint.add(Role::Master, group.clone());
    let guard = Arc::new(Guard::new(&key, clock));
    let incoming = futures::stream::unfold(listener, |listener| async move {
        Some((listener.accept().await.map(|(stream, _)| stream), listener))
    });
    let router = transport::server().add_service(serve_raft(endpoint, guard));
    let (stop, stopped) = oneshot::channel::<()>();
    let stopped = async { drop(stopped.await) };
    let serving =
        tokio::spawn(async move { router.serve_with_incoming_shutdown(incoming, stopped).await.unwrap() });
    Server { address, group, journal, serving, stop }
}

async fn leader(servers: &[Server]) -> Group {
    eventually("a leader", || {
        servers.iter().find(|s| s.group.leading().borrow().is_some()).map(|s| s.group.clone())
    })
    .await
}

async fn write(servers: &[Server], command: Bytes) {
    let write = async {
        while let Err(error) = leader(servers).await.propose(command.clone()).await {
            println!("{error}");
        }
    };
    tokio::time::timeout(super::TIMEOUT, write).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bootstrap_failover_and_snapshots_work_over_grpc() {
    let dir = fast_dir();
    let (listeners, addresses) = listeners(3).await;
    let mut servers = Vec::new();
    for (n, listener) in listeners.into_iter().enumerate() {
        servers.push(serve(&dir, n, listener, &addresses).await);
    }
    for n in 0..3 {
        write(&servers, Bytes::from(format!("{n}"))).await;
    }
    // One entry with a command of the maximum size.
    write(&servers, Bytes::from(vec![7; crate::limits::COMMAND_BYTES_MAX])).await;
    let first_leader = leader(&servers).await;
    first_leader.read_barrier().await.unwrap();
    let dead = servers.iter().position(|s| s.group.member() == first_leader.member()).unwrap();
    let dead = servers.remove(dead).stop().await;
    for n in 0..10u8 {
        write(&servers, Bytes::from(vec![n; MIB / 2])).await;
    }
    let expected = {
        let leader = leader(&servers).await;
        leader.read_barrier().await.unwrap();
        servers.iter().find(|s| s.group.member() == leader.member()).unwrap().journal.commands()
    };
    let has_purged = |group: &Group| {
        let purged = group.inner.raft.metrics().borrow().purged;
        purged.is_some_and(|at| at.index > 3)
    };
    // As in `Cluster::purge`.
    for server in &servers {
        clear_contacts(&server.group);
        server.group.inner.raft.trigger().snapshot().await.unwrap();
    }
    eventually("the log is purged", || servers.iter().all(|s| has_purged(&s.group)).then_some(())).await;
    // Restart at the same address. The other members have purged the entries that it is missing.
    let listener = loop {
        match TcpListener::bind(&dead).await {
            Ok(listener) => break listener,
            Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
        }
    };
    let n = addresses.iter().position(|address| *address == dead).unwrap();
    let restarted = serve(&dir, n, listener, &addresses).await;
    eventually("the member has all commands", || (restarted.journal.commands() == expected).then_some(()))
        .await;
    assert!(restarted.group.status().snapshot.is_some());
    for server in servers.into_iter().chain([restarted]) {
        server.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connection_to_wrong_member_is_replaced() {
    /// What the host name resolves to.
    static RESOLVED: parking_lot::Mutex<String> = parking_lot::Mutex::new(String::new());
    let dir = fast_dir();
    let (mut listeners, _) = listeners(2).await;
    let wrong = serve(&dir, 0, listeners.remove(0), &[]).await;
    let right = serve(&dir, 1, listeners.remove(0), &[]).await;
    let credentials = credentials(&key(1), Role::Master, &SystemClock::shared());
    let transport = GrpcTransport::with_dialer(credentials, |_| transport::Channels::lazy(&RESOLVED.lock()));
    let envelope = wrong.group.inner.network.envelope(Some(right.group.member()), Bytes::new());
    let envelope = Envelope { from: MemberId(5), ..envelope };
    let call = || transport.call("master-1:7001", CallKind::Describe, envelope.clone(), super::TIMEOUT);
    RESOLVED.lock().clone_from(&wrong.address);
    for _ in 0..crate::limits::RAFT_REDIAL_AFTER {
        let error = call().await.unwrap_err();
        assert!(matches!(error, TransportError::Refused(_)), "{error}");
        RESOLVED.lock().clone_from(&right.address);
    }
    call().await.unwrap();
    drop(transport);
    wrong.stop().await;
    right.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn other_roles_and_clusters_are_rejected() {
    let dir = fast_dir();
    let (mut listeners, _) = listeners(1).await;
    let server = serve(&dir, 0, listeners.remove(0), &[]).await;
    let clock = SystemClock::shared();
    let envelope = |cluster| Envelope {
        cluster,
        group: "master".to_owned(),
        group_id: None,
        from: MemberId(5),
        to: None,
        body: Bytes::new(),
    };
    let request = |key: Arc<ClusterKey>, role, envelope| {
        let transport = GrpcTransport::shared(credentials(&key, role, &clock));
        transport.call(&server.address, CallKind::Describe, envelope, Duration::from_secs(5))
    };
    let own_cluster = key(1).cluster();
    request(key(1), Role::Master, envelope(own_cluster)).await.unwrap();
    for (key, role, cluster_id) in [
        (key(1), Role::Filer, own_cluster),
        (key(1), Role::Gateway, own_cluster),
        (key(2), Role::Master, own_cluster),
        (key(1), Role::Master, ClusterId::from_random(9)),
    ] {
        let error = request(key, role, envelope(cluster_id)).await.unwrap_err();
        assert!(matches!(error, TransportError::Refused(_)), "{role:?}: {error}");
    }
    let unknown = Envelope { group: "filer".to_owned(), ..envelope(own_cluster) };
    let error = request(key(1), Role::Filer, unknown).await.unwrap_err();
    assert!(matches!(error, TransportError::Unreachable(_)), "{error}");
    server.stop().await;
}
