//! The limits of this crate. Limits that several crates share are in `hay_common::limits`.

use std::time::Duration;

use hay_common::limits::{GIB, MIB};

// ---- consensus ----

/// Maximum total size of the commands in one proposal.
pub const PROPOSAL_BYTES_MAX: usize = MIB;
/// Maximum proposals in flight: one is synced while the previous one is applied. More would only make each
/// batch smaller.
pub const PROPOSALS_IN_FLIGHT: usize = 2;
/// Maximum log entries applied in one write. A returning member has many entries to apply, and their changes
/// stay in memory until the write.
pub const APPLY_BATCH_ENTRIES_MAX: usize = 16;
/// Minimum interval at which background tasks read openraft's metrics while nothing that they wait for is due.
/// The metrics change several times per entry, and waking a task for each change usually wakes a thread too.
pub const METRICS_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Maximum size of one log record.
pub const LOG_RECORD_BYTES_MAX: usize = 4 * MIB;
/// Log bytes after which a snapshot is taken, unless the entry count triggers one first.
pub const SNAPSHOT_EVERY_LOG_BYTES: u64 = 512 * MIB as u64;
/// Entries retained below a snapshot, for members that lag slightly.
pub const LOG_ENTRIES_KEPT: u64 = 1_000;
/// Minimum entries per purge, because each purge syncs a small file.
pub const LOG_ENTRIES_PURGED_MIN: u64 = 256;
/// Maximum log size that the leader retains for a responsive member that lags by more than
/// [`LOG_ENTRIES_KEPT`].
pub const LOG_RETAINED_BYTES_MAX: u64 = 4 * GIB;
/// Maximum log entries that the leader retains for a lagging member. Each takes about 60 bytes of memory.
pub const LOG_RETAINED_ENTRIES_MAX: u64 = 1_000_000;
/// Size of the in-memory cache of the newest log entries.
pub const LOG_CACHE_BYTES: usize = 16 * MIB;
/// Maximum size of the log entries in one replication message.
pub const REPLICATION_MESSAGE_BYTES_MAX: usize = 2 * MIB;
/// Size of the first log segment. Each later one is four times larger, up to `LOG_SEGMENT_BYTES`.
pub const LOG_SEGMENT_BYTES_FIRST: u64 = MIB as u64;
/// A new segment takes at most this fraction of the free space. A start on a full disk has only a few MiB, and serves
/// nothing until its first entry is in the log.
pub const LOG_SEGMENT_FREE_SPACE_DIVISOR: u64 = 8;
/// The size of a segment on a disk that has almost no space.
pub const LOG_SEGMENT_BYTES_MIN: u64 = 64 << 10;
/// Maximum empty log segments kept for reuse: as many as [`SNAPSHOT_EVERY_LOG_BYTES`] fill. With fewer, a busy
/// log deletes segments at each purge and then has to fill new ones with zeros.
pub const LOG_SEGMENTS_SPARE: usize = 8;
/// Maximum files kept with bytes that were cut from the log. The oldest is deleted first.
pub const LOG_CUT_FILES_MAX: usize = 4;
/// Maximum size of one command.
pub const COMMAND_BYTES_MAX: usize = 2 * MIB;
/// Maximum reads waiting for one leadership confirmation. Further reads are rejected as overloaded.
pub const READS_WAITING_MAX: usize = 8_192;
/// Interval between log syncs with `async` durability.
pub const LOG_ASYNC_SYNC_EVERY: Duration = Duration::from_secs(1);

// ---- consensus, between members ----

