//! Fake internal services that fail on demand, in ways that are hard to provoke in real processes.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, stream};
use hay_cluster_client::filer::call::AnyRequest;
use hay_cluster_client::filer::{
    Action, ChunkRef, NewContent, OwnedContents, PutFile, PutStaged, UploadOp, Whoami,
};
use hay_common::encryption::{RequiredEncryption, WrappedKey};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ContentHash, CopyId, EntryId, ManifestId, PrincipalId, TenantId};
use hay_common::limits::MIB;
use hay_common::model::{Codec, Copy, CopyState, LocatedChunk, Location, Principal};
use hay_rpc::convert::{WireId, decode_caller, decode_request, encode_named, from_postcard};
use hay_rpc::v1::append_part::Part;
use hay_rpc::v1::filer_server::Filer;
use hay_rpc::v1::master_server::Master;
use hay_rpc::v1::volume_server::Volume;
use hay_rpc::v1::{self, SizeClass, VolumeState};
use hay_rpc::{BoxStream, to_status};
use parking_lot::Mutex;
use tonic::{Request, Response, Status, Streaming};

use crate::memory::gauge::BufferGauge;

type RpcResult<T> = Result<Response<T>, Status>;

/// ID of the large directory being deleted.
fn deleted_directory() -> EntryId {
    EntryId::from_random(7)
}

/// The state and scripted responses of the fake services.
#[derive(Default)]
pub(super) struct FakeState {
    /// (volume, cookie) → bytes.
    pub(super) needles: BTreeMap<(u32, u32), Bytes>,
    /// path → committed content.
    pub(super) files: BTreeMap<Vec<u8>, NewContent>,
    /// manifest → references, in order.
    pub(super) manifests: BTreeMap<ManifestId, Vec<ChunkRef>>,
    pub(super) abandoned: Vec<ManifestId>,
    /// Number of new copies reported to the filer, in manifests or discards.
    pub(super) reported_copies: usize,
    /// The gateway's buffered bytes each time a manifest was abandoned. Recorded only if `buffers` is set.
    pub(super) held_at_abandon: Vec<u64>,
    pub(super) buffers: Option<BufferGauge>,
    /// Hashes that the filer reports as owned by the tenant.
    pub(super) owned_hashes: Vec<Vec<u8>>,
    pub(super) append_failures: VecDeque<ErrorCode>,
    pub(super) commit_failures: VecDeque<ErrorCode>,
    /// How long the filer takes to add references to a manifest.
    pub(super) add_references_delay: Duration,
    pub(super) read_failures: VecDeque<ErrorCode>,
    /// The chunks that manifest reads return: those of a large file, or of the upload in progress.
    pub(super) manifest_chunks: Vec<LocatedChunk>,
    /// If set, manifest reads fail with this code.
    pub(super) manifest_read_failure: Option<ErrorCode>,
    /// If set, path lookups fail with this code.
    pub(super) resolve_failure: Option<ErrorCode>,
    pub(super) lookups: super::hints::Lookups,
    /// If set, it answers listings and path lookups.
    pub(super) directory: Option<super::archives::Directory>,
    /// Each open read stream holds a clone.
    pub(super) open_reads: Arc<()>,
    /// Length of each unary read.
    pub(super) unary_read_lengths: Vec<u32>,
    /// Each read, unary or streamed.
    pub(super) reads: Vec<v1::ReadItem>,
    /// The tier of each volume in the map.
    pub(super) volume_tiers: BTreeMap<u32, &'static str>,
    /// The tier that the volume server reports for a needle, by cookie.
    pub(super) needle_tiers: BTreeMap<u32, &'static str>,
    pub(super) calls: Vec<&'static str>,
    /// Session and sequence number of each call that could publish a file.
    pub(super) tickets: Vec<(Bytes, u64)>,
    /// An optional second volume server with the same volumes.
    pub(super) replica: Option<FakeServices>,
    /// Whether the caller is the administrator.
    pub(super) administrator: bool,
    /// Scripted change feed pages: the end cursor, and the path of the page's change if it has one.
    pub(super) changes: VecDeque<(u8, Option<&'static str>)>,
    /// Staged copies sent with successful writes.
    pub(super) staged: Vec<PutStaged>,
    /// Maximum size of a staged content.
    pub(super) stage_bytes_max: u32,
    /// The same limit, as returned by `Begin`.
    pub(super) begin_stage_bytes_max: u32,
    /// The encryption that the filer requires.
    pub(super) required_encryption: Option<RequiredEncryption>,
    /// The secret of all the tenant's existing copies.
    pub(super) existing_copy_secret: Option<WrappedKey>,
    pub(super) tenant_states: BTreeMap<hay_common::ids::TenantId, hay_cluster_client::filer::TenantState>,
    /// The filer's status. With `None`, the call fails.
    pub(super) filer_status: Option<v1::FilerStatusReply>,
}

#[derive(Clone, Default)]
pub(super) struct FakeServices(pub(super) Arc<Mutex<FakeState>>);

fn failure(code: ErrorCode) -> Failure {
    Failure::new(code, "injected failure")
}

/// A copy that passes verification without a needle.
fn intact_copy() -> Copy {
    let (id, location) = (CopyId::from_random(1), Location::Staged { group: 0, number: 1 });
    Copy { id, location, codec: Codec::PLAIN, stored_bytes: 1, state: CopyState::Live }
}

fn absent() -> Failure {
    failure(ErrorCode::NotFound)
}

fn unimplemented_call<T>() -> RpcResult<T> {
    Err(Status::unimplemented("not implemented by the fake"))
}

impl FakeServices {
    /// Addresses of the servers, each of which holds every volume.
    fn addresses(&self) -> Vec<&'static str> {
        let replica = self.0.lock().replica.as_ref().map(|_| REPLICA);
        [ADDRESS].into_iter().chain(replica).collect()
    }

