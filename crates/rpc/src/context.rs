//! Task-local request context: the request id, its internal calls, its times and its trace.

use std::any::Any;
use std::fmt;
use std::future::Future;
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use hay_common::random::Random;

use super::stopwatch::{Phase, PhaseGuard, Stopwatch};
use super::traces::TraceParent;

tokio::task_local! {
    static CURRENT: RequestContext;
}

/// The id of an external request, shared by all internal calls that it causes. Its text form is 16 hex
/// characters.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct RequestId(pub u64);

impl RequestId {
    pub fn from_random(random: &dyn Random) -> Self {
        Self(random.u64())
    }
}

impl fmt::Display for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Debug for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The text is not 16 hex characters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a request id must be 16 hex characters")]
pub struct ParseRequestIdError;

impl FromStr for RequestId {
    type Err = ParseRequestIdError;

    fn from_str(text: &str) -> Result<Self, ParseRequestIdError> {
        if text.len() != 16 || !text.bytes().all(|b| b.is_ascii_hexdigit()) {
            return Err(ParseRequestIdError);
        }
        u64::from_str_radix(text, 16).map(Self).map_err(|_| ParseRequestIdError)
    }
}

/// A request's id and its count of internal calls. Clones share the count, so another task that works for the
/// same request runs in a clone's [`RequestContext::scope`].
#[derive(Clone)]
pub struct RequestContext {
    id: RequestId,
    shared: Arc<Shared>,
    attachment: Option<Arc<dyn Any + Send + Sync>>,
}

struct Shared {
    calls: AtomicU32,
    stopwatch: Option<Arc<Stopwatch>>,
    /// Set if the request is sampled.
    trace: Option<TraceParent>,
}

impl Phase {
    /// Begins a wait of the current task's request, if that is timed.
    #[must_use]
    pub fn enter(self) -> Option<PhaseGuard> {
        CURRENT.try_with(|context| Some(context.shared.stopwatch.as_ref()?.enter(self))).ok()?
    }
}

impl RequestContext {
    /// Creates a context with a call count of zero.
    pub fn new(id: RequestId) -> Self {
        Self::observed(id, None, None)
    }

    /// Creates the context of a request that is timed or traced.
    pub fn observed(id: RequestId, stopwatch: Option<Arc<Stopwatch>>, trace: Option<TraceParent>) -> Self {
        Self { id, shared: Arc::new(Shared { calls: AtomicU32::new(0), stopwatch, trace }), attachment: None }
    }

    /// The parent for the spans of the current task.
    pub(crate) fn current_trace() -> Option<TraceParent> {
        CURRENT.try_with(|context| context.shared.trace).ok()?
    }

    /// Like [`RequestContext::scope`], for one poll.
    pub fn run<T>(self, work: impl FnOnce() -> T) -> T {
        CURRENT.sync_scope(self, work)
    }

    /// Attaches a service's own state, which lives until the request's last task ends. Calls do not forward it.
    pub fn with_attachment(self, attachment: Arc<dyn Any + Send + Sync>) -> Self {
        Self { attachment: Some(attachment), ..self }
    }

    /// Returns the attachment of the current task's context, if it is a `T`.
    pub fn attachment<T: Any + Send + Sync>() -> Option<Arc<T>> {
        CURRENT.try_with(|context| context.attachment.clone()).ok()??.downcast().ok()
    }

    /// Returns the current task's context, if it has one.
    pub fn current() -> Option<Self> {
        CURRENT.try_with(Clone::clone).ok()
    }

    pub fn id(&self) -> RequestId {
        self.id
    }

    /// Number of internal calls made so far in this request's scope.
    pub fn calls(&self) -> u32 {
        self.shared.calls.load(Ordering::Relaxed)
    }

    /// Runs `future` in this context. Client layers then forward the id and count their calls.
    pub fn scope<F: Future>(self, future: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self, future)
    }

    /// Counts one internal call for the current task's request.
    pub(crate) fn count_call() {
        let _ = CURRENT.try_with(|context| context.shared.calls.fetch_add(1, Ordering::Relaxed));
    }
}

/// Runs `future` as part of the request `id`.
pub fn with_request_id<F: Future>(id: RequestId, future: F) -> impl Future<Output = F::Output> {
    RequestContext::new(id).scope(future)
}

/// Returns the current task's request id. It is also available in handlers, whether the call was in process
/// or remote.
pub fn request_id() -> Option<RequestId> {
    CURRENT.try_with(|context| context.id).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_id_round_trips_as_text() {
        let id = RequestId(0xfe);
        assert_eq!(id.to_string(), "00000000000000fe");
        assert_eq!(id.to_string().parse(), Ok(id));
        for bad in ["", "fe", "00000000000000fg", "+0000000000000fe", "00000000000000fe0"] {
            assert!(bad.parse::<RequestId>().is_err(), "{bad}");
        }
    }

    #[tokio::test]
    async fn tasks_of_one_request_share_call_count() {
        let context = RequestContext::new(RequestId(7));
        let counted = context.clone();
        context
            .clone()
            .scope(async {
                RequestContext::count_call();
                assert_eq!(request_id(), Some(RequestId(7)));
                let inner = RequestContext::current().unwrap();
                tokio::spawn(inner.scope(async { RequestContext::count_call() })).await.unwrap();
            })
            .await;
        assert_eq!(counted.calls(), 2);
        assert_eq!(request_id(), None);
    }
}
