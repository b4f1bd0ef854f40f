use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, AtomicUsize, Ordering};

use bytes::Bytes;
use hay_common::clock::ManualClock;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{PrincipalId, TenantId};
use hay_common::model::Principal;
use hay_metadata::action::Action;
use hay_metadata::call::AnyRequest;
use hay_metadata::caller::Whoami;
use hay_metadata::files::PutStaged;
use hay_metadata::lookup::{OwnedContents, Page};
use hay_rpc::convert::{WireId, decode_request, encode_named, from_postcard};
use hay_rpc::v1::filer_server::Filer;
use hay_rpc::v1::{
    BeginReply, BeginRequest, ChangeMembersReply, ChangeMembersRequest, Command, CommitBatchReply,
    CommitBatchRequest, Entry, EntryKind, FilerStatusReply, FilerStatusRequest, OpenSessionsReply,
    OpenSessionsRequest, Outcome, QueryReply, QueryRequest, ResolveBatchReply, ResolveBatchRequest,
};
use hay_rpc::{DynFiler, direct_filer, to_status};
use parking_lot::Mutex;
use tonic::{Request, Response, Status};

/// A fault to inject into a commit.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Fault {
    /// The command is applied, but its reply is lost.
    ReplyLost,
    /// The request is lost.
    Lost,
    /// The command is rejected with this code.
    Refused(ErrorCode),
}

/// A fake filer that applies each command once per session and sequence number.
pub(crate) struct FakeFiler {
    pub ttl_ms: AtomicU64,
    pub sessions: Mutex<HashSet<Bytes>>,
    /// Number of `open_sessions` calls that succeeded.
    pub session_opens: AtomicUsize,
    outcomes: Mutex<HashMap<(Bytes, u64), Outcome>>,
    /// The paths of the applied commands, in order.
    pub applied: Mutex<Vec<Bytes>>,
    /// Faults for the next commits, in order.
    pub faults: Mutex<VecDeque<Fault>>,
    /// The error that all calls other than commits return.
    pub failure: Mutex<Option<ErrorCode>>,
    pub calls: AtomicUsize,
    pub stage_bytes_max: AtomicU32,
}

impl FakeFiler {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            ttl_ms: AtomicU64::new(60_000),
            sessions: Mutex::default(),
            session_opens: AtomicUsize::new(0),
            outcomes: Mutex::default(),
            applied: Mutex::default(),
            faults: Mutex::default(),
            failure: Mutex::default(),
            calls: AtomicUsize::new(0),
            stage_bytes_max: AtomicU32::new(0),
        })
    }

    pub(crate) fn served(self: &Arc<Self>) -> DynFiler {
        direct_filer(self.clone(), super::guard(ManualClock::at(1)), super::gateway())
    }

    fn record_call(&self) -> Result<(), Status> {
        self.calls.fetch_add(1, Ordering::SeqCst);
        self.failure.lock().map_or(Ok(()), |code| Err(to_status(Failure::new(code, "injected failure"))))
    }

    fn answer(&self, message: &QueryRequest) -> Result<Response<QueryReply>, Status> {
        self.record_call()?;
        let reply = match decode_request(&message.request).unwrap() {
            AnyRequest::Identify(_) => {
                let (id, tenant) = (PrincipalId::from_random(2), TenantId::from_random(2));
                let principal = Principal { id, tenant, administrator: true };
                encode_named(&Whoami {
                    principal,
                    tenant_name: "default".into(),
                    user: None,
                    is_manager: false,
                    is_provisioner: false,
                    access: None,
                })
            }
            AnyRequest::OwnedQuery(_) => encode_named(&OwnedContents {
                owned: vec![true],
                required_encryption: None,
                required_secrets: Vec::new(),
                copies: Vec::new(),
            }),
            AnyRequest::ListQuery(query) => {
                assert_eq!(query.after, "b");
                encode_named(&Page { entries: Vec::new(), more: true })
            }
            _ => return Err(Status::unimplemented("not implemented by this fake")),
        };
        Ok(Response::new(QueryReply { reply }))
    }

    fn apply(&self, command: Command) -> Outcome {
        if !self.sessions.lock().contains(&command.session) {
            return failed(ErrorCode::SessionExpired);
        }
        let name = (command.session.clone(), command.sequence);
        if let Some(stored) = self.outcomes.lock().get(&name) {
            return stored.clone();
        }
        let path: Bytes = match from_postcard("action", &command.action).unwrap() {
            Action::ReportDamaged { hash, copy } => [hash.to_wire(), copy.to_wire()].concat().into(),
            Action::PutFile(file) | Action::PutStaged(PutStaged { file, .. }) => file.path.into(),
            Action::Delete(delete) => delete.path.into(),
            _ => Bytes::new(),
        };
        self.applied.lock().push(path.clone());
        // A damage report is recorded by its binary ids, but an entry's path must be text.
        let path = String::from_utf8_lossy(&path).into_owned().into();
        let entry = Entry { id: vec![1; 16].into(), path, kind: EntryKind::File.into(), ..Entry::default() };
        let outcome = Outcome { entry: Some(entry), created: true, removed: 1, ..Outcome::default() };
        self.outcomes.lock().insert(name, outcome.clone());
        outcome
    }
}

