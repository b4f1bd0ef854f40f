//! The client workload, which writes and reads continuously during all faults.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::NeedleKey;
use hay_common::random::Random;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::clients::Client;
use super::history::Needle;
use super::{Stage, World};

/// Concurrent writes per writer.
const TASKS: usize = 3;

/// Runs writer `n`.
pub async fn writer(world: Arc<World>, n: usize) -> turmoil::Result {
    let client = Arc::new(Client::start(&world, &world.writers[n]));
    let mut tasks = tokio::task::JoinSet::new();
    for _ in 0..TASKS {
        tasks.spawn(write(world.clone(), client.clone()));
    }
    tasks.spawn(read(world.clone(), client.clone()));
    if !world.layout.is_automatic {
        tasks.spawn(repair(world.clone(), client));
    }
    while let Some(ended) = tasks.join_next().await {
        ended?;
    }
    Ok(())
}

fn rng(random: &dyn Random) -> StdRng {
    StdRng::seed_from_u64(random.u64())
}

async fn pause(rng: &mut StdRng, ms: std::ops::Range<u64>) {
    tokio::time::sleep(Duration::from_millis(rng.random_range(ms))).await;
}

/// Picks a content length: mostly small, but sometimes above each size threshold.
pub fn length(rng: &mut StdRng) -> u32 {
    match rng.random_range(0..1_000) {
        0..840 => rng.random_range(1..3_000),
        840..985 => rng.random_range(3_000..60_000),
        985..996 => rng.random_range(257 << 10..400 << 10),
        _ => rng.random_range(1 << 20..3 << 19),
    }
}

async fn write(world: Arc<World>, client: Arc<Client>) {
    let mut rng = rng(client.random.as_ref());
    while world.stage() <= Stage::Healed {
        let (key, length) = (NeedleKey(rng.random()), length(&mut rng));
        let in_flight = world.history.in_flight();
        match client.store(key, length).await {
            Ok((needle, epoch)) => world.history.acknowledge(needle, epoch, &client.name),
            Err(failure) => {
                world.trace.record(format_args!("{}: {:x} is not stored: {failure}", client.name, key.0));
            }
        }
        drop(in_flight);
        let is_slow = world.stage() == Stage::Healed;
        pause(&mut rng, if is_slow { 500..2_000 } else { 20..600 }).await;
    }
}

/// Checks that reads of acknowledged needles never return wrong bytes or report them as absent.
async fn read(world: Arc<World>, client: Arc<Client>) {
    let mut rng = rng(client.random.as_ref());
    while world.stage() <= Stage::Healed {
        pause(&mut rng, 50..500).await;
        let Some(needle) = world.history.random_needle(&mut rng) else { continue };
        if rng.random_bool(0.5) {
            check_read(&world, &client, "a replica", &needle, client.read(&needle).await);
            continue;
        }
        // Read each replica separately, since otherwise the first good reply would hide the others.
        let Ok(addresses) = client.master.locate(needle.volume).await else { continue };
        for address in addresses.all() {
            let read = client.read_at(std::slice::from_ref(address), &needle).await;
            if !check_read(&world, &client, address, &needle, read) {
                client.master.mark_location_stale(needle.volume);
            }
        }
    }
}

/// Returns whether a read returned the written bytes. Anything else, except a transient failure, is a
/// violation.
fn check_read(
    world: &World,
    client: &Client,
    replica: &str,
    needle: &Needle,
    read: Result<Bytes, Failure>,
) -> bool {
    let name = &client.name;
    match read {
        Ok(bytes) if bytes == needle.data() => {
            world.history.record_read();
            return true;
        }
        Ok(_) => {
            world.history.violation(format_args!("{name} read wrong bytes for {needle:?} from {replica}"));
        }
        Err(failure) if reports_data_loss(&failure) => {
            world.history.violation(format_args!("{name} read {needle:?} from {replica}: {failure}"));
        }
        // All replicas may be unavailable.
        Err(_) => {}
    }
    false
}

/// Whether the failure reports a needle as absent or corrupt.
pub fn reports_data_loss(failure: &Failure) -> bool {
    matches!(failure.code, ErrorCode::NotFound | ErrorCode::Corrupt)
}

/// Simulates an operator who requests repairs during the fault phase.
async fn repair(world: Arc<World>, client: Arc<Client>) {
    let mut rng = rng(client.random.as_ref());
    while world.stage() == Stage::Faults {
        pause(&mut rng, 1_000..6_000).await;
        if let Some(needle) = world.history.random_needle(&mut rng)
            && client.master.repair_volume(needle.volume, false).await.is_ok()
        {
            world.trace.record(format_args!("{}: volume {} is to be repaired", client.name, needle.volume));
            world.history.repairs.fetch_add(1, Ordering::Relaxed);
        }
    }
}
