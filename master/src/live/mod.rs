//! The leader's soft state, built from heartbeats: which servers are alive and what each holds. It is rebuilt
//! in every term.
//!
//! *Growth* is the creation of new volumes.

mod backoff;
mod commands;
mod messages;
mod moves;
mod repairs;
mod reported_volumes;
mod salvages;
mod shards;
mod suspicion;
mod tiering;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::time::Duration;

use hay_common::ids::{NodeId, VolumeId};
use hay_common::limits::{
    HEARTBEAT_DISCONNECT_GRACE, HEARTBEAT_TIMEOUT, NODE_SUSPICION_PERIOD, VOLUME_AVOID_PERIOD,
};
use hay_common::model::SizeClass;
use hay_common::tiers::{Cleanup, ServerTiering};
use tokio::sync::mpsc;

use self::backoff::{BackoffPolicy, Backoffs};
use self::reported_volumes::ReportedVolumes;
use self::suspicion::Suspicions;
use crate::limits::{
    AT_RISK_VOLUMES_MAX, CLEANUP_RETENTION, GROWTH_BACKOFF_DECAY_MIN, GROWTH_BACKOFF_MAX, GROWTH_BACKOFF_MIN,
    NODE_SUSPECTED_MAX,
};
use crate::state::{NewVolume, TierLabel};

pub use commands::LastConfirmation;
pub use messages::{Confirmed, Report, ServerCommand, VolumeReport};
pub use moves::MoveHistory;
pub use repairs::{RepairHistory, RepairSummary};
pub use salvages::{ForeignStripe, OldData, Salvage, Salvages};
pub use shards::{RebuildSummary, ReportedShards, ShardChanges, ShardHistory};

/// A server that has reported in the current term.
#[derive(Debug)]
pub struct LiveNode {
    /// Id of its current heartbeat stream. A newer stream replaces it.
    pub session: u64,
    /// The command channel, while the server is connected.
    commands: Option<mpsc::Sender<ServerCommand>>,
    /// Time of the last heartbeat.
    pub last_heartbeat: Duration,
    /// Free disk space above the reserve, which is available for writes.
    pub free_bytes: u64,
    /// The free-space reserve.
    pub reserve_bytes: u64,
    /// Free disk space, including the reserve.
    pub disk_free_bytes: u64,
    /// Total disk capacity.
    pub total_bytes: u64,
    /// The volumes that it has reported.
    pub volumes: ReportedVolumes,
    pub shards: ReportedShards,
    /// The host that it has reported, which the planner records in the state.
    pub host: String,
    /// Whether all parts of a full report have arrived on this stream.
    pub has_full_report: bool,
    /// The volumes listed so far by a multi-part full report. No volume is treated as missing until the last
    /// part arrives.
    full_report_ids: Option<HashSet<VolumeId>>,
    /// When its reports of other servers' failures start to count. Earlier ones may date from its own outage.
    failure_reports_trusted_from: Duration,
    /// Identifies the run of the server process on this stream.
    pub instance: Option<u128>,
    confirmed: HashMap<VolumeId, LastConfirmation>,
    /// When each recent command was last sent.
    sent: HashMap<(VolumeId, commands::CommandKind), Duration>,
    /// When the server was first asked to create each volume.
    create_requested: HashMap<VolumeId, Duration>,
    /// `None` if the server has sent no report about its tier.
    pub tiering: Option<ServerTiering>,
    /// When it reported each recent release or purge as finished.
    finished_cleanups: HashMap<Cleanup, Duration>,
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
pub struct FailureReport {
    /// The server that reported the failure.
    pub reporter: NodeId,
    /// The error message in its report.
    pub reason: String,
    /// When the report arrived.
    pub at: Duration,
}

/// How long two servers are not paired in new volumes.
const PAIR_BACKOFF: BackoffPolicy = BackoffPolicy {
    min: NODE_SUSPICION_PERIOD,
    max: NODE_SUSPECTED_MAX,
    decay_period_min: GROWTH_BACKOFF_MAX,
};

/// Backoff before creating more volumes on suspected servers.
const GROWTH_BACKOFF: BackoffPolicy = BackoffPolicy {
    min: GROWTH_BACKOFF_MIN,
    max: GROWTH_BACKOFF_MAX,
    decay_period_min: GROWTH_BACKOFF_DECAY_MIN,
};

fn pair(one: NodeId, other: NodeId) -> (NodeId, NodeId) {
    if one <= other { (one, other) } else { (other, one) }
}

/// The result of processing a report.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReportOutcome {
    /// The report was accepted.
    Accepted,
    /// The leader's view does not match the server's volumes. Request a full report.
    NeedFullReport,
    /// A newer stream from the same server has replaced this one.
    Replaced,
}

