//! Checks that inspect the servers' state directly, bypassing their RPC services.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use hay_cluster_client::master::{VolumeInfo, VolumeMember};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{Cookie, NeedleKey, NodeId, VolumeId};
use hay_common::tiers::CODED_LABEL;
use hay_volume_server::VolumeServer;
use hay_volume_server::store::ReadError;

use super::World;
use super::history::{Needle, data};

pub type Names = BTreeSet<(NeedleKey, Cookie, u32)>;

/// The needle names held, by server and volume.
pub type NeedlesByReplica = BTreeMap<(NodeId, VolumeId), Names>;

/// Time limit for the masters to converge once the cluster is idle.
const CONVERGE_TIMEOUT: Duration = Duration::from_secs(30);

pub fn names(server: &VolumeServer, volume: VolumeId) -> Option<Names> {
    let page = server.store().names(volume, 0, usize::MAX).ok()?;
    Some(page.names.into_iter().collect())
}

pub fn server(world: &World, node: NodeId) -> Option<Arc<VolumeServer>> {
    let running = world.servers.iter().filter_map(|machine| machine.server.lock().clone());
    running.into_iter().find(|server| server.node() == node)
}

fn needles_of_member(world: &World, member: &VolumeMember, volume: VolumeId) -> Option<Names> {
    server(world, member.node).and_then(|server| names(&server, volume))
}

/// The number of needles in a server's replica, if the server knows of no problem with it.
pub fn healthy_needle_count(world: &World, node: NodeId, volume: VolumeId) -> Option<u64> {
    let replica = server(world, node)?.store().infos().into_iter().find(|replica| replica.id == volume)?;
    let is_healthy =
        !replica.incomplete && !replica.filling && !replica.damaged && replica.read_only.is_none();
    is_healthy.then_some(replica.needles)
}

/// Whether the masters have taken the volume off this server, according to the newest map of any of them. In
/// a manual run, its file must be gone too.
pub fn has_left(world: &World, node: NodeId, volume: VolumeId) -> bool {
    let states = world.masters.iter().filter_map(|machine| Some(machine.master.lock().as_ref()?.state()));
    let newest = states.max_by_key(|state| state.read().version);
    let has_file = server(world, node).is_some_and(|server| server.store().state(volume).is_some());
    newest.filter(|_| world.layout.is_automatic || !has_file).is_some_and(|state| {
        let state = state.read();
        let mut members = state.volumes.get(&volume).into_iter().flat_map(|volume| &volume.members);
        !members.any(|member| member.node == node && member.role.serves_reads())
    })
}

/// Returns the members that should hold the complete volume. Excludes members under repair and the server
/// whose disk was lost.
pub fn complete_members<'a>(world: &World, info: &'a VolumeInfo) -> Vec<&'a VolumeMember> {
    let wiped = *world.wiped.lock();
    let is_complete =
        |member: &&VolumeMember| !member.filling && !member.completing && Some(member.node) != wiped;
    info.members.iter().filter(is_complete).collect()
}

/// Whether a member's store has stubs in place of the needles.
pub fn is_index(world: &World, member: &VolumeMember) -> bool {
    let server = world.servers.iter().position(|machine| machine.address() == member.address);
    server.is_some_and(|n| world.layout.tier(n) == CODED_LABEL)
}

/// Reads a needle directly from a member's store.
pub async fn read(world: &World, member: &VolumeMember, needle: &Needle) -> Result<Bytes, Failure> {
    let server = server(world, member.node)
        .ok_or_else(|| Failure::new(ErrorCode::Unavailable, "its server is not running"))?;
    let read = server.store().read(needle.volume, needle.key, needle.cookie).await;
    let code = |error: &ReadError| match error {
        ReadError::Absent(_) | ReadError::NoVolume(_) => ErrorCode::NotFound,
        ReadError::OutOfRange { .. } => ErrorCode::RangeNotSatisfiable,
        ReadError::Corrupt { .. } | ReadError::Lost(_) | ReadError::Broken { .. } => ErrorCode::Corrupt,
        ReadError::Io { .. } | ReadError::Closing | ReadError::Unconfirmed(_) => ErrorCode::Unavailable,
    };
    read.map(|needle| needle.data).map_err(|error| Failure::new(code(&error), error.to_string()))
}

/// Returns the needle names held by all running servers.
pub fn all_needles(world: &World) -> NeedlesByReplica {
    let mut needles = NeedlesByReplica::new();
    for server in world.servers.iter().filter_map(|machine| machine.server.lock().clone()) {
        for info in server.store().infos() {
            needles.extend(names(&server, info.id).map(|names| ((server.node(), info.id), names)));
        }
    }
    needles
}

