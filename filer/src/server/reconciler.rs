//! Consistency checks between volumes and metadata, run at an administrator's request. Each call checks one
//! page, so calls stay short and the client can show progress.
//!
//! Orphan needles are never deleted automatically. If metadata was lost, they may be all that remains of the
//! files.

use std::collections::HashMap;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream;
use hay_client::filer::{ContentsChecked, Reconciling, Unread, VolumeChecked};
use hay_client::master::VolumeInfo;
use hay_client::replicas::{ListPlace, ListedNeedle};
use hay_client::volume::NeedleRange;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ContentHash, Cookie, CopyId, Incarnation, NeedleKey, VolumeId};
use hay_common::model::{Copy, Location, VolumeState};
use hay_namespace::apply::{Refusal, log_time};
use hay_namespace::collect::is_held;
use hay_namespace::encryption::check::missing;
use hay_namespace::reconcile::{are_named, needed};
use hay_namespace::rows::{Rows, RowsError};
use hay_namespace::stored_backup::is_part_of_kept;

use super::collector::RemoveNeedles;
use super::merger::ReadReplicas;
use super::{Core, Filer};
use crate::limits::{CHECK_COPIES_MAX, CHECK_READS_MAX, CHECK_REST_MAX, COLLECT_BATCH_MAX, STRAY_AGE};
use crate::store::Effort;

/// Clients for the volume servers.
#[derive(Clone, Default)]
pub(crate) struct Reach {
    pub needles: Option<Arc<dyn RemoveNeedles>>,
    pub replicas: Option<Arc<dyn ReadReplicas>>,
}

fn unreachable_servers() -> Failure {
    Failure::new(ErrorCode::Unavailable, "this filer knows no masters: it can't ask volume servers")
}

/// A cursor in a volume's needle listing, with a text form for clients.
struct Place(ListPlace);

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.0.incarnation, self.0.offset, self.0.ms)
    }
}

impl FromStr for Place {
    type Err = Failure;

    fn from_str(text: &str) -> Result<Self, Failure> {
        let wrong =
            || Failure::new(ErrorCode::InvalidArgument, "this is no place in a volume that was given out");
        let mut parts = text.split('.');
        let (Some(incarnation), Some(offset), Some(ms), None) =
            (parts.next(), parts.next(), parts.next(), parts.next())
        else {
            return Err(wrong());
        };
        Ok(Self(ListPlace {
            incarnation: incarnation.parse::<Incarnation>().map_err(|_| wrong())?,
            offset: offset.parse().map_err(|_| wrong())?,
            ms: ms.parse().map_err(|_| wrong())?,
        }))
    }
}

impl Filer {
    /// Compares one page of a sealed volume's needles with the metadata. With `remove`, deletes the orphans.
    pub(crate) async fn check_volume(
        &self,
        volume: VolumeId,
        from: &str,
        remove: bool,
    ) -> Result<VolumeChecked, Failure> {
        let reach = self.core.reach.lock().clone();
        let (Some(needles), Some(replicas)) = (reach.needles, reach.replicas) else {
            return Err(unreachable_servers());
        };
        if remove {
            self.may_remove_strays().await?;
        }
        let begun = self.core.clock.monotonic();
        let from = (!from.is_empty()).then(|| from.parse::<Place>()).transpose()?;
        let info = replicas.volume(volume).await?;
        if info.state != VolumeState::Sealed {
            let text = format!("volume {volume} still takes writes: it is compared once it is sealed");
            return Err(Failure::new(ErrorCode::PreconditionFailed, text));
        }
        let page = list(replicas.as_ref(), &info, from.map(|place| place.0)).await?;
        let mut checked = VolumeChecked {
            needles: page.needles.len() as u64,
            next: page.next.map(|place| Place(place).to_string()),
            ..VolumeChecked::default()
        };
        let strays = strays(&self.core, volume, page.needles, &mut checked).await?;
        if remove {
            for batch in strays.chunks(COLLECT_BATCH_MAX) {
                let removed = needles.remove(volume, batch).await?;
                for removed in removed {
                    match removed {
                        Ok(()) => checked.removed += 1,
                        Err(failure) => checked.problem = failure.message,
                    }
                }
            }
            if checked.removed > 0 {
                tracing::info!(%volume, needles = checked.removed, "needles that no record names were deleted");
            }
        }
        self.page_done(begun, |all| {
            all.needles += checked.needles;
            all.strays += checked.strays;
            all.removed += checked.removed;
        })
        .await;
        Ok(checked)
    }

