//! Filers that share a PostgreSQL database. Acknowledged operations survive the crash of the database or of a
//! filer.

use super::filers::goes_on;
use super::members::admin;
use crate::harness::{
    Cluster, DATABASE_PASSWORD, Pattern, START_WITHIN, Shape, cluster_turn, eventually, eventually_async,
    seed,
};
use crate::histories::clients::Clients;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_filers_on_one_database_survive_its_death_and_that_of_a_filer() {
    let _turn = cluster_turn().await;
    let seed = seed();
    let mut cluster = Cluster::start(Shape { filers: 2, on_postgres: true, ..Shape::FILERS }).await;
    cluster.wait_whole().await;
    // Exercise each filer: a gateway keeps using the filer that last answered it.
    for (n, len) in [0, 1, 65_537, (8 << 20) + 1, 20 << 20].into_iter().enumerate() {
        let pattern = Pattern::new(seed + n as u64, len);
        cluster.api(n).put(&format!("sizes/{len}"), pattern.bytes()).await.ok();
        let back = cluster.api(n + 1).get(&format!("sizes/{len}")).await.ok();
        assert!(pattern.is(&back.body), "{len} bytes");
    }
    assert_eq!(cluster.api(0).list_all("sizes", true, 2).await.len(), 5);
    cluster.api(0).delete("sizes/1").await.ok();
    cluster.api(1).get("sizes/1").await.refused(404, "not_found");
    let status = cluster.status();
    assert_eq!(status["filer"]["path_index_mode"], "postgres", "{status}");
    // The filers discover each other through the database, at different times.
    eventually("both filers are in the status", START_WITHIN, || {
        let status = cluster.status();
        if status["filers"].as_array().map(Vec::len) == Some(2) { Ok(()) } else { Err(status.to_string()) }
    });

    let clients = Clients::start(&cluster.apis(), "load", seed);
    goes_on(&clients, 100, "the load begins").await;
    let database = cluster.database.as_mut().expect("they share one");
    database.kill();
    database.start_again();
    goes_on(&clients, 100, "changes go on with the database").await;
    for victim in ["filer-1", "filer-2"] {
        cluster.process(victim).kill();
        goes_on(&clients, 100, "changes go on with the other filer").await;
        cluster.start_one(victim);
        cluster.wait_up(victim).await;
    }
    let answered = clients.stop(&format!("seed {seed}")).await;
    println!("{answered} operations in order");

    // The deleted files' references are released, whichever filer handled the command.
    for path in ["sizes", "load"] {
        admin(&cluster, &["rm", "-r", "--yes", &format!("/{path}")]).ok();
    }
    eventually("all that removed files counted on is dropped", START_WITHIN, || {
        let filer = cluster.status()["filer"].clone();
        if filer["references"] == 0 && filer["manifests_draining"] == 0 {
            Ok(())
        } else {
            Err(filer.to_string())
        }
    });
    eventually_async("both are ready", START_WITHIN, || async {
        let answer = cluster.api(0).try_send(reqwest::Method::GET, "/readyz", &[], "").await;
        let answer = answer.map_err(|error| error.to_string())?;
        if answer.status == 200 { Ok(()) } else { Err(answer.text()) }
    })
    .await;
    for name in cluster.names("") {
        let log = std::fs::read_to_string(cluster.process(&name).log_file()).unwrap();
        assert!(!log.contains(DATABASE_PASSWORD), "{name} prints the password");
    }
}
