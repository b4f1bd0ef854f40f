//! The server-side layer, which every call passes through before its handler.

use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use futures::future::{Either, select};
use hay_common::clock::SharedClock;
use hay_common::error::{ErrorCode, Failure};
use opentelemetry::trace::SpanKind;
use tokio::task::coop::unconstrained;
use tonic::codegen::http::HeaderMap;
use tonic::metadata::MetadataMap;
use tonic::{Extensions, Request, Response, Status};
use tracing::Instrument;

use super::call_metrics::ServerMetrics;
use super::credential::{ClusterKey, Credential, CredentialError, CredentialVerifier};
use super::gate::Verified;
use super::layer::{CallPermit, CallScope, Layer, Payload, check_message_size, deadline_exceeded};
use super::permissions::{Lifetime, lifetime, roles};
use super::sign::{CREDENTIAL_KEY, REQUEST_ID_KEY, timeout};
use super::tls::CertifiedRoles;
use super::traces::{Span, TRACEPARENT, TraceParent, end_call, is_enabled};
use super::{Peer, RequestContext, RequestId, Rpc, to_failure, to_status};
use crate::limits::{RPC_CALLS_MAX, RPC_FILER_CALLS_MAX};

/// Authenticates, authorises, limits, times and traces calls, whether in process or remote.
pub struct Guard {
    verifier: CredentialVerifier,
    clock: SharedClock,
    calls_max: usize,
    filer_calls_max: usize,
    calls: InFlight,
    call_metrics: ServerMetrics,
}

/// Calls in flight, counted per service. One guard may cover several services in a process, and heavy read
/// load must not block heartbeats.
#[derive(Default)]
struct InFlight {
    volume: Arc<AtomicUsize>,
    filer: Arc<AtomicUsize>,
    /// Counted apart, because idle watchers must not keep other calls from the filer.
    long_polls: Arc<AtomicUsize>,
    master: Arc<AtomicUsize>,
    raft: Arc<AtomicUsize>,
}

impl InFlight {
    fn of(&self, rpc: Rpc) -> &Arc<AtomicUsize> {
        match rpc.service() {
            "volume" => &self.volume,
            "filer" if rpc == Rpc::FilerChanges => &self.long_polls,
            "filer" => &self.filer,
            "raft" => &self.raft,
            _ => &self.master,
        }
    }
}

/// The caller's identity and request id.
struct Caller {
    peer: Peer,
    /// Set only for remote calls. In process, the caller's own context is already in scope.
    request_id: Option<RequestId>,
}

/// What the guard reads of a request. Functions that take this are compiled once, and not for each method.
struct RequestHead<'r> {
    metadata: &'r MetadataMap,
    extensions: &'r Extensions,
    size_bytes: usize,
}

impl<'r> RequestHead<'r> {
    fn of<Q: Payload>(request: &'r Request<Q>) -> Self {
        Self {
            metadata: request.metadata(),
            extensions: request.extensions(),
            size_bytes: request.get_ref().size(),
        }
    }
}

/// A call that has passed all checks that precede its handler.
struct AdmittedCall {
    rpc: Rpc,
    caller: Caller,
    permit: CallPermit,
    started: Duration,
    limit: Duration,
    traced: Option<Span>,
}

/// Runs a method, keeps its reply, and returns the reply's size in bytes.
type Handler<'h> = Pin<&'h mut (dyn Future<Output = Result<usize, Status>> + Send)>;

impl Guard {
    /// Creates a guard that accepts credentials signed by `key` and allows [`RPC_CALLS_MAX`] concurrent calls
    /// per service, or [`RPC_FILER_CALLS_MAX`] for a filer.
    pub fn new(key: &ClusterKey, clock: SharedClock) -> Self {
        Self {
            verifier: CredentialVerifier::new(key.cluster(), key.public()),
            clock,
            calls_max: RPC_CALLS_MAX,
            filer_calls_max: RPC_FILER_CALLS_MAX,
            calls: InFlight::default(),
            call_metrics: ServerMetrics::default(),
        }
    }

    /// Overrides the limit on concurrent calls per service.
    pub fn with_calls_max(self, calls_max: usize) -> Self {
        Self { calls_max, filer_calls_max: calls_max, ..self }
    }

