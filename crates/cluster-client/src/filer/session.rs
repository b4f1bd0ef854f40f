//! A pool of ingest sessions. A session is a series of numbered commands whose replies the filer stores, so
//! that a retry is not applied twice. The pool starts with one session, grows when many uploads share it, and
//! replaces sessions long before they expire.
//!
//! The filer keeps a limited number of sessions, each until it expires, even if its client has exited. A
//! client therefore opens no more than it uses.
//!
//! While a session is live, the needles that were appended in it are not treated as orphans. A commit that
//! names an expired session is rejected, because a consistency check may by then have deleted those needles.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use hay_common::clock::SharedClock;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::SessionId;
use hay_common::limits::SESSION_WINDOW;
use hay_common::random::SharedRandom;
use hay_common::retry::RetryPolicy;
use hay_rpc::DynFiler;
use hay_rpc::convert::WireId;
use hay_rpc::v1;
use tokio::sync::Mutex;
use tonic::Request;

use crate::grpc::into_reply;
use crate::limits::SESSIONS_PER_CLIENT;

/// The pool tries to open another session when more uploads than this share one. The filer keeps the replies
/// to a session's last [`SESSION_WINDOW`] commands, and a command in flight must stay within that window.
const HOLDERS_MAX: usize = SESSION_WINDOW as usize / 8;

/// An ingest session, held for the duration of an upload. The upload must finish within half of a session's
/// lifetime, or its commit may fail with `session_expired`.
#[derive(Debug)]
pub struct Session {
    id: SessionId,
    last_sequence: AtomicU64,
}

impl Session {
    fn new(id: SessionId) -> Self {
        Self { id, last_sequence: AtomicU64::new(0) }
    }

    pub fn id(&self) -> SessionId {
        self.id
    }

    /// Takes the next sequence number. Call this just before a command is first sent, because an old ticket
    /// may fall out of the filer's reply window.
    pub fn ticket(self: &Arc<Self>) -> Ticket {
        let sequence = self.last_sequence.fetch_add(1, Ordering::Relaxed) + 1;
        Ticket { session: self.clone(), sequence, is_in_doubt: Arc::default() }
    }
}

/// A sequence number in a session. At most one command takes effect per ticket.
///
/// A caller that is rejected and retries the same operation in another form must reuse the ticket. An
/// unanswered earlier attempt may still arrive, and then gets the stored reply of the later attempt. With a
/// different ticket it would be applied, and could resurrect a file that was since replaced or removed.
#[derive(Debug, Clone)]
pub struct Ticket {
    session: Arc<Session>,
    sequence: u64,
    /// Whether an unanswered attempt may still be applied.
    is_in_doubt: Arc<AtomicBool>,
}

impl Ticket {
    /// Takes a new ticket in the same session. Use it after `sequence_passed`, when the old ticket can no
    /// longer take effect.
    pub fn next_in_session(&self) -> Self {
        self.session.ticket()
    }

    /// Notes the result of one attempt.
    pub(super) fn track<T>(&self, result: Result<T, Failure>) -> Result<T, Failure> {
        if result.as_ref().is_err_and(super::is_unanswered) {
            self.is_in_doubt.store(true, Ordering::Relaxed);
        }
        result
    }

    pub(super) fn is_in_doubt(&self) -> bool {
        self.is_in_doubt.load(Ordering::Relaxed)
    }

    pub(crate) fn session(&self) -> SessionId {
        self.session.id
    }

    pub(crate) fn sequence(&self) -> u64 {
        self.sequence
    }
}

/// The sessions that are handed to new uploads and commands.
pub(crate) struct SessionPool {
    filer: DynFiler,
    clock: SharedClock,
    random: SharedRandom,
    current: ArcSwap<SessionSet>,
    /// Retry policy for opening a session.
    retry: RetryPolicy,
    /// Held while a session is being opened, so that all waiters share one call. Stores the last failure and
    /// its monotonic time, so that callers who were already waiting share that too.
    opening: Mutex<Option<(Duration, Failure)>>,
    /// The staging limit last reported by the filer.
    stage_bytes_max: Arc<AtomicU32>,
}

#[derive(Default)]
struct SessionSet {
    sessions: Vec<Arc<Session>>,
    /// Monotonic time after which the sessions are replaced. Current holders finish with the old ones.
    renew_at: Duration,
    /// Monotonic time after which the sessions must not be handed out.
    expires_at: Duration,
}

impl SessionPool {
    pub(crate) fn new(
        filer: DynFiler,
        clock: SharedClock,
        random: SharedRandom,
        retry: RetryPolicy,
        stage_bytes_max: Arc<AtomicU32>,
    ) -> Self {
        let (current, opening) = (ArcSwap::default(), Mutex::new(None));
        Self { filer, clock, random, retry, current, opening, stage_bytes_max }
    }

