//! On btrfs, even a write into preallocated space needs free space.

use super::small_disk::SmallDisk;
use super::{DETECTION_TIMEOUT, MIB, wait_for_health};
use crate::harness::{Pattern, Server, StartOptions, eventually_async, seed};

#[tokio::test]
async fn full_disk_with_btrfs_serves_deletes_and_then_waits_for_space() {
    let Some(disk) = SmallDisk::mount_btrfs_or_skip(1 << 30, 16 * MIB) else { return };
    let args = vec![format!("--free-space-reserve={}", disk.reserve())];
    let start = StartOptions { dir: Some(disk.path().join("data")), args, wait_for_port_only: true };
    let mut server = Server::start_with(start);
    server.wait_ready();
    let (api, kept) = (&server.api(), Pattern::new(seed(), 100_000));
    api.put("kept", kept.bytes()).await.ok();
    for n in 0..40 {
        api.put(&format!("deleted/{n}"), Pattern::new(seed() + n, 20_000).bytes()).await.ok();
    }

    disk.fill();
    for n in 0..20 {
        api.delete(&format!("deleted/{n}")).await.ok();
    }
    assert!(server.log().contains("released the unused log segments"), "the log never met the full disk");

    // Another program takes whatever the log releases, until a delete has to wait.
    let mut waiting = Vec::new();
    for n in 20..40 {
        disk.fill();
        let api = server.api();
        let delete = tokio::spawn(async move { api.delete(&format!("deleted/{n}")).await });
        let is_waiting = || server.log().contains("disk full, waiting for free space");
        eventually_async("the delete ends or waits", DETECTION_TIMEOUT, async || {
            if delete.is_finished() || is_waiting() { Ok(()) } else { Err(server.log()) }
        })
        .await;
        waiting.push(delete);
        if is_waiting() {
            break;
        }
    }
    assert!(server.log().contains("disk full, waiting for free space"), "no delete had to wait");
    assert!(kept.matches(&api.get("kept").await.body));

    disk.free_space();
    futures::future::try_join_all(waiting).await.unwrap();
    wait_for_health(api, "healthy", "").await;
    api.put("later", Pattern::new(seed() + 99, 20_000).bytes()).await.ok();
    server.restart();
    let api = server.api();
    assert!(kept.matches(&api.get("kept").await.body));
    api.get("deleted/0").await.refused(404, "not_found");
    api.get("later").await.ok();
}
