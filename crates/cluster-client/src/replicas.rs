//! Access to individual replicas of a volume, for callers that compare their contents.

use std::collections::BTreeSet;

use bytes::{Bytes, BytesMut};
use futures::StreamExt;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{Cookie, Incarnation, NeedleKey, VolumeId};
use hay_common::limits::VOLUME_MAP_PAGE_MAX;
use hay_rpc::DynMaster;

use crate::addresses::ReplicaAddresses;
use crate::grpc;
use crate::limits::LOCATIONS_PER_FETCH;
use crate::master::{VolumeFault, VolumeInfo};
use crate::peers::Peers;
use crate::volume::{Data, NeedleRange, VolumeClient};

/// A needle as a server lists it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ListedNeedle {
    /// Together with `cookie`, identifies the needle.
    pub key: NeedleKey,
    pub cookie: Cookie,
    /// Data length in bytes.
    pub length: u32,
    /// Upper bound on when the needle was stored, in ms since the Unix epoch by the server's clock. `None` if
    /// unknown.
    pub stored_ms: Option<u64>,
}

/// A cursor in a listing of needles.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ListCursor {
    /// Identifies the volume's file, and changes when the file is rewritten. `offset` is valid only in that
    /// file.
    pub incarnation: Incarnation,
    /// File offset in bytes.
    pub offset: u64,
    /// Timestamp of the data at `offset`, as returned by the server.
    pub ms: u64,
}

/// A page of a volume's needles.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedPage {
    /// In file order.
    pub needles: Vec<ListedNeedle>,
    /// Cursor for the next page. `None` after the last.
    pub next: Option<ListCursor>,
}

/// Lists and reads needles on specific servers. Cheap to clone.
#[derive(Clone)]
pub struct ReplicaReader {
    master: DynMaster,
    peers: Peers,
    volumes: VolumeClient,
}

impl ReplicaReader {
    pub fn new(master: DynMaster, peers: Peers) -> Self {
        Self { master, volumes: VolumeClient::new(peers.clone()), peers }
    }

    /// Returns a volume's record, confirmed by a master quorum.
    ///
    /// # Errors
    /// Returns `volume_not_found` if the map has no such volume. Also fails without a quorum.
    pub async fn volume(&self, id: VolumeId) -> Result<VolumeInfo, Failure> {
        let page = grpc::master::volume_map(&self.master, vec![id], VolumeId(0), 1).await?;
        page.volumes.into_iter().find(|info| info.id == id).ok_or_else(|| {
            Failure::new(ErrorCode::VolumeNotFound, format!("volume {id} is not in the volume map"))
        })
    }

    /// Returns those of `ids` that are in the map, confirmed by a master quorum.
    pub async fn mapped(&self, ids: Vec<VolumeId>) -> Result<BTreeSet<VolumeId>, Failure> {
        let mut mapped = BTreeSet::new();
        for ids in ids.chunks(LOCATIONS_PER_FETCH as usize) {
            let page = grpc::master::volume_map(&self.master, ids.to_vec(), VolumeId(0), LOCATIONS_PER_FETCH)
                .await?;
            mapped.extend(page.volumes.iter().map(|info| info.id));
        }
        Ok(mapped)
    }

    /// Returns all volumes in the map, confirmed by a master quorum.
    pub async fn volumes(&self) -> Result<Vec<VolumeInfo>, Failure> {
        let mut volumes: Vec<VolumeInfo> = Vec::new();
        loop {
            let after = volumes.last().map_or(VolumeId(0), |last| last.id);
            let page =
                grpc::master::volume_map(&self.master, Vec::new(), after, VOLUME_MAP_PAGE_MAX as u32).await?;
            let is_last = !page.more || page.volumes.is_empty();
            volumes.extend(page.volumes);
            if is_last {
                return Ok(volumes);
            }
        }
    }

    /// See [`MasterClient::volume_faults`](crate::MasterClient::volume_faults).
    pub async fn faults(&self) -> Result<Vec<VolumeFault>, Failure> {
        grpc::losses::faults(&self.master).await
    }

    /// Whether the volume servers hold data in volumes that the masters do not know.
    pub async fn has_unmapped_data(&self) -> Result<bool, Failure> {
        Ok(grpc::master::cluster_status(&self.master).await?.unmapped_data)
    }

    /// Lists the next page of a sealed volume's needles on the server at `address`. Restarts from the
    /// beginning if the file was rewritten since the previous page.
    pub async fn list(
        &self,
        address: &str,
        volume: VolumeId,
        from: Option<ListCursor>,
    ) -> Result<ListedPage, Failure> {
        self.list_from(address, volume, from, false).await
    }

    /// Like `list`, but also accepts a writable volume or a replica whose membership the masters have not
    /// confirmed. The caller must not conclude anything from a needle's absence.
    pub async fn list_allowing_stale(
        &self,
        address: &str,
        volume: VolumeId,
        from: Option<ListCursor>,
    ) -> Result<ListedPage, Failure> {
        self.list_from(address, volume, from, true).await
    }

    async fn list_from(
        &self,
        address: &str,
        volume: VolumeId,
        from: Option<ListCursor>,
        allow_stale: bool,
    ) -> Result<ListedPage, Failure> {
        let server = self.peers.volume(address)?;
        let (page, incarnation) = grpc::volume::list(&server, volume, from, allow_stale).await?;
        match from.is_none_or(|from| from.incarnation == incarnation) {
            true => Ok(page),
            false => Ok(grpc::volume::list(&server, volume, None, allow_stale).await?.0),
        }
    }

    /// Reads a range of a needle from the server at `address` only.
    pub async fn read(&self, address: &str, range: NeedleRange) -> Result<Bytes, Failure> {
        let single_replica = ReplicaAddresses::new(vec![address.to_owned()], Vec::new());
        let mut parts = match self.volumes.read(single_replica, range).await? {
            Data::Whole(data) => return Ok(data),
            Data::Parts(parts) => parts,
        };
        // The range is at most one chunk long.
        let mut data = BytesMut::with_capacity(range.length as usize);
        while let Some(part) = parts.next().await {
            data.extend_from_slice(&part?);
        }
        Ok(data.freeze())
    }

    /// Reads ranges that fit in one message from the server at `address`, and returns a result for each. Ranges that
    /// are neighbours in a cold or coded volume share a read.
    pub async fn read_batch(
        &self,
        address: &str,
        ranges: &[NeedleRange],
    ) -> Result<Vec<Result<Bytes, Failure>>, Failure> {
        self.volumes.read_batch_from(address, ranges).await
    }
}
