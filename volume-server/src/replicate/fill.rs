//! A fill copies a replica from other servers (its sources) to this one, or completes the local replica.
//! Needles are immutable, so a fill compares names and copies the missing needles. It can be interrupted and
//! restarted without copying anything twice.
//!
//! A needle that no source can supply does not stop the fill. The copy is finished and marked incomplete, and
//! the missing needles are reported by name.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{Epoch, NodeId, VolumeId};
use hay_common::limits::{
    APPEND_UNARY_BYTES_MAX, APPENDS_QUEUED_MAX, FILL_FAILURES_MAX, LIST_NEEDLES_PAGE_MAX,
    RPC_BATCH_ITEMS_MAX, RPC_MESSAGE_BYTES_MAX, SMALL_CONTENT_BYTES_MAX,
};
use hay_common::model::SizeClass;
use hay_common::tiers::{Cleanup, CleanupKind, IndexSource, MoveOptions, SalvageSource, StripeLayout};
use hay_rpc::DynVolume;
use tokio::sync::watch;

use super::fill_progress::{FillError, FillProgress};
use super::{Member, Replication};
use crate::failure;
use crate::limits::FILL_BATCH_ITEMS;
use crate::pacing::CopyStep;
use crate::peers::copy;
use crate::peers::copy::{ColdNeedleForm, Copied};
use crate::shutdown::stopping;
use crate::store::{AppendError, FillStart, Name, NewNeedle, StoreError};
use crate::tiers::{Depth, Flush};

/// Listing attempts for a source that has not yet learned the repair's epoch.
const LIST_ATTEMPTS: u32 = 5;
/// The pause between those attempts.
const LIST_PAUSE: Duration = Duration::from_millis(400);

/// A master's command to fill a volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Fill {
    pub volume: VolumeId,
    pub epoch: Epoch,
    pub class: SizeClass,
    pub sources: Vec<Member>,
    pub members: Vec<Member>,
    /// The size of the largest existing copy, or 0 if the master did not send it.
    pub size_bytes: u64,
    /// The volume is *mixed*: two volumes got the same id, so each replica may hold needles that no other has.
    pub mixed: bool,
    /// An operator has given up the needles that no replica can supply. The replica is complete without them.
    pub accept_loss: bool,
    /// Set if the fill is part of a move.
    pub move_options: Option<MoveOptions>,
    /// The rate limit of a repair, if the master sent one.
    pub bytes_per_s: Option<u64>,
    /// Set if this server keeps the index of a coded volume.
    pub stripe: Option<(StripeLayout, IndexSource)>,
    /// Old data from which to copy after the sources.
    pub salvage: Option<SalvageSource>,
}

/// Whether a source's listing covered all needles of the volume.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Listing {
    Complete,
    Incomplete,
}

impl Replication {
    /// Whether the fill may start now. Masters repeat the command, so a failed fill needs its own backoff.
    pub fn is_fill_due(&self, fill: &Fill) -> bool {
        let Some(entry) = self.existing_entry(fill.volume) else { return true };
        entry.lock().fill_history.is_due(fill.epoch, self.clock.monotonic())
    }

    /// Starts a fill in the background. Does nothing if another fill is running, since the masters repeat the
    /// command.
    pub fn fill(self: &Arc<Self>, fill: Fill, mut stopped: watch::Receiver<bool>) {
        let Ok(permit) = self.fill_permits.clone().try_acquire_owned() else { return };
        *self.running_fill.lock() = Some(fill.volume);
        let this = self.clone();
        let attempts = {
            let entry = self.entry(fill.volume);
            let fill_history = &mut entry.lock().fill_history;
            fill_history.begin(fill.epoch);
            fill_history.unreadable
        };
        self.record_addresses(&fill.members);
        self.record_addresses(&fill.sources);
        tokio::spawn(async move {
            let _permit = permit;
            let result = tokio::select! {
                () = stopping(&mut stopped) => return,
                result = this.run_fill(&fill, attempts) => result,
            };
            if let Err(error) = &result {
                tracing::warn!(volume = %fill.volume, %error, "volume copy failed; will retry");
                this.clean_up_fill(fill.volume, error).await;
            }
            this.entry(fill.volume).lock().fill_history.finish(fill.epoch, result, this.clock.monotonic());
            *this.running_fill.lock() = None;
            this.report_now.notify_one();
        });
    }

