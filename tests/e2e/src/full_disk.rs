//! On a full disk, writes are refused and reads continue. Writes resume when space is freed.

mod copy_on_write;
mod reclaim;
pub mod small_disk;
mod start;

use std::time::Duration;

use crate::harness::{Api, Pattern, Response, Server, StartOptions, eventually_async, load_permit, seed};
use small_disk::SmallDisk;

const MIB: u64 = 1 << 20;
const RESERVE: u64 = 64 * MIB;
/// Free space above the reserve at which the tests start to fill the disk.
const HEADROOM: u64 = 160 * MIB;
/// Time allowed for the server to notice a change in free space. It checks every 500 ms.
const DETECTION_TIMEOUT: Duration = Duration::from_secs(120);

struct StoredFile {
    path: String,
    pattern: Pattern,
}

#[track_caller]
fn assert_names_the_reserve(response: &Response) {
    response.refused(507, "storage_full");
    let text = response.text();
    assert!(
        text.contains("MiB are free") && text.contains("MiB are reserved (--free-space-reserve)"),
        "{text}"
    );
}

/// Writes files, cycling through `sizes`, until one is refused. Adds the acknowledged ones to `stored`.
async fn write_until_full(api: &Api, stored: &mut Vec<StoredFile>, seed: u64, sizes: &[u64], files_max: u64) {
    for n in 0..files_max {
        let pattern = Pattern::new(seed + n, sizes[n as usize % sizes.len()] + n % 7);
        let path = format!("full/{seed}/{n}");
        let response = api.put(&path, pattern.bytes()).await;
        match response.status {
            200..300 => stored.push(StoredFile { path, pattern }),
            _ => {
                assert_names_the_reserve(&response);
                assert_eq!(api.get(&path).await.status, 404, "a refused file must not exist");
                return;
            }
        }
    }
    panic!("{files_max} files were stored without filling the disk");
}

async fn wait_for_health(api: &Api, health: &str, reason: &str) {
    eventually_async(&format!("the status is {health}"), DETECTION_TIMEOUT, || async {
        let status = api.status().await;
        let is_found = status["health"] == health && status["health_reasons"].to_string().contains(reason);
        if is_found { Ok(()) } else { Err(status.to_string()) }
    })
    .await;
}

async fn count_listed_files(api: &Api) -> usize {
    api.list_all("full", true, 100).await.iter().filter(|(_, kind)| kind == "file").count()
}

async fn assert_files_intact(api: &Api, stored: &[StoredFile], context: &str) {
    for file in stored {
        let response = api.get(&file.path).await;
        assert_eq!(response.status, 200, "{context}: {}: {}", file.path, response.error_code());
        assert!(file.pattern.matches(&response.body), "{context}: {} has wrong contents", file.path);
    }
}

