//! Fake internal services that fail on demand, in ways that are hard to provoke in real processes.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, stream};
use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::MIB;
use hay_proto::rpc::{BoxStream, to_status};
use hay_proto::v1::append_part::Part;
use hay_proto::v1::command::Op;
use hay_proto::v1::filer_server::Filer;
use hay_proto::v1::master_server::Master;
use hay_proto::v1::put_file::Content;
use hay_proto::v1::uploading::Change;
use hay_proto::v1::volume_server::Volume;
use hay_proto::v1::{self, SizeClass, VolumeState};
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use tonic::{Request, Response, Status, Streaming};

use crate::memory::gauge::BufferGauge;

type Answer<T> = Result<Response<T>, Status>;

/// ID of the large directory being deleted.
const BEGUN: &[u8] = &[7; 16];

/// The state and scripted responses of the fake services.
#[derive(Default)]
pub(super) struct World {
    /// (volume, cookie) → bytes.
    pub(super) needles: BTreeMap<(u32, u32), Bytes>,
    /// path → committed content.
    pub(super) files: BTreeMap<Vec<u8>, Content>,
    /// manifest → references, in order.
    pub(super) manifests: BTreeMap<Vec<u8>, Vec<v1::ChunkRef>>,
    pub(super) abandoned: Vec<Vec<u8>>,
    /// Number of new copies reported to the filer, in manifests or discards.
    pub(super) named: usize,
    /// The gateway's buffered bytes each time a manifest was abandoned. Recorded only if `buffers` is set.
    pub(super) held_at_abandon: Vec<u64>,
    pub(super) buffers: Option<BufferGauge>,
    /// Hashes that the filer reports as owned by the tenant.
    pub(super) owned: Vec<Vec<u8>>,
    pub(super) append_failures: VecDeque<ErrorCode>,
    pub(super) commit_failures: VecDeque<ErrorCode>,
    /// How long the filer takes to add references to a manifest.
    pub(super) adding_takes: Duration,
    pub(super) read_failures: VecDeque<ErrorCode>,
    /// The manifest of a large file.
    pub(super) listed: Vec<v1::LocatedChunk>,
    /// If set, manifest reads fail with this code.
    pub(super) list_failure: Option<ErrorCode>,
    /// If set, path lookups fail with this code.
    pub(super) resolve_failure: Option<ErrorCode>,
    /// Each open read stream holds a clone.
    pub(super) readings: Arc<()>,
    /// Length of each unary read.
    pub(super) read_by_call: Vec<u32>,
    /// The weight that each read carried.
    pub(super) read_weights: Vec<Option<u32>>,
    /// The tier of each volume in the map.
    pub(super) volume_tiers: BTreeMap<u32, &'static str>,
    /// The tier that the volume server reports for a needle, by cookie.
    pub(super) needle_tiers: BTreeMap<u32, &'static str>,
    pub(super) calls: Vec<&'static str>,
    /// Session and sequence number of each call that could publish a file.
    pub(super) numbers: Vec<(Bytes, u64)>,
    /// An optional second volume server with the same volumes.
    pub(super) replica: Option<Inner>,
    /// Whether the caller is the administrator.
    pub(super) administrator: bool,
    /// Scripted change feed pages: the end cursor, and the path of the page's change if it has one.
    pub(super) changes: VecDeque<(u8, Option<&'static str>)>,
    /// Staged copies sent with successful writes.
    pub(super) staged: Vec<v1::StagedCopy>,
    /// Maximum size of a staged content.
    pub(super) stage_bytes_max: u32,
    /// The same limit, as returned by `Begin`.
    pub(super) begun_stage_bytes_max: u32,
    /// The encryption that the filer requires.
    pub(super) seal: Option<v1::SealWith>,
    /// The secret of all the tenant's existing copies.
    pub(super) opener: Option<v1::DomainKey>,
    /// The filer's status. With `None`, the call fails.
    pub(super) filer_status: Option<v1::FilerStatusReply>,
}

#[derive(Clone, Default)]
pub(super) struct Inner(pub(super) Arc<Mutex<World>>);

fn failure(code: ErrorCode) -> Failure {
    Failure::new(code, "as the test wants it")
}

fn not_here<T>() -> Answer<T> {
    Err(Status::unimplemented("no test asks for it"))
}

fn good_token() -> Bytes {
    Bytes::copy_from_slice(&Sha256::digest(b"t"))
}

impl Inner {
    /// Addresses of the servers, each of which holds every volume.
    fn addresses(&self) -> Vec<&'static str> {
        let replica = self.0.lock().replica.as_ref().map(|_| REPLICA);
        [ADDRESS].into_iter().chain(replica).collect()
    }

