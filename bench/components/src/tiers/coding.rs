//! Erasure-codes the warm tier, and measures the space that it then takes.

use hay_command::CommandError;
use hay_common::tiers::{CODED_TARGET, Scheme, Tier, TierStatus};

use super::admin::Volume;
use super::cost::Layout;
use super::driver::Driver;

fn is_replicated_warm(volume: &Volume) -> bool {
    volume.tier == Tier::Warm.name() && volume.coding.is_none()
}

/// Codes all warm volumes. A short `--erasure-after` would also empty the hot tier, and so overstate the saving.
pub fn code_warm_volumes(driver: &Driver<'_>) -> Result<TierStatus, CommandError> {
    for volume in driver.admin.volumes()? {
        if is_replicated_warm(&volume) && volume.needles > 0 {
            driver.admin.start_move(volume.id, CODED_TARGET)?;
        }
    }
    driver.wait_for_moves()
}

/// Divides the warm part of `layout` into replicated volumes, shards and their index.
pub fn divide_warm(layout: Layout, volumes: &[Volume], scheme: Scheme, data_bytes: u64) -> Layout {
    let share = |bytes: u64| bytes as f64 / data_bytes as f64;
    let coded = || volumes.iter().filter_map(|volume| volume.coding.as_ref());
    let shards = share(coded().flat_map(|coding| &coding.shards).map(|shard| shard.size_bytes).sum());
    let index = share(coded().map(|coding| coding.stored_bytes).sum()) - shards;
    let replicated = volumes.iter().filter(|volume| is_replicated_warm(volume));
    Layout {
        warm: share(replicated.map(|volume| volume.size_bytes).sum()),
        shards,
        // One process keeps one index, but a cluster keeps one more than it has parity shards.
        shard_indexes: index * (scheme.parity() + 1) as f64,
        ..layout
    }
}
