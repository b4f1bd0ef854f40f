//! The table as offline commands use it. All methods but `open` block the thread.
//!
//! No lock keeps filers out. Instead, every commit of a filer changes a control row, and a write here fails
//! unless the control rows are as this process left them. That also validates all reads since `open`.

use std::cell::RefCell;
use std::sync::Arc;

use hay_common::clock::SharedClock;
use hay_common::ids::ClusterId;
use hay_common::model::Durability;
use hay_common::random::SharedRandom;
use hay_namespace::rows::{MemoryRows, Order, Rows, RowsError, Walk, first};
use hay_namespace::schema::keys::{self, Family};
use uuid::Uuid;

use super::control::{self, Heartbeat, Owner};
use super::layout::stored_changes;
use super::{Distributed, open, sql};
use crate::postgres::access::changes::Changes;
use crate::postgres::failure::{RETRY, TransactionError};
use crate::postgres::{Address, DatabaseState, OpenError};

/// Attempts per transaction. Together they outlast the failover of a database node.
const ATTEMPTS_MAX: u32 = 100;

impl Address {
    /// Selects the mode whose tables the database has.
    pub async fn detect_mode(self) -> Result<Self, OpenError> {
        // Every database accepts this mode's session settings.
        let address = self.distributed(true);
        let client = address.connect().await?;
        let has_table = open::has_table(&client, sql::TABLE).await?;
        let version: String = client.query_one("SELECT version()", &[]).await?.try_get(0)?;
        // CockroachDB cannot run the other mode.
        if !has_table && version.starts_with("CockroachDB") {
            let cause = "it holds no Haystore metadata; specify the database that the filers use";
            return Err(OpenError::Database(cause.to_owned()));
        }
        Ok(address.distributed(has_table))
    }
}

pub(crate) struct OfflineTable {
    database: Arc<Distributed>,
    cluster: ClusterId,
    /// The control rows as `inspect` found them, with the changes made here.
    control: RefCell<MemoryRows>,
}

fn control_rows(stored: &dyn Rows) -> Result<MemoryRows, RowsError> {
    let mut rows = MemoryRows::new();
    stored.walk(&keys::under(vec![0]), Order::Forward, &mut |key, value| {
        rows.insert(key.to_vec(), value.to_vec());
        Ok(Walk::Continue)
    })?;
    Ok(rows)
}

impl OfflineTable {
    /// Creates the table, unless it exists. Call [`Self::inspect`] next.
    pub async fn open(
        address: &Address,
        cluster: ClusterId,
        clock: SharedClock,
        random: SharedRandom,
    ) -> Result<Self, OpenError> {
        open::prepare(&*address.connect().await?).await?;
        let pool = address.pool(Durability::Sync).map_err(|error| OpenError::Database(error.to_string()))?;
        Ok(Self { database: Distributed::new(pool, 0, clock, random), cluster, control: RefCell::default() })
    }

    pub fn inspect(&self) -> Result<DatabaseState, OpenError> {
        let (control, owner, row) = self.read_stored(&|rows| {
            let row = first(rows, &(vec![Family::Format as u8]..vec![u8::MAX]), Order::Forward)?;
            Ok((control_rows(rows)?, Owner::of_any_release(rows)?, row))
        })?;
        self.control.replace(control);
        match owner {
            Some(Owner { cluster: found, .. }) if found != self.cluster => {
                Err(OpenError::Foreign { found, expected: self.cluster })
            }
            Some(Owner { inactive: id @ Some(_), .. }) => Ok(DatabaseState::Inactive(id)),
            _ => Ok(row.map_or(DatabaseState::Empty, |_| DatabaseState::Active)),
        }
    }

    /// Fails if [`Self::inspect`] saw a running filer.
    pub fn check_unused(&self) -> Result<(), OpenError> {
        let now_ms = self.retry(|| self.database.transact(sql::BEGIN.to_owned(), |rows| rows.now_ms()))?;
        let filers = control::list::<Heartbeat>(&*self.control.borrow(), &control::heartbeats());
        let live = filers.map_err(TransactionError::from)?.into_iter().find(|row| row.1.is_live(now_ms));
        live.map_or(Ok(()), |row| Err(OpenError::InUse(row.1.address)))
    }

    fn retry<T>(&self, attempt: impl Fn() -> Result<T, TransactionError>) -> Result<T, OpenError> {
        for count in 1..ATTEMPTS_MAX {
            match attempt() {
                Err(TransactionError::Conflict(_) | TransactionError::Disconnected(_)) => {}
                result => return Ok(result?),
            }
            let pause = RETRY.pause(count, self.database.random.as_ref()).unwrap_or(RETRY.max_delay);
            self.database.runtime.block_on(async { tokio::time::sleep(pause).await });
        }
        Ok(attempt()?)
    }

    /// Runs `query` on the state machine's rows.
    pub fn query<T>(&self, query: &dyn Fn(&dyn Rows) -> Result<T, RowsError>) -> Result<T, OpenError> {
        self.retry(|| Ok(self.database.query(query)??))
    }

    pub fn read_stored<T>(&self, query: &dyn Fn(&dyn Rows) -> Result<T, RowsError>) -> Result<T, OpenError> {
        self.retry(|| Ok(self.database.read(query)??))
    }

    /// Converts a session's replies to the stored rows of its ring.
    pub fn ring(replies: Changes) -> Changes {
        stored_changes(replies)
    }

    /// Writes stored rows in one transaction. The log time is also written to its replicas.
    pub fn write(&self, mut changes: Changes) -> Result<(), OpenError> {
        let log_time = changes.remove_entry(&keys::log_time());
        changes.extend(stored_changes(log_time.into_iter().collect()));
        let mut after = self.control.borrow().clone();
        // With this write, a delayed commit of a killed process conflicts with those of its successor.
        changes.entry(control::older_owner(0)).or_insert_with_key(|key| after.get(key).cloned());
        for (key, value) in changes.range(keys::under(vec![0])) {
            match value {
                Some(value) => after.insert(key.clone(), value.clone()),
                None => after.remove(key),
            };
        }
        let is_written = self.retry(|| {
            self.database.transact(sql::BEGIN.to_owned(), |snapshot| {
                let found = control_rows(snapshot)?;
                // An attempt with an unknown outcome may have committed.
                if found != *self.control.borrow() && found != after {
                    return Ok(false);
                }
                snapshot.commit(&changes).map(|()| true)
            })
        })?;
        is_written.then(|| drop(self.control.replace(after))).ok_or(OpenError::Changed)
    }

    /// Deactivates the database for a move, or activates it.
    pub fn set_inactive(&self, inactive: Option<Uuid>) -> Result<(), OpenError> {
        self.write(Owner { cluster: self.cluster, inactive }.changes())
    }

    /// Makes the database the target of a move. What earlier filers left is removed, because their writer rows
    /// would be added to the copied counters.
    pub fn claim(&self, id: Uuid) -> Result<(), OpenError> {
        let mut changes: Changes = self.control.borrow().keys().map(|key| (key.clone(), None)).collect();
        changes.insert(keys::log_time(), None);
        changes.extend(Owner { cluster: self.cluster, inactive: Some(id) }.changes());
        self.write(changes)
    }
}
