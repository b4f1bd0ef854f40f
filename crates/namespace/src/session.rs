//! At-most-once execution of commands: sessions, stored replies and `Idempotency-Key`s.
//!
//! The reply of every applied command is stored. A refused command had no effect, so its sequence number may
//! be reused and still applies at most once. For example, a `Begin` that found no copy is followed by a
//! commit with the same number. If copies were stored for a refused command, its refusal is recorded too. The
//! command can then never succeed, so the copies can be collected.

use hay_common::error::ErrorCode;
use hay_common::ids::SessionId;
use hay_common::limits::{IDEMPOTENCY_KEPT, IDEMPOTENCY_KEY_BYTES_MAX, SESSION_WINDOW};

use super::apply::{Applied, Context, refuse};
use super::command::{Action, ClientCommand, Idempotency, SessionsOpened};
use super::rows::{Order, Rows, RowsError, Walk, keys_of, read};
use crate::limits::{SESSION_IDLE_MIN, SESSION_TTL, SESSIONS_MAX, SESSIONS_PER_GRANT_MAX};
use crate::schema::keys::{self, Family};
use crate::schema::values::{Answer, IdempotencyRow, Mark, Row, SessionRow, TokenRow};

/// The result of checking a command for duplicates.
pub(super) enum Admission {
    /// The command was already applied, with this reply.
    Answered(Answer),
    /// Another command with the same `Idempotency-Key` was applied, with this reply.
    Asked(Answer),
    /// The command is new.
    New(Admitted),
}

/// The state that [`admit`] passes to [`record`].
pub(super) struct Admitted {
    session: SessionRow,
    /// An expired row for the same `Idempotency-Key` that has not been removed yet.
    stale: Option<IdempotencyRow>,
}

/// Opens sessions. Those that are already open are left unchanged.
pub(super) fn open(context: &mut Context<'_, '_>, sessions: &[SessionId]) -> Applied<SessionsOpened> {
    if sessions.is_empty() || sessions.len() > SESSIONS_PER_GRANT_MAX as usize {
        return refuse(
            ErrorCode::InvalidArgument,
            format!(
                "between 1 and {SESSIONS_PER_GRANT_MAX} sessions are opened at once, not {}",
                sessions.len()
            ),
        );
    }
    let expires_ms = context.lives_until(SESSION_TTL);
    for id in sessions {
        if context.exists(&keys::session(*id))? {
            continue;
        }
        make_room(context, sessions)?;
        let row = SessionRow { expires_ms, highest: 0, used_ms: context.log_ms };
        context.batch.put(keys::session(*id), &row);
        context.batch.put(keys::session_expiry(expires_ms, *id), &Mark);
        context.count(|c| c.sessions += 1)?;
    }
    Ok(SessionsOpened { expires_ms, log_ms: context.log_ms })
}

/// Ensures that one more session can be opened. At the limit, evicts the least recently used idle session,
/// whose gateway has presumably gone away. Its rows are removed like those of any expired session. Sessions
/// in `granted` do not evict each other.
fn make_room(context: &mut Context<'_, '_>, granted: &[SessionId]) -> Applied<()> {
    let counters = context.counters()?;
    if counters.sessions < SESSIONS_MAX {
        return Ok(());
    }
    if counters.sessions >= 2 * SESSIONS_MAX {
        return refuse(
            ErrorCode::Overloaded,
            "too many ingest sessions wait to be swept: try again in a moment",
        );
    }
    let idle_since = context.log_ms.checked_sub(SESSION_IDLE_MIN.as_millis() as u64);
    let (mut open, mut longest_unused): (u64, Option<(u64, SessionId)>) = (0, None);
    context.batch.walk(&keys::all(Family::Session), Order::Forward, &mut |key, value| {
        let row = SessionRow::decode(value)?;
        if row.expires_ms > context.log_ms {
            open += 1;
            let may_end = row.highest == 0 || Some(row.used_ms) <= idle_since;
            let id = keys::session_in(key).filter(|id| may_end && !granted.contains(id));
            let unused = id.map(|id| (row.used_ms, id));
            if let Some(unused) =
                unused.filter(|unused| longest_unused.is_none_or(|longest| *unused < longest))
            {
                longest_unused = Some(unused);
            }
        }
        Ok(Walk::On)
    })?;
    if open < SESSIONS_MAX {
        return Ok(());
    }
    match longest_unused {
        Some((_, id)) => Ok(end(context, id)?),
        None => refuse(
            ErrorCode::Overloaded,
            format!("{SESSIONS_MAX} ingest sessions are open and in use already"),
        ),
    }
}