/// Waits until reads succeed, whether or not the server reports itself ready on a full disk.
async fn wait_until_readable(server: &Server, stored: &[StoredFile]) {
    let api = &server.api();
    let file = &stored[0];
    eventually_async("reads are served", DETECTION_TIMEOUT, || async move {
        let response = api.try_get(&file.path).await.map_err(|e| e.to_string())?;
        if response.status == 200 { Ok(()) } else { Err(format!("{}: {}", response.status, response.text())) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_disk_refuses_writes_until_space_is_freed() {
    let _permit = load_permit().await;
    let Some(disk) = SmallDisk::mount_or_skip(3 << 30, RESERVE) else { return };
    let args = vec!["--free-space-reserve".to_owned(), disk.reserve().to_string()];
    let start = StartOptions { dir: Some(disk.path().join("data")), args, wait_for_port_only: true };
    let mut server = Server::start_with(start);
    server.wait_ready();
    let seed = seed();
    let mut stored = Vec::new();

    // Write some files first, so that logs and volumes exist.
    for n in 0..20 {
        let (path, pattern) = (format!("full/before/{n}"), Pattern::new(seed ^ n, 100_000 * n));
        server.api().put(&path, pattern.bytes()).await.ok();
        stored.push(StoredFile { path, pattern });
    }
    disk.leave_free(HEADROOM);
    println!("{} bytes free before filling the disk", disk.free());
    // The first refusal can leave room for another chunk, because the server estimates the space between checks.
    for round in 1..=100 {
        let sizes = [5 * MIB, 100_000, 9 * MIB, 3_000];
        write_until_full(&server.api(), &mut stored, seed.wrapping_add(round * 2_000), &sizes, 2_000).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        if server.api().status().await["health"] == "critical" {
            break;
        }
    }
    println!("{} files filled the disk; {} bytes free", stored.len(), disk.free());
    assert!(stored.len() > 25, "writes were refused long before the reserve was reached");
    wait_for_health(&server.api(), "critical", "writes are refused").await;

    // Small contents still fit in preallocated space. Below the reserve every write is refused, regardless of
    // what used the space.
    disk.consume_reserve(50);
    let api = &server.api();
    eventually_async("every write is refused below the reserve", DETECTION_TIMEOUT, || async move {
        match api.put("full/tiny", "x").await {
            response if response.status == 507 => Ok(()),
            response => Err(format!("{}: {}", response.status, response.text())),
        }
    })
    .await;
    println!("{} bytes free, all writes are refused", disk.free());
    api.delete("full/tiny").await;
    let listed_count = count_listed_files(api).await;
    for size in [1, 5_000, 300_000, 7 * MIB] {
        let response = api.put("full/refused", Pattern::new(seed ^ 77, size).bytes()).await;
        assert_names_the_reserve(&response);
        assert_eq!(api.get("full/refused").await.status, 404);
    }
    assert_files_intact(api, &stored, "while full").await;
    assert_eq!(listed_count, stored.len(), "the listing shows what was acknowledged");
    for _ in 0..10 {
        let file = stored.remove(0);
        api.delete(&file.path).await.ok();
        assert_eq!(api.get(&file.path).await.status, 404, "a delete works while full");
    }

    // Test a crash and a graceful shutdown on the full disk.
    server.restart();
    wait_until_readable(&server, &stored).await;
    assert_files_intact(&server.api(), &stored, "after a crash while full").await;
    assert!(server.stop().success(), "graceful shutdown on a full disk");
    server.restart();
    wait_until_readable(&server, &stored).await;
    let api = server.api();
    let refused = api.put("full/refused", Pattern::new(seed ^ 78, MIB).bytes()).await;
    refused.refused(507, "storage_full");

    disk.free_space();
    let api = &api;
    let resumed = Pattern::new(seed ^ 79, 9 * MIB);
    eventually_async("writes resume after space is freed", DETECTION_TIMEOUT, || async move {
        // The server reads only part of a refused body, so a connection reset may hide the response.
        match api.try_put("full/resumed", resumed.bytes()).await.map_err(|e| e.to_string())? {
            response if response.is_success() => Ok(()),
            response => Err(format!("{}: {}", response.status, response.text())),
        }
    })
    .await;
    server.wait_ready();
    wait_for_health(api, "healthy", "").await;
    stored.push(StoredFile { path: "full/resumed".to_owned(), pattern: resumed });
    for n in 0..30 {
        let (path, pattern) = (format!("full/after/{n}"), Pattern::new(seed ^ (n << 32), 200_000));
        server.api().put(&path, pattern.bytes()).await.ok();
        stored.push(StoredFile { path, pattern });
    }
    assert_files_intact(&server.api(), &stored, "after space was freed").await;
    server.restart();
    assert_files_intact(&server.api(), &stored, "after a crash with free space").await;
    let log = server.log();
    assert!(!log.contains("No space left"), "the server hit ENOSPC despite the reserve");
    drop(server);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_disk_keeps_reserve_under_concurrent_writers() {
    let _permit = load_permit().await;
    let Some(disk) = SmallDisk::mount_or_skip(3 << 30, RESERVE) else { return };
    let args = vec!["--free-space-reserve".to_owned(), disk.reserve().to_string()];
    let start = StartOptions { dir: Some(disk.path().join("data")), args, wait_for_port_only: true };
    let mut server = Server::start_with(start);
    server.wait_ready();
    server.api().put("full/first", "x").await.ok();
    let seed = seed();
    disk.leave_free(HEADROOM);
    // Concurrent writers must not use up the whole reserve.
    let fillers = (0..16u64).map(|n| {
        let api = server.api();
        tokio::spawn(async move {
            let mut stored = Vec::new();
            let sizes: &[u64] = if n % 2 == 0 { &[9 * MIB, 2_000] } else { &[40_000, 500, 3_000] };
            write_until_full(&api, &mut stored, seed.wrapping_add(n << 20), sizes, 100_000).await;
            stored
        })
    });
    let mut stored = Vec::new();
    for filler in fillers.collect::<Vec<_>>() {
        stored.extend(filler.await.unwrap());
    }
    println!("{} files until all writers were refused; {} bytes free", stored.len(), disk.free());
    assert!(disk.free() > 0, "the whole reserve was used");
    assert_files_intact(&server.api(), &stored, "while full").await;
    server.restart();
    wait_until_readable(&server, &stored).await;
    assert_files_intact(&server.api(), &stored, "after a crash while full").await;
    assert!(!server.log().contains("No space left"), "the server hit ENOSPC despite the reserve");
    drop(server);
}
