//! Estimates whether the servers can hold the new replicas that a drain or a higher replica count needs.

use std::collections::{BTreeMap, BTreeSet};

use hay_common::ids::{NodeId, VolumeId};
use hay_common::tiers::Scheme;

use crate::live::LiveState;
use crate::plan::facts::space::available_bytes;
use crate::plan::view::View;
use crate::state::{TierLabel, Volume};

/// Why the servers cannot hold the replicas.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Shortfall {
    #[error(
        "volume {volume} needs {replicas} of the {tier} tier's servers, but {servers} would be available; add or \
         start a server of that tier"
    )]
    Servers { volume: VolumeId, tier: String, replicas: u8, servers: usize },
    #[error(
        "no other server of the {tier} tier would have {} MiB free for volume {volume}; add a server or delete data",
        bytes.div_ceil(1 << 20)
    )]
    Space { volume: VolumeId, tier: String, bytes: u64 },
    #[error(
        "new volumes need {replicas} of one tier's servers, but {servers} would be available; add or start a server"
    )]
    NewVolumes { replicas: u8, servers: usize },
    #[error(
        "no other host can take a shard of volume {volume}: {scheme} needs {} hosts with free space, spread as now; \
         add a host, or decode the volume with `hay volume move`",
        scheme.shards()
    )]
    Shards { volume: VolumeId, scheme: Scheme },
}

/// The running servers that stay in service, by tier, each with the free space that is not reserved yet.
pub(crate) struct Capacity<'a> {
    live: &'a LiveState,
    in_service: BTreeSet<NodeId>,
    tiers: BTreeMap<&'a TierLabel, BTreeSet<(u64, NodeId)>>,
}

impl<'a> Capacity<'a> {
    /// Leaves out the draining servers, and those in `leaving`.
    pub fn of(view: &View<'a>, leaving: &[NodeId]) -> Self {
        let mut tiers: BTreeMap<&TierLabel, BTreeSet<_>> = BTreeMap::new();
        for (node, info) in &view.state.nodes {
            if view.live.is_reporting(*node, view.now) && !view.is_draining(*node) && !leaving.contains(node)
            {
                tiers.entry(&info.tier).or_default().insert((available_bytes(view, *node), *node));
            }
        }
        Self { live: view.live, in_service: tiers.values().flatten().map(|(_, node)| *node).collect(), tiers }
    }

    /// Checks that some tier can hold new volumes with this replica count.
    pub fn check_new_volumes(&self, replicas: u8) -> Result<(), Shortfall> {
        let writable = self.tiers.iter().filter(|(tier, _)| !tier.holds_stubs());
        let servers = writable
            .map(|(_, servers)| self.live.count_independent(servers.iter().map(|(_, node)| *node)))
            .max()
            .unwrap_or(0);
        (servers >= usize::from(replicas)).then_some(()).ok_or(Shortfall::NewVolumes { replicas, servers })
    }

    /// Reserves `bytes` on each of the `copies` emptiest non-members, for a volume that is to have `replicas`.
    pub fn reserve(
        &mut self,
        id: VolumeId,
        volume: &'a Volume,
        replicas: u8,
        copies: usize,
        bytes: u64,
    ) -> Result<(), Shortfall> {
        let servers = self.tiers.entry(&volume.class.tier).or_default();
        let staying = volume.replicas().filter(|member| self.in_service.contains(member));
        let mut units: BTreeSet<_> = staying.map(|member| self.live.failure_unit(member)).collect();
        let is_new = |(_, node): &(u64, NodeId)| units.insert(self.live.failure_unit(*node));
        let targets: Vec<_> = servers.iter().rev().copied().filter(is_new).take(copies).collect();
        let tier = || volume.class.tier.name().to_owned();
        if targets.len() < copies {
            return Err(Shortfall::Servers { volume: id, tier: tier(), replicas, servers: units.len() });
        }
        for (free, node) in targets {
            let left = free.checked_sub(bytes).ok_or_else(|| Shortfall::Space {
                volume: id,
                tier: tier(),
                bytes,
            })?;
            servers.remove(&(free, node));
            servers.insert((left, node));
        }
        Ok(())
    }
}
