//! Memory stays bounded with a large transfer, many active clients and hundreds of stalled ones.

mod clients;

use std::time::Duration;

use futures::StreamExt;
use reqwest::Body;
use tokio::sync::watch;

use crate::harness::{
    Api, Cluster, Endpoint, Pattern, Server, StartOptions, Stopwatch, Topology, eventually, is_soak_run,
    measurement_permit, pattern_stream, seed, test_size,
};
use clients::{StalledClients, Workers};

const MIB: u64 = 1 << 20;
/// The most by which a server's memory may grow under these loads.
const MEMORY_BOUND_BYTES: u64 = 256 * MIB;
/// Timeout that detects deadlocked uploads. It is long because 800 MiB take minutes on a slow disk.
const DEADLOCK_TIMEOUT: Duration = Duration::from_secs(500);
/// Timeout for releasing the buffers and spill files of disconnected clients.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(180);
/// Time allowed for the gateway to spill the buffers of stalled uploads to disk. Together with the test's
/// 5 s sleep, it must stay under the 30 s after which an idle client is disconnected.
const SPILL_TIMEOUT: Duration = Duration::from_secs(20);
const WORKERS: usize = 64;
const STALLED_CLIENTS: usize = 500;

/// The measurements of a run, for the printed comparison.
struct Measurements {
    operations: u64,
    seconds: f64,
    slowest_worker_operations: u64,
    upload_rate: f64,
    download_rate: f64,
}

impl Measurements {
    fn operations_per_second(&self) -> f64 {
        self.operations as f64 / self.seconds
    }
}

/// Uploads and downloads the large file while the workers run.
async fn run(server: &Endpoint, large: Pattern, workers_seed: u64) -> Measurements {
    let workers = Workers::start(server.api(), WORKERS, workers_seed);
    let watch = Stopwatch::start();
    let api = server.api();
    let put = api.put("memory/large", Body::wrap_stream(pattern_stream(large))).await.ok();
    let upload_rate = large.len as f64 / watch.seconds();
    let download_watch = Stopwatch::start();
    compare_while_streaming(&api, large, &put.etag()).await;
    let download_rate = large.len as f64 / download_watch.seconds();
    let seconds = watch.seconds();
    let completed_operations = workers.stop().await;
    Measurements {
        operations: completed_operations.iter().sum(),
        seconds,
        slowest_worker_operations: completed_operations.iter().copied().min().unwrap_or(0),
        upload_rate,
        download_rate,
    }
}

