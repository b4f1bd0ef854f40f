//! Adding tiers to a store, and mistakes in the configuration.

use std::slice::from_ref;

use hay_bucket_mock::{Fault, GcsMock};

use super::admin::TIMEOUT;
use super::files::{File, LARGE_BYTES, SMALL_BYTES};
use super::store::{Home, MANUAL, Store, gcs, objects};
use crate::harness::{CommandOutput, hay_with_timeout, regular_files, seed};

/// Runs a server that is expected to refuse to start.
fn try_start(home: &Home, args: &[&str]) -> CommandOutput {
    let dir = home.path_text("data");
    hay_with_timeout(TIMEOUT, &[&["server", "--dir", &dir, "--http", "127.0.0.1:0"], args].concat())
}

#[test]
fn tiers_configuration_with_an_unknown_key_names_its_line() {
    let home = Home::new();
    let hot = home.path_text("ssd");
    for (name, text) in [
        ("tiers.yaml", format!("storage:\n  tiers:\n    hot:\n      dir: {hot:?}\n      max_sise: 1GB\n")),
        ("tiers.toml", format!("# Tiers\n\n[storage.tiers.hot]\ndir = {hot:?}\nmax_sise = \"1GB\"\n")),
    ] {
        std::fs::write(home.path(name), text).unwrap();
        try_start(&home, &["--config", &home.path_text(name)])
            .assert_fails_with(&[name, "max_sise", "line 5"]);
    }
    assert!(!home.path("ssd").exists() && !home.path("data").exists());
}

#[tokio::test]
async fn tiers_are_added_by_configuration_and_missing_directories_are_refused() {
    let (mut store, seed) = (Store::start(Home::new(), &[], Vec::new()), seed());
    let warm = File::random(&store.server.api(), seed, "warm", SMALL_BYTES).await;
    let cold = File::random(&store.server.api(), seed, "cold", LARGE_BYTES).await;
    let files = [warm.clone(), cold.clone()];
    assert!(store.server.stop().success());

    let config = store.home.configure(&store.home.archive(), Some(MANUAL));
    // A start that fails for another reason leaves the store without tiers.
    try_start(&store.home, &[&config, "--path-index-mode=leveldb"]).assert_fails_with(&["rocksdb"]);
    try_start(&store.home, &[&config, "--warm-after=7"]).assert_fails_with(&["7d"]);
    assert!(!store.home.path("data/tiers.toml").exists());
    store.server.add_args(&[&config]);
    store.server.restart();
    let admin = store.admin();
    admin.assert_intact(&files, "while the old directory is emptied").await;
    admin.until("the old directory has no volumes", || {
        let mut left = regular_files(&store.home.path("data/volume"));
        left.retain(|file| file.relative.to_string_lossy().starts_with('0'));
        if left.is_empty() { Ok(()) } else { Err(format!("{left:?}")) }
    });
    admin.wait_no_jobs();
    admin.assert_tier(&files, "hot");
    admin.move_files(from_ref(&warm), "warm");
    admin.move_files(from_ref(&cold), "cold");
    admin.assert_intact(&files, "in the new tiers").await;
    assert!(store.server.stop().success());

    try_start(&store.home, &[]).assert_fails_with(&["--config"]);

    let hot = store.home.path_text("ssd");
    std::fs::remove_dir_all(&hot).unwrap();
    try_start(&store.home, &[&config]).assert_fails_with(&[&hot]);
    // An unmounted disk leaves an empty mount point.
    std::fs::create_dir_all(&hot).unwrap();
    try_start(&store.home, &[&config]).assert_fails_with(&[&hot]);
    std::fs::create_dir(store.home.path("ssd/volume")).unwrap();
    store.server.restart();
    let admin = store.admin();
    admin.assert_intact(&files, "after the loss of the hot disk").await;
    let new = File::random(&admin.api(), seed, "new", SMALL_BYTES).await;
    admin.assert_intact(&[new], "written after the loss of the hot disk").await;
}

#[tokio::test]
async fn tiers_report_a_wrong_bucket_or_endpoint_and_move_nothing_to_it() {
    const TIERING: Option<&str> = Some("warm_after: 1s, cold_after: 2s, check_every: 1s, default_weight: 0");
    let (mock, home) = (GcsMock::start("archive"), Home::new());
    let config = home.configure(&gcs("misspelled", &mock.endpoint()), TIERING);
    let credentials = home.gcs_credentials(&mock);
    let mut store = Store::start(home, &[&config], credentials);
    let files = [File::random(&store.server.api(), seed(), "file", SMALL_BYTES).await];
    store.wait_bucket_problem("misspelled", 0);
    // The volume is overdue for the cold tier, and gets as far as it can.
    store.admin().wait_tier("file", "warm");
    store.admin().assert_intact(&files, "with a wrong bucket").await;

    let wrong = GcsMock::start("archive");
    wrong.set_fault(Some(Fault::Drop));
    // The key file names the endpoint too.
    store.home.gcs_credentials(&wrong);
    store.home.configure(&gcs("archive", &wrong.endpoint()), TIERING);
    assert!(store.server.stop().success());
    let log_offset = store.server.log().len();
    store.server.restart();
    store.wait_bucket_problem("archive", log_offset);
    store.admin().assert_tier(&files, "warm");
    store.admin().assert_intact(&files, "with a wrong endpoint").await;
    assert!(objects(&mock).is_empty() && objects(&wrong).is_empty());

    store.home.gcs_credentials(&mock);
    store.home.configure(&gcs("archive", &mock.endpoint()), TIERING);
    store.server.restart();
    store.admin().wait_tier("file", "cold");
    store.admin().assert_intact(&files, "with the corrected settings").await;

    store.admin().wait_no_jobs();
    store.home.configure(&gcs("archive", &mock.endpoint()).replace("/hay", "/other"), TIERING);
    store.server.restart();
    store.admin().until_reply("the status names the URL", "tiers", |status| {
        status["problems"].to_string().contains("cold.url")
    });
}
