//! Warnings about the disks under the volume servers' directories.

use std::collections::{BTreeMap, BTreeSet};

use hay_common::ids::NodeId;

use crate::format::comma_list;
use crate::limits::STATUS_VOLUMES_MAX;
use crate::plan::redistribution::drain::holdings;
use crate::plan::view::View;

pub fn disk_warnings(view: &View<'_>) -> Vec<String> {
    let failed = view.live.failed_disks(view.now).into_iter().map(|(reporter, disk)| {
        format!("{} is out of service: {}", disk_name(view, reporter, &disk.dir), disk.reason)
    });
    let read_only = reporting_servers(view).filter_map(|node| read_only_warning(view, node));
    failed.chain(read_only).chain(shared_device_warnings(view)).take(STATUS_VOLUMES_MAX).collect()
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
