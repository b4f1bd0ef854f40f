//! The scan for existing files that must be encrypted, and the background work on them.

use std::time::Duration;

use hay_common::error::Failure;
use hay_metadata::conversion::{
    BackgroundReply, BackgroundRequest, Backlog, ConversionCursor, ConversionPage, ConversionQuery,
    ConversionStep, Pending, Residue, ResidueSite,
};

use super::offsite_calls::NO_CALLER;
use super::undo_calls::wrong_reply;
use super::{Caller, FilerClient, MetadataQuery, MetadataReply};

impl FilerClient {
    /// See [`MetadataQuery::Conversion`].
    pub async fn conversion_page(
        &self,
        caller: Caller,
        query: ConversionQuery,
    ) -> Result<ConversionPage, Failure> {
        match self.query(caller, &MetadataQuery::Conversion(query)).await? {
            MetadataReply::Conversion(page) => Ok(page),
            _ => Err(wrong_reply()),
        }
    }

    /// The next files and directories for `gateway` to encrypt.
    pub async fn pending_encryption(
        &self,
        gateway: u64,
        after: Option<Pending>,
    ) -> Result<Vec<Pending>, Failure> {
        match self.background(BackgroundRequest::Pending { gateway, after }).await? {
            BackgroundReply::Pending(pending) => Ok(pending),
            _ => Err(wrong_reply()),
        }
    }

    pub async fn scan_pending(
        &self,
        pending: Pending,
        from: Option<ConversionCursor>,
    ) -> Result<ConversionPage, Failure> {
        match self.background(BackgroundRequest::Scan { pending, from }).await? {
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
            self.background(BackgroundRequest::Residues { gateway, after }).await?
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
        match self.background(BackgroundRequest::Commit(step)).await? {
            BackgroundReply::Commit { is_applied } => Ok(is_applied),
            _ => Err(wrong_reply()),
        }
    }

    pub async fn conversion_backlog(&self) -> Result<Backlog, Failure> {
        match self.background(BackgroundRequest::Backlog).await? {
            BackgroundReply::Backlog(backlog) => Ok(backlog),
            _ => Err(wrong_reply()),
        }
    }

    async fn background(&self, request: BackgroundRequest) -> Result<BackgroundReply, Failure> {
        match self.query(NO_CALLER, &MetadataQuery::BackgroundConversion(request)).await? {
            MetadataReply::BackgroundConversion(reply) => Ok(reply),
            _ => Err(wrong_reply()),
        }
    }
}