    /// Returns a session with at least half of its lifetime left, or an older one if the filer grants no new
    /// session.
    pub(crate) async fn session(&self) -> Result<Arc<Session>, Failure> {
        if let Some(session) = self.pick(|current| current.renew_at) {
            // The pool's own reference is not a holder. The others are uploads, including this one.
            if Arc::strong_count(&session) > HOLDERS_MAX + 1 {
                self.grow().await;
            }
            return Ok(session);
        }
        let requested_at = self.clock.monotonic();
        let mut opening = self.opening.lock().await;
        if let Some(session) = self.pick(|current| current.renew_at) {
            return Ok(session);
        }
        let renewed = match opening.as_ref() {
            Some((failed_at, failure)) if *failed_at > requested_at => Err(failure.clone()),
            _ => self.renew().await,
        };
        *opening = renewed.as_ref().err().map(|failure| (self.clock.monotonic(), failure.clone()));
        drop(opening);
        match (self.pick(|current| current.expires_at), renewed) {
            (Some(session), _) => Ok(session),
            (None, Err(failure)) => Err(failure),
            (None, Ok(())) => Err(Failure::new(
                ErrorCode::Unavailable,
                "the filer granted an ingest session that has already expired",
            )),
        }
    }

    /// Discards the set that contains `session`, which the filer no longer knows. The set's other
    /// sessions are assumed to be gone too.
    pub(crate) fn retire(&self, session: SessionId) {
        self.current.rcu(|current| {
            let is_pooled = current.sessions.iter().any(|pooled| pooled.id == session);
            if is_pooled { Arc::new(SessionSet::default()) } else { current.clone() }
        });
    }

    /// Returns the session with the fewest holders, unless the time given by `deadline` has passed.
    fn pick(&self, deadline: impl Fn(&SessionSet) -> Duration) -> Option<Arc<Session>> {
        let current = self.current.load();
        if self.clock.monotonic() >= deadline(&current) {
            return None;
        }
        current.sessions.iter().min_by_key(|session| Arc::strong_count(session)).cloned()
    }

    async fn renew(&self) -> Result<(), Failure> {
        let opened = self.open().await?;
        self.current.store(Arc::new(opened));
        Ok(())
    }

    /// Opens one more session for later callers, unless the pool is full or one is already being opened.
    async fn grow(&self) {
        let Ok(opening) = self.opening.try_lock() else { return };
        let old_set = self.current.load_full();
        if old_set.sessions.is_empty() || old_set.sessions.len() >= SESSIONS_PER_CLIENT {
            return;
        }
        match self.open().await {
            Ok(opened) => {
                let sessions = old_set.sessions.iter().chain(&opened.sessions).cloned().collect();
                // The sessions are replaced together, when the oldest is due.
                let grown = SessionSet {
                    sessions,
                    renew_at: old_set.renew_at.min(opened.renew_at),
                    expires_at: old_set.expires_at.min(opened.expires_at),
                };
                // If the set was retired in the meantime, leave it. The next caller opens a new session.
                self.current.compare_and_swap(&old_set, Arc::new(grown));
            }
            Err(failure) => {
                tracing::debug!(code = %failure.code, "failed to open an additional ingest session")
            }
        }
        drop(opening);
    }

    /// Opens session `id` and returns its lifetime in ms. Retrying is safe, because the same id yields the
    /// same session.
    async fn open_with_retries(&self, id: SessionId) -> Result<u64, Failure> {
        let mut attempt = 0;
        loop {
            let request = Request::new(v1::OpenSessionsRequest { sessions: vec![id.to_wire()] });
            let failure = match into_reply(self.filer.open_sessions(request).await) {
                Err(failure) if super::is_unanswered(&failure) => failure,
                reply => {
                    let v1::OpenSessionsReply { ttl_ms, stage_bytes_max } = reply?;
                    self.stage_bytes_max.store(stage_bytes_max, Ordering::Relaxed);
                    return Ok(ttl_ms);
                }
            };
            attempt += 1;
            let Some(pause) = self.retry.pause(attempt, self.random.as_ref()) else { return Err(failure) };
            tokio::time::sleep(pause).await;
        }
    }

    async fn open(&self) -> Result<SessionSet, Failure> {
        let id = SessionId::from_random(self.random.u128());
        // Read before the call, so that the computed lifetime ends before the real one.
        let now = self.clock.monotonic();
        let ttl = Duration::from_millis(self.open_with_retries(id).await?);
        let sessions = vec![Arc::new(Session::new(id))];
        Ok(SessionSet { sessions, renew_at: now + ttl / 2, expires_at: now + ttl })
    }
}
