//! Runs each baseline briefly, and tests the logic that needs no server.

use std::future::Future;
use std::net::SocketAddr;
use std::sync::atomic::AtomicBool;

use clap::{Args, FromArgMatches};
use hay_common::clock::SystemClock;
use hay_common::random::SeededRandom;
use hay_http_client::config::{Target, Token};
use hay_http_client::mock::{Step, response, start_mock};
use tokio::net::TcpListener;

use super::*;
use crate::sync::SyncBaseline;
use crate::target::find_durability;
use crate::{grpc, http};

/// Runs `load` for one second against a server on a separate thread.
fn run_against<L: Load, F>(
    size: u64,
    serve: impl FnOnce(TcpListener, bytes::Bytes) -> F + Send + 'static,
    load: impl FnOnce(SocketAddr, Contents) -> L,
) -> Measurement
where
    F: Future<Output = std::io::Result<()>> + Send + 'static,
{
    let contents = Contents::new(3, size);
    let object = contents.object_bytes(0);
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
    let address = listener.local_addr().unwrap();
    runtime.spawn(serve(listener, object));
    let load = load(address, contents);
    let limits = LoadLimits {
        from: 0,
        count_max: u64::MAX,
        time_max: Duration::from_secs(1),
        concurrency: 4,
        threads: 2,
    };
    load::run(&load, limits, SystemClock::shared().as_ref(), &AtomicBool::new(false)).unwrap()
}

#[test]
fn http_baseline_serves_reads_and_writes() {
    for operation in [Operation::Write, Operation::Read(Reads::First)] {
        for size in [4096, 300_000] {
            let measurement =
                run_against(size, http::serve, |a, c| HttpLoad::new(a, None, "p/", c, operation));
            assert!(measurement.ops > 0, "{operation:?} {size}");
        }
    }
}

#[test]
fn wrong_object_fails_verification() {
    let contents = Contents::new(3, 4096);
    let other = contents.object_bytes(1);
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
    let address = listener.local_addr().unwrap();
    runtime.spawn(http::serve(listener, other));
    let load = HttpLoad::new(address, None, "p/", contents, Operation::Read(Reads::First));
    let limits =
        LoadLimits { from: 0, count_max: 1, time_max: Duration::from_secs(60), concurrency: 1, threads: 1 };
    let measurement = load::run(&load, limits, SystemClock::shared().as_ref(), &AtomicBool::new(false));
    assert!(matches!(measurement, Err(LoadError::Verify(_))));
}

#[test]
fn grpc_baseline_transfers_objects() {
    for (size, exchange) in [
        (3 << 20, Exchange::ReadStream),
        (3 << 20, Exchange::WriteStream),
        (4096, Exchange::ReadCalls),
        (CALL_BYTES_MAX, Exchange::WriteCalls),
    ] {
        let load = |address, contents| GrpcLoad::new(address, contents, exchange);
        assert!(run_against(size, grpc::serve, load).ops > 0, "{exchange:?}");
    }
}

#[test]
fn sync_baseline_groups_writes() {
    let dir = tempfile::tempdir().unwrap();
    let random = SeededRandom::shared(4);
    let data = Contents::new(4, 4096).object_bytes(0);
    for writers in [1, 8] {
        let baseline = SyncBaseline::prepare(dir.path(), data.clone(), writers, random.as_ref()).unwrap();
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0, "the file is unlinked");
        let measurement = baseline.run(Duration::from_millis(500), SystemClock::shared().as_ref()).unwrap();
        assert!(
            measurement.ops > 0 && measurement.syncs > 0 && measurement.syncs <= measurement.ops,
            "{measurement:?}"
        );
        assert!(
            writers > 1 || measurement.syncs == measurement.ops,
            "a single writer syncs every write: {measurement:?}"
        );
    }
}

