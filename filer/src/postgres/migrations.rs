//! Schema migrations. Each is one transaction and runs once, in order.

pub(super) mod older;

use hay_common::ids::ClusterId;
use tokio_postgres::Client;
use uuid::Uuid;

use super::access::history;
use super::connect::Address;
use super::distributed::{open, sql};
use super::error::OpenError;
use super::sql::tables;

/// Advisory lock held during migration, so that filers that start together take turns. See [`super::access::locks`]
/// for the other locks.
const MIGRATION_LOCK: i64 = 0x6861_795f_7461_626c;

/// One schema version.
struct Migration {
    sql: &'static str,
    /// The tables that this migration creates and that are partitioned by tenant.
    partitioned: &'static [&'static str],
}

/// Append only: existing entries have already run on deployed databases.
const MIGRATIONS: &[Migration] = &[
    Migration {
        sql: include_str!("migrations/0001_metadata.sql"),
        partitioned: &["files", "content_references", "manifests", "manifest_chunks", "changes"],
    },
    Migration { sql: include_str!("migrations/0002_state_versions.sql"), partitioned: &[] },
    Migration { sql: include_str!("migrations/0003_moves.sql"), partitioned: &[] },
    Migration { sql: include_str!("migrations/0004_audit.sql"), partitioned: &[] },
    Migration {
        sql: include_str!("migrations/0005_s3.sql"),
        partitioned: &["object_versions", "multipart_uploads", "multipart_parts"],
    },
    Migration { sql: include_str!("migrations/0006_saved.sql"), partitioned: &["saved_entries"] },
    Migration { sql: include_str!("migrations/0007_directory_quotas.sql"), partitioned: &[] },
    Migration { sql: include_str!("migrations/0008_protocol.sql"), partitioned: &[] },
];

/// Number of partitions per partitioned table.
const PARTITIONS: u32 = 16;

/// Turns off YugabyteDB's default hash sharding, with which every range scan would read the whole table.
/// Other databases lack the setting, so the statement has no effect there.
const RANGE_SHARDING: &str =
    "SELECT set_config(name, 'off', false) FROM pg_settings WHERE name = 'yb_use_hash_splitting_by_default'";

/// Rewrites that make DDL idempotent. YugabyteDB creates each table in its own transaction, so an interrupted
/// migration can leave objects that must not block the retry.
const IDEMPOTENT_DDL: [(&str, &str); 3] = [
    ("CREATE TABLE ", "CREATE TABLE IF NOT EXISTS "),
    ("CREATE VIEW ", "CREATE OR REPLACE VIEW "),
    ("ADD COLUMN ", "ADD COLUMN IF NOT EXISTS "),
];

/// The clause that makes a table partitioned.
const BY_TENANT: &str = " PARTITION BY HASH (tenant_id)";

/// Returns true if the database has Citus, which distributes tables over nodes itself.
pub(super) async fn is_citus(client: &Client) -> Result<bool, tokio_postgres::Error> {
    let citus = "SELECT EXISTS (SELECT 1 FROM pg_extension WHERE extname = 'citus')";
    client.query_one(citus, &[]).await?.try_get(0)
}

impl Address {
    /// Whether the database has a tenant. Creates no tables.
    ///
    /// # Errors
    /// Fails if the database is unreachable.
    pub async fn holds_metadata(&self) -> Result<bool, OpenError> {
        let connection = self.connect().await?;
        if self.is_distributed() {
            return open::holds_metadata(&connection).await;
        }
        refuse_distributed(&connection).await?;
        if connection.query_opt("SELECT 1 WHERE to_regclass('tenants') IS NOT NULL", &[]).await?.is_none() {
            return Ok(false);
        }
        Ok(connection.query_opt("SELECT 1 FROM tenants LIMIT 1", &[]).await?.is_some())
    }
}

async fn refuse_distributed(client: &Client) -> Result<(), OpenError> {
    if open::has_table(client, sql::TABLE).await? { Err(OpenError::OtherMode("distributed")) } else { Ok(()) }
}

/// Where the active metadata is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ActiveLocation {
    /// In this database.
    Database,
    /// In a filer's directory. Contains the move id, which moves by older releases lack.
    Directory(Option<Uuid>),
}

