//! `hay put`, `hay get --preserve` and `hay cp --no-clobber`.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use reqwest::Method;
use serde_json::{Value, json};

use crate::harness::{
    Api, CommandOutput, Pattern, Server, StartOptions, etag_of, free_address, hay, s3_send, seed,
    shared_server,
};

const MIB: usize = 1 << 20;
/// 2020-01-01, with nanoseconds that a float cannot hold.
const OLD: Duration = Duration::new(1_577_836_800, 123_456_789);

/// A server and a local directory.
struct Fixture {
    server: Arc<Server>,
    api: Api,
    dir: tempfile::TempDir,
}

impl Fixture {
    fn on(server: Arc<Server>) -> Self {
        Self { api: server.api(), server, dir: tempfile::tempdir().unwrap() }
    }

    /// Uses a new tenant of the shared server.
    fn tenant(name: &str) -> Self {
        let mut fixture = Self::on(shared_server());
        fixture.run(&format!("tenant create {name}")).ok();
        let token = fixture.run(&format!("key create {name} first")).ok().text();
        fixture.api = fixture.api.with_token(Some(token.trim()));
        fixture
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn write(&self, name: &str, bytes: impl AsRef<[u8]>) {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), bytes).unwrap();
    }

    /// Runs `hay`. A word that starts with `@` is a path in the local directory.
    fn run(&self, line: &str) -> CommandOutput {
        let expand = |word: &str| {
            word.strip_prefix('@')
                .map_or_else(|| word.to_owned(), |name| self.path(name).display().to_string())
        };
        let words: Vec<String> = line.split(' ').map(expand).collect();
        let args: Vec<&str> = words.iter().map(String::as_str).collect();
        hay(&args, &[("HAY_SERVER", &self.server.url()), ("HAY_TOKEN", self.api.token().unwrap())])
    }

    fn json(&self, line: &str) -> Value {
        self.run(&format!("{line} --json")).ok().json()
    }

    /// Runs a `put` of many files and returns how many were sent and how many were unchanged.
    fn counts(&self, line: &str) -> (u64, u64) {
        let summary = self.json(line);
        (summary["files"].as_u64().unwrap(), summary["skipped"]["unchanged"].as_u64().unwrap())
    }
}

fn set_attributes(path: &Path, mode: u32) {
    File::open(path).unwrap().set_modified(UNIX_EPOCH + OLD).unwrap();
    fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
}

fn attributes(path: &Path) -> (u32, Duration) {
    let metadata = fs::metadata(path).unwrap();
    (metadata.mode() & 0o7777, metadata.modified().unwrap().duration_since(UNIX_EPOCH).unwrap())
}

#[tokio::test]
async fn repeated_put_skips_unchanged_files() {
    let f = Fixture::tenant("put-repeated");
    // The directory `a` sorts between `a.txt` and `a0` in a listing, but before both by its name.
    for name in ["a-b", "a.txt", "a/b", "a/c/d", "a0", "é", "z"] {
        f.write(&format!("tree/{name}"), name);
    }
    assert_eq!(f.counts("put -r @tree /tree"), (7, 0));
    let listing = f.json("ls -r /tree");
    assert_eq!(f.counts("put -r @tree /tree"), (0, 7));
    assert!(f.run("put -r @tree /tree").ok().text().contains("7 unchanged files skipped"));
    assert_eq!(f.json("put @tree/a.txt /tree/")["unchanged"], true);
    assert!(f.run("put @tree/a.txt /tree/").ok().text().contains("unchanged"));
    assert_eq!(f.json("ls -r /tree"), listing, "the dates are the same");

    // Other content of the same size, another type, and other metadata.
    f.write("tree/a/b", "xyz");
    f.api.put_with("tree/a.txt", &[("content-type", "text/csv")], "a.txt").await.ok();
    f.api.put_with("tree/z", &[("x-haystore-meta-label", "x")], "z").await.ok();
    assert_eq!(f.counts("put -r @tree /tree"), (3, 4));
    assert_eq!(f.api.get("tree/a/b").await.text(), "xyz");
    assert_eq!(f.counts("put -r --force @tree /tree"), (7, 0));
    assert_eq!(f.json("put --force @tree/z /tree/z")["unchanged"], false);
    f.run("put --append @tree/z /tree/z").ok();
    assert_eq!(f.api.get("tree/z").await.text(), "zz");

    // The first file is at the start of a directory, and the listing starts there.
    f.write("part/a/b", "xyz");
    assert_eq!(f.counts("put -r @part /tree"), (0, 1));
}

