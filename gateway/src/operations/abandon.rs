//! Gives up data at an operator's request. The masters take a server for dead when its heartbeats stop, which a broken
//! link also causes. The gateway therefore asks the servers itself first.

use futures::future::try_join_all;
use hay_cluster_client::master::VolumeInfo;
use hay_cluster_client::volume::{Probe, VolumeReport, VolumeServerStatus};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{Epoch, NodeId, VolumeId};
use hay_common::offsite::LossSite;

use crate::app::App;
use crate::limits::LOST_SERVER_TIMEOUT;

/// A server whose part of a volume would be given up.
#[derive(Debug)]
struct LostServer {
    node: NodeId,
    address: String,
    loss: Loss,
}

/// What the masters believe about a [`LostServer`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Loss {
    /// It had a replica, and is dead.
    DeadMember,
    /// It had a shard, and is dead.
    DeadShardHolder,
    /// It runs, but has none of the volume's needles.
    EmptyMember,
}

/// Checks that a volume can be abandoned, and returns whether it would leave the volume map.
///
/// # Errors
/// Returns `precondition_failed` if no loss is known, or if the masters or a server contradict it.
pub(crate) async fn check(app: &App, volume: VolumeId) -> Result<bool, Failure> {
    let is_dropped = app.deps.master.abandon_volume(volume, true).await?.dropped;
    if !is_dropped && app.deps.filer.losses(Some(volume)).await?.volumes.is_empty() {
        let volume = LossSite::from(volume);
        let text =
            format!("volume {volume} has no known loss; `hay cluster status` names the volumes that have");
        return Err(Failure::new(ErrorCode::PreconditionFailed, text));
    }
    if let Some(info) = find(app, volume).await? {
        let mut servers = lost_servers(app, &info).await?;
        // Otherwise the masters keep what the running servers have.
        servers.retain(|server| is_dropped || server.loss != Loss::EmptyMember);
        ask(app, volume, &servers).await?;
    }
    Ok(is_dropped)
}

/// Abandons a volume's unreadable data, and returns whether the volume has left the volume map.
///
/// The filer records the request before the masters drop the volume. An interruption thus leaves the volume's fault
/// visible, so that the request can be repeated, and no write is acknowledged into a dropped volume.
///
/// # Errors
/// Those of [`check`]. Also fails, before any change, if the filers cannot fence a wholly lost volume.
pub(crate) async fn abandon(app: &App, volume: VolumeId) -> Result<bool, Failure> {
    let is_wholly_lost = check(app, volume).await?
        || (LossSite::from(volume) != LossSite::Offsite && find(app, volume).await?.is_none());
    if is_wholly_lost {
        app.deps.filer.fence_volume(volume).await.map_err(|Failure { code, message }| {
            let text = format!(
                "volume {volume} was not abandoned, because the filers cannot stop writes into it ({message}); \
                 check that they are ready"
            );
            Failure::new(code, text)
        })?;
    }
    app.deps.filer.abandon_copies(volume).await?;
    let is_dropped = app.deps.master.abandon_volume(volume, false).await?.dropped;
    if is_dropped {
        // The last replica may have been lost since the check. The filer also lifts the fence of a volume that it
        // sees in the map without an outage.
        app.deps.filer.fence_volume(volume).await?;
    }
    Ok(is_dropped)
}

/// Checks that the server `name`, an id or an address, does not answer with its part of a volume.
pub(crate) async fn check_server_lost(app: &App, volume: VolumeId, name: &str) -> Result<(), Failure> {
    let Some(info) = find(app, volume).await? else { return Ok(()) };
    let mut servers = lost_servers(app, &info).await?;
    servers.retain(|server| {
        server.loss != Loss::EmptyMember && (server.address == name || server.node.to_string() == name)
    });
    ask(app, volume, &servers).await
}

async fn find(app: &App, volume: VolumeId) -> Result<Option<VolumeInfo>, Failure> {
    match app.deps.master.volume(volume).await {
        Err(failure) if failure.code == ErrorCode::VolumeNotFound => Ok(None),
        found => found.map(Some),
    }
}

/// The volume's members, and the dead holders of its shards.
async fn lost_servers(app: &App, info: &VolumeInfo) -> Result<Vec<LostServer>, Failure> {
    let mut servers = Vec::new();
    for member in &info.members {
        let loss = if member.alive { Loss::EmptyMember } else { Loss::DeadMember };
        servers.push(LostServer { node: member.node, address: member.address.clone(), loss });
    }
    if let Some(coding) = &info.coding {
        let nodes = app.deps.master.cluster_status().await?.nodes;
        let is_holder = |node: NodeId| coding.shards.iter().any(|shard| shard.server == node);
        for holder in nodes.into_iter().filter(|server| !server.alive && is_holder(server.node)) {
            servers.push(LostServer {
                node: holder.node,
                address: holder.address,
                loss: Loss::DeadShardHolder,
            });
        }
    }
    Ok(servers)
}

