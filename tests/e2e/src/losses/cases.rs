//! One test for each kind of loss.

use std::collections::BTreeSet;
use std::fs;
use std::slice::from_ref;

use hay_bucket_mock::{Fault, GcsMock};

use super::{flip_bit, paths, paths_of, stored_at, truncate};
use crate::harness::{Browser, Cluster, Server, Topology, cluster_permit, seed};
use crate::tiers::admin::{Admin, TIMEOUT, list};
use crate::tiers::files::{File, LARGE_BYTES, SMALL_BYTES};
use crate::tiers::recovery::replace_server;
use crate::tiers::store::Store;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn losses_of_a_disk_are_named_healed_and_abandoned() {
    let (_permit, seed, local) = (cluster_permit().await, seed(), tempfile::tempdir().unwrap());
    let topology = Topology { filers: 2, gateways: 1, on_postgres: true, ..Topology::FILERS };
    let mut cluster = Cluster::start_with(topology, |process| {
        if process.name.starts_with("filer") {
            process.add_args(&["--gc-grace", "1s", "--merge-every", "1s"]);
        }
    })
    .await;
    let admin = Admin(cluster.endpoint(0));
    let (api, at) = (admin.api(), |name: &str| local.path().join(name).display().to_string());
    let mut files = vec![File::random(&api, seed, "plain", SMALL_BYTES).await];
    files.push(File::put(&api, "twin", files[0].bytes.to_vec()).await);
    let other = admin.reader("acme", "/plain");
    files.push(File::put(&api, "tenant:acme/merged", files[0].bytes.to_vec()).await);
    admin.until_reply("the tenants share a copy", "cluster/status", |status| status["filer"]["copies"] == 1);
    for (path, bytes) in [("put/file", 100), ("tree/file", LARGE_BYTES), ("sync/file", 9 << 20)] {
        files.push(File::random(&api, seed, path, bytes).await);
        fs::create_dir(at(path.split('/').next().unwrap())).unwrap();
        fs::write(at(path), &files.last().unwrap().bytes).unwrap();
    }
    let uploads: [&[&str]; 3] = [
        &["put", &at("put/file"), "/put/file"],
        &["put", "-r", &at("tree"), "/tree"],
        &["sync", "--checksum", &at("sync"), "hay:/sync"],
    ];
    uploads.iter().for_each(|upload| drop(admin.run(upload)));
    for path in ["deleted", "given-up", "tenant:acme/own"] {
        files.push(File::random(&api, seed, path, SMALL_BYTES).await);
    }

    cluster.process("volume-server-1").kill();
    cluster.wipe("volume-server-1");
    cluster.start_all();
    admin.wait_health("critical");
    let (code, lost) = admin.fsck();
    assert_eq!((code, paths(&lost)), (Some(1), paths_of(&files)));
    assert_eq!(
        paths(&other.send(reqwest::Method::GET, "/api/nfs/lost/", &[], "").await.ok().json()["files"]),
        ["merged".into(), "own".into()].into()
    );
    for route in ["/api/nfs/losses/files", "/api/nfs/losses", "/api/nfs/lost/tenant:default/"] {
        assert!(!other.send(reqwest::Method::GET, route, &[], "").await.is_success(), "{route}");
    }

    admin.try_run(TIMEOUT, &["cp", "/sync/file", "/copy"]).assert_fails_with(&["cannot be read"]);

    // Every way of uploading stores the bytes again, and heals the other files with that content.
    api.put("plain", files[0].bytes.clone()).await.ok();
    admin.assert_intact(&files[..2], "after a PUT").await;
    uploads.iter().for_each(|upload| drop(admin.run(upload)));
    admin.assert_intact(&files[3..6], "after hay put and hay sync").await;
    api.delete("deleted").await.ok();
    let rest = &files[7..];
    admin.until_reply("the other tenant's file is healed", "losses/files", |page| {
        paths(&page["files"]) == paths_of(rest)
    });
    admin.assert_intact(&files[..6], "after the audit").await;

    let volume = lost[0]["volume"].to_string();
    admin.until("the masters have given up on the server", || {
        let result = admin.try_run(TIMEOUT, &["volume", "abandon", &volume]);
        if result.stderr.contains("--yes") { Ok(()) } else { Err(result.stderr) }
    });
    admin.wait_health("critical");
    admin.abandon_all();
    admin.wait_health("healthy");
    admin.until_reply("no deletion is blocked", "cluster/status", |status| {
        status["filer"]["garbage"]["condemned"] == 0 && status["filer"]["delete_queue"] == 0
    });
    let (code, lost) = admin.fsck();
    assert_eq!((code, paths(&lost)), (Some(0), paths_of(rest)));
    for file in rest {
        api.get(&file.path).await.refused(410, "data_lost");
    }

    let browser = Browser::start().await;
    browser.open(&cluster.url(0)).await;
    crate::console::sign_in(&browser, &api).await;
    browser.press("View files").await;
    browser.shows_in("tr", &["acme", "/own", "Abandoned"]).await;

    for file in rest {
        api.put(&file.path, file.bytes.clone()).await.ok();
    }
    admin.assert_intact(rest, "uploaded after the volume was abandoned").await;
    admin.until_reply("the record is empty", "losses", |losses| losses["abandoned_contents"] == 0);
}