    fn commit(&self, op: Op) -> v1::Outcome {
        let mut world = self.0.lock();
        world.calls.push(match &op {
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
        world.named += chunks.iter().filter(|chunk| chunk.new_copy.is_some()).count();
        let given_up = match &op {
            Op::AbandonManifest(abandon) => Some(&abandon.manifest),
            Op::Discard(discard) => Some(&discard.manifest),
            _ => None,
        };
        if let Some(manifest) = given_up {
            world.abandoned.extend((!manifest.is_empty()).then(|| manifest.to_vec()));
            let held = world.buffers.as_ref().map(BufferGauge::held);
            world.held_at_abandon.extend(held);
            return v1::Outcome::default();
        }
        if let Some(code) = world.commit_failures.pop_front() {
            return v1::Outcome { failure: Some(failure(code).into()), ..Default::default() };
        }
        match op {
            Op::PutFile(put) => {
                let content = put.content.clone().expect("a commit names its content");
                let entry = entry(&put, &content);
                let created = world.files.insert(put.path.to_vec(), content).is_none();
                world.staged.extend(put.staged);
                v1::Outcome { entry: Some(entry), created, ..Default::default() }
            }
            Op::AddReferences(add) => {
                let references = world.manifests.entry(add.manifest.to_vec()).or_default();
                assert_eq!(references.len(), add.first_number as usize, "references come in order");
                let offset: u64 = references.iter().map(|r| u64::from(r.chunk.as_ref().unwrap().size)).sum();
                assert_eq!(offset, add.first_offset);
                references.extend(add.chunks);
                v1::Outcome::default()
            }
            // After the first command, the name belongs to another directory.
            Op::Delete(delete) => match world.calls.iter().filter(|call| **call == "delete").count() {
                1 => {
                    let directory = Bytes::from_static(BEGUN);
                    v1::Outcome { removed: 500, more: true, directory, ..Default::default() }
                }
                _ if delete.directory == BEGUN => v1::Outcome::default(),
                _ => v1::Outcome { removed: 300, ..Default::default() },
            },
            Op::Upload(v1::Uploading { change: Some(Change::Take(take)) }) => {
                super::uploads::take(&mut world.listed, take);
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
impl Filer for Inner {
    async fn whoami(&self, request: Request<v1::WhoamiRequest>) -> Answer<v1::WhoamiReply> {
        self.0.lock().calls.push("whoami");
        if request.get_ref().caller.as_ref().is_none_or(|c| c.token_hash != good_token()) {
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
    async fn begin(&self, request: Request<v1::BeginRequest>) -> Answer<v1::BeginReply> {
        let v1::BeginRequest { session, sequence, .. } = request.into_inner();
        self.0.lock().numbers.push((session, sequence));
        self.0.lock().calls.push("begin");
        let world = self.0.lock();
        Ok(Response::new(v1::BeginReply {
            tenant: Bytes::from_static(&[1; 16]),
            seal: world.seal.clone(),
            stage_bytes_max: world.begun_stage_bytes_max,
            by_content: false,
            was_asked: false,
            opener: world.opener.clone(),
            finished: None,
        }))
    }
    async fn commit_batch(&self, request: Request<v1::CommitBatchRequest>) -> Answer<v1::CommitBatchReply> {
        let commands = request.into_inner().commands;
        let puts = commands.iter().filter(|command| matches!(command.op, Some(Op::PutFile(_))));
        self.0.lock().numbers.extend(puts.map(|put| (put.session.clone(), put.sequence)));
        let adding_takes = self.0.lock().adding_takes;
        let is_adding = commands.iter().any(|command| matches!(command.op, Some(Op::AddReferences(_))));
        if is_adding && !adding_takes.is_zero() {
            tokio::time::sleep(adding_takes).await;
        }
        let outcomes = commands.into_iter().map(|c| self.commit(c.op.unwrap())).collect();
        let stage_bytes_max = self.0.lock().stage_bytes_max;
        Ok(Response::new(v1::CommitBatchReply { outcomes, stage_bytes_max }))
    }
    async fn resolve_batch(&self, _: Request<v1::ResolveBatchRequest>) -> Answer<v1::ResolveBatchReply> {
        match self.0.lock().resolve_failure {
            Some(code) => Err(to_status(failure(code))),
            None => not_here(),
        }
    }
    async fn read_manifest(
        &self,
        request: Request<v1::ReadManifestRequest>,
    ) -> Answer<v1::ReadManifestReply> {
        let (from, count) = (request.get_ref().first_number as usize, request.get_ref().count as usize);
        let world = self.0.lock();
        if let Some(code) = world.list_failure {
            return Err(to_status(failure(code)));
        }
        let chunks = world.listed.iter().skip(from).take(count).cloned().collect();
        Ok(Response::new(v1::ReadManifestReply { chunks }))
    }
    async fn find_own(&self, request: Request<v1::FindOwnRequest>) -> Answer<v1::FindOwnReply> {
        let world = self.0.lock();
        let owned = request.into_inner().hashes.iter().map(|h| world.owned.contains(&h.to_vec())).collect();
        let openers = world.opener.iter().cloned().collect();
        Ok(Response::new(v1::FindOwnReply { owned, seal: world.seal.clone(), openers }))
    }
    async fn list(&self, _: Request<v1::ListRequest>) -> Answer<v1::ListReply> {
        not_here()
    }
    async fn changes(&self, request: Request<v1::ChangesRequest>) -> Answer<v1::ChangesReply> {
        if self.0.lock().changes.is_empty() {
            // Wait for a change, as a real filer would.
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        super::changes::answer(&mut self.0.lock(), request.into_inner())
    }
    async fn open_sessions(&self, _: Request<v1::OpenSessionsRequest>) -> Answer<v1::OpenSessionsReply> {
        let stage_bytes_max = self.0.lock().stage_bytes_max;
        Ok(Response::new(v1::OpenSessionsReply { ttl_ms: 3_600_000, stage_bytes_max }))
    }
    async fn check_volume(&self, _: Request<v1::CheckVolumeRequest>) -> Answer<v1::CheckVolumeReply> {
        not_here()
    }
    async fn check_contents(&self, _: Request<v1::CheckContentsRequest>) -> Answer<v1::CheckContentsReply> {
        not_here()
    }
    async fn backups(&self, _: Request<v1::BackupsRequest>) -> Answer<v1::BackupsReply> {
        not_here()
    }
    async fn read_backup(&self, _: Request<v1::ReadBackupRequest>) -> Answer<v1::ReadBackupReply> {
        not_here()
    }
    async fn filer_status(&self, _: Request<v1::FilerStatusRequest>) -> Answer<v1::FilerStatusReply> {
        self.0.lock().filer_status.clone().map_or_else(not_here, |status| Ok(Response::new(status)))
    }
    async fn list_tenants(&self, _: Request<v1::ListTenantsRequest>) -> Answer<v1::ListTenantsReply> {
        not_here()
    }
    async fn audit(&self, _: Request<v1::AuditRequest>) -> Answer<v1::AuditReply> {
        not_here()
    }
    async fn list_shares(&self, _: Request<v1::ListSharesRequest>) -> Answer<v1::ListSharesReply> {
        not_here()
    }
    async fn uploads(&self, _: Request<v1::UploadsRequest>) -> Answer<v1::UploadsReply> {
        not_here()
    }
    async fn usage(&self, _: Request<v1::UsageRequest>) -> Answer<v1::UsageReply> {
        not_here()
    }
    async fn encryption(&self, _: Request<v1::EncryptionRequest>) -> Answer<v1::EncryptionReply> {
        not_here()
    }
    async fn keep_keys(&self, _: Request<v1::KeepKeysRequest>) -> Answer<v1::KeepKeysReply> {
        not_here()
    }
    async fn list_keys(&self, _: Request<v1::ListKeysRequest>) -> Answer<v1::ListKeysReply> {
        not_here()
    }
    async fn list_people(&self, _: Request<v1::ListPeopleRequest>) -> Answer<v1::ListPeopleReply> {
        not_here()
    }
    async fn permissions(&self, _: Request<v1::PermissionsRequest>) -> Answer<v1::PermissionsReply> {
        not_here()
    }
    async fn change_filers(&self, _: Request<v1::ChangeMembersRequest>) -> Answer<v1::ChangeMembersReply> {
        not_here()
    }
    async fn bootstrap(&self, _: Request<v1::BootstrapRequest>) -> Answer<v1::BootstrapReply> {
        not_here()
    }
}

#[tonic::async_trait]
impl Volume for Inner {
    type ReadStream = BoxStream<v1::ReadPart>;

    async fn append_batch(&self, request: Request<v1::AppendBatchRequest>) -> Answer<v1::AppendBatchReply> {
        let mut world = self.0.lock();
        let mut results = Vec::new();
        for item in request.into_inner().items {
            world.calls.push("append");
            let failure = world.append_failures.pop_front().map(|code| failure(code).into());
            if failure.is_none() {
                world.needles.insert((item.volume, item.cookie), item.data);
            }
            results.push(v1::AppendResult { failure });
        }
        Ok(Response::new(v1::AppendBatchReply { results }))
    }
    async fn append(&self, request: Request<Streaming<v1::AppendPart>>) -> Answer<v1::AppendReply> {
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
        let mut world = self.0.lock();
        world.calls.push("append");
        if let Some(code) = world.append_failures.pop_front() {
            return Err(to_status(failure(code)));
        }
        world.needles.insert((head.volume, head.cookie), data.into());
        Ok(Response::new(v1::AppendReply {}))
    }
    async fn read_batch(&self, request: Request<v1::ReadBatchRequest>) -> Answer<v1::ReadBatchReply> {
        let mut world = self.0.lock();
        if let Some(code) = world.read_failures.pop_front() {
            return Err(to_status(failure(code)));
        }
        world.read_by_call.extend(request.get_ref().items.iter().map(|item| item.length));
        world.read_weights.extend(request.get_ref().items.iter().map(|item| item.weight));
        let read = |item: &v1::ReadItem| {
            if item.locate {
                let tier = world.needle_tiers.get(&item.cookie).copied().unwrap_or_default();
                return v1::ReadResult { tier: tier.into(), ..Default::default() };
            }
            let (from, length) = (item.offset as usize, item.length as usize);
            let data = world.needles.get(&(item.volume, item.cookie)).unwrap().slice(from..from + length);
            v1::ReadResult { data, ..Default::default() }
        };
        let results = request.get_ref().items.iter().map(read).collect();
        Ok(Response::new(v1::ReadBatchReply { results }))
    }
    async fn read(&self, request: Request<v1::ReadItem>) -> Answer<Self::ReadStream> {
        let mut world = self.0.lock();
        world.calls.push("read");
        let item = request.into_inner();
        world.read_weights.push(item.weight);
        let range = item.offset as usize..(item.offset + item.length) as usize;
        let data = world.needles.get(&(item.volume, item.cookie)).unwrap().slice(range);
        let parts: Vec<Result<_, Status>> = data
            .chunks(MIB)
            .map(|p| Ok(v1::ReadPart { data: data.slice_ref(p), ..Default::default() }))
            .collect();
        let reading = world.readings.clone();
        let parts = stream::iter(parts).map(move |part| {
            let _open = &reading;
            part
        });
        Ok(Response::new(Box::pin(parts)))
    }
    async fn volume_status(&self, _: Request<v1::VolumeStatusRequest>) -> Answer<v1::VolumeStatusReply> {
        not_here()
    }

    async fn replicate_batch(
        &self,
        _: Request<v1::ReplicateBatchRequest>,
    ) -> Result<Response<v1::ReplicateBatchReply>, Status> {
        Err(Status::unimplemented("no test asks for it"))
    }

    async fn replicate(
        &self,
        _: Request<Streaming<v1::AppendPart>>,
    ) -> Result<Response<v1::ReplicateReply>, Status> {
        Err(Status::unimplemented("no test asks for it"))
    }

    async fn list_needles(
        &self,
        _: Request<v1::ListNeedlesRequest>,
    ) -> Result<Response<v1::ListNeedlesReply>, Status> {
        Err(Status::unimplemented("no test asks for it"))
    }

    async fn chore(&self, _: Request<v1::ChoreRequest>) -> Result<Response<v1::ChoreReply>, Status> {
        Err(Status::unimplemented("no test asks for it"))
    }

    async fn delete_batch(
        &self,
        _: Request<v1::DeleteBatchRequest>,
    ) -> Result<Response<v1::DeleteBatchReply>, Status> {
        Err(Status::unimplemented("no test asks for it"))
    }
}

/// Address of the first volume server, which takes the appends.
pub(super) const ADDRESS: &str = "in-process";
/// Address of the second volume server.
pub(super) const REPLICA: &str = "replica";

#[tonic::async_trait]
impl Master for Inner {
    type HeartbeatStream = BoxStream<v1::HeartbeatCommand>;
    type WatchVolumeMapStream = BoxStream<v1::VolumeMapReply>;

    async fn heartbeat(&self, _: Request<Streaming<v1::HeartbeatReport>>) -> Answer<Self::HeartbeatStream> {
        not_here()
    }
    async fn lease_write(&self, request: Request<v1::LeaseWriteRequest>) -> Answer<v1::WriteLease> {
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
    async fn volume_map(&self, request: Request<v1::VolumeMapRequest>) -> Answer<v1::VolumeMapReply> {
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
    ) -> Answer<Self::WatchVolumeMapStream> {
        Ok(Response::new(Box::pin(stream::pending())))
    }
    async fn cluster_status(&self, _: Request<v1::ClusterStatusRequest>) -> Answer<v1::ClusterStatusReply> {
        not_here()
    }

    async fn repair_volume(
        &self,
        _: Request<v1::RepairVolumeRequest>,
    ) -> Result<Response<v1::RepairVolumeReply>, Status> {
        Err(Status::unimplemented("no test asks for it"))
    }

    async fn change_masters(
        &self,
        _: Request<v1::ChangeMembersRequest>,
    ) -> Result<Response<v1::ChangeMembersReply>, Status> {
        Err(Status::unimplemented("no test asks for it"))
    }

    async fn forget_server(
        &self,
        _: Request<v1::ForgetServerRequest>,
    ) -> Result<Response<v1::ForgetServerReply>, Status> {
        Err(Status::unimplemented("no test asks for it"))
    }

    async fn adopt_volumes(
        &self,
        _: Request<v1::AdoptVolumesRequest>,
    ) -> Result<Response<v1::AdoptVolumesReply>, Status> {
        Err(Status::unimplemented("no test asks for it"))
    }

    async fn create_volumes(
        &self,
        _: Request<v1::CreateVolumesRequest>,
    ) -> Result<Response<v1::CreateVolumesReply>, Status> {
        Err(Status::unimplemented("no test asks for it"))
    }

    async fn seal_volume(
        &self,
        _: Request<v1::SealVolumeRequest>,
    ) -> Result<Response<v1::SealVolumeReply>, Status> {
        Err(Status::unimplemented("no test asks for it"))
    }

    async fn move_volume(&self, _: Request<v1::MoveVolumeRequest>) -> Answer<v1::Job> {
        not_here()
    }
    async fn list_jobs(&self, _: Request<v1::ListJobsRequest>) -> Answer<v1::JobList> {
        not_here()
    }
    async fn change_job(&self, _: Request<v1::ChangeJobRequest>) -> Answer<v1::Job> {
        not_here()
    }
    async fn tier_status(&self, _: Request<v1::TierStatusRequest>) -> Answer<v1::TierStatusReply> {
        not_here()
    }
}

const _: () = assert!(MIB > 300_000, "the chunks of these tests go as one message");
