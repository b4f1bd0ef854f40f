//! The checks with which a transaction confirms that it may write: the database is still active, and for a
//! background command, this filer still holds the lease.

use hay_common::error::{ErrorCode, Failure};

use super::statements::Statement;
use super::value::Value;

/// Returns a row while the database is active. A filer that was unresponsive during an export, or started
/// during it, finds out only through this check.
pub(super) const IS_ACTIVE: &str = "SELECT 1 FROM cluster WHERE left_at IS NULL";

/// The error for a filer that still uses a database whose metadata was exported.
pub(super) fn inactive_error() -> Failure {
    let text = "this filer's database is inactive: the metadata was moved to another filer's directory";
    Failure::new(ErrorCode::Unavailable, text)
}

pub(super) fn lease_lost_error() -> Failure {
    Failure::new(ErrorCode::NotLeader, "another filer has taken over the background-job lease")
}

/// Checks the lease with the weakest row lock. A transaction keeps its lock while it waits for a standby, and
/// must not block a renewal, which locks the row even when it changes nothing.
const CHECK_LEASE: &str =
    "SELECT 1 FROM leases WHERE name = 'background' AND holder = $1 AND term = $2 FOR KEY SHARE";

/// The fencing token (lease holder and term) that a background transaction checks.
#[derive(Debug, Clone, Copy)]
pub(super) struct Fence {
    pub holder: i64,
    pub term: u64,
}

impl Fence {
    /// Returns a statement that finds a row only while the lease is held, and blocks a takeover until the
    /// transaction ends.
    pub fn check(&self) -> Statement {
        Statement {
            sql: CHECK_LEASE.to_owned(),
            values: vec![Value::Number(self.holder), Value::number(self.term)],
        }
    }
}
