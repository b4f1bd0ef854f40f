//! The progress and outcome of fills, which copy a replica from other servers: missing needles, errors and
//! retry backoff.

use std::collections::BTreeMap;
use std::time::Duration;

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{Epoch, VolumeId};
use hay_common::limits::COMMAND_RESEND_INTERVAL;
use hay_common::tiers::MoveOptions;

use crate::erasure::Encoding;
use crate::limits::{FILL_RETRY_DELAY_MAX, FILL_UNREADABLE_MAX};
use crate::pacing::CopyPacer;
use crate::store::{AppendError, DeleteError, Name, StoreError};
use crate::tiers::{ColdError, Packer};

/// The number of missing needles that a status message names.
const NAMES_IN_MESSAGE_MAX: usize = 3;

#[derive(Debug, thiserror::Error)]
pub(super) enum FillError {
    #[error("{}", .0.full_message())]
    Store(#[from] StoreError),
    #[error("cannot store a needle: {0}")]
    Append(#[from] AppendError),
    #[error("cannot delete a lost needle: {0}")]
    Delete(#[from] DeleteError),
    #[error("cannot copy from every source replica: {0}")]
    SourceFailed(String),
    #[error("{0} needles are temporarily unreadable; first error: {1}")]
    Unreadable(usize, String),
    #[error(
        "the local file is unreadable, and other replicas may not hold its needles; restore it from a backup"
    )]
    LocalFileUnreadable,
    #[error(transparent)]
    Cold(#[from] ColdError),
    #[error("{0}")]
    Shards(String),
    #[error("a move needs every needle of every replica: {0}")]
    Incomplete(String),
    #[error("the copy failed verification: {0}")]
    Unverified(String),
    #[error("the masters cancelled the copy")]
    Cancelled,
    #[error("internal error: a worker thread panicked")]
    Thread,
}

impl FillError {
    /// Whether the failure is local, so that another server might succeed with the same sources.
    fn is_local(&self) -> bool {
        !matches!(self, Self::SourceFailed(_) | Self::Unreadable(..))
    }

    /// Whether the fill failed because the disk or the volume was full. A partial rebuild is then deleted,
    /// and the next attempt starts again from the local copy.
    pub fn is_out_of_space(&self) -> bool {
        match self {
            Self::Store(error) => error.is_out_of_space(),
            Self::Append(error) => matches!(error, AppendError::StorageFull | AppendError::Full(_)),
            _ => false,
        }
    }
}

/// The outcome of a volume's fills in the epoch of the latest one.
#[derive(Debug, Default)]
pub(super) struct FillHistory {
    epoch: Epoch,
    /// A human-readable description of the last problem.
    pub problem: Option<String>,
    /// Consecutive failures caused by this server.
    pub local_failures: u32,
    failures: u32,
    /// Attempts that failed on unreadable needles although the sources answered.
    pub unreadable: u32,
    /// The end of the retry backoff, on the monotonic clock.
    retry_at: Duration,
}

impl FillHistory {
    /// Called when a fill starts. Discards the history of another epoch.
    pub fn begin(&mut self, epoch: Epoch) {
        if self.epoch != epoch {
            *self = Self { epoch, ..Self::default() };
        }
    }

    /// Whether a fill in `epoch` may start now. Masters repeat the command, so a failed fill needs its own
    /// backoff.
    pub fn is_due(&self, epoch: Epoch, now: Duration) -> bool {
        self.epoch != epoch || self.retry_at <= now
    }

    /// Records the result of the fill in `epoch`. `Ok(Some(_))` describes the needles that a finished fill
    /// could not get.
    pub fn finish(&mut self, epoch: Epoch, result: Result<Option<String>, FillError>, now: Duration) {
        if self.epoch != epoch {
            return;
        }
        match result {
            Ok(problem) => {
                *self = Self { epoch: self.epoch, problem, ..Self::default() };
            }
            // Cancelling discards earlier errors, but keeps the missing needles reported by a finished fill.
            Err(FillError::Cancelled) if self.failures == 0 => {}
            Err(FillError::Cancelled) => *self = Self::default(),
            Err(error) => {
                self.failures += 1;
                self.local_failures = if error.is_local() { self.local_failures + 1 } else { 0 };
                self.unreadable += u32::from(matches!(error, FillError::Unreadable(..)));
                let pause = COMMAND_RESEND_INTERVAL * (1 << (self.failures - 1).min(10));
                self.retry_at = now + pause.min(FILL_RETRY_DELAY_MAX);
                self.problem = Some(format!("the copy failed and will be retried: {error}"));
            }
        }
    }
}

/// The state of a running fill.
pub(super) struct FillProgress {
    pub volume: VolumeId,
    pub epoch: Epoch,
    pub copied: u64,
    /// The number of names in the last listing of a source.
    pub listed: u64,
    /// Needles that a source could not supply, with the error message if the failure may be transient.
    pub unreadable: BTreeMap<Name, Option<String>>,
    /// More needles failed than `unreadable` can hold.
    pub has_overflowed: bool,
    /// The needles being copied belong to a mixed volume: two volumes with the same id that are being merged.
    pub is_mixed: bool,
    /// The source is the file of a former member.
    pub has_stale_source: bool,
    /// The merged volume has reached its maximum size, regardless of free disk space.
    pub is_full: bool,
    /// Set if the fill is part of a move.
    pub move_options: Option<MoveOptions>,
    pub repair_bytes_per_s: Option<u64>,
    pub pacer: CopyPacer,
    pub packer: Packer,
    /// Set while the needles are written to shards.
    pub encoding: Option<Box<Encoding>>,
}

impl FillProgress {
    pub fn new(volume: VolumeId, epoch: Epoch) -> Self {
        Self {
            volume,
            epoch,
            copied: 0,
            listed: 0,
            unreadable: BTreeMap::new(),
            has_overflowed: false,
            is_mixed: false,
            has_stale_source: false,
            is_full: false,
            move_options: None,
            repair_bytes_per_s: None,
            pacer: CopyPacer::default(),
            packer: Packer::default(),
            encoding: None,
        }
    }

    pub fn bytes_per_s(&self) -> Option<u64> {
        self.move_options.map(|options| options.bytes_per_s).or(self.repair_bytes_per_s)
    }

    /// Clears the failed needles before another pass.
    pub fn clear_unreadable(&mut self) {
        self.unreadable.clear();
        self.has_overflowed = false;
    }

    pub fn record_unreadable(&mut self, name: Name, failure: &Failure) {
        let (volume, code) = (self.volume, failure.code);
        tracing::warn!(%volume, key = %name.0, %code, reason = failure.message, "cannot read needle from source replica");
        let transient_error = match code {
            ErrorCode::Corrupt | ErrorCode::NotFound | ErrorCode::DigestMismatch => None,
            _ => Some(failure.message.clone()),
        };
        if self.unreadable.len() < FILL_UNREADABLE_MAX || self.unreadable.contains_key(&name) {
            let problem_state = self.unreadable.entry(name).or_default();
            *problem_state = problem_state.take().or(transient_error);
        } else {
            self.has_overflowed = true;
        }
    }

    /// The error of the first unreadable needle that may be readable later.
    pub fn first_transient_error(&self) -> Option<String> {
        self.unreadable.values().flatten().next().cloned()
    }

    /// Describes the needles that are still missing.
    pub fn describe_missing(&self) -> String {
        if self.is_full {
            return "two volumes share this id and together exceed the maximum volume size; each replica keeps its own needles".to_owned();
        }
        let more = if self.has_overflowed { "more than " } else { "" };
        let name = |(key, cookie, _): &Name| format!("{key}/{:08x}", cookie.0);
        let first_names: Vec<String> = self.unreadable.keys().take(NAMES_IN_MESSAGE_MAX).map(name).collect();
        let count = self.unreadable.len();
        format!(
            "{more}{count} needles are unreadable on every source replica, including {}",
            first_names.join(", ")
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILL_EPOCH: Epoch = Epoch(5);
    const NOW: Duration = Duration::from_secs(1000);

    fn local_error() -> FillError {
        FillError::Thread
    }

    fn source_error() -> FillError {
        FillError::SourceFailed("server-2 does not answer".to_owned())
    }

    fn unreadable() -> FillError {
        FillError::Unreadable(2, "busy".to_owned())
    }

    type Errors<'a> = &'a [fn() -> FillError];

    fn history_after(errors: Errors<'_>) -> FillHistory {
        let mut fill_history = FillHistory::default();
        fill_history.begin(FILL_EPOCH);
        errors.iter().for_each(|error| fill_history.finish(FILL_EPOCH, Err(error()), NOW));
        fill_history
    }

    #[test]
    fn failed_fill_backs_off_and_counts_local_failures() {
        let interval = COMMAND_RESEND_INTERVAL;
        let cases: [(Errors<'_>, (u32, u32), Duration); 6] = [
            (&[local_error], (1, 0), interval),
            (&[local_error, local_error], (2, 0), interval * 2),
            (&[local_error, source_error], (0, 0), interval * 2),
            (&[source_error, local_error], (1, 0), interval * 2),
            (&[unreadable, unreadable, unreadable], (0, 3), interval * 4),
            (&[local_error as fn() -> FillError; 40], (40, 0), FILL_RETRY_DELAY_MAX),
        ];
        for (number, (errors, reported, pause)) in cases.into_iter().enumerate() {
            let fill_history = history_after(errors);
            assert_eq!((fill_history.local_failures, fill_history.unreadable), reported, "case {number}");
            assert!(
                !fill_history.is_due(FILL_EPOCH, NOW + pause - Duration::from_millis(1)),
                "case {number}"
            );
            assert!(
                fill_history.is_due(FILL_EPOCH, NOW + pause) && fill_history.is_due(Epoch(6), NOW),
                "case {number}"
            );
            assert!(fill_history.problem.is_some(), "case {number}");
        }
    }

    #[test]
    fn fill_history_is_scoped_to_its_epoch() {
        let problem_state =
            |fill_history: &FillHistory| (fill_history.problem.clone(), fill_history.local_failures);
        let finished_with_missing = || Ok(Some("2 needles".to_owned()));
        let mut fill_history = history_after(&[local_error]);
        // A fill from an earlier epoch that ended late.
        fill_history.finish(Epoch(4), finished_with_missing(), NOW);
        assert_eq!(fill_history.local_failures, 1);
        fill_history.finish(FILL_EPOCH, Err(FillError::Cancelled), NOW);
        assert_eq!(problem_state(&fill_history), (None, 0), "cancelling discards the earlier error");

        let mut fill_history = history_after(&[local_error]);
        fill_history.finish(FILL_EPOCH, finished_with_missing(), NOW);
        assert_eq!(problem_state(&fill_history), (Some("2 needles".to_owned()), 0));
        fill_history.finish(FILL_EPOCH, Err(FillError::Cancelled), NOW);
        fill_history.begin(FILL_EPOCH);
        assert_eq!(
            problem_state(&fill_history),
            (Some("2 needles".to_owned()), 0),
            "cancelling keeps the report of missing needles"
        );
        fill_history.begin(Epoch(6));
        assert_eq!(problem_state(&fill_history), (None, 0));
    }
}
