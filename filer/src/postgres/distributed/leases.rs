//! Heartbeats and the lease for background jobs. All methods block the thread.

use std::time::Duration;

use hay_common::cluster::GroupMember;
use hay_common::ids::MemberId;
use hay_namespace::rows::read;
use hay_namespace::schema::keys;
use hay_namespace::schema::values::Row;

use super::control::{self, Heartbeat, Lease, Owner};
use super::layout::sum_counters;
use super::{Distributed, sql};
use crate::limits::POSTGRES_LEASE;
use crate::postgres::LeaseStatus;
use crate::postgres::changes::Changes;
use crate::postgres::failure::TransactionError;

/// A silent filer is listed, and holds back a new state-machine version, for this long.
const LISTED_FOR: Duration = Duration::from_secs(300);
/// A silent filer's rows are removed after this time, which is far longer than it retries a commit.
const REMOVED_AFTER: Duration = Duration::from_secs(3600);

impl Heartbeat {
    fn age(&self, now_ms: u64) -> Duration {
        Duration::from_millis(now_ms.saturating_sub(self.seen_ms))
    }

    pub fn is_live(&self, now_ms: u64) -> bool {
        !self.has_stopped && self.age(now_ms) < POSTGRES_LEASE
    }
}

impl Distributed {
    /// Writes this filer's heartbeat and returns its time. A filer that has stopped holds no lease.
    pub fn beat(&self, address: &str, state_version: u8, has_stopped: bool) -> Result<u64, TransactionError> {
        self.transact(sql::BEGIN.to_owned(), |snapshot| {
            let (filer, seen_ms) = (self.filer_id, snapshot.now_ms()?);
            let row = Heartbeat { filer, address: address.to_owned(), state_version, seen_ms, has_stopped };
            snapshot.commit(&[(control::heartbeat(filer), Some(row.encode()))].into())?;
            Ok(seen_ms)
        })
    }

    pub fn is_active(&self) -> Result<bool, TransactionError> {
        let owner = self.read(&|rows| read::<Owner>(rows, &control::owner(self.replica())))??;
        Ok(owner.is_some_and(|owner| owner.inactive.is_none()))
    }

    /// Sends a heartbeat, and takes the lease if its holder is silent. Returns this filer's term, if any.
    pub fn renew(
        &self,
        address: &str,
        state_version: u8,
    ) -> Result<(Option<u64>, LeaseStatus), TransactionError> {
        let now_ms = self.beat(address, state_version, false)?;
        let (lease, filers) = self.read(&|rows| {
            (read(rows, &control::lease()), control::list::<Heartbeat>(rows, &control::heartbeats()))
        })?;
        let mut lease: Lease = lease?.unwrap_or_default();
        let mut filers: Vec<_> = filers?.into_iter().map(|row| row.1).collect();
        if !filers.iter().any(|row| row.filer == lease.holder && row.is_live(now_ms)) {
            lease = unless_conflict(self.take_over(now_ms))?.unwrap_or(lease);
        }
        let term = (lease.holder == self.filer_id).then_some(lease.term);
        if let Some(gone) = filers.iter().find(|row| term.is_some() && row.age(now_ms) > REMOVED_AFTER) {
            unless_conflict(self.remove_filer(gone))?;
        }
        filers.retain(|row| !row.has_stopped && row.age(now_ms) < LISTED_FOR);
        filers.sort_by(|a, b| a.address.cmp(&b.address));
        let state_version = filers.iter().map(|row| row.state_version).fold(state_version, u8::min);
        let member = |row: Heartbeat| GroupMember {
            id: MemberId(row.filer.unsigned_abs()),
            leader: row.filer == lease.holder && row.is_live(now_ms),
            voter: false,
            lag: Some(0),
            since_last_contact: Some(row.age(now_ms)),
            problem: None,
            address: row.address,
        };
        let filers: Vec<_> = filers.into_iter().map(member).collect();
        let leader = filers.iter().find(|filer| filer.leader).map(|filer| filer.id);
        Ok((term, LeaseStatus { filers, leader, state_version, problem: None }))
    }

    /// Takes the lease unless its holder is live, and returns it.
    fn take_over(&self, now_ms: u64) -> Result<Lease, TransactionError> {
        self.transact(sql::BEGIN.to_owned(), |snapshot| {
            let held: Lease = read(snapshot, &control::lease())?.unwrap_or_default();
            let holder = read::<Heartbeat>(snapshot, &control::heartbeat(held.holder))?;
            if holder.is_some_and(|holder| holder.is_live(now_ms)) {
                return Ok(held);
            }
            let taken = Lease { holder: self.filer_id, term: held.term + 1 };
            snapshot.commit(&[(control::lease(), Some(taken.encode()))].into())?;
            Ok(taken)
        })
    }

    /// Removes a filer's rows, and moves what it added to the counters into their own row.
    fn remove_filer(&self, gone: &Heartbeat) -> Result<(), TransactionError> {
        self.transact(sql::BEGIN.to_owned(), |snapshot| {
            let key = control::heartbeat(gone.filer);
            if read::<Heartbeat>(snapshot, &key)?.is_none_or(|row| row.seen_ms != gone.seen_ms) {
                return Ok(());
            }
            let writers = control::list(snapshot, &control::writers_of(gone.filer))?;
            let sum = sum_counters(snapshot, &writers)?.map(|sum| sum.encode());
            let mut changes: Changes = writers.into_iter().map(|row| (row.0, None)).collect();
            changes.extend([(key, None), (keys::counters(), sum)]);
            snapshot.commit(&changes)
        })
    }
}

/// Another filer was first. The next renewal shows the result.
fn unless_conflict<T>(result: Result<T, TransactionError>) -> Result<Option<T>, TransactionError> {
    match result {
        Err(TransactionError::Conflict(_)) => Ok(None),
        other => other.map(Some),
    }
}
