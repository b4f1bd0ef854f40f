//! Operator-facing behaviour: health, metrics, directories, ports, files and logs.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use reqwest::Method;

use crate::harness::{
    ChildGuard, CommandOutput, Process, Server, StartOptions, eventually, free_address, hay, hay_binary,
    hay_with_timeout, shared_server,
};

/// Runs a server that is expected to refuse to start and exit with an error.
#[track_caller]
fn start_expecting_failure(dir: &Path, http: &str) -> CommandOutput {
    hay_with_timeout(STARTUP_TIMEOUT, &["server", "--dir", dir.to_str().unwrap(), "--http", http])
}

/// Timeout for a refused start, which only reads a few files but may run on a busy machine.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(120);

#[test]
fn ops_busy_port_error_names_flag() {
    let server = shared_server();
    let other = tempfile::tempdir().unwrap();
    let address = server.address().to_string();
    start_expecting_failure(&other.path().join("data"), &address).assert_fails_with(&[&address, "--http"]);
    // The failed start leaves nothing that blocks the next one.
    let start = StartOptions { dir: Some(other.path().join("data")), ..StartOptions::default() };
    drop(Server::start_with(start));
}

#[test]
fn ops_second_server_on_directory_is_refused() {
    let server = shared_server();
    let data_dir = server.dir().to_str().unwrap().to_owned();
    let output = start_expecting_failure(server.dir(), "127.0.0.1:0").assert_fails_with(&[&data_dir]);
    assert!(output.stderr.contains("in use"), "{}", output.stderr);
    assert_eq!(
        server.raw("GET /readyz HTTP/1.1", b"").unwrap().status,
        200,
        "the first server keeps running"
    );
}

#[test]
fn ops_volume_server_refuses_locked_or_emptied_directory() {
    let temp_dir = tempfile::tempdir().unwrap();
    let path_of = |name: &str| temp_dir.path().join(name).to_str().unwrap().to_owned();
    let (dir, key) = (path_of("data"), path_of("cluster.key"));
    hay(&["cluster", "new-key", &key], &[]).ok();
    // No master is running; these checks do not need one.
    let role = ["volume-server", "--dir", &dir, "--cluster-key", &key];
    let args = [&role[..], &["--listen", "127.0.0.1:0", "--masters", "127.0.0.1:1"]].concat();
    let owned_args = args.iter().map(|arg| (*arg).to_owned()).collect();
    let mut first = Process::new("volume-server", owned_args, free_address(), temp_dir.path().join("log"));
    first.start();
    eventually("the first start completes", STARTUP_TIMEOUT, || {
        let format = fs::read_to_string(temp_dir.path().join("data/format")).map_err(|e| e.to_string())?;
        if format.trim() == "1" { Ok(()) } else { Err(format) }
    });
    hay_with_timeout(STARTUP_TIMEOUT, &args).assert_fails_with(&[&dir, "in use"]);
    first.assert_not_exited();
    first.kill();

    let volumes = temp_dir.path().join("data/volume");
    fs::rename(&volumes, temp_dir.path().join("moved")).unwrap();
    hay_with_timeout(STARTUP_TIMEOUT, &args).assert_fails_with(&["data/volume", "missing"]);
    fs::create_dir(&volumes).unwrap();
    hay_with_timeout(STARTUP_TIMEOUT, &args).assert_fails_with(&[
        "data/volume",
        "is empty",
        "mount its disk",
    ]);
}

#[test]
fn ops_lock_is_released_on_exit() {
    let mut server = Server::start();
    server.kill();
    server.restart();
    assert!(server.stop().success());
    server.restart();
}

#[test]
fn ops_foreign_directory_is_refused_unchanged() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("thesis.tex"), "years of work").unwrap();
    start_expecting_failure(dir.path(), "127.0.0.1:0").assert_fails_with(&[dir.path().to_str().unwrap()]);
    assert_eq!(fs::read_to_string(dir.path().join("thesis.tex")).unwrap(), "years of work");

    let file = dir.path().join("thesis.tex");
    start_expecting_failure(&file, "127.0.0.1:0").assert_fails_with(&["thesis.tex"]);
}

#[test]
fn ops_unsupported_format_is_refused_unchanged() {
    let temp_dir = tempfile::tempdir().unwrap();
    let dir = temp_dir.path().join("data");
    let mut server = Server::start_with(StartOptions { dir: Some(dir.clone()), ..StartOptions::default() });
    assert!(server.stop().success());
    let format = dir.join("format");
    let original = fs::read(&format).unwrap();
    for (text, expected_phrase) in
        [("999\n", "newer"), ("0\n", "upload them again"), ("one\n", "damaged"), ("", "damaged")]
    {
        fs::write(&format, text).unwrap();
        start_expecting_failure(&dir, "127.0.0.1:0")
            .assert_fails_with(&[expected_phrase, dir.to_str().unwrap()]);
        assert_eq!(fs::read_to_string(&format).unwrap(), text, "the format file was modified");
    }
    fs::write(&format, original).unwrap();
    server.restart();
}

