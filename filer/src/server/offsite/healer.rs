//! The leader's job that brings lost contents back from the off-site bucket, at an administrator's request.
//!
//! It finds a content by the placement in its copy's row, and the bucket's cipher binds those bytes to the content's
//! hash. Paths play no part, so a file never gets the bytes of an earlier version.

use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use hay_cluster_client::Writer;
use hay_common::ids::ContentHash;
use hay_jobs::{Job, Next, Progress};
use hay_metadata::offsite::Healing;
use hay_namespace::command::offsite::{Healed, OffsiteOp};
use hay_namespace::offsite::healing::lost_copies;
use hay_namespace::schema::keys::Key;
use hay_namespace::schema::values::CopyRow;
use hay_offsite::limits::{OBJECT_BYTES, OBJECT_CONTENTS_MAX};
use hay_offsite::{OffsiteError, Repository};

use super::fetcher::store_needle;
use super::upload::{PAGE_COPIES, count_for};
use super::{propose, query};
use crate::limits::OFFSITE_NEEDLES_IN_FLIGHT_MAX;
use crate::server::core::Core;
use crate::server::jobs::leadership::{Leadership, STANDBY};
use crate::store::Effort;

pub(super) struct Healer {
    core: Arc<Core>,
    repository: Repository,
    writer: Writer,
    leadership: Leadership,
    cursor: Key,
}

impl Healer {
    pub fn new(core: Arc<Core>, repository: Repository, writer: Writer) -> Self {
        Self { leadership: Leadership::watch(&core), core, repository, writer, cursor: Key::new() }
    }

    fn record(&self, change: impl FnOnce(&mut Healing)) {
        if let Some(healing) = self.core.offsite.requests.healing.lock().as_mut() {
            change(healing);
        }
    }

    /// Heals the lost copies among the next page, and returns whether more pages follow.
    async fn heal_page(&mut self) -> Result<bool, OffsiteError> {
        let from = self.cursor.clone();
        let (lost, next) =
            query(&self.core, Effort::Large, move |rows| lost_copies(rows, &from, PAGE_COPIES)).await?;
        let mut rest = &lost[..];
        while !rest.is_empty() {
            let (batch, others) = rest.split_at(count_for(rest, OBJECT_BYTES).min(OBJECT_CONTENTS_MAX));
            self.heal_batch(batch).await?;
            rest = others;
        }
        let Some(next) = next else { return Ok(false) };
        self.cursor = next;
        Ok(true)
    }

    async fn heal_batch(&self, lost: &[(ContentHash, CopyRow)]) -> Result<(), OffsiteError> {
        let stores: Vec<_> = lost.iter().map(|(hash, row)| self.store(*hash, row)).collect();
        let stored: Vec<_> =
            stream::iter(stores).buffered(OFFSITE_NEEDLES_IN_FLIGHT_MAX).try_collect().await?;
        let healed: Vec<Healed> = stored.into_iter().flatten().collect();
        let count = healed.len() as u64;
        let bytes: u64 = healed.iter().map(|healed| u64::from(healed.needle.stored_bytes)).sum();
        propose(&self.core, OffsiteOp::Healed(healed)).await?;
        self.record(|healing| {
            healing.healed += count;
            healing.healed_bytes += bytes;
            healing.missing += lost.len() as u64 - count;
        });
        Ok(())
    }

    /// Stores a new needle. Returns `None` if the bucket has no intact copy.
    async fn store(&self, hash: ContentHash, row: &CopyRow) -> Result<Option<Healed>, OffsiteError> {
        let Some(content) = row.placed(hash) else { return Ok(None) };
        let Some(Ok(data)) = self.repository.read_all(vec![content]).await?.pop() else { return Ok(None) };
        let needle = store_needle(&self.core, &self.writer, &hash, row.copy, data).await?;
        Ok(Some(Healed { hash, lost: row.copy, needle }))
    }
}

impl Job for Healer {
    const NAME: &'static str = "offsite-healing";
    type Error = OffsiteError;

    async fn run(&mut self, progress: &Progress) -> Result<Next, OffsiteError> {
        if !self.leadership.is_leader() {
            *self.core.offsite.requests.healing.lock() = None;
            self.cursor = Key::new();
            return Ok(STANDBY);
        }
        let requested = self.core.offsite.requests.healing.lock().clone();
        let Some(healing) = requested.filter(|healing| !healing.is_finished) else {
            return Ok(Next::Idle(Duration::MAX));
        };
        progress.set_detail(format!("{} contents healed", healing.healed));
        let has_more = Box::pin(self.heal_page()).await;
        if has_more != Ok(true) {
            self.cursor = Key::new();
            self.record(|healing| {
                healing.is_finished = true;
                healing.problem = has_more.as_ref().err().map(ToString::to_string);
            });
            // The record of losses still counts the healed copies.
            self.core.loss_audit.wakeup.notify_one();
        }
        has_more.map(|_| Next::Continue)
    }

    async fn wakeup(&mut self) {
        tokio::select! {
            () = self.leadership.changed() => {}
            () = self.core.offsite.requests.healer_wakeup.notified() => {}
        }
    }
}
