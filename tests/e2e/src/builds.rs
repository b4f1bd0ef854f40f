//! The quick build says what it is, and shares its stores with an installed binary.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::harness::{
    Environment, Pattern, Server, StartOptions, hay, hay_binary, profile_binary, regular_files,
    report_skipped, root,
};
use crate::tiers::admin::Admin;

fn start(binary: PathBuf, options: &StartOptions) -> Server {
    Server::start_in(options.clone(), Environment { binary: Some(binary), ..Environment::default() })
}

fn loads_rocksdb(binary: &Path) -> bool {
    let output = Command::new("ldd").arg(binary).output().unwrap();
    String::from_utf8_lossy(&output.stdout).contains("librocksdb.so")
}

/// Returns the quick build with conda's RocksDB and a binary with our own, or reports the test as skipped.
fn binaries_or_skip() -> Option<[PathBuf; 2]> {
    if !loads_rocksdb(&profile_binary()) || loads_rocksdb(&hay_binary()) {
        report_skipped(
            "it needs a build with conda's RocksDB and one without; run `make test-all` with micromamba",
        );
        return None;
    }
    Some([profile_binary(), hay_binary()])
}

/// The settings about compression that RocksDB has recorded in the databases below `dir`.
fn compression_settings(dir: &Path) -> BTreeSet<String> {
    let mut settings = BTreeSet::new();
    for file in regular_files(dir).iter().filter(|file| file.relative.to_str().unwrap().contains("/OPTIONS-"))
    {
        let text = fs::read_to_string(dir.join(&file.relative)).unwrap();
        settings.extend(text.lines().filter(|line| line.contains("compress")).map(str::to_owned));
    }
    assert!(!settings.is_empty());
    settings
}

#[test]
fn builds_without_optimisation_name_make_install() {
    let server = start(profile_binary(), &StartOptions::default());
    assert!(server.log().contains("`make install`"), "{}", server.log());
    // The benchmark warns first, and then refuses the missing credentials file.
    let missing = server.dir().join("missing.toml");
    let bench =
        Command::new(profile_binary()).args(["bench", "--credentials"]).arg(missing).output().unwrap();
    assert!(String::from_utf8_lossy(&bench.stderr).contains("`make install`"), "{bench:?}");
}

#[tokio::test]
async fn builds_with_either_rocksdb_open_each_others_stores() {
    const FILES_PER_START: u64 = 100;
    let Some([quick, installed]) = binaries_or_skip() else { return };
    let file = |number: u64| (format!("files/{number}"), Pattern::new(number, number * 100));
    for layout in ["shared", "per-tenant"] {
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("data");
        let args = vec![format!("--path-index-layout={layout}"), "--needle-index=rocksdb".to_owned()];
        let options = StartOptions { dir: Some(dir.clone()), args, ..StartOptions::default() };
        let mut stored = 0;
        let mut settings = BTreeSet::new();
        for binary in [&quick, &installed, &quick] {
            let mut server = start(binary.clone(), &options);
            let api = server.api();
            for (path, content) in (0..stored).map(file) {
                assert!(content.matches(&api.get(&path).await.ok().body), "{path}");
            }
            for (path, content) in (stored..stored + FILES_PER_START).map(file) {
                api.put(&path, content.bytes()).await.ok();
            }
            stored += FILES_PER_START;
            // This moves the rows into table files.
            Admin(server.endpoint()).run(&["filer", "compact"]);
            assert!(server.stop().success());
            // A server would hide an unreadable table by repairing it.
            hay(&["fsck", dir.to_str().unwrap()], &[]).ok();
            settings.insert(compression_settings(&dir));
        }
        // Only a large store has compressed tables. Our library lacks some of conda's codecs.
        assert_eq!(settings.len(), 1, "{settings:#?}");
    }
}

#[test]
fn builds_with_condas_rocksdb_are_not_installed() {
    let Some([quick, installed]) = binaries_or_skip() else { return };
    for (binary, is_accepted) in [(quick, false), (installed, true)] {
        let target = tempfile::tempdir().unwrap();
        let prefix = target.path().join("prefix");
        fs::create_dir(target.path().join("release")).unwrap();
        std::os::unix::fs::symlink(binary, target.path().join("release/hay")).unwrap();
        let mut install = Command::new("sh");
        install.arg(root().join("scripts/install.sh")).arg(&prefix).env("CARGO_TARGET_DIR", target.path());
        let output = install.output().unwrap();
        assert_eq!(output.status.success(), is_accepted, "{output:?}");
        assert_eq!(prefix.exists(), is_accepted);
    }
}