    fn commit(&self, action: Action) -> v1::Outcome {
        let mut fake_state = self.0.lock();
        fake_state.calls.push(match &action {
            Action::PutFile(_) | Action::PutStaged(_) => "put",
            Action::AddReferences(_) => "add",
            Action::AbandonManifest { .. } | Action::Discard(_) => "abandon",
            Action::ReportDamaged { .. } => "report",
            Action::Delete(_) | Action::ContinueDelete(..) => "delete",
            _ => "other",
        });
        if let Action::AddReferences(_) | Action::Discard(_) = action {
            fake_state.reported_copies +=
                action.chunks().iter().filter(|chunk| chunk.new_copy.is_some()).count();
        }
        let abandoned_manifest = match &action {
            Action::AbandonManifest { manifest } => Some(Some(*manifest)),
            Action::Discard(discard) => Some(discard.manifest),
            _ => None,
        };
        if let Some(manifest) = abandoned_manifest {
            fake_state.abandoned.extend(manifest);
            let held = fake_state.buffers.as_ref().map(BufferGauge::held);
            fake_state.held_at_abandon.extend(held);
            return v1::Outcome::default();
        }
        if let Some(code) = fake_state.commit_failures.pop_front() {
            return v1::Outcome { failure: Some(failure(code).into()), ..Default::default() };
        }
        match action {
            Action::PutFile(put) => publish(&mut fake_state, &put),
            Action::PutStaged(put) => {
                fake_state.staged.push(put.clone());
                publish(&mut fake_state, &put.file)
            }
            Action::AddReferences(add) => {
                let references = fake_state.manifests.entry(add.manifest).or_default();
                assert_eq!(references.len(), add.first_number as usize, "references arrive in order");
                let offset: u64 = references.iter().map(|r| u64::from(r.chunk.size)).sum();
                assert_eq!(offset, add.first_offset);
                references.extend(add.chunks);
                v1::Outcome::default()
            }
            // After the first command, the name belongs to another directory.
            Action::Delete(_) | Action::ContinueDelete(..) => {
                match fake_state.calls.iter().filter(|call| **call == "delete").count() {
                    1 => {
                        let directory = deleted_directory().to_wire();
                        v1::Outcome { removed: 500, more: true, directory, ..Default::default() }
                    }
                    _ if matches!(action, Action::ContinueDelete(id, _) if id == deleted_directory()) => {
                        v1::Outcome::default()
                    }
                    _ => v1::Outcome { removed: 300, ..Default::default() },
                }
            }
            Action::Upload(UploadOp::AddChunks(command)) => {
                super::uploads::add_chunks(&mut fake_state.manifest_chunks, command);
                v1::Outcome::default()
            }
            _ => v1::Outcome::default(),
        }
    }

