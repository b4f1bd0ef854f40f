//! Plans the *abandonment* of a volume, in which an operator accepts the loss of its data, and finds the files of
//! abandoned volumes that have turned up since.

use std::collections::BTreeSet;

use hay_common::ids::{NodeId, VolumeId};
use hay_common::limits::HEARTBEAT_TIMEOUT;
use hay_common::model::VolumeState;

use crate::plan::facts::faults::{Reach, has_fault};
use crate::plan::facts::mixed::is_awaiting_report;
use crate::plan::facts::replicas::{reports, seal};
use crate::plan::facts::shards::is_serving;
use crate::plan::facts::stray_files::is_abandoned_file;
use crate::plan::shards::adopt::set_holders;
use crate::plan::view::View;
use crate::state::{Command, Stripe, Volume};

/// Why a loss may not be permanent, or cannot be accepted yet. A text is a server's address.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Unabandonable {
    #[error(
        "volume server {0} has not been declared dead, and may still return; try again in {wait} s",
        wait = HEARTBEAT_TIMEOUT.as_secs()
    )]
    NotDead(String),
    #[error(
        "volume server {0} has not reported its volumes to the masters' leader yet; try again in {wait} s",
        wait = HEARTBEAT_TIMEOUT.as_secs()
    )]
    ReportPending(String),
    #[error(
        "volume server {0} cannot use the bucket, so the objects are not known to be lost; fix the cause that \
         `hay tier status` shows, or if all objects are gone, replace the server's cold directory with an empty one"
    )]
    BucketFails(String),
    #[error(
        "volume server {0} finds archived objects in the bucket, which are not lost; restore them as `hay tier \
         status` describes"
    )]
    Archived(String),
    #[error(
        "its shards are readable, and only their index is lost; run `hay volume repair ID` to restore it"
    )]
    Restorable,
}

/// The next command that abandons a volume, or `None` if there is nothing to give up. After a seal or a change of
/// shards, the caller must plan again.
///
/// # Errors
/// See [`Unabandonable`].
pub fn plan_abandonment(view: &View<'_>, id: VolumeId) -> Result<Option<Command>, Unabandonable> {
    let Some(volume) = view.state.volumes.get(&id).filter(|volume| has_fault(view, id, volume)) else {
        return Ok(None);
    };
    check_permanent(view, id, volume)?;
    // Only the shards whose servers are dead now are given up, not those of a server that fails later.
    let holder = |node: &NodeId| if view.live.alive(*node, view.now) { *node } else { Stripe::no_holder() };
    if let Some(stripe) = view.state.stripe(id).filter(|_| reports(view, id, volume).next().is_some())
        && let Some(command) = set_holders(id, stripe, stripe.holders.iter().map(holder).collect())
    {
        return Ok(Some(command));
    }
    // The target of an unfinished copy may hold the last instance of some needles.
    let survivors = volume.members.iter().filter_map(|member| {
        let report = view.live.report(member.node, id, view.now)?;
        // The stubs of an unfinished coding point to nothing.
        let has_data = !view.state.is_index_server(member.node) || view.state.stripe(id).is_some();
        (has_data && (member.role.serves_reads() || report.needles > 0)).then_some(member.node)
    });
    let survivors: Vec<NodeId> = survivors.collect();
    let is_in_progress =
        view.state.losses.accepting.contains_key(&id) && survivors.len() == volume.members.len();
    Ok(match volume.state {
        _ if survivors.is_empty() => Some(Command::DropLost { volume: id, epoch: volume.epoch }),
        _ if is_in_progress => None,
        VolumeState::Sealed => Some(Command::AcceptLoss { volume: id, epoch: volume.epoch, survivors }),
        VolumeState::Creating | VolumeState::Writable => Some(seal(view, id, volume)),
    })
}

fn check_permanent(view: &View<'_>, id: VolumeId, volume: &Volume) -> Result<(), Unabandonable> {
    let address = |node: NodeId| view.state.peer(node).address;
    let has_lost_objects = reports(view, id, volume).any(|report| report.object_problem().is_some());
    if is_serving(view, id) && !view.state.mixed.contains(&id) {
        return Err(Unabandonable::Restorable);
    }
    let holders = view.state.stripe(id).into_iter().flat_map(|stripe| stripe.holders.iter().copied());
    for node in volume.members.iter().map(|member| member.node).chain(holders) {
        match Reach::of(view, node) {
            Reach::Absent if view.live.alive(node, view.now) => {
                return Err(Unabandonable::NotDead(address(node)));
            }
            // This includes a bucket without any object, which cannot be told from a wrong URL.
            Reach::BucketFails if view.live.holds(node, id) => {
                return Err(Unabandonable::BucketFails(address(node)));
            }
            Reach::BucketFails | Reach::Serving
                if has_lost_objects
                    && view.live.tiering(node).is_some_and(|report| report.has_archived_objects) =>
            {
                return Err(Unabandonable::Archived(address(node)));
            }
            Reach::Absent | Reach::BucketFails | Reach::Serving => {}
        }
    }
    let pending = view.state.nodes.keys().find(|node| is_awaiting_report(view, **node));
    pending.map_or(Ok(()), |node| Err(Unabandonable::ReportPending(address(*node))))
}

/// The abandoned volumes of which a running server holds such a file.
pub fn returned_volumes(view: &View<'_>) -> BTreeSet<VolumeId> {
    let mut found = BTreeSet::new();
    for (node, live_node) in view.live.nodes().filter(|(node, _)| view.live.is_reporting(*node, view.now)) {
        // Fast path, as in `stale_replicas`: most servers hold no extra volumes.
        if live_node.volumes.count() > view.state.volume_count_on(node) {
            let files = view.state.losses.abandoned.keys().filter_map(|id| live_node.volumes.get(*id));
            found.extend(
                files.filter(|report| is_abandoned_file(view.state, node, report)).map(|report| report.id),
            );
        }
    }
    found
}
