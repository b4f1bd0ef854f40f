//! The shipper's work during one leadership. It claims the prefix, and then alternates between points, scans and audits.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use hay_cluster_client::MasterClient;
use hay_common::date::rfc3339;
use hay_common::model::Durability;
use hay_jobs::{Next, Progress};
use hay_namespace::command::offsite::OffsiteOp;
use hay_namespace::offsite::shipper_row;
use hay_namespace::schema::offsite::{PublishedPoint, ShipperRow};
use hay_offsite::{Base, OffsiteError, Point};
use tokio::task::JoinSet;

use super::audit::Audit;
use super::claim::{Claim, Claimant};
use super::original::{self, Activity, Silence, writer_interval};
use super::repair::Repair;
use super::scan::Scan;
use super::upload::Uploader;
use super::{incarnation, propose, query, replica_count};
use crate::limits::{OFFSITE_RESCAN_INTERVALS, OFFSITE_SCAN_INTERVAL};
use crate::server::config::OffsiteTarget;
use crate::server::core::Core;
use crate::server::state::offsite::{LastSign, NewestPoint, Report};
use crate::server::volumes::clients::ReadReplicas;
use crate::store::Effort;

/// Stores `row` under the next epoch, and returns it.
pub(super) async fn advance(core: &Core, row: ShipperRow) -> Result<ShipperRow, OffsiteError> {
    let row = ShipperRow { epoch: row.epoch + 1, ..row };
    propose(core, OffsiteOp::Advance(Box::new(row.clone()))).await?;
    Ok(row)
}

/// Forgets the points in the previous bucket. The newest one's id stays, by which the store recognises that bucket if
/// shipping to it resumes, or if it has only moved.
pub(super) fn retargeted(row: &ShipperRow, url: Option<String>) -> ShipperRow {
    let attempted = row.published.map_or(row.attempted, |point| point.id);
    ShipperRow { url, held_below: 0, attempted, published: None, ..row.clone() }
}

/// Records how far this store has written, when `attempted` is the only sign of it and the next attempt will overwrite
/// that. The point's id is left out, so that its timeline is never continued.
pub(super) fn with_ended_timeline(row: &ShipperRow, own: &Point) -> ShipperRow {
    let Point { number, time_ms, log_index, timeline, .. } = *own;
    ShipperRow {
        timeline,
        attempted: 0,
        published: Some(PublishedPoint { id: 0, number, time_ms, log_index }),
        ..row.clone()
    }
}

/// The filer's settings that shipping depends on.
#[derive(Clone)]
pub(super) struct Settings {
    pub dir: PathBuf,
    pub durability: Durability,
}

pub(super) struct Session {
    pub core: Arc<Core>,
    masters: MasterClient,
    replicas: Arc<dyn ReadReplicas>,
    pub target: OffsiteTarget,
    pub settings: Settings,
    /// Why the last base in the background failed.
    pub base_problem: Option<OffsiteError>,
    /// See [`Report::served_request`].
    pub served_request: u64,
    /// See [`Claimant::first_foreign`].
    pub first_foreign: Option<u128>,
    /// Whether the last claim found that the metadata's newest point is not the bucket's.
    is_point_disowned: bool,
    /// Whether the last claim found the points of another history, and this one has published none.
    pub has_conflict: bool,
    /// What the last claim saw, if it had to wait for the prefix to stay silent.
    silence: Option<Silence>,
    audit: Audit,
    pub state: State,
}

