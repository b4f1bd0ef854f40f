//! The leader's soft state, built from heartbeats: which servers are alive and what each holds. It is rebuilt
//! in every term.

mod messages;
mod moves;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::time::Duration;

use hay_common::ids::{Epoch, NodeId, VolumeId};
use hay_common::limits::{
    HEARTBEAT_COMMAND_AGAIN, HEARTBEAT_GONE, HEARTBEAT_TIMEOUT, NODE_SUSPECTED, VOLUME_AVOIDED,
};
use hay_common::model::SizeClass;
use hay_common::tiers::{Cleanup, ServerTiering};
use tokio::sync::mpsc;

use crate::holdings::Holdings;
use crate::limits::{
    CLEANUP_REMEMBERED, DOUBTFUL_VOLUMES_MAX, GROWTH_CALM, GROWTH_PAUSE, GROWTH_PAUSE_MAX,
    NODE_SUSPECTED_MAX, VOLUME_CREATE_PATIENCE,
};
use crate::state::NewVolume;
use crate::suspicion::Suspicions;
use crate::terms::{Lengths, Terms};

pub use messages::{Confirmed, Down, Report, VolumeReport};
pub use moves::MoveHistory;

/// A server that has reported in the current term.
#[derive(Debug)]
pub struct LiveNode {
    /// Id of its current heartbeat stream. A newer stream replaces it.
    pub session: u64,
    /// The command channel, while the server is connected.
    commands: Option<mpsc::Sender<Down>>,
    /// Time of the last heartbeat.
    pub heard: Duration,
    /// Free disk space above the reserve, which is available for writes.
    pub free_bytes: u64,
    /// The free-space reserve.
    pub reserve_bytes: u64,
    /// Free disk space, including the reserve.
    pub disk_free_bytes: u64,
    /// Total disk capacity.
    pub total_bytes: u64,
    /// The volumes that it has reported.
    pub volumes: Holdings,
    /// Whether all parts of a full report have arrived on this stream.
    pub complete: bool,
    /// The volumes listed so far by a multi-part full report. No volume is treated as missing until the last
    /// part arrives.
    gathering: Option<HashSet<VolumeId>>,
    /// When its reports of other servers' failures start to count. Earlier ones may date from its own outage.
    trusted_from: Duration,
    /// Identifies the run of the server process on this stream.
    instance: Option<u128>,
    /// The map version at which each volume was last confirmed to the server.
    confirmed: HashMap<VolumeId, u64>,
    /// When a create, seal or fill command was last sent for each volume and epoch.
    sent: HashMap<(VolumeId, Epoch), Duration>,
    /// When the server was first asked to create each volume.
    asked: HashMap<VolumeId, Duration>,
    /// `None` if the server does not support moves.
    pub tiering: Option<ServerTiering>,
    /// When it reported each recent release or purge as finished.
    cleaned: HashMap<Cleanup, Duration>,
}

impl LiveNode {
    /// The replica failures in `report` that were not reported before.
    fn new_failures<'r>(&self, report: &'r Report) -> impl Iterator<Item = (NodeId, &'r VolumeReport)> {
        let is_new = |volume: &&VolumeReport| {
            self.volumes.get(volume.id).is_none_or(|before| before.failed_replica != volume.failed_replica)
        };
        let failed = |volume: &'r VolumeReport| volume.failed_replica.map(|node| (node, volume));
        report.volumes.iter().filter(is_new).filter_map(failed)
    }
}

/// The latest report that a server failed as a replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Accusation {
    /// The server that reported the failure.
    pub by: NodeId,
    /// The error message in its report.
    pub reason: String,
    /// When the report arrived.
    pub at: Duration,
}

/// How long two servers are not paired in new volumes.
const RIFT: Lengths = Lengths { least: NODE_SUSPECTED, most: NODE_SUSPECTED_MAX, calm: GROWTH_PAUSE_MAX };

/// Backoff before creating more volumes on suspected servers.
const PAUSE: Lengths = Lengths { least: GROWTH_PAUSE, most: GROWTH_PAUSE_MAX, calm: GROWTH_CALM };

fn pair(one: NodeId, other: NodeId) -> (NodeId, NodeId) {
    if one <= other { (one, other) } else { (other, one) }
}

