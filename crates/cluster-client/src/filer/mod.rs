//! The client of the filer. Each command applies at most once, however often it is retried.
//!
//! The request and reply types are those of `hay_metadata`, re-exported here.

mod caller_calls;
mod commands;
mod conversion_calls;
mod loss_calls;
mod maintenance;
mod offsite_calls;
mod queries;
mod s3_calls;
mod session;
mod undo_calls;

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use hay_common::clock::SharedClock;
use hay_common::error::{ErrorCode, Failure};
use hay_common::random::SharedRandom;
use hay_common::retry::RetryPolicy;
use hay_metadata::call::{AnyRequest, Method, Request};
use hay_rpc::convert::decode_reply;
use hay_rpc::v1;
use hay_rpc::{DynFiler, Phase};

use crate::group::follower_request;
use crate::grpc::into_reply;
use session::SessionPool;

pub use caller_calls::Signer;
pub use hay_metadata::action::*;
pub use hay_metadata::activity;
pub use hay_metadata::audit::*;
pub use hay_metadata::backups::*;
pub use hay_metadata::buckets;
pub use hay_metadata::call;
pub use hay_metadata::caller::*;
pub use hay_metadata::conversion;
pub use hay_metadata::declarations;
pub use hay_metadata::events;
pub use hay_metadata::feed::*;
pub use hay_metadata::files::*;
pub use hay_metadata::keys::*;
pub use hay_metadata::labels;
pub use hay_metadata::leases;
pub use hay_metadata::lookup::*;
pub use hay_metadata::losses;
pub use hay_metadata::mirror_fences;
pub use hay_metadata::namespaces::*;
pub use hay_metadata::offsite::*;
pub use hay_metadata::permissions::*;
pub use hay_metadata::policies::*;
pub use hay_metadata::presigned::*;
pub use hay_metadata::principals::*;
pub use hay_metadata::requests;
pub use hay_metadata::review;
pub use hay_metadata::s3;
pub use hay_metadata::scope;
pub use hay_metadata::shared_with_me::*;
pub use hay_metadata::shares::*;
pub use hay_metadata::status::*;
pub use hay_metadata::tenants::*;
pub use hay_metadata::undo;
pub use hay_metadata::uploads::*;
pub use hay_metadata::usage::*;
pub use maintenance::{FilerStatus, OrphanRemoval};
pub use session::{Session, Ticket};

/// For the requests that a server sends on its own authority.
pub const NO_CALLER: Caller = Caller::new(s3::ANONYMOUS, None);

/// Retry policy for unanswered calls.
const RETRY: RetryPolicy = RetryPolicy {
    attempts_max: 4,
    initial_delay: Duration::from_millis(20),
    max_delay: Duration::from_millis(500),
};
/// Retry policy for remote filers, which may be restarting: about eight seconds in total.
const REMOTE_RETRY: RetryPolicy = RetryPolicy { attempts_max: 24, ..RETRY };

/// A client of the filer. Cheap to clone.
#[derive(Clone)]
pub struct FilerClient(Arc<Inner>);

struct Inner {
    filer: DynFiler,
    random: SharedRandom,
    sessions: SessionPool,
    /// For commands that wait in the filer for so long that a busy session's window passes them.
    slow_sessions: SessionPool,
    retry: RetryPolicy,
    /// See [`FilerClient::stage_bytes_max`].
    stage_bytes_max: Arc<AtomicU32>,
}

/// Whether `failure` allows an idempotent or read-only call to be resent unchanged.
fn is_unanswered(failure: &Failure) -> bool {
    matches!(failure.code, ErrorCode::Unavailable | ErrorCode::DeadlineExceeded | ErrorCode::NotLeader)
}

impl FilerClient {
    /// Creates a client that retries only briefly.
    pub fn new(filer: DynFiler, clock: SharedClock, random: SharedRandom) -> Self {
        Self::with_retry(filer, clock, random, RETRY)
    }

