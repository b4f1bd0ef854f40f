//! Configuration of a Raft group.

mod bootstrap_check;

use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use hay_common::ids::{ClusterId, MemberId};
use hay_common::limits::{FREE_SPACE_RESERVE_BYTES, LOG_SEGMENT_BYTES, SNAPSHOT_EVERY_ENTRIES};
use hay_common::model::Durability;

pub use self::bootstrap_check::{BootstrapCheck, Verdict};
use crate::limits::{SCRUB_EVERY, SNAPSHOT_EVERY_LOG_BYTES};

/// Number of distinct election timeout ranges.
const ELECTION_SLOTS: usize = 8;

/// Configuration of one group member. [`GroupConfig::standalone`] supplies the defaults.
#[derive(Debug, Clone)]
pub struct GroupConfig {
    /// The group's directory, created if missing. It must not contain anything else.
    pub dir: PathBuf,
    /// The directory that holds both `dir` and the state machine's files, if that is not `dir` itself.
    pub role_dir: Option<PathBuf>,
    /// The cluster that the group belongs to. A directory from another cluster is rejected.
    pub cluster: ClusterId,
    /// This member's id. If `None`, the id stored in the directory is used, or a random one for a new
    /// directory.
    pub member: Option<MemberId>,
    /// The `HOST:PORT` at which other members reach this one.
    pub address: String,
    /// Addresses of all initial members, including this one. If empty, this member bootstraps the group
    /// alone.
    pub peers: Vec<String>,
    /// Decides whether the group may be bootstrapped with empty state.
    pub bootstrap_check: BootstrapCheck,
    /// The group's name in messages, metrics and the identity file: `master` or `filer`.
    pub name: String,
    /// The newest command version that this member's state machine supports. Other members can query it; see
    /// [`Group::min_state_version`](crate::Group::min_state_version).
    pub state_version: u8,
    /// Whether the log is synced before an entry is acknowledged.
    pub durability: Durability,
    /// Size of one log segment.
    pub segment_bytes: u64,
    /// A snapshot is taken after this many entries.
    pub snapshot_every_entries: u64,
    /// A snapshot is also taken after this many log bytes, if that comes first.
    pub snapshot_every_bytes: u64,
    /// Keeps all entries until the first call of [`Group::hold_log`](crate::Group::hold_log).
    pub holds_log: bool,
    pub integrity: IntegrityConfig,
    /// Free space that the recovery copy must not use. A member with less leaves the leadership to others.
    pub free_space_reserve_bytes: u64,
    /// Interval between the leader's heartbeats.
    pub heartbeat: Duration,
    /// Lower bound of the election timeout. Each member has its own range, so that members rarely campaign at
    /// the same time.
    pub election_min: Duration,
    /// Exclusive upper bound of the election timeout.
    pub election_max: Duration,
}

impl GroupConfig {
    /// Configures a member at `address` of a group bootstrapped with `peers`, with a synced log. The position
    /// of `address` in the sorted peer list selects the election timeout range.
    pub fn member_of(
        name: &str,
        dir: impl Into<PathBuf>,
        cluster: ClusterId,
        address: &str,
        peers: &[String],
    ) -> Self {
        let mut sorted: Vec<&String> = peers.iter().collect();
        sorted.sort();
        sorted.dedup();
        let slot = sorted.iter().position(|peer| *peer == address).unwrap_or(sorted.len());
        let standalone = Self::standalone(name, dir, cluster);
        Self { member: None, address: address.to_owned(), peers: peers.to_vec(), ..standalone }
            .with_slot(slot)
    }

    pub(crate) fn role_dir(&self) -> &Path {
        self.role_dir.as_deref().unwrap_or(&self.dir)
    }

    /// Sets the election timeout range for position `slot`. Consecutive ranges do not overlap.
    pub fn with_slot(self, slot: usize) -> Self {
        // With a 200 ms heartbeat: 600–700, 850–950, 1100–1200 ms, and so on. The ranges repeat after
        // `ELECTION_SLOTS`.
        let step = u32::try_from(slot % ELECTION_SLOTS).unwrap_or(0);
        let election_min = self.heartbeat * 3 + self.heartbeat * 5 * step / 4;
        Self { election_min, election_max: election_min + self.heartbeat / 2, ..self }
    }

    /// Configures the only member of group `name` in `dir`, with a synced log.
    pub fn standalone(name: &str, dir: impl Into<PathBuf>, cluster: ClusterId) -> Self {
        Self {
            dir: dir.into(),
            role_dir: None,
            cluster,
            member: Some(MemberId(1)),
            address: String::new(),
            peers: Vec::new(),
            bootstrap_check: BootstrapCheck::default(),
            name: name.to_owned(),
            state_version: 1,
            durability: Durability::Sync,
            segment_bytes: LOG_SEGMENT_BYTES,
            snapshot_every_entries: SNAPSHOT_EVERY_ENTRIES,
            snapshot_every_bytes: SNAPSHOT_EVERY_LOG_BYTES,
            holds_log: false,
            integrity: IntegrityConfig::default(),
            free_space_reserve_bytes: FREE_SPACE_RESERVE_BYTES,
            heartbeat: Duration::from_millis(200),
            election_min: Duration::from_millis(650),
            election_max: Duration::from_millis(1_000),
        }
    }
}

/// Whether a member keeps an independent copy of its state, and the log since that copy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum RecoveryCopy {
    /// Only in a group of fewer than three voters, where the others are no quorum.
    #[default]
    Auto,
    On,
    Off,
}

impl FromStr for RecoveryCopy {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let known = [Self::Auto, Self::On, Self::Off].into_iter().find(|known| known.to_string() == text);
        known.ok_or_else(|| format!("{text:?} is not auto, on or off"))
    }
}

impl fmt::Display for RecoveryCopy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Auto => "auto",
            Self::On => "on",
            Self::Off => "off",
        })
    }
}

/// How a member protects its files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IntegrityConfig {
    pub recovery_copy: RecoveryCopy,
    /// `None` disables the scheduled scrub.
    pub scrub_every: Option<Duration>,
}

impl Default for IntegrityConfig {
    fn default() -> Self {
        Self { recovery_copy: RecoveryCopy::Auto, scrub_every: Some(SCRUB_EVERY) }
    }
}
