//! Change-feed readers miss and repeat nothing, whichever process is killed.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, OpenOptions};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use reqwest::Method;
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use crate::harness::{
    Api, Cluster, Topology, etag_of, eventually, hay, hay_binary, load_permit, seed, shared_server, test_size,
};

const FEED_TIMEOUT: Duration = Duration::from_secs(180);

async fn fetch_changes(api: &Api, query: &str) -> Value {
    api.send(Method::GET, &format!("/api/nfs/changes?{query}"), &[], "").await.ok().json()
}

fn text<'v>(change: &'v Value, field: &str) -> &'v str {
    change[field].as_str().unwrap_or_else(|| panic!("no {field} in {change}"))
}

/// Returns all changes after a cursor, in feed order.
async fn changes_after(api: &Api, after: &str) -> Vec<Value> {
    let (mut all, mut after) = (Vec::new(), after.to_owned());
    loop {
        let page = fetch_changes(api, &format!("limit=100&after={after}")).await;
        all.extend(page["changes"].as_array().unwrap().iter().cloned());
        text(&page, "next").clone_into(&mut after);
        if page["more"] == false {
            return all;
        }
    }
}

/// A `hay watch` process that writes to a file and is restarted from the cursor of its last complete line.
struct Follower {
    output_file: PathBuf,
    start_cursor: String,
    environment: [(&'static str, String); 2],
    child: Child,
}

impl Follower {
    fn start(dir: &Path, start_cursor: &str, environment: [(&'static str, String); 2]) -> Self {
        let output_file = dir.join("changes.jsonl");
        let child = spawn(&output_file, start_cursor, &environment);
        Self { output_file, start_cursor: start_cursor.to_owned(), environment, child }
    }

    /// Parses the complete lines, ignoring a truncated last one.
    fn received_changes(&self) -> Vec<Value> {
        let text = std::fs::read_to_string(&self.output_file).unwrap();
        let complete_len = text.rfind('\n').map_or(0, |end| end + 1);
        text[..complete_len].lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    fn kill(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }

    fn kill_and_resume(&mut self) {
        self.kill();
        let received_changes = self.received_changes();
        let text = std::fs::read(&self.output_file).unwrap();
        let complete_len = text.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
        OpenOptions::new().write(true).open(&self.output_file).unwrap().set_len(complete_len as u64).unwrap();
        let after =
            received_changes.last().map_or(self.start_cursor.as_str(), |last| self::text(last, "cursor"));
        self.child = spawn(&self.output_file, after, &self.environment);
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn spawn(output_file: &Path, after: &str, environment: &[(&'static str, String)]) -> Child {
    let out: File = OpenOptions::new().create(true).append(true).open(output_file).unwrap();
    let environment = environment.iter().map(|(name, value)| (*name, value.as_str()));
    Command::new(hay_binary())
        .args(["watch", "--json", "--after", after])
        .envs(environment)
        .stdin(Stdio::null())
        .stdout(out)
        .stderr(Stdio::null())
        .spawn()
        .unwrap()
}

/// Writes, renames and deletes files in the writer's own directory. Returns the ETags of the acknowledged
/// writes and of all attempted ones. Every content is unique.
async fn write(api: Api, number: u64, seed: u64, stop: Arc<AtomicBool>) -> (Vec<String>, BTreeSet<String>) {
    let mut random = StdRng::seed_from_u64(seed);
    let (mut acknowledged, mut attempted) = (Vec::new(), BTreeSet::new());
    for count in 0u64.. {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        let path = format!("w{number}/{}/f{}", random.random_range(0..3), random.random_range(0..6));
        match random.random_range(0..8) {
            0 => drop(api.try_delete(&path).await),
            1 => {
                let names = [0, 1].map(|_| format!("w{number}/{}/", random.random_range(0..4)));
                let body = json!({ "from": names[0], "to": names[1] }).to_string();
                drop(api.try_send(Method::POST, "/api/nfs/rename", &[], body).await);
            }
            _ => {
                let content = format!("content {count} of writer {number}, seed {seed}");
                let etag = etag_of(content.as_bytes());
                attempted.insert(etag.clone());
                match api.try_put(&path, content).await {
                    Ok(response) if response.is_success() => acknowledged.push(etag),
                    // Back off, because a dead gateway refuses connections immediately.
                    _ => tokio::time::sleep(Duration::from_millis(20)).await,
                }
            }
        }
    }
    (acknowledged, attempted)
}

/// Replays the changes into a map of paths to ETags, comparable to a listing.
fn replay(changes: &[Value]) -> BTreeMap<String, Value> {
    let mut tree: BTreeMap<String, Value> = BTreeMap::new();
    for change in changes {
        let path = text(change, "path").to_owned();
        let is_below = |entry: &str, prefix: &str| {
            entry == prefix || (prefix.ends_with('/') && entry.starts_with(prefix))
        };
        match text(change, "change") {
            "created" | "replaced" => drop(tree.insert(path, change["etag"].clone())),
            "removed" => tree.retain(|entry, _| !is_below(entry, &path)),
            "renamed" => {
                let from = text(change, "from");
                tree.remove(&path);
                let moved: Vec<String> = tree.keys().filter(|entry| is_below(entry, from)).cloned().collect();
                for old in moved {
                    let etag = tree.remove(&old).unwrap();
                    tree.insert(path.clone() + &old[from.len()..], etag);
                }
            }
            other => panic!("{other}: {change}"),
        }
    }
    tree
}

async fn list_etags(api: &Api) -> BTreeMap<String, Value> {
    let (mut all, mut after) = (BTreeMap::new(), String::new());
    loop {
        let page = api.list_page("", &format!("recursive=true&limit=1000{after}")).await.ok().json();
        for entry in page["entries"].as_array().unwrap() {
            all.insert(text(entry, "path").to_owned(), entry["etag"].clone());
        }
        match page["next"].as_str() {
            Some(next) => after = format!("&after={next}"),
            None => return all,
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn feed_killed_readers_miss_and_repeat_nothing() {
    let _permit = load_permit().await;
    let (rounds, seed) = (test_size("HAY_ROUNDS", 8, 100), seed());
    let mut random = StdRng::seed_from_u64(seed);
    let mut cluster = Cluster::start(Topology::FILERS).await;
    let api = cluster.api(0);
    let start = text(&fetch_changes(&api, "").await, "next").to_owned();
    assert!(list_etags(&api).await.is_empty(), "the tree must start empty");
    let dir = tempfile::tempdir().unwrap();
    let mut follower = Follower::start(dir.path(), &start, cluster.environment());
    let stop = Arc::new(AtomicBool::new(false));
    let writers: Vec<JoinHandle<_>> = (0..4)
        .map(|n| tokio::spawn(write(cluster.api(n as usize), n, seed.wrapping_add(n), stop.clone())))
        .collect();
    for round in 0..rounds {
        tokio::time::sleep(Duration::from_millis(random.random_range(50..1_500))).await;
        follower.kill_and_resume();
        // In every other round, also kill a filer or the reader's gateway.
        if round % 2 == 0 {
            let victim = ["filer-1", "filer-2", "filer-3", "gateway-1"][random.random_range(0..4)];
            cluster.process(victim).kill();
            tokio::time::sleep(Duration::from_millis(random.random_range(0..500))).await;
            cluster.start_one(victim);
            cluster.wait_process_ready(victim).await;
        }
    }
    stop.store(true, Ordering::Relaxed);
    let (mut acknowledged, mut attempted) = (Vec::new(), BTreeSet::new());
    for writer in writers {
        let (writer_acknowledged, writer_attempted) = writer.await.unwrap();
        acknowledged.extend(writer_acknowledged);
        attempted.extend(writer_attempted);
    }
    cluster.wait_ready().await;
    api.put("the-end", "").await.ok();
    eventually("the last change is seen", FEED_TIMEOUT, || match follower.received_changes().last() {
        Some(last) if last["path"] == "the-end" => Ok(()),
        last => Err(format!("{last:?}")),
    });
    follower.kill();
    let received_changes = follower.received_changes();

    let context = format!("seed {seed}");
    assert_eq!(
        received_changes,
        changes_after(&api, &start).await,
        "each change must appear once, in order; {context}"
    );
    assert_eq!(replay(&received_changes), list_etags(&api).await, "{context}");
    let mut reported: BTreeMap<&str, u32> = BTreeMap::new();
    for change in
        received_changes.iter().filter(|change| ["created", "replaced"].contains(&text(change, "change")))
    {
        if let Some(etag) = change["etag"].as_str().filter(|etag| attempted.contains(*etag)) {
            *reported.entry(etag).or_default() += 1;
        }
    }
    assert!(reported.values().all(|times| *times == 1), "a put appears twice in the feed; {context}");
    let missed = acknowledged.iter().find(|etag| !reported.contains_key(etag.as_str()));
    assert_eq!(missed, None, "an acknowledged put is missing from the feed; {context}");
    println!(
        "{} changes, {} acknowledged puts, {rounds} readers killed; {context}",
        received_changes.len(),
        acknowledged.len()
    );
    assert!(acknowledged.len() > 50);
}

#[tokio::test]
async fn feed_supports_prefixes_cursors_and_long_polls() {
    let server = shared_server();
    let run = |args: &[&str]| hay(args, &[("HAY_CREDENTIALS", server.credentials().to_str().unwrap())]);
    run(&["tenant", "create", "watched"]).ok();
    let token = run(&["key", "create", "watched", "key"]).ok().text().trim().to_owned();
    let api = server.api().with_token(Some(&token));
    let start = text(&fetch_changes(&api, "").await, "next").to_owned();
    api.put("a/b c", "one").await.ok();
    api.put("a/b c", "two").await.ok();
    api.put("d", "three").await.ok();
    let changes = fetch_changes(&api, &format!("after={start}&prefix=a/")).await;
    let reported: Vec<(&str, &str)> = changes["changes"]
        .as_array()
        .unwrap()
        .iter()
        .map(|change| (text(change, "change"), text(change, "path")))
        .collect();
    assert_eq!(reported, [("created", "a/"), ("created", "a/b c"), ("replaced", "a/b c")]);
    assert_eq!(changes["changes"][2]["etag"], api.head("a/b c").await.etag());
    // A long poll returns when a change arrives.
    let next = text(&changes, "next").to_owned();
    let query = format!("after={next}&prefix=a/&wait=60");
    let (long_poll, put) = tokio::join!(fetch_changes(&api, &query), api.put("a/late", ""));
    put.ok();
    assert_eq!(long_poll["changes"][0]["path"], "a/late");

    // Administrators can watch any tree, and other callers only their own.
    let admin = server.api();
    let other_tree = fetch_changes(&admin, "after=oldest&limit=1&prefix=tenant:watched/d").await;
    assert_eq!(
        (&other_tree["changes"][0]["path"], &other_tree["more"]),
        (&json!("tenant:watched/d"), &json!(true))
    );
    let path = "/api/nfs/changes?prefix=tenant:default/";
    api.send(Method::GET, path, &[], "").await.refused(404, "not_found");
    let path = format!("/api/nfs/changes?after={start}");
    admin.send(Method::GET, &path, &[], "").await.refused(410, "changes_gone");
    for invalid_query in ["after=x", "wait=61", "limit=0"] {
        let path = format!("/api/nfs/changes?{invalid_query}");
        api.send(Method::GET, &path, &[], "").await.refused(400, "invalid_argument");
    }
    run(&["watch", "--after", &start]).assert_fails_with(&["list the tree again"]);
}
