//! Encryption at rest: no plaintext reaches the disks, and contents are unreadable without their keys.

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::counts::assert_call_count;
use crate::harness::{
    Api, CommandOutput, Pattern, Server, StartOptions, eventually_async, hay, load_permit, regular_files,
    seed,
};
use crate::staging::wait_for_staging;

/// Gateways check every ten seconds for secrets of deleted tenants that need rewrapping.
const REWRAP_TIMEOUT: Duration = Duration::from_secs(180);

/// A byte string to search for: a unique text, or a hash prefix.
type Marker = [u8; 8];

fn run(server: &Server, args: &[&str]) -> CommandOutput {
    hay(args, &[("HAY_CREDENTIALS", server.credentials().to_str().unwrap())])
}

fn tenant(server: &Server, name: &str) -> Api {
    run(server, &["tenant", "create", name]).ok();
    let token = run(server, &["key", "create", name, "first"]).ok().text().trim().to_owned();
    server.api().with_token(Some(&token))
}

/// Adds a master key to a key file and returns the names of all its keys.
fn new_master_key(file: &Path) -> Vec<String> {
    let created = hay(&["encryption", "new-master-key", file.to_str().unwrap(), "--json"], &[]).ok().json();
    created["master_keys"].as_array().unwrap().iter().map(|name| name.as_str().unwrap().to_owned()).collect()
}

fn options_with_keys(file: &Path) -> StartOptions {
    StartOptions { args: vec![format!("--master-key-file={}", file.display())], ..StartOptions::default() }
}

/// Creates a key file with one master key. Also returns its temporary directory.
fn create_key_file() -> (tempfile::TempDir, PathBuf) {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("master.key");
    new_master_key(&file);
    (dir, file)
}

fn status(server: &Server) -> Value {
    run(server, &["encryption", "status", "--json"]).ok().json()
}

/// Returns `len` incompressible bytes with `marker` every 1,000 bytes.
fn bytes_with_marker(marker: &Marker, seed: u64, len: u64) -> Vec<u8> {
    let mut bytes = Pattern::new(seed, len).bytes();
    for prefix in bytes.chunks_mut(1000).filter_map(|part| part.first_chunk_mut()) {
        *prefix = *marker;
    }
    bytes
}

/// The prefix of the first chunk's hash, which is the needle key of an unencrypted chunk.
fn hash_prefix(bytes: &[u8]) -> Marker {
    let first = bytes.chunks(8 << 20).next().unwrap();
    *Sha256::digest(first).first_chunk().unwrap()
}

/// Returns the markers that occur in the files under `dir`, each with the top-level entry where it was found.
fn find_markers(dir: &Path, markers: &BTreeSet<Marker>) -> BTreeSet<(String, Marker)> {
    let is_last_byte_of_marker: Vec<bool> =
        (0..=u8::MAX).map(|end| markers.iter().any(|marker| marker[7] == end)).collect();
    let mut found = BTreeSet::new();
    for file in regular_files(dir) {
        let top_level_entry = file.relative.iter().next().unwrap().to_string_lossy().into_owned();
        let mut window = 0u64;
        for byte in std::fs::read(dir.join(&file.relative)).unwrap() {
            window = (window << 8) | u64::from(byte);
            if is_last_byte_of_marker[usize::from(byte)] && markers.contains(&window.to_be_bytes()) {
                found.insert((top_level_entry.clone(), window.to_be_bytes()));
            }
        }
    }
    found
}

