//! Compatibility tests: every version must open, read and continue to use the stores that earlier releases
//! wrote.
//!
//! `tests/fixtures/README.md` explains how to add a fixture; existing ones never change. Each contains:
//!
//! ```text
//! data/        the directory of a killed server: master and filer snapshots, and the logs after them
//! backup/      a metadata backup from before the last changes
//! told.json    the requests made to the store, and its responses
//! ```

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use hay_command::{Exit, Output};
use hay_common::clock::{Clock, SharedClock, SystemClock};
use hay_common::random::SystemRandom;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tar::{Archive, Builder, EntryType, Header};

use super::in_process::{InProcess, typed};
use crate::flags::{BackupArgs, RestoreArgs};
use crate::{admin, offline};

/// The simulated creation time of the stores, fixed so that nothing in them expires with real time.
const MADE_MS: u64 = 1_700_000_000_000;
const DAY_MS: u64 = 24 * 3_600_000;
/// The newest set of fixtures. A release that changes a stored format adds a set with the next number.
const NEWEST: &str = "stores-3";
const ENGINES: [&str; 3] = ["rocksdb", "leveldb", "memory"];
/// The master key that wraps the stores' secrets.
const MASTER_KEY: &str = "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f\n";
const MIB: usize = 1 << 20;

fn fixtures() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/fixtures")
}

/// A running clock that starts at a given wall time.
struct ClockFrom(u64, SharedClock);

impl ClockFrom {
    fn at(wall_ms: u64) -> SharedClock {
        Arc::new(Self(wall_ms, SystemClock::shared()))
    }
}

impl Clock for ClockFrom {
    fn wall_ms(&self) -> u64 {
        self.0 + self.1.monotonic().as_millis() as u64
    }

    fn monotonic(&self) -> Duration {
        self.1.monotonic()
    }
}

/// The contents of `told.json`: what a test needs to know about a fixture.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Told {
    /// Bearer tokens by holder. The administrator's is in the store itself.
    tokens: BTreeMap<String, String>,
    /// Ids that the store generated, needed to continue uploads and revoke shares.
    names: BTreeMap<String, String>,
    /// GET responses, keyed by "WHO ROUTE".
    answers: BTreeMap<String, Value>,
    /// For each file's "WHO ROUTE", the status and the SHA-256 of its bytes (only the last MiB of a large
    /// file).
    contents: BTreeMap<String, (u16, String)>,
}

/// A running store and its clients.
struct Store {
    server: InProcess,
    http: reqwest::Client,
    told: Told,
}

struct Answer {
    status: u16,
    headers: http::HeaderMap,
    body: Vec<u8>,
}

impl Answer {
    fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(|value| value.to_str().unwrap())
    }

    fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }
}

impl Store {
    async fn start(place: &Path, engine: &str, now_ms: u64, told: Told) -> Self {
        let key = place.join("master.key");
        if !key.exists() {
            write_private(&key, MASTER_KEY.as_bytes());
        }
        let flags = ["--path-index-mode", engine, "--master-key-file", key.to_str().unwrap()];
        let server = InProcess::start(&place.join("data"), &flags, ClockFrom::at(now_ms)).await;
        Self { server, http: reqwest::Client::builder().no_proxy().build().unwrap(), told }
    }

    /// Sends a request as `who`. `call` is a method and a route below `/api/`.
    async fn send(&self, who: &str, call: &str, headers: &[(&str, &str)], body: Vec<u8>) -> Answer {
        let (method, route) = call.split_once(' ').unwrap();
        let target = self.server.client.target();
        let token = self.told.tokens.get(who).map_or(target.token.reveal(), String::as_str);
        let url = format!("{}/api/{route}", target.servers[0]);
        let mut request = self.http.request(method.parse().unwrap(), url).bearer_auth(token);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        if body.is_empty() && method != "GET" && method != "HEAD" {
            request = request.header("content-length", "0");
        }
        let answer = request.body(body).send().await.unwrap();
        let (status, headers) = (answer.status().as_u16(), answer.headers().clone());
        Answer { status, headers, body: answer.bytes().await.unwrap().into() }
    }

