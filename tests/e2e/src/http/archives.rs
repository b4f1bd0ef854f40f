//! Archives in common readers, and the names of their entries.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;

use reqwest::Method;
use serde_json::json;

use crate::harness::{Api, Pattern, regular_files, seed, shared_server};
use crate::uploads::tenant;

/// Shell commands that extract `../archive` into the current directory. A pipe keeps a reader from seeking.
const READERS: [(&str, &str); 6] = [
    ("zip", "unzip -q ../archive"),
    ("zip", "python3 -m zipfile -e ../archive ."),
    ("zip", "bsdtar -xf ../archive"),
    ("zip", "cat ../archive | bsdtar -xf -"),
    ("tar", "cat ../archive | bsdtar -xf -"),
    ("tar", "cat ../archive | tar -xf -"),
];

/// Downloads the tenant's tree and returns the files that `reader` extracts.
async fn extracted(api: &Api, format: &str, reader: &str) -> BTreeMap<String, Vec<u8>> {
    let dir = tempfile::tempdir().unwrap();
    let (to, request) = (dir.path().join("to"), json!({ "path": "/", "format": format }).to_string());
    let archive = api.send(Method::POST, "/api/nfs/archive", &[], request).await.ok();
    fs::write(dir.path().join("archive"), archive.body).unwrap();
    fs::create_dir(&to).unwrap();
    let output =
        Command::new("sh").args(["-c", reader]).env("LC_ALL", "C.UTF-8").current_dir(&to).output().unwrap();
    assert!(
        output.status.success() && output.stderr.is_empty(),
        "{reader}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    let read = |name: &std::path::Path| (name.to_str().unwrap().to_owned(), fs::read(to.join(name)).unwrap());
    regular_files(&to).iter().map(|file| read(&file.relative)).collect()
}

#[tokio::test]
async fn http_archives_open_in_common_readers() {
    let (_server, api) = (shared_server(), tenant("archive-readers"));
    let sized = |size: u64| (format!("größe/{size}"), Pattern::new(seed(), size).bytes());
    let mut files = BTreeMap::from([0, 1, 65_534, 65_535, 65_536, 131_070, (9 << 20) + 1].map(sized));
    // A streaming reader that searched for the data descriptor would end this file early.
    files.insert("descriptor".to_owned(), [b"PK\x07\x08".as_slice(), &[0; 12], b"PK\x03\x04"].concat());
    for (name, bytes) in &files {
        api.put(name, bytes.clone()).await.ok();
    }
    for reader in READERS {
        assert!(extracted(&api, reader.0, reader.1).await == files, "{reader:?}");
    }
}

#[tokio::test]
async fn http_archives_escape_and_list_unsafe_names() {
    let (_server, api) = (shared_server(), tenant("archive-names"));
    let names = [
        (r"..\..\x", "..%5C..%5Cx"),
        ("..%5C..%5Cx", "..%255C..%255Cx"),
        ("C:/x", "C%3A/x"),
        (".. /x", "%2E. /x"),
        ("a/NUL.txt", "a/%4EUL.txt"),
        ("12:30.log", "12:30.log"),
    ];
    for (path, _) in names {
        api.put(path, path).await.ok();
    }
    for reader in READERS {
        let mut files = extracted(&api, reader.0, reader.1).await;
        let (name, list) = files.pop_last().unwrap();
        assert!(name.starts_with("haystore-renamed-"), "{reader:?}: {name}");
        let list = String::from_utf8(list).unwrap();
        for (path, name) in names {
            assert_eq!(list.lines().any(|line| line == name), path != name, "{list}");
        }
        let expected = names.map(|(path, name)| (name.to_owned(), path.as_bytes().to_vec()));
        assert_eq!(files, BTreeMap::from(expected), "{reader:?}");
    }
}
