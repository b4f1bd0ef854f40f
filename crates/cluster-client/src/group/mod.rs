//! Presents the members of a Raft group as one service. A call goes to the member that answered last, and
//! fails over to the others if that member is down or not the leader. A single server has one member
//! and does not use this.
//!
//! Redirects to a leader outside the configured list are followed and remembered, because the membership may
//! have changed since the process started. For filers that share a database, see `routing`.

mod admission;
mod filers;
mod inquiry;
mod local;
mod masters;
mod routing;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use hay_common::clock::SharedClock;
use hay_common::error::ErrorCode;
use hay_common::limits::{GROUP_ATTEMPT_TIMEOUT, GROUP_CALL_TIMEOUT};
use hay_common::random::SharedRandom;
use hay_common::retry::RetryPolicy;
use hay_rpc::transport::{AddressError, Channels, check_address};
use hay_rpc::{Credentials, Phase, Role, dial, leader_of, to_failure, to_status};
use tonic::{Request, Response, Status};

use self::local::Direct;
use crate::limits::{GROUP_LEARNED_MAX, GROUP_NEWER_WAIT};

pub use admission::Admission;
pub use filers::{filers, filers_with_local};
pub use local::LocalFiler;
pub(crate) use local::follower_request;
pub use masters::masters;

/// Backoff between rounds in which every member failed, as during an election or a sole member's restart.
const ROUND_BACKOFF: RetryPolicy = RetryPolicy {
    attempts_max: u32::MAX,
    initial_delay: Duration::from_millis(20),
    max_delay: Duration::from_millis(500),
};

/// An invalid list of members.
#[derive(Debug, thiserror::Error)]
pub enum GroupError {
    /// The list is empty.
    #[error("the list of addresses is empty")]
    Empty,
    /// An address is malformed.
    #[error(transparent)]
    Address(#[from] AddressError),
}

/// The addresses of a group's members. Never empty.
#[derive(Debug, Clone)]
pub struct Members {
    /// Each address, with its connections if they exist already.
    configured: Vec<(String, Option<Channels>)>,
    /// Whether to connect to leaders outside the list.
    may_dial: bool,
    admission: Option<Arc<dyn Admission>>,
}

impl Members {
    /// Creates members at `addresses` (`HOST:PORT`). Connections open on first use.
    ///
    /// # Errors
    /// See [`GroupError`].
    pub fn from_addresses(addresses: &[String]) -> Result<Self, GroupError> {
        if addresses.is_empty() {
            return Err(GroupError::Empty);
        }
        let member = |address: &String| check_address(address).map(|()| (address.clone(), None));
        let configured = addresses.iter().map(member).collect::<Result<_, AddressError>>()?;
        // A follower is first dialled when the leader's host fails, which may take a name server with it.
        addresses.iter().for_each(|address| dial::add_member(address));
        Ok(Self { configured, may_dial: true, admission: None })
    }

    /// Creates members from existing connections and their addresses. No other address is ever dialled.
    ///
    /// # Errors
    /// Returns `Empty` if `members` is empty.
    pub fn from_channels(members: Vec<(String, Channels)>) -> Result<Self, GroupError> {
        if members.is_empty() {
            Err(GroupError::Empty)
        } else {
            let configured =
                members.into_iter().map(|(address, channels)| (address, Some(channels))).collect();
            Ok(Self { configured, may_dial: false, admission: None })
        }
    }

    /// Calls only the members that `admission` admits.
    #[must_use]
    pub fn admitted_by(self, admission: Arc<dyn Admission>) -> Self {
        Self { admission: Some(admission), ..self }
    }

