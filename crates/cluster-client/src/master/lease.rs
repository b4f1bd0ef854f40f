//! Caches the write lease and chooses the volumes for new needles.
//!
//! A background task renews the lease, so the write path makes no master call. Without a master the old lease
//! stays in use, which is safe because replicas reject stale epochs.
//!
//! A volume's *rank* is the highest penalty among its servers, and lower ranks are preferred. Besides its
//! main volumes, a lease may list fallback volumes of the next colder tier. They are chosen only if they rank
//! better than every main volume of their size class.
//!
//! Any replica accepts an append and forwards it, so a replica in this process becomes its volume's primary.

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use hay_common::clock::SharedClock;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::VolumeId;
use hay_common::limits::{VOLUME_AVOID_PERIOD, VOLUMES_AVOIDED_MAX};
use hay_common::model::{LeasedVolume, SizeClass};
use hay_common::random::SharedRandom;
use hay_common::retry::RetryPolicy;
use hay_rpc::DynMaster;
use tokio::sync::{Notify, watch};

use super::locations::Locations;
use super::types::{Writable, WriteLease};
use crate::grpc::master as grpc;
use crate::limits::{
    FULL_LEASE_AGE_MAX, FULL_REPORT_DELAY, LEASE_REFRESH_AGE, LEASE_WAIT, SERVER_PENALTY_TIME,
    SERVER_SHORTAGE_WAIT,
};

/// Backoff between lease requests while a size class has no usable volume. Retries continue forever.
const RETRY: RetryPolicy = RetryPolicy {
    attempts_max: u32::MAX,
    initial_delay: Duration::from_millis(50),
    max_delay: Duration::from_millis(500),
};

/// The current lease, and the volumes and servers to avoid.
pub(crate) struct Leases {
    clock: SharedClock,
    /// The addresses of the volume servers in this process.
    local: Vec<String>,
    started_at: Duration,
    current: ArcSwap<Current>,
    /// Round-robin counter for large contents.
    round_robin: AtomicUsize,
    /// Volumes that failed a write, and until when they are skipped. They stay in the lease, because the
    /// masters may not grant another and the failure may be temporary.
    avoided: ArcSwap<Vec<(VolumeId, Duration)>>,
    /// Deprioritised servers, and until when.
    penalties: ArcSwap<Vec<(Penalty, Duration)>>,
    /// The masters last reported that demotion (moving volumes to a colder tier) will free space.
    is_demoting: AtomicBool,
    /// Wakes the renewal task early.
    renew_now: Notify,
    last_reply: watch::Sender<LastReply>,
}

/// The outcome of the last lease request.
#[derive(Default)]
struct LastReply {
    failure: Option<Failure>,
    /// Since when every reply has reported too few volume servers.
    shortage_since: Option<Duration>,
}

impl LastReply {
    fn record(&mut self, failure: Option<Failure>, now: Duration) {
        // The masters use this code for no other refusal of a lease.
        let is_shortage =
            failure.as_ref().is_some_and(|failure| failure.code == ErrorCode::VolumeNotWritable);
        self.shortage_since = is_shortage.then(|| self.shortage_since.unwrap_or(now));
        self.failure = failure;
    }

    /// The failure, if there have been too few volume servers for longer than a restart takes.
    fn lasting_shortage(&self, now: Duration) -> Option<Failure> {
        self.shortage_since.filter(|since| now.saturating_sub(*since) >= SERVER_SHORTAGE_WAIT)?;
        self.failure.clone()
    }
}

/// Why a writer got no volume.
#[derive(Debug)]
pub(crate) enum NoVolume {
    /// Too few volume servers are running, and further attempts would only delay the error.
    Shortage(Failure),
    Other(Failure),
}

