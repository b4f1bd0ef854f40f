//! A continuous write load of creates, overwrites and deletes of all sizes that records every response.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use reqwest::Body;
use tokio::task::JoinHandle;

use super::history::{History, PathState, State};
use crate::harness::{Api, Pattern, is_soak_run, pattern_stream};

const WRITERS: u64 = 12;
const PATHS_PER_WRITER: u64 = 40;

/// Whether the writers tolerate errors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Errors {
    /// The server may disappear, or return 503 while it shuts down.
    Expected,
    /// Every request must succeed.
    Never,
}

/// A running load.
pub struct Load {
    writers: Vec<JoinHandle<BTreeMap<String, PathState>>>,
    stop: Arc<AtomicBool>,
    acknowledged: Arc<AtomicU64>,
    next_content_seed: u64,
}

impl Load {
    /// Continues from `history` against a server that may disappear.
    pub fn start(api: Api, history: History, seed: u64) -> Self {
        Self::start_on(&[api], Errors::Expected, history, seed)
    }

    /// Continues from `history`, with the writers spread over `servers`.
    pub fn start_on(servers: &[Api], errors: Errors, mut history: History, seed: u64) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let acknowledged = Arc::new(AtomicU64::new(0));
        // Each writer has its own range of content seeds, large enough for any round.
        const SEEDS_PER_WRITER: u64 = 1 << 20;
        let writers = (0..WRITERS)
            .map(|number| {
                let prefix = format!("kill/w{number:02}/");
                let writer_paths: BTreeMap<String, PathState> =
                    history.paths.extract_if(.., |path, _| path.starts_with(&prefix)).collect();
                let writer = Writer {
                    api: servers[number as usize % servers.len()].clone(),
                    errors,
                    stop: stop.clone(),
                    acknowledged: acknowledged.clone(),
                    random: StdRng::seed_from_u64(seed.wrapping_add(number)),
                    next_content_seed: history.next_content_seed.wrapping_add(number * SEEDS_PER_WRITER),
                    prefix,
                    paths: writer_paths,
                };
                tokio::spawn(writer.run())
            })
            .collect();
        Self {
            writers,
            stop,
            acknowledged,
            next_content_seed: history.next_content_seed.wrapping_add(WRITERS * SEEDS_PER_WRITER),
        }
    }

    /// The number of writes acknowledged so far.
    pub fn acknowledged(&self) -> u64 {
        self.acknowledged.load(Ordering::SeqCst)
    }

    /// Stops the writers and merges their histories.
    pub async fn stop(self) -> History {
        self.stop.store(true, Ordering::SeqCst);
        let mut history = History::new(self.next_content_seed);
        let mut pending = 0;
        for writer in self.writers {
            let paths = writer.await.expect("a writer got an unexpected response");
            pending += paths.values().filter(|state| state.pending.is_some()).count();
            history.paths.extend(paths);
        }
        assert!(!history.paths.is_empty(), "nothing was written");
        println!("{} paths written, {pending} writes unanswered", history.paths.len());
        history
    }
}

struct Writer {
    api: Api,
    errors: Errors,
    stop: Arc<AtomicBool>,
    acknowledged: Arc<AtomicU64>,
    random: StdRng,
    next_content_seed: u64,
    prefix: String,
    paths: BTreeMap<String, PathState>,
}

impl Writer {
    async fn run(mut self) -> BTreeMap<String, PathState> {
        while !self.stop.load(Ordering::SeqCst) {
            let path = format!("{}f{:02}", self.prefix, self.random.random_range(0..PATHS_PER_WRITER));
            let confirmed = self.paths.get(&path).and_then(|state| state.confirmed);
            let next = self.choose(confirmed);
            self.paths.entry(path.clone()).or_default().pending = Some(next);
            if !self.write(&path, confirmed, next).await {
                break;
            }
            self.acknowledged.fetch_add(1, Ordering::SeqCst);
            self.paths.insert(path, PathState { confirmed: next, pending: None });
        }
        self.paths
    }

    /// Chooses the next state: occasionally a delete, otherwise new content.
    fn choose(&mut self, confirmed: State) -> State {
        if confirmed.is_some() && self.random.random_ratio(1, 6) {
            return None;
        }
        self.next_content_seed += 1;
        let len = match self.random.random_range(0..100) {
            0..5 => 0,
            5..15 => self.random.random_range(1..100),
            15..55 => self.random.random_range(100..10_000),
            55..80 => self.random.random_range(10_000..300_000),
            // Whole chunks take most of the CPU time, so `make test` writes fewer.
            92..98 if !is_soak_run() => self.random.random_range(10_000..300_000),
            80..92 => self.random.random_range(300_000..2_000_000),
            92..97 | 98 => 8 << 20,
            _ => (8 << 20) + self.random.random_range(1..10_000_000),
        };
        Some(Pattern::new(self.next_content_seed, len))
    }

    /// Returns whether the write was acknowledged. An unanswered write stops the writer, and verification
    /// later determines its outcome.
    async fn write(&mut self, path: &str, confirmed: State, next: State) -> bool {
        let sent = match next {
            Some(pattern) if self.random.random_ratio(1, 4) => {
                self.api.try_put(path, Body::wrap_stream(pattern_stream(pattern))).await
            }
            Some(pattern) => self.api.try_put(path, pattern.bytes()).await,
            None => self.api.try_delete(path).await,
        };
        match sent {
            Ok(response) if response.is_success() => true,
            other if self.errors == Errors::Never => {
                panic!("{path}, from {confirmed:?} to {next:?}: a client saw an error: {other:?}")
            }
            // A server that is shutting down may return 503 instead of not responding.
            Ok(response) if response.status == 503 => {
                let watch = crate::harness::Stopwatch::start();
                while !self.stop.load(Ordering::SeqCst) {
                    assert!(watch.seconds() < 300.0, "{path}: still 503 after 300 s: {}", response.text());
                    tokio::time::sleep(std::time::Duration::from_millis(10)).await;
                }
                false
            }
            Ok(response) => {
                panic!("{path}, from {confirmed:?} to {next:?}: {} {}", response.status, response.text())
            }
            Err(_) => false,
        }
    }
}
