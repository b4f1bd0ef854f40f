//! Presents the members of a Raft group as one service. A call goes to the member that answered last, and
//! fails over to the others if that member is down or not the leader. The in-process binding has one member
//! and does not use this.
//!
//! Redirects to a leader outside the configured list are followed and remembered, because the membership may
//! have changed since the process started.

mod filers;
mod masters;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use hay_common::clock::SharedClock;
use hay_common::error::ErrorCode;
use hay_common::limits::{GROUP_PATIENCE, GROUP_TRY};
use hay_common::random::SharedRandom;
use hay_common::retry::RetryPolicy;
use hay_proto::rpc::transport::{AddressError, Channels};
use hay_proto::rpc::{leader_of, to_failure};
use tonic::{Request, Response, Status};

use crate::limits::{GROUP_LEARNED_MAX, GROUP_NEWER_WAIT};

pub use filers::filers;
pub use masters::masters;

/// Backoff between rounds in which every member failed, as during an election or a sole member's restart.
const ROUNDS: RetryPolicy = RetryPolicy {
    attempts_max: u32::MAX,
    pause_first: Duration::from_millis(20),
    pause_max: Duration::from_millis(500),
};

/// An invalid list of members.
#[derive(Debug, thiserror::Error)]
pub enum GroupError {
    /// The list is empty.
    #[error("no address was named")]
    Empty,
    /// An address is malformed.
    #[error(transparent)]
    Address(#[from] AddressError),
}

/// The addresses of a group's members. Never empty.
#[derive(Debug, Clone)]
pub struct Members {
    listed: Vec<(String, Channels)>,
    /// Whether to connect to leaders outside the list.
    dials: bool,
}

impl Members {
    /// Creates members at `addresses` (`HOST:PORT`). Connections open on first use. Requires a tokio runtime.
    ///
    /// # Errors
    /// See [`GroupError`].
    pub fn at(addresses: &[String]) -> Result<Self, GroupError> {
        if addresses.is_empty() {
            return Err(GroupError::Empty);
        }
        let member = |address: &String| Ok((address.clone(), Channels::lazy(address)?));
        let listed = addresses.iter().map(member).collect::<Result<_, AddressError>>()?;
        Ok(Self { listed, dials: true })
    }

    /// Creates members from existing connections and their addresses. No other address is ever dialled.
    ///
    /// # Errors
    /// Returns `Empty` if `members` is empty.
    pub fn over(members: Vec<(String, Channels)>) -> Result<Self, GroupError> {
        if members.is_empty() { Err(GroupError::Empty) } else { Ok(Self { listed: members, dials: false }) }
    }

    /// Builds a group, using `serve` to create each member's client from its connections.
    fn into_group<S: ?Sized + Send + Sync>(
        self,
        serve: impl Fn(Channels) -> Arc<S> + Send + Sync + 'static,
        clock: SharedClock,
        random: SharedRandom,
    ) -> Group<S> {
        let Self { listed, dials } = self;
        let member = |(address, channels)| Member::new(address, serve(channels));
        let members = listed.into_iter().map(member).collect();
        let dial = move |address: &str| Channels::lazy(address).ok().map(&serve);
        Group { dial: dials.then(|| Box::new(dial) as Dial<S>), ..Group::new(members, clock, random) }
    }
}

type Reply<R> = Result<Response<R>, Status>;

/// A call to a member that can be repeated.
trait Call<S: ?Sized, R>: for<'m> Fn(&'m S) -> BoxFuture<'m, Reply<R>> + Send + Sync {}

impl<S: ?Sized, R, F: for<'m> Fn(&'m S) -> BoxFuture<'m, Reply<R>> + Send + Sync> Call<S, R> for F {}

/// Returns a function that produces copies of `request`.
fn repeated<Q: Clone>(request: Request<Q>) -> impl Fn() -> Request<Q> {
    let (metadata, _, message) = request.into_parts();
    move || Request::from_parts(metadata.clone(), Default::default(), message.clone())
}

/// A member's address and client.
struct Member<S: ?Sized> {
    address: String,
    service: Arc<S>,
    /// The last call to this member failed with `unavailable`.
    is_silent: AtomicBool,
}

impl<S: ?Sized> Member<S> {
    fn new(address: String, service: Arc<S>) -> Arc<Self> {
        Arc::new(Self { address, service, is_silent: AtomicBool::new(false) })
    }

