//! Describes erasure coding for operators.

use hay_common::ids::{NodeId, VolumeId};
use hay_common::limits::NEEDLE_BYTES_MAX;
use hay_common::tiers::{Erasure, ErasureStatus, Job, JobState, MoveReason, ShardStatus, Tier, VolumeCoding};

use crate::limits::DRAIN_STEP_WORK;
use crate::plan::facts::replicas::reports;
use crate::plan::facts::shards::{lost, problem, shard_bytes, tolerated_failures};
use crate::plan::placement::shards::Holders;
use crate::plan::redistribution::shards::check_shard_drain;
use crate::plan::view::View;
use crate::state::{Domain, Stripe};

/// The size of a volume's shards and members, and how much more its replicas would take. A lost shard counts as
/// rebuilt, because it is no saving.
fn space(view: &View<'_>, id: VolumeId, stripe: &Stripe) -> (u64, u64) {
    let size = |(shard, node)| {
        view.live
            .shard(node, shard, view.now)
            .map_or_else(|| shard_bytes(view, id, stripe), |shard| shard.size_bytes)
    };
    let members = view.state.volumes.get(&id).into_iter().flat_map(|volume| reports(view, id, volume));
    let stored: u64 = stripe.shards(id).map(size).chain(members.map(|report| report.size_bytes)).sum();
    (stored, (stripe.data_bytes.unwrap_or(0) * u64::from(stripe.replicas)).saturating_sub(stored))
}

pub fn volume_coding(view: &View<'_>, id: VolumeId) -> Option<VolumeCoding> {
    let stripe = view.state.stripe(id)?;
    let shards = stripe.shards(id).map(|(shard, server)| ShardStatus {
        server,
        address: view.state.peer(server).address,
        host: view.state.hosts.get(&server).cloned().unwrap_or_default(),
        size_bytes: view.live.shard(server, shard, view.now).map_or(0, |shard| shard.size_bytes),
        problem: problem(view, shard, server).map(str::to_owned),
        rebuilding_on: view
            .state
            .coding
            .rebuilds
            .get(&(id, shard.number))
            .map(|rebuild| view.state.peer(rebuild.target).address),
    });
    let (stored_bytes, saved_bytes) = space(view, id, stripe);
    Some(VolumeCoding {
        data_shards: stripe.scheme.data() as u32,
        parity_shards: stripe.scheme.parity() as u32,
        tolerated_failures: tolerated_failures(view, id).map(|failures| failures as u32),
        stored_bytes,
        saved_bytes,
        shards: shards.collect(),
    })
}

pub fn erasure_status(view: &View<'_>) -> Option<ErasureStatus> {
    let (setting, coding) = (view.tiering().unwrap_or_default().erasure, &view.state.coding);
    if setting == Erasure::Off && coding.stripes.is_empty() {
        return None;
    }
    let (holders, replicas) = (Holders::of(view), view.state.configuration.replicas);
    let domain = Domain::spanned_by(view.state.nodes.values().filter(|_| replicas > 1));
    let scheme = holders.scheme(view, replicas, domain);
    let placed =
        scheme.clone().and_then(|scheme| holders.place_now(view, scheme, domain, NEEDLE_BYTES_MAX as u64));
    let mut status = ErasureStatus {
        setting: setting.to_string(),
        scheme: scheme.ok().map(|scheme| scheme.to_string()),
        blocker: placed
            .err()
            .or_else(|| view.live.moves.coding_blocker.clone())
            .filter(|_| setting != Erasure::Off),
        shards_rebuilding: coding.rebuilds.len() as u32,
        ..ErasureStatus::default()
    };
    for (id, stripe) in &coding.stripes {
        let Some(data_bytes) = stripe.data_bytes else { continue };
        let (lost, parity) = (lost(view, *id, stripe).count() as u32, stripe.scheme.parity() as u32);
        let (stored_bytes, saved_bytes) = space(view, *id, stripe);
        status.volumes += 1;
        status.volumes_degraded += u32::from(lost > 0);
        status.volumes_unreadable += u32::from(lost > parity);
        status.shards += stripe.holders.len() as u32;
        status.shards_lost += lost;
        status.tolerated_failures =
            status.tolerated_failures.into_iter().chain([parity.saturating_sub(lost)]).min();
        status.data_bytes += data_bytes;
        status.stored_bytes += stored_bytes;
        status.saved_bytes += saved_bytes;
    }
    Some(status)
}

/// Why the directories that were removed from their configurations cannot be emptied of shards.
pub fn retired_shards_warning(view: &View<'_>) -> Option<String> {
    let retired = view.state.nodes.keys().copied().filter(|node| view.live.is_draining(*node)).collect();
    let shortfall = check_shard_drain(view, &retired, DRAIN_STEP_WORK).err()?;
    Some(format!("a retired directory still holds shards, so its disk must stay mounted: {shortfall}"))
}

/// Describes the move of a shard for `hay volume balance`.
pub fn shard_move_job(view: &View<'_>, volume: VolumeId, target: NodeId, state: JobState) -> Job {
    Job {
        id: None,
        volume,
        from: Tier::Warm,
        to: Tier::Warm,
        from_coded: true,
        to_coded: true,
        server: Some(view.state.peer(target).address),
        reason: Some(MoveReason::Balance),
        state,
        done_bytes: 0,
        total_bytes: view.state.stripe(volume).map_or(0, |stripe| shard_bytes(view, volume, stripe)),
        problem: None,
    }
}
