//! The errors of opening a database, and the formatting of driver errors.

use std::error::Error as _;

use hay_common::ids::ClusterId;
use tokio_postgres::Error;

/// Why a metadata database cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The database is unreachable or returned an error.
    #[error("cannot use the metadata database: {0}")]
    Database(String),
    /// A newer release has migrated the schema.
    #[error(
        "the database has schema version {found}, but this release supports up to {known}; upgrade this program"
    )]
    Newer {
        /// The database's schema version.
        found: i32,
        /// The newest version that this release supports.
        known: i32,
    },
    /// The database belongs to another cluster.
    #[error("the database belongs to cluster {found}, not {expected}; specify another database")]
    Foreign {
        /// The cluster that owns the database.
        found: ClusterId,
        /// The expected cluster.
        expected: ClusterId,
    },
    /// The metadata was moved elsewhere, or has not been moved here completely.
    #[error(
        "the database is inactive: its metadata was moved elsewhere, or a move into it is unfinished; start the \
         filer on the move's other side, or finish the move with `hay filer convert`. If the other side is lost, \
         see docs/operations/databases.md"
    )]
    Inactive,
    /// Another process wrote to the database during an offline command.
    #[error("a filer or another command has used the database meanwhile; stop it and repeat this command")]
    Changed,
    /// The filer at this address is using the database.
    #[error("the database is in use by the filer at {0}; stop all filers first")]
    InUse(String),
    /// The filer at this address is using the database, and would be shut out by a migration.
    #[error(
        "the database is in use by the filer at {0}, which runs release 0.4.0 or earlier; upgrade the cluster first, \
         or use the `hay` of its release"
    )]
    OlderFiler(String),
    /// The database needs this `--path-index-mode`.
    #[error("the database needs --path-index-mode {0}; set that mode, or specify another database")]
    OtherMode(&'static str),
    /// The database already holds metadata.
    #[error("the database already contains metadata; specify an empty database")]
    NotEmpty,
    /// A filer has recorded that the database lacks acknowledged commits.
    #[error("{0}")]
    LostCommits(String),
    /// The database holds no metadata.
    #[error("the database contains no filer metadata; specify another database")]
    Empty,
}

impl From<Error> for OpenError {
    fn from(error: Error) -> Self {
        Self::Database(describe(&error))
    }
}

/// Formats an error with its cause. The text contains no secret, because it omits the connection string.
pub(super) fn describe(error: &Error) -> String {
    match error.source() {
        Some(source) => format!("{error}: {source}"),
        None => error.to_string(),
    }
}
