//! The audit log. The command that performs an action also writes its record, so no action goes unrecorded on
//! any engine or after any crash (docs/design/tenants.md).
//!
//! [`hay_common::audit`] defines the records and their hash chains.
//!
//! A *chain* is the hash-linked list of one tenant's records in one *stream* (category of events). Its *head*
//! is the number and hash of its newest record.

use hay_common::audit::{Chain, ChainedRecord, Event, Stream};
use hay_common::ids::TenantId;
use hay_metadata::audit::{chain_owner, directory_log};

use crate::command::{Context, Reply, retention};
use crate::rows::{Order, Rows, RowsError, Walk};
use crate::schema::keys::{self, Family};
use crate::schema::values::{AuditChainRow, AuditRow, EmptyValue, Row, SAFEGUARDS_SINCE, TenantRow};

mod events;
pub(crate) mod former_names;
mod merge;
pub(crate) mod names;
pub mod query;

pub(crate) use events::{
    administrator_event, attribute_to, backup_event, describe_policy, describe_write, foreign_caller_tenant,
    in_permissions_stream, new_event, permission_event, record_denials, record_legacy_denials, record_read,
    record_reads, record_share, record_write,
};

/// First state-machine version with an audit log.
pub const SINCE: u8 = 2;
/// First version that records cross-tenant access in the owner's log.
pub const CROSS_TENANT_SINCE: u8 = 3;
/// First version in which one command can record many reads.
pub const READS_SINCE: u8 = 4;
/// First version that records cross-tenant writes in a separate stream from reads, and omits writes that
/// change nothing.
pub const CROSS_TENANT_WRITES_SINCE: u8 = 5;
/// First version that records the removal of an inactive mount (one that a former member of a shared
/// namespace still has) in the log of the caller's own tenant.
pub const INACTIVE_MOUNTS_SINCE: u8 = 5;

/// First state-machine version that records denials in the log of the tree's owner too.
pub const OWNER_DENIALS_SINCE: u8 = 6;

/// Appends an event to a chain, atomically with the command's other writes.
pub(crate) fn record(context: &mut Context<'_, '_>, chain: Chain, event: Event) -> Result<(), RowsError> {
    if context.version < SINCE {
        return Ok(());
    }
    let key = keys::audit_chain(chain);
    let mut row = context.read::<AuditChainRow>(&key)?.unwrap_or_else(|| AuditChainRow::new(chain));
    // Proposers' clocks may differ. Timestamps must not decrease in commit order.
    let ms = context.timestamp_ms().max(row.last_ms);
    if row.retained() == 0 {
        row.oldest_ms = ms;
        context.batch.put(keys::audit_expiry(ms, chain), &EmptyValue);
    }
    let chained = row.head.append(chain, ms, event);
    context.batch.put(keys::audit_record(chain, row.head.number), &AuditRow { ms, chained });
    row.last_ms = ms;
    context.batch.put(key, &row);
    Ok(())
}

/// Like `record`, for a chain to which clients can add records without limit. Drops the oldest records beyond
/// `kept_max`.
pub(crate) fn record_bounded(
    context: &mut Context<'_, '_>,
    chain: Chain,
    event: Event,
    kept_max: u32,
) -> Result<(), RowsError> {
    record(context, chain, event)?;
    let row = context.read::<AuditChainRow>(&keys::audit_chain(chain))?;
    let excess = row.map_or(0, |row| row.retained()).saturating_sub(u64::from(kept_max));
    if excess > 0 {
        // Records are added one at a time, so the excess is above one only after the limit was lowered.
        drop_oldest(context, chain, u64::MAX, excess.min(2) as usize)?;
    }
    Ok(())
}

/// The chain that takes the place of `chain` for a record that exists only because a directory is audited.
pub(crate) fn for_audited_directory(context: &Context<'_, '_>, chain: Chain) -> Chain {
    if context.version < SAFEGUARDS_SINCE {
        chain
    } else {
        Chain { tenant: directory_log(chain.tenant), ..chain }
    }
}

