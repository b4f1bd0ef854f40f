//! Coded volumes are read, promoted, moved and compacted like any others.

use std::slice::from_ref;

use hay_common::limits::CHUNK_BYTES_MAX;
use rustix::process::{Signal, kill_process};

use super::setup::start_server;
use super::shards::{Shard, wait_settled};
use crate::full_disk::small_disk::SmallDisk;
use crate::harness::{
    LogWatch, free_address, hay, load_permit, pattern_bytes, regular_files, s3_send_with, seed,
};
use crate::tiers::admin::{Admin, TIMEOUT, location};
use crate::tiers::files::{File, LARGE_BYTES, SMALL_BYTES};
use crate::tiers::reads::assert_ranges;
use crate::tiers::store::{Store, TierDirs};

/// Reads a file, and returns the number of shard reads that this took.
async fn shard_reads(admin: &Admin, file: &File) -> f64 {
    let total = || admin.0.metrics().sum("hay_volume_shard_reads_total");
    let before = total();
    admin.assert_intact(from_ref(file), "counting reads").await;
    total() - before
}

/// Starts coding a volume, and returns at the first write to a shard.
fn start_coding(store: &Store, volume: u64) {
    let logs = LogWatch::start([store.server.log_file()]);
    store.admin().post(&format!("volumes/{volume}/move?to=coded"));
    assert!(
        logs.wait_for("shard created", TIMEOUT).is_some(),
        "no shard was created{}",
        store.admin().state()
    );
}

#[tokio::test]
async fn erasure_keeps_the_bytes_and_etag_of_every_kind_of_file() {
    let (dirs, s3, seed) = (TierDirs::new(), free_address().to_string(), seed());
    let (root, key_file) = (dirs.path(""), dirs.path_text("master.key"));
    hay(&["encryption", "new-master-key", &key_file], &[]).ok();
    // A periodic scrub would add reads to those that are counted.
    let store =
        start_server(dirs, 3, "auto", &["--master-key-file", &key_file, "--s3", &s3, "--scrub-every=0"]);
    let (admin, api) = (store.admin(), store.server.api());
    api.put("secret/", "").await.ok();
    admin.run(&["encryption", "set", "/secret", "tenant"]);
    let text = hex::encode(pattern_bytes(seed, 0, 200_000));
    let files = [
        File::random(&api, seed, "files/page", 4_096).await,
        File::random(&api, seed, "secret/small", SMALL_BYTES).await,
        File::random(&api, seed, "secret/large", LARGE_BYTES).await,
        File::random(&api, seed, "files/chunks", CHUNK_BYTES_MAX as u64 + 9_000).await,
        File::put(&api, "files/text", text.clone().into_bytes()).await,
    ];
    let [page, encrypted, ..] = &files;
    let key = admin.json(&["key", "create", "default", "s3"]);
    let etag_over_s3 = |headers: &[&str], expected: &str| {
        let response = s3_send_with(&key, "GET", &format!("http://{s3}/files/text"), headers, b"");
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        assert!(body == expected, "{headers:?} over S3 has wrong contents");
        head.to_lowercase().lines().find(|line| line.starts_with("etag:")).unwrap().to_owned()
    };
    let (s3_etag, volumes) = (etag_over_s3(&[], &text), admin.volumes_of(&files));

    for target in ["coded", "warm", "coded", "cold", "coded"] {
        admin.move_volumes(volumes.iter().copied(), target);
        volumes.iter().for_each(|volume| wait_settled(&admin, &root, *volume, target));
        admin.assert_intact(&files, target).await;
        assert_ranges(&admin, &files[1..], target).await;
        assert_eq!(etag_over_s3(&[], &text), s3_etag);
        assert_eq!(etag_over_s3(&["range: bytes=70000-89999"], &text[70_000..90_000]), s3_etag);
    }
    admin.until("the bucket is empty", || match store.tier_dirs.archive_bytes() {
        0 => Ok(()),
        bytes => Err(format!("{bytes} bytes")),
    });
    let is_plaintext = |file: &File| {
        let shards = Shard::read_all(&root, admin.fullest_volume(from_ref(file)).0);
        shards.iter().any(|shard| shard.holds(file))
    };
    assert!(is_plaintext(page) && !is_plaintext(encrypted));

    assert_eq!(shard_reads(&admin, page).await, 1.0, "a healthy 4 KiB read");
    let premium = admin.reader("premium", "/files");
    admin.assert_intact_for(&premium, &[page.for_other_tenant()], "promoting").await;
    admin.wait_tier(&page.path, "hot");
    assert_eq!(shard_reads(&admin, page).await, 0.0, "a read of a promoted copy");
}

