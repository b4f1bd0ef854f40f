//! The client-side layer, which attaches the caller's identity, the request id and the timeout to each call.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use hay_common::clock::SharedClock;
use hay_common::error::{ErrorCode, Failure};
use opentelemetry::trace::SpanKind;
use parking_lot::Mutex;
use tonic::metadata::{Ascii, Binary, MetadataMap, MetadataValue};
use tonic::{Code, Request, Response, Status};

use super::call_metrics::ClientMetrics;
use super::credential::ClusterKey;
use super::layer::{Layer, Payload, check_message_size, deadline_exceeded};
use super::permissions::{Lifetime, lifetime};
use super::protocol::{Protocol, UPGRADE_STEP};
use super::stopwatch::Phase;
use super::tls::{InternalTls, refusal};
use super::traces::{Span, TRACEPARENT, end_call};
use super::transport::{AddressError, Channels};
use super::{Peer, ReadOnly, RequestContext, Role, Rpc, request_id, to_failure, to_status};
use crate::limits::{CREDENTIAL_TTL, RPC_CLIENT_GRACE};

/// Metadata key of the credential.
pub(crate) const CREDENTIAL_KEY: &str = "hay-credential-bin";
/// Metadata key of the request id.
pub(crate) const REQUEST_ID_KEY: &str = "hay-request-id";
/// Metadata key of the caller's timeout.
pub(crate) const TIMEOUT_KEY: &str = "hay-timeout-ms";

/// The layer that attaches the caller's identity to outgoing calls.
pub struct ClientLayer {
    identity: Identity,
    call_metrics: ClientMetrics,
}

enum Identity {
    /// A request extension, which a remote caller cannot forge.
    InProcess(Peer),
    /// A credential in the metadata.
    Remote(Credentials),
}

impl ClientLayer {
    /// Creates a layer for in-process calls as `peer`.
    pub fn in_process(peer: Peer) -> Self {
        Self { identity: Identity::InProcess(peer), call_metrics: ClientMetrics::default() }
    }

    /// Creates a layer for remote calls.
    pub fn remote(credentials: Credentials) -> Self {
        Self { identity: Identity::Remote(credentials), call_metrics: ClientMetrics::default() }
    }
}

/// Sets how long the caller waits for the reply. The default is the method's own limit.
pub fn set_timeout<T>(request: &mut Request<T>, timeout: Duration) {
    let ms = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
    request.metadata_mut().insert(TIMEOUT_KEY, MetadataValue::from(ms));
}

/// Returns the caller's timeout from the metadata, in ms.
pub(crate) fn timeout_ms(metadata: &MetadataMap) -> Option<u64> {
    metadata.get(TIMEOUT_KEY)?.to_str().ok()?.parse().ok()
}

/// Returns the caller's timeout, capped at `limit`.
pub(crate) fn timeout(metadata: &MetadataMap, limit: Duration) -> Duration {
    timeout_ms(metadata).map_or(limit, |ms| Duration::from_millis(ms).min(limit))
}

/// Adds the current task's request id to the metadata, for calls that use their own stream.
pub(crate) fn attach_request_id<T>(mut request: Request<T>) -> Request<T> {
    if let Some(mut id) = request_id().and_then(|id| id.to_string().parse::<MetadataValue<Ascii>>().ok()) {
        // The id is not secret, but marking it sensitive keeps it out of HTTP/2's header compression table.
        // One-off ids would evict the headers that every call repeats, and each new id would be compared with
        // all of them.
        id.set_sensitive(true);
        request.metadata_mut().insert(REQUEST_ID_KEY, id);
    }
    request
}

/// Begins the span of a remote call if the request is sampled, and makes it the parent of the server's.
fn begin_span(rpc: Rpc, metadata: &mut MetadataMap) -> Option<Span> {
    let span = Span::for_call(rpc.service(), rpc.name(), SpanKind::Client, RequestContext::current_trace()?)?;
    metadata.insert(TRACEPARENT, span.as_parent().to_string().parse().ok()?);
    Some(span)
}

