//! Follows "Restore individual files" against `hay server` and against a cluster.

use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::harness::{
    Api, ChildGuard, Cluster, CommandOutput, Endpoint, Pattern, Runbook, START_TIMEOUT, Server, StartOptions,
    Topology, cluster_permit, eventually_async, free_address, hay, hay_binary, hay_with_timeout, seed,
};

/// The id, state and needles of each volume.
fn volumes(run: &impl Fn(&[&str]) -> CommandOutput) -> Vec<[Value; 3]> {
    let listing = run(&["volume", "list", "--json"]).ok().json();
    let used = listing["volumes"].as_array().unwrap().iter().filter(|volume| volume["needles"] != 0);
    used.map(|volume| ["id", "state", "needles"].map(|field| volume[field].clone())).collect()
}

async fn restore_files(live: Endpoint, masters: &str, key: &Path) {
    let url = format!("http://{}", live.http);
    let run = |args: &[&str]| hay(args, &[("HAY_SERVER", &url), ("HAY_TOKEN", &live.token)]);
    let follow = |args: Vec<String>| run(&args.iter().map(String::as_str).collect::<Vec<_>>()).ok();
    let temp_dir = tempfile::tempdir().unwrap();
    let path = |name: &str| temp_dir.path().join(name).display().to_string();
    run(&["tenant", "create", "acme"]).ok();
    let files = [300, 30_000, 3_000_000].map(|len| (len.to_string(), Pattern::new(seed() + len, len)));
    for (name, content) in &files {
        live.api().put(&format!("tenant:acme/reports/{name}"), content.bytes()).await.ok();
    }
    let id = run(&["filer", "backup", "--into-volumes", "--json"]).ok().json()["id"].clone();
    run(&["rm", "-r", "--yes", "/tenant:acme/reports"]).ok();
    let key = key.to_str().unwrap();
    run(&["filer", "find-backup", "--masters", masters, "--cluster-key", key, "--to", &path("backup")]).ok();

    let mut runbook = Runbook::read("docs/operations/recovery.md", "Restore individual files");
    let http = free_address().to_string();
    let restored_url = format!("http://{http}");
    let values: [(&str, &str); 6] = [
        ("/mnt/backups/2026-01-31", &path("backup")),
        ("/etc/haystore/cluster.key", key),
        ("10.0.0.1:7001", masters),
        ("127.0.0.1:8090", &http),
        ("http://127.0.0.1:8090", &restored_url),
        ("./reports", &path("reports")),
    ];

    let mut command = Command::new(hay_binary());
    command
        .args(runbook.next("hay offsite open", &values))
        .env_clear()
        .env("TMPDIR", temp_dir.path())
        .stdout(Stdio::null());
    let _gateway = ChildGuard(command.spawn().unwrap());
    let restored = Api::new(&restored_url, Some(&live.token));
    eventually_async("the gateway serves the backup", START_TIMEOUT, async || {
        let response =
            restored.try_get("tenant:acme/reports/300").await.map_err(|error| error.to_string())?;
        if response.is_success() { Ok(()) } else { Err(response.text()) }
    })
    .await;

    let used = eventually_async("the volumes are reported", START_TIMEOUT, async || {
        let (used, copies) = (volumes(&run), live.api().status().await["filer"]["copies"].as_u64().unwrap());
        let needles: u64 = used.iter().map(|volume| volume[2].as_u64().unwrap()).sum();
        if needles >= copies { Ok(used) } else { Err(format!("{used:?}")) }
    })
    .await;
    for len in [0, 100, 30_000] {
        restored.put("new", vec![1; len]).await.refused(403, "forbidden");
    }
    restored.delete("tenant:acme/reports/30000").await.refused(403, "forbidden");
    let volume = used[0][0].to_string();
    for change in [
        &["filer", "backup", "--release", id.as_str().unwrap(), "--yes"][..],
        &["volume", "seal", &volume, "--yes"],
        &["volume", "create", "--class", "small"],
        &["volume", "verify", &volume],
        &["fsck", "--cluster", "--repair", "--yes"],
    ] {
        let output = run(&[change, &["--server", &restored_url]].concat());
        let text = output.text() + &output.stderr;
        assert!(output.code != Some(0) && text.contains("read-only"), "{}: {text}", output.command);
    }
    follow(runbook.next("hay --server", &values));
    assert_eq!(volumes(&run), used);
    follow(runbook.next("hay put", &values));
    runbook.assert_finished();
    for (name, content) in &files {
        let response = live.api().get(&format!("tenant:acme/reports-restored/{name}")).await;
        assert!(content.matches(&response.ok().body), "{name}");
    }
}

#[tokio::test]
async fn backup_files_are_restored_beside_a_running_server() {
    let masters = free_address().to_string();
    let args = vec!["--listen".into(), masters.clone(), "--gc-grace=0s".into()];
    let mut server = Server::start_with(StartOptions { args, ..StartOptions::default() });
    let key = server.dir().join("cluster.key");
    restore_files(server.endpoint(), &masters, &key).await;

    // The volume servers get other ports at each start.
    assert!(server.stop().success());
    let (dir, http) = (server.dir().to_str().unwrap(), free_address().to_string());
    let on_live_dir =
        ["gateway", "--restored-dir", dir, "--http", &http, "--masters", &masters, "--cluster-key"];
    hay_with_timeout(START_TIMEOUT, &[&on_live_dir[..], &[key.to_str().unwrap()]].concat())
        .assert_fails_with(&["hay filer restore"]);
    server.restart();
    server.api().get("tenant:acme/reports-restored/30000").await.ok();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backup_files_are_restored_beside_a_running_cluster() {
    let _permit = cluster_permit().await;
    let mut cluster = Cluster::start(Topology { filers: 1, gateways: 1, ..Topology::FILERS }).await;
    restore_files(cluster.endpoint(0), &cluster.masters().join(","), &cluster.directory("cluster.key")).await;
}