    /// Sends a write request and asserts that it succeeds.
    async fn does(&self, who: &str, call: &str, body: impl Into<Vec<u8>>) -> Value {
        let body = body.into();
        // Derive the idempotency key from the request, so that repeating it tests the stored replies.
        let key = Sha256::new().chain_update(who).chain_update(call).chain_update(&body).finalize();
        let answer = self.send(who, call, &[("idempotency-key", &hex::encode(key))], body).await;
        assert!((200..300).contains(&answer.status), "{who} {call}: {} {}", answer.status, answer.text());
        serde_json::from_slice(&answer.body).unwrap_or_default()
    }

    async fn asks(&self, who: &str, route: &str) -> Value {
        let answer = self.send(who, &format!("GET {route}"), &[], Vec::new()).await;
        assert_eq!(answer.status, 200, "{who} {route}: {}", answer.text());
        let mut answer: Value = serde_json::from_slice(&answer.body).unwrap();
        // The audit chain heads change whenever the store is used.
        answer.as_object_mut().unwrap().remove("chains");
        answer
    }

    /// Returns the status and the SHA-256 of a file's bytes (only the last MiB of a large file).
    async fn content(&self, who: &str, route: &str) -> (u16, String) {
        let head = self.send(who, &format!("HEAD {route}"), &[], Vec::new()).await;
        let size = head.header("content-length").map_or(0, |size| size.parse().unwrap());
        let last = format!("bytes={}-", usize::saturating_sub(size, MIB));
        let headers = [("range", last.as_str())];
        let headers = if size > 32 * MIB { &headers[..] } else { &[] };
        let answer = self.send(who, &format!("GET {route}"), headers, Vec::new()).await;
        // Error messages are allowed to change.
        let bytes = if answer.status < 300 { &answer.body[..] } else { b"" };
        (answer.status, hex::encode(Sha256::digest(bytes)))
    }

    /// Records the responses that later versions must reproduce.
    async fn remember(&mut self) {
        for (who, tree) in TREES {
            let route = format!("nfs/list/{tree}?recursive=true");
            let listed = self.asks(who, &route).await;
            for entry in listed["entries"].as_array().unwrap() {
                if ["file", "symlink"].contains(&entry["type"].as_str().unwrap()) {
                    let route = format!("nfs/files/{}", entry["path"].as_str().unwrap());
                    let content = self.content(who, &route).await;
                    self.told.contents.insert(format!("{who} {route}"), content);
                }
            }
            self.told.answers.insert(format!("{who} {route}"), listed);
        }
        let now = self.server.commands().clock.wall_ms().to_string();
        for call in ASKED {
            let call = call.replace("NOW", &now);
            let (who, route) = call.split_once(' ').unwrap();
            let answer = self.asks(who, route).await;
            self.told.answers.insert(call, answer);
        }
    }

    /// Asserts that all responses match the recorded ones.
    async fn is_as_it_was(&self) {
        for (call, then) in &self.told.answers {
            let (who, route) = call.split_once(' ').unwrap();
            let now = self.asks(who, route).await;
            assert!(is_kept(then, &now), "{call}\nthen: {then}\nnow:  {now}");
        }
        self.reads_as_it_did(|_| true).await;
    }

    async fn reads_as_it_did(&self, is_meant: impl Fn(&str) -> bool) {
        for (call, then) in self.told.contents.iter().filter(|(call, _)| is_meant(call)) {
            let (who, route) = call.split_once(' ').unwrap();
            assert_eq!(self.content(who, route).await, *then, "{call}");
        }
    }
}

/// The callers and the directories that they list recursively.
const TREES: &[(&str, &str)] = &[("acme", ""), ("acme", "shared/lab/"), ("globex", ""), ("ann", "archive/")];

