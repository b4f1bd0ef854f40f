//! Wrong arguments and damaged objects give errors that name the cause, and a point that still works.

use std::fs;

use serde_json::Value;

use super::history::{HISTORY, files_after};
use super::site::{Site, point_of, wait_problem, wait_status};
use crate::harness::{hay_with_timeout, is_soak_run, seed};
use crate::tiers::admin::{Admin, TIMEOUT, list};

const RESTORE: &str = "restore --dir ./restored";

#[test]
fn offsite_commands_refuse_a_wrong_prefix_time_or_directory() {
    let (site, other) = (Site::on_directory().with_history(), Site::on_directory());
    other.use_key(&site.path(""));
    for line in [RESTORE, "status", "verify", "follow --dir ./restored", "prune --keep 0s --yes"] {
        other.run(line).assert_fails_with(&["holds no recovery point"]);
    }
    other.set_object("bucket/photos/cat.jpg", b"not a store");
    other.run(RESTORE).assert_fails_with(&["holds no recovery point"]);

    let (oldest, newest) = (site.time("oldest"), site.time("newest"));
    site.run(&format!("{RESTORE} --at 2001-01-01")).assert_fails_with(&[
        "before the oldest",
        &oldest,
        &newest,
    ]);
    assert!(!site.path("restored").exists() && !other.path("restored").exists());

    fs::create_dir(site.path("documents")).unwrap();
    fs::write(site.path("documents/notes"), "mine").unwrap();
    site.run("restore --dir ./documents").assert_fails_with(&["not empty", &newest]);
    assert_eq!(fs::read(site.path("documents/notes")).unwrap(), b"mine");
    site.run(RESTORE).ok();
    site.run(RESTORE).assert_fails_with(&["already holds a store", &newest]);
}

#[test]
fn offsite_damage_names_the_newest_point_that_can_be_restored() {
    let (point, served, mut named) = (point_of(HISTORY.last_data_object()), seed() % 9, None);
    let cases = ["points", "metadata", "data"]
        .map(|folder| ["missing", "truncated", "altered"].map(|kind| (folder, kind)));
    for (case, (folder, kind)) in (0..).zip(cases.concat()) {
        let (site, name) = (Site::on_directory().with_history(), format!("{folder}/{point:010}"));
        site.objects(&name).iter().for_each(|name| site.damage(name, kind));
        let error = site
            .run("verify --data")
            .assert_fails_with(&[&name, kind, "can still be restored is --at "])
            .stderr;
        assert!(error.contains("hay offsite audit") && !error.contains("delete"), "{error}");
        let at = error.split("--at ").nth(1).unwrap().split_inclusive('Z').next().unwrap();
        assert_eq!(named.get_or_insert_with(|| at.to_owned()), at, "{error}");
        if case == served || is_soak_run() {
            assert_eq!(site.run(&format!("{RESTORE} --json --at {at}")).ok().json()["point"], point - 1);
            files_after(3).assert_served(&site.serve("restored", &[]));
        }
    }
}

#[test]
fn offsite_restore_uses_the_intact_material_that_reaches_furthest() {
    let restore = |site: &Site, warning: &str| {
        let restored = site.run(&format!("{RESTORE} --json")).ok();
        assert!(restored.stderr.contains(warning), "{}", restored.stderr);
        fs::remove_dir_all(site.path("restored")).unwrap();
        restored.json()["point"].as_u64().unwrap()
    };
    let site = Site::on_directory().with_history();
    let (last, with_last_file) = (site.last_point(), point_of(HISTORY.last_data_object()));
    let prunable = site.run("prune --keep 0s --dry-run --json").ok().json()["points"].as_u64().unwrap();
    let beside_second_base = site.objects(&format!("metadata/{:010}", prunable + 1));
    let second_base = beside_second_base.iter().max_by_key(|name| HISTORY.objects[*name].len()).unwrap();
    site.damage(second_base, "altered");
    assert_eq!(restore(&site, "using an earlier copy of the metadata"), last);
    site.run("prune --keep 0s --yes").ok();
    site.run("verify --data").ok();

    let points = site.objects("/points/");
    site.damage(&points[points.len() - 1], "truncated");
    assert_eq!(restore(&site, "cannot be restored"), last - 1);
    site.objects(&format!("metadata/{with_last_file:010}"))
        .iter()
        .for_each(|name| site.damage(name, "missing"));
    assert_eq!(restore(&site, "cannot be restored"), with_last_file - 1);
    let later = &HISTORY.times[3];
    site.run(&format!("{RESTORE} --at {later}")).assert_fails_with(&["can still be restored is --at"]);
    site.assert_restores("", &files_after(3));

    // An outdated key file looks like this.
    site.damage(&points[points.len() - 2], "altered");
    site.run(RESTORE).assert_fails_with(&["newer cluster key file"]);
}

