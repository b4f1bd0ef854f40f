//! The shared harness of the end-to-end tests, which starts and drives the real binary.

mod api;
mod browser;
mod certificate;
mod cluster;
mod command;
mod content;
mod endpoint;
mod failure;
mod log_watch;
mod metrics;
mod nginx;
mod permits;
mod ports;
mod raw;
mod runbook;
mod s3;
mod server;
mod skip;
mod trees;
mod wait;

use std::path::Path;
use std::time::Duration;

pub use api::{Api, Response, encode_path};
pub use browser::Browser;
pub use certificate::self_signed;
#[cfg(feature = "interop")]
pub use cluster::Network;
pub use cluster::{
    Cluster, Condition, DATABASE_PASSWORD, Link, Process, START_TIMEOUT, Topology, skewed_clock_env,
};
pub use command::{
    ChildGuard, CommandOutput, NO_PROFILE_ENV, OFFLINE_ENV, component_bench, hay, hay_binary, hay_with_input,
    hay_with_timeout, profile_binary, system_command,
};
pub use content::{Pattern, etag_of, pattern_bytes, pattern_stream, seed, sha256_hex};
pub use endpoint::Endpoint;
pub use log_watch::LogWatch;
pub use metrics::Metrics;
pub use nginx::{Proxy, start_nginx};
pub use permits::{cluster_permit, load_permit, measurement_permit};
pub use ports::free_address;
pub use raw::{RawConnection, RawResponse};
pub use runbook::Runbook;
pub use s3::{s3_send, s3_send_with, s3_try_send};
pub use server::{Environment, Server, StartOptions, shared_server};
pub use skip::report_skipped;
pub use trees::{compare_trees, files_containing, regular_files, same_bytes};
pub use wait::{Stopwatch, eventually, eventually_async, wait_for_progress};

/// The root of the workspace.
pub fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("this crate is tests/e2e")
}

/// Whether this is a full-size run (`make release-check`).
pub fn is_soak_run() -> bool {
    std::env::var_os("HAY_SOAK").is_some_and(|value| value != "0")
}

/// Timeout for recoveries that should take 5 s. A soak run allows six times that. Other runs share the
/// machine, so they only check that recovery happens at all.
pub fn recovery_timeout() -> Duration {
    Duration::from_secs(if is_soak_run() { 30 } else { 180 })
}

/// Numbers up to `count` random rounds. Where `HAY_ROUNDS_SECONDS` is set, no round after the fifth starts later
/// than that.
pub fn budgeted_rounds(count: u64) -> impl Iterator<Item = u64> {
    let (watch, budget) = (Stopwatch::start(), test_size("HAY_ROUNDS_SECONDS", u64::MAX, u64::MAX));
    (0..count).take_while(move |&round| {
        let has_time = round < 5 || watch.elapsed().as_secs() < budget;
        if !has_time {
            println!("the time budget allowed {round} of {count} rounds");
        }
        has_time
    })
}

/// A test's size parameter: the environment variable `name` if it is set, otherwise the default for a normal
/// or a soak run.
pub fn test_size(name: &str, normal_size: u64, soak_size: u64) -> u64 {
    match std::env::var(name) {
        Ok(text) => text.parse().unwrap_or_else(|_| panic!("{name}={text} is not a number")),
        Err(_) if is_soak_run() => soak_size,
        Err(_) => normal_size,
    }
}
