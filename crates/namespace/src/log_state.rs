//! Reads the active state-machine version and the *log time*, a clock that is replicated through the log and
//! never decreases.

use crate::rows::{Rows, RowsError, read};
use crate::schema::keys;
use crate::schema::values::LogTimeRow;

/// Returns the log time of `rows`, or 0 before the first command.
pub fn log_time(rows: &dyn Rows) -> Result<u64, RowsError> {
    Ok(log_row(rows)?.ms)
}

fn log_row(rows: &dyn Rows) -> Result<LogTimeRow, RowsError> {
    Ok(read(rows, &keys::log_time())?.unwrap_or(LogTimeRow { ms: 0, version: 1 }))
}

/// Returns the active state-machine version.
///
/// # Errors
/// Fails if that version is newer than `supported`, or cannot be read.
pub fn active_version(rows: &dyn Rows, supported: u8) -> Result<u8, RowsError> {
    Ok(supported_log_row(rows, supported)?.version)
}

pub(super) fn supported_log_row(rows: &dyn Rows, supported: u8) -> Result<LogTimeRow, RowsError> {
    match log_row(rows)? {
        row if row.version > supported => Err(RowsError::Newer { active: row.version, supported }),
        row => Ok(row),
    }
}
