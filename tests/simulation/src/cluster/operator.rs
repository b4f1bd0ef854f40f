//! The operator of an automatic run, who reshapes the cluster during the faults and never requests a repair.

use std::sync::Arc;
use std::time::Duration;

use hay_common::error::Failure;
use hay_common::tiers::CODED_TARGET;
use hay_master::MasterCore;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;
use rand::{RngExt, SeedableRng};

use super::shards::{shard_files, shard_id};
use super::{Stage, World};

/// Runs inside a master's process, and sends commands while that master leads.
pub async fn operate(world: Arc<World>, core: Arc<MasterCore>, seed: u64) {
    let mut rng = StdRng::seed_from_u64(seed);
    loop {
        tokio::time::sleep(Duration::from_millis(rng.random_range(500..4_000))).await;
        if world.stage() != Stage::Faults {
            return;
        }
        if core.is_leader() {
            let result = command(&world, &core, &mut rng).await;
            world
                .trace
                .record(format_args!("operator: {}", result.unwrap_or_else(|failure| failure.to_string())));
        }
    }
}

async fn command(world: &World, core: &MasterCore, rng: &mut StdRng) -> Result<String, Failure> {
    let (layout, cancel) = (&world.layout, rng.random_bool(0.3));
    let volume = world.history.random_needle(rng).map(|needle| needle.volume);
    // A drain at a random time seldom finds a shard to move.
    let shard_tier = if layout.warm_servers > 0 { layout.hot_servers } else { 0 };
    let has_shards = shard_files(&world.servers[shard_tier + 1]).iter().any(|name| shard_id(name).is_some());
    if has_shards && rng.random_bool(0.5) {
        return drain(world, core, shard_tier, false).await;
    }
    if let Some(volume) = volume.filter(|_| layout.scheme.is_some() && rng.random_bool(0.5)) {
        let coded = core.state().read().coding.stripes.keys().copied().choose(rng).filter(|_| !cancel);
        let (volume, tier) = coded.map_or((volume, CODED_TARGET), |coded| (coded, "hot"));
        core.start_move(volume, tier, false).await?;
        return Ok(format!("move volume {volume} to {tier}"));
    }
    match (rng.random_range(0..10), volume) {
        (0..2, _) => {
            let tier_starts = [0, layout.hot_servers, layout.hot_servers + layout.warm_servers];
            let first = layout.scheme.map_or(0, |_| tier_starts[rng.random_range(0..tier_starts.len())]);
            drain(world, core, first, cancel).await
        }
        (2..5, Some(volume)) => {
            let (volumes, replicas) =
                (cancel.then(|| vec![volume]), rng.random_range(layout.replica_counts.clone()));
            core.set_replicas(volumes.clone(), replicas, false).await?;
            Ok(format!("set {replicas} replicas for {volumes:?}"))
        }
        (5..8, Some(volume)) if layout.warm_servers > 0 => {
            let tier = if cancel { "hot" } else { "warm" };
            core.start_move(volume, tier, false).await?;
            Ok(format!("move volume {volume} to {tier}"))
        }
        _ => {
            core.balance(cancel, false).await?;
            Ok(format!("balance, cancel {cancel}"))
        }
    }
}

/// Drains the second server of the tier that starts at `first`: always the same host, so that enough others remain.
async fn drain(world: &World, core: &MasterCore, first: usize, cancel: bool) -> Result<String, Failure> {
    let server = world.servers[first + 1].address();
    core.drain(&server, cancel, false).await?;
    Ok(format!("drain {server}, cancel {cancel}"))
}
