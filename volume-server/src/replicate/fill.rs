//! Fills: copying a volume to this server, or completing the local replica. Needles are immutable, so a fill
//! compares names and copies the missing needles. It can be interrupted and restarted without copying
//! anything twice.
//!
//! A needle that no source can supply does not stop the fill. The copy is finished and marked incomplete, and
//! the missing needles are reported by name.

use std::sync::Arc;
use std::time::Duration;

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{Epoch, NodeId, VolumeId};
use hay_common::limits::{
    APPEND_UNARY_BYTES_MAX, APPENDS_WAITING_MAX, FILL_FAILURES_MAX, LIST_NEEDLES_PAGE_MAX,
    RPC_MESSAGE_BYTES_MAX,
};
use hay_common::model::SizeClass;
use hay_common::tiers::MoveOptions;
use hay_proto::rpc::DynVolume;
use tokio::sync::watch;

use super::outcome::{FillError, Work};
use super::{Member, Replication};
use crate::grpc::copy::{self, Copied, Form, Name};
use crate::grpc::failure;
use crate::limits::FILL_BATCH_ITEMS;
use crate::server::stopping;
use crate::store::{AppendError, Begun, NewNeedle, StoreError};

/// Listing attempts for a source that has not yet learned the repair's epoch.
const LIST_TRIES: u32 = 5;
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
    /// The volume is mixed: each source, and the local copy, may hold needles that no other has.
    pub mixed: bool,
    /// Set if the fill is part of a move.
    pub move_options: Option<MoveOptions>,
}

/// Whether a source's listing covered all needles of the volume.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Listed {
    Whole,
    Incomplete,
}

impl Replication {
    /// Whether the fill may start now. Masters repeat the command, so a failed fill needs its own backoff.
    pub fn is_fill_due(&self, fill: &Fill) -> bool {
        let Some(entry) = self.known(fill.volume) else { return true };
        entry.lock().filled.is_due(fill.epoch, self.clock.monotonic())
    }

    /// Starts a fill in the background. Does nothing if another fill is running, since the masters repeat the
    /// command.
    pub fn fill(self: &Arc<Self>, fill: Fill, mut stopped: watch::Receiver<bool>) {
        let Ok(place) = self.fills.clone().try_acquire_owned() else { return };
        *self.filling.lock() = Some(fill.volume);
        let own = self.clone();
        let tries = {
            let entry = self.entry(fill.volume);
            let filled = &mut entry.lock().filled;
            filled.begin(fill.epoch);
            filled.unread
        };
        self.learn(&fill.members);
        self.learn(&fill.sources);
        tokio::spawn(async move {
            let _place = place;
            let filled = tokio::select! {
                () = stopping(&mut stopped) => return,
                filled = own.fill_now(&fill, tries) => filled,
            };
            if let Err(error) = &filled {
                tracing::warn!(volume = %fill.volume, %error, "the volume could not be filled yet");
                own.clear_up(fill.volume, error).await;
            }
            own.entry(fill.volume).lock().filled.ended(fill.epoch, filled, own.clock.monotonic());
            *own.filling.lock() = None;
            own.news.notify_one();
        });
    }

    /// Cleans up after a fill that will not resume: a rebuild that ran out of space, or a fill that the
    /// masters cancelled.
    async fn clear_up(self: &Arc<Self>, volume: VolumeId, error: &FillError) {
        let cleared = match error {
            FillError::GivenUp => self.blocking(move |own| own.store.abort_fill(volume)).await,
            error if error.is_want_of_room() => {
                self.blocking(move |own| own.store.abort_rebuild(volume)).await
            }
            _ => return,
        };
        if let Err(error) = cleared {
            tracing::warn!(%volume, %error, "what a fill has left could not be removed");
        }
    }

    /// Fails if the masters cancelled the fill, which they do by confirming this server in another role in
    /// the fill's epoch.
    pub(super) fn still_wanted(&self, volume: VolumeId, epoch: Epoch) -> Result<(), FillError> {
        match self.known(volume).is_some_and(|entry| entry.lock().standing.has_no_fill(epoch)) {
            true => Err(FillError::GivenUp),
            false => Ok(()),
        }
    }