/// Checks that every server still has all needles that it had in `before`.
pub fn check_nothing_lost(world: &World, before: &NeedlesByReplica) {
    let now = all_needles(world);
    for (id, before) in before {
        let lost = now.get(id).map_or(before.len(), |now| before.difference(now).count());
        let (node, volume) = id;
        if lost > 0 && !has_left(world, *node, *volume) {
            world.history.violation(format_args!(
                "{lost} needles of volume {volume} on server {node} were not on its disk"
            ));
        }
    }
}

/// Returns the needle names of a volume's healthy replicas: those that are writable and, as far as their
/// servers know, complete. Other replicas catch up or are rebuilt during the repair and are not used as
/// sources (see docs/design/volumes.md). A needle that only they hold was never acknowledged, since
/// acknowledged needles are on every healthy replica.
pub fn healthy_replica_needles(world: &World, info: &VolumeInfo) -> NeedlesByReplica {
    let is_healthy = |member: &&VolumeMember| healthy_needle_count(world, member.node, info.id).is_some();
    let with_needles = |member: &VolumeMember| {
        needles_of_member(world, member, info.id).map(|names| ((member.node, info.id), names))
    };
    complete_members(world, info).into_iter().filter(is_healthy).filter_map(with_needles).collect()
}

/// Checks that each repaired replica has every needle that any healthy replica had. `before` holds those
/// needles by volume.
pub fn check_repaired_replicas(
    world: &World,
    volumes: &BTreeMap<VolumeId, VolumeInfo>,
    before: &BTreeMap<VolumeId, NeedlesByReplica>,
) {
    for (volume, before) in before {
        let Some(info) = volumes.get(volume) else { continue };
        let all: Names = before.values().flatten().copied().collect();
        let is_new = |member: &&VolumeMember| !before.contains_key(&(member.node, *volume));
        for member in complete_members(world, info).into_iter().filter(is_new) {
            let present = needles_of_member(world, member, *volume).unwrap_or_default();
            let missing = all.difference(&present).count();
            if missing > 0 {
                world.history.violation(format_args!(
                    "{} lacks {missing} needles of volume {volume} after its repair",
                    member.address
                ));
            }
        }
    }
}

/// Checks that every replica has the correct bytes for each of its needles, including unacknowledged needles
/// that only some replicas hold.
pub async fn check_replica_contents(world: &World, volumes: &BTreeMap<VolumeId, VolumeInfo>) {
    let acknowledged = world.history.acknowledged();
    let id = |needle: &Needle| (needle.volume, needle.key, needle.cookie, needle.length);
    let acknowledged: BTreeSet<_> = acknowledged.iter().map(id).collect();
    for info in volumes.values() {
        for member in complete_members(world, info) {
            let Some(server) = server(world, member.node) else { continue };
            for (key, cookie, length) in names(&server, info.id).unwrap_or_default() {
                world.history.compared.fetch_add(1, Ordering::Relaxed);
                // The checker has already read the acknowledged needles.
                if acknowledged.contains(&(info.id, key, cookie, length)) || is_index(world, member) {
                    continue;
                }
                let problem = match server.store().read(info.id, key, cookie).await {
                    Ok(needle) if needle.data == data(key, length) => continue,
                    Ok(_) => "wrong bytes".to_owned(),
                    Err(_) if has_left(world, member.node, info.id) => continue,
                    Err(error) => error.to_string(),
                };
                world.history.violation(format_args!(
                    "{} has a bad copy of the unacknowledged needle {:x} {cookie:?}: {problem}",
                    member.address, key.0
                ));
            }
        }
    }
}

/// Checks that all masters reach the same log index and have the same state.
pub async fn check_masters_converge(world: &World) {
    let started = world.time.now();
    loop {
        let masters: Vec<_> =
            world.masters.iter().filter_map(|machine| machine.master.lock().clone()).collect();
        let applied: Vec<_> =
            masters.iter().map(|master| master.group().status().applied.map(|last| last.index)).collect();
        let states: Vec<_> = masters.iter().map(|master| master.state()).collect();
        let all_running = masters.len() == world.masters.len();
        let are_equal = states.windows(2).all(|pair| *pair[0].read() == *pair[1].read());
        if all_running && are_equal && applied.windows(2).all(|pair| pair[0] == pair[1]) {
            return;
        }
        if world.time.now() - started > CONVERGE_TIMEOUT {
            world.history.violation(format_args!(
                "the masters did not converge: applied indexes {applied:?}, equal states: {are_equal}"
            ));
            return;
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}
