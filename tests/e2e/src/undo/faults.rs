//! Operations of several steps, across a crash, on every kind of metadata store.

use futures::{StreamExt, stream};
use serde_json::json;

use super::Caller;
use crate::harness::{
    Cluster, Pattern, START_TIMEOUT, Server, StartOptions, Topology, cluster_permit, eventually,
    files_containing, seed,
};

/// Starts a snapshot that needs a second step, and changes files that the first step has not reached.
async fn begin_snapshot(t: &Caller) {
    let put = async |n| drop(t.api.put(&format!("data/0/{n}"), "old").await.ok());
    stream::iter(0..110).for_each_concurrent(16, put).await;
    // This is quicker than uploading each file.
    t.run("snapshot create seed /data/0").ok();
    for n in 1..10 {
        t.post("restore", json!({ "from": "tenant:/@seed/data/0/", "to": format!("data/{n}/") })).await.ok();
    }
    let step = t.post("snapshots?step=first", json!({ "name": "v1", "path": "data" })).await.ok().json();
    assert!(step["next"].is_string(), "{step}");
    t.api.delete("data/9/98").await.ok();
    t.put_all(&["data/9/99", "data/9/new"]).await;
}

async fn check_snapshot_and_trash(t: &Caller) {
    eventually("the filer completes the snapshot", START_TIMEOUT, || {
        let list = t.run("snapshot list --json").json();
        if list["snapshots"][0]["complete"] == true { Ok(()) } else { Err(list.to_string()) }
    });
    assert_eq!(t.json("snapshot restore v1 --to /copy")["restored"]["files"], 1100);
    t.run("rm -r --yes /copy").ok();
    assert_eq!(t.json("trash restore /copy")["restored"]["files"], 1100);
    assert_eq!([t.text("copy/9/98").await, t.text("copy/9/99").await], ["old", "old"]);
    t.api.get("copy/9/new").await.refused(404, "not_found");
}

#[tokio::test]
async fn undo_survives_a_kill_and_keeps_encrypted_files() {
    let key = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&key, "07".repeat(32)).unwrap();
    let args = vec![format!("--master-key-file={}", key.path().display())];
    let mut server = Server::start_with(StartOptions { args, ..StartOptions::default() });
    let (t, large) = (Caller::admin(&server), Pattern::new(seed(), 9 << 20).bytes());
    for line in ["trash period 1d", "mkdir /secret", "encryption set /secret tenant"] {
        t.run(line).ok();
    }
    t.api.put("secret/large", large.clone()).await.ok();
    t.run("snapshot create secret /secret").ok();
    t.run("rm -r --yes /secret").ok();
    begin_snapshot(&t).await;

    server.restart();
    let t = Caller::admin(&server);
    check_snapshot_and_trash(&t).await;
    t.run("trash restore /secret").ok();
    for line in ["cat /secret/large", "cat --snapshot secret /secret/large"] {
        assert!(t.run(line).ok().stdout == large, "{line}");
    }
    // The restored directory encrypts new files again.
    t.api.put("secret/later", "a secret plan").await.ok();
    assert!(files_containing(server.dir(), "a secret plan").is_empty());
}

async fn survives_the_loss_of_the_filers(topology: Topology) {
    let _permit = cluster_permit().await;
    let mut cluster = Cluster::start(topology).await;
    let t = Caller { url: cluster.url(0), api: cluster.api(1) };
    // The filers accept it once they have agreed on their state-machine version.
    eventually("the trash is on", START_TIMEOUT, || {
        let set = t.run("trash period 1d");
        if set.code == Some(0) { Ok(()) } else { Err(set.stderr) }
    });
    begin_snapshot(&t).await;
    cluster.names("filer").iter().for_each(|name| cluster.process(name).kill());
    cluster.start_all();
    cluster.wait_ready().await;
    check_snapshot_and_trash(&t).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn undo_survives_killed_filers_in_a_cluster() {
    survives_the_loss_of_the_filers(Topology::FILERS).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn undo_survives_killed_filers_on_postgres() {
    survives_the_loss_of_the_filers(Topology { filers: 2, on_postgres: true, ..Topology::FILERS }).await;
}
