//! Selects the volumes for a write lease.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use hay_common::ids::{NodeId, VolumeId};
use hay_common::limits::{NEEDLE_BYTES_MAX, WRITE_LEASE_VOLUMES_MAX};
use hay_common::model::{LeasedVolume, SizeClass};
use hay_common::space::describe_full;
use hay_common::tiers::Tier as StorageTier;

use super::growth::has_deferred_space;
use super::reduced::reduced_placement;
use crate::limits::{LOCAL_WRITES_SKEW_BYTES, LOCAL_WRITES_SKEW_SHARE};
use crate::live::LiveNode;
use crate::plan::facts::eligibility::{Excluded, excluded, has_some_space};
use crate::plan::facts::replicas::{is_reduced, must_close};
use crate::plan::facts::space::is_demoting;
use crate::plan::placement::new_volumes::{domains_by_tier, is_poorly_spread};
use crate::plan::view::{FillLevel, SIZE_CLASSES, View};
use crate::state::{FailureDomains, TierLabel, Volume};

/// Why a lease does not cover every size class.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Shortage {
    /// No volume server has ever reported.
    NoServers,
    /// Too few servers have reported, but the one at this address may be about to, as after an election.
    Unreported(String),
    /// No tier has as many volume servers as a new volume needs.
    TooFew {
        /// The tier with the most servers.
        tier: String,
        /// Number of its servers that could take a volume, ignoring free space.
        available: usize,
        /// Number of servers required.
        required: usize,
        /// The addresses of that tier's dead servers.
        down: Vec<String>,
        /// The recorded `--replicas-min`, if it is below `required`.
        replicas_min: Option<u8>,
    },
    /// There are enough servers, but too few have free space above their reserve.
    NoSpace {
        /// Number of servers with free space.
        with_space: usize,
        /// Number of servers required.
        required: usize,
        /// The address of the full server that has the most space above its reserve.
        server: String,
        /// That server's free space, including the reserve.
        free_bytes: u64,
        reserve_bytes: u64,
    },
    /// Too few servers have free space, but demotion will free some.
    Demoting,
    /// Recently created volumes failed their first appends.
    Failing {
        /// The size class that has no writable volume.
        size: SizeClass,
        /// Time until the next volumes are created.
        wait: Duration,
        /// The most recent failure report.
        reason: String,
    },
    /// Volumes of this class are still being created, or the writer avoids all of them.
    Pending(SizeClass),
}

/// Selects up to [`WRITE_LEASE_VOLUMES_MAX`] writable volumes, with an equal share for each size class,
/// spread over primaries. `rotation` rotates the starting point so that writers use different volumes.
///
/// For every server, the lease includes a volume of each class that avoids it, if the cluster has one. Such
/// volumes are listed as early as possible, because writers fail over in list order.
pub fn select(view: &View<'_>, avoid: &[VolumeId], rotation: usize) -> Vec<LeasedVolume> {
    select_with_fallback(view, avoid, rotation).volumes
}

/// The contents of a write lease.
#[derive(Debug, Default)]
pub struct Selection {
    pub volumes: Vec<LeasedVolume>,
    /// For each size class, a volume of the next tier to use when `volumes` are full.
    pub fallback: Vec<LeasedVolume>,
    /// If all these volumes are full, demotion or new warm volumes will provide space.
    pub demoting: bool,
    /// The servers that take writes are evenly used, so a writer may prefer those of its own machine.
    pub is_even: bool,
}