    /// Cleans up after a fill that will not resume: a rebuild that ran out of space, or a fill that the
    /// masters cancelled.
    async fn clean_up_fill(self: &Arc<Self>, volume: VolumeId, error: &FillError) {
        let cleared = match error {
            FillError::Cancelled => self.blocking(move |this| this.store.abort_fill(volume)).await,
            error if error.is_out_of_space() => {
                self.blocking(move |this| this.store.abort_rebuild(volume)).await
            }
            _ => return,
        };
        if let Err(error) = cleared {
            tracing::warn!(%volume, %error, "cannot delete the files of a cancelled copy");
        }
    }

    /// Fails if the masters cancelled the fill, which they do by confirming this server in another role in
    /// the fill's epoch.
    pub(super) fn check_not_cancelled(&self, volume: VolumeId, epoch: Epoch) -> Result<(), FillError> {
        match self.existing_entry(volume).is_some_and(|entry| entry.lock().status.is_fill_ended(epoch)) {
            true => Err(FillError::Cancelled),
            false => Ok(()),
        }
    }

    /// Runs the fill, and returns a description of any needles that are still missing. `attempts` counts
    /// earlier attempts that failed on unreadable needles.
    async fn run_fill(self: &Arc<Self>, fill: &Fill, attempts: u32) -> Result<Option<String>, FillError> {
        let nodes: Vec<NodeId> = fill.members.iter().map(|member| member.node).collect();
        let Fill { volume, epoch, class, size_bytes, .. } = *fill;
        self.check_not_cancelled(volume, epoch)?;
        self.discard_outdated_index(fill).await?;
        let begin = move |this: &Self| this.store.begin_fill(volume, epoch, class, &nodes, size_bytes);
        let start = self.blocking(begin).await?;
        if start == FillStart::Done {
            let earlier_problem = self.entry(volume).lock().fill_history.problem.take();
            return Ok(earlier_problem);
        }
        let mut progress = FillProgress {
            is_mixed: fill.mixed,
            move_options: fill.move_options,
            repair_bytes_per_s: fill.bytes_per_s,
            ..FillProgress::new(volume, epoch)
        };
        let is_restored = Box::pin(self.prepare_index(fill, &mut progress)).await?;
        if let Some(options) = fill.move_options {
            return self.fill_for_move(fill, start, options, &mut progress).await.map(|()| None);
        }
        let (mut best_listing, mut failed_sources) = self.fill_from_all(fill, start, &mut progress).await?;
        if progress.has_overflowed {
            // Too many needles failed to track them all, and another source may have supplied some. A second
            // pass finds those that are really missing.
            progress.clear_unreadable();
            (best_listing, failed_sources) = self.fill_from_all(fill, start, &mut progress).await?;
        }
        let best_listing = is_restored
            .then_some(Listing::Complete)
            .or(best_listing)
            .ok_or_else(|| FillError::SourceFailed(failed_sources.join("; ")))?;
        let unreadable = self.missing_locally(volume, progress.unreadable.keys().copied().collect()).await?;
        progress.unreadable.retain(|name, _| unreadable.binary_search(name).is_ok());
        let is_missing_needles =
            !progress.unreadable.is_empty() || progress.has_overflowed || progress.is_full;
        if (best_listing == Listing::Incomplete || is_missing_needles || fill.mixed)
            && !failed_sources.is_empty()
        {
            // The source that did not answer may hold needles that the others lost or never had.
            return Err(FillError::SourceFailed(failed_sources.join("; ")));
        }
        if attempts < FILL_FAILURES_MAX
            && let Some(reason) = progress.first_transient_error()
        {
            return Err(FillError::Unreadable(progress.unreadable.len(), reason));
        }
        // Appends in place are durable already, but a rebuild can still be discarded.
        if Box::pin(self.salvage(fill)).await && start == FillStart::Filling {
            self.report_cleanup(Cleanup { kind: CleanupKind::Salvage, volume, epoch });
        }
        // A replica that was complete before the fill stays complete, even if its sources are not.
        let was_complete =
            start == FillStart::Filling && self.store.state(volume).is_some_and(|state| !state.incomplete);
        if fill.accept_loss && !progress.is_full {
            if let Some(cold) = self.tiers.cold.as_ref().filter(|_| !was_complete) {
                cold.restore_lost_stubs(volume, epoch).await?;
            }
            return self.finish_accepting_loss(fill).await.map(|()| None);
        }
        let incomplete = is_missing_needles || best_listing == Listing::Incomplete && !was_complete;
        let has_old_needles =
            self.store.version(volume).is_some_and(|(_, needles)| needles > progress.copied);
        if let Some(cold) =
            self.tiers.cold.as_ref().filter(|_| start == FillStart::Filling && has_old_needles)
        {
            // The old stubs may date from an earlier period in the cold tier, whose objects have been deleted.
            cold.audit(volume, Depth::Listing).await?;
        }
        self.blocking(move |this| this.store.finish_fill(volume, epoch, incomplete)).await?;

        for (key, cookie, _) in progress.unreadable.keys() {
            tracing::error!(%volume, %key, cookie = cookie.0, "needle unreadable on all replicas");
        }
        tracing::info!(%volume, copied = progress.copied, incomplete, "volume copied");
        Ok(is_missing_needles.then(|| progress.describe_missing()))
    }

