//! Small contents are staged in the metadata and later packed into volumes, transparently to clients.

use std::time::Duration;

use serde_json::Value;

use crate::harness::{Pattern, Server, StartOptions, eventually_async, load_permit, seed};

const PACK_TIMEOUT: Duration = Duration::from_secs(180);

/// Waits until the filer's staging status satisfies `condition`.
pub(crate) async fn wait_for_staging(
    server: &Server,
    description: &str,
    condition: impl Fn(&Value) -> bool,
) -> Value {
    let api = server.api();
    eventually_async(description, PACK_TIMEOUT, || async {
        let staging = api.status().await["filer"]["staging"].clone();
        if condition(&staging) { Ok(staging) } else { Err(staging.to_string()) }
    })
    .await
}

fn file(seed: u64, n: u64) -> (String, Pattern) {
    (format!("staged/{n}"), Pattern::new(seed + n, 1 + n * 61))
}

async fn assert_intact(server: &Server, seed: u64, files: std::ops::Range<u64>) {
    for (path, pattern) in files.map(|n| file(seed, n)) {
        assert!(pattern.matches(&server.api().get(&path).await.ok().body), "{path}");
        if pattern.len > 9 {
            let part = server.api().get_with(&path, &[("range", "bytes=3-8")]).await;
            assert!(part.status == 206 && part.body == pattern.bytes()[3..9], "{path}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn staging_survives_kills_and_is_packed_after_restart() {
    let _permit = load_permit().await;
    let (mut server, seed) = (Server::start(), seed());
    let is_enabled = |staging: &Value| staging["bytes_max"] == 8192;
    for round in 0..5 {
        wait_for_staging(&server, "staging is enabled", is_enabled).await;
        for (path, pattern) in (round * 100..(round + 1) * 100).map(|n| file(seed, n)) {
            server.api().put(&path, pattern.bytes()).await.ok();
        }
        // At this point some contents are packed, some are being packed, and some are still staged.
        server.restart();
        assert_intact(&server, seed, 0..(round + 1) * 100).await;
    }
    wait_for_staging(&server, "all staged contents are packed", |staging| staging["contents"] == 0).await;
    assert_intact(&server, seed, 0..500).await;
    // With staging disabled, contents that are already staged are still packed.
    for (path, pattern) in (500..600).map(|n| file(seed, n)) {
        server.api().put(&path, pattern.bytes()).await.ok();
    }
    server.kill();
    let unstaged_server =
        Server::start_with(StartOptions { dir: Some(server.dir().to_owned()), ..StartOptions::unstaged() });
    let final_status = wait_for_staging(&unstaged_server, "all staged contents are packed", |staging| {
        staging["contents"] == 0
    })
    .await;
    assert_eq!((&final_status["bytes_max"], &final_status["bytes"]), (&0.into(), &0.into()));
    assert_intact(&unstaged_server, seed, 0..600).await;
}
