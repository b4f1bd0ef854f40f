//! The commands that work without a gateway, directly on a server's files, database or volumes.

mod alone;
mod backup_directory;
mod convert;
mod find_backup;
mod fsck;
mod inspect;
mod records;
mod restore;
mod restored;
mod shared_content;
mod source;

pub use alone::go_on_alone;
pub use backup_directory::BackupDirectory;
pub use convert::convert;
pub use find_backup::find_backup;
pub use fsck::fsck;
pub use inspect::inspect;
pub use restore::{MANIFEST, Manifest, ROWS, restore, sum};
pub use restored::restored;
pub use shared_content::shared_content;

use std::path::Path;

use hay_command::{Exit, Stop};
use hay_common::disk::RealDisk;
use hay_common::ids::ClusterId;
use hay_filer::PostgresAddress;
use hay_proto::rpc::credential::ClusterKey;

use crate::flags::DatabaseArgs;

fn failed(error: impl Into<anyhow::Error>) -> Stop {
    Stop::local(format!("{:#}", error.into()))
}

/// Returns the PostgreSQL address and the id of the cluster that the database must belong to.
fn database(args: &DatabaseArgs) -> Result<(PostgresAddress, ClusterId), Stop> {
    let database = args.postgres.address(args.insecure_no_tls).map_err(failed)?;
    let path = &args.cluster_key;
    let key = ClusterKey::load(&RealDisk, path).map_err(failed)?;
    let key = key.ok_or_else(|| Stop::usage(format!("there is no cluster key {}", path.display())))?;
    Ok((database, key.cluster()))
}

/// The error for a file that could not be examined, as opposed to one found to be corrupt.
fn blind(path: &Path, why: impl std::fmt::Display) -> Stop {
    Stop { exit: Exit::Usage, code: "unreadable".into(), message: format!("{}: {why}", path.display()) }
}
