//! Faults of single links: what the gateways' checks and the status report, and where the leadership goes. The
//! release check adds slow disks and lost packets.

use reqwest::Method;

use super::members::admin;
use super::{filers, members};
use crate::harness::{
    Api, Cluster, Link, START_TIMEOUT, Topology, eventually, eventually_async, hay, load_permit,
};

const TRAFFIC: &str = "/readyz?for=traffic";
const THREE_OF_EACH: Topology = Topology { filers: 3, ..Topology::DEFAULT };

/// Waits until the check has this status on both ports of gateway `n`, and returns the last body.
async fn wait_for_traffic_check(cluster: &mut Cluster, n: usize, status: u16) -> String {
    let operations = cluster.process(&format!("gateway-{}", n + 1)).operations_address;
    let mut body = String::new();
    for url in [cluster.url(n), format!("http://{operations}")] {
        let api = Api::new(&url, None);
        body = eventually_async(&format!("{url}{TRAFFIC} gives {status}"), START_TIMEOUT, || async {
            let response =
                api.try_send(Method::GET, TRAFFIC, &[], "").await.map_err(|error| error.to_string())?;
            if response.status == status { Ok(response.text()) } else { Err(response.text()) }
        })
        .await;
    }
    body
}

/// Waits until `hay cluster status` through the first gateway prints `words`, and returns all that it printed.
fn wait_for_words(cluster: &Cluster, words: &str) -> String {
    let [_, (_, token)] = cluster.environment();
    eventually(words, START_TIMEOUT, || {
        let status = hay(&["--server", &cluster.url(0), "--token", &token, "cluster", "status"], &[]);
        let text = format!("{}{}", status.text(), status.stderr);
        if text.contains(words) { Ok(text) } else { Err(text) }
    })
}

fn address_of(cluster: &mut Cluster, name: &str) -> String {
    cluster.process(name).value_of("--advertise").clone()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_gateway_leaves_the_balancer_only_if_the_fault_is_its_own() {
    let _permit = load_permit().await;
    let mut cluster = Cluster::start(Topology::FILERS).await;
    wait_for_traffic_check(&mut cluster, 0, 200).await;

    // All links are cut, so that no election can move the leadership into this gateway's reach.
    cluster.partition("gateway-1", "filer", Link::CUT);
    let body = wait_for_traffic_check(&mut cluster, 0, 503).await;
    let filer = address_of(&mut cluster, "filer-1");
    assert!(body.contains("cannot reach any filer") && body.contains(&filer), "{body}");
    assert!(!wait_for_words(&cluster, &filer).contains("quorum"));
    assert_eq!(cluster.api(0).try_send(Method::GET, "/healthz", &[], "").await.unwrap().status, 200);
    wait_for_traffic_check(&mut cluster, 1, 200).await;

    // Now the filers have no leader, and say so to both gateways.
    cluster.network.heal();
    cluster.partition("filer-1", "filer", Link::CUT);
    cluster.partition("filer-2", "filer", Link::CUT);
    wait_for_words(&cluster, "cannot reach a quorum");
    wait_for_traffic_check(&mut cluster, 0, 200).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_status_names_one_way_links_and_leaders_move() {
    let _permit = load_permit().await;
    let mut cluster = Cluster::start(THREE_OF_EACH).await;
    admin(&cluster, &["wait", "--healthy"]).ok();
    wait_for_words(&cluster, "survives    no failure of a machine");

    let old = filers::leader(&cluster);
    let from = address_of(&mut cluster, &old);
    eventually("the filers' leadership moves", START_TIMEOUT, || {
        let moved = admin(&cluster, &["cluster", "move-leader", "filer", "--from", &from]);
        if moved.code == Some(0) { Ok(()) } else { Err(moved.stderr) }
    });
    assert_ne!(filers::leader(&cluster), old);
    cluster.api(0).put("after/the/move", "a").await.ok();

    // No process can call the leading master, although its own calls pass.
    let old = members::leader(&cluster);
    let address = address_of(&mut cluster, &old);
    cluster.names("").iter().for_each(|caller| cluster.network.set(caller, &old, Link::CUT));
    let text =
        wait_for_words(&cluster, &format!("cannot reach master {address}, although calls in the other"));
    assert!(!text.contains("quorum"), "{text}");
    cluster.wait_ready().await;
    cluster.api(0).put("without/that/master", vec![7; 100_000]).await.ok();

    cluster.partition("volume-server-1", "master", Link::CUT);
    let address = address_of(&mut cluster, "volume-server-1");
    wait_for_words(
        &cluster,
        &format!("volume server {address} is running but cannot reach the leading master"),
    );
}
