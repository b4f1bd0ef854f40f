//! A restore holds its point against pruning until the store no longer needs it, or the hold expires.

use std::fs;
use std::time::Duration;

use serde_json::Value;

use super::history::{HISTORY, files_after};
use super::site::{Site, wait_problem};
use crate::harness::eventually;
use crate::tiers::admin::TIMEOUT;

fn restore_first_point(site: &Site) -> Value {
    site.run(&format!("restore --dir ./store --json --at {}", HISTORY.times[0])).ok().json()
}

fn prune(site: &Site) -> Value {
    site.run("prune --keep 0s --yes --json").ok().json()
}

#[test]
fn offsite_hold_is_renewed_during_the_fetch_and_released_after_it() {
    let site = Site::on_directory().with_history();
    assert_eq!(restore_first_point(&site)["held"], true);
    let pruned = prune(&site);
    assert!(pruned["points"] == 0 && pruned["held_until"].is_string(), "{pruned}");

    let hold = fs::File::open(site.path(&site.holds()[0])).unwrap();
    let two_days_ago = hold.metadata().unwrap().modified().unwrap() - Duration::from_secs(48 * 3_600);
    hold.set_modified(two_days_ago).unwrap();
    let late = site.objects("/data/")[0].clone();
    site.damage(&late, "missing");
    let server = site.serve("store", &[]);
    wait_problem(&server, "is missing");
    assert_eq!((site.holds().len(), &prune(&site)["points"]), (2, &Value::from(0)));
    site.set_object(&late, &HISTORY.objects[&late]);
    eventually("the hold is released", TIMEOUT, || {
        let pruned = prune(&site);
        if pruned["points"] == 0 { Err(pruned.to_string()) } else { Ok(()) }
    });
    files_after(1).assert_served(&server);
}

#[test]
fn offsite_hold_expires() {
    let site = Site::on_directory().with_history();
    restore_first_point(&site);
    site.damage(&site.holds()[0], "altered");
    site.run("prune --keep 0s --yes").assert_fails_with(&["a restore holds a recovery point until"]);
    site.expire_holds();
    assert_ne!(prune(&site)["points"], 0);
    assert_eq!(site.holds(), [""; 0]);
}

#[test]
fn offsite_restore_warns_if_it_cannot_write_its_hold() {
    let site = Site::on_directory().with_history();
    let cluster_dir = site.path(HISTORY.last_data_object()).ancestors().nth(2).unwrap().to_owned();
    fs::write(cluster_dir.join("holds"), "in the way").unwrap();
    let restored = site.run("restore --dir ./store --json").ok();
    assert!(restored.stderr.contains("suspend `hay offsite prune`"), "{}", restored.stderr);
    assert_eq!(restored.json()["held"], false);
}
