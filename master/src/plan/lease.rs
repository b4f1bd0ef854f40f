//! Selects the volumes for a write lease.

use std::collections::BTreeMap;
use std::time::Duration;

use hay_common::ids::{NodeId, VolumeId};
use hay_common::limits::WRITE_LEASE_VOLUMES_MAX;
use hay_common::model::{LeasedVolume, SizeClass};
use hay_common::tiers::Tier as StorageTier;

use super::growth::{Excluded, excluded};
use super::last_resort::has_some_space;
use super::placement::{are_crowded, places_by_tier};
use super::tiers::is_demoting;
use super::{Fill, SIZES, View};
use crate::state::{Places, Volume};

/// Why a lease does not cover every size class.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Shortage {
    /// No volume server has reported yet.
    NoServers,
    /// No tier has as many volume servers as a new volume needs.
    TooFew {
        /// The tier with the most servers.
        tier: String,
        /// Number of its servers that could take a volume, ignoring free space.
        there: usize,
        /// Number of servers required.
        wanted: usize,
    },
    /// There are enough servers, but too few have free space above their reserve.
    NoRoom {
        /// Number of servers with free space.
        roomy: usize,
        /// Number of servers required.
        wanted: usize,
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
    NotYet(SizeClass),
}

/// Selects up to [`WRITE_LEASE_VOLUMES_MAX`] writable volumes, with an equal share for each size class,
/// spread over primaries. `turn` rotates the starting point so that writers use different volumes.
///
/// For every server, the lease includes a volume of each class that avoids it, if the cluster has one. Such
/// volumes are listed as early as possible, because writers fail over in list order.
pub fn select(view: &View<'_>, avoid: &[VolumeId], turn: usize) -> Vec<LeasedVolume> {
    select_with_fallback(view, avoid, turn).volumes
}

/// The contents of a write lease.
#[derive(Debug, Default)]
pub struct Selection {
    pub volumes: Vec<LeasedVolume>,
    /// For each size class, a volume of the next tier to use when `volumes` are full.
    pub fallback: Vec<LeasedVolume>,
    /// Demotion will free space if all these volumes are full.
    pub demoting: bool,
}

/// Like [`select`]. If tiering is automatic, `volumes` are in the fastest tier that has space.
pub fn select_with_fallback(view: &View<'_>, avoid: &[VolumeId], turn: usize) -> Selection {
    let mut chosen = Selection { demoting: is_demoting(view), ..Selection::default() };
    let is_tiered = view.tiering().is_some();
    let places = places_by_tier(view);
    for size in SIZES {
        let mut by_primary: BTreeMap<NodeId, Vec<Candidate>> = BTreeMap::new();
        for (id, volume) in view.state.open_volumes() {
            let Some(primary) = volume.members.first() else { continue };
            if volume.class.size == size && !avoid.contains(&id) && is_leasable(view, id, volume) {
                let replicas = view.state.addresses(volume);
                let leased = LeasedVolume { volume: id, epoch: volume.epoch, class: size, replicas };
                let nodes = volume.members.iter().map(|member| member.node).collect();
                let tier = StorageTier::of_label(&volume.class.tier).filter(|_| is_tiered);
                let rank = (rank(view, &places, volume), tier);
                by_primary.entry(primary.node).or_default().push(Candidate { leased, nodes, rank });
            }
        }
        let mut candidates = spread(by_primary, turn);
        let best = candidates.iter().map(|candidate| candidate.rank).min();
        let is_slower = |candidate: &&Candidate| best.is_some_and(|(_, tier)| candidate.rank.1 > tier);
        let fallback = candidates.iter().filter(is_slower).min_by_key(|candidate| candidate.rank);
        let most = WRITE_LEASE_VOLUMES_MAX / SIZES.len() - usize::from(fallback.is_some());
        chosen.fallback.extend(fallback.map(|candidate| candidate.leased.clone()));
        candidates.retain(|candidate| Some(candidate.rank) == best);
        chosen.volumes.extend(covering(candidates, most));
    }
    chosen
}

struct Candidate {
    leased: LeasedVolume,
    nodes: Vec<NodeId>,
    rank: (Rank, Option<StorageTier>),
}

fn is_leasable(view: &View<'_>, id: VolumeId, volume: &Volume) -> bool {
    view.writable(id, volume) && view.fill(id, volume) != Fill::Full
}

/// A volume's preference in leases. Only volumes of the best available rank are leased.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Good,
    /// Its replicas share a zone or rack unnecessarily, because another server was suspected when it was
    /// created.
    Crowded,
    /// One of its servers is full, unresponsive or suspected.
    Doubtful,
}

