//! Three filers on three CockroachDB nodes. In each round, a node and a filer fail under load.

mod accounts;

use std::time::Duration;

use hay_real_postgres::Cockroach;
use reqwest::Method;

use self::accounts::{QuotaWriters, assert_exact, assert_fills_quota_exactly, create_tenant, request};
use super::members::admin;
use crate::harness::{
    Cluster, DATABASE_PASSWORD, Link, Network, START_TIMEOUT, Stopwatch, Topology, eventually_async,
    free_address, load_permit, seed, test_size,
};
use crate::histories::clients::Clients;
use crate::histories::s3::S3Client;

const NODES: usize = 3;
/// Longer than a recovery takes, unless a paused filer holds locks.
const IDLE_TRANSACTION_TIMEOUT: Duration = Duration::from_secs(25);

#[derive(Debug, Clone, Copy)]
enum NodeFault {
    /// Filers reach the node, but the other nodes do not.
    Isolated,
    Killed,
    /// The node still commits, but no filer hears of it.
    RepliesLost,
    /// Nothing reaches the node, and its connections stay open.
    Silent,
}

#[derive(Debug, Clone, Copy)]
enum FilerFault {
    /// Until another filer has taken its lease.
    Paused,
    Killed,
}

/// Only a soak run goes beyond the first two. CockroachDB can take minutes to recover from a partition.
const ROUNDS: [(NodeFault, FilerFault); 8] = [
    (NodeFault::Killed, FilerFault::Killed),
    (NodeFault::RepliesLost, FilerFault::Killed),
    (NodeFault::Isolated, FilerFault::Paused),
    (NodeFault::Silent, FilerFault::Paused),
    (NodeFault::Isolated, FilerFault::Killed),
    (NodeFault::Killed, FilerFault::Paused),
    (NodeFault::RepliesLost, FilerFault::Paused),
    (NodeFault::Silent, FilerFault::Killed),
];

/// The nodes, on a network of their own. It knows them by their numbers, and every filer by the empty name.
struct Database {
    nodes: Cockroach,
    network: Network,
}

impl Database {
    fn start() -> Self {
        let network = Network::new();
        let nodes = Cockroach::stopped(NODES, |node, listen| network.port(&node.to_string(), listen));
        let mut database = Self { nodes, network };
        (0..NODES).for_each(|node| database.start_node(node));
        database
    }

    fn start_node(&mut self, node: usize) {
        self.network.register_pid(&node.to_string(), self.nodes.start_again(node));
        self.nodes.wait_for(node, "SELECT true");
    }

    fn inject(&mut self, fault: NodeFault, node: usize) {
        let (from_filers, between_nodes) = match fault {
            NodeFault::Killed => return self.nodes.kill(node),
            NodeFault::Isolated => (Link::default(), Link::CUT),
            NodeFault::RepliesLost => (Link::NO_REPLIES, Link::default()),
            NodeFault::Silent => (Link::CUT, Link::CUT),
        };
        self.network.set("", &node.to_string(), from_filers);
        for other in others(node) {
            self.network.set(&other.to_string(), &node.to_string(), between_nodes);
            self.network.set(&node.to_string(), &other.to_string(), between_nodes);
        }
    }

    fn repair(&mut self, fault: NodeFault, node: usize) {
        match fault {
            NodeFault::Killed => self.start_node(node),
            _ => self.network.heal(),
        }
        self.nodes.wait_for(node, "SELECT count(*) > 0 FROM system.users");
    }

    /// Does what later versions do on their own, on the nodes whose transactions can hold locks. Never returns.
    async fn time_out_transactions(&self, fault: NodeFault, faulty: usize) {
        loop {
            tokio::time::sleep(IDLE_TRANSACTION_TIMEOUT).await;
            let working = others(faulty).chain(matches!(fault, NodeFault::RepliesLost).then_some(faulty));
            working.for_each(|node| self.nodes.end_idle_transactions(node));
        }
    }
}

fn others(node: usize) -> impl Iterator<Item = usize> {
    (0..NODES).filter(move |other| *other != node)
}

/// Returns the cluster and its S3 addresses.
async fn start_cluster(url: &str) -> (Cluster, Vec<String>) {
    let mut s3 = Vec::new();
    let cluster = Cluster::start_distributed(Topology { gateways: 3, ..Topology::FILERS }, url, |process| {
        if process.name.starts_with("filer") {
            process.add_args(&["--gc-grace=0s", "--merge-every=1s"]);
        } else if process.name.starts_with("gateway") {
            // Each gateway lacks another filer, so two filers always compete for a tenant's rows.
            let list = process.value_of("--filers");
            let mut filers: Vec<_> = list.split(',').collect();
            filers.remove(s3.len());
            *list = filers.join(",");
            let address = free_address().to_string();
            process.add_args(&["--s3", &address]);
            s3.push(address);
        }
    })
    .await;
    (cluster, s3)
}