/// The leader's soft state.
#[derive(Debug, Default)]
pub struct LiveState {
    term_start: Duration,
    /// When this term began or the leader last stalled. Heartbeat timeouts start no earlier.
    timeouts_start: Duration,
    nodes: BTreeMap<NodeId, LiveNode>,
    last_session: u64,
    /// Volumes that look healthy but failed for a writer, each with the time until which it does not count as
    /// ready.
    avoided: HashMap<VolumeId, Duration>,
    /// Servers that failed as replicas.
    suspicions: Suspicions,
    /// The latest failure report about each of those servers.
    failure_reports: BTreeMap<NodeId, FailureReport>,
    /// When each recent seal command was sent.
    seals: HashMap<VolumeId, Duration>,
    /// Pairs of servers that must not share new volumes, because one blamed the other for a volume that had
    /// never worked. It does not matter which is at fault.
    pair_backoffs: Backoffs<(NodeId, NodeId)>,
    /// Volumes that were created on suspected servers and have not failed yet.
    at_risk_volumes: BTreeMap<VolumeId, (TierLabel, SizeClass)>,
    /// Creation backoff for each tier and size class in which such a volume has failed.
    growth_backoffs: Backoffs<(TierLabel, SizeClass)>,
    /// The map version up to which changes have been sent to the affected servers.
    confirmed_version: u64,
    /// Volumes whose presence, health or needle digest changed on some server since the last
    /// `take_changed_volumes`.
    changed_volumes: BTreeSet<VolumeId>,
    /// How often planners have asked for a server's reports, which measures their work.
    #[cfg(test)]
    pub(crate) lookups: std::cell::Cell<usize>,
    pub moves: MoveHistory,
    pub repairs: RepairHistory,
    pub salvages: Salvages,
    pub shards: ShardHistory,
}

impl LiveState {
    /// Resets the state at the start of a term.
    pub fn reset(&mut self, now: Duration) {
        *self =
            Self { term_start: now, timeouts_start: now, last_session: self.last_session, ..Self::default() };
    }

    /// Restarts all heartbeat timeouts after the leader itself has stalled, because heartbeats may still be
    /// in transit.
    pub fn restart_timeouts(&mut self, now: Duration) {
        self.timeouts_start = now;
    }

    /// Registers a new stream for a server, replacing any earlier one. Returns the session id.
    pub fn connect(&mut self, node: NodeId, commands: mpsc::Sender<ServerCommand>, now: Duration) -> u64 {
        self.last_session += 1;
        let connected = LiveNode {
            session: self.last_session,
            commands: Some(commands),
            last_heartbeat: now,
            free_bytes: 0,
            reserve_bytes: 0,
            disk_free_bytes: 0,
            total_bytes: 0,
            volumes: ReportedVolumes::for_new_stream(
                node,
                self.nodes.remove(&node).map(|live_node| live_node.volumes),
            ),
            shards: ReportedShards::default(),
            host: String::new(),
            has_full_report: false,
            full_report_ids: None,
            failure_reports_trusted_from: Duration::MAX,
            instance: None,
            confirmed: HashMap::new(),
            sent: HashMap::new(),
            create_requested: HashMap::new(),
            tiering: None,
            finished_cleanups: HashMap::new(),
        };
        self.nodes.insert(node, connected);
        self.suspicions.clear(node);
        self.pair_backoffs.end(|(one, other)| *one == node || *other == node, now);
        self.last_session
    }

    /// Records the end of a stream. The server counts as alive until its timeout, because it may reconnect
    /// immediately.
    pub fn disconnect(&mut self, node: NodeId, session: u64) {
        if let Some(live_node) = self.nodes.get_mut(&node).filter(|live_node| live_node.session == session) {
            live_node.commands = None;
        }
    }

    /// Whether a different process with the same server id is currently reporting.
    pub fn is_id_in_use(&self, node: NodeId, instance: Option<u128>, now: Duration) -> bool {
        self.nodes.get(&node).is_some_and(|live_node| {
            live_node.commands.is_some()
                && now.saturating_sub(live_node.last_heartbeat) < HEARTBEAT_DISCONNECT_GRACE
                && live_node.instance.is_some()
                && instance.is_some()
                && live_node.instance != instance
        })
    }

    /// Counts a report that waits to be processed as a heartbeat. Returns false if its stream has been replaced.
    pub fn keep_alive(&mut self, node: NodeId, session: u64, now: Duration) -> bool {
        let live_node = self.nodes.get_mut(&node).filter(|live_node| live_node.session == session);
        live_node.map(|live_node| live_node.last_heartbeat = now).is_some()
    }

