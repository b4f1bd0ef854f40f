//! Checks the format version of a database.

use std::path::Path;

use hay_namespace::rows::Rows;
use hay_namespace::schema::keys;
use hay_namespace::schema::values::{DecodeRowError, FORMAT_VERSION, FormatRow, Row};

use super::engine::Database;
use super::error::OpenStoreError;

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