    /// Finishes a fill as a complete replica, and deletes the stubs whose data is lost.
    async fn finish_accepting_loss(self: &Arc<Self>, fill: &Fill) -> Result<(), FillError> {
        let Fill { volume, epoch, .. } = *fill;
        // A replica refuses deletes until its fill ends, but a failing bucket must still make the fill fail.
        let lost_stubs = match &self.tiers.cold {
            Some(cold) => cold.lost_stubs(volume).await?,
            None => Box::pin(self.lost_in_shards(fill)).await?,
        };
        self.blocking(move |this| this.store.finish_fill(volume, epoch, false)).await?;
        for batch in lost_stubs.chunks(RPC_BATCH_ITEMS_MAX).map(<[_]>::to_vec) {
            self.blocking(move |this| Ok(this.store.delete(volume, batch))).await??;
        }
        if let Some(cold) = &self.tiers.cold {
            // This ends the findings about the deleted stubs.
            cold.audit(volume, Depth::Listing).await?;
        }
        tracing::warn!(%volume, "unreadable needles given up");
        Ok(())
    }

    /// Like a repair's fill, but the source is deleted afterwards, so anything less than a verified copy of
    /// every source is a failure.
    async fn fill_for_move(
        self: &Arc<Self>,
        fill: &Fill,
        start: FillStart,
        options: MoveOptions,
        progress: &mut FillProgress,
    ) -> Result<(), FillError> {
        let Fill { volume, epoch, .. } = *fill;
        if start == FillStart::Rebuilding {
            return Err(FillError::Unverified("its file is corrupt".to_owned()));
        }
        tracing::info!(%volume, %epoch, tier = self.tiers.tier.name(), "copy started");
        let (best_listing, failed_sources) = self.fill_from_all(fill, start, progress).await?;
        let best_listing = best_listing
            .filter(|_| failed_sources.is_empty())
            .ok_or_else(|| FillError::Incomplete(failed_sources.join("; ")))?;
        let unreadable = self.missing_locally(volume, progress.unreadable.keys().copied().collect()).await?;
        progress.unreadable.retain(|name, _| unreadable.binary_search(name).is_ok());
        if !progress.unreadable.is_empty() || progress.has_overflowed {
            let reason = progress.first_transient_error().unwrap_or_else(|| progress.describe_missing());
            return Err(FillError::Incomplete(reason));
        }
        Box::pin(self.finish_coding(fill, progress)).await?;
        self.verify_copy(fill).await?;
        self.check_not_cancelled(volume, epoch)?;
        self.blocking(move |this| {
            this.tiers.inherit_heat(volume, options.heat);
            this.store.finish_fill(volume, epoch, best_listing == Listing::Incomplete)
        })
        .await
    }

