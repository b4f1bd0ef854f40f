//! Appends needles to leased volumes and reads them from any replica.

mod jobs;
mod pin;
mod read;
mod verify;

use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use futures::Stream;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{Cookie, Epoch, Incarnation, NeedleKey, NodeId, VolumeId};
use hay_common::limits::{APPEND_TIMEOUT, APPEND_UNARY_BYTES_MAX, NEEDLE_BYTES_MAX};
use hay_common::model::{Codec, LeasedVolume, SizeClass, VolumeState};

use crate::grpc;
use crate::hedges::HedgeBudget;
use crate::limits::{APPEND_BULK_TIMEOUT, APPEND_PART_BYTES_MAX, VOLUME_PROBE_TIMEOUT};
use crate::peers::Peers;

pub use jobs::{VolumeJob, VolumeJobState, VolumeJobStatus};
pub use verify::Verdict;

/// A byte range of one needle's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NeedleRange {
    pub volume: VolumeId,
    pub key: NeedleKey,
    pub cookie: Cookie,
    /// Offset of the first byte within the needle's data.
    pub offset: u32,
    /// Exact number of bytes.
    pub length: u32,
}

/// A range's bytes, in order. The stream yields exactly the range's length, or an error.
pub type Parts = Pin<Box<dyn Stream<Item = Result<Bytes, Failure>> + Send>>;

/// The result of a read.
pub enum Data {
    /// The whole range in one buffer.
    Whole(Bytes),
    /// A stream of parts of at most 1 MiB.
    Parts(Parts),
}

/// A volume server's volumes and disk space.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeServerStatus {
    pub background_jobs: Vec<hay_common::jobs::BackgroundJob>,
    pub node: NodeId,
    pub volumes: Vec<VolumeReport>,
    /// Free disk space.
    pub free_bytes: u64,
    /// Total disk space.
    pub total_bytes: u64,
    /// `sync` or `async`.
    pub durability: String,
    /// Why the server is not ready, if it is not.
    pub not_ready: Option<String>,
}

/// One volume as its server sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeReport {
    pub id: VolumeId,
    /// The highest epoch seen.
    pub epoch: Epoch,
    pub class: SizeClass,
    pub state: VolumeState,
    /// Why this replica is read-only, if it is.
    pub read_only_reason: Option<String>,
    /// Bytes used in the data file.
    pub size_bytes: u64,
    pub needles: u64,
    /// Bytes that compaction could reclaim.
    pub garbage_bytes: u64,
    /// Identifies the volume's file. Changes when the file is rewritten.
    pub incarnation: Incarnation,
    /// The replica is still being copied.
    pub is_filling: bool,
    /// The file holds only pointers into the shards of an erasure-coded volume.
    pub is_index: bool,
}

/// The result of [`VolumeClient::probe`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Probe {
    /// The server with this id answered both messages.
    Sound(NodeId),
    SmallOnly,
    Unreachable(Failure),
}

/// A client of all volume servers. Cheap to clone.
#[derive(Clone)]
pub struct VolumeClient {
    peers: Peers,
    /// The hedge budget for reads.
    hedges: Arc<HedgeBudget>,
    /// How many times each read counts towards its content's heat, the read frequency that decides its tier.
    weight: u32,
}

impl VolumeClient {
    pub fn new(peers: Peers) -> Self {
        Self { peers, hedges: Arc::default(), weight: 1 }
    }

    /// Returns a client whose reads count `weight` times in tiering decisions.
    pub fn with_weight(&self, weight: u32) -> Self {
        Self { weight, ..self.clone() }
    }

    /// Appends one needle to the leased volume. On success, it is on disk on every replica. This does not
    /// retry: after a failure, the caller picks another cookie or volume.
    pub async fn append(
        &self,
        target: &LeasedVolume,
        lease_token: &Bytes,
        key: NeedleKey,
        cookie: Cookie,
        codec: Codec,
        data: Bytes,
    ) -> Result<(), Failure> {
        if data.len() > NEEDLE_BYTES_MAX {
            let text =
                format!("needle of {} bytes exceeds the limit of {NEEDLE_BYTES_MAX} bytes", data.len());
            return Err(Failure::new(ErrorCode::TooLarge, text));
        }
        let primary = primary(target)?;
        let server = self.peers.volume(primary)?;
        let needle = grpc::volume::Needle { key, cookie, codec, data };
        let length = needle.data.len();
        let is_small = length <= APPEND_UNARY_BYTES_MAX;
        let call = async {
            match length <= APPEND_PART_BYTES_MAX {
                true => grpc::volume::append_unary(&server, target, lease_token, needle).await,
                false => grpc::volume::append_stream(&server, target, lease_token, needle).await,
            }
        };
        if target.replicas.len() < 2 {
            return call.await;
        }
        // With several servers another volume may work, so do not wait the full RPC timeout for an
        // unresponsive one.
        let timeout = if is_small { APPEND_TIMEOUT } else { APPEND_BULK_TIMEOUT };
        let appended = tokio::time::timeout(timeout, call).await.unwrap_or_else(|_| Err(timed_out(primary)));
        self.record_outcome(primary, appended)
    }

    /// Appends small needles to the leased volume in one call. They must fit in one message. Returns a result
    /// for each, which is `Ok` if the needle is on disk on every replica.
    pub(crate) async fn append_batch(
        &self,
        target: &LeasedVolume,
        lease_token: &Bytes,
        needles: Vec<grpc::volume::Needle>,
    ) -> Result<Vec<Result<(), Failure>>, Failure> {
        let primary = primary(target)?;
        let server = self.peers.volume(primary)?;
        let appended = grpc::volume::append_batch(&server, target, lease_token, needles).await;
        self.record_outcome(primary, appended)
    }

    /// Passes `outcome` through, and deprioritises the server if it was unreachable.
    fn record_outcome<T>(&self, address: &str, outcome: Result<T, Failure>) -> Result<T, Failure> {
        if let Err(failure) = &outcome
            && is_server_error(failure.code)
        {
            self.peers.avoid(address);
        }
        outcome
    }

    /// Sends a small and then a large message to the server at `address`. They have their own connection, because
    /// a lost message blocks everything behind it.
    pub async fn probe(&self, address: &str) -> Probe {
        let exchanges = async {
            let server = self.peers.unshared_volume(address)?;
            let exchange =
                |padding| tokio::time::timeout(VOLUME_PROBE_TIMEOUT, grpc::volume::probe(&server, padding));
            exchange(Bytes::new()).await.map_err(|_| timed_out(address))??;
            exchange(grpc::probe_padding()).await.map_or(Ok(Probe::SmallOnly), |node| node.map(Probe::Sound))
        };
        exchanges.await.unwrap_or_else(Probe::Unreachable)
    }

    /// Returns the status of the server at `address`.
    pub async fn status(&self, address: &str) -> Result<VolumeServerStatus, Failure> {
        grpc::volume::status(&self.peers.volume(address)?).await
    }
}

/// Whether `code` indicates a problem with the server rather than with the request.
pub(crate) fn is_server_error(code: ErrorCode) -> bool {
    matches!(code, ErrorCode::Unavailable | ErrorCode::DeadlineExceeded | ErrorCode::CredentialRefused)
}

fn primary(target: &LeasedVolume) -> Result<&String, Failure> {
    target.replicas.first().ok_or_else(|| {
        Failure::new(ErrorCode::VolumeNotWritable, format!("volume {} has no replica", target.volume))
    })
}

fn timed_out(address: &str) -> Failure {
    Failure::new(ErrorCode::DeadlineExceeded, format!("volume server {address} did not reply in time"))
}

#[cfg(test)]
mod tests;
