//! Conformance tests of the filer service.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hay_common::error::{ErrorCode, Failure};
use parking_lot::Mutex;
use tonic::{Request, Response, Status};

use super::control::Control;
use super::fixture::{BINDINGS, Binding, Caller, Cluster, fixture};
use super::shared::{CALLS_MAX, ServiceUnderTest, check, request};
use crate::v1::filer_server::Filer;
use crate::v1::{
    BeginReply, BeginRequest, ChangeMembersReply, ChangeMembersRequest, Command, CommitBatchReply,
    CommitBatchRequest, Entry, FilerStatusReply, FilerStatusRequest, OpenSessionsReply, OpenSessionsRequest,
    Outcome, QueryReply, QueryRequest, ResolveBatchReply, ResolveBatchRequest, ResolveItem, Resolved,
};
use crate::{DynFiler, MESSAGE_BYTES_MAX, Role, Rpc, permissions, to_failure};

/// A fake filer that keeps its paths in memory.
#[derive(Default)]
pub struct FakeService {
    control: Control,
    paths: Mutex<BTreeMap<Bytes, Entry>>,
}

impl FakeService {
    /// The fake's action is a path, which it deletes if the command has no sequence number, and otherwise creates.
    fn apply(&self, command: Command) -> Outcome {
        let mut paths = self.paths.lock();
        if command.sequence == 0 {
            return match paths.remove(&command.action) {
                Some(_) => Outcome { removed: 1, ..Outcome::default() },
                None => failed(Failure::new(ErrorCode::NotFound, "not found")),
            };
        }
        let entry = Entry { path: command.action.clone(), ..Entry::default() };
        let created = paths.insert(command.action, entry.clone()).is_none();
        Outcome { entry: Some(entry), created, ..Outcome::default() }
    }
}

fn failed(failure: Failure) -> Outcome {
    Outcome { failure: Some(failure.into()), ..Outcome::default() }
}

#[tonic::async_trait]
impl Filer for FakeService {
    async fn begin(&self, request: Request<BeginRequest>) -> Result<Response<BeginReply>, Status> {
        self.control.enter(&request).await?;
        Ok(Response::new(BeginReply::default()))
    }

    async fn commit_batch(
        &self,
        request: Request<CommitBatchRequest>,
    ) -> Result<Response<CommitBatchReply>, Status> {
        self.control.enter(&request).await?;
        let outcomes = request.into_inner().commands.into_iter().map(|command| self.apply(command)).collect();
        Ok(Response::new(CommitBatchReply { outcomes, ..Default::default() }))
    }

    async fn resolve_batch(
        &self,
        request: Request<ResolveBatchRequest>,
    ) -> Result<Response<ResolveBatchReply>, Status> {
        self.control.enter(&request).await?;
        let paths = self.paths.lock();
        let items = request.into_inner().items.into_iter().map(|item| match paths.get(&item.path) {
            Some(entry) => Resolved { entry: Some(entry.clone()), ..Resolved::default() },
            None => Resolved {
                failure: Some(Failure::new(ErrorCode::NotFound, "not found").into()),
                ..Resolved::default()
            },
        });
        Ok(Response::new(ResolveBatchReply { items: items.collect() }))
    }

    async fn open_sessions(
        &self,
        request: Request<OpenSessionsRequest>,
    ) -> Result<Response<OpenSessionsReply>, Status> {
        self.control.enter(&request).await?;
        Ok(Response::new(OpenSessionsReply { ttl_ms: 1000, ..Default::default() }))
    }

    async fn check_volume(
        &self,
        _: Request<crate::v1::CheckVolumeRequest>,
    ) -> Result<Response<crate::v1::CheckVolumeReply>, Status> {
        Err(Status::unimplemented("not implemented by this fake"))
    }

    async fn check_contents(
        &self,
        _: Request<crate::v1::CheckContentsRequest>,
    ) -> Result<Response<crate::v1::CheckContentsReply>, Status> {
        Err(Status::unimplemented("not implemented by this fake"))
    }

    async fn filer_status(
        &self,
        request: Request<FilerStatusRequest>,
    ) -> Result<Response<FilerStatusReply>, Status> {
        self.control.enter(&request).await?;
        let cluster = self.control.padding().into();
        Ok(Response::new(FilerStatusReply { cluster, ready: true, ..FilerStatusReply::default() }))
    }

    async fn query(&self, request: Request<QueryRequest>) -> Result<Response<QueryReply>, Status> {
        self.control.enter(&request).await?;
        Ok(Response::new(QueryReply::default()))
    }

    async fn changes(&self, request: Request<QueryRequest>) -> Result<Response<QueryReply>, Status> {
        self.control.enter(&request).await?;
        Ok(Response::new(QueryReply::default()))
    }

    async fn perform(&self, request: Request<QueryRequest>) -> Result<Response<QueryReply>, Status> {
        self.control.enter(&request).await?;
        Ok(Response::new(QueryReply::default()))
    }

    async fn query_s3(
        &self,
        request: Request<crate::v1::QueryS3Request>,
    ) -> Result<Response<crate::v1::QueryS3Reply>, Status> {
        self.control.enter(&request).await?;
        Ok(Response::new(crate::v1::QueryS3Reply::default()))
    }

