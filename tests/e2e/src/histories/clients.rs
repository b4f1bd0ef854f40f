//! Clients that write, delete, stat and list through several gateways, and record each reply with its timing.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use reqwest::Method;
use tokio::task::JoinHandle;

use super::checker::{Seen, check};
use super::directory::{Directory, Step, Tag};
use crate::harness::{Answer, Api, encode_path, etag_of};

/// More clients than directories, so that they contend.
const CLIENTS: u64 = 8;
const DIRECTORIES: u32 = 3;
const NAMES: u8 = 3;

/// State shared by the clients of one run.
struct Stage {
    /// A logical clock that ticks at each call and each reply.
    clock: AtomicU64,
    stop: AtomicBool,
    changes: AtomicU64,
    /// Content tags by ETag.
    tags: Mutex<BTreeMap<String, Tag>>,
}

/// One client's observations, each with the number of its directory.
type Notes = Vec<(u32, Seen<Step>)>;

/// A running workload, confined to one directory tree.
pub struct Clients {
    stage: Arc<Stage>,
    running: Vec<JoinHandle<Notes>>,
}

impl Clients {
    /// `top` must be empty or absent.
    pub fn start(servers: &[Api], top: &str, seed: u64) -> Self {
        let stage = Arc::new(Stage {
            clock: AtomicU64::new(1),
            stop: AtomicBool::new(false),
            changes: AtomicU64::new(0),
            tags: Mutex::default(),
        });
        let running = (0..CLIENTS).map(|number| {
            let client = Client {
                api: servers[number as usize % servers.len()].clone(),
                stage: stage.clone(),
                top: top.to_owned(),
                random: StdRng::seed_from_u64(seed.wrapping_add(number)),
                next_tag: number as Tag * (Tag::MAX / CLIENTS as Tag),
            };
            tokio::spawn(client.run())
        });
        Self { running: running.collect(), stage }
    }

    /// The number of changes acknowledged so far.
    pub fn changes(&self) -> u64 {
        self.stage.changes.load(Ordering::SeqCst)
    }

    /// Stops the clients and asserts that each directory's history is linearizable. Returns the number of
    /// answered operations.
    pub async fn stop(self, when: &str) -> usize {
        self.stage.stop.store(true, Ordering::SeqCst);
        let mut histories: BTreeMap<u32, Vec<Seen<Step>>> = BTreeMap::new();
        for client in self.running {
            for (directory, seen) in client.await.expect("a client saw what it should not have seen") {
                histories.entry(directory).or_default().push(seen);
            }
        }
        let answered = histories.values().flatten().filter(|seen| seen.ended.is_some()).count();
        for (directory, history) in histories {
            check::<Directory>(BTreeMap::new(), history)
                .unwrap_or_else(|why| panic!("{when}: directory {directory} is not linearizable: {why}"));
        }
        answered
    }
}

struct Client {
    api: Api,
    stage: Arc<Stage>,
    top: String,
    random: StdRng,
    next_tag: Tag,
}

impl Client {
    async fn run(mut self) -> Notes {
        let mut history = Vec::new();
        // The last content seen under each name, so that conditional writes can succeed.
        let mut known: BTreeMap<(u32, u8), Option<Tag>> = BTreeMap::new();
        while !self.stage.stop.load(Ordering::SeqCst) {
            let at = (self.random.random_range(0..DIRECTORIES), self.random.random_range(0..NAMES));
            let began = self.tick();
            let Some(step) = self.act(at, known.get(&at).copied().flatten()).await else { continue };
            let ended = step.is_answered().then(|| self.tick());
            match &step {
                Step::Put { tag, .. } | Step::PutIf { tag, done: Some(true), .. } => {
                    known.insert(at, Some(*tag))
                }
                Step::Look { found, .. } => known.insert(at, *found),
                _ => None,
            };
            if ended.is_some() && step.is_change() {
                self.stage.changes.fetch_add(1, Ordering::SeqCst);
            }
            history.push((at.0, Seen { began, ended, step }));
        }
        history
    }

    fn tick(&self) -> u64 {
        self.stage.clock.fetch_add(1, Ordering::SeqCst)
    }

