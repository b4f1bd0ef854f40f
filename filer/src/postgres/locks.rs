//! Advisory locks that determine which transactions run concurrently.
//!
//! Before it reads any rows, every transaction takes these locks in order:
//!
//! 1. The global lock, shared for tenant commands and exclusive for all others. Adding a reference to a copy
//!    thus never overlaps with marking copies for deletion.
//!
//! 2. The lock of its *lane*, one of a fixed number of locks to which tenants are hashed. A tenant's commands
//!    use the same lane on every filer, so they queue instead of aborting each other.
//!
//! Correctness comes mostly from serializable isolation (docs/design/postgresql.md), and the locks avoid
//! wasted work. Only the handling of sessions depends on them.

use hay_common::ids::TenantId;

/// Number of lanes for tenant commands.
pub(super) const LANES: u8 = 16;

/// Key of the global advisory lock. Advisory locks are scoped to one database.
const GLOBAL_LOCK_KEY: i64 = 0x6861_7973_746f_7265;
/// First half of a lane's lock key. The second half is the lane number.
const LANE_LOCK_KEY: i32 = 0x6861_7973;

/// The concurrency mode of a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LockMode {
    /// Concurrent with transactions of other lanes.
    Lane(u8),
    /// Exclusive.
    Exclusive,
}

impl LockMode {
    /// Returns the lane for a tenant's commands.
    pub fn for_tenant(tenant: TenantId) -> Self {
        let [.., last] = *tenant.as_bytes();
        Self::Lane(last % LANES)
    }

    /// Returns the SQL that takes the locks.
    pub fn lock(self) -> String {
        match self {
            Self::Lane(lane) => {
                format!(
                    "SELECT pg_advisory_lock_shared({GLOBAL_LOCK_KEY}); SELECT pg_advisory_lock({LANE_LOCK_KEY}, {lane})"
                )
            }
            Self::Exclusive => format!("SELECT pg_advisory_lock({GLOBAL_LOCK_KEY})"),
        }
    }

    /// Returns the counter stripe that the transaction writes.
    pub fn stripe(self) -> i64 {
        match self {
            Self::Lane(lane) => 1 + i64::from(lane),
            Self::Exclusive => 0,
        }
    }
}

/// Returns the SQL that makes a reader wait for writers, for databases without a common snapshot.
pub(super) fn reader_lock() -> String {
    format!("SELECT pg_advisory_lock_shared({GLOBAL_LOCK_KEY})")
}

/// Releases all advisory locks of the connection.
pub(super) const UNLOCK: &str = "SELECT pg_advisory_unlock_all()";

/// Selects the isolation level for this database.
#[derive(Debug, Clone, Copy)]
pub(super) struct Isolation {
    /// True if the database distributes tables over nodes that have no common snapshot.
    pub is_distributed: bool,
}

impl Isolation {
    pub fn begin(self) -> &'static str {
        match self.is_distributed {
            false => "BEGIN ISOLATION LEVEL SERIALIZABLE",
            // On a distributed database all transactions are exclusive, and each statement sees all earlier
            // commits.
            true => "BEGIN ISOLATION LEVEL READ COMMITTED",
        }
    }
}