    /// Runs the fill, and returns a description of any needles that are still missing. `tries` counts earlier
    /// attempts that failed on unreadable needles.
    async fn fill_now(self: &Arc<Self>, fill: &Fill, tries: u32) -> Result<Option<String>, FillError> {
        let nodes: Vec<NodeId> = fill.members.iter().map(|member| member.node).collect();
        let Fill { volume, epoch, class, size_bytes, .. } = *fill;
        self.still_wanted(volume, epoch)?;
        let begin = move |own: &Self| own.store.begin_fill(volume, epoch, class, &nodes, size_bytes);
        let begun = self.blocking(begin).await?;
        if begun == Begun::Done {
            let known = self.entry(volume).lock().filled.problem.take();
            return Ok(known);
        }
        let mut work =
            Work { is_mixed: fill.mixed, move_options: fill.move_options, ..Work::new(volume, epoch) };
        if let Some(options) = fill.move_options {
            return self.fill_for_move(fill, begun, options, &mut work).await.map(|()| None);
        }
        let (mut best, mut silent) = self.fill_from_all(fill, begun, &mut work).await?;
        if work.and_more {
            // Too many needles failed to track them all, and another source may have supplied some. A second
            // pass finds those that are really missing.
            work.forget_unread();
            (best, silent) = self.fill_from_all(fill, begun, &mut work).await?;
        }
        let best = best.ok_or_else(|| FillError::NoSource(silent.join("; ")))?;
        let unread = self.lacking(volume, work.unread.keys().copied().collect()).await?;
        work.unread.retain(|name, _| unread.binary_search(name).is_ok());
        let lacks = !work.unread.is_empty() || work.and_more || work.is_full;
        if (best == Listed::Incomplete || lacks || fill.mixed) && !silent.is_empty() {
            // The source that did not answer may hold needles that the others lost or never had.
            return Err(FillError::NoSource(silent.join("; ")));
        }
        if let Some(why) = work.unread.values().flatten().next().filter(|_| tries < FILL_FAILURES_MAX) {
            return Err(FillError::Unread(work.unread.len(), why.clone()));
        }
        // A replica that was complete before the fill stays complete, even if its sources are not.
        let is_sure =
            begun == Begun::Filling && self.store.state(volume).is_some_and(|state| !state.incomplete);
        let incomplete = lacks || best == Listed::Incomplete && !is_sure;
        let has_old_needles = self.store.version(volume).is_some_and(|(_, needles)| needles > work.copied);
        if let Some(cold) = self.tiers.cold.as_ref().filter(|_| begun == Begun::Filling && has_old_needles) {
            // They may be left from an earlier stay in the bucket, whose objects are gone.
            cold.audit(volume, false).await?;
        }
        self.blocking(move |own| own.store.finish_fill(volume, epoch, incomplete)).await?;
        for (key, cookie, _) in work.unread.keys() {
            tracing::error!(%volume, %key, cookie = cookie.0, "no copy could give this needle");
        }
        tracing::info!(%volume, copied = work.copied, incomplete, "the volume is filled");
        Ok(lacks.then(|| work.lacking()))
    }

    /// Like a repair's fill, but the source is deleted afterwards, so anything less than a verified copy of every
    /// source is a failure.
    async fn fill_for_move(
        self: &Arc<Self>,
        fill: &Fill,
        begun: Begun,
        options: MoveOptions,
        work: &mut Work,
    ) -> Result<(), FillError> {
        let Fill { volume, epoch, .. } = *fill;
        if begun == Begun::Anew {
            return Err(FillError::Unverified("its file is damaged".to_owned()));
        }
        tracing::info!(%volume, %epoch, tier = self.tiers.tier.name(), "copy started");
        let (best, silent) = self.fill_from_all(fill, begun, work).await?;
        let best =
            best.filter(|_| silent.is_empty()).ok_or_else(|| FillError::Incomplete(silent.join("; ")))?;
        let unread = self.lacking(volume, work.unread.keys().copied().collect()).await?;
        work.unread.retain(|name, _| unread.binary_search(name).is_ok());
        if !work.unread.is_empty() || work.and_more {
            return Err(FillError::Incomplete(
                work.unread.values().flatten().next().cloned().unwrap_or_else(|| work.lacking()),
            ));
        }
        self.verify_copy(volume, epoch).await?;
        self.still_wanted(volume, epoch)?;
        self.blocking(move |own| {
            own.tiers.inherit_heat(volume, options.heat);
            own.store.finish_fill(volume, epoch, best == Listed::Incomplete)
        })
        .await
    }

