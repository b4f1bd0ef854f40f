//! Scrubbing and repair of bit rot on one server's disk.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use reqwest::Method;
use serde_json::Value;

use super::members::admin;
use crate::harness::{Api, Cluster, Metrics, Pattern, START_WITHIN, Shape, eventually, heavy, seed};

const ROTTEN: &str = "volume-server-1";
/// Number of single-chunk files. They spread over at most four volumes (two per server), so the last ones lie
/// past [`FAR`] in each, and a scrub saves its progress long before it ends.
const FILES: u64 = 64;
const FILE_BYTES: u64 = 8 << 20;
/// An offset past the first point at which a scrub saves its progress.
const FAR: u64 = 96 << 20;

/// Returns a volume server's files with this extension.
fn files(dir: &Path, ending: &str) -> Vec<PathBuf> {
    let all = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    all.filter(|path| path.extension().is_some_and(|e| e == ending)).collect()
}

/// Finds the volume file and offset of a stored file's data, which is incompressible and thus stored
/// verbatim.
fn find(dir: &Path, pattern: &Pattern) -> Option<(PathBuf, u64)> {
    let front = &pattern.bytes()[..64];
    files(dir, "vol").into_iter().find_map(|path| {
        // A compaction may be replacing the file right now.
        let bytes = std::fs::read(&path).ok()?;
        let words = (0u64..).zip(bytes.chunks_exact(4)).filter(|(_, word)| **word == front[..4]);
        let found = words.map(|(n, _)| n * 4).find(|at| bytes[*at as usize..].starts_with(front))?;
        Some((path, found))
    })
}

/// Flips a bit in the middle of a stored file.
fn rot(path: &Path, at: u64, pattern: &Pattern) {
    let file = File::options().read(true).write(true).open(path).unwrap();
    let (at, mut byte) = (at + pattern.len / 2, [0]);
    file.read_exact_at(&mut byte, at).unwrap();
    file.write_all_at(&[byte[0] ^ 0x10], at).unwrap();
}

/// Whether all of a stored file's data is intact on disk.
fn is_whole(dir: &Path, pattern: &Pattern) -> bool {
    find(dir, pattern).is_some_and(|(path, at)| {
        let mut found = vec![0; pattern.len as usize];
        let read = File::open(path).and_then(|file| file.read_exact_at(&mut found, at));
        read.is_ok() && pattern.is(&found)
    })
}

/// Returns the saved position of the scrub in progress (see docs/formats/volume.md).
fn noted(dir: &Path) -> Result<u64, String> {
    let at =
        |path: PathBuf| Some(u64::from_le_bytes(std::fs::read(path).ok()?.get(32..40)?.try_into().ok()?));
    let under_way = files(dir, "scrub").into_iter().filter_map(at).find(|at| *at > 0);
    under_way.ok_or_else(|| "nothing is written down of a pass".to_owned())
}

/// The number of corrupt needles known to the masters.
fn damaged(cluster: &Cluster) -> u64 {
    let shown = admin(cluster, &["--json", "volume", "list"]).ok().json();
    let volumes = shown["volumes"].as_array().cloned().unwrap_or_default();
    let members = volumes.iter().flat_map(|volume| volume["members"].as_array().into_iter().flatten());
    members.filter_map(|member: &Value| member["damaged"].as_u64()).sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_rotten_bits_are_found_after_a_kill_in_the_middle_and_mended_from_the_other_copy() {
    let _turn = heavy().await;
    let seed = seed();
    let shape = Shape { masters: 1, volume_servers: 2, gateways: 1, ..Shape::USUAL };
    let mut cluster = Cluster::start(shape).await;
    let mut stored = Vec::new();
    for n in 0..FILES {
        let (path, pattern) = (format!("rot/{n}"), Pattern::new(seed.wrapping_add(n), FILE_BYTES));
        cluster.api(0).put(&path, pattern.bytes()).await.ok();
        stored.push((path, pattern));
    }
    let dir = cluster.directory(ROTTEN).join("volume");
    // A graceful stop writes a full checkpoint, so the next start reads no needles.
    assert!(cluster.process(ROTTEN).stop().success());
    let mut rotten = Vec::new();
    for (_, pattern) in &stored[FILES as usize - 6..] {
        let (path, at) = find(&dir, pattern).expect("every server has every file");
        if at > FAR {
            rot(&path, at, pattern);
            rotten.push(*pattern);
        }
    }
    assert!(!rotten.is_empty(), "the files are spread over more volumes than this test knows of");
    cluster.process(ROTTEN).give(&["--scrub-every", "1s", "--background-rate", "64MiB"]);
    cluster.start_one(ROTTEN);
    let reached = eventually("it is killed in the middle of a volume", START_WITHIN, || {
        noted(&dir)?;
        cluster.process(ROTTEN).kill();
        // If the scrub finished just before the kill, restart and catch the next one.
        noted(&dir).inspect_err(|_| cluster.start_one(ROTTEN))
    });
    let reached = reached.to_string();
    cluster.start_one(ROTTEN);

    let log = cluster.process(ROTTEN).log_file().to_owned();
    let says = |words: &[&str]| {
        let said = std::fs::read_to_string(&log).unwrap();
        let is_said = said.lines().any(|line| words.iter().all(|word| line.contains(word)));
        if is_said { Ok(()) } else { Err(format!("its log does not say {words:?}")) }
    };
    eventually("it goes on there", START_WITHIN, || says(&["goes on where it stood", &reached]));
    eventually("damage is found", START_WITHIN, || says(&["live needles are damaged"]));
    eventually("what is rotten is written anew", START_WITHIN * 2, || match damaged(&cluster) {
        0 if rotten.iter().all(|pattern| is_whole(&dir, pattern)) => Ok(()),
        0 => Err("not all of it is found, or whole again".to_owned()),
        count => Err(format!("{count} needles are damaged")),
    });
    let operations = Api::new(&format!("http://{}", cluster.process(ROTTEN).operations), None);
    let told = operations.send(Method::GET, "/metrics", &[], "").await.ok().text();
    for counter in ["scrubs", "scrubbed_bytes", "compactions", "compaction_bytes"] {
        assert!(Metrics::parse(&told).sum(&format!("hay_volume_{counter}_total")) > 0.0, "{counter}: {told}");
    }
    // The repaired server alone can serve every file.
    cluster.process("volume-server-2").kill();
    for (path, pattern) in &stored {
        let back = cluster.api(0).get(path).await.ok();
        assert!(pattern.is(&back.body), "{path} has other bytes");
    }
}
