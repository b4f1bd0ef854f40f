//! Chooses a volume's scheme, and the servers of its shards.
//!
//! The setting `erasure: auto` chooses the scheme by the number of hosts. It counts those that are down but hold data,
//! so that volumes coded during a restart do not get fewer shards.
//!
//! A volume has M + 1 indexes if there are that many hosts. Coding waits while an outage would leave it with fewer.

use std::collections::BTreeSet;

use hay_common::ids::{NodeId, VolumeId};
use hay_common::limits::NEEDLE_BYTES_MAX;
use hay_common::tiers::{Erasure, Scheme, Tier};

use crate::limits::SHARDS_PER_SERVER_MAX;
use crate::plan::facts::eligibility::is_usable;
use crate::plan::facts::replicas::reports;
use crate::plan::facts::shards::shard_bytes;
use crate::plan::facts::space::{available_bytes, data_bytes};
use crate::plan::view::View;
use crate::state::{Domain, Node, Stripe, TierLabel, Volume};

/// The data shards, parity shards and hosts of the schemes of `auto`, best first. The wide ones keep a spare host
/// for rebuilds.
const AUTO_SCHEMES: [(u8, u8, usize); 6] =
    [(10, 3, 14), (6, 3, 10), (4, 2, 6), (3, 2, 5), (2, 2, 4), (2, 1, 3)];

impl Domain {
    /// The largest domain over which these servers are spread.
    pub fn spanned_by<'a>(servers: impl Iterator<Item = &'a Node>) -> Self {
        let servers: Vec<&Node> = servers.collect();
        let differ = |domain: &Self| {
            servers.iter().zip(servers.iter().skip(1)).any(|(one, other)| !domain.contains_both(one, other))
        };
        [Self::Zone, Self::Rack].into_iter().find(differ).unwrap_or(Self::Host)
    }

    fn contains_both(self, one: &Node, other: &Node) -> bool {
        match self {
            Self::Host => one.host == other.host,
            Self::Rack => one.zone == other.zone && one.rack == other.rack,
            Self::Zone => one.zone == other.zone,
        }
    }
}

/// How well a server suits a shard, given the servers of the other shards. The best comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fit {
    Good,
    /// Its rack or zone would hold more than M shards.
    Crowded,
    SharedHost,
}

impl Fit {
    pub fn of(scheme: Scheme, domain: Domain, server: &Node, others: &[&Node]) -> Self {
        let shared =
            |domain: Domain| others.iter().filter(|other| domain.contains_both(server, other)).count();
        match shared(Domain::Host) {
            0 if shared(domain) < scheme.parity() => Self::Good,
            0 => Self::Crowded,
            _ => Self::SharedHost,
        }
    }
}

/// The registered servers of all shards but one.
pub fn other_servers<'a>(view: &View<'a>, holders: &[NodeId], number: u8) -> Vec<&'a Node> {
    let others = (0..).zip(holders).filter(|(other, _)| *other != number);
    others.filter_map(|(_, node)| view.state.nodes.get(node)).collect()
}

/// The first shard that shares a host, or crowds a rack or zone.
pub fn misplaced_shard(view: &View<'_>, stripe: &Stripe) -> Option<(u8, Fit)> {
    let fits = (0..).zip(&stripe.holders).filter_map(|(number, node)| {
        let others = other_servers(view, &stripe.holders, number);
        Some((number, Fit::of(stripe.scheme, stripe.domain, view.state.nodes.get(node)?, &others)))
    });
    fits.filter(|(_, fit)| *fit != Fit::Good).max_by_key(|(_, fit)| *fit)
}

/// A server that is configured for shards.
#[derive(Clone)]
pub struct Holder<'a> {
    pub node: NodeId,
    pub info: &'a Node,
    /// The size of its shards, including those that are being written.
    pub bytes: u64,
    pub capacity_bytes: u64,
    /// `None` if it cannot take a shard now.
    pub available_bytes: Option<u64>,
}

impl Holder<'_> {
    pub fn utilisation(&self) -> f64 {
        self.bytes as f64 / self.capacity_bytes as f64
    }

    pub fn has_space_for(&self, bytes: u64) -> bool {
        self.available_bytes.is_some_and(|available| available >= bytes)
    }
}

/// Servers for shards, least utilised first.
pub struct Holders<'a>(pub Vec<Holder<'a>>);

/// Whether a server counts towards the size of the cluster. One that is down for a while does, or a restart would
/// give volumes a narrower scheme for good.
fn is_in_service(view: &View<'_>, node: NodeId, info: &Node) -> bool {
    let accepts_shards = view.live.tiering(node).is_none_or(|tiering| tiering.accepts_shards);
    // The planner records a new server's host shortly after its registration.
    accepts_shards
        && !info.host.is_empty()
        && !view.is_draining(node)
        && (view.live.alive(node, view.now) || view.state.holds_data(node))
}

