//! `hay inspect` and `hay fsck`, on checked-in fixtures and on the files of a killed server.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use hay_real_postgres::Postgres;

use crate::harness::{Ran, Server, Start, hay};

/// Copies the fixture volumes of the newest format. `volume-server/src/store/tests/fixtures.rs` describes
/// their contents.
fn volumes() -> tempfile::TempDir {
    let copy = tempfile::tempdir().unwrap();
    let kept = crate::harness::root().join("tests/fixtures/volumes-2");
    for entry in fs::read_dir(kept).unwrap() {
        let entry = entry.unwrap();
        fs::copy(entry.path(), copy.path().join(entry.file_name())).unwrap();
    }
    copy
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

fn inspect(file: &Path, args: &[&str]) -> Ran {
    hay(&[&["inspect", text(file)], args].concat(), &[])
}

fn flip(path: &Path, at: usize) {
    let mut bytes = fs::read(path).unwrap();
    bytes[at] ^= 1;
    fs::write(path, bytes).unwrap();
}

#[test]
fn offline_inspect_shows_what_the_files_hold() {
    let dir = volumes();
    let file = |name: &str| dir.path().join(name);
    let volume = inspect(&file("00000007.vol"), &["--json"]).ok().json();
    assert_eq!((volume["kind"].as_str(), volume["needles"].as_u64()), (Some("volume"), Some(4)));
    assert_eq!((&volume["records"]["data_bytes"], &volume["torn"]), (&309.into(), &serde_json::Value::Null));
    for (name, words) in [
        ("00000007.vol", &["volume 7", "4 written", "309 B"][..]),
        ("00000007.state", &["sealed", "at offset", "epoch        4"]),
        ("00000008.checkpoint", &["covers", "needles      2"]),
        ("00000007.tombstones", &["1 tombstone", "in 1 batch"]),
    ] {
        let shown = inspect(&file(name), &[]).ok().text();
        assert!(words.iter().all(|word| shown.contains(word)), "{name}: {shown}");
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
    assert_eq!(offsets.len(), 8, "four needles, each in a batch of its own: {offsets:?}");
    assert!(offsets.is_sorted_by(|a, b| a < b));
}

#[test]
fn offline_inspect_finds_needles_and_writes_them_if_they_are_whole() {
    let dir = volumes();
    let (file, target) = (dir.path().join("00000008.vol"), dir.path().join("out"));
    let key = format!("{:032x}", 4);
    let extract = |name: &str| inspect(&file, &["--needle", name, "--extract", text(&target)]);
    let found = extract(&key).ok().text();
    assert!(found.contains("65537 bytes") && found.contains("/00000001"), "{found}");
    assert_eq!(fs::read(&target).unwrap().len(), 65_537);
    // Extraction never overwrites a file.
    extract(&key).fails_naming(&["out"]);
    fs::remove_file(&target).unwrap();
    assert_eq!(inspect(&file, &["--needle", &format!("{key}/00000002")]).code, Some(3));

    // Corrupt the needle's last byte, which is in a block with its own checksum.
    let offset =
        inspect(&file, &["--needle", &key, "--json"]).ok().json()["records"][0]["offset"].as_u64().unwrap();
    flip(&file, offset as usize + 40 + 65_536);
    let damaged = extract(&key).fails_naming(&["checksum", "nothing was written"]);
    assert_eq!((damaged.code, target.exists()), (Some(1), false));
    let told = inspect(&file, &[]);
    assert!(told.code == Some(1) && told.text().contains(&format!("at {offset}, ")), "{}", told.text());

    // With a corrupt superblock, needles can still be extracted using the state file.
    flip(&file, 20);
    let other = format!("{:032x}/00000001", 5);
    assert_eq!(extract(&other).ok().code, Some(0));
    assert_eq!(fs::read(&target).unwrap().len(), 7);
    fs::remove_file(dir.path().join("00000008.state")).unwrap();
    assert_eq!(inspect(&file, &[]).fails_naming(&["superblock is damaged"]).code, Some(2));
    let foreign = inspect(&dir.path().join("node"), &[]).fails_naming(&["none of a volume's files"]);
    assert_eq!(foreign.code, Some(2));
}

#[tokio::test]
async fn offline_fsck_checks_and_repairs_what_a_killed_server_left() {
    let mut server = Server::start_with(Start::unstaged());
    for n in 0..20 {
        server.api().put(&format!("f/{n}"), format!("content {n}")).await.ok();
    }
    let dir = server.dir().to_owned();
    let fsck = |args: &[&str]| hay(&[&["fsck", text(&dir)], args].concat(), &[]);
    assert_eq!(fsck(&[]).fails_naming(&["in use"]).code, Some(2));
    server.kill();
    assert!(fsck(&[]).ok().text().contains("nothing is wrong"));
    let inner = dir.join("volume");
    hay(&["fsck", text(&inner)], &[]).ok();
    assert_eq!(hay(&["fsck", text(&dir.join("filer"))], &[]).fails_naming(&["volume server"]).code, Some(2));

    fs::remove_file(inner.join("inventory")).unwrap();
    let told = fsck(&["--json"]);
    assert_eq!((told.code, told.json()["findings"][0]["cure"].as_str()), (Some(1), Some("inventory")));
    for refused in [fsck(&["--repair"]).fails_naming(&["--yes"]), fsck(&["--repair", "--dry-run"])] {
        assert!(refused.code != Some(0) && !inner.join("inventory").exists(), "{}", refused.text());
    }
    assert!(fsck(&["--repair", "--yes"]).ok().text().contains("repaired"));
    let left = fsck(&["--json"]).ok().json();
    assert_eq!(left["findings"].as_array().map(Vec::len), Some(0), "{left}");

    server.restart();
    for n in 0..20 {
        assert_eq!(server.api().get(&format!("f/{n}")).await.ok().body, format!("content {n}"));
    }
    assert!(server.stop().success());
    // Corruption is reported, and the file is left unchanged.
    let volumes = fs::read_dir(&inner).unwrap().map(|entry| entry.unwrap().path());
    let data: Vec<PathBuf> = volumes.filter(|path| path.extension().is_some_and(|e| e == "vol")).collect();
    let written = data
        .iter()
        .find(|path| fs::read(path).unwrap().get(4096).is_some_and(|byte| *byte != 0))
        .expect("a volume with needles");
    flip(written, 4128 + 40);
    let damaged = fs::read(written).unwrap();
    let told = fsck(&["--repair"]);
    assert!(told.code == Some(1) && told.text().contains("needle "), "{}", told.text());
    assert!(fs::read(written).unwrap() == damaged);
}

/// Starts a server on `dir`. `args` selects its metadata engine.
fn served(dir: &Path, args: &[&str]) -> Server {
    let args = args.iter().map(|arg| (*arg).to_owned()).collect();
    Server::start_with(Start { dir: Some(dir.to_owned()), args, ..Start::default() })
}

#[tokio::test]
async fn offline_convert_brings_the_metadata_of_a_server_into_postgresql_and_back() {
    let temporary = tempfile::tempdir().unwrap();
    let (dir, url) = (temporary.path().join("data"), temporary.path().join("postgres.url"));
    fs::write(&url, Postgres::shared().database()).unwrap();
    let with_database = ["--postgres-url-file", text(&url)];
    let exposed = fs::Permissions::from_mode(0o644);
    fs::set_permissions(&url, exposed).unwrap();
    let convert = |args: &[&str]| {
        hay(&[&["filer", "convert", "--dir", text(&dir)], args, &with_database].concat(), &[])
    };
    let mut server = served(&dir, &[]);
    server.api().put("before", "in files").await.ok();
    assert!(server.stop().success());
    convert(&["--to", "postgres"]).fails_naming(&["chmod 600"]);
    fs::set_permissions(&url, fs::Permissions::from_mode(0o600)).unwrap();
    let told = convert(&["--to", "postgres"]).ok().text();
    assert!(told.contains("the same in rocksdb and postgres"), "{told}");

    let on_postgres = [&["--path-index-mode", "postgres"][..], &with_database].concat();
    let mut server = served(&dir, &on_postgres);
    assert_eq!(server.api().get("before").await.ok().body, "in files");
    server.api().put("after", "in a database").await.ok();
    convert(&["--from", "postgres", "--to", "leveldb"]).fails_naming(&["stop all of them"]);
    assert!(server.stop().success());
    let key = dir.join("cluster.key");
    let shared = |step: &str| {
        let args = ["filer", "shared-content", step, "--cluster-key", text(&key)];
        hay(&[&args[..], &with_database].concat(), &[])
    };
    shared("read").fails_naming(&["have the index written first"]);
    for (step, next) in [("status", "deploy"), ("deploy", "fill"), ("fill", "write"), ("write", "read")] {
        let told = shared(step).ok().text();
        assert!(told.contains(&format!("Next: {next}")), "{step}: {told}");
    }
    assert!(shared("read").ok().text().contains("written and read"));
    let restored = ["filer", "restored", "--cluster-key", text(&key)];
    let told = hay(&[&restored[..], &with_database].concat(), &[]).ok().text();
    assert!(told.contains("hay filer backup --release"), "{told}");

    convert(&["--from", "postgres", "--to", "leveldb"]).ok();
    let mut server = served(&dir, &["--path-index-mode", "leveldb"]);
    for (path, content) in [("before", "in files"), ("after", "in a database")] {
        assert_eq!(server.api().get(path).await.ok().body, content);
    }
    assert!(server.stop().success());
}
