//! What a cold-tier server has learnt since startup, from the masters and from its probes and audits.

use std::collections::HashMap;
use std::time::Duration;

use hay_bucket::Owner;
use hay_common::ids::VolumeId;
use hay_needle::Stub;

use crate::limits::BUCKET_FIRST_CHECK_TIME;
use crate::store::LiveStubs;

#[derive(Default)]
pub(super) struct ColdState {
    /// The masters that this server is connected to.
    pub owner: Owner,
    /// Whether those masters have confirmed this server as a member of each volume.
    pub is_member: HashMap<VolumeId, bool>,
    pub audited: HashMap<VolumeId, Audited>,
    /// The last read that met a failure of the bucket.
    pub failed_read: Option<(VolumeId, Stub)>,
    /// On the monotonic clock.
    pub probed_at: Option<Duration>,
    pub is_probe_due: bool,
    /// When those masters first answered, on the monotonic clock.
    pub connected_at: Option<Duration>,
}

impl ColdState {
    pub fn is_starting(&self, now: Duration) -> bool {
        self.connected_at.is_none_or(|at| now.saturating_sub(at) < BUCKET_FIRST_CHECK_TIME)
    }

    pub fn has_left(&self, volume: VolumeId) -> bool {
        self.is_member.get(&volume) == Some(&false)
    }
}

/// The result of a volume's last audit.
#[derive(Default)]
pub(super) struct Audited {
    pub live: Option<LiveStubs>,
    /// The times of the audit and of the last sample, on the monotonic clock.
    pub at: Duration,
    pub sampled_at: Duration,
    pub stored_bytes: u64,
    /// Some objects were missing or too short.
    pub has_losses: bool,
    /// The bucket has neither an object nor an index of the volume.
    pub is_unknown_to_bucket: bool,
    /// Every object has an index of the current owner.
    pub is_indexed: bool,
    /// Why the stubs could not be read.
    pub problem: Option<String>,
}
