//! The space of deleted files is reclaimed: automatically on a full disk, and otherwise on request.

use std::time::Duration;

use serde_json::Value;

use super::small_disk::SmallDisk;
use super::{MIB, StoredFile, assert_files_intact, write_until_full};
use crate::harness::{Pattern, Server, StartOptions, eventually, eventually_async, hay, load_permit, seed};

/// Covers garbage collection, sealing, compaction and volume creation.
const RECLAIM_TIMEOUT: Duration = Duration::from_secs(180);
const FILE_BYTES: u64 = 2 * MIB;
const FLAGS: [&str; 3] = ["--gc-grace=0s", "--background-rate=0", "--stage-max=0"];

fn run(server: &Server, args: &[&str]) -> Value {
    hay(args, &[("HAY_CREDENTIALS", server.credentials().to_str().unwrap())]).ok().json()
}

/// The sum of `field` over all volumes.
fn total(server: &Server, field: &str) -> u64 {
    let listing = run(server, &["volume", "list", "--json"]);
    listing["volumes"].as_array().unwrap().iter().map(|volume| volume[field].as_u64().unwrap()).sum()
}

fn wait_for(server: &Server, field: &str, is_reached: impl Fn(u64) -> bool) {
    eventually(field, RECLAIM_TIMEOUT, || {
        let total = total(server, field);
        if is_reached(total) { Ok(()) } else { Err(total.to_string()) }
    });
}

/// Three things make this case hard. The disk never has the free space that a new volume normally needs. All
/// files are in writable volumes. The first round deletes only a quarter of them, which is below the
/// `--compact-garbage` threshold.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_disk_accepts_writes_after_deletes() {
    let _permit = load_permit().await;
    let Some(disk) = SmallDisk::mount_or_skip(1 << 30, 256 * MIB) else { return };
    disk.leave_free(200 * MIB);
    let mut args = FLAGS.map(str::to_owned).to_vec();
    args.push(format!("--free-space-reserve={}", disk.reserve()));
    let server = Server::start_with(StartOptions {
        dir: Some(disk.path().join("data")),
        args,
        wait_for_port_only: false,
    });
    let (api, seed, mut stored) = (&server.api(), seed(), Vec::new());
    write_until_full(api, &mut stored, seed, &[FILE_BYTES], 200).await;

    for (round, one_in) in [(1, 4), (2, 1)] {
        // Writes alternate between two volumes, so delete pairs of files to spread the garbage evenly.
        let numbered = std::mem::take(&mut stored).into_iter().enumerate();
        let (deleted_files, kept_files): (Vec<_>, Vec<_>) = numbered.partition(|(n, _)| n / 2 % one_in == 0);
        stored.extend(kept_files.into_iter().map(|(_, file)| file));
        for (_, file) in &deleted_files {
            api.delete(&file.path).await.ok();
        }
        wait_for(&server, "size_bytes", |bytes| bytes < (stored.len() as u64 + 3) * FILE_BYTES);
        assert_files_intact(api, &stored, "after compaction").await;
        // New volumes preallocate a little of the space.
        for n in 0..deleted_files.len() as u64 * 2 / 3 {
            let (path, pattern) =
                (format!("again/{round}/{n}"), Pattern::new(seed + (round << 20) + n, FILE_BYTES));
            eventually_async("the space is usable again", RECLAIM_TIMEOUT, || async {
                match api.try_put(&path, pattern.bytes()).await.map_err(|error| error.to_string())? {
                    response if response.is_success() => Ok(()),
                    response => Err(format!("{path}: {}", response.text())),
                }
            })
            .await;
            stored.push(StoredFile { path, pattern });
        }
    }
    assert_files_intact(api, &stored, "at the end").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compaction_on_request_covers_writable_volumes() {
    let server = Server::start_with(StartOptions {
        args: FLAGS.map(str::to_owned).to_vec(),
        ..StartOptions::default()
    });
    let (api, seed) = (&server.api(), seed());
    let file =
        |n: u64, bytes| StoredFile { path: format!("file/{n}"), pattern: Pattern::new(seed + n, bytes) };
    // One small file of ten is deleted, and both large files, which leaves their volumes empty.
    let kept_files: Vec<StoredFile> = (0..9).map(|n| file(n, 20_000)).collect();
    let deleted_files = [file(9, 20_000), file(10, MIB), file(11, MIB)];
    for file in kept_files.iter().chain(&deleted_files) {
        api.put(&file.path, file.pattern.bytes()).await.ok();
    }
    for file in &deleted_files {
        api.delete(&file.path).await.ok();
    }
    wait_for(&server, "garbage_bytes", |bytes| bytes >= 2 * MIB + 20_000);
    run(&server, &["volume", "compact", "--all", "--wait", "--json"]);
    wait_for(&server, "garbage_bytes", |bytes| bytes == 0);
    assert!(total(&server, "size_bytes") < MIB);
    assert_files_intact(api, &kept_files, "after compaction").await;
    api.put("file/new", Pattern::new(seed + 12, MIB).bytes()).await.ok();
}
