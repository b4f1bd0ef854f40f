//! The totals and problems of each tier.
//!
//! *Promoted* needles are frequently read ones that are also cached in the hot tier.

use std::collections::BTreeMap;

use hay_common::cluster::ServerUsage;
use hay_common::ids::{NodeId, VolumeId};
use hay_common::tiers::{EMPTY_BUCKET_PROBLEM, ServerTiering, Tier, TierSavings, TierStatus, TierUsage};

use super::coding::erasure_status;
use crate::limits::STATUS_VOLUMES_MAX;
use crate::plan::facts::replicas::reports;
use crate::plan::facts::space::pressured;
use crate::plan::moves::tiers::{Scope, plan_tiers};
use crate::plan::view::View;
use crate::state::Volume;

pub fn tier_status(view: &View<'_>) -> TierStatus {
    let reporting = |node: &NodeId| view.live.is_reporting(*node, view.now);
    let tierings =
        || view.state.nodes.keys().copied().filter(reporting).filter_map(|node| view.live.tiering(node));
    let total = |field: fn(&ServerTiering) -> u64| tierings().map(field).sum::<u64>();
    let mut tiers: Vec<TierUsage> = Tier::ALL.into_iter().filter_map(|tier| usage(view, tier)).collect();
    if let Some(hot) = tiers.iter_mut().find(|usage| usage.tier == Tier::Hot) {
        hot.reads += total(|tiering| tiering.promoted_reads);
    }
    let reads = tiers.iter().map(|usage| usage.reads).sum::<u64>().max(1);
    tiers.iter_mut().for_each(|usage| usage.read_share = usage.reads as f64 / reads as f64);
    let mut problems = bucket_problems(view);
    problems.extend(bucket_warning(view));
    problems.extend(full_directories(view));
    problems.extend(missing_promotion_cache_warning(view));
    TierStatus {
        automatic: view.tiering().is_some(),
        tiers,
        saved: savings(view),
        erasure: erasure_status(view),
        jobs: count(view.state.moves.jobs.len()),
        moved_bytes: total(|tiering| tiering.moved_bytes),
        bucket_requests: total(|tiering| tiering.bucket_requests),
        problems,
    }
}

/// Compares the space that the warm and cold volumes take with that of their replicas in the hot tier.
fn savings(view: &View<'_>) -> TierSavings {
    let is_demoted = |volume: &Volume| volume.class.tier.tier().is_some_and(|tier| tier != Tier::Hot);
    let demoted = view.state.volumes.iter().filter(|(_, volume)| is_demoted(volume));
    let as_replicas: u64 = demoted.map(|(id, volume)| bytes_as_replicas(view, *id, volume)).sum();
    let hot_nodes = servers(view, Tier::Hot).filter(|node| view.live.is_reporting(*node, view.now));
    let hot_extras = hot_nodes.filter_map(|node| {
        let promoted_bytes = server_usage(view, node)?.promoted_bytes;
        Some(promoted_bytes + view.live.node(node)?.shards.bytes)
    });
    let hot_bytes = as_replicas.saturating_sub(hot_extras.sum());
    let slower = servers(view, Tier::Warm).chain(servers(view, Tier::Cold));
    let on_disks = slower.filter(|node| !view.state.is_bucket_server(*node));
    let slower_bytes = on_disks.filter_map(|node| server_usage(view, node)).map(|usage| usage.used_bytes);
    TierSavings { hot_bytes, disk_bytes: hot_bytes.saturating_sub(slower_bytes.sum()) }
}

/// The space that a volume would take after a move to the hot tier.
fn bytes_as_replicas(view: &View<'_>, id: VolumeId, volume: &Volume) -> u64 {
    if let Some(stripe) = view.state.stripe(id) {
        return stripe.data_bytes.unwrap_or(0) * u64::from(stripe.replicas);
    }
    let sizes = reports(view, id, volume)
        .map(|report| report.tiering.bucket.as_ref().map_or(report.size_bytes, |bucket| bucket.stored_bytes));
    // A single server lowers the count of a volume that it demotes.
    let replicas = volume.class.replicas.max(view.state.configuration.replicas);
    sizes.max().unwrap_or(0) * u64::from(replicas)
}

