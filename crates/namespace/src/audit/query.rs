//! Reading the audit log, page by page.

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

/// A place behind all records of a chain.
const ALL: u64 = u64::MAX;

/// Which records are wanted. Without conditions all come, so that they can be verified.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AuditQuery {
    /// Of this tenant; `None`: of the caller's own, for an administrator of all and of the cluster.
    pub tenant: Option<TenantId>,
    /// Only what comes after this place: a record of a chain.
    pub after: Option<(Chain, u64)>,
    /// Only what this principal did.
    pub principal: Option<PrincipalId>,
    /// Only from this moment on, in ms since 1970.
    pub since_ms: u64,
    /// Only up to this moment.
    pub until_ms: Option<u64>,
    /// Only what was done to something whose name begins so.
    pub prefix: String,
    /// At most so many; 0: the default.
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
        // Whoever looks for somebody has to hear of what can't be read: it may have told of him.
        let Ok(Record { event, .. }) = Record::decode(&row.sealed.record) else { return true };
        self.principal.is_none_or(|who| event.principal == Some(who))
            && event.object.starts_with(&self.prefix)
    }
}

/// A page of the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuditPage {
    /// Chain by chain, each with those of its records that are wanted.
    pub parts: Vec<Part>,
    /// Where the next page begins; `None` after the last.
    pub next: Option<(Chain, u64)>,
}

/// A page of the audit log.
///
/// # Errors
/// `unauthenticated`; `forbidden` to users who do not manage their tenant; `not_found` for the log of another one, to all but administrators.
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
        // Within what is open to the caller, wherever the place is.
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

/// At most `max` chains of a range, and whether there are more.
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

/// Where chains end, those after `after`, at most `max`.
///
/// # Errors
/// When rows can't be read.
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
    /// Adds the records of a chain that still fit.
    fn add(&mut self, rows: &dyn Rows, chain: Chain, row: &AuditChainRow) -> Result<(), RowsError> {
        let after = self.wanted.after.filter(|(begun, _)| *begun == chain).map_or(0, |(_, number)| number);
        let from = keys::audit_record(chain, after.max(row.dropped.number).saturating_add(1));
        // Also what stands behind the end, if somebody put it there.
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
