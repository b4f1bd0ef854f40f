//! Lists the grants that are in force, under the present paths of their entries.
//!
//! A grant records the path that its entry had then. The listing of a tree first reads all grants, and counts those
//! whose entry it cannot locate. It then scans the tree for these *moved* grants.
//!
//! Updating the recorded path would make a rename's cost depend on the number of grants. Repeating a grant at its new
//! path avoids the scan.

use std::collections::{BTreeMap, BTreeSet};

use hay_common::error::ErrorCode;
use hay_common::ids::{EntryId, PrincipalId, TenantId};
use hay_common::prefixed::encode_after;
use hay_metadata::permissions::{GrantInfo, GrantSelector};
use hay_permissions::{Subject, Tuple};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::access::accounts::principal_by_id;
use crate::access::permission_query::grant_info;
use crate::access::permissions::path_tuples::entries_on_path;
use crate::access::permissions::{Requester, RequiredAccess, identify, object_of, principal_in};
use crate::command::Caller;
use crate::limits::{GRANTS_LISTED_MAX, GRANTS_PAGE_COST_MAX};
use crate::rows::log_state::log_time;
use crate::rows::scan::{Budget, Scan, successor};
use crate::rows::{OpResult, Order, Rows, RowsError, TreeView, Walk, entry_at, read, refuse, unless_refused};
use crate::schema::feed::{ChangeRow, LastRenameRow, last_rename};
use crate::schema::grants;
use crate::schema::keys::{self, Family, Key};
use crate::schema::path::EntryPath;
use crate::schema::values::{EntryRow, GrantRow, KeyRow, Row};

/// A page of grants, and the cursor for the next page. The page can be empty although more follow.
pub type GrantsPage = (Vec<GrantInfo>, Option<Vec<u8>>);

/// The first byte of an encoded [`Position`]. Any other cursor is the end of a grant's key.
const POSITION_TAG: u8 = 0xff;

#[derive(Serialize, Deserialize)]
enum Position {
    Grants { after: Vec<u8>, moved: u64 },
    Entries { from: Key, moved: u64 },
}

impl Position {
    fn decode(cursor: &[u8]) -> OpResult<Self> {
        match cursor {
            [POSITION_TAG, rest @ ..] => postcard::from_bytes(rest)
                .or_else(|_| refuse(ErrorCode::InvalidArgument, "invalid cursor; restart the listing")),
            _ => Ok(Self::Grants { after: cursor.to_vec(), moved: 0 }),
        }
    }

    fn encode(self) -> Vec<u8> {
        match self {
            Self::Grants { after, moved: 0 } => after,
            // Growing a `Vec` cannot fail, and postcard supports all of these types.
            position => encode_after(vec![POSITION_TAG], &position).unwrap_or_default(),
        }
    }
}

pub(crate) struct StoredGrant {
    key: Key,
    pub tuple: Tuple,
    pub row: GrantRow,
}

fn read_grants(
    rows: &dyn Rows,
    range: &std::ops::Range<Key>,
    max: usize,
) -> Result<Vec<StoredGrant>, RowsError> {
    let mut found = Vec::new();
    if !range.is_empty() {
        rows.walk(range, Order::Forward, &mut |key, value| {
            let (_, tuple) =
                grants::parse_grant(key).ok_or_else(|| RowsError::truncated_key(Family::Grant))?;
            found.push(StoredGrant { key: key.to_vec(), tuple, row: GrantRow::decode(value)? });
            Ok(if found.len() < max { Walk::Continue } else { Walk::Stop })
        })?;
    }
    Ok(found)
}

/// Reads the grants of one tree.
pub(crate) struct Grants<'r> {
    tree: TreeView<'r>,
    tenant: TenantId,
    now_ms: u64,
    /// The principals of each tenant's keys, which are stored by name.
    key_ids: BTreeMap<TenantId, BTreeSet<PrincipalId>>,
}

