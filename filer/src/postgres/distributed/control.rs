//! The rows that only this mode has. Their keys begin with a zero byte, which is no row family.
//!
//! ```text
//! 00 'f' {filer}           → Heartbeat
//! 00 'l' {name}            → Lease
//! 00 'r' {replica} 00      → Owner, as 0.4.0 and earlier read it
//! 00 'r' {replica} 01      → Owner
//! 00 'r' {replica} 03      → the log time
//! 00 'w' {filer} {writer}  → Writer
//! ```

use std::ops::Range;

use hay_common::ids::ClusterId;
use hay_namespace::rows::{Order, Rows, RowsError, Walk, read};
use hay_namespace::schema::jobs::Partition;
use hay_namespace::schema::keys::{self, Family, Key};
use hay_namespace::schema::values::Row;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::postgres::access::changes::Changes;

/// Replicas of the rows that every transaction reads. The database can serve them from different nodes.
pub(super) const REPLICAS: u8 = 64;

/// The cluster that owns the database. The version of this row is that of the table's layout.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Owner {
    pub cluster: ClusterId,
    /// The id of the move that made the database inactive.
    pub inactive: Option<Uuid>,
}

impl Row for Owner {
    const NAME: &'static str = "database owner";
}

impl Owner {
    /// Reads the owner of a database that this release may not have written yet.
    pub fn of_any_release(rows: &dyn Rows) -> Result<Option<Self>, RowsError> {
        read(rows, &owner(0))?.map_or_else(|| read(rows, &older_owner(0)), |found| Ok(Some(found)))
    }

    /// Also shuts out the filers of 0.4.0 and earlier, even running ones. To them the database stays inactive.
    pub fn changes(&self) -> Changes {
        let for_older = Self { inactive: Some(Uuid::nil()), ..*self };
        let rows = |replica| {
            [(owner(replica), Some(self.encode())), (older_owner(replica), Some(for_older.encode()))]
        };
        (0..REPLICAS).flat_map(rows).collect()
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Heartbeat {
    pub filer: i64,
    pub address: String,
    pub state_version: u8,
    /// By the database's clock.
    pub seen_ms: u64,
    pub has_stopped: bool,
    /// The encoded status of the filer's jobs.
    pub job_report: Vec<u8>,
}

impl Row for Heartbeat {
    const NAME: &'static str = "heartbeat";
}

/// The leader's lease, and those of the partitions. A lease lasts while its holder sends heartbeats. Only a change
/// of holders writes the row, so the transactions that check it do not conflict with renewals.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Lease {
    pub holder: i64,
    pub term: u64,
    pub partition_holders: [i64; Partition::COUNT],
}

impl Row for Lease {
    const NAME: &'static str = "lease";
}

/// The row of one of a filer's concurrent writers.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct Writer {
    /// The random id of its last commit, which settles an unknown outcome.
    pub commit: u64,
    /// What it has added to the counters, modulo 2^64.
    pub added: [u64; 9],
}

impl Row for Writer {
    const NAME: &'static str = "writer";
}

pub(super) fn owner(replica: u8) -> Key {
    vec![0, b'r', replica, 1]
}

pub(super) fn older_owner(replica: u8) -> Key {
    vec![0, b'r', replica, 0]
}

pub(super) fn log_time(replica: u8) -> Key {
    vec![0, b'r', replica, Family::LogTime as u8]
}

pub(super) fn heartbeat(filer: i64) -> Key {
    [b"\0f".as_slice(), &filer.to_be_bytes()].concat()
}

pub(super) fn heartbeats() -> Range<Key> {
    keys::under(b"\0f".to_vec())
}

pub(super) fn lease() -> Key {
    b"\0lbackground".to_vec()
}

pub(super) fn writer(filer: i64, number: u16) -> Key {
    [writers_of(filer).start.as_slice(), &number.to_be_bytes()].concat()
}

pub(super) fn writers_of(filer: i64) -> Range<Key> {
    keys::under([b"\0w".as_slice(), &filer.to_be_bytes()].concat())
}

pub(super) fn writers() -> Range<Key> {
    keys::under(b"\0w".to_vec())
}

pub(super) fn list<T: Row>(rows: &dyn Rows, range: &Range<Key>) -> Result<Vec<(Key, T)>, RowsError> {
    let mut found = Vec::new();
    rows.walk(range, Order::Forward, &mut |key, value| {
        found.push((key.to_vec(), T::decode(value)?));
        Ok(Walk::Continue)
    })?;
    Ok(found)
}