/// What is valid only while no other filer has shipped. Times are on the monotonic clock.
#[derive(Default)]
pub(super) struct State {
    pub row: ShipperRow,
    pub incarnation: u128,
    /// False after a failure, whose outcome may be unknown.
    is_claimed: bool,
    /// The timeline's newest point.
    pub head: Option<Point>,
    pub next_point: u32,
    /// Random. A point's id is this plus its number, so a retry uses the same id.
    pub id_seed: Option<u128>,
    point_due: Duration,
    /// The shipping queue is empty below this epoch.
    pub drained_epoch: u64,
    scan: Option<Scan>,
    scanned_at: Option<Duration>,
    /// Whether a scan has followed the timeline's first point. Before that point, pruning may delete its objects.
    is_scan_confirmed: bool,
    pub repair: Option<Repair>,
    /// Each leader starts with a base, which bounds what its audit must read.
    pub has_base: bool,
    /// At most one upload of a base, which is aborted when this is dropped.
    pub base_upload: JoinSet<Result<Base, OffsiteError>>,
    pub uploaded_base: Option<Base>,
}

impl Session {
    pub fn new(
        core: Arc<Core>,
        masters: MasterClient,
        replicas: Arc<dyn ReadReplicas>,
        target: OffsiteTarget,
        settings: Settings,
    ) -> Self {
        Self {
            audit: Audit::new(core.random.as_ref()),
            served_request: 0,
            core,
            masters,
            replicas,
            target,
            settings,
            base_problem: None,
            first_foreign: None,
            is_point_disowned: false,
            has_conflict: false,
            silence: None,
            state: State::default(),
        }
    }

    pub fn report(&self) -> Report {
        let repair = self.state.repair.as_ref();
        let background_problem = self.base_problem.as_ref().or(self.audit.problem());
        Report {
            is_shipping: true,
            has_failed: false,
            problem: repair.map(Repair::describe).or(background_problem.map(ToString::to_string)),
            newest_point: match repair {
                _ if self.is_point_disowned && self.state.head.is_none() => NewestPoint::None,
                Some(repair) => repair.newest_point(),
                None if self.audit.is_stuck() => NewestPoint::None,
                None => NewestPoint::Published,
            },
            served_request: self.served_request,
        }
    }

    pub async fn step(&mut self, progress: &Progress) -> Result<Next, OffsiteError> {
        if !std::mem::take(&mut self.state.is_claimed) && self.claim().await? {
            // The status must stop naming the lost points before the long work begins.
            return Ok(Next::Continue);
        }
        let published = self.publish_if_due(progress).await;
        self.find_earlier_point().await;
        published?;
        let scanned = if self.is_scan_due() {
            self.scan(progress).await
        } else {
            Ok(Next::Idle(self.state.point_due.saturating_sub(self.now())))
        };
        // An unreadable object can fail every scan, and only the audit makes the status report it.
        let has_more_work = self.audit(progress).await;
        let next = scanned?;
        self.state.is_claimed = true;
        let can_audit = self.state.head.is_some() && self.state.repair.is_none();
        Ok(match (next, self.audit.early_step(&self.target).filter(|_| can_audit)) {
            _ if has_more_work => Next::Continue,
            (Next::Idle(pause), Some(due)) => Next::Idle(pause.min(due.saturating_sub(self.now()))),
            _ => next,
        })
    }

    fn now(&self) -> Duration {
        self.core.clock.monotonic()
    }

    /// Changes the shipper's row. Success shows that no other filer has changed it since this one did.
    pub async fn update(&mut self, change: impl FnOnce(&mut ShipperRow)) -> Result<(), OffsiteError> {
        // Recording an upload counts its unreadable copies.
        let unreadable = query(&self.core, Effort::Small, shipper_row).await?.unreadable;
        let mut row = ShipperRow { unreadable, ..self.state.row.clone() };
        change(&mut row);
        self.state.row = advance(&self.core, row).await?;
        Ok(())
    }

    /// Makes a point that is in the bucket the timeline's newest.
    pub async fn record_head(&mut self, point: Point) -> Result<(), OffsiteError> {
        let Point { id, number, time_ms, log_index, timeline, .. } = point;
        let published = Some(PublishedPoint { id, number, time_ms, log_index });
        self.update(|row| *row = ShipperRow { timeline, published, ..row.clone() }).await?;
        self.state.head = Some(point);
        self.state.next_point = number.saturating_add(1);
        self.first_foreign = None;
        self.note_sign();
        Ok(())
    }