/// Migrates the schema and claims the database for `cluster`.
///
/// # Errors
/// Fails if the schema is from a newer release, the database belongs to another cluster, or its metadata was
/// moved out.
pub(super) async fn migrate(client: &Client, cluster: ClusterId, is_citus: bool) -> Result<(), OpenError> {
    match migrate_and_claim(client, cluster, is_citus).await? {
        ActiveLocation::Database => Ok(()),
        ActiveLocation::Directory(_) => Err(OpenError::Inactive),
    }
}

/// Like `migrate`, but returns where the active metadata is instead of requiring it to be here.
///
/// # Errors
/// Fails if the schema is from a newer release or the database belongs to another cluster.
pub(super) async fn migrate_and_claim(
    client: &Client,
    cluster: ClusterId,
    is_citus: bool,
) -> Result<ActiveLocation, OpenError> {
    refuse_distributed(client).await?;
    refuse_foreign_older(client, cluster).await?;
    client.execute("SELECT pg_advisory_lock($1)", &[&MIGRATION_LOCK]).await?;
    let result = match apply_migrations(client, is_citus).await {
        Ok(()) => claim_and_prepare(client, cluster).await,
        Err(error) => Err(error),
    };
    client.execute("SELECT pg_advisory_unlock($1)", &[&MIGRATION_LOCK]).await?;
    result
}

/// The migration of another cluster's database would shut out its filers.
async fn refuse_foreign_older(client: &Client, expected: ClusterId) -> Result<(), OpenError> {
    if !older::is_older(client).await? {
        return Ok(());
    }
    match client.query_opt("SELECT cluster_id FROM cluster WHERE cluster_id <> $1", &[&expected.0]).await? {
        Some(row) => Err(OpenError::Foreign { found: ClusterId(row.try_get(0)?), expected }),
        None => Ok(()),
    }
}

async fn claim_and_prepare(client: &Client, cluster: ClusterId) -> Result<ActiveLocation, OpenError> {
    let location = claim(client, cluster).await?;
    history::prepare(client).await?;
    Ok(location)
}

pub(super) async fn claim(client: &Client, expected: ClusterId) -> Result<ActiveLocation, OpenError> {
    // A preload reads its source without migrating it.
    let inactive_since = if older::is_older(client).await? { "left_at" } else { "inactive_since" };
    let select_owner = format!("SELECT cluster_id, {inactive_since} IS NOT NULL, move_id FROM cluster");
    let Some(row) = client.query_opt(&select_owner, &[]).await? else {
        client.execute("INSERT INTO cluster (cluster_id) VALUES ($1)", &[&expected.0]).await?;
        return Ok(ActiveLocation::Database);
    };
    let found = ClusterId(row.try_get(0)?);
    match row.try_get(1)? {
        _ if found != expected => Err(OpenError::Foreign { found, expected }),
        true => Ok(ActiveLocation::Directory(row.try_get(2)?)),
        false => Ok(ActiveLocation::Database),
    }
}

async fn apply_migrations(client: &Client, is_citus: bool) -> Result<(), OpenError> {
    let versions = "CREATE TABLE IF NOT EXISTS haystore_versions (version integer PRIMARY KEY, made_at timestamptz NOT NULL)";
    let has_nonatomic_ddl = client.execute(RANGE_SHARDING, &[]).await? > 0;
    // A read-only database refuses the statement even if the table exists.
    if !open::has_table(client, "haystore_versions").await? {
        client.batch_execute(versions).await?;
    }
    let found = client.query_one("SELECT coalesce(max(version), 0) FROM haystore_versions", &[]).await?;
    let found: i32 = found.try_get(0)?;
    let known = MIGRATIONS.len() as i32;
    if found > known {
        return Err(OpenError::Newer { found, known });
    }
    for (version, migration) in (1..).zip(MIGRATIONS).skip(found.unsigned_abs() as usize) {
        let sql = migration.text(is_citus, has_nonatomic_ddl);
        let record_version = format!("INSERT INTO haystore_versions VALUES ({version}, now())");
        if let Err(error) = client.batch_execute(&format!("BEGIN; {sql}; {record_version}; COMMIT")).await {
            client.batch_execute("ROLLBACK").await?;
            return Err(error.into());
        }
        tracing::info!(version, "database schema migrated");
    }
    if !is_citus
        && !has_nonatomic_ddl
        && let Err(error) = client.batch_execute(&vacuum_settings()).await
    {
        tracing::warn!(%error, "cannot set the tables' autovacuum parameters; the next start tries again");
    }
    Ok(())
}