    fn identify(&self, request: &RequestHead<'_>) -> Result<Caller, Status> {
        if let Some(peer) = request.extensions.get::<Peer>() {
            return Ok(Caller { peer: *peer, request_id: None });
        }
        let metadata = request.metadata;
        let peer = match request.extensions.get::<Verified>() {
            Some(Verified(peer)) => *peer,
            None => {
                let credential = self.verify_signature(metadata)?;
                self.holder(&credential)?
            }
        };
        let id =
            metadata.get(REQUEST_ID_KEY).and_then(|v| v.to_str().ok()).and_then(|text| text.parse().ok());
        Ok(Caller { peer, request_id: id })
    }

    /// Verifies the credential in a call's headers and returns its holder. On a TLS connection, the holder's
    /// role must be among the `certified` ones. This covers multiplexed calls, which all have the credential of
    /// their stream.
    pub(crate) fn verify(
        &self,
        headers: &HeaderMap,
        certified: Option<CertifiedRoles>,
    ) -> Result<(Peer, Arc<Credential>), Status> {
        let mut metadata = MetadataMap::with_capacity(1);
        if let Some(value) = headers.get(CREDENTIAL_KEY) {
            metadata.as_mut().insert(CREDENTIAL_KEY, value.clone());
        }
        let credential = self.verify_signature(&metadata).inspect_err(|_| count_auth_failure())?;
        let peer = self.holder(&credential)?;
        if certified.is_some_and(|roles| !roles.contains(peer.role)) {
            count_auth_failure();
            return Err(refused(CredentialError::RoleNotCertified(peer.role)));
        }
        Ok((peer, credential))
    }

    /// Returns the holder if `credential` is valid now. This is rechecked for each call on a multiplexed
    /// stream.
    pub(crate) fn holder(&self, credential: &Credential) -> Result<Peer, Status> {
        credential.holder(self.clock.wall_ms()).inspect_err(|_| count_auth_failure()).map_err(refused)
    }

    fn verify_signature(&self, metadata: &MetadataMap) -> Result<Arc<Credential>, Status> {
        let token = metadata.get_bin(CREDENTIAL_KEY).and_then(|value| value.to_bytes().ok());
        let token = token.ok_or_else(|| refused(CredentialError::Missing))?;
        self.verifier.verify_signature(&token).map_err(refused)
    }

    /// Performs all checks that precede the handler, and takes a permit.
    fn admit(&self, rpc: Rpc, request: &RequestHead<'_>) -> Result<(Caller, CallPermit), Status> {
        let caller = self.identify(request)?;
        authorize(rpc, caller.peer)?;
        check_message_size(rpc, request.size_bytes)?;
        let calls_max = if rpc.service() == "filer" { self.filer_calls_max } else { self.calls_max };
        let permit =
            CallPermit::take(self.calls.of(rpc), calls_max).ok_or_else(|| overloaded(rpc, calls_max))?;
        Ok((caller, permit))
    }

    /// Admits a call, or logs and counts its rejection.
    fn begin(&self, rpc: Rpc, request: &RequestHead<'_>) -> Result<AdmittedCall, Status> {
        let started = self.clock.monotonic();
        let (caller, permit) = self.admit(rpc, request).inspect_err(|status| {
            log_failure(rpc, None, status);
            self.record(rpc, started, Some(status));
        })?;
        let limit = timeout(request.metadata, lifetime(rpc).limit());
        Ok(AdmittedCall { rpc, caller, permit, started, limit, traced: begin_span(rpc, request.metadata) })
    }

    /// Runs a call's handler in the caller's context, and returns the scope for its reply.
    async fn serve(&self, call: AdmittedCall, handler: Handler<'_>) -> Result<CallScope, Status> {
        let AdmittedCall { rpc, caller: Caller { peer, request_id }, permit, started, limit, traced } = call;
        // The span is disabled at the default level. It would cost more than many calls do, and each
        // log line already includes the request id.
        let span = tracing::debug_span!("rpc", service = rpc.service(), method = rpc.name(), role = %peer.role, node = %peer.node);
        let context = handler_context(request_id, traced.as_ref());
        // Pinned, so that the wrappers move a pointer instead of the whole future.
        let running = pin!(async {
            run(rpc, limit, handler).await.inspect_err(|status| log_failure(rpc, Some(peer), status))
        });
        let outcome = match context {
            Some(context) => context.scope(running.instrument(span)).await,
            None => running.instrument(span).await,
        };
        end_call(traced, &outcome);
        let elapsed = self.record(rpc, started, outcome.as_ref().err());
        let time_left = match lifetime(rpc) {
            Lifetime::LongLived => None,
            Lifetime::Call | Lifetime::Bulk => Some(limit.saturating_sub(elapsed)),
        };
        outcome.map(|()| CallScope { rpc, permit, time_left })
    }

