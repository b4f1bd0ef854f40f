//! Asks a group for its state, without trusting the view of a member that is cut off.
//!
//! A member without a leader answers such calls itself, although the others may have one. An *inquiry* therefore
//! asks all members unless the first one serves.

use std::sync::atomic::Ordering;

use futures::stream::{FuturesUnordered, StreamExt};
use hay_rpc::v1;
use hay_rpc::{CODE_KEY, leader_of, to_failure};
use tonic::{Response, Status};

use super::{Call, Group, Reply, should_fail_over, unavailable};
use crate::limits::{INQUIRY_HEDGE_AFTER, INQUIRY_STRAGGLER_WAIT};

/// What a group's members answered.
pub(super) enum Finding<R> {
    /// The reply of a member that serves, or of the leader.
    Answered(Reply<R>),
    /// None of the members that answered knows a leader. Holds one of their replies.
    Leaderless { reply: Reply<R>, is_majority: bool },
    /// The leader does not answer, or no member does.
    Unreachable(Status),
}

impl<R> Finding<R> {
    /// The best reply that there is.
    pub fn into_reply(self) -> Reply<R> {
        match self {
            Self::Answered(reply) | Self::Leaderless { reply, .. } => reply,
            Self::Unreachable(status) => Err(status),
        }
    }
}

/// A member's address and reply.
type Answer<R> = (String, Reply<R>);

impl<S: ?Sized + Send + Sync> Group<S> {
    /// Makes a call that changes nothing. `role` is `master` or `filer`, and `serves` accepts the reply of a member
    /// that leads, or needs no leader.
    pub(super) async fn inquire<R>(
        &self,
        role: &str,
        call: impl Call<S, R>,
        serves: impl Fn(&R) -> bool + Send + Sync,
    ) -> Finding<R> {
        let call = &call;
        let ask = |index: usize| async move {
            let address = self.members.load().get(index).map(|member| member.address.clone());
            (index, address.unwrap_or_default(), self.call_member(index, self.attempt_timeout, call).await)
        };
        let first = self.current.load(Ordering::Relaxed) % self.count().max(1);
        let mut calls = FuturesUnordered::from_iter([ask(first)]);
        let (mut answers, mut asked_count) = (Vec::new(), 0);
        loop {
            let next = match asked_count {
                0 => tokio::time::timeout(INQUIRY_HEDGE_AFTER, calls.next()).await.ok().flatten(),
                _ if is_conclusive(&answers) => {
                    match tokio::time::timeout(INQUIRY_STRAGGLER_WAIT, calls.next()).await {
                        Ok(next) => next,
                        Err(_) => return conclude(role, answers, asked_count),
                    }
                }
                _ => calls.next().await,
            };
            if let Some((index, address, reply)) = next {
                if reply
                    .as_ref()
                    .map_or_else(|status| !should_fail_over(status), |reply| serves(reply.get_ref()))
                {
                    // Serving may have dropped learned members, and moved this one.
                    self.current.store(self.index_of(&address).unwrap_or(index), Ordering::Relaxed);
                    return Finding::Answered(reply);
                }
                answers.push((address, reply));
            }
            // A redirect may have added a member.
            let count = self.count();
            calls.extend((asked_count..count).filter(|index| *index != first).map(&ask));
            asked_count = count;
            if calls.is_empty() {
                return conclude(role, answers, count);
            }
        }
    }
}

/// Whether the member itself produced the reply, and not the connection to it.
fn is_from_member<R>(reply: &Reply<R>) -> bool {
    reply.as_ref().err().is_none_or(|status| status.metadata().contains_key(CODE_KEY))
}

/// Whether a member has answered, and so has every leader that the answers name.
fn is_conclusive<R>(answers: &[Answer<R>]) -> bool {
    let mut leaders = answers.iter().filter_map(|(_, reply)| leader_of(reply.as_ref().err()?));
    answers.iter().any(|(_, reply)| is_from_member(reply))
        && leaders.all(|leader| answers.iter().any(|(address, _)| *address == leader))
}

/// Sums up the answers of a group of `size` members, none of which serves.
fn conclude<R>(role: &str, answers: Vec<Answer<R>>, size: usize) -> Finding<R> {
    let leader = answers.iter().find_map(|(_, reply)| leader_of(reply.as_ref().err()?));
    let (mut answered, failed): (Vec<_>, Vec<_>) =
        answers.into_iter().partition(|(_, reply)| is_from_member(reply));
    let cause =
        |reply: &Reply<R>| reply.as_ref().err().map(|status| to_failure(status).message).unwrap_or_default();
    if let Some(leader) = leader {
        if let Some(position) = answered.iter().position(|(address, _)| *address == leader) {
            return Finding::Answered(answered.swap_remove(position).1);
        }
        let causes = failed.iter().filter(|(address, _)| *address == leader).map(|(_, reply)| cause(reply));
        return Finding::Unreachable(Status::unavailable(format!(
            "cannot reach {role} {leader}, which another {role} follows as its leader ({}); check the network \
             between this machine and that one",
            causes.last().unwrap_or_else(|| "its address is not among the configured ones".to_owned())
        )));
    }
    let is_majority = answered.len() * 2 > size;
    // A status says more than an error.
    if let Some((_, reply)) = answered.into_iter().min_by_key(|(_, reply)| reply.is_err()) {
        return Finding::Leaderless { reply, is_majority };
    }
    let causes: Vec<String> =
        failed.iter().map(|(address, reply)| format!("{address} ({})", cause(reply))).collect();
    Finding::Unreachable(match causes.is_empty() {
        true => unavailable(),
        false => Status::unavailable(format!("cannot reach any {role}: {}", causes.join(", "))),
    })
}

