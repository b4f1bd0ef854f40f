use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use futures::StreamExt;
use futures::stream;
use hay_common::clock::ManualClock;
use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::VOLUMES_AVOIDED_MAX;
use hay_rpc::v1::master_server::Master;
use hay_rpc::v1::{
    ClusterStatusReply, ClusterStatusRequest, HeartbeatCommand, HeartbeatReport, LeaseWriteRequest,
    LeasedVolume, SizeClass, VolumeMapReply, VolumeMapRequest, VolumeMember, VolumeRecord, VolumeState,
    WatchVolumeMapRequest, WriteLease,
};
use hay_rpc::{BoxStream, DynMaster, Peer, direct_master, to_status, with_leader};
use parking_lot::Mutex;
use tokio::sync::broadcast;
use tonic::{Request, Response, Status, Streaming};

/// A fake master. `volumes` maps each id to its comma-separated addresses. Even ids are for small contents.
pub(crate) struct FakeMaster {
    pub volumes: Mutex<BTreeMap<u32, String>>,
    /// The volumes that a lease lists as its fallback.
    pub fallback: Mutex<BTreeSet<u32>>,
    pub demoting: AtomicBool,
    pub is_uneven: AtomicBool,
    pub ttl_ms: AtomicU64,
    pub leases: AtomicUsize,
    pub fetches: AtomicUsize,
    pub watchers: AtomicUsize,
    pub failure: Mutex<Option<ErrorCode>>,
    /// The leader to name in a failure.
    pub leader: Mutex<Option<String>>,
    /// Simulates a lost quorum: leases and watches fail, and confirmed map requests hang.
    pub has_no_quorum: AtomicBool,
    /// All map requests hang.
    pub hangs: AtomicBool,
    /// The map's version.
    pub version: AtomicU64,
    /// The epoch of all volumes.
    pub epoch: AtomicU64,
    /// Volumes have only the listed servers, without the extra dead member and the one that is still being
    /// copied.
    pub omits_extra_members: AtomicBool,
    changes: Mutex<broadcast::Sender<u32>>,
}

impl FakeMaster {
    pub(crate) fn new(volumes: impl IntoIterator<Item = u32>) -> Arc<Self> {
        Arc::new(Self {
            volumes: Mutex::new(volumes.into_iter().map(|id| (id, "here:1".to_owned())).collect()),
            fallback: Mutex::default(),
            demoting: AtomicBool::new(false),
            is_uneven: AtomicBool::new(false),
            ttl_ms: AtomicU64::new(60_000),
            leases: AtomicUsize::new(0),
            fetches: AtomicUsize::new(0),
            watchers: AtomicUsize::new(0),
            failure: Mutex::default(),
            leader: Mutex::default(),
            has_no_quorum: AtomicBool::new(false),
            hangs: AtomicBool::new(false),
            version: AtomicU64::new(1),
            epoch: AtomicU64::new(1),
            omits_extra_members: AtomicBool::new(false),
            changes: Mutex::new(broadcast::Sender::new(16)),
        })
    }

    pub(crate) fn served(self: &Arc<Self>) -> DynMaster {
        self.served_to(super::gateway())
    }

    pub(crate) fn served_to(self: &Arc<Self>, peer: Peer) -> DynMaster {
        direct_master(self.clone(), super::guard(ManualClock::at(1)), peer)
    }

    /// Moves the volume to the server `moved-{id}:1` and notifies watchers.
    pub(crate) fn move_away(&self, id: u32) {
        self.volumes.lock().insert(id, moved(id));
        let _ = self.changes.lock().send(id);
    }

    /// Ends all watches.
    pub(crate) fn close_watches(&self) {
        *self.changes.lock() = broadcast::Sender::new(16);
    }

    fn injected_failure(&self) -> Result<(), Status> {
        let Some(code) = *self.failure.lock() else { return Ok(()) };
        let status = to_status(Failure::new(code, "injected failure"));
        Err(match &*self.leader.lock() {
            Some(leader) => with_leader(status, leader),
            None => status,
        })
    }

    fn require_leader(&self) -> Result<(), Status> {
        self.injected_failure()?;
        match self.has_no_quorum.load(Ordering::SeqCst) {
            true => Err(to_status(Failure::new(ErrorCode::NotLeader, "no quorum"))),
            false => Ok(()),
        }
    }

    fn reply(&self, ids: impl Iterator<Item = u32>) -> VolumeMapReply {
        let volumes = self.volumes.lock();
        let records = ids.filter_map(|id| volumes.get(&id).map(|address| self.record(id, address)));
        let version = self.version.load(Ordering::SeqCst);
        VolumeMapReply {
            volumes: records.collect(),
            version,
            last_assigned: LAST_ASSIGNED,
            ..Default::default()
        }
    }

