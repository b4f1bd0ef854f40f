//! Paged reads of the audit log.

use hay_common::audit::{Chain, ChainPage, Record};
use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;
use hay_common::limits::{AUDIT_PAGE_DEFAULT, LIST_PAGE_MAX};
use hay_metadata::audit::AuditNames;
use hay_metadata::audit::directory_log;
use hay_metadata::undo::Address;

use super::decode_record;
use super::merge::merged_page;
use super::names::names;
use crate::access::authentication::{authenticate, require_tenant_access};
use crate::access::membership::is_owner;
use crate::command::TokenHash;
use crate::limits::{AUDIT_MERGED_CHAINS_MAX, AUDIT_SCANNED_MAX, LIST_PAGE_BYTES_MAX};
use crate::rows::{OpResult, Order, Rows, RowsError, Walk, refuse};
use crate::schema::keys::{self, Family, Key};
use crate::schema::values::{AuditChainRow, AuditRow, Row};

pub use hay_metadata::audit::{AuditPage, AuditQuery};

/// The cursor position after all records of a chain.
const END_OF_CHAIN: u64 = u64::MAX;

pub(super) fn matches_query(query: &AuditQuery, row: &AuditRow) -> bool {
    if row.ms < query.since_ms || query.until_ms.is_some_and(|until| row.ms > until) {
        return false;
    }
    if query.principal.is_none() && query.prefix.is_empty() {
        return true;
    }
    // A corrupt record is always returned, because it might have matched the filter.
    let Ok(Record { event, .. }) = Record::decode(&row.chained.record) else { return true };
    query.principal.is_none_or(|id| event.principal == Some(id))
        && (event.object.starts_with(&query.prefix)
            || Address::parse(&event.object)
                .original
                .as_str()
                .starts_with(query.prefix.trim_start_matches('/')))
}

/// Returns a page of the audit log.
///
/// # Errors
/// `unauthenticated`; `forbidden` for users who do not manage their tenant; `not_found` for another tenant's
/// log, unless the caller is an administrator or owns that shared namespace; `too_large` if there are too
/// many chains to merge by time.
pub fn audit(rows: &dyn Rows, token: &TokenHash, query: &AuditQuery) -> OpResult<AuditPage> {
    let auth = authenticate(rows, token)?;
    require_tenant_access(&auth)?;
    let chains = match query.tenant {
        None if auth.administrator => vec![keys::all(Family::AuditChain)],
        None => logs_of(auth.tenant),
        Some(tenant)
            if auth.administrator || tenant == auth.tenant || is_owner(rows, tenant, auth.tenant)? =>
        {
            logs_of(tenant)
        }
        Some(_) => return refuse(ErrorCode::NotFound, "audit log not found, or this token may not read it"),
    };
    let page = match query.order {
        None => page_by_chain(rows, chains, query)?,
        Some(order) => {
            let (chains, more) = chains_in(rows, chains, AUDIT_MERGED_CHAINS_MAX)?;
            if more {
                let text = "there are too many audit logs to merge by time; select a tenant, or use the order `chain`";
                return refuse(ErrorCode::TooLarge, text);
            }
            merged_page(rows, chains, query, order)?
        }
    };
    Ok(AuditPage { names: names(rows, &auth, &page.parts)?, ..page })
}

/// The ranges of a tenant's chains, in key order.
fn logs_of(tenant: TenantId) -> Vec<std::ops::Range<Key>> {
    let mut ids = [tenant, directory_log(tenant)];
    ids.sort();
    ids.map(keys::audit_chains).into()
}

/// Returns a page that lists one chain after another.
fn page_by_chain(
    rows: &dyn Rows,
    mut chains: Vec<std::ops::Range<Key>>,
    query: &AuditQuery,
) -> Result<AuditPage, RowsError> {
    if let Some((chain, number)) = query.after {
        let mut start = keys::audit_chain(chain);
        if number == END_OF_CHAIN {
            // Appending a zero byte gives the next possible key, which skips this chain.
            start.push(0);
        }
        // The cursor cannot move the start outside the range that the caller may read.
        for range in chains.iter_mut().filter(|range| range.start < start) {
            range.start.clone_from(&start);
        }
    }
    let mut page =
        Page { query, limit: page_limit(query), scanned: 0, bytes: 0, parts: Vec::new(), next: None };
    let (chains, more) = chains_in(rows, chains, page.limit)?;
    for (chain, row) in &chains {
        page.add(rows, *chain, row)?;
        if page.next.is_none() && page.bytes >= LIST_PAGE_BYTES_MAX {
            page.next = Some((*chain, END_OF_CHAIN));
        }
        if page.next.is_some() {
            break;
        }
    }
    if page.next.is_none() && more {
        page.next = chains.last().map(|(chain, _)| (*chain, END_OF_CHAIN));
    }
    Ok(AuditPage { parts: page.parts, next: page.next, next_ms: None, names: AuditNames::default() })
}

