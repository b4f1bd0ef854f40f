//! Answers `hay filer shared-content list` without the index, by scanning all trees.

use std::collections::{BTreeMap, BTreeSet};

use hay_common::ids::{ContentHash, EntryId, ShareId, TenantId};
use hay_namespace::log_state::log_time;
use hay_namespace::rows::{Order, Rows, RowsError, Walk, collect_keys};
use hay_namespace::schema::keys::{self, Family, ID_BYTES};
use hay_namespace::schema::shares::{ShareRow, share_in};
use hay_namespace::schema::values::Row;
use hay_namespace::shares::audience::{SharedFile, entries_from, shared_files};

use crate::limits::SHARED_INDEX_PAGE_FILES;

/// Returns what `LIST_FROM_INDEX` would return from a complete index.
pub(crate) fn contents_of(
    rows: &dyn Rows,
    tenant: TenantId,
    after: &str,
    limit: usize,
) -> Result<Vec<(String, u64)>, RowsError> {
    // The first pass selects the page, so that the second keeps only that page's audiences in memory.
    let mut page: BTreeMap<ContentHash, BTreeMap<TenantId, BTreeSet<TenantId>>> = BTreeMap::new();
    for_each_file(rows, &mut |file| {
        let involves_tenant = file.owner == tenant || file.audience.tenants.contains(&tenant);
        if involves_tenant && file.hash.to_string().as_str() > after {
            page.entry(file.hash).or_default().entry(file.owner).or_default();
            if page.len() > limit {
                page.pop_last();
            }
        }
    })?;
    for_each_file(rows, &mut |file| {
        if let Some(tenants) = page.get_mut(&file.hash).and_then(|owners| owners.get_mut(&file.owner)) {
            tenants.extend(file.audience.tenants);
        }
    })?;
    let other_tenant_count =
        |owners: BTreeMap<_, BTreeSet<_>>| owners.values().map(BTreeSet::len).max().unwrap_or(0) as u64;
    Ok(page.into_iter().map(|(hash, owners)| (hash.to_string(), other_tenant_count(owners))).collect())
}

fn for_each_file(rows: &dyn Rows, visit: &mut dyn FnMut(SharedFile)) -> Result<(), RowsError> {
    let (mut owners, mut by_entry) = (BTreeMap::new(), BTreeMap::<EntryId, Vec<ShareId>>::new());
    rows.walk(&keys::all(Family::Share), Order::Forward, &mut |key, value| {
        if let Some((id, owner)) = share_in(key).zip(key.get(1..=ID_BYTES).and_then(TenantId::from_slice)) {
            owners.insert(id, owner);
            by_entry.entry(ShareRow::decode(value)?.entry).or_default().push(id);
        }
        Ok(Walk::Continue)
    })?;
    let find = |entries: &[EntryId], shares: &[ShareId]| {
        let ids = entries.iter().filter_map(|entry| by_entry.get(entry)).flatten().chain(shares);
        Ok(ids.filter_map(|id| Some((*owners.get(id)?, *id))).collect())
    };
    let trees = collect_keys(rows, &keys::all(Family::Tenant), Order::Forward, usize::MAX)?;
    for tree in trees.iter().filter_map(|key| keys::tenant_in(key)) {
        let mut from = Vec::new();
        loop {
            let entries = entries_from(rows, tree, b"", &from, SHARED_INDEX_PAGE_FILES)?;
            let Some((last, _)) = entries.last() else { break };
            from = [last.as_bytes(), &[0]].concat();
            shared_files(rows, tree, &entries, &find, log_time(rows)?)?.into_iter().for_each(&mut *visit);
        }
    }
    Ok(())
}