    async fn losses(
        &self,
        request: Request<crate::v1::LossesRequest>,
    ) -> Result<Response<crate::v1::LossesReply>, Status> {
        self.control.enter(&request).await?;
        Ok(Response::new(crate::v1::LossesReply::default()))
    }

    async fn scrub_filers(
        &self,
        _: Request<crate::v1::ScrubMembersRequest>,
    ) -> Result<Response<crate::v1::ScrubMembersReply>, Status> {
        Err(Status::unimplemented("not implemented by this fake"))
    }

    async fn change_filers(
        &self,
        request: Request<ChangeMembersRequest>,
    ) -> Result<Response<ChangeMembersReply>, Status> {
        self.control.enter(&request).await?;
        Ok(Response::new(ChangeMembersReply::default()))
    }
}

fixture!(Fixture, FakeService, DynFiler, RemoteFiler, serve_filer);

impl ServiceUnderTest for Fixture {
    const ALLOWED_ROLE: Role = Role::Admin;
    const DENIED_ROLE: Role = Role::VolumeServer;

    fn control(&self) -> &Control {
        &self.core.control
    }

    fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    async fn ping(&self, caller: Caller, timeout: Option<Duration>) -> Result<(), Status> {
        self.client(caller).filer_status(request(FilerStatusRequest::default(), timeout)).await.map(drop)
    }
}

fn put(path: &str) -> Command {
    Command { action: Bytes::copy_from_slice(path.as_bytes()), sequence: 1, ..Command::default() }
}

fn delete(path: &str) -> Command {
    Command { sequence: 0, ..put(path) }
}

async fn commit(client: &DynFiler, commands: Vec<Command>) -> Result<Vec<Outcome>, Status> {
    let reply = client.commit_batch(Request::new(CommitBatchRequest { commands })).await?;
    Ok(reply.into_inner().outcomes)
}

async fn batches(fixture: &Fixture) {
    let client = fixture.client(Caller::Role(Role::Gateway));
    let outcomes =
        commit(&client, vec![put("a"), put("b"), put("a"), delete("c"), delete("b")]).await.unwrap();
    let created: Vec<_> = outcomes.iter().map(|outcome| outcome.created).collect();
    assert_eq!(created, [true, true, false, false, false]);
    let failures: Vec<_> = outcomes.into_iter().map(|o| o.failure.map(|f| Failure::from(f).code)).collect();
    assert_eq!(failures, [None, None, None, Some(ErrorCode::NotFound), None]);

    let items = ["a", "b"].map(|path| ResolveItem { path: path.into(), ..ResolveItem::default() }).to_vec();
    let reply = client.resolve_batch(Request::new(ResolveBatchRequest { items })).await.unwrap().into_inner();
    assert_eq!(reply.items[0].entry.as_ref().unwrap().path, "a");
    assert_eq!(Failure::from(reply.items[1].failure.clone().unwrap()).code, ErrorCode::NotFound);

    let huge = put(&"x".repeat(MESSAGE_BYTES_MAX));
    assert_eq!(to_failure(&commit(&client, vec![huge]).await.unwrap_err()).code, ErrorCode::TooLarge);
    assert_eq!(fixture.core.paths.lock().len(), 1, "an oversized batch has no effect");
}

/// Methods that act for a principal reject every role except the gateway.
async fn only_gateways_act_for_principals(fixture: &Fixture) {
    for role in [Role::Master, Role::VolumeServer, Role::Filer, Role::Gateway, Role::Admin] {
        let client = fixture.client(Caller::Role(role));
        let answers = [
            client.begin(Request::new(Default::default())).await.err(),
            client.commit_batch(Request::new(Default::default())).await.err(),
            client.resolve_batch(Request::new(Default::default())).await.err(),
            client.changes(Request::new(Default::default())).await.err(),
            client.open_sessions(Request::new(Default::default())).await.err(),
            client.query_s3(Request::new(Default::default())).await.err(),
            client.losses(Request::new(Default::default())).await.err(),
        ];
        for answer in answers {
            let code = answer.map(|status| to_failure(&status).code);
            assert_eq!(code, (role != Role::Gateway).then_some(ErrorCode::Forbidden), "{role:?}");
        }
        // The filer narrows these two for each request.
        let query = client.query(Request::new(Default::default())).await.err();
        let perform = client.perform(Request::new(Default::default())).await.err();
        let expected = (!matches!(role, Role::Gateway | Role::Filer)).then_some(ErrorCode::Forbidden);
        for answer in [query, perform] {
            assert_eq!(answer.map(|status| to_failure(&status).code), expected, "{role:?}");
        }
    }
    assert_eq!(permissions::roles(Rpc::FilerBegin), [Role::Gateway]);
}

/// Runs all checks of the filer service on one binding.
async fn conformance(binding: Binding) {
    let fixture = Arc::new(Fixture::new(binding, CALLS_MAX).await);
    check(fixture.clone()).await;
    batches(&fixture).await;
    only_gateways_act_for_principals(&fixture).await;
}

#[tokio::test]
async fn filer_service_conforms_on_all_bindings() {
    for binding in BINDINGS {
        conformance(binding).await;
    }
}
