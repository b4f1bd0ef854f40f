//! The scan for existing files that must be encrypted, and the background work on them.

use std::time::Duration;

use hay_common::error::{ErrorCode, Failure};
use hay_metadata::conversion::{
    BackgroundReply, BackgroundRequest, Backlog, ConversionCursor, ConversionPage, ConversionStep, Pending,
    Residue, ResidueSite,
};

use super::{FilerClient, NO_CALLER};

impl FilerClient {
    /// The next files and directories for `gateway` to encrypt.
    pub async fn pending_encryption(
        &self,
        gateway: u64,
        after: Option<Pending>,
    ) -> Result<Vec<Pending>, Failure> {
        match self.call(NO_CALLER, BackgroundRequest::Pending { gateway, after }).await? {
            BackgroundReply::Pending(pending) => Ok(pending),
            _ => Err(wrong_reply()),
        }
    }

    pub async fn scan_pending(
        &self,
        pending: Pending,
        from: Option<ConversionCursor>,
    ) -> Result<ConversionPage, Failure> {
        match self.call(NO_CALLER, BackgroundRequest::Scan { pending, from }).await? {
            BackgroundReply::Scan(page) => Ok(page),
            _ => Err(wrong_reply()),
        }
    }

    /// The next residues for `gateway` to erase, each with the number of grace periods that it has waited, and the
    /// length of a period.
    pub async fn residues(
        &self,
        gateway: u64,
        after: Option<ResidueSite>,
    ) -> Result<(Vec<(Residue, u128)>, Duration), Failure> {
        let BackgroundReply::Residues { residues, log_ms, gc_grace } =
            self.call(NO_CALLER, BackgroundRequest::Residues { gateway, after }).await?
        else {
            return Err(wrong_reply());
        };
        let with_periods = |residue: Residue| {
            let waited = Duration::from_millis(log_ms.saturating_sub(residue.since_ms));
            (residue, waited.as_millis().checked_div(gc_grace.as_millis()).unwrap_or(u128::MAX))
        };
        Ok((residues.into_iter().map(with_periods).collect(), gc_grace))
    }

    /// Returns false if the filer refuses the step.
    pub async fn commit_conversion(&self, step: ConversionStep) -> Result<bool, Failure> {
        match self.call(NO_CALLER, BackgroundRequest::Commit(step)).await? {
            BackgroundReply::Commit { is_applied } => Ok(is_applied),
            _ => Err(wrong_reply()),
        }
    }

    pub async fn conversion_backlog(&self) -> Result<Backlog, Failure> {
        match self.call(NO_CALLER, BackgroundRequest::Backlog).await? {
            BackgroundReply::Backlog(backlog) => Ok(backlog),
            _ => Err(wrong_reply()),
        }
    }
}

fn wrong_reply() -> Failure {
    Failure::new(ErrorCode::Internal, "the filer's reply does not match the request")
}