impl From<NoVolume> for Failure {
    fn from(error: NoVolume) -> Self {
        let (NoVolume::Shortage(failure) | NoVolume::Other(failure)) = error;
        match failure.code {
            // That code would ask the client to refresh a lease, which only the gateway has.
            ErrorCode::VolumeNotWritable => Self::new(ErrorCode::Unavailable, failure.message),
            _ => failure,
        }
    }
}

/// A server whose volumes are used only if there is no better choice, and the reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Penalty {
    /// Its disk is full, so none of its volumes accepts appends.
    Full(String),
    /// A write to it failed.
    WriteFailed(String),
    /// It may have been unresponsive while others answered. This has the smallest penalty.
    Unresponsive(String),
}

const RANK_FULL: u8 = 3;
/// The rank of an empty list of volumes.
const RANK_NO_VOLUME: u8 = u8::MAX;

impl Penalty {
    /// The penalty for `volume`, or 0 if it has no replica on this server. Lower ranks are preferred.
    fn rank(&self, volume: &LeasedVolume) -> u8 {
        let (address, rank) = match self {
            Self::Full(address) => (address, RANK_FULL),
            Self::WriteFailed(address) => (address, 2),
            Self::Unresponsive(address) => (address, 1),
        };
        if volume.replicas.contains(address) { rank } else { 0 }
    }

    /// Whether a successful append to `winner` clears this penalty.
    fn is_cleared_by(&self, winner: &LeasedVolume) -> bool {
        match self {
            // Space for one content does not imply space for the next.
            Self::Full(_) => false,
            Self::WriteFailed(address) | Self::Unresponsive(address) => winner.replicas.contains(address),
        }
    }
}

/// Leased volumes by size class.
#[derive(Default)]
struct Volumes {
    small: Vec<Writable>,
    large: Vec<Writable>,
}

impl Volumes {
    fn new(volumes: Vec<LeasedVolume>, token: &Bytes, local: &[String]) -> Self {
        let writable = |mut volume: LeasedVolume| {
            volume.replicas.sort_by_key(|address| !local.contains(address));
            Writable { volume: Arc::new(volume), token: token.clone() }
        };
        let writables = volumes.into_iter().map(writable);
        let (small, large) = writables.partition(|w: &Writable| w.volume.class == SizeClass::Small);
        Self { small, large }
    }

    fn of(&self, class: SizeClass) -> &[Writable] {
        match class {
            SizeClass::Small => &self.small,
            SizeClass::Large => &self.large,
        }
    }
}

#[derive(Default)]
struct Current {
    main: Volumes,
    fallback: Volumes,
    /// See [`WriteLease::is_even`].
    is_even: bool,
    /// Monotonic time at which the lease was received.
    received_at: Duration,
}

impl Current {
    fn from_lease(lease: WriteLease, local: &[String], received_at: Duration) -> Self {
        let WriteLease { volumes, fallback, token, is_even, .. } = lease;
        let [main, fallback] = [volumes, fallback].map(|volumes| Volumes::new(volumes, &token, local));
        Self { main, fallback, is_even, received_at }
    }
}

/// See [`Penalty::rank`].
fn rank(penalties: &[(Penalty, Duration)], volume: &LeasedVolume, now: Duration) -> u8 {
    penalties
        .iter()
        .filter(|(_, until)| now < *until)
        .map(|(penalty, _)| penalty.rank(volume))
        .max()
        .unwrap_or(0)
}

impl Leases {
    pub(crate) fn new(local: Vec<String>, clock: SharedClock) -> Self {
        Self {
            started_at: clock.monotonic(),
            clock,
            local,
            current: ArcSwap::default(),
            round_robin: AtomicUsize::default(),
            avoided: ArcSwap::default(),
            penalties: ArcSwap::default(),
            is_demoting: AtomicBool::new(false),
            renew_now: Notify::new(),
            last_reply: watch::Sender::default(),
        }
    }

