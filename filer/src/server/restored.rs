//! Metadata that are older than what was done with them have to know it: from their rows nobody can see it.

use hay_common::clock::{Clock, SharedClock};
use hay_common::ids::{BackupId, ClusterId};
use hay_common::random::{Random, SharedRandom};
use hay_namespace::apply::log_time;
use hay_namespace::rows::RowsError;
use hay_namespace::schema::keys::{self, Key};
use hay_namespace::schema::values::{BackupRow, RestoredRow, Row};

use crate::postgres::{Address, Bulk, Holds, OpenError};

/// The rows that say so, as those of a filer that was [restored](crate::store::restore): from a backup of this moment that is kept until
/// somebody releases it. `since_ms`: the log time.
///
/// - Changes that came later are lost, and their numbers are given again. So whoever follows what changes lists everything anew.
/// - Contents that were named later are all that is left of that time. So none is deleted because nobody names it.
pub(super) fn begun_anew(
    since_ms: u64,
    random: &dyn Random,
    clock: &dyn Clock,
) -> (BackupId, Vec<(Key, Vec<u8>)>) {
    let backup = BackupId::from_random(random.u128());
    let kept = BackupRow { since_ms, taken_ms: clock.wall_ms(), expires_ms: None };
    let restored = RestoredRow { backup, incarnation: random.u128() };
    (backup, vec![(keys::backup(backup), kept.encode()), (keys::restored(), restored.encode())])
}

fn unusable(error: RowsError) -> OpenError {
    let source = std::error::Error::source(&error).map(|source| format!(": {source}"));
    OpenError::Database(format!("{error}{}", source.unwrap_or_default()))
}

/// Says in a database that it came back from a dump, before a filer works on it. Gives the backup that is kept from then on. To be called after
/// each restore: no dump knows of the next.
///
/// # Errors
/// See [`OpenError`].
pub async fn note_restored(
    database: &Address,
    cluster: ClusterId,
    (random, clock): (SharedRandom, SharedClock),
) -> Result<BackupId, OpenError> {
    let bulk = Bulk::begin(database, cluster).await?;
    match bulk.holds() {
        Holds::All => {}
        Holds::Nothing => return Err(OpenError::Empty),
        Holds::Old(_) => return Err(OpenError::Left),
    }
    let noting = tokio::task::spawn_blocking(move || -> Result<_, RowsError> {
        let since_ms = log_time(&bulk.rows())?;
        let (backup, rows) = begun_anew(since_ms, random.as_ref(), clock.as_ref());
        bulk.write(rows.into_iter().map(|(key, value)| (key, Some(value))).collect())?;
        Ok((bulk, backup))
    });
    let noted = noting.await.map_err(|ended| OpenError::Database(ended.to_string()))?;
    let (bulk, backup) = noted.map_err(unusable)?;
    bulk.commit().await?;
    Ok(backup)
}