    async fn answer(&self, message: v1::QueryRequest) -> RpcResult<v1::QueryReply> {
        let caller = decode_caller(message.caller).unwrap();
        let request = decode_request(&message.request).unwrap();
        if matches!(request, AnyRequest::NextChanges(_)) && self.0.lock().changes.is_empty() {
            // Wait for a change, as a real filer would.
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let mut fake_state = self.0.lock();
        let reply = match request {
            AnyRequest::Identify(_) => {
                fake_state.calls.push("whoami");
                super::fairness::tenant_of(&caller.token.0)
                    .ok_or_else(|| to_status(failure(ErrorCode::Unauthenticated)))?;
                let id = PrincipalId::from_slice(&[2; 16]).unwrap();
                let tenant = TenantId::from_slice(&[2; 16]).unwrap();
                let principal = Principal { id, tenant, administrator: fake_state.administrator };
                encode_named(&Whoami {
                    principal,
                    tenant_name: "acme".into(),
                    user: None,
                    is_manager: false,
                    is_provisioner: false,
                    access: None,
                })
            }
            AnyRequest::ManifestQuery(query) => {
                if let Some(code) = fake_state.manifest_read_failure {
                    return Err(to_status(failure(code)));
                }
                let rest = fake_state.manifest_chunks.iter().skip(query.first_number as usize);
                encode_named(&Vec::from_iter(rest.take(query.count as usize)))
            }
            AnyRequest::ListQuery(query) if let Some(directory) = &fake_state.directory => {
                encode_named(&directory.list(&query))
            }
            AnyRequest::OwnedQuery(query) => {
                let is_owned = |hash: &ContentHash| fake_state.owned_hashes.contains(&hash.0.to_vec());
                let owned: Vec<bool> = query.hashes.iter().map(is_owned).collect();
                encode_named(&OwnedContents {
                    copies: owned.iter().filter(|is_owned| **is_owned).map(|_| intact_copy()).collect(),
                    owned,
                    required_encryption: fake_state.required_encryption.clone(),
                    required_secrets: fake_state.existing_copy_secret.iter().cloned().collect(),
                })
            }
            AnyRequest::NextChanges(poll) => {
                encode_named(&super::changes::response(&mut fake_state, poll.query.since))
            }
            request => match super::fairness::answer(&mut fake_state, caller, request) {
                Some(reply) => reply,
                None => return unimplemented_call(),
            },
        };
        Ok(Response::new(v1::QueryReply { reply }))
    }
}

fn publish(fake_state: &mut FakeState, put: &PutFile) -> v1::Outcome {
    let (size, hash, manifest, chunk_count) = match put.content {
        NewContent::Empty => (0, ContentHash([0; 32]), Bytes::new(), 0),
        NewContent::Chunk(ChunkRef { chunk, .. }) => (u64::from(chunk.size), chunk.hash, Bytes::new(), 1),
        NewContent::Manifest { id, root, chunk_count, size } => (size, root, id.to_wire(), chunk_count),
    };
    let entry = v1::Entry {
        id: put.entry_id.to_wire(),
        path: put.path.clone().into(),
        kind: v1::EntryKind::File.into(),
        size,
        content_hash: hash.to_wire(),
        modified_ms: 1,
        manifest,
        chunk_count,
        ..Default::default()
    };
    let created = fake_state.files.insert(put.path.clone().into_bytes(), put.content).is_none();
    v1::Outcome { entry: Some(entry), created, ..Default::default() }
}

#[tonic::async_trait]
impl Filer for FakeServices {
    async fn begin(&self, request: Request<v1::BeginRequest>) -> RpcResult<v1::BeginReply> {
        let v1::BeginRequest { session, sequence, .. } = request.into_inner();
        self.0.lock().tickets.push((session, sequence));
        self.0.lock().calls.push("begin");
        let fake_state = self.0.lock();
        Ok(Response::new(v1::BeginReply {
            tenant: Bytes::from_static(&[1; 16]),
            required_encryption: fake_state.required_encryption.clone().map(Into::into),
            stage_bytes_max: fake_state.begin_stage_bytes_max,
            is_content_defined: false,
            is_key_used: false,
            required_secret: fake_state.existing_copy_secret.clone().map(Into::into),
            existing_copy: fake_state.existing_copy_secret.as_ref().map(|_| intact_copy().into()),
            finished: None,
        }))
    }
    async fn commit_batch(
        &self,
        request: Request<v1::CommitBatchRequest>,
    ) -> RpcResult<v1::CommitBatchReply> {
        let mut outcomes = Vec::new();
        for command in request.into_inner().commands {
            let action: Action = from_postcard("action", &command.action).unwrap();
            if let Action::PutFile(_) | Action::PutStaged(_) = action {
                self.0.lock().tickets.push((command.session, command.sequence));
            }
            let add_references_delay = self.0.lock().add_references_delay;
            if matches!(action, Action::AddReferences(_)) && !add_references_delay.is_zero() {
                tokio::time::sleep(add_references_delay).await;
            }
            outcomes.push(self.commit(action));
        }
        let stage_bytes_max = self.0.lock().stage_bytes_max;
        Ok(Response::new(v1::CommitBatchReply { outcomes, stage_bytes_max }))
    }
    async fn resolve_batch(
        &self,
        call: Request<v1::ResolveBatchRequest>,
    ) -> RpcResult<v1::ResolveBatchReply> {
        if let Some(directory) = &mut self.0.lock().directory {
            return Ok(Response::new(directory.resolve(call.into_inner())));
        }
        super::hints::resolve(&mut self.0.lock(), call.get_ref()).map_err(|code| to_status(failure(code)))
    }
    async fn open_sessions(&self, _: Request<v1::OpenSessionsRequest>) -> RpcResult<v1::OpenSessionsReply> {
        let stage_bytes_max = self.0.lock().stage_bytes_max;
        Ok(Response::new(v1::OpenSessionsReply { ttl_ms: 3_600_000, stage_bytes_max }))
    }
    async fn check_volume(&self, _: Request<v1::CheckVolumeRequest>) -> RpcResult<v1::CheckVolumeReply> {
        unimplemented_call()
    }
    async fn check_contents(
        &self,
        _: Request<v1::CheckContentsRequest>,
    ) -> RpcResult<v1::CheckContentsReply> {
        unimplemented_call()
    }
    async fn filer_status(&self, _: Request<v1::FilerStatusRequest>) -> RpcResult<v1::FilerStatusReply> {
        self.0.lock().filer_status.clone().map_or_else(unimplemented_call, |status| Ok(Response::new(status)))
    }
    async fn query(&self, request: Request<v1::QueryRequest>) -> RpcResult<v1::QueryReply> {
        self.answer(request.into_inner()).await
    }

