//! Carries the rows of large directories over to their new names.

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

/// A look is one seek.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Goes on with what was under way, then with whatever comes.
pub(super) async fn carry(core: Arc<Core>) {
    loop {
        if let Err(failure) = carry_all(&core).await {
            if !not_leading(&failure) {
                tracing::warn!(%failure, "rows of a renamed directory were not carried over; they will be later");
            }
            tokio::time::sleep(RETRY_PAUSE).await;
            continue;
        }
        // Another filer may have led when a move began, and be gone: then nobody says anything here.
        let _ = tokio::time::timeout(LOOK_EVERY, core.to_carry.notified()).await;
    }
}

/// Tenants take turns, so that nobody waits for all that another one has renamed.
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
        // For as long as this took, the log is left to those who wait for an answer.
        tokio::time::sleep(core.clock.monotonic().saturating_sub(began)).await;
    }
}
