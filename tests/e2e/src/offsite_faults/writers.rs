//! Only one store at a time writes to a prefix.

use std::fs;
use std::process::Command;
use std::time::UNIX_EPOCH;

use super::history::{HISTORY, files_after};
use super::site::{Files, Site, wait_problem};

#[test]
fn offsite_prefix_refuses_another_store_and_a_wrong_key() {
    let site = Site::on_directory().with_history();
    fs::create_dir(site.path("same-key")).unwrap();
    fs::copy(site.path("cluster.key"), site.path("same-key/cluster.key")).unwrap();
    site.run("restore --dir ./drill").ok();
    for (dir, problem) in [
        ("same-key", "another store with this cluster key"),
        ("drill", "--take-over"),
        ("other-key", "holds objects of cluster"),
    ] {
        let server = site.ship(dir, &[]);
        wait_problem(&server, problem);
        Files::default().put(&server.endpoint(), "file");
    }
    site.use_key(&site.path("other-key"));
    for line in ["restore --dir ./restored", "prune --keep 0s --yes"] {
        site.run(line).assert_fails_with(&["holds objects of cluster", "use that cluster's key"]);
    }
    assert!(site.objects("").iter().eq(HISTORY.objects.keys()));
}

#[test]
fn offsite_restored_store_leaves_the_prefix_to_its_running_original() {
    let (site, mut files) = (Site::on_directory(), Files::default());
    // The original publishes one point at each start, and its claim outlasts the test.
    let mut original = site.ship_on_request("original");
    site.wait_number(1);
    site.run("restore --take-over --dir ./second").ok();
    let second = site.ship("second", &[]);
    Files::default().put(&second.endpoint(), "file-of-second");
    wait_problem(&second, "may still be running");
    files.put(&original.endpoint(), "file");
    original.restart();
    wait_problem(&second, "another store with this cluster key");
    assert_eq!(site.last_point(), 2);
    files.0.insert("file-of-second".into(), None);
    site.assert_restores("", &files);
}

#[test]
fn offsite_clean_stop_ships_a_last_point_that_an_old_copy_cannot_replace() {
    let (site, mut files) = (Site::on_directory(), Files::default());
    let mut store = site.ship_on_request("store");
    site.wait_number(1);
    assert!(store.stop().success());
    assert!(
        Command::new("cp")
            .arg("-a")
            .args([site.path("store"), site.path("copy")])
            .status()
            .unwrap()
            .success()
    );
    // With this interval, the store's claim has soon expired.
    let mut store = site.ship("store", &[]);
    files.put(&store.endpoint(), "missing-from-the-copy");
    assert!(store.stop().success());

    let last_point = site.last_point();
    let mut copy = site.ship("copy", &[]);
    wait_problem(&copy, "is an old copy of the store");
    assert!(copy.stop().success());
    assert!(copy.log().contains("stopping without a last recovery point"));
    assert_eq!(site.last_point(), last_point);

    // The store also recognises its prefix after it has run without one.
    let mut store = site.serve("store", &[]);
    files.put(&store.endpoint(), "written-without-shipping");
    assert!(store.stop().success());
    let mut store = site.ship_on_request("store");
    site.wait_number(last_point + 1);
    files.put(&store.endpoint(), "written-before-the-stop");
    assert!(store.stop().success());
    site.assert_restores("", &files);
}

#[test]
fn offsite_pruning_keeps_the_old_objects_of_a_store_restored_to_an_earlier_point() {
    let (site, mut files) = (Site::on_directory().with_history(), files_after(1));
    for name in site.objects("/points/") {
        fs::File::open(site.path(&name)).unwrap().set_modified(UNIX_EPOCH).unwrap();
    }
    site.run(&format!("restore --take-over --dir ./store --at {}", HISTORY.times[0])).ok();
    let mut server = site.ship("store", &[]);
    files.put(&server.endpoint(), "later");
    site.wait_point();
    server.kill();
    site.expire_holds();
    assert!(HISTORY.objects.iter().all(|(name, bytes)| fs::read(site.path(name)).unwrap() == *bytes));
    // The first cut is at a base of the original, which had dropped the contents that the restore brought back.
    for keep in ["1d", "0s"] {
        assert_ne!(site.run(&format!("prune --keep {keep} --yes --json")).ok().json()["points"], 0);
        site.verify_points();
        assert_eq!(site.path(HISTORY.last_data_object()).exists(), keep == "1d");
    }
    site.assert_restores("", &files);
}
