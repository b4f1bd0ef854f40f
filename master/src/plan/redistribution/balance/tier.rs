//! The utilisation of one tier's servers as it will be after the running and planned moves, indexed for
//! finding a move's target.

use std::collections::{BTreeMap, BTreeSet};

use hay_common::ids::{NodeId, VolumeId};

use crate::plan::facts::eligibility::is_usable;
use crate::plan::facts::space::{available_bytes, bytes_until_pressure};
use crate::plan::moves::cleanup::release_blocker;
use crate::plan::moves::progress::is_rebalancing;
use crate::plan::placement::new_volumes::domains;
use crate::plan::view::View;
use crate::state::{FailureDomains, TierLabel, Volume};

/// A replica that might move from the server `source`.
#[derive(Clone, Copy)]
pub(super) struct Replica<'a> {
    pub id: VolumeId,
    pub volume: &'a Volume,
    pub source: NodeId,
    pub bytes: u64,
}

/// What a move must do to a volume's numbers of zones, racks and hosts. None may ever fall.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Spread {
    NoWorse,
    MoreHosts,
    MoreRacks,
    MoreZones,
}

struct Server {
    zone: usize,
    /// Unique among all zones.
    rack: usize,
    /// Unique among all racks.
    host: usize,
    capacity_bytes: u64,
    bytes: u64,
    /// The free space that further copies may use.
    available_bytes: u64,
    outgoing: usize,
    incoming: usize,
}

impl Server {
    fn utilisation(&self, bytes: u64) -> f64 {
        bytes as f64 / self.capacity_bytes as f64
    }

    /// Orders servers by utilisation. The bits of non-negative floats sort like their values.
    fn rank(&self) -> u64 {
        self.utilisation(self.bytes).to_bits()
    }
}

/// Servers in the order of their utilisation.
type Ranking = BTreeSet<(u64, NodeId)>;

pub(super) struct TierLoad<'a> {
    pub label: &'a TierLabel,
    /// The utilisation of the whole tier.
    pub mean: f64,
    /// Whether balance or placement moves are planned or running, or old replicas are being deleted.
    pub has_moves: bool,
    /// Excludes servers that are absent or draining, or that do not support moves.
    servers: BTreeMap<NodeId, Server>,
    /// The servers that can take another move.
    targets: Ranking,
    /// The same servers by zone and rack, so that a search can skip whole domains.
    targets_by_domain: Vec<BTreeMap<usize, Ranking>>,
    rack_count: usize,
    /// No target has more free space than this.
    available_bytes_max: u64,
    /// The zones and racks that `servers` occupy.
    domains: FailureDomains,
    per_server: usize,
}

/// Numbers the distinct keys in the order of their first appearance.
fn number<K: Ord>(numbers: &mut BTreeMap<K, usize>, key: K) -> usize {
    let next = numbers.len();
    *numbers.entry(key).or_insert(next)
}

impl<'a> TierLoad<'a> {
    pub fn of(view: &View<'_>, label: &'a TierLabel, per_server: usize) -> Self {
        let (mut servers, mut zones, mut racks) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        let (policy, mut hosts) = (view.tiering(), BTreeMap::new());
        for (node, info) in view.state.nodes.iter().filter(|(_, info)| info.tier == *label) {
            let Some(live_node) = view.live.node(*node) else { continue };
            let is_present = view.live.is_reporting(*node, view.now) && !view.is_draining(*node);
            if !is_present || live_node.tiering.is_none() || live_node.total_bytes == 0 {
                continue;
            }
            // Balancing must not push volumes into a slower tier.
            let until_pressure = policy.map_or(u64::MAX, |policy| bytes_until_pressure(view, &policy, *node));
            let server = Server {
                zone: number(&mut zones, &info.zone),
                rack: number(&mut racks, (&info.zone, &info.rack)),
                host: number(
                    &mut hosts,
                    (&info.zone, &info.rack, &info.host, info.host.is_empty().then_some(node)),
                ),
                capacity_bytes: live_node.total_bytes,
                bytes: live_node.volumes.bytes(),
                available_bytes: available_bytes(view, *node).min(until_pressure),
                outgoing: 0,
                incoming: 0,
            };
            servers.insert(*node, server);
        }
        let nodes: Vec<NodeId> = servers.keys().copied().collect();
        let mut tier = Self {
            label,
            mean: 0.0,
            has_moves: false,
            servers,
            targets: Ranking::new(),
            targets_by_domain: vec![BTreeMap::new(); zones.len()],
            rack_count: racks.len(),
            available_bytes_max: 0,
            domains: domains(view, &nodes),
            per_server,
        };
        nodes.into_iter().filter(|node| is_usable(view, *node)).for_each(|node| tier.add_target(node));
        tier.record_jobs(view);
        let total = |bytes: fn(&Server) -> u64| tier.servers.values().map(|s| bytes(s) as f64).sum::<f64>();
        tier.mean = total(|server| server.bytes) / total(|server| server.capacity_bytes).max(1.0);
        tier
    }

