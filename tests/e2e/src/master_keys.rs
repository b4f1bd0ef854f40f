//! A master key that a gateway cannot use shows in the status, the exit code, the log and the metrics.

#[cfg(feature = "interop")]
mod interop;
#[cfg(feature = "interop")]
mod vault;

use std::path::Path;
use std::time::Duration;

use crate::harness::{CommandOutput, Server, StartOptions, eventually, hay};

const TIMEOUT: Duration = Duration::from_secs(60);
const METRIC: &str = "hay_gateway_master_keys_unusable";

fn run(server: &Server, args: &[&str]) -> CommandOutput {
    hay(args, &[("HAY_CREDENTIALS", server.credentials().to_str().unwrap())])
}

fn start(dir: &Path, args: &[&str]) -> Server {
    let args = args.iter().map(|arg| (*arg).to_owned()).collect();
    Server::start_with(StartOptions { dir: Some(dir.join("data")), args, ..StartOptions::default() })
}

fn wait_for_log(server: &Server, words: &[&str]) {
    eventually(&format!("a log line has {words:?}"), TIMEOUT, || {
        let log = server.log();
        let exists = log.lines().any(|line| words.iter().all(|word| line.contains(word)));
        if exists { Ok(()) } else { Err(log) }
    });
}

#[track_caller]
fn assert_usable(server: &Server) {
    assert_eq!(run(server, &["cluster", "status", "--json"]).ok().json()["degraded"], false);
    run(server, &["encryption", "status"]).ok();
    assert!(server.metrics().has(METRIC) && server.metrics().sum(METRIC) == 0.0);
}

/// Asserts that exactly one master key is reported as unusable, and that each report has all of `words`.
#[track_caller]
fn assert_unusable(server: &Server, words: &[&str]) {
    for command in ["cluster", "encryption"] {
        for format in [&[][..], &["--json"]] {
            let result = run(server, &[&[command, "status"], format].concat());
            assert_eq!(result.code, Some(1), "{}: {}{}", result.command, result.text(), result.stderr);
            assert!(
                words.iter().all(|word| result.text().contains(word)),
                "{}: {}",
                result.command,
                result.text()
            );
        }
    }
    assert_eq!(run(server, &["cluster", "status", "--json"]).json()["degraded"], true);
    assert_eq!(server.metrics().sum(METRIC), 1.0);
    wait_for_log(server, &[&["ERROR", "master key unusable"], words].concat());
}

/// Creates a key file. Returns the flag that selects it, and the key's name.
fn new_key(dir: &Path, file: &str) -> (String, String) {
    let file = dir.join(file).display().to_string();
    let created = hay(&["encryption", "new-master-key", &file, "--json"], &[]).ok().json();
    (format!("--master-key-file={file}"), created["master_keys"][0].as_str().unwrap().to_owned())
}

#[tokio::test]
async fn master_keys_that_are_missing_or_wrong_are_reported() {
    let dir = tempfile::tempdir().unwrap();
    let ((right_key_flag, name), (wrong_key_flag, _)) =
        (new_key(dir.path(), "right"), new_key(dir.path(), "wrong"));
    let server = start(dir.path(), &[&right_key_flag]);
    server.api().put("plain", "plain").await.ok();
    run(&server, &["encryption", "set", "/", "content"]).ok();
    server.api().put("secret", "secret").await.ok();
    assert_usable(&server);
    drop(server);

    for args in [&[][..], &[wrong_key_flag.as_str()]] {
        let server = start(dir.path(), args);
        // The log reports it before any request does.
        wait_for_log(&server, &["master key unusable", &name]);
        assert_unusable(&server, &[&name, "--master-key-file"]);
        server.api().get("secret").await.refused(503, "key_unavailable");
        assert_eq!(server.api().get("plain").await.ok().body, "plain");
    }

    // A new key that works does not hide the missing one, until that is declared lost.
    let server = start(dir.path(), &[&wrong_key_flag]);
    run(&server, &["encryption", "set", "/", "tenant"]).ok();
    assert_unusable(&server, &[&name]);
    drop(server);
    let server = start(dir.path(), &[&wrong_key_flag, "--lost-master-keys", &name]);
    assert_usable(&server);
    assert!(run(&server, &["encryption", "status"]).text().contains("declared lost"));
}
