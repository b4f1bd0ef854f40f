//! Maps the state machine's rows to stored rows. Most are stored as they are. The exceptions are those that
//! all writers would share:
//!
//! - The log time is read from one of its replicas.
//! - The counters are the sum of their own row and of each writer's row.
//! - A session's replies form a ring of `SESSION_WINDOW` slots, each with the sequence number of its reply. A
//!   command's own slot shows whether the command is new, answered or too old. Commands therefore need not
//!   raise the session's highest sequence number, and no reply has to be trimmed.
//!
//! A filer never caches the log time. With a stale time, it could queue a copy for deletion at a position that the
//! collector has already passed.
//!
//! The database retains deleted rows for a while, and a scan from the start of a queue must cross them. Only four
//! queues avoid this by storing where their live rows begin: those of copies to delete, of references to release,
//! and of expiring manifests and idempotency keys.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::ops::Range;

use hay_common::ids::SessionId;
use hay_common::limits::SESSION_WINDOW;
use hay_namespace::limits::SESSION_IDLE_MIN;
use hay_namespace::rows::{MemoryRows, Order, Rows, RowsError, Visit, Walk, first, read};
use hay_namespace::schema::keys::{self, Family, ID_BYTES, Key};
use hay_namespace::schema::values::{Counters, Row, SessionRow};

use super::control::{self, REPLICAS, Writer};
use crate::postgres::access::changes::Changes;
use crate::postgres::access::counters::{counters, numbers};
use crate::postgres::access::rows::successor;

/// How far a session's stored time of last use may lag. It only protects the session from eviction.
const SESSION_USE_LAG_MS: u64 = SESSION_IDLE_MIN.as_millis() as u64 / 4;

fn session_in(family: Family, key: &[u8]) -> Option<SessionId> {
    SessionId::from_slice(key.strip_prefix(&[family as u8])?.get(..ID_BYTES)?)
}

/// Parses the key of a stored reply.
fn reply_in(key: &[u8]) -> Option<(SessionId, u64)> {
    Some((session_in(Family::Answer, key)?, u64::from_be_bytes(key.get(1 + ID_BYTES..)?.try_into().ok()?)))
}

fn slot_key(session: SessionId, sequence: u64) -> Key {
    keys::answer(session, sequence % SESSION_WINDOW)
}

fn undecodable(key: &[u8]) -> RowsError {
    RowsError::Contradiction(format!("stored reply {} is truncated", key.escape_ascii()))
}

fn split_slot(key: &[u8], value: &[u8]) -> Result<(u64, Vec<u8>), RowsError> {
    let (sequence, reply) = value.split_first_chunk().ok_or_else(|| undecodable(key))?;
    Ok((u64::from_be_bytes(*sequence), reply.to_vec()))
}

/// Returns the key from which the row of `key` is read.
pub(super) fn stored_key(key: &[u8], replica: u8) -> Key {
    match reply_in(key) {
        Some((session, sequence)) => slot_key(session, sequence),
        None if key == [Family::LogTime as u8] => control::log_time(replica),
        None => key.to_vec(),
    }
}

/// Converts changes of the state machine's rows to changes of stored rows.
pub(super) fn stored_changes(changes: Changes) -> Changes {
    let mut stored = Changes::new();
    for (key, value) in changes {
        if let Some((session, sequence)) = reply_in(&key) {
            let value = value.map(|reply| [&sequence.to_be_bytes(), reply.as_slice()].concat());
            stored.insert(slot_key(session, sequence), value);
            continue;
        }
        if key == [Family::LogTime as u8] {
            stored.extend((0..REPLICAS).map(|replica| (control::log_time(replica), value.clone())));
        }
        stored.insert(key, value);
    }
    stored
}

pub(super) fn add(mut sums: [u64; 9], added: [u64; 9]) -> [u64; 9] {
    sums.iter_mut().zip(added).for_each(|pair| *pair.0 = pair.0.wrapping_add(pair.1));
    sums
}

/// Adds the rows of `writers` to the counters' own row.
pub(super) fn sum_counters(
    stored: &dyn Rows,
    writers: &[(Key, Writer)],
) -> Result<Option<Counters>, RowsError> {
    let base = read::<Counters>(stored, &keys::counters())?;
    Ok(base.map(|base| counters(writers.iter().map(|row| row.1.added).fold(numbers(&base), add))))
}

