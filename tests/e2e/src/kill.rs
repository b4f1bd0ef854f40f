//! Every acknowledged write survives a crash intact, and no partial write is ever visible.

pub mod history;
pub mod load;

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::harness::{
    CommandOutput, Pattern, Server, StartOptions, budgeted_rounds, hay, load_permit, pattern_bytes, seed,
    test_size,
};
use history::History;
use load::Load;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kill_nine_during_writes_keeps_acknowledged_files() {
    kill_during_writes(&[], test_size("HAY_ROUNDS", 2, 20)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kill_nine_keeps_acknowledged_files_on_other_engines() {
    for engine in ["--path-index-mode=memory", "--path-index-mode=leveldb", "--path-index-layout=per-tenant"]
    {
        println!("{engine}");
        kill_during_writes(&[engine, "--snapshot-every=100"], test_size("HAY_ROUNDS", 2, 20)).await;
    }
}

async fn kill_during_writes(args: &[&str], rounds: u64) {
    let _permit = load_permit().await;
    let seed = seed();
    let mut random = StdRng::seed_from_u64(seed);
    let args = args.iter().map(|arg| (*arg).to_owned()).collect();
    let mut server = Server::start_with(StartOptions { args, ..StartOptions::default() });
    let mut history = History::new(seed);
    for round in budgeted_rounds(rounds) {
        let load = Load::start(server.api(), history, random.random());
        tokio::time::sleep(Duration::from_millis(random.random_range(200..2_000))).await;
        server.kill();
        history = load.stop().await;
        // Also interrupt some starts, since recovery must itself survive a crash.
        if round % 2 == 1 {
            server.start_and_kill(Duration::from_millis(random.random_range(0..400)));
        }
        server.restart();
        let stats = history.verify(&server.api(), &format!("round {round}, seed {seed}")).await;
        println!("round {round}: {stats}");
    }
    // Verify again after a graceful shutdown.
    assert!(server.stop().success());
    server.restart();
    println!("at the end: {}", history.verify(&server.api(), "after a graceful shutdown").await);
}

/// Returns the ids of the non-empty volumes in `state`. Empty ones may be removed at any time.
fn volumes(server: &Server, state: &str) -> Vec<String> {
    let listing = admin(server, &["volume", "list", "--json"]).ok().json();
    let all = listing["volumes"].as_array().unwrap().iter();
    let is_selected = |volume: &&serde_json::Value| volume["state"] == state && volume["needles"] != 0;
    all.filter(is_selected).map(|volume| volume["id"].to_string()).collect()
}

fn admin(server: &Server, args: &[&str]) -> CommandOutput {
    hay(args, &[("HAY_CREDENTIALS", server.credentials().to_str().unwrap())])
}

/// Every volume is eventually sealed and then compacted repeatedly.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kill_nine_during_compaction_keeps_acknowledged_files() {
    let _permit = load_permit().await;
    let rounds = test_size("HAY_ROUNDS", 3, 50);
    let seed = seed();
    let mut random = StdRng::seed_from_u64(seed);
    let mut server = Server::start();
    let (mut history, mut interrupted_compactions, mut round) = (History::new(seed), 0, 0);
    let mut planned_rounds = budgeted_rounds(rounds);
    // Add rounds if every compaction finished before the kill.
    while planned_rounds.next().is_some() || (interrupted_compactions == 0 && round < 10 * rounds) {
        let load = Load::start(server.api(), history, random.random());
        tokio::time::sleep(Duration::from_millis(700)).await;
        for id in volumes(&server, "writable").iter().take(2) {
            admin(&server, &["volume", "seal", id, "--yes"]).ok();
        }
        for id in volumes(&server, "sealed") {
            admin(&server, &["volume", "compact", &id]).ok();
        }
        tokio::time::sleep(Duration::from_millis(random.random_range(0..1_000))).await;
        server.kill();
        history = load.stop().await;
        let files = std::fs::read_dir(server.dir().join("volume")).unwrap();
        // A compaction in progress writes to a file with `.anew.` in its name.
        interrupted_compactions +=
            u64::from(files.flatten().any(|file| file.file_name().to_string_lossy().contains(".anew.")));
        server.restart();
        let stats = history.verify(&server.api(), &format!("round {round}, seed {seed}")).await;
        println!("round {round}: {stats}");
        round += 1;
    }
    println!("{interrupted_compactions} of {round} kills hit a compaction");
    assert!(interrupted_compactions > 0, "no kill hit a compaction, seed {seed}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kill_term_under_load_drains_requests() {
    let _permit = load_permit().await;
    let seed = seed();
    let mut server = Server::start();
    let mut history = History::new(seed);
    for round in 0..2 {
        let load = Load::start(server.api(), history, seed + round);
        tokio::time::sleep(Duration::from_millis(700)).await;
        server.terminate();
        // The writers continue for a while during the shutdown.
        tokio::time::sleep(Duration::from_millis(300)).await;
        history = load.stop().await;
        let status = server.wait_for_exit();
        assert!(status.success(), "after SIGTERM the server exited with {status}");
        server.restart();
        println!("round {round}: {}", history.verify(&server.api(), &format!("round {round}")).await);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kill_term_waits_for_an_upload_and_a_download() {
    let _permit = load_permit().await;
    let seed = seed();
    let mut server = Server::start();
    let upload = Pattern::new(seed, 21 << 20);
    let stored = Pattern::new(seed + 1, 64 << 20);
    server.api().put("stored", stored.bytes()).await.ok();

    // Start an upload that continues after SIGTERM.
    let (parts, body) = tokio::sync::mpsc::channel::<std::io::Result<bytes::Bytes>>(1);
    let api = server.api();
    let body =
        futures::stream::unfold(body, |mut body| async move { body.recv().await.map(|part| (part, body)) });
    let put = tokio::spawn(async move { api.put("upload", reqwest::Body::wrap_stream(body)).await });
    let part = |n: u64| Ok(bytes::Bytes::from(pattern_bytes(upload.seed, n << 20, 1 << 20)));
    for n in 0..10 {
        parts.send(part(n)).await.unwrap();
    }
    let mut download = server.api().get_streaming("stored").await.unwrap();
    let mut downloaded = download.chunk().await.unwrap().expect("the download has started").to_vec();

    server.terminate();
    tokio::time::sleep(Duration::from_millis(100)).await;
    // Read concurrently: storing the upload takes a while, and a server that is shutting down disconnects
    // clients that stop reading.
    let reading = tokio::spawn(async move {
        while let Some(part) = download.chunk().await.expect("the download continues") {
            downloaded.extend_from_slice(&part);
        }
        downloaded
    });
    for n in 10..21 {
        parts.send(part(n)).await.expect("the upload continues");
    }
    drop(parts);
    put.await.unwrap().ok();
    assert!(stored.matches(&reading.await.unwrap()), "the download is complete");
    let status = server.wait_for_exit();
    assert!(status.success(), "after SIGTERM the server exited with {status}");
    server.restart();
    assert!(upload.matches(&server.api().get("upload").await.ok().body), "the upload is stored");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kill_nine_during_the_first_start_leaves_a_usable_directory() {
    let _permit = load_permit().await;
    let mut random = StdRng::seed_from_u64(seed());
    let temp_dir = tempfile::tempdir().unwrap();
    for round in budgeted_rounds(test_size("HAY_ROUNDS", 4, 20)) {
        let dir = temp_dir.path().join(format!("data-{round}"));
        let start = StartOptions { dir: Some(dir), ..StartOptions::default() };
        // Interrupt the first start at a random point. The next one must succeed.
        Server::interrupt_first_start(&start, Duration::from_millis(random.random_range(0..600)));
        let server = Server::start_with(start);
        server.api().put("x", "y").await.ok();
        assert_eq!(server.api().get("x").await.ok().body, "y", "round {round}");
    }
}
