//! Publishes one recovery point, in the steps that docs/design/recovery.md lists.
//!
//! The point's metadata is fixed while garbage collection is held back, and before the epoch rises. Every copy that it
//! needs is therefore in the bucket, or readable and queued under an earlier epoch.
//!
//! The command that gives a copy its needle also queues it under the current epoch, a counter that separates one
//! point's copies from the next one's. Each command of the shipper names its epoch, which fences a deposed leader.
//! The commands that record placements come after the point's log position, so a restore would not replay them. The
//! shipper therefore also uploads the placements as a list.
//!
//! A base is taken daily, by each new leader, and when the commands since the last one exceed both its size and 256
//! MiB.

use hay_consensus::Group;
use hay_offsite::{Base, OffsiteError, Point, Stream};
use tokio::task::JoinSet;

use super::capture::{Captured, log_digest, upload_log};
use super::claim::is_base_due;
use super::repair::Repair;
use super::session::Session;
use crate::limits::OFFSITE_CLAIM_INTERVALS;
use crate::server::backend::Backend;

/// The metadata of a point, once it is fixed.
struct Position {
    time_ms: u64,
    log_index: u64,
    /// All rows, if a base is taken.
    captured: Option<Captured>,
}

/// What a point adds to the bucket, apart from contents and a base.
struct Uploads {
    log: Stream,
    log_digest: Option<[u8; 32]>,
    shipped: Stream,
}

impl Session {
    /// A requested point must hold the latest writes even on PostgreSQL, where that takes a base.
    pub async fn publish(&mut self, is_requested: bool) -> Result<(), OffsiteError> {
        let repository = self.target.repository.clone();
        let number = self.state.next_point;
        let ends_repair = self.state.repair.as_ref().is_some_and(Repair::needs_chain);
        let predecessor = self.extensible_head(is_requested).await?.filter(|_| !ends_repair);
        let mut position = self.fix_position(predecessor.as_ref()).await?;
        let uploads = self.upload_changes(predecessor.as_ref(), position.log_index).await?;
        let base = match predecessor {
            Some(predecessor) => predecessor.base,
            None => self.upload_first_base(&mut position).await?,
        };
        // An earlier attempt at this number may still arrive, and must be recognised.
        let id_seed = *self.state.id_seed.get_or_insert_with(|| self.core.random.u128());
        let id = id_seed.wrapping_add(number.into());
        self.update(|row| {
            row.held_below = 0;
            row.attempted = id;
        })
        .await?;

        let point = self.describe_point(id, predecessor, base, &position, &uploads);
        if !repository.publish(&point).await? {
            return Err(OffsiteError::other(format!(
                "another store has written point {number} to {repository:?}"
            )));
        }
        self.record_head(point).await?;
        self.state.has_base |= predecessor.is_none();
        if ends_repair {
            tracing::info!(point = number, "off-site copy repaired");
            self.state.repair = None;
        }
        // A base within a chain is uploaded beside the next points, so that it does not delay them.
        if let Some(captured) = position.captured {
            self.state.base_upload.spawn(async move {
                let rows = captured.upload(&repository, number).await?;
                Ok(Base { rows, time_ms: point.time_ms, log_bytes: point.log_bytes })
            });
        }
        Ok(())
    }

    fn group(&self) -> Option<&Group> {
        match &self.core.backend {
            Backend::Raft(group) => Some(group),
            Backend::Postgres(_) => None,
        }
    }

    fn needs_base(&self, head: &Point) -> bool {
        !self.state.has_base || is_base_due(head, self.target.base_every, self.core.clock.wall_ms())
    }

    /// The newest point, with the newest base, if the next point can extend its chain.
    async fn extensible_head(&mut self, is_requested: bool) -> Result<Option<Point>, OffsiteError> {
        let Some(mut head) = self.state.head else { return Ok(None) };
        // This notices an outage before any work, and a bucket that lets objects be overwritten.
        if self.target.repository.point(head.number).await? != head {
            return Err(OffsiteError::other("another store has replaced the newest recovery point"));
        }
        if let Some(joined) = self.state.base_upload.try_join_next() {
            let uploaded = joined.map_err(OffsiteError::other)?;
            self.state.has_base |= uploaded.is_ok();
            self.state.uploaded_base = uploaded.as_ref().ok().copied();
            self.base_problem = uploaded.err();
        }
        if let Some(base) = self.state.uploaded_base.filter(|base| base.point() > head.base.point()) {
            head.base = base;
        }
        let is_extensible = match self.group() {
            // The log must still have the entry at which the head ends.
            Some(group) => {
                head.log_digest.is_some() && log_digest(group, head.log_index).await? == head.log_digest
            }
            None => !is_requested && !self.needs_base(&head),
        };
        Ok(is_extensible.then_some(head))
    }