impl<'r> Grants<'r> {
    pub fn new(rows: &'r dyn Rows, tenant: TenantId) -> Result<Self, RowsError> {
        let now_ms = log_time(rows)?.max(rows.clock_ms());
        Ok(Self { tree: TreeView::new(rows, tenant)?, tenant, now_ms, key_ids: BTreeMap::new() })
    }

    /// The grants in force on one entry.
    pub fn on(&mut self, entry: &EntryRow) -> Result<Vec<StoredGrant>, RowsError> {
        let mut found = Vec::new();
        if entry.has_grants() {
            for grant in
                read_grants(&self.tree, &grants::grants_on(self.tenant, &object_of(entry)), usize::MAX)?
            {
                if self.is_in_force(&grant)? {
                    found.push(grant);
                }
            }
        }
        Ok(found)
    }

    /// A grant's row outlasts its expiry and its grantee.
    fn is_in_force(&mut self, grant: &StoredGrant) -> Result<bool, RowsError> {
        let holder = grant.row.holder;
        let is_tenant_gone =
            grant.tuple.subject != Subject::Everybody && self.tree.get(&keys::tenant(holder))?.is_none();
        if is_tenant_gone || grant.row.expires_ms.is_some_and(|end| end <= self.now_ms) {
            return Ok(false);
        }
        let Some(id) = principal_in(&grant.tuple.subject) else { return Ok(true) };
        if principal_by_id(&self.tree, holder, id)?.is_some() {
            return Ok(true);
        }
        let ids = self.key_ids.entry(holder).or_default();
        if ids.is_empty() {
            self.tree.walk(&keys::tenant_keys(holder), Order::Forward, &mut |_, value| {
                ids.insert(KeyRow::decode(value)?.principal);
                Ok(Walk::Continue)
            })?;
        }
        Ok(ids.contains(&id))
    }

    /// The path of a grant's entry, if that is the recorded one, or the change feed has the entry's last rename.
    fn known_path(&self, grant: &StoredGrant) -> Result<Option<String>, RowsError> {
        let id = EntryId(Uuid::from_bytes(grant.tuple.userset.object.id.0));
        let if_there = |path: &str| -> Result<_, RowsError> {
            Ok(entry_at(&self.tree, self.tenant, path)?
                .filter(|entry| entry.id == id)
                .map(|_| path.to_owned()))
        };
        if let Some(path) = if_there(&grant.row.path)? {
            return Ok(Some(path));
        }
        let Some(LastRenameRow { number }) = read(&self.tree, &last_rename(self.tenant, id))? else {
            return Ok(None);
        };
        match read::<ChangeRow>(&self.tree, &keys::change(self.tenant, number))? {
            Some(rename) => if_there(rename.change.path()),
            None => Ok(None),
        }
    }
}

/// Lists grants. An owner from another tenant sees none above the directories that it owns.
///
/// # Errors
/// `not_found` or `forbidden` unless the caller is the tree's tenant, an administrator or an owner.
pub fn list(rows: &dyn Rows, caller: Caller, selector: &GrantSelector) -> OpResult<GrantsPage> {
    let path = match selector {
        GrantSelector::At(path) => path.as_str(),
        GrantSelector::All(_) => "",
    };
    let requester = identify(rows, caller)?;
    requester.authorize_now(rows, RequiredAccess::Share(path))?;
    let mut page = Page { grants: Grants::new(rows, requester.auth.tenant)?, requester, found: Vec::new() };
    let next = match selector {
        GrantSelector::At(path) => page.add_inherited(path).map(|()| None)?,
        GrantSelector::All(cursor) => match Position::decode(cursor)? {
            Position::Grants { after, moved } => page.add_located(&after, moved)?,
            Position::Entries { from, moved } => page.add_moved(from, moved)?,
        },
    };
    Ok((page.found, next.map(Position::encode)))
}

struct Page<'r> {
    grants: Grants<'r>,
    requester: Requester,
    found: Vec<GrantInfo>,
}

