//! Measures the space that deduplication and compression save (docs/design/tenants.md).
//!
//! The counters give the exact encoded size of all copies, but neither their uncompressed size nor which of
//! them are still referenced. Both are measured on a sample and scaled to the exact total.
//!
//! The measurement reads one snapshot of the metadata:
//!
//! 1. The logical size is the sum of all usage rows, including uploads in progress.
//! 2. The filer reads the first 50,000 copies. It skips backups and copies marked for deletion.
//! 3. For up to 2,000, weighted by size, it takes the uncompressed size from a reference. Copies without one are
//!    garbage.
//! 4. Unless that covered every copy, it scales the sums to the exact encoded total and reports `"estimated":true`.
//!
//! The call fails beyond a million tenants or backup parts.
//!
//! The status also measures the queue of unreferenced copies that await garbage collection. Multiplying their number by
//! an average size would miss one large deleted file among small ones. The status therefore reads the sizes of the
//! copies in the delete queue, and checks for up to 2,000 that they are still unreferenced. Beyond 4,096 queued copies
//! it uses the sample above, because the start of the queue is not representative.

use std::collections::BTreeSet;
use std::ops::Range;

use hay_common::backup::BackupPart;
use hay_common::error::ErrorCode;
use hay_common::ids::{ContentHash, CopyId};
use hay_common::model::{CopyState, Location};
use hay_metadata::status::StorageSizes;

use super::gc::unprocessed_range;
use crate::limits::{
    QUEUED_COPIES_READ_MAX, SAVINGS_LOOKUPS_MAX, SAVINGS_SCANNED_COPIES_MAX, SAVINGS_SUMMED_ROWS_MAX,
};
use crate::rows::{OpResult, Order, Rows, RowsError, Walk, collect_keys, first, read, refuse};
use crate::schema::keys::{self, Family, Key};
use crate::schema::values::{ContentRefRow, CopyRow, Counters, GcCountersRow, Row, UsageRow};

/// An unmarked copy of file data.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SampledCopy {
    pub hash: ContentHash,
    pub id: CopyId,
    pub stored_bytes: u64,
}

/// Returns the size of all files, and of the copies that they reference.
///
/// # Errors
/// `too_large` if there are too many tenants or backup parts to add up.
pub fn storage_sizes(rows: &dyn Rows) -> OpResult<StorageSizes> {
    measure(rows, SAVINGS_SCANNED_COPIES_MAX, SAVINGS_LOOKUPS_MAX)
}

/// Returns the stored bytes of the unreferenced copies in volumes that are not marked yet.
///
/// # Errors
/// As [`storage_sizes`].
pub fn queued_bytes(rows: &dyn Rows) -> OpResult<u64> {
    let queue = collect_keys(
        rows,
        &unprocessed_range(rows, keys::all(Family::DeleteQueue))?,
        Order::Forward,
        QUEUED_COPIES_READ_MAX + 1,
    )?;
    if queue.len() > QUEUED_COPIES_READ_MAX {
        // The queue is in the order of deletion, so its start is no fair sample.
        return Ok(unmarked_file_bytes(rows)?.saturating_sub(storage_sizes(rows)?.stored_bytes));
    }
    // A copy can be queued several times, and can be referenced again.
    let queued: BTreeSet<_> = queue.iter().filter_map(|key| keys::queued_copy(key)).collect();
    rows.prefetch(queued.iter().map(|(hash, id)| keys::copy(hash, *id)).collect())?;
    let mut copies = Vec::new();
    for (hash, id) in queued {
        if let Some(CopyRow { copy, .. }) = read(rows, &keys::copy(&hash, id))?
            && copy.state != CopyState::PendingDeletion
            && matches!(copy.location, Location::Volume { .. })
        {
            copies.push(SampledCopy { hash, id, stored_bytes: copy.stored_bytes.into() });
        }
    }
    let sample = select(&copies, SAVINGS_LOOKUPS_MAX);
    let sampled_bytes: u64 = sample.iter().map(|(_, weight)| weight).sum();
    let unreferenced_bytes = sampled_bytes - referenced_sizes(rows, &sample)?.1;
    Ok(scale(unreferenced_bytes, copies.iter().map(|copy| copy.stored_bytes).sum(), sampled_bytes)
        .unwrap_or(0))
}

