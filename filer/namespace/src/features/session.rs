//! At-most-once execution of commands: sessions, stored replies and `Idempotency-Key`s.
//!
//! The reply of every applied command is stored. A refused command had no effect, so its sequence number may
//! be reused and still applies at most once. For example, a put that is refused because the tenant has no
//! copy of its content is resent under the same number once the bytes are uploaded. If copies were stored for
//! a refused command, its refusal is recorded too. The command can then never succeed, so the copies can be
//! collected.

use hay_common::error::ErrorCode;
use hay_common::ids::SessionId;
use hay_common::limits::{EDIT_KEY_TTL, IDEMPOTENCY_KEY_BYTES_MAX, IDEMPOTENCY_KEY_TTL, SESSION_WINDOW};

use crate::command::description::describe;
use crate::command::{Action, ClientCommand, Context, Idempotency, SessionsOpened};
use crate::limits::{SESSION_IDLE_MIN, SESSION_TTL, SESSIONS_MAX, SESSIONS_PER_GRANT_MAX};
use crate::rows::{OpResult, Order, Rows, RowsError, Walk, collect_keys, read, refuse};
use crate::schema::keys::{self, Family};
use crate::schema::values::{Answer, EmptyValue, IdempotencyRow, Row, SessionRow, TokenRow};

/// The result of checking a command for duplicates.
pub(crate) enum Admission {
    /// The command was already applied, with this reply.
    Answered(Answer),
    /// Another command with the same `Idempotency-Key` was applied, with this reply.
    Idempotent(Answer),
    /// The command is new.
    New(Admitted),
}

/// The state that [`admit`] passes to [`record`].
pub(crate) struct Admitted {
    session: SessionRow,
    /// An expired row for the same `Idempotency-Key` that has not been removed yet.
    expired_row: Option<IdempotencyRow>,
}

/// Opens sessions. Those that are already open are left unchanged.
pub(crate) fn open(context: &mut Context<'_, '_>, sessions: &[SessionId]) -> OpResult<SessionsOpened> {
    if sessions.is_empty() || sessions.len() > SESSIONS_PER_GRANT_MAX as usize {
        return refuse(
            ErrorCode::InvalidArgument,
            format!(
                "between 1 and {SESSIONS_PER_GRANT_MAX} sessions can be opened per command, got {}",
                sessions.len()
            ),
        );
    }
    let expires_ms = context.internal_expiry_after(SESSION_TTL);
    for id in sessions {
        if context.exists(&keys::session(*id))? {
            continue;
        }
        ensure_capacity(context, sessions)?;
        let row = SessionRow { expires_ms, highest: 0, used_ms: context.log_ms };
        context.batch.put(keys::session(*id), &row);
        context.batch.put(keys::session_expiry(expires_ms, *id), &EmptyValue);
        context.update_counters(|c| c.sessions += 1)?;
    }
    Ok(SessionsOpened { expires_ms, log_ms: context.log_ms })
}

/// Ensures that one more session can be opened. At the limit, evicts the least recently used idle session,
/// whose gateway has presumably stopped. Its rows are removed like those of any expired session. Sessions
/// in `new_sessions` do not evict each other.
fn ensure_capacity(context: &mut Context<'_, '_>, new_sessions: &[SessionId]) -> OpResult<()> {
    let counters = context.counters()?;
    if counters.sessions < SESSIONS_MAX {
        return Ok(());
    }
    if counters.sessions >= 2 * SESSIONS_MAX {
        return refuse(
            ErrorCode::Overloaded,
            "too many expired ingest sessions await cleanup; try again shortly",
        );
    }
    let idle_since = context.log_ms.checked_sub(SESSION_IDLE_MIN.as_millis() as u64);
    let (mut unexpired_sessions, mut least_recent): (u64, Option<(u64, SessionId)>) = (0, None);
    context.batch.walk(&keys::all(Family::Session), Order::Forward, &mut |key, value| {
        let row = SessionRow::decode(value)?;
        if row.expires_ms > context.log_ms {
            unexpired_sessions += 1;
            // `highest == 0` means that the session was never used. `idle_since` is `None`, which sorts below
            // any `Some`, until log time reaches the minimum idle time.
            let is_evictable = row.highest == 0 || Some(row.used_ms) <= idle_since;
            let id = keys::session_in(key).filter(|id| is_evictable && !new_sessions.contains(id));
            let candidate = id.map(|id| (row.used_ms, id));
            if let Some(candidate) =
                candidate.filter(|candidate| least_recent.is_none_or(|oldest| *candidate < oldest))
            {
                least_recent = Some(candidate);
            }
        }
        Ok(Walk::Continue)
    })?;
    if unexpired_sessions < SESSIONS_MAX {
        return Ok(());
    }
    match least_recent {
        Some((_, id)) => Ok(evict(context, id)?),
        None => {
            refuse(ErrorCode::Overloaded, format!("limit of {SESSIONS_MAX} active ingest sessions reached"))
        }
    }
}

