//! What the leader knows from heartbeats: who lives, what each server holds. Gone with the leadership, learned anew.

mod messages;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::time::Duration;

use hay_common::ids::{Epoch, NodeId, VolumeId};
use hay_common::limits::{
    HEARTBEAT_COMMAND_AGAIN, HEARTBEAT_GONE, HEARTBEAT_TIMEOUT, NODE_SUSPECTED, VOLUME_AVOIDED,
};
use hay_common::model::SizeClass;
use tokio::sync::mpsc;

use crate::holdings::Holdings;
use crate::limits::{
    DOUBTFUL_VOLUMES_MAX, GROWTH_CALM, GROWTH_PAUSE, GROWTH_PAUSE_MAX, NODE_SUSPECTED_MAX,
    VOLUME_CREATE_PATIENCE,
};
use crate::state::NewVolume;
use crate::suspicion::Suspicions;
use crate::terms::{Lengths, Terms};

pub use messages::{Confirmed, Down, Report, VolumeReport};

/// A server that has been heard of since this master leads.
#[derive(Debug)]
pub struct LiveNode {
    /// The stream that speaks for it. A later one takes its place.
    pub session: u64,
    /// Where its commands go while it is connected.
    commands: Option<mpsc::Sender<Down>>,
    /// When it was last heard of.
    pub heard: Duration,
    /// Room for what is written: free on its disk above its own reserve.
    pub free_bytes: u64,
    /// That reserve.
    pub reserve_bytes: u64,
    /// Free on its disk, the reserve included.
    pub disk_free_bytes: u64,
    /// The whole.
    pub total_bytes: u64,
    /// What it holds.
    pub volumes: Holdings,
    /// Whether a full report of this stream has come, all of it.
    pub complete: bool,
    /// What a full report has named whose other parts are still to come: nothing is decided by what is in those.
    gathering: Option<HashSet<VolumeId>>,
    /// From when on it is believed what it says of others: not while it tells what it met before it came back.
    trusted_from: Duration,
    /// The run of the server that speaks.
    instance: Option<u128>,
    /// The map's version of each volume that it was told.
    confirmed: HashMap<VolumeId, u64>,
    /// When a volume's command for an epoch was sent last: creating it for the first, sealing it for later ones.
    sent: HashMap<(VolumeId, Epoch), Duration>,
    /// When it was first told to create a volume.
    asked: HashMap<VolumeId, Duration>,
}

impl LiveNode {
    /// What a report says of replicas that failed, where the one before did not: a failure that is told again is not a new
    /// one.
    fn new_failures<'r>(&self, report: &'r Report) -> impl Iterator<Item = (NodeId, &'r VolumeReport)> {
        let is_new = |volume: &&VolumeReport| {
            self.volumes.get(volume.id).is_none_or(|before| before.failed_replica != volume.failed_replica)
        };
        let failed = |volume: &'r VolumeReport| volume.failed_replica.map(|node| (node, volume));
        report.volumes.iter().filter(is_new).filter_map(failed)
    }
}

/// The last that was said of a server that failed as a replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Accusation {
    /// Who says so.
    pub by: NodeId,
    /// In its words.
    pub reason: String,
    /// When.
    pub at: Duration,
}

/// For how long two servers are kept apart.
const RIFT: Lengths = Lengths { least: NODE_SUSPECTED, most: NODE_SUSPECTED_MAX, calm: GROWTH_PAUSE_MAX };

/// How long to wait after volumes that are likely to fail.
const PAUSE: Lengths = Lengths { least: GROWTH_PAUSE, most: GROWTH_PAUSE_MAX, calm: GROWTH_CALM };

fn pair(one: NodeId, other: NodeId) -> (NodeId, NodeId) {
    if one <= other { (one, other) } else { (other, one) }
}

/// What to do after a report.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Heard {
    /// It is taken in.
    Known,
    /// What is known of the server does not agree with what it has.
    AskFull,
    /// Another stream speaks for the server now.
    Replaced,
}

