//! The position of a run without `--follow`. It shares its place in the target with that of a following mirror.
//!
//! A single run saves the position, and tests it after listing. One that has expired or names another source does not
//! stop it, since such runs may be weeks apart, or merge several sources.

use std::collections::BTreeMap;

use hay_http_client::Precondition;
use hay_transfer_types::Error;

use super::fence::Refusal;
use super::pair::Mirror;
use super::position;
use super::site::{POSITION_KEY, is_outage};
use crate::plan::sync::Plan;
use crate::store::history::Review;

impl Mirror {
    /// Tests the target's position against the source, after that has been listed.
    pub async fn review_source(&self) -> Result<Review, Error> {
        let saved = position::read(&self.target, POSITION_KEY).await?;
        let reviewed = Review::of(&self.source.client, &self.source.root, saved.as_deref()).await;
        reviewed.map_err(|error| self.source.error(error))
    }

    /// Saves the source's position before `plan` is carried out, unless the one that the target has will do.
    pub async fn save_position(&self, review: &Review, plan: &Plan<'_>) -> Result<(), Error> {
        // The position in a fenced target belongs to the fence's mirror.
        let is_own = matches!(self.claim, Ok(_) | Err(Refusal::NotFenced));
        let is_due = is_own && !self.is_dry_run && (plan.has_changes() || !review.is_known());
        let Some(current) = review.current().filter(|_| is_due) else { return Ok(()) };
        let target = &self.target;
        target.make_root().await?;
        let metadata = BTreeMap::from([(POSITION_KEY.to_owned(), current.to_owned())]);
        let saved = target.client.update_metadata(&target.root, &metadata, Precondition::None).await;
        match saved.map_err(|error| target.error(error)) {
            Err(error) if is_outage(&error) => Err(error),
            // The root of a tree has no metadata. The steps report any other cause.
            _ => Ok(()),
        }
    }
}