fn count_hosts<'a>(servers: impl Iterator<Item = &'a Node>) -> usize {
    servers.map(|info| &info.host).collect::<BTreeSet<_>>().len()
}

/// The number of indexes of a coded volume. With M + 1, they survive whatever the shards survive.
pub fn index_count(view: &View<'_>, scheme: Scheme) -> u8 {
    let servers = view
        .state
        .nodes
        .iter()
        .filter(|(node, info)| info.tier == TierLabel::Coded && is_in_service(view, **node, info));
    count_hosts(servers.map(|(_, info)| info)).clamp(1, scheme.parity() + 1) as u8
}

/// Whether `replicas` replicas tolerate more failed hosts than a coded volume does, so that it must be decoded. A volume
/// keeps the index count that it was coded with, which is 1 on a single server.
pub fn is_weaker_than(view: &View<'_>, stripe: &Stripe, replicas: u8) -> bool {
    stripe.scheme.parity() + 1 < usize::from(replicas)
        || (stripe.indexes < replicas && stripe.indexes < index_count(view, stripe.scheme))
}

impl<'a> Holders<'a> {
    /// The servers for new stripes: the warm ones, or the hot ones if none is warm.
    pub fn of(view: &View<'a>) -> Self {
        let warm = Self::in_tiers(view, &[Tier::Warm]);
        if warm.0.is_empty() { Self::in_tiers(view, &[Tier::Hot]) } else { warm }
    }

    pub fn in_tiers(view: &View<'a>, tiers: &[Tier]) -> Self {
        let servers = view.state.nodes.iter().filter(|(node, info)| {
            tiers.iter().any(|tier| info.tier == TierLabel::from(*tier)) && is_in_service(view, **node, info)
        });
        let holder = |(&node, info)| {
            let live = view.live.node(node);
            let has_slot = live.is_some_and(|live| live.shards.files.len() < SHARDS_PER_SERVER_MAX);
            Holder {
                node,
                info,
                bytes: live.map_or(0, |live| live.shards.bytes),
                capacity_bytes: live.map_or(0, |live| live.total_bytes).max(1),
                available_bytes: (has_slot && is_usable(view, node)).then(|| available_bytes(view, node)),
            }
        };
        let (mut holders, coding) = (Self(servers.map(holder).collect()), &view.state.coding);
        for id in view.state.moves.jobs.keys().filter(|id| view.state.stripe(**id).is_none()) {
            if let Some((stripe, volume)) = coding.stripes.get(id).zip(view.state.volumes.get(id)) {
                holders.reserve(&stripe.holders, new_shard_bytes(view, *id, volume, stripe.scheme));
            }
        }
        for ((id, _), rebuild) in &coding.rebuilds {
            holders.reserve(
                &[rebuild.target],
                coding.stripes.get(id).map_or(0, |stripe| shard_bytes(view, *id, stripe)),
            );
        }
        holders.sort();
        holders
    }

    pub fn sort(&mut self) {
        self.0.sort_by(|one, other| one.utilisation().total_cmp(&other.utilisation()));
    }

    /// Counts a shard of this size that each of `nodes` is about to receive.
    pub fn reserve(&mut self, nodes: &[NodeId], bytes: u64) {
        for holder in self.0.iter_mut().filter(|holder| nodes.contains(&holder.node)) {
            holder.bytes = holder.bytes.saturating_add(bytes);
            holder.available_bytes =
                holder.available_bytes.and_then(|available| available.checked_sub(bytes));
        }
        self.sort();
    }

