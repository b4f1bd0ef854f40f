//! Client of the masters: a cached write lease, cached volume locations, status and administration.
//!
//! A volume that failed a write is only skipped for 30 s. Gateways and filers accept a newer volume map from a
//! master that is a follower only while there is no leader, because a follower can lag indefinitely. They follow
//! redirects, so one reachable master in their list suffices. A read is retried for 8 s, and reports corruption
//! only if every replica answered.

mod lease;
mod locations;
mod losses;
mod maintenance;
mod tiers;
pub mod types;

use std::sync::Arc;

use hay_common::clock::SharedClock;
use hay_common::cluster::{ClusterStatus, MemberScrub, MembersChange, MembersChanged};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{NodeId, VolumeId};
use hay_common::maintenance::AdoptionMode;
use hay_common::model::{LeasedVolume, SizeClass};
use hay_common::random::SharedRandom;
use hay_rpc::DynMaster;
use tokio::task::JoinSet;

use crate::addresses::ReplicaAddresses;
use crate::grpc::master as grpc;
use lease::{Leases, Penalty};
use locations::Locations;

pub(crate) use lease::NoVolume;
pub use types::*;

/// A client of the masters. Cheap to clone. Its background tasks stop when the last clone is dropped, or on
/// [`MasterClient::shutdown`].
#[derive(Clone)]
pub struct MasterClient(Arc<Inner>);

struct Inner {
    master: DynMaster,
    leases: Arc<Leases>,
    locations: Arc<Locations>,
    tasks: tokio::sync::Mutex<JoinSet<()>>,
}

impl MasterClient {
    /// Creates a client and starts the tasks that renew the write lease and follow the volume map. Requires a
    /// tokio runtime.
    pub fn start(master: DynMaster, clock: SharedClock, random: SharedRandom) -> Self {
        Self::start_beside(Vec::new(), master, clock, random)
    }

    /// Like [`Self::start`], for a process that has the volume servers at the addresses `local`. Its appends go through
    /// them where possible, so that their bytes cross the network once less.
    pub fn start_beside(
        local: Vec<String>,
        master: DynMaster,
        clock: SharedClock,
        random: SharedRandom,
    ) -> Self {
        let leases = Arc::new(Leases::new(local, clock.clone()));
        let locations = Arc::new(Locations::new(clock));
        let mut tasks = JoinSet::new();
        let (renewal_leases, renewal_locations) = (leases.clone(), locations.clone());
        let (renewal_master, lease_random) = (master.clone(), random.clone());
        tasks.spawn(async move {
            renewal_leases.run_renewal(renewal_master, renewal_locations, lease_random).await
        });
        let (watch_locations, watch_master) = (locations.clone(), master.clone());
        tasks.spawn(async move { watch_locations.follow(watch_master, random).await });
        Self(Arc::new(Inner { master, leases, locations, tasks: tokio::sync::Mutex::new(tasks) }))
    }

    /// Returns a volume for a content of `class`, without calling a master. If none is usable, waits a
    /// limited time for the next lease.
    pub async fn writable(&self, class: SizeClass) -> Result<Writable, Failure> {
        Ok(self.wait_for_volume(class).await?)
    }

    /// Like [`Self::writable`], for a caller that must decide whether to try again.
    pub(crate) async fn wait_for_volume(&self, class: SizeClass) -> Result<Writable, NoVolume> {
        self.0.leases.writable(class).await
    }

    /// Picks a volume for hedging an append that the volumes in `pending` have not answered. It shares as few
    /// servers with them as possible, and `random_start` breaks ties. Returns `None` if the lease has no
    /// better candidate, and then requests a newer lease. Never waits.
    pub fn hedge_target(
        &self,
        class: SizeClass,
        pending: &[Writable],
        random_start: u32,
    ) -> Option<Writable> {
        self.0.leases.hedge_target(class, pending, random_start)
    }

    /// Records that a hedge on `winner` succeeded while `slow` had not answered. Servers that only `slow`
    /// has are deprioritised for a while, and the penalties of the servers of `winner` are cleared.
    pub fn record_hedge_win(&self, slow: &LeasedVolume, winner: &LeasedVolume) {
        self.0.leases.record_hedge_win(slow, winner);
    }

    /// Records a failed append to `volume`. It is skipped for a while, and a new lease is requested.
    pub fn avoid(&self, volume: VolumeId) {
        self.0.leases.avoid(volume);
    }

    /// Records a failed write to the server at `address`. Volumes without it are preferred for a while.
    pub fn avoid_server(&self, address: &str) {
        self.0.leases.avoid_server(Penalty::WriteFailed(address.to_owned()));
    }

    /// Records that the server at `address` has a full disk. Volumes without it are preferred for a while,
    /// even those on servers that failed a write.
    pub fn avoid_full_server(&self, address: &str) {
        self.0.leases.avoid_server(Penalty::Full(address.to_owned()));
    }

    /// Returns false if every leased volume of `class` has a replica on a full server.
    pub async fn may_have_space(&self, class: SizeClass) -> bool {
        self.0.leases.may_have_space(class).await
    }

    /// Whether the masters last reported that demotion will free space.
    pub(crate) fn is_demoting(&self) -> bool {
        self.0.leases.is_demoting()
    }

