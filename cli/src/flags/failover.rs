//! Flags of `hay failover`.

use std::num::NonZeroUsize;
use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::files::{JOBS, parse_bandwidth};
use crate::support::prompt::Confirmation;

/// `hay failover …`.
#[derive(Debug, Clone, Subcommand)]
pub enum FailoverCommand {
    /// Fence a mirror's target, so that it refuses all writers except the mirror
    #[command(after_help = "\
Examples:
  hay failover protect berlin:/data --source paris:/data --mirror-user mirror
  hay failover protect berlin:/work --source paris:/work --exclude scratch/

`hay sync --follow` needs a fenced target. The fence also binds managers and the tenant's own keys. Paths that the
patterns leave out stay writable. The command lists the files that the mirror could overwrite or delete, and asks.")]
    Protect {
        #[command(flatten)]
        target: MirrorTarget,
        /// The mirror's source, as PROFILE:/PATH; without it, every file in TARGET is listed
        #[arg(long, value_name = "SOURCE")]
        source: Option<PathBuf>,
        #[command(flatten)]
        patterns: MirrorPatterns,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Admit the writers to a mirror's target, and shut out the mirror
    #[command(after_help = "\
Examples:
  hay failover promote berlin:/datasets --source paris:/datasets
  hay failover promote berlin:/datasets --yes

If the source answers, it becomes read-only first. The command asks before it promotes a target that may lack
some of the source's writes. It is safe to repeat, and then makes a source read-only that was down before.")]
    Promote {
        #[command(flatten)]
        target: MirrorTarget,
        /// The mirror's source, as PROFILE:/PATH; it may be down
        #[arg(long, value_name = "SOURCE")]
        source: Option<PathBuf>,
        #[command(flatten)]
        patterns: MirrorPatterns,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Copy a promoted target back to its source, and admit the writers there again
    #[command(after_help = "\
Examples:
  hay failover return berlin:/datasets --source paris:/datasets --dry-run
  hay failover return berlin:/datasets --source paris:/datasets

The command makes the source read-only, takes a snapshot of it, and lists its writes that were never mirrored.
It asks before it overwrites them. The target accepts writes until most of its changes are copied.
It is safe to repeat.")]
    Return {
        #[command(flatten)]
        target: MirrorTarget,
        /// The mirror's source, as PROFILE:/PATH
        #[arg(long, value_name = "SOURCE")]
        source: PathBuf,
        #[command(flatten)]
        patterns: MirrorPatterns,
        /// Number of files, or batches of small files, to transfer concurrently
        #[arg(short, long, default_value = JOBS, value_name = "N")]
        jobs: NonZeroUsize,
        /// Maximum bytes per second, e.g. 10MiB
        #[arg(long, value_name = "RATE", value_parser = parse_bandwidth)]
        bandwidth: Option<u64>,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Remove a directory's fence, so that it accepts writes
    #[command(after_help = "\
Examples:
  hay failover release berlin:/datasets

The directory's mirror stops, and changes nothing more.")]
    Release {
        /// A mirror's source or target, as PROFILE:/PATH
        directory: PathBuf,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

/// The directory that a mirror writes.
#[derive(Debug, Clone, Args)]
#[group(skip)]
pub struct MirrorTarget {
    /// The mirror's target, as PROFILE:/PATH, with the profile of an owner or a manager
    pub target: PathBuf,
    /// The user as which the mirror writes TARGET; later commands remember it
    #[arg(long, value_name = "NAME")]
    pub mirror_user: Option<String>,
}

/// The patterns with which the mirror runs.
#[derive(Debug, Clone, Default, Args)]
#[group(skip)]
pub struct MirrorPatterns {
    /// An --include pattern of the mirror; repeatable
    #[arg(long, value_name = "PATTERN")]
    pub include: Vec<String>,
    /// An --exclude pattern of the mirror; repeatable
    #[arg(long, value_name = "PATTERN")]
    pub exclude: Vec<String>,
}