/// The state machine's view of the stored rows.
pub(super) struct Layout<'r> {
    stored: &'r dyn Rows,
    replica: u8,
    /// For commands, the counters that they see instead of the sum.
    command_counters: Option<Counters>,
    /// The replies that were prefetched. Only their slots are read to find a session's highest sequence number.
    replies: RefCell<BTreeSet<(SessionId, u64)>>,
}

impl<'r> Layout<'r> {
    pub fn for_query(stored: &'r dyn Rows, replica: u8) -> Self {
        Self { stored, replica, command_counters: None, replies: RefCell::default() }
    }

    /// The caller must prefetch the reply of each client command.
    pub fn for_commands(stored: &'r dyn Rows, replica: u8, counters: Counters) -> Self {
        Self { command_counters: Some(counters), ..Self::for_query(stored, replica) }
    }

    fn is_query(&self) -> bool {
        self.command_counters.is_none()
    }

    fn prefetched(&self, session: SessionId) -> Vec<u64> {
        self.replies.borrow().range((session, 0)..=(session, u64::MAX)).map(|reply| reply.1).collect()
    }

    fn slot(&self, session: SessionId, sequence: u64) -> Result<Option<(u64, Vec<u8>)>, RowsError> {
        let key = slot_key(session, sequence);
        self.stored.get(&key)?.map(|value| split_slot(&key, &value)).transpose()
    }

    /// Returns all replies of a session, and their highest sequence number.
    fn ring(&self, session: SessionId) -> Result<(MemoryRows, u64), RowsError> {
        let (mut replies, mut highest) = (MemoryRows::new(), 0);
        self.stored.walk(&keys::answers(session), Order::Forward, &mut |key, value| {
            let (sequence, reply) = split_slot(key, value)?;
            replies.insert(keys::answer(session, sequence), reply);
            highest = highest.max(sequence);
            Ok(Walk::Continue)
        })?;
        // A slot keeps an old reply if its next command was refused. Only expiry needs to see that reply.
        if self.is_query() {
            replies = replies.split_off(&keys::answer(session, highest.saturating_sub(SESSION_WINDOW - 1)));
        }
        Ok((replies, highest))
    }

    fn session(&self, id: SessionId, stored: &[u8]) -> Result<Vec<u8>, RowsError> {
        let (mut row, prefetched) = (SessionRow::decode(stored)?, self.prefetched(id));
        if prefetched.is_empty() && self.is_query() {
            row.highest = row.highest.max(self.ring(id)?.1);
        }
        for sequence in prefetched {
            row.highest = row.highest.max(self.slot(id, sequence)?.map_or(0, |slot| slot.0));
        }
        Ok(row.encode())
    }

    /// Drops the changes of client commands that the ring makes unnecessary.
    pub fn drop_session_upkeep(&self, changes: &mut Changes) -> Result<(), RowsError> {
        let sessions: BTreeSet<_> = self.replies.borrow().iter().map(|reply| reply.0).collect();
        for id in sessions {
            let prefetched = self.prefetched(id);
            for &sequence in &prefetched {
                // The refusal of a very late command must not replace a newer reply.
                if self.slot(id, sequence)?.is_some_and(|slot| slot.0 > sequence) {
                    changes.remove(&keys::answer(id, sequence));
                }
            }
            changes.retain(|key, value| value.is_some() || session_in(Family::Answer, key) != Some(id));
            let key = keys::session(id);
            let Some(before) = read::<SessionRow>(self.stored, &key)? else { continue };
            let after = changes.get(&key).cloned().flatten().or(self.get(&key)?);
            let Some(after) = after.as_deref().map(SessionRow::decode).transpose()? else { continue };
            // A command that is too old must stay so. Its own slot may not show that, so the session's row must.
            if prefetched.iter().any(|sequence| sequence.saturating_add(SESSION_WINDOW) <= after.highest) {
                changes.insert(key, Some(after.encode()));
            } else if before.highest > 0 && after.used_ms < before.used_ms.saturating_add(SESSION_USE_LAG_MS)
            {
                changes.remove(&key);
            }
        }
        Ok(())
    }

