//! Servers start on a disk without a single free byte, serve reads and accept deletes.

use std::os::unix::fs::symlink;

use super::small_disk::SmallDisk;
use super::{DETECTION_TIMEOUT, MIB};
use crate::harness::{
    Api, Cluster, Pattern, Server, StartOptions, Topology, cluster_permit, eventually_async, seed,
};

const DISK_BYTES: u64 = 2 << 30;
const RESERVE: u64 = 16 * MIB;

async fn put_files(api: &Api) -> Vec<(String, Pattern)> {
    let files =
        [100, 20_000, 400_000, 500_000].map(|len| (format!("d/{len}"), Pattern::new(seed() + len, len)));
    for (path, content) in &files {
        api.put(path, content.bytes()).await.ok();
    }
    files.to_vec()
}

/// Reads all files and deletes the last.
async fn read_and_delete(api: &Api, files: &mut Vec<(String, Pattern)>) {
    for (path, content) in files.iter() {
        let body = eventually_async("a file is read", DETECTION_TIMEOUT, async || {
            let response = api.try_get(path).await.map_err(|error| error.to_string())?;
            if response.is_success() { Ok(response.body) } else { Err(response.text()) }
        });
        assert!(content.matches(&body.await), "{path}");
    }
    let (path, _) = files.pop().unwrap();
    api.delete(&path).await.ok();
    api.get(&path).await.refused(404, "not_found");
}

/// A directory that an older release wrote has no ballast.
async fn restart_server_on_full_disk(engine: &str, has_ballast: bool) {
    let Some(disk) = SmallDisk::mount_or_skip(DISK_BYTES, RESERVE) else { return };
    let args =
        vec![format!("--free-space-reserve={}", disk.reserve()), format!("--path-index-mode={engine}")];
    let start = StartOptions { dir: Some(disk.path().join("data")), args, wait_for_port_only: true };
    let mut server = Server::start_with(start);
    server.wait_ready();
    let mut files = put_files(&server.api()).await;
    if !has_ballast {
        drop(std::fs::remove_file(server.dir().join("ballast")));
    }
    for is_crash in [true, false, true] {
        disk.fill();
        if is_crash {
            server.kill();
        } else {
            assert!(server.stop().success());
        }
        disk.fill();
        server.restart();
        read_and_delete(&server.api(), &mut files).await;
    }
}

#[tokio::test]
async fn full_disk_without_a_free_byte_lets_the_server_start() {
    restart_server_on_full_disk("leveldb", true).await;
}

#[tokio::test]
async fn full_disk_without_a_free_byte_or_ballast_lets_the_server_start() {
    restart_server_on_full_disk("rocksdb", false).await;
}

/// The log's next segment would be larger than the space that the ballast gives.
#[tokio::test]
async fn full_disk_gets_a_smaller_log_segment() {
    let Some(disk) = SmallDisk::mount_or_skip(DISK_BYTES, RESERVE) else { return };
    let args = vec![format!("--free-space-reserve={}", disk.reserve())];
    let mut server = Server::start_with(StartOptions {
        dir: Some(disk.path().join("data")),
        args,
        wait_for_port_only: true,
    });
    server.wait_ready();
    let mut files = put_files(&server.api()).await;
    // These are staged in the log, and reach its second segment.
    for n in 0..150 {
        server.api().put(&format!("staged/{n}"), Pattern::new(seed() + n, 8_000).bytes()).await.ok();
    }
    server.kill();
    let log = server.dir().join("filer/raft/log");
    for prepared in ["log-0000000000000003", "log-0000000000000003.new"] {
        drop(std::fs::remove_file(log.join(prepared)));
    }
    // The second segment has 4 MiB, so the third would have 16.
    disk.fill();
    server.restart();
    read_and_delete(&server.api(), &mut files).await;
    let next = eventually_async("the next segment is prepared", DETECTION_TIMEOUT, async || {
        std::fs::metadata(log.join("log-0000000000000003")).map_err(|error| error.to_string())
    });
    assert!(next.await.len() < 16 * MIB);
}

#[tokio::test]
async fn full_disk_of_a_tier_lets_the_server_start() {
    let Some(disk) = SmallDisk::mount_or_skip(DISK_BYTES, RESERVE) else { return };
    let (config, hot) = (disk.path().join("tiers.yaml"), disk.path().join("ssd"));
    std::fs::write(&config, format!("storage: {{tiers: {{hot: {{dir: {hot:?}}}}}}}")).unwrap();
    let args = vec![format!("--config={}", config.display()), format!("--free-space-reserve={RESERVE}")];
    let mut server = Server::start_with(StartOptions { args, wait_for_port_only: true, dir: None });
    server.wait_ready();
    let mut files = put_files(&server.api()).await;
    for index in [&[][..], &["--needle-index=rocksdb"]] {
        disk.free_space();
        server.add_args(index);
        server.restart();
        server.kill();
        disk.fill();
        server.restart();
        read_and_delete(&server.api(), &mut files).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_disk_without_a_free_byte_lets_each_role_start() {
    let _permit = cluster_permit().await;
    let Some(disk) = SmallDisk::mount_or_skip(DISK_BYTES, RESERVE) else { return };
    let mut cluster =
        Cluster::start_with(Topology { filers: 1, gateways: 1, ..Topology::FILERS }, |process| {
            let dir = disk.path().join(&process.name);
            std::fs::create_dir(&dir).unwrap();
            symlink(&dir, process.log_file().with_extension("")).unwrap();
            if !process.name.starts_with("master") {
                process.add_args(&["--free-space-reserve", &disk.reserve().to_string()]);
            }
        })
        .await;
    let mut files = put_files(&cluster.api(0)).await;
    cluster.kill_all();
    disk.fill();
    cluster.start_all();
    read_and_delete(&cluster.api(0), &mut files).await;
}
