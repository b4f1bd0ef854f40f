//! The heartbeat stream, which sends reports to the masters and receives their commands. The volume server
//! always opens the connection.
//!
//! Each stream starts with a full report. Changes follow every second, or as soon as a command completes.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use hay_common::clock::SharedClock;
use hay_common::error::{ErrorCode, Remedy};
use hay_common::ids::VolumeId;
use hay_common::limits::{HEARTBEAT_EVERY, HEARTBEAT_GONE, HEARTBEAT_VOLUMES_MAX, RPC_STREAM_DEPTH};
use hay_common::random::SharedRandom;
use hay_common::retry::RetryPolicy;
use hay_proto::rpc::DynMaster;
use tokio::sync::{mpsc, watch};

use crate::grpc::heartbeat::{self as wire, Command, Report};
use crate::orders::{Order, Orders};
use crate::replicate::{Confirmation, Replication};
use crate::server::{VolumeServerConfig, stopping};
use crate::store::{Store, VolumeInfo};

/// The backoff for reconnecting to a master. The server retries forever.
const RECONNECT: RetryPolicy = RetryPolicy {
    attempts_max: u32::MAX,
    pause_first: Duration::from_millis(50),
    pause_max: Duration::from_millis(500),
};

/// Why a stream to a master ended.
#[derive(Debug, thiserror::Error)]
enum Ended {
    #[error("{0}")]
    Refused(hay_common::error::Failure),
    #[error("the master closed the stream")]
    Closed,
    #[error("the master did not answer for {} s", HEARTBEAT_GONE.as_secs())]
    Silent,
    #[error("this server has not done yet what the masters said before")]
    Behind,
    #[error("this server stops")]
    Stopping,
}

impl Ended {
    /// The reason, if the masters reject this server altogether. Such a rejection is not transient.
    fn refusal(&self) -> Option<String> {
        match self {
            Self::Refused(failure) if failure.code == ErrorCode::CredentialRefused || self.disowns() => {
                Some(failure.message.clone())
            }
            _ => None,
        }
    }

    /// Whether the leader authenticated this server and rejected it as a member of the cluster. A refused
    /// credential does not count: that master may have a wrong clock, and may not be the leader.
    fn disowns(&self) -> bool {
        matches!(self, Self::Refused(failure) if failure.code.remedy() == Remedy::FixRequest)
    }
}

/// Heartbeat state published to the rest of the process.
pub(crate) struct Told {
    /// When a master last answered, on the monotonic clock.
    pub heard: watch::Sender<Option<Duration>>,
    /// Why the masters reject this server, if they do.
    pub refused: watch::Sender<Option<String>>,
}

/// The heartbeat task, which tracks what has been reported to the masters.
pub(crate) struct Heartbeat {
    config: VolumeServerConfig,
    store: Arc<Store>,
    replication: Arc<Replication>,
    orders: Arc<Orders>,
    clock: SharedClock,
    random: SharedRandom,
    told: Told,
    /// A random id for this run of the server.
    instance: u128,
    sequence: u64,
    /// The volumes as last reported on this stream.
    reported: HashMap<VolumeId, VolumeInfo>,
}

impl Heartbeat {
    pub fn new(
        config: VolumeServerConfig,
        own: (Arc<Store>, Arc<Replication>, Arc<Orders>),
        clock: SharedClock,
        random: SharedRandom,
        told: Told,
    ) -> Self {
        let (store, replication, orders) = own;
        let instance = random.u128();
        let reported = HashMap::new();
        Self { config, store, replication, orders, clock, random, told, instance, sequence: 0, reported }
    }

