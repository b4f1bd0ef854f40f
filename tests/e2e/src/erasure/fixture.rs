//! A store with coded volumes, written by an earlier release, opens intact, also without one of its shards.

use std::fs;

use super::setup::start_server;
use super::shards::{Shard, wait_rebuilt, wait_settled};
use crate::tiers::files::File;
use crate::tiers::fixture::{FIXTURES, contents, tar};
use crate::tiers::store::TierDirs;

/// Replaces the store's temporary directory in an archive.
const ARCHIVED_ROOT: &str = "/fixture/";

/// Changes the absolute paths that the server has recorded.
fn relocate(dirs: &TierDirs, from: &str, to: &str) {
    let record = dirs.path("data/tiers.toml");
    fs::write(&record, fs::read_to_string(&record).unwrap().replace(from, to)).unwrap();
}

/// Writes a store with the current code.
async fn write(archive: &str) {
    let mut store = start_server(TierDirs::new(), 3, "2+1", &[]);
    let (admin, mut files) = (store.admin(), Vec::new());
    for (path, bytes) in contents() {
        files.push(File::put(&admin.api(), path, bytes).await);
    }
    for volume in admin.volumes_of(&files) {
        admin.move_volumes([volume], "coded");
        wait_settled(&admin, &store.tier_dirs.path(""), volume, "coded");
    }
    assert!(store.server.stop().success());
    relocate(&store.tier_dirs, &store.tier_dirs.path_text(""), ARCHIVED_ROOT);
    let dirs = ["data", "disk-1", "disk-2", "disk-3"];
    tar(
        &store.tier_dirs,
        &[&["-czf", archive, "--owner=0", "--group=0", "--exclude=LOG"][..], &dirs].concat(),
    );
}

/// With `HAY_FIXTURE=FILE`, writes a new fixture and checks that instead.
#[tokio::test]
async fn erasure_fixture_opens_intact() {
    let new = std::env::var("HAY_FIXTURE").ok();
    if let Some(archive) = &new {
        write(archive).await;
    }
    let dirs = TierDirs::new();
    tar(&dirs, &["-xzf", &new.unwrap_or_else(|| format!("{FIXTURES}/tiers-3.tar.gz"))]);
    relocate(&dirs, ARCHIVED_ROOT, &dirs.path_text(""));
    let mut store = start_server(dirs, 3, "2+1", &[]);
    let (admin, root, mut files) = (store.admin(), store.tier_dirs.path(""), Vec::new());
    for (path, bytes) in contents() {
        let etag = admin.api().head(path).await.ok().etag();
        files.push(File { path: path.to_owned(), bytes: bytes.into(), etag });
    }
    admin.wait_tolerates(1, "healthy");
    admin.assert_intact(&files, "with all shards").await;

    let volumes = admin.volumes_of(&files);
    let stripes: Vec<_> = volumes.iter().map(|volume| Shard::read_all(&root, *volume)).collect();
    assert!(store.server.stop().success());
    let disk = stripes[0][0].path.parent().unwrap();
    fs::remove_dir_all(disk).unwrap();
    store.server.restart();
    let admin = store.admin();
    admin.wait_tolerates(0, "degraded");
    admin.assert_intact(&files, "without one disk").await;
    assert!(store.server.metrics().sum("hay_volume_reconstructed_reads_total") > 0.0);
    fs::create_dir(disk).unwrap();
    for (volume, shards) in volumes.iter().zip(&stripes) {
        wait_rebuilt(&admin, &root, *volume, shards);
    }
    admin.move_files(&files, "hot");
    admin.assert_intact(&files, "after decoding").await;
}
