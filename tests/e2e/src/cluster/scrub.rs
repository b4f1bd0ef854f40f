//! Scrubbing and repair of bit rot on one server's disk.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use reqwest::Method;
use serde_json::Value;

use super::healing::without_healing;
use super::members::admin;
use crate::harness::{
    Api, Cluster, Metrics, Pattern, START_TIMEOUT, Topology, eventually, load_permit, seed,
};

const VICTIM: &str = "volume-server-1";
/// Number of single-chunk files. They spread over at most four volumes (two per server), so each volume grows
/// past [`LATE_OFFSET`], and a scrub saves its progress long before it ends.
const FILES: u64 = 64;
const FILE_BYTES: u64 = 8 << 20;
/// An offset past the first point at which a scrub saves its progress.
const LATE_OFFSET: u64 = 96 << 20;

/// Returns a volume server's files with this extension.
fn files(dir: &Path, extension: &str) -> Vec<PathBuf> {
    let all = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    all.filter(|path| path.extension().is_some_and(|e| e == extension)).collect()
}

/// Finds the volume file and offset of a stored file's data, which is incompressible and thus stored
/// verbatim.
fn locate_data(dir: &Path, pattern: &Pattern) -> Option<(PathBuf, u64)> {
    let prefix = &Pattern::new(pattern.seed, 64).bytes();
    files(dir, "vol").into_iter().find_map(|path| {
        // A compaction may be replacing the file right now.
        let bytes = std::fs::read(&path).ok()?;
        Some((path, memchr::memmem::find(&bytes, prefix)? as u64))
    })
}

/// Flips a bit in the middle of a stored file.
fn flip_bit(path: &Path, at: u64, pattern: &Pattern) {
    let file = File::options().read(true).write(true).open(path).unwrap();
    let (at, mut byte) = (at + pattern.len / 2, [0]);
    file.read_exact_at(&mut byte, at).unwrap();
    file.write_all_at(&[byte[0] ^ 0x10], at).unwrap();
}

/// Whether all of a stored file's data is intact on disk.
fn is_intact(dir: &Path, pattern: &Pattern) -> bool {
    locate_data(dir, pattern).is_some_and(|(path, at)| {
        let mut found = vec![0; pattern.len as usize];
        let read = File::open(path).and_then(|file| file.read_exact_at(&mut found, at));
        read.is_ok() && pattern.matches(&found)
    })
}

/// Returns the saved position of the scrub in progress (see docs/formats/volumes.md).
fn saved_scrub_offset(dir: &Path) -> Result<u64, String> {
    let at =
        |path: PathBuf| Some(u64::from_le_bytes(std::fs::read(path).ok()?.get(32..40)?.try_into().ok()?));
    let in_progress = files(dir, "scrub").into_iter().filter_map(at).find(|at| *at > 0);
    in_progress.ok_or_else(|| "no scrub progress is saved".to_owned())
}

/// The number of corrupt needles known to the masters.
fn corrupt_needle_count(cluster: &Cluster) -> u64 {
    let listing = admin(cluster, &["--json", "volume", "list"]).ok().json();
    let volumes = listing["volumes"].as_array().cloned().unwrap_or_default();
    let members = volumes.iter().flat_map(|volume| volume["members"].as_array().into_iter().flatten());
    members.filter_map(|member: &Value| member["damaged"].as_u64()).sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_scrub_resumes_after_crash_and_repairs_corruption() {
    let _permit = load_permit().await;
    let seed = seed();
    let topology = Topology { masters: 1, volume_servers: 2, gateways: 1, ..Topology::DEFAULT };
    let mut cluster = Cluster::start_with(topology, without_healing).await;
    let mut stored_files = Vec::new();
    for n in 0..FILES {
        let (path, pattern) = (format!("rot/{n}"), Pattern::new(seed.wrapping_add(n), FILE_BYTES));
        cluster.api(0).put(&path, pattern.bytes()).await.ok();
        stored_files.push((path, pattern));
    }
    let dir = cluster.directory(VICTIM).join("volume");
    // A graceful stop writes a full checkpoint, so the next start reads no needles.
    assert!(cluster.process(VICTIM).stop().success());
    let mut corrupted = Vec::new();
    for (_, pattern) in &stored_files[FILES as usize - 6..] {
        let (path, at) = locate_data(&dir, pattern).expect("every server has every file");
        if at > LATE_OFFSET {
            flip_bit(&path, at, pattern);
            corrupted.push(*pattern);
        }
    }
    assert!(!corrupted.is_empty(), "the files are spread over more volumes than this test expects");
    cluster.process(VICTIM).add_args(&["--scrub-every", "1s", "--background-rate", "64MiB"]);
    cluster.start_one(VICTIM);
    let saved_offset = eventually("the server is killed during a scrub", START_TIMEOUT, || {
        saved_scrub_offset(&dir)?;
        cluster.process(VICTIM).kill();
        // If the scrub finished just before the kill, restart and catch the next one.
        saved_scrub_offset(&dir).inspect_err(|_| cluster.start_one(VICTIM))
    });
    let saved_offset = saved_offset.to_string();
    cluster.start_one(VICTIM);

    let log = cluster.process(VICTIM).log_file().to_owned();
    let log_contains = |words: &[&str]| {
        let text = std::fs::read_to_string(&log).unwrap();
        let is_logged = text.lines().any(|line| words.iter().all(|word| line.contains(word)));
        if is_logged { Ok(()) } else { Err(format!("no log line contains {words:?}")) }
    };
    eventually("the scrub resumes", START_TIMEOUT, || log_contains(&["scrub resumed", &saved_offset]));
    eventually("the corruption is detected", START_TIMEOUT, || log_contains(&["corrupt live needles found"]));
    eventually("the corrupt needles are repaired", START_TIMEOUT * 2, || {
        match corrupt_needle_count(&cluster) {
            0 if corrupted.iter().all(|pattern| is_intact(&dir, pattern)) => Ok(()),
            0 => Err("some corruption is not yet detected or repaired".to_owned()),
            count => Err(format!("{count} needles are corrupt")),
        }
    });
    let operations_api = Api::new(&format!("http://{}", cluster.process(VICTIM).operations_address), None);
    let metrics = operations_api.send(Method::GET, "/metrics", &[], "").await.ok().text();
    for counter in ["scrubs", "scrubbed_bytes", "compactions", "compaction_bytes"] {
        assert!(
            Metrics::parse(&metrics).sum(&format!("hay_volume_{counter}_total")) > 0.0,
            "{counter}: {metrics}"
        );
    }
    // The repaired server alone can serve every file.
    cluster.process("volume-server-2").kill();
    for (path, pattern) in &stored_files {
        let downloaded = cluster.api(0).get(path).await.ok();
        assert!(pattern.matches(&downloaded.body), "{path} has wrong contents");
    }
}