/// Uploads `parts` as one S3 object.
fn s3_multipart(key: &Value, url: &str, parts: &[&[u8]]) {
    let send = |method: &str, query: &str, body: &[u8]| s3_send(key, method, &format!("{url}?{query}"), body);
    let between = |text: &str, start: &str, end: &str| {
        text.split_once(start).unwrap().1.split_once(end).unwrap().0.to_owned()
    };
    let id = between(&send("POST", "uploads=", b""), "<UploadId>", "<");
    let mut list = String::new();
    for (number, part) in (1..).zip(parts) {
        let etag = between(&send("PUT", &format!("partNumber={number}&uploadId={id}"), part), "etag: ", "\r");
        list += &format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>");
    }
    send(
        "POST",
        &format!("uploadId={id}"),
        format!("<CompleteMultipartUpload>{list}</CompleteMultipartUpload>").as_bytes(),
    );
}

#[tokio::test]
async fn put_recognises_files_however_they_are_chunked_and_lists_once() {
    let keys = tempfile::tempdir().unwrap();
    let (key_file, s3) = (keys.path().join("master.key").display().to_string(), free_address());
    hay(&["encryption", "new-master-key", &key_file], &[]).ok();
    let args = vec![format!("--master-key-file={key_file}"), format!("--s3={s3}")];
    let f = Fixture::on(Arc::new(Server::start_with(StartOptions { args, ..StartOptions::default() })));
    f.run("mkdir /fixed /content /secret /parts").ok();
    f.run("chunking set /content content").ok();
    f.run("encryption set /secret tenant").ok();
    let mut bytes = Pattern::new(seed(), 9 * MIB as u64).bytes();
    f.write("large/file", &bytes);
    for directory in ["fixed", "content", "secret"] {
        assert_eq!(f.counts(&format!("put -r @large /{directory}")), (1, 0));
    }
    let key = f.json("key create default s3");
    s3_multipart(&key, &format!("http://{s3}/parts/file"), &[&bytes[..5 * MIB], &bytes[5 * MIB..]]);
    assert_ne!(f.api.head("content/file").await.etag(), etag_of(&bytes));
    for directory in ["fixed", "content", "secret", "parts"] {
        assert_eq!(f.counts(&format!("put -r @large /{directory}")), (0, 1), "{directory}");
    }
    // A file that was stored before its directory's policy is not skipped silently.
    f.write("outer/later/a", "plaintext");
    f.run("put -r @outer /outer").ok();
    assert_eq!(f.run("put -r @outer /outer").ok().stderr, "");
    f.run("encryption set /outer/later tenant").ok();
    for line in
        ["put -r @outer /outer", "put -r @outer/later /outer/later", "put @outer/later/a /outer/later/"]
    {
        assert!(f.run(line).ok().stderr.contains("--force"), "{line}");
    }
    assert_eq!(f.run("put -r --force @outer /outer").ok().stderr, "");
    assert_eq!(f.run("put -r @large /fixed").ok().stderr, "");

    *bytes.last_mut().unwrap() ^= 1;
    f.write("large/file", &bytes);
    assert_eq!(f.json("put @large/file /parts/")["unchanged"], false);

    // A file that would fit in one chunk may have several.
    f.write("medium", &bytes[..7 * MIB]);
    f.run("put @medium /content/").ok();
    assert_eq!(f.json("put @medium /content/")["unchanged"], true);

    // The S3 port also keeps a page that `hay put` stored from running.
    f.write("page.svg", "<svg/>");
    f.run("put @page.svg /parts/").ok();
    let page = s3_send(&key, "GET", &format!("http://{s3}/parts/page.svg"), b"");
    assert!(page.contains("image/svg+xml") && page.contains("content-security-policy: sandbox"), "{page}");

    (0..40).for_each(|n| f.write(&format!("many/{}/{n}", n % 4), n.to_string()));
    f.run("put -r @many /many").ok();
    let requests = || f.server.metrics().sum("hay_http_requests_total");
    let before = requests();
    assert_eq!(f.counts("put -r @many /many"), (0, 40));
    let count = requests() - before;
    assert!(count <= 4.0, "{count} requests, including those for the policy and the metrics");
}

