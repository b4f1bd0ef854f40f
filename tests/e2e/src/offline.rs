//! `hay inspect` and `hay fsck`, on checked-in fixtures and on the files of a killed server.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use hay_real_postgres::Postgres;

use crate::harness::{CommandOutput, Server, StartOptions, hay};

/// Copies the fixture volumes of the newest format. `volume-server/src/store/tests/fixtures.rs` describes
/// their contents.
fn copy_fixture_volumes() -> tempfile::TempDir {
    let copy = tempfile::tempdir().unwrap();
    let fixtures = crate::harness::root().join("tests/fixtures/volumes-2");
    for entry in fs::read_dir(fixtures).unwrap() {
        let entry = entry.unwrap();
        fs::copy(entry.path(), copy.path().join(entry.file_name())).unwrap();
    }
    copy
}

fn path_str(path: &Path) -> &str {
    path.to_str().unwrap()
}

fn inspect(file: &Path, args: &[&str]) -> CommandOutput {
    hay(&[&["inspect", path_str(file)], args].concat(), &[])
}

fn flip_bit(path: &Path, offset: usize) {
    let mut bytes = fs::read(path).unwrap();
    bytes[offset] ^= 1;
    fs::write(path, bytes).unwrap();
}

#[test]
fn offline_inspect_describes_volume_files() {
    let dir = copy_fixture_volumes();
    let file = |name: &str| dir.path().join(name);
    let volume = inspect(&file("00000007.vol"), &["--json"]).ok().json();
    assert_eq!((volume["kind"].as_str(), volume["needles"].as_u64()), (Some("volume"), Some(4)));
    assert_eq!((&volume["records"]["data_bytes"], &volume["torn"]), (&309.into(), &serde_json::Value::Null));
    for (name, phrases) in [
        ("00000007.vol", &["volume 7", "4 written", "309 B"][..]),
        ("00000007.state", &["sealed", "at offset", "epoch        4"]),
        ("00000008.checkpoint", &["covers", "needles      2"]),
        ("00000007.tombstones", &["1 tombstone", "in 1 batch"]),
    ] {
        let shown = inspect(&file(name), &[]).ok().text();
        assert!(phrases.iter().all(|phrase| shown.contains(phrase)), "{name}: {shown}");
    }

    // Paging returns all records.
    let (mut offsets, mut from) = (Vec::new(), Some(0));
    while let Some(at) = from {
        let page = inspect(
            &file("00000007.vol"),
            &["--records", "--json", "--limit", "3", "--from", &at.to_string()],
        );
        let page = page.ok().json();
        offsets.extend(
            page["records"].as_array().unwrap().iter().map(|record| record["offset"].as_u64().unwrap()),
        );
        from = page["next"].as_u64();
    }
    assert_eq!(offsets.len(), 8, "expected four needles and four batch headers: {offsets:?}");
    assert!(offsets.is_sorted_by(|a, b| a < b));
}

#[test]
fn offline_inspect_extracts_only_intact_needles() {
    let dir = copy_fixture_volumes();
    let (file, target) = (dir.path().join("00000008.vol"), dir.path().join("out"));
    let key = format!("{:032x}", 4);
    let extract = |name: &str| inspect(&file, &["--needle", name, "--extract", path_str(&target)]);
    let found = extract(&key).ok().text();
    assert!(found.contains("65537 bytes") && found.contains("/00000001"), "{found}");
    assert_eq!(fs::read(&target).unwrap().len(), 65_537);
    // Extraction never overwrites a file.
    extract(&key).assert_fails_with(&["out"]);
    fs::remove_file(&target).unwrap();
    assert_eq!(inspect(&file, &["--needle", &format!("{key}/00000002")]).code, Some(3));

    // Corrupt the needle's last byte, which is in a block with its own checksum.
    let offset =
        inspect(&file, &["--needle", &key, "--json"]).ok().json()["records"][0]["offset"].as_u64().unwrap();
    flip_bit(&file, offset as usize + 40 + 65_536);
    let damaged = extract(&key).assert_fails_with(&["checksum", "nothing was written"]);
    assert_eq!((damaged.code, target.exists()), (Some(1), false));
    let report = inspect(&file, &[]);
    assert!(report.code == Some(1) && report.text().contains(&format!("at {offset}, ")), "{}", report.text());

    // With a corrupt superblock, needles can still be extracted using the state file.
    flip_bit(&file, 20);
    let other_needle = format!("{:032x}/00000001", 5);
    assert_eq!(extract(&other_needle).ok().code, Some(0));
    assert_eq!(fs::read(&target).unwrap().len(), 7);
    fs::remove_file(dir.path().join("00000008.state")).unwrap();
    assert_eq!(inspect(&file, &[]).assert_fails_with(&["superblock is corrupt"]).code, Some(2));
    let foreign = inspect(&dir.path().join("node"), &[]).assert_fails_with(&["not a volume file"]);
    assert_eq!(foreign.code, Some(2));
}