/// Like [`select`]. If tiering is automatic, `volumes` are in the fastest tier that has space.
pub fn select_with_fallback(view: &View<'_>, avoid: &[VolumeId], rotation: usize) -> Selection {
    let mut chosen =
        Selection { demoting: is_demoting(view) || has_deferred_space(view), ..Selection::default() };
    let is_tiered = view.tiering().is_some();
    let domains = domains_by_tier(view);
    let mut servers = BTreeSet::new();
    for size in SIZE_CLASSES {
        let mut by_primary: BTreeMap<NodeId, Vec<Candidate>> = BTreeMap::new();
        for (id, volume) in view.state.open_volumes() {
            let Some(primary) = volume.members.first() else { continue };
            if volume.class.size == size && !avoid.contains(&id) && is_leasable(view, id, volume) {
                let replicas = view.state.addresses(volume);
                let leased = LeasedVolume { volume: id, epoch: volume.epoch, class: size, replicas };
                let nodes = volume.members.iter().map(|member| member.node).collect();
                let tier = volume.class.tier.tier().filter(|_| is_tiered);
                let rank = (rank(view, &domains, volume), tier);
                by_primary.entry(primary.node).or_default().push(Candidate { leased, nodes, rank });
            }
        }
        let mut candidates = round_robin(by_primary, rotation);
        let best = candidates.iter().map(|candidate| candidate.rank).min();
        let is_slower = |candidate: &&Candidate| best.is_some_and(|(_, tier)| candidate.rank.1 > tier);
        let fallback = candidates.iter().filter(is_slower).min_by_key(|candidate| candidate.rank);
        let count_max = WRITE_LEASE_VOLUMES_MAX / SIZE_CLASSES.len() - usize::from(fallback.is_some());
        chosen.fallback.extend(fallback.map(|candidate| candidate.leased.clone()));
        candidates.retain(|candidate| Some(candidate.rank) == best);
        servers.extend(candidates.iter().flat_map(|candidate| &candidate.nodes).copied());
        chosen.volumes.extend(pick_least_overlapping(candidates, count_max));
    }
    let servers = servers.into_iter().filter_map(|node| view.live.node(node));
    let usage: Vec<_> = servers.map(|server| (server.volumes.bytes(), server.total_bytes)).collect();
    chosen.is_even = is_even(&usage);
    chosen
}

/// Whether each server holds about its share, given the used bytes and the capacity of each.
fn is_even(usage: &[(u64, u64)]) -> bool {
    let used: f64 = usage.iter().map(|(bytes, _)| *bytes as f64).sum();
    let total_capacity: f64 = usage.iter().map(|(_, capacity)| *capacity as f64).sum();
    usage.iter().all(|(bytes, capacity)| {
        let share = used * *capacity as f64 / total_capacity.max(1.0);
        (*bytes as f64 - share).abs() <= (share * LOCAL_WRITES_SKEW_SHARE).max(LOCAL_WRITES_SKEW_BYTES as f64)
    })
}

struct Candidate {
    leased: LeasedVolume,
    nodes: Vec<NodeId>,
    rank: (Rank, Option<StorageTier>),
}

fn is_leasable(view: &View<'_>, id: VolumeId, volume: &Volume) -> bool {
    view.writable(id, volume) && view.fill_level(id, volume) != FillLevel::Full
}

/// A volume's preference in leases. Only volumes of the best available rank are leased.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Good,
    /// Its replicas share a zone or rack unnecessarily, because another server was suspected when it was
    /// created.
    PoorlySpread,
    /// It has too few replicas, because hosts were missing when it was created.
    Reduced {
        missing: usize,
    },
    /// One of its servers is nearly full, unresponsive or suspected, or it is about to be sealed.
    AtRisk,
    /// One of its servers is full.
    Full,
}

/// A member that has no space above its reserve for a needle of the maximum size.
fn full_member<'a>(view: &View<'a>, volume: &Volume) -> Option<(NodeId, &'a LiveNode)> {
    let live = view.live;
    let mut members = volume.replicas().filter_map(|node| Some((node, live.node(node)?)));
    members.find(|(_, live_node)| live_node.free_bytes < NEEDLE_BYTES_MAX as u64)
}

/// Why writers get `storage_full`, if they do. Writers wait instead while demotion frees space.
pub fn storage_full(view: &View<'_>) -> Option<String> {
    let Selection { volumes, fallback, demoting, .. } = select_with_fallback(view, &[], 0);
    let describe = |server: &str, free_bytes, reserve_bytes| {
        describe_full(&format!("volume server {server}"), free_bytes, reserve_bytes)
    };
    if let Some(Shortage::NoSpace { server, free_bytes, reserve_bytes, .. }) = shortage(view, &volumes) {
        return Some(describe(&server, free_bytes, reserve_bytes));
    }
    let all_full = |size: SizeClass| {
        let leased = volumes.iter().chain(&fallback).filter(|leased| leased.class == size);
        let full = leased.map(|leased| full_member(view, view.state.volumes.get(&leased.volume)?));
        full.collect::<Option<Vec<_>>>()?.into_iter().next()
    };
    let (node, live_node) = SIZE_CLASSES.into_iter().find_map(all_full).filter(|_| !demoting)?;
    Some(describe(&view.state.peer(node).address, live_node.disk_free_bytes, live_node.reserve_bytes))
}

