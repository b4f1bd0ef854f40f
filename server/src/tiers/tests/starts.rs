//! Starts and stops the roles of `hay server` on real directories.

use std::path::Path;
use std::sync::Arc;

use hay_common::clock::SystemClock;
use hay_common::disk::RealDisk;
use hay_common::random::SystemRandom;
use hay_rpc::credential::ClusterKey;
use tokio::net::TcpListener;

use super::parsed;
use crate::directory::DataDirectory;
use crate::standalone::{Args, Environment, OfflineStore, Roles};
use crate::tiers::recorded_directories;

const ALL_TIERS: &str = "--hot-dir @/ssd --hot-max-size 600MB --warm-dir @/hdd --cold-url file://@/archive";

/// Runs the store `name` once. `@` in `flags` stands for `base`.
async fn run(base: &Path, name: &str, flags: &str) -> Result<(), String> {
    let flags = flags.replace('@', base.to_str().unwrap());
    let args: Args = parsed(&format!("--path-index-mode memory --free-space-reserve 0 {flags}")).unwrap();
    let (disk, random) = (RealDisk::shared(), SystemRandom::shared().unwrap());
    let directory = DataDirectory::open(&RealDisk, &base.join(name)).unwrap();
    let key = ClusterKey::load_or_create(&RealDisk, &directory.join("cluster.key"), random.as_ref()).unwrap();
    let metrics = Arc::new(String::new);
    let env = Environment { disk, clock: SystemClock::shared(), random, key: Arc::new(key), metrics };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let token = hay_filer::TokenHash([1; 32]);
    let roles =
        Box::pin(Roles::start(&args, &directory, env, listener.into(), token, directory.is_new())).await;
    let roles = roles.map_err(|error| format!("{error:#}"))?;
    directory.mark_started(&RealDisk).unwrap();
    roles.shutdown().await;
    Ok(())
}

fn format_of(dir: &Path) -> String {
    std::fs::read_to_string(dir.join("format")).unwrap()
}

#[tokio::test]
async fn tiered_store_opens_from_its_record() {
    let temp = tempfile::tempdir().unwrap();
    let base = temp.path().canonicalize().unwrap();
    let data = base.join("data");
    run(&base, "data", ALL_TIERS).await.unwrap();
    assert_eq!(format_of(&data), "2\n");
    assert!(
        base.join("archive").is_dir() && base.join("ssd/promoted").is_dir() && !data.join("volume").exists()
    );
    let recorded = recorded_directories(&RealDisk, &data).unwrap().unwrap();
    let recorded: Vec<_> = recorded.into_iter().map(|dir| dir.path).collect();
    assert_eq!(recorded, ["ssd/volume", "hdd/volume", "data/cold"].map(|dir| base.join(dir)));
    // This also shows that the stopped servers have released their directories.
    Box::pin(OfflineStore::open(&data, SystemRandom::shared().unwrap())).await.unwrap().close().await;

    std::fs::remove_file(data.join("tiers.toml")).unwrap();
    assert!(run(&base, "data", ALL_TIERS).await.unwrap_err().contains("tiers.toml"));
}

#[tokio::test]
async fn store_opens_while_any_directory_works() {
    const FLAGS: &str = "--hot-dir @/a --hot-dir @/b --warm-dir @/c --erasure auto --needle-index leveldb";
    let temp = tempfile::tempdir().unwrap();
    let (base, data) = (temp.path(), temp.path().join("data"));
    run(base, "data", FLAGS).await.unwrap();
    assert_eq!(format_of(&data), "3\n");
    for lost in ["a", "data/coded"] {
        std::fs::remove_dir_all(base.join(lost)).unwrap();
    }
    std::fs::create_dir(base.join("a")).unwrap();
    std::fs::write(base.join("c/volume/node"), "corrupt").unwrap();
    run(base, "data", FLAGS).await.unwrap();
    Box::pin(OfflineStore::open(&data, SystemRandom::shared().unwrap())).await.unwrap().close().await;
    assert_eq!(std::fs::read_dir(base.join("a")).unwrap().count(), 0, "the mount point was written to");
    assert!(data.join("coded/node").exists());

    std::fs::remove_dir_all(base.join("b")).unwrap();
    let error = run(base, "data", FLAGS).await.unwrap_err();
    assert!(error.contains("b/volume: the directory is missing") && error.contains("corrupt"), "{error}");
}

#[tokio::test]
async fn foreign_directory_is_refused_before_recording() {
    let temp = tempfile::tempdir().unwrap();
    let (base, data) = (temp.path(), temp.path().join("data"));
    run(base, "other", "").await.unwrap();
    run(base, "data", "").await.unwrap();
    let error = run(base, "data", "--warm-dir @/other").await.unwrap_err();
    assert!(error.contains("other/volume for a tier"), "{error}");
    assert_eq!((format_of(&data).as_str(), recorded_directories(&RealDisk, &data).unwrap()), ("1\n", None));
}