    async fn changes(&self, request: Request<v1::QueryRequest>) -> RpcResult<v1::QueryReply> {
        self.answer(request.into_inner()).await
    }

    async fn perform(&self, request: Request<v1::QueryRequest>) -> RpcResult<v1::QueryReply> {
        self.answer(request.into_inner()).await
    }

    async fn query_s3(&self, _: Request<v1::QueryS3Request>) -> RpcResult<v1::QueryS3Reply> {
        unimplemented_call()
    }
    async fn losses(&self, _: Request<v1::LossesRequest>) -> RpcResult<v1::LossesReply> {
        unimplemented_call()
    }
    async fn scrub_filers(&self, _: Request<v1::ScrubMembersRequest>) -> RpcResult<v1::ScrubMembersReply> {
        unimplemented_call()
    }
    async fn change_filers(&self, _: Request<v1::ChangeMembersRequest>) -> RpcResult<v1::ChangeMembersReply> {
        unimplemented_call()
    }
}

#[tonic::async_trait]
impl Volume for FakeServices {
    type ReadStream = BoxStream<v1::ReadPart>;

    async fn append_batch(
        &self,
        request: Request<v1::AppendBatchRequest>,
    ) -> RpcResult<v1::AppendBatchReply> {
        let mut fake_state = self.0.lock();
        let mut results = Vec::new();
        for item in request.into_inner().items {
            fake_state.calls.push("append");
            let failure = fake_state.append_failures.pop_front().map(|code| failure(code).into());
            if failure.is_none() {
                fake_state.needles.insert((item.volume, item.cookie), item.data);
            }
            results.push(v1::AppendResult { failure });
        }
        Ok(Response::new(v1::AppendBatchReply { results }))
    }
    async fn append(&self, request: Request<Streaming<v1::AppendPart>>) -> RpcResult<v1::AppendReply> {
        let mut parts = request.into_inner();
        let (mut head, mut data) = (None, Vec::new());
        while let Some(part) = parts.message().await? {
            match part.part {
                Some(Part::Head(first)) => head = Some(first),
                Some(Part::Data(next)) => data.extend_from_slice(&next),
                _ => {}
            }
        }
        let head = head.expect("a stream begins with its head");
        let mut fake_state = self.0.lock();
        fake_state.calls.push("append");
        if let Some(code) = fake_state.append_failures.pop_front() {
            return Err(to_status(failure(code)));
        }
        fake_state.needles.insert((head.volume, head.cookie), data.into());
        Ok(Response::new(v1::AppendReply {}))
    }
    async fn read_batch(&self, request: Request<v1::ReadBatchRequest>) -> RpcResult<v1::ReadBatchReply> {
        let mut fake_state = self.0.lock();
        if let Some(code) = fake_state.read_failures.pop_front() {
            return Err(to_status(failure(code)));
        }
        fake_state.unary_read_lengths.extend(request.get_ref().items.iter().map(|item| item.length));
        fake_state.reads.extend_from_slice(&request.get_ref().items);
        let read = |item: &v1::ReadItem| {
            if item.locate {
                let tier = fake_state.needle_tiers.get(&item.cookie).copied().unwrap_or_default();
                return v1::ReadResult { tier: tier.into(), ..Default::default() };
            }
            let (from, length) = (item.offset as usize, item.length as usize);
            match fake_state.needles.get(&(item.volume, item.cookie)) {
                Some(data) => v1::ReadResult { data: data.slice(from..from + length), ..Default::default() },
                None => v1::ReadResult { failure: Some(absent().into()), ..Default::default() },
            }
        };
        let results = request.get_ref().items.iter().map(read).collect();
        Ok(Response::new(v1::ReadBatchReply { results }))
    }
    async fn read(&self, request: Request<v1::ReadItem>) -> RpcResult<Self::ReadStream> {
        let mut fake_state = self.0.lock();
        fake_state.calls.push("read");
        let item = request.into_inner();
        fake_state.reads.push(item.clone());
        let range = item.offset as usize..(item.offset + item.length) as usize;
        let data = fake_state.needles.get(&(item.volume, item.cookie)).ok_or_else(|| to_status(absent()))?;
        let data = data.slice(range);
        let parts: Vec<Result<_, Status>> = data
            .chunks(MIB)
            .map(|p| Ok(v1::ReadPart { data: data.slice_ref(p), ..Default::default() }))
            .collect();
        let open_read = fake_state.open_reads.clone();
        let parts = stream::iter(parts).map(move |part| {
            let _open = &open_read;
            part
        });
        Ok(Response::new(Box::pin(parts)))
    }
    async fn volume_status(&self, _: Request<v1::VolumeStatusRequest>) -> RpcResult<v1::VolumeStatusReply> {
        unimplemented_call()
    }
    async fn replicate_batch(
        &self,
        _: Request<v1::ReplicateBatchRequest>,
    ) -> RpcResult<v1::ReplicateBatchReply> {
        unimplemented_call()
    }
    async fn replicate(&self, _: Request<Streaming<v1::AppendPart>>) -> RpcResult<v1::ReplicateReply> {
        unimplemented_call()
    }
    async fn list_needles(&self, _: Request<v1::ListNeedlesRequest>) -> RpcResult<v1::ListNeedlesReply> {
        unimplemented_call()
    }
    async fn chore(&self, _: Request<v1::VolumeJobRequest>) -> RpcResult<v1::VolumeJobReply> {
        unimplemented_call()
    }
    async fn pin_needles(&self, _: Request<v1::PinNeedlesRequest>) -> RpcResult<v1::PinNeedlesReply> {
        unimplemented_call()
    }
    async fn shard(&self, _: Request<v1::ShardRequest>) -> RpcResult<v1::ShardReply> {
        unimplemented_call()
    }
    async fn delete_batch(&self, _: Request<v1::DeleteBatchRequest>) -> RpcResult<v1::DeleteBatchReply> {
        unimplemented_call()
    }
}

/// Address of the first volume server, which takes the appends.
pub(super) const ADDRESS: &str = "in-process";
/// Address of the second volume server.
pub(super) const REPLICA: &str = "replica";

#[tonic::async_trait]
impl Master for FakeServices {
    type HeartbeatStream = BoxStream<v1::HeartbeatCommand>;
    type WatchVolumeMapStream = BoxStream<v1::VolumeMapReply>;

