//! A volume's servers one by one, for whoever compares what they have.

use bytes::{Bytes, BytesMut};
use futures::StreamExt;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{Cookie, Incarnation, NeedleKey, VolumeId};
use hay_common::limits::VOLUME_MAP_PAGE_MAX;
use hay_proto::rpc::DynMaster;

use crate::grpc;
use crate::master::VolumeInfo;
use crate::peers::Peers;
use crate::places::Places;
use crate::volume::{Data, NeedleRange, VolumeClient};

/// A needle as a server lists it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ListedNeedle {
    /// First half of its name.
    pub key: NeedleKey,
    /// Second half.
    pub cookie: Cookie,
    /// Bytes of its data.
    pub length: u32,
    /// When it was stored at the latest, in ms since 1970 by the server's clock; `None` where that can't be told.
    pub stored_ms: Option<u64>,
}

/// Where a listing goes on: in which writing of the volume's file, at which place, and how old that is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ListPlace {
    /// Of the file: places in another one say nothing.
    pub incarnation: Incarnation,
    /// In bytes.
    pub offset: u64,
    /// As the server said.
    pub ms: u64,
}

/// Some needles of a volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedPage {
    /// In the order of the file.
    pub needles: Vec<ListedNeedle>,
    /// `None` after the last.
    pub next: Option<ListPlace>,
}

/// Reads needles from servers that are named. Cheap to clone.
#[derive(Clone)]
pub struct ReplicaReader {
    master: DynMaster,
    peers: Peers,
    volumes: VolumeClient,
}

impl ReplicaReader {
    /// By the map of `master`, on `peers`.
    pub fn new(master: DynMaster, peers: Peers) -> Self {
        Self { master, volumes: VolumeClient::new(peers.clone()), peers }
    }

    /// What a majority of the masters says of a volume.
    ///
    /// # Errors
    /// `volume_not_found`, or that they can't say.
    pub async fn volume(&self, id: VolumeId) -> Result<VolumeInfo, Failure> {
        let page = grpc::master::volume_map(&self.master, vec![id], VolumeId(0), 1).await?;
        page.volumes.into_iter().find(|info| info.id == id).ok_or_else(|| {
            Failure::new(ErrorCode::VolumeNotFound, format!("the masters know no volume {id}"))
        })
    }

    /// All volumes that a majority of the masters knows.
    ///
    /// # Errors
    /// That they can't say.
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

    /// The next needles of a sealed volume as the server at `address` has it. From the first on where its file was written anew since
    /// the last page.
    ///
    /// # Errors
    /// Why it does not list them.
    pub async fn list(
        &self,
        address: &str,
        volume: VolumeId,
        from: Option<ListPlace>,
    ) -> Result<ListedPage, Failure> {
        self.list_from(address, volume, from, false).await
    }

    /// The same of any volume, also one that takes writes, and of a copy that no master has confirmed: for whoever looks for what there is, and
    /// concludes nothing from what there is not.
    ///
    /// # Errors
    /// Why it does not list them.
    pub async fn list_as_it_stands(
        &self,
        address: &str,
        volume: VolumeId,
        from: Option<ListPlace>,
    ) -> Result<ListedPage, Failure> {
        self.list_from(address, volume, from, true).await
    }

    async fn list_from(
        &self,
        address: &str,
        volume: VolumeId,
        from: Option<ListPlace>,
        as_it_stands: bool,
    ) -> Result<ListedPage, Failure> {
        let server = self.peers.volume(address)?;
        let (page, incarnation) = grpc::volume::list(&server, volume, from, as_it_stands).await?;
        match from.is_none_or(|from| from.incarnation == incarnation) {
            true => Ok(page),
            false => Ok(grpc::volume::list(&server, volume, None, as_it_stands).await?.0),
        }
    }

    /// Part of a needle as the server at `address` has it, and no other.
    ///
    /// # Errors
    /// Why it does not give it.
    pub async fn read(&self, address: &str, range: NeedleRange) -> Result<Bytes, Failure> {
        let only = Places::new(vec![address.to_owned()], Vec::new());
        let mut parts = match self.volumes.read(only, range).await? {
            Data::Whole(data) => return Ok(data),
            Data::Parts(parts) => parts,
        };
        // At most a chunk.
        let mut data = BytesMut::with_capacity(range.length as usize);
        while let Some(part) = parts.next().await {
            data.extend_from_slice(&part?);
        }
        Ok(data.freeze())
    }
}
