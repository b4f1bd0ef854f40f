//! Restoring lost metadata from a backup recovers all files in the backup, with their contents.

mod downtime;
mod offsite_status;
mod single_files;

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use reqwest::Method;

use crate::harness::{CommandOutput, Pattern, Server, StartOptions, eventually_async, hay, seed};

const GC_TIMEOUT: Duration = Duration::from_secs(180);

fn run(server: &Server, args: &[&str]) -> CommandOutput {
    hay(args, &[("HAY_CREDENTIALS", server.credentials().to_str().unwrap())])
}

#[tokio::test]
async fn backup_restores_deleted_files() {
    let args = vec!["--gc-grace".into(), "0s".into()];
    let mut server = Server::start_with(StartOptions { args, ..StartOptions::default() });
    let api = server.api();
    let files: Vec<(String, Pattern)> =
        (0..20u64).map(|n| (format!("d/{n}"), Pattern::new(seed() + n, 1_000 + n * n * 30_000))).collect();
    for (path, content) in &files {
        api.put(path, content.bytes()).await.ok();
    }
    let temp_dir = tempfile::tempdir().unwrap();
    let backup = temp_dir.path().join("backup");
    let backup_path = backup.to_str().unwrap();
    let created = run(&server, &["filer", "backup", "--to", backup_path, "--json"]).ok().json();
    let id = created["id"].as_str().unwrap().to_owned();
    let mode = |path: &Path| std::fs::metadata(path).unwrap().mode() & 0o777;
    assert_eq!((mode(&backup), mode(&backup.join("rows"))), (0o700, 0o600), "the backup must be private");
    run(&server, &["filer", "backup", "--to", backup_path]).assert_fails_with(&[backup_path]);
    assert!(run(&server, &["filer", "backup", "--list"]).ok().text().contains(&id));

    api.send(Method::DELETE, "/api/nfs/files/d/?recursive=true", &[], "").await.ok();
    api.put("after", "the backup").await.ok();
    // Expect 19 of 20. The smallest content may still have been staged in the metadata store, so it has no
    // needle to mark and the backup holds its bytes. The status field `condemned` counts the marked copies.
    eventually_async("all contents are marked for deletion", GC_TIMEOUT, async || {
        let garbage = api.status().await["filer"]["garbage"].clone();
        if garbage["condemned"].as_u64() >= Some(19) { Ok(()) } else { Err(garbage.to_string()) }
    })
    .await;
    assert!(server.stop().success());
    let dir = server.dir().to_owned();
    std::fs::rename(dir.join("filer"), temp_dir.path().join("lost")).unwrap();
    let restore = ["filer", "restore", "--from", backup_path, "--dir", dir.to_str().unwrap()];
    // Pretend that the backup's retention has expired.
    let manifest = backup.join("backup.json");
    let (original_manifest, retention_end) =
        (std::fs::read_to_string(&manifest).unwrap(), created["kept_until"].as_str().unwrap());
    std::fs::write(&manifest, original_manifest.replace(retention_end, "2020-01-01T00:00:00Z")).unwrap();
    hay(&restore, &[]).assert_fails_with(&["--allow-expired"]);
    std::fs::write(&manifest, original_manifest).unwrap();
    hay(&restore, &[]).ok();
    hay(&restore, &[]).assert_fails_with(&["already exists"]);

    server.restart();
    let api = server.api();
    for (path, content) in &files {
        assert!(content.matches(&api.get(path).await.ok().body), "{path}");
    }
    api.get("after").await.refused(404, "not_found");
    api.put("d/new", "written after the restore").await.ok();
    let listed = run(&server, &["filer", "backup", "--list"]).ok().text();
    assert!(listed.contains("kept until released"), "{listed}");
    let status = run(&server, &["cluster", "status"]).ok().text();
    assert!(
        status.contains("collection is suspended") && status.contains(&format!("--release {id}")),
        "{status}"
    );
    run(&server, &["filer", "backup", "--release", &id]).assert_fails_with(&["--yes"]);
    let dry_run = run(&server, &["filer", "backup", "--release", &id, "--dry-run"]).ok().text();
    assert!(dry_run.contains("data that was stored after it"), "{dry_run}");
    assert_eq!(
        run(&server, &["filer", "backup", "--list"]).ok().text(),
        listed,
        "a dry run releases nothing"
    );
    run(&server, &["filer", "backup", "--release", &id, "--yes"]).ok();
    assert_eq!(run(&server, &["filer", "backup", "--list"]).ok().text(), "");
}

