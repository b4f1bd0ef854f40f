//! Compares the masters' view of the volume servers with this gateway's own.

use futures::future::join_all;
use hay_cluster_client::VolumeClient;
use hay_cluster_client::volume::Probe;
use hay_common::cluster::{ClusterStatus, NodeStatus};

use crate::limits::STATUS_PROBED_SERVERS_MAX;
use crate::message::reply::machines::is_reporting;

/// Probes the volume servers, and describes those on which the two views differ.
pub(crate) async fn link_warnings(volumes: &VolumeClient, cluster: &ClusterStatus) -> Vec<String> {
    let Some(leader) = cluster.masters.iter().find(|master| master.leader && !cluster.servers_unknown) else {
        return Vec::new();
    };
    let mut servers: Vec<&NodeStatus> = cluster.nodes.iter().collect();
    servers.sort_by_key(|server| is_reporting(server));
    let probe =
        async |server: &NodeStatus| warning(server, &leader.address, volumes.probe(&server.address).await);
    let probes: Vec<_> = servers.into_iter().take(STATUS_PROBED_SERVERS_MAX).map(probe).collect();
    join_all(probes).await.into_iter().flatten().collect()
}

/// Says that [`link_warnings`] covers only a part of the servers, if it does.
pub(crate) fn coverage_warning(cluster: &ClusterStatus) -> Option<String> {
    let servers = cluster.nodes.len();
    (servers > STATUS_PROBED_SERVERS_MAX).then(|| {
        format!(
            "this gateway checked its links to only {STATUS_PROBED_SERVERS_MAX} of {servers} volume servers"
        )
    })
}

fn warning(server: &NodeStatus, leader: &str, probe: Probe) -> Option<String> {
    let address = &server.address;
    // After an election, a server that has not reported yet still counts as alive.
    let is_missed = !is_reporting(server) && (server.last_heard_ms_ago.is_some() || !server.alive);
    match probe {
        Probe::Sound(node) if node == server.node && is_missed => Some(format!(
            "volume server {address} is running but cannot reach the leading master {leader}, so its data is not \
             lost; check the network between them, and the server's log"
        )),
        Probe::SmallOnly => Some(format!(
            "this gateway cannot exchange large messages with volume server {address}, although small ones pass; \
             check the MTU of their links"
        )),
        Probe::Unreachable(failure) if is_reporting(server) => Some(format!(
            "this gateway cannot reach volume server {address}, which reports to the masters; check the network \
             between them: {}",
            failure.message
        )),
        Probe::Sound(_) | Probe::Unreachable(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use hay_common::error::{ErrorCode, Failure};
    use hay_common::ids::NodeId;

    use super::*;

    #[test]
    fn only_differences_between_the_views_are_reported() {
        let (node, other) = (NodeId::from_random(1), NodeId::from_random(2));
        let refused = || Probe::Unreachable(Failure::new(ErrorCode::Unavailable, "refused"));
        for (alive, last_heard_ms_ago, probe, expected) in [
            (true, Some(500), Probe::Sound(node), None),
            (true, None, Probe::Sound(node), None),
            (false, Some(60_000), refused(), None),
            (false, Some(60_000), Probe::Sound(other), None),
            (false, None, Probe::Sound(node), Some("v:1 is running but cannot reach the leading master m:1")),
            (true, Some(500), refused(), Some("this gateway cannot reach volume server v:1")),
            (true, Some(500), Probe::SmallOnly, Some("large messages with volume server v:1")),
        ] {
            let status =
                hay_rpc::v1::NodeStatus { node: node.as_bytes().to_vec().into(), ..Default::default() };
            let status = NodeStatus {
                address: "v:1".to_owned(),
                alive,
                last_heard_ms_ago,
                ..status.try_into().unwrap()
            };
            let found = warning(&status, "m:1", probe);
            assert_eq!(found.is_some(), expected.is_some(), "{status:?}: {found:?}");
            assert!(found.unwrap_or_default().contains(expected.unwrap_or_default()));
        }
    }
}
