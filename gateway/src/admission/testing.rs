//! Runs test code as a request of a tenant.

use std::sync::Arc;
use std::time::Duration;

use hay_common::clock::{Clock, SharedClock};
use hay_common::ids::TenantId;
use hay_fair::Owner;
use hay_proto::rpc::{RequestContext, RequestId};

use super::{Admission, RequestKind};

struct RuntimeClock(tokio::time::Instant);

impl Clock for RuntimeClock {
    fn wall_ms(&self) -> u64 {
        self.monotonic().as_millis() as u64
    }

    fn monotonic(&self) -> Duration {
        self.0.elapsed()
    }
}

/// Returns a clock that follows the runtime's timers, which a test can pause.
pub(crate) fn runtime_clock() -> SharedClock {
    Arc::new(RuntimeClock(tokio::time::sleep(Duration::ZERO).deadline()))
}

pub(crate) fn admission_of(tenant: u128, kind: RequestKind) -> Arc<Admission> {
    let admission = Admission::new(None, false, runtime_clock());
    admission.attribute(Owner::tenant(TenantId::from_random(tenant)), None, kind);
    admission
}

pub(crate) fn in_request<F: Future>(admission: Arc<Admission>, work: F) -> impl Future<Output = F::Output> {
    RequestContext::new(RequestId(1)).with_attachment(admission).scope(work)
}

pub(crate) fn as_tenant<F: Future>(tenant: u128, work: F) -> impl Future<Output = F::Output> {
    in_request(admission_of(tenant, RequestKind::Other), work)
}
