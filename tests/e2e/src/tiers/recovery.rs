//! The bucket outlives the servers: a new store does not destroy its objects, and can bring them back.

use std::collections::BTreeSet;
use std::path::Path;
use std::slice::from_ref;

use super::admin::{Admin, TIMEOUT, list};
use super::files::{File, LARGE_BYTES, SMALL_BYTES};
use super::store::{MANUAL_TIERING, Store, TierDirs};
use crate::harness::{Pattern, cluster_permit, hay, seed};

pub const RESTORE: &str = "--restore-cold-index";

/// Stores files of both size classes in the bucket, and backs the metadata up to `backup`.
async fn store_cold_files(admin: &Admin, backup: &str) -> Vec<File> {
    let mut files = File::many(&admin.api(), seed(), "small", 4, SMALL_BYTES).await;
    files.push(File::random(&admin.api(), seed(), "large", LARGE_BYTES).await);
    admin.move_files(&files, "cold");
    admin.run(&["filer", "backup", "--to", backup]);
    files
}

/// Destroys all disks, and starts a server that has only the cluster key, the backup and the bucket.
pub fn replace_server(store: Store, args: &[&str]) -> Store {
    let Store { server, tier_dirs } = store;
    drop(server);
    let key = std::fs::read(tier_dirs.path("data/cluster.key")).unwrap();
    for directory in
        ["data", "ssd", "hdd"].map(|name| tier_dirs.path(name)).iter().filter(|path| path.exists())
    {
        std::fs::remove_dir_all(directory).unwrap();
    }
    hay(
        &[
            "filer",
            "restore",
            "--from",
            &tier_dirs.path_text("backup"),
            "--dir",
            &tier_dirs.path_text("data"),
        ],
        &[],
    )
    .ok();
    write_key(&tier_dirs.path("data/cluster.key"), &key);
    let config = tier_dirs.configure(&tier_dirs.archive(), Some(MANUAL_TIERING));
    Store::start(tier_dirs, &[&[config.as_str()], args].concat(), Vec::new())
}

fn write_key(path: &Path, key: &[u8]) {
    use std::os::unix::fs::PermissionsExt;
    std::fs::write(path, key).unwrap();
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o600)).unwrap();
}

/// Waits until the files can be read, which takes a heartbeat after their volumes have been adopted.
pub async fn assert_recovered(admin: &Admin, files: &[File], context: &str) {
    for file in files {
        admin.until(&format!("{} is readable {context}", file.path), || {
            let result = admin.try_run(TIMEOUT, &["cat", &format!("/{}", file.path)]);
            if result.code == Some(0) { Ok(()) } else { Err(result.stderr) }
        });
    }
    admin.assert_intact(files, context).await;
}

#[tokio::test]
async fn tiers_new_store_spares_the_objects_of_a_lost_one_and_restores_them() {
    let store = Store::on_directory();
    let files = store_cold_files(&store.admin(), &store.tier_dirs.path_text("backup")).await;
    let (old_volumes, old_objects) = (store.admin().volumes_of(&files), store.tier_dirs.archive_files());

    // Without the index, the new master hands out the old volume ids again.
    let store = replace_server(store, &[]);
    let admin = store.admin();
    admin.wait_healthy(1);
    let new = File::many(&admin.api(), seed(), "new", 16, SMALL_BYTES).await;
    let reused = *admin.volumes_of(&new).intersection(&old_volumes).next().expect("an id is reused");
    admin.move_volumes([reused], "cold");
    let volume = admin.volume(reused);
    admin.move_volumes([reused], "hot");
    assert_eq!(store.tier_dirs.archive_files(), old_objects);
    assert_eq!(volume["garbage_bytes"], 0, "the other store's objects were counted: {volume}");

    let store = replace_server(store, &[RESTORE]);
    let admin = store.admin();
    let adopted = admin.json(&["cluster", "adopt-volumes", "--yes"]);
    assert_eq!(adopted["volumes"], old_volumes.len(), "{adopted}");
    assert_recovered(&admin, &files, "after the restore").await;
    admin.wait_healthy(1);
    // The objects now belong to the new store.
    admin.move_files(&files, "hot");
    admin.assert_intact(&files, "after leaving the bucket").await;
    assert_eq!(store.tier_dirs.archive_files(), BTreeSet::new());
}