impl Layer for ClientLayer {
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
        RequestContext::count_call();
        self.call_metrics.record_call(rpc);
        let _waiting = if rpc.service() == "volume" { Phase::Volumes } else { Phase::Metadata }.enter();
        match &self.identity {
            Identity::InProcess(peer) => {
                request.extensions_mut().insert(*peer);
                next(request).await
            }
            Identity::Remote(credentials) => {
                if credentials.is_read_only {
                    ReadOnly::check(rpc)?;
                }
                // tonic would reset the stream without reporting the size.
                check_message_size(rpc, request.get_ref().size())?;
                let metadata = request.metadata_mut();
                metadata.insert_bin(CREDENTIAL_KEY, credentials.current());
                // The server enforces the deadline. This timeout only ends calls to an unresponsive server.
                let limit = timeout(metadata, lifetime(rpc).limit()) + RPC_CLIENT_GRACE;
                let span = begin_span(rpc, metadata);
                let reply = match tokio::time::timeout(limit, next(request)).await {
                    Ok(reply) => reply.map_err(|status| explain_rejection(rpc, credentials.role(), status)),
                    Err(_) => Err(deadline_exceeded(rpc)),
                };
                end_call(span, &reply);
                reply
            }
        }
    }
}

/// Adds the caller's role and the called service to a credential error, since only the client knows both.
fn explain_rejection(rpc: Rpc, role: Role, status: Status) -> Status {
    if status.code() != Code::Unauthenticated {
        // tonic reports every failed connection as unavailable, and keeps the cause only as a source.
        let mut causes = std::iter::successors(std::error::Error::source(&status), |cause| cause.source());
        return causes.find_map(|cause| refusal(cause.downcast_ref()?)).unwrap_or(status);
    }
    let failure = to_failure(&status);
    if failure.code != ErrorCode::CredentialRefused {
        return status;
    }
    let callee = match rpc.service() {
        "volume" => "the volume server",
        "filer" => "the filer",
        "master" => "the master",
        _ => "another member of the Raft group",
    };
    let protocol = Protocol::stated_in(&status).unwrap_or(Protocol::Unnumbered);
    let text = match protocol {
        Protocol::OWN => format!("{callee} rejected the credential of this {role}: {}", failure.message),
        _ => format!("{callee} has {protocol}, and this {role} has {}; {UPGRADE_STEP}", Protocol::OWN),
    };
    protocol.state_in(to_status(Failure::new(failure.code, text)))
}

impl Lifetime {
    /// Time limit for the call's initial response.
    pub(crate) fn limit(self) -> Duration {
        match self {
            Self::Call | Self::LongLived => hay_common::limits::RPC_TIMEOUT,
            Self::Bulk => hay_common::limits::RPC_BULK_TIMEOUT,
        }
    }
}

/// What a role presents to its peers: a credential on each call, which is renewed before it expires, and a
/// certificate on each connection.
#[derive(Clone)]
pub struct Credentials {
    issuer: Arc<CredentialIssuer>,
    tls: Option<Arc<InternalTls>>,
    is_read_only: bool,
}

struct CredentialIssuer {
    key: Arc<ClusterKey>,
    peer: Peer,
    clock: SharedClock,
    /// The current token and its renewal time in wall-clock ms.
    current: Mutex<Option<(MetadataValue<Binary>, u64)>>,
}

impl Credentials {
    /// Creates credentials for `peer`, signed with the cluster key. They connect without TLS.
    pub fn new(key: Arc<ClusterKey>, peer: Peer, clock: SharedClock) -> Self {
        Self {
            issuer: Arc::new(CredentialIssuer { key, peer, clock, current: Mutex::new(None) }),
            tls: None,
            is_read_only: false,
        }
    }

    /// Makes every client with these credentials refuse the calls that [`ReadOnly`] refuses.
    #[must_use]
    pub fn read_only(self) -> Self {
        Self { is_read_only: true, ..self }
    }

    /// Makes [`Self::channels`] connect through `tls`.
    #[must_use]
    pub fn with_tls(self, tls: Arc<InternalTls>) -> Self {
        Self { tls: Some(tls), ..self }
    }

