//! Lists everything that is shared with a caller.
//!
//! The listing is a sequence of scans over existing rows. Each step advances a [`Position`] and yields at
//! most one item. A page ends when it is full or its work budget is spent, and the position is its cursor.
//!
//! The listing needs no backfill and adds no work to writes. Namespaces and grants have indexes, and come first. Then
//! it scans all shares in the cluster, the owners' trees for renamed entries, and the caller's tree for links. Keeping
//! the paths in tuples current would make a rename unbounded, and the change feed cannot supply them because it
//! expires.
//!
//! A page has a budget of 20,000 units: a row costs 1, plus 1 per KiB, and a candidate 100. A page may therefore be
//! empty. An entry renamed between pages can be missed or repeated.
//!
//! The cursor can hold other tenants' paths, so it is padded to a multiple of 256 bytes, encrypted with AES-256-GCM and
//! bound to the caller's key. The page count still reveals roughly how many rows were scanned. Other tenants' grants to
//! everybody are omitted, because they would expose those tenants and let them flood every listing.

mod grants;
mod links;
mod namespaces;
mod shares;

use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;
use hay_common::model::EntryKind;
use hay_metadata::shared_with_me::{SharedItem, SharedKind, SharedWithMePage, SharedWithMeQuery};
use hay_permissions::Relation;
use serde::{Deserialize, Serialize};

use crate::access::authentication::authenticate;
use crate::access::permissions::{Requester, SubjectSet};
use crate::command::TokenHash;
use crate::limits::{SHARED_WITH_ME_PAGE_COST_MAX, SHARED_WITH_ME_STEP_COST};
use crate::rows::log_state::log_time;
use crate::rows::scan::Budget;
use crate::rows::{OpResult, Rows, RowsError, TreeView, read, refuse};
use crate::schema::keys::{self, Key};
use crate::schema::values::{Access, TenantRow, TokenRow};

/// A cursor's length is a multiple of this.
const CURSOR_BLOCK_BYTES: usize = 256;

/// Where the listing continues. `from` is the first key still to read, or empty at the start of a scan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
enum Position {
    Namespaces {
        from: Key,
    },
    /// The caller's grants in one tree. During the search, `moved` counts those whose entry has left its
    /// recorded path.
    Grants {
        tree: TenantId,
        from: Key,
        moved: u64,
    },
    /// The search of a tree for the entries of `moved` grants. `grant_from` is the position among the grants
    /// of the entry at `from`.
    MovedGrants {
        tree: TenantId,
        from: Key,
        grant_from: Key,
        moved: u64,
    },
    Shares {
        from: Key,
    },
    Links {
        from: Key,
    },
    End,
}

/// The progress of the search for granted entries that were renamed. It scans whole trees, so it follows the
/// other grants and the shares, in a second pass over the grants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Search {
    NotNeeded,
    Needed,
    Started,
}

/// The state of one page.
struct Listing<'r> {
    rows: &'r dyn Rows,
    auth: TokenRow,
    subjects: SubjectSet,
    kinds: &'r [SharedKind],
    now_ms: u64,
    budget: Budget,
    search: Search,
    items: Vec<SharedItem>,
}

/// Returns a page of what is shared with the token's principal.
///
/// # Errors
/// `unauthenticated`; `forbidden` if the caller's tenant is suspended; `invalid_argument` for a bad cursor.
pub fn list(rows: &dyn Rows, token: &TokenHash, query: &SharedWithMeQuery) -> OpResult<SharedWithMePage> {
    list_within(rows, token, query, SHARED_WITH_ME_PAGE_COST_MAX)
}

/// Like [`list`], with a work budget of `cost_max`.
pub(crate) fn list_within(
    rows: &dyn Rows,
    token: &TokenHash,
    query: &SharedWithMeQuery,
    cost_max: usize,
) -> OpResult<SharedWithMePage> {
    list_for(rows, authenticate(rows, token)?, query, cost_max)
}