    fn note_sign(&self) {
        let sign = LastSign { next_point: self.state.next_point, at: self.now() };
        *self.core.offsite.last_sign.lock() = Some(sign);
    }

    /// Fails while this store may be a copy of one that still writes to the prefix.
    async fn rule_out_original(
        &mut self,
        previous: Option<Silence>,
        newest: Option<&Point>,
        last_point: u32,
    ) -> Result<(), OffsiteError> {
        // A restored store has waited for the previous writer already.
        let is_restored = newest.is_some_and(|point| point.incarnation != self.state.incarnation);
        if !is_restored && !self.core.offsite.is_original.load(Ordering::SeqCst) {
            let repository = &self.target.repository;
            let activity =
                Activity { last_point, later_parts: repository.count_parts_after(last_point).await? };
            let is_unused = activity == Activity { last_point: 0, later_parts: 0 };
            let interval = writer_interval(self.target.every, newest);
            let silence = Silence::observe(previous, activity, interval, self.now());
            if !is_unused && self.now() < silence.conclusive_at {
                self.silence = Some(silence);
                return Err(OffsiteError::other(format!(
                    "this store was moved or copied, or its machine has restarted. It ships once no other store has \
                     written to {repository:?} for up to a minute; if it is a copy, set offsite.url to an empty prefix"
                )));
            }
        }
        original::confirm(&self.core, &self.settings.dir).await;
        Ok(())
    }

    /// Loads the shipper's row, and fences the commands of earlier attempts and leaders.
    async fn fence(&mut self) -> Result<(), OffsiteError> {
        let row = query(&self.core, Effort::Small, shipper_row).await?;
        if row.epoch != self.state.row.epoch {
            self.state = State { repair: self.state.repair.take(), ..State::default() };
        }
        let url = Some(self.target.repository.config.url.clone());
        self.state.incarnation = incarnation(&self.core).await?;
        if let Some(previous) = row.url.as_ref().filter(|_| row.url != url) {
            tracing::warn!(previous, url, "off-site copy moved, because offsite.url has changed");
        }
        self.state.row = if row.url == url { row } else { retargeted(&row, url) };
        self.update(|row| row.held_below = 0).await
    }

    /// Compares the metadata with the bucket's newest point. Returns whether that has revealed new damage.
    async fn claim(&mut self) -> Result<bool, OffsiteError> {
        self.has_conflict = false;
        // A failure ends the silence, because a writer could not have reached the bucket either.
        let silence = self.silence.take();
        *self.core.offsite.last_sign.lock() = None;
        // The fence comes first, because it resumes the garbage collection that an unfinished point has held back.
        self.fence().await?;
        self.target.repository.check_writable()?;
        let repository = self.target.repository.clone();
        let published = self.state.row.published.map_or(0, |point| point.number);
        if published > 0 {
            repository.expect_objects();
        }
        let mut catalog = repository.catalog(published).await?;
        let mut newest = catalog.claimant().await?;
        if published > 0 && newest.is_none() {
            catalog = repository.catalog(0).await?;
            newest = catalog.claimant().await?;
        }
        let claimant = Claimant {
            row: &self.state.row,
            incarnation: self.state.incarnation,
            may_forget_attempt: self.settings.durability == Durability::Async,
            first_foreign: self.first_foreign,
        };
        let claim = claimant.decide(newest.as_ref(), catalog.last(), self.core.clock.wall_ms());
        self.has_conflict = claim == Claim::Conflict && published == 0;
        if matches!(claim, Claim::Continue | Claim::NewTimeline | Claim::Damaged) {
            self.rule_out_original(silence, newest.as_ref(), catalog.last()).await?;
        }
        // The numbers of lost points are not used again, because objects and placements may still carry them.
        let next_point = catalog.last().max(published).checked_add(1).ok_or_else(|| {
            OffsiteError::other(format!("{repository:?} has no point numbers left; use an empty prefix"))
        })?;
        let mut is_new_damage = false;
        match newest.filter(|_| claim == Claim::Continue) {
            Some(head) => self.record_head(head).await?,
            None => {
                self.leave_timeline(next_point);
                self.refuse_unless_free(claim, newest)?;
                if let Some(own) =
                    newest.filter(|point| published == 0 && point.id == self.state.row.attempted)
                {
                    self.update(|row| *row = with_ended_timeline(row, &own)).await?;
                }
                is_new_damage = claim == Claim::Damaged && self.state.repair.is_none();
            }
        }
        if is_new_damage {
            self.begin_repair(Repair::of_lost_points());
        } else {
            // A bucket that refuses uploads must not cost a snapshot or an export at every attempt.
            repository.probe(self.state.next_point).await?;
        }
        self.note_sign();
        Ok(is_new_damage)
    }

