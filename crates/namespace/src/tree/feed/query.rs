//! Paged reads of a change feed.

use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;
use hay_common::limits::{CHANGE_CURSOR_BYTES, CHANGES_PAGE_DEFAULT, LIST_PAGE_MAX, PATH_BYTES_MAX};
use sha2::{Digest, Sha256};

use super::{read_feed, truncated};
use crate::access::buckets::Denials;
use crate::access::membership::is_shared_namespace;
use crate::access::permissions::{RequiredAccess, authorize_for, authorize_full, identify};
use crate::command::Caller;
use crate::limits::{CHANGES_SCANNED_MAX, LIST_PAGE_BYTES_MAX};
use crate::rows::{OpResult, Order, Rows, RowsError, TreeView, Walk, read, refuse};
use crate::schema::keys::{self, Family, Key};
use crate::schema::shared_namespaces::member;
use crate::schema::values::{ChangeRow, EntryRow, RestoredRow, Row, TokenRow, TreeChange};

pub use hay_metadata::feed::{ChangeCursor, ChangesQuery, Since};

/// Length of the change number in a cursor. The remaining bytes bind the cursor to its feed.
const NUMBER_BYTES: usize = 8;

/// A change record as returned to readers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FeedRecord {
    /// The position just after this change.
    pub cursor: ChangeCursor,
    pub row: ChangeRow,
}

/// A page of a feed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangesPage {
    pub tenant: TenantId,
    /// When the caller's key expires, in ms. Expiry changes no row, so a waiting reader needs a timer for it.
    pub ends_ms: Option<u64>,
    /// Whether the caller keeps its access to the feed as long as the rows of [`dependencies`] are unchanged.
    pub is_access_stable: bool,
    /// In commit order.
    pub changes: Vec<FeedRecord>,
    /// The cursor for the next page. It can be past the last of `changes`, if later records were filtered
    /// out.
    pub next: ChangeCursor,
    /// Whether more changes are already available.
    pub more: bool,
}

/// Creates and verifies the cursors of one feed.
struct CursorSigner(Sha256);

impl CursorSigner {
    fn new(rows: &dyn Rows, tenant: TenantId) -> Result<Self, RowsError> {
        let root: Option<EntryRow> = read(rows, &keys::entry(tenant, b""))?;
        let root =
            root.ok_or_else(|| RowsError::Contradiction(format!("tenant {tenant} has no root directory")))?;
        let digest = Sha256::new().chain_update(tenant.as_bytes()).chain_update(root.id.as_bytes());
        // A cursor issued before a restore from backup may refer to changes that no longer exist.
        let restored: Option<RestoredRow> = read(rows, &keys::restored())?;
        Ok(Self(restored.map_or(digest.clone(), |row| digest.chain_update(row.incarnation.to_be_bytes()))))
    }

    fn cursor(&self, number: u64) -> ChangeCursor {
        let number = number.to_be_bytes();
        let digest = self.0.clone().chain_update(number).finalize();
        let mut cursor = [0; CHANGE_CURSOR_BYTES];
        for (to, from) in cursor.iter_mut().zip(number.iter().chain(&digest)) {
            *to = *from;
        }
        ChangeCursor(cursor)
    }

    /// Returns the cursor's change number, if the cursor belongs to this feed.
    fn number(&self, cursor: &ChangeCursor) -> Option<u64> {
        let number = u64::from_be_bytes(*cursor.0.first_chunk::<NUMBER_BYTES>()?);
        (self.cursor(number) == *cursor).then_some(number)
    }
}

/// The row families that [`dependencies`] can return.
pub const DEPENDENCY_FAMILIES: [Family; 4] =
    [Family::Tenant, Family::Token, Family::Feed, Family::NamespaceMember];

/// Returns the keys of the rows to watch for a caller that has read all changes. If
/// [`ChangesPage::is_access_stable`] is set, the caller's empty page stays valid until one of them changes.
pub fn dependencies(rows: &dyn Rows, caller: &Caller, tenant: TenantId) -> Result<Vec<Key>, RowsError> {
    let token = keys::token(&caller.token);
    let mut watched_keys = vec![keys::feed(tenant)];
    if let Some(tree) = caller.tree {
        watched_keys.push(keys::tenant(tree));
        // Access to a shared namespace's feed lasts as long as the caller's tenant is a member.
        watched_keys.extend(read::<TokenRow>(rows, &token)?.map(|auth| member(tree, auth.tenant)));
    }
    watched_keys.push(token);
    Ok(watched_keys)
}