/// The reply to a filer's probe. It is an error unless the caller is known to be no worse off than any other.
pub(super) fn probe_reply(finding: Finding<v1::FilerStatusReply>) -> Reply<v1::FilerStatusReply> {
    match finding {
        Finding::Answered(reply @ Ok(_)) => reply,
        Finding::Leaderless { reply, is_majority: true } => Ok(reply.unwrap_or_else(|status| {
            Response::new(v1::FilerStatusReply {
                not_ready_reason: to_failure(&status).message,
                ..Default::default()
            })
        })),
        Finding::Leaderless { reply, is_majority: false } => {
            let reason = reply.map_or_else(
                |status| to_failure(&status).message,
                |reply| reply.into_inner().not_ready_reason,
            );
            Err(Status::unavailable(format!(
                "cannot reach a majority of the filers, and none that answers serves: {reason}"
            )))
        }
        Finding::Answered(Err(status)) | Finding::Unreachable(status) => Err(status),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use hay_common::clock::ManualClock;
    use hay_common::error::{ErrorCode, Failure};
    use hay_common::random::SeededRandom;
    use hay_rpc::{to_status, with_leader};

    use super::super::Member;
    use super::*;

    /// How a filer answers.
    #[derive(Clone, Copy)]
    enum Filer {
        Serves,
        Leaderless,
        Follows(&'static str),
        HasNoDatabase,
        Refuses,
        Hangs,
    }
    use Filer::{Follows, Hangs, HasNoDatabase, Leaderless, Refuses, Serves};

    async fn answer(filer: Filer) -> Reply<v1::FilerStatusReply> {
        let status = |ready, reason: &str| {
            Ok(Response::new(v1::FilerStatusReply {
                ready,
                not_ready_reason: reason.to_owned(),
                ..Default::default()
            }))
        };
        match filer {
            Serves => status(true, ""),
            Leaderless => status(false, "no leader"),
            Follows(leader) => Err(with_leader(to_status(Failure::new(ErrorCode::NotLeader, "")), leader)),
            HasNoDatabase => Err(to_status(Failure::new(ErrorCode::Unavailable, "no database"))),
            Refuses => Err(Status::unavailable("refused")),
            Hangs => std::future::pending().await,
        }
    }

    /// Probes the filers `f0`, `f1` and `f2`, starting with the first. `Ok` holds the reason why none serves.
    async fn probe(filers: [Filer; 3]) -> Result<String, String> {
        let members =
            filers.iter().enumerate().map(|(n, filer)| Member::new(format!("f{n}"), (*filer).into()));
        let group = Group::new(members.collect(), ManualClock::at(0), SeededRandom::shared(7));
        let group = Group { attempt_timeout: Duration::from_millis(20), ..group };
        let finding =
            group.inquire("filer", |filer: &Filer| Box::pin(answer(*filer)), |reply| reply.ready).await;
        let reply = probe_reply(finding).map_err(|status| status.message().to_owned())?;
        Ok(reply.into_inner().not_ready_reason)
    }

    #[tokio::test]
    async fn member_that_is_cut_off_does_not_hide_the_leader() {
        for first in [Leaderless, Follows("f2"), HasNoDatabase, Refuses, Hangs] {
            assert_eq!(probe([first, Follows("f2"), Serves]).await, Ok(String::new()));
        }
    }

    #[tokio::test]
    async fn unreachable_leader_is_named() {
        for leader in [Refuses, Hangs] {
            let error = probe([Leaderless, Follows("f2"), leader]).await.unwrap_err();
            assert!(
                error.starts_with("cannot reach filer f2, which another filer follows as its leader"),
                "{error}"
            );
        }
        let error = probe([Refuses; 3]).await.unwrap_err();
        assert_eq!(error, "cannot reach any filer: f0 (refused), f1 (refused), f2 (refused)");
    }

    #[tokio::test]
    async fn only_a_majority_proves_an_outage() {
        assert_eq!(probe([Refuses, Leaderless, Leaderless]).await, Ok("no leader".to_owned()));
        assert_eq!(probe([HasNoDatabase; 3]).await, Ok("no database".to_owned()));
        assert_eq!(probe([Follows("f1"), Leaderless, Refuses]).await, Ok("no leader".to_owned()));
        assert!(
            probe([Leaderless, Refuses, Hangs]).await.unwrap_err().starts_with("cannot reach a majority")
        );
    }
}