#[tokio::test]
async fn losses_at_the_tail_of_the_only_replica_are_found_without_a_read() {
    let (mut server, seed) = (Server::start(), seed());
    let files = File::many(&server.api(), seed, "files", 12, LARGE_BYTES).await;
    let (_, in_volume) = Admin(server.endpoint()).fullest_volume(&files);
    let last = in_volume.last().unwrap();
    assert!(server.stop().success());
    let (path, offset) = stored_at(&server.dir().join("volume"), last);
    truncate(&path, offset);
    for _ in 0..2 {
        server.restart();
        let admin = Admin(server.endpoint());
        admin.wait_health("critical");
        assert_eq!(paths(&admin.json(&["lost"])["files"]), paths_of([last]));
        assert_eq!(server.metrics().sum("hay_filer_unreadable_contents"), 1.0);
        server.kill();
    }
    server.restart();
    let admin = Admin(server.endpoint());
    admin.try_run(TIMEOUT, &["volume", "abandon", "999", "--yes"]).assert_fails_with(&["no known loss"]);
    admin.abandon_all();
    admin.wait_health("healthy");
    assert_eq!(admin.unreadable(&files).await, paths_of([last]), "readable files were given up");
    admin.try_run(TIMEOUT, &["cat", &last.path]).assert_fails_with(&["lost", "upload the file again"]);
}

#[tokio::test]
async fn losses_that_a_read_meets_lead_to_the_others_and_end_with_uploads() {
    let server = Server::start();
    let (admin, api) = (Admin(server.endpoint()), server.api());
    let (_, files) = admin.fullest_volume(&File::many(&api, seed(), "files", 12, LARGE_BYTES).await);
    for file in &files[..2] {
        let (path, offset) = stored_at(&server.dir().join("volume"), file);
        flip_bit(&path, offset);
    }
    assert_eq!(admin.unreadable(&files[..1]).await, paths_of(&files[..1]));
    admin.wait_health("critical");
    assert_eq!(paths(&admin.json(&["lost"])["files"]), paths_of(&files[..2]));
    for file in &files[..2] {
        api.put(&file.path, file.bytes.clone()).await.ok();
    }
    admin.until_reply("no file is unreadable", "cluster/status", |status| status["degraded"] == false);
    admin.until("the corrupt volume is given up", || {
        admin.abandon_all();
        let status = admin.get("cluster/status")?;
        if status["health"] == "healthy" { Ok(()) } else { Err(status.to_string()) }
    });
    admin.assert_intact(&files, "after the volume was abandoned").await;
}

