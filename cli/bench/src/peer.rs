//! Benchmarks another store for comparison, alternating with Haystore and using the same client.

use std::cell::Cell;
use std::net::SocketAddr;

use hay_command::CommandError;

use super::content::Contents;
use super::http::{HttpLoad, Operation, Reads};
use super::{counters, target};

/// A store that accepts PUT and GET below a base URL.
pub struct Peer {
    address: SocketAddr,
    /// The base path, ending in a slash.
    directory: String,
    /// The query with its leading `?`, or empty.
    query: String,
    process: Option<u32>,
    /// Number of the next operation. Numbers are never reused.
    next: Cell<u64>,
}

impl Peer {
    /// Describes the store at `url`. `process` is its pid, for measuring CPU time.
    ///
    /// # Errors
    /// Fails if `url` is not an `http://` URL or its host cannot be resolved.
    pub fn new(url: &str, process: Option<u32>) -> Result<Self, CommandError> {
        let address = target::resolve_url(url)?;
        let url = reqwest::Url::parse(url)
            .map_err(|error| CommandError::usage(format!("--peer {url}: {error}")))?;
        let directory = format!("{}/", url.path().trim_end_matches('/'));
        let query = url.query().map(|query| format!("?{query}")).unwrap_or_default();
        Ok(Self { address, directory, query, process, next: Cell::new(0) })
    }

    /// Returns a load that writes new objects.
    pub fn writes(&self, contents: Contents) -> HttpLoad {
        self.load(contents, Operation::Write)
    }

    /// Returns a load that reads the objects written so far.
    pub fn reads(&self, contents: Contents, seed: u64) -> HttpLoad {
        self.load(contents, Operation::Read(Reads::Random { object_count: self.next.get(), seed }))
    }

    fn load(&self, contents: Contents, operation: Operation) -> HttpLoad {
        HttpLoad::with_base_path(
            self.address,
            None,
            self.directory.clone(),
            self.query.clone(),
            contents,
            operation,
        )
    }

    /// The first operation number of the next time slice.
    pub fn next(&self) -> u64 {
        self.next.get()
    }

    /// Records `ops` completed operations.
    pub fn advance(&self, ops: u64) {
        self.next.set(self.next.get() + ops);
    }

    /// CPU time used by the store's process, in seconds.
    pub fn cpu_seconds(&self) -> Option<f64> {
        self.process.and_then(counters::cpu_seconds)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicBool;
    use std::time::Duration;

    use hay_common::clock::SystemClock;
    use hay_http_client::mock::{Step, response, start_mock};

    use super::*;
    use crate::load::{self, LoadLimits};

    #[test]
    fn writes_use_new_names_below_base_url() {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let created = || Step::Respond(response("201 Created", "", b""));
        let (client, log) = runtime.block_on(start_mock(vec![created(), created()]));
        let peer = Peer::new(&format!("{}/bench/?fsync=true", client.server()), None).unwrap();
        for _ in 0..2 {
            let time_max = Duration::from_secs(600);
            let limits = LoadLimits { from: peer.next(), count_max: 1, time_max, concurrency: 1, threads: 1 };
            let load = peer.writes(Contents::new(3, 10));
            let measurement =
                load::run(&load, limits, SystemClock::shared().as_ref(), &AtomicBool::new(false)).unwrap();
            peer.advance(measurement.ops);
        }
        let requests = log.lock().clone();
        let lines: Vec<&str> = requests.iter().filter_map(|request| request.head.lines().next()).collect();
        assert_eq!(lines, ["PUT /bench/0/0?fsync=true HTTP/1.1", "PUT /bench/0/1?fsync=true HTTP/1.1"]);
        assert!(
            requests.iter().all(|request| request.header("authorization").is_none()),
            "the peer must not receive the token"
        );
    }

    #[test]
    fn peer_url_must_be_plain_http() {
        assert!(Peer::new("https://127.0.0.1:8888/bench", None).is_err());
        assert!(Peer::new("127.0.0.1:8888", None).is_err());
    }
}