impl Page<'_> {
    fn add(&mut self, grant: StoredGrant, path: &str) -> Result<(), RowsError> {
        // Other tenants must not learn the names of this tenant's users and groups.
        let names_visible_in = (!self.requester.is_foreign()).then_some(self.grants.tenant);
        self.found.push(grant_info(&self.grants.tree, &grant.key, grant.row, Some(path), names_visible_in)?);
        Ok(())
    }

    fn add_inherited(&mut self, path: &str) -> OpResult<()> {
        let entries = entries_on_path(&self.grants.tree, self.grants.tenant, EntryPath::stored(path)?, true)?;
        for (path, entry) in entries.iter().filter(|(_, entry)| entry.has_grants()) {
            let as_owner =
                self.requester.authorize(&self.grants.tree, RequiredAccess::Share(path), self.grants.now_ms);
            if unless_refused(as_owner)?.is_none() {
                break;
            }
            for grant in self.grants.on(entry)? {
                self.add(grant, path)?;
            }
            if self.found.len() > GRANTS_LISTED_MAX {
                let text = format!(
                    "more than {GRANTS_LISTED_MAX} grants apply to this path; list all grants of the tree instead"
                );
                return refuse(ErrorCode::TooLarge, text);
            }
        }
        Ok(())
    }

    fn add_located(&mut self, after: &[u8], mut moved: u64) -> Result<Option<Position>, RowsError> {
        let tenant = self.grants.tenant;
        let prefix = grants::grants_in(tenant).start;
        let mut range = grants::grants_on_entries(tenant);
        if !after.is_empty() {
            range.start = range.start.max(successor(&[prefix.as_slice(), after].concat()));
        }
        let mut stored = read_grants(&self.grants.tree, &range, GRANTS_LISTED_MAX + 1)?;
        let has_more = stored.len() > GRANTS_LISTED_MAX;
        stored.truncate(GRANTS_LISTED_MAX);
        let after = stored.last().and_then(|last| last.key.get(prefix.len()..)).unwrap_or_default().to_vec();
        self.grants
            .tree
            .prefetch(stored.iter().map(|grant| keys::entry(tenant, grant.row.path.as_bytes())).collect())?;
        for grant in stored {
            if self.grants.is_in_force(&grant)? {
                match self.grants.known_path(&grant)? {
                    Some(path) => self.add(grant, &path)?,
                    None => moved = moved.saturating_add(1),
                }
            }
        }
        if has_more { Ok(Some(Position::Grants { after, moved })) } else { self.add_moved(Key::new(), moved) }
    }

    fn add_moved(&mut self, mut from: Key, mut moved: u64) -> Result<Option<Position>, RowsError> {
        let budget = Budget::new(GRANTS_PAGE_COST_MAX);
        let with_grants = |_: &[u8], value: &[u8]| -> Result<_, RowsError> {
            Ok(Some(EntryRow::decode(value)?).filter(EntryRow::has_grants))
        };
        while moved > 0 && !budget.is_spent() && self.found.len() < GRANTS_LISTED_MAX {
            let entries = keys::under(keys::entry(self.grants.tenant, b""));
            let (key, entry) = match budget.find(&self.grants.tree, entries, from, with_grants)? {
                Scan::Found(key, entry) => (key, entry),
                Scan::Paused(from) => return Ok(Some(Position::Entries { from, moved })),
                Scan::End => return Ok(None),
            };
            let path = String::from_utf8_lossy(keys::entry_path(&key));
            let stored = self.grants.on(&entry)?;
            budget.charge((1 + stored.len()) * GRANTS_PAGE_COST_MAX / GRANTS_LISTED_MAX);
            for grant in stored {
                if grant.row.path != path && self.grants.known_path(&grant)?.is_none() {
                    self.add(grant, &path)?;
                    moved = moved.saturating_sub(1);
                }
            }
            from = successor(&key);
        }
        Ok((moved > 0).then_some(Position::Entries { from, moved }))
    }
}