/// Lists what is shared with the principal of `auth`, which need not be the caller.
pub(crate) fn list_for(
    rows: &dyn Rows,
    auth: TokenRow,
    query: &SharedWithMeQuery,
    cost_max: usize,
) -> OpResult<SharedWithMePage> {
    let (mut position, search) = match query.after.as_deref().map(postcard::from_bytes) {
        None => (Position::Namespaces { from: Key::new() }, Search::NotNeeded),
        Some(Ok(cursor)) => cursor,
        Some(Err(_)) => return refuse(ErrorCode::InvalidArgument, "invalid cursor; restart the listing"),
    };
    let mut listing = Listing {
        rows,

        auth,
        subjects: SubjectSet::for_token(rows, auth.tenant, &auth)?,
        kinds: &query.kinds,
        now_ms: log_time(rows)?.max(rows.clock_ms()),
        budget: Budget::new(cost_max),
        search,
        items: Vec::new(),
    };
    while position != Position::End && listing.items.len() < query.limit.max(1) && !listing.budget.is_spent()
    {
        position = listing.step(position)?;
        listing.budget.charge(SHARED_WITH_ME_STEP_COST);
    }
    let next = (position != Position::End).then(|| encode_cursor(&position, listing.search));
    Ok(SharedWithMePage { items: listing.items, next })
}

/// Encodes a position. Padding hides the exact length of the path in it, and decoding ignores the padding.
fn encode_cursor(position: &Position, search: Search) -> Vec<u8> {
    // Growing a `Vec` cannot fail, and postcard supports all of these types.
    let mut cursor = postcard::to_vec(&(position, search)).unwrap_or_default();
    cursor.resize(cursor.len().next_multiple_of(CURSOR_BLOCK_BYTES), 0);
    cursor
}

impl Listing<'_> {
    fn step(&mut self, position: Position) -> OpResult<Position> {
        Ok(match position {
            Position::Namespaces { from } => match self.next_namespace(from)? {
                Some(from) => Position::Namespaces { from },
                None => self.first_tree()?,
            },
            Position::Grants { tree, from, moved } => self.next_grant(tree, from, moved)?,
            Position::MovedGrants { tree, from, grant_from, moved } => {
                self.next_moved_grant(tree, from, grant_from, moved)?
            }
            Position::Shares { from } => match self.next_share(from)? {
                Some(from) => Position::Shares { from },
                None if self.search == Search::Needed => {
                    self.search = Search::Started;
                    self.first_tree()?
                }
                None => Position::Links { from: Key::new() },
            },
            Position::Links { from } => {
                self.next_link(from)?.map_or(Position::End, |from| Position::Links { from })
            }
            Position::End => Position::End,
        })
    }

    fn wants(&self, kind: SharedKind) -> bool {
        self.kinds.is_empty() || self.kinds.contains(&kind)
    }

    fn has_expired(&self, expires_ms: Option<u64>) -> bool {
        expires_ms.is_some_and(|ms| ms <= self.now_ms)
    }

    /// Returns a tenant or shared namespace, unless it is suspended or deleted.
    fn active_tree(&self, id: TenantId) -> Result<Option<Tree>, RowsError> {
        let row = read::<TenantRow>(self.rows, &keys::tenant(id))?.filter(|row| row.suspended_ms.is_none());
        Ok(row.map(|row| match row.is_shared_namespace() {
            // A namespace's name is the path of its mount.
            true => Tree { root: format!("/{}/", row.name), owner: None },
            false if id == self.auth.tenant => Tree { root: "/".to_owned(), owner: Some(row.name) },
            false => Tree { root: format!("/tenant:{}/", row.name), owner: Some(row.name) },
        }))
    }

    /// The caller's strongest permission on a path in another tree, without administrator rights.
    fn strongest_access(&self, tree: TenantId, path: &str) -> OpResult<Option<Relation>> {
        let auth = TokenRow { tenant: tree, ..self.auth };
        let requester = Requester { auth, restricted_home: Some(self.auth.tenant), connection: None };
        requester.strongest_access(&TreeView::new(self.rows, tree)?, path, self.now_ms)
    }

    /// An item without details, named after the last segment of `path`. A read-only key is always a viewer.
    fn item(&self, kind: SharedKind, path: &str, entry_kind: EntryKind, relation: Relation) -> SharedItem {
        SharedItem {
            kind,
            name: path.trim_end_matches('/').rsplit('/').next().unwrap_or_default().to_owned(),
            path: None,
            entry_kind,
            owner: None,
            relation: if self.auth.access == Access::Write { relation } else { Relation::VIEWER },
            expires_ms: None,
            via: None,
            target: None,
            share: None,
            has_password: false,
            invited_by: Vec::new(),
        }
    }
}

/// A tree as the caller sees it.
struct Tree {
    /// The path by which the caller addresses the root directory.
    root: String,
    /// The tenant's name, or `None` for a shared namespace.
    owner: Option<String>,
}

/// The type of a file or directory, which its path determines.
fn kind_at(path: &str) -> EntryKind {
    if path.is_empty() || path.ends_with('/') { EntryKind::Directory } else { EntryKind::File }
}
