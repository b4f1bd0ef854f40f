//! One server loses its `--dir`, or a part of it.

use std::fs;

use super::{HOT, Machine, WARM, adopt, flags, master_key_flag, wait_warning};
use crate::harness::hay;
use crate::tiers::store::TierDirs;

/// The disks and the index server.
const SERVERS: usize = HOT.len() + WARM.len() + 1;
const UNPROTECTED: &str = "the metadata is only on the disk of --dir";

impl Machine {
    fn lose_dir(&mut self) {
        self.server.kill();
        self.rename("store", "lost");
        fs::create_dir(self.dirs.path("store")).unwrap();
    }

    fn put_key_back(&self) {
        self.rename("lost/cluster.key", "store/cluster.key");
    }

    fn restore(&self, backup: &str) {
        hay(
            &[
                "filer",
                "restore",
                "--from",
                &self.dirs.path_text(backup),
                "--dir",
                &self.dirs.path_text("store"),
            ],
            &[],
        )
        .ok();
    }
}

#[tokio::test]
async fn recovery_of_dir_from_a_backup_directory() {
    let mut machine = Machine::start(TierDirs::new(), &[]).await;
    let admin = machine.admin();
    wait_warning(&admin, "are on one device", true);
    wait_warning(&admin, UNPROTECTED, true);
    admin.run(&["filer", "backup", "--to", &machine.dirs.path_text("backup")]);
    wait_warning(&admin, UNPROTECTED, false);
    machine.lose_dir();

    let (dir, flags) = (machine.dirs.path_text("store"), flags(&machine.dirs));
    let start =
        ["server", "--http=127.0.0.1:0", "--dir", &dir].into_iter().chain(flags.iter().map(String::as_str));
    hay(&Vec::from_iter(start), &[]).assert_fails_with(&["Mount the disk of --dir"]);
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 0, "the mount point must stay empty");

    machine.restore("backup");
    machine.put_key_back();
    adopt(&machine.restart_with(&[]), SERVERS);
    machine.assert_recovered().await;
}

#[tokio::test]
async fn recovery_of_dir_from_a_backup_in_coded_volumes() {
    let mut machine = Machine::start(TierDirs::new(), &[]).await;
    let admin = machine.admin();
    admin.run(&["filer", "backup", "--into-volumes"]);
    let holders = admin.until("the backup's volumes are reported", || {
        let volumes = admin.volumes().into_iter();
        let holders = volumes.filter(|volume| {
            volume["class"] == "large" && volume["tier"] == "hot" && volume["needles"].as_u64() > Some(0)
        });
        let ids = Vec::from_iter(holders.filter_map(|volume| volume["id"].as_u64()));
        if ids.is_empty() { Err(admin.state()) } else { Ok(ids) }
    });
    admin.move_volumes(holders, "coded");
    machine.lose_dir();

    machine.put_key_back();
    let admin = machine.restart_with(&["--begin-empty"]);
    adopt(&admin, SERVERS);
    admin.run(&["wait", "--healthy"]);
    assert!(machine.server.stop().success());
    let [dir, found] = ["store", "found"].map(|name| machine.dirs.path_text(name));
    hay(&["filer", "find-backup", "--dir", &dir, "--to", &found, &master_key_flag(&machine.dirs)], &[]).ok();
    machine.rename("store/filer", "empty-filer");
    machine.rename("store/credentials.toml", "empty-credentials.toml");
    machine.restore("found");
    machine.restart_with(&["--new-token"]);
    machine.assert_recovered().await;
}

#[tokio::test]
async fn recovery_cuts_a_corrupt_log_and_restores_all_metadata() {
    let mut machine = Machine::start(TierDirs::new(), &[]).await;
    let admin = machine.admin();
    admin.run(&["filer", "backup", "--to", &machine.dirs.path_text("backup")]);
    for path in ["/first-lost-entry", "/second", "/third"] {
        admin.run(&["mkdir", path]);
    }
    machine.server.kill();
    let segment = machine.dirs.path("store/filer/raft/log/log-0000000000000001");
    let mut log = fs::read(&segment).unwrap();
    let at = log.windows(16).position(|bytes| bytes == b"first-lost-entry").unwrap();
    log[at] ^= 0xff;
    fs::write(segment, log).unwrap();
    hay(&["fsck", &machine.dirs.path_text("store"), "--repair", "--yes"], &[]).ok();
    machine.restart_with(&[]);
    machine.assert_recovered().await;

    machine.admin().run(&["rm", "-r", "--yes", "/secret"]);
    machine.server.kill();
    machine.rename("store/filer", "old-filer");
    machine.restore("backup");
    machine.restart_with(&[]);
    machine.assert_recovered().await;
}