    /// Copies from all sources. Returns the best listing obtained, and a message for each source that failed.
    async fn fill_from_all(
        self: &Arc<Self>,
        fill: &Fill,
        start: FillStart,
        progress: &mut FillProgress,
    ) -> Result<(Option<Listing>, Vec<String>), FillError> {
        let local = match start {
            FillStart::Rebuilding => {
                // These may be the only copies of the local needles, so a full volume is an error here, not a
                // reason to skip them.
                progress.is_mixed = false;
                let local = self.fill_from_local(progress).await?;
                progress.is_mixed = fill.mixed;
                local
            }
            // A sole replica has no source, and keeps what it has.
            FillStart::Filling | FillStart::Done => {
                (fill.accept_loss || fill.salvage.is_some()).then_some(Listing::Incomplete)
            }
        };
        // In a mixed volume, another replica being complete does not mean that it has this copy's needles.
        let needs_local_listing = fill.mixed && start == FillStart::Rebuilding;
        if needs_local_listing && local.is_none() {
            return Err(FillError::LocalFileUnreadable);
        }
        let (mut best_listing, mut failed_sources) = (local, Vec::new());
        for source in fill.sources.iter().filter(|source| source.node != self.node) {
            let listing = self.fill_from(source, progress).await?;
            self.flush_needles(progress).await?;
            match listing {
                Ok(Listing::Complete) if !needs_local_listing => best_listing = Some(Listing::Complete),
                Ok(Listing::Complete) => {}
                Ok(Listing::Incomplete) => best_listing = best_listing.or(Some(Listing::Incomplete)),
                Err(failure) => failed_sources.push(format!("{}: {}", source.address, failure.message)),
            }
            // A move fails if any source fails. If it went on to a full replica, a cold server would upload a
            // second copy of the data.
            if fill.move_options.is_some() && !failed_sources.is_empty() {
                break;
            }
        }
        Ok((best_listing, failed_sources))
    }

    pub(super) async fn blocking<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, FillError> {
        let this = self.clone();
        let done = self.store.blocking(move || work(&this)).await;
        Ok(done.map_err(|_| FillError::Thread)??)
    }

    /// Copies the readable needles of the local file that is being rebuilt. Returns `None` if they cannot be
    /// listed.
    async fn fill_from_local(
        self: &Arc<Self>,
        progress: &mut FillProgress,
    ) -> Result<Option<Listing>, FillError> {
        let volume = progress.volume;
        let was_filling = self.store.state(volume).is_none_or(|state| state.filling);
        let mut from = 0;
        let mut incomplete = false;
        loop {
            let this = self.clone();
            let page = self.store.blocking(move || this.store.names(volume, from, LIST_NEEDLES_PAGE_MAX));
            let Ok(page) = page.await.map_err(|_| FillError::Thread)? else { return Ok(None) };
            incomplete |= page.incomplete;
            for batch in batches(self.missing_locally(volume, page.names).await?) {
                let started_at = self.clock.monotonic();
                let mut needles = Vec::with_capacity(batch.len());
                for name in batch {
                    match self.store.read(volume, name.0, name.1).await {
                        Ok(read) => {
                            let codec = u32::from(read.codec);
                            let parts = vec![read.data];
                            needles.push(NewNeedle::new(progress.epoch, name.0, name.1, codec, parts, None)?);
                        }
                        Err(error) => progress.record_unreadable(name, &failure::read(error)),
                    }
                }
                self.store_and_throttle(progress, needles, started_at).await?;
            }
            let Some(next) = page.next else {
                let is_complete = !incomplete && !was_filling;
                return Ok(Some(if is_complete { Listing::Complete } else { Listing::Incomplete }));
            };
            from = next;
        }
    }

