//! Background job that moves the rows of large renamed directories to their new keys.

use std::sync::Arc;
use std::time::Duration;

use hay_common::error::Failure;
use hay_namespace::apply::Refusal;
use hay_namespace::command::{Op, Reply};
use hay_namespace::moves::next_under_way;
use hay_namespace::rows::Rows;

use super::background::{RETRY_PAUSE, not_leading};
use super::core::Core;
use crate::limits::CARRIED_AT_ONCE;
use crate::store::Effort;

/// Poll interval. Each poll costs one seek.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Finishes the pending renames, then waits for new ones.
pub(super) async fn carry(core: Arc<Core>) {
    loop {
        if let Err(failure) = carry_all(&core).await {
            if !not_leading(&failure) {
                tracing::warn!(%failure, "rows of a renamed directory were not carried over; they will be later");
            }
            tokio::time::sleep(RETRY_PAUSE).await;
            continue;
        }
        // Poll as well: a rename accepted by a previous leader causes no notification on this filer.
        let _ = tokio::time::timeout(LOOK_EVERY, core.to_carry.notified()).await;
    }
}

/// Serves tenants round-robin, so that one tenant's large rename does not delay the others.
async fn carry_all(core: &Core) -> Result<(), Failure> {
    let mut last = None;
    loop {
        let look = move |rows: &dyn Rows| next_under_way(rows, last).map_err(Refusal::from);
        let Some(tenant) = core.reader.query(Effort::Small, look).await? else { return Ok(()) };
        let began = core.clock.monotonic();
        let carry = Op::Carry { tenant, entries: CARRIED_AT_ONCE };
        let Reply::Swept { done, .. } = core.propose(carry).await? else {
            return Err(super::core::unexpected());
        };
        metrics::counter!("hay_filer_entries_carried_total").increment(done);
        last = Some(tenant);
        // Pause for as long as the command took, to leave the log to client commands.
        tokio::time::sleep(core.clock.monotonic().saturating_sub(began)).await;
    }
}
