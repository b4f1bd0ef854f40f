//! Replica confirmation: sends servers the map's entries for the volumes that they hold. A replica of a
//! replicated volume accepts no appends until it is confirmed.
//!
//! After 10 s without a master, any replica answers `unavailable` for a needle that it lacks. A server that the
//! masters reject, for a duplicate id or the wrong cluster, accepts no appends at all.
//!
//! A volume whose only server is down stays unsealed, since no replica can persist the epoch.

use std::collections::BTreeMap;

use hay_common::ids::{NodeId, VolumeId};
use hay_common::model::VolumeState;

use super::view::View;
use crate::live::{Confirmed, LastConfirmation};

/// The confirmations for volumes that `node` has reported, excluding those already sent.
pub fn confirm(view: &View<'_>, node: NodeId, volumes: impl IntoIterator<Item = VolumeId>) -> Vec<Confirmed> {
    volumes.into_iter().filter_map(|id| unsent_confirmation(view, node, id)).collect()
}

fn unsent_confirmation(view: &View<'_>, node: NodeId, id: VolumeId) -> Option<Confirmed> {
    let last = view.live.last_confirmation(node, id);
    let Some(volume) = view.state.volumes.get(&id) else {
        // An unassigned id may still be assigned, and a later map version is then sent.
        let dropped = view.state.is_dropped(id);
        let is_sent = if dropped { last == Some(LastConfirmation::Dropped) } else { last.is_some() };
        let unknown = Confirmed {
            volume: id,
            epoch: hay_common::ids::Epoch(0),
            state: VolumeState::Sealed,
            role: None,
            // These masters never report a volume as dropped unless they created it.
            dropped,
            members: Vec::new(),
            stripe: None,
            changed_version: view.state.version,
        };
        return (!is_sent).then_some(unknown);
    };
    // A dropped volume returns to the map if a replica turns up and is adopted.
    if matches!(last, Some(LastConfirmation::Version(version)) if version >= volume.changed_version) {
        return None;
    }
    Some(Confirmed {
        volume: id,
        epoch: volume.epoch,
        state: volume.state,
        role: volume.members.iter().find(|member| member.node == node).map(|member| member.role),
        dropped: false,
        members: view.state.peers(volume),
        stripe: view
            .state
            .is_index_server(node)
            .then(|| view.state.stripe_layout(id))
            .flatten()
            .map(Box::new),
        changed_version: volume.changed_version,
    })
}

/// The confirmations due to each server: map changes not yet sent to a volume's holders, and entries for
/// empty replicas of volumes that are no longer in the map.
pub(super) fn changes(view: &View<'_>) -> Vec<(NodeId, Vec<Confirmed>)> {
    let mut due = Vec::new();
    for (id, _) in view.state.changed_after(view.live.confirmed_version()) {
        // Include unresponsive servers. One may only be paused, and would otherwise never get the change.
        let holders = view.live.nodes().filter(|(node, _)| view.live.holds(*node, id));
        due.extend(holders.map(|(node, _)| (node, id)));
    }
    due.extend(view.live.empty_replicas().filter(|(_, id)| !view.state.volumes.contains_key(id)));
    let mut by_server: BTreeMap<NodeId, Vec<Confirmed>> = BTreeMap::new();
    for (node, id) in due {
        if let Some(confirmed) = unsent_confirmation(view, node, id) {
            by_server.entry(node).or_default().push(confirmed);
        }
    }
    by_server.into_iter().collect()
}