    fn place(
        &self,
        scheme: Scheme,
        domain: Domain,
        is_eligible: impl Fn(&Holder<'a>) -> bool,
    ) -> Option<Vec<NodeId>> {
        let (mut nodes, mut infos) = (Vec::new(), Vec::new());
        for holder in self.0.iter().filter(|holder| is_eligible(holder)) {
            if Fit::of(scheme, domain, holder.info, &infos) == Fit::Good {
                nodes.push(holder.node);
                infos.push(holder.info);
            }
            if nodes.len() == scheme.shards() {
                return Some(nodes);
            }
        }
        None
    }

    /// The scheme for a volume whose replicas span `domain`, or why there is none.
    pub fn scheme(&self, view: &View<'_>, replicas: u8, domain: Domain) -> Result<Scheme, String> {
        let (hosts, replicas) = (count_hosts(self.0.iter().map(|holder| holder.info)), usize::from(replicas));
        let check = |scheme: Scheme, needed: usize| {
            let (name, parity) = (if domain == Domain::Zone { "zone" } else { "rack" }, scheme.parity());
            if parity + 1 < replicas {
                Err(format!(
                    "{scheme} tolerates fewer failures than {replicas} replicas; give tiering.erasure at least {} parity shards",
                    replicas - 1
                ))
            } else if hosts < needed {
                let tier = self.0.first().map_or("warm or hot", |holder| holder.info.tier.as_str());
                Err(format!(
                    "{scheme} needs {needed} hosts with a {tier} directory, but the cluster has {hosts}; add or start hosts, and check \
                     that every volume server has tiering.erasure and the right --host"
                ))
            } else if self.place(scheme, domain, |_| true).is_none() {
                Err(format!(
                    "the replicas survive the loss of a {name}, so {scheme} needs {needed} hosts with at most {parity} in each \
                     {name}; add hosts in another {name}"
                ))
            } else {
                Ok(scheme)
            }
        };
        match view.tiering().unwrap_or_default().erasure {
            Erasure::Off => {
                Err("erasure coding is off; set tiering.erasure on the masters and volume servers".to_owned())
            }
            Erasure::Fixed(scheme) => check(scheme, scheme.shards()),
            Erasure::Auto => {
                // A single replica gains redundancy instead of space.
                let is_better = |scheme: &Scheme| {
                    scheme.parity() + 1 >= replicas
                        && (replicas == 1 || scheme.shards() < scheme.data() * replicas)
                };
                let schemes = AUTO_SCHEMES.into_iter().filter_map(|(data, parity, hosts)| {
                    Some((Scheme::new(data, parity).filter(is_better)?, hosts))
                });
                let none = format!(
                    "no automatic scheme is as safe as {replicas} replicas; set tiering.erasure to a scheme"
                );
                // The last error names the smallest cluster that would do.
                schemes.map(|(scheme, hosts)| check(scheme, hosts)).reduce(Result::or).unwrap_or(Err(none))
            }
        }
    }

    /// Places the shards of a volume that is about to be coded.
    pub fn new_stripe(&self, view: &View<'_>, id: VolumeId, volume: &Volume) -> Result<Stripe, String> {
        // An index that is restored from the shards counts as complete.
        if reports(view, id, volume).all(|report| report.incomplete) {
            return Err(format!(
                "every replica may lack needles, as after a power loss; check with `hay fsck --cluster`, then clear \
                 that mark with `hay volume abandon {id}`"
            ));
        }
        let domain = Domain::spanned_by(volume.replicas().filter_map(|node| view.state.nodes.get(&node)));
        let (replicas, scheme) = (volume.class.replicas, self.scheme(view, volume.class.replicas, domain)?);
        let mut holders = self.place_now(view, scheme, domain, new_shard_bytes(view, id, volume, scheme))?;
        // Only data shards serve reads, so every server gets its share of them.
        holders.sort_unstable();
        holders.rotate_left((id.0.wrapping_mul(0x9e37_79b9) >> 16) as usize % scheme.shards());
        let (id, indexes) = (view.live.first_stripe_id(view.now, view.wall_ms), index_count(view, scheme));
        // The count is permanent, and an index server that holds nothing yet is not in service while it is down.
        let is_awaited = |(node, info): &(&NodeId, &Node)| {
            info.tier == TierLabel::Coded && !view.is_draining(**node) && !view.live.alive(**node, view.now)
        };
        if usize::from(indexes) <= scheme.parity()
            && let Some((_, Node { address, .. })) = view.state.nodes.iter().find(is_awaited)
        {
            return Err(format!(
                "it would get too few indexes while {address} is down; start it, or run `hay cluster forget-server`"
            ));
        }
        Ok(Stripe { id, scheme, domain, holders, indexes, replicas, data_bytes: None, generation: 0 })
    }

    /// Chooses servers that can take shards of this size now.
    pub fn place_now(
        &self,
        view: &View<'_>,
        scheme: Scheme,
        domain: Domain,
        bytes: u64,
    ) -> Result<Vec<NodeId>, String> {
        let is_opening = |holder: &Holder<'_>| {
            holder.available_bytes.is_some()
                && view.live.tiering(holder.node).is_some_and(|tiering| tiering.disks.is_opening)
        };
        if self.0.iter().any(is_opening) {
            return Err("a volume server is still opening its directories".to_owned());
        }
        self.place(scheme, domain, |holder| holder.has_space_for(bytes)).ok_or_else(|| {
            format!(
                "{scheme} needs {} healthy hosts with {} MiB free each; see `hay cluster status`",
                scheme.shards(),
                bytes.div_ceil(1 << 20)
            )
        })
    }
}

/// Upper bound on the size of each shard. Data shards differ by less than one needle.
pub fn new_shard_bytes(view: &View<'_>, id: VolumeId, volume: &Volume, scheme: Scheme) -> u64 {
    let bytes = data_bytes(view, id, volume);
    bytes.min(bytes / scheme.data() as u64 + NEEDLE_BYTES_MAX as u64)
}
