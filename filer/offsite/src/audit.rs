//! Reads the metadata that the newest point needs, one object at a time, so that the caller can set the pace.

use std::collections::VecDeque;

use hay_common::offsite::ObjectId;

use crate::error::OffsiteError;
use crate::points::{Base, Point};
use crate::repository::Repository;
use crate::stream::Stream;

/// One pass over a base and the commands after it. It follows the newest point as that advances.
pub struct ChainAudit {
    base: Base,
    /// The number of the point that is being read. Damage affects it and all later ones.
    point: u32,
    /// Streams and the numbers of their parts.
    unread: VecDeque<(ObjectId, u32)>,
    has_reached_newest: bool,
}

impl ChainAudit {
    pub fn new(base: Base) -> Self {
        let mut audit =
            Self { base, point: base.point(), unread: VecDeque::new(), has_reached_newest: false };
        audit.queue(base.rows);
        audit
    }

    /// A pass must end when the newest point names another base, because pruning may then delete this one.
    pub fn base(&self) -> Base {
        self.base
    }

    /// The number of the first point that the last failure affects.
    pub fn point(&self) -> u32 {
        self.point
    }

    /// Reads the next object, and returns the size of its records. Returns `None` when the pass is complete. A call
    /// can be repeated after a failure.
    pub async fn read_next(
        &mut self,
        repository: &Repository,
        newest: &Point,
    ) -> Result<Option<usize>, OffsiteError> {
        if let Some(&(stream, part)) = self.unread.front() {
            self.point = stream.point;
            let records = repository.read_part(stream, part).await?;
            self.unread.pop_front();
            return Ok(Some(records.iter().map(|record| record.len()).sum()));
        }
        if self.has_reached_newest {
            return Ok(None);
        }
        if newest.has_commands() && self.point < newest.number {
            self.point += 1;
            match repository.point_in(newest.chain, self.point).await {
                Ok(point) => self.queue(point.log),
                Err(damage @ OffsiteError::Damaged { .. }) => return Err(damage),
                Err(other) => {
                    self.point -= 1;
                    return Err(other);
                }
            }
        } else {
            // Later points have these placements among their commands.
            self.queue(newest.shipped);
            self.has_reached_newest = true;
        }
        Ok(Some(0))
    }

    fn queue(&mut self, stream: Stream) {
        self.unread.extend((0..stream.parts).map(|part| (stream.id, part)));
    }
}
