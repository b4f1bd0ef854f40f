//! Consistency checks between volumes and metadata, run at an administrator's request. Each call checks one
//! page, so calls stay short and the client can show progress.
//!
//! Orphan needles are never deleted automatically. If metadata was lost, they may be all that remains of the
//! files.

use std::collections::HashMap;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use futures::{StreamExt, stream};
use hay_cluster_client::filer::OrphanRemoval;
use hay_cluster_client::master::VolumeInfo;
use hay_cluster_client::replicas::{ListCursor, ListedNeedle};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ContentHash, CopyId, Incarnation, VolumeId};
use hay_common::model::{CopyState, Location, VolumeState};
use hay_common::offsite::LossSite;
use hay_metadata::offsite::PlacedContent;
use hay_metadata::status::{ContentsCheck, ReconcilerTotals, UnreadableCopy, VolumeCheck};
use hay_namespace::command::LossChange;
use hay_namespace::encryption::check::missing_metadata;
use hay_namespace::gc::is_held;
use hay_namespace::log_state::log_time;
use hay_namespace::reconcile::{copies_after, existed_at, needles_referenced};
use hay_namespace::refusal::Refusal;
use hay_namespace::rows::{Rows, RowsError};
use hay_namespace::stored_backup::is_retained_part;

use crate::limits::{CHECK_COPIES_MAX, CHECK_PAUSE_MAX, CHECK_READS_MAX, GC_BATCH_MAX, ORPHAN_AGE};
use crate::server::core::Core;
use crate::server::filer::Filer;
use crate::server::volumes::probe::{is_lost, list_needles, probe};
use crate::store::Effort;

fn no_volume_clients() -> Failure {
    Failure::new(
        ErrorCode::Unavailable,
        "this filer cannot reach the volume servers because no masters are configured",
    )
}

/// A cursor in a volume's needle listing, with a text form for clients.
struct CursorText(ListCursor);

impl fmt::Display for CursorText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.0.incarnation, self.0.offset, self.0.ms)
    }
}

impl FromStr for CursorText {
    type Err = Failure;

    fn from_str(text: &str) -> Result<Self, Failure> {
        let invalid = || {
            Failure::new(
                ErrorCode::InvalidArgument,
                "invalid volume cursor; use the one from the previous page",
            )
        };
        let mut parts = text.split('.');
        let (Some(incarnation), Some(offset), Some(ms), None) =
            (parts.next(), parts.next(), parts.next(), parts.next())
        else {
            return Err(invalid());
        };
        Ok(Self(ListCursor {
            incarnation: incarnation.parse::<Incarnation>().map_err(|_| invalid())?,
            offset: offset.parse().map_err(|_| invalid())?,
            ms: ms.parse().map_err(|_| invalid())?,
        }))
    }
}

impl Filer {
    /// Compares one page of a sealed volume's needles with the metadata, and deletes the orphans that
    /// `removal` selects.
    pub(crate) async fn check_volume(
        &self,
        volume: VolumeId,
        from: &str,
        removal: OrphanRemoval,
    ) -> Result<VolumeCheck, Failure> {
        let volume_clients = self.core.volume_clients.lock().clone();
        let (Some(needles), Some(replicas)) = (volume_clients.needles, volume_clients.replicas) else {
            return Err(no_volume_clients());
        };
        if removal != OrphanRemoval::None {
            self.check_orphans_removable().await?;
        }
        let started = self.core.clock.monotonic();
        let from = (!from.is_empty()).then(|| from.parse::<CursorText>()).transpose()?;
        let info = replicas.volume(volume).await?;
        if info.state != VolumeState::Sealed {
            let text = format!("volume {volume} is still writable; only sealed volumes can be checked");
            return Err(Failure::new(ErrorCode::PreconditionFailed, text));
        }
        let page = list_needles(replicas.as_ref(), &info, from.map(|cursor| cursor.0)).await?;
        let mut checked = VolumeCheck {
            needles: page.needles.len() as u64,
            next: page.next.map(|cursor| CursorText(cursor).to_string()),
            ..VolumeCheck::default()
        };
        let orphans = find_orphans(&self.core, volume, page.needles, &mut checked).await?;
        if removal == OrphanRemoval::SinceMetadata {
            check_metadata_covers(&self.core, volume, &orphans).await?;
        }
        if removal != OrphanRemoval::None {
            let orphans: Vec<_> = orphans.iter().map(|needle| (needle.key, needle.cookie)).collect();
            for batch in orphans.chunks(GC_BATCH_MAX) {
                let removed = needles.remove(volume, batch).await?;
                for result in removed {
                    match result {
                        Ok(()) => checked.removed += 1,
                        Err(failure) => checked.problem = failure.message,
                    }
                }
            }
            if checked.removed > 0 {
                tracing::info!(%volume, needles = checked.removed, "orphan needles deleted");
            }
        }
        self.finish_page(started, |totals| {
            totals.needles += checked.needles;
            totals.orphans += checked.orphans;
            totals.removed += checked.removed;
        })
        .await;
        Ok(checked)
    }