/// The result of processing a report.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Heard {
    /// The report was accepted.
    Known,
    /// The leader's view does not match the server's volumes. Request a full report.
    AskFull,
    /// A newer stream from the same server has replaced this one.
    Replaced,
}

/// The leader's soft state.
#[derive(Debug, Default)]
pub struct Live {
    /// When this term began or the leader last stalled. Heartbeat timeouts start no earlier.
    since: Duration,
    nodes: BTreeMap<NodeId, LiveNode>,
    last_session: u64,
    /// Volumes that look healthy but failed for a writer, each with the time until which it does not count as
    /// ready.
    suspects: HashMap<VolumeId, Duration>,
    /// Servers that failed as replicas.
    suspicions: Suspicions,
    /// The latest failure report about each of those servers.
    accusations: BTreeMap<NodeId, Accusation>,
    /// When each recent seal command was sent.
    seals: HashMap<VolumeId, Duration>,
    /// Pairs of servers that must not share new volumes, because one blamed the other for a volume that had
    /// never worked. It does not matter which is at fault.
    rifts: Terms<(NodeId, NodeId)>,
    /// Volumes that were created on suspected servers and have not failed yet.
    doubtful: BTreeMap<VolumeId, (String, SizeClass)>,
    /// Creation backoff for each tier and size class in which such a volume has failed.
    pauses: Terms<(String, SizeClass)>,
    /// The map version up to which changes have been sent to the affected servers.
    told: u64,
    /// Volumes whose presence, health or needle digest changed on some server since the last `take_news`.
    news: BTreeSet<VolumeId>,
    pub moves: MoveHistory,
}

impl Live {
    /// Resets the state at the start of a term.
    pub fn begin(&mut self, now: Duration) {
        *self = Self { since: now, last_session: self.last_session, ..Self::default() };
    }

    /// Restarts all heartbeat timeouts after the leader itself has stalled, because heartbeats may still be
    /// in transit.
    pub fn was_held_up(&mut self, now: Duration) {
        self.since = now;
    }

    /// Registers a new stream for a server, replacing any earlier one. Returns the session id.
    pub fn connect(&mut self, node: NodeId, commands: mpsc::Sender<Down>, now: Duration) -> u64 {
        self.last_session += 1;
        let fresh = LiveNode {
            session: self.last_session,
            commands: Some(commands),
            heard: now,
            free_bytes: 0,
            reserve_bytes: 0,
            disk_free_bytes: 0,
            total_bytes: 0,
            volumes: Holdings::after(node, self.nodes.remove(&node).map(|known| known.volumes)),
            complete: false,
            gathering: None,
            trusted_from: Duration::MAX,
            instance: None,
            confirmed: HashMap::new(),
            sent: HashMap::new(),
            asked: HashMap::new(),
            tiering: None,
            cleaned: HashMap::new(),
        };
        self.nodes.insert(node, fresh);
        self.suspicions.acquit(node);
        self.rifts.end(|(one, other)| *one == node || *other == node, now);
        self.last_session
    }

    /// Records the end of a stream. The server counts as alive until its timeout, because it may reconnect
    /// immediately.
    pub fn disconnect(&mut self, node: NodeId, session: u64) {
        if let Some(known) = self.nodes.get_mut(&node).filter(|known| known.session == session) {
            known.commands = None;
        }
    }

    /// Whether a different process with the same server id is currently reporting.
    pub fn is_taken(&self, node: NodeId, instance: Option<u128>, now: Duration) -> bool {
        self.nodes.get(&node).is_some_and(|known| {
            known.commands.is_some()
                && now.saturating_sub(known.heard) < HEARTBEAT_GONE
                && known.instance.is_some()
                && instance.is_some()
                && known.instance != instance
        })
    }

