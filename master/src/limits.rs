//! The limits of this crate. Limits that several crates share are in `hay_common::limits`.

use std::time::Duration;

use hay_common::limits::NEEDLE_BYTES_MAX;

// ---- volumes ----

/// A volume's size is at most 1/n of the smallest disk that holds it, because compaction temporarily stores
/// it twice.
pub const VOLUMES_PER_DISK_MIN: u64 = 64;
/// Above this many volumes on a server, the volume size limit grows proportionally, because even a nearly
/// empty volume keeps files open.
pub const VOLUMES_PER_DISK_TARGET: u64 = 4_096;
/// Free space above the reserve that a server needs to get a volume when writers have no other.
pub const LAST_RESORT_FREE_BYTES: u64 = 2 * NEEDLE_BYTES_MAX as u64;

// ---- master ----

/// Free space that the master's recovery copy leaves on the disk. It is small, because so is the copy.
pub const RECOVERY_COPY_RESERVE_BYTES: u64 = 16 << 20;
/// Lifetime of a write lease.
pub const WRITE_LEASE_TTL: Duration = Duration::from_secs(60);
/// Fill level, in percent, above which an active volume gets a successor while it still accepts appends.
pub const VOLUME_GROW_PERCENT: u64 = 85;
/// Maximum active volumes of one class on one disk, including unwritable ones.
pub const ACTIVE_VOLUMES_PER_CLASS_MAX: usize = 8;
/// How long a lease request waits for volumes that are being created.
pub const LEASE_GRANT_WAIT: Duration = Duration::from_secs(2);
/// Maximum servers in the registry.
pub const NODES_MAX: usize = 4_096;
/// Maximum volumes in the map.
pub const VOLUMES_MAX: usize = 1 << 20;
/// Reports of more volumes than this are processed one at a time, between the other servers' heartbeats.
pub const LARGE_REPORT_VOLUMES: usize = 256;
/// Pause between plans, for each volume that is not sealed. A plan examines all of those and blocks heartbeats,
/// each of which asks for another plan.
pub const PLAN_PAUSE_PER_OPEN_VOLUME: Duration = Duration::from_micros(50);
/// A shorter pause is skipped.
pub const PLAN_PAUSE_MIN: Duration = Duration::from_millis(5);
/// Servers that one plan ranks for the new volumes of a tier and size class. The next plan creates the rest.
pub const GROWTH_STEP_WORK: usize = 16 * 1024;
/// Volume ids skipped beyond the highest one seen when masters find volumes from earlier masters. Absent
/// servers may hold higher ids.
pub const VOLUME_IDS_SKIPPED: u32 = 10_000;
/// Epochs skipped for a volume that earlier masters created, or that may have changed without these masters'
/// knowledge.
pub const VOLUME_EPOCHS_SKIPPED: u64 = 1_000;
/// Maximum volumes adopted in one call.
pub const ADOPTION_VOLUMES_MAX: usize = 16_384;

// ---- replication ----

/// The lowest `--replicas-min`. With one replica, a second failure would lose acknowledged data.
pub const REDUCED_REPLICAS_MIN: u8 = 2;
/// Maximum servers that the error for a write names as down.
pub const SHORTAGE_SERVERS_MAX: usize = 3;
/// Maximum time for which a server that failed as a replica is suspected, and so avoided for new volumes. The
/// time doubles whenever the server fails again.
pub const NODE_SUSPECTED_MAX: Duration = Duration::from_secs(30 * 60);
/// A server with this many failed volumes gets no new ones until it restarts or they are repaired.
pub const NODE_FAILED_VOLUMES_MAX: usize = 16;
/// A copy is abandoned if the target has not created its file within this time.
pub const COPY_START_TIMEOUT: Duration = Duration::from_mins(2);
/// A volume is abandoned if a live server has not created it within this time.
pub const VOLUME_CREATE_TIMEOUT: Duration = Duration::from_secs(600);

/// Replicas of a sealed volume that differ for this long copy missing needles from each other. A shorter
/// difference may be a delete in progress.
pub const REPLICA_CATCH_UP_AFTER: Duration = Duration::from_secs(3600);
/// That delay for a volume with surplus replicas, none of which is removed until all are equal.
pub const SURPLUS_CATCH_UP_AFTER: Duration = Duration::from_secs(20);
/// Replicas that still differ after this long are reported to operators.
pub const DIVERGENCE_WARN_AFTER: Duration = Duration::from_secs(2 * 3600);

