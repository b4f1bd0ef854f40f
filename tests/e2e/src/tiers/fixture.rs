//! A store with cold volumes, written by the first release with tiers, opens intact.

use std::process::Command;

use sha2::{Digest, Sha256};

use super::files::File;
use super::store::{Home, MANUAL, Store};

const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../fixtures/tiers-1.tar.gz");

/// A needle of one block, one of several, and a compressed one.
fn contents() -> [(&'static str, Vec<u8>); 3] {
    let hashes = |count: u32| (0..count).flat_map(|n| Sha256::digest(n.to_le_bytes())).collect();
    [("small", hashes(500)), ("large", hashes(4_200)), ("text", b"a line of text\n".repeat(10_000))]
}

fn start(home: Home) -> Store {
    let text = format!("storage: {{tiers: {{cold: {{{}}}}}}}\ntiering: {{{MANUAL}}}\n", home.archive());
    std::fs::write(home.path("tiers.yaml"), text).unwrap();
    let config = format!("--config={}", home.path_text("tiers.yaml"));
    let store = Store::start(home, &[&config], Vec::new());
    store.admin().until_reply("the cold tier is up", "tiers", |status| status["tiers"][1]["servers"] == 1);
    store
}

fn tar(home: &Home, args: &[&str]) {
    assert!(Command::new("tar").args(["-C", &home.path_text("")]).args(args).status().unwrap().success());
}

/// Reads the files from the bucket, moves them up, and checks that their objects are then deleted.
async fn check(archive: &str) {
    let home = Home::new();
    tar(&home, &["-xzf", archive]);
    let store = start(home);
    let (admin, mut files) = (store.admin(), Vec::new());
    for (path, bytes) in contents() {
        let etag = admin.api().head(path).await.ok().etag();
        files.push(File { path: path.to_owned(), bytes: bytes.into(), etag });
    }
    admin.assert_tier(&files, "cold");
    admin.assert_intact(&files, "in the bucket").await;
    admin.move_files(&files, "hot");
    admin.assert_intact(&files, "after moving up").await;
    assert_eq!(store.home.archive_bytes(), 0);
}

#[tokio::test]
async fn tiers_fixture_opens_intact() {
    check(FIXTURE).await;
}

/// With `HAY_FIXTURE=FILE`, keeps the store as a new fixture.
#[tokio::test]
async fn tiers_copied_store_opens_intact() {
    let mut store = start(Home::new());
    let mut files = Vec::new();
    for (path, bytes) in contents() {
        files.push(File::put(&store.server.api(), path, bytes).await);
    }
    store.admin().move_files(&files, "cold");
    assert!(store.server.stop().success());
    let archive = std::env::var("HAY_FIXTURE").unwrap_or_else(|_| store.home.path_text("copy.tar.gz"));
    tar(&store.home, &["-czf", &archive, "--owner=0", "--group=0", "--exclude=LOG", "data", "archive"]);
    check(&archive).await;
}
