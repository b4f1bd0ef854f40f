//! The optional index of which tenants have been given access to each content (docs/design/partitioning.md).
//!
//! An operator enables it in four steps: `deploy` creates the tables, `fill` indexes the existing files,
//! `write` makes filers maintain the index, and `read` makes queries use it.
//!
//! Each step is a separate, repeatable command. Filers keep running meanwhile and need no restart.

pub(super) mod files;
pub(crate) mod jobs;
pub(crate) mod scan;
pub(super) mod write_path;

use deadpool_postgres::ClientWrapper;
use hay_namespace::rows::RowsError;
use hay_namespace::schema::values::{LogTimeRow, Row};
use hay_namespace::schema::{arrival, keys};

use self::jobs::queue_backfill;
use self::write_path::IS_DEPLOYED;
use super::access::rows::run_statement;
use super::failure::TransactionError;
use super::sql::statements::Statement;
use crate::limits::SHARED_INDEX_LOCK_TIMEOUT;

/// The first state-machine version with the present index. An earlier one also lists the files that arrived
/// after a share, so it is rebuilt when this version becomes active.
const MAINTAINED_SINCE: u8 = arrival::SINCE;

/// All tables of the index.
pub(super) const TABLES: &str = "shared_content_index, shared_content_files, shared_content_shares, shared_content_jobs, shared_content_steps";

/// The completed steps of enabling the index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Steps {
    /// The index exists.
    pub deployed: bool,
    /// The index covers the existing files.
    pub filled: bool,
    /// Filers keep the index up to date.
    pub written: bool,
    /// Queries use the index.
    pub read: bool,
}

/// Returns whether `sql` finds a row.
pub(crate) async fn returns_rows(
    connection: &ClientWrapper,
    sql: &str,
) -> Result<bool, tokio_postgres::Error> {
    Ok(!run_statement(connection, &Statement { sql: sql.to_owned(), values: Vec::new() }).await?.is_empty())
}

pub(crate) async fn steps(connection: &ClientWrapper) -> Result<Steps, TransactionError> {
    if !returns_rows(connection, "SELECT 1 WHERE to_regclass('shared_content_steps') IS NOT NULL").await? {
        return Ok(Steps::default());
    }
    let row =
        connection.query_one("SELECT is_filled, is_written, is_read FROM shared_content_steps", &[]).await?;
    let filled = row.try_get(0)?
        && version_to_build(connection).await?.is_none()
        && !returns_rows(connection, IS_BACKFILLING).await?;
    Ok(Steps { deployed: true, filled, written: row.try_get(1)?, read: row.try_get(2)? })
}

/// Returns the state-machine version for which the tables must be built, or `None` if they have been.
async fn version_to_build(connection: &ClientWrapper) -> Result<Option<u8>, TransactionError> {
    let row = connection.query_opt("SELECT value FROM metadata WHERE key = $1", &[&keys::log_time()]).await?;
    let value: Option<&[u8]> = row.as_ref().map(|row| row.try_get(0)).transpose()?;
    let log_time = value.map(LogTimeRow::decode).transpose().map_err(RowsError::from)?;
    let version = log_time.map_or(1, |row| row.version).min(MAINTAINED_SINCE);
    let is_built = format!("SELECT 1 FROM shared_content_steps WHERE state_version >= {version}");
    let is_current =
        returns_rows(connection, IS_DEPLOYED).await? && returns_rows(connection, &is_built).await?;
    Ok((!is_current).then_some(version))
}

/// Creates the tables, or empties those of an earlier version and queues their backfill.
pub(crate) async fn upgrade(connection: &ClientWrapper) -> Result<(), TransactionError> {
    let Some(version) = version_to_build(connection).await? else { return Ok(()) };
    // Commands would queue behind a table lock that waits for a long reader, such as `pg_dump`.
    let lock_ms = SHARED_INDEX_LOCK_TIMEOUT.as_millis();
    let (tables, backfill) = (include_str!("migrations/shared_content.sql"), queue_backfill("is_written"));
    // The statements of one call form one transaction.
    let sql = format!(
        "SET LOCAL lock_timeout = {lock_ms}; {tables}; \
         TRUNCATE shared_content_index, shared_content_files, shared_content_jobs; \
         UPDATE shared_content_steps SET state_version = {version}, is_filled = is_written; {backfill}"
    );
    connection.batch_execute(&sql).await?;
    tracing::info!(state_version = version, "shared-content index reset");
    Ok(())
}

pub(crate) const IS_BACKFILLING: &str = "SELECT 1 FROM shared_content_jobs WHERE is_backfill LIMIT 1";
