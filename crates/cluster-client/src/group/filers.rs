//! Presents a group of filers as one service.
//!
//! A call on behalf of a principal is tried once, and after a failure the next call goes to another member.
//! Retries are left to the caller, which alone knows what an unanswered command means (see
//! [`crate::FilerClient`]).

mod split;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::future::BoxFuture;
use hay_common::clock::SharedClock;
use hay_common::limits::{RAFT_CHANGE_TIMEOUT, RPC_TIMEOUT};
use hay_common::random::SharedRandom;
use hay_rpc::v1;
use hay_rpc::v1::filer_server::Filer;
use hay_rpc::{AsFollower, Credentials, DynFiler, Role, remote_filer};
use tonic::{Request, Response, Status};

use self::split::check_one_group;
use super::inquiry::probe_reply;
use super::local::{LocalFiler, SuitsFollower};
use super::routing::{RouteKey, Router};
use super::{Group, Members, Reply, request_factory, should_fail_over};

/// Returns a filer service that routes calls to the leader among `members`, or by tenant if they share a
/// database.
pub fn filers(
    members: Members,
    credentials: &Credentials,
    clock: SharedClock,
    random: SharedRandom,
) -> DynFiler {
    filers_with_local(members, None, credentials, clock, random)
}

/// Like [`filers`], but calls `local` directly, and offers it the reads that a follower can answer.
pub fn filers_with_local(
    members: Members,
    local: Option<LocalFiler>,
    credentials: &Credentials,
    clock: SharedClock,
    random: SharedRandom,
) -> DynFiler {
    let make_client = |channels, credentials| -> Arc<dyn Filer> { remote_filer(channels, credentials) };
    let group = members.into_group(credentials.clone(), Role::Filer, make_client, clock, random);
    Arc::new(Filers::new(group, local))
}

struct Filers {
    router: Arc<Router>,
    /// The index of this process's member of the Raft group.
    local_member: Option<usize>,
}

impl Filers {
    fn new(group: Group<dyn Filer>, local: Option<LocalFiler>) -> Self {
        let local_member = local.and_then(|LocalFiler { address, service, is_in_group }| {
            group.call_directly(&address, service).filter(|_| is_in_group)
        });
        Self { router: Router::new(group), local_member }
    }