    /// Updates the metrics for a finished call, and returns its duration.
    fn record(&self, rpc: Rpc, started: Duration, failure: Option<&Status>) -> Duration {
        let elapsed = self.clock.monotonic().saturating_sub(started);
        self.call_metrics.record_reply(rpc, elapsed);
        if let Some(status) = failure {
            self.call_metrics.record_failure(rpc, status);
        }
        elapsed
    }
}

/// Runs a handler for at most `limit`, and checks the size of its reply.
async fn run(rpc: Rpc, limit: Duration, handler: Handler<'_>) -> Result<(), Status> {
    // The timer is created only if the handler has to wait, which a cached read does not. It is unconstrained,
    // so that it fires even if the handler uses up the task's budget on every poll.
    let expired = unconstrained(async { tokio::time::sleep(limit).await });
    match select(handler, pin!(expired)).await {
        Either::Left((reply_bytes, _)) => check_message_size(rpc, reply_bytes?),
        Either::Right(_) => Err(deadline_exceeded(rpc)),
    }
}

fn begin_span(rpc: Rpc, metadata: &MetadataMap) -> Option<Span> {
    if !is_enabled() {
        return None;
    }
    let (kind, parent) = match metadata.get(TRACEPARENT) {
        Some(value) => (SpanKind::Server, TraceParent::parse(value.to_str().ok()?)?),
        None => (SpanKind::Internal, RequestContext::current_trace()?),
    };
    Span::for_call(rpc.service(), rpc.name(), kind, parent)
}

/// Returns `None` if the context that is in scope will do.
fn handler_context(received_id: Option<RequestId>, span: Option<&Span>) -> Option<RequestContext> {
    let id = received_id.or_else(|| span.and_then(|_| super::request_id()))?;
    Some(RequestContext::observed(id, None, span.map(Span::as_parent)))
}

impl Layer for Guard {
    async fn around<Q, R, F, Fut>(
        &self,
        rpc: Rpc,
        mut request: Request<Q>,
        next: F,
    ) -> Result<Response<R>, Status>
    where
        Q: Payload,
        R: Payload,
        F: FnOnce(Request<Q>) -> Fut + Send,
        Fut: Future<Output = Result<Response<R>, Status>> + Send,
    {
        let call = self.begin(rpc, &RequestHead::of(&request))?;
        request.extensions_mut().get_or_insert(call.caller.peer);
        let mut reply = None;
        let scope = {
            let handler = pin!(async {
                let response = next(request).await?;
                Ok(reply.insert(response).get_ref().size())
            });
            self.serve(call, handler).await?
        };
        let Some(reply) = reply else { unreachable!("a handler that succeeds has stored its reply") };
        Ok(reply.map(|payload| payload.attach_scope(scope)))
    }
}

fn authorize(rpc: Rpc, peer: Peer) -> Result<(), Status> {
    if roles(rpc).contains(&peer.role) {
        return Ok(());
    }
    let text = format!("{} {} may not call {}.{}", peer.role, peer.node, rpc.service(), rpc.name());
    Err(to_status(Failure::new(ErrorCode::Forbidden, text)))
}

pub(crate) fn count_auth_failure() {
    metrics::counter!("hay_rpc_auth_failures_total").increment(1);
}

fn refused(error: CredentialError) -> Status {
    to_status(error.into())
}

fn overloaded(rpc: Rpc, max: usize) -> Status {
    let text =
        format!("the {} service has reached its limit of {max} concurrent calls; retry later", rpc.service());
    to_status(Failure::new(ErrorCode::Overloaded, text))
}

/// Logs a failed call, with its caller if known.
fn log_failure(rpc: Rpc, caller: Option<Peer>, status: &Status) {
    let failure = to_failure(status);
    let (service, method, code) = (rpc.service(), rpc.name(), failure.code.as_str());
    // The filer denies users' requests in the normal course, and any client could fill the log with them.
    let is_denial = matches!(failure.code, ErrorCode::Forbidden | ErrorCode::Unauthenticated);
    let is_user_denied = is_denial && caller.is_some() && service == "filer";
    let caller = || caller.map(|peer| tracing::field::display(format!("{} {}", peer.role, peer.node)));
    match failure.code {
        ErrorCode::Internal | ErrorCode::Corrupt => {
            tracing::error!(
                service,
                method,
                caller = caller(),
                code,
                reason = failure.message,
                "internal call failed"
            );
        }
        ErrorCode::CredentialRefused
        | ErrorCode::Unauthenticated
        | ErrorCode::Forbidden
        | ErrorCode::Overloaded
        | ErrorCode::DeadlineExceeded
            if !is_user_denied =>
        {
            tracing::warn!(
                service,
                method,
                caller = caller(),
                code,
                reason = failure.message,
                "internal call rejected"
            );
        }
        _ => {
            tracing::debug!(
                service,
                method,
                caller = caller(),
                code,
                reason = failure.message,
                "internal call failed"
            )
        }
    }
}

