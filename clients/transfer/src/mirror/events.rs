//! What a following mirror reports to its caller.

use hay_transfer_types::Error;

use super::copies::Applied;
use super::fence::Refusal;
use crate::plan::sync::Plan;

/// The paths are relative to the two directories.
pub enum Event<'a> {
    Applied {
        path: &'a str,
        applied: &'a Applied,
    },
    /// The mirror will retry the path.
    Failed {
        path: &'a str,
        error: &'a Error,
    },
    /// The mirror waits for the error to pass. The next report of its status ends the interruption.
    Interrupted(&'a Error),
    /// The mirror compares both directories instead.
    CursorExpired,
    /// The target cannot keep the position, so only the state file reveals a restored source.
    PositionRefused(&'a Error),
    /// The status before a round.
    Measured(&'a Status),
}

/// The times are in ms since the Unix epoch.
#[derive(Debug, Clone)]
pub struct Status {
    /// The time of the oldest change that is waiting, being copied or failing.
    pub oldest_ms: Option<u64>,
    /// The target has every change before this time, or a later state of its path. `None` until the differences
    /// that were found at the start are gone.
    pub complete_until_ms: Option<u64>,
    pub failing: usize,
    /// The first of the failing paths.
    pub failing_paths: Vec<String>,
}

/// The caller of a following mirror. Its errors stop the mirror.
pub trait Observer {
    type Error;

    fn observe(&mut self, event: Event<'_>);

    /// Receives the status after a group of changes, and after an interruption.
    fn report(&mut self, status: &Status) -> Result<(), Self::Error>;

    /// Decides whether a round may begin. The plan's counts include the recent deletions.
    fn approve(&mut self, plan: &Plan<'_>) -> Result<(), Self::Error>;
}

/// Why a following mirror has stopped. It has not applied the pending deletions.
#[derive(Debug)]
pub enum Stop<E> {
    Failed(Error),
    /// The source does not know the cursor. It was restored to an earlier time, or replaced.
    SourceRestored,
    /// There is no state file, and the target's position has expired or belongs to another source.
    PositionUnverified,
    /// The mirror cannot claim the fence of its target, or has lost it.
    Refused(Refusal),
    Observer(E),
}

impl<E> From<Error> for Stop<E> {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}
