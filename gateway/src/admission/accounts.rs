//! What a gateway knows about one active tenant: its rate limits, its weight, and whether it has been suspended.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use hay_cluster_client::filer::TenantState;
use hay_common::clock::SharedClock;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::TenantId;
use hay_common::limits::KIB;
use hay_common::units::format_bytes;
use metrics::counter;
use parking_lot::Mutex;

use super::rate::RateSchedule;
use crate::limits::{ADMISSION_WAIT_MAX, CHARGED_WORK_TIME_MAX};

const REQUEST_BURST: Duration = Duration::from_secs(1);
/// Even under a low limit, this many native requests may wait, because clients send dozens at once and retry only briefly.
const WAITING_REQUESTS: u64 = 64;
/// Well below the time for which native clients wait for a response.
const REQUEST_WAIT_MAX: Duration = Duration::from_secs(20);
const BANDWIDTH_BURST: Duration = Duration::from_millis(250);
/// Limited data flows in this many slices a second, so that a tenant's transfers take turns.
const SLICES_PER_S: u64 = 64;
const SLICE_BYTES_MAX: usize = 256 * KIB;

/// Determines how long a request may wait for a rate limit, because the APIs' clients differ in patience.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Api {
    Native,
    S3,
}

/// The direction of a transfer, as the client sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Direction {
    Read,
    Write,
}

#[derive(Default)]
struct Schedules {
    requests: Option<RateSchedule>,
    read: Option<RateSchedule>,
    write: Option<RateSchedule>,
}

impl Schedules {
    fn bandwidth(&mut self, direction: Direction) -> Option<&mut RateSchedule> {
        match direction {
            Direction::Read => self.read.as_mut(),
            Direction::Write => self.write.as_mut(),
        }
    }
}

/// The state that all requests of a tenant share.
pub(super) struct Account {
    pub(super) tenant: TenantId,
    /// Never cleared, so that every transfer that was running ends. A resumed tenant gets a new account.
    is_suspended: AtomicBool,
    /// Spares a tenant without limits the lock.
    has_limits: AtomicBool,
    schedules: Mutex<Schedules>,
    pub(super) weight: Mutex<Option<u32>>,
    clock: SharedClock,
}

impl Account {
    pub(super) fn new(tenant: TenantId, clock: SharedClock) -> Self {
        let (is_suspended, has_limits) = (AtomicBool::new(false), AtomicBool::new(false));
        Self {
            tenant,
            is_suspended,
            has_limits,
            schedules: Mutex::default(),
            weight: Mutex::default(),
            clock,
        }
    }

    /// Applies the filer's current state. A limit that has not changed keeps its schedule.
    pub(super) fn update(&self, TenantState { is_suspended, limits, weight }: TenantState) {
        *self.weight.lock() = weight;
        let apply = |schedule: &mut Option<RateSchedule>, per_s: Option<u64>, burst| {
            if schedule.map(|schedule| schedule.per_s) != per_s {
                *schedule = per_s.map(|per_s| RateSchedule::new(per_s, burst));
            }
        };
        let mut schedules = self.schedules.lock();
        apply(&mut schedules.requests, limits.requests_per_s, REQUEST_BURST);
        apply(&mut schedules.read, limits.read_bytes_per_s, BANDWIDTH_BURST);
        apply(&mut schedules.write, limits.write_bytes_per_s, BANDWIDTH_BURST);
        self.has_limits.store(limits != Default::default(), Ordering::Relaxed);
        self.is_suspended.fetch_or(is_suspended, Ordering::Relaxed);
    }

    pub(super) fn is_suspended(&self) -> bool {
        self.is_suspended.load(Ordering::Relaxed)
    }

    pub(super) fn has_limits(&self) -> bool {
        self.has_limits.load(Ordering::Relaxed)
    }

    /// Counts a request, and returns how long it must wait. A visitor may wait only half as long, so that visitors
    /// cannot crowd out the tenant's own clients.
    ///
    /// # Errors
    /// Returns `overloaded` if the request, or the data that it would transfer, would wait too long.
    pub(super) fn admit(
        &self,
        direction: Option<Direction>,
        is_visitor: bool,
        api: Api,
    ) -> Result<Duration, Failure> {
        if !self.has_limits() {
            return Ok(Duration::ZERO);
        }
        let (mut schedules, now) = (self.schedules.lock(), self.clock.monotonic());
        let allowed = |wait_max: Duration| if is_visitor { wait_max / 2 } else { wait_max };
        if let Some(direction) = direction
            && let Some(bandwidth) = schedules.bandwidth(direction)
            && bandwidth.backlog(now) >= allowed(ADMISSION_WAIT_MAX)
        {
            let (label, verb) = match direction {
                Direction::Read => ("tenant_read_rate", "read"),
                Direction::Write => ("tenant_write_rate", "written"),
            };
            return Err(refusal(label, format_args!("{} {verb}", format_bytes(bandwidth.per_s))));
        }
        match &mut schedules.requests {
            None => Ok(Duration::ZERO),
            Some(requests) if requests.backlog(now) < allowed(request_wait_max(requests, api)) => {
                Ok(requests.schedule(1, now))
            }
            Some(requests) => Err(refusal("tenant_requests", format_args!("{} requests", requests.per_s))),
        }
    }

    /// Counts requests that are not to wait.
    pub(super) fn admit_at_once(&self, count: u64) -> Result<(), Failure> {
        let mut schedules = self.schedules.lock();
        let Some(requests) = schedules.requests.as_mut().filter(|_| count > 0) else { return Ok(()) };
        let mut scheduled = *requests;
        if !scheduled.schedule(count, self.clock.monotonic()).is_zero() {
            return Err(refusal("tenant_requests", format_args!("{} requests", requests.per_s)));
        }
        *requests = scheduled;
        Ok(())
    }

