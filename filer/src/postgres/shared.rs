//! The index of contents that tenants have in common, and the way to it: deploy, fill, write, read.
//!
//! Tenants share a content when the merger has joined their copies (docs/design/garbage-collection.md). Each step is a command of its own and may be repeated;
//! filers go on working meanwhile, and follow without a restart.

use deadpool_postgres::ClientWrapper;
use hay_common::ids::{ClusterId, ContentHash, TenantId};

use super::rows::ask;
use super::statements::Statement;
use super::turn::lock_to_write;
use super::value::Value;
use super::{Address, OpenError, migrations};

/// Copies that are looked at in one step.
const COPIES_AT_ONCE: u64 = 10_000;

/// The copies behind one. That comes as values: joined with where it is noted, all copies before it would be read each time.
pub(super) const NEXT_COPIES: &str = "SELECT content_hash, copy_id FROM content_copies WHERE (content_hash, copy_id) > ($1, $2) \
     ORDER BY content_hash, copy_id LIMIT $3";

/// Tenants of some copies, where they are several: `{copies}` names the copies. The first is said to own the content.
const COMMON: &str = "SELECT encode(content_hash, 'hex') AS hash, array_agg(copy_holders.tenant_id ORDER BY copy_holders.tenant_id) AS tenants \
     FROM {copies} AS looked JOIN copy_holders ON copy_holders.copy_id = looked.copy_id \
     GROUP BY content_hash, looked.copy_id HAVING count(*) > 1";

/// Brings what `{common}` gives into the index.
const NOTE: &str = "WITH common AS ({common}), \
     old AS (DELETE FROM shared_content_index AS old USING common \
             WHERE old.content_hash = common.hash AND old.share_type IS NULL AND old.owner_tenant_id <> common.tenants[1]) \
     INSERT INTO shared_content_index (content_hash, owner_tenant_id, shared_with_tenants) \
     SELECT DISTINCT ON (hash) hash, tenants[1], tenants[2:] FROM common ORDER BY hash, cardinality(tenants) DESC \
     ON CONFLICT (content_hash, owner_tenant_id) DO UPDATE SET shared_with_tenants = excluded.shared_with_tenants";

/// What a tenant has in common with others, by the index. It is found by the tenant, by the GIN index and by that of the owners, and put in
/// order then.
pub(super) const INDEXED: &str = "WITH found AS MATERIALIZED ( \
         SELECT content_hash, cardinality(shared_with_tenants)::bigint AS others FROM shared_content_index \
         WHERE shared_with_tenants @> ARRAY[$1]::uuid[] \
         UNION ALL SELECT content_hash, cardinality(shared_with_tenants)::bigint FROM shared_content_index \
         WHERE owner_tenant_id = $1) \
     SELECT content_hash, max(others) FROM found WHERE content_hash > $2 \
     GROUP BY content_hash ORDER BY content_hash LIMIT $3";
/// The same, by the holders of all copies.
const HELD: &str = "SELECT encode(mine.content_hash, 'hex'), count(*) FROM content_references AS mine \
     JOIN copy_holders ON copy_holders.copy_id = mine.copy_id AND copy_holders.tenant_id <> mine.tenant_id \
     WHERE mine.tenant_id = $1 AND mine.content_hash > decode($2, 'hex') \
     GROUP BY mine.content_hash ORDER BY mine.content_hash LIMIT $3";

fn note(copies: &str) -> String {
    NOTE.replace("{common}", &COMMON.replace("{copies}", copies))
}

/// After copies of some contents were joined: notes who has them in common, if that is written by now.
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

/// How far the way to the index is gone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Steps {
    /// The index is there.
    pub deployed: bool,
    /// It holds what was there before.
    pub filled: bool,
    /// Filers write what comes.
    pub written: bool,
    /// Questions are answered from it.
    pub read: bool,
}

/// Why a step can't be taken.
#[derive(Debug, thiserror::Error)]
pub enum StepError {
    /// The database.
    #[error(transparent)]
    Database(#[from] OpenError),
    /// One that comes before it is missing.
    #[error("{0} first")]
    Before(&'static str),
}

impl From<tokio_postgres::Error> for StepError {
    fn from(error: tokio_postgres::Error) -> Self {
        Self::Database(error.into())
    }
}

/// The index, for whoever operates it.
pub struct SharedContent {
    link: ClientWrapper,
}

impl SharedContent {
    /// That of a cluster's database. Within a tokio runtime.
    ///
    /// # Errors
    /// Those of the database.
    pub async fn at(database: &Address, cluster: ClusterId) -> Result<Self, OpenError> {
        let link = database.connect().await?;
        let is_distributed = migrations::is_distributed(&link).await?;
        migrations::migrate(&link, cluster, is_distributed).await?;
        Ok(Self { link })
    }

    /// How far it is.
    ///
    /// # Errors
    /// Those of the database.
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

    /// Makes the index, empty.
    ///
    /// # Errors
    /// Those of the database.
    pub async fn deploy(&self) -> Result<(), StepError> {
        Ok(self.link.batch_execute(include_str!("migrations/shared_content.sql")).await?)
    }

    /// Fills it with what is there already, some copies at a time, and tells `progress` how many. Goes on where it was cut off.
    ///
    /// # Errors
    /// Where it is not deployed; those of the database.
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
            // Before it reads anything: else it could write what it has read over what the merger has noted since.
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

    /// Has filers write to it what comes, then fills it once more: with what came since the first time.
    ///
    /// # Errors
    /// Where it was not filled; those of the database.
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

    /// Has questions answered from it.
    ///
    /// # Errors
    /// Where it may lack something; those of the database.
    pub async fn read(&self) -> Result<(), StepError> {
        let steps = self.steps().await?;
        if !steps.written || !steps.filled {
            return Err(StepError::Before("have the index written"));
        }
        Ok(self.link.batch_execute("UPDATE shared_content_steps SET is_read = true").await?)
    }

    /// Contents that a tenant has in common with others, after `after`, and how many others: from the index once it is read, else from the
    /// holders of all copies.
    ///
    /// # Errors
    /// Those of the database.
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