    /// Adds a page's results to the status and metrics, then pauses so that client requests come first.
    async fn page_done(&self, begun: Duration, add: impl FnOnce(&mut Reconciling)) {
        let all = {
            let mut all = self.core.reconciling.lock();
            add(&mut all);
            all.last_ms = Some(self.core.clock.wall_ms());
            *all
        };
        metrics::counter!("hay_filer_reconciler_needles_total").absolute(all.needles);
        metrics::counter!("hay_filer_reconciler_strays_total").absolute(all.strays);
        metrics::counter!("hay_filer_reconciler_removed_total").absolute(all.removed);
        metrics::counter!("hay_filer_reconciler_copies_total").absolute(all.copies);
        metrics::counter!("hay_filer_reconciler_lost_total").absolute(all.lost);
        tokio::time::sleep(self.core.clock.monotonic().saturating_sub(begun).min(CHECK_REST_MAX)).await;
    }

    /// Refuses to remove orphans after a restore. Contents stored since the backup have no metadata, and must
    /// be kept until an operator releases the backup.
    async fn may_remove_strays(&self) -> Result<(), Failure> {
        let (kept, _) = self.kept_backups().await?;
        // Only a restored backup has no expiry. This also finds one from an earlier restore.
        match kept.iter().find(|backup| backup.row.expires_ms.is_none()) {
            None => Ok(()),
            Some(source) => {
                let text = format!(
                    "these metadata came from backup {0}, or went on alone then, and what nothing names may have been stored after it. When \
                     nobody needs that any more: hay filer backup --release {0}",
                    source.id
                );
                Err(Failure::new(ErrorCode::PreconditionFailed, text))
            }
        }
    }

    /// Checks that the next page of referenced contents after `after` is readable.
    pub(crate) async fn check_contents(
        &self,
        after: Option<ContentHash>,
    ) -> Result<ContentsChecked, Failure> {
        let begun = self.core.clock.monotonic();
        // A lagging follower might know few contents and wrongly report that all is well.
        self.core.group.read_barrier().await?;
        let replicas = self.core.reach.lock().replicas.clone().ok_or_else(unreachable_servers)?;
        let look = move |rows: &dyn Rows| -> Result<_, Refusal> {
            let (copies, next) = needed(rows, after, CHECK_COPIES_MAX)?;
            let closed = copies.iter().map(|(hash, copy)| missing(rows, hash, copy));
            Ok((closed.collect::<Result<Vec<_>, _>>()?, copies, next))
        };
        let (closed, copies, next) = self.core.reader.query(Effort::Large, look).await?;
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
        let reads = copies.into_iter().zip(closed).map(|((hash, copy), closed)| async move {
            let unread = match (closed, copy.location) {
                // The copy's encryption metadata is incomplete, so it counts as lost without reading its
                // bytes.
                (Some(problem), Location::Volume { volume, .. }) => {
                    Some(Unread { hash, volume, lost: true, problem })
                }
                _ => try_copy(replicas, volumes, hash, &copy).await,
            };
            unread.map(|unread| (copy.id, unread))
        });
        let unread: Vec<(CopyId, Unread)> =
            stream::iter(reads).buffered(CHECK_READS_MAX).filter_map(std::future::ready).collect().await;
        let unread = self.still_needed(unread).await?;
        for copy in unread.iter().filter(|copy| copy.lost) {
            tracing::error!(hash = %copy.hash, volume = %copy.volume, problem = copy.problem, "a content that is needed can't be read anywhere");
        }
        self.page_done(begun, |all| {
            all.copies += count;
            all.lost += unread.iter().filter(|copy| copy.lost).count() as u64;
        })
        .await;
        Ok(ContentsChecked { copies: count, unread, next })
    }

