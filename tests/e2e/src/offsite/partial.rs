//! Disasters that leave part of the store, with erasure coding, encryption, the trash and snapshots in use.

use std::fs;

use super::{Procedure, Site, destroy, wait_fetched};
use crate::harness::{Server, regular_files};
use crate::recovery::{self, HOT, WARM};
use crate::tiers::admin::{Admin, TIMEOUT, list};
use crate::tiers::files::File;

fn start(site: &Site) -> Server {
    let flags = recovery::flags(&site.dirs);
    site.start_shipping("store", &Vec::from_iter(flags.iter().map(String::as_str)))
}

async fn fill(admin: &Admin) -> Vec<File> {
    let files = recovery::fill(admin).await;
    admin.run(&["offsite", "wait"]);
    files
}

#[tokio::test]
async fn offsite_restore_reuses_the_disks_that_have_survived() {
    let site = Site::on_directory();
    let server = start(&site);
    let admin = Admin(server.endpoint());
    let files = fill(&admin).await;
    let needles =
        |admin: &Admin| admin.volumes().iter().filter_map(|volume| volume["needles"].as_u64()).sum::<u64>();
    let stored = admin.until("all needles are reported", || {
        let stored = needles(&admin);
        if stored == files.len() as u64 { Ok(stored) } else { Err(stored.to_string()) }
    });
    destroy(server);

    let mut steps = Procedure::read(&site, &admin, "Restore one server");
    steps.run("hay offsite restore", &[("./data", &site.dirs.path_text("store"))]);
    steps.finish();
    // The volumes also make up for missing objects.
    let bucket = site.dirs.path("bucket");
    let data =
        regular_files(&bucket).into_iter().filter(|file| file.relative.to_string_lossy().contains("/data/"));
    data.for_each(|file| fs::remove_file(bucket.join(file.relative)).unwrap());
    fs::remove_dir_all(site.dirs.path("store")).unwrap();
    site.restore("store", &["--take-over", "--allow-missing"]);
    let server = start(&site);
    let admin = Admin(server.endpoint());
    wait_fetched(&admin);
    admin.assert_intact(&files, "after the restore").await;
    admin.run(&["offsite", "wait"]);
    admin.run(&["wait", "--healthy"]);
    assert_eq!(needles(&admin), stored);
}

#[tokio::test]
async fn offsite_heals_lost_files_with_one_command() {
    let site = Site::on_directory();
    let mut server = start(&site);
    let files = fill(&Admin(server.endpoint())).await;
    server.kill();
    // Both replicas and both data shards are lost, and the disks are replaced. A data shard could serve a file alone.
    let has_parity = |disk: &str| {
        regular_files(&site.dirs.path(disk))
            .iter()
            .any(|file| file.relative.to_string_lossy().ends_with("-02.shard"))
    };
    let lost = Vec::from_iter(HOT.into_iter().chain(WARM).filter(|disk| !has_parity(disk)));
    assert_eq!(lost.len(), 5);
    for disk in lost {
        fs::remove_dir_all(site.dirs.path(disk)).unwrap();
        fs::create_dir_all(site.dirs.path(disk).join("volume")).unwrap();
    }
    // An absence of the objects must not make the store forget them.
    let cluster_dir = fs::read_dir(site.dirs.path("bucket")).unwrap().next().unwrap().unwrap().path();
    fs::rename(cluster_dir.join("data"), site.dirs.path("away")).unwrap();
    server.restart();
    let admin = Admin(server.endpoint());
    admin.until_reply("the objects are missed", "cluster/status", |status| {
        status["offsite"]["unreadable"] == files.len()
    });
    fs::rename(site.dirs.path("away"), cluster_dir.join("data")).unwrap();
    admin.until_reply("the status suggests healing", "cluster/status", |status| {
        let is_complete = status["losses"]["unreadable_contents"] == files.len();
        is_complete && status["warnings"].to_string().contains("hay offsite heal")
    });
    admin.run(&["tenant", "create", "other"]);
    let token = admin.json(&["key", "create", "other", "app"])["token"].as_str().unwrap().to_owned();
    let other = Admin(crate::harness::Endpoint { token, ..server.endpoint() });
    other.try_run(TIMEOUT, &["offsite", "audit"]).assert_fails_with(&["administrator"]);

    let mut steps = Procedure::read(&site, &admin, "Heal lost files");
    let healed = steps.run("hay offsite heal", &[]).text();
    assert!(healed.contains(&format!("healed {} contents", files.len())), "{healed}");
    admin.assert_intact(&files, "after healing").await;
    assert_eq!(list(&admin.json(&["lost", "--all"])["files"]).len(), 0);
    steps.finish();
    admin.run(&["offsite", "wait"]);
    assert_eq!(site.run(&["verify", "--data"]).ok().json()["contents"], files.len());
    admin.until("the empty volumes are given up", || {
        admin.try_run(TIMEOUT, &["volume", "abandon", "--all", "--yes"]);
        let status = admin.get("cluster/status")?;
        if status["health"] == "healthy" { Ok(()) } else { Err(status["health_reasons"].to_string()) }
    });
    admin.assert_intact(&files, "after abandoning the old volumes").await;
}