    /// Processes a report.
    pub fn hear(&mut self, session: u64, report: Report, now: Duration) -> Heard {
        let Some(known) = self.nodes.get_mut(&report.node).filter(|known| known.session == session) else {
            return Heard::Replaced;
        };
        if now.saturating_sub(known.heard) > HEARTBEAT_GONE {
            // The server is back on the same stream after a pause or partition. Discard the failures reported
            // about it.
            self.suspicions.acquit(report.node);
            self.rifts.end(|(one, other)| *one == report.node || *other == report.node, now);
            if known.trusted_from <= now {
                // Its delayed reports, and its calls that are about to fail, also date from the outage.
                known.trusted_from = now + HEARTBEAT_GONE;
            }
        }
        known.heard = now;
        known.instance = report.instance.or(known.instance);
        let is_trusted = known.trusted_from <= now;
        // During a seal, the first replica to seal rejects the other's appends in flight. That is not a
        // failure.
        let seals = &self.seals;
        let failures: Vec<(NodeId, VolumeId, String)> = known
            .new_failures(&report)
            .filter(|(_, volume)| !seals.contains_key(&volume.id))
            .map(|(node, volume)| (node, volume.id, volume.read_only_reason.clone().unwrap_or_default()))
            .collect();
        known.free_bytes = report.free_bytes.saturating_sub(report.reserve_bytes);
        known.reserve_bytes = report.reserve_bytes;
        known.disk_free_bytes = report.free_bytes;
        known.total_bytes = report.total_bytes;
        known.tiering = report.tiering;
        known.cleaned.retain(|_, at| now.saturating_sub(*at) < CLEANUP_REMEMBERED);
        known.cleaned.extend(report.cleaned.into_iter().map(|cleanup| (cleanup, now)));
        if report.full {
            known.gathering = Some(HashSet::new());
        }
        if let Some(named) = &mut known.gathering {
            named.extend(report.volumes.iter().map(|volume| volume.id));
        }
        // The first full report does not count as a change, because a server is not evaluated until that
        // report is complete. `complete` is unsuitable here: it is also cleared when a confirmation does not
        // fit in the queue.
        let is_news = known.trusted_from < Duration::MAX;
        for mut volume in report.volumes {
            let id = volume.id;
            let before = known.volumes.get(id).filter(|before| before.names == volume.names);
            volume.names_since = before.map_or(now, |before| before.names_since);
            if known.volumes.put(volume) && is_news {
                self.news.insert(id);
            }
        }
        let mut gone = report.removed;
        gone.retain(|id| known.volumes.remove(*id));
        if !report.partial
            && let Some(named) = known.gathering.take()
        {
            gone.extend(known.volumes.keep(&named));
            known.complete = true;
        }
        for id in &gone {
            known.confirmed.remove(id);
        }
        self.news.extend(gone.into_iter().filter(|_| is_news));
        if known.complete && !report.partial {
            known.trusted_from = known.trusted_from.min(now + HEARTBEAT_GONE);
        }
        let is_known = match report.partial {
            true => known.complete || known.gathering.is_some(),
            false => known.complete && known.volumes.digest() == report.digest,
        };
        let heard = if is_known { Heard::Known } else { Heard::AskFull };
        for (node, volume, reason) in failures {
            // The failure of a volume that has worked before does not predict that a new one will fail.
            let has_worked = self.has_worked(volume);
            if let Some(class) = self.doubtful.remove(&volume).filter(|_| !has_worked) {
                self.pauses.begin(class, PAUSE, now);
            }
            if is_trusted && !has_worked {
                self.rifts.begin(pair(report.node, node), RIFT, now);
            }
            if is_trusted {
                self.suspicions.accuse(report.node, node, now);
                self.accusations.insert(node, Accusation { by: report.node, reason, at: now });
            }
        }
        heard
    }

    /// Clears a replica's rollback mark after it has caught up or been rebuilt.
    pub fn completed(&mut self, node: NodeId, volume: VolumeId) {
        let known = self.nodes.get_mut(&node);
        self.news.extend(known.and_then(|known| known.volumes.completed(volume)));
    }

    /// The latest report that `node` failed as a replica.
    pub fn accusation(&self, node: NodeId) -> Option<&Accusation> {
        self.accusations.get(&node)
    }

    /// Whether every server that holds the volume has reported needles in it.
    fn has_worked(&self, volume: VolumeId) -> bool {
        self.nodes.values().filter_map(|known| known.volumes.get(volume)).all(|report| report.needles > 0)
    }

    /// Whether two servers must not be paired, because one recently blamed the other.
    pub fn are_apart(&self, one: NodeId, other: NodeId, now: Duration) -> bool {
        self.rifts.left(&pair(one, other), now).is_some()
    }

