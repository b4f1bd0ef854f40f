//! Who runs beside whom.
//!
//! Every transaction first takes locks, in this order, and only then looks at rows:
//!
//! 1. that of the metadata: shared by commands of tenants, alone by all others. Whoever becomes a holder of a copy shares it, and whoever
//!    condemns copies is alone.
//! 2. that of its lane: commands of one tenant stand in one lane, in whichever filer they come, and wait there for each other instead of
//!    failing each other.
//!
//! That the outcome is right is for the most part not their doing, but that of the isolation (docs/design/postgresql.md): they spare the database work
//! that it would undo. Only what is known of sessions rests on them.

use hay_common::ids::TenantId;

/// Lanes that commands of tenants stand in.
pub(super) const LANES: u8 = 16;

/// The metadata's lock. Numbers of its kind are PostgreSQL's advisory locks, which each database has for itself.
const ALL: i64 = 0x6861_7973_746f_7265;
/// Stands in front of a lane's number.
const LANE: i32 = 0x6861_7973;

/// Beside whom a transaction runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Turn {
    /// Beside those of other lanes.
    Lane(u8),
    /// Beside none.
    Alone,
}

impl Turn {
    /// That of a tenant's commands.
    pub fn of(tenant: TenantId) -> Self {
        let [.., last] = *tenant.as_bytes();
        Self::Lane(last % LANES)
    }

    /// Takes the locks.
    pub fn lock(self) -> String {
        match self {
            Self::Lane(lane) => {
                format!("SELECT pg_advisory_lock_shared({ALL}); SELECT pg_advisory_lock({LANE}, {lane})")
            }
            Self::Alone => format!("SELECT pg_advisory_lock({ALL})"),
        }
    }

    /// The row of the counters that it writes.
    pub fn stripe(self) -> i64 {
        match self {
            Self::Lane(lane) => 1 + i64::from(lane),
            Self::Alone => 0,
        }
    }
}

/// For readers where a database has no common snapshot: they wait for who writes.
pub(super) fn lock_to_look() -> String {
    format!("SELECT pg_advisory_lock_shared({ALL})")
}

/// For whoever writes beside the commands of tenants what commands write that run alone. The end of his transaction gives the lock back.
pub(super) fn lock_to_write() -> String {
    format!("SELECT pg_advisory_xact_lock_shared({ALL})")
}

/// Gives all locks of the session back.
pub(super) const UNLOCK: &str = "SELECT pg_advisory_unlock_all()";