    /// Copies from all sources. Returns the best listing obtained, and a message for each source that failed.
    async fn fill_from_all(
        self: &Arc<Self>,
        fill: &Fill,
        begun: Begun,
        work: &mut Work,
    ) -> Result<(Option<Listed>, Vec<String>), FillError> {
        let own = match begun {
            Begun::Anew => {
                // These may be the only copies of the local needles, so a full volume is an error here, not a
                // reason to skip them.
                work.is_mixed = false;
                let own = self.fill_from_own(work).await?;
                work.is_mixed = fill.mixed;
                own
            }
            Begun::Filling | Begun::Done => None,
        };
        // In a mixed volume, another replica being complete does not mean that it has this copy's needles.
        let is_alone = fill.mixed && begun == Begun::Anew;
        if is_alone && own.is_none() {
            return Err(FillError::Unlisted);
        }
        let (mut best, mut silent) = (own, Vec::new());
        for source in fill.sources.iter().filter(|source| source.node != self.node) {
            let listed = self.fill_from(source, work).await?;
            self.store_needles(work, Vec::new(), true).await?;
            match listed {
                Ok(Listed::Whole) if !is_alone => best = Some(Listed::Whole),
                Ok(Listed::Whole) => {}
                Ok(Listed::Incomplete) => best = best.or(Some(Listed::Incomplete)),
                Err(failure) => silent.push(format!("{}: {}", source.address, failure.message)),
            }
        }
        Ok((best, silent))
    }

    pub(super) async fn blocking<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, FillError> {
        let own = self.clone();
        let done = self.store.blocking(move || work(&own)).await;
        Ok(done.map_err(|_| FillError::Thread)??)
    }

    /// Copies the readable needles of the local file that is being rebuilt. Returns `None` if they cannot be
    /// listed.
    async fn fill_from_own(self: &Arc<Self>, work: &mut Work) -> Result<Option<Listed>, FillError> {
        let volume = work.volume;
        let was_filling = self.store.state(volume).is_none_or(|state| state.filling);
        let mut from = 0;
        let mut incomplete = false;
        loop {
            let own = self.clone();
            let page = self.store.blocking(move || own.store.names(volume, from, LIST_NEEDLES_PAGE_MAX));
            let Ok(page) = page.await.map_err(|_| FillError::Thread)? else { return Ok(None) };
            incomplete |= page.incomplete;
            for batch in batches(self.lacking(volume, page.names).await?) {
                let began = self.clock.monotonic();
                let mut needles = Vec::with_capacity(batch.len());
                for name in batch {
                    match self.store.read(volume, name.0, name.1).await {
                        Ok(read) => {
                            let codec = u32::from(read.codec);
                            let parts = vec![read.data];
                            needles.push(NewNeedle::new(work.epoch, name.0, name.1, codec, parts, None)?);
                        }
                        Err(error) => work.could_not_read(name, &failure::read(error)),
                    }
                }
                self.put(work, needles, began).await?;
            }
            let Some(next) = page.next else {
                let is_whole = !incomplete && !was_filling;
                return Ok(Some(if is_whole { Listed::Whole } else { Listed::Incomplete }));
            };
            from = next;
        }
    }

    async fn lacking(
        self: &Arc<Self>,
        volume: VolumeId,
        mut names: Vec<Name>,
    ) -> Result<Vec<Name>, FillError> {
        let own = self.clone();
        let looked = self.store.blocking(move || {
            names.retain(|(key, cookie, _)| !own.store.has(volume, *key, *cookie));
            names
        });
        looked.await.map_err(|_| FillError::Thread)
    }

    /// Copies every needle that the source lists and this server lacks. The inner error is the source's, so
    /// another source may succeed.
    async fn fill_from(
        self: &Arc<Self>,
        source: &Member,
        work: &mut Work,
    ) -> Result<Result<Listed, Failure>, FillError> {
        let server = match self.peers.volume(&source.address) {
            Ok(server) => server,
            Err(failure) => return Ok(Err(failure)),
        };
        let volume = work.volume;
        let (mut from, mut tries) = (None, 1);
        let mut incomplete = false;
        loop {
            let page = match copy::list(&server, volume, from.clone()).await {
                Ok(page) => page,
                Err(failure) if failure.code == ErrorCode::Unavailable && tries < LIST_TRIES => {
                    tries += 1;
                    tokio::time::sleep(LIST_PAUSE).await;
                    continue;
                }
                Err(failure) => return Ok(Err(failure)),
            };
            incomplete |= page.incomplete;
            for batch in batches(self.lacking(volume, page.names).await?) {
                if work.is_full {
                    return Ok(Ok(Listed::Incomplete));
                }
                if let Err(failure) = self.copy_batch(&server, batch, work).await? {
                    return Ok(Err(failure));
                }
            }
            if page.next.is_none() {
                return Ok(Ok(if incomplete { Listed::Incomplete } else { Listed::Whole }));
            }
            from = page.next;
        }
    }

