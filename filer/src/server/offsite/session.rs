//! The shipper's work during one leadership: it claims the prefix, and then alternates between points and scans.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use hay_common::date::rfc3339;
use hay_jobs::{Next, Progress};
use hay_namespace::command::offsite::OffsiteOp;
use hay_namespace::offsite::shipper_row;
use hay_namespace::rows::read;
use hay_namespace::schema::keys;
use hay_namespace::schema::offsite::{PublishedPoint, ShipperRow};
use hay_namespace::schema::values::RestoredRow;
use hay_offsite::{Base, OffsiteError, Point};
use tokio::task::JoinSet;

use super::capture::{Captured, log_digest, upload_log};
use super::claim::{Claim, decide, is_base_due};
use super::scan::Scan;
use super::upload::Uploader;
use super::{OffsiteTarget, propose, query};
use crate::limits::{OFFSITE_CLAIM_INTERVALS, OFFSITE_RESCAN_INTERVALS, OFFSITE_SCAN_INTERVAL};
use crate::server::backend::Backend;
use crate::server::core::Core;
use crate::server::volume_clients::ReadReplicas;
use crate::store::Effort;

/// Stores `row` under the next epoch, and returns it.
pub(super) async fn advance(core: &Core, row: ShipperRow) -> Result<ShipperRow, OffsiteError> {
    let row = ShipperRow { epoch: row.epoch + 1, ..row };
    propose(core, OffsiteOp::Advance(Box::new(row.clone()))).await.map(|()| row)
}

/// Forgets the points, so that the next one starts a timeline, after a scan.
pub(super) fn retargeted(row: &ShipperRow, url: Option<String>) -> ShipperRow {
    ShipperRow { url, held_below: 0, attempted: 0, published: None, ..row.clone() }
}

fn record_published(row: &mut ShipperRow, point: &Point) {
    let Point { id, number, time_ms, log_index, timeline, .. } = *point;
    (row.timeline, row.published) = (timeline, Some(PublishedPoint { id, number, time_ms, log_index }));
}

pub(super) struct Session {
    core: Arc<Core>,
    replicas: Arc<dyn ReadReplicas>,
    target: OffsiteTarget,
    dir: PathBuf,
    /// Why the last base in the background failed.
    pub base_problem: Option<OffsiteError>,
    /// See [`decide`].
    foreign: Option<u128>,
    state: State,
}

/// What is valid only while no other filer has shipped. Times are on the monotonic clock.
#[derive(Default)]
struct State {
    row: ShipperRow,
    incarnation: u128,
    /// False after a failure, whose outcome may be unknown.
    is_claimed: bool,
    /// The timeline's newest point.
    head: Option<Point>,
    next_point: u32,
    /// Random. A point's id is this plus its number, so a retry uses the same id.
    id_seed: Option<u128>,
    point_due: Duration,
    /// The shipping queue is empty below this epoch.
    drained_epoch: u64,
    scan: Option<Scan>,
    scanned_at: Option<Duration>,
    /// Whether a scan has followed the timeline's first point. Before that point, pruning may delete its objects.
    is_audited: bool,
    /// Each leader starts with a base, so that a restart ends the dependence on a damaged object.
    has_base: bool,
    /// At most one upload of a base, which is aborted when this is dropped.
    base_upload: JoinSet<Result<Base, OffsiteError>>,
    uploaded_base: Option<Base>,
}

impl Session {
    pub fn new(
        core: Arc<Core>,
        replicas: Arc<dyn ReadReplicas>,
        target: OffsiteTarget,
        dir: PathBuf,
    ) -> Self {
        Self { core, replicas, target, dir, base_problem: None, foreign: None, state: State::default() }
    }

    pub async fn step(&mut self, progress: &Progress) -> Result<Next, OffsiteError> {
        if !std::mem::take(&mut self.state.is_claimed) {
            self.claim().await?;
            // A bucket that refuses uploads must not cost a snapshot or an export at every attempt.
            self.target.repository.probe(self.state.next_point).await?;
        }
        let (now, state, every) = (self.core.clock.monotonic(), &self.state, self.target.every);
        let scan_every = if state.row.unreadable > 0 || !state.is_audited {
            every * OFFSITE_RESCAN_INTERVALS
        } else {
            OFFSITE_SCAN_INTERVAL
        };
        let is_scan_due = state.scan.is_some() || state.scanned_at.is_none_or(|at| now >= at + scan_every);
        if (state.head.is_some() || state.scanned_at.is_some()) && now >= state.point_due {
            progress.set_detail(format!("shipping point {}", state.next_point));
            let published = self.publish().await;
            if published.is_err() && self.state.row.held_below > 0 {
                // Garbage collection continues during an outage. If this fails, the next claim repeats it.
                drop(self.update(|row| row.held_below = 0).await);
            }
            published?;
            // Even if points are slow, a scan gets a share of the time.
            let share = if is_scan_due { every / 4 } else { Duration::ZERO };
            self.state.point_due = (now + every).max(self.core.clock.monotonic() + share);
        }
        let mut next = Next::Idle(self.state.point_due.saturating_sub(self.core.clock.monotonic()));
        if is_scan_due {
            next = self.scan(progress).await?;
        }
        self.state.is_claimed = true;
        Ok(next)
    }