    /// Makes the next point start a timeline, after a scan.
    fn leave_timeline(&mut self, next_point: u32) {
        if self.state.head.is_some() {
            let row = self.state.row.clone();
            let repair = self.state.repair.take();
            self.state = State { row, repair, incarnation: self.state.incarnation, ..State::default() };
        }
        self.state.next_point = next_point;
        self.is_point_disowned = true;
    }

    fn refuse_unless_free(&mut self, claim: Claim, newest: Option<Point>) -> Result<(), OffsiteError> {
        if claim != Claim::Damaged {
            self.first_foreign = self.first_foreign.or(newest.map(|point| point.id));
        }
        let bucket = &self.target.repository;
        let up_to = newest.map_or(String::new(), |point| format!(", up to {}", rfc3339(point.time_ms)));
        Err(OffsiteError::other(match claim {
            Claim::Continue | Claim::NewTimeline | Claim::Damaged => return Ok(()),
            Claim::Wait => format!(
                "the store that last wrote to {bucket:?} may still be running; this one takes over at {} unless that \
                 one writes again",
                rfc3339(newest.map_or(0, |point| point.claimed_until_ms))
            ),
            Claim::Outdated => format!(
                "this metadata is an old copy of the store that has written to {bucket:?}{up_to}. If this store has \
                 the data that you want, set offsite.url to an empty prefix. Otherwise stop it, and start the current \
                 store or run `hay offsite restore --take-over`"
            ),
            Claim::Conflict => format!(
                "another store with this cluster key, or an earlier history of this one, has written to \
                 {bucket:?}{up_to}; set offsite.url to an empty prefix. Only a store that was restored with \
                 --take-over continues a prefix"
            ),
        }))
    }

    async fn publish_if_due(&mut self, progress: &Progress) -> Result<(), OffsiteError> {
        let started = self.now();
        let request = self.core.offsite.requests.points();
        let is_requested = request > self.served_request;
        let ends_repair = self.state.repair.as_ref().is_some_and(Repair::needs_chain);
        // A timeline's first point must wait until the existing contents are in the bucket.
        let is_possible = self.state.head.is_some() || self.state.scanned_at.is_some();
        if !is_possible || !(is_requested || ends_repair || started >= self.state.point_due) {
            return Ok(());
        }
        progress.set_detail(format!("shipping point {}", self.state.next_point));
        replica_count::record(&self.core, &self.masters).await?;
        let published = self.publish(is_requested).await;
        if published.is_err() && self.state.row.held_below > 0 {
            // Garbage collection continues during an outage. If this fails, the next claim repeats it.
            drop(self.update(|row| row.held_below = 0).await);
        }
        published?;
        self.served_request = request;
        // Even if points are slow, a scan gets a share of the time.
        let scan_time = if self.is_scan_due() { self.target.every / 4 } else { Duration::ZERO };
        self.state.point_due = (started + self.target.every).max(self.now() + scan_time);
        Ok(())
    }

