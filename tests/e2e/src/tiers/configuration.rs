//! Adding tiers to a store, and mistakes in the configuration.

use std::slice::from_ref;

use hay_bucket_mock::{Fault, GcsMock};

use super::admin::TIMEOUT;
use super::files::{File, LARGE_BYTES, SMALL_BYTES};
use super::store::{MANUAL_TIERING, Store, TierDirs, gcs, objects};
use crate::harness::{CommandOutput, hay_with_timeout, regular_files, seed};

/// Runs a server that is expected to refuse to start.
fn try_start(tier_dirs: &TierDirs, args: &[&str]) -> CommandOutput {
    let dir = tier_dirs.path_text("data");
    hay_with_timeout(TIMEOUT, &[&["server", "--dir", &dir, "--http", "127.0.0.1:0"], args].concat())
}

#[test]
fn tiers_configuration_with_an_unknown_key_names_its_line() {
    let tier_dirs = TierDirs::new();
    let hot = tier_dirs.path_text("ssd");
    for (name, text) in [
        ("tiers.yaml", format!("storage:\n  tiers:\n    hot:\n      dir: {hot:?}\n      max_sise: 1GB\n")),
        ("tiers.toml", format!("# Tiers\n\n[storage.tiers.hot]\ndir = {hot:?}\nmax_sise = \"1GB\"\n")),
    ] {
        std::fs::write(tier_dirs.path(name), text).unwrap();
        try_start(&tier_dirs, &["--config", &tier_dirs.path_text(name)])
            .assert_fails_with(&[name, "max_sise", "line 5"]);
    }
    assert!(!tier_dirs.path("ssd").exists() && !tier_dirs.path("data").exists());
}

#[tokio::test]
async fn tiers_are_added_by_configuration_and_missing_directories_are_reported() {
    let (mut store, seed) = (Store::start(TierDirs::new(), &[], Vec::new()), seed());
    let warm = File::random(&store.server.api(), seed, "warm", SMALL_BYTES).await;
    let cold = File::random(&store.server.api(), seed, "cold", LARGE_BYTES).await;
    let files = [warm.clone(), cold.clone()];
    assert!(store.server.stop().success());

    let config = store.tier_dirs.configure(&store.tier_dirs.archive(), Some(MANUAL_TIERING));
    // A start that fails for an unrelated reason must not record the tiers in the data directory.
    try_start(&store.tier_dirs, &[&config, "--path-index-mode=leveldb"]).assert_fails_with(&["rocksdb"]);
    try_start(&store.tier_dirs, &[&config, "--warm-after=7"]).assert_fails_with(&["7d"]);
    assert!(!store.tier_dirs.path("data/tiers.toml").exists());
    store.server.add_args(&[&config]);
    store.server.restart();
    let admin = store.admin();
    admin.assert_intact(&files, "while the old directory is emptied").await;
    admin.until("the old directory has no volumes", || {
        let mut leftover_files = regular_files(&store.tier_dirs.path("data/volume"));
        leftover_files.retain(|file| file.relative.to_string_lossy().starts_with('0'));
        if leftover_files.is_empty() { Ok(()) } else { Err(format!("{leftover_files:?}")) }
    });
    admin.wait_no_jobs();
    admin.assert_tier(&files, "hot");
    admin.move_files(from_ref(&warm), "warm");
    admin.move_files(from_ref(&cold), "cold");
    admin.assert_intact(&files, "in the new tiers").await;
    assert!(store.server.stop().success());

    try_start(&store.tier_dirs, &[]).assert_fails_with(&["--config"]);

    let hot = store.tier_dirs.path_text("ssd");
    std::fs::remove_dir_all(&hot).unwrap();
    // An unmounted disk leaves an empty mount point.
    std::fs::create_dir_all(&hot).unwrap();
    store.server.restart();
    let admin = store.admin();
    admin.until_reply("the status names the disk", "cluster/status", |status| {
        status["warnings"].to_string().contains(&hot)
    });
    admin.assert_intact(&files, "after the loss of the hot disk").await;
    let new = File::random(&admin.api(), seed, "new", SMALL_BYTES).await;
    admin.assert_intact(&[new], "written after the loss of the hot disk").await;
}

#[tokio::test]
async fn tiers_report_a_wrong_bucket_or_endpoint_and_move_nothing_to_it() {
    const TIERING: Option<&str> = Some("warm_after: 1s, cold_after: 2s, check_every: 1s, default_weight: 0");
    let (mock, tier_dirs) = (GcsMock::start("archive"), TierDirs::new());
    let config = tier_dirs.configure(&gcs("misspelled", &mock.endpoint()), TIERING);
    let credentials = tier_dirs.gcs_credentials(&mock);
    let mut store = Store::start(tier_dirs, &[&config], credentials);
    let files = [File::random(&store.server.api(), seed(), "file", SMALL_BYTES).await];
    store.wait_bucket_problem("misspelled", 0);
    // The volume is due for the cold tier. Since the bucket is unusable, it moves only to the warm tier.
    store.admin().wait_tier("file", "warm");
    store.admin().assert_intact(&files, "with a wrong bucket").await;

    let wrong = GcsMock::start("archive");
    wrong.set_fault(Some(Fault::Drop));
    // The key file names the endpoint too.
    store.tier_dirs.gcs_credentials(&wrong);
    store.tier_dirs.configure(&gcs("archive", &wrong.endpoint()), TIERING);
    assert!(store.server.stop().success());
    let log_offset = store.server.log().len();
    store.server.restart();
    store.wait_bucket_problem("archive", log_offset);
    store.admin().assert_tier(&files, "warm");
    store.admin().assert_intact(&files, "with a wrong endpoint").await;
    assert!(objects(&mock).is_empty() && objects(&wrong).is_empty());

    store.tier_dirs.gcs_credentials(&mock);
    store.tier_dirs.configure(&gcs("archive", &mock.endpoint()), TIERING);
    store.server.restart();
    store.admin().wait_tier("file", "cold");
    store.admin().assert_intact(&files, "with the corrected settings").await;

    store.admin().wait_no_jobs();
    store.tier_dirs.configure(&gcs("archive", &mock.endpoint()).replace("/hay", "/other"), TIERING);
    store.server.restart();
    store.admin().until_reply("the status names the URL", "tiers", |status| {
        status["problems"].to_string().contains("cold.url")
    });
}