    /// Requests a new write lease without waiting for it.
    pub(crate) fn request_lease(&self) {
        self.0.leases.request();
    }

    /// Starts restoring a sealed volume's replica count. With `dry_run`, only returns the plan.
    pub async fn repair_volume(&self, id: VolumeId, dry_run: bool) -> Result<RepairPlan, Failure> {
        grpc::repair_volume(&self.0.master, id, false, String::new(), dry_run).await
    }

    /// Cancels a volume's running repair. With `dry_run`, only reports the effect.
    pub async fn cancel_repair(&self, id: VolumeId, dry_run: bool) -> Result<RepairPlan, Failure> {
        grpc::repair_volume(&self.0.master, id, true, String::new(), dry_run).await
    }

    /// Like [`MasterClient::repair_volume`], but treats the server `lost` (an id or address) as permanently
    /// lost. Its replica is abandoned even if it may hold needles that no other has.
    pub async fn repair_without(
        &self,
        id: VolumeId,
        lost: &str,
        dry_run: bool,
    ) -> Result<RepairPlan, Failure> {
        grpc::repair_volume(&self.0.master, id, false, lost.to_owned(), dry_run).await
    }

    /// Creates `count` additional writable volumes of `class`, either all or none.
    pub async fn create_volumes(&self, class: SizeClass, count: u32) -> Result<Vec<VolumeInfo>, Failure> {
        grpc::create_volumes(&self.0.master, class, count).await
    }

    /// Permanently seals a volume. With `dry_run`, only checks that it could. The returned volume is still
    /// writable if some of its servers have not replied yet.
    pub async fn seal_volume(&self, id: VolumeId, dry_run: bool) -> Result<VolumeInfo, Failure> {
        grpc::seal_volume(&self.0.master, id, dry_run).await
    }

    /// Returns the latest metadata scrub of each master. With `start`, begins a new one first.
    pub async fn scrub_masters(&self, start: bool) -> Result<Vec<MemberScrub>, Failure> {
        grpc::scrub_masters(&self.0.master, start).await
    }

    /// Changes the masters' Raft group. `name` is a master's id or address.
    /// With `dry_run`, only reports the effect.
    pub async fn change_masters(
        &self,
        name: &str,
        change: MembersChange,
        dry_run: bool,
    ) -> Result<MembersChanged, Failure> {
        grpc::change_masters(&self.0.master, name, change, dry_run).await
    }

    /// Unregisters a volume server that is permanently gone, and returns its id and address. `name` is either
    /// of those. With `dry_run`, only looks the server up.
    pub async fn forget_server(&self, name: &str, dry_run: bool) -> Result<(NodeId, String), Failure> {
        grpc::forget_server(&self.0.master, name, dry_run).await
    }

    /// Adds volumes to the map that volume servers hold but the masters do not know. With `dry_run`, only
    /// reports the volumes.
    pub async fn adopt_volumes(&self, dry_run: bool, mode: AdoptionMode) -> Result<AdoptedVolumes, Failure> {
        grpc::adopt_volumes(&self.0.master, dry_run, mode).await
    }

    /// Returns the servers from which `volume` can be read. Without a master quorum the result may be stale,
    /// which is harmless because needles are immutable.
    pub async fn locate(&self, volume: VolumeId) -> Result<ReplicaAddresses, Failure> {
        self.0.locations.locate(&self.0.master, volume).await
    }

    /// Marks the cached locations of `volume` as possibly stale, so that the next use fetches them again.
    /// They are kept if that fetch fails.
    pub fn mark_location_stale(&self, volume: VolumeId) {
        self.0.locations.mark_stale(volume);
    }

    /// Returns the cluster's status.
    pub async fn cluster_status(&self) -> Result<ClusterStatus, Failure> {
        grpc::cluster_status(&self.0.master).await
    }

    /// Lists up to `limit` volumes with ids above `after`.
    pub async fn volumes(&self, after: VolumeId, limit: u32) -> Result<VolumePage, Failure> {
        grpc::volume_map(&self.0.master, Vec::new(), after, limit).await
    }

    /// Lists up to `limit` under-replicated sealed volumes with ids above `after`.
    pub async fn under_replicated_volumes(&self, after: VolumeId, limit: u32) -> Result<VolumePage, Failure> {
        grpc::under_replicated(&self.0.master, after, limit).await
    }

    /// Returns one volume's record from the map.
    pub async fn volume(&self, id: VolumeId) -> Result<VolumeInfo, Failure> {
        let page = grpc::volume_map(&self.0.master, vec![id], VolumeId(0), 1).await?;
        page.volumes.into_iter().find(|info| info.id == id).ok_or_else(|| {
            Failure::new(ErrorCode::VolumeNotFound, format!("volume {id} is not in the volume map"))
        })
    }

    /// Fails with the reason unless contents of both size classes can be written.
    pub fn ready(&self) -> Result<(), String> {
        self.0.leases.ready()
    }

    /// Stops the background tasks. The current lease stays usable.
    pub async fn shutdown(&self) {
        self.0.tasks.lock().await.shutdown().await;
    }
}

#[cfg(test)]
mod tests;
