//! Checks common to all services: authorisation, deadlines and limits.
//!
//! They call one unary method of each service, its "ping", which the test service answers as its [`Control`]
//! specifies.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::ClusterId;
use tonic::{Request, Status};

use super::control::{Control, until};
use super::fixture::{Caller, Cluster, NOW_MS};
use crate::credential::ClusterKey;
use crate::limits::{CLOCK_SKEW_MAX, CREDENTIAL_TTL};
use crate::{MESSAGE_BYTES_MAX, RequestContext, RequestId, Role, set_timeout, to_failure};

/// A service under test.
pub trait ServiceUnderTest: Send + Sync + 'static {
    /// A role that may send the ping.
    const ALLOWED_ROLE: Role;
    /// A role that may not send the ping.
    const DENIED_ROLE: Role;

    fn control(&self) -> &Control;
    fn cluster(&self) -> &Cluster;
    /// Sends the ping as `caller`, with an optional timeout.
    fn ping(
        &self,
        caller: Caller,
        timeout: Option<Duration>,
    ) -> impl Future<Output = Result<(), Status>> + Send;
}

pub fn request<T>(message: T, timeout: Option<Duration>) -> Request<T> {
    let mut request = Request::new(message);
    if let Some(timeout) = timeout {
        set_timeout(&mut request, timeout);
    }
    request
}

#[track_caller]
fn code(result: Result<(), Status>) -> ErrorCode {
    to_failure(&result.unwrap_err()).code
}

/// The guard's concurrency limit, as the shared checks expect it.
pub const CALLS_MAX: usize = 8;

pub async fn check<S: ServiceUnderTest>(subject: Arc<S>) {
    authenticates(&*subject).await;
    identifies_caller(&*subject).await;
    propagates_failures(&*subject).await;
    enforces_deadlines(&*subject).await;
    refuses_oversized_replies(&*subject).await;
    refuses_overload(subject).await;
}

async fn authenticates<S: ServiceUnderTest>(subject: &S) {
    let key = &subject.cluster().key;
    let peer = Cluster::peer(S::ALLOWED_ROLE);
    let handler_calls = || subject.control().entered.load(Ordering::SeqCst);
    let before = handler_calls();
    assert_eq!(code(subject.ping(Caller::Role(S::DENIED_ROLE), None).await), ErrorCode::Forbidden);
    assert_eq!(code(subject.ping(Caller::Anonymous, None).await), ErrorCode::CredentialRefused);
    let skew_ms = CLOCK_SKEW_MAX.as_millis() as u64;
    let valid_ms = CREDENTIAL_TTL.as_millis() as u64 + skew_ms;
    let mut changed = key.mint(peer, NOW_MS);
    // Byte 3 is the role.
    changed[3] ^= 6;
    let other_key = ClusterKey::from_seed(key.cluster(), &[2; 32]).unwrap();
    let other_cluster = ClusterKey::from_seed(ClusterId::from_random(9), &[1; 32]).unwrap();
    for (reason, token) in [
        ("expired", key.mint(peer, NOW_MS - valid_ms)),
        ("from the future", key.mint(peer, NOW_MS + skew_ms + 1)),
        ("tampered role", changed),
        ("another key", other_key.mint(peer, NOW_MS)),
        ("another cluster", other_cluster.mint(peer, NOW_MS)),
        ("no protocol number", [&[1], &key.mint(peer, NOW_MS)[3..]].concat()),
        ("not a credential", b"hello".to_vec()),
    ] {
        let refused = code(subject.ping(Caller::Token(token), None).await);
        assert_eq!(refused, ErrorCode::CredentialRefused, "{reason}");
    }
    let denied = key.mint(Cluster::peer(S::DENIED_ROLE), NOW_MS);
    assert_eq!(code(subject.ping(Caller::Token(denied), None).await), ErrorCode::Forbidden);
    assert_eq!(handler_calls(), before, "no handler ran for any of these");

    subject.ping(Caller::Role(S::ALLOWED_ROLE), None).await.unwrap();
    subject.ping(Caller::Token(key.mint(peer, NOW_MS)), None).await.unwrap();
    assert_eq!(handler_calls(), before + 2);
}

async fn identifies_caller<S: ServiceUnderTest>(subject: &S) {
    let context = RequestContext::new(RequestId(0xabc));
    let ping = subject.ping(Caller::Role(S::ALLOWED_ROLE), None);
    context.clone().scope(ping).await.unwrap();
    let seen = subject.control().seen.lock().unwrap();
    assert_eq!(seen, (Cluster::peer(S::ALLOWED_ROLE), Some(RequestId(0xabc))));
    assert_eq!(context.calls(), 1);
}

async fn propagates_failures<S: ServiceUnderTest>(subject: &S) {
    for code in
        [ErrorCode::StaleEpoch, ErrorCode::PreconditionFailed, ErrorCode::StorageFull, ErrorCode::Internal]
    {
        let failure = Failure::new(code, "volume 7: “non-ASCII” message");
        *subject.control().failure.lock() = Some(failure.clone());
        let status = subject.ping(Caller::Role(S::ALLOWED_ROLE), None).await.unwrap_err();
        assert_eq!(to_failure(&status), failure);
    }
}

async fn enforces_deadlines<S: ServiceUnderTest>(subject: &S) {
    subject.control().hang();
    let short = Some(Duration::from_millis(50));
    assert_eq!(code(subject.ping(Caller::Role(S::ALLOWED_ROLE), short).await), ErrorCode::DeadlineExceeded);
    subject.control().release();
    subject.ping(Caller::Role(S::ALLOWED_ROLE), None).await.unwrap();
}

async fn refuses_oversized_replies<S: ServiceUnderTest>(subject: &S) {
    let bytes = &subject.control().reply_bytes;
    bytes.store(MESSAGE_BYTES_MAX - 1024, Ordering::SeqCst);
    subject.ping(Caller::Role(S::ALLOWED_ROLE), None).await.unwrap();
    bytes.store(MESSAGE_BYTES_MAX + 1, Ordering::SeqCst);
    assert_eq!(code(subject.ping(Caller::Role(S::ALLOWED_ROLE), None).await), ErrorCode::TooLarge);
    bytes.store(0, Ordering::SeqCst);
}

async fn refuses_overload<S: ServiceUnderTest>(subject: Arc<S>) {
    let before = subject.control().entered.load(Ordering::SeqCst);
    subject.control().hang();
    let hanging: Vec<_> = (0..CALLS_MAX)
        .map(|_| {
            let subject = subject.clone();
            tokio::spawn(async move { subject.ping(Caller::Role(S::ALLOWED_ROLE), None).await })
        })
        .collect();
    until("the calls in flight", async || {
        subject.control().entered.load(Ordering::SeqCst) == before + CALLS_MAX
    })
    .await;
    assert_eq!(code(subject.ping(Caller::Role(S::ALLOWED_ROLE), None).await), ErrorCode::Overloaded);
    // An unauthorised caller learns nothing about the load.
    assert_eq!(code(subject.ping(Caller::Role(S::DENIED_ROLE), None).await), ErrorCode::Forbidden);
    subject.control().release();
    for call in hanging {
        call.await.unwrap().unwrap();
    }
    // All permits were released, including those of rejected calls.
    for _ in 0..CALLS_MAX * 3 {
        subject.ping(Caller::Role(S::ALLOWED_ROLE), None).await.unwrap();
    }
}
