//! Commands that give up data do not trust the masters' view, or that of one group of filers, alone.

use hay_cluster_client::filer::OrphanRemoval;
use hay_common::ids::VolumeId;

use super::members::admin;
use crate::harness::{
    Cluster, Link, Pattern, START_TIMEOUT, Topology, cluster_permit, eventually, eventually_async, seed,
};

/// The masters lose sight of a running server, whose volumes the second gateway still has in its lease.
async fn abandon_a_running_server(on_postgres: bool) {
    let _permit = cluster_permit().await;
    let topology = Topology { volume_servers: 2, filers: 1, on_postgres, ..Topology::FILERS };
    let mut cluster = Cluster::start(topology).await;
    cluster.wait_healthy().await;
    // Its first lease may predate one of the servers.
    cluster.process("gateway-2").kill();
    cluster.start_all();
    cluster.wait_ready().await;
    cluster.partition("gateway-2", "master", Link::CUT);
    let (masters, writer, old) = (cluster.master_client(), cluster.api(1), Pattern::new(seed(), 100_000));
    writer.put("old", old.bytes()).await.ok();
    let volume = eventually_async("a volume holds the file", START_TIMEOUT, || async {
        let volumes = masters.volumes(VolumeId(0), 0).await.map_err(|failure| failure.message)?.volumes;
        volumes.into_iter().find(|volume| volume.needles > 0).ok_or_else(|| "all are empty".to_owned())
    })
    .await;
    let (id, address) = (volume.id.to_string(), &volume.members[0].address);
    let mut servers = cluster.names("volume-server").into_iter();
    let server = servers.find(|name| cluster.process(name).value_of("--advertise") == address).unwrap();

    cluster.partition(&server, "master", Link::CUT);
    eventually_async("the masters would drop the volume", START_TIMEOUT, || async {
        let plan = masters.abandon_volume(volume.id, true).await.map_err(|failure| failure.message)?;
        if plan.dropped { Ok(()) } else { Err("it has no fault".to_owned()) }
    })
    .await;
    for command in [
        &["volume", "abandon", &id, "--dry-run"][..],
        &["volume", "abandon", &id, "--yes"],
        &["volume", "abandon", "--all", "--yes"],
        &["volume", "repair", &id, "--lost-server", address, "--yes"],
    ] {
        admin(&cluster, command).assert_fails_with(&[address, "answers and holds a replica"]);
    }
    masters.volume(volume.id).await.unwrap();

    // Now the operator's gateway cannot reach the server either.
    cluster.partition(&server, "gateway-1", Link::CUT);
    eventually("the volumes are abandoned", START_TIMEOUT, || {
        let output = admin(&cluster, &["volume", "abandon", "--all", "--yes"]);
        if output.code == Some(0) { Ok(()) } else { Err(output.stderr) }
    });
    assert!(masters.volume(volume.id).await.is_err());
    let files = [100_001, 20 << 20].map(|size| (format!("new-{size}"), Pattern::new(seed() + size, size)));
    for (path, content) in &files {
        writer.put(path, content.bytes()).await.ok();
        assert!(content.matches(&cluster.api(0).get(path).await.ok().body), "{path}");
    }

    cluster.network.heal();
    let filers = cluster.filer_client();
    assert_eq!(filers.fenced_among(vec![volume.id]).await.unwrap(), [volume.id]);
    eventually_async("the adopted volume is in use again", START_TIMEOUT, || async {
        let adopted = admin(&cluster, &["cluster", "adopt-volumes", "--yes"]);
        let is_fenced = filers.fenced_among(vec![volume.id]).await != Ok(Vec::new());
        let is_readable = cluster.api(0).get("old").await.is_success();
        if is_readable && !is_fenced { Ok(()) } else { Err(adopted.text()) }
    })
    .await;
    assert!(old.matches(&cluster.api(0).get("old").await.ok().body));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_abandon_asks_the_server_and_stops_writes() {
    abandon_a_running_server(false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_abandon_asks_the_server_and_stops_writes_on_postgres() {
    abandon_a_running_server(true).await;
}

/// The refusal to remove orphans from a new, and therefore writable, volume.
async fn removal_refusal(cluster: &Cluster) -> String {
    let volume = cluster.master_client().volumes(VolumeId(0), 0).await.unwrap().volumes[0].id;
    cluster.filer_client().check_volume(volume, None, OrphanRemoval::All).await.unwrap_err().message
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_removes_orphans_only_with_one_filer_group() {
    let _permit = cluster_permit().await;
    let topology = Topology { filers: 2, gateways: 1, ..Topology::FILERS };
    for one_group in [Topology { filers: 3, ..topology }, Topology { on_postgres: true, ..topology }] {
        let refusal = removal_refusal(&Cluster::start(one_group).await).await;
        assert!(refusal.contains("still writable"), "{refusal}");
    }
    let mut split = Cluster::start_with(topology, |process| {
        if process.name.starts_with("filer") {
            *process.value_of("--peers") = process.value_of("--advertise").clone();
        }
    })
    .await;
    split.wait_process_ready("filer-2").await;
    let refusal = removal_refusal(&split).await;
    assert!(refusal.contains("belong to separate groups"), "{refusal}");
}
