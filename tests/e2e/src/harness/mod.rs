//! The shared harness of the end-to-end tests, which starts and drives the real binary.

mod api;
mod browser;
mod cluster;
mod command;
mod content;
mod endpoint;
mod failure;
mod metrics;
mod ports;
mod raw;
mod server;
mod trees;
mod wait;

use std::path::Path;
use std::time::Duration;

pub use api::{Answer, Api, encode_path};
pub use browser::Browser;
pub use cluster::{Cluster, DATABASE_PASSWORD, Link, Process, START_WITHIN, Shape, Way};
pub use command::{CUT_OFF, Ran, Running, hay, hay_binary, hay_with_input, hay_within};
pub use content::{Pattern, etag_of, pattern_bytes, pattern_stream, seed, sha256_hex};
pub use endpoint::Endpoint;
pub use metrics::Metrics;
pub use ports::free_address;
pub use raw::{Raw, RawAnswer};
pub use server::{Environment, Server, Start, shared_server};
pub use trees::{compare_trees, regular_files, same_bytes};
pub use wait::{Stopwatch, eventually, eventually_async, grows};

/// The root of the workspace.
pub fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("this crate is tests/e2e")
}

/// Number of mostly idle clusters that may run concurrently.
const CLUSTERS_AT_ONCE: u32 = 2;
static MACHINE: tokio::sync::Semaphore = tokio::sync::Semaphore::const_new(CLUSTERS_AT_ONCE as usize);

/// Exclusive permit for tests that load the machine, which would otherwise distort each other's timing.
pub async fn heavy() -> tokio::sync::SemaphorePermit<'static> {
    MACHINE.acquire_many(CLUSTERS_AT_ONCE).await.expect("never closed")
}

/// Permit for tests with a mostly idle cluster. In a soak run it is exclusive, because timings matter there.
pub async fn cluster_turn() -> tokio::sync::SemaphorePermit<'static> {
    MACHINE.acquire_many(if soaking() { CLUSTERS_AT_ONCE } else { 1 }).await.expect("never closed")
}

/// Whether this is a full-size run (`make soak`).
pub fn soaking() -> bool {
    std::env::var_os("HAY_SOAK").is_some_and(|value| value != "0")
}

/// Timeout for recoveries that should take 5 s. A soak run allows six times that. Other runs share the
/// machine, so they only check that recovery happens at all.
pub fn back_within() -> Duration {
    Duration::from_secs(if soaking() { 30 } else { 180 })
}

/// A test's size parameter: the environment variable `name` if it is set, otherwise the default for a normal
/// or a soak run.
pub fn amount(name: &str, in_test: u64, in_soak: u64) -> u64 {
    match std::env::var(name) {
        Ok(text) => text.parse().unwrap_or_else(|_| panic!("{name}={text} is not a number")),
        Err(_) if soaking() => in_soak,
        Err(_) => in_test,
    }
}