pub(super) fn page_limit(query: &AuditQuery) -> usize {
    match query.limit {
        0 => AUDIT_PAGE_DEFAULT,
        limit => limit.min(LIST_PAGE_MAX),
    }
}

type Chains = Vec<(Chain, AuditChainRow)>;

/// Returns up to `max` chains in the ranges, and whether more exist.
fn chains_in(
    rows: &dyn Rows,
    ranges: Vec<std::ops::Range<Key>>,
    max: usize,
) -> Result<(Chains, bool), RowsError> {
    let (mut chains, mut more) = (Vec::new(), false);
    for range in ranges.into_iter().filter(|range| !range.is_empty()) {
        rows.walk(&range, Order::Forward, &mut |key, value| {
            if chains.len() == max {
                more = true;
                return Ok(Walk::Stop);
            }
            let chain = keys::chain_in(key).ok_or_else(|| RowsError::truncated_key(Family::AuditChain))?;
            chains.push((chain, AuditChainRow::decode(value)?));
            Ok(Walk::Continue)
        })?;
    }
    Ok((chains, more))
}

/// Returns the heads of up to `max` chains after `after`.
pub fn heads(rows: &dyn Rows, after: Option<Chain>, max: usize) -> Result<Chains, RowsError> {
    let mut range = keys::all(Family::AuditChain);
    if let Some(after) = after {
        range.start = keys::audit_chain(after);
        range.start.push(0);
    }
    Ok(chains_in(rows, vec![range], max)?.0)
}

/// A page of the audit log that is being filled.
struct Page<'q> {
    query: &'q AuditQuery,
    limit: usize,
    scanned: usize,
    bytes: usize,
    /// The records collected so far, one part per chain.
    parts: Vec<ChainPage>,
    next: Option<(Chain, u64)>,
}

impl Page<'_> {
    /// Adds as many of a chain's records as fit on the page.
    fn add(&mut self, rows: &dyn Rows, chain: Chain, row: &AuditChainRow) -> Result<(), RowsError> {
        let after_number = self
            .query
            .after
            .filter(|(cursor_chain, _)| *cursor_chain == chain)
            .map_or(0, |(_, number)| number);
        let start_key = keys::audit_record(chain, after_number.max(row.dropped.number).saturating_add(1));
        // Include any records past the chain's head, which tampering could have put there.
        let (range, mut last_scanned) = (start_key..keys::audit_record(chain, u64::MAX), after_number);
        let (mut records, mut is_end) = (Vec::new(), true);
        let collected = self.parts.iter().map(|part| part.records.len()).sum::<usize>();
        if range.start < range.end {
            rows.walk(&range, Order::Forward, &mut |key, value| {
                let is_full = collected + records.len() == self.limit || self.scanned == AUDIT_SCANNED_MAX;
                if is_full || self.bytes >= LIST_PAGE_BYTES_MAX {
                    is_end = false;
                    return Ok(Walk::Stop);
                }
                last_scanned =
                    keys::audit_number(key).ok_or_else(|| RowsError::truncated_key(Family::AuditRecord))?;
                self.scanned += 1;
                let row = decode_record(value);
                if matches_query(self.query, &row) {
                    // The 16 bytes allow for the record's framing in the reply.
                    self.bytes += value.len() + 16;
                    records.push(row.chained);
                }
                Ok(Walk::Continue)
            })?;
        }
        if !is_end {
            self.next = Some((chain, last_scanned));
        }
        // An allowance for the chain's id, head and framing in the reply.
        self.bytes += 128;
        self.parts.push(ChainPage { chain, dropped: row.dropped, head: row.head, records, is_end });
        Ok(())
    }
}
