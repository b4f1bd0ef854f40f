//! Copies needles out of old data before the masters delete it.
//!
//! A *salvage* is the last step of a fill that has old data as a further source: the stale file of a former member,
//! or the shards of a stripe that is not in use. The masters delete that data once every member has reported its
//! salvage, so a salvage must fail if it leaves a needle behind that may be readable later. In a *forced* salvage, an
//! operator has given up the parts that cannot be read.

use std::sync::Arc;

use hay_common::error::{ErrorCode, Failure};
use hay_common::tiers::{SalvageSource, StripeLayout};
use hay_needle::erasure::{CodedEntry, StreamParser};

use super::fill_progress::{FillError, FillProgress};
use super::{Fill, Member, Replication};
use crate::store::{NewNeedle, rows};

/// The outcome of reading a shard. Unlike a [`FillError`], its failure does not keep the other shards from being read.
type ShardResult = Result<(), Failure>;

impl Replication {
    /// Returns whether the replica now has every readable needle of the old data, and has been read back. A failure
    /// does not fail the fill, because the replica is no worse than before.
    pub(super) async fn salvage(self: &Arc<Self>, fill: &Fill) -> bool {
        let Some(source) = &fill.salvage else { return false };
        match self.try_salvage(fill, source).await {
            Ok(copied) => {
                tracing::info!(volume = %fill.volume, copied, "salvage finished");
                true
            }
            Err(error) => {
                tracing::warn!(volume = %fill.volume, %error, "salvage failed; the old data is kept");
                false
            }
        }
    }

    /// Returns the number of needles that it has copied.
    async fn try_salvage(self: &Arc<Self>, fill: &Fill, source: &SalvageSource) -> Result<u64, FillError> {
        let mut progress = FillProgress {
            has_stale_source: true,
            repair_bytes_per_s: fill.bytes_per_s,
            ..FillProgress::new(fill.volume, fill.epoch)
        };
        let result = match source {
            SalvageSource::File { node, address, needles, is_forced } => {
                let holder = Member { node: *node, address: address.clone() };
                if *is_forced {
                    self.salvage_file_by_force(&holder, &mut progress).await
                } else {
                    self.salvage_file(&holder, *needles, &mut progress).await
                }
            }
            SalvageSource::Shards { layout, is_forced } => {
                self.salvage_stripe(layout, *is_forced, &mut progress).await
            }
        };
        // The needles that were read before a failure are stored too.
        self.flush_needles(&mut progress).await?;
        result?;
        self.verify_copy(fill).await?;
        Ok(progress.copied)
    }

    /// Fails unless each of the file's needles is now on this server, or is known to be lost.
    async fn salvage_file(
        self: &Arc<Self>,
        holder: &Member,
        needles_in_file: u64,
        progress: &mut FillProgress,
    ) -> Result<(), FillError> {
        self.copy_stale_file(holder, progress).await?;
        // A listing skips what it cannot read.
        if progress.listed < needles_in_file {
            let message = format!("the file lists only {} of {needles_in_file} needles", progress.listed);
            return Err(FillError::SourceFailed(message));
        }
        // A corrupt needle is lost anyway, but any other may be readable later.
        let unreadable = progress.unreadable.len();
        if let Some(reason) = progress.first_transient_error() {
            return Err(FillError::Unreadable(unreadable, reason));
        }
        if progress.has_overflowed {
            return Err(FillError::Unreadable(unreadable, progress.describe_missing()));
        }
        Ok(())
    }

    /// Gives up the needles that cannot be listed or read.
    async fn salvage_file_by_force(
        self: &Arc<Self>,
        holder: &Member,
        progress: &mut FillProgress,
    ) -> Result<(), FillError> {
        self.copy_stale_file(holder, progress).await?;
        // A second pass shows that the failures were the file's, and not an outage of its server.
        self.copy_stale_file(holder, progress).await
    }

    /// Copies the needles that this server lacks. Those that cannot be read are only recorded in `progress`.
    async fn copy_stale_file(
        self: &Arc<Self>,
        holder: &Member,
        progress: &mut FillProgress,
    ) -> Result<(), FillError> {
        match self.fill_from(holder, progress).await? {
            Ok(_listing) => Ok(()),
            Err(failure) => Err(FillError::SourceFailed(failure.message)),
        }
    }

    /// Each needle lies whole in one data shard, so the shards are read one by one, and each is useful alone.
    async fn salvage_stripe(
        self: &Arc<Self>,
        layout: &StripeLayout,
        is_forced: bool,
        progress: &mut FillProgress,
    ) -> Result<(), FillError> {
        let header = self.tiers.shard_client.any_header(layout).await?;
        let length = header.stripe_length();
        let mut first_failure = None;
        for number in obtainable_data_shards(layout) {
            let Err(failure) = self.salvage_shard(layout, number, length, progress).await? else { continue };
            let is_given_up = is_forced && failure.code == ErrorCode::Corrupt;
            if !is_given_up {
                first_failure.get_or_insert(failure);
            }
        }
        match first_failure {
            Some(failure) => Err(failure.into()),
            None => Ok(()),
        }
    }

    /// Copies the needles of one data shard, up to its first unreadable byte.
    async fn salvage_shard(
        self: &Arc<Self>,
        layout: &StripeLayout,
        number: usize,
        length: u64,
        progress: &mut FillProgress,
    ) -> Result<ShardResult, FillError> {
        let shard = layout.shard(number);
        let mut parser = StreamParser::new(shard);
        for row in rows(0..length) {
            let started_at = self.clock.monotonic();
            let bytes = match self.tiers.shard_client.recover(layout, number, row).await {
                Ok(bytes) => bytes,
                Err(failure) => return Ok(Err(failure)),
            };
            let Some(mut found) = parser.feed_with_data(&bytes) else {
                let message = format!("a needle in {shard} does not match its checksum");
                return Ok(Err(Failure::new(ErrorCode::Corrupt, message)));
            };
            let keep_missing = move |this: &Self| {
                found.retain(|(entry, _)| !this.store.has(shard.volume, entry.key, entry.cookie));
                Ok(found)
            };
            let missing = self.blocking(keep_missing).await?;
            let mut needles = Vec::new();
            for (CodedEntry { key, cookie, stub }, data) in missing {
                let codec = stub.codec.into();
                needles.push(NewNeedle::new(progress.epoch, key, cookie, codec, vec![data], None)?);
            }
            self.store_and_throttle(progress, needles, started_at).await?;
        }
        Ok(Ok(()))
    }
}

/// The numbers of the data shards that a server has, or that can be reconstructed from the other shards.
fn obtainable_data_shards(layout: &StripeLayout) -> Vec<usize> {
    // The address of a shard without a server is empty.
    let has_server =
        |number: &usize| layout.addresses.get(*number).is_some_and(|address| !address.is_empty());
    let shards_with_server = (0..layout.scheme.shards()).filter(has_server).count();
    let can_reconstruct = shards_with_server >= layout.scheme.data();
    (0..layout.scheme.data()).filter(|number| can_reconstruct || has_server(number)).collect()
}