fn rank(view: &View<'_>, domains: &BTreeMap<&TierLabel, FailureDomains>, volume: &Volume) -> Rank {
    let accepts_appends = |node: NodeId| view.live.is_healthy(node, view.now) && view.has_space(node);
    let nodes: Vec<NodeId> = volume.members.iter().map(|member| member.node).collect();
    let available = domains.get(&volume.class.tier);
    if full_member(view, volume).is_some() {
        Rank::Full
    } else if !nodes.iter().all(|node| accepts_appends(*node)) {
        Rank::AtRisk
    } else if is_reduced(view, volume) {
        Rank::Reduced { missing: usize::from(volume.class.replicas) - nodes.len() }
    } else if must_close(view, volume) {
        Rank::AtRisk
    } else if available.is_some_and(|available| is_poorly_spread(view, &nodes, *available)) {
        Rank::PoorlySpread
    } else {
        Rank::Good
    }
}

/// Orders the candidates round-robin by primary.
fn round_robin(by_primary: BTreeMap<NodeId, Vec<Candidate>>, rotation: usize) -> Vec<Candidate> {
    let mut lists: Vec<_> = by_primary.into_values().map(Vec::into_iter).collect();
    let count = lists.len().max(1);
    lists.rotate_left(rotation.checked_rem(count).unwrap_or(0));
    let mut all = Vec::new();
    loop {
        let before = all.len();
        all.extend(lists.iter_mut().filter_map(Iterator::next));
        if all.len() == before {
            return all;
        }
    }
}

/// Picks the first candidate, then repeatedly the one that leaves the fewest servers common to all picked
/// volumes. Ties keep the input order.
fn pick_least_overlapping(mut candidates: Vec<Candidate>, count_max: usize) -> Vec<LeasedVolume> {
    let mut chosen = Vec::new();
    let mut common: Option<Vec<NodeId>> = None;
    while chosen.len() < count_max && !candidates.is_empty() {
        let common_servers = |c: &Candidate| {
            common.as_ref().map_or(0, |common| common.iter().filter(|node| c.nodes.contains(node)).count())
        };
        let Some(position) =
            (0..candidates.len()).min_by_key(|at| candidates.get(*at).map_or(usize::MAX, common_servers))
        else {
            break;
        };
        let next = candidates.remove(position);
        common = Some(match common {
            None => next.nodes,
            Some(common) => common.into_iter().filter(|node| next.nodes.contains(node)).collect(),
        });
        chosen.push(next.leased);
    }
    chosen
}

/// Whether a lease has a volume for every size class.
pub fn covers_all_size_classes(volumes: &[LeasedVolume]) -> bool {
    SIZE_CLASSES.iter().all(|size| volumes.iter().any(|volume| volume.class == *size))
}

