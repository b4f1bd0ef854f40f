//! Attributes denied lookups to the owner of the tree, and writes pending denials to the audit log in
//! batches.

use hay_common::audit::Outcome;
use hay_common::error::{ErrorCode, Failure};
use hay_namespace::command::denials::{Attempt, Denial, Target};
use hay_namespace::command::{Caller, Op, TokenHash};
use hay_namespace::denials::denied_owner;
use hay_namespace::rows::Rows;
use hay_namespace::s3;

use crate::limits::{AUDIT_DENIALS_PER_COMMAND_MAX, AUDIT_DENIALS_RETAINED_MAX};
use crate::server::core::Core;
use crate::server::reader::Requester;
use crate::server::state::audit::outcome;
use crate::store::Effort;

impl Core {
    /// Counts `failure` if it is a denial, for a lookup that may name a `tenant` or pass through a link.
    pub async fn count_denied_lookup(
        &self,
        caller: Caller,
        attempt: Attempt,
        tenant: Option<&str>,
        path: &str,
        failure: &Failure,
    ) {
        let Some(outcome) = outcome(attempt, failure) else { return };
        let through_link = failure.code == ErrorCode::LinkRevoked;
        let owner = if outcome == Outcome::Forbidden && (through_link || tenant.is_some()) {
            let (tenant, path) = (tenant.map(str::to_owned), path.to_owned());
            let query =
                move |rows: &dyn Rows| denied_owner(rows, caller, tenant.as_deref(), &path, through_link);
            // If the owner cannot be determined, the denial is still counted for the caller.
            self.reader.query_for(caller.into(), Effort::Small, query).await.ok().flatten()
        } else {
            caller.tree.map(|tree| (tree, path.to_owned()))
        };
        let target = match tenant {
            Some(name) => Target::Named(name.to_owned()),
            None => caller.tree.map_or(Target::Own, Target::Opened),
        };
        let owner = owner.as_ref().map(|(tree, path)| (*tree, path.as_str()));
        self.audit_state.count(caller.token, attempt, outcome, target, path, owner);
    }

    /// Counts `failure` if it is a denial, for an S3 request. The bucket may be in another tenant's tree.
    pub async fn count_denied_s3(
        &self,
        token: TokenHash,
        attempt: Attempt,
        bucket: &str,
        key: &str,
        failure: &Failure,
    ) {
        let Some(outcome) = outcome(attempt, failure) else { return };
        let path = if bucket.is_empty() { String::new() } else { format!("{bucket}/{key}") };
        if failure.code != ErrorCode::Forbidden {
            return self.count_denied_lookup(Caller::from(&token), attempt, None, &path, failure).await;
        }
        let requester = Requester { token, bucket };
        let (bucket, key) = (bucket.to_owned(), key.to_owned());
        let query = move |rows: &dyn Rows| s3::prefetch::denied_owner(rows, &token, &bucket, &key);
        // If the owner cannot be determined, the denial is still counted for the caller.
        let owner = self.reader.query_for(requester, Effort::Small, query).await.ok().flatten();
        let owner = owner.as_ref().map(|(tree, path)| (*tree, path.as_str()));
        self.audit_state.count(token, attempt, outcome, Target::Own, &path, owner);
    }

    /// Writes the pending denials.
    pub async fn flush_denials(&self) -> Result<(), Failure> {
        if self.audit_state.denials.lock().is_empty() {
            return Ok(());
        }
        let denials = self.audit_state.denials.lock().take();
        let (kept_max, mut written) = (AUDIT_DENIALS_RETAINED_MAX, 0);
        for batch in denials.chunks(AUDIT_DENIALS_PER_COMMAND_MAX) {
            let op = Op::RecordDenials { denials: batch.to_vec(), kept_max };
            if let Err(failure) = self.propose(op).await {
                // The write may have succeeded, but a duplicate record is better than a missing one.
                let mut pending = self.audit_state.denials.lock();
                for Denial { group, count, path } in denials.iter().skip(written) {
                    pending.add(group.clone(), *count, path);
                }
                return Err(failure);
            }
            written += batch.len();
        }
        Ok(())
    }
}
