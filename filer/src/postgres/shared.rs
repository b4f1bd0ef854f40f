//! The optional index of contents that tenants share, and the steps that enable it: deploy, fill, write and
//! read.
//!
//! Tenants share a content once deduplication has merged their copies (docs/design/garbage-collection.md).
//! Each step is a separate, repeatable command. Filers keep running meanwhile and need no restart.

use deadpool_postgres::ClientWrapper;
use hay_common::ids::{ClusterId, ContentHash, TenantId};

use super::rows::ask;
use super::statements::Statement;
use super::turn::lock_to_write;
use super::value::Value;
use super::{Address, OpenError, migrations};

/// Copies processed per page of the fill.
const COPIES_AT_ONCE: u64 = 10_000;

/// Selects the copies after a cursor. The cursor is passed as parameters, because a join with the progress
/// row would reread all earlier copies each time.
pub(super) const NEXT_COPIES: &str = "SELECT content_hash, copy_id FROM content_copies WHERE (content_hash, copy_id) > ($1, $2) \
     ORDER BY content_hash, copy_id LIMIT $3";

/// Selects the tenants of each copy in `{copies}` that has more than one. The first tenant is listed as the
/// owner.
const COMMON: &str = "SELECT encode(content_hash, 'hex') AS hash, array_agg(copy_holders.tenant_id ORDER BY copy_holders.tenant_id) AS tenants \
     FROM {copies} AS looked JOIN copy_holders ON copy_holders.copy_id = looked.copy_id \
     GROUP BY content_hash, looked.copy_id HAVING count(*) > 1";

/// Writes the result of `{common}` to the index.
const NOTE: &str = "WITH common AS ({common}), \
     old AS (DELETE FROM shared_content_index AS old USING common \
             WHERE old.content_hash = common.hash AND old.share_type IS NULL AND old.owner_tenant_id <> common.tenants[1]) \
     INSERT INTO shared_content_index (content_hash, owner_tenant_id, shared_with_tenants) \
     SELECT DISTINCT ON (hash) hash, tenants[1], tenants[2:] FROM common ORDER BY hash, cardinality(tenants) DESC \
     ON CONFLICT (content_hash, owner_tenant_id) DO UPDATE SET shared_with_tenants = excluded.shared_with_tenants";

/// Lists a tenant's shared contents from the index. The rows are first found by tenant, through the GIN index
/// and the owner index, and sorted afterwards.
pub(super) const INDEXED: &str = "WITH found AS MATERIALIZED ( \
         SELECT content_hash, cardinality(shared_with_tenants)::bigint AS others FROM shared_content_index \
         WHERE shared_with_tenants @> ARRAY[$1]::uuid[] \
         UNION ALL SELECT content_hash, cardinality(shared_with_tenants)::bigint FROM shared_content_index \
         WHERE owner_tenant_id = $1) \
     SELECT content_hash, max(others) FROM found WHERE content_hash > $2 \
     GROUP BY content_hash ORDER BY content_hash LIMIT $3";
/// Lists a tenant's shared contents from `copy_holders`, without the index.
const HELD: &str = "SELECT encode(mine.content_hash, 'hex'), count(*) FROM content_references AS mine \
     JOIN copy_holders ON copy_holders.copy_id = mine.copy_id AND copy_holders.tenant_id <> mine.tenant_id \
     WHERE mine.tenant_id = $1 AND mine.content_hash > decode($2, 'hex') \
     GROUP BY mine.content_hash ORDER BY mine.content_hash LIMIT $3";

fn note(copies: &str) -> String {
    NOTE.replace("{common}", &COMMON.replace("{copies}", copies))
}

/// Updates the index after copies of `hashes` were merged, if writing to it is enabled.
pub(super) async fn joined(
    link: &ClientWrapper,
    hashes: &[ContentHash],
) -> Result<(), tokio_postgres::Error> {
    let there = link.query_one("SELECT to_regclass('shared_content_index') IS NOT NULL", &[]).await?;
    if !there.try_get::<_, bool>(0)? {
        return Ok(());
    }
    let copies = "(SELECT content_hash, copy_id FROM content_copies WHERE content_hash = $1 \
                  AND EXISTS (SELECT 1 FROM shared_content_steps WHERE is_written))";
    for hash in hashes {
        let values = vec![Value::Bytes(hash.0.to_vec())];
        ask(link, &Statement { sql: note(copies), values }).await?;
    }
    Ok(())
}

/// The completed steps of enabling the index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Steps {
    /// The index exists.
    pub deployed: bool,
    /// The index covers the existing copies.
    pub filled: bool,
    /// Filers add new merges to the index.
    pub written: bool,
    /// Queries use the index.
    pub read: bool,
}

