//! Paged reads of the audit log.

use hay_common::audit::{Chain, Part, Record};
use hay_common::error::ErrorCode;
use hay_common::ids::{PrincipalId, TenantId};
use hay_common::limits::{AUDIT_PAGE_DEFAULT, LIST_PAGE_MAX};

use super::kept;
use crate::apply::{Applied, authenticate, refuse};
use crate::command::TokenHash;
use crate::limits::{AUDIT_SCANNED_MAX, LIST_PAGE_BYTES_MAX};
use crate::people::acts_for_tenant;
use crate::rows::{Order, Rows, RowsError, Walk};
use crate::schema::keys::{self, Family, Key};
use crate::schema::values::{AuditChainRow, AuditRow, Row};
use crate::spaces::is_owner;

/// The cursor position after all records of a chain.
const ALL: u64 = u64::MAX;

/// Selects audit records. Without filters, all records are returned, so that the chains can be verified.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AuditQuery {
    /// The tenant whose log is read. `None` means the caller's own, or for an administrator the logs of all
    /// tenants and the cluster.
    pub tenant: Option<TenantId>,
    /// Cursor: start after this record number of this chain.
    pub after: Option<(Chain, u64)>,
    /// Only actions of this principal.
    pub principal: Option<PrincipalId>,
    /// Only records at or after this time, in ms since the Unix epoch.
    pub since_ms: u64,
    /// Only records at or before this time.
    pub until_ms: Option<u64>,
    /// Only actions on objects whose name has this prefix.
    pub prefix: String,
    /// Maximum number of records. 0 selects the default.
    pub limit: usize,
}

impl AuditQuery {
    fn wants(&self, row: &AuditRow) -> bool {
        if row.ms < self.since_ms || self.until_ms.is_some_and(|until| row.ms > until) {
            return false;
        }
        if self.principal.is_none() && self.prefix.is_empty() {
            return true;
        }
        // A corrupt record is always returned, because it might have matched the filter.
        let Ok(Record { event, .. }) = Record::decode(&row.sealed.record) else { return true };
        self.principal.is_none_or(|who| event.principal == Some(who))
            && event.object.starts_with(&self.prefix)
    }
}

/// A page of the audit log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuditPage {
    /// The matching records, grouped by chain.
    pub parts: Vec<Part>,
    /// The cursor for the next page, or `None` on the last page.
    pub next: Option<(Chain, u64)>,
}

/// Returns a page of the audit log.
///
/// # Errors
/// `unauthenticated`; `forbidden` for users who do not manage their tenant; `not_found` for another tenant's
/// log, unless the caller is an administrator or owns that shared namespace.
pub fn audit(rows: &dyn Rows, token: &TokenHash, wanted: &AuditQuery) -> Applied<AuditPage> {
    let who = authenticate(rows, token)?;
    acts_for_tenant(&who)?;
    let mut chains = match wanted.tenant {
        None if who.administrator => keys::all(Family::AuditChain),
        None => keys::audit_chains(who.tenant),
        Some(tenant) if who.administrator || tenant == who.tenant || is_owner(rows, tenant, who.tenant)? => {
            keys::audit_chains(tenant)
        }
        Some(_) => return refuse(ErrorCode::NotFound, "no audit log of that tenant is open to this token"),
    };
    if let Some((chain, number)) = wanted.after {
        let mut start = keys::audit_chain(chain);
        if number == ALL {
            start.push(0);
        }
        // The cursor cannot move the start outside the range that the caller may read.
        chains.start = chains.start.max(start);
    }
    let mut page =
        Page { wanted, limit: limit_of(wanted), scanned: 0, bytes: 0, parts: Vec::new(), next: None };
    let (chains, more) = some_chains(rows, chains, page.limit)?;
    for (chain, row) in &chains {
        page.add(rows, *chain, row)?;
        if page.next.is_none() && page.bytes >= LIST_PAGE_BYTES_MAX {
            page.next = Some((*chain, ALL));
        }
        if page.next.is_some() {
            break;
        }
    }
    if page.next.is_none() && more {
        page.next = chains.last().map(|(chain, _)| (*chain, ALL));
    }
    Ok(AuditPage { parts: page.parts, next: page.next })
}

fn limit_of(wanted: &AuditQuery) -> usize {
    match wanted.limit {
        0 => AUDIT_PAGE_DEFAULT,
        limit => limit.min(LIST_PAGE_MAX),
    }
}

type Chains = Vec<(Chain, AuditChainRow)>;

/// Returns up to `max` chains in a range, and whether more exist.
fn some_chains(
    rows: &dyn Rows,
    range: std::ops::Range<Key>,
    max: usize,
) -> Result<(Chains, bool), RowsError> {
    let (mut chains, mut more) = (Vec::new(), false);
    if range.start >= range.end {
        return Ok((chains, more));
    }
    rows.walk(&range, Order::Forward, &mut |key, value| {
        if chains.len() == max {
            more = true;
            return Ok(Walk::Stop);
        }
        let chain = keys::chain_in(key).ok_or_else(|| RowsError::cut_short(Family::AuditChain))?;
        chains.push((chain, AuditChainRow::decode(value)?));
        Ok(Walk::On)
    })?;
    Ok((chains, more))
}

/// Returns the heads of up to `max` chains after `after`.
pub fn heads(rows: &dyn Rows, after: Option<Chain>, max: usize) -> Result<Chains, RowsError> {
    let mut range = keys::all(Family::AuditChain);
    if let Some(after) = after {
        range.start = keys::audit_chain(after);
        range.start.push(0);
    }
    Ok(some_chains(rows, range, max)?.0)
}

struct Page<'q> {
    wanted: &'q AuditQuery,
    limit: usize,
    scanned: usize,
    bytes: usize,
    parts: Vec<Part>,
    next: Option<(Chain, u64)>,
}

impl Page<'_> {
    /// Adds as many of a chain's records as fit on the page.
    fn add(&mut self, rows: &dyn Rows, chain: Chain, row: &AuditChainRow) -> Result<(), RowsError> {
        let after = self.wanted.after.filter(|(begun, _)| *begun == chain).map_or(0, |(_, number)| number);
        let from = keys::audit_record(chain, after.max(row.dropped.number).saturating_add(1));
        // Include any records past the chain's head, which tampering could have put there.
        let (range, mut at) = (from..keys::audit_record(chain, u64::MAX), after);
        let (mut records, mut is_end) = (Vec::new(), true);
        let taken = self.parts.iter().map(|part| part.records.len()).sum::<usize>();
        if range.start < range.end {
            rows.walk(&range, Order::Forward, &mut |key, value| {
                let is_full = taken + records.len() == self.limit || self.scanned == AUDIT_SCANNED_MAX;
                if is_full || self.bytes >= LIST_PAGE_BYTES_MAX {
                    is_end = false;
                    return Ok(Walk::Stop);
                }
                at = keys::audit_number(key).ok_or_else(|| RowsError::cut_short(Family::AuditRecord))?;
                self.scanned += 1;
                let row = kept(value);
                if self.wanted.wants(&row) {
                    self.bytes += value.len() + 16;
                    records.push(row.sealed);
                }
                Ok(Walk::On)
            })?;
        }
        if !is_end {
            self.next = Some((chain, at));
        }
        self.bytes += 128;
        self.parts.push(Part { chain, dropped: row.dropped, head: row.head, records, is_end });
        Ok(())
    }
}
