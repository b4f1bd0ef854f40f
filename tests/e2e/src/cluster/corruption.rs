//! Corrupt files in groups of three masters and three filers. No read may fail, and the member must return as
//! a voter without a command.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use hay_common::clock::SystemClock;
use hay_common::error::ErrorCode;
use hay_common::ids::NodeId;
use hay_rpc::tls::{InternalTls, TlsSettings};
use hay_rpc::{Credentials, Peer, Role, remote_raft, to_failure};
use serde_json::Value;
use tokio::task::JoinHandle;

use super::members::admin;
use crate::harness::{
    Api, Cluster, Pattern, Process, START_TIMEOUT, Stopwatch, Topology, cluster_permit, eventually,
    eventually_async, free_address, is_soak_run, regular_files,
};

const TOPOLOGY: Topology = Topology { masters: 3, gateways: 1, ..Topology::FILERS };
/// Enough writes to purge the start of the filers' logs, so that a corrupt table cannot be rebuilt from them.
const FILES_TO_PURGE_LOG: u64 = 240;
/// The files that are read. Only the first is too large for staging.
const FILES_READ: u64 = 24;

fn file(n: u64) -> (String, Pattern) {
    (format!("files/{n}"), Pattern::new(n, if n == 0 { 20_000 } else { 200 + n }))
}

async fn start_with_files(count: u64, filer_flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::start_with(TOPOLOGY, |process| {
        if process.name.starts_with("filer") {
            process.add_args(&["--snapshot-every", "100"]);
            process.add_args(filer_flags);
        }
    })
    .await;
    let api = cluster.api(0);
    for (path, pattern) in (0..count).map(file) {
        api.put(&path, pattern.bytes()).await.ok();
    }
    cluster.wait_healthy().await;
    cluster
}

/// Reads and verifies the first [`FILES_READ`] files, again and again.
struct Reads {
    is_stopping: Arc<AtomicBool>,
    task: JoinHandle<u64>,
}

impl Reads {
    fn start(cluster: &Cluster) -> Self {
        let (api, is_stopping) = (cluster.api(0), Arc::new(AtomicBool::new(false)));
        let stop = is_stopping.clone();
        let task = tokio::spawn(async move {
            let mut count = 0;
            while count < FILES_READ || !stop.load(Ordering::Relaxed) {
                let (path, pattern) = file(count % FILES_READ);
                let response = api.get(&path).await;
                assert_eq!(response.status, 200, "{path}: {}", response.text());
                assert!(pattern.matches(&response.body), "{path} has other contents");
                count += 1;
            }
            count
        });
        Self { is_stopping, task }
    }

    /// Returns the number of reads, once each file has been read.
    async fn stop(self) -> u64 {
        self.is_stopping.store(true, Ordering::Relaxed);
        self.task.await.expect("no read fails")
    }
}

fn members(cluster: &Cluster, role: &str) -> Vec<Value> {
    let listing = admin(cluster, &["--json", "cluster", "members"]);
    let listing: Value = serde_json::from_str(&listing.text()).unwrap_or_default();
    listing[format!("{role}s")].as_array().cloned().unwrap_or_default()
}

fn leader(cluster: &Cluster, role: &str) -> String {
    let leader = eventually("a leader is elected", START_TIMEOUT, || {
        members(cluster, role).into_iter().find(|member| member["leader"] == true).ok_or("none".to_owned())
    });
    name_at(cluster, role, leader["address"].as_str().unwrap())
}

fn name_at(cluster: &Cluster, role: &str, address: &str) -> String {
    if role == "master" { cluster.master_at(address) } else { cluster.filer_at(address) }
}

/// Waits until all members are ready and the group has exactly three voters.
async fn wait_recovered(cluster: &mut Cluster, role: &str) {
    for name in cluster.names(role) {
        cluster.wait_process_ready(&name).await;
    }
    eventually("the group has three voters", START_TIMEOUT, || {
        let members = members(cluster, role);
        let is_caught_up = |member: &Value| member["voter"] == true && member["lag"] == 0;
        let is_recovered = members.len() == 3 && members.iter().all(is_caught_up);
        if is_recovered { Ok(()) } else { Err(format!("{members:?}")) }
    });
}

