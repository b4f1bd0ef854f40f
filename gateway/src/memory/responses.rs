//! Memory budget for large responses that are built in memory. The connection takes such a body at once,
//! which ends the request even if the client reads nothing. The bytes therefore stay charged until they are
//! written.
//!
//! A listing counts against `responses` only after it is built. Reserving its largest possible size first would make a
//! listing of one file wait for clients that read long ones slowly.

use bytes::Bytes;
use hay_common::clock::SharedClock;
use hay_common::error::Failure;
use hay_common::limits::KIB;
use hay_fair::Permit;
use http::Method;

use super::downloads::attach_guard;
use super::gauge::{BufferGauge, GaugeGuard};
use crate::admission::{Limit, current_owner};
use crate::limits::DOWNLOAD_PIECE_BYTES;

/// Percentage of the budget that is kept for tenants within their equal share.
const RESERVE_PERCENT: usize = 40;

/// A gateway's budget for buffered responses.
pub(crate) struct ResponseMemory {
    /// Its units are KiB.
    pub(crate) limit: Limit,
    gauge: BufferGauge,
}

/// The reservation for one response, released on drop.
pub(crate) struct ResponseReservation {
    permit: Permit,
    gauge_guard: GaugeGuard,
}

impl ResponseReservation {
    pub(crate) fn shrink(&mut self, bytes: usize) {
        self.permit.shrink_to(bytes.div_ceil(KIB));
        self.gauge_guard.resize(bytes);
    }
}

impl ResponseMemory {
    pub(crate) fn new(budget_bytes: usize, gauge: BufferGauge, clock: &SharedClock) -> Self {
        let total = budget_bytes / KIB;
        let reserve = total * RESERVE_PERCENT / 100;
        Self { limit: Limit::new("responses", total - reserve, reserve, clock), gauge }
    }

    /// Reserves `bytes` for the current request. The budget also covers large documents in requests.
    ///
    /// # Errors
    /// Returns `overloaded` if the tenant has its share of the budget.
    pub(crate) fn reserve(&self, bytes: usize) -> Result<ResponseReservation, Failure> {
        let permit = self.limit.try_take(current_owner(), bytes.div_ceil(KIB))?;
        Ok(ResponseReservation { permit, gauge_guard: self.gauge.hold(bytes) })
    }

    /// Reserves memory for a response of `bytes`. Returns `None` if the response is short, or reports a
    /// change that has already taken effect and so cannot be rejected.
    ///
    /// # Errors
    /// See [`ResponseMemory::reserve`].
    pub(crate) fn reserve_for(
        &self,
        method: &Method,
        bytes: usize,
    ) -> Result<Option<ResponseReservation>, Failure> {
        (bytes > DOWNLOAD_PIECE_BYTES && method.is_safe()).then(|| self.reserve(bytes)).transpose()
    }

    /// Attaches a reservation to the body of a fully buffered response.
    ///
    /// # Errors
    /// See [`ResponseMemory::reserve`].
    pub(crate) fn charge(&self, method: &Method, body: Option<&mut Bytes>) -> Result<(), Failure> {
        let Some(bytes) = body else { return Ok(()) };
        if let Some(reservation) = self.reserve_for(method, bytes.len())? {
            *bytes = attach_guard(std::mem::take(bytes), reservation);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {

    use hay_common::clock::SystemClock;
    use hay_common::limits::MIB;
    use http::StatusCode;

    use super::*;
    use crate::admission::testing::as_tenant;
    use crate::message::reply;

    #[tokio::test]
    async fn unread_responses_of_one_or_two_tenants_leave_memory_for_others() {
        let gauge = BufferGauge::default();
        let memory = ResponseMemory::new(10 * MIB, gauge.clone(), &SystemClock::shared());
        let page = "x".repeat(MIB / 4);
        // Take the whole body and drop the request, as a connection does.
        let respond = |method: &Method| -> Option<Bytes> {
            let mut reply = reply::text(StatusCode::OK, "text/plain", page.clone());
            memory.charge(method, reply.body_mut().buffered_mut()).ok()?;
            reply.body_mut().buffered_mut().cloned()
        };
        let mut unread = Vec::new();
        for tenant in 1..=3 {
            let fill = async { std::iter::from_fn(|| respond(&Method::GET)).collect::<Vec<_>>() };
            unread.push(as_tenant(tenant, fill).await);
        }
        assert_eq!(unread.iter().map(Vec::len).collect::<Vec<_>>(), [24, 12, 4]);
        assert_eq!(gauge.held(), 10 * MIB as u64);
        assert!(respond(&Method::POST).is_some(), "a completed change is always reported");
        drop(unread);
        assert_eq!((gauge.held(), memory.limit.held()), (0, 0));
    }
}