    /// Processes a report.
    pub fn process_report(&mut self, session: u64, report: Report, now: Duration) -> ReportOutcome {
        // A server whose own process reports its disk as failed is dead without waiting for the timeout.
        for node in
            report.tiering.iter().flat_map(|tiering| &tiering.disks.failed).filter_map(|disk| disk.node)
        {
            if let Some(failed) = self.nodes.get_mut(&node).filter(|failed| failed.commands.is_none()) {
                failed.last_heartbeat = failed.last_heartbeat.min(now.saturating_sub(HEARTBEAT_TIMEOUT));
            }
        }
        let Some(live_node) =
            self.nodes.get_mut(&report.node).filter(|live_node| live_node.session == session)
        else {
            return ReportOutcome::Replaced;
        };
        if now.saturating_sub(live_node.last_heartbeat) > HEARTBEAT_DISCONNECT_GRACE {
            // The server is back on the same stream after a pause or partition. Discard the failures reported
            // about it.
            self.suspicions.clear(report.node);
            self.pair_backoffs.end(|(one, other)| *one == report.node || *other == report.node, now);
            if live_node.failure_reports_trusted_from <= now {
                // Its delayed reports, and its calls that are about to fail, also date from the outage.
                live_node.failure_reports_trusted_from = now + HEARTBEAT_DISCONNECT_GRACE;
            }
        }
        live_node.last_heartbeat = now;
        live_node.instance = report.instance.or(live_node.instance);
        let is_trusted = live_node.failure_reports_trusted_from <= now;
        // During a seal, the first replica to seal rejects the other's appends in flight. That is not a
        // failure.
        let seals = &self.seals;
        let failures: Vec<(NodeId, VolumeId, String)> = live_node
            .new_failures(&report)
            .filter(|(_, volume)| !seals.contains_key(&volume.id))
            .map(|(node, volume)| (node, volume.id, volume.read_only_reason.clone().unwrap_or_default()))
            .collect();
        live_node.free_bytes = report.free_bytes.saturating_sub(report.reserve_bytes);
        live_node.reserve_bytes = report.reserve_bytes;
        live_node.disk_free_bytes = report.free_bytes;
        live_node.total_bytes = report.total_bytes;
        live_node.tiering = report.tiering;
        live_node.host = report.info.host;
        live_node.shards.update(report.full, report.shards, &mut self.changed_volumes);
        report
            .finished_cleanups
            .iter()
            .for_each(|cleanup| self.salvages.record_finished(report.node, cleanup));
        live_node.finished_cleanups.retain(|_, at| now.saturating_sub(*at) < CLEANUP_RETENTION);
        live_node
            .finished_cleanups
            .extend(report.finished_cleanups.into_iter().map(|cleanup| (cleanup, now)));
        if report.full {
            live_node.full_report_ids = Some(HashSet::new());
        }
        if let Some(reported_ids) = &mut live_node.full_report_ids {
            reported_ids.extend(report.volumes.iter().map(|volume| volume.id));
        }
        // The first full report does not count as a change, because a server is not evaluated until that
        // report is complete. `has_full_report` is unsuitable here: it is also cleared when a confirmation
        // does not fit in the queue.
        let track_changes = live_node.failure_reports_trusted_from < Duration::MAX;
        for mut volume in report.volumes {
            let id = volume.id;
            let before =
                live_node.volumes.get(id).filter(|before| before.names_digest == volume.names_digest);
            volume.digest_since = before.map_or(now, |before| before.digest_since);
            if live_node.volumes.put(volume) && track_changes {
                self.changed_volumes.insert(id);
            }
        }
        let mut removed = report.removed;
        removed.retain(|id| live_node.volumes.remove(*id));
        if !report.partial
            && let Some(reported_ids) = live_node.full_report_ids.take()
        {
            removed.extend(live_node.volumes.retain_listed(&reported_ids));
            live_node.has_full_report = true;
        }
        for id in &removed {
            live_node.confirmed.remove(id);
        }
        self.changed_volumes.extend(removed.into_iter().filter(|_| track_changes));
        if live_node.has_full_report && !report.partial {
            live_node.failure_reports_trusted_from =
                live_node.failure_reports_trusted_from.min(now + HEARTBEAT_DISCONNECT_GRACE);
        }
        let is_in_sync = match report.partial {
            true => live_node.has_full_report || live_node.full_report_ids.is_some(),
            false => live_node.has_full_report && live_node.volumes.digest() == report.digest,
        };
        let outcome = if is_in_sync { ReportOutcome::Accepted } else { ReportOutcome::NeedFullReport };
        for (node, volume, reason) in failures {
            // The failure of a volume that has worked before does not predict that a new one will fail.
            let has_stored_needles = self.has_stored_needles(volume);
            if let Some(class) = self.at_risk_volumes.remove(&volume).filter(|_| !has_stored_needles) {
                self.growth_backoffs.record_failure(class, GROWTH_BACKOFF, now);
            }
            if is_trusted && !has_stored_needles {
                self.pair_backoffs.record_failure(pair(report.node, node), PAIR_BACKOFF, now);
            }
            if is_trusted {
                self.suspicions.record_failure(report.node, node, now);
                self.failure_reports.insert(node, FailureReport { reporter: report.node, reason, at: now });
            }
        }
        outcome
    }