/// Asks the servers concurrently, and fails if one contradicts the masters.
async fn ask(app: &App, volume: VolumeId, servers: &[LostServer]) -> Result<(), Failure> {
    try_join_all(servers.iter().map(|server| ask_one(app, volume, server))).await.map(drop)
}

async fn ask_one(app: &App, volume: VolumeId, server: &LostServer) -> Result<(), Failure> {
    let (volumes, address) = (&app.deps.volumes, &server.address);
    let (answer, probe) = tokio::join!(
        tokio::time::timeout(LOST_SERVER_TIMEOUT, volumes.status(address)),
        volumes.probe(address)
    );
    // The status is large, and so does not pass a link that loses large packets.
    let is_unheard =
        !matches!(answer, Ok(Ok(_))) && [Probe::Sound(server.node), Probe::SmallOnly].contains(&probe);
    let unheard =
        "runs, but its list of volumes does not arrive; check its load and the MTU of its link, or stop it";
    let objection = answer.ok().and_then(|answer| objection(volume, server, &answer));
    let Some(objection) = objection.or(is_unheard.then_some(unheard)) else { return Ok(()) };
    let text = format!("volume {volume} is not lost: volume server {} {objection}", server.address);
    Err(Failure::new(ErrorCode::PreconditionFailed, text))
}

/// How a server's answer contradicts the masters, and what to do about it.
fn objection(
    volume: VolumeId,
    server: &LostServer,
    answer: &Result<VolumeServerStatus, Failure>,
) -> Option<&'static str> {
    let status = match answer {
        Ok(status) if status.node == server.node => status,
        Err(failure) if failure.code == ErrorCode::CredentialRefused => {
            return Some(
                "runs, but refuses this gateway's credential; check its clock and cluster key, or stop it",
            );
        }
        // It is down, or a server with a new directory has its address.
        _ => return None,
    };
    // A file that cannot be opened is reported with epoch 0.
    let replica = status.volumes.iter().find(|report| report.id == volume && report.epoch != Epoch(0));
    let has_data = |report: &VolumeReport| report.needles > 0 && !report.is_index;
    match server.loss {
        Loss::DeadMember if replica.is_some_and(|report| report.needles > 0 || !report.is_filling) => Some(
            "answers and holds a replica, although the masters take it for dead; restore its connection to the masters",
        ),
        // A server reports its shards only to the masters, so any answer counts.
        Loss::DeadShardHolder => Some(
            "answers and may hold its shard, although the masters take it for dead; restore its connection to the masters",
        ),
        Loss::EmptyMember if replica.is_some_and(has_data) => Some(
            "holds a replica that the masters have not heard of yet; check `hay cluster status`, and try again",
        ),
        Loss::DeadMember | Loss::EmptyMember => None,
    }
}

#[cfg(test)]
mod tests {
    use hay_common::ids::Incarnation;
    use hay_common::model::{SizeClass, VolumeState};

    use super::*;

    const VOLUME: VolumeId = VolumeId(3);

    fn replica(needles: u64) -> VolumeReport {
        VolumeReport {
            id: VOLUME,
            epoch: Epoch(1),
            class: SizeClass::Small,
            state: VolumeState::Writable,
            read_only_reason: None,
            size_bytes: 4096,
            needles,
            garbage_bytes: 0,
            incarnation: Incarnation::from_random(1),
            is_filling: false,
            is_index: false,
        }
    }

    fn answer(node: u128, replica: Option<VolumeReport>) -> Result<VolumeServerStatus, Failure> {
        Ok(VolumeServerStatus {
            background_jobs: Vec::new(),
            node: NodeId::from_random(node),
            volumes: Vec::from_iter(replica),
            free_bytes: 0,
            total_bytes: 0,
            durability: String::new(),
            not_ready: None,
        })
    }

    #[test]
    fn only_a_server_that_may_have_the_data_objects() {
        let with = |replica| answer(1, Some(replica));
        // Whether a dead member, a dead shard holder and an empty member object.
        for (case, answer, expected) in [
            ("down", Err(Failure::new(ErrorCode::Unavailable, "")), [false, false, false]),
            ("wrong clock", Err(Failure::new(ErrorCode::CredentialRefused, "")), [true, true, true]),
            ("new disk", answer(2, None), [false, false, false]),
            ("file lost", answer(1, None), [false, true, false]),
            ("file unopenable", with(VolumeReport { epoch: Epoch(0), ..replica(0) }), [false, true, false]),
            (
                "empty copy target",
                with(VolumeReport { is_filling: true, ..replica(0) }),
                [false, true, false],
            ),
            ("index", with(VolumeReport { is_index: true, ..replica(5) }), [true, true, false]),
            ("empty replica", with(replica(0)), [true, true, false]),
            ("replica", with(replica(5)), [true, true, true]),
        ] {
            let objects = |loss| {
                let server = LostServer { node: NodeId::from_random(1), address: String::new(), loss };
                objection(VOLUME, &server, &answer).is_some()
            };
            assert_eq!(
                [Loss::DeadMember, Loss::DeadShardHolder, Loss::EmptyMember].map(objects),
                expected,
                "{case}"
            );
        }
    }
}
