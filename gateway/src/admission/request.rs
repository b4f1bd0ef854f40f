//! The admission of one request. It is attached to the request's context, so after a disconnect its permit is
//! held until the request's last task has ended. Otherwise a client could start unlimited work by disconnecting.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use hay_common::clock::{ManualClock, SharedClock};
use hay_common::error::Failure;
use hay_fair::{Owner, Permit};
use hay_rpc::{Phase, RequestContext, Stopwatch};
use parking_lot::Mutex;

use super::accounts::{Account, Direction};
use super::notes::Notes;
use crate::admission::pace::{ClientPace, Speed};
use crate::limits::DOWNLOAD_FAST_BYTES_PER_S;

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
pub(crate) struct Admission {
    sender: Option<IpAddr>,
    state: Mutex<State>,
    clock: SharedClock,
    /// HTTP/2 keeps a response's body until the client's window admits it. HTTP/1.1 takes it at once.
    pub(super) is_http2: bool,
    pub(crate) notes: Mutex<Notes>,
    pub(crate) stopwatch: Arc<Stopwatch>,
}

struct State {
    owner: Owner,
    account: Option<Arc<Account>>,
    kind: RequestKind,
    permit: Option<Permit>,
    /// The units of `permit` if it is a transfer permit, and otherwise 0.
    transfer_units: usize,
    _upload: Option<Arc<()>>,
    is_refused: bool,
    is_rate_limited: bool,
    /// Until when a bandwidth limit delays the request's data.
    paced_until: Duration,
    /// How fast the client reads the response.
    pace: ClientPace,
    /// The size of the data that the connection is sending, and since when.
    sending: Option<(usize, Duration)>,
}

/// Returns the party against which the current task's use of a pool is counted.
pub(crate) fn current_owner() -> Owner {
    RequestContext::attachment::<Admission>().map_or(Owner::UNKNOWN, |admission| admission.owner())
}

/// Returns the address against which the current request is counted: its client's, or that of the connection if the
/// client is unknown.
pub(crate) fn current_sender() -> Option<IpAddr> {
    RequestContext::attachment::<Admission>().and_then(|admission| admission.sender)
}

impl Admission {
    /// Starts the admission of a request. Until its tenant is known, its address distinguishes it from others.
    pub(crate) fn new(sender: Option<IpAddr>, is_http2: bool, clock: SharedClock) -> Arc<Self> {
        let key = BuildHasherDefault::<DefaultHasher>::default().hash_one(sender);
        let state = State {
            owner: Owner { tenant: None, key },
            account: None,
            kind: RequestKind::Other,
            permit: None,
            transfer_units: 0,
            _upload: None,
            is_refused: false,
            is_rate_limited: false,
            paced_until: Duration::ZERO,
            pace: ClientPace::new(DOWNLOAD_FAST_BYTES_PER_S),
            sending: None,
        };
        Arc::new(Self {
            state: Mutex::new(state),
            notes: Mutex::default(),
            stopwatch: Stopwatch::new(clock.clone()),
            clock,
            sender,
            is_http2,
        })
    }

    /// Returns the admission of the current task's request. The gateway's own work has none, and gets a blank one.
    pub(crate) fn current() -> Arc<Self> {
        RequestContext::attachment().unwrap_or_else(|| Self::new(None, false, ManualClock::at(0)))
    }

    pub(crate) fn owner(&self) -> Owner {
        self.state.lock().owner
    }

    pub(crate) fn kind(&self) -> RequestKind {
        self.state.lock().kind
    }

    /// Releases the permit of any earlier admission.
    pub(super) fn attribute(&self, owner: Owner, account: Option<Arc<Account>>, kind: RequestKind) {
        let mut state = self.state.lock();
        (state.owner, state.account, state.kind) = (owner, account, kind);
        (state.permit, state.transfer_units) = (None, 0);
    }

    pub(super) fn hold_request_permit(&self, permit: Permit) {
        self.state.lock().permit = Some(permit);
    }

    pub(super) fn hold_transfer_permit(&self, permit: Permit) {
        let mut state = self.state.lock();
        state.transfer_units = permit.units();
        state.permit = Some(permit);
    }

    pub(super) fn transfer_units(&self) -> usize {
        self.state.lock().transfer_units
    }