    fn record_jobs(&mut self, view: &View<'_>) {
        let size = |node, id| view.live.report(node, id, view.now).map_or(0, |report| report.size_bytes);
        for (id, job) in &view.state.moves.jobs {
            if job.goal.tier == *self.label
                && is_rebalancing(&job.goal)
                && let (Some(source), Some(target)) = (job.goal.source, job.goal.target)
                && view.state.volumes.get(id).is_some_and(|volume| volume.has_member(source))
            {
                let copied = job.transfer.map_or(0, |copy| size(copy.target, *id));
                self.change(target, |server| server.bytes = server.bytes.saturating_sub(copied));
                self.record_move(source, target, size(source, *id));
            }
        }
        for (id, node) in view.state.moves.releases.keys() {
            if self.servers.contains_key(node) && release_blocker(view, *id, *node).is_none() {
                self.has_moves = true;
                self.change(*node, |server| server.bytes = server.bytes.saturating_sub(size(*node, *id)));
            }
        }
    }

    pub fn record_move(&mut self, source: NodeId, target: NodeId, bytes: u64) {
        self.has_moves = true;
        self.change(source, |server| {
            server.bytes = server.bytes.saturating_sub(bytes);
            server.outgoing += 1;
        });
        self.change(target, |server| {
            server.bytes = server.bytes.saturating_add(bytes);
            server.available_bytes = server.available_bytes.saturating_sub(bytes);
            server.incoming += 1;
        });
    }

    fn change(&mut self, node: NodeId, change: impl FnOnce(&mut Server)) {
        let Some(server) = self.servers.get_mut(&node) else { return };
        let before = (server.rank(), node);
        change(server);
        if self.targets.remove(&before) {
            let rack =
                self.targets_by_domain.get_mut(server.zone).and_then(|zone| zone.get_mut(&server.rack));
            rack.map(|rack| rack.remove(&before));
            self.add_target(node);
        }
    }

    fn add_target(&mut self, node: NodeId) {
        if let Some(server) = self.servers.get(&node).filter(|server| server.incoming < self.per_server)
            && let Some(zone) = self.targets_by_domain.get_mut(server.zone)
        {
            self.targets.insert((server.rank(), node));
            zone.entry(server.rack).or_default().insert((server.rank(), node));
            self.available_bytes_max = self.available_bytes_max.max(server.available_bytes);
        }
    }