#[tokio::test]
async fn erasure_reclaims_files_deleted_during_and_after_coding() {
    let store = start_server(TierDirs::new(), 3, "2+1", &["--move-rate=2MiB"]);
    let (admin, root) = (store.admin(), store.tier_dirs.path(""));
    let (volume, mut files) = admin.fill_volume(24).await;
    let wait_at_most = |needles: usize| {
        admin.until("the deleted files have left the shards", || {
            let volume = admin.volume(volume);
            let is_compacted = volume["size_bytes"].as_u64() < Some((needles as u64 + 1) * LARGE_BYTES);
            if location(&volume) != "coded" && is_compacted { Ok(()) } else { Err(volume.to_string()) }
        });
        wait_settled(&admin, &root, volume, location(&admin.volume(volume)));
    };

    start_coding(&store, volume);
    admin.delete_files(&files.split_off(files.len() - 1)).await;
    wait_settled(&admin, &root, volume, "coded");
    admin.until("the deleted file is garbage", || {
        let volume = admin.volume(volume);
        if volume["garbage_bytes"].as_u64() >= Some(LARGE_BYTES) { Ok(()) } else { Err(volume.to_string()) }
    });
    admin.run(&["volume", "compact", &volume.to_string(), "--wait"]);
    wait_at_most(files.len());
    admin.assert_intact(&files, "after a requested compaction").await;

    admin.move_volumes([volume], "coded");
    let before = files.len();
    admin.delete_files(&files.split_off(2)).await;
    // The compaction may start before all of the files are collected.
    wait_at_most(before - 1);
    admin.assert_intact(&files, "after an automatic compaction").await;
}

#[tokio::test]
async fn erasure_keeps_the_replica_when_a_disk_fills_during_coding_in_soak() {
    let _permit = load_permit().await;
    let Some(disk) = SmallDisk::mount_or_skip(4 << 30, 64 << 20) else { return };
    let dirs = TierDirs::new();
    std::os::unix::fs::symlink(disk.path(), dirs.path("disk-3")).unwrap();
    let reserve = format!("--free-space-reserve={}", disk.reserve());
    let store = start_server(dirs, 3, "2+1", &["--move-rate=2MiB", &reserve]);
    let admin = store.admin();
    let (volume, files) = admin.fill_volume(200).await;

    start_coding(&store, volume);
    kill_process(store.server.pid(), Signal::STOP).unwrap();
    disk.fill();
    kill_process(store.server.pid(), Signal::CONT).unwrap();
    admin.until("the attempt has failed, and its shards are deleted", || {
        let mut left = [disk.path(), &store.tier_dirs.path("")].map(regular_files).concat();
        left.retain(|file| file.relative.to_string_lossy().contains(".shard"));
        if left.is_empty() { Ok(()) } else { Err(format!("{left:?}")) }
    });
    assert_eq!(location(&admin.volume(volume)), "hot");
    admin.assert_intact(&files, "with a full disk").await;

    disk.free_space();
    admin.wait_no_jobs();
    admin.wait_scheme_fits();
    admin.move_volumes([volume], "coded");
    admin.wait_tolerates(1, "healthy");
    admin.assert_intact(&files, "after space was freed").await;
}