    /// Adds a page's results to the status and metrics, then pauses so that client requests come first.
    async fn finish_page(&self, started: Duration, add: impl FnOnce(&mut ReconcilerTotals)) {
        let totals = {
            let mut totals = self.core.check_totals.lock();
            add(&mut totals);
            totals.last_ms = Some(self.core.clock.wall_ms());
            *totals
        };
        metrics::counter!("hay_filer_reconciler_needles_total").absolute(totals.needles);
        metrics::counter!("hay_filer_reconciler_orphans_total").absolute(totals.orphans);
        metrics::counter!("hay_filer_reconciler_removed_total").absolute(totals.removed);
        metrics::counter!("hay_filer_reconciler_copies_total").absolute(totals.copies);
        metrics::counter!("hay_filer_reconciler_lost_total").absolute(totals.lost);
        tokio::time::sleep(self.core.clock.monotonic().saturating_sub(started).min(CHECK_PAUSE_MAX)).await;
    }

    /// Refuses to remove orphans after a restore. Contents stored since the backup have no metadata, and must
    /// be kept until an operator releases the backup.
    async fn check_orphans_removable(&self) -> Result<(), Failure> {
        if self.has_unfetched_contents().await? {
            let text = "cannot remove orphans: the store was restored from the off-site copy, and may yet reuse them; \
                        wait until `hay offsite status` shows nothing left to fetch";
            return Err(Failure::new(ErrorCode::PreconditionFailed, text));
        }
        if let Some(loss) = self.lost_commits() {
            return Err(Failure::new(
                ErrorCode::PreconditionFailed,
                format!("cannot remove orphans: {loss}"),
            ));
        }
        match self.restored_from().await? {
            None => Ok(()),
            Some(source) => {
                let text = format!(
                    "cannot remove orphans: the metadata was restored or force-recovered (backup {source}), so they may be \
                     files stored after that point. If those are not needed, run `hay filer backup --release {source}`"
                );
                Err(Failure::new(ErrorCode::PreconditionFailed, text))
            }
        }
    }

    /// Checks that the next page of referenced contents after `after` is readable.
    pub(crate) async fn check_contents(&self, after: Option<ContentHash>) -> Result<ContentsCheck, Failure> {
        let started = self.core.clock.monotonic();
        // A lagging follower might know few contents and wrongly report that all is well.
        self.core.backend.read_barrier().await?;
        let replicas = self.core.volume_clients.lock().replicas.clone().ok_or_else(no_volume_clients)?;
        let query = move |rows: &dyn Rows| -> Result<_, Refusal> {
            let (mut copies, next) = copies_after(rows, after, CHECK_COPIES_MAX)?;
            copies
                .retain(|(_, copy)| !matches!(copy.state, CopyState::PendingDeletion | CopyState::Abandoned));
            let key_problems = copies.iter().map(|(hash, copy)| missing_metadata(rows, hash, copy));
            Ok((key_problems.collect::<Result<Vec<_>, _>>()?, copies, next))
        };
        let (key_problems, copies, next) = self.core.reader.query(Effort::Large, query).await?;
        let mut volumes: HashMap<VolumeId, Result<VolumeInfo, Failure>> = HashMap::new();
        for (_, copy) in &copies {
            if let Location::Volume { volume, .. } = copy.location
                && !volumes.contains_key(&volume)
            {
                volumes.insert(volume, replicas.volume(volume).await);
            }
        }
        let count = copies.len() as u64;
        let (replicas, volumes) = (replicas.as_ref(), &volumes);
        let reads = copies.into_iter().zip(key_problems).map(|((hash, copy), key_problem)| async move {
            let (volume, read) = match copy.location {
                Location::Volume { volume, .. } => match volumes.get(&volume)? {
                    Ok(info) => (volume, probe(replicas, info, &hash, &copy).await),
                    Err(failure) => (volume, Err(failure.clone())),
                },
                Location::Offsite(placement) => {
                    let content = PlacedContent { hash, placement, stored_bytes: copy.stored_bytes };
                    let length = if copy.state == CopyState::Live { 1 } else { copy.stored_bytes };
                    (
                        LossSite::Offsite.into(),
                        Box::pin(self.core.read_offsite(&content, 0..length)).await.map(drop),
                    )
                }
                Location::Staged { .. } => return None,
            };
            // A copy whose encryption metadata is incomplete counts as lost, whatever its bytes.
            let failure =
                key_problem.map(|problem| Failure::new(ErrorCode::Corrupt, problem)).or(read.err())?;
            Some((
                copy.id,
                UnreadableCopy { hash, volume, lost: is_lost(&failure), problem: failure.message },
            ))
        });
        let unreadable: Vec<(CopyId, UnreadableCopy)> =
            stream::iter(reads).buffered(CHECK_READS_MAX).filter_map(std::future::ready).collect().await;
        let unreadable = self.still_needed(unreadable).await?;
        let lost = unreadable.iter().filter(|(_, copy)| copy.lost);
        let found: Vec<_> = lost.map(|(id, copy)| LossChange::Found { hash: copy.hash, copy: *id }).collect();
        self.core.record_losses(&found).await?;
        let unreadable: Vec<UnreadableCopy> = unreadable.into_iter().map(|(_, copy)| copy).collect();
        for copy in unreadable.iter().filter(|copy| copy.lost) {
            tracing::error!(hash = %copy.hash, volume = %copy.volume, problem = copy.problem, "referenced content is unreadable on all replicas");
        }
        self.finish_page(started, |totals| {
            totals.copies += count;
            totals.lost += unreadable.iter().filter(|copy| copy.lost).count() as u64;
        })
        .await;
        Ok(ContentsCheck { copies: count, unreadable, next })
    }