    /// Whether any two of these servers must not be paired.
    pub fn any_apart(&self, servers: &[NodeId], now: Duration) -> bool {
        let later = |at: usize| servers.iter().skip(at + 1);
        servers.iter().enumerate().any(|(at, one)| later(at).any(|other| self.are_apart(*one, *other, now)))
    }

    /// Whether a volume on these servers is likely to fail its first append, because one is unhealthy or two
    /// must not be paired.
    pub fn is_doubtful(&self, servers: &[NodeId], now: Duration) -> bool {
        servers.iter().any(|node| !self.is_well(*node, now)) || self.any_apart(servers, now)
    }

    /// Records a newly created volume, and tracks it if its servers are suspected.
    pub fn made(&mut self, id: VolumeId, volume: &NewVolume, now: Duration) {
        if self.is_doubtful(&volume.nodes, now) {
            self.doubtful.insert(id, (volume.class.tier.clone(), volume.class.size));
        }
        while self.doubtful.len() > DOUBTFUL_VOLUMES_MAX {
            self.doubtful.pop_first();
        }
    }

    /// The remaining backoff before more volumes may be created on suspected servers.
    pub fn growth_pause(&self, tier: &str, size: SizeClass, now: Duration) -> Option<Duration> {
        self.pauses.left(&(tier.to_owned(), size), now)
    }

    /// Whether a server recently failed as a replica.
    pub fn failed(&self, node: NodeId, now: Duration) -> bool {
        self.suspicions.failed(node, now)
    }

    /// How many servers have recently reported a failure of `node`.
    pub fn suspicion(&self, node: NodeId, now: Duration) -> usize {
        self.suspicions.weight(node, now)
    }

    /// Whether a server has sent a full report and a very recent heartbeat. An open stream is not enough,
    /// because a paused or partitioned server has one too.
    pub fn stands(&self, node: NodeId, now: Duration) -> bool {
        let is_there = |known: &LiveNode| now.saturating_sub(known.heard) < HEARTBEAT_GONE;
        self.speaks(node, now) && self.nodes.get(&node).is_some_and(is_there)
    }

    /// Whether a server is responsive and not suspected. Such servers are preferred for new volumes and in
    /// leases.
    pub fn is_well(&self, node: NodeId, now: Duration) -> bool {
        self.stands(node, now) && !self.failed(node, now)
    }

    /// Volumes that are unwritable on `node` because of a local fault.
    pub fn failed_volumes(&self, node: NodeId) -> impl Iterator<Item = VolumeId> {
        self.nodes.get(&node).into_iter().flat_map(|known| known.volumes.failed())
    }

    /// All healthy, empty replicas, as server and volume. They belong either to volumes that writers will use
    /// next or to leftovers.
    pub fn blank_volumes(&self) -> impl Iterator<Item = (NodeId, VolumeId)> {
        self.nodes.iter().flat_map(|(node, known)| known.volumes.blank().map(|id| (*node, id)))
    }

    /// Takes the volumes whose presence, health or needle digest changed on some server since the last call.
    pub fn take_news(&mut self) -> BTreeSet<VolumeId> {
        std::mem::take(&mut self.news)
    }

    /// The map version up to which changes have been sent to servers.
    pub fn told(&self) -> u64 {
        self.told
    }

    /// Marks changes up to `version` as sent. At the start of a term, servers get the current entries when
    /// they report.
    pub fn tell(&mut self, version: u64) {
        self.told = self.told.max(version);
    }

    /// Whether a server has been sent a volume's entry at map version `changed` or later.
    pub fn was_told(&self, node: NodeId, volume: VolumeId, changed: u64) -> bool {
        self.nodes
            .get(&node)
            .is_some_and(|known| known.confirmed.get(&volume).is_some_and(|at| *at >= changed))
    }

    pub fn node(&self, node: NodeId) -> Option<&LiveNode> {
        self.nodes.get(&node)
    }

    /// Whether a server is considered alive. No server counts as dead until a full timeout has passed in this
    /// term.
    pub fn alive(&self, node: NodeId, now: Duration) -> bool {
        let heard = self.nodes.get(&node).map_or(self.since, |known| known.heard.max(self.since));
        now.saturating_sub(heard) < HEARTBEAT_TIMEOUT
    }

