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
use crate::rpc::{DynFiler, MESSAGE_BYTES_MAX, Role, Rpc, permissions, to_failure};
use crate::v1::command::Op;
use crate::v1::filer_server::Filer;
use crate::v1::{
    BeginReply, BeginRequest, BootstrapReply, BootstrapRequest, ChangeMembersReply, ChangeMembersRequest,
    Command, CommitBatchReply, CommitBatchRequest, Delete, Entry, FilerStatusReply, FilerStatusRequest,
    FindOwnReply, FindOwnRequest, ListKeysReply, ListKeysRequest, ListReply, ListRequest, ListTenantsReply,
    ListTenantsRequest, OpenSessionsReply, OpenSessionsRequest, Outcome, PermissionsReply,
    PermissionsRequest, PutFile, ReadManifestReply, ReadManifestRequest, ResolveBatchReply,
    ResolveBatchRequest, ResolveItem, Resolved, WhoamiReply, WhoamiRequest,
};

/// A fake filer that keeps its paths in memory.
#[derive(Default)]
pub struct FakeService {
    control: Control,
    paths: Mutex<BTreeMap<Bytes, Entry>>,
}

impl FakeService {
    fn apply(&self, command: Command) -> Outcome {
        let mut paths = self.paths.lock();
        match command.op {
            Some(Op::PutFile(put)) => {
                let entry = Entry { path: put.path.clone(), ..Entry::default() };
                let created = paths.insert(put.path, entry.clone()).is_none();
                Outcome { entry: Some(entry), created, ..Outcome::default() }
            }
            Some(Op::Delete(delete)) => match paths.remove(&delete.path) {
                Some(_) => Outcome { removed: 1, ..Outcome::default() },
                None => failed(Failure::new(ErrorCode::NotFound, "not found")),
            },
            _ => failed(Failure::new(ErrorCode::InvalidArgument, "no such command")),
        }
    }
}

fn failed(failure: Failure) -> Outcome {
    Outcome { failure: Some(failure.into()), ..Outcome::default() }
}

#[tonic::async_trait]
impl Filer for FakeService {
    async fn whoami(&self, request: Request<WhoamiRequest>) -> Result<Response<WhoamiReply>, Status> {
        self.control.enter(&request).await?;
        Ok(Response::new(WhoamiReply { tenant_name: "default".into(), ..WhoamiReply::default() }))
    }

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

    async fn read_manifest(
        &self,
        request: Request<ReadManifestRequest>,
    ) -> Result<Response<ReadManifestReply>, Status> {
        self.control.enter(&request).await?;
        Ok(Response::new(ReadManifestReply::default()))
    }

    async fn find_own(&self, request: Request<FindOwnRequest>) -> Result<Response<FindOwnReply>, Status> {
        self.control.enter(&request).await?;
        let owned = vec![false; request.get_ref().hashes.len()];
        Ok(Response::new(FindOwnReply { owned, ..Default::default() }))
    }

    async fn list(&self, request: Request<ListRequest>) -> Result<Response<ListReply>, Status> {
        self.control.enter(&request).await?;
        Ok(Response::new(ListReply { entries: self.paths.lock().values().cloned().collect(), more: false }))
    }