/// Expires a session immediately.
fn evict(context: &mut Context<'_, '_>, id: SessionId) -> Result<(), RowsError> {
    let key = keys::session(id);
    if let Some(mut row) = context.read::<SessionRow>(&key)? {
        tracing::warn!(session = %id, used_ms = row.used_ms, "idle ingest session evicted");
        context.batch.remove(keys::session_expiry(row.expires_ms, id));
        row.expires_ms = context.log_ms;
        context.batch.put(keys::session_expiry(row.expires_ms, id), &EmptyValue);
        context.batch.put(key, &row);
    }
    Ok(())
}

/// Determines whether a command is new, a duplicate, or too old to decide.
pub(crate) fn admit(
    context: &Context<'_, '_>,
    command: &ClientCommand,
    auth: &TokenRow,
) -> OpResult<Admission> {
    let Some(session) = context.read::<SessionRow>(&keys::session(command.session))? else {
        return refuse(
            ErrorCode::SessionExpired,
            "the ingest session is unknown or has expired; open a new one",
        );
    };
    if session.expires_ms <= context.log_ms {
        return refuse(ErrorCode::SessionExpired, "the ingest session has expired; open a new one");
    }
    if let Some(answer) = stored_answer(context.batch, &session, command.session, command.sequence)? {
        return replay(&command.action, answer).map(Admission::Answered);
    }
    let expired_row = match describe(&command.action).handling.idempotency {
        None => None,
        Some(idempotency) => match lookup_idempotency(context.batch, auth, idempotency, context.log_ms)? {
            IdempotencyState::Answered(answer) => {
                return replay(&command.action, answer).map(Admission::Idempotent);
            }
            IdempotencyState::Stale(row) => Some(row),
            IdempotencyState::Unknown => None,
        },
    };
    Ok(Admission::New(Admitted { session, expired_row }))
}

/// Returns the stored reply for a sequence number.
fn stored_answer(
    rows: &dyn Rows,
    session: &SessionRow,
    id: SessionId,
    sequence: u64,
) -> OpResult<Option<Answer>> {
    if sequence == 0 {
        return refuse(ErrorCode::InvalidArgument, "sequence numbers start at 1");
    }
    if sequence.saturating_add(SESSION_WINDOW) <= session.highest {
        return refuse(
            ErrorCode::SequencePassed,
            "the command is older than the session's stored replies, so it is unknown whether it \
             was applied",
        );
    }
    if sequence > session.highest {
        return Ok(None);
    }
    Ok(read(rows, &keys::answer(id, sequence))?)
}

/// Returns the stored reply if a put was already applied under this sequence number. An unknown session is
/// not an error here, since the commit will be refused.
pub(crate) fn previous_put_answer(rows: &dyn Rows, id: SessionId, sequence: u64) -> OpResult<Option<Answer>> {
    let Some(session) = read::<SessionRow>(rows, &keys::session(id))? else { return Ok(None) };
    match stored_answer(rows, &session, id, sequence)? {
        None => Ok(None),
        Some(answer @ Answer::Put { .. }) => Ok(Some(answer)),
        Some(Answer::Refused(code)) => already_refused(code),
        Some(_) => sequence_reused(),
    }
}

fn sequence_reused<T>() -> OpResult<T> {
    refuse(ErrorCode::InvalidArgument, "the sequence number was already used for a different command")
}

fn replay(action: &Action, answer: Answer) -> OpResult<Answer> {
    match answer {
        Answer::Refused(code) => already_refused(code),
        answer if (describe(action).handling.is_answer)(&answer) => Ok(answer),
        _ => sequence_reused(),
    }
}

fn already_refused<T>(code: ErrorCode) -> OpResult<T> {
    refuse(code, "this command was already refused and cannot be retried")
}

/// The state of an `Idempotency-Key`.
pub(crate) enum IdempotencyState {
    /// The key is unknown.
    Unknown,
    /// Only an expired row exists.
    Stale(IdempotencyRow),
    /// The same request was already applied.
    Answered(Answer),
}

/// Looks up an `Idempotency-Key`.
///
/// # Errors
/// `idempotency_conflict` if the key was used with a different request.
pub(crate) fn lookup_idempotency(
    rows: &dyn Rows,
    auth: &TokenRow,
    idempotency: &Idempotency,
    log_ms: u64,
) -> OpResult<IdempotencyState> {
    check_key(&idempotency.key)?;
    match read::<IdempotencyRow>(rows, &keys::idempotency(auth.principal, &idempotency.key))? {
        None => Ok(IdempotencyState::Unknown),
        Some(row) if row.expires_ms <= log_ms => Ok(IdempotencyState::Stale(row)),
        Some(row) if row.fingerprint == idempotency.fingerprint => Ok(IdempotencyState::Answered(row.answer)),
        Some(_) => refuse(
            ErrorCode::IdempotencyConflict,
            "the Idempotency-Key was already used with a different request; use a new key",
        ),
    }
}