    /// Runs until `stopped` is set.
    pub async fn run(mut self, master: DynMaster, mut stopped: watch::Receiver<bool>) {
        let mut attempt = 0;
        loop {
            let before = *self.told.heard.borrow();
            let ended = self.stream(&master, &mut stopped).await;
            if matches!(ended, Ended::Stopping) {
                return;
            }
            if ended.disowns() {
                self.replication.disown();
            }
            self.told.refused.send_replace(ended.refusal());
            if *self.told.heard.borrow() != before {
                attempt = 0;
            }
            attempt += 1;
            let pause = RECONNECT.pause(attempt, self.random.as_ref()).unwrap_or(RECONNECT.pause_max);
            tracing::warn!(reason = %ended, again_ms = pause.as_millis() as u64, "the heartbeat ended");
            tokio::select! {
                () = stopping(&mut stopped) => return,
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    async fn stream(&mut self, master: &DynMaster, stopped: &mut watch::Receiver<bool>) -> Ended {
        let (reports, outgoing) = mpsc::channel(RPC_STREAM_DEPTH);
        self.orders.begin();
        let first = self.reports(true, &HashSet::new());
        // Send and open concurrently: the first report may need more messages than the channel can buffer.
        let opened = async { tokio::join!(send(&reports, first), wire::open(master, outgoing)) };
        let opened = tokio::select! {
            () = stopping(stopped) => return Ended::Stopping,
            opened = opened => opened,
        };
        let mut commands = match opened {
            (_, Err(failure)) => return Ended::Refused(failure),
            (Err(ended), Ok(_)) => return ended,
            (Ok(()), Ok(commands)) => commands,
        };
        let mut ticks = tokio::time::interval(HEARTBEAT_EVERY);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut quiet_since = self.clock.monotonic();
        let (replication, orders) = (self.replication.clone(), self.orders.clone());
        loop {
            let due = tokio::select! {
                // Check for commands before the timer. After a process pause both are ready, and the master
                // must not be taken for silent.
                biased;
                () = stopping(stopped) => return Ended::Stopping,
                command = commands.next() => {
                    quiet_since = self.clock.monotonic();
                    match command {
                        None => return Ended::Closed,
                        Some(Err(failure)) => return Ended::Refused(failure),
                        Some(Ok(command)) => match self.obey(command) {
                            Ok(true) => self.reports(true, &HashSet::new()),
                            Ok(false) => continue,
                            Err(ended) => return ended,
                        },
                    }
                }
                // Report at once when a command completes, a replica fails or a fill ends.
                named = orders.done() => self.reports(false, &named),
                () = replication.news.notified() => self.reports(false, &HashSet::new()),
                _ = ticks.tick() => {
                    // A master answers every report. Give up on a partitioned or paused master sooner than
                    // the masters give up on a server, because there may be a new leader.
                    if self.clock.monotonic().saturating_sub(quiet_since) > HEARTBEAT_GONE {
                        return Ended::Silent;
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
    fn obey(&mut self, command: Command) -> Result<bool, Ended> {
        self.replication.own_again();
        self.told.refused.send_if_modified(|refused| refused.take().is_some());
        self.told.heard.send_replace(Some(self.clock.monotonic()));
        let order = match command {
            Command::Acknowledge(settings) => {
                self.replication.tiers.configure(settings);
                return Ok(false);
            }
            Command::CleanUp(order) => Order::CleanUp(order),
            Command::Unknown => {
                tracing::warn!(
                    "the masters are newer and ask for something that this server does not know: upgrade it"
                );
                return Ok(false);
            }
            Command::FullReport => return Ok(true),
            Command::Create { volume, epoch, class, members } => {
                Order::Create { volume, epoch, class, members }
            }
            Command::Seal { volume, epoch } => Order::Seal { volume, epoch },
            Command::Fill(fill) => Order::Fill(fill),
            Command::Confirm(confirmations) => {
                let left: Vec<Confirmation> =
                    confirmations.into_iter().filter(|said| self.replication.hear(said)).collect();
                if !left.is_empty() && self.orders.give(Order::Confirm(left)).is_err() {
                    // Confirmations are repeated only on a new stream, so reconnect.
                    return Err(Ended::Behind);
                }
                return Ok(false);
            }
        };
        if self.orders.give(order).is_err() {
            tracing::warn!(
                "more commands wait than this server may have before it; the master says this one again"
            );
        }
        Ok(false)
    }

    /// Builds a report of all volumes, or of those that changed or are in `named`, split into as many
    /// messages as needed. Only the first message of a full report sets `full`. A message with the maximum
    /// number of volumes signals that more follow.
    fn reports(&mut self, full: bool, named: &HashSet<VolumeId>) -> Vec<Report> {
        let infos = self.replication.infos();
        let digest = hay_common::model::volumes_digest(infos.iter().map(|i| (i.id, i.epoch, i.state)));
        let removed = if full { Vec::new() } else { self.gone(&infos) };
        let volumes = infos.iter().filter_map(|info| {
            let before = self.reported.get(&info.id);
            let is_due = full || named.contains(&info.id) || before != Some(info);
            // The store counts reads since startup, but a report carries the reads since the last report.
            let reads = info.reads.saturating_sub(before.map_or(0, |b| b.reads));
            is_due.then(|| VolumeInfo { reads, ..info.clone() })
        });
        let volumes = volumes.collect();
        self.reported = infos.into_iter().map(|info| (info.id, info)).collect();
        let parts = parts(volumes, HEARTBEAT_VOLUMES_MAX).into_iter().enumerate();
        let mut reports: Vec<Report> =
            parts.map(|(n, part)| self.message(full && n == 0, part, digest)).collect();
        if let Some(last) = reports.last_mut() {
            last.removed = removed;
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
            space: self.store.space(),
            reserve_bytes: self.config.store.reserve_bytes,
            digest,
            sequence: self.sequence,
            instance: self.instance,
            tiering: self.replication.tiers.report(),
            cleaned: Vec::new(),
        }
    }

    /// The volumes that have disappeared since the last report.
    fn gone(&self, infos: &[VolumeInfo]) -> Vec<VolumeId> {
        let there: HashSet<VolumeId> = infos.iter().map(|i| i.id).collect();
        self.reported.keys().copied().filter(|id| !there.contains(id)).collect()
    }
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
async fn send(reports: &mpsc::Sender<Report>, due: Vec<Report>) -> Result<(), Ended> {
    for report in due {
        match tokio::time::timeout(HEARTBEAT_GONE, reports.send(report)).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) => return Err(Ended::Closed),
            Err(_) => return Err(Ended::Silent),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::parts;

    #[test]
    fn the_last_part_is_the_one_that_is_not_full() {
        assert_eq!(parts(Vec::<u8>::new(), 3), [[0; 0]]);
        assert_eq!(parts(vec![1, 2], 3), [vec![1, 2]]);
        assert_eq!(parts(vec![1, 2, 3], 3), [vec![1, 2, 3], vec![]]);
        assert_eq!(parts(vec![1, 2, 3, 4, 5, 6, 7], 3), [vec![1, 2, 3], vec![4, 5, 6], vec![7]]);
    }
}