// ---- volume creation on suspected servers ----

/// Maximum volumes that the leader tracks as created on suspected servers.
pub const AT_RISK_VOLUMES_MAX: usize = 4_096;
/// Initial delay before creating more volumes on suspected servers, after one has failed.
pub const GROWTH_BACKOFF_MIN: Duration = Duration::from_secs(1);
/// Maximum backoff before creating volumes on suspected servers. It doubles with each failure.
pub const GROWTH_BACKOFF_MAX: Duration = Duration::from_secs(5 * 60);
/// The delay halves after each failure-free period as long as the delay itself. This is the minimum length of
/// such a period.
pub const GROWTH_BACKOFF_DECAY_MIN: Duration = Duration::from_secs(60);
/// Interval at which the leader counts the volumes that need attention.
pub const SURVEY_EVERY: Duration = Duration::from_secs(10);
/// Volumes examined in one survey step, so that a map of a million volumes does not delay heartbeats. The
/// planner takes up to three steps in a row. A delayed heartbeat makes the survey recheck that server's volumes.
pub const SURVEY_STEP_VOLUMES: usize = 8 * 1024;
/// Maximum volumes in one page of faults.
pub const FAULT_PAGE_VOLUMES_MAX: usize = 1_000;
/// Maximum characters of a server's message that the reason of a fault quotes, which bounds a page's size.
pub const FAULT_QUOTE_CHARS_MAX: usize = 300;
/// Maximum volumes listed in the cluster status.
pub const STATUS_VOLUMES_MAX: usize = 16;

// ---- automatic repair ----

/// Default time for which a server must be absent before it is replaced.
pub const HEAL_AFTER: Duration = Duration::from_mins(10);
/// The same default for a volume that one more failure would lose.
pub const HEAL_LAST_COPY_AFTER: Duration = Duration::from_mins(2);
/// The status estimates the time left once repairs have run this long.
pub const REPAIR_ESTIMATE_AFTER: Duration = Duration::from_mins(1);
/// Replicas and racks examined in one planning step, during which the leader handles no heartbeats.
pub const HEAL_STEP_WORK: usize = 64 * 1024;
/// Pause between planning passes, for each volume that the last pass examined. It limits the planner's share
/// of a processor when many volumes wait.
pub const HEAL_PAUSE_PER_VOLUME: Duration = Duration::from_micros(30);
/// Initial time between two automatic repairs of one volume. It doubles with each repair.
pub const HEAL_RETRY: Duration = Duration::from_secs(1);
/// Maximum time between two automatic repairs of one volume.
pub const HEAL_RETRY_MAX: Duration = Duration::from_mins(5);
/// The same repair is started at most this many times while the volume's replicas do not change.
pub const HEAL_ATTEMPTS_MAX: u32 = 3;
/// Time for which a volume is not repaired automatically after an operator cancelled its repair.
pub const HEAL_CANCELLED_PAUSE: Duration = Duration::from_hours(1);
/// Maximum pending releases on one server, above which its other stale files wait.
pub const STALE_RELEASES_PER_SERVER: usize = 64;
/// Volumes that wait for a salvage, or are in one. Every planning pass examines them all.
pub const SALVAGES_MAX: usize = 1_024;
/// Salvages that copy or decode at a time.
pub const SALVAGES_RUNNING_MAX: usize = 4;
/// The wait after a failed step of a salvage. It doubles up to `SALVAGE_RETRY_MAX`.
pub const SALVAGE_RETRY: Duration = Duration::from_secs(5);
/// The longest wait between two attempts.
pub const SALVAGE_RETRY_MAX: Duration = Duration::from_secs(6 * 3_600);
/// Maximum replaced replicas that the leader remembers as fully copied.
pub const SUPERSEDED_REPLICAS_MAX: usize = VOLUMES_MAX;

// ---- moves ----

