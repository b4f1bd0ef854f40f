//! Reads the audit log in time order, by merging its chains.
//!
//! Times never decrease along a chain and its records are numbered without gaps, so a binary search finds a
//! cursor in each chain. The cursor therefore has a fixed size, and no index by time is needed.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;

use hay_common::audit::{Chain, ChainPage, Record};
use hay_metadata::audit::{AuditNames, AuditPage, AuditQuery, TimeOrder};

use super::decode_record;
use super::query::{matches_query, page_limit};
use crate::limits::{AUDIT_READ_AHEAD_RECORDS, AUDIT_SCANNED_MAX, LIST_PAGE_BYTES_MAX};
use crate::rows::{Order, Rows, RowsError, Walk};
use crate::schema::keys;
use crate::schema::values::AuditChainRow;

/// The sort key of a record: its time in ms, its chain and its number.
type Position = (u64, Chain, u64);

/// A chain and the numbers of its records that have not been read.
struct Source {
    chain: Chain,
    row: AuditChainRow,
    numbers: Range<u64>,
    /// How many records were read for this page.
    read: u64,
}

impl Source {
    fn retained(&self) -> Range<u64> {
        self.row.dropped.number.saturating_add(1)..self.row.head.number.saturating_add(1)
    }

    fn middle(&self) -> u64 {
        self.numbers.start.midpoint(self.numbers.end)
    }

    /// The unread numbers, in the order of the listing.
    fn unread(&self, order: TimeOrder) -> impl Iterator<Item = u64> + use<> {
        let mut numbers = self.numbers.clone();
        std::iter::from_fn(move || take_next(&mut numbers, order))
    }

    /// Uses the time inside the record, which the chain's hashes protect. A missing or corrupt record sorts
    /// with the next intact one.
    fn position(&self, rows: &dyn Rows, number: u64) -> Result<Position, RowsError> {
        let time_of = |value: &[u8]| Record::decode(&decode_record(value).chained.record).ok().map(|r| r.ms);
        let key = keys::audit_record(self.chain, number);
        let mut ms = rows.get(&key)?.and_then(|value| time_of(&value));
        if ms.is_none() {
            let mut visited = 0;
            rows.walk(&(key..keys::audit_record(self.chain, u64::MAX)), Order::Forward, &mut |_, value| {
                (ms, visited) = (time_of(value), visited + 1);
                Ok(if ms.is_some() || visited == AUDIT_READ_AHEAD_RECORDS {
                    Walk::Stop
                } else {
                    Walk::Continue
                })
            })?;
        }
        Ok((ms.unwrap_or(self.row.last_ms), self.chain, number))
    }
}

fn take_next(numbers: &mut Range<u64>, order: TimeOrder) -> Option<u64> {
    match order {
        TimeOrder::OldestFirst => numbers.next(),
        TimeOrder::NewestFirst => numbers.next_back(),
    }
}

/// Leaves in each source the records that follow the cursor and the start of the time range.
fn seek(
    rows: &dyn Rows,
    sources: &mut [Source],
    query: &AuditQuery,
    order: TimeOrder,
    cursor: Option<Position>,
) -> Result<(), RowsError> {
    let is_older = |position: Position| match order {
        TimeOrder::OldestFirst => position.0 < query.since_ms || cursor.is_some_and(|at| position <= at),
        TimeOrder::NewestFirst => {
            query.until_ms.is_none_or(|until| position.0 <= until) && cursor.is_none_or(|at| position < at)
        }
    };
    for source in sources.iter_mut() {
        let Range { start, end } = source.retained();
        source.numbers = if is_older((source.row.last_ms, source.chain, source.row.head.number)) {
            end..end
        } else if is_older((source.row.oldest_ms, source.chain, start)) {
            start..end
        } else {
            start..start
        };
    }
    // All searches advance together, so that PostgreSQL serves each step in one round trip.
    loop {
        let open: Vec<&mut Source> = sources.iter_mut().filter(|source| !source.numbers.is_empty()).collect();
        if open.is_empty() {
            break;
        }
        rows.prefetch(open.iter().map(|source| keys::audit_record(source.chain, source.middle())).collect())?;
        for source in open {
            let middle = source.middle();
            if is_older(source.position(rows, middle)?) {
                source.numbers.start = middle + 1;
            } else {
                source.numbers.end = middle;
            }
        }
    }
    for source in sources {
        source.numbers = match order {
            TimeOrder::OldestFirst => source.numbers.start..source.retained().end,
            TimeOrder::NewestFirst => source.retained().start..source.numbers.start,
        };
    }
    Ok(())
}