fn measure(rows: &dyn Rows, scanned_max: usize, lookups_max: usize) -> OpResult<StorageSizes> {
    // Uploads in progress already reference their copies.
    let logical_bytes = sum(rows, &keys::all(Family::Usage), "tenants", |_, value| {
        let usage = UsageRow::decode(value)?;
        Ok(usage.logical_bytes.saturating_add(usage.uploading_bytes))
    })?;
    let (copies, is_complete) = scan(rows, scanned_max)?;
    let sample = select(&copies, lookups_max);
    let (unique_bytes, stored_bytes) = referenced_sizes(rows, &sample)?;
    if is_complete && copies.len() <= lookups_max {
        // A deleted file's references are released in the background, and must not count as savings.
        let unique_bytes = unique_bytes.min(logical_bytes);
        return Ok(StorageSizes { logical_bytes, unique_bytes, stored_bytes, is_estimate: false });
    }
    let total_bytes = unmarked_file_bytes(rows)?;
    let sampled_bytes = sample.iter().map(|(_, weight)| weight).sum();
    let scaled = |bytes| scale(bytes, total_bytes, sampled_bytes).unwrap_or(total_bytes);
    Ok(StorageSizes {
        logical_bytes,
        // A sampling error must not make the copies larger than the files that consist of them.
        unique_bytes: scaled(unique_bytes).min(logical_bytes),
        stored_bytes: scaled(stored_bytes),
        is_estimate: true,
    })
}

/// Reads the first `max` copies. Returns the unmarked ones, and whether there are no more. Copies are ordered
/// by content hash, so these are a uniform sample.
fn scan(rows: &dyn Rows, max: usize) -> Result<(Vec<SampledCopy>, bool), RowsError> {
    let (mut copies, mut scanned) = (Vec::new(), 0);
    rows.walk(&keys::all(Family::Copy), Order::Forward, &mut |key, value| {
        let (hash, id) = keys::copy_in(key).ok_or_else(|| RowsError::truncated_key(Family::Copy))?;
        if BackupPart::from_hash(&hash).is_some() {
            return Ok(Walk::Seek(keys::backup_parts(None).end));
        }
        scanned += 1;
        if scanned > max {
            return Ok(Walk::Stop);
        }
        let copy = CopyRow::decode(value)?.copy;
        if copy.state != CopyState::PendingDeletion {
            copies.push(SampledCopy { hash, id, stored_bytes: copy.stored_bytes.into() });
        }
        Ok(Walk::Continue)
    })?;
    Ok((copies, scanned <= max))
}

/// Selects up to `max` copies, each with its weight: the stored bytes that it represents. If there are more,
/// it selects a copy at every nth byte, so that many small copies do not hide a few large ones.
pub(crate) fn select(copies: &[SampledCopy], max: usize) -> Vec<(SampledCopy, u64)> {
    let total_bytes: u64 = copies.iter().map(|copy| copy.stored_bytes).sum();
    let step = if copies.len() <= max { 1 } else { total_bytes.div_ceil(max as u64).max(1) };
    let mut remainder = 0;
    let weigh = |copy: &SampledCopy| {
        let bytes = remainder + copy.stored_bytes;
        remainder = bytes % step;
        (bytes > remainder).then_some((*copy, bytes - remainder))
    };
    copies.iter().filter_map(weigh).collect()
}

/// Returns the weighted uncompressed and stored size of the referenced copies in `sample`. Only a holder's
/// reference row has the uncompressed size.
fn referenced_sizes(rows: &dyn Rows, sample: &[(SampledCopy, u64)]) -> Result<(u64, u64), RowsError> {
    let mut referenced = Vec::with_capacity(sample.len());
    for (copy, weight) in sample {
        let Some((key, _)) = first(rows, &keys::holders(copy.id), Order::Forward)? else { continue };
        let tenant = keys::holder_tenant(&key).ok_or_else(|| RowsError::truncated_key(Family::Holder))?;
        referenced.push((keys::content_ref(tenant, &copy.hash), copy, *weight));
    }
    rows.prefetch(referenced.iter().map(|(key, ..)| key.clone()).collect())?;
    let (mut unique_bytes, mut stored_bytes) = (0, 0);
    for (key, copy, weight) in referenced {
        let Some(reference) = read::<ContentRefRow>(rows, &key)? else { continue };
        unique_bytes += scale(reference.size.into(), weight, copy.stored_bytes).unwrap_or_default();
        stored_bytes += weight;
    }
    Ok((unique_bytes, stored_bytes))
}

