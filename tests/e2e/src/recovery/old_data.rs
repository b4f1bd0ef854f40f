//! Stale files and abandoned shards return with data that the replicas lack.

use std::process::Command;

use super::{HOT, Machine, WARM, run_when_accepted, wait_readable, wait_warning};
use crate::erasure::shards::Shard;
use crate::harness::seed;
use crate::tiers::admin::location;
use crate::tiers::files::{File, LARGE_BYTES, SMALL_BYTES};
use crate::tiers::store::TierDirs;

const FOREIGN_SHARDS: &str = "of earlier masters or abandoned volumes";

/// One replica is rolled back unnoticed while the other is away, and repair copies the short one.
#[tokio::test]
async fn recovery_salvages_stale_files_that_alone_have_some_needles() {
    let mut machine = Machine::start(TierDirs::new(), &[]).await;
    // The images lack a part of the first volume. The second is empty in them, so the masters drop it.
    let short = machine.admin().volumes_of(&machine.files[1..2]).pop_first().unwrap();
    let admin = machine.admin();
    admin.wait_no_jobs();
    let away = machine.disks_of(short)[0];
    let others = Vec::from_iter(HOT.into_iter().filter(|disk| *disk != away));
    for disk in &others {
        let paths = [machine.dirs.path(disk), machine.dirs.path(&format!("{disk}.image"))];
        assert!(Command::new("cp").arg("-a").args(paths).status().unwrap().success());
    }
    admin.run(&["trash", "period", "off"]);
    for bytes in [SMALL_BYTES, LARGE_BYTES] {
        let is_found = |volume| {
            if bytes == LARGE_BYTES {
                machine.disks_of(volume).contains(&away)
                    && others
                        .iter()
                        .any(|disk| machine.volume_file(&format!("{disk}.image"), volume).exists())
            } else {
                volume == short
            }
        };
        let mut found = None;
        for n in 0..500 {
            let file = [File::random(&admin.api(), seed(), &format!("late/{bytes}-{n}"), bytes).await];
            if admin.volumes_of(&file).into_iter().all(is_found) {
                found = Some(file);
                break;
            }
            admin.delete_files(&file).await;
        }
        machine.files.extend(found.expect("some write reaches the disk"));
    }
    assert!(machine.server.stop().success());
    machine.rename(away, "away");
    for disk in &others {
        machine.rename(disk, &format!("{disk}.lost"));
        machine.rename(&format!("{disk}.image"), disk);
    }
    let admin = machine.restart_with(&[]);
    let late = machine.files.last().unwrap();
    admin.until_reply("the absent disk is replaced", "cluster/status", |status| {
        status["nodes"].is_array() && !status["nodes"].to_string().contains(&format!("/{away}"))
    });
    assert!(!admin.api().get(&late.path).await.is_success());

    machine.rename("away", away);
    wait_readable(&admin, &machine.files).await;
    wait_warning(&admin, "stale replica files", false);
    admin.assert_intact(&machine.files, "without the stale files").await;
    assert!(machine.server.log().contains("salvage finished"));
}

#[tokio::test]
async fn recovery_salvages_shards_that_return_after_an_abandonment() {
    let mut machine = Machine::start(TierDirs::new(), &[]).await;
    let admin = machine.admin();
    let (volume, files) = admin.fill_volume(12).await;
    admin.move_volumes([volume], "coded");
    let shards = Shard::read_all(&machine.dirs.path(""), volume);
    let disk_of = |shard: &Shard| {
        WARM.into_iter().find(|disk| shard.path.starts_with(machine.dirs.path(disk))).unwrap()
    };
    let [data, parity] = [disk_of(&shards[1]), disk_of(&shards[2])];
    let lost = files.iter().find(|file| shards[1].holds(file)).unwrap().path.clone();
    machine.rename(data, "data");
    machine.rename(parity, "parity");
    run_when_accepted(&admin, &["volume", "abandon", &volume.to_string(), "--yes"]);
    admin.until("the volume is decoded", || match location(&admin.volume(volume)) {
        "coded" => Err("it is coded".to_owned()),
        _ => Ok(()),
    });
    admin.wait_no_jobs();
    admin.api().get(&lost).await.refused(410, "data_lost");

    // One data shard gives its own files, and stays.
    machine.rename("data", data);
    wait_warning(&admin, FOREIGN_SHARDS, true);
    admin.run(&["cluster", "adopt-volumes", "--yes"]);
    wait_readable(&admin, &files).await;
    wait_warning(&admin, "--delete-damaged", true);
    assert!(shards[1].path.exists());

    // K shards are deleted after the copy, for which a volume that was coded again is decoded.
    machine.rename("parity", parity);
    wait_warning(&admin, "out of service", false);
    admin.wait_scheme_fits();
    admin.move_volumes([volume], "coded");
    admin.run(&["cluster", "adopt-volumes", "--yes"]);
    wait_warning(&admin, FOREIGN_SHARDS, false);
    assert!(shards.iter().all(|shard| !shard.path.exists()));
    machine.files.extend(files);
    machine.assert_recovered().await;
}

#[tokio::test]
async fn recovery_revives_a_dropped_volume_from_one_shard() {
    let machine = Machine::start(TierDirs::new(), &[]).await;
    let admin = machine.admin();
    let volume = admin.volumes_of(&machine.files[..1]).pop_first().unwrap();
    let shard = Shard::read_all(&machine.dirs.path(""), volume).remove(0);
    let disk = WARM.into_iter().find(|disk| shard.path.starts_with(machine.dirs.path(disk))).unwrap();
    WARM.into_iter().for_each(|disk| machine.rename(disk, &format!("{disk}.away")));
    run_when_accepted(&admin, &["volume", "abandon", &volume.to_string(), "--yes"]);
    admin.until("the volume is dropped", || {
        admin
            .volumes()
            .iter()
            .find(|found| found["id"] == volume)
            .map_or(Ok(()), |found| Err(found.to_string()))
    });

    machine.rename(&format!("{disk}.away"), disk);
    wait_warning(&admin, FOREIGN_SHARDS, true);
    admin.run(&["cluster", "adopt-volumes", "--delete-damaged", "--yes"]);
    wait_warning(&admin, FOREIGN_SHARDS, false);
    assert!(!shard.path.exists());
    wait_readable(&admin, &machine.files).await;
    machine.assert_recovered().await;
}
