//! Filers that share a PostgreSQL database. Acknowledged operations survive the crash of the database or of a
//! filer.

use super::filers::assert_progress;
use super::members::admin;
use crate::harness::{
    Cluster, DATABASE_PASSWORD, Pattern, START_TIMEOUT, Topology, cluster_permit, eventually,
    eventually_async, seed,
};
use crate::histories::clients::Clients;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_filers_on_postgres_survive_database_and_filer_crashes() {
    let _permit = cluster_permit().await;
    let seed = seed();
    let mut cluster = Cluster::start(Topology { filers: 2, on_postgres: true, ..Topology::FILERS }).await;
    cluster.wait_healthy().await;
    // Exercise each filer: a gateway keeps using the filer that last answered it.
    for (n, len) in [0, 1, 65_537, (8 << 20) + 1, 20 << 20].into_iter().enumerate() {
        let pattern = Pattern::new(seed + n as u64, len);
        cluster.api(n).put(&format!("sizes/{len}"), pattern.bytes()).await.ok();
        let downloaded = cluster.api(n + 1).get(&format!("sizes/{len}")).await.ok();
        assert!(pattern.matches(&downloaded.body), "{len} bytes");
    }
    assert_eq!(cluster.api(0).list_all("sizes", true, 2).await.len(), 5);
    cluster.api(0).delete("sizes/1").await.ok();
    cluster.api(1).get("sizes/1").await.refused(404, "not_found");
    let status = cluster.status();
    assert_eq!(status["filer"]["path_index_mode"], "postgres", "{status}");
    // The filers discover each other through the database, at different times.
    eventually("both filers are in the status", START_TIMEOUT, || {
        let status = cluster.status();
        if status["filers"].as_array().map(Vec::len) == Some(2) { Ok(()) } else { Err(status.to_string()) }
    });

    let clients = Clients::start(&cluster.apis(), "load", seed);
    assert_progress(&clients, 100, "the load starts").await;
    let database = cluster.database.as_mut().expect("the filers share a database");
    database.kill();
    database.start_again();
    assert_progress(&clients, 100, "writes resume after the database restart").await;
    for victim in ["filer-1", "filer-2"] {
        cluster.process(victim).kill();
        assert_progress(&clients, 100, "writes continue on the other filer").await;
        cluster.start_one(victim);
        cluster.wait_process_ready(victim).await;
    }
    let operation_count = clients.stop(&format!("seed {seed}")).await;
    println!("{operation_count} operations are linearizable");

    // The deleted files' references are released, whichever filer handled the command.
    for path in ["sizes", "load"] {
        admin(&cluster, &["rm", "-r", "--yes", &format!("/{path}")]).ok();
    }
    eventually("the deleted files' references are released", START_TIMEOUT, || {
        let filer = cluster.status()["filer"].clone();
        if filer["references"] == 0 && filer["manifests_draining"] == 0 {
            Ok(())
        } else {
            Err(filer.to_string())
        }
    });
    eventually_async("the gateway is ready", START_TIMEOUT, || async {
        let response = cluster.api(0).try_send(reqwest::Method::GET, "/readyz", &[], "").await;
        let response = response.map_err(|error| error.to_string())?;
        if response.status == 200 { Ok(()) } else { Err(response.text()) }
    })
    .await;
    for name in cluster.names("") {
        let log = std::fs::read_to_string(cluster.process(&name).log_file()).unwrap();
        assert!(!log.contains(DATABASE_PASSWORD), "{name} logged the password");
    }
}
