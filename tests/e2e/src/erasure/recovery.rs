//! Coded volumes survive the loss of their indexes and of the masters. With too few shards, they can be abandoned.

use std::fs;

use super::setup::{destroy, start_cluster, start_server, wait_servers};
use super::shards::{Shard, wait_rebuilt, wait_settled};
use crate::harness::{cluster_permit, is_soak_run};
use crate::tiers::admin::{TIMEOUT, list, location};
use crate::tiers::cluster::healthy_members;
use crate::tiers::store::TierDirs;

#[derive(Debug, PartialEq)]
enum Loss {
    Indexes,
    Masters,
    Both,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn erasure_volumes_outlive_their_indexes_and_masters() {
    let _permit = cluster_permit().await;
    let (mut cluster, admin) = start_cluster(3, 2, &["--erasure=2+1", "--heal-after=1s"]).await;
    let ((volume, files), root) = (admin.fill_volume(12).await, cluster.directory(""));
    admin.wait_scheme_fits();
    admin.move_volumes([volume], "coded");
    wait_settled(&admin, &root, volume, "coded");
    let shards = Shard::read_all(&root, volume);

    let losses = if is_soak_run() { &[Loss::Indexes, Loss::Masters, Loss::Both][..] } else { &[Loss::Both] };
    for loss in losses {
        println!("lost: {loss:?}");
        cluster.kill_all();
        if *loss != Loss::Masters {
            for name in cluster.names("volume-server") {
                let index = cluster.directory(&name).join("coded");
                fs::remove_dir_all(&index).unwrap();
                fs::create_dir(index).unwrap();
            }
        }
        if *loss != Loss::Indexes {
            destroy(&mut cluster, "master-1");
        }
        cluster.start_all();
        cluster.wait_ready().await;
        wait_servers(&admin, 3);
        if *loss != Loss::Indexes {
            admin.until_reply("the status suggests adoption", "cluster/status", |status| {
                status["warnings"].to_string().contains("hay cluster adopt-volumes")
            });
            admin.run(&["cluster", "adopt-volumes", "--yes"]);
        }
        admin.until("two servers have the index", || {
            let volume = admin.volume(volume);
            let members = healthy_members(&volume);
            if members.len() == 2 { Ok(()) } else { Err(volume.to_string()) }
        });
        wait_rebuilt(&admin, &root, volume, &shards);
        admin.assert_intact(&files, "after the recovery").await;
    }
    // The new masters own the shards, so they delete them.
    admin.move_volumes([volume], "hot");
    wait_settled(&admin, &root, volume, "hot");
    assert_eq!(list(&admin.volume(volume)["members"]).len(), 2, "{}", admin.state());
    admin.assert_intact(&files, "after decoding").await;
}

#[tokio::test]
async fn erasure_abandoned_volume_keeps_its_readable_files() {
    let mut store = start_server(TierDirs::new(), 3, "2+1", &[]);
    let root = store.tier_dirs.path("");
    let (volume, files) = store.admin().fill_volume(12).await;
    store.admin().move_volumes([volume], "coded");
    assert!(store.server.stop().success());
    let shards = Shard::read_all(&root, volume);
    shards[1..].iter().for_each(|shard| fs::remove_file(&shard.path).unwrap());
    let (kept, lost): (Vec<_>, Vec<_>) = files.into_iter().partition(|file| shards[0].holds(file));
    assert!(!kept.is_empty() && !lost.is_empty());

    store.server.restart();
    let admin = store.admin();
    admin.wait_cluster_health("critical");
    admin.assert_intact(&kept, "with one shard").await;
    admin.until("all servers have reported, so the loss can be accepted", || {
        let result = admin.try_run(TIMEOUT, &["volume", "abandon", &volume.to_string(), "--yes"]);
        if result.code == Some(0) { Ok(()) } else { Err(result.text() + &result.stderr) }
    });
    let tier = admin.until("the volume is decoded", || match location(&admin.volume(volume)) {
        "coded" => Err("it is coded".to_owned()),
        tier => Ok(tier.to_owned()),
    });
    wait_settled(&admin, &root, volume, &tier);
    admin.assert_intact(&kept, "after the volume was abandoned").await;
    assert!(!admin.api().get(&lost[0].path).await.is_success());
}
