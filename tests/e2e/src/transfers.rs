//! `hay get` and `hay put` with interruptions, bandwidth limits and files that change between attempts.

mod proxy;
mod streams;
mod targets;

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::harness::{
    ChildGuard, CommandOutput, Pattern, Server, eventually, hay, hay_binary, regular_files, seed,
};

const MIB: u64 = 1 << 20;

fn run(server: &Server, args: &[&str]) -> CommandOutput {
    hay(args, &[("HAY_CREDENTIALS", server.credentials().to_str().unwrap())])
}

/// Runs a throttled `hay get`, and kills it once `bytes` have been downloaded.
fn interrupt_download(server: &Server, target: &Path, bytes: u64) {
    let mut get = Command::new(hay_binary());
    get.args(["get", "--bandwidth", "8MiB", "/large"]).arg(target);
    get.env("HAY_CREDENTIALS", server.credentials()).env_remove("HAY_SERVER").env_remove("HAY_TOKEN");
    let get = ChildGuard(get.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
    let part = target.with_file_name(".large.hay-part");
    let downloaded = || fs::metadata(&part).map(|part| std::os::unix::fs::MetadataExt::blocks(&part) * 512);
    eventually("part of the file is downloaded", Duration::from_secs(180), || match downloaded() {
        Ok(size) if size >= bytes => Ok(()),
        size => Err(format!("{size:?} bytes")),
    });
    drop(get);
    assert!(!target.exists(), "a partial download must not be visible");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transfers_of_large_file_resume_after_kill() {
    let server = Server::start();
    let api = server.api();
    let file = Pattern::new(seed(), 72 * MIB + 5);
    api.put("large", file.bytes()).await.ok();
    let dir = tempfile::tempdir().unwrap();
    let target = dir.path().join("large");
    interrupt_download(&server, &target, 48 * MIB);
    let before = server.metrics().sum("hay_http_sent_bytes_total") as u64;
    run(&server, &["get", "/large", target.to_str().unwrap()]).ok();
    let sent = server.metrics().sum("hay_http_sent_bytes_total") as u64 - before;
    assert!(file.matches(&fs::read(&target).unwrap()), "the downloaded file differs");
    assert!(sent < 56 * MIB, "{sent} bytes were downloaded again");
    assert_eq!(regular_files(dir.path()).len(), 1, "no partial file remains");

    // An up-to-date file is not fetched again, and for a changed file only the differences are.
    let before = server.metrics().sum("hay_http_sent_bytes_total") as u64;
    run(&server, &["get", "/large", target.to_str().unwrap()]).ok();
    assert_eq!(server.metrics().sum("hay_http_sent_bytes_total") as u64, before);
    fs::remove_file(&target).unwrap();
    interrupt_download(&server, &target, 8 * MIB);
    let replacement = Pattern::new(seed(), 40 * MIB);
    api.put("large", replacement.bytes()).await.ok();
    run(&server, &["get", "/large", target.to_str().unwrap()]).ok();
    assert!(replacement.matches(&fs::read(&target).unwrap()), "the download mixes two versions");
}

#[test]
fn transfers_of_folders_fetch_only_changed_files() {
    let server = Server::start();
    let dir = tempfile::tempdir().unwrap();
    let (source, copy) = (dir.path().join("source"), dir.path().join("copy"));
    fs::create_dir(&source).unwrap();
    for n in 0..40 {
        fs::write(source.join(format!("{n}")), Pattern::new(seed(), 50_000).bytes()).unwrap();
    }
    run(&server, &["put", "--bandwidth", "20MiB/s", "-r", source.to_str().unwrap(), "/folder"]).ok();
    run(&server, &["get", "-r", "/folder", copy.to_str().unwrap()]).ok();
    fs::remove_file(copy.join("7")).unwrap();
    fs::write(copy.join("8"), vec![0; 50_000]).unwrap();
    let before = server.metrics().sum("hay_http_sent_bytes_total");
    run(&server, &["get", "-r", "/folder", copy.to_str().unwrap()]).ok();
    assert_eq!(server.metrics().sum("hay_http_sent_bytes_total") - before, 100_000.0);
    assert_eq!(crate::harness::compare_trees(&source, &copy), [""; 0]);
    run(&server, &["get", "--bandwidth", "1KiB", "/folder/1"]).assert_fails_with(&["128KiB"]);
}
