//! The limits of this crate. Limits that several crates share are in `hay_common::limits`.

use std::time::Duration;

use hay_common::limits::{GIB, MIB};

// ---- consensus ----

/// Bytes of commands in one proposal.
pub const PROPOSAL_BYTES_MAX: usize = MIB;
/// Proposals that wait for their answers at once: one is synced while the one before it is applied. More would only make them smaller.
pub const PROPOSALS_IN_FLIGHT: usize = 2;
/// Entries of the log that are applied in one write: a member that comes back has many to apply, and what they change is in memory until
/// then.
pub const ENTRIES_APPLIED_AT_ONCE: usize = 16;
/// Bytes of one log record.
pub const LOG_RECORD_BYTES_MAX: usize = 4 * MIB;
/// Bytes of log between two snapshots of the state, whichever comes first.
pub const SNAPSHOT_EVERY_LOG_BYTES: u64 = 512 * MIB as u64;
/// Entries kept in the log below a snapshot, for members that lag a little.
pub const LOG_ENTRIES_KEPT: u64 = 1_000;
/// No fewer entries are purged at once, as each time a small file is made durable.
pub const LOG_ENTRIES_PURGED_MIN: u64 = 256;
/// A member that lacks more than [`LOG_ENTRIES_KEPT`] and is heard has its leader keep the log until that has so many bytes …
pub const LOG_HELD_BYTES_MAX: u64 = 4 * GIB;
/// … or so many entries, each of which takes some 60 bytes of memory.
pub const LOG_HELD_ENTRIES_MAX: u64 = 1_000_000;
/// Bytes of the newest log entries that are kept in memory.
pub const LOG_CACHE_BYTES: usize = 16 * MIB;
/// Bytes of log entries sent to another member in one message.
pub const LOG_ENTRIES_SENT_BYTES: usize = 2 * MIB;
/// Bytes of the first log segment; each further one is four times as large, up to `LOG_SEGMENT_BYTES`.
pub const LOG_SEGMENT_BYTES_FIRST: u64 = MIB as u64;
/// Emptied log segments that wait to be used again.
pub const LOG_SEGMENTS_SPARE: usize = 2;
/// Bytes of one command.
pub const COMMAND_BYTES_MAX: usize = 2 * MIB;
/// Reads waiting for one confirmation of leadership; further ones are refused as overloaded.
pub const READS_WAITING_MAX: usize = 8_192;
/// With durability `async` the log is synced this often.
pub const LOG_ASYNC_SYNC_EVERY: Duration = Duration::from_secs(1);

// ---- consensus, between members ----

/// Members of one group, learners included.
pub const RAFT_MEMBERS_MAX: usize = 16;
/// Peers in a member's static list.
pub const RAFT_PEERS_MAX: usize = 16;
/// A member that has lost the leadership waits this long for what becomes of its last proposal.
pub const PROPOSAL_LOST_GRACE: Duration = Duration::from_secs(1);
/// A read that no majority has confirmed after this long is given up.
pub const READ_CONFIRM_TIMEOUT: Duration = Duration::from_secs(5);
/// The first pause before a member that could not be reached is tried again; each further one is twice as long.
pub const RAFT_BACKOFF_FIRST: Duration = Duration::from_millis(25);
/// No such pause is longer.
pub const RAFT_BACKOFF_MAX: Duration = Duration::from_millis(400);
/// A new member looks at its peers this often until it belongs to a group.
pub const RAFT_FORMATION_EVERY: Duration = Duration::from_millis(250);
/// A new member's question to a peer is given up after this long.
pub const RAFT_FORMATION_TIMEOUT: Duration = Duration::from_secs(2);
/// After so many calls in a row without an answer the connection is made anew.
pub const RAFT_REDIAL_AFTER: u32 = 5;
/// A snapshot's transfer is broken off when nothing of it moved for this long.
pub const RAFT_SNAPSHOT_STALL: Duration = Duration::from_secs(30);
/// A receiver that installs a snapshot says so this often.
pub const RAFT_SNAPSHOT_ALIVE: Duration = Duration::from_secs(1);
/// Messages with entries that a member works on or has waiting; each is up to [`LOG_ENTRIES_SENT_BYTES`]. Further ones are
/// refused: a member whose disk hangs must not gather in memory what its leader sends again and again.
pub const RAFT_APPENDS_WAITING_MAX: usize = 2;
/// Other messages that a member works on or has waiting: heartbeats and requests for a vote.
pub const RAFT_CALLS_WAITING_MAX: usize = 64;
/// Files of one snapshot.
pub const RAFT_SNAPSHOT_FILES_MAX: u64 = 1 << 20;
/// Bytes of a snapshot file's name, with the directories below the snapshot's own.
pub const RAFT_SNAPSHOT_NAME_BYTES_MAX: usize = 1024;
/// With a full disk the log looks for room this often.
pub const LOG_ROOM_CHECK: Duration = Duration::from_millis(200);
/// A snapshot for which the disk has no room is made again after this long.
pub const SNAPSHOT_ROOM_CHECK: Duration = Duration::from_secs(2);