fn failed(code: ErrorCode) -> Outcome {
    Outcome { failure: Some(Failure::new(code, "injected failure").into()), ..Outcome::default() }
}

#[tonic::async_trait]
impl Filer for FakeFiler {
    async fn begin(&self, request: Request<BeginRequest>) -> Result<Response<BeginReply>, Status> {
        self.record_call()?;
        if !self.sessions.lock().contains(&request.get_ref().session) {
            return Err(to_status(Failure::new(ErrorCode::SessionExpired, "injected failure")));
        }
        Ok(Response::new(BeginReply { tenant: vec![2; 16].into(), ..Default::default() }))
    }

    async fn commit_batch(
        &self,
        request: Request<CommitBatchRequest>,
    ) -> Result<Response<CommitBatchReply>, Status> {
        self.calls.fetch_add(1, Ordering::SeqCst);
        let lost = || to_status(Failure::new(ErrorCode::Unavailable, "request lost"));
        let fault = self.faults.lock().pop_front();
        let commands = request.into_inner().commands;
        let outcomes = match fault {
            Some(Fault::Lost) => return Err(lost()),
            Some(Fault::Refused(code)) => commands.iter().map(|_| failed(code)).collect(),
            Some(Fault::ReplyLost) | None => {
                commands.into_iter().map(|command| self.apply(command)).collect()
            }
        };
        match fault {
            Some(Fault::ReplyLost) => Err(lost()),
            _ => {
                let stage_bytes_max = self.stage_bytes_max.load(Ordering::SeqCst);
                Ok(Response::new(CommitBatchReply { outcomes, stage_bytes_max }))
            }
        }
    }

    async fn resolve_batch(
        &self,
        _: Request<ResolveBatchRequest>,
    ) -> Result<Response<ResolveBatchReply>, Status> {
        self.record_call()?;
        Ok(Response::new(ResolveBatchReply::default()))
    }

    async fn open_sessions(
        &self,
        request: Request<OpenSessionsRequest>,
    ) -> Result<Response<OpenSessionsReply>, Status> {
        self.record_call()?;
        // Let concurrent callers interleave.
        tokio::task::yield_now().await;
        self.session_opens.fetch_add(1, Ordering::SeqCst);
        self.sessions.lock().extend(request.into_inner().sessions);
        let ttl_ms = self.ttl_ms.load(Ordering::SeqCst);
        let stage_bytes_max = self.stage_bytes_max.load(Ordering::SeqCst);
        Ok(Response::new(OpenSessionsReply { ttl_ms, stage_bytes_max }))
    }

    async fn check_volume(
        &self,
        _: Request<hay_rpc::v1::CheckVolumeRequest>,
    ) -> Result<Response<hay_rpc::v1::CheckVolumeReply>, Status> {
        Err(Status::unimplemented("not implemented by this fake"))
    }

    async fn check_contents(
        &self,
        _: Request<hay_rpc::v1::CheckContentsRequest>,
    ) -> Result<Response<hay_rpc::v1::CheckContentsReply>, Status> {
        Err(Status::unimplemented("not implemented by this fake"))
    }

    async fn filer_status(
        &self,
        _: Request<FilerStatusRequest>,
    ) -> Result<Response<FilerStatusReply>, Status> {
        self.record_call()?;
        Ok(Response::new(FilerStatusReply::default()))
    }

    async fn query(&self, request: Request<QueryRequest>) -> Result<Response<QueryReply>, Status> {
        self.answer(request.get_ref())
    }

    async fn changes(&self, request: Request<QueryRequest>) -> Result<Response<QueryReply>, Status> {
        self.answer(request.get_ref())
    }

    async fn perform(&self, request: Request<QueryRequest>) -> Result<Response<QueryReply>, Status> {
        self.answer(request.get_ref())
    }

    async fn query_s3(
        &self,
        _: Request<hay_rpc::v1::QueryS3Request>,
    ) -> Result<Response<hay_rpc::v1::QueryS3Reply>, Status> {
        Err(Status::unimplemented("not implemented by this fake"))
    }

    async fn losses(
        &self,
        _: Request<hay_rpc::v1::LossesRequest>,
    ) -> Result<Response<hay_rpc::v1::LossesReply>, Status> {
        Err(Status::unimplemented("not implemented by this fake"))
    }

    async fn scrub_filers(
        &self,
        _: Request<hay_rpc::v1::ScrubMembersRequest>,
    ) -> Result<Response<hay_rpc::v1::ScrubMembersReply>, Status> {
        Err(Status::unimplemented("not implemented by this fake"))
    }

    async fn change_filers(
        &self,
        _: Request<ChangeMembersRequest>,
    ) -> Result<Response<ChangeMembersReply>, Status> {
        self.record_call()?;
        Ok(Response::new(ChangeMembersReply::default()))
    }
}