#[tokio::test]
async fn encryption_writes_no_plaintext_to_disk() {
    let _permit = load_permit().await;
    let ((_key_dir, keys), seed) = (create_key_file(), seed());
    let mut server = Server::start_with(options_with_keys(&keys));
    let api = server.api();
    run(&server, &["encryption", "set", "/by-content", "content"]).assert_fails_with(&["by-content"]);
    for directory in ["open", "by-content", "by-tenant"] {
        api.put(&format!("{directory}/"), "").await.ok();
    }
    run(&server, &["encryption", "set", "/by-content", "content"]).ok();
    run(&server, &["encryption", "set", "/by-tenant", "tenant"]).ok();
    wait_for_staging(&server, "staging is enabled", |staging| staging["bytes_max"] == 8192).await;

    let files: [(&str, &Marker, u64); 9] = [
        ("open/small", b"o%small%", 3_000),
        ("open/middle", b"o%middle", 100_000),
        ("open/large", b"o%large%", 9 << 20),
        ("by-content/small", b"c%small%", 3_000),
        ("by-content/middle", b"c%middle", 100_000),
        ("by-content/large", b"c%large%", 9 << 20),
        ("by-tenant/small", b"t%small%", 3_000),
        ("by-tenant/middle", b"t%middle", 100_000),
        ("by-tenant/large", b"t%large%", 9 << 20),
    ];
    let bytes = |n: usize| bytes_with_marker(files[n].1, seed + n as u64, files[n].2);
    for (n, (path, ..)) in files.iter().enumerate() {
        api.put(path, bytes(n)).await.ok();
    }
    let assert_readable = async |api: &Api| {
        for (n, (path, ..)) in files.iter().enumerate() {
            assert!(api.get(path).await.ok().body == bytes(n), "{path}");
            let part = api.get_with(path, &[("range", "bytes=1990-2010")]).await;
            assert!(part.status == 206 && part.body == bytes(n)[1990..=2010], "{path}");
        }
    };
    assert_readable(&api).await;
    wait_for_staging(&server, "all staged contents are packed", |staging| staging["contents"] == 0).await;
    assert!(server.stop().success());

    let text_markers: BTreeSet<Marker> = files.iter().map(|(_, marker, _)| **marker).collect();
    let hashes: BTreeSet<Marker> = (0..files.len()).map(|n| hash_prefix(&bytes(n))).collect();
    let matches = find_markers(server.dir(), &text_markers);
    let plaintext_markers: BTreeSet<Marker> = matches.iter().map(|(_, marker)| *marker).collect();
    assert_eq!(
        plaintext_markers,
        text_markers.iter().copied().filter(|marker| marker[0] == b'o').collect(),
        "{matches:?}"
    );
    assert!(
        matches.iter().any(|(entry, marker)| entry != "volume" && marker == b"o%small%"),
        "the small plaintext file must have been staged: {matches:?}"
    );
    let hashes_on_disk: BTreeSet<Marker> =
        find_markers(&server.dir().join("volume"), &hashes).into_iter().map(|(_, marker)| marker).collect();
    assert_eq!(hashes_on_disk, (0..3).map(|n| hash_prefix(&bytes(n))).collect());

    // Without the key, reads fail and writes do not fall back to plaintext.
    let keyless_server =
        Server::start_with(StartOptions { dir: Some(server.dir().to_owned()), ..StartOptions::default() });
    for (path, ..) in &files[3..] {
        keyless_server.api().get(path).await.refused(503, "key_unavailable");
        keyless_server
            .api()
            .put(&format!("{path}-new"), bytes_with_marker(b"new%new%", seed + 9, 5_000))
            .await
            .refused(503, "key_unavailable");
        keyless_server.api().get(&format!("{path}-new")).await.refused(404, "not_found");
    }
    assert!(keyless_server.api().get("open/large").await.ok().body == bytes(2));
    run(&keyless_server, &["encryption", "set", "/open", "content"]).assert_fails_with(&["master key"]);
    drop(keyless_server);
    assert_eq!(find_markers(server.dir(), &BTreeSet::from([*b"new%new%"])), BTreeSet::new());
    server.restart();
    assert_readable(&server.api()).await;
}