/// The quarantine directories of the member `name`.
fn quarantines(cluster: &Cluster, name: &str, role: &str) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(cluster.directory(name).join(role)).unwrap();
    let paths = entries.map(|entry| entry.unwrap().path());
    paths.filter(|path| path.to_string_lossy().contains("before-rejoin-")).collect()
}

/// Deletes them, which lifts the limit on rejoins per hour. Returns whether there were any.
fn clear_quarantines(cluster: &Cluster, name: &str, role: &str) -> bool {
    quarantines(cluster, name, role).iter().map(|path| std::fs::remove_dir_all(path).unwrap()).count() > 0
}

/// The largest file of each kind under `dir`. The kind is the path with `N` for each number.
fn files_by_kind(dir: &Path) -> BTreeMap<String, PathBuf> {
    let mut files = regular_files(dir);
    files.retain(|file| file.bytes > 0);
    files.sort_by_key(|file| file.bytes);
    let kind = |path: &Path| {
        let mut kind: Vec<char> =
            path.to_str().unwrap().chars().map(|c| if c.is_ascii_digit() { 'N' } else { c }).collect();
        kind.dedup_by(|a, b| (*a, *b) == ('N', 'N'));
        kind.into_iter().collect::<String>()
    };
    files.into_iter().map(|file| (kind(&file.relative), dir.join(file.relative))).collect()
}

/// Changes the file in place, so that its hard links change too.
fn flip(path: &Path, offsets: impl FnOnce(usize) -> Vec<usize>) -> std::io::Result<()> {
    let bytes = std::fs::read(path)?;
    // Log segments end in preallocated zeros.
    let used = bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0) + 1;
    let file = File::options().write(true).open(path)?;
    offsets(used).into_iter().try_for_each(|offset| file.write_all_at(&[!bytes[offset]], offset as u64))
}

/// Flips a byte in a stopped member's file of each kind that `is_chosen` accepts, one kind at a time.
async fn flip_while_stopped(cluster: &mut Cluster, role: &str, is_chosen: impl Fn(&str) -> bool) {
    let victim = leader(cluster, role);
    let dir = cluster.directory(&victim);
    let reads = Reads::start(cluster);
    let mut done = Vec::new();
    loop {
        cluster.process(&victim).stop();
        let is_next = |(kind, _): &(String, PathBuf)| {
            is_chosen(kind)
                && !done.contains(kind)
                && !kind.contains("unused-")
                && !kind.contains("quarantine")
        };
        let next = files_by_kind(&dir).into_iter().find(is_next);
        if let Some((_, path)) = &next {
            flip(path, |used| vec![used / 3]).unwrap();
        }
        let watch = Stopwatch::start();
        cluster.start_one(&victim);
        wait_recovered(cluster, role).await;
        let Some((kind, _)) = next else { break };
        let has_rejoined = clear_quarantines(cluster, &victim, role);
        println!("{kind}: a voter after {:.1?}; rejoined: {has_rejoined}", watch.elapsed());
        done.push(kind);
    }
    assert!(!done.is_empty(), "no file of a {role} was chosen");
    println!("{} reads, none failed", reads.stop().await);
}

/// A running filer with corrupt tables.
struct Victim {
    name: String,
    /// The length of its log before the damage.
    log_length: usize,
    flipped: BTreeSet<PathBuf>,
}

impl Victim {
    async fn corrupt_leader(cluster: &mut Cluster) -> Self {
        // A restart writes the tables and empties the caches.
        let filers = cluster.names("filer");
        filers.iter().for_each(|name| assert!(cluster.process(name).stop().success()));
        cluster.start_all();
        wait_recovered(cluster, "filer").await;
        let name = leader(cluster, "filer");
        let log_length = std::fs::read(cluster.process(&name).log_file()).unwrap().len();
        let mut victim = Self { name, log_length, flipped: BTreeSet::new() };
        victim.flip_new_tables(cluster);
        assert!(!victim.flipped.is_empty(), "{} has no tables", victim.name);
        victim
    }