/// Makes autovacuum remove deleted rows from each table and its indexes once they are 1% of it. With the default of
/// 20%, a large table keeps millions, which every scan of their range passes. A table that has its own setting keeps it.
///
/// This is no numbered migration, because it may fail to get its locks. Every start tries it again.
fn vacuum_settings() -> String {
    let tables = tables::names().map(|name| format!("to_regclass('{name}')")).collect::<Vec<_>>().join(", ");
    format!(
        "DO $$ DECLARE name regclass; BEGIN
            SET LOCAL lock_timeout = '1s';
            FOR name IN
                SELECT oid FROM pg_class LEFT JOIN pg_inherits ON inhrelid = oid
                WHERE relkind = 'r' AND coalesce(inhparent, oid) IN ({tables})
                    AND coalesce(reloptions::text, '') NOT LIKE '%autovacuum_vacuum_scale_factor%'
            LOOP
                EXECUTE format(
                    'ALTER TABLE %s SET (autovacuum_vacuum_scale_factor = 0.01, vacuum_index_cleanup = on)', name);
            END LOOP;
        END $$"
    )
}

impl Migration {
    /// Returns the migration's SQL. With `is_citus`, shards take the place of partitions. With
    /// `has_nonatomic_ddl`, the SQL tolerates a partly applied earlier attempt.
    fn text(&self, is_citus: bool, has_nonatomic_ddl: bool) -> String {
        let mut sql = self.sql.to_owned();
        if is_citus {
            sql = sql.replace(BY_TENANT, "");
        }
        for table in self.partitioned.iter().filter(|_| !is_citus) {
            for n in 0..PARTITIONS {
                sql.push_str(&format!(
                    "CREATE TABLE {table}_{n} PARTITION OF {table} FOR VALUES WITH (MODULUS {PARTITIONS}, REMAINDER {n});"
                ));
            }
        }
        match has_nonatomic_ddl {
            false => sql,
            true => {
                IDEMPOTENT_DDL.iter().fold(sql, |sql, (plain, idempotent)| sql.replace(plain, idempotent))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use hay_real_postgres::Postgres as Server;

    use super::*;
    use crate::postgres::Address;

    #[tokio::test]
    async fn tables_are_vacuumed_early_unless_an_operator_chose_otherwise() {
        let client = Address::parse(&Server::shared().database(), None).unwrap().connect().await.unwrap();
        let cluster = ClusterId(Uuid::from_u128(1));
        migrate(&client, cluster, false).await.unwrap();
        client.batch_execute("ALTER TABLE files_1 SET (autovacuum_vacuum_scale_factor = 0.5)").await.unwrap();
        migrate(&client, cluster, false).await.unwrap();
        for (table, factor) in [("files_0", "0.01"), ("feeds", "0.01"), ("files_1", "0.5")] {
            let options =
                client.query_one("SELECT reloptions FROM pg_class WHERE relname = $1", &[&table]).await;
            let options: Vec<String> = options.unwrap().get(0);
            assert!(
                options.contains(&format!("autovacuum_vacuum_scale_factor={factor}")),
                "{table}: {options:?}"
            );
        }
    }

    #[tokio::test]
    async fn idempotent_ddl_tolerates_existing_tables() {
        for is_citus in [false, true] {
            let database = Address::parse(&Server::shared().database(), None).unwrap();
            let client = database.connect().await.unwrap();
            for migration in MIGRATIONS.iter().chain(MIGRATIONS) {
                client.batch_execute(&migration.text(is_citus, true)).await.unwrap();
            }
            let count = client.query_one("SELECT count(*) FROM files, cluster", &[]).await.unwrap();
            assert_eq!(count.get::<_, i64>(0), 0);
            // With transactional DDL, an existing table belongs to another application, so the migration must
            // fail.
            assert!(client.batch_execute(&MIGRATIONS[0].text(is_citus, false)).await.is_err());
        }
    }
}
