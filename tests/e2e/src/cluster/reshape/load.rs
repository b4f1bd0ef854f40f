//! A light load that writes, overwrites and deletes files, and reads earlier ones back all the time. Any failed
//! request fails the test.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IteratorRandom;
use rand::{RngExt, SeedableRng};
use tokio::task::JoinHandle;

use crate::harness::{Api, Pattern};

pub type Files = BTreeMap<String, Pattern>;

const CLIENTS: usize = 3;
/// Leaves processor time for the servers, and keeps the volumes from outgrowing the throttled copies.
const PAUSE: Duration = Duration::from_millis(100);

pub struct Load {
    clients: Vec<JoinHandle<Files>>,
    stop: Arc<AtomicBool>,
    requests: Arc<AtomicU64>,
}

impl Load {
    /// Starts clients, each of which owns a part of the existing `files`.
    pub fn start(api: &Api, files: &Files, seed: u64) -> Self {
        let (stop, requests) = (Arc::<AtomicBool>::default(), Arc::<AtomicU64>::default());
        let client = |number: usize| {
            let owned = files.iter().skip(number).step_by(CLIENTS);
            let mut files: Files = owned.map(|(path, pattern)| (path.clone(), *pattern)).collect();
            let mut random = StdRng::seed_from_u64(seed.wrapping_add(number as u64));
            let (api, stop, requests) = (api.clone(), stop.clone(), requests.clone());
            tokio::spawn(async move {
                while !stop.load(Ordering::SeqCst) {
                    let path = format!("load/{number}/{}", random.random_range(0..20));
                    if random.random_ratio(1, 4) && files.remove(&path).is_some() {
                        api.delete(&path).await.ok();
                    } else {
                        let len_max = if random.random_ratio(1, 20) { 400_000 } else { 30_000 };
                        let pattern = Pattern::new(random.random(), random.random_range(10_000..len_max));
                        api.put(&path, pattern.bytes()).await.ok();
                        files.insert(path, pattern);
                    }
                    let (path, pattern) = files.iter().choose(&mut random).unwrap();
                    assert!(pattern.matches(&api.get(path).await.ok().body), "{path} has wrong contents");
                    requests.fetch_add(2, Ordering::SeqCst);
                    tokio::time::sleep(PAUSE).await;
                }
                files
            })
        };
        Self { clients: (0..CLIENTS).map(client).collect(), stop, requests }
    }

    /// Stops the clients, and returns the files that must exist.
    pub async fn stop(self) -> Files {
        self.stop.store(true, Ordering::SeqCst);
        let mut files = Files::new();
        for client in self.clients {
            files.extend(client.await.expect("a request of the load failed"));
        }
        println!("{} requests, none failed", self.requests.load(Ordering::SeqCst));
        files
    }
}