/// Returns one page of the records of `chains` in time order. Each part is a run of records of one chain.
pub(super) fn merged_page(
    rows: &dyn Rows,
    chains: Vec<(Chain, AuditChainRow)>,
    query: &AuditQuery,
    order: TimeOrder,
) -> Result<AuditPage, RowsError> {
    let cursor = query.after.map(|(chain, number)| (query.after_ms, chain, number));
    let mut sources: Vec<Source> =
        chains.into_iter().map(|(chain, row)| Source { chain, row, numbers: 0..0, read: 0 }).collect();
    seek(rows, &mut sources, query, order, cursor)?;
    let first_key = |source: &Source| Some(keys::audit_record(source.chain, source.unread(order).next()?));
    rows.prefetch(sources.iter().filter_map(first_key).collect())?;

    // Orders positions as the listing does.
    let rank = |position: Position| match order {
        TimeOrder::OldestFirst => (Some(position), None),
        TimeOrder::NewestFirst => (None, Some(Reverse(position))),
    };
    let enqueue = |queue: &mut BTreeMap<_, _>, mut source: Source| -> Result<(), RowsError> {
        if source.read % AUDIT_READ_AHEAD_RECORDS == 1 {
            let ahead = source.unread(order).take(AUDIT_READ_AHEAD_RECORDS as usize);
            rows.prefetch(ahead.map(|number| keys::audit_record(source.chain, number)).collect())?;
        }
        let Some(number) = take_next(&mut source.numbers, order) else { return Ok(()) };
        source.read += 1;
        let position = source.position(rows, number)?;
        if position.0 >= query.since_ms && query.until_ms.is_none_or(|until| position.0 <= until) {
            queue.insert(rank(position), (position, source));
        }
        Ok(())
    };
    let mut queue = BTreeMap::new();
    for source in sources {
        enqueue(&mut queue, source)?;
    }

    let (mut parts, mut last) = (Vec::<ChainPage>::new(), cursor);
    let (mut collected, mut bytes) = (0, 0);
    for _ in 0..AUDIT_SCANNED_MAX {
        if collected == page_limit(query) || bytes >= LIST_PAGE_BYTES_MAX {
            break;
        }
        let Some((_, (position, source))) = queue.pop_first() else { break };
        let (_, chain, number) = position;
        // Only a damaged chain is out of order. The cursor must not move back even then.
        last = last.into_iter().chain([position]).max_by_key(|position| rank(*position));
        let row = rows.get(&keys::audit_record(chain, number))?.map(|value| decode_record(&value));
        if let Some(row) = row.filter(|row| matches_query(query, row)) {
            collected += 1;
            // An allowance for the hashes and for the framing of a part in the reply.
            bytes += row.chained.record.len() + 256;
            match parts.last_mut().filter(|part| part.chain == chain) {
                Some(part) => part.records.push(row.chained),
                None => {
                    let AuditChainRow { dropped, head, .. } = source.row;
                    parts.push(ChainPage { chain, dropped, head, records: vec![row.chained], is_end: false });
                }
            }
        }
        enqueue(&mut queue, source)?;
    }
    let next = last.filter(|_| !queue.is_empty());
    if next.is_some() && next == cursor {
        let text = "audit records are out of order; run `hay audit verify`";
        return Err(RowsError::Contradiction(text.to_owned()));
    }
    Ok(AuditPage {
        parts,
        next: next.map(|(_, chain, number)| (chain, number)),
        next_ms: Some(next.map_or(0, |(ms, ..)| ms)),
        names: AuditNames::default(),
    })
}

#[cfg(test)]
mod tests {
    use hay_common::audit::{Action, Stream};
    use hay_common::ids::TenantId;

    use super::*;
    use crate::access::audit::new_event;
    use crate::rows::MemoryRows;
    use crate::schema::values::{AuditRow, Row};

