//! The progress and outcome of fills: missing needles, errors and retry backoff.

use std::collections::BTreeMap;
use std::time::Duration;

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{Epoch, VolumeId};
use hay_common::limits::HEARTBEAT_COMMAND_AGAIN;
use hay_common::tiers::MoveOptions;

use crate::grpc::copy::Name;
use crate::limits::{FILL_AGAIN_MAX, FILL_BYTES_PER_S, FILL_UNREAD_MAX};
use crate::store::{AppendError, StoreError};
use crate::tiers::{ColdError, Packer};

/// The number of missing needles that a status message names.
const NAMED_MAX: usize = 3;

#[derive(Debug, thiserror::Error)]
pub(super) enum FillError {
    #[error("{}", .0.in_words())]
    Store(#[from] StoreError),
    #[error("a needle could not be stored: {0}")]
    Append(#[from] AppendError),
    #[error("not all of its sources could be copied from: {0}")]
    NoSource(String),
    #[error("{0} needles could not be read now, the first because: {1}")]
    Unread(usize, String),
    #[error(
        "the file that is here can't be read, and other copies need not have what it holds: restore it from a backup, if there is one"
    )]
    Unlisted,
    #[error(transparent)]
    Cold(#[from] ColdError),
    #[error("a move needs every needle of every replica: {0}")]
    Incomplete(String),
    #[error("the copy could not be read back: {0}")]
    Unverified(String),
    #[error("the masters have given it up")]
    GivenUp,
    #[error("a thread of the program failed")]
    Thread,
}

impl FillError {
    /// Whether the failure is local, so that another server might succeed with the same sources.
    fn is_own(&self) -> bool {
        !matches!(self, Self::NoSource(_) | Self::Unread(..))
    }

    /// Whether the fill failed because the disk or the volume was full. A partial rebuild is then deleted,
    /// and the next attempt starts again from the local copy.
    pub fn is_want_of_room(&self) -> bool {
        match self {
            Self::Store(error) => error.is_want_of_room(),
            Self::Append(error) => matches!(error, AppendError::StorageFull | AppendError::Full(_)),
            _ => false,
        }
    }
}

/// The outcome of a volume's fills in the epoch of the latest one.
#[derive(Debug, Default)]
pub(super) struct Filled {
    epoch: Epoch,
    /// A human-readable description of the last problem.
    pub problem: Option<String>,
    /// Consecutive failures caused by this server.
    pub own_failures: u32,
    failures: u32,
    /// Attempts that failed on unreadable needles although the sources answered.
    pub unread: u32,
    /// The end of the retry backoff, on the monotonic clock.
    again_from: Duration,
}

impl Filled {
    /// Called when a fill starts. Discards the history of another epoch.
    pub fn begin(&mut self, epoch: Epoch) {
        if self.epoch != epoch {
            *self = Self { epoch, ..Self::default() };
        }
    }

    /// Whether a fill in `epoch` may start now. Masters repeat the command, so a failed fill needs its own
    /// backoff.
    pub fn is_due(&self, epoch: Epoch, now: Duration) -> bool {
        self.epoch != epoch || self.again_from <= now
    }

    /// Records the result of the fill in `epoch`. `Ok(Some(_))` describes the needles that a finished fill
    /// could not get.
    pub fn ended(&mut self, epoch: Epoch, ended: Result<Option<String>, FillError>, now: Duration) {
        if self.epoch != epoch {
            return;
        }
        match ended {
            Ok(problem) => {
                *self = Self { epoch: self.epoch, problem, ..Self::default() };
            }
            // Cancelling discards earlier errors, but keeps the missing needles reported by a finished fill.
            Err(FillError::GivenUp) if self.failures == 0 => {}
            Err(FillError::GivenUp) => *self = Self::default(),
            Err(error) => {
                self.failures += 1;
                self.own_failures = if error.is_own() { self.own_failures + 1 } else { 0 };
                self.unread += u32::from(matches!(error, FillError::Unread(..)));
                let pause = HEARTBEAT_COMMAND_AGAIN * (1 << (self.failures - 1).min(10));
                self.again_from = now + pause.min(FILL_AGAIN_MAX);
                self.problem = Some(format!("it could not be filled yet: {error}"));
            }
        }
    }
}

/// The state of a running fill.
pub(super) struct Work {
    pub volume: VolumeId,
    pub epoch: Epoch,
    pub copied: u64,
    /// Needles that a source could not supply, with the error message if the failure may be transient.
    pub unread: BTreeMap<Name, Option<String>>,
    /// More needles failed than `unread` can hold.
    pub and_more: bool,
    /// The needles being copied belong to a mixed volume: two volumes with the same id that are being merged.
    pub is_mixed: bool,
    /// The merged volume has reached its maximum size, regardless of free disk space.
    pub is_full: bool,
    /// Set if the fill is part of a move.
    pub move_options: Option<MoveOptions>,
    pub packer: Packer,
}

impl Work {
    pub fn new(volume: VolumeId, epoch: Epoch) -> Self {
        Self {
            volume,
            epoch,
            copied: 0,
            unread: BTreeMap::new(),
            and_more: false,
            is_mixed: false,
            is_full: false,
            move_options: None,
            packer: Packer::default(),
        }
    }