#[tokio::test]
async fn ops_missing_or_damaged_state_prevents_startup() {
    for (entry_name, is_directory) in
        [("volume", true), ("filer", true), ("master", true), ("cluster.key", false)]
    {
        let temp_dir = tempfile::tempdir().unwrap();
        let dir = temp_dir.path().join("data");
        let mut server =
            Server::start_with(StartOptions { dir: Some(dir.clone()), ..StartOptions::default() });
        server.api().put("kept", "kept").await.ok();
        assert!(server.stop().success());
        let (path, moved) = (dir.join(entry_name), temp_dir.path().join("moved"));
        fs::rename(&path, &moved).unwrap();
        start_expecting_failure(&dir, "127.0.0.1:0").assert_fails_with(&[entry_name]);
        if is_directory {
            fs::create_dir_all(&path).unwrap();
            start_expecting_failure(&dir, "127.0.0.1:0").assert_fails_with(&[]);
            fs::remove_dir_all(&path).unwrap();
        } else {
            fs::write(&path, b"not a key").unwrap();
            start_expecting_failure(&dir, "127.0.0.1:0").assert_fails_with(&[entry_name]);
            let _ = fs::remove_file(&path);
        }
        fs::rename(&moved, &path).unwrap();
        server.restart();
        assert_eq!(
            server.api().get("kept").await.ok().body,
            "kept",
            "restoring {entry_name} recovers the files"
        );
    }
}

#[tokio::test]
async fn ops_health_readiness_and_metrics() {
    let server = shared_server();
    let api = server.api();
    for path in ["/healthz", "/readyz"] {
        assert_eq!(api.send(Method::GET, path, &[], "").await.status, 200, "{path}");
    }
    api.put("ops/metrics", "x").await.ok();
    let metrics = api.send(Method::GET, "/metrics", &[], "").await.ok();
    let content_type = metrics.header("content-type").unwrap_or("").to_owned();
    assert!(content_type.starts_with("text/plain"), "{content_type}");
    let text = metrics.text();
    for name in [
        "hay_rpc_client_calls_total",
        "hay_rpc_calls_total",
        "process_cpu_seconds_total",
        "process_resident_memory_bytes",
        "process_anonymous_memory_bytes",
        "hay_volume_index_bytes",
    ] {
        assert!(text.lines().any(|l| l.starts_with(name)), "no {name} in /metrics");
    }
    assert!(!text.contains(server.token()));
}

#[tokio::test]
async fn ops_credentials_are_private_and_follow_the_port() {
    let mut server = Server::start();
    let mode = |server: &Server| fs::metadata(server.credentials()).unwrap().permissions().mode() & 0o777;
    assert_eq!(mode(&server), 0o600);
    assert_eq!(fs::metadata(server.dir().join("cluster.key")).unwrap().permissions().mode() & 0o777, 0o600);
    let token = server.token().to_owned();
    assert!(token.len() >= 32, "a token of {} characters", token.len());
    server.restart();
    assert_eq!(mode(&server), 0o600);
    assert_eq!(server.token(), token, "the token is unchanged");
    let text = fs::read_to_string(server.credentials()).unwrap();
    assert!(text.contains(&server.url()), "the file names the new address: {}", server.url());

    // Losing the file does not affect the data. An error message explains the recovery, and no new token is
    // issued silently.
    fs::remove_file(server.credentials()).unwrap();
    assert_eq!(server.api().list_page("", "").await.status, 200, "the server does not need the file");
}

#[tokio::test]
async fn ops_secrets_are_never_logged() {
    let mut server = Server::start_with(StartOptions {
        args: vec!["--log-format".into(), "json".into()],
        ..StartOptions::default()
    });
    let api = server.api();
    api.put("ops/log", "x").await.ok();
    api.with_token(Some("hay_wrong_token_0123456789")).get("ops/log").await.refused(401, "unauthenticated");
    api.get("ops/missing").await.refused(404, "not_found");
    server.raw("GET /api/nfs/files/../x HTTP/1.1", b"").unwrap();
    let token = server.token().to_owned();
    assert!(server.stop().success());
    server.restart();
    let log = server.log();
    assert!(!log.contains(&token), "the administrator's token was logged");
    assert!(!log.contains("hay_wrong_token_0123456789"), "a rejected token was logged");
    let key = fs::read(server.dir().join("cluster.key")).unwrap();
    let hex = hex::encode(&key);
    assert!(!log.contains(&hex[hex.len().saturating_sub(32)..]), "the cluster key was logged");
    assert!(!log.is_empty(), "the log is empty");
    for line in log.lines() {
        let parsed: Result<serde_json::Value, _> = serde_json::from_str(line);
        assert!(parsed.is_ok(), "with --log-format json every line is JSON: {line:?}");
    }
}

#[test]
fn ops_non_loopback_address_logs_warning() {
    let mut server = Server::start_with(StartOptions {
        args: vec!["--http".into(), "0.0.0.0:0".into(), "--allow-plain-http".into()],
        wait_for_port_only: true,
        ..StartOptions::default()
    });
    let log = server.log().to_lowercase();
    assert!(log.lines().any(|line| line.contains("tls") && line.contains("warn")), "no warning: {log}");
    assert!(server.stop().success());
}

#[test]
fn ops_server_raises_open_file_limit() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    // Start it from a shell with `ulimit -Sn 256`.
    let script = format!(
        "ulimit -Sn 256; exec '{}' server --dir '{}' --http 127.0.0.1:0",
        hay_binary().display(),
        data.display()
    );
    let mut shell = Command::new("sh");
    shell.args(["-c", &script]).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    let server = ChildGuard(shell.spawn().unwrap());
    let soft_limit = eventually("the server raises its open-file limit", STARTUP_TIMEOUT, || {
        let limits =
            fs::read_to_string(format!("/proc/{}/limits", server.0.id())).map_err(|e| e.to_string())?;
        let line = limits.lines().find(|l| l.starts_with("Max open files")).unwrap_or("").to_owned();
        let soft: u64 = line.split_whitespace().nth(3).and_then(|n| n.parse().ok()).unwrap_or(0);
        let hard: u64 = line.split_whitespace().nth(4).and_then(|n| n.parse().ok()).unwrap_or(u64::MAX);
        if soft >= hard.min(524_288) && soft > 256 { Ok(soft) } else { Err(line) }
    });
    assert!(soft_limit > 256);
}
