//! The heartbeat stream, which sends reports to the masters and receives their commands. The volume server
//! always opens the connection.
//!
//! Each stream starts with a full report. Changes follow every second, or as soon as a command completes.
//! Volumes that have only been read take turns, so that reads do not multiply the masters' work.

pub(crate) mod grpc;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use hay_bucket::Owner;
use hay_common::clock::SharedClock;
use hay_common::error::{ErrorCode, Remedy};
use hay_common::ids::VolumeId;
use hay_common::limits::{
    HEARTBEAT_DISCONNECT_GRACE, HEARTBEAT_INTERVAL, HEARTBEAT_VOLUMES_MAX, RPC_STREAM_DEPTH,
};
use hay_common::random::SharedRandom;
use hay_common::retry::RetryPolicy;
use hay_common::tiers::{ServerTiering, ShardId, ShardReport};
use hay_rpc::DynMaster;
use tokio::sync::{mpsc, watch};

use crate::command_queue::{CommandQueue, QueuedCommand};
use crate::config::VolumeServerConfig;
use crate::maintenance::Maintenance;
use crate::replicate::{Confirmation, Replication};
use crate::shutdown::stopping;
use crate::store::{Store, VolumeInfo};
use grpc::{Command, Report};

/// The backoff for reconnecting to a master. The server retries forever.
const RECONNECT: RetryPolicy = RetryPolicy {
    attempts_max: u32::MAX,
    initial_delay: Duration::from_millis(50),
    max_delay: Duration::from_millis(500),
};

/// The masters learn of a volume's reads within this time, or within `check_every` if that is shorter.
const READS_DELAY_MAX: Duration = Duration::from_mins(1);
/// A report may always carry this many volumes that have only been read.
const READ_VOLUMES_PER_REPORT_MIN: usize = 16;

/// Why a stream to a master ended.
#[derive(Debug, thiserror::Error)]
enum StreamEnd {
    #[error("{0}")]
    Refused(hay_common::error::Failure),
    #[error("the master closed the stream")]
    Closed,
    #[error("the master did not answer for {} s", HEARTBEAT_DISCONNECT_GRACE.as_secs())]
    TimedOut,
    #[error("the command queue is full")]
    QueueFull,
    #[error("the server is shutting down")]
    Stopping,
}

impl StreamEnd {
    /// The reason, if the masters reject this server altogether. Such a rejection is not transient.
    fn rejection_reason(&self) -> Option<String> {
        match self {
            Self::Refused(failure)
                if failure.code == ErrorCode::CredentialRefused || self.is_membership_rejection() =>
            {
                Some(failure.message.clone())
            }
            _ => None,
        }
    }

    /// Whether the leader authenticated this server and rejected it as a member of the cluster. A refused
    /// credential does not count: that master may have a wrong clock, and may not be the leader.
    fn is_membership_rejection(&self) -> bool {
        matches!(self, Self::Refused(failure) if failure.code.remedy() == Remedy::FixRequest)
    }
}

/// Heartbeat state published to the rest of the process.
pub(crate) struct HeartbeatStatus {
    /// When a master last answered, on the monotonic clock.
    pub last_contact: watch::Sender<Option<Duration>>,
    /// Why the masters reject this server, if they do.
    pub rejection: watch::Sender<Option<String>>,
}

/// The heartbeat task, which tracks what has been reported to the masters.
pub(crate) struct Heartbeat {
    config: VolumeServerConfig,
    store: Arc<Store>,
    replication: Arc<Replication>,
    queue: Arc<CommandQueue>,
    maintenance: Arc<Maintenance>,
    clock: SharedClock,
    random: SharedRandom,
    status: HeartbeatStatus,
    /// A random id for this run of the server.
    instance: u128,
    sequence: u64,
    reported: ReportedVolumes,
    reported_shards: BTreeMap<ShardId, ShardReport>,
}

impl Heartbeat {
    pub fn new(
        config: VolumeServerConfig,
        components: (Arc<Store>, Arc<Replication>, Arc<CommandQueue>, Arc<Maintenance>),
        clock: SharedClock,
        random: SharedRandom,
        status: HeartbeatStatus,
    ) -> Self {
        let (store, replication, queue, maintenance) = components;
        let instance = random.u128();
        let reported = ReportedVolumes::default();
        Self {
            config,
            store,
            replication,
            queue,
            maintenance,
            clock,
            random,
            status,
            instance,
            sequence: 0,
            reported,
            reported_shards: BTreeMap::new(),
        }
    }

