//! The gauges of volumes, servers and tiers. Only the leader knows their values. The other masters report
//! zero, so that sums over all masters are correct.

use hay_common::ids::NodeId;
use hay_common::tiers::{ErasureStatus, Tier};
use metrics::gauge;

use crate::core::MasterCore;
use crate::live::RepairSummary;
use crate::plan::{Survey, View, storage_full, suspected_servers, tier_status};

/// The space of one tier.
struct Space {
    tier: Tier,
    used_bytes: u64,
    capacity_bytes: u64,
}

#[derive(Default)]
struct Totals {
    servers_up: usize,
    /// Dead servers that are members of a volume. The others can be forgotten without a repair.
    servers_down: usize,
    servers_suspected: usize,
    moves: u32,
    is_full: bool,
    failed_disks: usize,
    erasure: ErasureStatus,
    space: Vec<Space>,
}

impl MasterCore {
    /// Publishes the gauges of servers, moves and tiers.
    pub(crate) fn publish_server_gauges(&self) {
        let totals = self.with_view(totals).unwrap_or_default();
        gauge!("hay_master_volume_servers", "state" => "up").set(totals.servers_up as f64);
        gauge!("hay_master_volume_servers", "state" => "down").set(totals.servers_down as f64);
        gauge!("hay_master_volume_servers_suspected").set(totals.servers_suspected as f64);
        gauge!("hay_master_moves").set(totals.moves);
        gauge!("hay_master_storage_full").set(u8::from(totals.is_full));
        gauge!("hay_master_disks_failed").set(totals.failed_disks as f64);
        publish_erasure_gauges(&totals.erasure);
        for tier in Tier::ALL {
            let space = || totals.space.iter().filter(|space| space.tier == tier);
            let used_bytes: u64 = space().map(|space| space.used_bytes).fold(0, u64::saturating_add);
            let capacity_bytes: u64 = space().map(|space| space.capacity_bytes).fold(0, u64::saturating_add);
            gauge!("hay_tier_used_bytes", "tier" => tier.name()).set(used_bytes as f64);
            gauge!("hay_tier_capacity_bytes", "tier" => tier.name()).set(capacity_bytes as f64);
        }
    }
}

/// Publishes the gauges of the volumes' health.
pub(crate) fn publish_volume_gauges(survey: &Survey) {
    gauge!("hay_master_volumes_under_replicated").set(survey.under_replicated as f64);
    gauge!("hay_master_volumes_divergent").set(survey.divergent as f64);
    gauge!("hay_master_volumes_unreadable").set(survey.unreadable as f64);
}

fn publish_erasure_gauges(status: &ErasureStatus) {
    gauge!("hay_master_coded_volumes", "state" => "healthy").set(status.volumes - status.volumes_degraded);
    gauge!("hay_master_coded_volumes", "state" => "degraded")
        .set(status.volumes_degraded - status.volumes_unreadable);
    gauge!("hay_master_coded_volumes", "state" => "unreadable").set(status.volumes_unreadable);
    gauge!("hay_master_shards", "state" => "intact").set(status.shards - status.shards_lost);
    gauge!("hay_master_shards", "state" => "lost").set(status.shards_lost);
    gauge!("hay_master_shards", "state" => "rebuilding").set(status.shards_rebuilding);
    gauge!("hay_master_coded_tolerated_failures").set(status.tolerated_failures.unwrap_or(0));
    gauge!("hay_master_coded_saved_bytes").set(status.saved_bytes as f64);
}

/// Publishes the gauges of repairs.
pub(crate) fn publish_repair_gauges(summary: &RepairSummary) {
    gauge!("hay_master_repairs", "state" => "running").set(summary.running);
    gauge!("hay_master_repairs", "state" => "waiting").set(summary.waiting);
    gauge!("hay_master_repairs", "state" => "held_back").set(summary.held_back);
}

fn totals(view: &View<'_>) -> Totals {
    let servers = || view.state.nodes.keys().copied();
    let is_up = |node: &NodeId| view.live.alive(*node, view.now);
    let is_down = |node: &NodeId| !is_up(node) && view.state.holds_data(*node);
    let (moves, erasure, space) = if view.tiering().is_some() || view.state.moves.in_use {
        let status = tier_status(view);
        let space = status.tiers.iter().map(|usage| Space {
            tier: usage.tier,
            used_bytes: usage.used_bytes,
            capacity_bytes: usage.capacity_bytes.unwrap_or(0),
        });
        (status.jobs, status.erasure.unwrap_or_default(), space.collect())
    } else {
        // The tier status visits every volume, which a cluster without moves need not pay for.
        (
            0,
            ErasureStatus::default(),
            servers().filter(is_up).filter_map(|node| disk_space(view, node)).collect(),
        )
    };
    Totals {
        servers_up: servers().filter(is_up).count(),
        servers_down: servers().filter(is_down).count(),
        servers_suspected: suspected_servers(view).count(),
        moves,
        erasure,
        failed_disks: view.live.failed_disks(view.now).len(),
        is_full: storage_full(view).is_some(),
        space,
    }
}

/// The space of a server's file system, from its last heartbeat.
fn disk_space(view: &View<'_>, node: NodeId) -> Option<Space> {
    let tier = view.state.nodes.get(&node)?.tier.tier()?;
    let disk = view.live.node(node)?;
    let used_bytes = disk.total_bytes.saturating_sub(disk.disk_free_bytes);
    Some(Space { tier, used_bytes, capacity_bytes: disk.total_bytes })
}