    /// Clears a replica's rollback mark after it has caught up or been rebuilt.
    pub fn mark_repaired(&mut self, node: NodeId, volume: VolumeId) {
        let live_node = self.nodes.get_mut(&node);
        self.changed_volumes.extend(live_node.and_then(|live_node| live_node.volumes.clear_rollback(volume)));
    }

    /// The latest report that `node` failed as a replica.
    pub fn last_failure_report(&self, node: NodeId) -> Option<&FailureReport> {
        self.failure_reports.get(&node)
    }

    /// Whether every server that holds the volume has reported needles in it.
    fn has_stored_needles(&self, volume: VolumeId) -> bool {
        self.nodes
            .values()
            .filter_map(|live_node| live_node.volumes.get(volume))
            .all(|report| report.needles > 0)
    }

    /// Whether two servers must not be paired, because one recently blamed the other.
    pub fn is_pair_blocked(&self, one: NodeId, other: NodeId, now: Duration) -> bool {
        self.pair_backoffs.remaining(&pair(one, other), now).is_some()
    }

    /// Whether replication between any two of these servers has recently failed.
    pub fn has_failing_link(&self, servers: &[NodeId], now: Duration) -> bool {
        let later = |at: usize| servers.iter().skip(at + 1);
        servers
            .iter()
            .enumerate()
            .any(|(at, one)| later(at).any(|other| self.is_pair_blocked(*one, *other, now)))
    }

    /// Whether a volume on these servers is likely to fail its first append, because one is unhealthy or two
    /// must not be paired.
    pub fn is_at_risk(&self, servers: &[NodeId], now: Duration) -> bool {
        servers.iter().any(|node| !self.is_healthy(*node, now)) || self.has_failing_link(servers, now)
    }

    /// Records a newly created volume, and tracks it if its servers are suspected.
    pub fn record_created(&mut self, id: VolumeId, volume: &NewVolume, now: Duration) {
        if self.is_at_risk(&volume.nodes, now) {
            self.at_risk_volumes.insert(id, (volume.class.tier.clone(), volume.class.size));
        }
        while self.at_risk_volumes.len() > AT_RISK_VOLUMES_MAX {
            self.at_risk_volumes.pop_first();
        }
    }

    /// The remaining backoff before more volumes may be created on suspected servers.
    pub fn growth_backoff(&self, tier: &TierLabel, size: SizeClass, now: Duration) -> Option<Duration> {
        self.growth_backoffs.remaining(&(tier.to_owned(), size), now)
    }

    /// Whether a server recently failed as a replica.
    pub fn is_suspected(&self, node: NodeId, now: Duration) -> bool {
        self.suspicions.is_suspected(node, now)
    }

    /// How many servers have recently reported a failure of `node`.
    pub fn accuser_count(&self, node: NodeId, now: Duration) -> usize {
        self.suspicions.accuser_count(node, now)
    }

    /// Whether a server has sent a full report and a very recent heartbeat. An open stream is not enough,
    /// because a paused or partitioned server has one too.
    pub fn is_responsive(&self, node: NodeId, now: Duration) -> bool {
        self.reporting(node, now).is_some_and(|live_node| {
            now.saturating_sub(live_node.last_heartbeat) < HEARTBEAT_DISCONNECT_GRACE
        })
    }

    /// Whether a server is responsive and not suspected, and its disk is not hung. Such servers are preferred for
    /// new volumes and in leases.
    pub fn is_healthy(&self, node: NodeId, now: Duration) -> bool {
        self.is_responsive(node, now) && !self.is_suspected(node, now) && !self.is_disk_hung(node)
    }

    pub fn is_disk_hung(&self, node: NodeId) -> bool {
        self.tiering(node).is_some_and(|tiering| tiering.syncs.is_hung())
    }

