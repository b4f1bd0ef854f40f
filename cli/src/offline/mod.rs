//! The commands that work without a gateway, directly on a server's files, database or volumes.

mod backup_directory;
mod check_database;
mod convert;
mod database;
mod errors;
mod find_backup;
mod force_recover;
mod fsck;
mod fsck_metadata;
mod inspect;
mod lost_members;
mod records;
mod rejoin;
mod restore;
mod restored;
mod shared_content;
mod source;

pub use backup_directory::{BackupDirectory, MANIFEST, Manifest, ROWS, sha256_file};
pub use check_database::{CheckDatabaseArgs, check_database};
pub use convert::convert;
pub use errors::local_error;
pub use find_backup::find_backup;
pub use force_recover::{ForceRecoverArgs, force_recover};
pub use fsck::fsck;
pub use inspect::inspect;
pub use rejoin::{RejoinArgs, rejoin};
pub use restore::{restore, restore_backup};
pub use restored::restored;
pub use shared_content::shared_content;
