//! Recognises a database that only releases before the current protocol number have used. Nothing here writes.

use tokio_postgres::Client;

use crate::postgres::connect::Address;
use crate::postgres::distributed::open;
use crate::postgres::error::OpenError;

/// The first schema version that the filers of 0.4.0 refuse.
const PROTOCOL_SCHEMA_VERSION: i32 = 8;

/// Finds a filer that has reported within the last 15 seconds.
pub(in crate::postgres) const FIND_RUNNING_FILER: &str =
    "SELECT address FROM filers WHERE seen_at > clock_timestamp() - interval '15 seconds' LIMIT 1";

/// Which releases use a database.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DatabaseRelease {
    /// It is empty, or already shuts out the older filers.
    Current,
    /// Opening it would shut out the older filers.
    Older {
        /// The address of one that is still connected.
        running_filer: Option<String>,
    },
}

impl Address {
    /// Finds out which releases use the database, without changing it.
    ///
    /// # Errors
    /// Fails if the database is unreachable.
    pub async fn release(&self) -> Result<DatabaseRelease, OpenError> {
        let connection = self.connect().await?;
        if !self.is_distributed() {
            return release(&connection).await;
        }
        if !open::is_older(&connection).await? {
            return Ok(DatabaseRelease::Current);
        }
        Ok(DatabaseRelease::Older { running_filer: open::running_filer(&connection).await? })
    }
}

/// Whether the tables exist, and the older filers still accept them.
pub(super) async fn is_older(client: &Client) -> Result<bool, OpenError> {
    if !open::has_table(client, "haystore_versions").await? {
        return Ok(false);
    }
    let found = client.query_one("SELECT coalesce(max(version), 0) FROM haystore_versions", &[]).await?;
    Ok((1..PROTOCOL_SCHEMA_VERSION).contains(&found.try_get::<_, i32>(0)?))
}

async fn release(client: &Client) -> Result<DatabaseRelease, OpenError> {
    if !is_older(client).await? {
        return Ok(DatabaseRelease::Current);
    }
    let filer = client.query_opt(FIND_RUNNING_FILER, &[]).await?;
    Ok(DatabaseRelease::Older { running_filer: filer.map(|row| row.try_get(0)).transpose()? })
}

/// Keeps an operator's command from migrating the tables under a running cluster of an older release.
pub(in crate::postgres) async fn refuse_running_filer(client: &Client) -> Result<(), OpenError> {
    match release(client).await? {
        DatabaseRelease::Older { running_filer: Some(address) } => Err(OpenError::OlderFiler(address)),
        DatabaseRelease::Older { running_filer: None } | DatabaseRelease::Current => Ok(()),
    }
}
