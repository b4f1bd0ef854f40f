//! An off-site copy that an earlier release wrote can be verified, restored and continued.

use std::fs;
use std::process::Command;

use super::history::{HISTORY, files_after};
use super::site::Site;
use crate::tiers::fixture::FIXTURES;

fn tar(site: &Site, args: &[&str]) {
    assert!(Command::new("tar").arg("-C").arg(site.path("")).args(args).status().unwrap().success());
}

/// With `HAY_FIXTURE=FILE`, writes a new fixture and checks that one.
#[test]
fn offsite_fixture_is_restored_and_continued() {
    let written = std::env::var("HAY_FIXTURE").inspect(|archive| {
        let site = Site::on_directory().with_history();
        fs::write(site.path("times.txt"), HISTORY.times.join("\n")).unwrap();
        tar(&site, &["-czf", archive, "--owner=0", "--group=0", "bucket", "cluster.key", "times.txt"]);
    });
    let released = || ["offsite-1", "offsite-2"].map(|name| format!("{FIXTURES}/{name}.tar.gz")).to_vec();
    for archive in written.map_or_else(|_| released(), |archive| vec![archive]) {
        restore_and_continue(&archive);
    }
}

fn restore_and_continue(archive: &str) {
    let (site, mut files) = (Site::on_directory(), files_after(4));
    tar(&site, &["-xmzf", archive]);
    // This release must get the same rows from the commands as the one that wrote the base.
    assert_eq!(site.run("verify --data --json").ok().json()["bases_compared"], true);
    let times = fs::read_to_string(site.path("times.txt")).unwrap();
    site.assert_restores(&format!("--at {}", times.lines().next().unwrap()), &files_after(1));

    site.run("restore --take-over --dir ./store").ok();
    let mut server = site.ship("store", &[]);
    files.put(&server.endpoint(), "later");
    site.wait_point();
    server.kill();
    site.assert_restores("", &files);
}
