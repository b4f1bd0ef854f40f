//! The status names the objects that cannot be read for exactly as long as that is so.

use std::slice::from_ref;

use hay_bucket_mock::GcsMock;

use super::admin::{Admin, TIMEOUT, list};
use super::files::{File, SMALL_BYTES};
use super::store::{Store, objects};
use crate::harness::seed;

fn wait_problem(admin: &Admin, words: &[&str]) {
    admin.until_reply(&format!("the status has {words:?}"), "tiers", |status| {
        let mut problems = list(&status["problems"]).iter().map(|problem| problem.as_str().unwrap());
        problems.any(|problem| words.iter().all(|word| problem.contains(word)))
    });
}

/// Moves one volume with several files into the bucket, and returns its id, its files and its object.
async fn cold_volume(admin: &Admin, mock: &GcsMock) -> (String, Vec<File>, (String, Vec<u8>)) {
    let (volume, files) =
        admin.fullest_volume(&File::many(&admin.api(), seed(), "files", 16, SMALL_BYTES).await);
    admin.move_files(&files, "cold");
    (volume.to_string(), files, objects(mock).pop().unwrap())
}

#[tokio::test]
async fn tiers_remember_altered_needles_until_they_are_deleted_or_restored() {
    let mock = GcsMock::start("archive");
    let mut store = Store::on_gcs(&mock, &["--gc-grace=0s"]);
    let (volume, files, (name, intact)) = cold_volume(&store.admin(), &mock).await;
    let mut bytes = intact.clone();
    for file in &files[..2] {
        bytes[intact.windows(64).position(|window| *window == file.bytes[..64]).unwrap()] ^= 1;
    }
    mock.set_object(&name, bytes);
    assert_eq!(store.admin().try_run(TIMEOUT, &["volume", "verify", &volume, "--wait"]).code, Some(1));
    wait_problem(&store.admin(), &[&format!("volume {volume}"), "altered", "2 needles"]);

    assert!(store.server.stop().success());
    store.server.restart();
    let admin = store.admin();
    // The first report of the cold tier already has the problem.
    let status =
        admin.until_reply("the cold tier is up", "tiers", |status| status["tiers"][2]["servers"] == 1);
    assert!(status["problems"].to_string().contains("altered"), "{status}");

    admin.api().delete(&files[0].path).await.ok();
    admin.until_reply("one needle is left", "tiers", |status| {
        let problems = status["problems"].to_string();
        problems.contains("altered") && !problems.contains("2 needles")
    });
    mock.set_object(&name, intact);
    admin.wait_healthy(1);
}

#[tokio::test]
async fn tiers_report_archived_objects_and_demote_nothing_until_they_are_restored() {
    let mock = GcsMock::start("archive");
    let mut store = Store::on_gcs(&mock, &[]);
    let (volume, files, (name, _)) = cold_volume(&store.admin(), &mock).await;
    let hot = File::random(&store.server.api(), seed(), "hot", SMALL_BYTES).await;
    let hot_volume = store.admin().volumes_of(from_ref(&hot)).first().unwrap().to_string();
    mock.refuse_reads(&name, Some("InvalidObjectState"));

    // The audit at startup finds it, although no file is read.
    store.server.restart();
    let admin = store.admin();
    wait_problem(&admin, &[&format!("volume {volume}"), "archived", "lifecycle rule"]);
    assert_eq!(admin.try_run(TIMEOUT, &["cluster", "status", "--json"]).json()["degraded"], true);
    admin
        .try_run(TIMEOUT, &["volume", "move", &hot_volume, "--to=cold"])
        .assert_fails_with(&["hay tier status"]);
    let verified = admin.try_run(TIMEOUT, &["volume", "verify", &volume, "--wait"]);
    assert!(verified.code == Some(1) && verified.text().contains("archived"), "{}", verified.text());

    mock.refuse_reads(&name, None);
    admin.wait_healthy(1);
    admin.move_files(from_ref(&hot), "cold");

    // The bucket passes its probe while it refuses this object.
    mock.refuse_reads(&name, Some("AccessDenied"));
    admin.try_run(TIMEOUT, &["volume", "verify", &volume, "--wait"]);
    wait_problem(&admin, &[&format!("volume {volume}"), "permissions"]);
    mock.refuse_reads(&name, None);
    admin.wait_healthy(1);
    admin.assert_intact(&files, "after the restore").await;
}

#[tokio::test]
async fn tiers_warn_that_deletes_free_nothing_in_a_versioned_bucket() {
    let mock = GcsMock::start("archive");
    let store = Store::on_gcs(&mock, &[]);
    let admin = store.admin();
    let (_, files, _) = cold_volume(&admin, &mock).await;
    mock.set_versioned(true);
    admin.move_files(&files, "hot");
    wait_problem(&admin, &["gs://archive/hay", "versioned", "free no space"]);
    let status = admin.json(&["cluster", "status"]);
    assert!(status["warnings"].to_string().contains("versioned") && status["degraded"] == false, "{status}");
}