    /// Builds a group of servers with `role`, using `make_client` to create each member's client from its connections.
    fn into_group<S: ?Sized + Send + Sync>(
        self,
        credentials: Credentials,
        role: Role,
        make_client: impl Fn(Channels, Credentials) -> Arc<S> + Send + Sync + 'static,
        clock: SharedClock,
        random: SharedRandom,
    ) -> Group<S> {
        let Self { configured, may_dial, admission } = self;
        let client = move |address: &str, channels: Option<Channels>| {
            let channels = channels.or_else(|| credentials.channels(address, role).ok())?;
            Some(make_client(channels, credentials.clone()))
        };
        // The configured addresses have been checked, so none is left out.
        let member = |(address, channels): (String, _)| {
            client(&address, channels).map(|service| Member::new(address, service))
        };
        let members = configured.into_iter().filter_map(member).collect();
        let dial = move |address: &str| client(address, None);
        Group {
            dial: may_dial.then(|| Box::new(dial) as Dial<S>),
            admission,
            ..Group::new(members, clock, random)
        }
    }
}

type Reply<R> = Result<Response<R>, Status>;

/// A call to a member that can be repeated.
trait Call<S: ?Sized, R>: for<'m> Fn(&'m S) -> BoxFuture<'m, Reply<R>> + Send + Sync {}

impl<S: ?Sized, R, F: for<'m> Fn(&'m S) -> BoxFuture<'m, Reply<R>> + Send + Sync> Call<S, R> for F {}

/// Returns a function that produces copies of `request`.
fn request_factory<Q: Clone>(request: Request<Q>) -> impl Fn() -> Request<Q> {
    let (metadata, _, message) = request.into_parts();
    move || Request::from_parts(metadata.clone(), Default::default(), message.clone())
}

/// A member's address and client.
struct Member<S: ?Sized> {
    address: String,
    remote: Arc<S>,
    direct: Direct<S>,
    /// The last call to this member failed with `unavailable`.
    is_unresponsive: AtomicBool,
}

impl<S: ?Sized> Member<S> {
    fn new(address: String, remote: Arc<S>) -> Arc<Self> {
        Self::with_direct(address, remote, Direct::default())
    }

    fn with_direct(address: String, remote: Arc<S>, direct: Direct<S>) -> Arc<Self> {
        Arc::new(Self { address, remote, direct, is_unresponsive: AtomicBool::new(false) })
    }

    fn service(&self) -> &S {
        self.direct.get().unwrap_or(&self.remote)
    }

    fn is_unresponsive(&self) -> bool {
        self.is_unresponsive.load(Ordering::Relaxed)
    }
}

/// Creates a client for an address. Returns `None` if the address is malformed.
type Dial<S> = Box<dyn Fn(&str) -> Option<Arc<S>> + Send + Sync>;

/// The members of one group.
struct Group<S: ?Sized> {
    /// The configured members, followed by leaders learned from redirects.
    members: ArcSwap<Vec<Arc<Member<S>>>>,
    /// Number of configured members.
    configured_count: usize,
    dial: Option<Dial<S>>,
    admission: Option<Arc<dyn Admission>>,
    /// Index of the member that answered last. It is only a hint, so any value is valid.
    current: AtomicUsize,
    /// Timeout for one attempt on one member.
    attempt_timeout: Duration,
    clock: SharedClock,
    random: SharedRandom,
}

impl<S: ?Sized + Send + Sync> Group<S> {
    fn new(members: Vec<Arc<Member<S>>>, clock: SharedClock, random: SharedRandom) -> Self {
        let configured_count = members.len();
        let members = ArcSwap::from_pointee(members);
        Self {
            members,
            configured_count,
            dial: None,
            admission: None,
            current: AtomicUsize::new(0),
            attempt_timeout: GROUP_ATTEMPT_TIMEOUT,
            clock,
            random,
        }
    }

    fn count(&self) -> usize {
        self.members.load().len()
    }

    fn index_of(&self, address: &str) -> Option<usize> {
        self.members.load().iter().position(|member| member.address == address)
    }

    /// Makes the calls to the configured member at `address` use `direct` once that is set. Returns its index.
    fn call_directly(&self, address: &str, direct: Direct<S>) -> Option<usize> {
        let index = self.index_of(address)?;
        let mut members = Vec::clone(&self.members.load());
        let member = members.get_mut(index)?;
        *member = Member::with_direct(address.to_owned(), member.remote.clone(), direct);
        self.members.store(Arc::new(members));
        Some(index)
    }