    pub fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.servers.keys().copied()
    }

    pub fn rank(&self, node: NodeId) -> u64 {
        self.servers.get(&node).map_or(0, Server::rank)
    }

    pub fn utilisation_without(&self, node: NodeId, bytes: u64) -> f64 {
        self.servers.get(&node).map_or(0.0, |server| server.utilisation(server.bytes.saturating_sub(bytes)))
    }

    pub fn can_send(&self, node: NodeId) -> bool {
        self.servers.get(&node).is_some_and(|server| server.outgoing < self.per_server)
    }

    /// The lowest utilisation among the servers that can take another move.
    pub fn lowest_target(&self) -> Option<f64> {
        self.targets.first().map(|(rank, _)| f64::from_bits(*rank))
    }

    /// Whether automatic balancing starts.
    pub fn is_uneven(&self) -> bool {
        super::is_uneven(self.mean, self.servers.values().map(|server| (server.bytes, server.capacity_bytes)))
    }

    /// Whether any volume could occupy more failure domains. Reads only the map's index.
    pub fn has_poor_spread(&self, view: &View<'_>) -> bool {
        let mut spreads = view.state.spreads().filter(|(spread, _)| spread.tier == *self.label);
        spreads.any(|(spread, _)| self.domains.allows_better_spread(spread.domains, spread.servers))
    }

    /// Whether two of a volume's replicas share a failure domain while another has none.
    pub fn is_poorly_spread(&self, volume: &Volume) -> bool {
        let members: Vec<&Server> = volume.members.iter().filter_map(|m| self.servers.get(&m.node)).collect();
        let count = |domain: fn(&Server) -> usize| {
            let is_first = |(at, one): &(usize, &&Server)| {
                members.iter().take(*at).all(|other| domain(other) != domain(one))
            };
            members.iter().enumerate().filter(is_first).count()
        };
        count(|server| server.host) < members.len().min(self.domains.hosts)
            || count(|server| server.rack) < members.len().min(self.rack_count)
            || count(|server| server.zone) < members.len().min(self.targets_by_domain.len())
    }

    /// The least utilised server that can take the replica, and whose utilisation is below `ceiling` once it
    /// has half of the bytes.
    pub fn find_target(
        &self,
        view: &View<'_>,
        Replica { id, volume, source, bytes }: Replica<'_>,
        spread: Spread,
        ceiling: f64,
    ) -> Option<NodeId> {
        if bytes > self.available_bytes_max {
            return None;
        }
        // A file whose server is not a member is stale, and cannot move.
        let leaving = self.servers.get(&source).filter(|_| volume.has_member(source))?;
        let staying = || volume.members.iter().map(|member| member.node).filter(|node| *node != source);
        let others: Vec<&Server> = staying().map(|node| self.servers.get(&node)).collect::<Option<_>>()?;
        let has_zone = |zone: usize| others.iter().any(|other| other.zone == zone);
        let has_rack = |rack: usize| others.iter().any(|other| other.rack == rack);
        let (leaves_zone, leaves_rack) = (!has_zone(leaving.zone), !has_rack(leaving.rack));
        let has_host = |host: usize| others.iter().any(|other| other.host == host);
        let needs_new_host = spread == Spread::MoreHosts || !has_host(leaving.host);
        let (needs_new_zone, needs_new_rack) = match spread {
            Spread::MoreHosts if has_host(leaving.host) => (false, false),
            Spread::NoWorse => (leaves_zone, leaves_rack),
            Spread::MoreRacks if !leaves_rack => (false, true),
            Spread::MoreZones if !leaves_zone => (true, true),
            Spread::MoreHosts | Spread::MoreRacks | Spread::MoreZones => return None,
        };
        let is_host_allowed = |host: usize| !needs_new_host || !has_host(host);
        let fits = |node: NodeId, server: &Server| {
            server.utilisation(server.bytes.saturating_add(bytes / 2)) < ceiling
                && server.available_bytes >= bytes
                && is_host_allowed(server.host)
                && !volume.has_member(node)
                && !view.live.holds(node, id)
                && !view.state.moves.releases.contains_key(&(id, node))
                && !staying().any(|other| view.live.fail_together(other, node))
        };
        let zones = self.targets_by_domain.iter().enumerate();
        let racks =
            zones.filter(|(zone, _)| !(needs_new_zone && has_zone(*zone))).flat_map(|(_, racks)| racks);
        let best_of_racks =
            racks.filter(|(rack, _)| !(needs_new_rack && has_rack(**rack))).filter_map(|(_, targets)| {
                let mut low_enough = targets.iter().take_while(|(rank, _)| f64::from_bits(*rank) < ceiling);
                low_enough.find(|(_, node)| self.servers.get(node).is_some_and(|server| fits(*node, server)))
            });
        best_of_racks.min().map(|(_, node)| *node)
    }
}
