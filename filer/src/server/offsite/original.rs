//! Tells a store from a copy of it that has the same newest point, such as a snapshot of its running machines.
//!
//! The metadata cannot tell them apart. A filer therefore ships only once it is known to belong to the *original*, the
//! store that writes to the prefix, or once that prefix has been silent. See docs/design/recovery.md.
//!
//! A writer whose points are rare or slow uploads an empty part after 35 seconds without a point, or 5 seconds
//! after a shorter interval, so its prefix never falls silent. Its next point, at the latest that of its stop,
//! makes a copy of the store an old one.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use hay_jobs::{Job, Next, Progress};
use hay_namespace::offsite::shipper_row;
use hay_namespace::schema::offsite::PublishedPoint;
use hay_offsite::{OffsiteError, Point};

use super::query;
use crate::limits::{OFFSITE_SIGN_DELAY, OFFSITE_SIGN_INTERVAL_MAX, OFFSITE_SILENCE_MARGIN};
use crate::server::backend::Backend;
use crate::server::config::OffsiteTarget;
use crate::server::core::Core;
use crate::server::state::offsite::LastSign;
use crate::store::Effort;

const MARKER_FILE: &str = "offsite-original";
const MARKER_HEADER: &str = "haystore off-site original 1";
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// What a writer changes in the prefix.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Activity {
    pub last_point: u32,
    /// The metadata objects that were written for later points.
    pub later_parts: usize,
}

/// A prefix that has not changed. Times are on the monotonic clock.
#[derive(Debug, Clone, Copy)]
pub(super) struct Silence {
    activity: Activity,
    /// When a running writer would have changed it.
    pub conclusive_at: Duration,
}

impl Silence {
    /// Continues `previous`, or starts again if the prefix has changed.
    pub fn observe(previous: Option<Self>, activity: Activity, interval: Duration, now: Duration) -> Self {
        let conclusive_at = now + interval.min(OFFSITE_SIGN_INTERVAL_MAX) + OFFSITE_SILENCE_MARGIN;
        previous.filter(|silence| silence.activity == activity).unwrap_or(Self { activity, conclusive_at })
    }
}

/// A bound on the writer's interval between points. A copy may have been given a shorter one.
pub(super) fn writer_interval(every: Duration, newest: Option<&Point>) -> Duration {
    let claim_ms = newest.map(|point| point.claimed_until_ms.saturating_sub(point.time_ms));
    claim_ms.map_or(OFFSITE_SIGN_INTERVAL_MAX, Duration::from_millis).max(every)
}

fn marker(core: &Core) -> String {
    format!("{MARKER_HEADER}\n{}\n", core.offsite.config.directory_identity)
}

/// Restores what an earlier process in this very directory has confirmed.
pub(super) fn recall(core: &Core, dir: &Path) {
    let is_original = std::fs::read_to_string(dir.join(MARKER_FILE)).is_ok_and(|text| text == marker(core));
    core.offsite.is_original.store(is_original, Ordering::SeqCst);
}

/// The marker needs no sync, because the directory's identity does not outlast a restart of the machine.
pub(super) async fn confirm(core: &Core, dir: &Path) {
    if core.offsite.is_original.swap(true, Ordering::SeqCst) {
        return;
    }
    let (path, text) = (dir.join(MARKER_FILE), marker(core));
    let write = move || std::fs::write(path, text).map_err(OffsiteError::other);
    if let Err(error) = hay_offsite::blocking(write).await {
        tracing::warn!(%error, file = MARKER_FILE, "cannot write a file; the next start delays the off-site copy");
    }
}

/// Runs on every filer. The leader shows in the prefix that it runs, and the others notice that their leader ships.
pub(super) struct Presence {
    core: Arc<Core>,
    target: OffsiteTarget,
    dir: PathBuf,
    started_ms: u64,
    /// The number of the newest point at the first run.
    first_number: Option<u32>,
}

impl Presence {
    pub fn new(core: Arc<Core>, target: OffsiteTarget, dir: PathBuf) -> Self {
        Self { started_ms: core.clock.wall_ms(), core, target, dir, first_number: None }
    }

    /// Whether this store has published a point since this filer started.
    async fn has_seen_point(&mut self) -> Result<bool, OffsiteError> {
        let published = query(&self.core, Effort::Small, shipper_row).await?.published;
        let number = published.map_or(0, |point| point.number);
        let is_new = number > *self.first_number.get_or_insert(number);
        // A Raft follower also sees older points while it catches up. On PostgreSQL, the time is that of the base.
        let is_recent = |point: PublishedPoint| {
            matches!(self.core.backend, Backend::Postgres(_)) || point.time_ms > self.started_ms
        };
        Ok(is_new && published.is_some_and(is_recent))
    }

    /// Uploads a tiny object if the shipper is slow, or has a long interval.
    async fn sign_if_due(&self) -> Result<(), OffsiteError> {
        let now = self.core.clock.monotonic();
        let interval = self.target.every.min(OFFSITE_SIGN_INTERVAL_MAX) + OFFSITE_SIGN_DELAY;
        let due = match self.core.offsite.last_sign.lock().as_mut() {
            Some(LastSign { next_point, at }) if now >= *at + interval => {
                *at = now;
                Some(*next_point)
            }
            _ => None,
        };
        match due {
            Some(next_point) => self.target.repository.probe(next_point).await,
            None => Ok(()),
        }
    }
}

impl Job for Presence {
    const NAME: &'static str = "offsite-presence";
    type Error = OffsiteError;

    async fn run(&mut self, _: &Progress) -> Result<Next, OffsiteError> {
        if !self.core.offsite.is_original.load(Ordering::SeqCst) && self.has_seen_point().await? {
            confirm(&self.core, &self.dir).await;
        }
        self.sign_if_due().await?;
        Ok(Next::Idle(POLL_INTERVAL))
    }
}