    /// Runs until `stopped` is set.
    pub async fn run(mut self, master: DynMaster, mut stopped: watch::Receiver<bool>) {
        let mut attempt = 0;
        loop {
            let before = *self.status.last_contact.borrow();
            let ended = self.stream(&master, &mut stopped).await;
            if matches!(ended, StreamEnd::Stopping) {
                return;
            }
            if ended.is_membership_rejection() {
                self.replication.mark_rejected();
            }
            self.status.rejection.send_replace(ended.rejection_reason());
            if *self.status.last_contact.borrow() != before {
                attempt = 0;
            }
            attempt += 1;
            let pause = RECONNECT.pause(attempt, self.random.as_ref()).unwrap_or(RECONNECT.max_delay);
            tracing::warn!(reason = %ended, retry_ms = pause.as_millis() as u64, "heartbeat stream closed");
            tokio::select! {
                () = stopping(&mut stopped) => return,
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    async fn stream(&mut self, master: &DynMaster, stopped: &mut watch::Receiver<bool>) -> StreamEnd {
        let (reports, outgoing) = mpsc::channel(RPC_STREAM_DEPTH);
        self.queue.begin();
        let first = self.reports(true, &HashSet::new());
        // Send and open concurrently: the first report may need more messages than the channel can buffer.
        let opened = async { tokio::join!(send(&reports, first), grpc::open(master, outgoing)) };
        let opened = tokio::select! {
            () = stopping(stopped) => return StreamEnd::Stopping,
            opened = opened => opened,
        };
        let mut commands = match opened {
            (_, Err(failure)) => return StreamEnd::Refused(failure),
            (Err(ended), Ok(_)) => return ended,
            (Ok(()), Ok(commands)) => commands,
        };
        let mut ticks = tokio::time::interval(HEARTBEAT_INTERVAL);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut last_message_at = self.clock.monotonic();
        let (replication, queue) = (self.replication.clone(), self.queue.clone());
        loop {
            let due = tokio::select! {
                // Check for commands before the timer. After a process pause both are ready, and the master
                // must not be taken for silent.
                biased;
                () = stopping(stopped) => return StreamEnd::Stopping,
                command = commands.next() => {
                    last_message_at = self.clock.monotonic();
                    match command {
                        None => return StreamEnd::Closed,
                        Some(Err(failure)) => return StreamEnd::Refused(failure),
                        Some(Ok((masters, command))) => match self.handle_command(masters, command) {
                            Ok(true) => self.reports(true, &HashSet::new()),
                            Ok(false) => continue,
                            Err(ended) => return ended,
                        },
                    }
                }
                // Report at once when a command completes, a replica fails or a replica copy ends.
                commanded_volumes = queue.done() => self.reports(false, &commanded_volumes),
                () = replication.report_now.notified() => self.reports(false, &HashSet::new()),
                _ = ticks.tick() => {
                    // A master answers every report. Give up on a partitioned or paused master sooner than
                    // the masters give up on a server, because there may be a new leader.
                    if self.clock.monotonic().saturating_sub(last_message_at) > HEARTBEAT_DISCONNECT_GRACE {
                        return StreamEnd::TimedOut;
                    }
                    self.reports(false, &HashSet::new())
                }
            };
            if let Err(ended) = send(&reports, due).await {
                return ended;
            }
        }
    }

    /// Handles a command, queueing any disk work. Returns whether a full report is due.
    fn handle_command(&mut self, masters: Owner, command: Command) -> Result<bool, StreamEnd> {
        self.replication.tiers.cold.iter().for_each(|cold| cold.set_owner(masters));
        self.replication.clear_rejected();
        self.status.rejection.send_if_modified(|rejection| rejection.take().is_some());
        self.status.last_contact.send_replace(Some(self.clock.monotonic()));
        let queued = match command {
            Command::Acknowledge { settings, is_store_copy } => {
                self.replication
                    .tiers
                    .claimer
                    .iter()
                    .for_each(|claimer| claimer.set_store_copy(is_store_copy));
                self.reported.check_every = settings.map(|settings| settings.check_every);
                self.replication.tiers.configure(settings);
                return Ok(false);
            }
            Command::CleanUp(queued) => QueuedCommand::CleanUp(queued),
            Command::Unknown => {
                tracing::warn!("unknown master command ignored; upgrade this volume server");
                return Ok(false);
            }
            Command::Scrub(volume) => {
                self.maintenance.scrub_for_masters(volume);
                return Ok(false);
            }
            Command::FullReport => return Ok(true),
            Command::Create { volume, epoch, class, members } => {
                QueuedCommand::Create { volume, epoch, class, members }
            }
            Command::Seal { volume, epoch } => QueuedCommand::Seal { volume, epoch },
            Command::Fill(fill) => QueuedCommand::Fill(fill),
            Command::Shard(command) => QueuedCommand::Shard(command),
            Command::Confirm(confirmations, layouts) => {
                if let Some(coded) = &self.replication.tiers.coded {
                    coded.set_layouts(layouts);
                }
                let pending: Vec<Confirmation> = confirmations
                    .into_iter()
                    .filter(|confirmation| self.replication.record_confirmation(confirmation))
                    .collect();
                if !pending.is_empty() && self.queue.push(QueuedCommand::Confirm(pending)).is_err() {
                    // Confirmations are repeated only on a new stream, so reconnect.
                    return Err(StreamEnd::QueueFull);
                }
                return Ok(false);
            }
        };
        if self.queue.push(queued).is_err() {
            tracing::warn!("command queue full; the master will repeat the command");
        }
        Ok(false)
    }

    /// Builds a report of all volumes, or of those that changed or are in `commanded_volumes`, split into as
    /// many messages as needed. Only the first message of a full report sets `full`. A message with the
    /// maximum number of volumes signals that more follow.
    fn reports(&mut self, full: bool, commanded_volumes: &HashSet<VolumeId>) -> Vec<Report> {
        // The store's own jobs stop when its disk hangs.
        self.store.publish_disk_gauges();
        let infos = self.replication.infos();
        let digest = hay_common::model::volumes_digest(infos.iter().map(|i| (i.id, i.epoch, i.state)));
        let removed = self.reported.remove_missing(&infos);
        let removed = if full { Vec::new() } else { removed };
        let volumes = self.reported.take_due(infos, |id| full || commanded_volumes.contains(&id));
        let parts = parts(volumes, HEARTBEAT_VOLUMES_MAX).into_iter().enumerate();
        let mut reports: Vec<Report> =
            parts.map(|(n, part)| self.message(full && n == 0, part, digest)).collect();
        let before = std::mem::replace(&mut self.reported_shards, self.store.shards.reports());
        if let Some(first) = reports.first_mut() {
            let changed =
                self.reported_shards.values().filter(|shard| full || before.get(&shard.id) != Some(shard));
            first.shards = changed.cloned().collect();
            first.removed_shards =
                before.into_keys().filter(|id| !self.reported_shards.contains_key(id)).collect();
        }
        if let Some(last) = reports.last_mut() {
            last.removed = removed;
            // The deletions of old replicas and bucket objects that have finished after volume moves.
            last.cleaned = self.replication.take_cleaned();
        }
        reports
    }

    fn message(&mut self, full: bool, volumes: Vec<VolumeInfo>, digest: u64) -> Report {
        self.sequence += 1;
        Report {
            full,
            node: self.store.node(),
            cluster: self.config.store.cluster,
            address: self.config.address.clone(),
            rack: self.config.rack.clone(),
            zone: self.config.zone.clone(),
            tier: self.config.tier.clone(),
            volumes,
            removed: Vec::new(),
            shards: Vec::new(),
            removed_shards: Vec::new(),
            host: self.replication.tiers.role.host.clone(),
            space: self.store.space(),
            reserve_bytes: self.config.store.reserve_bytes,
            digest,
            sequence: self.sequence,
            instance: self.instance,
            tiering: ServerTiering {
                scrub_warning: self.maintenance.scrub_warning(),
                ..self.replication.tiers.report()
            },
            cleaned: Vec::new(),
        }
    }
}

/// The volumes as last reported on this stream.
#[derive(Default)]
struct ReportedVolumes {
    volumes: HashMap<VolumeId, VolumeInfo>,
    /// The id of the last volume that was reported only because of its reads.
    reads_cursor: u32,
    /// How often the masters plan moves by heat, if they do.
    check_every: Option<Duration>,
}

impl ReportedVolumes {
    /// Forgets and returns the volumes that have disappeared since the last report.
    fn remove_missing(&mut self, infos: &[VolumeInfo]) -> Vec<VolumeId> {
        let present: HashSet<VolumeId> = infos.iter().map(|i| i.id).collect();
        self.volumes.extract_if(|id, _| !present.contains(id)).map(|(id, _)| id).collect()
    }

    /// Selects the volumes for the next report, and records them as reported.
    fn take_due(
        &mut self,
        infos: Vec<VolumeInfo>,
        is_required: impl Fn(VolumeId) -> bool,
    ) -> Vec<VolumeInfo> {
        let delay = self.check_every.unwrap_or(READS_DELAY_MAX).clamp(HEARTBEAT_INTERVAL, READS_DELAY_MAX);
        let read_count_max = infos.len().div_ceil(delay.div_duration_f64(HEARTBEAT_INTERVAL) as usize);
        let (mut due, mut read) = (Vec::new(), Vec::new());
        for info in infos {
            match self.volumes.get(&info.id).filter(|_| !is_required(info.id)) {
                Some(before) if *before == info => {}
                Some(before) if without_reads(before) == without_reads(&info) => read.push(info),
                _ => due.push(info),
            }
        }
        read.sort_by_key(|info| (info.id.0 <= self.reads_cursor, info.id));
        read.truncate(read_count_max.max(READ_VOLUMES_PER_REPORT_MIN));
        self.reads_cursor = read.last().map_or(self.reads_cursor, |info| info.id.0);
        due.append(&mut read);
        for info in &mut due {
            // The store counts reads since startup, but a report carries the reads since the last report.
            let before = self.volumes.insert(info.id, info.clone());
            info.reads = info.reads.saturating_sub(before.map_or(0, |before| before.reads));
        }
        due
    }
}

fn without_reads(info: &VolumeInfo) -> VolumeInfo {
    let mut info = info.clone();
    (info.reads, info.tiering.heat.score, info.tiering.heat.read_ms) = (0, 0, 0);
    info
}

/// Splits `all` into parts of at most `max` items. The last part is always shorter, which is how the master
/// recognizes it.
fn parts<T>(mut all: Vec<T>, max: usize) -> Vec<Vec<T>> {
    let mut parts = Vec::with_capacity(1);
    loop {
        let rest = all.split_off(all.len().min(max));
        let part = std::mem::replace(&mut all, rest);
        let is_last = part.len() < max;
        parts.push(part);
        if is_last {
            return parts;
        }
    }
}

/// Sends the reports, with a timeout for each.
async fn send(reports: &mpsc::Sender<Report>, due: Vec<Report>) -> Result<(), StreamEnd> {
    for report in due {
        match tokio::time::timeout(HEARTBEAT_DISCONNECT_GRACE, reports.send(report)).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) => return Err(StreamEnd::Closed),
            Err(_) => return Err(StreamEnd::TimedOut),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::maintenance::tests::info;

    #[test]
    fn reads_are_reported_in_turns_and_other_changes_at_once() {
        for (check_every_s, turns) in
            [(None, 60), (Some(3600), 60), (Some(10), 10), (Some(1), 1), (Some(0), 1)]
        {
            let check_every = check_every_s.map(Duration::from_secs);
            let mut reported = ReportedVolumes { check_every, ..Default::default() };
            let mut infos: Vec<_> = (1..=1200).map(|id| info(id, 0)).collect();
            assert_eq!(reported.take_due(infos.clone(), |_| false), infos);
            let mut seen = HashSet::new();
            for second in 1..=turns {
                for info in &mut infos {
                    info.reads += 1;
                    info.tiering.heat.add(1, second * 1000);
                }
                let due = reported.take_due(infos.clone(), |_| false);
                assert_eq!(due.len() as u64, 1200 / turns);
                assert!(due.iter().all(|info| info.reads == second && seen.insert(info.id)));
            }
            infos[999].damaged = true;
            let due = reported.take_due(infos, |id| id.0 == 1100);
            assert_eq!((due[0].id.0, due[1].id.0), (1000, 1100));
        }
    }

    #[test]
    fn last_report_part_is_never_full() {
        assert_eq!(parts(Vec::<u8>::new(), 3), [[0; 0]]);
        assert_eq!(parts(vec![1, 2], 3), [vec![1, 2]]);
        assert_eq!(parts(vec![1, 2, 3], 3), [vec![1, 2, 3], vec![]]);
        assert_eq!(parts(vec![1, 2, 3, 4, 5, 6, 7], 3), [vec![1, 2, 3], vec![4, 5, 6], vec![7]]);
    }
}