fn rank(view: &View<'_>, places: &BTreeMap<&str, Places>, volume: &Volume) -> Rank {
    let takes_more = |node: NodeId| {
        view.live.is_well(node, view.now) && view.has_room(node) && !view.live.is_draining(node)
    };
    let nodes: Vec<NodeId> = volume.members.iter().map(|member| member.node).collect();
    let there = places.get(volume.class.tier.as_str());
    if !nodes.iter().all(|node| takes_more(*node)) {
        Rank::Doubtful
    } else if there.is_some_and(|there| are_crowded(view, &nodes, *there)) {
        Rank::Crowded
    } else {
        Rank::Good
    }
}

/// Orders the candidates round-robin by primary.
fn spread(by_primary: BTreeMap<NodeId, Vec<Candidate>>, turn: usize) -> Vec<Candidate> {
    let mut lists: Vec<_> = by_primary.into_values().map(Vec::into_iter).collect();
    let count = lists.len().max(1);
    lists.rotate_left(turn.checked_rem(count).unwrap_or(0));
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
fn covering(mut candidates: Vec<Candidate>, most: usize) -> Vec<LeasedVolume> {
    let mut chosen = Vec::new();
    let mut needed: Option<Vec<NodeId>> = None;
    while chosen.len() < most && !candidates.is_empty() {
        let still = |c: &Candidate| {
            needed.as_ref().map_or(0, |needed| needed.iter().filter(|node| c.nodes.contains(node)).count())
        };
        let Some(place) =
            (0..candidates.len()).min_by_key(|at| candidates.get(*at).map_or(usize::MAX, still))
        else {
            break;
        };
        let next = candidates.remove(place);
        needed = Some(match needed {
            None => next.nodes,
            Some(needed) => needed.into_iter().filter(|node| next.nodes.contains(node)).collect(),
        });
        chosen.push(next.leased);
    }
    chosen
}

/// Whether a lease has a volume for every size class.
pub fn covers_all(volumes: &[LeasedVolume]) -> bool {
    SIZES.iter().all(|size| volumes.iter().any(|volume| volume.class == *size))
}

/// Why `volumes` do not cover every size class, or `None` if they do.
pub fn shortage(view: &View<'_>, volumes: &[LeasedVolume]) -> Option<Shortage> {
    let missing = SIZES.into_iter().find(|size| volumes.iter().all(|volume| volume.class != *size))?;
    let wanted = usize::from(view.state.configuration.replicas);
    let mut tiers: BTreeMap<&str, Tier> = BTreeMap::new();
    let (is_demoting, mut full) = (is_demoting(view), Vec::new());
    for (node, info) in view.state.nodes.iter().filter(|(node, _)| view.live.speaks(**node, view.now)) {
        let why = excluded(view, *node);
        if why == Some(Excluded::Draining) || view.state.is_bucket_server(*node) {
            continue;
        }
        let tier = tiers.entry(&info.tier).or_default();
        let is_broken = matches!(why, Some(Excluded::Broken(_)));
        let is_full = why == Some(Excluded::NoRoom) && (is_demoting || !has_some_space(view, *node));
        tier.there += usize::from(!is_broken);
        tier.roomy += usize::from(!is_broken && !is_full);
        full.extend(view.live.node(*node).filter(|_| is_full).map(|live| (*node, live)));
    }
    let Some((name, most)) = tiers.iter().max_by_key(|(_, tier)| tier.there) else {
        return Some(Shortage::NoServers);
    };
    if most.there < wanted {
        return Some(Shortage::TooFew { tier: (*name).to_owned(), there: most.there, wanted });
    }
    let roomy = tiers.values().map(|tier| tier.roomy).max().unwrap_or(0);
    if roomy < wanted
        && let Some((node, live)) = full.into_iter().max_by_key(|(_, live)| live.free_bytes)
    {
        let (server, free_bytes, reserve_bytes) =
            (view.state.peer(node).address, live.disk_free_bytes, live.reserve_bytes);
        let no_room = Shortage::NoRoom { roomy, wanted, server, free_bytes, reserve_bytes };
        return Some(if is_demoting { Shortage::Demoting } else { no_room });
    }
    let paused = tiers.iter().filter(|(_, tier)| tier.roomy >= wanted);
    match paused.map(|(name, _)| view.live.growth_pause(name, missing, view.now)).min().flatten() {
        Some(wait) => Some(Shortage::Failing { size: missing, wait, reason: last_failure(view) }),
        None => Some(Shortage::NotYet(missing)),
    }
}

/// Server counts for one tier: those that could take volumes if they had free space, and those that also have
/// it.
#[derive(Default)]
struct Tier {
    there: usize,
    roomy: usize,
}

/// The most recent failure report, with the address of the server that sent it.
fn last_failure(view: &View<'_>) -> String {
    let said = view.state.nodes.keys().filter_map(|node| view.live.accusation(*node));
    let last = said.max_by_key(|accusation| accusation.at);
    let by = |node: NodeId| view.state.peer(node).address;
    last.map(|said| format!("{} says: {}", by(said.by), said.reason)).unwrap_or_default()
}