    fn is_silent(&self) -> bool {
        self.is_silent.load(Ordering::Relaxed)
    }
}

/// Creates a client for an address. Returns `None` if the address is malformed.
type Dial<S> = Box<dyn Fn(&str) -> Option<Arc<S>> + Send + Sync>;

/// The members of one group.
struct Group<S: ?Sized> {
    /// The configured members, followed by leaders learned from redirects.
    members: ArcSwap<Vec<Arc<Member<S>>>>,
    listed: usize,
    dial: Option<Dial<S>>,
    /// Index of the member that answered last. It is only a hint, so any value is valid.
    current: AtomicUsize,
    /// Timeout for one attempt on one member.
    try_time: Duration,
    clock: SharedClock,
    random: SharedRandom,
}

impl<S: ?Sized + Send + Sync> Group<S> {
    fn new(members: Vec<Arc<Member<S>>>, clock: SharedClock, random: SharedRandom) -> Self {
        let listed = members.len();
        let members = ArcSwap::from_pointee(members);
        Self { members, listed, dial: None, current: AtomicUsize::new(0), try_time: GROUP_TRY, clock, random }
    }

    fn count(&self) -> usize {
        self.members.load().len()
    }

    fn place_of(&self, address: &str) -> Option<usize> {
        self.members.load().iter().position(|member| member.address == address)
    }

    /// Records the outcome of a call to `member`, at index `at`. `of_no_use` is the error that requires a
    /// failover, if any.
    fn note(&self, at: usize, member: &Member<S>, of_no_use: Option<&Status>) {
        let is_silent = of_no_use.is_some_and(|status| to_failure(status).code == ErrorCode::Unavailable);
        // Write only on a change, because all cores read this flag.
        if member.is_silent() != is_silent {
            member.is_silent.store(is_silent, Ordering::Relaxed);
        }
        match of_no_use {
            Some(status) => self.leave(at, status),
            None => self.forget_silent(&member.address),
        }
    }

    /// Fails over from the member at `at`, unless another call already has. Prefers the leader named in
    /// `status` if that is not known to be unresponsive, and otherwise takes the next member.
    fn leave(&self, at: usize, status: &Status) {
        let named =
            leader_of(status).and_then(|leader| self.place_of(&leader).or_else(|| self.learn(&leader)));
        let is_silent = |at: usize| self.members.load().get(at).is_none_or(|member| member.is_silent());
        let named = named.filter(|named| *named != at && !is_silent(*named));
        let next = named.unwrap_or((at + 1) % self.count().max(1));
        let _ = self.current.compare_exchange(at, next, Ordering::Relaxed, Ordering::Relaxed);
    }

    /// Adds a leader that is not in the configured list, and returns its index. It is remembered until
    /// [`GROUP_LEARNED_MAX`] others follow it, or it is unresponsive while another member leads.
    fn learn(&self, address: &str) -> Option<usize> {
        let dial = self.dial.as_ref()?;
        let learned = Member::new(address.to_owned(), dial(address)?);
        tracing::info!(address, "a member that is in no list leads; is it to be put there?");
        self.members.rcu(|members| {
            let mut members = Vec::clone(members);
            if members.iter().all(|member| member.address != address) {
                if members.len() >= self.listed + GROUP_LEARNED_MAX {
                    members.remove(self.listed);
                }
                members.push(learned.clone());
            }
            members
        });
        self.place_of(address)
    }

    /// Drops unresponsive learned members after the member at `address` has served a call. If one of them
    /// leads again, a redirect adds it back.
    fn forget_silent(&self, address: &str) {
        if !self.members.load().iter().skip(self.listed).any(|learned| learned.is_silent()) {
            return;
        }
        let is_kept = |(at, member): &(usize, &Arc<Member<S>>)| *at < self.listed || !member.is_silent();
        self.members.rcu(|members| {
            let kept = members.iter().enumerate().filter(is_kept);
            kept.map(|(_, member)| member.clone()).collect::<Vec<_>>()
        });
        self.current.store(self.place_of(address).unwrap_or(0), Ordering::Relaxed);
    }

