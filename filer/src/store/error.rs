//! The errors of the embedded store.

use std::path::PathBuf;

use hay_consensus::StateError;
use hay_namespace::rows::RowsError;

use super::engine::{EngineError, PathIndexMode, corruption};
use super::layout::LayoutError;

/// Why the metadata cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenStoreError {
    /// The directory layout is unusable.
    #[error(transparent)]
    Layout(#[from] LayoutError),
    /// The engine failed to open the database.
    #[error("cannot open the metadata in {dir}", dir = dir.display())]
    Engine {
        /// The database's directory.
        dir: PathBuf,
        /// The engine's error.
        #[source]
        source: EngineError,
    },
    /// A filer or a conversion holds the directory lock.
    #[error("the metadata in {} is in use by a filer or by `hay filer convert`; stop the filer or wait for the conversion", .0.display())]
    InUse(PathBuf),
    /// PostgreSQL is configured, but the directory holds active metadata.
    #[error(
        "{} contains metadata that has not been moved to a database; run `hay filer convert --to postgres` or `--to distributed`, or specify a new directory",
        .0.display()
    )]
    NotInPostgres(PathBuf),
    /// The metadata is in a different engine than the configured one.
    #[error(
        "the metadata in {dir} uses the {found} engine, not {expected}; start with {}, or convert it with `hay filer convert`",
        found.flags(), dir = dir.display()
    )]
    Mode {
        /// The filer's directory.
        dir: PathBuf,
        /// The actual engine.
        found: PathIndexMode,
        /// The configured engine.
        expected: PathIndexMode,
    },
    /// The metadata was moved to PostgreSQL.
    #[error(
        "the metadata of {dir} is in a database; start with --path-index-mode postgres or distributed, or move it \
         back with `hay filer convert --from postgres` or `--from distributed`. If the database is inactive too, a \
         move was interrupted; repeat its `hay filer convert` command", dir = .0.display()
    )]
    InPostgres(PathBuf),
    /// The database has a different format version.
    #[error(
        "the metadata in {dir} has format {found}, but this release uses format {known}. Nothing was changed; \
         use the release that wrote it", dir = dir.display()
    )]
    Format {
        /// The database's directory.
        dir: PathBuf,
        /// The database's format version, or 0 if it has none.
        found: u32,
        /// The format version of this release.
        known: u32,
    },
    /// The format row is unreadable.
    #[error("the metadata in {dir} is corrupt", dir = dir.display())]
    Damaged {
        /// The database's directory.
        dir: PathBuf,
        #[source]
        source: RowsError,
    },
}

/// Converts an engine's error. Only this function decides that the state is corrupt.
pub(super) fn engine_error(error: EngineError) -> StateError {
    corruption(&error).map_or(StateError::Engine(error), StateError::Corrupt)
}