/// Returns a page of the changes to the caller's tree.
///
/// # Errors
/// `unauthenticated`; `changes_gone` if the cursor does not belong to this feed, or the changes after it have
/// expired.
pub fn changes(rows: &dyn Rows, caller: impl Into<Caller>, query: &ChangesQuery) -> OpResult<ChangesPage> {
    let caller = caller.into();
    let (TokenRow { tenant, ends_ms, .. }, is_access_stable) = match caller.tree {
        // Members of a shared namespace may read its feed.
        Some(tree) if is_shared_namespace(rows, tree)? => {
            let auth = authorize_for(rows, caller, RequiredAccess::Read(""))?;
            // An ordinary user's access also depends on the grants and groups of the user's own tenant.
            (auth, !auth.is_ordinary_user())
        }
        _ => (authorize_full(rows, caller)?, true),
    };
    if query.prefix.len() > PATH_BYTES_MAX {
        return refuse(
            ErrorCode::InvalidArgument,
            format!("`prefix` must be at most {PATH_BYTES_MAX} bytes"),
        );
    }
    let limit = match query.limit {
        0 => CHANGES_PAGE_DEFAULT,
        limit => limit.min(LIST_PAGE_MAX),
    };
    let (feed, signer) = (read_feed(rows, tenant)?, CursorSigner::new(rows, tenant)?);
    let mut position = match &query.since {
        Since::Now => feed.last,
        Since::Oldest => feed.expired,
        Since::Cursor(cursor) => match signer.number(cursor) {
            Some(number) if (feed.expired..=feed.last).contains(&number) => number,
            Some(number) if number < feed.expired => {
                return changes_gone("the changes after this cursor have expired");
            }
            Some(_) | None => return changes_gone("the cursor does not belong to this tree's change feed"),
        },
    };
    let (mut changes, mut scanned, mut bytes) = (Vec::new(), 0, 0);
    let tree = TreeView::new(rows, tenant)?;
    let mut denials = Denials::new(&tree, &identify(rows, caller)?);
    let range =
        keys::change(tenant, position.saturating_add(1))..keys::change(tenant, feed.last.saturating_add(1));
    rows.walk(&range, Order::Forward, &mut |key, value| {
        if changes.len() == limit || scanned == CHANGES_SCANNED_MAX || bytes >= LIST_PAGE_BYTES_MAX {
            return Ok(Walk::Stop);
        }
        let number = keys::change_number(key).ok_or_else(|| truncated("Change"))?;
        if number != position + 1 {
            return Err(missing_change(tenant, position + 1));
        }
        (position, scanned) = (number, scanned + 1);
        let row = ChangeRow::decode(value)?;
        // The record of a file has its hash, which is as good as its content.
        let is_denied = match &row.change {
            TreeChange::Put { path, .. } => denials.hides(path)? || denials.denies_read(path)?,
            TreeChange::Renamed { from, path, file, .. } => {
                denials.hides(from)?
                    || denials.hides(path)?
                    || (file.is_some() && denials.denies_read(path)?)
            }
            TreeChange::DirectoryCreated { path, .. }
            | TreeChange::Removed { path, .. }
            | TreeChange::Linked { path, .. }
            | TreeChange::Mounted { path, .. } => denials.hides(path)?,
        };
        if row.change.affects(&query.prefix) && !is_denied {
            // The 128 bytes allow for the record's cursor and framing in the reply.
            bytes += value.len() + 128;
            changes.push(FeedRecord { cursor: signer.cursor(number), row });
        }
        Ok(Walk::Continue)
    })?;
    if position < feed.last && scanned == 0 {
        return Err(missing_change(tenant, position + 1).into());
    }
    let (next, more) = (signer.cursor(position), position < feed.last);
    Ok(ChangesPage { tenant, ends_ms, is_access_stable, changes, next, more })
}

fn changes_gone<T>(reason: &str) -> OpResult<T> {
    let remedy = "get a new cursor by sending a request without one, list the tree again, then resume \
         from that cursor";
    refuse(ErrorCode::ChangesGone, format!("{reason}; {remedy}"))
}

fn missing_change(tenant: TenantId, number: u64) -> RowsError {
    RowsError::Contradiction(format!("change {number} of tenant {tenant} is missing"))
}