    /// Records the outcome of a call to `member`, at index `index`. `failover_cause` is the error that
    /// requires a failover, if any.
    fn record_outcome(&self, index: usize, member: &Member<S>, failover_cause: Option<&Status>) {
        let is_unresponsive =
            failover_cause.is_some_and(|status| to_failure(status).code == ErrorCode::Unavailable);
        // Write only on a change, because all cores read this flag.
        if member.is_unresponsive() != is_unresponsive {
            member.is_unresponsive.store(is_unresponsive, Ordering::Relaxed);
        }
        match failover_cause {
            Some(status) => self.fail_over(index, status),
            None => self.drop_unresponsive(&member.address),
        }
    }

    /// Fails over from the member at `index`, unless another call already has. Prefers the leader named in
    /// `status` if that is not known to be unresponsive, and otherwise takes the next member.
    fn fail_over(&self, index: usize, status: &Status) {
        let redirect =
            leader_of(status).and_then(|leader| self.index_of(&leader).or_else(|| self.learn(&leader)));
        let is_unresponsive =
            |index: usize| self.members.load().get(index).is_none_or(|member| member.is_unresponsive());
        let redirect = redirect.filter(|redirect| *redirect != index && !is_unresponsive(*redirect));
        let next = redirect.unwrap_or((index + 1) % self.count().max(1));
        let _ = self.current.compare_exchange(index, next, Ordering::Relaxed, Ordering::Relaxed);
    }

    /// Adds a leader that a redirect named but the configured list lacks, and returns its index. It is
    /// remembered until [`GROUP_LEARNED_MAX`] others follow it, or it is unresponsive while another member
    /// leads.
    fn learn(&self, address: &str) -> Option<usize> {
        let dial = self.dial.as_ref()?;
        let learned = Member::new(address.to_owned(), dial(address)?);
        tracing::info!(address, "leader is not among the configured addresses; consider adding it");
        self.members.rcu(|members| {
            let mut members = Vec::clone(members);
            if members.iter().all(|member| member.address != address) {
                if members.len() >= self.configured_count + GROUP_LEARNED_MAX {
                    members.remove(self.configured_count);
                }
                members.push(learned.clone());
            }
            members
        });
        self.index_of(address)
    }

    /// Drops unresponsive members that were learned from redirects, after the member at `address` has served
    /// a call. If one of them leads again, a redirect adds it back.
    fn drop_unresponsive(&self, address: &str) {
        if !self.members.load().iter().skip(self.configured_count).any(|learned| learned.is_unresponsive()) {
            return;
        }
        let is_kept = |(index, member): &(usize, &Arc<Member<S>>)| {
            *index < self.configured_count || !member.is_unresponsive()
        };
        self.members.rcu(|members| {
            let remaining = members.iter().enumerate().filter(is_kept);
            remaining.map(|(_, member)| member.clone()).collect::<Vec<_>>()
        });
        self.current.store(self.index_of(address).unwrap_or(0), Ordering::Relaxed);
    }

    /// Tries the members in rounds until one serves the call, for up to [`GROUP_CALL_TIMEOUT`]. The call must
    /// be idempotent, because a broken connection leaves its outcome unknown.
    async fn call_until_served<R>(&self, call: impl Call<S, R>) -> Reply<R> {
        let started = self.clock.monotonic();
        for round in 1.. {
            let status = match self.call_round(&call).await {
                Err(status) if should_fail_over(&status) => status,
                reply => return reply,
            };
            let pause = ROUND_BACKOFF.pause(round, self.random.as_ref()).unwrap_or(ROUND_BACKOFF.max_delay);
            if self.clock.monotonic().saturating_sub(started) + pause > GROUP_CALL_TIMEOUT {
                return Err(status);
            }
            let _waiting = Phase::Metadata.enter();
            tokio::time::sleep(pause).await;
        }
        Err(unavailable())
    }

    /// Tries each member at most once, until one serves the call. For callers that retry by themselves or
    /// want the current state.
    async fn call_round<R>(&self, call: impl Call<S, R>) -> Reply<R> {
        self.call_round_within(Duration::ZERO, call).await
    }

