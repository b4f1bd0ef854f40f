//! Marks metadata as rolled back to an earlier state.

use hay_common::clock::{Clock, SharedClock};
use hay_common::ids::{BackupId, ClusterId};
use hay_common::random::{Random, SharedRandom};
use hay_namespace::log_state::log_time;
use hay_namespace::rows::RowsError;
use hay_namespace::schema::keys::{self, Key};
use hay_namespace::schema::values::{BackupRow, RestoredRow, Row};

use crate::postgres::{Address, Bulk, DatabaseState, LostPeriod, OfflineTable, OpenError};

/// Returns the rows that mark the metadata as [restored](crate::store::restore) from a backup taken now,
/// which is retained until an operator releases it. `since_ms` is the log time.
///
/// - Later changes are lost and their numbers are reused, so change-feed clients must list their trees again.
/// - Files stored later have lost their metadata, and only their needles remain, so no orphans are deleted.
pub(crate) fn restore_marker_rows(
    since_ms: u64,
    random: &dyn Random,
    clock: &dyn Clock,
) -> (BackupId, Vec<(Key, Vec<u8>)>) {
    let backup = BackupId::from_random(random.u128());
    let row = BackupRow { since_ms, taken_ms: clock.wall_ms(), expires_ms: None };
    let restored = RestoredRow { backup, incarnation: random.u128() };
    (backup, vec![(keys::backup(backup), row.encode()), (keys::restored(), restored.encode())])
}

fn database_error(error: RowsError) -> OpenError {
    let source = std::error::Error::source(&error).map(|source| format!(": {source}"));
    OpenError::Database(format!("{error}{}", source.unwrap_or_default()))
}

fn check_active(state: DatabaseState) -> Result<(), OpenError> {
    match state {
        DatabaseState::Active => Ok(()),
        DatabaseState::Empty => Err(OpenError::Empty),
        DatabaseState::Inactive(_) => Err(OpenError::Inactive),
    }
}

/// The result of [`mark_restored`].
#[derive(Debug, Clone, Copy)]
pub struct Restored {
    /// The backup that is retained from then on.
    pub backup: BackupId,
    /// The period whose changes the database lacks.
    pub lost: LostPeriod,
}

/// Marks a database as rolled back, by the restore of a dump or by a failover. Filers that refuse service because
/// of lost commits then resume.
pub async fn mark_restored(
    database: &Address,
    cluster: ClusterId,
    random: SharedRandom,
    clock: SharedClock,
) -> Result<Restored, OpenError> {
    let now_ms = clock.wall_ms();
    if database.is_distributed() {
        let table = OfflineTable::open(database, cluster, clock.clone(), random.clone()).await?;
        let task = tokio::task::spawn_blocking(move || {
            check_active(table.inspect()?)?;
            table.check_unused()?;
            let since_ms = table.query(&|rows| log_time(rows))?;
            let (backup, rows) = restore_marker_rows(since_ms, random.as_ref(), clock.as_ref());
            table.write(rows.into_iter().map(|row| (row.0, Some(row.1))).collect())?;
            Ok(Restored { backup, lost: LostPeriod { after_ms: since_ms, before_ms: now_ms } })
        });
        return task.await.map_err(|error| OpenError::Database(error.to_string()))?;
    }
    let bulk = Bulk::begin_restore(database, cluster).await?;
    check_active(bulk.state())?;
    let task = tokio::task::spawn_blocking(move || -> Result<_, RowsError> {
        let since_ms = log_time(&bulk.rows())?;
        let (backup, rows) = restore_marker_rows(since_ms, random.as_ref(), clock.as_ref());
        bulk.write(rows.into_iter().map(|(key, value)| (key, Some(value))).collect())?;
        Ok((bulk, backup, since_ms))
    });
    let result = task.await.map_err(|error| OpenError::Database(error.to_string()))?;
    let (bulk, backup, log_ms) = result.map_err(database_error)?;
    let mut lost = bulk.accept_loss(now_ms).await?;
    // A dump from an earlier release may have no marks.
    if lost.after_ms == 0 && log_ms < lost.before_ms {
        lost.after_ms = log_ms;
    }
    bulk.commit().await?;
    Ok(Restored { backup, lost })
}