/// Maximum moves in progress.
pub const MOVES_MAX: usize = 4_096;
/// Maximum automatic moves in progress among the volumes that share a primary.
pub const MOVES_PER_SERVER: usize = 4;
/// Maximum concurrent copies from one server. A target receives one at a time.
pub const COPIES_PER_SOURCE_MAX: usize = 2;
/// Initial delay before a failed copy is tried again. It doubles with each failure.
pub const MOVE_RETRY: Duration = Duration::from_secs(5);
/// Maximum delay before a failed copy is tried again. Also the time for which a volume is not moved
/// automatically after its move was cancelled.
pub const MOVE_RETRY_MAX: Duration = Duration::from_secs(3600);
/// A volume moves to a faster tier automatically only if it has not moved for this long.
pub const MOVE_UP_AFTER: Duration = Duration::from_secs(24 * 3600);
/// Minimum volume size used when computing reads per GiB. Otherwise a single read would make a tiny volume
/// look popular.
pub const HEAT_VOLUME_BYTES_MIN: u64 = 32 << 20;
/// Volumes that one plan examines for moves by heat. A larger map takes several plans.
pub const TIER_STEP_VOLUMES: usize = 8 * 1024;
/// Interval between plans while a directory is nearly full or retired, or planned moves are waiting.
pub const URGENT_PLAN_EVERY: Duration = Duration::from_millis(500);
/// How long the leader remembers that a server finished a release or purge.
pub const CLEANUP_RETENTION: Duration = Duration::from_secs(60);
/// Maximum jobs in a listing.
pub const JOBS_LISTED_MAX: usize = 1_000;

// ---- drains and replica counts ----

/// Replicas and possible targets that one plan or status request examines, for all draining servers together.
pub const DRAIN_STEP_WORK: usize = 16 * 1024;
/// Maximum volumes whose replica count one command changes.
pub const SET_REPLICAS_BATCH_VOLUMES: usize = 8_192;
/// Maximum volumes with surplus replicas that one plan examines.
pub const SURPLUS_STEP_VOLUMES: usize = 16 * 1024;
/// A surplus replica on a running server is removed only if the others were scrubbed within this time.
pub const SURPLUS_SCRUB_AGE_MAX: Duration = Duration::from_hours(24);
/// Maximum scrubs that one such plan asks of a server. Its automatic compactions wait for them.
pub const SURPLUS_SCRUBS_PER_SERVER: usize = 8;

// ---- balancing ----

/// Automatic balancing starts when the utilisation of two servers of a tier differs by more than this.
pub const BALANCE_START_POINTS: f64 = 0.10;
/// It also starts when a server holds less than half of its share, and lacks at least this much.
pub const BALANCE_START_SHORTFALL_BYTES: u64 = 1 << 30;
/// Writers stop preferring their own machine once a server differs from its share of the data by this fraction of it,
/// and by `LOCAL_WRITES_SKEW_BYTES`. Both are below the conditions that start balancing.
pub const LOCAL_WRITES_SKEW_SHARE: f64 = 0.04;
/// See `LOCAL_WRITES_SKEW_SHARE`.
pub const LOCAL_WRITES_SKEW_BYTES: u64 = BALANCE_START_SHORTFALL_BYTES / 2;
/// Automatic balancing stops at this difference in utilisation, or at `BALANCE_AUTO_STOP_SHARE` if that is
/// smaller. Both are well below the start conditions.
pub const BALANCE_AUTO_STOP_POINTS: f64 = 0.05;
/// That difference as a fraction of the tier's mean utilisation.
pub const BALANCE_AUTO_STOP_SHARE: f64 = 0.10;
/// Manual balancing ignores differences below this fraction of the tier's mean utilisation.
pub const BALANCE_MANUAL_STOP_SHARE: f64 = 0.01;
/// Maximum balance and placement moves in progress from one server, and to one server.
pub const BALANCE_MOVES_PER_SERVER: usize = 2;
/// Maximum moves of a volume in one manual balancing, for each of its replicas.
pub const BALANCE_MOVES_PER_REPLICA_MAX: usize = 2;
/// Balancing ends without a volume whose failed copy is delayed for longer than this.
pub const BALANCE_RETRY_WAIT_MAX: Duration = Duration::from_secs(60);
/// Time for which nothing is balanced automatically after an operator cancelled balancing.
pub const BALANCE_CANCELLED_PAUSE: Duration = Duration::from_hours(1);
/// Pause after a balance plan, for each replica that it examined.
pub const BALANCE_PAUSE_PER_REPLICA: Duration = Duration::from_micros(50);

/// Shards on one server. A full report lists them all in one message.
pub(crate) const SHARDS_PER_SERVER_MAX: usize = 32 * 1024;

/// Commit marks that the masters keep. A filer process has about ten, and the oldest are dropped.
pub(crate) const COMMIT_MARKS_MAX: usize = 256;
