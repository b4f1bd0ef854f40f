//! The limits of this crate. Limits that several crates share are in `hay_common::limits`.

use std::time::Duration;

use hay_common::limits::{CHUNK_BUDGET_BYTES, KIB, MIB};

// ---- background jobs of volume servers ----

/// Timeout for a request that starts or polls a background job. The server replies without waiting for the
/// job.
pub const VOLUME_JOB_REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// Timeout for each of the two probes of a volume server.
pub const VOLUME_PROBE_TIMEOUT: Duration = Duration::from_secs(2);

// ---- addresses of volume servers ----

/// The most directories of one tier in a process.
pub const TIER_DIRECTORIES_MAX: usize = 64;
/// The distance between the ports of a tier's directories. It skips the customary ports of other roles.
pub const DIRECTORY_PORT_STEP: usize = 200;

// ---- clients of the internal services ----

/// Maximum number of volume servers that one client tracks.
pub const PEERS_MAX: usize = 4_096;
/// Maximum content bytes in one append message. These bytes are in memory twice until the server has them.
pub const APPEND_PART_BYTES_MAX: usize = 256 * KIB;
/// Capacity of the location cache, in volumes. It holds the largest map, and as many dropped volumes.
pub const LOCATIONS_CACHED_MAX: usize = 1 << 21;
/// Number of volume locations fetched by one call.
pub const LOCATIONS_PER_FETCH: u32 = 256;
/// How long a writer waits for a lease when it has no usable volume.
pub const LEASE_WAIT: Duration = Duration::from_secs(5);
/// How long the masters must have reported too few volume servers before writes fail instead of waiting. It adds
/// to the heartbeat timeout, and so allows for a slow restart, and for servers that start one after another.
pub const SERVER_SHORTAGE_WAIT: Duration = Duration::from_secs(5);
/// Maximum number of ingest sessions in one client's pool.
pub const SESSIONS_PER_CLIENT: usize = 4;

// ---- calls to all members of a group ----

/// When all members are asked for their local state, how long to wait for a newer reply after the first.
pub const GROUP_NEWER_WAIT: Duration = Duration::from_millis(50);

/// A request for the status also goes to the other members after this long without a reply.
pub const INQUIRY_HEDGE_AFTER: Duration = Duration::from_millis(500);
/// Once a member has said that none serves, the others have this long to contradict it.
pub const INQUIRY_STRAGGLER_WAIT: Duration = Duration::from_secs(1);

// ---- filers that share a database ----

/// Maximum number of remembered routes. Each is for one token and one tree or bucket.
pub const ROUTES_CACHED_MAX: usize = 65_536;
/// How long a route is remembered. A bucket's name may pass to another tenant.
pub const ROUTE_TTL: Duration = Duration::from_secs(60);
/// Pause between the probes of a filer that has failed.
pub const FILER_PROBE_INTERVAL: Duration = Duration::from_secs(1);

// ---- replication ----

/// Timeout for appending a large needle.
pub const APPEND_BULK_TIMEOUT: Duration = Duration::from_secs(20);
/// A reader moves to the next replica when one has sent no reply, or no further data, for this long.
pub const READ_REPLICA_TIMEOUT: Duration = Duration::from_secs(3);
/// A volume server that failed a call is tried last for this long.
pub const SERVER_PENALTY_TIME: Duration = Duration::from_secs(10);

// ---- unresponsive servers ----

/// A small append is hedged on another volume after this long without a reply.
pub const HEDGE_AFTER: Duration = Duration::from_millis(700);
/// A large append gets additional time before it is hedged: its transfer time at this rate, in bytes per
/// second.
pub const HEDGE_BYTES_PER_S: u64 = 8 * MIB as u64;
/// Interval between attempts to hedge an append when the last attempt could not start one.
pub const HEDGE_RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// If every leased volume is on a full disk, a lease older than this is renewed before a write fails.
pub const FULL_LEASE_AGE_MAX: Duration = Duration::from_millis(100);
/// If the lease has no alternative volume for a hedge, it is renewed once it is this old.
pub const LEASE_REFRESH_AGE: Duration = Duration::from_secs(1);
/// Maximum number of additional volumes on which one append is hedged concurrently.
pub const HEDGES_PER_APPEND_MAX: usize = 2;
/// A small read is hedged on the next replica after this long without a reply.
pub const READ_HEDGE_AFTER: Duration = Duration::from_millis(500);
/// Once one replica has verified a needle, each of the others has this long to report a fault.
pub const VERIFY_STRAGGLER_WAIT: Duration = Duration::from_millis(500);
/// A server that was too slow for a small read is tried last for this long.
pub const SLOW_READ_PENALTY_TIME: Duration = Duration::from_secs(2);
/// On average, one call in this many may be hedged.
pub const HEDGE_PER_CALLS: u32 = 10;
/// Burst size of the hedge budget. A large call counts once per MiB. This lets a gateway hedge all its chunks
/// in flight on every additional volume when a server stops responding. Hedges share the chunk's memory.
pub const HEDGE_BURST_MAX: u32 = (HEDGES_PER_APPEND_MAX * (CHUNK_BUDGET_BYTES / MIB)) as u32;

// ---- volume locations and leaders ----

/// How long a reader waits for a location confirmed by a quorum before it accepts any master's local map.
pub const LOCATE_CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);
/// After a confirmation fails, readers do not request another for this long.
pub const LOCATE_CONFIRM_BACKOFF: Duration = Duration::from_secs(5);
/// Maximum number of remembered leaders outside the configured list.
pub const GROUP_LEARNED_MAX: usize = 4;

// ---- tiers ----

/// How long a write waits for demotion (moving volumes to a colder tier) to free space.
pub const DEMOTION_WAIT: Duration = Duration::from_secs(120);
/// Interval between the attempts of a write that waits for demotion.
pub const DEMOTION_RETRY: Duration = Duration::from_millis(200);
/// The time that the masters need to learn that a server is full. A lease that is requested later and still
/// lists the server among its main volumes shows that the server has space again.
pub const FULL_REPORT_DELAY: Duration = Duration::from_secs(1);
