//! The masters as their clients need them: a write lease that is always there, the places of volumes, status.

mod lease;
mod locations;
pub mod types;

use std::sync::Arc;

use hay_common::clock::SharedClock;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{NodeId, VolumeId};
use hay_common::model::{LeasedVolume, SizeClass};
use hay_common::random::SharedRandom;
use hay_proto::rpc::DynMaster;
use tokio::task::JoinSet;

use crate::grpc::master as grpc;
use crate::members::{MembersChange, MembersChanged};
use crate::places::Places;
use lease::{AskedLast, Leases};
use locations::Locations;

pub use types::*;

/// A client of the masters. Cheap to clone; its background tasks end with its last clone, or by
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
    /// Over `master`. Starts the tasks that keep the write lease and follow the volume map; within a tokio runtime.
    pub fn start(master: DynMaster, clock: SharedClock, random: SharedRandom) -> Self {
        let leases = Arc::new(Leases::new(clock.clone()));
        let locations = Arc::new(Locations::new(clock));
        let mut tasks = JoinSet::new();
        let (keeping, places) = (leases.clone(), locations.clone());
        let (to_lease, lease_random) = (master.clone(), random.clone());
        tasks.spawn(async move { keeping.keep(to_lease, places, lease_random).await });
        let (following, to_watch) = (locations.clone(), master.clone());
        tasks.spawn(async move { following.follow(to_watch, random).await });
        Self(Arc::new(Inner { master, leases, locations, tasks: tokio::sync::Mutex::new(tasks) }))
    }

    /// A volume to append a content of `class` to. Calls no master; where there is no lease at all it waits a while
    /// for the one that is under way.
    pub async fn writable(&self, class: SizeClass) -> Result<Writable, Failure> {
        self.0.leases.writable(class).await
    }

    /// Another volume for what those that were `asked` are silent about: one that has as few servers as can be in common with
    /// them, and among equals the one that a random `draw` falls on. `None` where the lease has none that could fare better;
    /// a newer one, which may, is asked for. Waits for nothing.
    pub fn writable_besides(&self, class: SizeClass, asked: &[Writable], draw: u32) -> Option<Writable> {
        self.0.leases.besides(class, asked, draw)
    }

    /// The volume `silent` said nothing while `found`, which was asked later, took a content: those of its servers that the
    /// other does not have are asked last for a while, and those of the other no more.
    pub fn passed_over(&self, silent: &LeasedVolume, found: &LeasedVolume) {
        self.0.leases.passed_over(silent, found);
    }

    /// `volume` could not be appended to: it is not given out for a while, and other volumes are asked for.
    pub fn avoid(&self, volume: VolumeId) {
        self.0.leases.avoid(volume);
    }

    /// The server at `address` could not be written to: volumes without it come first for a while.
    pub fn avoid_server(&self, address: &str) {
        self.0.leases.avoid_server(AskedLast::Server(address.to_owned()));
    }

    /// The disk of the server at `address` is full: volumes without it come first for a while, even those that could not be
    /// written to.
    pub fn avoid_full_server(&self, address: &str) {
        self.0.leases.avoid_server(AskedLast::Full(address.to_owned()));
    }

    /// Whether there may be room for contents of `class`: not where each volume that is leased is on a server that is full.
    pub async fn may_have_room(&self, class: SizeClass) -> bool {
        self.0.leases.may_have_room(class).await
    }

    /// Begins to bring a sealed volume back to its number of copies, or with `dry_run` says what would be done.
    pub async fn repair_volume(&self, id: VolumeId, dry_run: bool) -> Result<RepairPlan, Failure> {
        grpc::repair_volume(&self.0.master, id, (dry_run, false), String::new()).await
    }

    /// Ends the repair of a volume that is under way, or with `dry_run` says what that would do.
    pub async fn give_up_repair(&self, id: VolumeId, dry_run: bool) -> Result<RepairPlan, Failure> {
        grpc::repair_volume(&self.0.master, id, (dry_run, true), String::new()).await
    }

    /// As [`MasterClient::repair_volume`], where the server that `lost` names by its id or its address is lost for good: its copy is given up even if
    /// it may have had what no other has.
    pub async fn repair_without(
        &self,
        id: VolumeId,
        lost: &str,
        dry_run: bool,
    ) -> Result<RepairPlan, Failure> {
        grpc::repair_volume(&self.0.master, id, (dry_run, false), lost.to_owned()).await
    }

    /// Makes further writable volumes of a class: all or none.
    pub async fn create_volumes(&self, class: SizeClass, count: u32) -> Result<Vec<VolumeInfo>, Failure> {
        grpc::create_volumes(&self.0.master, class, count).await
    }

    /// Seals a volume for good, or with `dry_run` says whether it could be done. One that waits for some of its servers is still
    /// writable.
    pub async fn seal_volume(&self, id: VolumeId, dry_run: bool) -> Result<VolumeInfo, Failure> {
        grpc::seal_volume(&self.0.master, id, dry_run).await
    }

    /// Gives a master that follows a vote, or takes one out of the group; with `dry_run` says what that would do. `name` is an
    /// id or an address.
    pub async fn change_masters(
        &self,
        name: &str,
        change: MembersChange,
        dry_run: bool,
    ) -> Result<MembersChanged, Failure> {
        grpc::change_masters(&self.0.master, name, change, dry_run).await
    }

    /// Takes a volume server that is gone for good out of the registry, or with `dry_run` only says which it is: its id and its
    /// address. `name` is either.
    pub async fn forget_server(&self, name: &str, dry_run: bool) -> Result<(NodeId, String), Failure> {
        grpc::forget_server(&self.0.master, name, dry_run).await
    }

    /// Enters the volumes in the map that volume servers have and the masters know nothing of, or with `dry_run` says which those are. With `merge`
    /// instead: what servers hold under the numbers of volumes of which they are no members becomes a part of those.
    pub async fn adopt_volumes(&self, dry_run: bool, merge: bool) -> Result<AdoptedVolumes, Failure> {
        grpc::adopt_volumes(&self.0.master, dry_run, merge).await
    }

    /// Where `volume` can be read. While no majority of the masters answers, this may be out of date, which harms nobody: a
    /// needle is named by its content.
    pub async fn locate(&self, volume: VolumeId) -> Result<Places, Failure> {
        self.0.locations.locate(&self.0.master, volume).await
    }

    /// What is known of `volume`'s places seems wrong: they are asked for anew the next time. Where nobody can say more, they
    /// are what they were.
    pub fn forget(&self, volume: VolumeId) {
        self.0.locations.forget(volume);
    }

    /// How the cluster is.
    pub async fn cluster_status(&self) -> Result<ClusterStatus, Failure> {
        grpc::cluster_status(&self.0.master).await
    }

    /// Up to `limit` volumes of the map with ids above `after`.
    pub async fn volumes(&self, after: VolumeId, limit: u32) -> Result<VolumePage, Failure> {
        grpc::volume_map(&self.0.master, Vec::new(), after, limit).await
    }

    /// Up to `limit` sealed volumes with ids above `after` that lack copies.
    pub async fn volumes_lacking(&self, after: VolumeId, limit: u32) -> Result<VolumePage, Failure> {
        grpc::lacking(&self.0.master, after, limit).await
    }

    /// One volume of the map.
    pub async fn volume(&self, id: VolumeId) -> Result<VolumeInfo, Failure> {
        let page = grpc::volume_map(&self.0.master, vec![id], VolumeId(0), 1).await?;
        page.volumes.into_iter().find(|info| info.id == id).ok_or_else(|| {
            Failure::new(ErrorCode::VolumeNotFound, format!("the masters know no volume {id}"))
        })
    }

    /// Whether contents of both classes can be written; else why not.
    pub fn ready(&self) -> Result<(), String> {
        self.0.leases.ready()
    }

    /// Ends the background tasks. What was leased can still be used.
    pub async fn shutdown(&self) {
        self.0.tasks.lock().await.shutdown().await;
    }
}

#[cfg(test)]
mod tests;
