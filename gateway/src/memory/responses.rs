//! Memory budget for large responses that are built in memory. The connection takes such a body at once,
//! which ends the request even if the client reads nothing. The bytes therefore stay charged until they are
//! written.

use std::sync::Arc;

use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::KIB;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::gauge::{BufferGauge, GaugeGuard};
use crate::fair_share::{FairLimit, SharePermit};

/// A gateway's budget for buffered responses.
pub(crate) struct ResponseMemory {
    /// One permit per KiB.
    budget: Arc<Semaphore>,
    permits: usize,
    /// Each caller's share of the budget.
    pub(crate) limit: FairLimit,
    gauge: BufferGauge,
}

/// The reservation for one response, released on drop.
pub(crate) struct ResponseReservation {
    _permit: OwnedSemaphorePermit,
    _share: SharePermit,
    _gauge_guard: GaugeGuard,
}

impl ResponseMemory {
    pub(crate) fn new(budget_bytes: usize, gauge: BufferGauge) -> Self {
        let permits = budget_bytes / KIB;
        let budget = Arc::new(Semaphore::new(permits));
        Self { limit: FairLimit::new(&budget, permits), budget, permits, gauge }
    }

    /// The number of permits that a response of `bytes` needs.
    pub(crate) fn permits_for(&self, bytes: usize) -> usize {
        bytes.div_ceil(KIB).min(self.permits)
    }

    /// Reserves memory for a response that is already counted against its caller's `share`.
    ///
    /// # Errors
    /// Returns `overloaded` if the budget is exhausted.
    pub(crate) fn reserve(&self, bytes: usize, share: SharePermit) -> Result<ResponseReservation, Failure> {
        let permit = Arc::clone(&self.budget).try_acquire_many_owned(self.permits_for(bytes) as u32);
        let message = "too many responses are waiting for slow clients; try again later";
        let permit = permit.map_err(|_| Failure::new(ErrorCode::Overloaded, message))?;
        Ok(ResponseReservation { _permit: permit, _share: share, _gauge_guard: self.gauge.hold(bytes) })
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use http::{HeaderMap, HeaderValue, StatusCode};
    use http_body_util::BodyExt;

    use http::Method;

    use super::*;
    use crate::app::App;
    use crate::auth::Authenticated;
    use crate::reply;

    async fn caller(app: &App, token: &'static str) -> Authenticated {
        let token = HeaderValue::from_static(token);
        app.authenticate(&HeaderMap::from_iter([(http::header::AUTHORIZATION, token)])).await.unwrap()
    }

    #[tokio::test]
    async fn unread_responses_are_bounded_per_caller() {
        let app = crate::faults::test_app();
        let (idle, busy) = (caller(&app, "Bearer t").await, caller(&app, "Bearer other").await);
        let page = "x".repeat(3 << 20);
        // Take the whole body and drop the request, as a connection does.
        let respond = async |method: Method, caller: &Authenticated| -> Result<Bytes, Failure> {
            let mut reply = reply::json(StatusCode::OK, &page);
            app.charge_response(caller, &method, &mut reply).await?;
            Ok(reply.into_body().frame().await.unwrap().unwrap().into_data().unwrap())
        };
        let mut waiting = Vec::new();
        let error = loop {
            match respond(Method::GET, &idle).await {
                Ok(bytes) => waiting.push(bytes),
                Err(error) => break error,
            }
        };
        assert_eq!(error.code, ErrorCode::Overloaded);
        assert!(
            waiting.len() * page.len() <= crate::limits::RESPONSE_BUDGET_BYTES && waiting.len() > 8,
            "{}",
            waiting.len()
        );
        assert!(app.buffers.held() >= (waiting.len() * page.len()) as u64);
        app.tenant_cache.insert(busy.token_hash(), hay_common::ids::TenantId::from_random(7));
        assert!(respond(Method::GET, &busy).await.is_ok(), "another tenant is answered");
        assert!(respond(Method::POST, &idle).await.is_ok(), "a completed change is always reported");
        waiting.pop();
        assert!(respond(Method::GET, &idle).await.is_ok(), "a consumed response frees its memory");
        drop(waiting);
        assert_eq!(app.buffers.held(), 0);
    }
}
