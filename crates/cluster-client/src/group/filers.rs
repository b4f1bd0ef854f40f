//! Presents a group of filers as one service.
//!
//! A call on behalf of a principal is tried once, and after a failure the next call goes to another member.
//! Retries are left to the caller, which alone knows what an unanswered command means (see
//! [`crate::FilerClient`]).

mod split;

use std::sync::Arc;

use hay_common::clock::SharedClock;
use hay_common::limits::{RAFT_CHANGE_TIMEOUT, RPC_TIMEOUT};
use hay_common::random::SharedRandom;
use hay_rpc::v1;
use hay_rpc::v1::filer_server::Filer;
use hay_rpc::{Credentials, DynFiler, Role, remote_filer};
use tonic::{Request, Response, Status};

use self::split::check_one_group;
use super::inquiry::probe_reply;
use super::routing::{RouteKey, Router};
use super::{Members, request_factory};

/// Returns a filer service that routes calls to the leader among `members`, or by tenant if they share a
/// database.
pub fn filers(
    members: Members,
    credentials: &Credentials,
    clock: SharedClock,
    random: SharedRandom,
) -> DynFiler {
    let make_client = |channels, credentials| -> Arc<dyn Filer> { remote_filer(channels, credentials) };
    Arc::new(Filers(Router::new(members.into_group(
        credentials.clone(),
        Role::Filer,
        make_client,
        clock,
        random,
    ))))
}

struct Filers(Arc<Router>);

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
                    let chosen = self.0.choose(route_key!(request.get_ref() $(, $key)?)).await?;
                    self.0.call(chosen, |filer| filer.$method(request)).await
                }
            )*

            async fn filer_status(
                &self,
                request: Request<v1::FilerStatusRequest>,
            ) -> Result<Response<v1::FilerStatusReply>, Status> {
                let (with_sizes, is_probe) = (request.get_ref().with_sizes, request.get_ref().probe.is_some());
                let (group, next_request) = (&self.0.group, request_factory(request));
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
                    check_one_group(&self.0.group).await?;
                }
                let next_request = request_factory(request);
                self.0.group.call_round_within(RPC_TIMEOUT, |filer| filer.check_volume(next_request())).await
            }

            async fn check_contents(
                &self,
                request: Request<v1::CheckContentsRequest>,
            ) -> Result<Response<v1::CheckContentsReply>, Status> {
                let next_request = request_factory(request);
                self.0.group.call_round_within(RPC_TIMEOUT, |filer| filer.check_contents(next_request())).await
            }

            async fn losses(
                &self,
                request: Request<v1::LossesRequest>,
            ) -> Result<Response<v1::LossesReply>, Status> {
                let next_request = request_factory(request);
                self.0.group.call_round_within(RPC_TIMEOUT, |filer| filer.losses(next_request())).await
            }

            async fn scrub_filers(
                &self,
                request: Request<v1::ScrubMembersRequest>,
            ) -> Result<Response<v1::ScrubMembersReply>, Status> {
                let next_request = request_factory(request);
                self.0.group.call_round_within(RPC_TIMEOUT, |filer| filer.scrub_filers(next_request())).await
            }

            async fn change_filers(
                &self,
                request: Request<v1::ChangeMembersRequest>,
            ) -> Result<Response<v1::ChangeMembersReply>, Status> {
                let next_request = request_factory(request);
                let group = &self.0.group;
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