    pub(super) fn release_permit(&self) {
        let mut state = self.state.lock();
        (state.permit, state.transfer_units) = (None, 0);
    }

    pub(super) fn mark_upload(&self, counter: Arc<()>) {
        self.state.lock()._upload = Some(counter);
    }

    pub(super) fn mark_refused(&self) {
        self.state.lock().is_refused = true;
    }

    /// Whether the gateway had no permit for the request.
    pub(crate) fn is_refused(&self) -> bool {
        self.state.lock().is_refused
    }

    pub(super) fn mark_rate_limited(&self) {
        self.state.lock().is_rate_limited = true;
    }

    /// Whether a limit of the tenant refused the request.
    pub(crate) fn is_rate_limited(&self) -> bool {
        self.state.lock().is_rate_limited
    }

    /// Counts the further files of a batch against the tenant's request rate. They do not wait, because the batch
    /// holds memory.
    pub(crate) fn count_requests(&self, count: usize) -> Result<(), Failure> {
        self.state.lock().account.as_ref().map_or(Ok(()), |account| account.admit_at_once(count as u64))
    }

    /// Checks that [`Admission::charge`] would not keep the client waiting for long.
    ///
    /// # Errors
    /// Returns `too_large` if the tenant's limit is too low for `bytes`.
    pub(crate) fn check_charge(&self, direction: Direction, bytes: u64) -> Result<(), Failure> {
        self.state.lock().account.as_ref().map_or(Ok(()), |account| account.check_charge(direction, bytes))
    }

    /// Counts stored data that the request reads or writes without transferring it, and waits for the tenant's limit.
    pub(crate) async fn charge(&self, direction: Direction, bytes: u64) {
        let Some(account) = self.state.lock().account.clone() else { return };
        let mut remaining = usize::try_from(bytes).unwrap_or(usize::MAX);
        while remaining > 0 {
            let (slice, delay) = account.schedule_slice(direction, remaining);
            remaining -= slice;
            if !delay.is_zero() {
                let _waiting = self.stopwatch.enter(Phase::Admission);
                tokio::time::sleep(delay).await;
            }
        }
    }

    /// Whether the tenant has any rate limit.
    pub(super) fn has_rate_limits(&self) -> bool {
        self.state.lock().account.as_ref().is_some_and(|account| account.has_limits())
    }

    /// Whether the tenant has been suspended since the request began.
    pub(crate) fn is_suspended(&self) -> bool {
        self.state.lock().account.as_ref().is_some_and(|account| account.is_suspended())
    }

    /// See [`Account::schedule_slice`].
    pub(super) fn schedule_slice(&self, direction: Direction, bytes: usize) -> (usize, Duration) {
        let mut state = self.state.lock();
        let account = state.account.as_ref().filter(|_| state.kind.direction() == Some(direction));
        let (bytes, delay) =
            account.map_or((bytes, Duration::ZERO), |account| account.schedule_slice(direction, bytes));
        if !delay.is_zero() {
            state.paced_until = self.clock.monotonic() + delay;
        }
        (bytes, delay)
    }

    /// How much longer a bandwidth limit delays the request's data. That time is not the client's fault.
    pub(crate) fn pacing_delay(&self) -> Duration {
        self.state.lock().paced_until.saturating_sub(self.clock.monotonic())
    }

    /// Records that the response has produced `bytes`, which are now to be sent.
    pub(super) fn start_sending(&self, bytes: usize) {
        self.state.lock().sending = Some((bytes, self.clock.monotonic()));
    }

    /// Records that the connection asks for more.
    pub(super) fn finish_sending(&self) {
        let mut state = self.state.lock();
        if let Some((bytes, since)) = state.sending.take() {
            state.pace.record(bytes, self.clock.monotonic().saturating_sub(since));
        }
    }

    /// How fast the data that the request reads is consumed. Unless it goes to the client, the gateway consumes it.
    pub(crate) fn read_speed(&self) -> Speed {
        let state = self.state.lock();
        if state.kind != RequestKind::Read {
            return Speed::Fast;
        }
        let mut pace = state.pace;
        pace.record(
            0,
            state.sending.map_or(Duration::ZERO, |(_, since)| self.clock.monotonic().saturating_sub(since)),
        );
        pace.speed()
    }
}