    fn record(&self, id: u32, addresses: &str) -> VolumeRecord {
        let mut record = record(id, addresses);
        record.epoch = self.epoch.load(Ordering::SeqCst);
        if self.omits_extra_members.load(Ordering::SeqCst) {
            let member = record.members.pop().unwrap_or_default();
            let member_at = |address: &str| VolumeMember { address: address.to_owned(), ..member.clone() };
            record.members = addresses.split(',').map(member_at).collect();
        }
        record
    }
}

/// The highest volume id ever assigned.
pub(crate) const LAST_ASSIGNED: u32 = 100;

fn moved(id: u32) -> String {
    format!("moved-{id}:1")
}

fn class(id: u32) -> SizeClass {
    if id.is_multiple_of(2) { SizeClass::Small } else { SizeClass::Large }
}

fn record(id: u32, address: &str) -> VolumeRecord {
    let member = VolumeMember {
        node: vec![1; 16].into(),
        address: address.to_owned(),
        alive: true,
        ..VolumeMember::default()
    };
    let filling = VolumeMember { address: "filling:1".into(), filling: true, ..member.clone() };
    let dead = VolumeMember { address: "dead:1".into(), alive: false, ..member.clone() };
    VolumeRecord {
        id,
        class: class(id).into(),
        state: VolumeState::Writable.into(),
        members: vec![dead, filling, member],
        ..VolumeRecord::default()
    }
}

#[tonic::async_trait]
impl Master for FakeMaster {
    type HeartbeatStream = BoxStream<HeartbeatCommand>;

    async fn heartbeat(
        &self,
        _: Request<Streaming<HeartbeatReport>>,
    ) -> Result<Response<BoxStream<HeartbeatCommand>>, Status> {
        self.require_leader()?;
        Ok(Response::new(stream::empty().boxed()))
    }

    async fn lease_write(&self, request: Request<LeaseWriteRequest>) -> Result<Response<WriteLease>, Status> {
        self.leases.fetch_add(1, Ordering::SeqCst);
        self.require_leader()?;
        let avoid = &request.get_ref().avoid;
        assert!(avoid.len() <= VOLUMES_AVOIDED_MAX);
        let volumes = self.volumes.lock();
        let leased = volumes.iter().filter(|(id, _)| !avoid.contains(id)).map(|(id, address)| LeasedVolume {
            volume: *id,
            epoch: 1,
            class: class(*id).into(),
            replicas: address.split(',').map(str::to_owned).collect(),
        });
        let (fallback, volumes) = leased.partition(|leased| self.fallback.lock().contains(&leased.volume));
        let reply = WriteLease {
            volumes,
            fallback,
            demoting: self.demoting.load(Ordering::SeqCst),
            is_even: !self.is_uneven.load(Ordering::SeqCst),
            token: "lease".into(),
            ttl_ms: self.ttl_ms.load(Ordering::SeqCst),
        };
        Ok(Response::new(reply))
    }

    async fn volume_map(
        &self,
        request: Request<VolumeMapRequest>,
    ) -> Result<Response<VolumeMapReply>, Status> {
        self.fetches.fetch_add(1, Ordering::SeqCst);
        self.injected_failure()?;
        tokio::task::yield_now().await;
        let request = request.into_inner();
        let waits_for_quorum = self.has_no_quorum.load(Ordering::SeqCst) && !request.allow_stale;
        if waits_for_quorum || self.hangs.load(Ordering::SeqCst) {
            std::future::pending::<()>().await;
        }
        if request.volumes.is_empty() {
            let all: Vec<_> = self.volumes.lock().keys().copied().collect();
            let page = all.into_iter().filter(|id| *id > request.after).take(request.limit as usize);
            return Ok(Response::new(self.reply(page)));
        }
        Ok(Response::new(self.reply(request.volumes.into_iter())))
    }

    type WatchVolumeMapStream = BoxStream<VolumeMapReply>;

    async fn watch_volume_map(
        &self,
        _: Request<WatchVolumeMapRequest>,
    ) -> Result<Response<BoxStream<VolumeMapReply>>, Status> {
        self.require_leader()?;
        let changes = self.changes.lock().subscribe();
        self.watchers.fetch_add(1, Ordering::SeqCst);
        let changes = stream::unfold(changes, |mut changes| async move {
            let id = changes.recv().await.ok()?;
            let reply = VolumeMapReply {
                volumes: vec![record(id, &moved(id))],
                version: u64::from(id),
                ..Default::default()
            };
            Some((Ok(reply), changes))
        });
        Ok(Response::new(changes.boxed()))
    }

    async fn cluster_status(
        &self,
        _: Request<ClusterStatusRequest>,
    ) -> Result<Response<ClusterStatusReply>, Status> {
        self.injected_failure()?;
        let reply =
            ClusterStatusReply { cluster: vec![1; 16].into(), ready: true, ..ClusterStatusReply::default() };
        Ok(Response::new(reply))
    }

    async fn repair_volume(
        &self,
        _: Request<hay_rpc::v1::RepairVolumeRequest>,
    ) -> Result<Response<hay_rpc::v1::RepairVolumeReply>, Status> {
        Err(Status::unimplemented("not implemented by this fake"))
    }

