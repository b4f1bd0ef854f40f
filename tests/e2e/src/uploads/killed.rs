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

use super::{send, told};
use crate::harness::{
    Api, Cluster, Pattern, Shape, amount, eventually_async, hay_binary, heavy, pattern_bytes, regular_files,
    same_bytes, seed,
};

const CHUNK: u64 = 8 << 20;
/// Timeout for each stage of the transfer, on a shared disk.
const GOES_ON_WITHIN: Duration = Duration::from_secs(600);
/// Maximum number of times that the command is started.
const STARTS_MAX: u32 = 100;

/// The traffic between clients and gateways.
#[derive(Default)]
struct Passed {
    there: Flow,
    back: Flow,
}

/// The traffic in one direction.
struct Flow {
    bytes: AtomicU64,
    /// Traffic pauses once `bytes` reaches this value, so that a gateway is killed before the transfer ends,
    /// however fast it is.
    until: AtomicU64,
}

impl Default for Flow {
    fn default() -> Self {
        Self { bytes: AtomicU64::new(0), until: AtomicU64::new(u64::MAX) }
    }
}

/// Starts a byte-counting proxy to a gateway and returns its URL. It closes connections immediately while the
/// gateway is down.
async fn way_to(gateway: SocketAddr, passed: Arc<Passed>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let passed = passed.clone();
            tokio::spawn(async move {
                let Ok(server) = TcpStream::connect(gateway).await else { return };
                let _ = (client.set_nodelay(true), server.set_nodelay(true));
                let ((from_client, to_client), (from_server, to_server)) =
                    (client.into_split(), server.into_split());
                tokio::select! {
                    () = bring(from_client, to_server, &passed.there) => {}
                    () = bring(from_server, to_client, &passed.back) => {}
                }
            });
        }
    });
    format!("http://{address}")
}

async fn bring(mut from: impl AsyncReadExt + Unpin, mut to: impl AsyncWriteExt + Unpin, flow: &Flow) {
    let mut piece = vec![0; 256 << 10];
    while let Ok(length @ 1..) = from.read(&mut piece).await {
        while flow.bytes.load(Ordering::Relaxed) >= flow.until.load(Ordering::Relaxed) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        if to.write_all(&piece[..length]).await.is_err() {
            return;
        }
        flow.bytes.fetch_add(length as u64, Ordering::Relaxed);
    }
}

