//! Compares the shard files on the disks with the masters' stripes, and counts how the stripes change.

use std::collections::{BTreeMap, BTreeSet};

use hay_common::ids::VolumeId;
use hay_common::tiers::{CODED_LABEL, ShardId, StripeId};
use hay_master::state::{Coding, State};

use super::World;
use super::machine::Machine;

/// The names of a machine's shard files, including unfinished ones.
pub fn shard_files(machine: &Machine) -> BTreeSet<String> {
    let image = machine.disk.image();
    let names = image.paths().filter_map(|path| path.file_name()?.to_str());
    names.filter(|name| name.contains(".shard")).map(str::to_owned).collect()
}

/// Parses the name of a finished shard.
pub fn shard_id(name: &str) -> Option<ShardId> {
    let mut fields = name.strip_suffix(".shard")?.split('-');
    let volume = VolumeId(fields.next()?.parse().ok()?);
    let stripe = StripeId(u64::from_str_radix(fields.next()?, 16).ok()?);
    Some(ShardId { volume, stripe, number: fields.next()?.parse().ok()? })
}

/// Whether `shards` include a stripe of `volume` that lacks at most the shard of the lost disk.
pub fn has_whole_stripe(world: &World, shards: &BTreeSet<ShardId>, volume: VolumeId) -> bool {
    let Some(scheme) = world.layout.scheme else { return false };
    let mut counts = BTreeMap::<StripeId, usize>::new();
    for shard in shards.iter().filter(|shard| shard.volume == volume) {
        *counts.entry(shard.stripe).or_default() += 1;
    }
    counts.values().any(|count| count + usize::from(world.wiped.lock().is_some()) >= scheme.shards())
}

/// Describes a shard that is missing, left behind or misplaced.
pub fn unfinished_work(world: &World, state: &State) -> Option<String> {
    let Coding { stripes, rebuilds, purges, .. } = &state.coding;
    if !rebuilds.is_empty() || !purges.is_empty() {
        return Some(format!("rebuilds {rebuilds:?}, purges {purges:?}"));
    }
    let mut expected: BTreeSet<_> = stripes.iter().flat_map(|(id, stripe)| stripe.shards(*id)).collect();
    let mut hosts = BTreeSet::new();
    for (n, machine) in world.servers.iter().enumerate() {
        let node = machine.server.lock().as_ref().map(|server| server.node());
        for name in shard_files(machine) {
            let Some((shard, node)) = shard_id(&name).zip(node).filter(|held| expected.remove(held)) else {
                return Some(format!("{name} is left behind on {}", machine.name));
            };
            if state.maintenance.draining.contains(&node)
                || !hosts.insert((shard.volume, world.layout.host(n)))
            {
                return Some(format!(
                    "{name} is on {}, which is drained or shares a host with another shard",
                    machine.name
                ));
            }
        }
    }
    expected.first().map(|(shard, node)| format!("{shard} is missing on server {node}"))
}

/// The stripes as they were last seen.
#[derive(Default)]
pub struct Stripes {
    coding: Coding,
    /// The volumes that had given up all their full replicas.
    coded: BTreeSet<VolumeId>,
}

impl Stripes {
    pub fn count_changes(&mut self, state: &State, mut count: impl FnMut(&'static str)) {
        for (id, before) in &self.coding.stripes {
            let Some(now) = state.coding.stripes.get(id).filter(|now| now.id == before.id) else {
                count(if self.coded.remove(id) { "decoded_volumes" } else { "abandoned_stripes" });
                continue;
            };
            for (number, rebuild) in self.coding.rebuilds_of(*id) {
                if now.holders[usize::from(number)] != before.holders[usize::from(number)] {
                    count(if rebuild.is_move { "moved_shards" } else { "rebuilt_shards" });
                }
            }
            if state.volumes[id].class.tier.as_str() == CODED_LABEL && self.coded.insert(*id) {
                count("coded_volumes");
            }
        }
        self.coding.clone_from(&state.coding);
    }
}
