//! The peers that a cluster with `--internal-tls required` refuses.

use std::sync::Arc;

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::ClusterId;
use hay_rpc::credential::ClusterKey;
use hay_rpc::v1::{VolumeStatusRequest, WatchVolumeMapRequest};
use hay_rpc::{Credentials, Role, remote_master, remote_volume, to_failure};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tonic::Request;

use super::{SMALLEST, call_master, certified_as, metrics, plaintext, set};
use crate::harness::{Cluster, Pattern, START_TIMEOUT, cluster_permit, eventually, free_address, seed};

async fn call_volume_server(address: &str, credentials: Credentials) -> Result<(), Failure> {
    let volume = remote_volume(credentials.channels(address, Role::VolumeServer).unwrap(), credentials);
    let reply = volume.volume_status(Request::new(VolumeStatusRequest::default())).await;
    reply.map(drop).map_err(|status| to_failure(&status))
}

/// Opens a stream, which uses another connection than small calls do.
async fn watch_master(address: &str, credentials: Credentials) -> Result<(), Failure> {
    let master = remote_master(credentials.channels(address, Role::Master).unwrap(), credentials);
    let reply = master.watch_volume_map(Request::new(WatchVolumeMapRequest::default())).await;
    reply.map(drop).map_err(|status| to_failure(&status))
}

#[track_caller]
fn assert_refused(result: Result<(), Failure>, code: ErrorCode, words: &str) {
    let failure = result.unwrap_err();
    assert!(failure.code == code && failure.message.contains(words), "{failure:?}");
}

/// Waits until the master has counted more authentication failures than `count`, and updates `count`.
async fn wait_counted(cluster: &mut Cluster, count: &mut f64) {
    let previous = *count;
    let rises = async {
        while *count <= previous {
            *count = metrics(cluster, "master-1").await.sum("hay_rpc_auth_failures_total");
        }
    };
    tokio::time::timeout(START_TIMEOUT, rises).await.expect("the refusal is counted");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_tls_refuses_unauthenticated_peers() {
    use ErrorCode::{CredentialRefused, Unavailable};
    use Role::{Filer, Gateway, Master};

    let _permit = cluster_permit().await;
    let (warm_dir, warm) = (tempfile::tempdir().unwrap(), free_address().to_string());
    let mut cluster = Cluster::start_with(SMALLEST, |process| {
        set(process, "HAY_INTERNAL_TLS", "required");
        set(process, "HAY_INSECURE_NO_TLS", "true");
        if process.name == "volume-server-1" {
            process.add_args(&["--warm-dir", warm_dir.path().to_str().unwrap(), "--warm-listen", &warm]);
        }
    })
    .await;
    let (master, key) = (cluster.masters()[0].clone(), cluster.key());

    // A silent connection and half a handshake stay open while the other peers are served.
    let mut stalled =
        [TcpStream::connect(&master).await.unwrap(), TcpStream::connect(&master).await.unwrap()];
    stalled[1].write_all(&[22, 3, 1, 1]).await.unwrap();

    let file = Pattern::new(seed(), 3 << 20);
    cluster.api(0).put("file", file.bytes()).await.ok();
    assert!(file.matches(&cluster.api(0).get("file").await.ok().body));
    let gateway = certified_as(&key, Gateway, Gateway);
    call_master(&master, gateway.clone()).await.unwrap();
    watch_master(&master, gateway.clone()).await.unwrap();
    call_volume_server(&warm, gateway.clone()).await.unwrap();
    let mut count = metrics(&mut cluster, "master-1").await.sum("hay_rpc_auth_failures_total");
    assert_eq!(count, 0.0);

    assert_refused(call_master(&master, plaintext(&key, Gateway)).await, Unavailable, "connection");
    wait_counted(&mut cluster, &mut count).await;
    assert_refused(call_volume_server(&warm, plaintext(&key, Gateway)).await, Unavailable, "connection");

    let other_key = Arc::new(ClusterKey::from_seed(ClusterId::from_random(1), &[1; 32]).unwrap());
    let other_cluster = certified_as(&other_key, Gateway, Gateway);
    assert_refused(call_master(&master, other_cluster.clone()).await, CredentialRefused, "--cluster-key");
    wait_counted(&mut cluster, &mut count).await;
    assert_refused(watch_master(&master, other_cluster).await, CredentialRefused, "--cluster-key");

    let mismatched = certified_as(&key, Gateway, Filer);
    assert_refused(
        call_master(&master, mismatched.clone()).await,
        CredentialRefused,
        "not for the gateway role",
    );
    assert_refused(watch_master(&master, mismatched).await, CredentialRefused, "not for the gateway role");
    assert_refused(
        call_volume_server(&warm, certified_as(&key, Master, Master)).await,
        Unavailable,
        "TLS with",
    );
    assert_refused(call_master(&warm, gateway).await, Unavailable, "is not a master");

    // A TLS client without a certificate. It is the warm port's first refusal in a new process, so it is logged.
    cluster.process("volume-server-1").kill();
    cluster.start_one("volume-server-1");
    cluster.wait_process_ready("volume-server-1").await;
    let client = reqwest::Client::builder().no_proxy().tls_danger_accept_invalid_certs(true);
    client.build().unwrap().get(format!("https://{warm}/")).send().await.unwrap_err();
    let log = cluster.process("volume-server-1").log_file().to_owned();
    eventually("the refusal is logged", START_TIMEOUT, || {
        let log = std::fs::read_to_string(&log).unwrap();
        if log.contains("the peer presented no certificate") { Ok(()) } else { Err(log) }
    });

    for socket in &mut stalled {
        let read = tokio::time::timeout(START_TIMEOUT, socket.read(&mut [0])).await.expect("it is closed");
        assert!(!matches!(read, Ok(1..)), "{read:?}");
    }
}
