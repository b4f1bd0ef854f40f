//! The limits of this crate. Limits that several crates share are in `hay_common::limits`.

use std::time::Duration;

use hay_common::limits::{KIB, MIB, NEEDLE_BYTES_MAX, VOLUME_ROOM_BYTES};

// ---- volumes ----

/// No more than were written to it so far, or than these: volumes are made by the dozen while writers wait for one of them.
pub const ZERO_AHEAD_BYTES_FIRST: u64 = 4 * MIB as u64;
/// Bytes of one group-committed append.
pub const APPEND_BATCH_BYTES_MAX: usize = 16 * MIB;
/// Bytes of appends waiting for one volume.
pub const APPENDS_WAITING_BYTES_MAX: usize = 64 * MIB;
/// Bytes that one step of zeroing ahead dirties: a sync of an append at the same time waits for no more than these.
pub const ZERO_STEP_BYTES: u64 = 2 * MIB as u64;
/// Bytes that the append streams of one volume server hold at once; further ones wait.
pub const APPEND_STREAMS_BYTES_MAX: usize = 64 * MIB;
/// Of these, what is under way to one volume that other servers have too: while one of them is silent it is held for long, and
/// must leave room for volumes without that server.
pub const APPEND_STREAMS_VOLUME_BYTES_MAX: usize = APPEND_STREAMS_BYTES_MAX / 2;
/// A needle that had no room there would wait for ever.
const _: () = assert!(NEEDLE_BYTES_MAX <= APPEND_STREAMS_VOLUME_BYTES_MAX);
/// Bytes that the read streams of one volume server hold at once; further ones go on in smaller parts.
pub const READ_STREAMS_BYTES_MAX: usize = 64 * MIB;
/// Bytes of a long needle that are read at a time: what is copied and summed is still in the CPU's cache when it is sent.
pub const READ_PART_BYTES: usize = 256 * KIB;
/// Buffers for such parts that a volume server keeps for the next ones.
pub const READ_PARTS_SPARE: usize = 16;
/// Bytes of needles and answers that the batched reads of one volume server hold at once; further ones wait.
pub const READ_BATCHES_BYTES_MAX: usize = 64 * MIB;
/// How often a volume of durability async is synced.
pub const ASYNC_SYNC_EVERY: Duration = Duration::from_secs(1);
/// Bytes of tail that are replayed at open before a checkpoint is written anew.
pub const CHECKPOINT_EVERY_BYTES: u64 = 256 * MIB as u64;
/// A tail is so many times as long as the checkpoint that is written for it, but at most so many times the least tail.
pub const CHECKPOINT_TAIL_FACTOR: u64 = 4;
/// Bytes of a checkpoint that are read or written at a time, or those of one of its sections.
pub const CHECKPOINT_PIECE_BYTES: usize = MIB;
/// Bytes of cache of a needle index that is on disk, unless told otherwise.
pub const INDEX_CACHE_BYTES: usize = 4 * MIB;
/// Needles that came to a volume or went since its index on disk was last written; they are in memory until then.
pub const INDEX_CHANGES_MAX: usize = 16 * 1_024;
/// The same of a sealed volume: there are many more of them.
pub const INDEX_CHANGES_SEALED_MAX: usize = 1_024;
/// Rows of an index on disk that are read at a time.
pub const INDEX_SCAN_ROWS: usize = 4_096;
/// A volume server sums up what it holds, and what its indexes take, this often.
pub const STORE_FIGURES_EVERY: Duration = Duration::from_secs(10);
/// Threads that do blocking reads of one volume server.
pub const BLOCKING_READS_MAX: usize = 64;

// ---- background work of volume servers ----

/// Bytes that background work moves on one server's disk in a second, unless told otherwise.
pub const CHORE_BYTES_PER_S: u64 = 32 * MIB as u64;
/// After a step of it the disk is left to others for at least so many times as long as the step took.
pub const CHORE_REST_FACTOR: u32 = 2;
/// Volumes are looked at this often for work that is due.
pub const CHORES_LOOK: Duration = Duration::from_secs(60);
/// Work that could not be done is tried again by itself after this long, and then, unless it only found no room, after twice as long each time …
pub const CHORE_AGAIN: Duration = Duration::from_secs(60);
/// … but no later than this.
pub const CHORE_AGAIN_MAX: Duration = Duration::from_secs(24 * 3600);
/// Bytes that one step of a compaction reads, a needle apart.
pub const COMPACT_STEP_BYTES: u64 = 4 * MIB as u64;
/// Damaged places of a volume that its compaction mends from other replicas. With more it is a matter for a repair.
pub const COMPACT_DAMAGED_MAX: usize = 1_000;
/// Every byte of a volume is read once in this time, unless told otherwise.
pub const SCRUB_EVERY: Duration = Duration::from_secs(14 * 24 * 3600);
/// After so many bytes it is written down how far that has come.
pub const SCRUB_NOTE_BYTES: u64 = 64 * MIB as u64;

// ---- replication ----

/// A large needle has `REPLICATE_TIMEOUT` and the time that it takes at this rate, in bytes a second.
pub const REPLICATE_BYTES_PER_S_MIN: u64 = MIB as u64;
/// Bytes that are read at a time where headers of needles are looked through.
pub const LIST_SCAN_BYTES: usize = 64 * KIB;
/// A page of names ends after so long, wherever it is: on a slow disk each may cost a read, and whoever asked waits for a call.
pub const LIST_PAGE_TIME: Duration = Duration::from_secs(2);
/// Small needles that are copied by one call: on a slow disk each may cost two reads.
pub const FILL_BATCH_ITEMS: usize = 64;
/// Volumes that one server fills at once; further ones wait for their masters to ask again.
pub const FILLS_AT_ONCE: usize = 1;
/// Above the reserve a fill leaves so much to writers; it is begun where it will leave [`VOLUME_ROOM_BYTES`], for they go on
/// meanwhile.
pub const FILL_ROOM_LEFT_BYTES: u64 = VOLUME_ROOM_BYTES / 2;
/// Bytes that a server copies in one second to fill volumes.
pub const FILL_BYTES_PER_S: u64 = 64 * MIB as u64;
/// A fill that failed is begun again after this long at most; the pause doubles from `HEARTBEAT_COMMAND_AGAIN` on.
pub const FILL_AGAIN_MAX: Duration = Duration::from_secs(60);
/// Needles that no source could give and that a fill remembers by name.
pub const FILL_UNREAD_MAX: usize = 10_000;