/// Expires a session immediately.
fn end(context: &mut Context<'_, '_>, id: SessionId) -> Result<(), RowsError> {
    let key = keys::session(id);
    if let Some(mut row) = context.read::<SessionRow>(&key)? {
        tracing::warn!(session = %id, used_ms = row.used_ms, "an unused ingest session was ended to make room");
        context.batch.remove(keys::session_expiry(row.expires_ms, id));
        row.expires_ms = context.log_ms;
        context.batch.put(keys::session_expiry(row.expires_ms, id), &Mark);
        context.batch.put(key, &row);
    }
    Ok(())
}

/// Determines whether a command is new, a duplicate, or too old to decide.
pub(super) fn admit(
    context: &Context<'_, '_>,
    command: &ClientCommand,
    who: &TokenRow,
) -> Applied<Admission> {
    let Some(session) = context.read::<SessionRow>(&keys::session(command.session))? else {
        return refuse(ErrorCode::SessionExpired, "the ingest session is not known, or over: open another");
    };
    if session.expires_ms <= context.log_ms {
        return refuse(ErrorCode::SessionExpired, "the ingest session is over: open another");
    }
    if let Some(answer) = answered(context.batch, &session, command.session, command.sequence)? {
        return repeated(&command.action, answer).map(Admission::Answered);
    }
    let stale = match command.action.idempotency() {
        None => None,
        Some(wanted) => match asked_before(context.batch, who, wanted, context.log_ms)? {
            Asked::Answered(answer) => return repeated(&command.action, answer).map(Admission::Asked),
            Asked::Stale(row) => Some(row),
            Asked::Never => None,
        },
    };
    Ok(Admission::New(Admitted { session, stale }))
}

/// Returns the stored reply for a sequence number.
fn answered(rows: &dyn Rows, session: &SessionRow, id: SessionId, sequence: u64) -> Applied<Option<Answer>> {
    if sequence == 0 {
        return refuse(ErrorCode::InvalidArgument, "sequences begin at 1");
    }
    if sequence.saturating_add(SESSION_WINDOW) <= session.highest {
        return refuse(
            ErrorCode::SequencePassed,
            "the command is older than the answers that are kept; whether it was applied can't be told any more",
        );
    }
    if sequence > session.highest {
        return Ok(None);
    }
    Ok(read(rows, &keys::answer(id, sequence))?)
}

/// Returns the stored reply if a put was already applied under this sequence number. An unknown session is
/// not an error here, since the commit will be refused.
pub(super) fn put_before(rows: &dyn Rows, id: SessionId, sequence: u64) -> Applied<Option<Answer>> {
    let Some(session) = read::<SessionRow>(rows, &keys::session(id))? else { return Ok(None) };
    match answered(rows, &session, id, sequence)? {
        None => Ok(None),
        Some(answer @ Answer::Put { .. }) => Ok(Some(answer)),
        Some(Answer::Refused(code)) => refused_before(code),
        Some(_) => another(),
    }
}

fn another<T>() -> Applied<T> {
    refuse(ErrorCode::InvalidArgument, "the sequence was used for another command")
}

fn repeated(action: &Action, answer: Answer) -> Applied<Answer> {
    match answer {
        Answer::Refused(code) => refused_before(code),
        answer if action.could_answer(&answer) => Ok(answer),
        _ => another(),
    }
}

fn refused_before<T>(code: ErrorCode) -> Applied<T> {
    refuse(code, "the same was refused before, and stays so")
}

/// The state of an `Idempotency-Key`.
pub(super) enum Asked {
    /// The key is unknown.
    Never,
    /// Only an expired row exists.
    Stale(IdempotencyRow),
    /// The same request was already applied.
    Answered(Answer),
}

