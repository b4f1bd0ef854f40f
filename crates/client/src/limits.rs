//! The limits of this crate. Limits that several crates share are in `hay_common::limits`.

use std::time::Duration;

use hay_common::limits::{CHUNK_BUDGET_BYTES, KIB, MIB};

// ---- background work of volume servers ----

/// A volume server that is asked for such work answers at once, or is not waited for any longer than this.
pub const CHORE_ASKED_WAIT: Duration = Duration::from_secs(3);

// ---- clients of the inner services ----

/// Volume servers that one client knows.
pub const PEERS_MAX: usize = 4_096;
/// Bytes of a content that a gateway puts into one message: until the server has it, they are in memory twice.
pub const APPEND_COPIED_BYTES_MAX: usize = 256 * KIB;
/// Volumes whose places a client remembers; beyond it starts anew.
pub const LOCATIONS_CACHED_MAX: usize = 65_536;
/// Volumes whose places are fetched by one call.
pub const LOCATIONS_PER_FETCH: u32 = 256;
/// A writer waits this long for a first lease.
pub const LEASE_WAIT: Duration = Duration::from_secs(5);
/// Ingest sessions that one client works with at a time.
pub const SESSIONS_PER_CLIENT: usize = 4;

// ---- gateway, against those who hold on to things ----

/// Where every member answers from what it has, a newer answer is waited for this long after the first.
pub const GROUP_NEWER_WAIT: Duration = Duration::from_millis(50);

// ---- replication ----

/// The same for a large needle.
pub const APPEND_BULK_TIMEOUT: Duration = Duration::from_secs(20);
/// A reader asks the next replica when one has not answered, or has sent nothing more, for this long.
pub const READ_REPLICA_TIMEOUT: Duration = Duration::from_secs(3);
/// A volume server that failed a call is asked last for this long.
pub const ADDRESS_AVOIDED: Duration = Duration::from_secs(10);

// ---- silent servers ----

/// A volume that has not answered a small append for this long is not waited for alone …
pub const HEDGE_AFTER: Duration = Duration::from_millis(700);
/// … and a large one may take as long as it does at this rate, in bytes a second, besides.
pub const HEDGE_BYTES_PER_S: u64 = 8 * MIB as u64;
/// Where none could be had, another volume is looked for this often.
pub const HEDGE_AGAIN: Duration = Duration::from_millis(50);
/// That all disks are full is believed of a lease that is no older than this.
pub const LEASE_BELIEVED: Duration = Duration::from_millis(100);
/// Where the lease has no other volume that could fare better, a newer one is asked for as soon as it is so old.
pub const LEASE_AGAIN: Duration = Duration::from_secs(1);
/// Further volumes that one append is tried on at the same time.
pub const HEDGES_PER_APPEND_MAX: usize = 2;
/// A replica that has not answered a small read for this long is not waited for alone.
pub const READ_HEDGE_AFTER: Duration = Duration::from_millis(500);
/// A server that a small read did not wait for is asked last for this long.
pub const READ_HEDGE_AVOIDED: Duration = Duration::from_secs(2);
/// One call in so many may be doubled in the long run.
pub const HEDGE_PER_CALLS: u32 = 10;
/// Doubled calls that are saved up while none is needed, a large one counted once for each MiB: all chunks that a gateway has
/// under way when a server falls silent may be tried on every further volume at once. They are not in memory twice for that.
pub const HEDGES_SAVED_MAX: u32 = (HEDGES_PER_APPEND_MAX * (CHUNK_BUDGET_BYTES / MIB)) as u32;

// ---- places of volumes, and who leads ----

/// What is known of a volume's places for longer than this is asked for anew, beside the reads: servers die and come back.
pub const LOCATIONS_KEPT: Duration = Duration::from_secs(30);
/// A reader waits this long for the masters to confirm a place; then any master's map has to do as it stands …
pub const LOCATE_PATIENCE: Duration = Duration::from_secs(1);
/// … and nobody waits for such a confirmation again for this long.
pub const LOCATE_CONFIRM_AGAIN: Duration = Duration::from_secs(5);
/// Leaders that stand in no list of this process and are remembered.
pub const GROUP_LEARNED_MAX: usize = 4;
