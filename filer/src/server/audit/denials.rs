//! Decides which failures are denials, counts them in memory and writes them to the audit log in batches.

use hay_common::audit::{Action, Outcome};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::TenantId;
use hay_namespace::audit::{
    Attempt, Denial, DenialGroup, DenialLog, OWNER_DENIALS_SINCE, SINCE, Target, denied_owner,
};
use hay_namespace::command::{Caller, Op, TokenHash};
use hay_namespace::permissions::is_hidden_denial;
use hay_namespace::rows::Rows;

use super::Auditing;
use crate::limits::{AUDIT_DENIALS_KEPT_MAX, AUDIT_DENIALS_PER_COMMAND_MAX};
use crate::server::core::Core;
use crate::store::Effort;

/// Returns the outcome to record, if `failure` is a denial.
fn outcome(attempt: Attempt, failure: &Failure) -> Option<Outcome> {
    let is_import = attempt == Attempt::Action(Action::ImportShare);
    match failure.code {
        ErrorCode::Unauthenticated => Some(Outcome::Unauthenticated),
        ErrorCode::Forbidden | ErrorCode::LinkRevoked => Some(Outcome::Forbidden),
        // The share reference is invalid or has ended.
        ErrorCode::NotFound | ErrorCode::ShareEnded if is_import => Some(Outcome::Forbidden),
        _ => is_hidden_denial(failure).then_some(Outcome::Forbidden),
    }
}

impl Auditing {
    /// Counts `result` if it is a denial, for a request that addresses no other tree.
    pub fn note<T>(&self, token: TokenHash, (action, object): (Action, &str), result: &Result<T, Failure>) {
        self.note_in(Caller::from(&token), (Attempt::Action(action), object), result);
    }

    /// Counts `result` if it is a denial, for a request in the tree that `caller` addresses.
    pub fn note_in<T>(&self, caller: Caller, (attempt, path): (Attempt, &str), result: &Result<T, Failure>) {
        if let Some(outcome) = result.as_ref().err().and_then(|failure| outcome(attempt, failure)) {
            let target = caller.tree.map_or(Target::Own, Target::Opened);
            let owner = caller.tree.map(|tree| (tree, path));
            self.count(caller.token, (attempt, outcome), (target, path), owner);
        }
    }

    /// Counts a denial in memory. No command is proposed here, however many denials there are.
    fn count(
        &self,
        token: TokenHash,
        (attempt, outcome): (Attempt, Outcome),
        (target, path): (Target, &str),
        owner: Option<(TenantId, &str)>,
    ) {
        let group = |log, who| DenialGroup { log, who, attempt, outcome };
        let mut denials = self.denials.lock();
        if outcome == Outcome::Unauthenticated {
            // Count all unknown tokens together, because a guessing attacker uses a new one each time.
            denials.add(group(DenialLog::Caller(Target::Own), None), 1, path);
        } else {
            denials.add(group(DenialLog::Caller(target), Some(token)), 1, path);
            if let Some((tree, path)) = owner {
                denials.add(group(DenialLog::Owner(tree), Some(token)), 1, path);
            }
        }
        self.to_note.notify_one();
    }
}

impl Core {
    /// Counts `failure` if it is a denial, for a lookup that may name a `tenant` or pass through a link.
    pub async fn note_lookup(
        &self,
        caller: Caller,
        attempt: Attempt,
        (tenant, path): (Option<&str>, &str),
        failure: &Failure,
    ) {
        let Some(outcome) = outcome(attempt, failure) else { return };
        let through_link = failure.code == ErrorCode::LinkRevoked;
        let owner = if outcome == Outcome::Forbidden && (through_link || tenant.is_some()) {
            let (tenant, path) = (tenant.map(str::to_owned), path.to_owned());
            let look =
                move |rows: &dyn Rows| denied_owner(rows, caller, (tenant.as_deref(), &path), through_link);
            // If the owner cannot be determined, the denial is still counted for the caller.
            self.reader.query(Effort::Small, look).await.ok().flatten()
        } else {
            caller.tree.map(|tree| (tree, path.to_owned()))
        };
        let target = match tenant {
            Some(name) => Target::Named(name.to_owned()),
            None => caller.tree.map_or(Target::Own, Target::Opened),
        };
        let owner = owner.as_ref().map(|(tree, path)| (*tree, path.as_str()));
        self.auditing.count(caller.token, (attempt, outcome), (target, path), owner);
    }

    /// Writes the pending denials.
    pub async fn note_denials(&self) -> Result<(), Failure> {
        if self.auditing.denials.lock().is_empty() {
            return Ok(());
        }
        let is_audited = self.does_since(SINCE).await?;
        let has_owners = self.does_since(OWNER_DENIALS_SINCE).await?;
        let denials = self.auditing.denials.lock().take();
        if !is_audited {
            return Ok(());
        }
        let (kept_max, mut written) = (AUDIT_DENIALS_KEPT_MAX, 0);
        for some in denials.chunks(AUDIT_DENIALS_PER_COMMAND_MAX) {
            let op = if has_owners {
                Op::RecordDenials { denials: some.to_vec(), kept_max }
            } else {
                Op::NoteDenials { denied: some.iter().filter_map(Denial::to_legacy).collect(), kept_max }
            };
            if let Err(failure) = self.propose(op).await {
                // The write may have succeeded, but a duplicate record is better than a missing one.
                let mut pending = self.auditing.denials.lock();
                for Denial { group, count, path } in denials.iter().skip(written) {
                    pending.add(group.clone(), *count, path);
                }
                return Err(failure);
            }
            written += some.len();
        }
        Ok(())
    }
}