/// Why `volumes` do not cover every size class, or `None` if they do.
pub fn shortage(view: &View<'_>, volumes: &[LeasedVolume]) -> Option<Shortage> {
    let missing = SIZE_CLASSES.into_iter().find(|size| volumes.iter().all(|volume| volume.class != *size))?;
    let replicas = usize::from(view.state.configuration.replicas);
    let required = reduced_placement(view).map_or(replicas, |placement| placement.members.len());
    let mut tiers: BTreeMap<&TierLabel, TierCounts> = BTreeMap::new();
    // The directories of one process can hold only one replica of a volume, so they count once.
    let mut counted = BTreeSet::new();
    let (is_demoting, mut full) = (is_demoting(view), Vec::new());
    for (node, info) in view.state.nodes.iter().filter(|(node, _)| view.live.is_reporting(**node, view.now)) {
        let reason = excluded(view, *node);
        if reason == Some(Excluded::Draining) || view.state.holds_stubs(*node) {
            continue;
        }
        let tier = tiers.entry(&info.tier).or_default();
        let is_broken = matches!(reason, Some(Excluded::Broken(_) | Excluded::ReadOnly));
        let is_full = reason == Some(Excluded::NoSpace) && (is_demoting || !has_some_space(view, *node));
        let mut is_first =
            |with_space| counted.insert((&info.tier, with_space, view.live.failure_unit(*node)));
        tier.available += usize::from(!is_broken && is_first(false));
        tier.with_space += usize::from(!is_broken && !is_full && is_first(true));
        full.extend(view.live.node(*node).filter(|_| is_full).map(|live| (*node, live)));
    }
    let Some((name, largest)) = tiers.iter().max_by_key(|(_, tier)| tier.available) else {
        let fastest = view.state.nodes.values().map(|info| &info.tier).min_by_key(|label| label.tier());
        return Some(fastest.map_or(Shortage::NoServers, |tier| too_few(view, tier, 0)));
    };
    if largest.available < required {
        return Some(too_few(view, name, largest.available));
    }
    let with_space = tiers.values().map(|tier| tier.with_space).max().unwrap_or(0);
    if with_space < required
        && let Some((node, live)) = full.into_iter().max_by_key(|(_, live)| live.free_bytes)
    {
        let (server, free_bytes, reserve_bytes) =
            (view.state.peer(node).address, live.disk_free_bytes, live.reserve_bytes);
        let no_space = Shortage::NoSpace { with_space, required, server, free_bytes, reserve_bytes };
        return Some(if is_demoting { Shortage::Demoting } else { no_space });
    }
    let paused = tiers.iter().filter(|(_, tier)| tier.with_space >= required);
    match paused.map(|(name, _)| view.live.growth_backoff(name, missing, view.now)).min().flatten() {
        Some(wait) => Some(Shortage::Failing { size: missing, wait, reason: last_failure(view) }),
        None => Some(Shortage::Pending(missing)),
    }
}

/// The shortage if `tier`, the largest, has only `available` servers.
fn too_few(view: &View<'_>, tier: &TierLabel, available: usize) -> Shortage {
    let silent = || view.state.nodes.iter().filter(|(node, _)| !view.live.is_reporting(**node, view.now));
    if let Some((_, info)) = silent().find(|(node, _)| view.live.alive(**node, view.now)) {
        return Shortage::Unreported(info.address.clone());
    }
    let replicas = view.state.configuration.replicas;
    Shortage::TooFew {
        tier: tier.as_str().to_owned(),
        available,
        required: usize::from(replicas),
        down: silent().filter(|(_, info)| info.tier == *tier).map(|(_, info)| info.address.clone()).collect(),
        replicas_min: Some(view.replicas_min()).filter(|count| *count < replicas),
    }
}

/// Server counts for one tier: those that could take volumes if they had free space, and those that also have
/// it.
#[derive(Default)]
struct TierCounts {
    available: usize,
    with_space: usize,
}

/// The most recent failure report, with the address of the server that sent it.
fn last_failure(view: &View<'_>) -> String {
    let reports = view.state.nodes.keys().filter_map(|node| view.live.last_failure_report(*node));
    let last = reports.max_by_key(|report| report.at);
    let address = |node: NodeId| view.state.peer(node).address;
    last.map(|report| format!("{} reported: {}", address(report.reporter), report.reason)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::is_even;

    #[test]
    fn usage_is_even_while_each_server_holds_about_its_share() {
        let is_even_gib = |usage: [(u64, u64); 3]| is_even(&usage.map(|(used, all)| (used << 30, all << 30)));
        assert!(is_even(&[(600 << 20, 1 << 40), (0, 1 << 40)]), "a nearly empty cluster");
        assert!(is_even_gib([(100, 1000), (104, 1000), (200, 2000)]));
        assert!(!is_even_gib([(112, 1000), (100, 1000), (100, 1000)]));
        assert!(!is_even_gib([(100, 1000), (100, 1000), (100, 2000)]));
        assert!(!is_even_gib([(2, 1000), (2, 1000), (0, 1000)]));
    }
}
