//! Replication over real connections, including credentials, encoding and changing addresses.

use hay_common::disk::RealDisk;
use hay_rpc::{Credentials, serve_volume, transport};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio_stream::wrappers::TcpListenerStream;

use super::*;

struct TestServer {
    server_core: Arc<VolumeServer>,
    address: String,
    stop: oneshot::Sender<()>,
    serving: JoinHandle<()>,
}

impl TestServer {
    /// Stops the server and its connections, releasing its directory.
    async fn end(self) {
        let Self { server_core, stop, serving, .. } = self;
        stop.send(()).unwrap();
        server_core.shutdown().await;
        serving.await.unwrap();
        let store = Arc::downgrade(server_core.store());
        drop(server_core);
        while store.strong_count() > 0 {
            tokio::task::yield_now().await;
        }
    }
}

fn credentials(role: Role, node: NodeId) -> Credentials {
    Credentials::new(Arc::new(key()), Peer { role, node }, SystemClock::shared())
}

async fn serve(n: u64, dir: &Path) -> TestServer {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let store =
        StoreConfig { zero_ahead_bytes: 1 << 20, reserve_bytes: 0, ..StoreConfig::new(dir, key().cluster()) };
    let config = VolumeServerConfig {
        store,
        address: address.clone(),
        rack: String::new(),
        zone: String::new(),
        tier: "hot".to_owned(),
    };
    let deps = Deps {
        disk: RealDisk::shared(),
        clock: SystemClock::shared(),
        random: SeededRandom::shared(n),
        lease_key: key().public(),
        master: Box::new(move |_| acknowledging_master()),
        peers: Box::new(|node| Peers::new(Some(credentials(Role::VolumeServer, node)))),
    };
    let server_core = VolumeServer::start(config, deps).await.unwrap();
    let service = serve_volume(server_core.clone(), Arc::new(Guard::new(&key(), SystemClock::shared())));
    let router = transport::server().add_service(service);
    let (stop, stopped) = oneshot::channel();
    let serving = tokio::spawn(async move {
        let stopped = async { drop(stopped.await) };
        router.serve_with_incoming_shutdown(TcpListenerStream::new(listener), stopped).await.unwrap();
    });
    TestServer { server_core, address, stop, serving }
}

async fn send_commands(servers: &[TestServer], class: SizeClass, volume: VolumeId) {
    send_commands_to_first(servers, servers.len(), class, volume).await;
}

/// Creates or confirms the volume on the first `count` servers.
async fn send_commands_to_first(servers: &[TestServer], count: usize, class: SizeClass, volume: VolumeId) {
    let members: Vec<Member> =
        servers.iter().map(|s| Member { node: s.server_core.node(), address: s.address.clone() }).collect();
    for server in servers.iter().take(count) {
        let (server_core, members) = (server.server_core.clone(), members.clone());
        let command = move || {
            if server_core.store().state(volume).is_none() {
                return server_core.replication.create(volume, FIRST_EPOCH, class, &members);
            }
            let (state, membership) = (VolumeState::Writable, Membership::Member);
            server_core.replication.confirm(&Confirmation {
                volume,
                epoch: FIRST_EPOCH,
                state,
                membership,
                members,
            })
        };
        tokio::task::spawn_blocking(command).await.unwrap().unwrap();
    }
}

async fn append(
    client: &VolumeClient,
    servers: &[TestServer],
    volume: VolumeId,
    needle: u128,
    len: usize,
) -> Result<(), Failure> {
    let volumes = vec![(VOLUME, FIRST_EPOCH), (VolumeId(8), FIRST_EPOCH)];
    let token = LeaseToken { cluster: key().cluster(), volumes, expires_ms: 1 }.sign(&key());
    let replicas = servers.iter().map(|server| server.address.clone()).collect();
    let class = SizeClass::Small;
    let target = LeasedVolume { volume, epoch: FIRST_EPOCH, class, replicas };
    client.append(&target, &token, NeedleKey(needle), COOKIE, Codec::PLAIN, data(needle, len)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_reconnect_after_address_changes() {
    let dirs = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let mut servers = vec![serve(1, dirs[0].path()).await, serve(2, dirs[1].path()).await];
    let large = VolumeId(8);
    send_commands(&servers, SizeClass::Small, VOLUME).await;
    send_commands(&servers, SizeClass::Large, large).await;
    let client = VolumeClient::new(Peers::new(Some(credentials(Role::Gateway, NodeId::from_random(3)))));
    let len = (3 << 20) + 1;
    let append_to_both = async |servers: &[TestServer], needle: u128| {
        append(&client, servers, VOLUME, needle, 5000).await.unwrap();
        append(&client, servers, large, needle, len).await.unwrap();
        for server in servers {
            let small = server.server_core.store().read(VOLUME, NeedleKey(needle), COOKIE).await.unwrap();
            assert!(small.data == data(needle, 5000));
            let big = server.server_core.store().read(large, NeedleKey(needle), COOKIE).await.unwrap();
            assert!(big.data == data(needle, len));
        }
    };
    append_to_both(&servers, 1).await;
    servers.pop().unwrap().end().await;
    servers.push(serve(2, dirs[1].path()).await);
    // The unconfirmed replica rejects batches and streams, which does not count as a replica failure.
    for (volume, class, len) in [(VOLUME, SizeClass::Small, 10), (large, SizeClass::Large, len)] {
        send_commands_to_first(&servers, 1, class, volume).await;
        let refused = append(&client, &servers, volume, 77, len).await.unwrap_err();
        assert_eq!(refused.code, ErrorCode::VolumeNotWritable, "{}", refused.message);
        assert!(servers[0].server_core.replication.infos().iter().all(|info| info.failed_replica.is_none()));
    }
    send_commands(&servers, SizeClass::Small, VOLUME).await;
    send_commands(&servers, SizeClass::Large, large).await;
    append_to_both(&servers, 2).await;

    let stopped_server = servers.pop().unwrap();
    let address = stopped_server.address.clone();
    stopped_server.end().await;
    let mut addresses = vec![servers[0].address.clone(), address];
    let lost = append(&client, &servers, VOLUME, 3, 10).await.unwrap_err();
    assert_eq!(lost.code, ErrorCode::VolumeNotWritable, "{}", lost.message);
    assert!(lost.message.contains(&addresses[1]), "{}", lost.message);
    // Reads succeed whichever replica is tried first.
    for _ in 0..2 {
        addresses.reverse();
        let range = hay_cluster_client::volume::NeedleRange {
            volume: VOLUME,
            key: NeedleKey(1),
            cookie: COOKIE,
            offset: 0,
            length: 5000,
        };
        assert_eq!(client.read_whole(&addresses, range).await.unwrap(), data(1, 5000));
    }
}