    /// Keeps the copies that are still referenced or are parts of a retained backup. The others may have been
    /// garbage-collected since they were listed.
    async fn still_needed(
        &self,
        unreadable: Vec<(CopyId, UnreadableCopy)>,
    ) -> Result<Vec<(CopyId, UnreadableCopy)>, Failure> {
        if unreadable.is_empty() {
            return Ok(Vec::new());
        }
        let copies: Vec<(ContentHash, CopyId)> =
            unreadable.iter().map(|(id, unreadable)| (unreadable.hash, *id)).collect();
        let query = move |rows: &dyn Rows| -> Result<Vec<bool>, Refusal> {
            let is_needed = |(hash, id): &(ContentHash, CopyId)| -> Result<bool, RowsError> {
                Ok(is_held(rows, *id)? || is_retained_part(rows, hash, *id)?)
            };
            copies.iter().map(|copy| is_needed(copy).map_err(Refusal::from)).collect()
        };
        let needed = self.core.reader.query(Effort::Large, query).await?;
        let needed = unreadable.into_iter().zip(needed).filter(|(_, is_needed)| *is_needed);
        Ok(needed.map(|(unreadable, _)| unreadable).collect())
    }
}

/// Refuses orphans that are older than the metadata. No upload through this metadata can have left them, so they
/// belong to metadata that was lost, or that other filers hold.
async fn check_metadata_covers(
    core: &Core,
    volume: VolumeId,
    orphans: &[ListedNeedle],
) -> Result<(), Failure> {
    let Some(oldest_ms) = orphans.iter().filter_map(|needle| needle.stored_ms).min() else { return Ok(()) };
    if core.reader.query(Effort::Large, move |rows| Ok(existed_at(rows, oldest_ms)?)).await? {
        return Ok(());
    }
    let text = format!(
        "cannot remove orphans: those in volume {volume} are older than the metadata, so they may be the files of \
         lost metadata or of another group of filers. Restore that metadata, or if its files are not needed, add \
         --delete-older"
    );
    Err(Failure::new(ErrorCode::PreconditionFailed, text))
}

/// Returns the orphans: needles that no metadata refers to and that are too old for any session to commit.
/// The lookup comes after the listing, so it sees commits made in between.
async fn find_orphans(
    core: &Core,
    volume: VolumeId,
    needles: Vec<ListedNeedle>,
    checked: &mut VolumeCheck,
) -> Result<Vec<ListedNeedle>, Failure> {
    core.backend.read_barrier().await?;
    let needle_ids: Vec<_> = needles.iter().map(|needle| (needle.key, needle.cookie)).collect();
    let query = move |rows: &dyn Rows| -> Result<_, Refusal> {
        Ok((needles_referenced(rows, volume, &needle_ids)?, log_time(rows)?))
    };
    let (referenced, log_ms) = core.reader.query(Effort::Large, query).await?;
    // Sessions expire by log time, but needles are dated by a wall clock. After a clock is set back, log time
    // can stay ahead of it for days, so use the earlier one.
    let cutoff_ms = log_ms.min(core.clock.wall_ms()).saturating_sub(ORPHAN_AGE.as_millis() as u64);
    let mut orphans = Vec::new();
    for (needle, _) in needles.into_iter().zip(referenced).filter(|(_, is_referenced)| !is_referenced) {
        if needle.stored_ms.is_some_and(|stored| stored < cutoff_ms) {
            checked.orphans += 1;
            checked.orphan_bytes += u64::from(needle.length);
            orphans.push(needle);
        } else {
            checked.too_recent += 1;
        }
    }
    Ok(orphans)
}
