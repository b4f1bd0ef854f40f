//! Controlling moves, and deleting files while and after their volume moves.

use hay_bucket_mock::{Fault, GcsMock};

use super::admin::{Admin, TIMEOUT, list};
use super::files::{File, SMALL_BYTES};
use super::store::{Store, TierDirs, gcs, is_probe, object_bytes};
use crate::harness::seed;

#[track_caller]
fn wait_job(admin: &Admin, id: u64, state: &str) {
    admin.until_reply(&format!("job {id} is {state}"), "jobs", |jobs| {
        list(&jobs["jobs"]).iter().any(|job| job["id"] == id && job["state"] == state)
    });
}

/// Starts a move that cannot finish until the mock's fault is cleared, and returns the job's id.
fn start_blocked_move(admin: &Admin, mock: &GcsMock, volume: u64, tier: &str) -> u64 {
    admin.wait_healthy(1);
    mock.set_fault(Some(Fault::Hang));
    let job = admin.start_move(volume, tier);
    wait_job(admin, job, "copying");
    job
}

#[track_caller]
fn wait_bucket_matches(admin: &Admin, mock: &GcsMock) {
    admin.until("the bucket holds exactly the cold volumes", || {
        admin.compare_bucket(object_bytes(mock), SMALL_BYTES)
    });
}

#[tokio::test]
async fn tiers_moves_can_be_previewed_paused_resumed_and_cancelled() {
    let mock = GcsMock::start("archive");
    let store = Store::on_gcs(&mock, &["--gc-grace=0s"]);
    let admin = store.admin();
    let all = File::many(&admin.api(), seed(), "files", 16, SMALL_BYTES).await;
    let (volume, files) = admin.fullest_volume(&all);
    let (deleted, kept_files) = files.split_at(1);

    let identity = || ["state", "epoch", "tier"].map(|field| admin.volume(volume)[field].clone());
    let before = identity();
    let planned = admin.json(&["volume", "move", &volume.to_string(), "--to", "cold", "--dry-run"]);
    assert!(planned["id"].is_null() && planned["volume"] == volume && planned["to"] == "cold", "{planned}");
    assert!(list(&admin.json(&["job", "list"])["jobs"]).is_empty(), "{}", admin.state());
    assert!(list(&admin.json(&["tier", "plan"])["jobs"]).is_empty(), "{}", admin.state());
    assert_eq!((identity(), object_bytes(&mock)), (before, 0));

    let job = start_blocked_move(&admin, &mock, volume, "cold");
    let id = job.to_string();
    admin.delete_files(deleted).await;
    admin.run(&["job", "pause", &id]);
    wait_job(&admin, job, "paused");
    mock.set_fault(None);
    admin.wait_healthy(1);
    for action in ["resume", "cancel"] {
        admin.run(&["job", action, &id, "--dry-run"]);
        let jobs = admin.json(&["job", "list"]);
        assert!(list(&jobs["jobs"]).iter().any(|job| job["state"] == "paused"), "{action}: {jobs}");
    }
    admin.assert_tier(kept_files, "hot");
    admin.assert_intact(kept_files, "while the move is paused").await;
    admin.run(&["job", "resume", &id]);
    admin.wait_no_jobs();
    admin.assert_tier(kept_files, "cold");
    admin.assert_intact(kept_files, "after the resumed move").await;
    admin.api().get(&deleted[0].path).await.refused(404, "not_found");
    admin.until_reply("the deleted file is collected", "cluster/status", |status| {
        let marked_for_deletion = &status["filer"]["garbage"]["condemned"];
        status["filer"]["copies"] == all.len() - 1 && *marked_for_deletion == 0
    });

    let bytes = object_bytes(&mock);
    let job = start_blocked_move(&admin, &mock, volume, "hot");
    admin.run(&["job", "cancel", &job.to_string()]);
    mock.set_fault(None);
    admin.wait_no_jobs();
    admin.wait_healthy(1);
    admin.assert_tier(kept_files, "cold");
    admin.assert_intact(kept_files, "after the cancelled move").await;
    assert_eq!(object_bytes(&mock), bytes);
}

#[tokio::test]
async fn tiers_reclaim_bucket_space_of_deleted_files() {
    let mock = GcsMock::start("archive");
    let store = Store::on_gcs(&mock, &["--gc-grace=0s"]);
    let admin = store.admin();
    let all = File::many(&admin.api(), seed(), "files", 24, SMALL_BYTES).await;
    let (_, files) = admin.fullest_volume(&all);
    let (kept_files, deleted) = files.split_at(2);
    admin.move_files(&files, "cold");
    wait_bucket_matches(&admin, &mock);
    let before = object_bytes(&mock);

    // A cold volume is compacted by moving its live needles to a faster tier.
    admin.delete_files(deleted).await;
    admin.until("the bucket has shrunk", || match object_bytes(&mock) {
        bytes if bytes < before / 2 => Ok(()),
        bytes => Err(format!("{bytes} of {before} bytes")),
    });
    admin.until_reply("the deleted files are collected", "cluster/status", |status| {
        status["filer"]["copies"] == all.len() - deleted.len()
    });
    admin.wait_no_jobs();
    admin.assert_intact(kept_files, "after compaction").await;
    admin.move_files(kept_files, "cold");
    wait_bucket_matches(&admin, &mock);
    admin.assert_intact(kept_files, "after the second demotion").await;

    admin.delete_files(kept_files).await;
    admin.until("the bucket is empty", || match object_bytes(&mock) {
        0 => Ok(()),
        bytes => Err(format!("{bytes} bytes")),
    });
}

#[tokio::test]
async fn tiers_explicit_compaction_removes_deleted_files_from_the_bucket() {
    let mock = GcsMock::start("archive");
    let tier_dirs = TierDirs::new();
    // No periodic audit tells the masters of the garbage.
    let config =
        tier_dirs.configure(&gcs("archive", &mock.endpoint()), Some("check_every: 1h, default_weight: 0"));
    let credentials = tier_dirs.gcs_credentials(&mock);
    let store = Store::start(tier_dirs, &[&config, "--gc-grace=0s"], credentials);
    let admin = store.admin();
    admin.wait_healthy(1);
    let (volume, files) =
        admin.fullest_volume(&File::many(&admin.api(), seed(), "files", 24, SMALL_BYTES).await);
    admin.move_files(&files, "cold");
    admin.delete_files(&files[..1]).await;
    admin.until("the needle is deleted", || {
        let volume = admin.volume(volume);
        if volume["needles"] == files.len() - 1 { Ok(()) } else { Err(volume.to_string()) }
    });

    mock.set_fault(Some(Fault::Status(403)));
    admin.try_run(TIMEOUT, &["volume", "verify", &volume.to_string(), "--wait"]);
    store.wait_bucket_problem("archive", 0);
    let refused = admin.try_run(TIMEOUT, &["volume", "compact", "--all", "--wait"]);
    assert!(
        refused.code != Some(0) && refused.stderr.contains("bucket"),
        "{}{}",
        refused.text(),
        refused.stderr
    );
    mock.set_fault(None);
    admin.wait_healthy(1);

    admin.run(&["volume", "compact", "--all", "--wait"]);
    assert_eq!(Vec::from_iter(mock.objects().into_keys().filter(|name| !is_probe(name))), [""; 0]);
    admin.assert_intact(&files[1..], "after the compaction").await;
}
