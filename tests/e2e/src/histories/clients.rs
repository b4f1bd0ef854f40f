//! Clients that write, delete, stat and list through several gateways, and record each reply with its timing.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use reqwest::Method;
use tokio::task::JoinHandle;

use super::checker::{Observed, check};
use super::directory::{Directory, Step, Tag};
use super::s3::S3Client;
use crate::harness::{Api, Response, encode_path, etag_of};

/// More clients than directories, so that they contend.
const CLIENTS: u64 = 8;
const DIRECTORIES: u32 = 3;
const NAMES: u8 = 3;

/// State shared by the clients of one run.
struct Shared {
    /// A logical clock that ticks at each call and each reply.
    clock: AtomicU64,
    stop: AtomicBool,
    changes: AtomicU64,
    /// Changes since the last unanswered request.
    streak: AtomicU64,
    /// Content tags by ETag.
    tags: Mutex<BTreeMap<String, Tag>>,
}

/// One client's observations, each with the number of its directory.
type Observations = Vec<(u32, Observed<Step>)>;

/// A running workload, confined to one directory tree.
pub struct Clients {
    shared: Arc<Shared>,
    running: Vec<JoinHandle<Observations>>,
}

impl Clients {
    /// `root` must be empty or absent.
    pub fn start(servers: &[Api], root: &str, seed: u64) -> Self {
        Self::start_with_s3(servers, &[], root, seed)
    }

    /// Like `start`. Each of `s3` takes the place of a native client, on the same files.
    pub fn start_with_s3(servers: &[Api], s3: &[S3Client], root: &str, seed: u64) -> Self {
        let shared = Arc::new(Shared {
            clock: AtomicU64::new(1),
            stop: AtomicBool::new(false),
            changes: AtomicU64::new(0),
            streak: AtomicU64::new(0),
            tags: Mutex::default(),
        });
        let running = (0..CLIENTS).map(|number| {
            let client = Client {
                api: servers[number as usize % servers.len()].clone(),
                s3: s3.get(number as usize).cloned(),
                shared: shared.clone(),
                root: root.to_owned(),
                random: StdRng::seed_from_u64(seed.wrapping_add(number)),
                next_tag: number as Tag * (Tag::MAX / CLIENTS as Tag),
            };
            tokio::spawn(client.run())
        });
        Self { running: running.collect(), shared }
    }

    /// The number of changes acknowledged so far.
    pub fn changes(&self) -> u64 {
        self.shared.changes.load(Ordering::SeqCst)
    }

    /// The number of changes acknowledged since a request last failed.
    #[cfg(feature = "interop")]
    pub fn streak(&self) -> u64 {
        self.shared.streak.load(Ordering::SeqCst)
    }

    /// Stops the clients and asserts that each directory's history is linearizable. Returns the number of
    /// answered operations.
    pub async fn stop(self, context: &str) -> usize {
        self.shared.stop.store(true, Ordering::SeqCst);
        let mut histories: BTreeMap<u32, Vec<Observed<Step>>> = BTreeMap::new();
        for client in self.running {
            for (directory, observed) in client.await.expect("a client got an unexpected response") {
                histories.entry(directory).or_default().push(observed);
            }
        }
        let answered = histories.values().flatten().filter(|observed| observed.returned_at.is_some()).count();
        for (directory, history) in histories {
            check::<Directory>(BTreeMap::new(), history).unwrap_or_else(|reason| {
                panic!("{context}: directory {directory} is not linearizable: {reason}")
            });
        }
        answered
    }
}

struct Client {
    api: Api,
    s3: Option<S3Client>,
    shared: Arc<Shared>,
    root: String,
    random: StdRng,
    next_tag: Tag,
}

impl Client {
    async fn run(mut self) -> Observations {
        let mut history = Vec::new();
        // The last content seen under each name, so that conditional writes can succeed.
        let mut last_seen: BTreeMap<(u32, u8), Option<Tag>> = BTreeMap::new();
        while !self.shared.stop.load(Ordering::SeqCst) {
            let file_key = (self.random.random_range(0..DIRECTORIES), self.random.random_range(0..NAMES));
            let invoked_at = self.tick();
            let step =
                self.perform(file_key.0, file_key.1, last_seen.get(&file_key).copied().flatten()).await;
            let returned_at = step.as_ref().is_some_and(Step::is_answered).then(|| self.tick());
            if returned_at.is_none() {
                self.shared.streak.store(0, Ordering::SeqCst);
            }
            let Some(step) = step else { continue };
            match &step {
                Step::Put { tag, .. } | Step::PutIf { tag, succeeded: Some(true), .. } => {
                    last_seen.insert(file_key, Some(*tag))
                }
                Step::Stat { found, .. } | Step::Set { tag: found, .. } => last_seen.insert(file_key, *found),
                _ => None,
            };
            if returned_at.is_some() && step.is_change() {
                self.shared.changes.fetch_add(1, Ordering::SeqCst);
                self.shared.streak.fetch_add(1, Ordering::SeqCst);
            }
            history.push((file_key.0, Observed { invoked_at, returned_at, step }));
        }
        history
    }

