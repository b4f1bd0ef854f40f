//! The admission of one request. It is attached to the request's context, so its permit is held until the
//! response has been sent and the request's last task has ended. Otherwise a client could start unlimited work
//! by disconnecting.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use hay_fair::{Owner, Permit};
use hay_proto::rpc::RequestContext;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::accounts::{Account, Direction};
use crate::limits::DOWNLOAD_FAST_BYTES_PER_S;
use crate::memory::pace::{ClientPace, Speed};

/// Determines which limits apply to a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RequestKind {
    /// Its response counts as read bandwidth.
    Read,
    /// Its body counts as write bandwidth.
    Upload,
    /// A cluster administrator manages the store. No tenant's limits apply.
    Administration,
    Other,
}

impl RequestKind {
    pub(super) fn direction(self) -> Option<Direction> {
        match self {
            Self::Read => Some(Direction::Read),
            Self::Upload => Some(Direction::Write),
            Self::Administration | Self::Other => None,
        }
    }
}

/// The tenant and the permit of one request, and what is known about its client.
pub(crate) struct Admission(Mutex<State>);

struct State {
    owner: Owner,
    account: Option<Arc<Account>>,
    kind: RequestKind,
    permit: Option<Permit>,
    is_transfer: bool,
    _upload: Option<Arc<()>>,
    is_refused: bool,
    is_rate_limited: bool,
    /// Until when a bandwidth limit delays the request's data.
    paced_until: Option<Instant>,
    /// How fast the client reads the response.
    pace: ClientPace,
    /// The size of the data that the connection is sending, and since when.
    sending: Option<(usize, Instant)>,
}

/// Returns the party against which the current task's use of a pool is counted.
pub(crate) fn current_owner() -> Owner {
    RequestContext::attachment::<Admission>().map_or(Owner::UNKNOWN, |admission| admission.owner())
}

impl Admission {
    /// Starts the admission of a request. Until its tenant is known, its address distinguishes it from others.
    pub(crate) fn new(peer: Option<IpAddr>) -> Arc<Self> {
        let key = BuildHasherDefault::<DefaultHasher>::default().hash_one(peer);
        Arc::new(Self(Mutex::new(State {
            owner: Owner { tenant: None, key },
            account: None,
            kind: RequestKind::Other,
            permit: None,
            is_transfer: false,
            _upload: None,
            is_refused: false,
            is_rate_limited: false,
            paced_until: None,
            pace: ClientPace::new(DOWNLOAD_FAST_BYTES_PER_S),
            sending: None,
        })))
    }

    /// Returns the admission of the current task's request. The gateway's own work has none, and gets a blank one.
    pub(crate) fn current() -> Arc<Self> {
        RequestContext::attachment().unwrap_or_else(|| Self::new(None))
    }

    pub(crate) fn owner(&self) -> Owner {
        self.0.lock().owner
    }

    pub(crate) fn kind(&self) -> RequestKind {
        self.0.lock().kind
    }

    /// Releases the permit of any earlier admission.
    pub(super) fn attribute(&self, owner: Owner, account: Option<Arc<Account>>, kind: RequestKind) {
        let mut state = self.0.lock();
        (state.owner, state.account, state.kind) = (owner, account, kind);
        (state.permit, state.is_transfer) = (None, false);
    }

    pub(super) fn hold_request_permit(&self, permit: Permit) {
        self.0.lock().permit = Some(permit);
    }

    pub(super) fn hold_transfer_permit(&self, permit: Permit) {
        let mut state = self.0.lock();
        (state.permit, state.is_transfer) = (Some(permit), true);
    }

    pub(super) fn is_transfer(&self) -> bool {
        self.0.lock().is_transfer
    }

    pub(super) fn mark_upload(&self, counter: Arc<()>) {
        self.0.lock()._upload = Some(counter);
    }

    pub(super) fn mark_refused(&self) {
        self.0.lock().is_refused = true;
    }

    /// Whether the gateway had no permit for the request.
    pub(crate) fn is_refused(&self) -> bool {
        self.0.lock().is_refused
    }

    pub(super) fn mark_rate_limited(&self) {
        self.0.lock().is_rate_limited = true;
    }

    /// Whether a limit of the tenant refused the request.
    pub(crate) fn is_rate_limited(&self) -> bool {
        self.0.lock().is_rate_limited
    }

    /// Whether the tenant has any rate limit.
    pub(crate) fn has_rate_limits(&self) -> bool {
        self.0.lock().account.as_ref().is_some_and(|account| account.has_limits())
    }

    /// Whether the tenant has been suspended since the request began.
    pub(crate) fn is_suspended(&self) -> bool {
        self.0.lock().account.as_ref().is_some_and(|account| account.is_suspended())
    }

    /// See [`Account::schedule_slice`].
    pub(super) fn schedule_slice(&self, direction: Direction, bytes: usize) -> (usize, Duration) {
        let mut state = self.0.lock();
        let account = state.account.as_ref().filter(|_| state.kind.direction() == Some(direction));
        let (bytes, delay) =
            account.map_or((bytes, Duration::ZERO), |account| account.schedule_slice(direction, bytes));
        if !delay.is_zero() {
            state.paced_until = Some(Instant::now() + delay);
        }
        (bytes, delay)
    }

    /// How much longer a bandwidth limit delays the request's data. That time is not the client's fault.
    pub(crate) fn pacing_delay(&self) -> Duration {
        let paced_until = self.0.lock().paced_until;
        paced_until.map_or(Duration::ZERO, |until| until.saturating_duration_since(Instant::now()))
    }

    /// Records that the response has produced `bytes`, which are now to be sent.
    pub(super) fn start_sending(&self, bytes: usize) {
        self.0.lock().sending = Some((bytes, Instant::now()));
    }

    /// Records that the connection asks for more.
    pub(super) fn finish_sending(&self) {
        let mut state = self.0.lock();
        if let Some((bytes, since)) = state.sending.take() {
            state.pace.record(bytes, since.elapsed());
        }
    }

    /// How fast the data that the request reads is consumed. Unless it goes to the client, the gateway consumes it.
    pub(crate) fn read_speed(&self) -> Speed {
        let state = self.0.lock();
        if state.kind != RequestKind::Read {
            return Speed::Fast;
        }
        let mut pace = state.pace;
        pace.record(0, state.sending.map_or(Duration::ZERO, |(_, since)| since.elapsed()));
        pace.speed()
    }
}