    async fn heartbeat(
        &self,
        _: Request<Streaming<v1::HeartbeatReport>>,
    ) -> RpcResult<Self::HeartbeatStream> {
        unimplemented_call()
    }
    async fn lease_write(&self, request: Request<v1::LeaseWriteRequest>) -> RpcResult<v1::WriteLease> {
        let avoid = request.into_inner().avoid;
        let replicas: Vec<_> = self.addresses().into_iter().map(String::from).collect();
        let volume = |volume: u32, class: SizeClass| v1::LeasedVolume {
            volume,
            epoch: 1,
            class: class.into(),
            replicas: replicas.clone(),
        };
        let class = |n: u32| if n.is_multiple_of(2) { SizeClass::Small } else { SizeClass::Large };
        let volumes = (1..).filter(|n| !avoid.contains(n)).take(8).map(|n| volume(n, class(n))).collect();
        let token = Bytes::from_static(b"lease");
        Ok(Response::new(v1::WriteLease { volumes, token, ttl_ms: 60_000, ..Default::default() }))
    }
    async fn volume_map(&self, request: Request<v1::VolumeMapRequest>) -> RpcResult<v1::VolumeMapReply> {
        let member = |address: &str| v1::VolumeMember {
            node: Bytes::from_static(&[1; 16]),
            address: address.into(),
            alive: true,
            ..Default::default()
        };
        let members: Vec<_> = self.addresses().into_iter().map(member).collect();
        let record = |id: u32| v1::VolumeRecord {
            id,
            epoch: 1,
            class: SizeClass::Small.into(),
            state: VolumeState::Writable.into(),
            members: members.clone(),
            tier: self.0.lock().volume_tiers.get(&id).copied().unwrap_or("hot").into(),
            ..Default::default()
        };
        let after = request.get_ref().after;
        let volumes = (after + 1..after + 10).map(record).collect();
        Ok(Response::new(v1::VolumeMapReply { volumes, version: 1, ..Default::default() }))
    }
    async fn watch_volume_map(
        &self,
        _: Request<v1::WatchVolumeMapRequest>,
    ) -> RpcResult<Self::WatchVolumeMapStream> {
        Ok(Response::new(Box::pin(stream::pending())))
    }
    async fn cluster_status(
        &self,
        _: Request<v1::ClusterStatusRequest>,
    ) -> RpcResult<v1::ClusterStatusReply> {
        unimplemented_call()
    }
    async fn repair_volume(&self, _: Request<v1::RepairVolumeRequest>) -> RpcResult<v1::RepairVolumeReply> {
        unimplemented_call()
    }
    async fn scrub_masters(&self, _: Request<v1::ScrubMembersRequest>) -> RpcResult<v1::ScrubMembersReply> {
        unimplemented_call()
    }
    async fn change_masters(
        &self,
        _: Request<v1::ChangeMembersRequest>,
    ) -> RpcResult<v1::ChangeMembersReply> {
        unimplemented_call()
    }
    async fn forget_server(&self, _: Request<v1::ForgetServerRequest>) -> RpcResult<v1::ForgetServerReply> {
        unimplemented_call()
    }
    async fn adopt_volumes(&self, _: Request<v1::AdoptVolumesRequest>) -> RpcResult<v1::AdoptVolumesReply> {
        unimplemented_call()
    }
    async fn create_volumes(
        &self,
        _: Request<v1::CreateVolumesRequest>,
    ) -> RpcResult<v1::CreateVolumesReply> {
        unimplemented_call()
    }
    async fn seal_volume(&self, _: Request<v1::SealVolumeRequest>) -> RpcResult<v1::SealVolumeReply> {
        unimplemented_call()
    }
    async fn move_volume(&self, _: Request<v1::MoveVolumeRequest>) -> RpcResult<v1::Job> {
        unimplemented_call()
    }
    async fn list_jobs(&self, _: Request<v1::ListJobsRequest>) -> RpcResult<v1::JobList> {
        unimplemented_call()
    }
    async fn change_job(&self, _: Request<v1::ChangeJobRequest>) -> RpcResult<v1::Job> {
        unimplemented_call()
    }
    async fn tier_status(&self, _: Request<v1::TierStatusRequest>) -> RpcResult<v1::TierStatusReply> {
        unimplemented_call()
    }
    async fn drain_server(&self, _: Request<v1::DrainServerRequest>) -> RpcResult<v1::Drain> {
        unimplemented_call()
    }
    async fn set_maintenance_window(
        &self,
        _: Request<v1::SetMaintenanceWindowRequest>,
    ) -> RpcResult<v1::MaintenanceWindow> {
        unimplemented_call()
    }
    async fn balance_volumes(&self, _: Request<v1::BalanceVolumesRequest>) -> RpcResult<v1::Balance> {
        unimplemented_call()
    }
    async fn set_replicas(&self, _: Request<v1::SetReplicasRequest>) -> RpcResult<v1::ReplicaChange> {
        unimplemented_call()
    }
    async fn list_volume_faults(
        &self,
        _: Request<v1::ListVolumeFaultsRequest>,
    ) -> RpcResult<v1::ListVolumeFaultsReply> {
        unimplemented_call()
    }
    async fn exchange_commit_marks(&self, _: Request<v1::CommitMarks>) -> RpcResult<v1::CommitMarks> {
        unimplemented_call()
    }
    async fn abandon_volume(
        &self,
        _: Request<v1::AbandonVolumeRequest>,
    ) -> RpcResult<v1::AbandonVolumeReply> {
        unimplemented_call()
    }
    async fn get_maintenance_status(
        &self,
        _: Request<v1::MaintenanceStatusRequest>,
    ) -> RpcResult<v1::MaintenanceStatus> {
        unimplemented_call()
    }
}

const _: () = assert!(MIB > 300_000, "a test chunk fits one message");