/// A command that is rerun until it succeeds.
struct Persistent {
    args: Vec<String>,
    environment: [(&'static str, String); 2],
    log: PathBuf,
    child: Child,
    starts: u32,
}

impl Persistent {
    fn start(args: &[&str], environment: [(&'static str, String); 2], log: &Path) -> Self {
        let args = args.iter().map(|arg| (*arg).to_owned()).collect::<Vec<_>>();
        let child = launch(&args, &environment, log);
        Self { args, environment, log: log.to_owned(), child, starts: 1 }
    }

    fn again(&mut self) {
        let said = std::fs::read_to_string(&self.log).unwrap_or_default();
        assert!(self.starts < STARTS_MAX, "hay {} fails again and again: {said}", self.args.join(" "));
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
                self.again();
                false
            }
            None => false,
        }
    }
}

impl Drop for Persistent {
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
/// round kills all of them. `flow` counts the file's traffic. If `helped` is set, another client uploads a
/// chunk of that file whenever one gateway survives.
async fn goes_on(
    cluster: &mut Cluster,
    mut command: Persistent,
    (bytes, deaths): (u64, u64),
    flow: &Flow,
    helped: Option<Pattern>,
) {
    let step = bytes / (deaths + 1);
    for death in 0..deaths {
        let before = flow.bytes.load(Ordering::Relaxed);
        flow.until.store(before + step, Ordering::Relaxed);
        let mut is_done = false;
        eventually_async("the file goes on", GOES_ON_WITHIN, || {
            is_done = command.is_done();
            let came = flow.bytes.load(Ordering::Relaxed) - before;
            std::future::ready(if is_done || came >= step { Ok(()) } else { Err(format!("{came} bytes")) })
        })
        .await;
        assert!(!is_done, "it was done after {death} deaths: nothing was shown");
        let dies: &[&str] = match death % 4 {
            _ if death + 1 == deaths => &["gateway-1", "gateway-2"],
            0 => &["gateway-1"],
            1 => &["gateway-2"],
            _ => &["gateway-1", "gateway-2"],
        };
        dies.iter().for_each(|name| cluster.process(name).kill());
        if death % 4 == 3 || death + 1 == deaths {
            command.kill();
            command.again();
        }
        if let (Some(file), [dead]) = (helped, dies) {
            help(&cluster.api(usize::from(*dead == "gateway-1")), file).await;
        }
        for name in dies {
            cluster.start_one(name);
        }
    }
    flow.until.store(u64::MAX, Ordering::Relaxed);
    let before = flow.bytes.load(Ordering::Relaxed);
    eventually_async("the file is whole", GOES_ON_WITHIN, || {
        std::future::ready(if command.is_done() { Ok(()) } else { Err("it is under way".to_owned()) })
    })
    .await;
    let last = flow.bytes.load(Ordering::Relaxed) - before;
    println!(
        "hay {}: {deaths} deaths, {} starts, {last} of {bytes} bytes after the last",
        command.args[0], command.starts
    );
    assert!(last < bytes / 8 * 7, "it began anew: {last} of {bytes} bytes came after the last death");
}

/// Sends the last missing chunk of the upload in progress, without using `hay`.
async fn help(api: &Api, file: Pattern) {
    let listed = api.send(Method::GET, "/api/nfs/uploads", &[], "").await.ok().json();
    let id =
        listed["uploads"][0]["upload_id"].as_str().unwrap_or_else(|| panic!("none is under way: {listed}"));
    let received: Value = told(api, id).await.ok().json()["received"].clone();
    let received: Vec<(u64, u64)> = serde_json::from_value(received).unwrap();
    let is_there = |number: &u64| received.iter().any(|(first, last)| (first..=last).contains(&number));
    let number = (0..file.len.div_ceil(CHUNK)).rev().find(|number| !is_there(number)).unwrap();
    let offset = number * CHUNK;
    let chunk = pattern_bytes(file.seed, offset, CHUNK.min(file.len - offset) as usize);
    assert_eq!(send(api, id, number as usize, &chunk).await.status, 204);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn uploads_and_downloads_of_a_large_file_outlive_all_gateways_and_clients() {
    let _turn = heavy().await;
    let (bytes, deaths) = (amount("HAY_BIG_BYTES", 256 << 20, 5 << 30), amount("HAY_ROUNDS", 4, 40));
    let (file, dir) = (Pattern::new(seed(), bytes + 11), tempfile::tempdir().unwrap());
    let (source, back) = (dir.path().join("source"), dir.path().join("back"));
    let mut out = File::create(&source).unwrap();
    for offset in (0..file.len).step_by(CHUNK as usize) {
        let length = CHUNK.min(file.len - offset) as usize;
        out.write_all(&pattern_bytes(file.seed, offset, length)).unwrap();
    }
    std::fs::create_dir(&back).unwrap();

    let mut cluster = Cluster::start(Shape::USUAL).await;
    let (passed, mut ways) = (Arc::new(Passed::default()), Vec::new());
    for gateway in 0..2 {
        ways.push(way_to(cluster.endpoint(gateway).http, passed.clone()).await);
    }
    let [(server, _), token] = cluster.environment();
    let run = |args: &[&str]| {
        Persistent::start(args, [(server, ways.join(",")), token.clone()], &dir.path().join("said"))
    };
    let put = run(&["put", source.to_str().unwrap(), "/large"]);
    goes_on(&mut cluster, put, (bytes, deaths), &passed.there, Some(file)).await;
    cluster.wait_ready().await;
    let api = cluster.api(1);
    let left = api.send(Method::GET, "/api/nfs/uploads", &[], "").await.ok().json();
    assert_eq!(left["uploads"], json!([]), "it was one upload all the time");

    let get = run(&["get", "/large", back.join("large").to_str().unwrap()]);
    goes_on(&mut cluster, get, (bytes, deaths), &passed.back, None).await;
    assert!(same_bytes(&source, &back.join("large")), "other bytes came back");
    assert_eq!(regular_files(&back).len(), 1, "nothing is left of what was begun");
}