    type Chains = Vec<(Chain, AuditChainRow)>;

    /// Builds chains with interleaved and equal times, one of them empty. Also returns the sorted positions.
    fn sample_log() -> (MemoryRows, Chains, Vec<Position>) {
        let (mut rows, mut chains, mut positions) = (MemoryRows::new(), Vec::new(), Vec::new());
        let times: [&[u64]; 5] = [&[1, 3, 3, 3, 8, 9], &[2, 3, 3, 7], &[], &[5], &[0, 4, 4, 6, 9, 9, 12]];
        for (tenant, times) in (1..).zip(times) {
            let chain = Chain { tenant: TenantId::from_random(tenant), stream: Stream::Admin };
            let mut row = AuditChainRow::new(chain);
            row.oldest_ms = times.first().copied().unwrap_or_default();
            for &ms in times {
                let chained = row.head.append(chain, ms, new_event(Action::Read, format!("{}", ms % 2)));
                rows.insert(keys::audit_record(chain, row.head.number), AuditRow { ms, chained }.encode());
                row.last_ms = ms;
                positions.push((ms, chain, row.head.number));
            }
            chains.push((chain, row));
        }
        positions.sort_unstable();
        (rows, chains, positions)
    }

    /// Reads all pages, and returns the records oldest first. A corrupt record is `None`.
    fn list(
        rows: &MemoryRows,
        chains: &Chains,
        mut query: AuditQuery,
        order: TimeOrder,
    ) -> Vec<Option<Position>> {
        let mut found = Vec::new();
        loop {
            let page = merged_page(rows, chains.clone(), &query, order).unwrap();
            let records: Vec<_> = page.parts.iter().flat_map(|part| &part.records).collect();
            assert!(records.len() <= query.limit);
            let decoded = records.iter().map(|chained| Record::decode(&chained.record).ok());
            found.extend(decoded.map(|record| record.map(|record| (record.ms, record.chain, record.number))));
            (query.after, query.after_ms) = (page.next, page.next_ms.unwrap());
            if page.next.is_none() {
                break;
            }
        }
        if order == TimeOrder::NewestFirst {
            found.reverse();
        }
        found
    }

    #[test]
    fn pages_of_any_size_list_the_matching_records_in_order() {
        let (rows, chains, positions) = sample_log();
        for order in [TimeOrder::OldestFirst, TimeOrder::NewestFirst] {
            for limit in 1..=positions.len() + 1 {
                for (since_ms, until_ms, prefix) in
                    [(0, None, ""), (3, Some(8), ""), (3, Some(3), ""), (2, None, "1"), (13, None, "")]
                {
                    let matches = |(ms, ..): &Position| {
                        (since_ms..=until_ms.unwrap_or(u64::MAX)).contains(ms)
                            && (prefix.is_empty() || ms % 2 == 1)
                    };
                    let expected: Vec<_> = positions.iter().copied().filter(matches).map(Some).collect();
                    let prefix = prefix.to_owned();
                    let query = AuditQuery { limit, since_ms, until_ms, prefix, ..AuditQuery::default() };
                    assert_eq!(list(&rows, &chains, query.clone(), order), expected, "{order:?} {query:?}");
                }
            }
        }
    }

    #[test]
    fn damaged_record_hides_no_other() {
        let (intact, chains, positions) = sample_log();
        for order in [TimeOrder::OldestFirst, TimeOrder::NewestFirst] {
            for damaged in &positions {
                let others: Vec<_> = positions.iter().filter(|other| *other != damaged).copied().collect();
                let (mut rows, key) = (intact.clone(), keys::audit_record(damaged.1, damaged.2));
                let query = AuditQuery { limit: 2, ..AuditQuery::default() };
                rows.insert(key.clone(), vec![0xff]);
                let found = list(&rows, &chains, query.clone(), order);
                assert_eq!(found.len(), positions.len());
                assert_eq!(found.into_iter().flatten().collect::<Vec<_>>(), others);
                rows.remove(&key);
                assert_eq!(
                    list(&rows, &chains, query, order).into_iter().flatten().collect::<Vec<_>>(),
                    others
                );
            }
        }
    }
}