#[tokio::test]
async fn offline_fsck_checks_and_repairs_after_kill() {
    let mut server = Server::start_with(StartOptions::unstaged());
    for n in 0..20 {
        server.api().put(&format!("f/{n}"), format!("content {n}")).await.ok();
    }
    let dir = server.dir().to_owned();
    let fsck = |args: &[&str]| hay(&[&["fsck", path_str(&dir)], args].concat(), &[]);
    assert_eq!(fsck(&[]).assert_fails_with(&["in use"]).code, Some(2));
    server.kill();
    assert!(fsck(&[]).ok().text().contains("no problems"));
    let volume_dir = dir.join("volume");
    hay(&["fsck", path_str(&volume_dir)], &[]).ok();
    assert_eq!(
        hay(&["fsck", path_str(&dir.join("filer"))], &[]).assert_fails_with(&["volume server"]).code,
        Some(2)
    );

    fs::remove_file(volume_dir.join("inventory")).unwrap();
    let report = fsck(&["--json"]);
    // `cure` names the repair that fsck proposes: here, rebuilding the inventory file.
    assert_eq!((report.code, report.json()["findings"][0]["cure"].as_str()), (Some(1), Some("inventory")));
    for refused in [fsck(&["--repair"]).assert_fails_with(&["--yes"]), fsck(&["--repair", "--dry-run"])] {
        assert!(refused.code != Some(0) && !volume_dir.join("inventory").exists(), "{}", refused.text());
    }
    assert!(fsck(&["--repair", "--yes"]).ok().text().contains("repaired"));
    let after_repair = fsck(&["--json"]).ok().json();
    assert_eq!(after_repair["findings"].as_array().map(Vec::len), Some(0), "{after_repair}");

    server.restart();
    for n in 0..20 {
        assert_eq!(server.api().get(&format!("f/{n}")).await.ok().body, format!("content {n}"));
    }
    assert!(server.stop().success());
    // Corruption is reported, and the file is left unchanged.
    let volumes = fs::read_dir(&volume_dir).unwrap().map(|entry| entry.unwrap().path());
    let volume_files: Vec<PathBuf> =
        volumes.filter(|path| path.extension().is_some_and(|e| e == "vol")).collect();
    let nonempty_volume = volume_files
        .iter()
        .find(|path| fs::read(path).unwrap().get(4096).is_some_and(|byte| *byte != 0))
        .expect("a volume with needles");
    // The first needle starts at offset 4128 and has a 40-byte header.
    flip_bit(nonempty_volume, 4128 + 40);
    let damaged = fs::read(nonempty_volume).unwrap();
    let report = fsck(&["--repair"]);
    assert!(report.code == Some(1) && report.text().contains("needle "), "{}", report.text());
    assert!(fs::read(nonempty_volume).unwrap() == damaged);
}

/// Starts a server on `dir`. `args` selects its metadata engine.
fn start_server(dir: &Path, args: &[&str]) -> Server {
    let args = args.iter().map(|arg| (*arg).to_owned()).collect();
    Server::start_with(StartOptions { dir: Some(dir.to_owned()), args, ..StartOptions::default() })
}

#[tokio::test]
async fn offline_convert_round_trips_through_postgresql() {
    let temporary = tempfile::tempdir().unwrap();
    let (dir, url) = (temporary.path().join("data"), temporary.path().join("postgres.url"));
    fs::write(&url, Postgres::shared().database()).unwrap();
    let with_database = ["--postgres-url-file", path_str(&url)];
    let exposed = fs::Permissions::from_mode(0o644);
    fs::set_permissions(&url, exposed).unwrap();
    let convert = |args: &[&str]| {
        hay(&[&["filer", "convert", "--dir", path_str(&dir)], args, &with_database].concat(), &[])
    };
    let mut server = start_server(&dir, &[]);
    server.api().put("before", "in files").await.ok();
    assert!(server.stop().success());
    convert(&["--to", "postgres"]).assert_fails_with(&["chmod 600"]);
    fs::set_permissions(&url, fs::Permissions::from_mode(0o600)).unwrap();
    let report = convert(&["--to", "postgres"]).ok().text();
    assert!(
        report.contains("converted and verified") && report.contains("from rocksdb to postgres"),
        "{report}"
    );

    let on_postgres = [&["--path-index-mode", "postgres"][..], &with_database].concat();
    let mut server = start_server(&dir, &on_postgres);
    assert_eq!(server.api().get("before").await.ok().body, "in files");
    server.api().put("after", "in a database").await.ok();
    convert(&["--from", "postgres", "--to", "leveldb"]).assert_fails_with(&["stop all filers first"]);
    assert!(server.stop().success());
    let key = dir.join("cluster.key");
    let run_index_step = |step: &str| {
        let args = ["filer", "shared-content", step, "--cluster-key", path_str(&key)];
        hay(&[&args[..], &with_database].concat(), &[])
    };
    run_index_step("read").assert_fails_with(&["complete the `write` step"]);
    for (step, next) in [("status", "deploy"), ("deploy", "fill"), ("fill", "write"), ("write", "read")] {
        let report = run_index_step(step).ok().text();
        assert!(report.contains(&format!("Next step: {next}")), "{step}: {report}");
    }
    assert!(run_index_step("read").ok().text().contains("maintained and used for queries"));
    let restored = ["filer", "restored", "--cluster-key", path_str(&key)];
    let report = hay(&[&restored[..], &with_database].concat(), &[]).ok().text();
    assert!(report.contains("hay filer backup --release"), "{report}");

    convert(&["--from", "postgres", "--to", "leveldb"]).ok();
    let mut server = start_server(&dir, &["--path-index-mode", "leveldb"]);
    for (path, content) in [("before", "in files"), ("after", "in a database")] {
        assert_eq!(server.api().get(path).await.ok().body, content);
    }
    assert!(server.stop().success());
}
