//! Reads on a Raft follower. Only the leader writes the audit log, so a follower refers every read that needs a record
//! to the leader, by failing with `not_leader`.
//!
//! A follower sends its reports of missing or stale location hints to the leader in batches. The checks before a write
//! go to the leader, because they depend on its free space and its limit for staging.

use hay_common::error::{ErrorCode, Failure};
use hay_namespace::command::TokenHash;
use hay_namespace::command::denials::Attempt;

use crate::server::backend::Backend;
use crate::server::core::Core;
use crate::server::state::audit::outcome;

/// The role in which the gateway asks this filer to answer a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadAs {
    /// Also every filer on a shared database.
    Leader,
    Follower,
}

fn referral() -> Failure {
    Failure::new(ErrorCode::NotLeader, "only the leader of the filers can answer this read")
}

impl ReadAs {
    pub fn require_leader(self) -> Result<(), Failure> {
        match self {
            Self::Leader => Ok(()),
            Self::Follower => Err(referral()),
        }
    }

    /// Refers a read that was denied, or whose failure may be due to this filer.
    pub fn check_failure(self, failure: &Failure) -> Result<(), Failure> {
        let is_local =
            matches!(failure.code, ErrorCode::Corrupt | ErrorCode::Internal | ErrorCode::Unavailable);
        if is_local || outcome(Attempt::READ, failure).is_some() { self.require_leader() } else { Ok(()) }
    }
}

impl Core {
    /// Waits until subsequent reads see every write that was acknowledged before the call.
    pub(crate) async fn barrier_as(&self, role: ReadAs, token: TokenHash) -> Result<(), Failure> {
        match (role, &self.backend) {
            (ReadAs::Leader, backend) => backend.read_barrier().await,
            (ReadAs::Follower, Backend::Raft(group))
                if !self.referrals.contains(token, self.clock.monotonic()) =>
            {
                Ok(group.follower_barrier().await?)
            }
            (ReadAs::Follower, _) => Err(referral()),
        }
    }

    /// Runs before a read is recorded in the audit log. The token's next reads will probably need records too, so a
    /// follower refers them without a barrier.
    pub(crate) fn check_may_audit(&self, role: ReadAs, token: TokenHash) -> Result<(), Failure> {
        role.require_leader().inspect_err(|_| self.referrals.insert(token, self.clock.monotonic()))
    }
}