    async fn missing_locally(
        self: &Arc<Self>,
        volume: VolumeId,
        mut names: Vec<Name>,
    ) -> Result<Vec<Name>, FillError> {
        let this = self.clone();
        let filtered = self.store.blocking(move || {
            names.retain(|(key, cookie, _)| !this.store.has(volume, *key, *cookie));
            names
        });
        filtered.await.map_err(|_| FillError::Thread)
    }

    /// Copies every needle that the source lists and this server lacks. The inner error is the source's, so
    /// another source may succeed.
    pub(super) async fn fill_from(
        self: &Arc<Self>,
        source: &Member,
        progress: &mut FillProgress,
    ) -> Result<Result<Listing, Failure>, FillError> {
        let server = match self.peers.volume(&source.address) {
            Ok(server) => server,
            Err(failure) => return Ok(Err(failure)),
        };
        let volume = progress.volume;
        let (mut from, mut attempts) = (None, 1);
        let mut incomplete = false;
        loop {
            let mut page = match copy::list(&server, volume, from.clone(), progress.has_stale_source).await {
                Ok(page) => page,
                Err(failure) if failure.code == ErrorCode::Unavailable && attempts < LIST_ATTEMPTS => {
                    attempts += 1;
                    tokio::time::sleep(LIST_PAUSE).await;
                    continue;
                }
                Err(failure) => return Ok(Err(failure)),
            };
            progress.listed = page.names.len() as u64 + if page.is_first { 0 } else { progress.listed };
            incomplete |= page.incomplete;
            if progress.encoding.is_some() && page.next.is_none() {
                // Parity is as long as the longest data shard. With the smallest needles last, the shards end evenly.
                page.names.sort_by_key(|(.., length)| Reverse(*length as usize / SMALL_CONTENT_BYTES_MAX));
            }
            for batch in batches(self.missing_locally(volume, page.names).await?) {
                if progress.is_full {
                    return Ok(Ok(Listing::Incomplete));
                }
                if let Err(failure) = self.copy_batch(&server, batch, progress).await? {
                    return Ok(Err(failure));
                }
            }
            if page.next.is_none() {
                return Ok(Ok(if incomplete { Listing::Incomplete } else { Listing::Complete }));
            }
            from = page.next;
        }
    }

    /// Copies one batch of small needles, or one large needle. The inner error is the source's.
    async fn copy_batch(
        &self,
        server: &DynVolume,
        batch: Vec<Name>,
        progress: &mut FillProgress,
    ) -> Result<Result<(), Failure>, FillError> {
        let started_at = self.clock.monotonic();
        let FillProgress { volume, epoch, .. } = *progress;
        if progress.bytes_per_s().is_none()
            && progress.pacer.take_source_poll(started_at)
            && let Some(requests) = copy::client_requests(server).await
        {
            progress.pacer.record_source(requests);
        }
        let cold_form = self.cold_form();
        let read = match batch.as_slice() {
            [large] if large.2 as usize > APPEND_UNARY_BYTES_MAX => {
                vec![copy::read_large(server, volume, cold_form, *large).await]
            }
            small => match copy::read_small(server, volume, cold_form, small).await {
                Ok(read) => read,
                Err(failure) => return Ok(Err(failure)),
            },
        };
        let mut needles = Vec::with_capacity(read.len());
        for (name, read) in batch.iter().zip(read) {
            match read {
                Ok(Copied { name: (key, cookie, _), codec, parts, checksums }) => {
                    needles.push(NewNeedle::new(epoch, key, cookie, codec, parts, Some(checksums))?);
                }
                Err(failure) => progress.record_unreadable(*name, &failure),
            }
        }
        self.store_and_throttle(progress, needles, started_at).await.map(Ok)
    }