/// Maximum members of one group, including learners.
pub const RAFT_MEMBERS_MAX: usize = 16;
/// Maximum addresses in a member's peer list.
pub const RAFT_PEERS_MAX: usize = 16;
/// How long a member that has lost leadership waits for the outcome of its last proposal.
pub const PROPOSAL_LOST_GRACE: Duration = Duration::from_secs(1);
/// Minimum interval at which a follower learns the commit index while writes are frequent.
pub const COMMIT_ANNOUNCE_INTERVAL: Duration = Duration::from_millis(20);
/// How long a read waits for a quorum to confirm leadership.
pub const READ_CONFIRM_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the leader waits for one follower to confirm reads, before it asks all voters.
pub const READ_WITNESS_TIMEOUT: Duration = Duration::from_millis(10);
/// How long the leader then prefers another follower.
pub const READ_WITNESS_PAUSE: Duration = Duration::from_secs(10);
/// How long a follower's reads wait for the leader's commit index, and again for that entry to be applied.
pub const FOLLOWER_READ_TIMEOUT: Duration = Duration::from_millis(100);
/// How long a follower refuses reads after such a timeout, so that they do not all wait for one.
pub const FOLLOWER_READ_PAUSE: Duration = Duration::from_secs(1);
/// A follower serves no reads while its wall clock differs from the leader's by more than this.
pub const FOLLOWER_READ_SKEW_MS_MAX: u64 = 1_000;
/// Maximum notes from followers that wait for the leader's application. The oldest are dropped.
pub const NOTES_WAITING_MAX: usize = 16;
/// Initial retry delay for an unreachable member. It doubles with each attempt.
pub const RAFT_BACKOFF_FIRST: Duration = Duration::from_millis(25);
/// Maximum retry delay for an unreachable member.
pub const RAFT_BACKOFF_MAX: Duration = Duration::from_millis(400);
/// Timeout of a pre-vote call, which waits for no disk write of its own.
pub const RAFT_PRE_VOTE_TIMEOUT: Duration = Duration::from_millis(600);
/// How long a stopping leader tries to have a successor elected.
pub const RAFT_HAND_OVER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a stopping leader waits for one follower to catch up, and then for its consent to take over.
pub const RAFT_TAKE_OVER_TIMEOUT: Duration = Duration::from_millis(400);
/// Interval at which a new member polls its peers until it belongs to a group.
pub const BOOTSTRAP_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long a newcomer that refuses to start still answers, so that its peers see the same mistake.
pub const NEWCOMER_REFUSAL_DELAY: Duration = Duration::from_secs(1);
/// Timeout of a new member's call to a peer.
pub const BOOTSTRAP_CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// Consecutive failed calls after which the connection is replaced.
pub const RAFT_REDIAL_AFTER: u32 = 5;
/// A snapshot transfer is aborted after this long without progress.
pub const RAFT_SNAPSHOT_STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Interval between keepalive messages from a receiver that is installing a snapshot.
pub const RAFT_SNAPSHOT_KEEPALIVE: Duration = Duration::from_secs(1);
/// Maximum messages with entries that a member has in progress or queued, each up to
/// [`REPLICATION_MESSAGE_BYTES_MAX`]. Further ones are rejected, so that a member with a stalled disk does
/// not accumulate the leader's retries in memory.
pub const RAFT_APPENDS_WAITING_MAX: usize = 2;
/// Maximum heartbeats and vote requests that a member has in progress or queued.
pub const RAFT_CALLS_WAITING_MAX: usize = 64;
/// Maximum files in one snapshot.
pub const RAFT_SNAPSHOT_FILES_MAX: u64 = 1 << 20;
/// Maximum length of a file's path relative to the snapshot directory.
pub const RAFT_SNAPSHOT_NAME_BYTES_MAX: usize = 1024;
/// Interval at which the log retries while the disk is full.
pub const LOG_DISK_FULL_RETRY: Duration = Duration::from_millis(200);
/// Interval at which a snapshot is retried while the disk is full.
pub const SNAPSHOT_DISK_FULL_RETRY: Duration = Duration::from_secs(2);
/// Polling interval while waiting for a snapshot.
pub const SNAPSHOT_POLL_INTERVAL: Duration = Duration::from_millis(50);

// ---- probes, and leaders that stand down ----

/// Heartbeat intervals between two rounds of probes. A probe that takes longer has failed.
pub const PROBE_INTERVAL_HEARTBEATS: u32 = 5;
/// A member's report is ignored after this many rounds.
pub const PROBE_REPORT_ROUNDS: u32 = 3;
/// Consecutive rounds in which a leader must be sick before it stands down.
pub const SICK_ROUNDS_MIN: u32 = 3;
/// A leader's disk counts as sick only if a quorum syncs this many times faster.
pub const SICK_SYNC_RATIO: u32 = 5;
/// A leader stands down only for voters whose syncs take less. A vote needs two syncs, and a candidate waits for it
/// only as long as the shortest election timeout.
pub const SUCCESSOR_SYNC_MAX: Duration = Duration::from_millis(300);
/// Rounds for which a leader that stands down waits for a successor.
pub const STAND_DOWN_WAIT_ROUNDS: u32 = 5;
/// Minimum rounds between two stand-downs of one member. The pause doubles with each further one.
pub const STAND_DOWN_PAUSE_ROUNDS_MIN: u32 = 10;
/// The limit of that doubling.
pub const STAND_DOWN_PAUSE_ROUNDS_MAX: u32 = 640;
/// Heartbeat intervals by which a sick member postpones its campaign. The others' ranges end before that.
pub const SICK_ELECTION_DELAY_HEARTBEATS: u32 = 15;
/// The most by which slow syncs lengthen a member's timeouts.
pub const SYNC_ALLOWANCE_MAX: Duration = Duration::from_secs(5);
/// The most by which slow round trips lengthen a member's timeouts. It is twice the longest supported round trip.
pub const ROUND_TRIP_ALLOWANCE_MAX: Duration = Duration::from_secs(1);
/// How long one slow round trip lengthens the timeouts.
pub const ROUND_TRIP_KEPT_FOR: Duration = Duration::from_secs(10);
/// A leader that is short of space stands down only for voters with this much above their reserve, so that disks
/// that hover around the reserve cause no elections.
pub const SUCCESSOR_SPARE_BYTES_MIN: u64 = 16 << 20;
/// How long background work continues on a leader whose quorum or disk has stalled.
pub const LEADER_STALL_GRACE: Duration = Duration::from_secs(5);

