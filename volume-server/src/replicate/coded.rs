//! The steps that erasure coding adds to a fill, and the masters' commands about shards.

use std::sync::Arc;

use futures::future::try_join_all;
use hay_common::error::Failure;
use hay_common::ids::{Cookie, NeedleKey};
use hay_common::tiers::{IndexSource, ShardCommand, StripeLayout};
use tokio::sync::watch;

use super::fill_progress::{FillError, FillProgress};
use super::{Fill, Replication};
use crate::erasure::{Coded, Encoding, StripeScan, rebuild, stub_needle};
use crate::shutdown::stopping;
use crate::store::AppendError;
use crate::store::rules::{Rule, is_disabled};

impl From<Failure> for FillError {
    fn from(failure: Failure) -> Self {
        Self::Shards(failure.message)
    }
}

impl Replication {
    fn coded<'a>(&'a self, fill: &'a Fill) -> Option<(&'a Arc<Coded>, &'a StripeLayout, IndexSource)> {
        let (layout, source) = fill.stripe.as_ref()?;
        Some((self.tiers.coded.as_ref()?, layout, *source))
    }

    /// Deletes an index that cannot be listed or belongs to another stripe, because the fill would take its stubs for
    /// current ones. If it is still needed, its shards can restore it.
    pub(super) async fn discard_outdated_index(self: &Arc<Self>, fill: &Fill) -> Result<(), FillError> {
        let Fill { volume, epoch, .. } = *fill;
        if self.tiers.coded.is_some() != fill.stripe.is_some() {
            return Err(FillError::Shards(
                "the masters and this server disagree on whether the volume is coded".to_owned(),
            ));
        }
        if let Some((coded, layout, _)) = self.coded(fill)
            && coded
                .audit(volume)
                .await
                .map_or(!fill.accept_loss, |own| own.is_some_and(|own| own != layout.stripe))
            && !self.blocking(move |this| this.store.release(volume, epoch)).await?
        {
            return Err(FillError::Shards("the local index points to other shards".to_owned()));
        }
        Ok(())
    }

    /// Starts coding, or restores the index from the shards. Returns whether the index is now complete.
    pub(super) async fn prepare_index(
        &self,
        fill: &Fill,
        progress: &mut FillProgress,
    ) -> Result<bool, FillError> {
        let Some((coded, layout, source)) = self.coded(fill) else { return Ok(false) };
        match source {
            IndexSource::Copy => {}
            IndexSource::Encode
                if self.store.version(fill.volume).is_some_and(|(_, needles)| needles > 0) =>
            {
                return Err(FillError::Shards(
                    "coding was interrupted, and starts again with new shards".to_owned(),
                ));
            }
            IndexSource::Encode => {
                progress.encoding = Some(Box::new(Encoding::start(coded.clone(), layout.clone())))
            }
            IndexSource::Restore => {
                let mut scan = StripeScan::start(&coded.client, layout).await?;
                while let Some(entries) = scan.recover_row().await? {
                    let stubs = entries
                        .into_iter()
                        .map(|entry| stub_needle(fill.epoch, entry))
                        .collect::<Result<_, _>>()?;
                    self.store_and_throttle(progress, stubs, self.clock.monotonic()).await?;
                }
                tracing::info!(volume = %fill.volume, needles = progress.copied, "index restored");
            }
        }
        Ok(source == IndexSource::Restore)
    }

    /// Finishes the shards, and has their servers read them back. They must hold the rows that were checked.
    pub(super) async fn finish_coding(
        &self,
        fill: &Fill,
        progress: &mut FillProgress,
    ) -> Result<(), FillError> {
        let Some((coded, layout, _)) = self.coded(fill) else { return Ok(()) };
        coded.audit(fill.volume).await?;
        let Some(encoding) = progress.encoding.take() else { return Ok(()) };
        let (_, needles) = self.store.version(fill.volume).ok_or(AppendError::NoVolume(fill.volume))?;
        let checksums = encoding.finish(fill.class, needles).await?;
        if is_disabled(Rule::ShardsVerified) {
            return Ok(());
        }
        let reads = checksums.into_iter().enumerate().map(|(number, parts)| async move {
            let shard = coded.client.shard(layout, number)?;
            for (range, checksum) in parts {
                self.check_not_cancelled(fill.volume, fill.epoch)?;
                if shard.checksum(range).await? != checksum {
                    return Err(FillError::Unverified(format!("shard {number} differs from the bytes sent")));
                }
            }
            Ok(())
        });
        try_join_all(reads).await?;
        tracing::info!(volume = %fill.volume, "shards verified");
        Ok(())
    }

    /// The needles of an abandoned volume that its shards no longer hold.
    pub(super) async fn lost_in_shards(&self, fill: &Fill) -> Result<Vec<(NeedleKey, Cookie)>, FillError> {
        let Some((coded, layout, _)) = self.coded(fill) else { return Ok(Vec::new()) };
        Ok(coded.lost_stubs(layout).await?)
    }

    /// Deletes a shard, or starts its rebuild unless another is running. Blocks.
    pub fn execute_shard_command(
        self: &Arc<Self>,
        command: ShardCommand,
        mut stopped: watch::Receiver<bool>,
    ) {
        match command {
            ShardCommand::Delete { id, generation } => {
                if let Err(error) = self.store.shards.delete(id, generation) {
                    tracing::warn!(volume = %id.volume, shard = id.number, %error, "cannot delete shard; will retry");
                }
            }
            ShardCommand::Rebuild { layout, number, generation, bytes_per_s } => {
                let (this, id) = (self.clone(), layout.shard(number.into()));
                let Ok(permit) = self.rebuild_permit.clone().try_acquire_owned() else { return };
                if self.store.shards.has_generation(id, generation) {
                    return;
                }
                tokio::spawn(async move {
                    let (shards, client) = (&this.store.shards, &this.tiers.shard_client);
                    let requests = || this.tiers.client_requests();
                    let result = tokio::select! {
                        biased;
                        () = stopping(&mut stopped) => return,
                        result = rebuild(shards, client, &layout, number.into(), generation, bytes_per_s, requests) => result,
                    };
                    if let Err(Failure { message, .. }) = result {
                        tracing::warn!(volume = %id.volume, shard = number, error = message, "shard rebuild failed");
                        // If the file cannot be deleted now, the next start deletes it.
                        let _ = shards
                            .change(id, move |shards| shards.fail_rebuild(id, generation, message))
                            .await;
                    }
                    drop(permit);
                    this.report_now.notify_one();
                });
            }
        }
    }
}