async fn compare_while_streaming(api: &Api, large: Pattern, etag: &str) {
    let response = api.get_streaming("memory/large").await.unwrap();
    assert_eq!(response.status(), 200);
    assert_eq!(response.headers()["etag"], etag);
    let mut parts = response.bytes_stream();
    let mut offset = 0;
    while let Some(part) = parts.next().await {
        let part = part.unwrap();
        assert!(large.matches_at(offset, &part), "wrong bytes at {offset}");
        offset += part.len() as u64;
    }
    assert_eq!(offset, large.len);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn memory_stays_bounded_with_a_large_file_workers_and_stalled_clients() {
    let _permit = measurement_permit().await;
    // The default cache, and with it the memtables, would grow with the machine's memory.
    let args = vec!["--cache-size-mb".to_owned(), "64".to_owned()];
    let server = Server::start_with(StartOptions { args, ..StartOptions::default() });
    assert_memory_bounded(&server.endpoint()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn memory_of_a_gateway_stays_bounded_in_a_cluster() {
    let _permit = measurement_permit().await;
    let mut cluster = Cluster::start(Topology::DEFAULT).await;
    let gateway = cluster.endpoint(0);
    assert_memory_bounded(&gateway).await;
}

async fn assert_memory_bounded(server: &Endpoint) {
    let seed = seed();
    // The file must exceed the bound, or buffering all of it would pass.
    let bytes = test_size("HAY_BIG_BYTES", MEMORY_BOUND_BYTES + 16 * MIB, 4096 * MIB);
    let idle = server.memory_bytes("VmRSS");

    let baseline = run(server, Pattern::new(seed, bytes), seed + 1).await;
    server.api().delete("memory/large").await.ok();
    let baseline_peak = server.memory_bytes("VmHWM");

    let stall_watch = Stopwatch::start();
    let stalled = StalledClients::connect(server, STALLED_CLIENTS);
    let with_stalled = run(server, Pattern::new(seed + 2, bytes), seed + 3).await;
    let open_connections = stalled.still_open();
    let stalled_for = stall_watch.seconds();
    let (_, buffered) = buffer_bytes(server);
    let peak = server.memory_bytes("VmHWM");

    for (name, measurements) in
        [("without stalled clients", &baseline), ("with 500 stalled clients", &with_stalled)]
    {
        println!(
            "{name}: {:.0} operations/s of {WORKERS} workers (the slowest did {}), upload {:.0} MiB/s, download {:.0} MiB/s",
            measurements.operations_per_second(),
            measurements.slowest_worker_operations,
            measurements.upload_rate / MIB as f64,
            measurements.download_rate / MIB as f64,
        );
    }
    println!(
        "memory: {} MiB idle, peak {} MiB without and {} MiB with stalled clients; buffers by the gateway's \
         own gauge at most {} MiB; {open_connections} stalled connections still open after {stalled_for:.0} s; {} spills",
        idle / MIB,
        baseline_peak / MIB,
        peak / MIB,
        buffered / MIB,
        server.metrics().sum("hay_gateway_spills_total"),
    );
    assert!(
        baseline.slowest_worker_operations > 0 && with_stalled.slowest_worker_operations > 0,
        "a worker was starved"
    );
    if is_soak_run() {
        assert!(
            with_stalled.operations_per_second() > baseline.operations_per_second() / 2.0,
            "stalled clients slow down active ones"
        );
    }
    // Measure growth over the idle process, whose size depends on the system and its libraries.
    assert!(
        peak.saturating_sub(idle) < MEMORY_BOUND_BYTES,
        "memory grew from {} to {} MiB",
        idle / MIB,
        peak / MIB
    );
    assert!((1..MEMORY_BOUND_BYTES).contains(&buffered), "buffers peaked at {} MiB", buffered / MIB);

    // Memory pressure must not disconnect stalled clients. Only the minimum rate of 4 KiB/s over 30 s may.
    if stalled_for < 25.0 {
        assert_eq!(
            open_connections, STALLED_CLIENTS,
            "stalled clients were disconnected before their 30 s limit"
        );
    }

    // The stalled uploads leave nothing behind, and the server keeps working.
    drop(stalled);
    let api = server.api();
    let listing = api.list_page("stalled", "").await;
    assert_eq!(listing.status, 404, "an incomplete upload left an entry: {}", listing.text());
    api.put("memory/after", "x").await.ok();
    assert_buffers_released(server);
}

/// A stream that pauses after `at` bytes until `resume` becomes true.
fn pausing_stream(
    pattern: Pattern,
    at: u64,
    resume: watch::Receiver<bool>,
) -> impl futures::Stream<Item = std::io::Result<bytes::Bytes>> + Send + 'static {
    let mut sent = 0;
    pattern_stream(pattern).then(move |part| {
        let pauses = sent >= at;
        sent += part.as_ref().map_or(0, |p| p.len() as u64);
        let mut resume = resume.clone();
        async move {
            if pauses {
                resume.wait_for(|should_resume| *should_resume).await.unwrap();
            }
            part
        }
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn memory_stalled_uploads_spill_and_resume() {
    let _permit = measurement_permit().await;
    let server = Server::start();
    let seed = seed();
    const UPLOADS: u64 = 200;
    let (resume_sender, resume_receiver) = watch::channel(false);
    let uploads: Vec<_> = (0..UPLOADS)
        .map(|n| {
            let (api, path) = (server.api(), format!("paused/{n}"));
            // Some uploads are small enough to need no chunk buffer.
            let len = if n % 5 == 4 { 60_000 } else { 3 * MIB + n };
            let pattern = Pattern::new(seed + n, len);
            let body = Body::wrap_stream(pausing_stream(pattern, len / 3, resume_receiver.clone()));
            tokio::spawn(async move {
                api.put(&path, body).await.ok();
                assert!(pattern.matches(&api.get(&path).await.ok().body), "{path}");
            })
        })
        .collect();
    let workers = Workers::start(server.api(), WORKERS, seed + UPLOADS);
    tokio::time::sleep(Duration::from_secs(5)).await;
    let spilled = eventually("stalled uploads are spilled", SPILL_TIMEOUT, || {
        let spilled = server.metrics().sum("hay_gateway_spilled_bytes");
        if spilled > 0.0 { Ok(spilled) } else { Err("nothing is spilled".to_owned()) }
    });
    resume_sender.send(true).unwrap();
    for upload in uploads {
        upload.await.expect("an upload that had stalled was lost");
    }
    let completed_operations = workers.stop().await;
    println!(
        "{:.0} MiB were spilled when {UPLOADS} uploads resumed; the workers did {} operations meanwhile",
        spilled / MIB as f64,
        completed_operations.iter().sum::<u64>()
    );
    assert!(completed_operations.iter().all(|n| *n > 0), "a worker was starved: {completed_operations:?}");
    assert_buffers_released(&server.endpoint());
}

/// Waits until all buffers and spill files have been released.
fn assert_buffers_released(server: &Endpoint) {
    eventually("all buffers are released", RELEASE_TIMEOUT, || {
        let held_bytes = buffer_bytes(server).0 as f64 + server.metrics().sum("hay_gateway_spilled_bytes");
        if held_bytes == 0.0 { Ok(()) } else { Err(format!("{held_bytes} bytes are still held")) }
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn memory_concurrent_uploads_do_not_deadlock() {
    let _permit = measurement_permit().await;
    let server = Server::start();
    let seed = seed();
    // Their first chunks alone add up to three times the upload memory budget.
    const UPLOADS: u64 = 48;
    for (round, (same_content, declare_length)) in
        [(false, true), (true, true), (false, false)].into_iter().enumerate()
    {
        let uploads = (0..UPLOADS).map(|n| {
            let (api, path) = (server.api(), format!("uploads/{round}/{n}"));
            let pattern =
                Pattern::new(seed + round as u64 * 1000 + if same_content { 0 } else { n }, 17 * MIB + 5);
            async move {
                let body = match declare_length {
                    true => Body::from(pattern.bytes()),
                    false => Body::wrap_stream(pattern_stream(pattern)),
                };
                api.put(&path, body).await.ok();
                assert!(pattern.matches(&api.get(&path).await.ok().body), "{path}");
            }
        });
        let all = futures::future::join_all(uploads);
        let finished = tokio::time::timeout(DEADLOCK_TIMEOUT, all).await;
        assert!(
            finished.is_ok(),
            "round {round}: {UPLOADS} uploads did not finish; buffers: {:?}",
            buffer_bytes(&server.endpoint())
        );
    }
    // Poll, because a client may receive the end of a response before the server frees its buffer.
    assert_buffers_released(&server.endpoint());
}

/// Returns the current and peak values of the gateway's buffer gauge.
fn buffer_bytes(server: &Endpoint) -> (u64, u64) {
    let metrics = server.metrics();
    let gauge = |name: &str| metrics.sum(name) as u64;
    (gauge("hay_gateway_buffer_bytes"), gauge("hay_gateway_buffer_peak_bytes"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn memory_stalled_readers_hold_no_chunks() {
    let _permit = measurement_permit().await;
    let server = Server::start();
    let large = Pattern::new(seed(), 64 * MIB);
    server.api().put("large", large.bytes()).await.ok();
    server.api().delete("nothing").await;
    let before = server.memory_bytes("VmHWM");
    let stalled = StalledClients::start_downloads(&server.endpoint(), STALLED_CLIENTS, "large");
    // Other clients are served while the readers stall.
    let workers = Workers::start(server.api(), 16, 99);
    tokio::time::sleep(Duration::from_secs(2)).await;
    let completed_operations = workers.stop().await;
    assert!(completed_operations.iter().all(|n| *n > 0), "a worker was starved: {completed_operations:?}");
    let peak = server.memory_bytes("VmHWM");
    println!("peak before {} MiB, with {STALLED_CLIENTS} stalled readers {} MiB", before / MIB, peak / MIB);
    // A full read-ahead buffer (`DOWNLOAD_PREFETCH_BYTES`) for each reader would add up to a GiB.
    assert!(peak < 2 * MEMORY_BOUND_BYTES, "{} MiB with stalled readers", peak / MIB);
    drop(stalled);
}