#[tokio::test]
async fn encryption_policy_is_inherited_and_follows_renames() {
    let (_key_dir, keys) = create_key_file();
    let server = Server::start_with(options_with_keys(&keys));
    let tenant_api = tenant(&server, "policies");
    tenant_api.put("dir/sub/file", "x").await.ok();
    // Returns the effective policy and the directory on which it is set (`said_of` in the API).
    let policy_at = |path: &str| {
        let reply =
            run(&server, &["encryption", "show", &format!("/tenant:policies/{path}"), "--json"]).ok().json();
        (reply["encryption"].as_str().unwrap().to_owned(), reply["said_of"].as_str().map(str::to_owned))
    };
    let policy_path = |path: &str| Some(format!("/tenant:policies/{path}"));
    assert_eq!(policy_at("dir/sub/file"), ("none".into(), None));
    run(&server, &["encryption", "set", "/tenant:policies/", "content"]).ok();
    run(&server, &["encryption", "set", "/tenant:policies/dir", "tenant"]).ok();
    run(&server, &["encryption", "set", "/tenant:policies/dir/sub", "none"]).ok();
    assert_eq!(policy_at(""), ("content".into(), policy_path("")));
    assert_eq!(policy_at("dir/file"), ("tenant".into(), policy_path("dir/")));
    assert_eq!(policy_at("dir/sub/file"), ("none".into(), policy_path("dir/sub/")));
    run(&server, &["mv", "/tenant:policies/dir", "/tenant:policies/moved"]).ok();
    assert_eq!(policy_at("dir/x"), ("tenant".into(), policy_path("dir/")));
    assert_eq!(policy_at("moved/sub/x"), ("none".into(), policy_path("moved/sub/")));
    run(&server, &["encryption", "set", "/tenant:policies/moved/sub", "inherit"]).ok();
    assert_eq!(policy_at("moved/sub/x"), ("tenant".into(), policy_path("moved/")));

    // Only administrators can set policies, but a tenant can read its own.
    let request = json!({ "path": "/", "encryption": "none" }).to_string();
    tenant_api.send(Method::PUT, "/api/nfs/encryption", &[], request).await.refused(403, "forbidden");
    tenant_api.send(Method::GET, "/api/nfs/encryption/status", &[], "").await.refused(403, "forbidden");
    tenant_api.send(Method::POST, "/api/nfs/encryption/rotate", &[], "").await.refused(403, "forbidden");
    let reply = tenant_api.send(Method::GET, "/api/nfs/encryption?path=/moved/x", &[], "").await.ok().json();
    assert_eq!((&reply["encryption"], &reply["said_of"]), (&json!("tenant"), &json!("/moved/")));
    for bad in [json!({ "encryption": "none" }), json!({ "path": "/", "encryption": "all" })] {
        let response = server.api().send(Method::PUT, "/api/nfs/encryption", &[], bad.to_string()).await;
        assert_eq!(response.status, 400, "{bad}");
    }
    let audited = run(&server, &["audit", "list", "--tenant", "policies", "--json"]).ok().text();
    let mut records = audited.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let set = records.find(|record| record["action"] == "set_encryption").unwrap();
    assert!(set["other_tenant"].is_string(), "the record must name the administrator's tenant: {audited}");
}