    async fn changes(
        &self,
        request: Request<crate::v1::ChangesRequest>,
    ) -> Result<Response<crate::v1::ChangesReply>, Status> {
        self.control.enter(&request).await?;
        Ok(Response::new(crate::v1::ChangesReply::default()))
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

    async fn backups(
        &self,
        _: Request<crate::v1::BackupsRequest>,
    ) -> Result<Response<crate::v1::BackupsReply>, Status> {
        Err(Status::unimplemented("not implemented by this fake"))
    }

    async fn read_backup(
        &self,
        _: Request<crate::v1::ReadBackupRequest>,
    ) -> Result<Response<crate::v1::ReadBackupReply>, Status> {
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

    async fn list_tenants(
        &self,
        request: Request<ListTenantsRequest>,
    ) -> Result<Response<ListTenantsReply>, Status> {
        self.control.enter(&request).await?;
        Ok(Response::new(ListTenantsReply::default()))
    }

    async fn audit(
        &self,
        request: Request<crate::v1::AuditRequest>,
    ) -> Result<Response<crate::v1::AuditReply>, Status> {
        self.control.enter(&request).await?;
        Ok(Response::new(crate::v1::AuditReply::default()))
    }

    async fn list_shares(
        &self,
        request: Request<crate::v1::ListSharesRequest>,
    ) -> Result<Response<crate::v1::ListSharesReply>, Status> {
        self.control.enter(&request).await?;
        Ok(Response::new(crate::v1::ListSharesReply::default()))
    }

    async fn uploads(
        &self,
        request: Request<crate::v1::UploadsRequest>,
    ) -> Result<Response<crate::v1::UploadsReply>, Status> {
        self.control.enter(&request).await?;
        Ok(Response::new(crate::v1::UploadsReply::default()))
    }

    async fn usage(
        &self,
        request: Request<crate::v1::UsageRequest>,
    ) -> Result<Response<crate::v1::UsageReply>, Status> {
        self.control.enter(&request).await?;
        Ok(Response::new(crate::v1::UsageReply::default()))
    }

    async fn encryption(
        &self,
        request: Request<crate::v1::EncryptionRequest>,
    ) -> Result<Response<crate::v1::EncryptionReply>, Status> {
        self.control.enter(&request).await?;
        Ok(Response::new(crate::v1::EncryptionReply::default()))
    }

    async fn query(
        &self,
        request: Request<crate::v1::QueryRequest>,
    ) -> Result<Response<crate::v1::QueryReply>, Status> {
        self.control.enter(&request).await?;
        Ok(Response::new(crate::v1::QueryReply::default()))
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

    async fn keep_keys(
        &self,
        request: Request<crate::v1::KeyMaintenanceRequest>,
    ) -> Result<Response<crate::v1::KeyMaintenanceReply>, Status> {
        self.control.enter(&request).await?;
        Ok(Response::new(crate::v1::KeyMaintenanceReply::default()))
    }

    async fn list_keys(&self, request: Request<ListKeysRequest>) -> Result<Response<ListKeysReply>, Status> {
        self.control.enter(&request).await?;
        Ok(Response::new(ListKeysReply::default()))
    }

    async fn list_people(
        &self,
        request: Request<crate::v1::ListPrincipalsRequest>,
    ) -> Result<Response<crate::v1::ListPrincipalsReply>, Status> {
        self.control.enter(&request).await?;
        Ok(Response::new(crate::v1::ListPrincipalsReply::default()))
    }

    async fn permissions(
        &self,
        request: Request<PermissionsRequest>,
    ) -> Result<Response<PermissionsReply>, Status> {
        self.control.enter(&request).await?;
        Ok(Response::new(PermissionsReply::default()))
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

    async fn bootstrap(
        &self,
        request: Request<BootstrapRequest>,
    ) -> Result<Response<BootstrapReply>, Status> {
        self.control.enter(&request).await?;
        Ok(Response::new(BootstrapReply { is_administrator: true }))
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
    let put = PutFile { path: Bytes::copy_from_slice(path.as_bytes()), ..PutFile::default() };
    Command { op: Some(Op::PutFile(put)), ..Command::default() }
}

fn delete(path: &'static str) -> Command {
    let delete = Delete { path: path.into(), ..Delete::default() };
    Command { op: Some(Op::Delete(delete)), ..Command::default() }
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
            client.whoami(Request::new(Default::default())).await.err(),
            client.begin(Request::new(Default::default())).await.err(),
            client.commit_batch(Request::new(Default::default())).await.err(),
            client.resolve_batch(Request::new(Default::default())).await.err(),
            client.read_manifest(Request::new(Default::default())).await.err(),
            client.find_own(Request::new(Default::default())).await.err(),
            client.list(Request::new(Default::default())).await.err(),
            client.changes(Request::new(Default::default())).await.err(),
            client.open_sessions(Request::new(Default::default())).await.err(),
            client.list_tenants(Request::new(Default::default())).await.err(),
            client.list_keys(Request::new(Default::default())).await.err(),
            client.list_people(Request::new(Default::default())).await.err(),
            client.audit(Request::new(Default::default())).await.err(),
            client.permissions(Request::new(Default::default())).await.err(),
            client.list_shares(Request::new(Default::default())).await.err(),
            client.usage(Request::new(Default::default())).await.err(),
            client.encryption(Request::new(Default::default())).await.err(),
            client.query_s3(Request::new(Default::default())).await.err(),
            client.losses(Request::new(Default::default())).await.err(),
            client.keep_keys(Request::new(Default::default())).await.err(),
            client.uploads(Request::new(Default::default())).await.err(),
        ];
        for answer in answers {
            let code = answer.map(|status| to_failure(&status).code);
            assert_eq!(code, (role != Role::Gateway).then_some(ErrorCode::Forbidden), "{role:?}");
        }
        // A stopping filer asks for a last recovery point.
        let answer = client.query(Request::new(Default::default())).await.err();
        let expected = (!matches!(role, Role::Gateway | Role::Filer)).then_some(ErrorCode::Forbidden);
        assert_eq!(answer.map(|status| to_failure(&status).code), expected, "{role:?}");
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
