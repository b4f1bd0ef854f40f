//! The checks with which a transaction confirms that it may write: the database is still active, and for a
//! background command, this filer still holds the lease.

use hay_common::cluster::GroupMember;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::MemberId;
use uuid::Uuid;

use crate::postgres::sql::statements::Statement;
use crate::postgres::sql::value::Value;

/// Returns a row while the database is active. A filer that was unresponsive during an export, or started
/// during it, finds out only through this check.
pub(crate) const IS_ACTIVE: &str = "SELECT 1 FROM cluster WHERE inactive_since IS NULL";

/// The error for a filer that still uses a database whose metadata was exported.
pub(crate) fn inactive_error() -> Failure {
    let text = "this filer's database is inactive: the metadata was moved to another filer's directory";
    Failure::new(ErrorCode::Unavailable, text)
}

pub(crate) fn lease_lost_error() -> Failure {
    Failure::new(ErrorCode::NotLeader, "another filer has taken over the background-job lease")
}

/// Checks the lease with the weakest row lock. A transaction keeps its lock while it waits for a standby, and
/// must not block a renewal, which locks the row even when it changes nothing.
const CHECK_LEASE: &str =
    "SELECT 1 FROM leases WHERE name = 'background' AND holder = $1 AND term = $2 FOR KEY SHARE";

/// The fencing token (lease holder and term) that a background transaction checks.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Fence {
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

/// This filer's view of the filers that share the database.
#[derive(Debug, Clone, Default)]
pub(crate) struct LeaseStatus {
    /// All recently seen filers.
    pub filers: Vec<GroupMember>,
    /// The lease holder, which runs the background jobs.
    pub leader: Option<MemberId>,
    /// The highest state-machine version that all of `filers` support, or 0 if not yet known.
    pub state_version: u8,
    /// The error, if the database is unavailable.
    pub problem: Option<String>,
    /// Whether `problem` is only that the database refuses writes.
    pub is_read_only: bool,
}

/// The state of the metadata in a database. A *move* transfers the metadata between a filer's directory and a
/// database, and both sides record its id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DatabaseState {
    /// The database is empty.
    Empty,
    /// The database holds the active metadata.
    Active,
    /// The database holds an inactive copy, left by an export or an unfinished import. The active metadata is
    /// elsewhere. Contains the move id.
    Inactive(Option<Uuid>),
}
