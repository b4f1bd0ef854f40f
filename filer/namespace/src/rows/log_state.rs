//! Reads the active state-machine version and the log time.

use crate::limits::LOG_TIME_JUMP_MAX;
use crate::rows::{Rows, RowsError, read};
use crate::schema::keys;
use crate::schema::s3::AGREEMENT_SINCE;
use crate::schema::values::LogTimeRow;

/// Returns the log time of `rows`, or 0 before the first command.
pub fn log_time(rows: &dyn Rows) -> Result<u64, RowsError> {
    Ok(log_row(rows)?.ms)
}

fn log_row(rows: &dyn Rows) -> Result<LogTimeRow, RowsError> {
    Ok(read(rows, &keys::log_time())?.unwrap_or(LogTimeRow::new(0, 1)))
}

/// Returns the active state-machine version.
///
/// # Errors
/// Fails if that version is newer than `supported`, or cannot be read.
pub fn active_version(rows: &dyn Rows, supported: u8) -> Result<u8, RowsError> {
    Ok(supported_log_row(rows, supported)?.version)
}

pub(crate) fn supported_log_row(rows: &dyn Rows, supported: u8) -> Result<LogTimeRow, RowsError> {
    match log_row(rows)? {
        row if row.version > supported => Err(RowsError::Newer { active: row.version, supported }),
        row => Ok(row),
    }
}

/// Log time never decreases, and follows a clock jump only in bounded steps. A briefly wrong clock must not
/// expire every session.
pub(crate) fn next_log_time(log_ms: u64, wall_ms: u64) -> u64 {
    wall_ms.clamp(log_ms, log_ms.saturating_add(LOG_TIME_JUMP_MAX.as_millis() as u64))
}

/// Whether [`AGREEMENT_SINCE`] is active, for code that also serves queries.
pub(crate) fn is_agreement_active(rows: &dyn Rows) -> Result<bool, RowsError> {
    Ok(active_version(rows, u8::MAX)? >= AGREEMENT_SINCE)
}
