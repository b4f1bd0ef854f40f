//! A rate-limited load through the native API and the S3 API. It outlasts faults, and records which writes were
//! acknowledged.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use hay_common::clock::SystemClock;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;
use rand::{RngExt, SeedableRng};
use reqwest::Method;
use ring::hmac;
use tokio::task::JoinHandle;

use crate::harness::{Api, Pattern, Response, encode_path, wait_for_progress};
use crate::kill::history::{History, PathState};
use crate::tiers::admin::{Admin, TIMEOUT};

/// The directory that [`History`] lists. It is also the S3 bucket.
pub const ROOT: &str = "kill";
/// Enough for some files to outlive many moves of their volume.
const PATHS_PER_CLIENT: u64 = 1_000;
const PAUSE: Duration = Duration::from_millis(100);

#[derive(Clone)]
enum Protocol {
    Native(Api),
    S3 { api: Api, access_key: String, secret: hmac::Key },
}

impl Protocol {
    async fn send(&self, method: Method, path: &str, body: Vec<u8>) -> reqwest::Result<Response> {
        match self {
            Self::Native(api) => api.try_send(method, &format!("/api/nfs/files/{path}"), &[], body).await,
            Self::S3 { api, access_key, secret } => {
                // Signature version 2, in the URL.
                let expires = SystemClock::shared().wall_ms() / 1_000 + 3_600;
                let signature = hmac::sign(secret, format!("{method}\n\n\n{expires}\n/{path}").as_bytes());
                let signature = encode_path(&BASE64.encode(signature));
                let url =
                    format!("/{path}?AWSAccessKeyId={access_key}&Expires={expires}&Signature={signature}");
                api.try_send(method, &url, &[], body).await
            }
        }
    }

    /// Returns `None` if a fault kept the request from being answered.
    async fn try_request(&self, method: Method, path: &str, body: Vec<u8>) -> Option<Response> {
        let response =
            self.send(method.clone(), path, body).await.ok().filter(|found| found.status != 503)?;
        assert!(response.is_success(), "{method} {path}: {} {}", response.status, response.text());
        Some(response)
    }
}

pub struct Load {
    clients: Vec<JoinHandle<BTreeMap<String, PathState>>>,
    acknowledged: Vec<Arc<AtomicU64>>,
    stop: Arc<AtomicBool>,
}

impl Load {
    /// Starts one client for each protocol.
    pub async fn start(admin: &Admin, s3: SocketAddr, seed: u64) -> Self {
        let key = admin.json(&["key", "create", "default", "load"]);
        let [access_key, secret] =
            ["access_key_id", "token"].map(|name| key[name].as_str().unwrap().to_owned());
        let secret = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret.as_bytes());
        let s3 = Protocol::S3 { api: Api::new(&format!("http://{s3}"), None), access_key, secret };
        s3.send(Method::PUT, ROOT, Vec::new()).await.unwrap().ok();
        let mut load = Self { clients: Vec::new(), acknowledged: Vec::new(), stop: Arc::default() };
        for (number, protocol) in (0..).zip([Protocol::Native(admin.api()), s3]) {
            let (random, acknowledged) = (StdRng::seed_from_u64(seed ^ number), Arc::<AtomicU64>::default());
            load.acknowledged.push(acknowledged.clone());
            let client = Client { protocol, number, random, acknowledged, paths: BTreeMap::new() };
            load.clients.push(tokio::spawn(client.run(load.stop.clone())));
        }
        load
    }

    /// Waits until each client has had this many more writes acknowledged.
    pub async fn wait_for_writes(&self, count: u64) {
        let acknowledged =
            || self.acknowledged.iter().map(|count| count.load(Ordering::SeqCst)).min().unwrap();
        wait_for_progress("writes are acknowledged", TIMEOUT, count, acknowledged).await;
    }

    pub async fn stop(self) -> History {
        self.stop.store(true, Ordering::SeqCst);
        let mut history = History::new(0);
        for client in self.clients {
            history.paths.extend(client.await.expect("a client got an unexpected response"));
        }
        println!("acknowledged writes of the native and the S3 client: {:?}", self.acknowledged);
        history
    }
}

struct Client {
    protocol: Protocol,
    number: u64,
    random: StdRng,
    acknowledged: Arc<AtomicU64>,
    paths: BTreeMap<String, PathState>,
}

impl Client {
    async fn run(mut self, stop: Arc<AtomicBool>) -> BTreeMap<String, PathState> {
        while !stop.load(Ordering::SeqCst) {
            self.write().await;
            self.read().await;
            tokio::time::sleep(PAUSE).await;
        }
        self.paths
    }

    async fn write(&mut self) {
        let path = format!("{ROOT}/{}/{}", self.number, self.random.random_range(0..PATHS_PER_CLIENT));
        let state = self.paths.entry(path.clone()).or_default();
        // An unanswered write may still take effect, so its path is left alone.
        if state.pending.is_some() {
            return;
        }
        let len_max = match self.random.random_range(0..400) {
            0 => 12 << 20,
            1..100 => 400_000,
            _ => 40_000,
        };
        let pattern = Pattern::new(self.random.random(), self.random.random_range(0..len_max));
        let next = (state.confirmed.is_none() || self.random.random()).then_some(pattern);
        let (method, body) = next.map_or((Method::DELETE, Vec::new()), |next| (Method::PUT, next.bytes()));
        if self.protocol.try_request(method, &path, body).await.is_some() {
            state.confirmed = next;
            self.acknowledged.fetch_add(1, Ordering::SeqCst);
        } else {
            state.pending = Some(next);
        }
    }

    async fn read(&mut self) {
        let settled = self.paths.iter().filter(|(_, state)| state.pending.is_none());
        let files = settled.filter_map(|(path, state)| Some((path, state.confirmed?)));
        if let Some((path, pattern)) = files.choose(&mut self.random)
            && let Some(response) = self.protocol.try_request(Method::GET, path, Vec::new()).await
        {
            assert!(pattern.matches(&response.body), "{path} has wrong contents");
        }
    }
}