    /// Returns a volume for a content of `class`. Waits only if none is usable.
    pub(crate) async fn writable(&self, class: SizeClass) -> Result<Writable, NoVolume> {
        if let Some(writable) = self.pick(class) {
            return Ok(writable);
        }
        let mut replies = self.last_reply.subscribe();
        let waited = tokio::time::timeout(LEASE_WAIT, async {
            loop {
                // No need to notify the renewal task: it keeps retrying while a class has no volume.
                if let Some(writable) = self.pick(class) {
                    return Ok(writable);
                }
                // Full disks are a final answer, since waiting does not free space.
                if let Some(failure) = &replies.borrow_and_update().failure
                    && failure.code == ErrorCode::StorageFull
                {
                    return Err(NoVolume::Other(failure.clone()));
                }
                // The sender lives as long as `self`.
                let _ = replies.changed().await;
                // Only a reply that is newer than the write counts, because a server may just have returned.
                if let Some(failure) = replies.borrow().lasting_shortage(self.clock.monotonic()) {
                    return Err(NoVolume::Shortage(failure));
                }
            }
        });
        match waited.await {
            Ok(reply) => reply,
            Err(_) => {
                let failure = self.last_reply.borrow().failure.clone();
                Err(NoVolume::Other(failure.unwrap_or_else(|| no_volume(class))))
            }
        }
    }

    fn pick(&self, class: SizeClass) -> Option<Writable> {
        let current = self.current.load();
        let main = self.usable(&current.main, class);
        let (main_rank, best_main) = self.best_ranked(&main);
        if main_rank > 0 {
            let fallback = self.usable(&current.fallback, class);
            let (fallback_rank, best_fallback) = self.best_ranked(&fallback);
            if fallback_rank < main_rank {
                return self.pick_among(best_fallback.iter(), class);
            }
        }
        let local = best_main.iter().filter(|w| self.is_local(&w.volume));
        match current.is_even && local.clone().next().is_some() {
            true => self.pick_among(local, class),
            false => self.pick_among(best_main.iter(), class),
        }
    }

    fn is_local(&self, volume: &LeasedVolume) -> bool {
        volume.replicas.iter().any(|address| self.local.contains(address))
    }