    /// Changes the shipper's row. Success shows that no other filer has changed it since this one did.
    async fn update(&mut self, change: impl FnOnce(&mut ShipperRow)) -> Result<(), OffsiteError> {
        // Recording an upload counts its unreadable copies.
        let unreadable = query(&self.core, Effort::Small, shipper_row).await?.unreadable;
        let mut row = ShipperRow { unreadable, ..self.state.row.clone() };
        change(&mut row);
        self.state.row = advance(&self.core, row).await?;
        Ok(())
    }

    /// Fences earlier commands, and compares the metadata with the bucket's newest point.
    async fn claim(&mut self) -> Result<(), OffsiteError> {
        let (core, repository) = (self.core.clone(), self.target.repository.clone());
        let stored = query(&core, Effort::Small, |rows| {
            Ok((shipper_row(rows)?, read::<RestoredRow>(rows, &keys::restored())?))
        });
        let ((row, restored), url) = (stored.await?, Some(repository.config.url.clone()));
        if row.epoch != self.state.row.epoch {
            self.state = State::default();
        }
        self.state.incarnation = restored.map_or(0, |restored| restored.incarnation);
        self.state.row = if row.url == url { row } else { retargeted(&row, url.clone()) };
        self.update(|row| row.held_below = 0).await?;

        let known =
            self.state.row.published.inspect(|_| repository.expect_objects()).map_or(0, |point| point.number);
        let mut catalog = repository.catalog(known).await?;
        if known > 0 && catalog.readable(u32::MAX).await?.is_none() {
            catalog = repository.catalog(0).await?;
        }
        let newest = catalog.claimant().await?;
        let claim = decide(
            &self.state.row,
            self.state.incarnation,
            newest.as_ref(),
            self.foreign,
            core.clock.wall_ms(),
        );
        let next_point = catalog.last().checked_add(1).ok_or_else(|| {
            OffsiteError::other(format!("{repository:?} has no point numbers left; use an empty prefix"))
        })?;
        if let Some(head) = newest.filter(|point| claim == Claim::Continue && point.number == catalog.last())
        {
            (self.state.head, self.state.next_point, self.foreign) = (Some(head), next_point, None);
            return self.update(|row| record_published(row, &head)).await;
        }
        if self.state.row.published.is_some() {
            self.update(|row| *row = retargeted(row, url)).await?;
            self.state = State {
                row: self.state.row.clone(),
                incarnation: self.state.incarnation,
                ..State::default()
            };
        }
        (self.state.next_point, self.foreign) = (next_point, self.foreign.or(newest.map(|point| point.id)));
        match (claim, newest) {
            (Claim::Wait, Some(point)) => Err(OffsiteError::other(format!(
                "the store that last wrote to {repository:?} may still be running; this one takes over at {} \
                 unless that one writes again",
                rfc3339(point.claimed_until_ms)
            ))),
            (Claim::Conflict, Some(point)) => Err(OffsiteError::other(format!(
                "another store with this cluster key, or an earlier history of this one, has written to \
                 {repository:?}, up to {}; set offsite.url to an empty prefix. Only a store that was restored with \
                 --take-over continues a prefix",
                rfc3339(point.time_ms)
            ))),
            _ => Ok(()),
        }
    }