    /// Corrupts every block, so that any read notices.
    fn flip_new_tables(&mut self, cluster: &Cluster) {
        let dir = cluster.directory(&self.name).join("filer");
        for path in regular_files(&dir).into_iter().map(|file| file.relative) {
            let is_table = path.extension().is_some_and(|extension| extension == "sst" || extension == "ldb");
            if is_table && path.to_string_lossy().starts_with("state-") && self.flipped.insert(path.clone()) {
                // A compaction may just have deleted it.
                let _ = flip(&dir.join(path), |used| (100..used).step_by(512).collect());
            }
        }
    }

    fn wait_restarted(&mut self, cluster: &mut Cluster) {
        let watch = Stopwatch::start();
        eventually("the corrupt filer restarts itself", START_TIMEOUT, || {
            cluster.process(&self.name).assert_not_exited();
            let log = std::fs::read(cluster.process(&self.name).log_file()).unwrap();
            let log = String::from_utf8_lossy(&log[self.log_length..]).into_owned();
            if log.contains("restarting to recover") && log.contains("filer started") {
                return Ok(());
            }
            // A compaction can replace the tables before a read reaches them, and a cache can hide the next ones.
            if watch.seconds() > 5.0 && !log.contains("metadata damage found") {
                self.flip_new_tables(cluster);
                admin(cluster, &["fsck", "--cluster"]);
            }
            Err(log)
        });
    }
}

async fn flip_while_leading(cluster: &mut Cluster) {
    let mut victim = Victim::corrupt_leader(cluster).await;
    let (watch, reads) = (Stopwatch::start(), Reads::start(cluster));
    victim.wait_restarted(cluster);
    wait_recovered(cluster, "filer").await;
    let has_rejoined = clear_quarantines(cluster, &victim.name, "filer");
    println!("leader's tables: a voter after {:.1?}; rejoined: {has_rejoined}", watch.elapsed());
    println!("{} reads, none failed", reads.stop().await);
}

/// Starts a fourth filer, which needs a snapshot, beside a leader that has not noticed its damage.
async fn join_corrupt_leader(cluster: &mut Cluster, filer_flags: &[&str]) {
    let (address, operations) = (free_address().to_string(), free_address());
    let mut peers: Vec<String> = members(cluster, "filer")
        .iter()
        .map(|member| member["address"].as_str().unwrap().to_owned())
        .collect();
    peers.push(address.clone());
    let path = |name: &str| cluster.directory(name).display().to_string();
    let (dir, key, masters) = (path("joiner"), path("cluster.key"), cluster.masters().join(","));
    let mut joiner = Process::new("joiner", vec!["filer".to_owned()], operations, path("joiner.log").into());
    joiner.add_args(&["--dir", &dir, "--cluster-key", &key, "--listen", &address, "--masters", &masters]);
    joiner.add_args(&["--peers", &peers.join(",")]);
    joiner.add_args(filer_flags);

    let mut victim = Victim::corrupt_leader(cluster).await;
    joiner.start();
    eventually("the new filer catches up", START_TIMEOUT, || {
        joiner.assert_not_exited();
        let members = members(cluster, "filer");
        let has_joined = members.iter().any(|member| member["address"] == address && member["lag"] == 0);
        if has_joined { Ok(()) } else { Err(format!("{members:?}")) }
    });
    victim.wait_restarted(cluster);
    cluster.wait_process_ready(&victim.name).await;
    assert!(joiner.stop().success());
    let log = std::fs::read_to_string(joiner.log_file()).unwrap();
    assert!(log.contains("installing snapshot") && !log.contains("restarting to recover"), "{log}");
    admin(cluster, &["cluster", "remove-filer", &address, "--yes"]).ok();
    wait_recovered(cluster, "filer").await;
    clear_quarantines(cluster, &victim.name, "filer");
}

