//! The audit log: records beside what they tell of, written by the same command. So nothing is done that is not told, on any engine and after any
//! crash (docs/design/access-control.md).
//!
//! What is a record and how they are linked: [`hay_common::audit`].

use hay_common::audit::{Chain, Event, Sealed, Stream};
use hay_common::ids::{EntryId, TenantId};
use serde::{Deserialize, Serialize};

use super::apply::Context;
use super::command::{Reply, TokenHash};
use super::retention;
use super::rows::{Order, Rows, RowsError, Walk};
use crate::schema::keys::{self, Family};
use crate::schema::values::{AuditChainRow, AuditRow, Mark, Row, TenantRow};

mod events;
pub mod query;

pub(super) use events::{
    asked_from, new_administrator, note_change, note_denials, note_read, note_reads, of_backup, of_change,
    of_permit, of_share,
};

/// From this version of what commands do on there is an audit log.
pub const SINCE: u8 = 2;
/// From this version on tenants are told what others do in their trees.
pub const GUESTS_SINCE: u8 = 3;
/// From this version on one command tells of many readings.
pub const READS_SINCE: u8 = 4;
/// From this version on what others change stands apart from what they read, and what changes nothing is not told.
pub const GUEST_CHANGES_SINCE: u8 = 5;
/// From this version on who removes what is left of a shared namespace is told of in the log of his own tenant.
pub const CLOSED_MOUNTS_SINCE: u8 = 5;

/// A file that somebody reads in another tenant's tree.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GuestRead {
    /// Whose it is.
    pub tree: TenantId,
    /// Where it is.
    pub path: String,
    /// Which.
    pub entry: EntryId,
}

/// Somebody else who reads a file of a tenant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadBy {
    /// Whose token it is done with.
    pub by: TokenHash,
    /// With which request.
    pub request: Option<u64>,
    /// Where the file is.
    pub path: String,
    /// Which.
    pub entry: EntryId,
}

/// Writes what happened at the end of a chain, with whatever else the command does.
pub(super) fn record(context: &mut Context<'_, '_>, (chain, event): (Chain, Event)) -> Result<(), RowsError> {
    if context.version < SINCE {
        return Ok(());
    }
    let key = keys::audit_chain(chain);
    let mut row = context.read::<AuditChainRow>(&key)?.unwrap_or_else(|| AuditChainRow::new(chain));
    // Clocks of several proposers may differ; the order of the records is that of the commits.
    let ms = context.moment().max(row.last_ms);
    if row.kept() == 0 {
        row.oldest_ms = ms;
        context.batch.put(keys::audit_expiry(ms, chain), &Mark);
    }
    let sealed = row.head.seal(chain, ms, event);
    context.batch.put(keys::audit_record(chain, row.head.number), &AuditRow { ms, sealed });
    row.last_ms = ms;
    context.batch.put(key, &row);
    Ok(())
}

/// The same in a chain that anybody can have grow: of more than `kept_max` records the oldest go.
pub(super) fn record_some(
    context: &mut Context<'_, '_>,
    (chain, event): (Chain, Event),
    kept_max: u32,
) -> Result<(), RowsError> {
    record(context, (chain, event))?;
    let row = context.read::<AuditChainRow>(&keys::audit_chain(chain))?;
    let beyond = row.map_or(0, |row| row.kept()).saturating_sub(u64::from(kept_max));
    if beyond > 0 {
        // One comes at a time: only after the limit was lowered there are more.
        drop_oldest(context, chain, u64::MAX, beyond.min(2) as usize)?;
    }
    Ok(())
}

/// Forgets where the chains of a deleted tenant end of which no record is kept. The others go with their last.
pub(super) fn forget_empty(context: &mut Context<'_, '_>, tenant: TenantId) -> Result<(), RowsError> {
    for stream in Stream::ALL {
        let key = keys::audit_chain(Chain { tenant, stream });
        if context.read::<AuditChainRow>(&key)?.is_some_and(|row| row.kept() == 0) {
            context.batch.remove(key);
        }
    }
    Ok(())
}

/// Whether records could be forgotten now.
///
/// # Errors
/// When rows can't be read.
pub fn is_due(rows: &dyn Rows, kept_ms: u64) -> Result<bool, RowsError> {
    retention::is_due(rows, Family::AuditExpiry, kept_ms)
}

/// Forgets records that were kept for `kept_ms`, at most `max`.
pub(super) fn forget(context: &mut Context<'_, '_>, kept_ms: u64, max: u32) -> Result<Reply, RowsError> {
    retention::forget(context, (Family::AuditExpiry, kept_ms, max), |context, key, until_ms, max| {
        let chain = keys::chain_in(key).ok_or_else(|| RowsError::cut_short(Family::AuditExpiry))?;
        drop_oldest(context, chain, until_ms, max)
    })
}

/// What is kept of a record. One that can't be read goes in its turn like any other: what is left is then linked to something else, and whoever
/// verifies it is told so.
fn kept(value: &[u8]) -> AuditRow {
    let unreadable =
        |_| AuditRow { ms: 0, sealed: Sealed { before: [0; 32], hash: [0; 32], record: value.to_vec() } };
    AuditRow::decode(value).unwrap_or_else(unreadable)
}

/// Drops records of a chain from the oldest on: those of up to `until_ms`, at most `max`. Says how many.
fn drop_oldest(
    context: &mut Context<'_, '_>,
    chain: Chain,
    until_ms: u64,
    max: usize,
) -> Result<usize, RowsError> {
    let key = keys::audit_chain(chain);
    let Some(mut row) = context.read::<AuditChainRow>(&key)? else { return Ok(0) };
    let (mut gone, mut left_ms) = (Vec::new(), None);
    let all =
        keys::audit_record(chain, row.dropped.number.saturating_add(1))..keys::audit_record(chain, u64::MAX);
    context.batch.walk(&all, Order::Forward, &mut |key, value| {
        let AuditRow { ms, sealed } = kept(value);
        if ms > until_ms || gone.len() == max {
            left_ms = Some(ms);
            return Ok(Walk::Stop);
        }
        row.dropped.number =
            keys::audit_number(key).ok_or_else(|| RowsError::cut_short(Family::AuditRecord))?;
        row.dropped.hash = sealed.hash;
        gone.push(key.to_vec());
        Ok(Walk::On)
    })?;
    let dropped = gone.len();
    gone.into_iter().for_each(|key| context.batch.remove(key));
    context.batch.remove(keys::audit_expiry(row.oldest_ms, chain));
    match left_ms {
        Some(ms) => {
            row.oldest_ms = ms;
            context.batch.put(keys::audit_expiry(ms, chain), &Mark);
        }
        // Nobody will write there any more.
        None if chain.tenant != hay_common::audit::CLUSTER
            && context.read::<TenantRow>(&keys::tenant(chain.tenant))?.is_none() =>
        {
            context.batch.remove(key);
            return Ok(dropped);
        }
        None => {}
    }
    context.batch.put(key, &row);
    Ok(dropped)
}
