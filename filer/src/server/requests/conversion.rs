//! Serves the gateways that encrypt files in the background and erase their old bytes.

use hay_common::error::Failure;
use hay_common::limits::GC_GRACE;
use hay_metadata::conversion::{BackgroundReply, BackgroundRequest};
use hay_namespace::command::Op;
use hay_namespace::conversion::background::{backlog, list_pending, list_residues, scan};
use hay_namespace::log_state::log_time;
use hay_namespace::refusal::Refusal;
use hay_namespace::rows::Rows;

use crate::server::core::Core;
use crate::store::Effort;

impl Core {
    pub(crate) async fn background_conversion(
        &self,
        request: BackgroundRequest,
    ) -> Result<BackgroundReply, Failure> {
        self.backend.read_barrier().await?;
        let leases = &self.conversion_leases;
        match request {
            BackgroundRequest::Pending { gateway, after } => {
                let list = move |rows: &dyn Rows| list_pending(rows, after.as_ref()).map_err(Refusal::from);
                let pending = self.reader.query(Effort::Large, list).await?;
                Ok(BackgroundReply::Pending(leases.encryption.assign(
                    pending,
                    gateway,
                    self.clock.monotonic(),
                )))
            }
            BackgroundRequest::Scan { pending, from } => {
                let page = move |rows: &dyn Rows| scan(rows, &pending, from.as_ref());
                self.reader.query(Effort::Large, page).await.map(BackgroundReply::Scan)
            }
            BackgroundRequest::Residues { gateway, after } => {
                let list = move |rows: &dyn Rows| -> Result<_, Refusal> {
                    Ok((list_residues(rows, after)?, log_time(rows)?))
                };
                let (residues, log_ms) = self.reader.query(Effort::Large, list).await?;
                let residues = leases.compaction.assign(residues, gateway, self.clock.monotonic());
                let gc_grace = self.gc_status.lock().gc_grace.unwrap_or(GC_GRACE);
                Ok(BackgroundReply::Residues { residues, log_ms, gc_grace })
            }
            BackgroundRequest::Commit(step) => {
                let result = self.propose_step(Op::Conversion(step)).await?;
                Ok(BackgroundReply::Commit { is_applied: result.done > 0 })
            }
            BackgroundRequest::Backlog => {
                let count = |rows: &dyn Rows| backlog(rows).map_err(Refusal::from);
                self.reader.query(Effort::Large, count).await.map(BackgroundReply::Backlog)
            }
        }
    }
}
