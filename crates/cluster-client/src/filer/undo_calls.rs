//! The filer calls about the trash, snapshots and versions.

use hay_common::error::Failure;
use hay_common::hashing::content_hash;
use hay_metadata::action::Action;
use hay_metadata::caller::{Caller, Idempotency};
use hay_metadata::undo::{Undo, UndoOp, UndoProgress};
use hay_rpc::convert::required;

use super::FilerClient;

impl FilerClient {
    /// Runs all steps of an operation, and returns their sum. `seed` must be random.
    pub async fn undo(
        &self,
        caller: Caller,
        op: UndoOp,
        seed: u128,
        idempotency: Option<Idempotency>,
    ) -> Result<UndoProgress, Failure> {
        let (mut step, mut sum) = (Undo { op, resume: None, seed, idempotency }, UndoProgress::default());
        loop {
            let progress = self.undo_step(caller, step.clone()).await?;
            sum.totals = sum.totals.plus(progress.totals);
            sum.skipped += progress.skipped;
            if progress.resume.is_none() {
                return Ok(sum);
            }
            step.resume = progress.resume;
            step.seed = step.seed.wrapping_add(1 << 32);
            // A repeated request gets the stored replies of the finished steps, and then continues.
            if let Some(idempotency) = &mut step.idempotency {
                idempotency.key = content_hash(idempotency.key.as_bytes()).to_string();
            }
        }
    }

    pub async fn undo_step(&self, caller: Caller, step: Undo) -> Result<UndoProgress, Failure> {
        Ok(required("outcome.undo", self.commit(caller, Action::Undo(Box::new(step))).await?.undo)?)
    }
}