#[tokio::test]
async fn losses_in_the_bucket_survive_a_restart_and_end_with_the_object() {
    let (mut store, seed) = (Store::on_directory(), seed());
    let file = File::random(&store.server.api(), seed, "cold", SMALL_BYTES).await;
    store.admin().move_files(from_ref(&file), "cold");
    let volume = store.admin().volumes_of(from_ref(&file)).first().unwrap().to_string();
    let (object, offset) = stored_at(&store.tier_dirs.path("archive"), &file);
    flip_bit(&object, offset);
    assert_eq!(store.admin().try_run(TIMEOUT, &["volume", "verify", &volume, "--wait"]).code, Some(1));
    store.admin().wait_health("critical");
    store.server.kill();
    store.server.restart();
    let admin = store.admin();
    assert_eq!(admin.get("cluster/status").unwrap()["health"], "critical");
    assert_eq!(paths(&admin.fsck().1), paths_of([&file]));

    flip_bit(&object, offset);
    admin.wait_health("healthy");
    admin.assert_intact(from_ref(&file), "after the object was restored").await;
}

#[tokio::test]
async fn losses_of_cold_stubs_are_made_up_from_the_bucket() {
    let mut store = Store::on_directory();
    let all = File::many(&store.server.api(), seed(), "cold", 12, SMALL_BYTES).await;
    let (volume, files) = store.admin().fullest_volume(&all);
    store.admin().move_files(&files, "cold");
    assert!(store.server.stop().success());
    let stubs = store.server.dir().join(format!("cold/{volume:08}.vol"));
    truncate(&stubs, 4096);
    store.server.restart();
    let admin = store.admin();
    admin.wait_health("critical");
    admin.abandon_all();
    admin.wait_health("healthy");
    admin.until_reply("no content is abandoned", "losses", |losses| losses["abandoned_contents"] == 0);
    admin.assert_intact(&all, "after the stubs were lost").await;
}

#[tokio::test]
async fn losses_upload_is_stored_again_while_the_bucket_is_unreachable() {
    let mock = GcsMock::start("archive");
    let store = Store::on_gcs(&mock, &[]);
    let (admin, api) = (store.admin(), store.server.api());
    let file = File::random(&api, seed(), "cold", SMALL_BYTES).await;
    admin.move_files(from_ref(&file), "cold");
    mock.set_fault(Some(Fault::Status(503)));
    admin.assert_unavailable("cold", "the bucket fails").await;
    let again = File::put(&api, "again", file.bytes.to_vec()).await;
    admin.assert_intact(&[file, again], "the bucket still fails").await;
}

#[tokio::test]
async fn losses_behind_restored_metadata_are_found() {
    let (store, seed) = (Store::on_directory(), seed());
    let (admin, api) = (store.admin(), store.server.api());
    // New masters assign the first file's volume id again, but not those of the later files.
    let mut files = vec![File::random(&api, seed, "first", SMALL_BYTES).await];
    for n in 0..6 {
        admin.run(&["volume", "create", "--class", "small"]);
        admin.move_files(&files[n..], "warm");
        files.push(File::random(&api, seed, &format!("later-{n}"), SMALL_BYTES).await);
    }
    admin.run(&["filer", "backup", "--to", &store.tier_dirs.path_text("backup")]);
    let store = replace_server(store, &["--gc-grace=1s"]);
    let (admin, api) = (store.admin(), store.server.api());
    assert_ne!(admin.get("cluster/status").unwrap()["health"], "healthy");
    let status = admin.wait_health("critical");
    let extents: BTreeSet<_> =
        list(&status["losses"]["volumes"]).iter().map(|loss| loss["extent"].as_str()).collect();
    assert_eq!(extents, [Some("missing"), Some("partial")].into(), "{status}");
    assert_eq!(paths(&admin.json(&["lost", "--all"])["files"]), paths_of(&files));
    admin.abandon_all();
    admin.wait_health("healthy");

    for backup in list(&admin.get("backups").unwrap()["backups"]) {
        admin.run(&["filer", "backup", "--release", backup["id"].as_str().unwrap(), "--yes"]);
    }
    for file in &files {
        api.get(&file.path).await.refused(410, "data_lost");
        api.delete(&file.path).await.ok();
    }
    admin.until_reply("the copies are collected", "cluster/status", |status| status["filer"]["copies"] == 0);
}