    /// Tries the members in rounds until one serves the call, for up to [`GROUP_PATIENCE`]. The call must be
    /// idempotent, because a broken connection leaves its outcome unknown.
    async fn ask<R>(&self, call: impl Call<S, R>) -> Reply<R> {
        let began = self.clock.monotonic();
        for round in 1.. {
            let status = match self.ask_round(&call).await {
                Err(status) if is_elsewhere(&status) => status,
                reply => return reply,
            };
            let pause = ROUNDS.pause(round, self.random.as_ref()).unwrap_or(ROUNDS.pause_max);
            if self.clock.monotonic().saturating_sub(began) + pause > GROUP_PATIENCE {
                return Err(status);
            }
            tokio::time::sleep(pause).await;
        }
        Err(nobody())
    }

    /// Makes one round of attempts until a member serves the call. For callers that retry by themselves or
    /// want the current state.
    async fn ask_round<R>(&self, call: impl Call<S, R>) -> Reply<R> {
        self.ask_round_within(Duration::ZERO, call).await
    }

    /// Like `ask_round`, for a call that needs up to `time` in addition to the usual timeout.
    async fn ask_round_within<R>(&self, time: Duration, call: impl Call<S, R>) -> Reply<R> {
        let (mut last, mut tries) = (nobody(), 0);
        // A leader learned during the round is tried too.
        while tries < self.count() {
            tries += 1;
            match self.ask_current(self.try_time + time, &call).await {
                Err(status) if is_elsewhere(&status) => last = status,
                reply => return reply,
            }
        }
        Err(last)
    }

    /// Makes one attempt, for calls that must not be retried here. After a failure, the next call goes to
    /// another member.
    async fn ask_once<R>(
        &self,
        call: impl for<'m> FnOnce(&'m S) -> BoxFuture<'m, Reply<R>> + Send,
    ) -> Reply<R> {
        self.ask_current(self.try_time, call).await
    }

    async fn ask_current<R>(
        &self,
        try_time: Duration,
        call: impl for<'m> FnOnce(&'m S) -> BoxFuture<'m, Reply<R>> + Send,
    ) -> Reply<R> {
        let members = self.members.load_full();
        let at = self.current.load(Ordering::Relaxed) % members.len().max(1);
        let member = members.get(at).ok_or_else(nobody)?;
        let call = call(member.service.as_ref());
        let reply = match members.len() {
            // A sole member gets no failover timeout, since there is no alternative.
            1 => call.await,
            _ => match tokio::time::timeout(try_time, call).await {
                Ok(reply) => reply,
                Err(_) => Err(Status::unavailable("a member of the group does not answer")),
            },
        };
        self.note(at, member, reply.as_ref().err().filter(|status| is_elsewhere(status)));
        reply
    }

    /// Calls all members concurrently, for a call that any member can serve. Returns the reply with the
    /// highest `version` among those that arrive shortly after the first, because a member that has just
    /// restarted may be stale. If all fail, returns the last error.
    async fn ask_all<R>(&self, call: impl Call<S, R>, version: impl Fn(&R) -> u64 + Send + Sync) -> Reply<R> {
        let members = self.members.load_full();
        let mut asked: FuturesUnordered<_> =
            members.iter().map(|member| call(member.service.as_ref())).collect();
        let mut last = nobody();
        let first_good = async {
            while let Some(reply) = asked.next().await {
                match reply {
                    Ok(reply) => return Ok(reply),
                    Err(status) => last = status,
                }
            }
            Err(last)
        };
        let first = tokio::time::timeout(self.try_time, first_good).await;
        let mut newest = first.unwrap_or_else(|_| Err(nobody()))?;
        let others = async {
            while let Some(reply) = asked.next().await {
                if let Ok(reply) = reply
                    && version(reply.get_ref()) > version(newest.get_ref())
                {
                    newest = reply;
                }
            }
        };
        // Some may never answer.
        let _ = tokio::time::timeout(GROUP_NEWER_WAIT, others).await;
        Ok(newest)
    }
}

fn nobody() -> Status {
    Status::unavailable("no member of the group could do it")
}

/// Whether another member, or the same one later, may succeed. This includes a rejected credential, because a
/// member with a wrong clock rejects all credentials.
fn is_elsewhere(status: &Status) -> bool {
    use ErrorCode::{CredentialRefused, NotLeader, Unavailable};
    matches!(to_failure(status).code, NotLeader | Unavailable | CredentialRefused)
}

#[cfg(test)]
mod tests;
