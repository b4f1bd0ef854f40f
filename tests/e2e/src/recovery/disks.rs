//! A data disk dies, loses a file, or turns read-only.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use super::{HOT, Machine, WARM, run_when_accepted, wait_readable, wait_warning};
use crate::harness::{Server, StartOptions, hay, report_skipped, seed};
use crate::tiers::admin::{Admin, list};
use crate::tiers::files::{File, SMALL_BYTES};
use crate::tiers::store::TierDirs;

/// Makes a directory read-only until it is dropped.
struct ReadOnlyMount(PathBuf);

impl ReadOnlyMount {
    /// Returns `None` without the right to mount.
    fn new(path: PathBuf) -> Option<Self> {
        let status = Command::new("mount").args(["--bind", "-o", "ro"]).args([&path, &path]).status();
        status.is_ok_and(|status| status.success()).then(|| Self(path))
    }
}

impl Drop for ReadOnlyMount {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}

fn drain_by_address(admin: &Admin, disk: &str) {
    let status = admin.get("cluster/status").unwrap();
    let server = list(&status["nodes"]).iter().find(|node| node["host"].as_str().unwrap().ends_with(disk));
    run_when_accepted(admin, &["cluster", "drain", server.unwrap()["address"].as_str().unwrap()]);
}

#[tokio::test]
async fn recovery_reads_and_drains_read_only_disks() {
    let mut machine = Machine::start(TierDirs::new(), &["--needle-index=rocksdb"]).await;
    let admin = machine.admin();
    // The first disk also has the promoted copies.
    let Some(mount) = ReadOnlyMount::new(machine.dirs.path(HOT[0])) else {
        return report_skipped("this user cannot mount a file system");
    };
    wait_warning(&admin, "is read-only", true);
    machine.files.push(File::random(&admin.api(), seed(), "later", SMALL_BYTES).await);
    drain_by_address(&admin, HOT[0]);
    machine.assert_recovered().await;

    // Every replica, and two of three shards, are now on disks that are read-only at the start.
    machine.server.kill();
    let others =
        [HOT[1], HOT[2], WARM[0], WARM[1]].map(|disk| ReadOnlyMount::new(machine.dirs.path(disk)).unwrap());
    machine.server = Server::start_with(StartOptions {
        wait_for_port_only: true,
        ..Machine::options(&machine.dirs, &["--needle-index=rocksdb"])
    });
    wait_readable(&machine.admin(), &machine.files).await;
    machine.server.kill();
    drop((mount, others));
    wait_warning(&machine.restart_with(&["--needle-index=rocksdb"]), "is read-only", false);
    machine.assert_recovered().await;
}

#[tokio::test]
async fn recovery_replaces_a_disk_and_a_missing_file() {
    let mut machine = Machine::start(TierDirs::new(), &[]).await;
    let volume = machine.admin().volumes_of(&machine.files[1..2]).pop_first().unwrap();
    assert!(machine.server.stop().success());
    let disk = machine.disks_of(volume)[0];
    fs::remove_file(machine.volume_file(disk, volume)).unwrap();
    let dir = machine.dirs.path_text("store");
    assert_eq!(hay(&["fsck", &dir], &[]).code, Some(1));
    fs::remove_file(machine.dirs.path(disk).join("volume/inventory")).unwrap();
    hay(&["fsck", &dir, "--repair", "--yes"], &[]).ok();
    let admin = machine.restart_with(&[]);

    machine.rename(WARM[0], "dead");
    wait_warning(&admin, "out of service", true);
    fs::create_dir_all(machine.dirs.path(WARM[0]).join("volume")).unwrap();
    wait_warning(&admin, "out of service", false);
    machine.assert_recovered().await;
    assert_eq!(machine.disks_of(volume).len(), 2);
}

#[tokio::test]
async fn recovery_repairs_a_replica_with_an_unresolved_rewrite() {
    let mut machine = Machine::start(TierDirs::new(), &[]).await;
    let volume = machine.admin().volumes_of(&machine.files[1..2]).pop_first().unwrap();
    assert!(machine.server.stop().success());
    let rewrite = |disk| machine.volume_file(disk, volume).with_extension("anew.state");
    let rewrites = Vec::from_iter(machine.disks_of(volume).into_iter().map(rewrite));
    rewrites.iter().for_each(|path| fs::write(path, "corrupt").unwrap());
    machine.restart_with(&[]).until("both replicas are repaired", || {
        rewrites.iter().find(|path| path.exists()).map_or(Ok(()), |path| Err(path.display().to_string()))
    });
    machine.assert_recovered().await;
}
