//! `hay put` of streams, and the cleanup of uploads that cannot be resumed.

use std::fs::{self, File};
use std::io::Write;
use std::process::{Command, Stdio};
use std::time::Duration;

use reqwest::Method;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::harness::{
    Api, ChildGuard, Pattern, Server, StartOptions, etag_of, eventually_async, free_address, hay, hay_binary,
    hay_with_input, seed, shared_server,
};
use crate::uploads::{begin, send};

const CHUNK: usize = 8 << 20;

/// Creates a tenant with a quota, and returns its client.
fn tenant(server: &Server, name: &str, quota: &str) -> Api {
    let url = server.url();
    let run = |args: &[&str]| hay(args, &[("HAY_SERVER", &url), ("HAY_TOKEN", server.token())]).ok().text();
    run(&["tenant", "create", name]);
    run(&["tenant", "quota", name, "--bytes", quota]);
    server.api().with_token(Some(run(&["key", "create", name, "first"]).trim()))
}

/// Starts `hay put` with a pipe as stdin.
fn spawn_put(server: &Server, api: &Api, args: &[&str]) -> ChildGuard {
    let mut command = Command::new(hay_binary());
    command.arg("put").args(args).env("HAY_SERVER", server.url()).env("HAY_TOKEN", api.token().unwrap());
    ChildGuard(command.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap())
}

fn write_stdin(command: &mut ChildGuard, bytes: &[u8]) {
    command.0.stdin.as_mut().unwrap().write_all(bytes).unwrap();
}

async fn uploads(api: &Api) -> Value {
    api.send(Method::GET, "/api/nfs/uploads", &[], "").await.ok().json()["uploads"].clone()
}

async fn wait_for_a_chunk(api: &Api) {
    eventually_async("a chunk has arrived", Duration::from_secs(120), || async {
        let listed = uploads(api).await;
        if listed[0]["received_bytes"].as_u64() > Some(0) { Ok(()) } else { Err(listed.to_string()) }
    })
    .await;
}

/// Restarts the server while the input streams are paused. Their success shows that `hay put` had no request
/// open, so no server timeout limits how long a stream may pause.
#[tokio::test]
async fn transfers_of_streams_hold_no_request_open_while_they_wait() {
    let args = vec!["--http".to_owned(), free_address().to_string()];
    let mut server = Server::start_with(StartOptions { args, ..StartOptions::default() });
    let (api, bytes) = (server.api(), Pattern::new(seed(), 2 * CHUNK as u64 + 5).bytes());
    api.put("appended", "start").await.ok();
    let streams: [(&[&str], usize, usize); 4] = [
        (&["-", "/short"], 3_000_000, 3_000_004),
        (&["-", "/long"], CHUNK + 3_000_000, bytes.len()),
        (&["/dev/stdin", "/named"], 3_000_000, CHUNK),
        (&["--append", "-", "/appended"], CHUNK + 3_000_000, bytes.len()),
    ];
    let mut running = streams.map(|(args, bytes_before_pause, _)| {
        let mut running = spawn_put(&server, &api, args);
        write_stdin(&mut running, &bytes[..bytes_before_pause]);
        running
    });
    wait_for_a_chunk(&api).await;
    server.stop();
    server.restart();
    let api = server.api();
    for (running, (args, bytes_before_pause, total_bytes)) in running.iter_mut().zip(streams) {
        write_stdin(running, &bytes[bytes_before_pause..total_bytes]);
        assert!(running.0.wait().unwrap().success(), "{args:?}");
    }
    for (path, size) in [("short", 3_000_004), ("long", bytes.len()), ("named", CHUNK)] {
        assert_eq!(api.head(path).await.etag(), etag_of(&bytes[..size]), "{path}");
    }
    assert!(api.get("appended").await.ok().body == [b"start", &bytes[..]].concat());
    assert_eq!(uploads(&api).await, json!([]));
}

#[tokio::test]
async fn transfers_of_short_streams_are_verified_when_chunked_by_content() {
    let server = shared_server();
    let (url, bytes) = (server.url(), Pattern::new(seed(), CHUNK as u64 - 1).bytes());
    let env = [("HAY_SERVER", url.as_str()), ("HAY_TOKEN", server.token())];
    hay(&["mkdir", "/streams-content"], &env).ok();
    hay(&["chunking", "set", "/streams-content", "content"], &env).ok();
    hay_with_input(&["put", "-", "/streams-content/file"], &env, &bytes).ok();
    assert!(server.api().get("streams-content/file").await.ok().body == bytes);
}

#[tokio::test]
async fn transfers_of_streams_that_fail_leave_no_upload() {
    let server = shared_server();
    let (api, url) = (tenant(&server, "streams-failed", "12MiB"), server.url());
    let bytes = Pattern::new(seed(), 2 * CHUNK as u64).bytes();
    let env = [("HAY_SERVER", url.as_str()), ("HAY_TOKEN", api.token().unwrap())];
    hay_with_input(&["put", "-", "/file"], &env, &bytes).assert_fails_with(&["12582912"]);
    assert_eq!(uploads(&api).await, json!([]));
    for signal in [Signal::INT, Signal::TERM] {
        let mut running = spawn_put(&server, &api, &["-", "/file"]);
        write_stdin(&mut running, &bytes[..CHUNK + 5]);
        wait_for_a_chunk(&api).await;
        kill_process(Pid::from_child(&running.0), signal).unwrap();
        assert_eq!(running.0.wait().unwrap().code(), Some(1));
        assert_eq!((uploads(&api).await, api.head("file").await.status), (json!([]), 404));
    }
}

#[tokio::test]
async fn transfers_of_a_changed_file_do_not_block_the_retry() {
    let (server, dir) = (shared_server(), tempfile::tempdir().unwrap());
    let (api, path) = (tenant(&server, "streams-changed", "75MB"), dir.path().join("file"));
    fs::write(&path, "first").unwrap();
    let mut file = File::options().append(true).open(&path).unwrap();
    file.set_len(70_000_000).unwrap();
    let path = path.to_str().unwrap();
    let mut running = spawn_put(&server, &api, &["--bandwidth", "16MiB", path, "/file"]);
    wait_for_a_chunk(&api).await;
    file.write_all(b"more").unwrap();
    assert_eq!(running.0.wait().unwrap().code(), Some(1));
    assert_eq!(uploads(&api).await, json!([]));

    // A killed command left an upload of an earlier version of the file.
    let id = begin(&api, "file", 70_000_000, CHUNK).await;
    send(&api, &id, 0, &vec![1; CHUNK]).await.ok();
    let unrelated_id = begin(&api, "other", 5, CHUNK).await;
    assert!(spawn_put(&server, &api, &[path, "/file"]).0.wait().unwrap().success());
    let remaining_uploads = uploads(&api).await;
    assert_eq!(
        (remaining_uploads.as_array().unwrap().len(), &remaining_uploads[0]["upload_id"]),
        (1, &json!(unrelated_id))
    );
}