/// The leader's memory.
#[derive(Debug, Default)]
pub struct Live {
    /// Since when this master leads.
    since: Duration,
    nodes: BTreeMap<NodeId, LiveNode>,
    last_session: u64,
    /// Volumes that a writer could not write to although they look well, and until when they don't count.
    suspects: HashMap<VolumeId, Duration>,
    /// Servers that failed as replicas.
    suspicions: Suspicions,
    /// … and the last that was said of each.
    accusations: BTreeMap<NodeId, Accusation>,
    /// Volumes that servers were told to seal, lately.
    seals: HashMap<VolumeId, Duration>,
    /// Pairs of servers of which one has met a failure of the other on a volume that had never worked, whomever one believes:
    /// no new volumes on both.
    rifts: Terms<(NodeId, NodeId)>,
    /// Volumes that were made in spite of such doubts, and have not failed yet.
    doubtful: BTreeMap<VolumeId, (String, SizeClass)>,
    /// Tiers and classes of which such a volume has failed.
    pauses: Terms<(String, SizeClass)>,
    /// What changed in the map up to here was told to the servers that it concerns.
    told: u64,
    /// Volumes that a server holds, or holds well, otherwise than when this was last asked for, or sealed ones with other needles.
    news: BTreeSet<VolumeId>,
}

impl Live {
    /// Forgets everything: a leadership begins.
    pub fn begin(&mut self, now: Duration) {
        *self = Self { since: now, last_session: self.last_session, ..Self::default() };
    }

    /// This leader was held up itself: what it has not heard meanwhile may still be on its way, and nobody is called dead
    /// for it.
    pub fn was_held_up(&mut self, now: Duration) {
        self.since = now;
    }

