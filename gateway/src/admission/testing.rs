//! Runs test code as a request of a tenant.

use std::sync::Arc;

use hay_common::ids::TenantId;
use hay_fair::Owner;
use hay_proto::rpc::{RequestContext, RequestId};

use super::{Admission, RequestKind};

pub(crate) fn admission_of(tenant: u128, kind: RequestKind) -> Arc<Admission> {
    let admission = Admission::new(None);
    admission.attribute(Owner::tenant(TenantId::from_random(tenant)), None, kind);
    admission
}

pub(crate) fn in_request<F: Future>(admission: Arc<Admission>, work: F) -> impl Future<Output = F::Output> {
    RequestContext::new(RequestId(1)).with_attachment(admission).scope(work)
}

pub(crate) fn as_tenant<F: Future>(tenant: u128, work: F) -> impl Future<Output = F::Output> {
    in_request(admission_of(tenant, RequestKind::Other), work)
}