/// Whether any request has a stored reply under this `Idempotency-Key`.
pub(crate) fn is_answered(
    rows: &dyn Rows,
    auth: &TokenRow,
    key: &str,
    log_ms: u64,
) -> Result<bool, RowsError> {
    let row = read::<IdempotencyRow>(rows, &keys::idempotency(auth.principal, key))?;
    Ok(row.is_some_and(|row| row.expires_ms > log_ms))
}

/// Stores the reply of an applied command.
pub(crate) fn record(
    context: &mut Context<'_, '_>,
    command: &ClientCommand,
    auth: &TokenRow,
    admitted: &mut Admitted,
    answer: Answer,
) -> Result<(), RowsError> {
    store_answer(context, command, &mut admitted.session, &answer)?;
    // The reply is stored under the `Idempotency-Key` even for one step of an unfinished recursive delete, as
    // the next step uses another key. Repeating a step would remove files stored under the path since then.
    if let Some(idempotency) = describe(&command.action).handling.idempotency {
        let expires_ms = match answer {
            Answer::Put { .. } if context.options.is_edit => context.expiry_after(EDIT_KEY_TTL),
            _ => context.internal_expiry_after(IDEMPOTENCY_KEY_TTL),
        };
        let row = IdempotencyRow { fingerprint: idempotency.fingerprint, expires_ms, answer };
        store_key(context, auth, &idempotency.key, admitted.expired_row, &row);
    }
    Ok(())
}

fn store_key(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    key: &str,
    expired_row: Option<IdempotencyRow>,
    row: &IdempotencyRow,
) {
    if let Some(expired_row) = expired_row {
        context.batch.remove(keys::idempotency_expiry(expired_row.expires_ms, auth.principal, key));
    }
    context.batch.put(keys::idempotency(auth.principal, key), row);
    context.batch.put(keys::idempotency_expiry(row.expires_ms, auth.principal, key), &EmptyValue);
}

/// Returns the reply under an `Idempotency-Key`. If there is none, stores a refusal, because the request may
/// still be on its way.
pub(crate) fn settle(context: &mut Context<'_, '_>, auth: &TokenRow, key: &str) -> OpResult<Answer> {
    check_key(key)?;
    if let Some(row) = context.read::<IdempotencyRow>(&keys::idempotency(auth.principal, key))? {
        return Ok(row.answer);
    }
    let row = IdempotencyRow {
        fingerprint: Idempotency::UNKNOWN_FINGERPRINT,
        expires_ms: context.expiry_after(EDIT_KEY_TTL),
        answer: Answer::Refused(ErrorCode::IdempotencyConflict),
    };
    store_key(context, auth, key, None, &row);
    Ok(row.answer)
}

fn check_key(key: &str) -> OpResult<()> {
    if key.is_empty() || key.len() > IDEMPOTENCY_KEY_BYTES_MAX {
        return refuse(
            ErrorCode::InvalidArgument,
            format!("an Idempotency-Key must be between 1 and {IDEMPOTENCY_KEY_BYTES_MAX} bytes long"),
        );
    }
    Ok(())
}

/// Stores the reply that every retry of the command receives.
pub(crate) fn store_answer(
    context: &mut Context<'_, '_>,
    command: &ClientCommand,
    session: &mut SessionRow,
    answer: &Answer,
) -> Result<(), RowsError> {
    if command.sequence > session.highest {
        trim_answers(context, command.session, session.highest, command.sequence)?;
    }
    if command.sequence > session.highest || session.used_ms != context.log_ms {
        session.highest = session.highest.max(command.sequence);
        session.used_ms = context.log_ms;
        context.batch.put(keys::session(command.session), session);
    }
    context.batch.put(keys::answer(command.session, command.sequence), answer);
    Ok(())
}

/// Removes the replies that fall at least `SESSION_WINDOW` behind as the session's highest sequence number
/// rises from `highest_before` to `highest`.
fn trim_answers(
    context: &mut Context<'_, '_>,
    session: SessionId,
    highest_before: u64,
    highest: u64,
) -> Result<(), RowsError> {
    let Some(last_sequence) = highest.checked_sub(SESSION_WINDOW).filter(|last_sequence| *last_sequence > 0)
    else {
        return Ok(());
    };
    let first_sequence = (highest_before + 1).saturating_sub(SESSION_WINDOW).max(1);
    if last_sequence < first_sequence {
        return Ok(());
    }
    // `highest` usually rises by 1, and removing keys without checking that they exist is cheaper than a
    // scan.
    if last_sequence - first_sequence < 64 {
        for sequence in first_sequence..=last_sequence {
            context.batch.remove(keys::answer(session, sequence));
        }
        return Ok(());
    }
    let range = keys::answer(session, first_sequence)..keys::answer(session, last_sequence.saturating_add(1));
    for key in collect_keys(context.batch, &range, Order::Forward, SESSION_WINDOW as usize)? {
        context.batch.remove(key);
    }
    Ok(())
}
