//! Apportions the charges for contents that several tenants share, one page of contents at a time.
//!
//! Contents are matched by hash in each tenant's references. Copies cannot be used for this, because each
//! tenant has its own until the merge job has run. All tenants are scanned over the same range of hashes.
//!
//! The leader saves its position every ten seconds for a new leader, which starts over if only some tenants have their
//! result.
//!
//! To find the first owner, tenants are ranked by when they last acquired a content, on the receiving filer's clock,
//! and then by id. Content from before metering counts as earliest.

use std::collections::BTreeMap;

use hay_common::charging::Charging;
use hay_common::ids::{ContentHash, TenantId};

use crate::rows::{Order, Rows, RowsError, Walk, collect_keys, read};
use crate::schema::charging::{ContentRefRow, owned, owned_content};
use crate::schema::keys::{self, Family};
use crate::schema::values::{Counters, Row};

/// A tenant that references a content. Sorts by the time of acquisition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Holder {
    /// When the tenant acquired the content, in ms.
    pub since_ms: u64,
    pub tenant: TenantId,
}

/// The charges for one page of contents.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Page {
    /// The bytes charged to each tenant.
    pub charges: Vec<(TenantId, u64)>,
    /// The first hash of the next page, or `None` on the last page.
    pub next: Option<ContentHash>,
}

/// Divides the charge for a content of `size` bytes among its holders. The parts add up to `size`, except in
/// mode `full`.
pub fn apportion_charge(mode: Charging, size: u64, holders: &mut [Holder]) -> Vec<(TenantId, u64)> {
    holders.sort_unstable();
    let count = holders.len() as u64;
    let part = |(index, holder): (u64, &Holder)| {
        let bytes = match mode {
            Charging::Full => size,
            Charging::FirstOwner if index == 0 => size,
            Charging::FirstOwner => 0,
            // The earliest holders pay the remainder, one byte each.
            Charging::Split => size / count + u64::from(index < size % count),
        };
        (holder.tenant, bytes)
    };
    (0..).zip(holders.iter()).map(part).collect()
}

/// Computes the charges in mode `mode` for a page of contents starting at `from`. A page covers up to about
/// `max` (tenant, content) pairs.
pub fn page(rows: &dyn Rows, mode: Charging, from: &ContentHash, max: usize) -> Result<Page, RowsError> {
    let mut contents = Contents { by_hash: BTreeMap::new(), count: 0, end: estimate_end(rows, from, max)? };
    for key in collect_keys(rows, &keys::all(Family::Usage), Order::Forward, usize::MAX)? {
        let tenant = keys::tenant_in(&key).ok_or_else(|| RowsError::truncated_key(Family::Usage))?;
        contents.add(rows, tenant, from, max)?;
    }
    let mut charges: BTreeMap<TenantId, u64> = BTreeMap::new();
    for (size, mut holders) in contents.by_hash.into_values() {
        for (tenant, bytes) in apportion_charge(mode, size.into(), &mut holders) {
            *charges.entry(tenant).or_default() += bytes;
        }
    }
    charges.retain(|_, bytes| *bytes > 0);
    Ok(Page { charges: charges.into_iter().collect(), next: contents.end })
}

/// The contents in a range of hashes, with their holders.
struct Contents {
    by_hash: BTreeMap<ContentHash, (u32, Vec<Holder>)>,
    /// Total number of holders over all contents.
    count: usize,
    /// Exclusive end of the range.
    end: Option<ContentHash>,
}

impl Contents {
    fn add(
        &mut self,
        rows: &dyn Rows,
        tenant: TenantId,
        from: &ContentHash,
        max: usize,
    ) -> Result<(), RowsError> {
        let end = self.end.map_or_else(|| owned(tenant).end, |end| keys::content_ref(tenant, &end));
        rows.walk(&(keys::content_ref(tenant, from)..end), Order::Forward, &mut |key, value| {
            let hash = owned_content(key).ok_or_else(|| RowsError::truncated_key(Family::ContentRef))?;
            if self.end.is_some_and(|end| hash >= end) {
                return Ok(Walk::Stop);
            }
            let content_ref_row = ContentRefRow::decode(value)?;
            let (_, holders) = self.by_hash.entry(hash).or_insert_with(|| (content_ref_row.size, Vec::new()));
            holders.push(Holder { since_ms: content_ref_row.since_ms, tenant });
            self.count += 1;
            if self.count > max {
                self.halve();
            }
            Ok(Walk::Continue)
        })
    }

    /// Defers the upper half of the contents to the next page. A single content is never split, however many
    /// holders it has.
    fn halve(&mut self) {
        let middle = self.by_hash.keys().nth(self.by_hash.len() / 2).copied();
        if let Some(middle) = middle.filter(|_| self.by_hash.len() > 1) {
            let deferred = self.by_hash.split_off(&middle);
            self.count -= deferred.values().map(|(_, holders)| holders.len()).sum::<usize>();
            self.end = Some(middle);
        }
    }
}

/// Estimates where a page of `max / 2` references ends, assuming uniformly distributed hashes. A page that
/// turns out too large is shortened during the scan.
fn estimate_end(rows: &dyn Rows, from: &ContentHash, max: usize) -> Result<Option<ContentHash>, RowsError> {
    let total_references = read::<Counters>(rows, &keys::counters())?.unwrap_or_default().contents_owned;
    let pages = total_references / (max as u64 / 2).max(1);
    let start = from.0.first_chunk().map_or(0, |first| u64::from_be_bytes(*first));
    let end = u64::MAX.checked_div(pages).and_then(|width| start.checked_add(width));
    Ok(end.map(|end| {
        let mut hash = [0; 32];
        hash.iter_mut().zip(end.to_be_bytes()).for_each(|(to, byte)| *to = byte);
        ContentHash(hash)
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn charges_sum_to_content_size() {
        let id = |tenant_number: u128| TenantId::from_random(tenant_number << 64);
        // Two tenants acquired the content at the same time.
        let holders = [(7, 3), (5, 2), (5, 1)]
            .map(|(since_ms, tenant_number)| Holder { since_ms, tenant: id(tenant_number) });
        // The expected charges are in bytes, for tenants 1, 2 and 3.
        for (mode, size, expected) in [
            (Charging::Full, 11, [11, 11, 11]),
            (Charging::FirstOwner, 11, [11, 0, 0]),
            (Charging::Split, 11, [4, 4, 3]),
            (Charging::Split, 12, [4, 4, 4]),
            (Charging::Split, 1, [1, 0, 0]),
        ] {
            let charges = apportion_charge(mode, size, &mut holders.clone());
            assert_eq!(
                charges,
                [1, 2, 3].map(id).into_iter().zip(expected).collect::<Vec<_>>(),
                "{mode}, {size}"
            );
        }
        assert_eq!(apportion_charge(Charging::Split, 1, &mut []), []);
    }
}
