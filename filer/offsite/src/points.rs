//! Writes and reads recovery points.

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use hay_common::offsite::ObjectId;
use serde::{Deserialize, Serialize};

use crate::error::OffsiteError;
use crate::limits::{POINT_BYTES_MAX, READ_AHEAD_MAX};
use crate::repository::Repository;
use crate::stream::Stream;

/// A point's object is written last, so everything that it names is complete.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Point {
    pub number: u32,
    /// Random. The store's metadata records it before the upload.
    pub id: u128,
    /// The id and number of the timeline's first point.
    pub timeline: u128,
    pub timeline_start: u32,
    /// The id of the chain's first base.
    pub chain: ObjectId,
    /// Changes whenever the store's metadata is restored or recovered.
    pub incarnation: u128,
    /// The point has every write that was acknowledged before this time.
    pub time_ms: u64,
    /// The number of the timeline's newest point for which the store could read every content.
    pub complete: Option<u32>,
    /// Until this time, the writer counts as alive.
    pub claimed_until_ms: u64,
    /// The chain's newest complete base.
    pub base: Base,
    /// The commands since the previous point.
    pub log: Stream,
    /// The bytes of all commands in the chain.
    pub log_bytes: u64,
    /// The last entry of the Raft log that the point includes, and the SHA-256 of its commands if it has any.
    pub log_index: u64,
    pub log_digest: Option<[u8; 32]>,
    /// The uploads of the copies that are still queued in the point's metadata.
    pub shipped: Stream,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Base {
    /// Keys and values in turn.
    pub rows: Stream,
    /// As in the point whose metadata this is.
    pub time_ms: u64,
    pub log_bytes: u64,
}

impl Base {
    /// The number of the point whose metadata this is.
    pub fn point(&self) -> u32 {
        self.rows.id.point
    }
}

impl Point {
    /// Whether the point's metadata needs commands besides its base. On PostgreSQL it never does.
    pub(crate) fn has_commands(&self) -> bool {
        self.log_bytes > 0
    }
}

/// A position in the commands of a chain: the next part to read, and the number of the point that it belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogPosition {
    pub point: u32,
    pub part: u32,
}

impl LogPosition {
    pub fn start_of(point: u32) -> Self {
        Self { point, part: 0 }
    }
}

pub(crate) fn point_name(number: u32) -> String {
    format!("points/{number:010}")
}

impl Repository {
    /// Returns false if another point has the number.
    pub async fn publish(&self, point: &Point) -> Result<bool, OffsiteError> {
        let plain = postcard::to_vec(point).map_err(OffsiteError::other)?;
        let is_new = self.put(point_name(point.number), plain).await?;
        // An earlier attempt at this very upload may have succeeded.
        Ok(is_new || self.point(point.number).await? == *point)
    }

    pub async fn point(&self, number: u32) -> Result<Point, OffsiteError> {
        let plain = self.get(point_name(number), POINT_BYTES_MAX).await?;
        postcard::from_bytes(&plain).map_err(|_| OffsiteError::altered(&point_name(number)))
    }

    /// Reads a point that must belong to `chain`.
    pub(crate) async fn point_in(&self, chain: ObjectId, number: u32) -> Result<Point, OffsiteError> {
        let point = self.point(number).await?;
        if point.chain != chain {
            return Err(OffsiteError::Damaged {
                name: point_name(number),
                cause: "belongs to another store",
            });
        }
        Ok(point)
    }

    /// Passes the commands from `start` up to `target` to `visit`, one part at a time. `visit` also gets the position
    /// after that part.
    pub async fn read_log(
        &self,
        start: LogPosition,
        target: &Point,
        mut visit: impl FnMut(LogPosition, Vec<Bytes>) -> Result<(), OffsiteError>,
    ) -> Result<(), OffsiteError> {
        if !target.has_commands() {
            return Ok(());
        }
        let unread_parts = async |number: u32| {
            let log = self.point_in(target.chain, number).await?.log;
            let first = if number == start.point { start.part } else { 0 };
            let parts = (first..log.parts).map(move |part| Ok::<_, OffsiteError>((log.id, part)));
            Ok::<_, OffsiteError>(stream::iter(parts))
        };
        let numbers = stream::iter(start.point..=target.number);
        let parts = numbers.map(unread_parts).buffered(READ_AHEAD_MAX).try_flatten();
        let reads = parts.map_ok(|(log, part)| async move {
            let commands = self.read_part(log, part).await?;
            Ok((LogPosition { point: log.point, part: part + 1 }, commands))
        });
        reads
            .try_buffered(READ_AHEAD_MAX)
            .try_for_each(|(next, commands)| std::future::ready(visit(next, commands)))
            .await
    }
}
