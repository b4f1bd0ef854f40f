//! Uploads and downloads a large file while the gateways and the client are killed repeatedly.

use std::fs::File;
use std::io::Write;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::{send, upload_status};
use crate::harness::{
    Api, Cluster, Pattern, Topology, eventually_async, hay_binary, load_permit, pattern_bytes, regular_files,
    same_bytes, seed, test_size,
};

const CHUNK: u64 = 8 << 20;
/// Timeout for each stage of the transfer, on a shared disk.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(600);
/// Maximum number of times that the command is started.
const STARTS_MAX: u32 = 100;

/// The traffic between clients and gateways.
#[derive(Default)]
struct Traffic {
    upstream: Flow,
    downstream: Flow,
}

/// The traffic in one direction.
struct Flow {
    bytes: AtomicU64,
    /// Traffic pauses once `bytes` reaches this value, so that a gateway is killed before the transfer ends,
    /// however fast it is.
    pause_at: AtomicU64,
}

impl Default for Flow {
    fn default() -> Self {
        Self { bytes: AtomicU64::new(0), pause_at: AtomicU64::new(u64::MAX) }
    }
}

/// Starts a byte-counting proxy to a gateway and returns its URL. It closes connections immediately while the
/// gateway is down.
async fn start_proxy(gateway: SocketAddr, traffic: Arc<Traffic>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let traffic = traffic.clone();
            tokio::spawn(async move {
                let Ok(server) = TcpStream::connect(gateway).await else { return };
                let _ = (client.set_nodelay(true), server.set_nodelay(true));
                let ((from_client, to_client), (from_server, to_server)) =
                    (client.into_split(), server.into_split());
                tokio::select! {
                    () = forward(from_client, to_server, &traffic.upstream) => {}
                    () = forward(from_server, to_client, &traffic.downstream) => {}
                }
            });
        }
    });
    format!("http://{address}")
}

async fn forward(mut from: impl AsyncReadExt + Unpin, mut to: impl AsyncWriteExt + Unpin, flow: &Flow) {
    let mut buffer = vec![0; 256 << 10];
    while let Ok(length @ 1..) = from.read(&mut buffer).await {
        while flow.bytes.load(Ordering::Relaxed) >= flow.pause_at.load(Ordering::Relaxed) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        if to.write_all(&buffer[..length]).await.is_err() {
            return;
        }
        flow.bytes.fetch_add(length as u64, Ordering::Relaxed);
    }
}

