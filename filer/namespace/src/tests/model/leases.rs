//! The consistency of the leases with their queue and their counters.

use super::*;
use crate::schema::leases::{HoldingsRow, LeaseKey, LeaseRow, holdings, removal};

pub(super) fn audit_leases(all: &MemoryRows) {
    let leases = rows_of::<LeaseRow>(all, Family::Lease);
    let removals: BTreeSet<_> = leases.iter().map(|(key, row)| removal(row.removal_ms, key)).collect();
    let queued = all.range(keys::all(Family::LeaseRemoval)).map(|(key, _)| key);
    assert!(queued.eq(&removals), "each lease is queued for removal once");

    let mut counted: BTreeMap<Vec<u8>, HoldingsRow> = BTreeMap::new();
    for (key, _) in leases.iter().filter(|(_, row)| row.grantee.is_some()) {
        let lease = LeaseKey::parse(key).unwrap();
        *counted.entry(holdings(lease.tenant, lease.principal)).or_default().count_mut(lease.leased) += 1;
    }
    for (key, set) in rows_of::<SetRow>(all, Family::SavedSet) {
        if let Accounting::Viewer(viewer) = set.accounting {
            let row = counted.entry(holdings(tenant_in_key(&key), viewer)).or_default();
            row.displaced = row.displaced.plus(set.totals);
        }
    }
    let stored = BTreeMap::from_iter(rows_of::<HoldingsRow>(all, Family::Holdings));
    assert_eq!(stored, counted, "the holdings differ from the leases and the viewers' sets");
}
