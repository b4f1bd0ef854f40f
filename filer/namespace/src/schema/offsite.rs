//! The rows of the off-site copy. See [`crate::features::offsite`].

use hay_common::ids::{ContentHash, CopyId};
use hay_common::model::Location;
use hay_common::offsite::Placement;
use hay_metadata::offsite::PlacedContent;
use serde::{Deserialize, Serialize};

use super::keys::{Family, Key, key};
use super::values::{DecodeRowError, Row, decode_current, decode_fields};

/// The state of the job that ships to the bucket. It ties this metadata to the bucket's newest point.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShipperRow {
    /// Rises with each change of this row. It orders the shipping queue, and fences a deposed shipper.
    pub epoch: u64,
    /// The bucket, until an administrator ends the copy. Only a filer's settings allow it to write there.
    pub url: Option<String>,
    /// Garbage collection spares the copies that were queued before this epoch, for the point in progress.
    pub held_below: u64,
    /// The timeline from which this metadata descends.
    pub timeline: u128,
    /// The id of the point whose upload may have succeeded.
    pub attempted: u128,
    pub published: Option<PublishedPoint>,
    /// The number of copies that could not be read for shipping.
    pub unreadable: u64,
}

/// The last recovery point that is known to be in the bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublishedPoint {
    pub id: u128,
    pub number: u32,
    pub time_ms: u64,
    /// The last entry of the Raft log that the point includes.
    pub log_index: u64,
}

/// The bucket from which the metadata was restored, with the totals of the fetch queue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceRow {
    /// The bucket's encoded settings, which hold no credentials.
    pub bucket: Vec<u8>,
    /// The number and id of the restored point.
    pub point: (u32, u128),
    pub copies: u64,
    pub bytes: u64,
}

/// A restored copy that has yet to be stored in a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FetchRow {
    pub content: PlacedContent,
    pub copy: CopyId,
}

/// The value of a row in the fetch queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueuedFetchRow {
    pub fetch: FetchRow,
    /// Where the lost store kept the copy. That volume may have survived.
    pub origin: Option<Location>,
}

/// The seed of the cluster key that a single server has used last. A store that began as a cluster has no such row.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedKeyRow {
    pub fingerprint: String,
    /// Whether the operator has supplied the seed, or has verified the off-site copy with a saved file that has it.
    pub is_saved: bool,
}

/// The masters' replica count of new volumes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaCount {
    pub replicas: u8,
    /// It comes from `hay volume set-replicas --all`, and not from the settings.
    pub is_overridden: bool,
}

/// That count as of the last recovery point.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaCountRow {
    pub count: ReplicaCount,
    /// The count is that of a lost store, and the present masters have yet to get it.
    pub is_pending: bool,
}

impl Row for ReplicaCountRow {
    const NAME: &'static str = "replica count";
}

impl Row for SavedKeyRow {
    const NAME: &'static str = "saved key";
}

impl Row for ShipperRow {
    const NAME: &'static str = "shipper";
}

impl Row for SourceRow {
    const NAME: &'static str = "off-site source";
}

impl Row for QueuedFetchRow {
    const NAME: &'static str = "fetch";
    const VERSION: u8 = 2;

    fn decode(bytes: &[u8]) -> Result<Self, DecodeRowError> {
        match bytes {
            [1, rest @ ..] => decode_fields(Self::NAME, rest).map(|fetch| Self { fetch, origin: None }),
            _ => decode_current(bytes),
        }
    }
}

pub fn shipper() -> Key {
    key(Family::Shipper, &[])
}

pub fn saved_key() -> Key {
    key(Family::SavedKey, &[])
}

pub fn replica_count() -> Key {
    key(Family::ReplicaCount, &[])
}

pub fn source() -> Key {
    key(Family::OffsiteSource, &[])
}

/// It has the layout of [`super::keys::delete_queue`], with an epoch in place of the time.
pub fn ship_queue(epoch: u64, hash: &ContentHash, copy: CopyId) -> Key {
    key(Family::ShipQueue, &[&epoch.to_be_bytes(), &hash.0, copy.as_bytes()])
}

pub fn fetch_queue(placement: &Placement) -> Key {
    let Placement { object, offset } = placement;
    key(Family::FetchQueue, &[&object.point.to_be_bytes(), &object.nonce, &offset.to_be_bytes()])
}
