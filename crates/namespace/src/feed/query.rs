//! Paged reads of a change feed.

use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;
use hay_common::limits::{CHANGE_CURSOR_BYTES, CHANGES_PAGE_DEFAULT, LIST_PAGE_MAX, PATH_BYTES_MAX};
use sha2::{Digest, Sha256};

use super::{damaged, feed_of};
use crate::apply::{Applied, refuse};
use crate::command::Caller;
use crate::limits::{CHANGES_SCANNED_MAX, LIST_PAGE_BYTES_MAX};
use crate::permissions::{Need, enter, enter_for};
use crate::rows::{Order, Rows, RowsError, Walk, read};
use crate::schema::keys::{self, Family, Key};
use crate::schema::spaces::member;
use crate::schema::values::{ChangeRow, EntryRow, RestoredRow, Row, TokenRow};
use crate::spaces::is_space;

/// Length of the change number in a cursor. The remaining bytes bind the cursor to its feed.
const NUMBER_BYTES: usize = 8;

/// A position in a feed, just after a change. Opaque outside this module.
///
/// ```text
/// change number (8, big endian) │ SHA-256 of tenant, root id, incarnation, change number (first 8 bytes)
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct ChangeCursor(pub [u8; CHANGE_CURSOR_BYTES]);

/// Where a read of the feed starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Since {
    /// After the newest change.
    Now,
    /// At the oldest retained change.
    Oldest,
    /// After this cursor.
    Cursor(ChangeCursor),
}

/// Selects the changes to read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangesQuery {
    pub since: Since,
    /// Only changes to paths with this prefix.
    pub prefix: String,
    /// Maximum number of changes. 0 selects the default.
    pub limit: usize,
}

/// A change record as returned to readers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Told {
    /// The position just after this change.
    pub cursor: ChangeCursor,
    pub row: ChangeRow,
}

/// A page of a feed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangesPage {
    pub tenant: TenantId,
    /// When the caller's key expires, in ms. No row changes at that moment.
    pub ends_ms: Option<u64>,
    /// Whether the caller keeps its access to the feed as long as the rows of [`rests_on`] are unchanged.
    pub is_for_good: bool,
    /// In commit order.
    pub changes: Vec<Told>,
    /// The cursor for the next page. It can be past the last of `changes`, if later records were filtered
    /// out.
    pub next: ChangeCursor,
    /// Whether more changes are already available.
    pub more: bool,
}

/// Creates and verifies the cursors of one feed.
struct Signer(Sha256);

impl Signer {
    fn of(rows: &dyn Rows, tenant: TenantId) -> Result<Self, RowsError> {
        let root: Option<EntryRow> = read(rows, &keys::entry(tenant, b""))?;
        let root = root.ok_or_else(|| RowsError::Contradiction(format!("tenant {tenant} has no root")))?;
        let sum = Sha256::new().chain_update(tenant.as_bytes()).chain_update(root.id.as_bytes());
        // A cursor issued before a restore from backup may refer to changes that no longer exist.
        let restored: Option<RestoredRow> = read(rows, &keys::restored())?;
        Ok(Self(restored.map_or(sum.clone(), |row| sum.chain_update(row.incarnation.to_be_bytes()))))
    }

