//! Fake internal services that fail on demand, in ways that are hard to provoke in real processes.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, stream};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::CopyId;
use hay_common::limits::MIB;
use hay_common::model::{Codec, Copy, CopyState, Location};
use hay_proto::rpc::{BoxStream, to_status};
use hay_proto::v1::append_part::Part;
use hay_proto::v1::command::Op;
use hay_proto::v1::filer_server::Filer;
use hay_proto::v1::master_server::Master;
use hay_proto::v1::put_file::Content;
use hay_proto::v1::upload_op::Op as UploadOp;
use hay_proto::v1::volume_server::Volume;
use hay_proto::v1::{self, SizeClass, VolumeState};
use parking_lot::Mutex;
use tonic::{Request, Response, Status, Streaming};

use crate::memory::gauge::BufferGauge;

type RpcResult<T> = Result<Response<T>, Status>;

/// ID of the large directory being deleted.
const DELETED_DIRECTORY_ID: &[u8] = &[7; 16];

/// The state and scripted responses of the fake services.
#[derive(Default)]
pub(super) struct FakeState {
    /// (volume, cookie) → bytes.
    pub(super) needles: BTreeMap<(u32, u32), Bytes>,
    /// path → committed content.
    pub(super) files: BTreeMap<Vec<u8>, Content>,
    /// manifest → references, in order.
    pub(super) manifests: BTreeMap<Vec<u8>, Vec<v1::ChunkRef>>,
    pub(super) abandoned: Vec<Vec<u8>>,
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
    pub(super) manifest_chunks: Vec<v1::LocatedChunk>,
    /// If set, manifest reads fail with this code.
    pub(super) manifest_read_failure: Option<ErrorCode>,
    /// If set, path lookups fail with this code.
    pub(super) resolve_failure: Option<ErrorCode>,
    pub(super) lookups: super::hints::Lookups,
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
    pub(super) staged: Vec<v1::StagedCopy>,
    /// Maximum size of a staged content.
    pub(super) stage_bytes_max: u32,
    /// The same limit, as returned by `Begin`.
    pub(super) begin_stage_bytes_max: u32,
    /// The encryption that the filer requires.
    pub(super) required_encryption: Option<v1::RequiredEncryption>,
    /// The secret of all the tenant's existing copies.
    pub(super) existing_copy_secret: Option<v1::WrappedKey>,
    pub(super) tenant_states: BTreeMap<hay_common::ids::TenantId, hay_client::filer::TenantState>,
    /// The filer's status. With `None`, the call fails.
    pub(super) filer_status: Option<v1::FilerStatusReply>,
}

#[derive(Clone, Default)]
pub(super) struct FakeServices(pub(super) Arc<Mutex<FakeState>>);

fn failure(code: ErrorCode) -> Failure {
    Failure::new(code, "injected failure")
}

/// A copy that passes verification without a needle.
fn intact_copy() -> v1::Copy {
    let (id, location) = (CopyId::from_random(1), Location::Staged { group: 0, number: 1 });
    Copy { id, location, codec: Codec::PLAIN, stored_bytes: 1, state: CopyState::Live }.into()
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

    fn commit(&self, op: Op) -> v1::Outcome {
        let mut fake_state = self.0.lock();
        fake_state.calls.push(match &op {
            Op::PutFile(_) => "put",
            Op::AddReferences(_) => "add",
            Op::AbandonManifest(_) | Op::Discard(_) => "abandon",
            Op::ReportDamaged(_) => "report",
            Op::Delete(_) => "delete",
            _ => "other",
        });
        let chunks = match &op {
            Op::AddReferences(add) => &add.chunks[..],
            Op::Discard(discard) => &discard.chunks,
            _ => &[],
        };
        fake_state.reported_copies += chunks.iter().filter(|chunk| chunk.new_copy.is_some()).count();
        let abandoned_manifest = match &op {
            Op::AbandonManifest(abandon) => Some(&abandon.manifest),
            Op::Discard(discard) => Some(&discard.manifest),
            _ => None,
        };
        if let Some(manifest) = abandoned_manifest {
            fake_state.abandoned.extend((!manifest.is_empty()).then(|| manifest.to_vec()));
            let held = fake_state.buffers.as_ref().map(BufferGauge::held);
            fake_state.held_at_abandon.extend(held);
            return v1::Outcome::default();
        }
        if let Some(code) = fake_state.commit_failures.pop_front() {
            return v1::Outcome { failure: Some(failure(code).into()), ..Default::default() };
        }
        match op {
            Op::PutFile(put) => {
                let content = put.content.clone().expect("a commit has content");
                let entry = entry(&put, &content);
                let created = fake_state.files.insert(put.path.to_vec(), content).is_none();
                fake_state.staged.extend(put.staged);
                v1::Outcome { entry: Some(entry), created, ..Default::default() }
            }
            Op::AddReferences(add) => {
                let references = fake_state.manifests.entry(add.manifest.to_vec()).or_default();
                assert_eq!(references.len(), add.first_number as usize, "references arrive in order");
                let offset: u64 = references.iter().map(|r| u64::from(r.chunk.as_ref().unwrap().size)).sum();
                assert_eq!(offset, add.first_offset);
                references.extend(add.chunks);
                v1::Outcome::default()
            }
            // After the first command, the name belongs to another directory.
            Op::Delete(delete) => match fake_state.calls.iter().filter(|call| **call == "delete").count() {
                1 => {
                    let directory = Bytes::from_static(DELETED_DIRECTORY_ID);
                    v1::Outcome { removed: 500, more: true, directory, ..Default::default() }
                }
                _ if delete.directory == DELETED_DIRECTORY_ID => v1::Outcome::default(),
                _ => v1::Outcome { removed: 300, ..Default::default() },
            },
            Op::Upload(v1::UploadOp { op: Some(UploadOp::AddChunks(command)) }) => {
                super::uploads::add_chunks(&mut fake_state.manifest_chunks, command);
                v1::Outcome::default()
            }
            _ => v1::Outcome::default(),
        }
    }
}

