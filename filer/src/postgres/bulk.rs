//! All rows at once: into a database that nobody uses, or out of one whose filers have stopped. Either is one transaction, so that it is
//! done or was never begun.

use std::collections::BTreeMap;

use deadpool_postgres::ClientWrapper;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::ClusterId;
use hay_namespace::rows::{Rows, RowsError};
use hay_namespace::schema::keys::Key;
use tokio::runtime::Handle;
use uuid::Uuid;

use super::migrations::Place;
use super::rows::{Known, Moment, Purpose};
use super::tables;
use super::transaction::write;
use super::turn::Turn;
use super::{Address, Failed, OpenError, migrations};

/// Filers that said within this time that they are there.
const AT_WORK: &str =
    "SELECT address FROM filers WHERE seen_at > clock_timestamp() - interval '15 seconds' LIMIT 1";
const IS_EMPTY: &str = "SELECT NOT EXISTS (SELECT 1 FROM metadata) AND NOT EXISTS (SELECT 1 FROM tenants)";

/// Finds a row while the metadata is here. Who was silent, or started while it was brought into files, did not hear of that.
pub(super) const IS_HERE: &str = "SELECT 1 FROM cluster WHERE left_at IS NULL";

/// What a filer says that still works on a database which was left.
pub(super) fn left() -> Failure {
    let text = "the metadata is not in this filer's database any more: it was brought into the files of another filer";
    Failure::new(ErrorCode::Unavailable, text)
}

/// Has the metadata be elsewhere. One move has one number, however often it is tried.
const LEAVE: &str = "UPDATE cluster SET left_at = now(), \
         move_id = CASE WHEN left_at IS NULL THEN gen_random_uuid() ELSE move_id END RETURNING move_id";
const COME_BACK: &str = "UPDATE cluster SET left_at = NULL, move_id = NULL";

/// What a database has of the metadata.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Holds {
    /// Nothing.
    Nothing,
    /// All of it, and it is used here.
    All,
    /// What it was, or was to be. It is in the files of a filer, by this move.
    Old(Option<Uuid>),
}

/// A transaction over everything.
pub(crate) struct Bulk {
    link: ClientWrapper,
    runtime: Handle,
    holds: Holds,
}

impl Bulk {
    /// Begins, while no filer works on the database.
    ///
    /// # Errors
    /// See [`OpenError`].
    pub async fn begin(database: &Address, cluster: ClusterId) -> Result<Self, OpenError> {
        let link = database.connect().await?;
        // Until the connection ends nobody else changes anything. What is committed here the files are left for: it has to last.
        link.batch_execute(&format!("SET synchronous_commit = on; {}", Turn::Alone.lock())).await?;
        let is_distributed = migrations::is_distributed(&link).await?;
        let place = migrations::find(&link, cluster, is_distributed).await?;
        if let Some(filer) = link.query_opt(AT_WORK, &[]).await? {
            return Err(OpenError::InUse(filer.try_get(0)?));
        }
        let is_empty: bool = link.query_one(IS_EMPTY, &[]).await?.try_get(0)?;
        let holds = match place {
            Place::Left(by) => Holds::Old(by),
            Place::Here if is_empty => Holds::Nothing,
            Place::Here => Holds::All,
        };
        link.batch_execute("BEGIN").await?;
        Ok(Self { link, runtime: Handle::current(), holds })
    }

    /// What was there when it began.
    pub fn holds(&self) -> Holds {
        self.holds
    }

    /// Removes all rows, and the index of shared contents: it would tell of what was.
    ///
    /// # Errors
    /// Those of the database.
    pub async fn clear(&self) -> Result<(), OpenError> {
        let names: Vec<&str> = tables::names().collect();
        let clear = format!(
            "TRUNCATE {}; DROP TABLE IF EXISTS shared_content_index, shared_content_steps",
            names.join(", ")
        );
        Ok(self.link.batch_execute(&clear).await?)
    }

    /// Writes rows. Blocks.
    ///
    /// # Errors
    /// Those of the database: then all is undone.
    pub fn write(&self, rows: BTreeMap<Key, Option<Vec<u8>>>) -> Result<(), RowsError> {
        // The answers of old sessions came at no time that is known.
        let written = self.runtime.block_on(write(&self.link, &rows, &Known::new(), (Turn::Alone, 0)));
        written.map_err(|failed: Failed| RowsError::Engine(failed.into_failure().message.into()))
    }

    /// The rows as they are now. Looking blocks.
    pub fn rows(&self) -> impl Rows + '_ {
        Moment::begun(&self.link, &self.runtime, Purpose::Alone, Known::new())
    }

    /// Says that the metadata is not here, once this is committed. Gives the number of the move.
    ///
    /// # Errors
    /// Those of the database.
    pub async fn leave(&self) -> Result<Uuid, OpenError> {
        Ok(self.link.query_one(LEAVE, &[]).await?.try_get(0)?)
    }

    /// Makes it last. Until the end of this value nobody else changes anything all the same.
    ///
    /// # Errors
    /// Those of the database. Whether it lasts is not known then.
    pub async fn commit(&self) -> Result<(), OpenError> {
        Ok(self.link.batch_execute("COMMIT").await?)
    }

    /// Says that the metadata is here from now on, durably. After [`Bulk::commit`].
    ///
    /// # Errors
    /// Those of the database. Whether it is here is not known then.
    pub async fn come_back(&self) -> Result<(), OpenError> {
        Ok(self.link.batch_execute(COME_BACK).await?)
    }
}