/// The other requests to record, as "WHO ROUTE".
const ASKED: &[&str] = &[
    "admin nfs/tenants",
    "admin nfs/keys?tenant=acme",
    "admin nfs/users?tenant=acme",
    "admin nfs/groups/staff/members?tenant=acme",
    "admin nfs/encryption?path=/tenant:acme/",
    "admin nfs/chunking?path=/tenant:acme/",
    "admin nfs/audit?tenant=acme&proof=true&until_ms=NOW",
    "admin nfs/audit?tenant=cluster&proof=true&until_ms=NOW",
    "acme nfs/permissions",
    "acme nfs/shares",
    "acme nfs/shares/contents?to_others=true",
    "acme nfs/namespaces/lab",
    "acme nfs/uploads",
    "acme nfs/chunks/archive/long.bin",
    "acme nfs/changes?after=oldest",
    "globex nfs/changes?after=oldest",
    "globex nfs/whoami",
    "ann nfs/whoami",
];

/// Whether `now` contains everything in `then`. Later versions may add fields.
fn is_kept(then: &Value, now: &Value) -> bool {
    match (then, now) {
        (Value::Object(then), Value::Object(now)) => {
            then.iter().all(|(name, then)| now.get(name).is_some_and(|now| is_kept(then, now)))
        }
        (Value::Array(then), Value::Array(now)) => {
            then.len() == now.len() && then.iter().zip(now).all(|(then, now)| is_kept(then, now))
        }
        _ => then == now,
    }
}

/// Generates compressible bytes that differ from one MiB to the next.
fn long(bytes: usize) -> Vec<u8> {
    let mut text = Vec::with_capacity(bytes + 32);
    while text.len() < bytes {
        text.extend_from_slice(format!("{:4} It was a good year.\n", text.len() / MIB).as_bytes());
    }
    text.truncate(bytes);
    text
}

