//! Paged reads of a change feed.

use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;
use hay_common::limits::{CHANGE_CURSOR_BYTES, CHANGES_PAGE_DEFAULT, LIST_PAGE_MAX, PATH_BYTES_MAX};
use hay_metadata::feed::{NamedActor, cursor_expired, foreign_cursor};
use hay_permissions::Relation;
use sha2::{Digest, Sha256};

use super::actors::ActorNames;
use super::visibility::{LOOKUPS_MAX, Visibility};
use super::{ACTORS_SINCE, read_feed, records};
use crate::access::authentication::authenticate;
use crate::access::membership::is_shared_namespace;
use crate::access::permissions::{Requester, RequiredAccess, SubjectSet, authorize_full, identify};
use crate::command::Caller;
use crate::limits::{CHANGES_SCANNED_MAX, LIST_PAGE_BYTES_MAX};
use crate::rows::log_state::{active_version, log_time};
use crate::rows::{OpResult, Rows, RowsError, TreeView, read, refuse};
use crate::schema::keys::{self, Family, Key};
use crate::schema::shared_namespaces::member;
use crate::schema::values::{ChangeRow, EntryRow, RestoredRow, TokenRow, TreeChange};

pub use hay_metadata::feed::{ChangeCursor, ChangesQuery, Since, Withheld};

/// Length of the change number in a cursor. The remaining bytes bind the cursor to its feed.
const NUMBER_BYTES: usize = 8;
/// Length of the end of a cursor into which the time of its change is mixed.
const TIME_BYTES: usize = 3;
/// Records read at a time.
pub(super) const BATCH_RECORDS_MAX: usize = 500;
/// An allowance for all but the paths of a record in the reply.
pub(super) const RECORD_BYTES: usize = 384;

/// A change record as returned to readers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FeedRecord {
    /// The position just after this change.
    pub cursor: ChangeCursor,
    pub row: ChangeRow,
    pub actor: Option<NamedActor>,
}

/// A page of a feed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangesPage {
    pub tenant: TenantId,
    /// When the caller's key expires, in ms. Expiry changes no row, so a waiting reader needs a timer for it.
    pub ends_ms: Option<u64>,
    /// Whether the caller keeps its access to the feed as long as the rows of [`dependencies`] are unchanged.
    pub is_access_stable: bool,
    /// Whether the caller sees only what it was granted.
    pub is_private: bool,
    /// In commit order.
    pub changes: Vec<FeedRecord>,
    /// The cursor for the next page. It can be past the last of `changes`, if later records were filtered
    /// out.
    pub next: ChangeCursor,
    /// Whether more changes are already available.
    pub more: bool,
    pub withheld: Withheld,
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

    /// `ms` is the time of the change, or 0 for an old or expired one. A store that is started from an earlier copy of its
    /// disks gives the same number to another change, and only the time reveals that.
    fn cursor(&self, number: u64, ms: u64) -> ChangeCursor {
        let number = number.to_be_bytes();
        let digest = self.0.clone().chain_update(number).finalize();
        let mut cursor = [0; CHANGE_CURSOR_BYTES];
        for (to, from) in cursor.iter_mut().zip(number.iter().chain(&digest)) {
            *to = *from;
        }
        for (to, from) in cursor.iter_mut().rev().zip(ms.to_le_bytes()).take(TIME_BYTES) {
            *to ^= from;
        }
        ChangeCursor(cursor)
    }

    /// Returns the cursor's change number, if the cursor belongs to this feed.
    fn number(&self, cursor: &ChangeCursor) -> Option<u64> {
        let number = u64::from_be_bytes(*cursor.0.first_chunk::<NUMBER_BYTES>()?);
        let untimed = cursor.0.first_chunk::<{ CHANGE_CURSOR_BYTES - TIME_BYTES }>()?;
        self.cursor(number, 0).0.starts_with(untimed).then_some(number)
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
    let auth = read::<TokenRow>(rows, &token)?;
    watched_keys
        .extend(auth.and_then(|auth| auth.credential).map(|credential| keys::token(&credential.parent)));
    if let Some(tree) = caller.tree {
        watched_keys.push(keys::tenant(tree));
        // Access to a shared namespace's feed lasts as long as the caller's tenant is a member.
        watched_keys.extend(auth.map(|auth| member(tree, auth.tenant)));
    }
    watched_keys.push(token);
    Ok(watched_keys)
}

