//! The consistency of the counters of distinct bytes.

use super::*;
use crate::schema::charging::owned;
use crate::schema::s3::multipart::upload_in;
use crate::schema::uploads::{DuplicatesRow, duplicates};

pub fn count_distinct(tenant: TenantId) -> Change {
    Change::SetQuotaCount { tenant, is_distinct: true }
}

/// Compares each counter with the reference rows, which the caller compares with all that holds a reference.
pub(super) fn audit_distinct(all: &MemoryRows) {
    for (key, usage) in rows_of::<UsageRow>(all, Family::Usage) {
        let Some(distinct) = usage.distinct else { continue };
        let contents = all.range(owned(tenant_in_key(&key)));
        let scanned = contents.filter(|(key, _)| distinct.covers(&hash_in_key(key, AFTER_TENANT)));
        let bytes: u64 = scanned.map(|(_, row)| u64::from(ContentRefRow::decode(row).unwrap().size)).sum();
        assert_eq!(distinct.bytes, bytes, "the distinct bytes differ from the references");
    }
}

/// Checks that only open uploads have duplicates, and returns the bytes of each.
pub(super) fn audit_duplicates(all: &MemoryRows) -> Vec<(TenantId, u64)> {
    let mut open = HashMap::new();
    for (key, row) in rows_of::<ManifestRow>(all, Family::Manifest) {
        if let ManifestState::Unpublished { bytes, .. } = row.state {
            open.insert(duplicates(tenant_in_key(&key), key.last_chunk().unwrap()), bytes);
        }
    }
    for (key, row) in rows_of::<MultipartRow>(all, Family::Multipart) {
        open.insert(duplicates(tenant_in_key(&key), upload_in(&key).unwrap().1.as_bytes()), row.bytes);
    }
    let mut counted = Vec::new();
    for (key, DuplicatesRow(bytes)) in rows_of(all, Family::Duplicates) {
        let upload_bytes = *open.get(&key).expect("a finished upload still counts");
        assert!((1..=upload_bytes).contains(&bytes), "{bytes} of {upload_bytes} bytes are duplicates");
        counted.push((tenant_in_key(&key), bytes));
    }
    counted
}