#[test]
fn durability_comes_from_filers_or_else_masters() {
    let find = |filers: Option<&str>, masters: &str| {
        let status = serde_json::json!({
            "ready": true, "not_ready": [], "durability": filers,
            "master": { "raft_term": 1, "raft_applied": 1, "durability": masters },
            "gateway": { "version": "0.1.0", "buffer_bytes": 0, "buffer_peak_bytes": 0 },
        });
        find_durability(&serde_json::from_value(status).unwrap())
    };
    assert_eq!(find(Some("sync"), "").as_deref(), Some("sync"));
    assert_eq!(find(None, "async").as_deref(), Some("async"));
    assert_eq!(find(None, ""), None);
}

#[test]
fn server_must_be_one_url() {
    let target = |server: &str| Target {
        servers: server.split(',').map(str::to_owned).collect(),
        token: Token::new("t"),
        credentials: None,
        ca_file: None,
        ca_certificates: None,
        ca_file_problem: None,
    };
    for (server, socket, is_https) in [
        ("http://127.0.0.1:81", "127.0.0.1:81", false),
        ("http://[::1]", "[::1]:80", false),
        ("https://[::1]", "[::1]:443", true),
    ] {
        let address = server_address(&target(server)).unwrap();
        assert_eq!((address.socket, address.tls.is_some()), (socket.parse().unwrap(), is_https));
    }
    assert!(server_address(&target("http://127.0.0.1:81,http://127.0.0.1:82")).is_err());
}

fn bench_args(flags: &[&str]) -> BenchArgs {
    let command = BenchArgs::augment_args(clap::Command::new("bench").no_binary_name(true));
    BenchArgs::from_arg_matches(&command.get_matches_from(flags)).unwrap()
}

/// Runs `hay bench --prefix /mine` against a server that first sends `first_response`. Returns the result and
/// the requests.
fn run_with_first_response(first_response: Vec<u8>) -> (Result<Exit, CommandError>, Vec<String>) {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let script =
        std::iter::once(first_response).chain(std::iter::repeat_n(b"HTTP/1.1 500 No\r\n\r\n".to_vec(), 4));
    let (client, log) = runtime.block_on(start_mock(script.map(Step::Respond).collect()));
    let args = bench_args(&["--prefix", "/mine"]);
    let outcome = run(args, Context { client, out: Output::new(true), clock: SystemClock::shared() });
    let requests = log.lock().iter().map(|request| request.head.lines().next().unwrap().to_owned()).collect();
    (outcome, requests)
}

#[test]
fn existing_directory_is_not_removed() {
    let create_request_only = vec!["PUT /api/nfs/files/mine/ HTTP/1.1".to_owned()];
    let body = br#"{"error":{"code":"is_directory","message":"directory exists already"}}"#;
    let (outcome, requests) = run_with_first_response(response("409 Conflict", "", body));
    assert_eq!((outcome.unwrap_err().exit, requests), (Exit::Usage, create_request_only.clone()));
    // If the directory's state is unknown, it must not be removed.
    let body = br#"{"error":{"code":"forbidden","message":"no"}}"#;
    let (outcome, requests) = run_with_first_response(response("403 Forbidden", "", body));
    assert_eq!((outcome.unwrap_err().exit, requests), (Exit::Denied, create_request_only));
}

#[test]
fn role_without_metrics_fails_before_writing() {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let (client, log) = runtime.block_on(start_mock(vec![Step::Respond(response("200 OK", "", b"hello\n"))]));
    let role = format!("filer={}", client.server().trim_start_matches("http://"));
    let args = bench_args(&["--role", &role]);
    let outcome = run(args, Context { client, out: Output::new(true), clock: SystemClock::shared() });
    let error = outcome.unwrap_err();
    assert!(error.exit == Exit::Usage && error.message.contains(&role), "{error:?}");
    let requests: Vec<String> = log.lock().iter().map(|request| request.head.clone()).collect();
    assert!(requests.len() == 1 && requests[0].starts_with("GET /metrics "), "{requests:?}");
}
