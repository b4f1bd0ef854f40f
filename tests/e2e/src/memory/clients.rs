//! Active clients, and clients that stall in the middle of a request.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::task::JoinHandle;

use crate::harness::{Api, Endpoint, Pattern};

/// Clients that write, read and verify files until they are stopped.
pub struct Workers {
    should_stop: Arc<AtomicBool>,
    tasks: Vec<JoinHandle<u64>>,
}

impl Workers {
    pub fn start(api: Api, count: usize, seed: u64) -> Self {
        let should_stop = Arc::new(AtomicBool::new(false));
        let tasks = (0..count as u64)
            .map(|worker| tokio::spawn(work(api.clone(), worker, seed, should_stop.clone())))
            .collect();
        Self { should_stop, tasks }
    }

    /// Stops the workers and returns each one's number of operations. Fails if any saw an error or wrong
    /// data.
    pub async fn stop(self) -> Vec<u64> {
        self.should_stop.store(true, Ordering::SeqCst);
        let mut completed_operations = Vec::new();
        for task in self.tasks {
            completed_operations.push(task.await.expect("a worker failed"));
        }
        completed_operations
    }
}

async fn work(api: Api, worker: u64, seed: u64, should_stop: Arc<AtomicBool>) -> u64 {
    // Sizes on both sides of SMALL_BODY_BYTES_MAX. The larger ones compete with the stalled uploads for chunk
    // buffers.
    const SIZES: [u64; 5] = [100, 4_096, 60_000, 200_000, 1_000_000];
    // Overwritten contents stay for the grace period. Without a limit, a soak run would fill the disk.
    // Each content has its own path, because only referenced contents are deduplicated.
    const CONTENTS: u64 = 100;
    let mut completed_operations = 0;
    while !should_stop.load(Ordering::SeqCst) {
        let pattern = Pattern::new(
            seed.wrapping_add((worker << 32) + completed_operations % CONTENTS),
            SIZES[(worker + completed_operations) as usize % SIZES.len()],
        );
        let path = format!("memory/w{worker}/f{}", completed_operations % CONTENTS);
        let put = api.put(&path, pattern.bytes()).await;
        assert!(put.is_success(), "PUT {path}: {} {}", put.status, put.text());
        let get_response = api.get(&path).await;
        assert_eq!(get_response.status, 200, "GET {path}: {}", get_response.error_code());
        assert!(pattern.matches(&get_response.body), "{path} has wrong contents");
        completed_operations += 1;
    }
    completed_operations
}

/// Connections of stalled clients.
pub struct StalledClients(Vec<TcpStream>);

impl StalledClients {
    /// Opens uploads that declare 8 MiB or 48 KiB and stall at various points: within a chunk, within a small
    /// body, right after the headers, or within the headers.
    pub fn connect(server: &Endpoint, count: usize) -> Self {
        let stalled = (0..count).map(|n| {
            let (declared_length, sent) = match n % 8 {
                0..4 => (8 << 20, 1 << 20),
                4 => (8 << 20, 100 << 10),
                5 => (48 << 10, 32 << 10),
                6 => (8 << 20, 0),
                _ => (0, 0),
            };
            let head =
                format!("PUT /api/nfs/files/stalled/{n} HTTP/1.1\r\nContent-Length: {declared_length}");
            let mut request = server.request(&head, &vec![n as u8; sent]);
            if declared_length == 0 {
                request.truncate(request.len() - 5);
            }
            open_and_send(server, &request)
        });
        Self(stalled.collect())
    }

    /// Starts downloads and never reads them.
    pub fn start_downloads(server: &Endpoint, count: usize, path: &str) -> Self {
        let request = server.request(&format!("GET /api/nfs/files/{path} HTTP/1.1"), b"");
        Self((0..count).map(|_| open_and_send(server, &request)).collect())
    }

    /// The number of connections that the server has not closed.
    pub fn still_open(&self) -> usize {
        let is_open = |stream: &&TcpStream| {
            let mut stream: &TcpStream = stream;
            let mut byte = [0; 1];
            matches!(stream.read(&mut byte), Err(e) if e.kind() == std::io::ErrorKind::WouldBlock)
        };
        self.0.iter().filter(is_open).count()
    }
}

/// Connects and sends as much as the server accepts promptly, so that a server that stops reading does not
/// block the test.
fn open_and_send(server: &Endpoint, request: &[u8]) -> TcpStream {
    let mut stream = TcpStream::connect(server.http).unwrap();
    stream.set_nonblocking(true).unwrap();
    let mut rest = request;
    let mut waited = 0;
    while !rest.is_empty() && waited < 20 {
        match stream.write(rest) {
            Ok(0) => break,
            Ok(n) => rest = &rest[n..],
            Err(e) if e.kind() == std::io::ErrorKind::WouldBlock => {
                waited += 1;
                std::thread::sleep(std::time::Duration::from_millis(2));
            }
            Err(_) => break,
        }
    }
    stream
}