/// Fills an empty store with data of every kind.
async fn fill(store: &mut Store, place: &Path) {
    // Tenants, users and keys.
    for tenant in ["acme", "globex", "initech"] {
        store.does("admin", "POST nfs/tenants", json!({ "name": tenant }).to_string()).await;
        let key = json!({ "tenant": tenant, "name": "office", "access": "write" });
        let key = store.does("admin", "POST nfs/keys", key.to_string()).await;
        store.told.tokens.insert(tenant.to_owned(), key["token"].as_str().unwrap().to_owned());
    }
    store.does("admin", "POST nfs/users", r#"{"tenant":"acme","name":"ann"}"#).await;
    let key = r#"{"tenant":"acme","name":"ann","user":"ann","access":"write","expires_at":"2099-12-31"}"#;
    let key = store.does("admin", "POST nfs/keys", key).await;
    store.told.tokens.insert("ann".to_owned(), key["token"].as_str().unwrap().to_owned());
    store.does("admin", "POST nfs/groups", r#"{"tenant":"acme","name":"staff"}"#).await;
    store.does("admin", "POST nfs/groups/staff/members?tenant=acme", r#"{"member":"user:ann"}"#).await;
    let key = store.does("admin", "POST nfs/keys/office/rotate?tenant=acme", r#"{"overlap_s":3600}"#).await;
    store.told.tokens.insert("acme".to_owned(), key["token"].as_str().unwrap().to_owned());
    store.does("admin", "PUT nfs/tenants/acme/quota", r#"{"hard_bytes":1000000000000}"#).await;
    store.does("admin", "PUT nfs/usage/charging", r#"{"charging":"split"}"#).await;

    // Files: empty, small, single-chunk and multi-chunk, with encryption and chunking policies.
    for directory in ["secret/", "backups/", "empty/"] {
        store.does("acme", &format!("PUT nfs/files/{directory}"), "").await;
    }
    let secret = r#"{"path":"/tenant:acme/secret/","encryption":"tenant"}"#;
    store.does("admin", "PUT nfs/encryption", secret).await;
    let cut = r#"{"path":"/tenant:acme/backups/","chunking":"content"}"#;
    store.does("admin", "PUT nfs/chunking", cut).await;
    for (path, bytes) in [
        ("reports/2026.txt", b"It was a good year.\n".to_vec()),
        ("reports/größe 1.txt", b"1 m\n".to_vec()),
        ("reports/nothing", Vec::new()),
        ("reports/old.txt", b"It was a year.\n".to_vec()),
        ("reports/table.csv", long(100_000)),
        ("secret/plan.txt", b"Next year will be better.\n".to_vec()),
        ("secret/table.csv", long(10_000)),
        ("backups/monday.tar", long(10 * MIB)),
        ("media/long.bin", long(20 * MIB + 7)),
    ] {
        store.does("acme", &format!("PUT nfs/files/{path}"), bytes).await;
    }
    store.does("globex", "PUT nfs/files/table.csv", long(100_000)).await;
    let parts = json!({ "path": "media/joined", "parts": [
        { "path": "reports/table.csv" }, { "path": "media/long.bin", "range": "bytes=5-9999999" },
    ] });
    store.does("acme", "POST nfs/concat", parts.to_string()).await;

    // A file with enough chunks to need a manifest tree.
    let upload = r#"{"path":"media/four","total_size":1048576,"chunk_size":262144}"#;
    let upload = store.does("acme", "POST nfs/upload/init", upload).await;
    let upload = format!("nfs/upload/{}", upload["upload_id"].as_str().unwrap());
    for (number, piece) in long(MIB).chunks(MIB / 4).enumerate() {
        store.does("acme", &format!("PUT {upload}/chunk/{number}"), piece.to_vec()).await;
    }
    store.does("acme", &format!("POST {upload}/complete"), "").await;
    let four = vec![json!({ "path": "media/four" }); 256];
    store.does("acme", "POST nfs/concat", json!({ "path": "media/many", "parts": four }).to_string()).await;
    store.does("acme", "POST nfs/rename", r#"{"from":"media/","to":"archive/"}"#).await;
    store.does("acme", "DELETE nfs/files/reports/old.txt", "").await;

    // Sharing between tenants.
    let viewer = r#"{"path":"/reports","permission":"viewer","to":"tenant:globex"}"#;
    store.does("acme", "POST nfs/permissions", viewer).await;
    let staff = r#"{"path":"/archive","permission":"editor","to":"group:staff"}"#;
    store.does("acme", "POST nfs/permissions", staff).await;
    let link = r#"{"source":"/tenant:acme/reports/2026.txt","target":"/tenant:globex/partner.txt"}"#;
    store.does("globex", "POST nfs/symlinks", link).await;
    for (path, target) in [("reports/", "from-acme/"), ("secret/plan.txt", "taken-back.txt")] {
        let share = json!({ "path": format!("/tenant:acme/{path}"), "allowed_tenants": ["tenant:globex"] });
        let share = store.does("acme", "POST nfs/shares", share.to_string()).await;
        let import =
            json!({ "share_ref": share["share_ref"], "target_path": format!("/tenant:globex/{target}") });
        store.does("globex", "POST nfs/imports", import.to_string()).await;
        store.told.names.insert(format!("share of {path}"), share["id"].as_str().unwrap().to_owned());
    }
    let share = &store.told.names["share of secret/plan.txt"];
    store.does("acme", &format!("DELETE nfs/shares/{share}"), "").await;
    let lab =
        r#"{"path":"/shared/lab","members":["tenant:acme","tenant:globex"],"default_permission":"editor"}"#;
    store.does("admin", "POST nfs/namespaces", lab).await;
    store.does("acme", "PUT nfs/files/shared/lab/notes.txt", "We go on tomorrow.\n").await;

    // Everything so far is in the snapshots and the backup. The rest is only in the logs.
    let backup = place.join("backup");
    let backup: BackupArgs = typed(&["--to", backup.to_str().unwrap(), "--keep", "3650d"]);
    admin::backup(backup, store.server.commands()).await.unwrap();
    store.server.roles.snapshots().await.unwrap();
    store.does("acme", "PUT nfs/files/reports/2027.txt", "It was a better year.\n").await;
    store.does("acme", "PUT nfs/files/reports/table.csv", long(200_000)).await;
    store.does("acme", "DELETE nfs/files/archive/four", "").await;
    store.does("admin", "POST nfs/tenants/initech/suspend", "").await;

    // An open invitation, and a denial in both tenants' audit logs.
    store
        .does("globex", "POST nfs/namespaces", r#"{"path":"/shared/plans","members":["tenant:acme"]}"#)
        .await;
    store.told.names.insert("invitation".to_owned(), "plans".to_owned());
    let denied = store.send("globex", "DELETE nfs/files/tenant:acme/secret/plan.txt", &[], Vec::new()).await;
    assert_eq!(denied.status, 404);
    let is_logged = async {
        while !store.asks("acme", "nfs/audit").await.to_string().contains("forbidden") {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(150), is_logged).await.unwrap();

    // Unfinished uploads.
    let upload = r#"{"path":"archive/later.bin","total_size":600000,"chunk_size":262144}"#;
    let upload = store.does("acme", "POST nfs/upload/init", upload).await;
    let upload = upload["upload_id"].as_str().unwrap().to_owned();
    store.does("acme", &format!("PUT nfs/upload/{upload}/chunk/1"), long(262_144)).await;
    store.told.names.insert("upload".to_owned(), upload);
    let headers = [("upload-complete", "?0"), ("upload-length", "11")];
    let begun = store.send("acme", "POST nfs/files/archive/notes.txt", &headers, Vec::new()).await;
    let at = begun.header("location").unwrap().split_once("/api/").unwrap().1;
    let headers = [("upload-complete", "?0"), ("upload-offset", "0"), PARTIAL];
    let come = store.send("acme", &format!("PATCH {at}"), &headers, b"hello ".to_vec()).await;
    assert_eq!(come.status, 204, "{}", come.text());
    store.told.names.insert("partial".to_owned(), at.to_owned());
}

const PARTIAL: (&str, &str) = ("content-type", "application/partial-upload");

/// Creates a fixture in `place`: a store as a killed server would leave it, and its recorded responses.
async fn make(place: &Path, engine: &str) {
    let made = tempfile::tempdir().unwrap();
    let mut store = Store::start(made.path(), engine, MADE_MS, Told::default()).await;
    fill(&mut store, made.path()).await;
    store.remember().await;
    // Copy the metadata first, so that the logs cover all of it and the volumes hold everything it
    // references.
    for part in ["data/filer", "data/master", "data/volume", "data", "backup"] {
        copy(made.path(), Path::new(part), place);
    }
    fs::write(place.join("told.json"), serde_json::to_vec_pretty(&store.told).unwrap()).unwrap();
    store.server.stop().await;
}

/// Copies a directory, skipping existing files and the engines' diagnostic logs.
fn copy(from: &Path, part: &Path, to: &Path) {
    fs::create_dir_all(to.join(part)).unwrap();
    for entry in fs::read_dir(from.join(part)).unwrap() {
        let entry = entry.unwrap();
        let path = part.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(from, &path, to);
        } else if !to.join(&path).exists() && !entry.file_name().to_string_lossy().starts_with("LOG") {
            match fs::copy(from.join(&path), to.join(&path)) {
                // The engine has deleted this obsolete file since it was listed.
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
                copied => assert!(copied.is_ok(), "{}: {copied:?}", path.display()),
            }
        }
    }
}

/// Archives a directory in a deterministic order.
fn pack(place: &Path, file: &Path) {
    let mut builder = Builder::new(zstd::Encoder::new(File::create_new(file).unwrap(), 19).unwrap());
    let mut open = vec![PathBuf::new()];
    while let Some(path) = open.pop() {
        let (is_dir, bytes) = match fs::read(place.join(&path)) {
            Ok(bytes) => (false, bytes),
            Err(_) => (true, Vec::new()),
        };
        if is_dir {
            let mut below: Vec<PathBuf> = fs::read_dir(place.join(&path))
                .unwrap()
                .map(|entry| path.join(entry.unwrap().file_name()))
                .collect();
            below.sort_by(|a, b| b.cmp(a));
            open.extend(below);
        }
        if path == Path::new("") {
            continue;
        }
        let mut header = Header::new_ustar();
        header.set_entry_type(if is_dir { EntryType::Directory } else { EntryType::Regular });
        header.set_mode(if is_dir { 0o700 } else { 0o600 });
        header.set_size(bytes.len() as u64);
        builder.append_data(&mut header, path, &bytes[..]).unwrap();
    }
    builder.into_inner().unwrap().finish().unwrap();
}

fn unpack(file: &Path, place: &Path) {
    let mut archive = Archive::new(zstd::Decoder::new(File::open(file).unwrap()).unwrap());
    for entry in archive.entries().unwrap() {
        let mut entry = entry.unwrap();
        let path = place.join(entry.path().unwrap());
        if entry.header().entry_type().is_dir() {
            fs::DirBuilder::new().mode(0o700).create(path).unwrap();
            continue;
        }
        let mut bytes = Vec::new();
        std::io::Read::read_to_end(&mut entry, &mut bytes).unwrap();
        write_private(&path, &bytes);
    }
}

/// Writes an owner-only sparse file, since logs contain much preallocated space.
fn write_private(path: &Path, bytes: &[u8]) {
    const BLOCK: usize = 64 << 10;
    let file = File::options().write(true).create_new(true).mode(0o600).open(path).unwrap();
    file.set_len(bytes.len() as u64).unwrap();
    for (number, block) in bytes.chunks(BLOCK).enumerate() {
        if block.iter().any(|byte| *byte != 0) {
            file.write_all_at(block, (number * BLOCK) as u64).unwrap();
        }
    }
}

fn told(place: &Path) -> Told {
    let mut told: Told = serde_json::from_slice(&fs::read(place.join("told.json")).unwrap()).unwrap();
    // Earlier releases wrongly listed the content of the revoked share.
    let (_, revoked) = &told.contents["acme nfs/files/secret/plan.txt"];
    let given = told.answers.get_mut("acme nfs/shares/contents?to_others=true").unwrap();
    given["contents"].as_array_mut().unwrap().retain(|content| content["content_hash"] != *revoked);
    told
}

/// Completes the unfinished uploads and exercises the other operations.
async fn goes_on(store: &Store) {
    // Repeat a request as if its response had been lost.
    store.does("acme", "PUT nfs/files/reports/2027.txt", "It was a better year.\n").await;
    let changes = "nfs/changes?after=oldest";
    assert_eq!(store.asks("acme", changes).await, store.told.answers[&format!("acme {changes}")]);

    let upload = format!("nfs/upload/{}", store.told.names["upload"]);
    for (number, bytes) in [(0, 262_144), (2, 600_000 - 2 * 262_144)] {
        store.does("acme", &format!("PUT {upload}/chunk/{number}"), long(bytes)).await;
    }
    store.does("acme", &format!("POST {upload}/complete"), "").await;
    let headers = [("upload-complete", "?1"), ("upload-offset", "6"), PARTIAL];
    let partial = format!("PATCH {}", store.told.names["partial"]);
    let ended = store.send("acme", &partial, &headers, b"world".to_vec()).await;
    assert!(ended.status < 300, "{}", ended.text());

    if let Some(name) = store.told.names.get("invitation") {
        let early = store.send("acme", &format!("PUT nfs/files/shared/{name}/f"), &[], Vec::new()).await;
        assert_eq!(early.status, 403, "{}", early.text());
        store.does("acme", &format!("POST nfs/namespaces/{name}/join"), "").await;
    }
    store.does("acme", "PUT nfs/files/new/file.txt", "new\n").await;
    store.does("acme", "PUT nfs/files/secret/new.bin", long(9 * MIB)).await;
    store.does("acme", "POST nfs/rename", r#"{"from":"reports/","to":"reports-of-then/"}"#).await;
    store.does("acme", "DELETE nfs/files/archive/?recursive=true", "").await;
    let share = &store.told.names["share of reports/"];
    store.does("acme", &format!("DELETE nfs/shares/{share}"), "").await;
    store.does("admin", "POST nfs/tenants/initech/resume", "").await;
    has_gone_on(store).await;
}

async fn has_gone_on(store: &Store) {
    let of = |bytes: &[u8]| hex::encode(Sha256::digest(bytes));
    for (who, route, status, bytes) in [
        ("acme", "nfs/files/new/file.txt", 200, b"new\n".to_vec()),
        ("acme", "nfs/files/secret/new.bin", 200, long(9 * MIB)),
        ("acme", "nfs/files/reports-of-then/2026.txt", 200, b"It was a good year.\n".to_vec()),
        ("acme", "nfs/files/archive/notes.txt", 404, Vec::new()),
        ("globex", "nfs/files/from-acme/2026.txt", 410, Vec::new()),
        ("globex", "nfs/files/shared/lab/notes.txt", 200, b"We go on tomorrow.\n".to_vec()),
        ("initech", "nfs/files/nothing", 404, Vec::new()),
    ] {
        assert_eq!(store.content(who, route).await, (status, of(&bytes)), "{who} {route}");
    }
}

/// Runs all checks on a store written by an earlier version.
async fn open(packed: &Path, engine: &str) {
    // Open it once shortly after its creation and once years later.
    for now_ms in [MADE_MS + 60_000, MADE_MS + 3_000 * DAY_MS] {
        let place = tempfile::tempdir().unwrap();
        unpack(packed, place.path());
        let store = Store::start(place.path(), engine, now_ms, told(place.path())).await;
        store.is_as_it_was().await;
        goes_on(&store).await;
        let verified = admin::audit_verify(None, Vec::new(), store.server.commands()).await.unwrap();
        assert_eq!(verified, Exit::Ok);
        store.server.stop().await;
        let store = Store::start(place.path(), engine, now_ms + DAY_MS, told(place.path())).await;
        has_gone_on(&store).await;
        store.server.stop().await;
    }
    // Restore from the backup.
    let place = tempfile::tempdir().unwrap();
    unpack(packed, place.path());
    let (data, backup) = (place.path().join("data"), place.path().join("backup"));
    fs::remove_dir_all(data.join("filer")).unwrap();
    let [data, backup] = [&data, &backup].map(|path| path.to_str().unwrap());
    let restore: RestoreArgs = typed(&["--from", backup, "--dir", data, "--path-index-mode", engine]);
    let random = SystemRandom::shared().unwrap();
    offline::restore(&restore, Output::new(true), &random, &ClockFrom::at(MADE_MS + DAY_MS)).unwrap();
    let store = Store::start(place.path(), engine, MADE_MS + DAY_MS, told(place.path())).await;
    store.reads_as_it_did(|call| !call.contains("2027") && !call.contains("table")).await;
    store.server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_released_store_opens_and_goes_on() {
    let mut found = 0;
    for entry in fs::read_dir(fixtures()).unwrap() {
        let name = entry.unwrap().file_name().into_string().unwrap();
        let Some(name) = name.strip_suffix(".tar.zst") else { continue };
        let engine = name.rsplit('-').next().unwrap();
        open(&fixtures().join(format!("{name}.tar.zst")), engine).await;
        found += 1;
    }
    assert!(found >= ENGINES.len(), "{found}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_of_today_can_be_kept_for_later_versions() {
    let name = |engine: &str| format!("{NEWEST}-{engine}.tar.zst");
    if let Some(kept) = std::env::var_os("HAY_FIXTURE").map(PathBuf::from) {
        for engine in ENGINES {
            let place = tempfile::tempdir().unwrap();
            make(place.path(), engine).await;
            pack(place.path(), &kept.join(name(engine)));
        }
        return;
    }
    let (place, packed) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    make(place.path(), ENGINES[0]).await;
    let packed = packed.path().join(name(ENGINES[0]));
    pack(place.path(), &packed);
    open(&packed, ENGINES[0]).await;
}
