//! The checker for the properties that must hold after all faults have ended.
//!
//! 1. Writes resume promptly.
//! 2. Every acknowledged needle can be read with the correct bytes from *every* replica that the map lists as
//!    complete. This is checked again after a cluster-wide power loss.
//! 3. Every under-replicated volume can be repaired, and the new replica has all those needles. An automatic run
//!    needs no command for this, unless the status asks for one; see `redundancy.rs`.
//! 4. The servers' internal states agree; see `compare.rs`.
//! 5. In a coded run, the disks have exactly the shards of the masters' stripes (see `shards.rs`), and every
//!    acknowledged needle can be read with the parity shards in place of data shards.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::StreamExt;
use hay_cluster_client::master::{VolumeInfo, VolumeMember};
use hay_common::error::Failure;
use hay_common::ids::{NeedleKey, VolumeId};
use hay_common::model::VolumeState;

use super::clients::Client;
use super::compare::{self, NeedlesByReplica, complete_members};
use super::history::Needle;
use super::redundancy::check_convergence;
use super::writers::reports_data_loss;
use super::{Stage, World};

/// Time limit for writes to resume. The longest delay is the 30 s for which a suspected server is avoided.
const WRITES_RESUME_TIMEOUT: Duration = Duration::from_secs(45);
/// Time limit for all servers to send heartbeats again and for pending operations to finish.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Time limit for the repairs.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(60);
/// Number of concurrent reads.
const READ_CONCURRENCY: usize = 16;

