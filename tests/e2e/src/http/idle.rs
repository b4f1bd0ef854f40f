//! Thousands of connections that ask nothing.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::harness::{Pattern, Server, Stopwatch, heavy, seed};

/// As many as a gateway takes: whoever comes then needs the place of another.
const CONNECTIONS: u64 = 10_000;
/// What they may add to the process.
const MEMORY_MAX: u64 = 256 << 20;
/// Few enough that it is over before the connections' own time is (HTTP_HEADER_TIMEOUT).
const EXCHANGES: u64 = 50;
/// Whoever came to places that nobody gives up would wait for the end of that time.
const PACE_MAX: Duration = Duration::from_secs(15);

/// How many connections this process may open.
fn connections() -> u64 {
    let limit = getrlimit(Resource::Nofile);
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, maximum: limit.maximum });
    let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    // A server has a place for every second of its files.
    CONNECTIONS.min(files / 2)
}

/// A connection that stays. Every second one has asked something before.
fn idle(server: &Server, number: u64) -> TcpStream {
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

/// The median time for storing a file and reading it, with a new connection for each.
fn pace(server: &Server, seed: u64) -> Duration {
    let mut took: Vec<Duration> = (0..EXCHANGES)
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
    took.sort();
    took[took.len() / 2]
}

#[tokio::test]
async fn http_idle_connections_by_the_thousand_take_little_and_keep_nobody_out() {
    let _turn = heavy().await;
    let (server, seed, count) = (Server::start(), seed(), connections());
    let (alone, before) = (pace(&server, seed), server.memory_bytes("VmRSS"));
    let since = Stopwatch::start();
    let all: Vec<TcpStream> = (0..count).map(|number| idle(&server, number)).collect();
    let crowded = pace(&server, seed + EXCHANGES);
    let after = server.memory_bytes("VmRSS");
    let open = all.iter().filter(|stream| is_open(stream)).count() as u64;
    let lasted = since.seconds();
    println!(
        "{open} of {count} idle connections are open: a file up and down takes {crowded:?} beside them and {alone:?} without; \
         memory {} MiB, {} before",
        after >> 20,
        before >> 20
    );
    // After 30 s those that have asked nothing are cut off, others or not.
    assert!(lasted > 25.0 || open > count / 10 * 9, "only a few give their places to others");
    assert!(after.saturating_sub(before) < MEMORY_MAX, "{after} bytes, {before} before");
    assert!(crowded < PACE_MAX, "{crowded:?} beside them, {alone:?} without");
}
