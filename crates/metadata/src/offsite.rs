//! Reads from the off-site copy, and its status.

use hay_common::ids::ContentHash;
use hay_common::offsite::Placement;
use serde::{Deserialize, Serialize};

/// A copy's stored bytes in the bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlacedContent {
    pub hash: ContentHash,
    pub placement: Placement,
    pub stored_bytes: u32,
}

/// The state of the off-site copy, as the leading filer knows it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OffsiteStatus {
    /// The bucket of this store's copy, if any.
    pub url: Option<String>,
    /// The time of the newest recovery point, in ms since the Unix epoch.
    pub point_ms: Option<u64>,
    /// The age at which a recovery point is overdue.
    pub point_age_ms_max: u64,
    /// Contents that the bucket lacks, because the volumes could not serve them.
    pub unreadable: u64,
    /// Why shipping fails.
    pub problem: Option<String>,
    /// After a restore, the contents that are not in volumes yet.
    pub unfetched: u64,
    pub unfetched_bytes: u64,
    /// Why some of those cannot be fetched.
    pub fetch_problem: Option<String>,
    /// The store has a copy, but this filer has no setting for it.
    pub is_stopped: bool,
    /// The cluster key is not known to exist outside the store.
    pub is_key_unconfirmed: bool,
}

/// What an administrator asks of the leading filer's off-site jobs. The work continues after the reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum OffsiteRequest {
    /// Publishes a recovery point now.
    Point,
    /// Reads everything that the newest point needs, without the usual limit on the rate.
    Audit,
    /// Starts to heal lost contents from the bucket, unless that is in progress.
    Heal,
    /// Starts nothing.
    Progress,
    /// Makes the store forget a copy that has stopped.
    End,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OffsiteReply {
    /// When the request arrived, by the clock that dates recovery points.
    pub time_ms: u64,
    /// The latest healing under this leader.
    pub healing: Option<Healing>,
}

/// The progress of healing lost contents from the bucket.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Healing {
    pub is_finished: bool,
    pub healed: u64,
    pub healed_bytes: u64,
    /// Lost contents of which the bucket has no intact copy.
    pub missing: u64,
    /// Why healing ended early.
    pub problem: Option<String>,
}

/// What a stopping process asks of the leading filer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum LastPointStep {
    /// Publishes a recovery point now.
    Request,
    /// Follows a reply of [`LastPoint::Pending`].
    Poll,
}

/// The state of the recovery point that a stopping process waits for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LastPoint {
    Pending,
    Shipped,
    /// With the reason.
    Failed(String),
}
