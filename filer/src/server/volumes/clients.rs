//! The interfaces through which background jobs and consistency checks reach the volume servers.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use hay_cluster_client::Remover;
use hay_cluster_client::master::{VolumeFault, VolumeInfo};
use hay_cluster_client::replicas::{ListCursor, ListedPage};
use hay_cluster_client::volume::NeedleRange;
use hay_cluster_client::writer::{BatchItem, Stored};
use hay_common::error::Failure;
use hay_common::ids::{Cookie, NeedleKey, VolumeId};

/// Clients for the volume servers.
#[derive(Clone, Default)]
pub(crate) struct VolumeClients {
    pub needles: Option<Arc<dyn RemoveNeedles>>,
    pub replicas: Option<Arc<dyn ReadReplicas>>,
}

/// One result per needle, in order. `Ok` means that no replica has the needle any more.
pub type Removed = Vec<Result<(), Failure>>;

/// Deletes needles from volume servers.
pub trait RemoveNeedles: Send + Sync {
    /// Deletes needles of one volume on all its replicas. Idempotent.
    ///
    /// # Errors
    /// Returns a failure that affects the entire batch.
    fn remove<'a>(
        &'a self,
        volume: VolumeId,
        needles: &'a [(NeedleKey, Cookie)],
    ) -> BoxFuture<'a, Result<Removed, Failure>>;
}

impl RemoveNeedles for Remover {
    fn remove<'a>(
        &'a self,
        volume: VolumeId,
        needles: &'a [(NeedleKey, Cookie)],
    ) -> BoxFuture<'a, Result<Removed, Failure>> {
        Box::pin(Remover::remove(self, volume, needles))
    }
}

/// Reads needles from individual replicas.
pub trait ReadReplicas: Send + Sync {
    /// Returns a volume's members, as confirmed by a quorum of the masters.
    ///
    /// # Errors
    /// Fails if the volume does not exist or the masters are unavailable.
    fn volume(&self, id: VolumeId) -> BoxFuture<'_, Result<VolumeInfo, Failure>>;

    /// Returns those of `ids` that are in the volume map, as confirmed by a quorum of the masters.
    fn mapped(&self, ids: Vec<VolumeId>) -> BoxFuture<'_, Result<BTreeSet<VolumeId>, Failure>>;

    /// Returns the volumes in which, as far as the masters know, a read may fail.
    fn faults(&self) -> BoxFuture<'_, Result<Vec<VolumeFault>, Failure>>;

    /// Whether the volume servers hold data in volumes that the masters do not know.
    fn has_unmapped_data(&self) -> BoxFuture<'_, Result<bool, Failure>>;

    /// Reads a needle's data from the server at `address`.
    fn read<'a>(&'a self, address: &'a str, needle: NeedleRange) -> BoxFuture<'a, Result<Bytes, Failure>>;

    /// Reads needles that fit in one message from the server at `address`, and returns a result for each.
    fn read_batch<'a>(
        &'a self,
        address: &'a str,
        needles: &'a [NeedleRange],
    ) -> BoxFuture<'a, Result<Vec<Result<Bytes, Failure>>, Failure>>;

    /// Lists the next needles of a sealed volume on the server at `address`. Restarts from the first needle
    /// if the volume file was replaced.
    fn list<'a>(
        &'a self,
        address: &'a str,
        volume: VolumeId,
        from: Option<ListCursor>,
    ) -> BoxFuture<'a, Result<ListedPage, Failure>>;
}

impl ReadReplicas for hay_cluster_client::ReplicaReader {
    fn volume(&self, id: VolumeId) -> BoxFuture<'_, Result<VolumeInfo, Failure>> {
        Box::pin(hay_cluster_client::ReplicaReader::volume(self, id))
    }

    fn mapped(&self, ids: Vec<VolumeId>) -> BoxFuture<'_, Result<BTreeSet<VolumeId>, Failure>> {
        Box::pin(hay_cluster_client::ReplicaReader::mapped(self, ids))
    }

    fn faults(&self) -> BoxFuture<'_, Result<Vec<VolumeFault>, Failure>> {
        Box::pin(hay_cluster_client::ReplicaReader::faults(self))
    }

    fn has_unmapped_data(&self) -> BoxFuture<'_, Result<bool, Failure>> {
        Box::pin(hay_cluster_client::ReplicaReader::has_unmapped_data(self))
    }

    fn read<'a>(&'a self, address: &'a str, needle: NeedleRange) -> BoxFuture<'a, Result<Bytes, Failure>> {
        Box::pin(hay_cluster_client::ReplicaReader::read(self, address, needle))
    }

    fn read_batch<'a>(
        &'a self,
        address: &'a str,
        needles: &'a [NeedleRange],
    ) -> BoxFuture<'a, Result<Vec<Result<Bytes, Failure>>, Failure>> {
        Box::pin(hay_cluster_client::ReplicaReader::read_batch(self, address, needles))
    }

    fn list<'a>(
        &'a self,
        address: &'a str,
        volume: VolumeId,
        from: Option<ListCursor>,
    ) -> BoxFuture<'a, Result<ListedPage, Failure>> {
        Box::pin(hay_cluster_client::ReplicaReader::list(self, address, volume, from))
    }
}

/// Stores needles in volumes.
pub trait StoreNeedles: Send + Sync {
    /// Returns the number of replicas that a small content would get now.
    ///
    /// # Errors
    /// Fails if the masters offer no writable volume.
    fn replicas(&self) -> BoxFuture<'_, Result<usize, Failure>>;

    /// Stores small contents and returns the location of each, in order.
    ///
    /// # Errors
    /// Returns a failure that affects the entire batch.
    fn store(&self, contents: Vec<BatchItem>)
    -> BoxFuture<'_, Result<Vec<Result<Stored, Failure>>, Failure>>;

    /// Makes the next calls use other volumes.
    fn avoid(&self, volume: VolumeId);
}

impl StoreNeedles for hay_cluster_client::Writer {
    fn replicas(&self) -> BoxFuture<'_, Result<usize, Failure>> {
        Box::pin(hay_cluster_client::Writer::replicas(self))
    }

    fn store(
        &self,
        contents: Vec<BatchItem>,
    ) -> BoxFuture<'_, Result<Vec<Result<Stored, Failure>>, Failure>> {
        Box::pin(self.store_batch(contents))
    }

    fn avoid(&self, volume: VolumeId) {
        hay_cluster_client::Writer::avoid(self, volume);
    }
}
