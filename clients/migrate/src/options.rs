//! What the caller asks of a run.

use std::num::NonZeroUsize;
use std::path::PathBuf;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Reads both stores, and writes nothing.
    DryRun,
    /// Makes one pass.
    Copy,
    /// Makes the last pass and the final step.
    Finish,
}

/// Where the users, keys and policies come from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AccountSource {
    /// The source itself, if it is MinIO.
    Source,
    /// A file from `mc admin cluster iam export`.
    Export(PathBuf),
    None,
}

#[derive(Debug, Clone)]
pub struct Options {
    pub mode: Mode,
    pub tenant: String,
    /// If empty, all buckets are migrated.
    pub buckets: Vec<String>,
    pub accounts: AccountSource,
    pub state_dir: PathBuf,
    /// The number of keys that are copied at once.
    pub jobs: NonZeroUsize,
    /// Whether the final step may follow a pass that has left something out, or unverified.
    pub allows_incomplete: bool,
    /// Whether a bucket that has become empty in the source is emptied in the target.
    pub allows_empty: bool,
    /// Whether the state directory or the source's URL may differ from those of the previous run.
    pub takes_over: bool,
}