#[tokio::test]
async fn preserve_restores_mode_and_time_but_no_special_bits() {
    let f = Fixture::tenant("put-preserve");
    f.write("tree/run.sh", "true");
    f.write("tree/sub/large", Pattern::new(seed(), 8 * MIB as u64 + 1).bytes());
    set_attributes(&f.path("tree/run.sh"), 0o755);
    set_attributes(&f.path("tree/sub/large"), 0o440);
    assert_eq!(f.counts("put -r --preserve @tree /tree"), (2, 0));
    assert_eq!(f.counts("put -r --preserve @tree /tree"), (0, 2));
    let metadata = json!({ "mode": "0100755", "mtime": "1577836800.123456789" });
    assert_eq!(f.json("stat /tree/run.sh")["metadata"], metadata);
    f.run("get -r --preserve /tree @copy").ok();
    assert_eq!(attributes(&f.path("copy/run.sh")), (0o755, OLD));
    assert_eq!(attributes(&f.path("copy/sub/large")), (0o440, OLD));

    // Only the flag restores them, also if the content is already there.
    f.run("get /tree/run.sh @plain").ok();
    assert!(matches!(attributes(&f.path("plain")), (mode, time) if mode & 0o111 == 0 && time > OLD));
    f.run("get --preserve /tree/run.sh @plain").ok();
    assert_eq!(attributes(&f.path("plain")), (0o755, OLD));
    set_attributes(&f.path("tree/run.sh"), 0o700);
    assert_eq!(f.counts("put -r --preserve @tree /tree"), (1, 1));

    // This also replaces a read-only file.
    let headers =
        [("x-haystore-meta-mode", "107755"), ("x-haystore-meta-mtime", "2020-01-01T00:00:00.123456789Z")];
    f.api.put_with("setuid", &headers, "new").await.ok();
    f.run("get --preserve /setuid @copy/sub/large").ok();
    assert_eq!(attributes(&f.path("copy/sub/large")), (0o755, OLD));
    assert_eq!(fs::read(f.path("copy/sub/large")).unwrap(), b"new");

    // Without stored attributes, the time is that of the upload.
    f.api.put("bare", "new").await.ok();
    f.run("get --preserve /bare @copy/sub/large").ok();
    assert!(matches!(attributes(&f.path("copy/sub/large")), (0o755, time) if time > OLD));
    f.run("put --preserve - /stream").assert_fails_with(&["omit --preserve"]);
    f.run("get --preserve /bare -").assert_fails_with(&["omit --preserve"]);
}

#[tokio::test]
async fn resumed_upload_gets_the_current_attributes() {
    let f = Fixture::tenant("put-resumed");
    File::create(f.path("zeros.iso")).unwrap().set_len(64 * MIB as u64).unwrap();
    set_attributes(&f.path("zeros.iso"), 0o640);
    let start = json!({ "path": "zeros.iso", "total_size": 64 * MIB, "chunk_size": 8 * MIB, "metadata": { "old": "x" } });
    let started = f.api.send(Method::POST, "/api/nfs/upload/init", &[], start.to_string()).await.ok().json();
    let chunk = format!("/api/nfs/upload/{}/chunk/0", started["upload_id"].as_str().unwrap());
    f.api.send(Method::PUT, &chunk, &[], vec![0; 8 * MIB]).await.ok();
    f.run("put --preserve @zeros.iso /").ok();
    assert_eq!(f.json("upload list")["uploads"], json!([]));
    assert_eq!(
        f.json("stat /zeros.iso")["metadata"],
        json!({ "mode": "0100640", "mtime": "1577836800.123456789" })
    );
}