    /// Volumes that are unwritable on `node` because of a local fault.
    pub fn failed_volumes(&self, node: NodeId) -> impl Iterator<Item = VolumeId> {
        self.nodes.get(&node).into_iter().flat_map(|live_node| live_node.volumes.failed())
    }

    /// All healthy, empty replicas, as server and volume. They belong either to volumes that writers will use
    /// next or to leftovers.
    pub fn empty_replicas(&self) -> impl Iterator<Item = (NodeId, VolumeId)> {
        self.nodes.iter().flat_map(|(node, live_node)| live_node.volumes.empty().map(|id| (*node, id)))
    }

    /// Takes the volumes whose presence, health or needle digest changed on some server since the last call.
    pub fn take_changed_volumes(&mut self) -> BTreeSet<VolumeId> {
        std::mem::take(&mut self.changed_volumes)
    }

    /// The map version up to which changes have been sent to servers.
    pub fn confirmed_version(&self) -> u64 {
        self.confirmed_version
    }

    /// Marks changes up to `version` as sent. At the start of a term, servers get the current entries when
    /// they report.
    pub fn mark_confirmed(&mut self, version: u64) {
        self.confirmed_version = self.confirmed_version.max(version);
    }

    pub fn node(&self, node: NodeId) -> Option<&LiveNode> {
        self.nodes.get(&node)
    }

    /// Whether a server is considered alive. No server counts as dead until a full timeout has passed in this
    /// term.
    pub fn alive(&self, node: NodeId, now: Duration) -> bool {
        self.is_within_timeout(self.last_seen(node), now)
    }

    fn is_within_timeout(&self, last_heartbeat: Duration, now: Duration) -> bool {
        now.saturating_sub(last_heartbeat.max(self.timeouts_start)) < HEARTBEAT_TIMEOUT
    }

    /// The time of a server's last heartbeat, or the start of this term if it has sent none.
    pub fn last_seen(&self, node: NodeId) -> Duration {
        self.nodes.get(&node).map_or(self.term_start, |live_node| live_node.last_heartbeat)
    }

    /// Whether a server has had no chance to report since this term began or the leader stalled, or is in the middle
    /// of a full report.
    pub fn is_report_due(&self, node: NodeId, now: Duration) -> bool {
        let is_due = |live_node: &LiveNode| match live_node.has_full_report {
            true => live_node.last_heartbeat < self.timeouts_start,
            false => live_node.commands.is_some(),
        };
        self.alive(node, now) && self.nodes.get(&node).is_none_or(is_due)
    }

    /// Whether a server is alive and has sent a complete full report.
    pub fn is_reporting(&self, node: NodeId, now: Duration) -> bool {
        self.reporting(node, now).is_some()
    }

    /// A server that [is reporting](Self::is_reporting). The survey calls this for every replica.
    pub fn reporting(&self, node: NodeId, now: Duration) -> Option<&LiveNode> {
        #[cfg(test)]
        self.lookups.set(self.lookups.get() + 1);
        let live_node = self.nodes.get(&node)?;
        (live_node.has_full_report && self.is_within_timeout(live_node.last_heartbeat, now))
            .then_some(live_node)
    }

    /// Whether a server has reported a volume, even if the server is now dead.
    pub fn holds(&self, node: NodeId, volume: VolumeId) -> bool {
        self.nodes.get(&node).is_some_and(|live_node| live_node.volumes.get(volume).is_some())
    }

    /// A server's report of a volume, if the server is alive and has sent a full report.
    pub fn report(&self, node: NodeId, volume: VolumeId, now: Duration) -> Option<&VolumeReport> {
        self.reporting(node, now)?.volumes.get(volume)
    }

    /// The servers that have reported in this term.
    pub fn nodes(&self) -> impl Iterator<Item = (NodeId, &LiveNode)> {
        self.nodes.iter().map(|(id, node)| (*id, node))
    }

    /// Records that a writer failed to write to a volume.
    pub fn avoid(&mut self, volume: VolumeId, now: Duration) {
        self.avoided.retain(|_, until| *until > now);
        self.avoided.insert(volume, now + VOLUME_AVOID_PERIOD);
    }

    /// Whether a writer recently failed to write to a volume.
    pub fn is_avoided(&self, volume: VolumeId, now: Duration) -> bool {
        self.avoided.get(&volume).is_some_and(|until| *until > now)
    }

    /// Whether a server's heartbeat stream is open.
    pub fn is_connected(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|live_node| live_node.commands.is_some())
    }

    /// When a server was first asked to create a volume on its current stream.
    pub fn create_requested_at(&self, node: NodeId, volume: VolumeId) -> Option<Duration> {
        self.nodes.get(&node).and_then(|live_node| live_node.create_requested.get(&volume).copied())
    }
}
