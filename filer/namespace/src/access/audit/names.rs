//! Looks up the names of the tenants and actors in a page of the audit log, as far as the reader may know
//! them (docs/design/tenants.md).

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use hay_common::audit::{CLUSTER, ChainPage, Record};
use hay_common::ids::{PrincipalId, TenantId};
use hay_metadata::audit::AuditNames;
use hay_metadata::audit::chain_owner;

use super::former_names;
use crate::limits::{AUDIT_NAMED_KEYS_SCANNED_MAX, AUDIT_NAMES_MAX};
use crate::rows::{Order, Rows, RowsError, Walk, first, read};
use crate::schema::shares::{self, ShareRow};
use crate::schema::values::{KeyRow, PrincipalRow, Row, TenantRow, TokenRow};
use crate::schema::{grants, keys, principals};

/// Returns the names of the ids in `parts`. Deleted users and keys have their last name, and deleted tenants none.
pub(super) fn names(
    rows: &dyn Rows,
    reader: &TokenRow,
    parts: &[ChainPage],
) -> Result<AuditNames, RowsError> {
    let logs: BTreeSet<TenantId> = parts.iter().map(|part| chain_owner(part.chain)).collect();
    let mut tenants = logs.clone();
    // Each actor, with the tenants other than the reader's to which it may belong.
    let mut actors = BTreeMap::<PrincipalId, [Option<TenantId>; 2]>::new();
    for chained in parts.iter().flat_map(|part| &part.records) {
        let Ok(Record { chain, event, .. }) = Record::decode(&chained.record) else { continue };
        tenants.extend(event.other);
        let homes = if reader.administrator { [event.other, Some(chain_owner(chain))] } else { [None; 2] };
        actors.extend(event.principal.map(|id| (id, homes)));
    }
    tenants.remove(&CLUSTER);

    let mut names = AuditNames::default();
    rows.prefetch(tenants.iter().take(AUDIT_NAMES_MAX).map(|id| keys::tenant(*id)).collect())?;
    let mut unrelated = BTreeMap::new();
    for id in tenants.into_iter().take(AUDIT_NAMES_MAX) {
        let Some(TenantRow { name, .. }) = read(rows, &keys::tenant(id))? else { continue };
        if reader.administrator || id == reader.tenant || logs.contains(&id) || has_grant(rows, id, &logs)? {
            names.tenants.insert(id, name);
        } else {
            unrelated.insert(id, name);
        }
    }
    if !unrelated.is_empty() {
        rows.walk(&shares::shares(reader.tenant), Order::Forward, &mut |_, value| {
            for allowed in ShareRow::decode(value)?.allowed {
                // The share's owner knows only the name that it gave, so a new name stays private.
                if let Some(id) = allowed.tenant.filter(|id| unrelated.get(id) == Some(&allowed.name)) {
                    names.tenants.insert(id, allowed.name);
                }
            }
            Ok(Walk::Continue)
        })?;
    }

    let mut key_names = KeyNames::default();
    for (id, homes) in actors.into_iter().take(AUDIT_NAMES_MAX) {
        for tenant in [reader.tenant].into_iter().chain(homes.into_iter().flatten()) {
            let name = match key_names.principal(rows, tenant, id)? {
                Some(name) => Some(name),
                None => former_names::find(rows, tenant, id)?,
            };
            if let Some(name) = name {
                names.principals.insert(id, name);
                break;
            }
        }
    }
    Ok(names)
}

/// Whether `holder` has a grant in one of `trees`. The tree's permission list then shows the holder's name.
pub(crate) fn has_grant(
    rows: &dyn Rows,
    holder: TenantId,
    trees: &BTreeSet<TenantId>,
) -> Result<bool, RowsError> {
    for tree in trees {
        let range = keys::under([grants::holder_range(holder).start.as_slice(), tree.as_bytes()].concat());
        if first(rows, &range, Order::Forward)?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Key names by principal. Keys are stored by name, so a tenant's keys are scanned once, on first use.
#[derive(Default)]
pub(crate) struct KeyNames {
    by_tenant: BTreeMap<TenantId, BTreeMap<PrincipalId, String>>,
    scanned: usize,
}

impl KeyNames {
    /// Returns `user:NAME` or `key:NAME`, if the tenant has this principal.
    pub fn principal(
        &mut self,
        rows: &dyn Rows,
        tenant: TenantId,
        id: PrincipalId,
    ) -> Result<Option<String>, RowsError> {
        Ok(match read::<PrincipalRow>(rows, &principals::principal(tenant, id))? {
            Some(user) => Some(format!("user:{}", user.name)),
            None => self.find(rows, tenant, id)?.map(|name| format!("key:{name}")),
        })
    }

    fn find(
        &mut self,
        rows: &dyn Rows,
        tenant: TenantId,
        id: PrincipalId,
    ) -> Result<Option<String>, RowsError> {
        let names = match self.by_tenant.entry(tenant) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(_) if self.scanned >= AUDIT_NAMED_KEYS_SCANNED_MAX => return Ok(None),
            Entry::Vacant(entry) => {
                let names = entry.insert(BTreeMap::new());
                rows.walk(&keys::tenant_keys(tenant), Order::Forward, &mut |key, value| {
                    self.scanned += 1;
                    let name = String::from_utf8_lossy(keys::tenant_key_name(key)).into_owned();
                    names.insert(KeyRow::decode(value)?.principal, name);
                    Ok(Walk::Continue)
                })?;
                names
            }
        };
        Ok(names.get(&id).cloned())
    }
}