    /// Performs one random operation. Returns `None` for an unanswered read, which carries no information.
    async fn act(&mut self, (directory, name): (u32, u8), known: Option<Tag>) -> Option<Step> {
        let path = format!("{}/d{directory}/f{name}", self.top);
        match self.random.random_range(0..11) {
            0..3 => {
                let (tag, body) = self.content();
                let status = self.change(Method::PUT, &path, &[], body).await;
                let created = status.map(|status| match status {
                    201 => true,
                    200 => false,
                    other => panic!("a put of {path} answers {other}"),
                });
                Some(Step::Put { name, tag, created })
            }
            3..5 => {
                let (tag, body) = self.content();
                let expected = known.map(|tag| (tag, etag_of(&bytes_of(tag))));
                let condition = match &expected {
                    Some((_, etag)) => ("if-match", etag.as_str()),
                    None => ("if-none-match", "*"),
                };
                let status = self.change(Method::PUT, &path, &[condition], body).await;
                let done = status.map(|status| match status {
                    200 | 201 => true,
                    412 => false,
                    other => panic!("a conditional put of {path} answers {other}"),
                });
                Some(Step::PutIf { name, tag, expected: expected.map(|(tag, _)| tag), done })
            }
            5 => {
                let status = self.change(Method::DELETE, &path, &[], String::new()).await;
                let found = status.map(|status| match status {
                    204 => true,
                    404 => false,
                    other => panic!("a delete of {path} answers {other}"),
                });
                Some(Step::Delete { name, found })
            }
            6..9 => {
                let answer = self.ask(Method::HEAD, &format!("files/{}", encode_path(&path))).await?;
                let found = match answer.status {
                    200 => Some(self.tag(&answer.etag())),
                    404 => None,
                    other => panic!("a look at {path} answers {other}"),
                };
                Some(Step::Look { name, found })
            }
            9 => {
                let to = (name + 1 + self.random.random_range(0..NAMES - 1)) % NAMES;
                let found = self.rename(&path, &format!("{}/d{directory}/f{to}", self.top)).await;
                Some(Step::Rename { from: name, to, found })
            }
            _ => self.list(&format!("{}/d{directory}", self.top)).await.map(Step::List),
        }
    }

    /// Returns whether the source file existed, or `None` if the outcome is unknown.
    async fn rename(&self, from: &str, to: &str) -> Option<bool> {
        let body = serde_json::json!({ "from": from, "to": to, "replace": true }).to_string();
        let answer = self.api.try_send(Method::POST, "/api/nfs/rename", &[], body).await.ok()?;
        match answer.status {
            200 => Some(true),
            404 => Some(false),
            500.. => None,
            other => panic!("a rename of {from} to {to} answers {other}: {}", answer.text()),
        }
    }

    async fn list(&self, directory: &str) -> Option<BTreeMap<u8, Tag>> {
        let answer = self.ask(Method::GET, &format!("list/{}", encode_path(directory))).await?;
        if answer.status == 404 {
            return Some(BTreeMap::new());
        }
        let page = answer.ok().json();
        let entries = page["entries"].as_array().expect("entries is a list");
        let file = |entry: &serde_json::Value| {
            let name = entry["name"].as_str().and_then(|name| name.strip_prefix('f')?.parse().ok());
            (name.expect("a name of this load"), self.tag(entry["etag"].as_str().expect("a file has a tag")))
        };
        Some(entries.iter().map(file).collect())
    }

    /// Generates a unique content.
    fn content(&mut self) -> (Tag, String) {
        self.next_tag += 1;
        let body = bytes_of(self.next_tag);
        self.stage.tags.lock().unwrap().insert(etag_of(&body), self.next_tag);
        (self.next_tag, String::from_utf8(body).expect("it is a number"))
    }

    fn tag(&self, etag: &str) -> Tag {
        let tag = self.stage.tags.lock().unwrap().get(etag).copied();
        tag.unwrap_or_else(|| panic!("nobody has written what has the tag {etag}"))
    }

    /// Returns the HTTP status of a change, or `None` if the outcome is unknown.
    async fn change(
        &self,
        method: Method,
        path: &str,
        headers: &[(&str, &str)],
        body: String,
    ) -> Option<u16> {
        let route = format!("/api/nfs/files/{}", encode_path(path));
        let answer = self.api.try_send(method, &route, headers, body).await.ok()?;
        (answer.status < 500).then_some(answer.status)
    }

    async fn ask(&self, method: Method, route: &str) -> Option<Answer> {
        let answer = self.api.try_send(method, &format!("/api/nfs/{route}"), &[], "").await.ok()?;
        (answer.status < 500).then_some(answer)
    }
}

fn bytes_of(tag: Tag) -> Vec<u8> {
    tag.to_string().into_bytes()
}
