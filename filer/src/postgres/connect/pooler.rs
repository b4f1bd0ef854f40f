//! Detects a pooler that shares database sessions between connections. Prepared statements, settings and
//! advisory locks all belong to a session, so a filer cannot work behind one.

use std::hash::{BuildHasher, RandomState};

use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Error};

pub(super) const HINT: &str = "; a connection pooler in transaction or statement mode shares database sessions, \
     but the filer keeps prepared statements and settings in them; set pool_mode = session, or connect directly";

/// A busy pooler can pass one round by chance.
const ROUNDS: usize = 2;

/// Whether the error is one with which [`check`] reveals a shared session.
pub(super) fn is_shared_session(code: &SqlState) -> bool {
    [SqlState::DUPLICATE_PSTATEMENT, SqlState::INVALID_SQL_STATEMENT_NAME].contains(code)
}

/// Fails if two connections share a session, or if one changes its session. Poolers do not track SQL's
/// `PREPARE`, and a statement that is left behind does not affect their other clients, as a setting would.
pub(super) async fn check(first: &Client, second: &Client) -> Result<(), Error> {
    let name = format!("haystore_probe_{:x}", RandomState::new().hash_one(()));
    let (add, remove) = (format!("PREPARE {name} AS SELECT 1"), format!("DEALLOCATE {name}"));
    let round =
        [(first, &add), (first, &remove), (first, &add), (second, &add), (second, &remove), (first, &remove)];
    for (client, sql) in round.repeat(ROUNDS) {
        client.batch_execute(sql).await?;
    }
    Ok(())
}
