//! Reading a feed, page by page.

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

/// Bytes of the number in a cursor; the rest says whose it is.
const NUMBER_BYTES: usize = 8;

/// A place in a feed: behind a change. Opaque to everybody else.
///
/// ```text
/// number of the change (8, big endian) │ SHA-256 over tenant, id of its root, incarnation, number (the first 8 bytes)
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct ChangeCursor(pub [u8; CHANGE_CURSOR_BYTES]);

/// From where on changes are read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Since {
    /// Only what comes from now on.
    Now,
    /// The oldest that is kept.
    Oldest,
    /// What comes after this place.
    Cursor(ChangeCursor),
}

/// Which changes are read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangesQuery {
    /// From where on.
    pub since: Since,
    /// Only what concerns paths that begin so.
    pub prefix: String,
    /// At most so many; 0: the default.
    pub limit: usize,
}

/// A change as its readers see it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Told {
    /// The place behind it.
    pub cursor: ChangeCursor,
    /// When, and what.
    pub row: ChangeRow,
}

/// A page of a feed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangesPage {
    /// Whose feed it is.
    pub tenant: TenantId,
    /// From when on the caller's key opens nothing, in ms. No row changes then.
    pub ends_ms: Option<u64>,
    /// Whether the caller may follow the tree for as long as the rows of [`rests_on`] are as they were.
    pub is_for_good: bool,
    /// In the order of the commits.
    pub changes: Vec<Told>,
    /// Where to go on. It may lie behind the last of `changes`: others were passed over.
    pub next: ChangeCursor,
    /// Whether there is more already.
    pub more: bool,
}

/// What makes the cursors of one feed.
struct Signer(Sha256);

impl Signer {
    fn of(rows: &dyn Rows, tenant: TenantId) -> Result<Self, RowsError> {
        let root: Option<EntryRow> = read(rows, &keys::entry(tenant, b""))?;
        let root = root.ok_or_else(|| RowsError::Contradiction(format!("tenant {tenant} has no root")))?;
        let sum = Sha256::new().chain_update(tenant.as_bytes()).chain_update(root.id.as_bytes());
        // What was given out before the metadata came back from a backup may be of changes that are gone.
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

    /// The number in a cursor, if it is one of this feed.
    fn number(&self, cursor: &ChangeCursor) -> Option<u64> {
        let number = u64::from_be_bytes(*cursor.0.first_chunk::<NUMBER_BYTES>()?);
        (self.cursor(number) == *cursor).then_some(number)
    }
}

/// Families of the rows of [`rests_on`].
pub const RESTS_ON: [Family; 4] = [Family::Tenant, Family::Token, Family::Feed, Family::SpaceMember];

/// The rows that decide whether a caller who has seen all changes is told that there are none: while they stay as they are, so does
/// the answer, where it [`is_for_good`](ChangesPage::is_for_good).
///
/// # Errors
/// When rows can't be read.
pub fn rests_on(rows: &dyn Rows, caller: &Caller, tenant: TenantId) -> Result<Vec<Key>, RowsError> {
    let token = keys::token(&caller.token);
    let mut all = vec![keys::feed(tenant)];
    if let Some(tree) = caller.tree {
        all.push(keys::tenant(tree));
        // Whoever follows a shared namespace does so as long as his own tenant belongs to it.
        all.extend(read::<TokenRow>(rows, &token)?.map(|who| member(tree, who.tenant)));
    }
    all.push(token);
    Ok(all)
}

/// A page of changes of the caller's tree.
///
/// # Errors
/// `unauthenticated`; `changes_gone` where the cursor is none of this feed, or what comes after it is not kept any more.
pub fn changes(rows: &dyn Rows, caller: impl Into<Caller>, wanted: &ChangesQuery) -> Applied<ChangesPage> {
    let caller = caller.into();
    let (TokenRow { tenant, ends_ms, .. }, is_for_good) = match caller.tree {
        // Whoever belongs to a shared namespace follows it.
        Some(tree) if is_space(rows, tree)? => {
            let who = enter_for(rows, caller, Need::Read(""))?;
            // What a user may do there rests on the tree and the groups of his own tenant, too.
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