#[cfg(test)]
mod tests {
    use hay_common::clock::ManualClock;
    use hay_common::ids::{ClusterId, NodeId};
    use tonic::metadata::MetadataValue;

    use super::*;
    use crate::Role;
    use crate::v1;

    fn request_from<T>(role: Role, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.extensions_mut().insert(Peer { role, node: NodeId::from_random(1) });
        request
    }

    /// Tries every method with every kind of credential, as remote calls present them.
    #[test]
    fn every_method_requires_allowed_role() {
        const ROLES: [Role; 5] = [Role::Master, Role::VolumeServer, Role::Filer, Role::Gateway, Role::Admin];
        let (cluster, now_ms) = (ClusterId::from_random(1), 1_800_000_000_000);
        let key = |cluster, seed| ClusterKey::from_seed(cluster, &[seed; 32]).unwrap();
        let (own, changed, other) = (key(cluster, 1), key(cluster, 2), key(ClusterId::from_random(2), 1));
        let guard = Guard::new(&own, ManualClock::at(now_ms));
        let call = |rpc, credential: Option<&[u8]>| {
            let mut request = Request::new(v1::QueryRequest::default());
            if let Some(bytes) = credential {
                request.metadata_mut().insert_bin(CREDENTIAL_KEY, MetadataValue::from_bytes(bytes));
            }
            guard.admit(rpc, &RequestHead::of(&request)).map(drop).map_err(|status| to_failure(&status).code)
        };
        for role in ROLES {
            let peer = Peer { role, node: NodeId::from_random(1) };
            let good = own.mint(peer, now_ms);
            let bad =
                [changed.mint(peer, now_ms), other.mint(peer, now_ms), own.mint(peer, 1), b"?".to_vec()];
            for rpc in Rpc::ALL {
                let expected = if roles(*rpc).contains(&role) { Ok(()) } else { Err(ErrorCode::Forbidden) };
                assert_eq!(call(*rpc, Some(&good)), expected, "{rpc:?} by a {role}");
                for (at, credential) in bad.iter().enumerate() {
                    let refused = call(*rpc, Some(credential));
                    assert_eq!(
                        refused,
                        Err(ErrorCode::CredentialRefused),
                        "{rpc:?} by a {role}, bad credential {at}"
                    );
                }
                assert_eq!(
                    call(*rpc, None),
                    Err(ErrorCode::CredentialRefused),
                    "{rpc:?} without a credential"
                );
            }
        }
    }

    #[test]
    fn concurrency_limit_is_per_service() {
        let key = ClusterKey::from_seed(ClusterId::from_random(1), &[1; 32]).unwrap();
        let guard = Guard::new(&key, ManualClock::at(1)).with_calls_max(1);
        let read = || request_from(Role::Gateway, v1::ReadBatchRequest::default());
        let volume = guard.admit(Rpc::VolumeReadBatch, &RequestHead::of(&read())).unwrap();
        assert!(guard.admit(Rpc::VolumeReadBatch, &RequestHead::of(&read())).is_err());
        let poll = || request_from(Role::Gateway, v1::QueryRequest::default());
        let _long_poll = guard.admit(Rpc::FilerChanges, &RequestHead::of(&poll())).unwrap();
        assert!(guard.admit(Rpc::FilerChanges, &RequestHead::of(&poll())).is_err());
        let query = request_from(Role::Gateway, v1::QueryRequest::default());
        let filer = guard.admit(Rpc::FilerQuery, &RequestHead::of(&query)).unwrap();
        let lease = request_from(Role::Gateway, v1::LeaseWriteRequest::default());
        let master = guard.admit(Rpc::MasterLeaseWrite, &RequestHead::of(&lease)).unwrap();
        drop((volume, filer, master));
        assert!(guard.admit(Rpc::VolumeReadBatch, &RequestHead::of(&read())).is_ok());
    }
}
