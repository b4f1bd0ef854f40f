//! A restored store returns to the replica count of the lost one.

use std::fs;

use super::site::{FILE_BYTES, Files, Site, content, request_point};
use crate::harness::{Server, regular_files};
use crate::tiers::admin::Admin;

/// Starts a server with a cold tier, which makes one replica the default on any number of disks.
fn serve(site: &Site, dir: &str, disks: usize, more: &[&str]) -> Server {
    let path = |name: &str| site.path(&format!("{dir}-{name}")).display().to_string();
    fs::create_dir_all(path("cold")).unwrap();
    let mut args = vec![format!("--cold-url=file://{}", path("cold"))];
    args.extend((1..=disks).map(|disk| format!("--hot-dir={}", path(&disk.to_string()))));
    site.serve(dir, &Vec::from_iter(args.iter().map(String::as_str).chain(more.iter().copied())))
}

/// Loses a store with three replicas, and restores its metadata to `restored`.
fn restored_site() -> (Site, Files) {
    let (site, mut files) = (Site::on_directory(), Files::default());
    let mut lost = serve(&site, "lost", 3, &site.shipping_args());
    files.put(&lost.endpoint(), "file");
    request_point(&lost);
    Admin(lost.endpoint()).run(&["volume", "set-replicas", "3", "--all"]);
    request_point(&lost);
    lost.kill();
    site.run("restore --dir ./restored").ok();
    (site, files)
}

/// Starts the restored store on too few disks.
fn serve_on_two_disks(site: &Site) -> Server {
    let server = serve(site, "restored", 2, &[]);
    Admin(server.endpoint()).until_reply("the obstacle is named", "jobs/background", is_pending);
    server
}

fn is_pending(jobs: &serde_json::Value) -> bool {
    jobs.to_string().contains("the lost store had 3 replicas")
}

#[track_caller]
fn wait_disks_with_file(site: &Site, server: &Server, count: usize) {
    let start = content("file", FILE_BYTES / 100);
    let has_file = |disk: &usize| {
        let dir = site.path(&format!("restored-{disk}"));
        // The server deletes empty volumes at any time.
        let read = |name| fs::read(dir.join(name)).unwrap_or_default();
        let mut files = regular_files(&dir).into_iter().map(|file| read(file.relative));
        files.any(|bytes| bytes.windows(start.len()).any(|window| window == start))
    };
    Admin(server.endpoint()).until("the file is on enough disks", || {
        let disks = Vec::from_iter(
            (1..=3).filter(|disk| site.path(&format!("restored-{disk}")).exists()).filter(has_file),
        );
        if disks.len() == count { Ok(()) } else { Err(format!("it is on {disks:?}")) }
    });
}

#[test]
fn restored_store_regains_its_replicas_once_it_has_the_disks() {
    let (site, files) = restored_site();
    let mut server = serve_on_two_disks(&site);
    wait_disks_with_file(&site, &server, 1);
    server.kill();

    let server = serve(&site, "restored", 3, &[]);
    wait_disks_with_file(&site, &server, 3);
    assert_eq!(Admin(server.endpoint()).get("cluster/status").unwrap()["replicas"], 3);
    files.assert_served(&server);
}

#[test]
fn operator_can_choose_a_lower_count_after_a_restore() {
    let (site, _) = restored_site();
    let server = serve_on_two_disks(&site);
    let admin = Admin(server.endpoint());
    admin.run(&["volume", "set-replicas", "2", "--all"]);
    admin.until_reply("the old count is given up", "jobs/background", |jobs| !is_pending(jobs));
    assert_eq!(admin.get("cluster/status").unwrap()["replicas"], 2);
}