    async fn fix_position(&mut self, predecessor: Option<&Point>) -> Result<Position, OffsiteError> {
        // This update and the next each raise the epoch.
        self.update(|row| row.held_below = row.epoch + 2).await?;
        let time_ms = self.core.clock.wall_ms();
        let can_add_base = self.group().is_some() && self.state.base_upload.is_empty();
        let mut captured = None;
        if predecessor.is_none_or(|predecessor| can_add_base && self.needs_base(predecessor)) {
            captured = Some(Captured::take(&self.core, &self.settings.dir).await?);
        }
        let log_index = match &captured {
            Some(captured) => captured.log_index(),
            None => self.group().map_or(0, Group::applied_index),
        };
        self.update(|_| ()).await?;
        Ok(Position { time_ms, log_index, captured })
    }

    /// Uploads the commands since `predecessor`, and the queued contents.
    async fn upload_changes(
        &mut self,
        predecessor: Option<&Point>,
        log_index: u64,
    ) -> Result<Uploads, OffsiteError> {
        let repository = &self.target.repository;
        let mut log = repository.new_stream(self.state.next_point);
        let mut digest = None;
        if let Some(group) = self.group() {
            digest = log_digest(group, log_index).await?;
            let first = predecessor.map_or(log_index, |predecessor| predecessor.log_index) + 1;
            upload_log(group, first..log_index + 1, repository, &mut log).await?;
        }
        let shipped = self.uploader().drain(self.state.drained_epoch).await?;
        self.state.drained_epoch = self.state.row.epoch;
        Ok(Uploads { log, log_digest: digest, shipped })
    }

    /// Uploads the base with which a chain starts. A base of the previous chain is of no use any more.
    async fn upload_first_base(&mut self, position: &mut Position) -> Result<Base, OffsiteError> {
        self.state.base_upload = JoinSet::new();
        self.base_problem = None;
        let captured =
            position.captured.take().ok_or_else(|| OffsiteError::other("a new chain has no base"))?;
        let rows = captured.upload(&self.target.repository, self.state.next_point).await?;
        Ok(Base { rows, time_ms: position.time_ms, log_bytes: 0 })
    }

    /// `predecessor` is the previous point of the chain. That of the timeline is the session's head.
    fn describe_point(
        &self,
        id: u128,
        predecessor: Option<Point>,
        base: Base,
        position: &Position,
        uploads: &Uploads,
    ) -> Point {
        let number = self.state.next_point;
        let claim_time = self.target.every * OFFSITE_CLAIM_INTERVALS;
        let claimed_until_ms = self.core.clock.wall_ms() + claim_time.as_millis() as u64;
        if let Some(predecessor) = predecessor.filter(|_| self.group().is_none()) {
            // PostgreSQL has no commands to ship, so between bases a point only renews the claim.
            return Point { number, id, claimed_until_ms, log: uploads.log, log_digest: None, ..predecessor };
        }
        let head = self.state.head;
        let is_complete = self.state.row.unreadable == 0;
        Point {
            number,
            id,
            timeline: head.map_or(id, |head| head.timeline),
            timeline_start: head.map_or(number, |head| head.timeline_start),
            chain: predecessor.map_or(base.rows.id, |predecessor| predecessor.chain),
            incarnation: self.state.incarnation,
            time_ms: position.time_ms,
            complete: if is_complete { Some(number) } else { head.and_then(|head| head.complete) },
            claimed_until_ms,
            base,
            log: uploads.log,
            log_bytes: predecessor.map_or(0, |predecessor| predecessor.log_bytes) + uploads.log.bytes,
            log_index: position.log_index,
            log_digest: uploads.log_digest,
            shipped: uploads.shipped,
        }
    }
}
