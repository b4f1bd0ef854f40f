//! Tracks whether the cluster key, without which the off-site copy is unreadable, exists outside the store.
//!
//! A single server records in the metadata which seed of the cluster key it uses, and whether the operator has supplied
//! it. Only the first start in a directory can know that, so every other new seed counts as unsaved. A restore drops
//! the record, because the restore needed the key.

use std::sync::Arc;
use std::time::Duration;

use hay_common::error::Failure;
use hay_jobs::{Job, Next, Progress};
use hay_namespace::command::offsite::OffsiteOp;
use hay_namespace::rows::read;
use hay_namespace::schema::offsite::{SavedKeyRow, saved_key};
use hay_offsite::Repository;

use super::{propose, query};
use crate::limits::{OFFSITE_CONFIRMATION_INTERVAL, OFFSITE_RECORD_KEY_TIMEOUT};
use crate::server::config::OwnKey;
use crate::server::core::Core;
use crate::server::filer::Filer;
use crate::server::jobs::leadership::{Leadership, STANDBY, standby_if_deposed};
use crate::store::Effort;

/// What the row should be. The filers of a cluster have no own key, and keep what a single server has recorded.
fn current_row(stored: Option<&SavedKeyRow>, own: Option<&OwnKey>) -> Option<SavedKeyRow> {
    let Some(own) = own else { return stored.cloned() };
    let was_saved = stored.is_some_and(|row| row.fingerprint == own.fingerprint && row.is_saved);
    Some(SavedKeyRow { fingerprint: own.fingerprint.clone(), is_saved: own.is_supplied || was_saved })
}

async fn stored_row(core: &Core) -> Result<Option<SavedKeyRow>, Failure> {
    query(core, Effort::Small, |rows| read(rows, &saved_key())).await
}

async fn store_row(core: &Core, row: SavedKeyRow) -> Result<(), Failure> {
    Ok(propose(core, OffsiteOp::RecordKey(row)).await?)
}

/// The fingerprint of the seed that needs a confirmation, if any. It does not depend on a successful write of the row.
pub(super) async fn unconfirmed(core: &Core) -> Result<Option<String>, Failure> {
    let row = current_row(stored_row(core).await?.as_ref(), core.offsite.config.own_key.as_ref());
    Ok(row.filter(|row| !row.is_saved).map(|row| row.fingerprint))
}

/// Brings the row up to date. `hay offsite verify` learns from it which seed to confirm.
async fn record(core: &Core) -> Result<(), Failure> {
    let stored = stored_row(core).await?;
    match current_row(stored.as_ref(), core.offsite.config.own_key.as_ref()) {
        Some(row) if Some(&row) != stored.as_ref() => store_row(core, row).await,
        _ => Ok(()),
    }
}

/// Looks for a confirmation in the bucket if one is needed, and records it. Returns whether the key counts as saved.
pub(super) async fn collect_confirmation(core: &Core, bucket: &Repository) -> Result<bool, Failure> {
    let Some(fingerprint) = unconfirmed(core).await? else { return Ok(true) };
    if !bucket.is_key_confirmed(&fingerprint).await? {
        return Ok(false);
    }
    store_row(core, SavedKeyRow { fingerprint: fingerprint.clone(), is_saved: true }).await?;
    tracing::info!(%fingerprint, "saved cluster key confirmed");
    Ok(true)
}

impl Filer {
    /// Records a single server's key, with or without an off-site copy, because only the first start knows its origin.
    /// The server must start even if this fails, as on a full disk. The key then needs a confirmation later.
    pub async fn record_own_key(&self) {
        let result = tokio::time::timeout(OFFSITE_RECORD_KEY_TIMEOUT, record(&self.core)).await;
        let reason = match result {
            Ok(Ok(())) => return,
            Ok(Err(failure)) => failure.message,
            Err(elapsed) => elapsed.to_string(),
        };
        tracing::warn!(reason, "origin of the cluster key not recorded");
    }
}

/// The leader's job that waits for the confirmation, so that the alert ends even if no client asks for the status.
pub(super) struct KeyWatcher {
    core: Arc<Core>,
    bucket: Repository,
    leadership: Leadership,
}

impl KeyWatcher {
    pub fn new(core: Arc<Core>, bucket: Repository) -> Self {
        Self { leadership: Leadership::watch(&core), core, bucket }
    }

    async fn step(&self, progress: &Progress) -> Result<Next, Failure> {
        self.core.backend.read_barrier().await?;
        record(&self.core).await?;
        if collect_confirmation(&self.core, &self.bucket).await? {
            progress.set_detail(String::new());
            return Ok(Next::Idle(Duration::MAX));
        }
        progress.set_detail("waiting for `hay offsite verify` with a saved cluster key".to_owned());
        Ok(Next::Idle(OFFSITE_CONFIRMATION_INTERVAL))
    }
}

impl Job for KeyWatcher {
    const NAME: &'static str = "offsite-key";
    type Error = Failure;

    async fn run(&mut self, progress: &Progress) -> Result<Next, Failure> {
        if !self.leadership.is_leader() {
            return Ok(STANDBY);
        }
        standby_if_deposed(self.step(progress).await, OFFSITE_CONFIRMATION_INTERVAL)
    }

    async fn wakeup(&mut self) {
        self.leadership.changed().await;
    }

    fn retry_delay(&self, _: u32) -> Duration {
        OFFSITE_CONFIRMATION_INTERVAL
    }
}