    /// Keeps the copies that are still referenced or are parts of a retained backup. The others may have been
    /// garbage-collected since they were listed.
    async fn still_needed(&self, unread: Vec<(CopyId, Unread)>) -> Result<Vec<Unread>, Failure> {
        if unread.is_empty() {
            return Ok(Vec::new());
        }
        let copies: Vec<(ContentHash, CopyId)> =
            unread.iter().map(|(id, unread)| (unread.hash, *id)).collect();
        let look = move |rows: &dyn Rows| -> Result<Vec<bool>, Refusal> {
            let is_needed = |(hash, id): &(ContentHash, CopyId)| -> Result<bool, RowsError> {
                Ok(is_held(rows, *id)? || is_part_of_kept(rows, hash, *id)?)
            };
            copies.iter().map(|copy| is_needed(copy).map_err(Refusal::from)).collect()
        };
        let held = self.core.reader.query(Effort::Large, look).await?;
        let held = unread.into_iter().zip(held).filter(|(_, is_held)| *is_held);
        Ok(held.map(|((_, unread), _)| unread).collect())
    }
}

/// Lists a page of needles from the first replica that answers.
async fn list(
    replicas: &dyn ReadReplicas,
    volume: &VolumeInfo,
    from: Option<ListPlace>,
) -> Result<hay_client::replicas::ListedPage, Failure> {
    let mut problem = Failure::new(ErrorCode::Unavailable, format!("no server has volume {} now", volume.id));
    for member in volume.members.iter().filter(|member| member.alive && !member.filling) {
        match replicas.list(&member.address, volume.id, from).await {
            Ok(page) => return Ok(page),
            Err(failure) => problem = failure,
        }
    }
    Err(problem)
}

/// Returns the orphans: needles that no metadata names and that are too old for any session to commit. The
/// lookup comes after the listing, so it sees commits made in between.
async fn strays(
    core: &Core,
    volume: VolumeId,
    listed: Vec<ListedNeedle>,
    checked: &mut VolumeChecked,
) -> Result<Vec<(NeedleKey, Cookie)>, Failure> {
    core.group.read_barrier().await?;
    let names: Vec<_> = listed.iter().map(|needle| (needle.key, needle.cookie)).collect();
    let look = move |rows: &dyn Rows| -> Result<_, Refusal> {
        Ok((are_named(rows, volume, &names)?, log_time(rows)?))
    };
    let (named, log_ms) = core.reader.query(Effort::Large, look).await?;
    // Sessions expire by log time, but needles are dated by a wall clock. After a clock is set back, log time
    // can stay ahead of it for days, so use the earlier one.
    let old_ms = log_ms.min(core.clock.wall_ms()).saturating_sub(STRAY_AGE.as_millis() as u64);
    let mut strays = Vec::new();
    for (needle, _) in listed.into_iter().zip(named).filter(|(_, is_named)| !is_named) {
        if needle.stored_ms.is_some_and(|stored| stored < old_ms) {
            checked.strays += 1;
            checked.stray_bytes += u64::from(needle.length);
            strays.push((needle.key, needle.cookie));
        } else {
            checked.young += 1;
        }
    }
    Ok(strays)
}

/// Returns the problem if a copy is unreadable. Only the first byte is read, because the volume servers'
/// scrubbing verifies the rest.
async fn try_copy(
    replicas: &dyn ReadReplicas,
    volumes: &HashMap<VolumeId, Result<VolumeInfo, Failure>>,
    hash: ContentHash,
    copy: &Copy,
) -> Option<Unread> {
    let Location::Volume { volume, cookie } = copy.location else { return None };
    let unread = |lost, problem: String| Some(Unread { hash, volume, lost, problem });
    let info = match volumes.get(&volume)? {
        Ok(info) => info,
        Err(failure) => {
            return unread(failure.code == ErrorCode::VolumeNotFound, failure.message.clone());
        }
    };
    let (mut is_lost, mut problem) = (true, "no server has the volume now".to_owned());
    for member in &info.members {
        let range = NeedleRange { volume, key: copy.codec.needle_key(&hash), cookie, offset: 0, length: 1 };
        let read = match member.alive {
            true => replicas.read(&member.address, range).await,
            // Do not contact a dead server, which would cost a timeout for every content.
            false => Err(Failure::new(ErrorCode::Unavailable, "the server does not answer")),
        };
        let Err(failure) = read else { return None };
        if is_lost {
            // Report the first failure that leaves open whether the needle exists, as it is the most
            // informative.
            problem = format!("{}: {}", member.address, failure.message);
        }
        is_lost &= matches!(failure.code, ErrorCode::NotFound | ErrorCode::Corrupt);
    }
    unread(is_lost && !info.members.is_empty(), problem)
}
