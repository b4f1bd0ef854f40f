//! Uploads and downloads real files with `hay` during a rolling restart of all cluster processes.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::files::{create_edge_cases, make_large, sample};
use crate::harness::{
    Cluster, Stopwatch, Topology, compare_trees, hay, load_permit, regular_files, same_bytes, seed, test_size,
};

type Environment = [(&'static str, String); 2];

/// Uploads the files under a new directory, downloads them and compares.
fn cycle(temp_dir: &Path, number: usize, environment: &Environment) {
    let env: Vec<(&str, &str)> = environment.iter().map(|(name, value)| (*name, value.as_str())).collect();
    let local_path = |name: &str| temp_dir.join(name).to_str().unwrap().to_owned();
    let (corpus, large) = (local_path("corpus"), local_path("large"));
    let (downloaded, large_downloaded) =
        (local_path(&format!("back-{number}")), local_path(&format!("large-back-{number}")));
    let watch = Stopwatch::start();
    hay(&["put", "-r", &corpus, &format!("/{number}/corpus")], &env).ok();
    hay(&["put", &large, &format!("/{number}/large")], &env).ok();
    let put = watch.seconds();
    let watch = Stopwatch::start();
    hay(&["get", "-r", &format!("/{number}/corpus"), &downloaded], &env).ok();
    hay(&["get", &format!("/{number}/large"), &large_downloaded], &env).ok();
    println!("cycle {number}: upload {put:.1} s, download {:.1} s", watch.seconds());
    let differences = compare_trees(Path::new(&corpus), Path::new(&downloaded));
    assert!(differences.is_empty(), "{} differ: {:?}", differences.len(), differences.first());
    assert!(same_bytes(Path::new(&large), Path::new(&large_downloaded)), "the large file has wrong contents");
    std::fs::remove_dir_all(downloaded).unwrap();
    std::fs::remove_file(large_downloaded).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_real_files_round_trip_during_rolling_restart() {
    let _permit = load_permit().await;
    let temp_dir = tempfile::Builder::new().prefix("hay-test-files-").tempdir().unwrap();
    let files = test_size("HAY_FILES", 600, 20_000) as usize;
    let bytes = test_size("HAY_LARGE_BYTES", (80 << 20) + 12_345, (2 << 30) + (100 << 20) + 12_345);
    sample(
        &temp_dir.path().join("corpus"),
        files + files / 3,
        test_size("HAY_CORPUS_BYTES", 40 << 20, 2 << 30),
    );
    create_edge_cases(&temp_dir.path().join("corpus"));
    make_large(&temp_dir.path().join("large"), bytes, seed());
    let corpus = regular_files(&temp_dir.path().join("corpus"));
    println!(
        "{} files with {} bytes, and one of {bytes}",
        corpus.len(),
        corpus.iter().map(|f| f.bytes).sum::<u64>()
    );

    let mut cluster = Cluster::start(Topology::DEFAULT).await;
    let restarted = Arc::new(AtomicBool::new(false));
    let cycles = std::thread::spawn({
        let (temp_dir, environment, restarted) =
            (temp_dir.path().to_owned(), cluster.environment(), restarted.clone());
        move || {
            let mut number = 0;
            // Run at least one full cycle, and finish the one in progress at the last restart.
            while number == 0 || !restarted.load(Ordering::SeqCst) {
                number += 1;
                cycle(&temp_dir, number, &environment);
            }
            number
        }
    });
    for name in cluster.names("") {
        let watch = Stopwatch::start();
        let status = cluster.process(&name).stop();
        assert!(status.success(), "{name} exited with {status}");
        cluster.start_one(&name);
        cluster.wait_process_ready(&name).await;
        cluster.wait_ready().await;
        println!("{name}: restarted in {:.1} s", watch.seconds());
        // Make each restart hit a different phase of the load.
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        assert!(!cycles.is_finished(), "the load ended before the restarts");
    }
    restarted.store(true, Ordering::SeqCst);
    let done = tokio::task::spawn_blocking(move || cycles.join()).await.unwrap();
    println!("{} cycles, no failed request", done.expect("a cycle failed"));
}