#[tokio::test]
async fn tiers_lost_cold_directory_is_restored_under_the_same_master() {
    let mut store = Store::on_directory();
    let file = File::random(&store.server.api(), seed(), "file", SMALL_BYTES).await;
    let files = from_ref(&file);
    store.admin().move_files(files, "cold");
    let id = *store.admin().volumes_of(files).first().unwrap();
    let lost = store.admin().volume(id)["members"][0]["node"].as_str().unwrap().to_owned();
    store.server.kill();
    std::fs::remove_dir_all(store.tier_dirs.path("data/cold")).unwrap();
    std::fs::create_dir(store.tier_dirs.path("data/cold")).unwrap();
    store.server.add_args(&[RESTORE]);
    store.server.restart();
    let admin = store.admin();
    admin.run(&["cluster", "adopt-volumes", "--merge", "--yes"]);
    assert_recovered(&admin, files, "after the merge").await;
    admin.until("the lost directory is no member", || {
        let result = admin.try_run(TIMEOUT, &["volume", "repair", "--all", "--lost-server", &lost, "--yes"]);
        if list(&admin.volume(id)["members"]).len() == 1 {
            Ok(())
        } else {
            Err(result.text() + &result.stderr)
        }
    });
    admin.run(&["volume", "verify", &id.to_string(), "--wait"]);
}

#[tokio::test]
async fn tiers_first_upload_after_a_start_does_not_rely_on_an_unmounted_bucket() {
    let mut store = Store::on_directory();
    let bytes = Pattern::new(seed(), SMALL_BYTES).bytes().to_vec();
    let file = File::put(&store.server.api(), "file", bytes.clone()).await;
    store.admin().move_files(from_ref(&file), "cold");
    assert!(store.server.stop().success());
    std::fs::rename(store.tier_dirs.path("archive"), store.tier_dirs.path("unmounted")).unwrap();
    std::fs::create_dir(store.tier_dirs.path("archive")).unwrap();
    store.server.restart();
    let again = File::put(&store.server.api(), "again", bytes).await;
    store.admin().assert_intact(&[again, file], "without the bucket").await;
}

#[test]
fn tiers_restore_refuses_a_bucket_without_indexes() {
    let (tier_dirs, key_dir) = (TierDirs::new(), TierDirs::new());
    hay(&["cluster", "new-key", &key_dir.path_text("cluster.key")], &[]).ok();
    std::fs::create_dir(tier_dirs.path("data")).unwrap();
    std::fs::copy(key_dir.path("cluster.key"), tier_dirs.path("data/cluster.key")).unwrap();
    let config = tier_dirs.configure(&tier_dirs.archive(), None);
    hay(&["server", "--http=127.0.0.1:0", "--dir", &tier_dirs.path_text("data"), &config, RESTORE], &[])
        .assert_fails_with(&["no index of this cluster", "cold.url", "cluster key"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tiers_cluster_is_restored_from_the_bucket_and_a_backup() {
    let _permit = cluster_permit().await;
    let (server_dirs, shared) = ([TierDirs::new(), TierDirs::new()], TierDirs::new());
    let cold = format!("{}, shared: true", shared.archive());
    let (mut cluster, admin) =
        super::cluster::start(&server_dirs, &cold, &[], &[("master", "--promote-reads=0")]).await;
    let files = store_cold_files(&admin, &shared.path_text("backup")).await;
    let unowned = format!("{:032}.index", 0);
    assert!(!shared.archive_files().iter().any(|name| name.to_string_lossy().ends_with(&unowned)));

    cluster.kill_all();
    let (masters, servers) = (cluster.names("master"), cluster.names("volume-server"));
    [&masters[..], &servers, &cluster.names("filer")].concat().iter().for_each(|name| cluster.wipe(name));
    for dirs in &server_dirs {
        ["ssd", "hdd"].into_iter().for_each(|name| std::fs::remove_dir_all(dirs.path(name)).unwrap());
    }
    let filer = cluster.directory("filer-1").display().to_string();
    hay(&["filer", "restore", "--from", &shared.path_text("backup"), "--dir", &filer], &[]).ok();
    masters.iter().for_each(|name| cluster.start_one(name));
    cluster.process(&servers[0]).add_args(&[RESTORE]);
    cluster.start_one(&servers[0]);
    cluster.wait_process_ready(&servers[0]).await;
    cluster.start_all();
    cluster.wait_ready().await;
    admin.wait_healthy(2);
    admin.run(&["cluster", "adopt-volumes", "--yes"]);
    assert_recovered(&admin, &files, "after the restore").await;

    admin.try_run(TIMEOUT, &["volume", "repair", "--all", "--yes"]);
    for id in admin.volumes_of(&files) {
        admin.until("the other server has the stubs too", || {
            let volume = admin.volume(id);
            if super::cluster::healthy_members(&volume).len() == 2 { Ok(()) } else { Err(volume.to_string()) }
        });
    }
    cluster.process(&servers[0]).kill();
    admin.assert_intact(&files, "without the server that restored the index").await;
}
