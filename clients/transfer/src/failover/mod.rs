//! Moves the writers of a mirrored directory to the target, and back.
//!
//! A directory's *fence* makes its store refuse writes. The fence's role also records how far a failover has come, so
//! the stores hold all state, and each command can be repeated after a crash at any step.
//!
//! `stage` and `unmirrored` decide without I/O.
//!
//! The invariant is that an acknowledged write is either in the source after a return, or was overwritten by a later
//! write, or is in the return's snapshot and report.
//!
//! Grants cannot take the place of a fence, because they add up and do not bind managers. A bucket policy cannot cover
//! a root or a shared namespace, and any tool that sets the policy would remove the fence. The filer checks the fences
//! in the command that commits a write. So once a fence is stored, no refused write is acknowledged, whenever it began.
//!
//! The role decides who may write:
//!
//! - A target that is `protected` admits the mirror, and one that is `promoted` every caller except the mirror.
//! - A target that is `protecting`, `promoting` or `returning` admits no caller.
//! - A source that is `demoted` admits no caller, and one that is `restoring` the return's copy.
//!
//! A run identifies the writer. A mirror or a return claims the fence with a random number, and sends that with each
//! write. Applications may share its key, and a fence that admitted the key would let the copy delete their writes.
//!
//! A run writes only what its fence selects. A copy in transit therefore cannot overwrite a write that was acknowledged
//! after a release or a promotion. The mirror reads the fence only to learn why it must stop.
//!
//! A fence has its role, the mirror's user, source and patterns, and an id that names the directory's snapshot. A
//! repeated command therefore finds its snapshot, and reports the same writes although it has overwritten them. A
//! source that was released may have accepted writes, so it gets a new id and a new snapshot.
//!
//! Each change of a fence is conditional on its revision, and so is a claim. A command fails if another has changed the
//! fence since it was read.

mod copy_back;
mod directory;
mod fail_back;
mod listing;
mod promote;
mod protect;
mod stage;
mod unmirrored;

use hay_common::clock::SharedClock;
use hay_transfer_types::{Error, Progress};
use serde::Serialize;

use self::directory::Directory;
pub use self::fail_back::fail_back;
pub use self::promote::promote;
pub use self::protect::{protect, release};
pub use self::unmirrored::{Change, Write};
use crate::mirror::fence::filter_of;
use crate::plan::filter::Filter;
use crate::plan::labels::GapCounts;

/// What the commands have in common.
#[derive(Clone)]
pub struct Options {
    /// The user as which the mirror writes the target. By default, it is the one that the target's fence names.
    pub mirror_user: Option<String>,
    /// The mirror's patterns. A promotion and a return add those of the target's fence.
    pub filter: Filter,
    pub jobs: usize,
    pub bandwidth: Option<u64>,
    /// Reports the steps, and changes nothing.
    pub is_dry_run: bool,
    pub clock: SharedClock,
}

/// Something that a command has done or found. A `directory` is the label of a site.
#[derive(Debug, Serialize)]
#[serde(tag = "step", rename_all = "snake_case")]
pub enum Step<'a> {
    /// The directory refuses all writers.
    ReadOnly {
        directory: &'a str,
    },
    /// The target's files that a mirror could overwrite or delete.
    Differing {
        directory: &'a str,
        paths: &'a [String],
    },
    /// The directory refuses all writers except the mirror, which writes as `user` if the fence names one.
    Protected {
        directory: &'a str,
        user: Option<&'a str>,
    },
    /// The directory refuses only the mirror.
    Promoted {
        directory: &'a str,
        user: Option<&'a str>,
    },
    /// The directory has no fence.
    Released {
        directory: &'a str,
    },
    Snapshot {
        directory: &'a str,
        name: &'a str,
    },
    /// A promotion continues without its snapshot.
    NoSnapshot {
        directory: &'a str,
        cause: &'a str,
    },
    /// A promotion could not fence the source, or compare it with the target.
    SourceUnavailable {
        cause: &'a str,
    },
    /// The source's writes that the target never got. Unless the list is `exact`, it also has the paths that
    /// were changed in the target after its promotion.
    Unmirrored {
        writes: &'a [Write],
        exact: bool,
    },
    /// One pass of a return's copy has ended.
    CopiedBack {
        copied: u64,
        deleted: u64,
    },
    NotCopied {
        path: &'a str,
        error: &'a str,
    },
    /// What the source's files lack of the target's, such as locks or encryption.
    Gaps {
        gaps: &'a GapCounts,
    },
    /// The target's files that differ from the source's, and that the patterns leave out.
    LeftBehind {
        paths: &'a [String],
    },
}

/// A step that needs the operator's consent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Question {
    /// The mirror can overwrite or delete the files that were just reported.
    Protect,
    /// The source may still accept writes, and may have some that the target lacks.
    PromoteWithoutSource,
    /// The source is read-only, and has the writes that were just reported.
    PromoteIncomplete,
    /// The writes that were just reported will remain only in the source's snapshot.
    Overwrite,
    /// Without its fence, the directory accepts writes, and its mirror stops.
    Release,
}

/// The caller of a command. An error from a method ends the command before its next step.
pub trait Operator {
    type Error: From<Error>;

    fn report(&mut self, step: &Step<'_>) -> Result<(), Self::Error>;

    /// Fails unless the operator agrees. A dry run asks nothing.
    fn confirm(&mut self, question: Question) -> Result<(), Self::Error>;

    /// Starts to show the progress of a copy. The next report ends it.
    fn start_progress(&mut self) -> Progress;
}

impl Options {
    /// Adds the exclusions of the target's fence, and its inclusions unless the command has its own.
    fn with_patterns_of(&self, target: &Directory) -> Result<Self, Error> {
        let mut options = self.clone();
        if let Some(fence) = target.fence() {
            let fenced = filter_of(fence).map_err(|error| target.about(error))?;
            options.filter.exclude.extend(fenced.exclude);
            if options.filter.include.is_empty() {
                options.filter.include = fenced.include;
            }
        }
        Ok(options)
    }

    fn confirm<O: Operator>(&self, operator: &mut O, question: Question) -> Result<(), O::Error> {
        if self.is_dry_run { Ok(()) } else { operator.confirm(question) }
    }
}