/// Checks that the caller may follow the query's prefix. Returns its subjects if grants decide what it sees.
pub(super) fn authorize(
    rows: &dyn Rows,
    caller: Caller,
    requester: &Requester,
    query: &ChangesQuery,
) -> OpResult<Option<SubjectSet>> {
    let Some(home) = requester.restricted_home else { return Ok(None) };
    if is_shared_namespace(rows, requester.auth.tenant)? {
        // Members may read all of it.
        return requester.authorize_now(rows, RequiredAccess::Read("")).map(|()| None);
    }
    if active_version(rows, u8::MAX)? < ACTORS_SINCE {
        return authorize_full(rows, caller).map(|_| None);
    }
    let need = match query.prefix.as_str() {
        "" => RequiredAccess::AnywhereInTree(Relation::VIEWER),
        prefix => RequiredAccess::Read(prefix),
    };
    requester.authorize_now(rows, need)?;
    Ok(Some(SubjectSet::for_token(rows, home, &requester.auth)?))
}

/// Returns a page of the changes that the caller may see.
///
/// # Errors
/// `unauthenticated`; `not_found` without access to the prefix; `changes_gone` if the cursor does not belong to
/// this feed, or the changes after it have expired.
pub fn changes(rows: &dyn Rows, caller: impl Into<Caller>, query: &ChangesQuery) -> OpResult<ChangesPage> {
    let caller = caller.into();
    let requester = identify(rows, caller)?;
    let TokenRow { tenant, ends_ms, .. } = requester.auth;
    let subjects = authorize(rows, caller, &requester, query)?;
    let is_private = subjects.is_some();
    // Grants and groups are not among the watched rows.
    let is_access_stable = !is_private && !requester.auth.is_ordinary_user();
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
                return Err(cursor_expired().into());
            }
            Some(_) | None => return Err(foreign_cursor().into()),
        },
    };
    let cursor_ms = |row: &ChangeRow| if row.has_timed_cursor { row.ms } else { 0 };
    let last_seen_ms = read::<ChangeRow>(rows, &keys::change(tenant, position))?.as_ref().map(cursor_ms);
    let start = match (query.since, last_seen_ms) {
        (Since::Cursor(cursor), Some(ms))
            if ![ms, 0].map(|ms| signer.cursor(position, ms)).contains(&cursor) =>
        {
            return Err(foreign_cursor().into());
        }
        (Since::Cursor(cursor), _) => cursor,
        (_, ms) => signer.cursor(position, ms.unwrap_or(0)),
    };
    let mut position_ms = None;
    let tree = TreeView::new(rows, tenant)?;
    let mut visibility = Visibility::new(&tree, &requester, subjects, log_time(rows)?.max(rows.clock_ms()));
    let mut names = ActorNames::for_reader(rows, tenant, &authenticate(rows, &caller.token)?)?;
    let (mut changes, mut bytes, mut batch_len) = (Vec::new(), 0, limit);
    let end = feed.last.min(position.saturating_add(CHANGES_SCANNED_MAX as u64));
    'page: while position < end {
        // Batches grow, so that a short page reads few records.
        let batch = records(rows, tenant, position, batch_len.min(BATCH_RECORDS_MAX))?;
        batch_len += batch.len();
        visibility.prefetch(&batch, &query.prefix)?;
        for (number, row) in batch {
            position = number;
            position_ms = Some(cursor_ms(&row));
            if let Some(change) = visibility.filter(number, &row, &query.prefix)? {
                let from_bytes = if let TreeChange::Renamed { from, .. } = &change { from.len() } else { 0 };
                bytes += RECORD_BYTES + from_bytes + change.path().len();
                let actor = row.actor.map(|actor| names.name(actor)).transpose()?;
                changes.push(FeedRecord {
                    cursor: signer.cursor(number, cursor_ms(&row)),
                    row: ChangeRow { change, ..row },
                    actor,
                });
            }
            let is_full = changes.len() == limit || bytes >= LIST_PAGE_BYTES_MAX;
            if is_full || visibility.is_exhausted() || names.lookups() > LOOKUPS_MAX {
                break 'page;
            }
        }
    }
    let next = position_ms.map_or(start, |ms| signer.cursor(position, ms));
    let more = position < feed.last;
    let withheld = visibility.into_withheld(&query.prefix)?;
    Ok(ChangesPage { tenant, ends_ms, is_access_stable, is_private, changes, next, more, withheld })
}
