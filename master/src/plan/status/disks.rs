//! Warnings about the volume servers' disks, and about the links between the servers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use hay_common::ids::NodeId;

use crate::format::{comma_list, first_and_count};
use crate::plan::redistribution::drain::holdings;
use crate::plan::view::View;

/// Higher than for a Raft log, because a busy hard disk syncs large batches.
const VOLUME_SYNC_SLOW: Duration = Duration::from_millis(500);

pub fn disk_warnings(view: &View<'_>) -> Vec<String> {
    let failed = view.live.failed_disks(view.now).into_iter().map(|(reporter, disk)| {
        format!("{} is out of service: {}", disk_name(view, reporter, &disk.dir), disk.reason)
    });
    let read_only = reporting_servers(view).filter_map(|node| read_only_warning(view, node));
    let slow = reporting_servers(view).filter(|node| !view.live.is_disk_hung(*node));
    let slow = slow.filter_map(|node| sync_problem(view, node));
    let unscrubbed = reporting_servers(view).filter_map(|node| {
        let warning = view.live.tiering(node)?.scrub_warning.as_ref()?;
        Some(format!("volume server {}: {warning}", view.state.peer(node).address))
    });
    let all = failed.chain(read_only).chain(slow).chain(shared_device_warnings(view)).chain(unscrubbed);
    first_and_count(all, "warnings about disks")
}

/// Describes the servers that report although their disks do not respond.
pub fn hung_disks(view: &View<'_>) -> Vec<String> {
    let hung = reporting_servers(view).filter(|node| view.live.is_disk_hung(*node));
    first_and_count(hung.filter_map(|node| sync_problem(view, node)), "disks that do not respond")
}

fn sync_problem(view: &View<'_>, node: NodeId) -> Option<String> {
    let problem = view.live.tiering(node)?.syncs.problem(VOLUME_SYNC_SLOW)?;
    Some(format!(
        "volume server {}: its disk {problem}; check the disk and its load",
        view.state.peer(node).address
    ))
}

/// The running servers to which others have recently failed to replicate.
pub fn suspected_servers(view: &View<'_>) -> impl Iterator<Item = NodeId> {
    let is_suspected =
        |node: &NodeId| view.live.is_suspected(*node, view.now) && view.live.is_responsive(*node, view.now);
    view.state.nodes.keys().copied().filter(is_suspected)
}

pub fn link_warnings(view: &View<'_>) -> Vec<String> {
    let warning = |node: NodeId| {
        let report = view.live.last_failure_report(node)?;
        Some(format!(
            "volume server {} could not replicate to {} {} s ago; check that server and the network between them: {}",
            view.state.peer(report.reporter).address,
            view.state.peer(node).address,
            view.now.saturating_sub(report.at).as_secs(),
            report.reason
        ))
    };
    first_and_count(suspected_servers(view).filter_map(warning), "servers that cannot be replicated to")
}

fn reporting_servers(view: &View<'_>) -> impl Iterator<Item = NodeId> {
    view.state.nodes.keys().copied().filter(|node| view.live.is_reporting(*node, view.now))
}

fn disk_name(view: &View<'_>, reporter: NodeId, dir: &str) -> String {
    // With disks as failure domains, the reporter's host also names its own directory.
    let host = view.live.node(reporter).and_then(|live| live.host.split([':', '/']).next());
    let place = host.filter(|host| !host.is_empty()).map(|host| format!(" on {host}")).unwrap_or_default();
    format!("the disk {dir}{place}")
}

fn read_only_warning(view: &View<'_>, node: NodeId) -> Option<String> {
    let disk = disk_name(view, node, view.live.tiering(node)?.read_only_dir.as_ref()?);
    if view.is_draining(node) && holdings(view, node).0 == 0 {
        return Some(format!("{disk} is read-only, and has been drained; replace it"));
    }
    Some(format!(
        "{disk} is read-only, and serves only reads. Run `hay cluster drain {node}` before you replace it, or repair \
         its file system and restart its process"
    ))
}

/// Names the directories of a process and tier that are meant to fail independently, but are on one device.
fn shared_device_warnings(view: &View<'_>) -> impl Iterator<Item = String> {
    let is_redundant = view.state.configuration.replicas > 1 || view.state.coding.is_used();
    let placement = |node: NodeId| {
        let tiering = view.live.tiering(node).filter(|_| is_redundant && !view.is_draining(node))?;
        let device = (tiering.process, &view.state.nodes.get(&node)?.tier, tiering.device?);
        Some((device, &view.live.node(node)?.host))
    };
    let mut hosts_by_device: BTreeMap<_, BTreeSet<&String>> = BTreeMap::new();
    for (device, host) in reporting_servers(view).filter_map(placement) {
        hosts_by_device.entry(device).or_default().insert(host);
    }
    hosts_by_device.into_values().filter(|hosts| hosts.len() > 1).map(|hosts| {
        format!(
            "these directories are on one device, whose failure loses all their replicas and shards: {}. If a disk is \
             not mounted, add it as another directory; mounting it here would hide the data",
            comma_list(hosts)
        )
    })
}