    /// A stream begins for a server; one before it no longer counts.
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
        };
        self.nodes.insert(node, fresh);
        self.suspicions.acquit(node);
        self.rifts.end(|(one, other)| *one == node || *other == node, now);
        self.last_session
    }

    /// A stream ended. The server lives on until its time is over: it may come back at once.
    pub fn disconnect(&mut self, node: NodeId, session: u64) {
        if let Some(known) = self.nodes.get_mut(&node).filter(|known| known.session == session) {
            known.commands = None;
        }
    }

    /// Whether another run of the server speaks right now: two processes with one id.
    pub fn is_taken(&self, node: NodeId, instance: Option<u128>, now: Duration) -> bool {
        self.nodes.get(&node).is_some_and(|known| {
            known.commands.is_some()
                && now.saturating_sub(known.heard) < HEARTBEAT_GONE
                && known.instance.is_some()
                && instance.is_some()
                && known.instance != instance
        })
    }

    /// Takes a report in.
    pub fn hear(&mut self, session: u64, report: Report, now: Duration) -> Heard {
        let Some(known) = self.nodes.get_mut(&report.node).filter(|known| known.session == session) else {
            return Heard::Replaced;
        };
        if now.saturating_sub(known.heard) > HEARTBEAT_GONE {
            // It was paused or cut off, and has come back, if not by a new stream: what others met of it says nothing any more.
            self.suspicions.acquit(report.node);
            self.rifts.end(|(one, other)| *one == report.node || *other == report.node, now);
            if known.trusted_from <= now {
                // What has waited on its way, and the calls that are about to fail, are from then.
                known.trusted_from = now + HEARTBEAT_GONE;
            }
        }
        known.heard = now;
        known.instance = report.instance.or(known.instance);
        let is_trusted = known.trusted_from <= now;
        // Of two that are told to seal, the first refuses what the other has under way: that is no failure.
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
        if report.full {
            known.gathering = Some(HashSet::new());
        }
        if let Some(named) = &mut known.gathering {
            named.extend(report.volumes.iter().map(|volume| volume.id));
        }
        // What a server says at first is no news: until it has said all, nothing is held against it.
        // Not `complete`: that is taken back when a confirmation found no room.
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
            // One that has worked says nothing of the next one.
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

    /// A copy was completed, or written anew: that its server once had more of it counts no more.
    pub fn completed(&mut self, node: NodeId, volume: VolumeId) {
        let known = self.nodes.get_mut(&node);
        self.news.extend(known.and_then(|known| known.volumes.completed(volume)));
    }

    /// The last that was said of a server that failed as a replica.
    pub fn accusation(&self, node: NodeId) -> Option<&Accusation> {
        self.accusations.get(&node)
    }

    /// Whether every server that has a volume has said that it holds needles of it.
    fn has_worked(&self, volume: VolumeId) -> bool {
        self.nodes.values().filter_map(|known| known.volumes.get(volume)).all(|report| report.needles > 0)
    }

    /// Whether one of two servers has met a failure of the other, lately.
    pub fn are_apart(&self, one: NodeId, other: NodeId, now: Duration) -> bool {
        self.rifts.left(&pair(one, other), now).is_some()
    }

    /// Whether any of these servers has met a failure of another of them, lately.
    pub fn any_apart(&self, servers: &[NodeId], now: Duration) -> bool {
        let later = |at: usize| servers.iter().skip(at + 1);
        servers.iter().enumerate().any(|(at, one)| later(at).any(|other| self.are_apart(*one, *other, now)))
    }

    /// Whether a volume on these servers may be lost to its first append: they failed, or failed each other.
    pub fn is_doubtful(&self, servers: &[NodeId], now: Duration) -> bool {
        servers.iter().any(|node| !self.is_well(*node, now)) || self.any_apart(servers, now)
    }

    /// A volume is in the map now.
    pub fn made(&mut self, id: VolumeId, volume: &NewVolume, now: Duration) {
        if self.is_doubtful(&volume.nodes, now) {
            self.doubtful.insert(id, (volume.class.tier.clone(), volume.class.size));
        }
        while self.doubtful.len() > DOUBTFUL_VOLUMES_MAX {
            self.doubtful.pop_first();
        }
    }

    /// How long no more volumes are to be made in spite of doubts: the last ones have failed.
    pub fn growth_pause(&self, tier: &str, size: SizeClass, now: Duration) -> Option<Duration> {
        self.pauses.left(&(tier.to_owned(), size), now)
    }

    /// Whether a server failed as a replica, lately.
    pub fn failed(&self, node: NodeId, now: Duration) -> bool {
        self.suspicions.failed(node, now)
    }

    /// How many servers have met a failure of this one, lately.
    pub fn suspicion(&self, node: NodeId, now: Duration) -> usize {
        self.suspicions.weight(node, now)
    }

    /// Whether a server speaks, and did so just now. A stream that is open says nothing: that of a server that is paused
    /// or cut off is.
    pub fn stands(&self, node: NodeId, now: Duration) -> bool {
        let is_there = |known: &LiveNode| now.saturating_sub(known.heard) < HEARTBEAT_GONE;
        self.speaks(node, now) && self.nodes.get(&node).is_some_and(is_there)
    }

    /// Whether a server stands, and nobody has met a failure of it: new volumes are put there, and writers sent there first.
    pub fn is_well(&self, node: NodeId, now: Duration) -> bool {
        self.stands(node, now) && !self.failed(node, now)
    }

    /// Volumes that a server can't write to any more because of a fault there.
    pub fn failed_volumes(&self, node: NodeId) -> impl Iterator<Item = VolumeId> {
        self.nodes.get(&node).into_iter().flat_map(|known| known.volumes.failed())
    }

    /// Volumes that are well on a server and hold nothing there, each with the server: those that writers use next, and what
    /// is left over.
    pub fn blank_volumes(&self) -> impl Iterator<Item = (NodeId, VolumeId)> {
        self.nodes.iter().flat_map(|(node, known)| known.volumes.blank().map(|id| (*node, id)))
    }

    /// Volumes that a server holds, or holds well, otherwise than when this was last asked for, or sealed ones with other needles.
    pub fn take_news(&mut self) -> BTreeSet<VolumeId> {
        std::mem::take(&mut self.news)
    }

    /// Up to which version of the map its changes were told.
    pub fn told(&self) -> u64 {
        self.told
    }

    /// The changes up to `version` are told; a new leader's servers hear of everything as they report it.
    pub fn tell(&mut self, version: u64) {
        self.told = self.told.max(version);
    }

    /// Whether a server was told what the map's version `changed` says of a volume.
    pub fn was_told(&self, node: NodeId, volume: VolumeId, changed: u64) -> bool {
        self.nodes
            .get(&node)
            .is_some_and(|known| known.confirmed.get(&volume).is_some_and(|at| *at >= changed))
    }

    /// What is known of a server.
    pub fn node(&self, node: NodeId) -> Option<&LiveNode> {
        self.nodes.get(&node)
    }

    /// Whether a server is taken for living. Nobody is called dead before a full timeout of this leadership.
    pub fn alive(&self, node: NodeId, now: Duration) -> bool {
        let heard = self.nodes.get(&node).map_or(self.since, |known| known.heard.max(self.since));
        now.saturating_sub(heard) < HEARTBEAT_TIMEOUT
    }

    /// Whether a server has reported all that it has, lately.
    pub fn speaks(&self, node: NodeId, now: Duration) -> bool {
        self.nodes.get(&node).is_some_and(|known| known.complete) && self.alive(node, now)
    }

    /// Whether a server has reported a volume, be it long ago.
    pub fn holds(&self, node: NodeId, volume: VolumeId) -> bool {
        self.nodes.get(&node).is_some_and(|known| known.volumes.get(volume).is_some())
    }

    /// A volume as a living server reports it.
    pub fn report(&self, node: NodeId, volume: VolumeId, now: Duration) -> Option<&VolumeReport> {
        self.nodes.get(&node).filter(|_| self.speaks(node, now)).and_then(|known| known.volumes.get(volume))
    }

    /// The servers that have been heard of.
    pub fn nodes(&self) -> impl Iterator<Item = (NodeId, &LiveNode)> {
        self.nodes.iter().map(|(id, node)| (*id, node))
    }

    /// A writer could not write to a volume.
    pub fn suspect(&mut self, volume: VolumeId, now: Duration) {
        self.suspects.retain(|_, until| *until > now);
        self.suspects.insert(volume, now + VOLUME_AVOIDED);
    }

    /// Whether a writer could not write to a volume, lately.
    pub fn suspected(&self, volume: VolumeId, now: Duration) -> bool {
        self.suspects.get(&volume).is_some_and(|until| *until > now)
    }

    /// Whether a command for a volume may be sent to a connected server (again).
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

    /// Since when a server has been told to create a volume, over this stream.
    pub fn asked_to_create(&self, node: NodeId, volume: VolumeId) -> Option<Duration> {
        self.nodes.get(&node).and_then(|known| known.asked.get(&volume).copied())
    }

    /// Sends a command; what finds no room is sent again later.
    pub fn send(&mut self, node: NodeId, down: Down, now: Duration) {
        let Some(known) = self.nodes.get_mut(&node) else { return };
        if let Down::Create { volume, epoch, .. }
        | Down::Seal { volume, epoch }
        | Down::Fill { volume, epoch, .. } = &down
        {
            known.sent.retain(|_, at| now.saturating_sub(*at) < HEARTBEAT_COMMAND_AGAIN);
            known.sent.insert((*volume, *epoch), now);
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
                // Nothing repeats it but a report of everything, which is asked for at the next heartbeat.
                known.complete = false;
                known.confirmed.clear();
            }
            return;
        }
        known.confirmed.extend(confirms);
    }
}