#[tokio::test]
async fn backup_in_volumes_survives_metadata_loss() {
    let mut server = Server::start();
    let api = server.api();
    let into_volumes = ["filer", "backup", "--into-volumes", "--json"];
    api.put("first", "old").await.ok();
    let older_backup = run(&server, &into_volumes).ok().json();
    let files: Vec<(String, Pattern)> =
        (0..10u64).map(|n| (format!("d/{n}"), Pattern::new(seed() + n, 1_000 + n * n * 90_000))).collect();
    for (path, content) in &files {
        api.put(path, content.bytes()).await.ok();
    }
    // Make the backup span several parts.
    let long_name = "x".repeat(150);
    for n in 0..6_000 / 32 {
        let put = |m: usize| {
            let (api, path) = (api.clone(), format!("many/{long_name}/{n}-{m}-{long_name}"));
            async move { api.put(&path, "").await.ok() }
        };
        futures::future::join_all((0..32).map(put)).await;
    }
    let created = run(&server, &into_volumes).ok().json();
    assert!(created["bytes"].as_u64() > Some(1 << 20), "{created}");
    let id = created["id"].as_str().unwrap().to_owned();
    let listed = run(&server, &["filer", "backup", "--list"]).ok().text();
    assert_eq!(listed.matches("stored in volumes").count(), 2, "{listed}");
    api.put("after", "the backup").await.ok();

    assert!(server.stop().success());
    let (dir, temp_dir) = (server.dir().to_owned(), tempfile::tempdir().unwrap());
    std::fs::remove_dir_all(dir.join("filer")).unwrap();
    let (dir, extracted_dir) = (dir.to_str().unwrap().to_owned(), temp_dir.path().join("found"));
    let extracted_dir = extracted_dir.to_str().unwrap();
    let listing = hay(&["filer", "find-backup", "--dir", &dir, "--list", "--json"], &[]).ok().json();
    let ids: Vec<_> =
        listing["backups"].as_array().unwrap().iter().map(|b| b["backup"]["id"].clone()).collect();
    assert_eq!(ids, [created["id"].clone(), older_backup["id"].clone()], "the newest first: {listing}");
    hay(&["filer", "find-backup", "--dir", &dir, "--to", extracted_dir], &[]).ok();
    hay(&["filer", "find-backup", "--dir", &dir, "--to", extracted_dir], &[])
        .assert_fails_with(&[extracted_dir]);
    hay(&["filer", "restore", "--from", extracted_dir, "--dir", &dir], &[]).ok();

    server.restart();
    let api = server.api();
    for (path, content) in &files {
        assert!(content.matches(&api.get(path).await.ok().body), "{path}");
    }
    assert_eq!(api.get("first").await.ok().text(), "old");
    assert_eq!(api.list_all("many", true, 1_000).await.len(), 6_000 / 32 * 32 + 1);
    api.get("after").await.refused(404, "not_found");
    run(&server, &["filer", "backup", "--release", &id, "--yes"]).ok();
}

#[tokio::test]
async fn scheduled_backups_are_reported_and_can_be_restored() {
    let temp_dir = tempfile::tempdir().unwrap();
    let unused_dir = temp_dir.path().join("unused");
    let too_short =
        ["server", "--dir", unused_dir.to_str().unwrap(), "--backup-every=1d", "--backup-keep=1h"];
    hay(&too_short, &[]).assert_fails_with(&["--backup-keep", "twice"]);

    let args = vec!["--backup-every=2s".into(), "--backup-keep=90s".into()];
    let mut server = Server::start_with(StartOptions { args, ..StartOptions::default() });
    let (api, content) = (server.api(), Pattern::new(seed(), 100_000));
    api.put("file", content.bytes()).await.ok();
    let list = || run(&server, &["filer", "backup", "--list", "--json"]).ok().json()["backups"].clone();
    let earlier: Vec<_> = list().as_array().unwrap().iter().map(|backup| backup["id"].clone()).collect();
    let id = eventually_async("a later backup is in the volumes", GC_TIMEOUT, async || {
        let backups = list();
        let mut complete = backups.as_array().unwrap().iter().filter(|backup| backup["in_volumes"] == true);
        let later = complete.find(|backup| !earlier.contains(&backup["id"])).ok_or(backups.to_string())?;
        assert!(later["left_s"].as_u64().is_some_and(|left_s| left_s <= 90), "{later}");
        Ok(later["id"].as_str().unwrap().to_owned())
    })
    .await;
    let backups = api.status().await["backups"].clone();
    assert!(backups["every_s"] == 2 && backups["newest_age_s"].is_u64(), "{backups}");
    assert!(run(&server, &["job", "list"]).ok().text().contains("gateway"));

    assert!(server.stop().success());
    std::fs::remove_dir_all(server.dir().join("filer")).unwrap();
    let (dir, found) = (server.dir().to_str().unwrap().to_owned(), temp_dir.path().join("found"));
    let found = found.to_str().unwrap();
    hay(&["filer", "find-backup", "--dir", &dir, "--backup", &id, "--to", found], &[]).ok();
    hay(&["filer", "restore", "--from", found, "--dir", &dir, "--allow-expired"], &[]).ok();
    server.restart();
    assert!(content.matches(&server.api().get("file").await.ok().body));
}
