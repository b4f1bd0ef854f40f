//! Which tier a volume is in, and the state of the bucket.

use hay_common::ids::{NodeId, VolumeId};
use hay_common::tiers::Tier;

use super::replicas::reports;
use crate::plan::view::View;
use crate::state::{Goal, State, TierLabel, Volume};

/// Where a volume can be, from the fastest and most expensive place.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Level {
    Hot,
    Warm,
    Coded,
    Cold,
}

impl Level {
    pub const ALL: [Self; 4] = [Self::Hot, Self::Warm, Self::Coded, Self::Cold];

    pub fn from_label(label: &TierLabel) -> Option<Self> {
        match label {
            TierLabel::Hot => Some(Self::Hot),
            TierLabel::Warm => Some(Self::Warm),
            TierLabel::Coded => Some(Self::Coded),
            TierLabel::Cold | TierLabel::Bucket => Some(Self::Cold),
            TierLabel::Other(_) => None,
        }
    }

    pub fn label(self, state: &State) -> TierLabel {
        match self {
            Self::Hot => TierLabel::Hot,
            Self::Warm => TierLabel::Warm,
            Self::Coded => TierLabel::Coded,
            Self::Cold => tier_label(state, Tier::Cold),
        }
    }
}

/// The label of a tier's servers. The cold tier is the bucket, if any server has one.
pub(crate) fn tier_label(state: &State, tier: Tier) -> TierLabel {
    match tier {
        Tier::Cold if state.nodes.values().any(|info| info.tier == TierLabel::Bucket) => TierLabel::Bucket,
        tier => tier.into(),
    }
}

/// Whether a lifecycle rule has made objects unreadable. It would do the same to new ones, on every server.
pub(crate) fn has_archived_objects(view: &View<'_>) -> bool {
    let has_archived = |node| view.live.tiering(node).is_some_and(|tiering| tiering.has_archived_objects);
    view.live.nodes().any(|(node, _)| has_archived(node) && view.live.is_reporting(node, view.now))
}

/// Whether a server's directory is a copy of one that has renewed the claim on the bucket since.
pub(crate) fn has_lost_claim(view: &View<'_>, node: NodeId) -> bool {
    view.live.tiering(node).is_some_and(|tiering| tiering.has_lost_claim)
}

/// Whether at least half of the cold-tier servers are copies. The others are then new, or their originals are down.
/// A minority of copies are machines of the original that were restored from snapshots.
pub fn is_store_copy(view: &View<'_>) -> bool {
    let nodes = view.live.nodes().map(|(node, _)| node);
    let servers: Vec<_> = nodes.filter(|node| view.state.is_bucket_server(*node)).collect();
    let copies = servers.iter().filter(|node| has_lost_claim(view, **node)).count();
    copies > 0 && 2 * copies >= servers.len()
}

/// Whether a server must not write to the bucket. Its warning is the only report of `--buckets-read-only`.
pub(crate) fn has_read_only_bucket(view: &View<'_>, node: NodeId) -> bool {
    let warning = view.live.tiering(node).and_then(|tiering| tiering.bucket_warning.as_deref());
    warning.is_some_and(|warning| warning.contains("--buckets-read-only"))
        || has_lost_claim(view, node)
        || is_store_copy(view)
}

/// Whether all replicas hold stubs, and have found no garbage behind them.
pub(crate) fn has_no_bucket_garbage(view: &View<'_>, id: VolumeId, volume: &Volume) -> bool {
    reports(view, id, volume).all(|report| {
        let bucket = report.tiering.bucket.as_ref();
        bucket.is_some_and(|bucket| bucket.problem.is_none() && bucket.stored_bytes <= bucket.live_bytes)
    })
}

pub(crate) fn is_in_tier(view: &View<'_>, node: NodeId, tier: &TierLabel) -> bool {
    view.state.nodes.get(&node).is_some_and(|info| info.tier == *tier)
}

/// The members that must still be replaced.
pub(crate) fn misplaced_members(view: &View<'_>, volume: &Volume, goal: &Goal) -> Vec<NodeId> {
    let must_leave = |node: &NodeId| {
        !is_in_tier(view, *node, &goal.tier) || view.is_draining(*node) || goal.source == Some(*node)
    };
    let replicas = volume.members.iter().filter(|member| member.role.serves_reads());
    replicas.map(|member| member.node).filter(must_leave).collect()
}