#[tokio::test]
async fn encryption_secret_is_destroyed_with_tenant_but_imports_survive() {
    let ((_key_dir, keys), seed) = (create_key_file(), seed());
    let mut server = Server::start_with(options_with_keys(&keys));
    let (owner, partner) = (tenant(&server, "exporter"), tenant(&server, "importer"));
    run(&server, &["encryption", "set", "/tenant:exporter/", "tenant"]).ok();
    let files = [("shared/small", 3_000), ("shared/large", 9 << 20), ("unshared", 50_000)];
    let file = |n: usize| Pattern::new(seed + n as u64, files[n].1);
    for (n, (path, _)) in files.iter().enumerate() {
        owner.put(path, file(n).bytes()).await.ok();
    }
    let share = json!({ "path": "shared/" }).to_string();
    let created = owner.send(Method::POST, "/api/nfs/shares", &[], share).await.ok().json();
    let import = json!({ "share_ref": created["share_ref"], "target_path": "imported" }).to_string();
    partner.send(Method::POST, "/api/nfs/imports", &[], import).await.ok();
    let assert_imports_readable = async |api: &Api| {
        assert!(file(0).matches(&api.get("imported/small").await.ok().body));
        assert!(file(1).matches(&api.get("imported/large").await.ok().body));
    };
    assert_imports_readable(&partner).await;
    let count_secrets = |status: &Value| {
        let master_keys = status["master_keys"].as_array().unwrap();
        master_keys.iter().map(|key| key["secrets"].as_u64().unwrap()).sum::<u64>()
    };
    assert_eq!(count_secrets(&status(&server)), 1, "only the owner has a secret");

    run(&server, &["tenant", "delete", "exporter", "--yes"]).ok();
    assert_imports_readable(&partner).await;
    let final_status =
        eventually_async("the secret of the deleted tenant is gone", REWRAP_TIMEOUT, async || {
            let status = status(&server);
            if status["retired_secrets"] == 0 { Ok(status) } else { Err(status.to_string()) }
        })
        .await;
    assert_eq!(count_secrets(&final_status), 1, "only the importer has a secret");
    server.restart();
    let partner = server.api().with_token(partner.token());
    assert_imports_readable(&partner).await;
    // Deleting the importer destroys its secret in the same way.
    run(&server, &["tenant", "delete", "importer", "--yes"]).ok();
    assert_eq!(count_secrets(&status(&server)), 0, "no secret remains");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn encryption_master_key_rotates_under_load() {
    let _permit = load_permit().await;
    let ((_key_dir, keys), seed) = (create_key_file(), seed());
    let old_key_line = std::fs::read_to_string(&keys).unwrap();
    let mut server = Server::start_with(options_with_keys(&keys));
    run(&server, &["encryption", "set", "/", "content"]).ok();
    for n in 0..20 {
        let name = format!("rotates-{n}");
        run(&server, &["tenant", "create", &name]).ok();
        run(&server, &["encryption", "set", &format!("/tenant:{name}/"), "tenant"]).ok();
    }
    let (stop_flag, count) = (AtomicBool::new(false), AtomicU64::new(1));
    let path = |n: u64| match n % 3 {
        0 => format!("rotates/{n}"),
        _ => format!("tenant:rotates-{}/{n}", n % 20),
    };
    let file = |n: u64| Pattern::new(seed + n, 100 + n * 997 % 40_000);
    server.api().put(&path(0), file(0).bytes()).await.ok();
    let key_names = new_master_key(&keys);
    server.restart();

    let api = server.api();
    let read_write_loop = async || {
        while !stop_flag.load(Ordering::Relaxed) {
            let n = count.fetch_add(1, Ordering::Relaxed);
            api.put(&path(n), file(n).bytes()).await.ok();
            assert!(file(n).matches(&api.get(&path(n)).await.ok().body), "{n}");
            assert!(file(0).matches(&api.get(&path(0)).await.ok().body));
        }
    };
    let rotate = async {
        let (count_before, credentials_file) = (count.load(Ordering::Relaxed), server.credentials());
        let rotated = tokio::task::spawn_blocking(move || {
            let credentials = [("HAY_CREDENTIALS", credentials_file.to_str().unwrap())];
            hay(&["encryption", "rotate", "--json"], &credentials).ok().json()
        });
        let rotated = rotated.await.unwrap();
        eventually_async("reads and writes continue", REWRAP_TIMEOUT, async || {
            let done = count.load(Ordering::Relaxed) - count_before;
            if done > 100 { Ok(()) } else { Err(format!("{done} files")) }
        })
        .await;
        stop_flag.store(true, Ordering::Relaxed);
        rotated
    };
    let (rotated, ..) =
        futures::join!(rotate, read_write_loop(), read_write_loop(), read_write_loop(), read_write_loop());
    assert_eq!(rotated, json!({ "master_key": key_names[1], "rewrapped": 21, "unchanged": 0 }));
    let master_keys_in_use = &status(&server)["master_keys"];
    assert_eq!(
        master_keys_in_use,
        &json!([{ "name": key_names[1], "secrets": 21, "problem": null, "lost": false }])
    );

    // The old key alone no longer decrypts anything, and the new key alone is sufficient.
    let both_keys = std::fs::read_to_string(&keys).unwrap();
    std::fs::write(&keys, &old_key_line).unwrap();
    server.restart();
    server.api().get(&path(0)).await.refused(503, "key_unavailable");
    std::fs::write(&keys, both_keys.strip_prefix(&old_key_line).unwrap()).unwrap();
    server.restart();
    for n in 0..count.load(Ordering::Relaxed) {
        assert!(file(n).matches(&server.api().get(&path(n)).await.ok().body), "{n}");
    }
}

#[tokio::test]
async fn encryption_does_not_dedup_against_lost_master_key() {
    let ((_key_dir, keys), seed) = (create_key_file(), seed());
    let mut server = Server::start_with(options_with_keys(&keys));
    run(&server, &["encryption", "set", "/", "content"]).ok();
    let files = [("small", 3_000), ("middle", 100_000)];
    let bytes = |n: usize| Pattern::new(seed + n as u64, files[n].1).bytes();
    for (n, (path, _)) in files.iter().enumerate() {
        server.api().put(path, bytes(n)).await.ok();
    }
    std::fs::remove_file(&keys).unwrap();
    new_master_key(&keys);
    server.restart();
    run(&server, &["encryption", "set", "/", "none"]).ok();

    let api = server.api();
    for (n, (path, _)) in files.iter().enumerate() {
        let again = format!("{path}-again");
        api.put(&again, bytes(n)).await.refused(503, "key_unavailable");
        api.get(&again).await.refused(404, "not_found");
        // The recovery procedure from docs/operations/keys.md.
        api.delete(path).await.ok();
        api.put(path, bytes(n)).await.ok();
        assert!(api.get(path).await.ok().body == bytes(n), "{path}");
    }
}

#[tokio::test]
async fn encryption_covers_backups_in_volumes() {
    let ((key_dir, keys), file) = (create_key_file(), Pattern::new(seed(), 50_000));
    let marker: Marker = *b"a-secret";
    let put_and_back_up = async |server: &Server| {
        server.api().put("a-secret-plan/file", file.bytes()).await.ok();
        let created = run(server, &["filer", "backup", "--into-volumes", "--json"]).ok().json();
        created["master_key"].as_str().map(str::to_owned)
    };
    let unencrypted_server = Server::start_with(options_with_keys(&keys));
    assert_eq!(
        put_and_back_up(&unencrypted_server).await,
        None,
        "backups are not encrypted without a policy"
    );
    assert!(!find_markers(&unencrypted_server.dir().join("volume"), &BTreeSet::from([marker])).is_empty());
    drop(unencrypted_server);
    let mut server = Server::start_with(options_with_keys(&keys));
    run(&server, &["encryption", "set", "/", "tenant"]).ok();
    let master_key = put_and_back_up(&server).await;

    // Rotate the master key, then lose all metadata.
    let key_names = new_master_key(&keys);
    assert_eq!(master_key.as_ref(), key_names.first());
    server.restart();
    run(&server, &["encryption", "rotate"]).ok();
    assert!(server.stop().success());
    assert_eq!(find_markers(&server.dir().join("volume"), &BTreeSet::from([marker])), BTreeSet::new());
    std::fs::remove_dir_all(server.dir().join("filer")).unwrap();
    let (dir, to) = (server.dir().to_str().unwrap().to_owned(), key_dir.path().join("found"));
    let listed = hay(&["filer", "find-backup", "--dir", &dir, "--list"], &[]).ok().text();
    assert!(listed.contains(&key_names[0]), "{listed}");
    let find = |key: Option<&Path>| {
        let key = key.map(|file| format!("--master-key-file={}", file.display()));
        let mut args = vec!["filer", "find-backup", "--dir", &dir, "--to", to.to_str().unwrap()];
        args.extend(key.as_deref());
        hay(&args, &[])
    };
    find(None).assert_fails_with(&[&key_names[0], "--master-key-file"]);
    let newest = key_dir.path().join("newest.key");
    let both_keys = std::fs::read_to_string(&keys).unwrap();
    std::fs::write(&newest, both_keys.lines().last().unwrap()).unwrap();
    std::fs::set_permissions(&newest, std::fs::Permissions::from_mode(0o600)).unwrap();
    find(Some(&newest)).assert_fails_with(&[&key_names[0]]);
    assert!(!to.exists());
    find(Some(&keys)).ok();
    hay(&["filer", "restore", "--from", to.to_str().unwrap(), "--dir", &dir], &[]).ok();
    server.restart();
    assert!(file.matches(&server.api().get("a-secret-plan/file").await.ok().body));
}

#[tokio::test]
async fn encryption_keeps_internal_calls_bounded() {
    let _permit = load_permit().await;
    let ((_key_dir, keys), seed) = (create_key_file(), seed());
    let server = Server::start_with(options_with_keys(&keys));
    let api = &server.api();
    run(&server, &["encryption", "set", "/", "tenant"]).ok();
    wait_for_staging(&server, "staging is enabled", |staging| staging["bytes_max"] == 8192).await;
    for (size, seed_offset, calls) in [(4096u64, 1000, 2), (65_536, 2000, 3)] {
        wait_for_staging(&server, "all staged contents are packed", |staging| staging["contents"] == 0).await;
        let content = move |n: u64| Pattern::new(seed.wrapping_add(seed_offset + n), size).bytes();
        assert_call_count(&server, &format!("PUT of {size} new bytes, encrypted"), calls, |n| async move {
            api.put(&format!("counts/{size}-{n}"), content(n)).await.ok();
        })
        .await;
        assert_call_count(
            &server,
            &format!("PUT of {size} duplicate bytes, encrypted"),
            calls,
            |n| async move {
                api.put(&format!("counts/again-{size}-{n}"), content(n)).await.ok();
            },
        )
        .await;
        assert_call_count(&server, &format!("GET of {size} encrypted bytes"), 2, |n| async move {
            assert!(api.get(&format!("counts/{size}-{n}")).await.ok().body == content(n));
        })
        .await;
    }
}

#[tokio::test]
async fn encryption_policy_applies_to_an_older_file_at_its_next_append() {
    let (_dir, key_file) = create_key_file();
    let server = Server::start_with(options_with_keys(&key_file));
    let (api, log) = (server.api(), Pattern::new(seed(), 40_000).bytes());
    api.put("later/log", log.clone()).await.ok();
    run(&server, &["encryption", "set", "/later", "tenant"]).ok();
    api.send(Method::PATCH, "/api/nfs/files/later/log?append=true", &[], "more").await.ok();
    assert!(api.get("later/log").await.ok().body == [&log[..], b"more"].concat());
}