/// Removes the heads of a deleted tenant's empty chains. Each other head is removed with its chain's last
/// record.
pub(crate) fn remove_empty_chains(context: &mut Context<'_, '_>, tenant: TenantId) -> Result<(), RowsError> {
    let chains_of = |tenant| Stream::ALL.map(|stream| Chain { tenant, stream });
    for chain in [tenant, directory_log(tenant)].into_iter().flat_map(chains_of) {
        let key = keys::audit_chain(chain);
        if context.read::<AuditChainRow>(&key)?.is_some_and(|row| row.retained() == 0) {
            context.batch.remove(key);
        }
    }
    Ok(())
}

/// Whether any records or former names have passed the retention period `kept_ms`.
pub fn is_due(rows: &dyn Rows, kept_ms: u64) -> Result<bool, RowsError> {
    Ok(retention::is_due(rows, Family::AuditExpiry, kept_ms)?
        || retention::is_due(rows, Family::FormerNameExpiry, kept_ms)?)
}

/// Removes up to `max` records that are older than `kept_ms`. Former names follow once no such record is left.
pub(crate) fn expire(context: &mut Context<'_, '_>, kept_ms: u64, max: u32) -> Result<Reply, RowsError> {
    let records =
        retention::expire(context, Family::AuditExpiry, kept_ms, max, |context, key, until_ms, max| {
            let chain = keys::chain_in(key).ok_or_else(|| RowsError::truncated_key(Family::AuditExpiry))?;
            drop_oldest(context, chain, until_ms, max)
        })?;
    let Reply::Progress { done: records_done, more: false } = records else { return Ok(records) };
    Ok(match former_names::expire(context, kept_ms, max)? {
        Reply::Progress { done, more } => Reply::Progress { done: records_done + done, more },
        reply => reply,
    })
}

/// Decodes a stored record. A corrupt one expires in order like any other. The remaining chain then links to
/// the wrong hash, which verification reports.
fn decode_record(value: &[u8]) -> AuditRow {
    let unreadable = |_| AuditRow {
        ms: 0,
        chained: ChainedRecord { before: [0; 32], hash: [0; 32], record: value.to_vec() },
    };
    AuditRow::decode(value).unwrap_or_else(unreadable)
}

/// Drops up to `max` of a chain's oldest records with timestamps up to `until_ms`. Returns the number
/// dropped.
fn drop_oldest(
    context: &mut Context<'_, '_>,
    chain: Chain,
    until_ms: u64,
    max: usize,
) -> Result<usize, RowsError> {
    let key = keys::audit_chain(chain);
    let Some(mut row) = context.read::<AuditChainRow>(&key)? else { return Ok(0) };
    let (mut expired, mut next_ms) = (Vec::new(), None);
    let retained_range =
        keys::audit_record(chain, row.dropped.number.saturating_add(1))..keys::audit_record(chain, u64::MAX);
    context.batch.walk(&retained_range, Order::Forward, &mut |key, value| {
        let AuditRow { ms, chained } = decode_record(value);
        if ms > until_ms || expired.len() == max {
            next_ms = Some(ms);
            return Ok(Walk::Stop);
        }
        row.dropped.number =
            keys::audit_number(key).ok_or_else(|| RowsError::truncated_key(Family::AuditRecord))?;
        row.dropped.hash = chained.hash;
        expired.push(key.to_vec());
        Ok(Walk::Continue)
    })?;
    let dropped = expired.len();
    expired.into_iter().for_each(|key| context.batch.remove(key));
    context.batch.remove(keys::audit_expiry(row.oldest_ms, chain));
    match next_ms {
        Some(ms) => {
            row.oldest_ms = ms;
            context.batch.put(keys::audit_expiry(ms, chain), &EmptyValue);
        }
        // The tenant is deleted, so the chain will not grow again.
        None if chain.tenant != hay_common::audit::CLUSTER
            && context.read::<TenantRow>(&keys::tenant(chain_owner(chain)))?.is_none() =>
        {
            context.batch.remove(key);
            return Ok(dropped);
        }
        None => {}
    }
    context.batch.put(key, &row);
    Ok(dropped)
}