    /// Creates connections to the process with the role `server` at `address` (`HOST:PORT`). They open on first
    /// use and reconnect after a failure.
    pub fn channels(&self, address: &str, server: Role) -> Result<Channels, AddressError> {
        Channels::with_tls(address, self.tls.clone().map(|tls| (tls, server)))
    }

    pub fn role(&self) -> Role {
        self.issuer.peer.role
    }

    fn current(&self) -> MetadataValue<Binary> {
        let CredentialIssuer { key, peer, clock, current } = &*self.issuer;
        let now_ms = clock.wall_ms();
        let half_ms = CREDENTIAL_TTL.as_millis() as u64 / 2;
        let mut current = current.lock();
        match &*current {
            // The token is also replaced if the clock has jumped back, since it would then be from the
            // future.
            Some((token, renew_ms)) if now_ms < *renew_ms && *renew_ms - now_ms <= half_ms => token.clone(),
            _ => {
                let token = MetadataValue::from_bytes(&key.mint(*peer, now_ms));
                *current = Some((token.clone(), now_ms + half_ms));
                token
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use hay_common::clock::{Clock, ManualClock};
    use hay_common::ids::{ClusterId, NodeId};

    use super::*;
    use crate::credential::{CredentialError, CredentialVerifier};

    #[test]
    fn credential_is_renewed_before_expiry() {
        let key = Arc::new(ClusterKey::from_seed(ClusterId::from_random(1), &[7; 32]).unwrap());
        let peer = Peer { role: Role::Gateway, node: NodeId::from_random(2) };
        let clock = ManualClock::at(1_000_000);
        let credentials = Credentials::new(key.clone(), peer, clock.clone());
        let verifier = CredentialVerifier::new(key.cluster(), key.public());
        let first = credentials.current();
        assert_eq!(first, credentials.current());
        for _ in 0..10 {
            clock.advance(CREDENTIAL_TTL.mul_f64(0.6));
            let token = credentials.current().to_bytes().unwrap();
            assert_eq!(verifier.verify(&token, clock.wall_ms()), Ok(peer));
        }
        assert_ne!(first, credentials.current());
    }

    #[test]
    fn rejection_names_both_sides_and_remedy() {
        let refused = to_status(CredentialError::Forged.into());
        let failure = to_failure(&explain_rejection(Rpc::FilerBegin, Role::Gateway, refused));
        assert_eq!(failure.code, ErrorCode::CredentialRefused);
        for part in ["the filer", "this gateway", "--cluster-key"] {
            assert!(failure.message.contains(part), "{part}: {}", failure.message);
        }
        // A user's authentication error is passed through unchanged.
        let user_error = Failure::new(ErrorCode::Unauthenticated, "the bearer token is unknown");
        let status = explain_rejection(Rpc::FilerBegin, Role::Gateway, to_status(user_error.clone()));
        assert_eq!(to_failure(&status), user_error);
    }

    #[test]
    fn rejection_by_another_protocol_names_both_numbers() {
        // The answer of 0.4.0 to a credential with a protocol number.
        let mut unnumbered = Status::unauthenticated("the cluster credential is malformed");
        unnumbered.metadata_mut().insert(crate::CODE_KEY, MetadataValue::from_static("credential_refused"));
        let newer = Protocol::Number(7).state_in(unnumbered.clone());
        for (refusal, protocol) in [(unnumbered, Protocol::Unnumbered), (newer, Protocol::Number(7))] {
            let status = explain_rejection(Rpc::FilerBegin, Role::Gateway, refusal);
            assert_eq!(Protocol::stated_in(&status), Some(protocol));
            let expected =
                format!("the filer has {protocol}, and this gateway has protocol number 1; stop all");
            assert!(status.message().starts_with(&expected), "{}", status.message());
        }
    }

    #[test]
    fn shorter_timeout_applies() {
        let mut request = Request::new(());
        let limit = Duration::from_secs(10);
        assert_eq!(timeout(request.metadata(), limit), limit);
        set_timeout(&mut request, Duration::from_millis(1500));
        assert_eq!(timeout(request.metadata(), limit), Duration::from_millis(1500));
        set_timeout(&mut request, Duration::from_secs(1500));
        assert_eq!(timeout(request.metadata(), limit), limit);
    }
}