/// Looks up an `Idempotency-Key`.
///
/// # Errors
/// `idempotency_conflict` if the key was used with a different request.
pub(super) fn asked_before(
    rows: &dyn Rows,
    who: &TokenRow,
    wanted: &Idempotency,
    log_ms: u64,
) -> Applied<Asked> {
    if wanted.key.is_empty() || wanted.key.len() > IDEMPOTENCY_KEY_BYTES_MAX {
        return refuse(
            ErrorCode::InvalidArgument,
            format!("an Idempotency-Key has between 1 and {IDEMPOTENCY_KEY_BYTES_MAX} bytes"),
        );
    }
    match read::<IdempotencyRow>(rows, &keys::idempotency(who.principal, &wanted.key))? {
        None => Ok(Asked::Never),
        Some(row) if row.expires_ms <= log_ms => Ok(Asked::Stale(row)),
        Some(row) if row.fingerprint == wanted.fingerprint => Ok(Asked::Answered(row.answer)),
        Some(_) => refuse(
            ErrorCode::IdempotencyConflict,
            "the Idempotency-Key came before with another request: use a new key",
        ),
    }
}

/// Whether any request has a stored reply under this `Idempotency-Key`.
pub(super) fn is_answered(
    rows: &dyn Rows,
    who: &TokenRow,
    key: &str,
    log_ms: u64,
) -> Result<bool, RowsError> {
    let row = read::<IdempotencyRow>(rows, &keys::idempotency(who.principal, key))?;
    Ok(row.is_some_and(|row| row.expires_ms > log_ms))
}

/// Stores the reply of an applied command.
pub(super) fn record(
    context: &mut Context<'_, '_>,
    command: &ClientCommand,
    who: &TokenRow,
    admitted: &mut Admitted,
    answer: Answer,
) -> Result<(), RowsError> {
    keep_answer(context, command, &mut admitted.session, &answer)?;
    // This includes a step of an unfinished recursive delete, since the next step uses another key. Repeating
    // a step would remove whatever was stored under the path since.
    if let Some(wanted) = command.action.idempotency() {
        if let Some(stale) = admitted.stale {
            context.batch.remove(keys::idempotency_expiry(stale.expires_ms, who.principal, &wanted.key));
        }
        let expires_ms = context.lives_until(IDEMPOTENCY_KEPT);
        let row = IdempotencyRow { fingerprint: wanted.fingerprint, expires_ms, answer };
        context.batch.put(keys::idempotency(who.principal, &wanted.key), &row);
        context.batch.put(keys::idempotency_expiry(expires_ms, who.principal, &wanted.key), &Mark);
    }
    Ok(())
}

/// Stores the reply that every retry of the command receives.
pub(super) fn keep_answer(
    context: &mut Context<'_, '_>,
    command: &ClientCommand,
    session: &mut SessionRow,
    answer: &Answer,
) -> Result<(), RowsError> {
    if command.sequence > session.highest {
        forget_below(context, command.session, session.highest, command.sequence)?;
    }
    if command.sequence > session.highest || session.used_ms != context.log_ms {
        session.highest = session.highest.max(command.sequence);
        session.used_ms = context.log_ms;
        context.batch.put(keys::session(command.session), session);
    }
    context.batch.put(keys::answer(command.session, command.sequence), answer);
    Ok(())
}

/// Removes the replies that fall out of the window as `highest` rises.
fn forget_below(
    context: &mut Context<'_, '_>,
    session: SessionId,
    highest_before: u64,
    highest: u64,
) -> Result<(), RowsError> {
    let Some(last) = highest.checked_sub(SESSION_WINDOW).filter(|last| *last > 0) else { return Ok(()) };
    let first = (highest_before + 1).saturating_sub(SESSION_WINDOW).max(1);
    if last < first {
        return Ok(());
    }
    // The step is usually 1, and blind removal is cheaper than a scan.
    if last - first < 64 {
        for sequence in first..=last {
            context.batch.remove(keys::answer(session, sequence));
        }
        return Ok(());
    }
    let range = keys::answer(session, first)..keys::answer(session, last.saturating_add(1));
    for key in keys_of(context.batch, &range, Order::Forward, SESSION_WINDOW as usize)? {
        context.batch.remove(key);
    }
    Ok(())
}
