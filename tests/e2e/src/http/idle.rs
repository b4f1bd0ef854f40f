//! Thousands of idle connections.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::harness::{Pattern, Server, Stopwatch, load_permit, seed};

/// A gateway's connection limit, so that each further connection must evict one.
const CONNECTIONS: u64 = 10_000;
/// Maximum memory that the idle connections may add to the process.
const MEMORY_MAX: u64 = 256 << 20;
/// Few enough to finish before the idle connections time out (HTTP_HEADER_TIMEOUT).
const EXCHANGES: u64 = 50;
/// Latency limit. If no idle connection were evicted, a new one would have to wait for that timeout.
const LATENCY_MAX: Duration = Duration::from_secs(15);

/// Raises the open-file limit and returns how many connections the test can open.
fn connection_budget() -> u64 {
    let limit = getrlimit(Resource::Nofile);
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, maximum: limit.maximum });
    let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    // A server allows connections for half of its open-file limit.
    CONNECTIONS.min(files / 2)
}

/// Opens an idle connection. Every other one makes a request first.
fn open_idle_connection(server: &Server, number: u64) -> TcpStream {
    let mut stream = TcpStream::connect(server.address()).unwrap();
    if number % 2 == 1 {
        stream.write_all(b"GET /healthz HTTP/1.1\r\nHost: x\r\n\r\n").unwrap();
        assert!(stream.read(&mut [0; 4096]).unwrap() > 12);
    }
    stream.set_nonblocking(true).unwrap();
    stream
}

fn is_open(mut stream: &TcpStream) -> bool {
    matches!(stream.read(&mut [0; 1]), Err(error) if error.kind() == std::io::ErrorKind::WouldBlock)
}

/// The median time to write and read a file, with a new connection for each request.
fn median_latency(server: &Server, seed: u64) -> Duration {
    let mut latencies: Vec<Duration> = (0..EXCHANGES)
        .map(|n| {
            let file = Pattern::new(seed + n, 30_000).bytes();
            let watch = Stopwatch::start();
            let put = format!("PUT /api/nfs/files/idle/{n} HTTP/1.1\r\nContent-Length: {}", file.len());
            let put = server.raw(&put, &file).unwrap();
            assert!((200..300).contains(&put.status), "{}", put.text());
            let got = server.raw(&format!("GET /api/nfs/files/idle/{n} HTTP/1.1"), b"").unwrap();
            assert!(got.status == 200 && got.body == file);
            watch.elapsed()
        })
        .collect();
    latencies.sort();
    latencies[latencies.len() / 2]
}

#[tokio::test]
async fn http_idle_connections_use_little_memory_and_block_no_client() {
    let _permit = load_permit().await;
    let (server, seed, count) = (Server::start(), seed(), connection_budget());
    let (baseline, before) = (median_latency(&server, seed), server.memory_bytes("VmRSS"));
    let stopwatch = Stopwatch::start();
    let idle_streams: Vec<TcpStream> =
        (0..count).map(|number| open_idle_connection(&server, number)).collect();
    let loaded_latency = median_latency(&server, seed + EXCHANGES);
    let after = server.memory_bytes("VmRSS");
    let still_open = idle_streams.iter().filter(|stream| is_open(stream)).count() as u64;
    let elapsed_seconds = stopwatch.seconds();
    println!(
        "{still_open} of {count} idle connections are open: a PUT and GET take {loaded_latency:?} with them and {baseline:?} without; \
         memory {} MiB, {} before",
        after >> 20,
        before >> 20
    );
    // Connections that sent nothing are closed after 30 s regardless of demand.
    assert!(elapsed_seconds > 25.0 || still_open > count / 10 * 9, "too many idle connections were evicted");
    assert!(after.saturating_sub(before) < MEMORY_MAX, "{after} bytes, {before} before");
    assert!(loaded_latency < LATENCY_MAX, "{loaded_latency:?} with idle connections, {baseline:?} without");
}