#[test]
fn offsite_copy_without_an_intact_base_offers_no_point() {
    let site = Site::on_directory().with_history();
    site.objects("/metadata/").iter().for_each(|name| site.damage(name, "altered"));
    site.run(RESTORE).assert_fails_with(&["metadata/", "altered", "no earlier point"]);
    site.run("prune --keep 0s --yes");
    assert_eq!(site.objects("").len(), HISTORY.objects.len());
}

#[test]
fn offsite_altered_content_is_never_served() {
    let site = Site::on_directory().with_history();
    site.damage(HISTORY.last_data_object(), "altered");
    site.run(RESTORE).ok();
    let (server, mut files) = (site.serve("restored", &[]), files_after(4));
    wait_problem(&server, "altered");
    assert_eq!(server.raw("GET /api/nfs/files/last HTTP/1.1", b"").unwrap().status, 500);
    let original = files.0["last"].clone();
    files.set(&server.endpoint(), "last", original);
    files.assert_served(&server);
}

#[test]
fn offsite_content_that_cannot_be_fetched_is_lost_until_it_returns_or_is_abandoned() {
    for returns in [true, false] {
        let (site, object) = (Site::on_directory().with_history(), HISTORY.last_data_object());
        site.run(RESTORE).ok();
        site.damage(object, "missing");
        let server = site.serve("restored", &[]);
        let admin = Admin(server.endpoint());
        let wait_listed = |expected: bool| {
            admin.until("the list of lost files is current", || {
                let lost = admin.json(&["lost"]);
                let is_listed = list(&lost["files"]).iter().any(|file| file["path"] == "last");
                if is_listed == expected { Ok(()) } else { Err(lost.to_string()) }
            })
        };
        wait_listed(true);
        if returns {
            site.set_object(object, &HISTORY.objects[object]);
            wait_listed(false);
            files_after(4).assert_served(&server);
        } else {
            assert!(
                admin.try_run(TIMEOUT, &["fsck", "--cluster"]).assert_fails_with(&[]).text().contains("last")
            );
            let plan = admin.json(&["volume", "abandon", "offsite", "--dry-run"]);
            assert_eq!(plan["volumes"][0]["volume"], u32::MAX);
            admin.run(&["volume", "abandon", "4294967295", "--yes"]);
        }
        wait_status(&server, "the fetch has ended", Value::is_null);
        admin.until_reply("the store is healthy", "cluster/status", |status| status["health"] == "healthy");
    }
}

#[test]
fn offsite_restore_with_missing_contents_lists_the_lost_files() {
    let site = Site::on_directory().with_history();
    site.damage(HISTORY.last_data_object(), "missing");
    site.run(RESTORE).assert_fails_with(&["--allow-missing"]);
    let missing = site.run(&format!("{RESTORE} --allow-missing --json")).ok().json()["missing"].clone();
    let (server, mut files) = (site.serve("restored", &[]), files_after(4));
    let admin = Admin(server.endpoint());
    let lost = admin.until("the lost files are listed", || {
        let lost = admin.json(&["lost"]);
        if missing == list(&lost["files"]).len() { Ok(lost) } else { Err(lost.to_string()) }
    });
    files.0.retain(|path, _| list(&lost["files"]).iter().all(|file| file["path"] != **path));
    files.assert_served(&server);
    admin.until_reply("the loss is counted", "cluster/status", |status| {
        status["health"] != "healthy" && status["losses"]["auditing_volumes"] == 0
    });
    admin.run(&["volume", "abandon", "--all", "--yes"]);
    admin.until_reply("the store is healthy", "cluster/status", |status| status["health"] == "healthy");
    admin.try_run(TIMEOUT, &["cat", "last"]).assert_fails_with(&["lost", "upload the file again"]);
    files.set(&admin.0, "last", files_after(4).0["last"].clone());
    files.assert_served(&server);
}

#[test]
fn offsite_standby_serves_only_after_a_restore() {
    let site = Site::on_directory().with_history();
    let mut later = site.objects("/points/");
    later.retain(|name| point_of(name) >= point_of(HISTORY.last_data_object()));
    later.iter().for_each(|name| site.damage(name, "missing"));
    let reached = site.run("follow --once --json --dir ./restored").ok().json()["point"].as_u64().unwrap();
    let dir = site.path("restored").display().to_string();
    hay_with_timeout(TIMEOUT, &["server", "--dir", &dir, "--http", "127.0.0.1:0"])
        .assert_fails_with(&["holds a standby", "hay offsite restore"]);

    // The restore needs none of the metadata that the standby has read.
    later.iter().for_each(|name| site.set_object(name, &HISTORY.objects[name]));
    for name in site.objects("/metadata/").iter().filter(|name| point_of(name) <= reached) {
        site.damage(name, "missing");
    }
    site.assert_restores("", &files_after(4));
}
