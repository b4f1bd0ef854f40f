//! Several members of one Raft group as one service: a call goes to the member that answered last, and on to the others
//! where it is down or does not lead. Over the direct binding there is one member and none of this is needed.
//!
//! A leader that a member names and that stands in no list of this process is called, too, and remembered: the group may
//! have other members by now than when the process was started.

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

/// Between rounds in which no member could do it: an election is under way, or the only member starts again.
const ROUNDS: RetryPolicy = RetryPolicy {
    attempts_max: u32::MAX,
    pause_first: Duration::from_millis(20),
    pause_max: Duration::from_millis(500),
};

/// A list of members that can't be called.
#[derive(Debug, thiserror::Error)]
pub enum GroupError {
    /// Nobody was named.
    #[error("no address was named")]
    Empty,
    /// One is no address.
    #[error(transparent)]
    Address(#[from] AddressError),
}

/// The members of a group by their addresses: at least one.
#[derive(Debug, Clone)]
pub struct Members {
    listed: Vec<(String, Channels)>,
    /// Whether others may be dialled.
    dials: bool,
}

impl Members {
    /// Those at `addresses` (`HOST:PORT`). Connections are opened by the first call; within a tokio runtime.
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

    /// Those at the other ends of connections that are made already, each with its address, and no others.
    ///
    /// # Errors
    /// `Empty`.
    pub fn over(members: Vec<(String, Channels)>) -> Result<Self, GroupError> {
        if members.is_empty() { Err(GroupError::Empty) } else { Ok(Self { listed: members, dials: false }) }
    }

    /// As a group whose members `serve` at the other ends of their connections.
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

/// A call of a member, made as often as it takes.
trait Call<S: ?Sized, R>: for<'m> Fn(&'m S) -> BoxFuture<'m, Reply<R>> + Send + Sync {}

impl<S: ?Sized, R, F: for<'m> Fn(&'m S) -> BoxFuture<'m, Reply<R>> + Send + Sync> Call<S, R> for F {}

/// The same request as often as it is asked for.
fn repeated<Q: Clone>(request: Request<Q>) -> impl Fn() -> Request<Q> {
    let (metadata, _, message) = request.into_parts();
    move || Request::from_parts(metadata.clone(), Default::default(), message.clone())
}

/// One member and where it is.
struct Member<S: ?Sized> {
    address: String,
    service: Arc<S>,
    /// It did not answer when it was asked last.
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

/// Makes a member of an address. `None` for what is no address.
type Dial<S> = Box<dyn Fn(&str) -> Option<Arc<S>> + Send + Sync>;

/// The members of one group.
struct Group<S: ?Sized> {
    /// Those of the list, and after them leaders that were learned of.
    members: ArcSwap<Vec<Arc<Member<S>>>>,
    listed: usize,
    dial: Option<Dial<S>>,
    /// Which one answered last. A hint: any value is good.
    current: AtomicUsize,
    /// How long one member may say nothing.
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

    /// What a call says of the `member` at `at`, which did it unless it was `of_no_use`.
    fn note(&self, at: usize, member: &Member<S>, of_no_use: Option<&Status>) {
        let is_silent = of_no_use.is_some_and(|status| to_failure(status).code == ErrorCode::Unavailable);
        // Written hardly ever: all cores read it.
        if member.is_silent() != is_silent {
            member.is_silent.store(is_silent, Ordering::Relaxed);
        }
        match of_no_use {
            Some(status) => self.leave(at, status),
            None => self.forget_silent(&member.address),
        }
    }

    /// The member at `at` was of no use. The turn goes to the one that it names as leader, but not to one that did not answer
    /// either; else to the next; unless somebody has moved on already.
    fn leave(&self, at: usize, status: &Status) {
        let named =
            leader_of(status).and_then(|leader| self.place_of(&leader).or_else(|| self.learn(&leader)));
        let is_silent = |at: usize| self.members.load().get(at).is_none_or(|member| member.is_silent());
        let named = named.filter(|named| *named != at && !is_silent(*named));
        let next = named.unwrap_or((at + 1) % self.count().max(1));
        let _ = self.current.compare_exchange(at, next, Ordering::Relaxed, Ordering::Relaxed);
    }

    /// The leader at `address` stands in no list: it has joined since that was written. Its place, for as long as no
    /// [`GROUP_LEARNED_MAX`] others came after it, and it does not fall silent while another one leads.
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

    /// The member at `address` has done a call: those that were learned of and are silent have had their time. Should one of them
    /// lead again, it will be named again.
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

    /// Calls one member after the other until one does it, round after round for [`GROUP_PATIENCE`]. Only for calls that
    /// may be made twice: a connection that breaks does not tell whether the call arrived.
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

    /// Each member once, until one does it: for those who try again themselves, or want to know how it stands now.
    async fn ask_round<R>(&self, call: impl Call<S, R>) -> Reply<R> {
        self.ask_round_within(Duration::ZERO, call).await
    }

    /// The same for a call that takes up to `time`, whoever does it.
    async fn ask_round_within<R>(&self, time: Duration, call: impl Call<S, R>) -> Reply<R> {
        let (mut last, mut tries) = (nobody(), 0);
        // One that is learned of meanwhile has its turn, too.
        while tries < self.count() {
            tries += 1;
            match self.ask_current(self.try_time + time, &call).await {
                Err(status) if is_elsewhere(&status) => last = status,
                reply => return reply,
            }
        }
        Err(last)
    }

    /// One try, for calls that must not be repeated here; where it fails, the next call goes to the next member.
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
            // The only one is waited for: nobody else could do it.
            1 => call.await,
            _ => match tokio::time::timeout(try_time, call).await {
                Ok(reply) => reply,
                Err(_) => Err(Status::unavailable("a member of the group does not answer")),
            },
        };
        self.note(at, member, reply.as_ref().err().filter(|status| is_elsewhere(status)));
        reply
    }

    /// All members at once, for what each of them can do. The newest good answer by `version` of those that come about as soon
    /// as the first, or what the last one said: one that has just come back may know less than the others.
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

/// Whether another member, or the same one a little later, may do what this one did not. The clock of one may be wrong, so
/// that it takes nobody's credential.
fn is_elsewhere(status: &Status) -> bool {
    use ErrorCode::{CredentialRefused, NotLeader, Unavailable};
    matches!(to_failure(status).code, NotLeader | Unavailable | CredentialRefused)
}

#[cfg(test)]
mod tests;
