//! Computes which other tenants have been given access to a file. The result feeds the shared-content index
//! on PostgreSQL (docs/design/partitioning.md) and never authorises a read.

use std::collections::{BTreeMap, BTreeSet};

use hay_common::ids::{ContentHash, EntryId, ShareId, TenantId};
use hay_permissions::{Id, Kind, Object, Subject};

use super::offer::Offer;
use crate::access::accounts::keys_of_principal;
use crate::access::permissions::principal_in;
use crate::limits::SHARE_WRONG_PASSWORDS_MAX;
use crate::rows::origin::contains;
use crate::rows::{Order, Rows, RowsError, TreeView, Walk, read};
use crate::schema::charging::ShareType;
use crate::schema::keys::{self, Family};
use crate::schema::shares::{self, ShareRow};
use crate::schema::values::{EntryRow, GrantRow, Row, TenantRow};
use crate::schema::{grants, principals};

/// The tenants that may read or import a file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Audience {
    /// Whether a grant to everybody, or a share that names no tenants, covers the file.
    pub is_public: bool,
    /// The named tenants, without the owner.
    pub tenants: BTreeSet<TenantId>,
    /// When the first of the grants and shares expires, in ms.
    pub expires_ms: Option<u64>,
}

impl Audience {
    fn add(&mut self, other: &Self) {
        self.is_public |= other.is_public;
        self.tenants.extend(&other.tenants);
        self.expires_ms = self.expires_ms.into_iter().chain(other.expires_ms).min();
    }
}

/// A file through which a tenant other than `owner` has access to a content.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SharedFile {
    pub path: String,
    pub hash: ContentHash,
    /// The tenant or shared namespace that gives the access.
    pub owner: TenantId,
    pub share_type: ShareType,
    pub audience: Audience,
    /// The revocable share that the file was imported through. `owner` is then the share's owner.
    pub imported_through: Option<ShareId>,
}

/// Finds the shares that are bound to one of the entries or have one of the ids, each with its owner. Extra
/// results are harmless.
pub type FindShares<'f> = dyn Fn(&[EntryId], &[ShareId]) -> Result<Vec<(TenantId, ShareId)>, RowsError> + 'f;

/// Whether a share accepts further imports, apart from its expiry.
pub fn accepts_imports(share: &ShareRow) -> bool {
    share.max_imports.is_none_or(|max| share.imports < max)
        && share.wrong_passwords < SHARE_WRONG_PASSWORDS_MAX
}

/// Returns those of a tree's `entries` that are shared files at `now_ms`.
pub fn shared_files(
    rows: &dyn Rows,
    tenant: TenantId,
    entries: &[(String, EntryRow)],
    find: &FindShares<'_>,
    now_ms: u64,
) -> Result<Vec<SharedFile>, RowsError> {
    let Some(tree) = read::<TenantRow>(rows, &keys::tenant(tenant))? else { return Ok(Vec::new()) };
    let files = || entries.iter().filter_map(|(path, entry)| Some((path, entry, entry.content.hash()?)));
    // Revocable imports cannot be passed on, and a suspended tenant's grants and shares give no access.
    let shareable_files =
        files().filter(|(_, entry, _)| entry.source_share().is_none() && tree.suspended_ms.is_none());
    let files_and_ancestors =
        with_directories(rows, tenant, shareable_files.map(|(path, entry, _)| (path.as_str(), entry)))?;
    let imports: BTreeSet<ShareId> = files().filter_map(|(_, entry, _)| entry.source_share()).collect();

    let mut audiences: BTreeMap<&str, Audience> = BTreeMap::new();
    for (path, entry) in files_and_ancestors.iter().filter(|(_, entry)| entry.has_grants()) {
        audiences.insert(path, grant_audience(rows, tenant, entry.id, now_ms)?);
    }
    let entry_ids: Vec<EntryId> = files_and_ancestors.values().map(|entry| entry.id).collect();
    let found = find(&entry_ids, &Vec::from_iter(imports))?;
    rows.prefetch(found.iter().map(|(owner, id)| shares::share(*owner, *id)).collect())?;
    let view = TreeView::new(rows, tenant)?;
    let mut owners = BTreeMap::new();
    for (owner, id) in found {
        let Some(share) = read::<ShareRow>(rows, &shares::share(owner, id))? else { continue };
        owners.insert(id, owner);
        let Some(entry) = files_and_ancestors.get(share.path.as_str()) else { continue };
        let is_importable = accepts_imports(&share) && share.expires_ms.is_none_or(|ms| ms > now_ms);
        if owner == tenant && entry.id == share.entry && is_importable {
            let recipients = share.allowed.iter().filter_map(|allowed| allowed.tenant);
            let audience = Audience {
                is_public: share.allowed.is_empty(),
                tenants: recipients.filter(|recipient| *recipient != tenant).collect(),
                expires_ms: share.expires_ms,
            };
            let mut offer = Offer::new(rows, tenant, &share)?;
            for (path, file, _) in files().filter(|(path, ..)| contains(&share.path, path)) {
                if offer.includes(&view, path, file)? {
                    audiences.entry(path.as_str()).or_default().add(&audience);
                }
            }
        }
    }

    let shared = files().filter_map(|(path, entry, hash)| {
        let (mut owner, mut audience, imported_through) = (tenant, Audience::default(), entry.source_share());
        if let Some(share) = imported_through {
            owner = *owners.get(&share)?;
            audience.tenants.insert(tenant);
        } else {
            let paths = directories(path).chain([path.as_str()]);
            paths.filter_map(|path| audiences.get(path)).for_each(|granted| audience.add(granted));
        }
        let share_type = match (audience.is_public, audience.tenants.is_empty()) {
            (true, _) => ShareType::Public,
            (false, true) => return None,
            (false, false) if tree.is_shared_namespace() => ShareType::Consortium,
            (false, false) => ShareType::Explicit,
        };
        Some(SharedFile { path: path.clone(), hash, owner, share_type, audience, imported_through })
    });
    Ok(shared.collect())
}