    /// Copies one batch of small needles, or one large needle. The inner error is the source's.
    async fn copy_batch(
        &self,
        server: &DynVolume,
        batch: Vec<Name>,
        work: &mut Work,
    ) -> Result<Result<(), Failure>, FillError> {
        let began = self.clock.monotonic();
        let Work { volume, epoch, .. } = *work;
        let form = self.form();
        let read = match batch.as_slice() {
            [large] if large.2 as usize > APPEND_UNARY_BYTES_MAX => {
                vec![copy::read_large(server, (volume, form), *large).await]
            }
            small => match copy::read_small(server, (volume, form), small).await {
                Ok(read) => read,
                Err(failure) => return Ok(Err(failure)),
            },
        };
        let mut needles = Vec::with_capacity(read.len());
        for (name, read) in batch.iter().zip(read) {
            match read {
                Ok(Copied { name: (key, cookie, _), codec, parts, sums }) => {
                    needles.push(NewNeedle::new(epoch, key, cookie, codec, parts, Some(sums))?);
                }
                Err(failure) => work.could_not_read(*name, &failure),
            }
        }
        self.put(work, needles, began).await.map(Ok)
    }

    /// Stores the needles read since `began`, then sleeps to enforce the fill rate limit.
    async fn put(&self, work: &mut Work, needles: Vec<NewNeedle>, began: Duration) -> Result<(), FillError> {
        self.still_wanted(work.volume, work.epoch)?;
        let bytes: u64 = needles.iter().map(|needle| needle.length() as u64).sum();
        work.copied += needles.len() as u64;
        self.store_needles(work, needles, false).await?;
        if work.move_options.is_some() {
            self.tiers.count_moved(bytes);
        }
        metrics::counter!("hay_volume_fill_bytes_total").increment(bytes);
        let least = Duration::from_micros(bytes.saturating_mul(1_000_000) / work.bytes_per_s());
        tokio::time::sleep(least.saturating_sub(self.clock.monotonic().saturating_sub(began))).await;
        Ok(())
    }

    /// Appends needles. A server with a bucket collects them into objects and appends stubs, at the latest with
    /// `flush`.
    async fn store_needles(
        &self,
        work: &mut Work,
        needles: Vec<NewNeedle>,
        flush: bool,
    ) -> Result<(), FillError> {
        let mut needles = match &self.tiers.cold {
            Some(cold) => cold.pack((work.volume, work.epoch), &mut work.packer, needles, flush).await?,
            None => needles,
        };
        while !needles.is_empty() {
            let rest = needles.split_off(needles.len().min(APPENDS_WAITING_MAX));
            for answer in self.store.fill(work.volume, std::mem::replace(&mut needles, rest)).await {
                match answer {
                    // `Exists` means that the needle was listed twice.
                    Ok(()) | Err(AppendError::Exists { .. }) => {}
                    Err(AppendError::Full(_)) if work.is_mixed => work.is_full = true,
                    Err(error) => return Err(error.into()),
                }
            }
        }
        Ok(())
    }

    /// The form in which this server wants the needles of other replicas.
    pub(super) fn form(&self) -> Form {
        if self.tiers.cold.is_some() { Form::Stub } else { Form::Data }
    }
}

/// Groups small needles into batches that fit one message. Each large needle is a batch of its own.
fn batches(names: Vec<Name>) -> Vec<Vec<Name>> {
    let mut batches: Vec<Vec<Name>> = Vec::new();
    let mut room = 0;
    let mut places = 0;
    for name in names {
        let bytes = name.2 as usize;
        if bytes > APPEND_UNARY_BYTES_MAX {
            batches.push(vec![name]);
            places = 0;
            continue;
        }
        match batches.last_mut() {
            Some(batch) if places > 0 && bytes <= room => batch.push(name),
            _ => {
                batches.push(vec![name]);
                room = RPC_MESSAGE_BYTES_MAX;
                places = FILL_BATCH_ITEMS;
            }
        }
        room = room.saturating_sub(bytes);
        places -= 1;
    }
    batches
}