    pub fn bytes_per_s(&self) -> u64 {
        self.move_options.map_or(FILL_BYTES_PER_S, |options| options.bytes_per_s.max(1))
    }

    /// Clears the failed needles before another pass.
    pub fn forget_unread(&mut self) {
        self.unread.clear();
        self.and_more = false;
    }

    pub fn could_not_read(&mut self, name: Name, failure: &Failure) {
        let (volume, code) = (self.volume, failure.code);
        tracing::warn!(%volume, key = %name.0, %code, message = failure.message, "a needle could not be read from a source");
        let passing = match code {
            ErrorCode::Corrupt | ErrorCode::NotFound | ErrorCode::DigestMismatch => None,
            _ => Some(failure.message.clone()),
        };
        if self.unread.len() < FILL_UNREAD_MAX || self.unread.contains_key(&name) {
            let known = self.unread.entry(name).or_default();
            *known = known.take().or(passing);
        } else {
            self.and_more = true;
        }
    }

    /// Describes the needles that are still missing.
    pub fn lacking(&self) -> String {
        if self.is_full {
            return "two volumes had this number, and together they are larger than one can be: each copy keeps what it has".to_owned();
        }
        let more = if self.and_more { "more than " } else { "" };
        let name = |(key, cookie, _): &Name| format!("{key}/{:08x}", cookie.0);
        let named: Vec<String> = self.unread.keys().take(NAMED_MAX).map(name).collect();
        let count = self.unread.len();
        format!("{more}{count} needles can't be read from any source, the first: {}", named.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILL: Epoch = Epoch(5);
    const NOW: Duration = Duration::from_secs(1000);

    fn own() -> FillError {
        FillError::Thread
    }

    fn of_others() -> FillError {
        FillError::NoSource("server-2 does not answer".to_owned())
    }

    fn unread() -> FillError {
        FillError::Unread(2, "busy".to_owned())
    }

    type Errors<'a> = &'a [fn() -> FillError];

    fn after(errors: Errors<'_>) -> Filled {
        let mut filled = Filled::default();
        filled.begin(FILL);
        errors.iter().for_each(|error| filled.ended(FILL, Err(error()), NOW));
        filled
    }

    #[test]
    fn a_fill_that_fails_is_begun_again_later_each_time_and_says_whose_fault_it_was() {
        let again = HEARTBEAT_COMMAND_AGAIN;
        let cases: [(Errors<'_>, (u32, u32), Duration); 6] = [
            (&[own], (1, 0), again),
            (&[own, own], (2, 0), again * 2),
            (&[own, of_others], (0, 0), again * 2),
            (&[of_others, own], (1, 0), again * 2),
            (&[unread, unread, unread], (0, 3), again * 4),
            (&[own as fn() -> FillError; 40], (40, 0), FILL_AGAIN_MAX),
        ];
        for (number, (errors, told, pause)) in cases.into_iter().enumerate() {
            let filled = after(errors);
            assert_eq!((filled.own_failures, filled.unread), told, "case {number}");
            assert!(!filled.is_due(FILL, NOW + pause - Duration::from_millis(1)), "case {number}");
            assert!(filled.is_due(FILL, NOW + pause) && filled.is_due(Epoch(6), NOW), "case {number}");
            assert!(filled.problem.is_some(), "case {number}");
        }
    }

    #[test]
    fn what_is_known_of_a_fill_is_of_its_epoch_and_ends_with_it() {
        let known = |filled: &Filled| (filled.problem.clone(), filled.own_failures);
        let lacks = || Ok(Some("2 needles".to_owned()));
        let mut filled = after(&[own]);
        // A fill from an earlier epoch that ended late.
        filled.ended(Epoch(4), lacks(), NOW);
        assert_eq!(filled.own_failures, 1);
        filled.ended(FILL, Err(FillError::GivenUp), NOW);
        assert_eq!(known(&filled), (None, 0), "why it could not be filled is of no interest any more");

        let mut filled = after(&[own]);
        filled.ended(FILL, lacks(), NOW);
        assert_eq!(known(&filled), (Some("2 needles".to_owned()), 0));
        filled.ended(FILL, Err(FillError::GivenUp), NOW);
        filled.begin(FILL);
        assert_eq!(known(&filled), (Some("2 needles".to_owned()), 0), "what it lacks it still lacks");
        filled.begin(Epoch(6));
        assert_eq!(known(&filled), (None, 0));
    }
}