#[tokio::test]
async fn content_type_is_guessed_and_pages_stay_sandboxed() {
    let f = Fixture::tenant("put-types");
    let types = [
        ("a.HTML", "text/html"),
        ("b.svg", "image/svg+xml"),
        ("c.Jpg", "image/jpeg"),
        ("d", "application/octet-stream"),
    ];
    for (name, _) in types {
        f.write(&format!("site/{name}"), "<script>alert(1)</script>");
    }
    f.run("put -r @site /").ok();
    f.run("put @site/c.Jpg /photo").ok();
    f.run("put @site/c.Jpg /e.png").ok();
    f.run("put - /f.json").ok();
    f.run("put @site/a.HTML --content-type text/plain /g.html").ok();
    let more = [
        ("photo", "image/jpeg"),
        ("e.png", "image/png"),
        ("f.json", "application/json"),
        ("g.html", "text/plain"),
    ];
    for (name, expected) in types.into_iter().chain(more) {
        let response = f.api.get(name).await.ok();
        let headers = ["content-type", "content-security-policy", "x-content-type-options"]
            .map(|name| response.header(name));
        assert_eq!(headers, [Some(expected), Some("sandbox"), Some("nosniff")], "{name}");
    }
}

#[tokio::test]
async fn several_sources_keep_their_names_and_are_checked_first() {
    let f = Fixture::tenant("put-several");
    for name in ["a", "b", "dir/a"] {
        f.write(name, name);
    }
    f.run("put @b @a @dir/a /docs/").assert_fails_with(&["would both be stored as /docs/a"]);
    f.run("put @a @missing /docs/").assert_fails_with(&["missing"]);
    f.run("put @a @dir /docs/").assert_fails_with(&["use -r"]);
    f.run("put @a - /docs/").assert_fails_with(&["separately"]);
    f.run("put --append @a @b /docs/").assert_fails_with(&["one source"]);
    f.run("put @a @b /docs").assert_fails_with(&["not a directory"]);
    assert_eq!(f.json("ls /")["entries"], json!([]));

    assert_eq!(f.counts("put @a @b /docs/"), (2, 0));
    assert_eq!(f.counts("put @a @b -r @dir /docs"), (1, 2));
    for name in ["a", "b", "dir/a"] {
        assert_eq!(f.api.get(&format!("docs/{name}")).await.text(), name);
    }
}

#[tokio::test]
async fn no_clobber_keeps_existing_files() {
    let f = Fixture::tenant("put-no-clobber");
    for (path, text) in [("from/a", "new"), ("from/sub/b", "new"), ("to/a", "old")] {
        f.api.put(path, text).await.ok();
    }
    assert!(f.run("cp --no-clobber /from/a /to/").ok().text().contains("exists, skipped"));
    assert_eq!(f.json("cp -n /from/a /to/a")["copied"], false);
    assert_eq!(f.json("cp --no-clobber /from/a /to/c")["copied"], true);
    let summary = f.json("cp -r --no-clobber /from /to");
    assert_eq!((&summary["files"], &summary["skipped"]["existing"]), (&json!(1), &json!(1)));
    for (path, text) in [("to/a", "old"), ("to/c", "new"), ("to/sub/b", "new")] {
        assert_eq!(f.api.get(path).await.text(), text);
    }
    f.run("cp /from/a /to/a").ok();
    assert_eq!(f.api.get("to/a").await.text(), "new");
}