    fn pick_among<'a>(
        &self,
        mut volumes: impl Iterator<Item = &'a Writable> + Clone,
        class: SizeClass,
    ) -> Option<Writable> {
        let index = match class {
            // Small appends share a sync only within one volume. Using two at a time would halve the batches
            // and double the syncs. The masters spread load by starting each lease with a different volume.
            SizeClass::Small => 0,
            SizeClass::Large => {
                self.round_robin.fetch_add(1, Ordering::Relaxed) % volumes.clone().count().max(1)
            }
        };
        volumes.nth(index).cloned()
    }

    /// The volumes of `class` that are not being skipped.
    fn usable<'a>(&self, volumes: &'a Volumes, class: SizeClass) -> Cow<'a, [Writable]> {
        let avoided = self.avoided.load();
        if avoided.is_empty() {
            return Cow::Borrowed(volumes.of(class));
        }
        let now = self.clock.monotonic();
        let is_avoided =
            |w: &&Writable| avoided.iter().any(|(id, until)| *id == w.volume.volume && now < *until);
        Cow::Owned(volumes.of(class).iter().filter(|w| !is_avoided(w)).cloned().collect())
    }

    /// Whether both size classes have a usable volume in one of `lists`.
    fn covers_both_classes(&self, lists: &[&Volumes]) -> bool {
        let is_covered = |class| lists.iter().any(|volumes| !self.usable(volumes, class).is_empty());
        is_covered(SizeClass::Small) && is_covered(SizeClass::Large)
    }

    /// Returns the best (lowest) rank and the volumes that have it.
    fn best_ranked<'a>(&self, volumes: &'a [Writable]) -> (u8, Cow<'a, [Writable]>) {
        let penalties = self.penalties.load();
        if penalties.is_empty() && !volumes.is_empty() {
            return (0, Cow::Borrowed(volumes));
        }
        let now = self.clock.monotonic();
        let best = volumes.iter().map(|w| rank(&penalties, &w.volume, now)).min().unwrap_or(RANK_NO_VOLUME);
        let best_volumes = volumes.iter().filter(|w| rank(&penalties, &w.volume, now) == best);
        (best, Cow::Owned(best_volumes.cloned().collect()))
    }

    /// Deprioritises a server for `SERVER_PENALTY_TIME`.
    pub(super) fn penalise(&self, penalty: Penalty) {
        let now = self.clock.monotonic();
        let until = now + SERVER_PENALTY_TIME;
        self.penalties.rcu(|penalties| {
            let others = penalties.iter().filter(|(other, until)| *until > now && *other != penalty);
            let others = others.take(VOLUMES_AVOIDED_MAX - 1).cloned();
            others.chain([(penalty.clone(), until)]).collect::<Vec<_>>()
        });
    }

    /// Deprioritises a server and requests a new lease.
    pub(crate) fn avoid_server(&self, penalty: Penalty) {
        self.penalise(penalty);
        self.renew_now.notify_one();
    }

    /// See [`super::MasterClient::record_hedge_win`].
    pub(crate) fn record_hedge_win(&self, slow: &LeasedVolume, winner: &LeasedVolume) {
        // Clear the penalties of the servers that just succeeded. Otherwise, with two of three servers
        // penalised, every volume would have the same rank as those on the unresponsive server.
        self.penalties.rcu(|penalties| {
            let others = penalties.iter().filter(|(penalty, _)| !penalty.is_cleared_by(winner));
            others.cloned().collect::<Vec<_>>()
        });
        let suspects = slow.replicas.iter().filter(|address| !winner.replicas.contains(address));
        suspects.for_each(|address| self.penalise(Penalty::Unresponsive(address.clone())));
    }

    /// See [`super::MasterClient::hedge_target`].
    pub(crate) fn hedge_target(
        &self,
        class: SizeClass,
        pending: &[Writable],
        random_start: u32,
    ) -> Option<Writable> {
        // Each unresponsive volume has at least one faulty server, so a volume that has all its servers would
        // hang too. Among the others, prefer the one that shares the fewest servers with them.
        let is_candidate = |other: &&Writable| {
            pending.iter().all(|slow| {
                let has_server = |address| other.volume.replicas.contains(address);
                slow.volume.volume != other.volume.volume && !slow.volume.replicas.iter().all(has_server)
            })
        };
        let shared_servers = |other: &Writable| {
            let slow = pending.iter().flat_map(|slow| &slow.volume.replicas);
            slow.filter(|address| other.volume.replicas.contains(address)).count()
        };
        let (current, penalties, now) = (self.current.load(), self.penalties.load(), self.clock.monotonic());
        let mut volumes = self.usable(&current.main, class);
        // A slow append is no reason to leave its tier, so fallback volumes are candidates only if the append
        // is already using one.
        let is_pending = |other: &Writable| pending.iter().any(|w| w.volume.volume == other.volume.volume);
        if current.fallback.of(class).iter().any(is_pending) {
            volumes.to_mut().extend_from_slice(&self.usable(&current.fallback, class));
        }
        // The random start spreads writers over equally ranked volumes, so that some of them find a working
        // one.
        let from = random_start as usize % volumes.len().max(1);
        let rotated = volumes.iter().cycle().skip(from).take(volumes.len());
        let other = rotated
            .filter(is_candidate)
            .min_by_key(|w| (rank(&penalties, &w.volume, now), shared_servers(w)))
            .cloned();
        // The lease may predate new volumes or servers.
        if other.is_none() && now.saturating_sub(current.received_at) >= LEASE_REFRESH_AGE {
            self.renew_now.notify_one();
        }
        other
    }

    /// Returns false if every leased volume of `class` has a full server. The lease may predate new volumes
    /// or servers, so an old one is renewed first.
    pub(crate) async fn may_have_space(&self, class: SizeClass) -> bool {
        if self.has_space(class) {
            return true;
        }
        let received_at = self.current.load().received_at;
        if self.clock.monotonic().saturating_sub(received_at) < FULL_LEASE_AGE_MAX {
            return false;
        }
        let mut replies = self.last_reply.subscribe();
        self.renew_now.notify_one();
        // If no master answers, use the current lease.
        let _ = tokio::time::timeout(LEASE_REFRESH_AGE, replies.changed()).await;
        self.has_space(class)
    }

    /// Whether the lease has a volume of `class` with no server known to be full. Skipped volumes count,
    /// because they may recover before space is freed.
    fn has_space(&self, class: SizeClass) -> bool {
        let (current, penalties, now) = (self.current.load(), self.penalties.load(), self.clock.monotonic());
        let mut volumes = current.main.of(class).iter().chain(current.fallback.of(class));
        volumes.any(|w| rank(&penalties, &w.volume, now) < RANK_FULL)
    }

    pub(crate) fn is_demoting(&self) -> bool {
        self.is_demoting.load(Ordering::Relaxed)
    }

    /// Requests a new lease without waiting for it.
    pub(crate) fn request(&self) {
        self.renew_now.notify_one();
    }

    /// Clears the `Full` penalties of the servers that hold the main volumes of `lease`, because demotion
    /// frees space long before a penalty expires. A penalty stays if the masters may not have known about the
    /// full disk at `requested_at`. Returns whether one stayed.
    fn clear_full_penalties(&self, lease: &WriteLease, requested_at: Duration) -> bool {
        if lease.fallback.is_empty() && !lease.demoting {
            return false;
        }
        let is_preferred =
            |penalty: &Penalty| lease.volumes.iter().any(|volume| penalty.rank(volume) == RANK_FULL);
        let is_reported = |until: Duration| until + FULL_REPORT_DELAY <= requested_at + SERVER_PENALTY_TIME;
        self.penalties.rcu(|penalties| {
            let remaining =
                penalties.iter().filter(|(penalty, until)| !(is_preferred(penalty) && is_reported(*until)));
            remaining.cloned().collect::<Vec<_>>()
        });
        self.penalties.load().iter().any(|(penalty, _)| is_preferred(penalty))
    }

    /// Skips `volume` for `VOLUME_AVOID_PERIOD` and requests a new lease.
    pub(crate) fn avoid(&self, volume: VolumeId) {
        let now = self.clock.monotonic();
        let until = now + VOLUME_AVOID_PERIOD;
        self.avoided.rcu(|avoided| {
            let others = avoided.iter().filter(|(id, until)| now < *until && *id != volume);
            let others: Vec<_> = others.copied().collect();
            // If the list is full, keep the newest entries.
            let skipped = (others.len() + 1).saturating_sub(VOLUMES_AVOIDED_MAX);
            others.into_iter().skip(skipped).chain([(volume, until)]).collect::<Vec<_>>()
        });
        self.renew_now.notify_one();
    }

    fn avoided(&self) -> Vec<VolumeId> {
        let now = self.clock.monotonic();
        let has_expired = |avoided: &[(VolumeId, Duration)]| avoided.iter().any(|(_, until)| now >= *until);
        if has_expired(&self.avoided.load()) {
            // Prune expired entries, so that writers need not read the clock once the list is empty.
            self.avoided
                .rcu(|avoided| avoided.iter().filter(|(_, until)| now < *until).copied().collect::<Vec<_>>());
        }
        self.avoided.load().iter().map(|(volume, _)| *volume).collect()
    }

    /// Fails with the reason unless both size classes have a usable volume.
    pub(crate) fn ready(&self) -> Result<(), String> {
        let current = self.current.load();
        if self.covers_both_classes(&[&current.main, &current.fallback]) {
            return Ok(());
        }
        let last_error = self.last_reply.borrow().failure.as_ref().map(|failure| failure.message.clone());
        Err(last_error
            .unwrap_or_else(|| "waiting for a write lease that has volumes of both size classes".to_owned()))
    }

    /// Renews the lease forever: at half its lifetime, immediately on request, and with backoff after a
    /// failure.
    pub(crate) async fn run_renewal(
        &self,
        master: DynMaster,
        locations: Arc<Locations>,
        random: SharedRandom,
    ) {
        let mut attempt = 0;
        loop {
            let pause = match self.renew(&master, &locations).await {
                Some(pause) => {
                    attempt = 0;
                    pause
                }
                None => {
                    attempt += 1;
                    RETRY.pause(attempt, random.as_ref()).unwrap_or(RETRY.max_delay)
                }
            };
            if attempt > 0 {
                // Ignore early renewal requests here. Waiters see the next reply, and retrying faster would
                // not help.
                tokio::time::sleep(pause).await;
            } else {
                let _ = tokio::time::timeout(pause, self.renew_now.notified()).await;
            }
        }
    }

    /// Requests a lease. Returns the time until its renewal, or `None` if the request must be retried soon.
    async fn renew(&self, master: &DynMaster, locations: &Locations) -> Option<Duration> {
        let avoided = self.avoided();
        let requested_at = self.clock.monotonic();
        let reply = grpc::lease_write(master, avoided).await;
        let (failure, pause) = match reply {
            Ok(lease) => {
                let mut pause = Duration::from_millis(lease.ttl_ms / 2);
                if self.clear_full_penalties(&lease, requested_at) {
                    pause = pause.min(FULL_REPORT_DELAY);
                }
                // The first leases may predate the volumes of this process's servers.
                if !self.local.is_empty() && !lease.volumes.iter().any(|volume| self.is_local(volume)) {
                    pause = pause.min(requested_at.saturating_sub(self.started_at).max(LEASE_REFRESH_AGE));
                }
                lease.volumes.iter().chain(&lease.fallback).for_each(|volume| locations.learn_leased(volume));
                self.is_demoting.store(lease.demoting, Ordering::Relaxed);
                let current = Arc::new(Current::from_lease(lease, &self.local, self.clock.monotonic()));
                self.current.store(current.clone());
                // Volumes that failed during the call are still skipped, so the new lease may not be usable.
                // The fallback does not count, so that writes return to the main tier soon.
                (None, self.covers_both_classes(&[&current.main]).then_some(pause))
            }
            Err(failure) => {
                // While demotion can free space, the masters answer `unavailable` instead.
                if failure.code == ErrorCode::StorageFull {
                    self.is_demoting.store(false, Ordering::Relaxed);
                }
                // A read-only gateway is refused for as long as it runs.
                let was_refused = self.last_reply.borrow().failure.as_ref().map(|last| last.code)
                    == Some(ErrorCode::Forbidden);
                if !was_refused || failure.code != ErrorCode::Forbidden {
                    tracing::warn!(
                        code = failure.code.as_str(),
                        reason = failure.message,
                        "write lease renewal failed"
                    );
                }
                (Some(failure), None)
            }
        };
        let now = self.clock.monotonic();
        self.last_reply.send_modify(|reply| reply.record(failure, now));
        if self.last_reply.borrow().lasting_shortage(now).is_some() {
            // The old lease stays in use. Writes would otherwise wait for its dead servers again and again.
            let prolong = |(id, _): &(VolumeId, Duration)| (*id, now + VOLUME_AVOID_PERIOD);
            self.avoided.rcu(|avoided| avoided.iter().map(prolong).collect::<Vec<_>>());
        }
        pause
    }
}

fn no_volume(class: SizeClass) -> Failure {
    let size = if class == SizeClass::Small { "small" } else { "large" };
    Failure::new(
        ErrorCode::Unavailable,
        format!("no writable volume for {size} contents; retry later, or check `hay cluster status`"),
    )
}
