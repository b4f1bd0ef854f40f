//! A store with cold volumes, written by the first release with tiers, opens intact.

use std::process::Command;

use sha2::{Digest, Sha256};

use super::files::File;
use super::store::{MANUAL_TIERING, Store, TierDirs};

const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../fixtures/tiers-1.tar.gz");

/// Files whose needles have one checksum block, several blocks, and compressed data.
fn contents() -> [(&'static str, Vec<u8>); 3] {
    let hashes = |count: u32| (0..count).flat_map(|n| Sha256::digest(n.to_le_bytes())).collect();
    [("small", hashes(500)), ("large", hashes(4_200)), ("text", b"a line of text\n".repeat(10_000))]
}

fn start(tier_dirs: TierDirs) -> Store {
    let text =
        format!("storage: {{tiers: {{cold: {{{}}}}}}}\ntiering: {{{MANUAL_TIERING}}}\n", tier_dirs.archive());
    std::fs::write(tier_dirs.path("tiers.yaml"), text).unwrap();
    let config = format!("--config={}", tier_dirs.path_text("tiers.yaml"));
    let store = Store::start(tier_dirs, &[&config], Vec::new());
    store.admin().until_reply("the cold tier is up", "tiers", |status| status["tiers"][1]["servers"] == 1);
    store
}

fn tar(tier_dirs: &TierDirs, args: &[&str]) {
    assert!(
        Command::new("tar").args(["-C", &tier_dirs.path_text("")]).args(args).status().unwrap().success()
    );
}

/// Reads the files from the bucket, moves them to the hot tier, and checks that their objects are then
/// deleted.
async fn check(archive: &str) {
    let tier_dirs = TierDirs::new();
    tar(&tier_dirs, &["-xzf", archive]);
    let store = start(tier_dirs);
    let (admin, mut files) = (store.admin(), Vec::new());
    for (path, bytes) in contents() {
        let etag = admin.api().head(path).await.ok().etag();
        files.push(File { path: path.to_owned(), bytes: bytes.into(), etag });
    }
    admin.assert_tier(&files, "cold");
    admin.assert_intact(&files, "in the bucket").await;
    admin.move_files(&files, "hot");
    admin.assert_intact(&files, "after moving to the hot tier").await;
    assert_eq!(store.tier_dirs.archive_bytes(), 0);
}

#[tokio::test]
async fn tiers_fixture_opens_intact() {
    check(FIXTURE).await;
}

/// With `HAY_FIXTURE=FILE`, also saves the store as a new fixture.
#[tokio::test]
async fn tiers_copied_store_opens_intact() {
    let mut store = start(TierDirs::new());
    let mut files = Vec::new();
    for (path, bytes) in contents() {
        files.push(File::put(&store.server.api(), path, bytes).await);
    }
    store.admin().move_files(&files, "cold");
    assert!(store.server.stop().success());
    let archive = std::env::var("HAY_FIXTURE").unwrap_or_else(|_| store.tier_dirs.path_text("copy.tar.gz"));
    tar(&store.tier_dirs, &["-czf", &archive, "--owner=0", "--group=0", "--exclude=LOG", "data", "archive"]);
    check(&archive).await;
}