// ---- integrity ----

/// Rate at which the scheduled scrub and the recovery copy read.
pub const INTEGRITY_BYTES_PER_S: u64 = 64 * MIB as u64;
/// Delay before a failed recovery copy or a postponed restart is tried again.
pub const INTEGRITY_RETRY: Duration = Duration::from_secs(60);
/// Default interval between scrubs.
pub const SCRUB_EVERY: Duration = Duration::from_secs(24 * 3600);
/// Delay between a start and an overdue scrub.
pub const SCRUB_START_DELAY: Duration = Duration::from_secs(300);
/// Delay before an incomplete scrub is repeated.
pub const SCRUB_RETRY: Duration = Duration::from_secs(3600);
/// Largest snapshot that a scrub reads in addition to the state. A larger one is replaced unread.
pub const SCRUB_SNAPSHOT_BYTES_MAX: u64 = 64 * MIB as u64;
/// A recovery copy up to this size is renewed at every snapshot.
pub const RECOVERY_COPY_SMALL_BYTES: u64 = 4 * MIB as u64;
/// A larger recovery copy is renewed when the log since then exceeds both this and the copy's size.
pub const RECOVERY_COPY_LOG_BYTES_MIN: u64 = 64 * MIB as u64;
/// Interval at which a member checks whether it needs a recovery copy, besides after each snapshot.
pub const RECOVERY_COPY_POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum restarts because of damage within [`DAMAGE_RESTART_WINDOW`].
pub const DAMAGE_RESTARTS_MAX: usize = 5;
/// The period in which [`DAMAGE_RESTARTS_MAX`] applies.
pub const DAMAGE_RESTART_WINDOW: Duration = Duration::from_secs(3600);
/// Maximum length of a stored description of damage or of a repair.
pub const DAMAGE_TEXT_CHARS_MAX: usize = 1000;
/// Free space that a rebuild from the recovery copy needs beyond the size of that copy.
pub const REBUILD_RESERVE_BYTES: u64 = 16 << 20;
/// How long a snapshot is sent again without a new verification.
pub const SNAPSHOT_VERIFIED_FOR: Duration = Duration::from_secs(600);
/// Reads of a log segment that must fail with `EIO` at a start before it counts as damaged.
pub const LOG_READ_ATTEMPTS: usize = 3;
/// How long a repair is shown as a warning.
pub const REPAIR_WARNING_FOR: Duration = Duration::from_secs(24 * 3600);
/// Maximum repairs that a member remembers.
pub const REPAIRS_KEPT: usize = 4;

// ---- rejoin, and scrubs of other members ----

/// Interval at which a member polls its peers, and at which a client asks a member for its group.
pub const DISCOVERY_INTERVAL: Duration = Duration::from_secs(1);
/// How long a client relies on that answer.
pub const LINEAGE_ANSWER_TTL: Duration = Duration::from_secs(3);
/// Interval at which a damaged member asks for a quorum.
pub const REJOIN_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum quarantined directories that a member keeps, and maximum rejoins within [`REJOIN_WINDOW_MS`].
pub const REJOIN_QUARANTINES_MAX: usize = 2;
/// The period in which rejoins are counted.
pub const REJOIN_WINDOW_MS: u64 = 3_600_000;
/// How long a member waits for its scrub to end before it replies. Must be below [`BOOTSTRAP_CALL_TIMEOUT`].
pub const MEMBER_SCRUB_REPLY_WAIT: Duration = Duration::from_secs(1);
/// Interval at which the leader collects the other members' warnings.
pub const MEMBER_WARNINGS_POLL_INTERVAL: Duration = Duration::from_secs(5);