/// Waits until a filer other than `except` is the leader, and returns its name.
async fn leader(cluster: &Cluster, except: Option<&str>) -> String {
    eventually_async("a filer holds the lease", START_TIMEOUT, || async {
        let status = request(&cluster.api(0), Method::GET, "cluster/status", "").await.ok().json();
        let leader = status["filers"].as_array().into_iter().flatten().find(|filer| filer["leader"] == true);
        let name = leader.map(|filer| cluster.filer_at(filer["address"].as_str().unwrap()));
        tokio::time::sleep(Duration::from_millis(250)).await;
        name.filter(|name| Some(name.as_str()) != except).ok_or_else(|| status["filers"].to_string())
    })
    .await
}

/// Waits for a run of changes without a failure.
async fn wait_for_service(clients: &Clients, description: &str) {
    let (before, wanted) = (clients.changes(), test_size("HAY_CHANGES", 15, 60));
    eventually_async(description, START_TIMEOUT, || async {
        let (changes, streak) = (clients.changes() - before, clients.streak());
        if changes.min(streak) >= wanted {
            Ok(())
        } else {
            Err(format!("{changes} changes, {streak} in a row"))
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn interop_histories_are_linearizable_while_nodes_and_filers_fail() {
    let _permit = load_permit().await;
    let (seed, watch) = (seed(), Stopwatch::start());
    let mut database = Database::start();
    let url = database.nodes.database().replace("user=root", "user=haystore");
    let name = url.rsplit('=').next().unwrap();
    // The setup of docs/operations/databases.md.
    for statement in [
        "CREATE USER haystore",
        &format!("GRANT ALL ON DATABASE {name} TO haystore"),
        &format!("ALTER DATABASE {name} CONFIGURE ZONE USING gc.ttlseconds = 3600"),
    ] {
        database.nodes.sql(0, name, statement).unwrap();
    }
    let (mut cluster, s3) = start_cluster(&url).await;
    database.nodes.wait_replicated();
    // Transactions must span ranges, as in a large store.
    let split = r"ALTER TABLE haystore_rows SPLIT AT VALUES (b'\x01'), (b'\x13'), (b'\x21'), (b'\x30')";
    database.nodes.sql(0, name, split).unwrap();
    let (apis, key) = create_tenant(&cluster, "histories").await;
    let s3: Vec<_> = s3.iter().map(|address| S3Client::new(address, &key)).collect();
    request(&apis[0], Method::PUT, "files/bucket/kept", "creates the bucket").await.ok();

    let writers = QuotaWriters::start(&cluster, seed).await;
    println!("{:.0} s: started", watch.seconds());

    for round in 0..test_size("HAY_ROUNDS", 2, 8) {
        let (node_fault, filer_fault) = ROUNDS[round as usize % ROUNDS.len()];
        let round_seed = seed.wrapping_add(round);
        let clients = Clients::start_with_s3(&apis, &s3, &format!("bucket/{round}"), round_seed);
        let (node, filer) = (round_seed as usize % NODES, leader(&cluster, None).await);
        let context = format!("round {round}, node {node} {node_fault:?}, {filer} {filer_fault:?}");
        wait_for_service(&clients, &format!("{context}: the load starts")).await;
        let outage = Stopwatch::start();
        database.inject(node_fault, node);
        match filer_fault {
            FilerFault::Paused => cluster.process(&filer).pause(),
            FilerFault::Killed => cluster.process(&filer).kill(),
        }
        let recovery = async {
            wait_for_service(&clients, &format!("{context}: service resumes")).await;
            println!("{context}: served again after {:.0} s", outage.seconds());
            leader(&cluster, matches!(filer_fault, FilerFault::Paused).then_some(&filer)).await;
        };
        tokio::select! {
            () = recovery => {}
            () = database.time_out_transactions(node_fault, node) => {}
        }
        match filer_fault {
            FilerFault::Paused => cluster.process(&filer).resume(),
            FilerFault::Killed => cluster.start_one(&filer),
        }
        database.repair(node_fault, node);
        cluster.wait_process_ready(&filer).await;
        wait_for_service(&clients, &format!("{context}: service continues after the repair")).await;
        let count = clients.stop(&context).await;
        println!("{:.0} s: {count} operations are linearizable", watch.seconds());
    }

    let limited = writers.stop().await;
    // A request that has timed out could otherwise still take effect.
    for filer in cluster.names("filer") {
        assert!(cluster.process(&filer).stop().success());
    }
    cluster.start_all();
    assert_fills_quota_exactly(&limited).await;
    assert_exact(&cluster, &[apis[0].clone(), limited]).await;

    admin(&cluster, &["fsck", "--cluster"]).ok();
    for name in cluster.names("") {
        cluster.process(&name).assert_not_exited();
        let log = std::fs::read_to_string(cluster.process(&name).log_file()).unwrap();
        assert!(!log.contains(DATABASE_PASSWORD) && !log.contains("panicked"), "see the log of {name}");
    }
}