    /// Creates a client for remote filers, which retries long enough to outlast an election or a restart.
    pub fn remote(filer: DynFiler, clock: SharedClock, random: SharedRandom) -> Self {
        Self::with_retry(filer, clock, random, REMOTE_RETRY)
    }

    fn with_retry(filer: DynFiler, clock: SharedClock, random: SharedRandom, retry: RetryPolicy) -> Self {
        let stage_bytes_max = Arc::<AtomicU32>::default();
        let pool =
            || SessionPool::new(filer.clone(), clock.clone(), random.clone(), retry, stage_bytes_max.clone());
        let (sessions, slow_sessions) = (pool(), pool());
        Self(Arc::new(Inner { filer, random, sessions, slow_sessions, retry, stage_bytes_max }))
    }

    /// Returns a live ingest session. An upload takes one before its first append and uses it for all its
    /// commands, because copies must be committed in the session in which they were appended.
    pub async fn session(&self) -> Result<Arc<Session>, Failure> {
        let _waiting = Phase::Metadata.enter();
        self.0.sessions.session().await
    }

    /// Maximum size of a content that may be staged with its put, as last reported by the filer. 0 if staging
    /// is disabled or the filer has not reported yet.
    pub fn stage_bytes_max(&self) -> u32 {
        self.0.stage_bytes_max.load(Ordering::Relaxed)
    }

    /// Sends a request of [`hay_metadata::call`], and retries it while it goes unanswered.
    pub async fn call<R: Request>(&self, caller: Caller, request: R) -> Result<R::Reply, Failure> {
        decode_reply(&self.call_any(caller, request.into()).await?)
    }

    /// The part of `call` that is compiled only once. It is boxed, so that it does not enlarge its callers' futures.
    fn call_any(&self, caller: Caller, request: AnyRequest) -> BoxFuture<'_, Result<Bytes, Failure>> {
        let method = request.description().method;
        let suits_follower = matches!(request, AnyRequest::ListQuery(_) | AnyRequest::ManifestQuery(_));
        let send = move |message| async move {
            let message =
                if suits_follower { follower_request(message) } else { tonic::Request::new(message) };
            let reply = match method {
                Method::Query => self.0.filer.query(message),
                Method::Changes => self.0.filer.changes(message),
                Method::Perform => self.0.filer.perform(message),
            };
            Ok(into_reply(reply.await)?.reply)
        };
        Box::pin(self.with_retries(v1::QueryRequest::new(caller, &request), send))
    }

    /// Sends `request`, and retries it unchanged while it goes unanswered.
    async fn with_retries<Q, T, F>(&self, request: Q, send: impl Fn(Q) -> F) -> Result<T, Failure>
    where
        Q: Clone,
        F: Future<Output = Result<T, Failure>>,
    {
        match send(request.clone()).await {
            Err(failure) if is_unanswered(&failure) => self.retry(request, send, failure).await,
            result => result,
        }
    }

    async fn retry<Q, T, F>(&self, request: Q, send: impl Fn(Q) -> F, first: Failure) -> Result<T, Failure>
    where
        Q: Clone,
        F: Future<Output = Result<T, Failure>>,
    {
        let _waiting = Phase::Metadata.enter();
        let mut failure = first;
        for attempt in 1.. {
            let Some(pause) = self.0.retry.pause(attempt, self.0.random.as_ref()) else { break };
            tokio::time::sleep(pause).await;
            match send(request.clone()).await {
                Err(next) if is_unanswered(&next) => failure = next,
                // This attempt was rejected, but an earlier unanswered one may have been applied: the filer
                // keeps replies only for a limited time. Report the unknown outcome.
                Err(next) if matches!(next.code, ErrorCode::SequencePassed | ErrorCode::SessionExpired) => {
                    return Err(failure);
                }
                result => return result,
            }
        }
        Err(failure)
    }
}

#[cfg(test)]
mod tests;
