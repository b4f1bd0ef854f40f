//! The operator of an automatic run, who reshapes the cluster during the faults and never requests a repair.

use std::sync::Arc;
use std::time::Duration;

use hay_common::error::Failure;
use hay_master::MasterCore;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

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
    match (rng.random_range(0..10), volume) {
        (0..2, _) => {
            // Always the same server, so that enough others remain.
            let server = world.servers[1].address();
            core.drain(&server, cancel, false).await?;
            Ok(format!("drain {server}, cancel {cancel}"))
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