    pub fn uploader(&self) -> Uploader<'_> {
        Uploader {
            core: &self.core,
            replicas: &*self.replicas,
            repository: &self.target.repository,
            epoch: self.state.row.epoch,
            point: self.state.next_point,
        }
    }

    fn is_scan_due(&self) -> bool {
        let state = &self.state;
        let is_urgent = state.row.unreadable > 0 || !state.is_scan_confirmed;
        let interval =
            if is_urgent { self.target.every * OFFSITE_RESCAN_INTERVALS } else { OFFSITE_SCAN_INTERVAL };
        state.scan.is_some() || state.scanned_at.is_none_or(|at| self.now() >= at + interval)
    }

    async fn begin_scan(&self) -> Result<Scan, OffsiteError> {
        // Before a timeline's first point, placements may name the objects of another bucket.
        let unlisted_from = self.state.head.is_some().then_some(self.state.next_point);
        let damaged = self.state.repair.as_ref().map(Repair::damaged_objects).unwrap_or_default();
        let listing = self.target.repository.list_data().await?;
        Ok(Scan::new(listing, unlisted_from, damaged, self.state.row.unreadable))
    }

    async fn scan(&mut self, progress: &Progress) -> Result<Next, OffsiteError> {
        // A scan compares only sizes, so a change of leader would lose the knowledge of altered contents.
        if let Some(repair) = &self.state.repair {
            self.uploader().ship(&repair.altered_copies).await?;
        }
        if let Some(repair) = &mut self.state.repair {
            repair.altered_copies.clear();
        }
        let mut scan = match self.state.scan.take() {
            Some(scan) => scan,
            None => self.begin_scan().await?,
        };
        progress.set_detail(scan.describe());
        let started = self.now();
        let is_complete = scan.step(&self.uploader()).await;
        if let Some((object, cause)) = scan.take_new_damage().filter(|_| self.state.head.is_some()) {
            self.begin_repair(Repair::of_missing_object(object, cause));
        }
        if is_complete == Ok(true) {
            self.update(|row| row.unreadable = scan.recount(row.unreadable)).await?;
            self.state.is_scan_confirmed |= self.state.head.is_some() && !scan.is_repacking;
            self.state.scanned_at = Some(started);
            self.state.scan = scan.next_pass();
            if let Some(repair) = &mut self.state.repair {
                repair.finish_scan();
            }
        } else {
            self.state.scan = Some(scan);
        }
        is_complete?;
        if self.state.head.is_none() || self.state.repair.is_some() {
            return Ok(Next::Continue);
        }
        // Other scans are not urgent.
        Ok(Next::Throttle(self.now().saturating_sub(started).min(self.target.every / 10)))
    }

    /// Returns whether more work is ready.
    async fn audit(&mut self, progress: &Progress) -> bool {
        let Some(head) = self.state.head.filter(|_| self.state.repair.is_none()) else { return false };
        if self.core.offsite.requests.take_audit_request() {
            self.audit.begin_full();
        }
        let Some(repair) = self.audit.step(&self.core, &self.target, &head, progress).await else {
            return self.audit.is_full();
        };
        if repair.needs_scan() {
            // The status is degraded already, and the frequent scans look for missing objects.
            if repair.altered_copies.is_empty() && self.state.row.unreadable > 0 {
                return self.audit.is_full();
            }
            // A scan in progress has an older listing, and may have passed the damaged contents.
            self.state.scan = None;
            self.state.scanned_at = None;
        }
        self.begin_repair(repair);
        true
    }

    fn begin_repair(&mut self, repair: Repair) {
        match &mut self.state.repair {
            Some(current) => current.extend(&repair),
            None => {
                tracing::warn!(reason = repair.describe(), "off-site copy damaged");
                metrics::counter!("hay_filer_offsite_repairs_total").increment(1);
                self.state.repair = Some(repair);
            }
        }
    }

    /// Most repairs end with the next point, so this search, which reads much, waits until one has been tried.
    async fn find_earlier_point(&mut self) {
        if let (Some(repair), Some(head)) = (&mut self.state.repair, &self.state.head) {
            repair.find_earlier_point(&self.target.repository, head).await;
        }
    }
}
