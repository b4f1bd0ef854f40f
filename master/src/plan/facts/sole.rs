//! The *sole* tiers of a single server, which have one directory: the cold tier, and a warm tier with one disk.
//!
//! A volume keeps one replica while it is in such a tier, so that adding the tier to a replicated store has an effect.
//!
//! The commit of a move into such a tier replaces all members, and requires equal digests from them. A move back to
//! a tier with several directories restores the store's count.

use std::collections::BTreeSet;

use hay_common::ids::VolumeId;

use crate::plan::view::View;
use crate::state::{TierLabel, Volume};

/// The bucket is redundant itself. A disk is not, so a count that an operator has set keeps volumes off a sole one.
pub(crate) fn is_sole(view: &View<'_>, tier: &TierLabel) -> bool {
    match tier {
        TierLabel::Bucket => view.policy.is_standalone,
        TierLabel::Warm => {
            view.policy.has_sole_warm_directory && view.state.maintenance.overridden_replicas.is_none()
        }
        _ => false,
    }
}

/// Whether a volume is in a single server's cold tier, and so is left out when the whole store's count changes.
pub(crate) fn has_fixed_count(view: &View<'_>, volume: &Volume) -> bool {
    view.policy.is_standalone && volume.class.tier == TierLabel::Bucket
}

/// Whether a volume's move to `tier` must give up its other replicas.
pub(crate) fn keeps_one_replica(view: &View<'_>, id: VolumeId, volume: &Volume, tier: &TierLabel) -> bool {
    is_sole(view, tier) && view.state.full_replicas(id, volume) > 1
}

/// Whether all replicas are present and have the same needles. `None` until they have reported their digests.
pub(crate) fn replicas_agree(view: &View<'_>, id: VolumeId, volume: &Volume) -> Option<bool> {
    let mut digests = BTreeSet::new();
    for node in volume.replicas() {
        let Some(report) = view.live.report(node, id, view.now) else { return Some(false) };
        digests.insert(report.names_digest?);
    }
    Some(digests.len() == 1)
}

/// The store's replica count, if a volume that has finished a move may have left its replicas behind in a sole tier.
pub(crate) fn count_to_regain(view: &View<'_>, volume: &Volume) -> Option<u8> {
    let (replicas, tier) = (view.state.configuration.replicas, &volume.class.tier);
    let is_reduced = volume.class.replicas == 1 && replicas > 1;
    let can_hold_more = !tier.holds_stubs() && !is_sole(view, tier);
    let has_sole_tier = || view.state.nodes.values().any(|info| is_sole(view, &info.tier));
    (is_reduced && can_hold_more && has_sole_tier()).then_some(replicas)
}