fn entry(put: &v1::PutFile, content: &Content) -> v1::Entry {
    let (size, hash, manifest, chunk_count) = match content {
        Content::Empty(_) => (0, Bytes::from_static(&[0; 32]), Bytes::new(), 0),
        Content::Chunk(chunk) => {
            let chunk = chunk.chunk.clone().unwrap();
            (u64::from(chunk.size), chunk.hash, Bytes::new(), 1)
        }
        Content::Manifest(m) => (m.size, m.root_hash.clone(), m.id.clone(), m.chunk_count),
    };
    v1::Entry {
        id: put.entry_id.clone(),
        path: put.path.clone(),
        kind: v1::EntryKind::File.into(),
        size,
        content_hash: hash,
        modified_ms: 1,
        manifest,
        chunk_count,
        ..Default::default()
    }
}

#[tonic::async_trait]
impl Filer for FakeServices {
    async fn whoami(&self, request: Request<v1::WhoamiRequest>) -> RpcResult<v1::WhoamiReply> {
        self.0.lock().calls.push("whoami");
        if request
            .get_ref()
            .caller
            .as_ref()
            .is_none_or(|c| super::fairness::tenant_of(&c.token_hash).is_none())
        {
            return Err(to_status(failure(ErrorCode::Unauthenticated)));
        }
        let id = Bytes::from_static(&[2; 16]);
        let administrator = self.0.lock().administrator;
        Ok(Response::new(v1::WhoamiReply {
            principal: id.clone(),
            tenant: id,
            tenant_name: "acme".into(),
            administrator,
            ..Default::default()
        }))
    }
    async fn begin(&self, request: Request<v1::BeginRequest>) -> RpcResult<v1::BeginReply> {
        let v1::BeginRequest { session, sequence, .. } = request.into_inner();
        self.0.lock().tickets.push((session, sequence));
        self.0.lock().calls.push("begin");
        let fake_state = self.0.lock();
        Ok(Response::new(v1::BeginReply {
            tenant: Bytes::from_static(&[1; 16]),
            required_encryption: fake_state.required_encryption.clone(),
            stage_bytes_max: fake_state.begin_stage_bytes_max,
            is_content_defined: false,
            is_key_used: false,
            required_secret: fake_state.existing_copy_secret.clone(),
            existing_copy: fake_state.existing_copy_secret.as_ref().map(|_| intact_copy()),
            finished: None,
        }))
    }
    async fn commit_batch(
        &self,
        request: Request<v1::CommitBatchRequest>,
    ) -> RpcResult<v1::CommitBatchReply> {
        let commands = request.into_inner().commands;
        let puts = commands.iter().filter(|command| matches!(command.op, Some(Op::PutFile(_))));
        self.0.lock().tickets.extend(puts.map(|put| (put.session.clone(), put.sequence)));
        let add_references_delay = self.0.lock().add_references_delay;
        let is_adding = commands.iter().any(|command| matches!(command.op, Some(Op::AddReferences(_))));
        if is_adding && !add_references_delay.is_zero() {
            tokio::time::sleep(add_references_delay).await;
        }
        let outcomes = commands.into_iter().map(|c| self.commit(c.op.unwrap())).collect();
        let stage_bytes_max = self.0.lock().stage_bytes_max;
        Ok(Response::new(v1::CommitBatchReply { outcomes, stage_bytes_max }))
    }
    async fn resolve_batch(
        &self,
        call: Request<v1::ResolveBatchRequest>,
    ) -> RpcResult<v1::ResolveBatchReply> {
        super::hints::resolve(&mut self.0.lock(), call.get_ref()).map_err(|code| to_status(failure(code)))
    }
    async fn read_manifest(
        &self,
        request: Request<v1::ReadManifestRequest>,
    ) -> RpcResult<v1::ReadManifestReply> {
        let (from, count) = (request.get_ref().first_number as usize, request.get_ref().count as usize);
        let fake_state = self.0.lock();
        if let Some(code) = fake_state.manifest_read_failure {
            return Err(to_status(failure(code)));
        }
        let chunks = fake_state.manifest_chunks.iter().skip(from).take(count).cloned().collect();
        Ok(Response::new(v1::ReadManifestReply { chunks }))
    }
    async fn find_own(&self, request: Request<v1::FindOwnRequest>) -> RpcResult<v1::FindOwnReply> {
        let fake_state = self.0.lock();
        let owned: Vec<bool> = request
            .into_inner()
            .hashes
            .iter()
            .map(|h| fake_state.owned_hashes.contains(&h.to_vec()))
            .collect();
        let openers = fake_state.existing_copy_secret.iter().cloned().collect();
        Ok(Response::new(v1::FindOwnReply {
            copies: owned.iter().filter(|is_owned| **is_owned).map(|_| intact_copy()).collect(),
            owned,
            required_encryption: fake_state.required_encryption.clone(),
            required_secrets: openers,
        }))
    }
    async fn list(&self, _: Request<v1::ListRequest>) -> RpcResult<v1::ListReply> {
        unimplemented_call()
    }
    async fn changes(&self, request: Request<v1::ChangesRequest>) -> RpcResult<v1::ChangesReply> {
        if self.0.lock().changes.is_empty() {
            // Wait for a change, as a real filer would.
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        super::changes::response(&mut self.0.lock(), request.into_inner())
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
    async fn backups(&self, _: Request<v1::BackupsRequest>) -> RpcResult<v1::BackupsReply> {
        unimplemented_call()
    }
    async fn read_backup(&self, _: Request<v1::ReadBackupRequest>) -> RpcResult<v1::ReadBackupReply> {
        unimplemented_call()
    }
    async fn filer_status(&self, _: Request<v1::FilerStatusRequest>) -> RpcResult<v1::FilerStatusReply> {
        self.0.lock().filer_status.clone().map_or_else(unimplemented_call, |status| Ok(Response::new(status)))
    }
    async fn list_tenants(&self, _: Request<v1::ListTenantsRequest>) -> RpcResult<v1::ListTenantsReply> {
        unimplemented_call()
    }
    async fn audit(&self, _: Request<v1::AuditRequest>) -> RpcResult<v1::AuditReply> {
        unimplemented_call()
    }
    async fn list_shares(&self, _: Request<v1::ListSharesRequest>) -> RpcResult<v1::ListSharesReply> {
        unimplemented_call()
    }
    async fn uploads(&self, _: Request<v1::UploadsRequest>) -> RpcResult<v1::UploadsReply> {
        unimplemented_call()
    }
    async fn usage(&self, _: Request<v1::UsageRequest>) -> RpcResult<v1::UsageReply> {
        unimplemented_call()
    }
    async fn encryption(&self, _: Request<v1::EncryptionRequest>) -> RpcResult<v1::EncryptionReply> {
        unimplemented_call()
    }
    async fn query(&self, request: Request<v1::QueryRequest>) -> RpcResult<v1::QueryReply> {
        let reply = super::fairness::answer(&mut self.0.lock(), request.get_ref());
        reply.map_or_else(unimplemented_call, |reply| Ok(Response::new(reply)))
    }
    async fn query_s3(&self, _: Request<v1::QueryS3Request>) -> RpcResult<v1::QueryS3Reply> {
        unimplemented_call()
    }
    async fn losses(&self, _: Request<v1::LossesRequest>) -> RpcResult<v1::LossesReply> {
        unimplemented_call()
    }
    /// Maintenance of encryption keys.
    async fn keep_keys(&self, _: Request<v1::KeyMaintenanceRequest>) -> RpcResult<v1::KeyMaintenanceReply> {
        unimplemented_call()
    }
    async fn list_keys(&self, _: Request<v1::ListKeysRequest>) -> RpcResult<v1::ListKeysReply> {
        unimplemented_call()
    }
    /// Lists users and groups.
    async fn list_people(&self, _: Request<v1::ListPrincipalsRequest>) -> RpcResult<v1::ListPrincipalsReply> {
        unimplemented_call()
    }
    async fn permissions(&self, _: Request<v1::PermissionsRequest>) -> RpcResult<v1::PermissionsReply> {
        unimplemented_call()
    }
    async fn scrub_filers(&self, _: Request<v1::ScrubMembersRequest>) -> RpcResult<v1::ScrubMembersReply> {
        unimplemented_call()
    }
    async fn change_filers(&self, _: Request<v1::ChangeMembersRequest>) -> RpcResult<v1::ChangeMembersReply> {
        unimplemented_call()
    }
    async fn bootstrap(&self, _: Request<v1::BootstrapRequest>) -> RpcResult<v1::BootstrapReply> {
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

    /// Runs a maintenance task.
    async fn chore(&self, _: Request<v1::VolumeJobRequest>) -> RpcResult<v1::VolumeJobReply> {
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