    /// See [`super::Admission::check_charge`].
    pub(super) fn check_charge(&self, direction: Direction, bytes: u64) -> Result<(), Failure> {
        match self.schedules.lock().bandwidth(direction) {
            Some(bandwidth) if bandwidth.time_for(bytes) > CHARGED_WORK_TIME_MAX => {
                let message = format!(
                    "{} take too long at the tenant's limit of {} a second; transfer the data as it is",
                    format_bytes(bytes),
                    format_bytes(bandwidth.per_s)
                );
                Err(Failure::new(ErrorCode::TooLarge, message))
            }
            _ => Ok(()),
        }
    }

    /// Schedules the next slice of `bytes`. Returns its size, and how long it must wait.
    pub(super) fn schedule_slice(&self, direction: Direction, bytes: usize) -> (usize, Duration) {
        if !self.has_limits() {
            return (bytes, Duration::ZERO);
        }
        let mut schedules = self.schedules.lock();
        let Some(bandwidth) = schedules.bandwidth(direction) else { return (bytes, Duration::ZERO) };
        let slice_max = usize::try_from(bandwidth.per_s.div_ceil(SLICES_PER_S)).unwrap_or(usize::MAX);
        let slice = bytes.min(slice_max).min(SLICE_BYTES_MAX);
        (slice, bandwidth.schedule(slice as u64, self.clock.monotonic()))
    }
}

fn request_wait_max(requests: &RateSchedule, api: Api) -> Duration {
    match api {
        Api::Native => requests.time_for(WAITING_REQUESTS).clamp(ADMISSION_WAIT_MAX, REQUEST_WAIT_MAX),
        Api::S3 => ADMISSION_WAIT_MAX,
    }
}

fn refusal(label: &'static str, limit: std::fmt::Arguments<'_>) -> Failure {
    counter!("hay_gateway_refusals_total", "limit" => label).increment(1);
    let message = format!(
        "the tenant's limit of {limit} a second is exceeded; send fewer requests at once, or ask a cluster \
         administrator to raise it with `hay tenant limit`"
    );
    Failure::new(ErrorCode::Overloaded, message)
}

#[cfg(test)]
mod tests {
    use hay_cluster_client::filer::RateLimits;
    use hay_common::clock::ManualClock;

    use super::*;

    fn state(limits: RateLimits) -> TenantState {
        TenantState { is_suspended: false, limits, weight: None }
    }

    #[test]
    fn requests_are_delayed_and_then_refused_without_being_counted() {
        let clock = ManualClock::at(0);
        let account = Account::new(TenantId::from_random(1), clock.clone());
        let limits = RateLimits { requests_per_s: Some(10), ..RateLimits::default() };
        account.update(state(limits));
        let admitted =
            || (0..1_000).filter_map(|_| account.admit(None, false, Api::S3).ok()).collect::<Vec<_>>();
        let delays = admitted();
        assert_eq!((delays.len(), delays.last()), (30, Some(&ADMISSION_WAIT_MAX)));
        assert!(account.admit(None, false, Api::S3).unwrap_err().message.contains("10 requests a second"));
        account.update(state(limits));
        clock.advance(Duration::from_secs(1));
        assert_eq!(admitted().len(), 10, "neither refusals nor a refresh change the schedule");
        account.update(state(RateLimits::default()));
        assert_eq!(admitted().len(), 1_000);
    }

    #[test]
    fn visitors_leave_the_tenants_own_clients_a_place_in_the_queue() {
        let account = Account::new(TenantId::from_random(1), ManualClock::at(0));
        account.update(state(RateLimits { requests_per_s: Some(10), ..RateLimits::default() }));
        let admitted =
            |is_visitor| (0..1_000).filter(|_| account.admit(None, is_visitor, Api::S3).is_ok()).count();
        assert_eq!((admitted(true), admitted(false)), (20, 10));
    }

    #[test]
    fn low_limits_queue_native_requests_for_longer_than_high_ones() {
        for (per_s, expected) in
            [(1, REQUEST_WAIT_MAX), (16, Duration::from_secs(4)), (100, ADMISSION_WAIT_MAX)]
        {
            let account = Account::new(TenantId::from_random(1), ManualClock::at(0));
            account.update(state(RateLimits { requests_per_s: Some(per_s), ..RateLimits::default() }));
            assert_eq!(
                (0..1_000).filter_map(|_| account.admit(None, false, Api::Native).ok()).max(),
                Some(expected)
            );
        }
    }

    #[test]
    fn bandwidth_backlog_refuses_only_transfers_in_its_direction() {
        let account = Account::new(TenantId::from_random(1), ManualClock::at(0));
        account.update(state(RateLimits { read_bytes_per_s: Some(64_000), ..RateLimits::default() }));
        assert_eq!(account.schedule_slice(Direction::Write, 1 << 20), (1 << 20, Duration::ZERO));
        assert_eq!(account.schedule_slice(Direction::Read, 1 << 20), (1_000, Duration::ZERO));
        while account.schedule_slice(Direction::Read, 1_000).1 < ADMISSION_WAIT_MAX {}
        assert_eq!(
            account.admit(Some(Direction::Read), false, Api::S3).unwrap_err().code,
            ErrorCode::Overloaded
        );
        assert!(
            account.admit(Some(Direction::Write), false, Api::S3).is_ok()
                && account.admit(None, false, Api::S3).is_ok()
        );
    }
}
