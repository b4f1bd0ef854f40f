//! The filer calls about the trash, snapshots and versions.

use hay_common::error::{ErrorCode, Failure};
use hay_common::hashing::content_hash;
use hay_metadata::action::Action;
use hay_metadata::caller::{Caller, Idempotency};
use hay_metadata::query::{MetadataQuery, MetadataReply};
use hay_metadata::undo::{
    FormerGrantsPage, FormerGrantsQuery, SavedPage, SavedQuery, Undo, UndoOp, UndoProgress, VersionsPage,
    VersionsQuery,
};
use hay_proto::convert::required;

use super::{FilerClient, NamedActor};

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

    /// Lists the trash or the snapshots.
    pub async fn saved(&self, caller: Caller, query: SavedQuery) -> Result<SavedPage, Failure> {
        match self.query(caller, &MetadataQuery::Saved(query)).await? {
            MetadataReply::Saved(page) => Ok(page),
            _ => Err(wrong_reply()),
        }
    }

    /// Like [`FilerClient::saved`], with the actor of each item. An older filer returns no actors.
    pub async fn attributed_saved(
        &self,
        caller: Caller,
        query: SavedQuery,
    ) -> Result<(SavedPage, Vec<Option<NamedActor>>), Failure> {
        match self.query_if_known(caller, &MetadataQuery::AttributedSaved(query.clone())).await? {
            Some(MetadataReply::AttributedSaved(page, actors)) => Ok((page, actors)),
            Some(_) => Err(wrong_reply()),
            None => Ok((self.saved(caller, query).await?, Vec::new())),
        }
    }

    pub async fn former_grants(
        &self,
        caller: Caller,
        query: FormerGrantsQuery,
    ) -> Result<FormerGrantsPage, Failure> {
        match self.query(caller, &MetadataQuery::FormerGrants(query)).await? {
            MetadataReply::FormerGrants(page) => Ok(page),
            _ => Err(wrong_reply()),
        }
    }

    pub async fn versions(&self, caller: Caller, query: VersionsQuery) -> Result<VersionsPage, Failure> {
        match self.query(caller, &MetadataQuery::Versions(query)).await? {
            MetadataReply::Versions(page) => Ok(page),
            _ => Err(wrong_reply()),
        }
    }
}

pub(super) fn wrong_reply() -> Failure {
    Failure::new(ErrorCode::Internal, "the filer's reply does not match the query")
}