fn count(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

fn servers<'a>(view: &'a View<'_>, tier: Tier) -> impl Iterator<Item = NodeId> + 'a {
    let nodes = view.state.nodes.iter().filter(move |(_, info)| info.tier.tier() == Some(tier));
    nodes.map(|(node, _)| *node)
}

/// The totals over a tier's reporting servers. `None` if the tier has no servers.
fn usage(view: &View<'_>, tier: Tier) -> Option<TierUsage> {
    servers(view, tier).next()?;
    let in_tier = view.state.spreads().filter(|(spread, _)| spread.tier.tier() == Some(tier));
    let volumes = count(in_tier.map(|(_, volumes)| volumes).sum());
    let mut usage = TierUsage {
        tier,
        servers: 0,
        volumes,
        capacity_bytes: None,
        used_bytes: 0,
        promoted_bytes: 0,
        reads: 0,
        read_share: 0.0,
    };
    // All replicas of a volume share its objects. A replica sees the objects that a repair has added only at its
    // next audit, so the largest reported size is used.
    let mut objects: BTreeMap<VolumeId, u64> = BTreeMap::new();
    for node in servers(view, tier) {
        let Some(server) = server_usage(view, node) else { continue };
        usage.reads += view.live.tiering(node).map_or(0, |tiering| tiering.reads);
        usage.servers += u32::from(adds_space(view, node));
        if view.state.is_bucket_server(node) {
            for (id, bytes) in bucket_objects(view, node) {
                let largest = objects.entry(id).or_default();
                *largest = bytes.max(*largest);
            }
            continue;
        }
        usage.promoted_bytes += server.promoted_bytes;
        usage.used_bytes += server.used_bytes;
        if let Some(capacity_bytes) = server.capacity_bytes {
            *usage.capacity_bytes.get_or_insert(0) += capacity_bytes;
        }
    }
    usage.used_bytes += objects.values().sum::<u64>();
    Some(usage)
}

/// A reporting server's use and capacity. The status of the tiers and that of the servers both derive from it.
pub fn server_usage(view: &View<'_>, node: NodeId) -> Option<ServerUsage> {
    let live_node = view.live.node(node).filter(|_| view.live.is_reporting(node, view.now))?;
    if view.state.is_bucket_server(node) {
        let used_bytes = bucket_objects(view, node).map(|(_, bytes)| bytes).sum();
        return Some(ServerUsage { used_bytes, ..ServerUsage::default() });
    }
    let (promoted_bytes, promoted_reserved_bytes) = live_node
        .tiering
        .as_ref()
        .map_or((0, 0), |tiering| (tiering.promoted_bytes, tiering.promoted_reserved_bytes));
    Some(ServerUsage {
        used_bytes: promoted_bytes + live_node.shards.bytes + live_node.volumes.bytes(),
        capacity_bytes: adds_space(view, node).then_some(live_node.total_bytes + promoted_reserved_bytes),
        promoted_bytes,
        promoted_reserved_bytes,
    })
}

/// A retired directory takes no more data, and an index server shares the disk of the data directory.
fn adds_space(view: &View<'_>, node: NodeId) -> bool {
    !view.state.is_index_server(node) && view.live.tiering(node).is_none_or(|tiering| !tiering.draining)
}

/// The bytes that each of a server's volumes has in the bucket.
fn bucket_objects<'a>(view: &'a View<'_>, node: NodeId) -> impl Iterator<Item = (VolumeId, u64)> + 'a {
    let reports = view.live.node(node).into_iter().flat_map(|live_node| live_node.volumes.all());
    reports
        .filter_map(|report| Some((report.id, report.tiering.bucket.as_ref()?.stored_bytes)))
        .filter(move |(id, _)| view.state.volumes.get(id).is_some_and(|volume| volume.has_member(node)))
}

/// A setting of the bucket that an operator should know of. It does not make data unreadable.
pub fn bucket_warning(view: &View<'_>) -> Option<String> {
    let mut reporting = servers(view, Tier::Cold).filter(|node| view.live.is_reporting(*node, view.now));
    reporting.find_map(|node| view.live.tiering(node)?.bucket_warning.clone())
}

/// Failures of the bucket, and objects that cannot be read.
pub fn bucket_problems(view: &View<'_>) -> Vec<String> {
    let (mut problems, mut volumes) = (Vec::new(), BTreeMap::new());
    for (node, live_node) in view
        .live
        .nodes()
        .filter(|(node, _)| view.state.is_bucket_server(*node) && view.live.is_reporting(*node, view.now))
    {
        // The objects of a stale file may have been purged, and a server that has only such files then takes the
        // bucket for the wrong one.
        let has_only_stale = view.state.volume_count_on(node) == 0 && live_node.volumes.count() > 0;
        if let Some(problem) = live_node.tiering.as_ref().and_then(|tiering| tiering.bucket_problem.as_ref())
            && !(has_only_stale && problem.starts_with(EMPTY_BUCKET_PROBLEM))
        {
            problems.push(format!("the cold tier fails on {}: {problem}", view.state.peer(node).address));
        }
        // The objects of a former member are deleted on purpose.
        let is_replica = |id: VolumeId| {
            let mut members = view.state.volumes.get(&id).into_iter().flat_map(|volume| &volume.members);
            members.any(|member| member.node == node && member.role.serves_reads())
        };
        volumes.extend(
            live_node
                .volumes
                .all()
                .filter_map(|report| Some((report.id, report.tiering.bucket.as_ref()?.problem.as_ref()?)))
                .filter(|(id, _)| is_replica(*id)),
        );
    }
    let shown = volumes.iter().take(STATUS_VOLUMES_MAX);
    problems.extend(shown.map(|(id, problem)| {
        format!("cold volume {id}: {problem}; `hay volume verify {id}` checks the whole volume")
    }));
    if volumes.len() > STATUS_VOLUMES_MAX {
        problems.push(format!(
            "{} more cold volumes have objects that cannot be read",
            volumes.len() - STATUS_VOLUMES_MAX
        ));
    }
    problems
}

/// Directories that should be demoting volumes and are not.
fn full_directories(view: &View<'_>) -> Vec<String> {
    let Some(policy) = view.tiering() else { return Vec::new() };
    // The time affects only which volumes are chosen.
    let planned = plan_tiers(view, 0, Scope::Urgent, 1).moves;
    let is_freeing_space = |node: &NodeId| {
        let moving = view.state.moves.jobs.keys().chain(planned.iter().map(|(id, _)| id));
        view.state.moves.releases.keys().any(|(_, former)| former == node)
            || moving.clone().any(|id| view.state.coding.volumes_on(*node).contains(id))
            || moving.filter_map(|id| view.state.volumes.get(id)).any(|volume| volume.has_member(*node))
    };
    let stuck = pressured(view, &policy)
        .into_iter()
        .filter(|node| !is_freeing_space(node) && view.state.holds_data(*node));
    stuck.map(|node| {
        let address = view.state.peer(node).address;
        format!("the directory of {address} is nearly full and no volume is leaving it; add space to a slower tier, or repair its volumes")
    }).collect()
}

/// Reports slower directories whose process has no hot-tier cache for copies of frequently read needles.
fn missing_promotion_cache_warning(view: &View<'_>) -> Option<String> {
    let promotes = |node: NodeId| {
        let has_cache =
            |hot: NodeId| view.live.tiering(hot).is_some_and(|tiering| tiering.promoted_capacity_bytes > 0);
        servers(view, Tier::Hot).any(|hot| has_cache(hot) && view.live.share_process(hot, node))
    };
    let slower = servers(view, Tier::Warm)
        .chain(servers(view, Tier::Cold))
        .filter(|node| !view.state.is_index_server(*node));
    let count = slower.filter(|node| view.live.is_reporting(*node, view.now) && !promotes(*node)).count();
    (count > 0 && view.tiering().is_some_and(|policy| policy.promote_reads > 0)).then(|| {
        format!("{count} warm or cold directories are in a process without space for promoted copies, so only whole volumes move up from them")
    })
}