    fn cursor(&self, number: u64) -> ChangeCursor {
        let number = number.to_be_bytes();
        let sum = self.0.clone().chain_update(number).finalize();
        let mut cursor = [0; CHANGE_CURSOR_BYTES];
        for (to, from) in cursor.iter_mut().zip(number.iter().chain(&sum)) {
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

/// The row families that [`rests_on`] can return.
pub const RESTS_ON: [Family; 4] = [Family::Tenant, Family::Token, Family::Feed, Family::SpaceMember];

/// Returns the keys of the rows on which an up-to-date caller's empty page depends. If the page
/// [`is_for_good`](ChangesPage::is_for_good), it stays valid until one of these rows changes.
pub fn rests_on(rows: &dyn Rows, caller: &Caller, tenant: TenantId) -> Result<Vec<Key>, RowsError> {
    let token = keys::token(&caller.token);
    let mut all = vec![keys::feed(tenant)];
    if let Some(tree) = caller.tree {
        all.push(keys::tenant(tree));
        // Access to a shared namespace's feed lasts as long as the caller's tenant is a member.
        all.extend(read::<TokenRow>(rows, &token)?.map(|who| member(tree, who.tenant)));
    }
    all.push(token);
    Ok(all)
}

/// Returns a page of the changes to the caller's tree.
///
/// # Errors
/// `unauthenticated`; `changes_gone` if the cursor does not belong to this feed, or the changes after it have
/// expired.
pub fn changes(rows: &dyn Rows, caller: impl Into<Caller>, wanted: &ChangesQuery) -> Applied<ChangesPage> {
    let caller = caller.into();
    let (TokenRow { tenant, ends_ms, .. }, is_for_good) = match caller.tree {
        // Members of a shared namespace may read its feed.
        Some(tree) if is_space(rows, tree)? => {
            let who = enter_for(rows, caller, Need::Read(""))?;
            // An ordinary user's access also depends on the grants and groups of the user's own tenant.
            (who, !who.is_members())
        }
        _ => (enter(rows, caller)?, true),
    };
    if wanted.prefix.len() > PATH_BYTES_MAX {
        return refuse(ErrorCode::InvalidArgument, format!("`prefix` has at most {PATH_BYTES_MAX} bytes"));
    }
    let limit = match wanted.limit {
        0 => CHANGES_PAGE_DEFAULT,
        limit => limit.min(LIST_PAGE_MAX),
    };
    let (feed, signer) = (feed_of(rows, tenant)?, Signer::of(rows, tenant)?);
    let mut at = match &wanted.since {
        Since::Now => feed.last,
        Since::Oldest => feed.gone,
        Since::Cursor(cursor) => match signer.number(cursor) {
            Some(number) if (feed.gone..=feed.last).contains(&number) => number,
            Some(number) if number < feed.gone => {
                return gone("what changed after this cursor is not kept any more");
            }
            Some(_) | None => return gone("the cursor is none of this tree's changes as they are now"),
        },
    };
    let (mut changes, mut scanned, mut bytes) = (Vec::new(), 0, 0);
    let range = keys::change(tenant, at.saturating_add(1))..keys::change(tenant, feed.last.saturating_add(1));
    rows.walk(&range, Order::Forward, &mut |key, value| {
        if changes.len() == limit || scanned == CHANGES_SCANNED_MAX || bytes >= LIST_PAGE_BYTES_MAX {
            return Ok(Walk::Stop);
        }
        let number = keys::change_number(key).ok_or_else(|| damaged("changes"))?;
        if number != at + 1 {
            return Err(lacking(tenant, at + 1));
        }
        (at, scanned) = (number, scanned + 1);
        let row = ChangeRow::decode(value)?;
        if row.change.concerns(&wanted.prefix) {
            bytes += value.len() + 128;
            changes.push(Told { cursor: signer.cursor(number), row });
        }
        Ok(Walk::On)
    })?;
    if at < feed.last && scanned == 0 {
        return Err(lacking(tenant, at + 1).into());
    }
    let (next, more) = (signer.cursor(at), at < feed.last);
    Ok(ChangesPage { tenant, ends_ms, is_for_good, changes, next, more })
}

fn gone<T>(why: &str) -> Applied<T> {
    let way_out =
        "list the tree anew, and go on from a new cursor, which you get by asking without one before that";
    refuse(ErrorCode::ChangesGone, format!("{why}: {way_out}"))
}

fn lacking(tenant: TenantId, number: u64) -> RowsError {
    RowsError::Contradiction(format!("change {number} of tenant {tenant} is missing"))
}
