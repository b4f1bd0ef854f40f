//! Writes the format version into a new database, and checks that of an existing one.

use std::path::Path;

use hay_common::disk::Disk;
use hay_namespace::rows::Rows;
use hay_namespace::schema::keys;
use hay_namespace::schema::values::{DecodeRowError, FORMAT_VERSION, FormatRow, Row};

use super::engine::{BlockCache, Changes, Database, PathIndexMode};
use super::error::OpenStoreError;
use super::layout::Layout;

/// Creates an empty database and makes it the current one.
pub(super) fn create_database(
    layout: &Layout,
    disk: &dyn Disk,
    number: u64,
    mode: PathIndexMode,
    blocks: &BlockCache,
) -> Result<Database, OpenStoreError> {
    let path = layout.state(number);
    let row = FormatRow { version: FORMAT_VERSION };
    let created = Database::open(mode, &path, blocks).and_then(|db| {
        db.write(&Changes::from([(keys::format(), Some(row.encode()))]))?;
        db.flush()?;
        Ok(db)
    });
    let db = created.map_err(|source| OpenStoreError::Engine { dir: path, source })?;
    layout.publish(disk, number, mode)?;
    Ok(db)
}

pub(super) fn check_format(db: &Database, dir: &Path) -> Result<(), OpenStoreError> {
    let unsupported = |found| OpenStoreError::Format { dir: dir.to_owned(), found, known: FORMAT_VERSION };
    let damaged = |source| OpenStoreError::Damaged { dir: dir.to_owned(), source };
    match db.latest().get(&keys::format()).map_err(damaged)?.map(|bytes| FormatRow::decode(&bytes)) {
        Some(Ok(row)) if row.version == FORMAT_VERSION => Ok(()),
        Some(Ok(row)) => Err(unsupported(row.version)),
        Some(Err(DecodeRowError::NewerVersion { found, .. })) => Err(unsupported(u32::from(found))),
        Some(Err(error)) => Err(damaged(error.into())),
        None => Err(unsupported(0)),
    }
}