/// The checker's process. It drives the stages after [`Stage::Healed`].
pub async fn run_checks(world: Arc<World>) -> turmoil::Result {
    while world.stage() < Stage::Healed {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let client = Client::start(&world, &world.checker);
    check_writes_resume(&world, &client).await;
    world.enter(Stage::Quiet);
    wait_until_settled(&world, &client).await;
    if world.layout.is_automatic {
        check_convergence(&world, &client).await;
    }
    // Reads through the services are expensive, so they are done only after the power loss.
    let all = world.history.acknowledged();
    check_acknowledged(&world, &client, ReadPath::Stores, all, "after everything was healed").await;
    let before_power_loss = compare::all_needles(&world);
    world.enter(Stage::PowerLoss);
    while world.stage() < Stage::Restarted {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    wait_until_settled(&world, &client).await;
    compare::check_nothing_lost(&world, &before_power_loss);
    let all = world.history.acknowledged();
    check_acknowledged(&world, &client, ReadPath::Services, all, "after the cluster-wide power loss").await;
    let mut copied = world.history.acknowledged();
    if world.layout.is_automatic {
        check_convergence(&world, &client).await;
        world.hides_data_shards.store(true, Ordering::Relaxed);
        check_acknowledged(&world, &client, ReadPath::Stores, copied, "after the repairs").await;
    } else {
        let repaired = repair_all(&world, &client).await;
        copied.retain(|needle| repaired.contains(&needle.volume));
        check_acknowledged(&world, &client, ReadPath::Services, copied, "after the repairs").await;
    }
    compare::check_masters_converge(&world).await;
    if let Ok(volumes) = volume_map(&client).await {
        let sealed = volumes.values().filter(|info| info.state == VolumeState::Sealed);
        world.history.sealed.store(sealed.count(), Ordering::Relaxed);
        compare::check_replica_contents(&world, &volumes).await;
    }
    world.enter(Stage::Done);
    Ok(())
}

async fn check_writes_resume(world: &World, client: &Client) {
    let started = world.time.now();
    // One write for each size class.
    for (key, length) in [(1, 1_000), (2, 300 << 10)] {
        loop {
            match client.store(NeedleKey(key), length).await {
                Ok((needle, epoch)) => {
                    world.history.acknowledge(needle, epoch, &client.name);
                    break;
                }
                Err(failure) if world.time.now() - started > WRITES_RESUME_TIMEOUT => {
                    let after = world.time.now() - started;
                    world.history.violation(format_args!(
                        "writes still fail {after:?} after the last fault: {failure}"
                    ));
                    return;
                }
                Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
            }
        }
    }
    let elapsed = world.time.now() - started;
    world.trace.record(format_args!("writes resumed after {elapsed:?}"));
}

/// Waits until the writers are idle and the masters consider every server alive.
async fn wait_until_settled(world: &World, client: &Client) {
    let started = world.time.now();
    loop {
        let busy = world.history.busy();
        let reply = client.master.cluster_status().await;
        let alive = reply.map_or(0, |status| status.nodes.iter().filter(|node| node.alive).count());
        let all_serve = world.machines().take(world.stateful_count()).all(|machine| machine.is_serving());
        if busy == 0 && all_serve && alive == world.servers.len() {
            return;
        }
        if world.time.now() - started > SETTLE_TIMEOUT {
            world.history.violation(format_args!(
                "the cluster did not settle after the last fault: {busy} operations in flight, {alive} \
                 servers alive"
            ));
            return;
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

async fn volume_map(client: &Client) -> Result<BTreeMap<VolumeId, VolumeInfo>, Failure> {
    let (mut volumes, mut after) = (BTreeMap::new(), VolumeId(0));
    loop {
        let page = client.master.volumes(after, 0).await?;
        after = page.volumes.last().map_or(after, |info| info.id);
        volumes.extend(page.volumes.into_iter().map(|info| (info.id, info)));
        if !page.more {
            return Ok(volumes);
        }
    }
}

async fn check_acknowledged(
    world: &World,
    client: &Client,
    path: ReadPath,
    mut unverified: Vec<Needle>,
    phase: &str,
) {
    let mut last_error = String::new();
    // Retry, because a server may have just restarted, or a volume may have lost a member during the check.
    for _ in 0..20 {
        let volumes = match volume_map(client).await {
            Ok(volumes) => volumes,
            Err(failure) => {
                last_error = format!("the map cannot be read: {failure}");
                tokio::time::sleep(Duration::from_secs(1)).await;
                continue;
            }
        };
        let results: Vec<_> = futures::stream::iter(&unverified)
            .map(|needle| async { (*needle, check_needle(world, client, path, &volumes, needle).await) })
            .buffered(READ_CONCURRENCY)
            .collect()
            .await;
        unverified.clear();
        for (needle, result) in results {
            match result {
                Ok(()) => {}
                Err(ReadFailure::Transient(reason)) => {
                    last_error = reason;
                    unverified.push(needle);
                }
                Err(ReadFailure::Definite(reason)) => {
                    world.history.violation(format_args!("{phase}: {needle:?}: {reason}"));
                }
            }
        }
        if unverified.is_empty() {
            return;
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    let (count, first) = (unverified.len(), unverified.first());
    world.history.violation(format_args!("{phase}: {count} needles, {first:?} among them: {last_error}"));
}

/// How the replicas of a needle are read. An index server's store has only a stub, so one is always read over the
/// network.
#[derive(Clone, Copy)]
enum ReadPath {
    /// One replica over the network, and the others directly from their stores.
    Services,
    /// All replicas directly from their stores.
    Stores,
}

/// Why a needle could not be verified on every replica.
enum ReadFailure {
    /// A replica reports it as absent or returns wrong data.
    Definite(String),
    /// A replica is temporarily unavailable.
    Transient(String),
}

/// Returns the members that must serve every acknowledged needle: the complete ones or, if the last of those
/// lost its disk, those that were catching up from it (see docs/design/volumes.md).
fn readable_members<'a>(world: &World, info: &'a VolumeInfo) -> Vec<&'a VolumeMember> {
    let complete_members = complete_members(world, info);
    if !complete_members.is_empty() {
        return complete_members;
    }
    let wiped = *world.wiped.lock();
    // `completing` marks a member that is being repaired in place.
    info.members.iter().filter(|member| member.completing && Some(member.node) != wiped).collect()
}

/// Checks that every member that must have the needle returns it.
async fn check_needle(
    world: &World,
    client: &Client,
    path: ReadPath,
    volumes: &BTreeMap<VolumeId, VolumeInfo>,
    needle: &Needle,
) -> Result<(), ReadFailure> {
    let not_in_map = || ReadFailure::Definite("its volume is not in the map".to_owned());
    let info = volumes.get(&needle.volume).ok_or_else(not_in_map)?;
    let members = readable_members(world, info);
    if members.is_empty() {
        return Err(ReadFailure::Transient("its volume has no member that can be read".to_owned()));
    }
    let data = needle.data();
    // All replicas run the same service code, so each serves only a share of the needles over the network.
    let remote = needle.key.0 as usize % members.len();
    for (position, member) in members.into_iter().enumerate() {
        let is_index = compare::is_index(world, member);
        let is_remote = position == remote && (is_index || matches!(path, ReadPath::Services));
        let read = match is_remote {
            true => client.read_at(std::slice::from_ref(&member.address), needle).await,
            false => compare::read(world, member, needle).await,
        };
        match read {
            Ok(bytes) if bytes == data || is_index && !is_remote => {}
            Ok(_) => return Err(ReadFailure::Definite(format!("{} returned wrong bytes", member.address))),
            Err(failure) => {
                let VolumeInfo { epoch, state, .. } = info;
                let reason = format!("{}, {state:?} in epoch {epoch}: {failure}", member.address);
                let has_moved = compare::has_left(world, member.node, needle.volume);
                return Err(if reports_data_loss(&failure) && !has_moved {
                    ReadFailure::Definite(reason)
                } else {
                    ReadFailure::Transient(reason)
                });
            }
        }
    }
    Ok(())
}

/// Repairs all under-replicated volumes and returns their ids.
async fn repair_all(world: &World, client: &Client) -> BTreeSet<VolumeId> {
    let started = world.time.now();
    let mut before: BTreeMap<VolumeId, NeedlesByReplica> = BTreeMap::new();
    loop {
        let under_replicated: Vec<VolumeId> = match volume_map(client).await {
            Ok(volumes) => {
                // A volume that is still being created was never leased. It waits for all its servers and
                // needs no repair.
                let needs_repair = |info: &&VolumeInfo| {
                    info.state != VolumeState::Creating
                        && complete_members(world, info).len() < usize::from(world.layout.replicas)
                };
                let under_replicated: Vec<_> = volumes.values().filter(needs_repair).cloned().collect();
                for info in &under_replicated {
                    before.entry(info.id).or_insert_with(|| compare::healthy_replica_needles(world, info));
                }
                if under_replicated.is_empty() {
                    compare::check_repaired_replicas(world, &volumes, &before);
                    return before.into_keys().collect();
                }
                under_replicated.into_iter().map(|info| info.id).collect()
            }
            Err(failure) => {
                world.trace.record(format_args!("checker: no map: {failure}"));
                Vec::new()
            }
        };
        if world.time.now() - started > REPAIR_TIMEOUT {
            world.history.violation(format_args!("volumes {under_replicated:?} cannot be repaired"));
            return before.into_keys().collect();
        }
        for volume in under_replicated {
            match client.master.repair_volume(volume, false).await {
                Ok(_) => drop(world.history.repairs.fetch_add(1, Ordering::Relaxed)),
                Err(failure) => {
                    world.trace.record(format_args!("checker: volume {volume} is not repaired: {failure}"));
                }
            }
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}