    fn tick(&self) -> u64 {
        self.shared.clock.fetch_add(1, Ordering::SeqCst)
    }

    /// Performs one random operation. Returns `None` for an unanswered read, which carries no information.
    async fn perform(&mut self, directory: u32, name: u8, last_seen: Option<Tag>) -> Option<Step> {
        if let Some(mut s3) = self.s3.take() {
            let (tag, directory) = (self.content().0, format!("{}/d{directory}", self.root));
            let step = tokio::task::block_in_place(|| {
                s3.perform(&mut self.random, &directory, name, tag, last_seen)
            });
            self.s3 = Some(s3);
            return step;
        }
        let path = format!("{}/d{directory}/f{name}", self.root);
        match self.random.random_range(0..11) {
            0..3 => {
                let (tag, body) = self.content();
                let status = self.change(Method::PUT, &path, &[], body).await;
                let created = status.map(|status| match status {
                    201 => true,
                    200 => false,
                    other => panic!("PUT {path} returned {other}"),
                });
                Some(Step::Put { name, tag, created })
            }
            3..5 => {
                let (tag, body) = self.content();
                let expected = last_seen.map(|tag| (tag, etag_of(&content_for(tag))));
                let condition = match &expected {
                    Some((_, etag)) => ("if-match", etag.as_str()),
                    None => ("if-none-match", "*"),
                };
                let status = self.change(Method::PUT, &path, &[condition], body).await;
                let succeeded = status.map(|status| match status {
                    200 | 201 => true,
                    412 => false,
                    other => panic!("conditional PUT {path} returned {other}"),
                });
                Some(Step::PutIf { name, tag, expected: expected.map(|(tag, _)| tag), succeeded })
            }
            5 => {
                let status = self.change(Method::DELETE, &path, &[], String::new()).await;
                let found = status.map(|status| match status {
                    204 => true,
                    404 => false,
                    other => panic!("DELETE {path} returned {other}"),
                });
                Some(Step::Delete { name, found })
            }
            6..9 => {
                let response = self.query(Method::HEAD, &format!("files/{}", encode_path(&path))).await?;
                let found = match response.status {
                    200 => Some(self.tag(&response.etag())),
                    404 => None,
                    other => panic!("HEAD {path} returned {other}"),
                };
                Some(Step::Stat { name, found })
            }
            9 => {
                let to = (name + 1 + self.random.random_range(0..NAMES - 1)) % NAMES;
                let found = self.rename(&path, &format!("{}/d{directory}/f{to}", self.root)).await;
                Some(Step::Rename { from: name, to, found })
            }
            _ => self.list(&format!("{}/d{directory}", self.root)).await.map(Step::List),
        }
    }

    /// Returns whether the source file existed, or `None` if the outcome is unknown.
    async fn rename(&self, from: &str, to: &str) -> Option<bool> {
        let body = serde_json::json!({ "from": from, "to": to, "replace": true }).to_string();
        let response = self.api.try_send(Method::POST, "/api/nfs/rename", &[], body).await.ok()?;
        match response.status {
            200 => Some(true),
            404 => Some(false),
            500.. => None,
            other => panic!("renaming {from} to {to} returned {other}: {}", response.text()),
        }
    }

    async fn list(&self, directory: &str) -> Option<BTreeMap<u8, Tag>> {
        let response = self.query(Method::GET, &format!("list/{}", encode_path(directory))).await?;
        if response.status == 404 {
            return Some(BTreeMap::new());
        }
        let page = response.ok().json();
        let entries = page["entries"].as_array().expect("entries is a list");
        let file = |entry: &serde_json::Value| {
            let name = entry["name"].as_str().and_then(|name| name.strip_prefix('f')?.parse().ok());
            (
                name.expect("a name written by this workload"),
                self.tag(entry["etag"].as_str().expect("a file has an ETag")),
            )
        };
        Some(entries.iter().map(file).collect())
    }

    /// Generates a unique content.
    fn content(&mut self) -> (Tag, String) {
        self.next_tag += 1;
        let body = content_for(self.next_tag);
        self.shared.tags.lock().unwrap().insert(etag_of(&body), self.next_tag);
        (self.next_tag, String::from_utf8(body).expect("the body is ASCII digits"))
    }

    fn tag(&self, etag: &str) -> Tag {
        let tag = self.shared.tags.lock().unwrap().get(etag).copied();
        tag.unwrap_or_else(|| panic!("no client wrote a content with ETag {etag}"))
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
        let response = self.api.try_send(method, &route, headers, body).await.ok()?;
        (response.status < 500).then_some(response.status)
    }

    async fn query(&self, method: Method, route: &str) -> Option<Response> {
        let response = self.api.try_send(method, &format!("/api/nfs/{route}"), &[], "").await.ok()?;
        (response.status < 500).then_some(response)
    }
}

pub(super) fn content_for(tag: Tag) -> Vec<u8> {
    tag.to_string().into_bytes()
}
