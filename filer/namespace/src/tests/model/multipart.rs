//! Invariants of the rows of multipart uploads.

use std::collections::{BTreeMap, BTreeSet};

use hay_common::ids::{ManifestId, TenantId};

use super::{rows_of, tenant_in_key};
use crate::rows::MemoryRows;
use crate::schema::keys::{self, Family};
use crate::schema::s3::multipart::*;
use crate::schema::values::{EntryRow, Row};

/// Checks that the part list of a multipart object exists and covers its data.
pub(super) fn audit_part_list(all_rows: &MemoryRows, tenant: TenantId, entry: &EntryRow) {
    let count = entry.object().map_or(0, |object| object.parts.count());
    if count > 0 {
        let parts = crate::s3::multipart::parts_of(all_rows, tenant, entry).unwrap();
        let bytes: u64 = parts.iter().map(|part| part.size).sum();
        assert_eq!((parts.len(), bytes), (count.into(), entry.content.size()), "the parts of {entry:?}");
    }
}

/// Checks the rows against each other. Returns the bytes of each tenant's open uploads.
pub(super) fn audit_uploads(all_rows: &MemoryRows) -> BTreeMap<TenantId, u64> {
    let (mut bytes, mut counts) = (BTreeMap::new(), BTreeMap::new());
    let (mut expiries, mut open_parts) = (BTreeSet::new(), BTreeSet::new());
    for (key, row) in rows_of::<MultipartRow>(all_rows, Family::Multipart) {
        let tenant = tenant_in_key(&key);
        let range = parts(tenant, upload_in(&key).unwrap().1);
        let sizes =
            all_rows.range(range.clone()).map(|(_, row)| PartRow::decode(row).unwrap().content.size());
        assert_eq!(sizes.sum::<u64>(), row.bytes, "an upload's bytes differ from its parts'");
        *bytes.entry(tenant).or_default() += row.bytes;
        *counts.entry(tenant).or_default() += 1;
        expiries.insert(expiry(row.expires_ms, &key));
        open_parts.insert(range.start);
    }
    for (key, row) in rows_of::<MultipartResultRow>(all_rows, Family::MultipartResult) {
        expiries.insert(expiry(row.expires_ms, &key));
    }
    let stored_counts = rows_of::<MultipartCountRow>(all_rows, Family::MultipartCount);
    assert_eq!(counts, stored_counts.iter().map(|(key, row)| (tenant_in_key(key), row.0)).collect());

    // The other queue rows name the parts of a closed upload, or the uploads of a deleted bucket.
    let mut queued = BTreeSet::new();
    for (key, _) in all_rows.range(keys::all(Family::MultipartExpiry)) {
        if !expiries.remove(key) {
            let prefix = expiring_prefix(key).unwrap();
            assert_eq!(prefix.len(), 1 + 2 * keys::ID_BYTES, "stale expiry row {key:?}");
            queued.insert(prefix);
        }
    }
    assert!(expiries.is_empty(), "uploads or results that never expire: {expiries:?}");
    for (key, _) in all_rows.range(keys::all(Family::MultipartPart)) {
        let prefix = &key[..key.len() - 2];
        assert_ne!(open_parts.contains(prefix), queued.contains(prefix), "a part must be open or queued");
    }
    for (key, _) in all_rows.range(keys::all(Family::PartList)) {
        let manifest = keys::manifest(tenant_in_key(key), ManifestId::from_slice(&key[17..]).unwrap());
        assert!(all_rows.contains_key(&manifest), "part list without a manifest");
    }
    bytes
}