/// Destroys a follower's vote while the leader is stopped.
async fn wait_for_majority(cluster: &mut Cluster, role: &str) {
    let all = members(cluster, role);
    let address_of = |leads: bool| {
        all.iter().find(|member| member["leader"] == leads).unwrap()["address"].as_str().unwrap()
    };
    let (absent, victim) =
        (name_at(cluster, role, address_of(true)), name_at(cluster, role, address_of(false)));
    cluster.process(&victim).stop();
    cluster.process(&absent).kill();
    let dir = cluster.directory(&victim).join(role);
    let raft_dir = if role == "filer" { dir.join("raft") } else { dir };
    std::fs::write(raft_dir.join("log/state"), [0xff; 100]).unwrap();
    let log_files = || {
        let names = regular_files(&raft_dir.join("log")).into_iter().map(|file| file.relative);
        names.map(|name| (std::fs::read(raft_dir.join("log").join(&name)).unwrap(), name)).collect::<Vec<_>>()
    };
    let before = log_files();
    cluster.start_one(&victim);
    let probe = Api::new(&format!("http://{}", cluster.process(&victim).operations_address), None);
    eventually_async("the member reports its damage and the next step", START_TIMEOUT, || async {
        let response = probe.try_send(reqwest::Method::GET, "/readyz", &[], "").await;
        let response = response.map_err(|error| error.to_string())?;
        assert_eq!(response.status, 503, "{}", response.text());
        let explains = ["log/state is corrupt", "operations/recovery.md"]
            .iter()
            .all(|text| response.text().contains(text));
        if explains { Ok(()) } else { Err(response.text()) }
    })
    .await;
    let refusal = call_directly(cluster, address_of(false), role).await;
    assert!(refusal.contains("log/state is corrupt"), "{refusal}");
    let healthy = cluster.names(role).into_iter().find(|name| ![&absent, &victim].contains(&name)).unwrap();
    let probe = Api::new(&format!("http://{}", cluster.process(&healthy).operations_address), None);
    eventually_async("the healthy member explains the missing quorum", START_TIMEOUT, || async {
        let text = probe.send(reqwest::Method::GET, "/readyz", &[], "").await.text();
        if text.contains("cannot reach a quorum") && text.contains("log/state is corrupt") {
            Ok(())
        } else {
            Err(text)
        }
    })
    .await;
    assert!(log_files() == before, "the log has changed");
    assert_eq!(quarantines(cluster, &victim, role), Vec::<PathBuf>::new());

    cluster.start_one(&absent);
    wait_recovered(cluster, role).await;
    assert!(clear_quarantines(cluster, &victim, role), "{victim} kept no files");
}

/// Calls the gRPC port at `address`, and returns the text of its `unavailable` error.
async fn call_directly(cluster: &Cluster, address: &str, role: &str) -> String {
    let (clock, key) = (SystemClock::shared(), cluster.key());
    let role = if role == "filer" { Role::Filer } else { Role::Master };
    let tls = InternalTls::new(TlsSettings::default(), &key, role, clock.clone()).unwrap();
    let credentials = Credentials::new(key, Peer { role, node: NodeId::from_random(1) }, clock).with_tls(tls);
    let channels = credentials.channels(address, role).unwrap();
    let reply = remote_raft(channels, credentials).describe(tonic::Request::new(Default::default())).await;
    let failure = to_failure(&reply.unwrap_err());
    assert_eq!(failure.code, ErrorCode::Unavailable, "{failure}");
    failure.message
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_corrupt_filer_returns_as_voter() {
    let _permit = cluster_permit().await;
    let engines: &[&[&str]] = &[
        &[],
        &["--path-index-mode", "leveldb"],
        &["--path-index-mode", "memory"],
        &["--path-index-layout", "per-tenant"],
    ];
    for flags in &engines[..if is_soak_run() { engines.len() } else { 1 }] {
        println!("filers with {flags:?}");
        let mut cluster = start_with_files(FILES_TO_PURGE_LOG, flags).await;
        // The memory engine reads its files only at startup.
        if !flags.contains(&"memory") {
            join_corrupt_leader(&mut cluster, flags).await;
            flip_while_leading(&mut cluster).await;
        }
        flip_while_stopped(&mut cluster, "filer", |kind| is_soak_run() || kind == "filer/current").await;
        admin(&cluster, &["fsck", "--cluster"]).ok();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_corrupt_member_rejoins_only_beside_majority() {
    let _permit = cluster_permit().await;
    let mut cluster = start_with_files(FILES_READ, &[]).await;
    flip_while_stopped(&mut cluster, "master", |kind| is_soak_run() || kind.contains("/state/")).await;
    wait_for_majority(&mut cluster, "master").await;
    wait_for_majority(&mut cluster, "filer").await;
    Reads::start(&cluster).stop().await;
    admin(&cluster, &["fsck", "--cluster"]).ok();
}
