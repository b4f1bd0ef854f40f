//! Background job that deduplicates identical manifest leaves across a tenant's large files.

use std::sync::Arc;
use std::time::Duration;

use hay_common::error::Failure;
use hay_namespace::apply::Refusal;
use hay_namespace::command::{Op, Reply};
use hay_namespace::leaves::next_to_fold;
use hay_namespace::rows::Rows;

use super::background::not_leading;
use super::core::Core;
use crate::store::Effort;

/// Poll interval. Each poll costs one seek, and no client waits for this job.
const LOOK_EVERY: Duration = Duration::from_secs(2);

/// Runs the job while this filer is the leader.
pub(super) async fn fold(core: Arc<Core>) {
    let mut leading = core.group.leading();
    while leading.wait_for(Option::is_some).await.is_ok() {
        if let Err(failure) = fold_all(&core).await
            && !not_leading(&failure)
        {
            tracing::warn!(%failure, "lists of large files were not folded; they will be later");
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// Serves files round-robin, so that a large file does not delay the others.
async fn fold_all(core: &Core) -> Result<(), Failure> {
    let mut last = None;
    loop {
        let look = move |rows: &dyn Rows| next_to_fold(rows, last).map_err(Refusal::from);
        let Some((tenant, manifest)) = core.reader.query(Effort::Small, look).await? else { return Ok(()) };
        let began = core.clock.monotonic();
        let Reply::Swept { done, more } = core.propose(Op::Fold { tenant, manifest }).await? else {
            return Err(super::core::unexpected());
        };
        if done == 0 && more {
            // The file has to wait for a manifest that is being drained.
            return Ok(());
        }
        metrics::counter!("hay_filer_chunks_folded_total").increment(done);
        last = Some((tenant, manifest));
        // Pause for as long as the command took, to leave the log to client commands.
        tokio::time::sleep(core.clock.monotonic().saturating_sub(began)).await;
    }
}