/// Returns the exact stored size of the copies that are neither marked nor part of a backup.
fn unmarked_file_bytes(rows: &dyn Rows) -> OpResult<u64> {
    let backup_bytes = sum(rows, &keys::backup_parts(None), "backup parts", |key, value| {
        let copy = CopyRow::decode(value)?.copy;
        let is_part = keys::copy_in(key).and_then(|(hash, _)| BackupPart::from_hash(&hash)).is_some();
        Ok(if is_part && copy.state != CopyState::PendingDeletion { copy.stored_bytes.into() } else { 0 })
    })?;
    let counters: Counters = read(rows, &keys::counters())?.unwrap_or_default();
    let garbage: GcCountersRow = read(rows, &keys::gc_counters())?.unwrap_or_default();
    Ok(counters.copy_bytes.saturating_sub(garbage.marked_bytes).saturating_sub(backup_bytes))
}

/// Adds up `bytes_of` over the keys and values in `range`. `objects` names the rows in the error.
fn sum(
    rows: &dyn Rows,
    range: &Range<Key>,
    objects: &str,
    bytes_of: impl Fn(&[u8], &[u8]) -> Result<u64, RowsError>,
) -> OpResult<u64> {
    let (mut total_bytes, mut count) = (0u64, 0);
    rows.walk(range, Order::Forward, &mut |key, value| {
        total_bytes = total_bytes.saturating_add(bytes_of(key, value)?);
        count += 1;
        Ok(if count > SAVINGS_SUMMED_ROWS_MAX { Walk::Stop } else { Walk::Continue })
    })?;
    if count > SAVINGS_SUMMED_ROWS_MAX {
        let message =
            format!("savings cannot be measured with more than {SAVINGS_SUMMED_ROWS_MAX} {objects}");
        return refuse(ErrorCode::TooLarge, message);
    }
    Ok(total_bytes)
}