    /// Offers a marked read to the local filer, unless that is the presumed leader. Returns `None` if the leader must
    /// answer. The outcome says nothing about who leads, so it is not recorded.
    async fn read_locally<Q: Clone + Sync, R>(
        &self,
        request: &Request<Q>,
        call: impl for<'m> FnOnce(&'m (dyn Filer + 'static), Request<Q>) -> BoxFuture<'m, Reply<R>> + Send,
    ) -> Option<Reply<R>> {
        let group = &self.router.group;
        let index = self.local_member.filter(|index| *index != group.current.load(Ordering::Relaxed))?;
        request.extensions().get::<SuitsFollower>()?;
        let member = group.members.load().get(index)?.clone();
        let filer = member.direct.get()?;
        let mut copy = Request::new(request.get_ref().clone());
        copy.extensions_mut().insert(AsFollower);
        let attempt = group.if_admitted(&member.address, call(filer.as_ref(), copy));
        match tokio::time::timeout(group.attempt_timeout, attempt).await.ok()? {
            Err(status) if should_fail_over(&status) => None,
            reply => Some(reply),
        }
    }
}

/// Returns a request's [`RouteKey`]. A call without one may depend on the leader's memory.
macro_rules! route_key {
    ($request:expr) => {
        None
    };
    ($request:expr, caller) => {
        RouteKey::of_caller($request.caller.as_ref())
    };
    ($request:expr, request) => {
        RouteKey::of_caller($request.caller.as_ref().filter(|_| $request.by_tenant))
    };
    ($request:expr, command) => {
        $request.commands.first().and_then(RouteKey::of_command)
    };
    ($request:expr, item) => {
        RouteKey::of_caller($request.items.first().and_then(|item| item.caller.as_ref()))
    };
    ($request:expr, bucket) => {
        RouteKey::of_s3(&$request.token_hash, &$request.query)
    };
}

macro_rules! calls {
    ($($method:ident($request:ident) -> $reply:ident $(by $key:ident)?;)*) => {
        #[tonic::async_trait]
        impl Filer for Filers {
            $(
                async fn $method(
                    &self,
                    request: Request<v1::$request>,
                ) -> Result<Response<v1::$reply>, Status> {
                    if let Some(reply) = self.read_locally(&request, |filer, copy| filer.$method(copy)).await {
                        return reply;
                    }
                    let chosen = self.router.choose(route_key!(request.get_ref() $(, $key)?)).await?;
                    self.router.call(chosen, |filer| filer.$method(request)).await
                }
            )*

            async fn filer_status(
                &self,
                request: Request<v1::FilerStatusRequest>,
            ) -> Result<Response<v1::FilerStatusReply>, Status> {
                let (with_sizes, is_probe) = (request.get_ref().with_sizes, request.get_ref().probe.is_some());
                let (group, next_request) = (&self.router.group, request_factory(request));
                if with_sizes {
                    // Reading the sample may take longer than the default timeout.
                    return group.call_round_within(RPC_TIMEOUT, |filer| filer.filer_status(next_request())).await;
                }
                let finding = group.inquire("filer", |filer| filer.filer_status(next_request()), |status| status.ready);
                if is_probe { probe_reply(finding.await) } else { finding.await.into_reply() }
            }

            // The two consistency checks read a page of data from volumes, so they need more than the default
            // timeout.
            async fn check_volume(
                &self,
                request: Request<v1::CheckVolumeRequest>,
            ) -> Result<Response<v1::CheckVolumeReply>, Status> {
                if request.get_ref().remove {
                    check_one_group(&self.router.group).await?;
                }
                let next_request = request_factory(request);
                self.router.group.call_round_within(RPC_TIMEOUT, |filer| filer.check_volume(next_request())).await
            }

            async fn check_contents(
                &self,
                request: Request<v1::CheckContentsRequest>,
            ) -> Result<Response<v1::CheckContentsReply>, Status> {
                let next_request = request_factory(request);
                self.router.group.call_round_within(RPC_TIMEOUT, |filer| filer.check_contents(next_request())).await
            }

            async fn losses(
                &self,
                request: Request<v1::LossesRequest>,
            ) -> Result<Response<v1::LossesReply>, Status> {
                let next_request = request_factory(request);
                self.router.group.call_round_within(RPC_TIMEOUT, |filer| filer.losses(next_request())).await
            }

            async fn scrub_filers(
                &self,
                request: Request<v1::ScrubMembersRequest>,
            ) -> Result<Response<v1::ScrubMembersReply>, Status> {
                let next_request = request_factory(request);
                self.router.group.call_round_within(RPC_TIMEOUT, |filer| filer.scrub_filers(next_request())).await
            }

            async fn change_filers(
                &self,
                request: Request<v1::ChangeMembersRequest>,
            ) -> Result<Response<v1::ChangeMembersReply>, Status> {
                let next_request = request_factory(request);
                let group = &self.router.group;
                group.call_round_within(RAFT_CHANGE_TIMEOUT, |filer| filer.change_filers(next_request())).await
            }
        }
    };
}

calls! {
    begin(BeginRequest) -> BeginReply by caller;
    commit_batch(CommitBatchRequest) -> CommitBatchReply by command;
    resolve_batch(ResolveBatchRequest) -> ResolveBatchReply by item;
    open_sessions(OpenSessionsRequest) -> OpenSessionsReply;
    query_s3(QueryS3Request) -> QueryS3Reply by bucket;
    query(QueryRequest) -> QueryReply by request;
    changes(QueryRequest) -> QueryReply by request;
    perform(QueryRequest) -> QueryReply by request;
}

#[cfg(test)]
mod tests {
    use std::sync::OnceLock;

    use hay_common::clock::ManualClock;
    use hay_common::error::ErrorCode;
    use hay_common::random::SeededRandom;

    use super::super::{Member, follower_request};
    use super::*;
    use crate::testing::FakeFiler;

    #[tokio::test]
    async fn local_filer_gets_marked_reads_as_a_follower_and_all_calls_as_the_leader() {
        let [leader, over_grpc, direct] = [(); 3].map(|()| FakeFiler::new());
        let member = |name: &str, filer: &Arc<FakeFiler>| Member::new(name.to_owned(), filer.served());
        let members = vec![member("a:1", &leader), member("b:1", &over_grpc)];
        let group = Group::new(members, ManualClock::at(1000), SeededRandom::shared(7));
        let service = Arc::new(OnceLock::new());
        let local = LocalFiler { address: "b:1".to_owned(), service: service.clone(), is_in_group: true };
        let filers = Filers::new(group, Some(local));
        // Returns the number of calls that each filer has received for this one.
        let calls = async |request: Request<v1::ResolveBatchRequest>| {
            let _ = filers.resolve_batch(request).await;
            [&leader, &over_grpc, &direct].map(|filer| filer.calls.swap(0, Ordering::SeqCst))
        };
        let marked = || follower_request(v1::ResolveBatchRequest::default());
        let unmarked = || Request::new(v1::ResolveBatchRequest::default());

        assert_eq!(calls(marked()).await, [1, 0, 0], "the local filer has not started");
        service.get_or_init(|| direct.served());
        assert_eq!(calls(marked()).await, [0, 0, 1]);
        assert_eq!(calls(unmarked()).await, [1, 0, 0]);
        *direct.failure.lock() = Some(ErrorCode::NotLeader);
        assert_eq!(calls(marked()).await, [1, 0, 1], "the follower refuses");

        *direct.failure.lock() = None;
        *leader.failure.lock() = Some(ErrorCode::NotLeader);
        assert_eq!(calls(unmarked()).await, [1, 0, 0]);
        assert_eq!(calls(unmarked()).await, [0, 0, 1], "the local filer leads");
    }
}