/// A command that is rerun until it succeeds.
struct RetriedCommand {
    args: Vec<String>,
    environment: [(&'static str, String); 2],
    log: PathBuf,
    child: Child,
    starts: u32,
}

impl RetriedCommand {
    fn start(args: &[&str], environment: [(&'static str, String); 2], log: &Path) -> Self {
        let args = args.iter().map(|arg| (*arg).to_owned()).collect::<Vec<_>>();
        let child = launch(&args, &environment, log);
        Self { args, environment, log: log.to_owned(), child, starts: 1 }
    }

    fn restart(&mut self) {
        let stderr = std::fs::read_to_string(&self.log).unwrap_or_default();
        assert!(self.starts < STARTS_MAX, "hay {} keeps failing: {stderr}", self.args.join(" "));
        self.child = launch(&self.args, &self.environment, &self.log);
        self.starts += 1;
    }

    fn kill(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Whether the command has succeeded. Restarts it if it has failed.
    fn is_done(&mut self) -> bool {
        match self.child.try_wait().unwrap() {
            Some(status) if status.success() => true,
            Some(_) => {
                self.restart();
                false
            }
            None => false,
        }
    }
}

impl Drop for RetriedCommand {
    fn drop(&mut self) {
        self.kill();
    }
}

fn launch(args: &[String], environment: &[(&'static str, String)], log: &Path) -> Child {
    let log = File::create(log).unwrap();
    let mut command = Command::new(hay_binary());
    command.args(args).envs(environment.iter().cloned());
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).spawn().unwrap()
}

/// Drives a command to completion while killing one or both gateways, and sometimes the command too. The last
/// round kills all of them. `flow` counts the file's traffic. If `second_client` is set, another client uploads a
/// chunk of that file whenever one gateway survives.
async fn run_with_kills(
    cluster: &mut Cluster,
    mut command: RetriedCommand,
    bytes: u64,
    kills: u64,
    flow: &Flow,
    second_client: Option<Pattern>,
) {
    let bytes_per_round = bytes / (kills + 1);
    for round in 0..kills {
        let before = flow.bytes.load(Ordering::Relaxed);
        flow.pause_at.store(before + bytes_per_round, Ordering::Relaxed);
        let mut is_done = false;
        eventually_async("the transfer makes progress", PROGRESS_TIMEOUT, || {
            is_done = command.is_done();
            let transferred = flow.bytes.load(Ordering::Relaxed) - before;
            std::future::ready(if is_done || transferred >= bytes_per_round {
                Ok(())
            } else {
                Err(format!("{transferred} bytes"))
            })
        })
        .await;
        assert!(!is_done, "the transfer finished too early, after {round} kills");
        let victims: &[&str] = match round % 4 {
            _ if round + 1 == kills => &["gateway-1", "gateway-2"],
            0 => &["gateway-1"],
            1 => &["gateway-2"],
            _ => &["gateway-1", "gateway-2"],
        };
        victims.iter().for_each(|name| cluster.process(name).kill());
        if round % 4 == 3 || round + 1 == kills {
            command.kill();
            command.restart();
        }
        if let (Some(file), [dead]) = (second_client, victims) {
            send_missing_chunk(&cluster.api(usize::from(*dead == "gateway-1")), file).await;
        }
        for name in victims {
            cluster.start_one(name);
        }
    }
    flow.pause_at.store(u64::MAX, Ordering::Relaxed);
    let before = flow.bytes.load(Ordering::Relaxed);
    eventually_async("the transfer completes", PROGRESS_TIMEOUT, || {
        std::future::ready(if command.is_done() { Ok(()) } else { Err("still running".to_owned()) })
    })
    .await;
    let bytes_after_last_kill = flow.bytes.load(Ordering::Relaxed) - before;
    println!(
        "hay {}: {kills} kills, {} starts, {bytes_after_last_kill} of {bytes} bytes after the last kill",
        command.args[0], command.starts
    );
    assert!(
        bytes_after_last_kill < bytes / 8 * 7,
        "the transfer started over: {bytes_after_last_kill} of {bytes} bytes were sent after the last kill"
    );
}

/// Sends the last missing chunk of the upload in progress, without using `hay`.
async fn send_missing_chunk(api: &Api, file: Pattern) {
    let listed = api.send(Method::GET, "/api/nfs/uploads", &[], "").await.ok().json();
    let id = listed["uploads"][0]["upload_id"]
        .as_str()
        .unwrap_or_else(|| panic!("no upload in progress: {listed}"));
    let received: Value = upload_status(api, id).await.ok().json()["received"].clone();
    let received: Vec<(u64, u64)> = serde_json::from_value(received).unwrap();
    let is_received = |number: &u64| received.iter().any(|(first, last)| (first..=last).contains(&number));
    let number = (0..file.len.div_ceil(CHUNK)).rev().find(|number| !is_received(number)).unwrap();
    let offset = number * CHUNK;
    let chunk = pattern_bytes(file.seed, offset, CHUNK.min(file.len - offset) as usize);
    assert_eq!(send(api, id, number as usize, &chunk).await.status, 204);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn uploads_and_downloads_survive_gateway_and_client_kills() {
    let _permit = load_permit().await;
    let (bytes, kills) = (test_size("HAY_BIG_BYTES", 256 << 20, 5 << 30), test_size("HAY_ROUNDS", 4, 40));
    let (file, dir) = (Pattern::new(seed(), bytes + 11), tempfile::tempdir().unwrap());
    let (source, download_dir) = (dir.path().join("source"), dir.path().join("back"));
    let mut out = File::create(&source).unwrap();
    for offset in (0..file.len).step_by(CHUNK as usize) {
        let length = CHUNK.min(file.len - offset) as usize;
        out.write_all(&pattern_bytes(file.seed, offset, length)).unwrap();
    }
    std::fs::create_dir(&download_dir).unwrap();

    let mut cluster = Cluster::start(Topology::DEFAULT).await;
    let (traffic, mut proxies) = (Arc::new(Traffic::default()), Vec::new());
    for gateway in 0..2 {
        proxies.push(start_proxy(cluster.endpoint(gateway).http, traffic.clone()).await);
    }
    let [(server, _), token] = cluster.environment();
    let run = |args: &[&str]| {
        RetriedCommand::start(args, [(server, proxies.join(",")), token.clone()], &dir.path().join("stderr"))
    };
    let put = run(&["put", source.to_str().unwrap(), "/large"]);
    run_with_kills(&mut cluster, put, bytes, kills, &traffic.upstream, Some(file)).await;
    cluster.wait_ready().await;
    let api = cluster.api(1);
    let remaining = api.send(Method::GET, "/api/nfs/uploads", &[], "").await.ok().json();
    assert_eq!(remaining["uploads"], json!([]), "all attempts must share one upload");

    let get = run(&["get", "/large", download_dir.join("large").to_str().unwrap()]);
    run_with_kills(&mut cluster, get, bytes, kills, &traffic.downstream, None).await;
    assert!(same_bytes(&source, &download_dir.join("large")), "the downloaded file differs");
    assert_eq!(regular_files(&download_dir).len(), 1, "no partial file remains");
}