/// The directories above a file, starting with the root.
fn directories(path: &str) -> impl Iterator<Item = &str> {
    [""].into_iter().chain(path.match_indices('/').filter_map(|(at, _)| path.get(..=at)))
}

/// Returns the files and all directories above them, by path.
fn with_directories<'e>(
    rows: &dyn Rows,
    tenant: TenantId,
    files: impl Iterator<Item = (&'e str, &'e EntryRow)>,
) -> Result<BTreeMap<&'e str, EntryRow>, RowsError> {
    let mut found: BTreeMap<_, _> = files.map(|(path, entry)| (path, entry.clone())).collect();
    let ancestors: BTreeSet<&str> = found.keys().flat_map(|path| directories(path)).collect();
    let key = |path: &str| keys::entry(tenant, path.as_bytes());
    rows.prefetch(ancestors.iter().map(|path| key(path)).collect())?;
    let tree = TreeView::new(rows, tenant)?;
    for path in ancestors {
        found.extend(read::<EntryRow>(&tree, &key(path))?.map(|entry| (path, entry)));
    }
    Ok(found)
}

/// Returns the audience of the grants on one entry. A grant to a key, user or group counts for its tenant.
fn grant_audience(
    rows: &dyn Rows,
    tenant: TenantId,
    entry: EntryId,
    now_ms: u64,
) -> Result<Audience, RowsError> {
    let object = Object { kind: Kind::Entry, id: Id(*entry.as_bytes()) };
    let mut found = Vec::new();
    rows.walk(&grants::grants_on(tenant, &object), Order::Forward, &mut |key, value| {
        let (_, tuple) = grants::parse_grant(key).ok_or_else(|| RowsError::truncated_key(Family::Grant))?;
        let grant = GrantRow::decode(value)?;
        if grant.holder != tenant && grant.expires_ms.is_none_or(|ms| ms > now_ms) {
            found.push((tuple.subject, grant));
        }
        Ok(Walk::Continue)
    })?;
    let mut audience = Audience::default();
    for (subject, GrantRow { holder, expires_ms, .. }) in found {
        // Grants outlive the key, user or group that they name.
        if let Some(id) = principal_in(&subject)
            && rows.get(&principals::principal(holder, id))?.is_none()
            && keys_of_principal(rows, holder, id)?.is_empty()
        {
            continue;
        }
        let is_public = subject == Subject::Everybody;
        let tenants = (!is_public).then_some(holder).into_iter().collect();
        audience.add(&Audience { is_public, tenants, expires_ms });
    }
    Ok(audience)
}

/// Returns the other trees in which a key, user or group of `holder` has a grant.
pub fn trees_granting_principals(rows: &dyn Rows, holder: TenantId) -> Result<Vec<TenantId>, RowsError> {
    let (mut trees, all) = (Vec::new(), grants::holder_range(holder));
    rows.walk(&all, Order::Forward, &mut |key, _| {
        let (tree, tuple) =
            grants::parse_subject_index(key).ok_or_else(|| RowsError::truncated_key(Family::GrantIndex))?;
        if tree != holder {
            if principal_in(&tuple.subject).is_none() {
                return Ok(Walk::Seek(grants::subject_range(holder, tree, &tuple.subject).end));
            }
            trees.push(tree);
        }
        Ok(Walk::Seek(keys::under([all.start.as_slice(), tree.as_bytes()].concat()).end))
    })?;
    Ok(trees)
}

/// Returns up to `max` entries whose paths begin with `prefix`, in order from the path `from`.
pub fn entries_from(
    rows: &dyn Rows,
    tenant: TenantId,
    prefix: &[u8],
    from: &[u8],
    max: usize,
) -> Result<Vec<(String, EntryRow)>, RowsError> {
    let range = keys::entry(tenant, from.max(prefix))..keys::under(keys::entry(tenant, prefix)).end;
    let mut found = Vec::new();
    TreeView::new(rows, tenant)?.walk(&range, Order::Forward, &mut |key, value| {
        found.push((String::from_utf8_lossy(keys::entry_path(key)).into_owned(), EntryRow::decode(value)?));
        Ok(if found.len() < max { Walk::Continue } else { Walk::Stop })
    })?;
    Ok(found)
}
