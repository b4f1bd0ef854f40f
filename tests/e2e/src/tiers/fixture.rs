//! A store with cold volumes, written by an earlier release, opens intact and can be restored from its bucket.

use std::process::Command;

use sha2::{Digest, Sha256};

use super::files::File;
use super::recovery::{RESTORE, assert_recovered, replace_server};
use super::store::{MANUAL_TIERING, Store, TierDirs};

pub const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../fixtures");

/// Files whose needles have one checksum block, several blocks, and compressed data.
pub fn contents() -> [(&'static str, Vec<u8>); 3] {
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

pub fn tar(tier_dirs: &TierDirs, args: &[&str]) {
    assert!(
        Command::new("tar").args(["-C", &tier_dirs.path_text("")]).args(args).status().unwrap().success()
    );
}

/// Starts the store, and reads its files from the bucket.
async fn open(archive: &str) -> (Store, Vec<File>) {
    let tier_dirs = TierDirs::new();
    tar(&tier_dirs, &["-xzf", archive]);
    // A store from before claims would count as a copy of a running one, unless it has been in use here for a day.
    let node = tier_dirs.path("data/cold/node");
    assert!(Command::new("touch").arg("--date=2 days").arg(node).status().unwrap().success());
    let store = start(tier_dirs);
    let (admin, mut files) = (store.admin(), Vec::new());
    for (path, bytes) in contents() {
        let etag = admin.api().head(path).await.ok().etag();
        files.push(File { path: path.to_owned(), bytes: bytes.into(), etag });
    }
    admin.assert_tier(&files, "cold");
    admin.assert_intact(&files, "in the bucket").await;
    (store, files)
}

/// Moves the files to the hot tier, and checks that their objects are then deleted.
async fn check(archive: &str) {
    let (store, files) = open(archive).await;
    store.admin().move_files(&files, "hot");
    store.admin().assert_intact(&files, "after moving to the hot tier").await;
    assert_eq!(store.tier_dirs.archive_files(), [].into());
}

#[tokio::test]
async fn tiers_fixture_opens_intact() {
    check(&format!("{FIXTURES}/tiers-1.tar.gz")).await;
}

/// The first fixture has no indexes, so the upgraded server must upload them.
#[tokio::test]
async fn tiers_fixtures_are_restored_from_their_buckets() {
    for name in ["tiers-1", "tiers-2"] {
        let (store, files) = open(&format!("{FIXTURES}/{name}.tar.gz")).await;
        store.admin().until("every object has an index", || {
            let names = store.tier_dirs.archive_files();
            let indexes =
                names.iter().filter(|name| name.extension().is_some_and(|end| end == "index")).count();
            if names.len() == 2 * indexes { Ok(()) } else { Err(format!("{names:?}")) }
        });
        store.admin().run(&["filer", "backup", "--to", &store.tier_dirs.path_text("backup")]);
        let store = replace_server(store, &[RESTORE]);
        store.admin().run(&["cluster", "adopt-volumes", "--yes"]);
        assert_recovered(&store.admin(), &files, &format!("after restoring {name}")).await;
    }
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
