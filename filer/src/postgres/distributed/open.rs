//! Checks that a database is suitable, creates its table and claims it for a cluster.

use std::time::{SystemTime, UNIX_EPOCH};

use hay_common::ids::ClusterId;
use hay_namespace::rows::read;
use hay_namespace::schema::keys::{self, Family};
use hay_namespace::schema::values::Row;
use tokio_postgres::Client;

use super::control::{self, Heartbeat, Owner};
use super::sql::Table;
use super::{Distributed, sql};
use crate::postgres::OpenError;
use crate::postgres::failure::TransactionError;

/// The oldest release of each product that runs all statements.
const VERSIONS_MIN: [(&str, [u32; 2]); 2] = [("CockroachDB", [19, 2]), ("PostgreSQL", [11, 0])];
/// Filers that start together conflict when they claim the database.
const CLAIM_ATTEMPTS_MAX: u32 = 8;

/// Returns why a database that describes itself so cannot be used.
fn unsuitable(version: &str, isolation: &str, has_citus: bool) -> Option<String> {
    let mut numbers = version.split(|c: char| !c.is_ascii_digit()).filter_map(|digits| digits.parse().ok());
    let found @ [major, minor] = [(); 2].map(|()| numbers.next().unwrap_or(0));
    if let Some((product, [major_min, minor_min])) =
        VERSIONS_MIN.iter().find(|min| version.starts_with(min.0) && found < min.1)
    {
        return Some(format!(
            "{product} {major}.{minor} is too old; upgrade to {major_min}.{minor_min} or later"
        ));
    }
    if has_citus {
        return Some("Citus is not serializable across nodes; use --path-index-mode postgres".to_owned());
    }
    (!isolation.eq_ignore_ascii_case("serializable")).then(|| {
        format!(
            "it runs a serializable transaction as {isolation:?}; use a database with serializable isolation"
        )
    })
}

pub(in crate::postgres) async fn has_table(client: &Client, name: &str) -> Result<bool, OpenError> {
    Ok(client.query_opt(sql::FIND_TABLE, &[&name]).await?.is_some())
}

/// Whether the database has a tenant.
pub(in crate::postgres) async fn holds_metadata(client: &Client) -> Result<bool, OpenError> {
    check(client).await?;
    let tenants = keys::all(Family::Tenant);
    let scan = Table::named(sql::TABLE).scan_forward;
    Ok(has_table(client, sql::TABLE).await?
        && client.query_opt(&scan, &[&tenants.start, &tenants.end, &1_i64]).await?.is_some())
}

/// Whether only releases before the current protocol number have claimed the database.
pub(in crate::postgres) async fn is_older(client: &Client) -> Result<bool, OpenError> {
    let get = Table::named(sql::TABLE).get;
    Ok(has_table(client, sql::TABLE).await?
        && client.query_opt(&get, &[&vec![control::older_owner(0)]]).await?.is_some()
        && client.query_opt(&get, &[&vec![control::owner(0)]]).await?.is_none())
}

/// Returns the address of a filer that sends heartbeats.
pub(in crate::postgres) async fn running_filer(client: &Client) -> Result<Option<String>, OpenError> {
    let now: SystemTime = client.query_one(sql::NOW, &[]).await?.try_get(0)?;
    let now_ms = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64;
    let (range, scan) = (control::heartbeats(), Table::named(sql::TABLE).scan_forward);
    for row in client.query(&scan, &[&range.start, &range.end, &i64::from(i32::MAX)]).await? {
        let heartbeat =
            Heartbeat::decode(row.try_get(1)?).map_err(|error| OpenError::Database(error.to_string()))?;
        if heartbeat.is_live(now_ms) {
            return Ok(Some(heartbeat.address));
        }
    }
    Ok(None)
}

/// Returns why the product or its isolation level cannot be used.
pub(super) async fn why_unsuitable(client: &Client) -> Result<Option<String>, OpenError> {
    client.batch_execute(sql::BEGIN).await?;
    let described = client.query_one(sql::DESCRIBE, &[]).await?;
    client.batch_execute(sql::ROLLBACK).await?;
    Ok(unsuitable(described.try_get(0)?, described.try_get(1)?, described.try_get(2)?))
}

async fn check(client: &Client) -> Result<(), OpenError> {
    if let Some(reason) = why_unsuitable(client).await? {
        return Err(OpenError::Database(reason));
    }
    if has_table(client, "haystore_versions").await? {
        return Err(OpenError::OtherMode("postgres"));
    }
    Ok(())
}

/// Creates the table, unless it exists.
pub(in crate::postgres) async fn prepare(client: &Client) -> Result<(), OpenError> {
    check(client).await?;
    match client.batch_execute(&Table::named(sql::TABLE).create()).await {
        // The statement fails if another filer creates the table at the same time.
        Err(error) if !has_table(client, sql::TABLE).await? => Err(error.into()),
        _ => Ok(()),
    }
}

impl Distributed {
    /// Claims the database for `cluster`, and requires it to be active. Blocks the thread.
    pub fn claim_active(&self, cluster: ClusterId) -> Result<(), OpenError> {
        let owner = self.claim(Owner { cluster, inactive: None })?;
        owner.inactive.map_or(Ok(()), |_| Err(OpenError::Inactive))
    }

    /// Returns the database's owner, which is `new` if it had none.
    pub(super) fn claim(&self, new: Owner) -> Result<Owner, OpenError> {
        let mut attempts = 1..CLAIM_ATTEMPTS_MAX;
        loop {
            let result =
                self.transact(sql::BEGIN.to_owned(), |snapshot| match read(snapshot, &control::owner(0))? {
                    None => {
                        let owner = Owner::of_any_release(snapshot)?.unwrap_or(new);
                        // The older filers of another cluster must not be shut out.
                        if owner.cluster == new.cluster {
                            snapshot.commit(&owner.changes())?;
                        }
                        Ok(owner)
                    }
                    Some(owner) => Ok(owner),
                });
            match result {
                Ok(owner) if owner.cluster == new.cluster => return Ok(owner),
                Ok(owner) => return Err(OpenError::Foreign { found: owner.cluster, expected: new.cluster }),
                Err(TransactionError::Conflict(_)) if attempts.next().is_some() => {}
                Err(failed) => return Err(failed.into()),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::unsuitable;

    #[test]
    fn old_and_unserializable_databases_are_unsuitable() {
        for version in
            ["CockroachDB OSS 19.2.7 (x86_64", "CockroachDB CCL v25.1.0", "PostgreSQL 11.2-YB-2.20"]
        {
            assert_eq!(unsuitable(version, "serializable", false), None);
        }
        let reason = |version, isolation, citus| unsuitable(version, isolation, citus).unwrap();
        assert!(reason("CockroachDB CCL v19.1.11", "serializable", false).contains("19.1 is too old"));
        assert!(reason("PostgreSQL 9.6.24 on x86_64", "serializable", false).contains("9.6 is too old"));
        assert!(reason("PostgreSQL 15.1", "repeatable read", false).contains("\"repeatable read\""));
        assert!(reason("PostgreSQL 15.1", "serializable", true).contains("Citus"));
    }
}
