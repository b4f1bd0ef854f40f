//! The limits of this crate. Limits that several crates share are in `hay_common::limits`.

use std::time::Duration;

// ---- volumes ----

/// A volume is at most this fraction (1/n) of the smallest disk that holds it, because compaction stores it twice.
pub const VOLUMES_PER_DISK_MIN: u64 = 64;
/// … and grows in proportion where a server has more volumes than this: each keeps files open, however little is left in it.
pub const VOLUMES_PER_DISK_MANY: u64 = 4_096;

// ---- master ----

/// How long a write lease is good.
pub const WRITE_LEASE_TTL: Duration = Duration::from_secs(60);
/// An active volume above this share of its size, in percent, gets a successor while it still takes appends.
pub const VOLUME_GROW_PERCENT: u64 = 85;
/// Active volumes of one class on one disk at most, those included that nobody can write to.
pub const ACTIVE_VOLUMES_PER_CLASS_MAX: usize = 8;
/// A request for a write lease waits this long for volumes that are being made.
pub const LEASE_GRANT_WAIT: Duration = Duration::from_secs(2);
/// Nodes in the registry.
pub const NODES_MAX: usize = 4_096;
/// Volumes in the map.
pub const VOLUMES_MAX: usize = 1 << 20;
/// Masters that meet volumes of masters before them leave out so many ids beyond the highest that they see: servers that are not there may
/// have more.
pub const VOLUME_IDS_PASSED_OVER: u32 = 10_000;
/// Likewise epochs of a volume that was given by masters before them, or may have gone on without them.
pub const VOLUME_EPOCHS_PASSED_OVER: u64 = 1_000;
/// Volumes that one call enters in the map which servers have and masters did not know.
pub const VOLUMES_ADOPTED_AT_ONCE: usize = 16_384;

// ---- replication ----

/// One that fails again and again, each time for twice as long, but no longer than this.
pub const NODE_SUSPECTED_MAX: Duration = Duration::from_secs(30 * 60);
/// A volume server with so many volumes that failed there gets no new ones until somebody has looked.
pub const NODE_FAILED_VOLUMES_MAX: usize = 16;
/// A volume that a living server could not create within this time is given up.
pub const VOLUME_CREATE_PATIENCE: Duration = Duration::from_secs(600);

/// Copies of a sealed volume that hold other needles for so long differ for another reason than deletes under way: they are
/// completed from each other.
pub const COPIES_EVENED_AFTER: Duration = Duration::from_secs(3600);
/// Where that does not help, people are told.
pub const COPIES_DIFFER_AFTER: Duration = Duration::from_secs(2 * 3600);

// ---- growth on servers in doubt ----

/// Volumes made on servers that failed, of which a leader remembers it.
pub const DOUBTFUL_VOLUMES_MAX: usize = 4_096;
/// When such a volume has failed, the next are made no sooner than this after it …
pub const GROWTH_PAUSE: Duration = Duration::from_secs(1);
/// … or twice as late each further time, but no later than this.
pub const GROWTH_PAUSE_MAX: Duration = Duration::from_secs(5 * 60);
/// … and half as late again for each such time that none was needed, but for no less than this.
pub const GROWTH_CALM: Duration = Duration::from_secs(60);
/// The leading master counts the volumes that somebody should look at this often.
pub const SURVEY_EVERY: Duration = Duration::from_secs(10);
/// Of a million volumes it looks at so many before it hears servers again.
pub const SURVEY_VOLUMES_AT_ONCE: usize = 16 * 1024;
/// Volumes named in the status of a cluster.
pub const STATUS_VOLUMES_MAX: usize = 16;
