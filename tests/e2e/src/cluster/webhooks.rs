//! A receiver gets an event for every acknowledged write, in order, while the gateways, the filer leader and the
//! receiver itself are killed in turn.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{JoinHandle, JoinSet};

use super::filers::leader;
use super::members::admin;
use crate::harness::{
    Api, Cluster, Topology, budgeted_rounds, cluster_permit, eventually, free_address, recovery_timeout,
    test_size, wait_for_progress,
};

type Log<T> = Arc<Mutex<Vec<T>>>;

/// Aborting the task closes the port and all connections, as a kill would.
async fn start_receiver(address: SocketAddr, records: Log<Value>) -> JoinHandle<()> {
    let listener = TcpListener::bind(address).await.unwrap();
    tokio::spawn(async move {
        let mut connections = JoinSet::new();
        loop {
            connections.spawn(receive(listener.accept().await.unwrap().0, records.clone()));
        }
    })
}

async fn receive(stream: TcpStream, records: Log<Value>) -> std::io::Result<()> {
    let (mut stream, mut line, mut body) = (BufReader::new(stream), String::new(), Vec::new());
    while stream.read_line(&mut line).await? > 0 {
        if let Some(length) = line.strip_prefix("content-length:") {
            body.resize(length.trim().parse().unwrap(), 0);
        } else if line == "\r\n" {
            stream.read_exact(&mut body).await?;
            let message: Value = serde_json::from_slice(&body).unwrap();
            records.lock().unwrap().extend(message["Records"].as_array().unwrap().clone());
            stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await?;
        }
        line.clear();
    }
    Ok(())
}

/// Overwrites one file through the gateways in turn. The size identifies a write.
async fn write(apis: Vec<Api>, path: &'static str, acknowledged: Log<(&'static str, u64)>) {
    for (size, api) in (1..).zip(apis.iter().cycle()) {
        if api.try_put(path, vec![0; size]).await.is_ok_and(|response| response.is_success()) {
            acknowledged.lock().unwrap().push((path, size as u64));
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_webhook_gets_every_acknowledged_write_despite_kills() {
    let _permit = cluster_permit().await;
    let mut cluster = Cluster::start(Topology::FILERS).await;
    let (address, records, acknowledged) = (free_address(), Log::default(), Log::default());
    let mut receiver = start_receiver(address, records.clone()).await;
    let url = format!("http://{address}/");
    admin(&cluster, &["webhook", "target", "set", "sink", &url, "--all-tenants", "--batch", "7"]).ok();
    admin(&cluster, &["webhook", "rule", "set", "all", "/", "--target", "sink"]).ok();
    let paths = ["a", "b", "c"];
    let mut writers: JoinSet<_> =
        paths.into_iter().map(|path| write(cluster.apis(), path, acknowledged.clone())).collect();
    let writes =
        || wait_for_progress("writes", recovery_timeout(), 30, || acknowledged.lock().unwrap().len() as u64);
    let events =
        || wait_for_progress("events", recovery_timeout(), 30, || records.lock().unwrap().len() as u64);
    for _ in budgeted_rounds(test_size("HAY_ROUNDS", 1, 30)) {
        for victim in cluster.names("gateway").into_iter().chain([leader(&cluster)]) {
            events().await;
            cluster.process(&victim).kill();
            writes().await;
            cluster.start_one(&victim);
            cluster.wait_process_ready(&victim).await;
        }
        receiver.abort();
        receiver.await.unwrap_err();
        writes().await;
        eventually("the status shows the dead target", recovery_timeout(), || {
            let status = admin(&cluster, &["cluster", "status"]).text();
            if status.contains("webhook target sink is failing") { Ok(()) } else { Err(status) }
        });
        // The next leader knows the backlog only from the stored cursor.
        let victim = leader(&cluster);
        cluster.process(&victim).kill();
        receiver = start_receiver(address, records.clone()).await;
        cluster.start_one(&victim);
        cluster.wait_process_ready(&victim).await;
        writes().await;
    }
    writers.shutdown().await;
    cluster.api(0).put("end", "").await.ok();
    eventually("the last event arrives", recovery_timeout(), || {
        let has_arrived = records.lock().unwrap().iter().any(|record| record["haystore"]["path"] == "/end");
        has_arrived.then_some(()).ok_or_else(|| "it has not".to_owned())
    });
    assert_complete_and_ordered(&paths, &acknowledged.lock().unwrap(), &records.lock().unwrap());
}

fn assert_complete_and_ordered(paths: &[&str], acknowledged: &[(&str, u64)], records: &[Value]) {
    let (mut objects, mut seen): (Vec<_>, _) =
        (records.iter().map(|record| &record["s3"]["object"]).collect(), BTreeSet::new());
    objects.retain(|object| seen.insert(object.to_string()));
    assert!(objects.is_sorted_by_key(|object| object["sequencer"].as_str()), "events arrived out of order");
    for path in paths {
        let written: Vec<_> =
            acknowledged.iter().filter(|write| write.0 == *path).map(|write| write.1).collect();
        let sizes = objects
            .iter()
            .filter(|object| object["key"] == *path)
            .map(|object| object["size"].as_u64().unwrap());
        // A write without an acknowledgement may have happened too.
        let received: Vec<_> = sizes.filter(|size| written.binary_search(size).is_ok()).collect();
        assert_eq!(received, written, "the events of {path}");
    }
    println!("{} acknowledged writes, {} repeated events", acknowledged.len(), records.len() - objects.len());
}