    /// Whether a server is alive and has sent a complete full report.
    pub fn speaks(&self, node: NodeId, now: Duration) -> bool {
        self.nodes.get(&node).is_some_and(|known| known.complete) && self.alive(node, now)
    }

    /// Whether a server has reported a volume, even if the server is now dead.
    pub fn holds(&self, node: NodeId, volume: VolumeId) -> bool {
        self.nodes.get(&node).is_some_and(|known| known.volumes.get(volume).is_some())
    }

    /// A server's report of a volume, if the server is alive and has sent a full report.
    pub fn report(&self, node: NodeId, volume: VolumeId, now: Duration) -> Option<&VolumeReport> {
        self.nodes.get(&node).filter(|_| self.speaks(node, now)).and_then(|known| known.volumes.get(volume))
    }

    /// The servers that have reported in this term.
    pub fn nodes(&self) -> impl Iterator<Item = (NodeId, &LiveNode)> {
        self.nodes.iter().map(|(id, node)| (*id, node))
    }

    /// Records that a writer failed to write to a volume.
    pub fn suspect(&mut self, volume: VolumeId, now: Duration) {
        self.suspects.retain(|_, until| *until > now);
        self.suspects.insert(volume, now + VOLUME_AVOIDED);
    }

    /// Whether a writer recently failed to write to a volume.
    pub fn suspected(&self, volume: VolumeId, now: Duration) -> bool {
        self.suspects.get(&volume).is_some_and(|until| *until > now)
    }

    /// Whether a command for this volume and epoch may be sent, or resent, to a connected server.
    pub fn due(&self, node: NodeId, volume: VolumeId, epoch: Epoch, now: Duration) -> bool {
        self.nodes.get(&node).is_some_and(|known| {
            known.complete
                && known.commands.is_some()
                && known
                    .sent
                    .get(&(volume, epoch))
                    .is_none_or(|at| now.saturating_sub(*at) >= HEARTBEAT_COMMAND_AGAIN)
        })
    }

    /// When a server was first asked to create a volume on its current stream.
    pub fn asked_to_create(&self, node: NodeId, volume: VolumeId) -> Option<Duration> {
        self.nodes.get(&node).and_then(|known| known.asked.get(&volume).copied())
    }

    /// Queues a command. If the queue is full, the command is dropped and resent later.
    pub fn send(&mut self, node: NodeId, down: Down, now: Duration) {
        let Some(known) = self.nodes.get_mut(&node) else { return };
        if let Down::Create { volume, epoch, .. }
        | Down::Seal { volume, epoch }
        | Down::Release { volume, epoch, .. }
        | Down::Fill { volume, epoch, .. } = &down
        {
            known.sent.retain(|_, at| now.saturating_sub(*at) < HEARTBEAT_COMMAND_AGAIN);
            known.sent.insert((*volume, *epoch), now);
        }
        if let Down::Fill { volume, epoch, move_options: Some(_), .. } = &down {
            self.moves.order(*volume, *epoch, now);
        }
        if let Down::Purge { volume, .. } = &down {
            known.sent.insert((*volume, moves::PURGE_EPOCH), now);
        }
        if let Down::Create { volume, .. } = &down {
            known.asked.retain(|_, at| now.saturating_sub(*at) < VOLUME_CREATE_PATIENCE * 2);
            known.asked.entry(*volume).or_insert(now);
        }
        if let Down::Seal { volume, .. } = &down {
            self.seals.retain(|_, at| now.saturating_sub(*at) < NODE_SUSPECTED);
            self.seals.insert(*volume, now);
        }
        let confirms: Vec<(VolumeId, u64)> = match &down {
            Down::Confirm(volumes) => volumes.iter().map(|c| (c.volume, c.changed)).collect(),
            _ => Vec::new(),
        };
        if let Some(commands) = &known.commands
            && let Err(error) = commands.try_send(down)
        {
            tracing::debug!(%node, %error, "a command to a volume server found no room");
            if !confirms.is_empty() {
                // Only a full report causes confirmations to be resent, so request one at the next heartbeat.
                known.complete = false;
                known.confirmed.clear();
            }
            return;
        }
        known.confirmed.extend(confirms);
    }
}