    /// Stores the needles read since `started_at`, then sleeps for the rate limit or for clients.
    pub(super) async fn store_and_throttle(
        &self,
        progress: &mut FillProgress,
        needles: Vec<NewNeedle>,
        started_at: Duration,
    ) -> Result<(), FillError> {
        self.check_not_cancelled(progress.volume, progress.epoch)?;
        let bytes: u64 = needles.iter().map(|needle| needle.length() as u64).sum();
        progress.copied += needles.len() as u64;
        self.store_needles(progress, needles, Flush::WhenFull).await?;
        if progress.move_options.is_some() {
            self.tiers.count_moved(bytes);
        }
        metrics::counter!("hay_volume_fill_bytes_total").increment(bytes);
        let elapsed = self.clock.monotonic().saturating_sub(started_at);
        let step = CopyStep { bytes, elapsed, bytes_per_s: progress.bytes_per_s() };
        tokio::time::sleep(progress.pacer.pause(&step, self.tiers.client_requests())).await;
        Ok(())
    }

    /// Uploads the needles that a cold-tier server has collected, even if they make only a small object.
    pub(super) async fn flush_needles(&self, progress: &mut FillProgress) -> Result<(), FillError> {
        self.store_needles(progress, Vec::new(), Flush::Now).await
    }

    /// Appends needles. A cold-tier server collects them into bucket objects and appends only their stubs.
    async fn store_needles(
        &self,
        progress: &mut FillProgress,
        needles: Vec<NewNeedle>,
        flush: Flush,
    ) -> Result<(), FillError> {
        let mut needles = match (&self.tiers.cold, &mut progress.encoding) {
            (Some(cold), _) => {
                cold.pack(progress.volume, progress.epoch, &mut progress.packer, needles, flush).await?
            }
            (None, Some(encoding)) => encoding.add(needles).await?,
            (None, None) => needles,
        };
        while !needles.is_empty() {
            let rest = needles.split_off(needles.len().min(APPENDS_QUEUED_MAX));
            for result in self.store.fill(progress.volume, std::mem::replace(&mut needles, rest)).await {
                match result {
                    // `Exists` means that the needle was listed twice.
                    Ok(()) | Err(AppendError::Exists { .. }) => {}
                    Err(AppendError::Full(_)) if progress.is_mixed => progress.is_full = true,
                    Err(error) => return Err(error.into()),
                }
            }
        }
        Ok(())
    }

    /// The form in which this server wants the needles of other replicas.
    pub(super) fn cold_form(&self) -> ColdNeedleForm {
        if self.tiers.cold.is_some() {
            ColdNeedleForm::Stub
        } else if self.tiers.coded.is_some() {
            ColdNeedleForm::CodedStub
        } else {
            ColdNeedleForm::Data
        }
    }
}

/// Groups small needles into batches that fit one message. Each large needle is a batch of its own.
fn batches(names: Vec<Name>) -> Vec<Vec<Name>> {
    let mut batches: Vec<Vec<Name>> = Vec::new();
    let mut bytes_left = 0;
    let mut items_left = 0;
    for name in names {
        let bytes = name.2 as usize;
        if bytes > APPEND_UNARY_BYTES_MAX {
            batches.push(vec![name]);
            items_left = 0;
            continue;
        }
        match batches.last_mut() {
            Some(batch) if items_left > 0 && bytes <= bytes_left => batch.push(name),
            _ => {
                batches.push(vec![name]);
                bytes_left = RPC_MESSAGE_BYTES_MAX;
                items_left = FILL_BATCH_ITEMS;
            }
        }
        bytes_left = bytes_left.saturating_sub(bytes);
        items_left -= 1;
    }
    batches
}