    fn uploader(&self) -> Uploader<'_> {
        let (epoch, point) = (self.state.row.epoch, self.state.next_point);
        Uploader {
            core: &self.core,
            replicas: &*self.replicas,
            repository: &self.target.repository,
            epoch,
            point,
        }
    }

    async fn scan(&mut self, progress: &Progress) -> Result<Next, OffsiteError> {
        let mut scan = match self.state.scan.take() {
            Some(scan) => scan,
            None => {
                // Before a timeline's first point, placements may name the objects of another bucket.
                let unlisted_from = self.state.head.map_or(u32::MAX, |_| self.state.next_point);
                Scan::new(self.target.repository.list_data().await?, unlisted_from, self.state.row.unreadable)
            }
        };
        progress.set_detail(format!("copying existing contents: {} examined", scan.scanned));
        let started = self.core.clock.monotonic();
        let is_complete = scan.step(&self.uploader()).await;
        if is_complete == Ok(true) {
            self.update(|row| row.unreadable = row.unreadable.saturating_sub(scan.recounted)).await?;
            self.state.is_audited |= self.state.head.is_some() && !scan.is_repacking;
            (self.state.scan, self.state.scanned_at) = (scan.next_pass(), Some(started));
        } else {
            self.state.scan = Some(scan);
        }
        // Only the first copy is urgent.
        let pause = self.core.clock.monotonic().saturating_sub(started).min(self.target.every / 10);
        is_complete.map(|_| self.state.head.map_or(Next::Continue, |_| Next::Throttle(pause)))
    }

    fn needs_base(&self, head: &Point) -> bool {
        !self.state.has_base || is_base_due(head, self.target.base_every, self.core.clock.wall_ms())
    }

    /// The newest point, with the newest base, if the next point can extend its chain.
    async fn extensible_head(&mut self) -> Result<Option<Point>, OffsiteError> {
        let Some(mut head) = self.state.head else { return Ok(None) };
        // This notices an outage before any work, and a bucket that lets objects be overwritten.
        if self.target.repository.point(head.number).await? != head {
            return Err(OffsiteError::other("another store has replaced the newest recovery point"));
        }
        if let Some(joined) = self.state.base_upload.try_join_next() {
            let uploaded = joined.map_err(OffsiteError::other)?;
            self.state.has_base |= uploaded.is_ok();
            (self.state.uploaded_base, self.base_problem) = (uploaded.as_ref().ok().copied(), uploaded.err());
        }
        head.base =
            self.state.uploaded_base.filter(|base| base.point() > head.base.point()).unwrap_or(head.base);
        let is_extensible = match &self.core.backend {
            Backend::Raft(group) => {
                head.log_digest.is_some() && log_digest(group, head.log_index).await? == head.log_digest
            }
            Backend::Postgres(_) => !self.needs_base(&head),
        };
        Ok(is_extensible.then_some(head))
    }

    /// Publishes one point. Its metadata is fixed while garbage collection is held back, and before the epoch
    /// rises. Every copy that it needs is therefore in the bucket, or readable and queued under an earlier epoch.
    async fn publish(&mut self) -> Result<(), OffsiteError> {
        let (core, repository, number) =
            (self.core.clone(), self.target.repository.clone(), self.state.next_point);
        let group = if let Backend::Raft(group) = &core.backend { Some(group) } else { None };
        let head = self.extensible_head().await?;
        // This update and the next each raise the epoch.
        self.update(|row| row.held_below = row.epoch + 2).await?;
        let time_ms = core.clock.wall_ms();
        let can_add_base = group.is_some() && self.state.base_upload.is_empty();
        let mut captured = None;
        if head.is_none_or(|head| can_add_base && self.needs_base(&head)) {
            captured = Some(Captured::take(&core, &self.dir).await?);
        }
        let log_index = captured
            .as_ref()
            .map(Captured::log_index)
            .or(group.map(|group| group.applied_index()))
            .unwrap_or_default();
        self.update(|_| ()).await?;

        let (mut log, mut digest) = (repository.new_stream(number), None);
        if let Some(group) = group {
            digest = log_digest(group, log_index).await?;
            let first = head.map_or(log_index, |head| head.log_index) + 1;
            upload_log(group, first..log_index + 1, &repository, &mut log).await?;
        }
        let shipped = self.uploader().drain(self.state.drained_epoch).await?;
        self.state.drained_epoch = self.state.row.epoch;
        let base = match (head, captured.take_if(|_| head.is_none())) {
            (Some(head), _) => head.base,
            (None, captured) => {
                (self.state.base_upload, self.base_problem) = (JoinSet::new(), None);
                let captured = captured.ok_or_else(|| OffsiteError::other("a new chain has no base"))?;
                Base { rows: captured.upload(&repository, number).await?, time_ms, log_bytes: 0 }
            }
        };
        // An earlier attempt at this number may still arrive, and must be recognised.
        let id = self.state.id_seed.get_or_insert_with(|| core.random.u128()).wrapping_add(number.into());
        self.update(|row| (row.held_below, row.attempted) = (0, id)).await?;

        let claimed_until_ms =
            core.clock.wall_ms() + (self.target.every * OFFSITE_CLAIM_INTERVALS).as_millis() as u64;
        let previous = self.state.head;
        let point = match head.filter(|_| group.is_none()) {
            // PostgreSQL has no commands to ship, so between bases a point only renews the claim.
            Some(head) => Point { number, id, claimed_until_ms, log, log_digest: None, ..head },
            None => Point {
                number,
                id,
                timeline: previous.map_or(id, |previous| previous.timeline),
                timeline_start: previous.map_or(number, |previous| previous.timeline_start),
                chain: head.map_or(base.rows.id, |head| head.chain),
                incarnation: self.state.incarnation,
                time_ms,
                complete: if self.state.row.unreadable == 0 {
                    Some(number)
                } else {
                    previous.and_then(|previous| previous.complete)
                },
                claimed_until_ms,
                base,
                log,
                log_bytes: head.map_or(0, |head| head.log_bytes) + log.bytes,
                log_index,
                log_digest: digest,
                shipped,
            },
        };
        if !repository.publish(&point).await? {
            return Err(OffsiteError::other(format!(
                "another store has written point {number} to {repository:?}"
            )));
        }
        self.update(|row| record_published(row, &point)).await?;
        (self.state.head, self.state.next_point, self.foreign) =
            (Some(point), number.saturating_add(1), None);
        self.state.has_base |= head.is_none();
        // A base within a chain is uploaded beside the next points, so that it does not delay them.
        if let Some(captured) = captured {
            let log_bytes = point.log_bytes;
            self.state.base_upload.spawn(async move {
                Ok(Base { rows: captured.upload(&repository, number).await?, time_ms, log_bytes })
            });
        }
        Ok(())
    }
}