    async fn scrub_masters(
        &self,
        _: Request<hay_rpc::v1::ScrubMembersRequest>,
    ) -> Result<Response<hay_rpc::v1::ScrubMembersReply>, Status> {
        Err(Status::unimplemented("not implemented by this fake"))
    }

    async fn change_masters(
        &self,
        _: Request<hay_rpc::v1::ChangeMembersRequest>,
    ) -> Result<Response<hay_rpc::v1::ChangeMembersReply>, Status> {
        Err(Status::unimplemented("not implemented by this fake"))
    }

    async fn forget_server(
        &self,
        _: Request<hay_rpc::v1::ForgetServerRequest>,
    ) -> Result<Response<hay_rpc::v1::ForgetServerReply>, Status> {
        Err(Status::unimplemented("not implemented by this fake"))
    }

    async fn adopt_volumes(
        &self,
        _: Request<hay_rpc::v1::AdoptVolumesRequest>,
    ) -> Result<Response<hay_rpc::v1::AdoptVolumesReply>, Status> {
        Err(Status::unimplemented("not implemented by this fake"))
    }

    async fn create_volumes(
        &self,
        _: Request<hay_rpc::v1::CreateVolumesRequest>,
    ) -> Result<Response<hay_rpc::v1::CreateVolumesReply>, Status> {
        Err(Status::unimplemented("not implemented by this fake"))
    }

    async fn seal_volume(
        &self,
        _: Request<hay_rpc::v1::SealVolumeRequest>,
    ) -> Result<Response<hay_rpc::v1::SealVolumeReply>, Status> {
        Err(Status::unimplemented("not implemented by this fake"))
    }

    async fn move_volume(
        &self,
        _: Request<hay_rpc::v1::MoveVolumeRequest>,
    ) -> Result<Response<hay_rpc::v1::Job>, Status> {
        Err(Status::unimplemented("not implemented by this fake"))
    }

    async fn list_jobs(
        &self,
        _: Request<hay_rpc::v1::ListJobsRequest>,
    ) -> Result<Response<hay_rpc::v1::JobList>, Status> {
        Err(Status::unimplemented("not implemented by this fake"))
    }

    async fn change_job(
        &self,
        _: Request<hay_rpc::v1::ChangeJobRequest>,
    ) -> Result<Response<hay_rpc::v1::Job>, Status> {
        Err(Status::unimplemented("not implemented by this fake"))
    }

    async fn tier_status(
        &self,
        _: Request<hay_rpc::v1::TierStatusRequest>,
    ) -> Result<Response<hay_rpc::v1::TierStatusReply>, Status> {
        Err(Status::unimplemented("not implemented by this fake"))
    }

    async fn drain_server(
        &self,
        _: Request<hay_rpc::v1::DrainServerRequest>,
    ) -> Result<Response<hay_rpc::v1::Drain>, Status> {
        Err(Status::unimplemented("not implemented by this fake"))
    }

    async fn set_maintenance_window(
        &self,
        _: Request<hay_rpc::v1::SetMaintenanceWindowRequest>,
    ) -> Result<Response<hay_rpc::v1::MaintenanceWindow>, Status> {
        Err(Status::unimplemented("not implemented by this fake"))
    }

    async fn balance_volumes(
        &self,
        _: Request<hay_rpc::v1::BalanceVolumesRequest>,
    ) -> Result<Response<hay_rpc::v1::Balance>, Status> {
        Err(Status::unimplemented("not implemented by this fake"))
    }

    async fn set_replicas(
        &self,
        _: Request<hay_rpc::v1::SetReplicasRequest>,
    ) -> Result<Response<hay_rpc::v1::ReplicaChange>, Status> {
        Err(Status::unimplemented("not implemented by this fake"))
    }

    async fn list_volume_faults(
        &self,
        _: Request<hay_rpc::v1::ListVolumeFaultsRequest>,
    ) -> Result<Response<hay_rpc::v1::ListVolumeFaultsReply>, Status> {
        Err(Status::unimplemented("not implemented by this fake"))
    }

    async fn exchange_commit_marks(
        &self,
        _: Request<hay_rpc::v1::CommitMarks>,
    ) -> Result<Response<hay_rpc::v1::CommitMarks>, Status> {
        Err(Status::unimplemented("not implemented by this fake"))
    }

    async fn abandon_volume(
        &self,
        _: Request<hay_rpc::v1::AbandonVolumeRequest>,
    ) -> Result<Response<hay_rpc::v1::AbandonVolumeReply>, Status> {
        Err(Status::unimplemented("not implemented by this fake"))
    }

    async fn get_maintenance_status(
        &self,
        _: Request<hay_rpc::v1::MaintenanceStatusRequest>,
    ) -> Result<Response<hay_rpc::v1::MaintenanceStatus>, Status> {
        Err(Status::unimplemented("not implemented by this fake"))
    }
}
