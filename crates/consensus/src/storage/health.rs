//! What a member knows about the condition of its files, in memory and in two small files:
//!
//! - `damaged` tells the next start what to repair, and is removed when that is done.
//! - `integrity` holds the times of the last scrub and of recent restarts, and the recent repairs.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use hay_common::disk::SharedDisk;
use metrics::gauge;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, RwLock, watch};

use super::checked_file::FileFormat;
use super::files::{self, Pace, Speed, cancelled, io_error};
use super::snapshot::{PublishError, Published, Snapshots};
use crate::config::GroupConfig;
use crate::error::StartError;
use crate::limits::{
    DAMAGE_RESTART_WINDOW, DAMAGE_RESTARTS_MAX, DAMAGE_TEXT_CHARS_MAX, REPAIR_WARNING_FOR, REPAIRS_KEPT,
};
use crate::machine::{StateError, Verifier};

const MARKER_FILE: &str = "damaged";
const HISTORY_FILE: &str = "integrity";
const MARKER_FORMAT: FileFormat = FileFormat { magic: *b"hayDamag", version: 1 };
const HISTORY_FORMAT: FileFormat = FileFormat { magic: *b"hayInteg", version: 1 };

/// The condition of one member's files.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Integrity {
    /// Damage that is not repaired yet.
    pub damage: Option<String>,
    /// Findings that do not keep the member from working, such as a recent repair.
    pub warnings: Vec<String>,
    /// When the last complete scrub ended, in Unix milliseconds.
    pub last_scrub_ms: Option<u64>,
}

/// A part of a member that cannot be replaced while it runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Part {
    State,
    /// The log, or a small file that belongs with it.
    Log,
}

/// What a damaged member does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Response {
    /// It serves nothing while it finds out whether a restart helps.
    Undecided,
    Restart,
    /// It is the only voter and cannot restart. It refuses writes, because a committed command that reads a
    /// corrupt row could never be applied.
    ReadOnly,
    /// It cannot restart yet, and leaves requests to the other voters.
    OutOfService,
}

#[derive(Debug, Clone)]
pub(crate) struct Damage {
    pub(crate) part: Part,
    pub(crate) cause: String,
    pub(crate) response: Response,
    /// Why the member does not restart.
    obstacle: Option<String>,
}