/// Returns `bytes * numerator / denominator`, or `None` if the denominator is 0.
pub(crate) fn scale(bytes: u64, numerator: u64, denominator: u64) -> Option<u64> {
    let scaled = (u128::from(bytes) * u128::from(numerator)).checked_div(denominator.into())?;
    Some(u64::try_from(scaled).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use hay_common::ids::{BackupId, Cookie, TenantId, VolumeId};
    use hay_common::model::{Codec, Copy, Location};
    use sha2::{Digest, Sha256};

    use super::*;
    use crate::rows::MemoryRows;
    use crate::schema::values::EmptyValue;

    const MIB: u32 = 1 << 20;

    /// The rows that a measurement reads, and its exact result.
    #[derive(Default)]
    struct Store {
        rows: MemoryRows,
        counters: Counters,
        garbage: GcCountersRow,
        exact: StorageSizes,
    }

    impl Store {
        fn add_copy(&mut self, hash: ContentHash, stored_bytes: u32, state: CopyState) -> CopyId {
            self.counters.copies += 1;
            self.counters.copy_bytes += u64::from(stored_bytes);
            if state == CopyState::PendingDeletion {
                self.garbage.marked_bytes += u64::from(stored_bytes);
            }
            let id = CopyId::from_random(self.counters.copies.into());
            let location = Location::Volume { volume: VolumeId(1), cookie: Cookie(1) };
            let copy = Copy { id, location, codec: Codec::ZSTD, stored_bytes, state };
            self.rows.insert(keys::copy(&hash, id), CopyRow::new(copy).encode());
            self.rows.insert(keys::counters(), self.counters.encode());
            self.rows.insert(keys::gc_counters(), self.garbage.encode());
            id
        }

        fn next_hash(&self) -> ContentHash {
            ContentHash(Sha256::digest(self.counters.copies.to_le_bytes()).into())
        }

        /// Adds contents that one file and one upload in progress reference each.
        fn add_contents(&mut self, count: usize, size: u32, stored_bytes: u32) {
            let tenant = TenantId::from_random(1);
            for _ in 0..count {
                let hash = self.next_hash();
                let id = self.add_copy(hash, stored_bytes, CopyState::Live);
                self.rows.insert(keys::copy_tenant(id, tenant), EmptyValue.encode());
                self.rows.insert(keys::content_ref(tenant, &hash), ContentRefRow::new(size, id, 0).encode());
                self.exact.logical_bytes += 2 * u64::from(size);
                self.exact.unique_bytes += u64::from(size);
                self.exact.stored_bytes += u64::from(stored_bytes);
            }
            let bytes = self.exact.unique_bytes;
            let usage = UsageRow { logical_bytes: bytes, uploading_bytes: bytes, ..UsageRow::default() };
            self.rows.insert(keys::usage(tenant), usage.encode());
        }

        /// Adds `count` each of unreferenced copies, marked copies and parts of a current and an expired backup.
        fn add_unreferenced(&mut self, count: u32) {
            for number in 0..count {
                for (backup, state) in [(1, CopyState::Live), (2, CopyState::PendingDeletion)] {
                    self.add_copy(self.next_hash(), MIB, state);
                    self.add_copy(
                        BackupPart::new(BackupId::from_random(backup << 100), number).hash(),
                        MIB,
                        state,
                    );
                }
            }
        }
    }

    #[test]
    fn complete_sample_is_exact() {
        let mut store = Store::default();
        assert_eq!(storage_sizes(&store.rows).unwrap(), StorageSizes::default());
        store.add_contents(30, MIB, 1000);
        store.add_contents(30, 77, 77);
        store.add_unreferenced(20);
        assert_eq!(measure(&store.rows, 100, 80).unwrap(), store.exact);
        assert!(measure(&store.rows, 99, 80).unwrap().is_estimate);
        assert!(measure(&store.rows, 100, 79).unwrap().is_estimate);
    }

    #[test]
    fn estimate_is_close_despite_small_copies_garbage_and_backups() {
        let mut store = Store::default();
        store.add_contents(10_000, 1000, 50);
        store.add_contents(2000, MIB, MIB);
        store.add_contents(2000, MIB, MIB / 4);
        store.add_unreferenced(1000);
        let estimate = measure(&store.rows, 8000, 1000).unwrap();
        assert_eq!((estimate.logical_bytes, estimate.is_estimate), (store.exact.logical_bytes, true));
        assert!(estimate.unique_bytes.abs_diff(store.exact.unique_bytes) < store.exact.unique_bytes / 10);
        assert!(estimate.stored_bytes.abs_diff(store.exact.stored_bytes) < store.exact.stored_bytes / 10);
    }

    #[test]
    fn long_queue_is_estimated_from_all_copies() {
        let mut store = Store::default();
        store.add_contents(100, MIB, MIB);
        // The start of the queue has only small copies.
        for (ms, count, stored_bytes) in [(1, QUEUED_COPIES_READ_MAX + 1, 1), (2, 50, MIB)] {
            for _ in 0..count {
                let hash = store.next_hash();
                let id = store.add_copy(hash, stored_bytes, CopyState::Live);
                store.rows.insert(keys::delete_queue(ms, &hash, id), EmptyValue.encode());
            }
        }
        let estimate = queued_bytes(&store.rows).unwrap();
        assert!(estimate.abs_diff(u64::from(50 * MIB)) < u64::from(5 * MIB), "{estimate}");
    }

    #[test]
    fn short_queue_counts_each_unreferenced_copy_once() {
        let mut store = Store::default();
        let referenced = store.next_hash();
        store.add_contents(30, 77, 77);
        assert_eq!(queued_bytes(&store.rows).unwrap(), 0);
        // The first copy was referenced again after it had been queued.
        store.rows.insert(keys::delete_queue(1, &referenced, CopyId::from_random(1)), EmptyValue.encode());
        assert_eq!(queued_bytes(&store.rows).unwrap(), 0);
        for state in [CopyState::Live, CopyState::PendingDeletion] {
            let hash = store.next_hash();
            let id = store.add_copy(hash, MIB, state);
            for ms in [2, 3] {
                store.rows.insert(keys::delete_queue(ms, &hash, id), EmptyValue.encode());
            }
        }
        assert_eq!(queued_bytes(&store.rows).unwrap(), u64::from(MIB));
    }

    #[test]
    fn selection_is_bounded_and_follows_size() {
        let copy = |stored_bytes| SampledCopy {
            hash: ContentHash([0; 32]),
            id: CopyId::from_random(1),
            stored_bytes,
        };
        let copies: Vec<_> = (0..1000).map(|number| copy(if number == 500 { 9001 } else { 1 })).collect();
        let selected: Vec<_> =
            select(&copies, 10).iter().map(|(copy, weight)| (copy.stored_bytes, *weight)).collect();
        assert_eq!(selected, [(9001, 9000), (1, 1000)]);
    }
}
