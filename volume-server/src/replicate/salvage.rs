//! A *salvage* is the last step of a fill that has old data as a further source: a stale file, or the shards of a stripe
//! that is not in use. The masters delete that data once every member has reported its salvage.

use std::sync::Arc;

use hay_common::error::{ErrorCode, Failure};
use hay_common::tiers::{SalvageSource, StripeLayout};
use hay_needle::erasure::{CodedEntry, StreamParser};

use super::fill_progress::{FillError, FillProgress};
use super::{Fill, Member, Replication};
use crate::store::{NewNeedle, rows};

impl Replication {
    /// Returns whether the replica now has every readable needle of the old data, and has been read back. A failure
    /// does not fail the fill, because the replica is no worse than before.
    pub(super) async fn salvage(self: &Arc<Self>, fill: &Fill) -> bool {
        let Some(source) = &fill.salvage else { return false };
        let copied = self.try_salvage(fill, source).await;
        match &copied {
            Ok(copied) => tracing::info!(volume = %fill.volume, copied, "salvage finished"),
            Err(error) => {
                tracing::warn!(volume = %fill.volume, %error, "salvage failed; the old data is kept")
            }
        }
        copied.is_ok()
    }

    async fn try_salvage(self: &Arc<Self>, fill: &Fill, source: &SalvageSource) -> Result<u64, FillError> {
        let mut progress = FillProgress {
            has_stale_source: true,
            repair_bytes_per_s: fill.bytes_per_s,
            ..FillProgress::new(fill.volume, fill.epoch)
        };
        let copied = match source {
            SalvageSource::File { node, address, needles, is_forced } => {
                self.salvage_file(
                    &Member { node: *node, address: address.clone() },
                    *needles,
                    *is_forced,
                    &mut progress,
                )
                .await
            }
            SalvageSource::Shards { layout, is_forced } => {
                self.salvage_stripe(layout, *is_forced, &mut progress).await
            }
        };
        self.store_needles(&mut progress, Vec::new(), true).await?;
        copied?;
        self.verify_copy(fill).await?;
        Ok(progress.copied)
    }

    async fn salvage_file(
        self: &Arc<Self>,
        holder: &Member,
        needles: u64,
        is_forced: bool,
        progress: &mut FillProgress,
    ) -> Result<(), FillError> {
        let source_failed = |failure: Failure| FillError::SourceFailed(failure.message);
        self.fill_from(holder, progress).await?.map_err(source_failed)?;
        if is_forced {
            // A second pass shows that the failures were the file's, and not an outage of its server.
            return self.fill_from(holder, progress).await?.map(drop).map_err(source_failed);
        }
        // A listing skips what it cannot read.
        if progress.listed < needles {
            return Err(FillError::SourceFailed(format!(
                "the file lists only {} of {needles} needles",
                progress.listed
            )));
        }
        // A corrupt needle is lost anyway, but any other may be readable later.
        let transient_error = progress.unreadable.values().flatten().next().cloned();
        match transient_error.or_else(|| progress.has_overflowed.then(|| progress.describe_missing())) {
            Some(reason) => Err(FillError::Unreadable(progress.unreadable.len(), reason)),
            None => Ok(()),
        }
    }

    /// Each needle lies whole in one data shard, so the shards are read one by one, and each is useful alone.
    async fn salvage_stripe(
        self: &Arc<Self>,
        layout: &StripeLayout,
        is_forced: bool,
        progress: &mut FillProgress,
    ) -> Result<(), FillError> {
        let length = self.tiers.shard_client.any_header(layout).await?.stripe_length();
        let is_present =
            |number: &usize| layout.addresses.get(*number).is_some_and(|address| !address.is_empty());
        let can_reconstruct = (0..layout.scheme.shards()).filter(is_present).count() >= layout.scheme.data();
        let mut result = Ok(());
        for number in (0..layout.scheme.data()).filter(|number| can_reconstruct || is_present(number)) {
            match self.salvage_shard(layout, number, length, progress).await? {
                Err(failure) if is_forced && failure.code == ErrorCode::Corrupt => {}
                read => result = result.and(read),
            }
        }
        Ok(result?)
    }

    /// Copies the needles of one data shard, up to its first unreadable byte. The inner error is the shard's.
    async fn salvage_shard(
        self: &Arc<Self>,
        layout: &StripeLayout,
        number: usize,
        length: u64,
        progress: &mut FillProgress,
    ) -> Result<Result<(), Failure>, FillError> {
        let id = layout.shard(number);
        let mut parser = StreamParser::new(id);
        for row in rows(0..length) {
            let started_at = self.clock.monotonic();
            let bytes = match self.tiers.shard_client.recover(layout, number, row).await {
                Ok(bytes) => bytes,
                Err(failure) => return Ok(Err(failure)),
            };
            let Some(mut found) = parser.feed_with_data(&bytes) else {
                let text = format!("a needle in {id} does not match its checksum");
                return Ok(Err(Failure::new(ErrorCode::Corrupt, text)));
            };
            let missing = self.blocking(move |this| {
                found.retain(|(entry, _)| !this.store.has(id.volume, entry.key, entry.cookie));
                Ok(found)
            });
            let mut needles = Vec::new();
            for (CodedEntry { key, cookie, stub }, data) in missing.await? {
                needles.push(NewNeedle::new(
                    progress.epoch,
                    key,
                    cookie,
                    stub.codec.into(),
                    vec![data],
                    None,
                )?);
            }
            self.store_and_throttle(progress, needles, started_at).await?;
        }
        Ok(Ok(()))
    }
}