impl Damage {
    pub(crate) fn describe(&self) -> String {
        let cause = &self.cause;
        self.obstacle.as_ref().map_or_else(|| cause.clone(), |obstacle| format!("{cause}; {obstacle}"))
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Marker {
    pub(crate) part: Part,
    pub(crate) cause: String,
    /// The last index that the state had applied.
    pub(crate) applied: Option<u64>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct History {
    last_scrub_ms: Option<u64>,
    restarts_ms: Vec<u64>,
    /// Times and descriptions, oldest first.
    repairs: Vec<(u64, String)>,
}

/// Shared by all components of one member that can find damage.
pub(crate) struct Health {
    pub(crate) group: String,
    pub(crate) dir: PathBuf,
    pub(crate) disk: SharedDisk,
    verifier: Arc<dyn Verifier>,
    damage: watch::Sender<Option<Damage>>,
    history: Mutex<History>,
    /// Serialises the writes of the two files. `history` is not locked meanwhile, because the status reads it.
    writing: Mutex<()>,
    pub(crate) machine_warnings: Mutex<Vec<String>>,
    pub(crate) copy_warning: Mutex<Option<String>>,
    /// Notified when the current snapshot fails a verification outside a scrub.
    pub(crate) suspect_snapshot: Notify,
    is_closing: AtomicBool,
    /// Read-locked by blocking work, which must end before the directory is unlocked.
    work: Arc<RwLock<()>>,
}

/// Sets its flag when dropped.
#[derive(Default)]
struct CancelOnDrop(Arc<AtomicBool>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl Health {
    /// Blocks. An unreadable history is ignored, because no data depends on it.
    pub(crate) fn open(config: &GroupConfig, disk: SharedDisk, verifier: Arc<dyn Verifier>) -> Arc<Self> {
        let history = HISTORY_FORMAT.read(disk.as_ref(), &config.dir.join(HISTORY_FILE));
        let history = history.unwrap_or_else(|_| {
            tracing::warn!(group = config.name, "scrub and repair history is unreadable, starting a new one");
            None
        });
        let health = Self {
            group: config.name.clone(),
            dir: config.dir.clone(),
            disk,
            verifier,
            damage: watch::Sender::new(None),
            history: Mutex::new(history.unwrap_or_default()),
            writing: Mutex::default(),
            machine_warnings: Mutex::default(),
            copy_warning: Mutex::default(),
            suspect_snapshot: Notify::new(),
            is_closing: AtomicBool::new(false),
            work: Arc::default(),
        };
        health.publish_metrics();
        Arc::new(health)
    }

    /// Records damage, unless some is already known.
    pub(crate) fn report(&self, part: Part, cause: String) {
        let cause = shorten(&cause);
        let damage = Damage { part, cause: cause.clone(), response: Response::Undecided, obstacle: None };
        if self.damage.send_if_modified(|known| known.is_none() && known.replace(damage).is_none()) {
            tracing::error!(group = self.group, cause, "metadata damage found");
            self.publish_metrics();
        }
    }

    /// Reports `error` if it means that the state is damaged.
    pub(crate) fn report_if_corrupt(&self, error: &StateError) {
        if let StateError::Corrupt(cause) = error {
            self.report(Part::State, cause.clone());
        }
    }

    pub(crate) fn decide(&self, response: Response, obstacle: Option<String>) {
        self.damage.send_modify(|damage| {
            let Some(damage) = damage else { return };
            if obstacle.is_some() && obstacle != damage.obstacle {
                tracing::error!(group = self.group, reason = obstacle, "metadata damage is not repaired");
            }
            (damage.response, damage.obstacle) = (response, obstacle);
        });
    }

    pub(crate) fn damage(&self) -> Option<Damage> {
        self.damage.borrow().clone()
    }

    /// `None` while no damage is known.
    pub(crate) fn response(&self) -> Option<Response> {
        self.damage.borrow().as_ref().map(|damage| damage.response)
    }

    pub(crate) fn serves_reads(&self) -> bool {
        matches!(self.response(), None | Some(Response::ReadOnly))
    }

    pub(crate) async fn wait_for(&self, is_wanted: impl Fn(&Damage) -> bool) -> Damage {
        let mut changes = self.damage.subscribe();
        loop {
            if let Some(damage) = changes.borrow_and_update().clone().filter(&is_wanted) {
                return damage;
            }
            // `self` holds the sender, so the channel cannot close.
            let _ = changes.changed().await;
        }
    }

    pub(crate) fn status(&self, now_ms: u64) -> Integrity {
        let history = self.history.lock().clone();
        let is_recent = |at_ms: u64| u128::from(now_ms.abs_diff(at_ms)) < REPAIR_WARNING_FOR.as_millis();
        let repairs = history.repairs.into_iter().filter(|(at_ms, _)| is_recent(*at_ms));
        let mut warnings: Vec<String> = repairs
            .map(|(at_ms, text)| format!("{text} (at {})", hay_common::units::format_time(at_ms)))
            .collect();
        warnings.extend(self.machine_warnings.lock().clone());
        warnings.extend(self.copy_warning.lock().clone());
        let damage = self.damage().as_ref().map(Damage::describe);
        Integrity { damage, warnings, last_scrub_ms: history.last_scrub_ms }
    }

    fn publish_metrics(&self) {
        let (group, history) = (|| self.group.clone(), self.history.lock().clone());
        let seconds = |at_ms: Option<u64>| (at_ms.unwrap_or(0) / 1000) as f64;
        gauge!("hay_metadata_damaged", "group" => group()).set(u8::from(self.response().is_some()));
        gauge!("hay_metadata_last_recovery_timestamp_seconds", "group" => group())
            .set(seconds(history.repairs.last().map(|(at_ms, _)| *at_ms)));
        gauge!("hay_metadata_last_scrub_timestamp_seconds", "group" => group())
            .set(seconds(history.last_scrub_ms));
    }

    /// Adds a warning that survives restarts and expires. Blocks.
    pub(crate) fn record_repair(&self, now_ms: u64, text: String) {
        tracing::warn!(group = self.group, repair = text, "metadata repaired");
        self.save_history(|history| {
            history.repairs.push((now_ms, shorten(&text)));
            history.repairs.drain(..history.repairs.len().saturating_sub(REPAIRS_KEPT));
        });
    }

    /// Blocks.
    pub(crate) fn record_scrub(&self, now_ms: u64) {
        self.save_history(|history| history.last_scrub_ms = Some(now_ms));
    }

    pub(crate) fn last_scrub_ms(&self) -> Option<u64> {
        self.history.lock().last_scrub_ms
    }

    /// Durably counts a restart. Fails with the reason if the member must not restart now. Blocks.
    pub(crate) fn record_restart(&self, now_ms: u64) -> Result<(), String> {
        let is_recent = |at_ms: &u64| u128::from(now_ms.abs_diff(*at_ms)) < DAMAGE_RESTART_WINDOW.as_millis();
        let mut restarts_ms = self.history.lock().restarts_ms.clone();
        restarts_ms.retain(is_recent);
        if restarts_ms.len() >= DAMAGE_RESTARTS_MAX {
            let minutes = DAMAGE_RESTART_WINDOW.as_secs() / 60;
            return Err(format!(
                "the repair is postponed after {DAMAGE_RESTARTS_MAX} restarts in {minutes} minutes; check the disk"
            ));
        }
        let _writing = self.writing.lock();
        restarts_ms.push(now_ms);
        let history = History { restarts_ms, ..self.history.lock().clone() };
        let path = self.dir.join(HISTORY_FILE);
        HISTORY_FORMAT
            .publish(self.disk.as_ref(), &path, &history)
            .map_err(|error| postponed(&path, &error))?;
        *self.history.lock() = history;
        Ok(())
    }

    fn save_history(&self, change: impl FnOnce(&mut History)) {
        let _writing = self.writing.lock();
        change(&mut self.history.lock());
        self.publish_metrics();
        let (path, history) = (self.dir.join(HISTORY_FILE), self.history.lock().clone());
        if let Err(error) = HISTORY_FORMAT.publish(self.disk.as_ref(), &path, &history) {
            tracing::warn!(path = %path.display(), %error, "cannot write the scrub and repair history");
        }
    }

    /// Blocks.
    pub(crate) fn write_marker(&self, damage: &Damage, applied: Option<u64>) -> Result<(), String> {
        let _writing = self.writing.lock();
        let marker = Marker { part: damage.part, cause: damage.cause.clone(), applied };
        let path = self.dir.join(MARKER_FILE);
        MARKER_FORMAT.publish(self.disk.as_ref(), &path, &marker).map_err(|error| postponed(&path, &error))
    }

    /// Blocks.
    pub(crate) fn read_marker(&self) -> Result<Option<Marker>, StartError> {
        match MARKER_FORMAT.read(self.disk.as_ref(), &self.dir.join(MARKER_FILE)) {
            Err(StartError::Corrupt { .. }) => {
                let cause = "an earlier run found damage".to_owned();
                Ok(Some(Marker { part: Part::State, cause, applied: None }))
            }
            other => other,
        }
    }

    /// Blocks.
    pub(crate) fn remove_marker(&self) -> io::Result<()> {
        self.disk.remove_file(&self.dir.join(MARKER_FILE))?;
        self.disk.sync_dir(&self.dir)
    }

    /// Runs blocking work, which is cancelled through its [`Pace`] at shutdown or if this future is dropped.
    pub(crate) async fn run<T: Send + 'static>(
        self: &Arc<Self>,
        speed: Speed,
        work: impl FnOnce(&Self, &mut Pace<'_>) -> Result<T, StateError> + Send + 'static,
    ) -> Result<T, StateError> {
        let (health, running, cancel) =
            (self.clone(), self.work.clone().read_owned().await, CancelOnDrop::default());
        let is_cancelled = cancel.0.clone();
        let done = hay_blocking::blocking(self.disk.as_ref(), move || {
            let flags = [&health.is_closing, &*is_cancelled];
            let mut pace = Pace::new(speed, &flags);
            let result = pace.check().and_then(|()| work(&health, &mut pace));
            drop(running);
            result
        });
        done.await.unwrap_or_else(|_| Err(cancelled()))
    }

    /// Cancels all blocking work and waits for it to end.
    pub(crate) async fn close(&self) {
        self.is_closing.store(true, Ordering::Relaxed);
        // No task is left to decide.
        if self.response() == Some(Response::Undecided) {
            self.decide(Response::OutOfService, None);
        }
        drop(self.work.write().await);
    }

    /// Verifies the state machine's files in `dir`, reading them from the disk rather than the page cache. Blocks.
    pub(crate) fn verify(&self, dir: &Path, pace: &mut Pace<'_>) -> Result<(), StateError> {
        files::drop_cached(dir, true);
        self.verify_cached(dir, pace)
    }

    /// Like [`Health::verify`], but through the page cache.
    pub(crate) fn verify_cached(&self, dir: &Path, pace: &mut Pace<'_>) -> Result<(), StateError> {
        files::verify(self.verifier.as_ref(), dir, pace)
    }

    /// Verifies a snapshot or recovery copy, including its metadata. Blocks.
    pub(crate) fn verify_published(
        &self,
        published: &Published,
        pace: &mut Pace<'_>,
    ) -> Result<(), StateError> {
        files::drop_cached(published.path(), false);
        published.check_meta(self.disk.as_ref())?;
        self.verify(&published.state_dir(), pace)
    }

    /// Publishes an independent, verified copy of `from` in `to`. Blocks.
    pub(crate) fn duplicate(
        &self,
        from: &Published,
        to: &Snapshots,
        pace: &mut Pace<'_>,
        check_space: &dyn Fn() -> Result<(), StateError>,
    ) -> Result<Arc<Published>, StateError> {
        let published = to.publish(&from.meta, |dir| {
            files::copy(&from.state_dir(), dir, pace, check_space)?;
            self.verify(dir, pace)
        });
        published.inspect_err(|_| to.discard()).map_err(|error| match error {
            PublishError::Io(source) => io_error("write to", to.dir())(source),
            PublishError::WriteState(error) => error,
        })
    }
}

fn postponed(path: &Path, error: &io::Error) -> String {
    format!("the repair is postponed until {} can be written: {error}", path.display())
}

fn shorten(text: &str) -> String {
    text.chars().take(DAMAGE_TEXT_CHARS_MAX).collect()
}