    /// Returns the key up to which `range` can be scanned in one piece. If that piece is in a ring, also returns
    /// its rows, because slots are not in the order of their sequence numbers.
    fn next_piece(&self, range: &Range<Key>, order: Order) -> Result<(Key, Option<MemoryRows>), RowsError> {
        let Range { start, end } = keys::all(Family::Answer);
        let far_end = |range: Range<Key>| if order == Order::Forward { range.end } else { range.start };
        match order {
            _ if range.end <= start || range.start >= end => return Ok((far_end(range.clone()), None)),
            Order::Forward if range.start < start => return Ok((start, None)),
            Order::Reverse if range.end > end => return Ok((end, None)),
            _ => {}
        }
        let ring_of = |key: &Key| session_in(Family::Answer, key).map(keys::answers);
        let from = ring_of(&range.start).map_or(range.start.clone().max(start), |ring| ring.start);
        let to = ring_of(&range.end).filter(|ring| ring.start < range.end);
        let rings = from..to.map_or(range.end.clone().min(end), |ring| ring.end);
        match first(self.stored, &rings, order)? {
            None => Ok((far_end(rings), Some(MemoryRows::new()))),
            Some((key, _)) => {
                let session = session_in(Family::Answer, &key).ok_or_else(|| undecodable(&key))?;
                Ok((far_end(keys::answers(session)), Some(self.ring(session)?.0)))
            }
        }
    }
}

impl Rows for Layout<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        if key == [Family::Counters as u8] {
            let counters = match self.command_counters {
                None => sum_counters(self.stored, &control::list(self.stored, &control::writers())?)?,
                given => given,
            };
            return Ok(counters.map(|counters| counters.encode()));
        }
        if let Some((session, sequence)) = reply_in(key) {
            return Ok(self.slot(session, sequence)?.filter(|slot| slot.0 == sequence).map(|slot| slot.1));
        }
        match (self.stored.get(&stored_key(key, self.replica))?, session_in(Family::Session, key)) {
            (Some(value), Some(id)) => self.session(id, &value).map(Some),
            (value, _) => Ok(value),
        }
    }

    fn prefetch(&self, keys: Vec<Key>) -> Result<(), RowsError> {
        self.replies.borrow_mut().extend(keys.iter().filter_map(|key| reply_in(key)));
        self.stored.prefetch(keys.iter().map(|key| stored_key(key, self.replica)).collect())
    }

    fn walk(&self, range: &Range<Key>, order: Order, visit: &mut Visit<'_>) -> Result<(), RowsError> {
        // A client command scans replies only to trim them, which would conflict with its whole session.
        let is_trim =
            session_in(Family::Answer, &range.start).is_some_and(|id| !self.prefetched(id).is_empty());
        let mut is_done = is_trim && !self.is_query();
        let mut remaining = range.start.clone().max(vec![Family::Format as u8])..range.end.clone();
        while !is_done && !remaining.is_empty() {
            let (bound, ring) = self.next_piece(&remaining, order)?;
            let bound = bound.clamp(remaining.start.clone(), remaining.end.clone());
            let piece = match order {
                Order::Forward => std::mem::replace(&mut remaining.start, bound.clone())..bound,
                Order::Reverse => bound.clone()..std::mem::replace(&mut remaining.end, bound),
            };
            ring.as_ref().map_or(self.stored, |ring| ring).walk(&piece, order, &mut |key, value| {
                let derived = match session_in(Family::Session, key) {
                    Some(id) => Some(self.session(id, value)?),
                    None if key == [Family::Counters as u8] => self.get(key)?,
                    None => None,
                };
                let step = visit(key, derived.as_deref().unwrap_or(value))?;
                match (&step, order) {
                    (Walk::Stop, _) => is_done = true,
                    (Walk::Seek(to), Order::Forward) if *to > remaining.start => remaining.start = to.clone(),
                    (Walk::Seek(to), Order::Reverse) if *to < remaining.end => {
                        remaining.end = successor(to.clone())
                    }
                    _ => {}
                }
                Ok(step)
            })?;
        }
        Ok(())
    }
}