    /// Like `call_round`, for a call that needs up to `extra_time` in addition to the default timeout.
    async fn call_round_within<R>(&self, extra_time: Duration, call: impl Call<S, R>) -> Reply<R> {
        let (mut last_error, mut tries) = (unavailable(), 0);
        // A leader learned during the round is tried too.
        while tries < self.count() {
            tries += 1;
            match self
                .call_member(self.current.load(Ordering::Relaxed), self.attempt_timeout + extra_time, &call)
                .await
            {
                Err(status) if should_fail_over(&status) => last_error = status,
                reply => return reply,
            }
        }
        Err(last_error)
    }

    /// Makes one attempt, for calls that must not be retried here. After a failure, the next call goes to
    /// another member.
    async fn call_once<R>(
        &self,
        call: impl for<'m> FnOnce(&'m S) -> BoxFuture<'m, Reply<R>> + Send,
    ) -> Reply<R> {
        self.call_member(self.current.load(Ordering::Relaxed), self.attempt_timeout, call).await
    }

    async fn call_member<R>(
        &self,
        index: usize,
        attempt_timeout: Duration,
        call: impl for<'m> FnOnce(&'m S) -> BoxFuture<'m, Reply<R>> + Send,
    ) -> Reply<R> {
        let members = self.members.load_full();
        let index = index % members.len().max(1);
        let member = members.get(index).ok_or_else(unavailable)?;
        let call = self.if_admitted(&member.address, call(member.service()));
        let reply = match members.len() {
            // A sole member gets no failover timeout, since there is no alternative.
            1 => call.await,
            _ => match tokio::time::timeout(attempt_timeout, call).await {
                Ok(reply) => reply,
                Err(_) => Err(Status::unavailable(format!("{} did not reply in time", member.address))),
            },
        };
        self.record_outcome(index, member, reply.as_ref().err().filter(|status| should_fail_over(status)));
        reply
    }

    /// Starts `call` only if the member at `address` is admitted.
    async fn if_admitted<R>(&self, address: &str, call: BoxFuture<'_, Reply<R>>) -> Reply<R> {
        let Some(admission) = &self.admission else { return call.await };
        admission.admit(address).await.map_err(to_status)?;
        call.await.inspect(|_| admission.record_served(address))
    }

    /// Calls all members concurrently, for a call that any member can serve. Returns the reply with the
    /// highest `version` among those that arrive shortly after the first, because a member that has just
    /// restarted may be stale. If all fail, returns the last error.
    async fn call_all<R>(
        &self,
        call: impl Call<S, R>,
        version: impl Fn(&R) -> u64 + Send + Sync,
    ) -> Reply<R> {
        let members = self.members.load_full();
        let mut replies: FuturesUnordered<_> =
            members.iter().map(|member| self.if_admitted(&member.address, call(member.service()))).collect();
        let mut last_error = unavailable();
        let first_good = async {
            while let Some(reply) = replies.next().await {
                match reply {
                    Ok(reply) => return Ok(reply),
                    Err(status) => last_error = status,
                }
            }
            Err(last_error)
        };
        let first = tokio::time::timeout(self.attempt_timeout, first_good).await;
        let mut newest = first.unwrap_or_else(|_| Err(unavailable()))?;
        let others = async {
            while let Some(reply) = replies.next().await {
                if let Ok(reply) = reply
                    && version(reply.get_ref()) > version(newest.get_ref())
                {
                    newest = reply;
                }
            }
        };
        // Some members may never answer.
        let _ = tokio::time::timeout(GROUP_NEWER_WAIT, others).await;
        Ok(newest)
    }
}

fn unavailable() -> Status {
    Status::unavailable("no member of the Raft group could serve the request")
}

/// Whether another member, or the same one later, may succeed. This includes a rejected credential, because a
/// member with a wrong clock rejects all credentials.
fn should_fail_over(status: &Status) -> bool {
    use ErrorCode::{CredentialRefused, NotLeader, Unavailable};
    matches!(to_failure(status).code, NotLeader | Unavailable | CredentialRefused)
}

#[cfg(test)]
mod tests;
