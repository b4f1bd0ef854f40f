//! Corrupt and outdated shards are never served and are rebuilt, and `hay fsck` keeps intact ones.

use std::fs;

use super::setup::start_server;
use super::shards::{Shard, wait_rebuilt, wait_settled};
use crate::harness::hay;
use crate::tiers::admin::TIMEOUT;
use crate::tiers::store::TierDirs;

#[tokio::test]
async fn erasure_fsck_keeps_shards_and_corrupt_ones_are_rebuilt() {
    let mut store = start_server(TierDirs::new(), 4, "2+2", &[]);
    // Only old needles count as orphans, so the volume is written and coded in the past.
    assert!(store.server.stop().success());
    store.server.set_clock_skew(-3 * 24 * 3600);
    store.server.restart();
    let (admin, root, data) = (store.admin(), store.tier_dirs.path(""), store.tier_dirs.path_text("data"));
    let (volume, files) = admin.fill_volume(12).await;
    admin.wait_scheme_fits();
    admin.move_volumes([volume], "coded");
    wait_settled(&admin, &root, volume, "coded");
    let shards = Shard::read_all(&root, volume);

    assert!(store.server.stop().success());
    // The repair visits only directories that need one.
    let inventories: Vec<_> = shards.iter().map(|shard| shard.path.with_file_name("inventory")).collect();
    inventories.iter().for_each(|inventory| std::fs::write(inventory, "corrupt").unwrap());
    hay(&["fsck", &data, "--repair", "--yes"], &[]).ok();
    assert!(Shard::read_all(&root, volume) == shards, "the offline repair changed the shards");
    store.server.set_clock_skew(0);
    store.server.restart();
    let admin = store.admin();
    admin.wait_tolerates(2, "healthy");
    admin.run(&["fsck", "--cluster", "--repair", "--yes"]);
    admin.run(&["volume", "verify", &volume.to_string(), "--wait"]);
    assert!(Shard::read_all(&root, volume) == shards, "the online repair changed the shards");

    println!("reads find two corrupt data shards");
    shards[..2].iter().for_each(Shard::corrupt);
    admin.assert_intact(&files, "with two corrupt shards").await;
    assert!(store.server.metrics().sum("hay_volume_reconstructed_reads_total") > 0.0);
    wait_rebuilt(&admin, &root, volume, &shards);

    println!("a verification finds a corrupt parity shard");
    Shard::read_all(&root, volume)[2].corrupt();
    let verified = admin.try_run(TIMEOUT, &["volume", "verify", &volume.to_string(), "--wait"]);
    assert_eq!(verified.code, Some(1), "{}{}", verified.text(), verified.stderr);
    wait_rebuilt(&admin, &root, volume, &shards);

    println!("the offline check and the periodic scrub find another");
    assert!(store.server.stop().success());
    let shard = Shard::read_all(&root, volume).remove(3);
    shard.corrupt();
    let report = hay(&["fsck", &data], &[]).assert_fails_with(&[]).text();
    assert!(report.contains(shard.path.file_name().unwrap().to_str().unwrap()), "{report}");
    store.server.add_args(&["--scrub-every=2s"]);
    store.server.restart();
    wait_rebuilt(&store.admin(), &root, volume, &shards);
}

#[tokio::test]
async fn erasure_ignores_the_shards_of_an_earlier_attempt() {
    let mut store = start_server(TierDirs::new(), 3, "2+1", &[]);
    let (admin, root) = (store.admin(), store.tier_dirs.path(""));
    let (volume, files) = admin.fill_volume(20).await;
    admin.move_volumes([volume], "coded");
    let earlier = Shard::read_all(&root, volume);
    // Without one needle, the next attempt puts the others at different positions.
    let needles = admin.volume(volume)["needles"].as_u64();
    admin.delete_files(&files[..1]).await;
    admin.until("the needle is deleted", || {
        let volume = admin.volume(volume);
        if volume["needles"].as_u64() < needles { Ok(()) } else { Err(volume.to_string()) }
    });
    admin.move_volumes([volume], "hot");
    admin.move_volumes([volume], "coded");
    wait_settled(&admin, &root, volume, "coded");
    let current = Shard::read_all(&root, volume);

    assert!(store.server.stop().success());
    earlier.iter().for_each(|shard| fs::write(&shard.path, &shard.bytes).unwrap());
    fs::rename(&earlier[0].path, &current[0].path).unwrap();
    store.server.restart();
    let admin = store.admin();
    admin.assert_intact(&files[1..], "with the earlier shards").await;
    wait_rebuilt(&admin, &root, volume, &current);

    // A running server has already checked the header.
    fs::write(&Shard::read_all(&root, volume)[1].path, &earlier[1].bytes).unwrap();
    admin.assert_intact(&files[1..], "with an open shard overwritten").await;
    wait_rebuilt(&admin, &root, volume, &current);
}