/// Why a step failed.
#[derive(Debug, thiserror::Error)]
pub enum StepError {
    /// A database error.
    #[error(transparent)]
    Database(#[from] OpenError),
    /// An earlier step has not been completed.
    #[error("{0} first")]
    Before(&'static str),
}

impl From<tokio_postgres::Error> for StepError {
    fn from(error: tokio_postgres::Error) -> Self {
        Self::Database(error.into())
    }
}

/// An operator's handle on the shared-content index.
pub struct SharedContent {
    link: ClientWrapper,
}

impl SharedContent {
    /// Connects to a cluster's database. Requires a Tokio runtime.
    pub async fn at(database: &Address, cluster: ClusterId) -> Result<Self, OpenError> {
        let link = database.connect().await?;
        let is_distributed = migrations::is_distributed(&link).await?;
        migrations::migrate(&link, cluster, is_distributed).await?;
        Ok(Self { link })
    }

    /// Returns the completed steps.
    pub async fn steps(&self) -> Result<Steps, StepError> {
        let there =
            self.link.query_one("SELECT to_regclass('shared_content_steps') IS NOT NULL", &[]).await?;
        if !there.try_get::<_, bool>(0)? {
            return Ok(Steps::default());
        }
        let steps = "SELECT is_filled, is_written, is_read FROM shared_content_steps";
        let row = self.link.query_one(steps, &[]).await?;
        Ok(Steps { deployed: true, filled: row.try_get(0)?, written: row.try_get(1)?, read: row.try_get(2)? })
    }

    /// Creates the empty index.
    pub async fn deploy(&self) -> Result<(), StepError> {
        Ok(self.link.batch_execute(include_str!("migrations/shared_content.sql")).await?)
    }

    /// Fills the index from the existing copies, page by page, and calls `progress` with the size of each
    /// page. An interrupted fill resumes.
    ///
    /// # Errors
    /// Fails if the index is not deployed.
    pub async fn fill(&self, progress: &mut dyn FnMut(u64)) -> Result<(), StepError> {
        if !self.steps().await?.deployed {
            return Err(StepError::Before("deploy the index"));
        }
        let copies = "(SELECT content_hash, copy_id FROM content_copies \
                      WHERE (content_hash, copy_id) > ($1, $2) AND (content_hash, copy_id) <= ($3, $4))";
        let noted = "SELECT filled_hash, filled_copy FROM shared_content_steps";
        let place = |row: &tokio_postgres::Row| -> Result<[Value; 2], tokio_postgres::Error> {
            Ok([Value::Bytes(row.try_get(0)?), Value::Id(row.try_get(1)?)])
        };
        loop {
            let from = place(&self.link.query_one(noted, &[]).await?)?;
            let values = from.iter().cloned().chain([Value::number(COPIES_AT_ONCE)]).collect();
            let page = ask(&self.link, &Statement { sql: NEXT_COPIES.to_owned(), values }).await?;
            let Some(last) = page.last() else { break };
            let to = place(last)?;
            let filled = "UPDATE shared_content_steps SET filled_hash = $1, filled_copy = $2";
            let steps = [
                Statement { sql: note(copies), values: from.iter().chain(&to).cloned().collect() },
                Statement { sql: filled.to_owned(), values: to.to_vec() },
            ];
            // Lock before reading. Otherwise stale results could overwrite what the deduplication job has
            // written since.
            let begin = format!("BEGIN ISOLATION LEVEL READ COMMITTED; {}", lock_to_write());
            self.link.batch_execute(&begin).await?;
            for step in &steps {
                ask(&self.link, step).await?;
            }
            self.link.batch_execute("COMMIT").await?;
            progress(page.len() as u64);
        }
        Ok(self.link.batch_execute("UPDATE shared_content_steps SET is_filled = true").await?)
    }

    /// Makes filers write to the index, then fills it again to cover merges since the first fill.
    ///
    /// # Errors
    /// Fails if the index has not been filled.
    pub async fn write(&self, progress: &mut dyn FnMut(u64)) -> Result<(), StepError> {
        let steps = self.steps().await?;
        if !steps.filled && !steps.written {
            return Err(StepError::Before("fill the index"));
        }
        if !steps.written {
            let begin = "UPDATE shared_content_steps SET is_written = true, is_filled = false, filled_hash = '', \
                         filled_copy = '00000000-0000-0000-0000-000000000000'";
            self.link.batch_execute(begin).await?;
        }
        self.fill(progress).await
    }

    /// Makes queries use the index.
    ///
    /// # Errors
    /// Fails unless the write step is complete, because the index could lack rows.
    pub async fn read(&self) -> Result<(), StepError> {
        let steps = self.steps().await?;
        if !steps.written || !steps.filled {
            return Err(StepError::Before("have the index written"));
        }
        Ok(self.link.batch_execute("UPDATE shared_content_steps SET is_read = true").await?)
    }

    /// Lists the contents after `after` that a tenant shares, each with the number of other tenants. Uses the
    /// index if reading is enabled, and `copy_holders` otherwise.
    pub async fn of(
        &self,
        tenant: TenantId,
        after: &str,
        limit: u32,
    ) -> Result<Vec<(String, u64)>, StepError> {
        let sql = if self.steps().await?.read { INDEXED } else { HELD };
        let values = vec![Value::Id(tenant.0), Value::Text(after.to_owned()), Value::Number(limit.into())];
        let found = ask(&self.link, &Statement { sql: sql.to_owned(), values }).await?;
        let read =
            |row: &tokio_postgres::Row| Ok((row.try_get(0)?, row.try_get::<_, i64>(1)?.unsigned_abs()));
        found.iter().map(read).collect()
    }
}
