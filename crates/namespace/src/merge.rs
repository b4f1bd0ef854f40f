//! One copy where tenants have one each.
//!
//! An upload touches only its own tenant's rows, so each tenant that stores a content brings a copy of its own: what it sees does
//! not depend on others. This alone joins them, later: who pointed to one copy points to the other from then on, and what nobody
//! points to any more is collected like any.

use hay_common::ids::{ContentHash, CopyId, TenantId};
use hay_common::model::{Chunk, Copy, CopyState, Location};
use serde::{Deserialize, Serialize};

use super::apply::Context;
use super::collect::is_held;
use super::command::Reply;
use super::content::let_go;
use super::rows::{Order, Rows, RowsError, Walk, first, keys_of, read};
use crate::limits::MERGE_COPIES_MAX;
use crate::schema::keys::{self, Family, Key};
use crate::schema::values::{CopyRow, Mark, OwnRow, Row};

/// One copy that takes the place of another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Merge {
    /// Of which content.
    pub hash: ContentHash,
    /// The copy that stays.
    pub winner: CopyId,
    /// The one that nobody needs then.
    pub loser: CopyId,
    /// So many tenants at most.
    pub max: u32,
}

/// A content of which tenants point to several copies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Duplicates {
    /// The content.
    pub chunk: Chunk,
    /// Its copies; some of them may be damaged.
    pub copies: Vec<Copy>,
}

/// What came of a look at some copies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Looked {
    /// The first content that has several.
    pub found: Option<Duplicates>,
    /// Where to go on; `None` at the end.
    pub next: Option<Key>,
    /// How many copies were looked at.
    pub seen: usize,
}

impl Duplicates {
    /// Where to look again when these are joined, if the content may have more copies than were taken.
    pub fn again(&self) -> Option<Key> {
        // The first was taken whether anybody points to it or not.
        (self.copies.len() + 1 >= MERGE_COPIES_MAX).then(|| keys::copies(&self.chunk.hash).start)
    }
}

/// Looks for a content with several copies among those from `from` on, or from the first: at some `max` copies.
///
/// # Errors
/// When rows can't be read.
pub fn duplicates(rows: &dyn Rows, from: Option<Key>, max: usize) -> Result<Looked, RowsError> {
    let all = keys::all(Family::Copy);
    let mut group: Option<(ContentHash, Vec<Copy>)> = None;
    let mut looked = Looked { found: None, next: None, seen: 0 };
    rows.walk(&(from.unwrap_or(all.start)..all.end), Order::Forward, &mut |key, value| {
        let (hash, _) = keys::copy_in(key).ok_or_else(|| RowsError::cut_short(Family::Copy))?;
        if group.as_ref().is_none_or(|(of, _)| *of != hash) {
            looked.found = group.take().map(|group| held(rows, group)).transpose()?.flatten();
            if looked.found.is_some() || looked.seen >= max {
                looked.next = Some(keys::copies(&hash).start);
                return Ok(Walk::Stop);
            }
        }
        looked.seen += 1;
        let (_, copies) = group.get_or_insert_with(|| (hash, Vec::new()));
        let row = CopyRow::decode(value)?;
        // Those that wait to be collected must not take the places. Most contents have one copy: of that nothing is asked.
        let has_place = may_merge(&row) && copies.len() < MERGE_COPIES_MAX;
        if has_place && (copies.is_empty() || is_held(rows, row.copy.id)?) {
            copies.push(row.copy);
        }
        Ok(Walk::On)
    })?;
    if looked.next.is_none() {
        looked.found = group.map(|group| held(rows, group)).transpose()?.flatten();
    }
    Ok(looked)
}

/// Whether a copy may take another's place, or give up its own. One with a key of its own is its tenant's alone.
fn may_merge(row: &CopyRow) -> bool {
    row.key.is_none()
        && row.copy.state != CopyState::Condemned
        && matches!(row.copy.location, Location::Volume { .. })
}

/// Those of a content's copies that somebody points to, where they are several.
fn held(rows: &dyn Rows, (hash, copies): (ContentHash, Vec<Copy>)) -> Result<Option<Duplicates>, RowsError> {
    if copies.len() < 2 {
        return Ok(None);
    }
    let (mut held, mut size) = (Vec::new(), 0);
    for copy in copies {
        let Some((key, _)) = first(rows, &keys::holders(copy.id), Order::Forward)? else { continue };
        let tenant = keys::holding_tenant(&key).ok_or_else(|| RowsError::cut_short(Family::Holder))?;
        if let Some(own) = read::<OwnRow>(rows, &keys::own(tenant, &hash))? {
            size = own.size;
            held.push(copy);
        }
    }
    Ok((held.len() > 1).then_some(Duplicates { chunk: Chunk { hash, size }, copies: held }))
}

/// Has tenants point to the winner that point to the loser, at most so many as the command says. Changes nothing unless the winner
/// may be relied on, and somebody points to it: nobody is about to collect it then.
pub(super) fn merge(context: &mut Context<'_, '_>, merge: &Merge) -> Result<Reply, RowsError> {
    let Merge { hash, winner, loser, max } = merge;
    let nothing = Reply::Swept { done: 0, more: false };
    let read_copy = |context: &Context<'_, '_>, id: CopyId| context.read::<CopyRow>(&keys::copy(hash, id));
    let stays =
        read_copy(context, *winner)?.filter(|row| may_merge(row) && row.copy.state == CopyState::Live);
    let is_held = is_held(context.batch, *winner)?;
    // Of encrypted ones only those are the same that are sealed in the same way.
    let is_same = |row: &CopyRow| stays.is_some_and(|stays| stays.copy.codec.seal() == row.copy.codec.seal());
    if winner == loser
        || !is_held
        || !read_copy(context, *loser)?.is_some_and(|row| may_merge(&row) && is_same(&row))
    {
        return Ok(nothing);
    }
    let max = *max as usize;
    let mut holders = keys_of(context.batch, &keys::holders(*loser), Order::Forward, max.saturating_add(1))?;
    let more = holders.len() > max;
    holders.truncate(max);
    let mut done = 0;
    for key in holders {
        let tenant: TenantId =
            keys::holding_tenant(&key).ok_or_else(|| RowsError::cut_short(Family::Holder))?;
        let own_key = keys::own(tenant, hash);
        let Some(mut own) = context.read::<OwnRow>(&own_key)?.filter(|own| own.copy == *loser) else {
            // An error here would stop every filer at this command, and nothing depends on a merge.
            tracing::error!(%tenant, copy = %loser, "a tenant holds a copy without using it: the copy stays");
            continue;
        };
        own.copy = *winner;
        context.batch.put(own_key, &own);
        context.batch.put(keys::holder(*winner, tenant), &Mark);
        let_go(context, tenant, hash, *loser)?;
        done += 1;
    }
    Ok(Reply::Swept { done, more })
}
