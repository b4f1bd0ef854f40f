//! Keeps a tenant at its quota, and compares usage and reference counts with the files.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use reqwest::Method;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::harness::{Api, Cluster, Response, START_TIMEOUT, etag_of, eventually_async};

const FILE_BYTES: usize = 1_000;
const QUOTA_FILES: usize = 4;
const NAMES: usize = 2 * QUOTA_FILES;
/// So few that files share them, and that new references race with garbage collection.
const CONTENTS: u8 = 4;

/// Sends a request until its outcome is known. On a busy machine, the database stalls even without a fault.
pub async fn request(api: &Api, method: Method, route: &str, body: &str) -> Response {
    eventually_async(route, START_TIMEOUT, || async {
        let response = api.send(method.clone(), &format!("/api/nfs/{route}"), &[], body.to_owned()).await;
        if response.status < 500 { Ok(response) } else { Err(response.text()) }
    })
    .await
}

/// Returns the new tenant's clients of all gateways, and its key.
pub async fn create_tenant(cluster: &Cluster, name: &str) -> (Vec<Api>, Value) {
    let (admin, attempts) = (cluster.api(0), AtomicU32::new(0));
    let create = async |route: &str, body: Value| {
        let response = request(&admin, Method::POST, route, &body.to_string()).await;
        // An attempt with an unknown outcome may have taken the name.
        (response.status != 409).then(|| response.ok().json())
    };
    create("tenants", json!({ "name": name })).await;
    let key = eventually_async("a key is created", START_TIMEOUT, || async {
        let key_name = format!("key-{}", attempts.fetch_add(1, Ordering::Relaxed));
        create("keys", json!({ "tenant": name, "name": key_name, "access": "write" })).await.ok_or(key_name)
    })
    .await;
    (cluster.apis().iter().map(|api| api.with_token(key["token"].as_str())).collect(), key)
}

async fn files(api: &Api) -> Vec<Value> {
    let page = request(api, Method::GET, "list/?recursive=true&limit=1000", "").await.ok().json();
    assert!(page["next"].is_null());
    page["entries"].as_array().unwrap().iter().filter(|entry| entry["type"] == "file").cloned().collect()
}

async fn put_unless_full(api: &Api, name: usize, content: u8) {
    let response =
        request(api, Method::PUT, &format!("files/{name}"), &content.to_string().repeat(FILE_BYTES)).await;
    if !response.is_success() {
        response.refused(413, "quota_exceeded");
    }
}

/// One writer for each gateway. Together they try to store twice the quota.
pub struct QuotaWriters {
    api: Api,
    stop: Arc<AtomicBool>,
    running: JoinSet<()>,
}

impl QuotaWriters {
    pub async fn start(cluster: &Cluster, seed: u64) -> Self {
        let (apis, _) = create_tenant(cluster, "limited").await;
        let quota = json!({ "hard_bytes": QUOTA_FILES * FILE_BYTES }).to_string();
        request(&cluster.api(0), Method::PUT, "tenants/limited/quota", &quota).await.ok();
        let mut writers = Self { api: apis[0].clone(), stop: Arc::default(), running: JoinSet::new() };
        for (number, api) in (0..).zip(apis) {
            let (stop, mut random) = (writers.stop.clone(), StdRng::seed_from_u64(seed ^ number));
            writers.running.spawn(async move {
                while !stop.load(Ordering::SeqCst) {
                    // Leave most of the database to the recorded clients.
                    tokio::time::sleep(Duration::from_millis(250)).await;
                    let name = random.random_range(0..NAMES);
                    if random.random_ratio(1, 3) {
                        let response = request(&api, Method::DELETE, &format!("files/{name}"), "").await;
                        assert!(matches!(response.status, 204 | 404), "{}", response.text());
                    } else {
                        put_unless_full(&api, name, random.random_range(0..CONTENTS)).await;
                        assert!(files(&api).await.len() <= QUOTA_FILES, "the quota is exceeded");
                    }
                }
            });
        }
        writers
    }

    /// Returns the tenant's client.
    pub async fn stop(self) -> Api {
        self.stop.store(true, Ordering::SeqCst);
        self.running.join_all().await;
        self.api
    }
}

pub async fn assert_fills_quota_exactly(api: &Api) {
    for name in 0..NAMES {
        put_unless_full(api, name, 0).await;
    }
    assert_eq!(files(api).await.len(), QUOTA_FILES);
}

/// Asserts that usage and references match the tenants' files, and that garbage collection keeps only their contents.
pub async fn assert_exact(cluster: &Cluster, tenants: &[Api]) {
    let (mut all, mut contents) = (Vec::new(), BTreeSet::new());
    for api in tenants {
        let files = files(api).await;
        let bytes: u64 = files.iter().map(|file| file["size"].as_u64().unwrap()).sum();
        let usage = request(api, Method::GET, "usage", "").await.ok().json();
        let found = json!([usage["files"], usage["logical_bytes"], usage["uploading_bytes"]]);
        assert_eq!(found, json!([files.len(), bytes, 0]), "{usage}");
        contents.extend(files.iter().map(|file| file["etag"].to_string()));
        all.extend(files.into_iter().map(|file| (api, file)));
    }
    let expected = json!([all.len(), contents.len(), contents.len()]);
    eventually_async(&format!("references, contents and copies are {expected}"), START_TIMEOUT, || async {
        tokio::time::sleep(Duration::from_millis(250)).await;
        let filer = &request(&cluster.api(0), Method::GET, "cluster/status", "").await.ok().json()["filer"];
        let found = json!([filer["references"], filer["contents_owned"], filer["copies"]]);
        if found == expected { Ok(()) } else { Err(filer.to_string()) }
    })
    .await;
    for (api, file) in all {
        let route = format!("files/{}", file["path"].as_str().unwrap().trim_start_matches('/'));
        assert_eq!(file["etag"], etag_of(&request(api, Method::GET, &route, "").await.ok().body));
    }
}
