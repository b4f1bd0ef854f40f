//! Publishes recovery points, and finds the one to restore.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use hay_common::date::rfc3339;
use hay_common::offsite::ObjectId;
use serde::{Deserialize, Serialize};

use crate::error::{OffsiteError, if_intact};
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

pub(crate) fn point_name(number: u32) -> String {
    format!("points/{number:010}")
}

impl Repository {
    /// Returns false if the number is taken.
    pub async fn publish(&self, point: &Point) -> Result<bool, OffsiteError> {
        let plain = postcard::to_extend(point, Vec::new()).map_err(OffsiteError::other)?;
        Ok(self.put(point_name(point.number), plain).await? || self.point(point.number).await? == *point)
    }

    pub async fn point(&self, number: u32) -> Result<Point, OffsiteError> {
        let plain = self.get(point_name(number), POINT_BYTES_MAX).await?;
        postcard::from_bytes(&plain).map_err(|_| OffsiteError::altered(&point_name(number)))
    }

    /// Lists the points from the number `first` on.
    ///
    /// # Errors
    /// Also fails if there are none, and the prefix belongs to another cluster.
    pub async fn catalog(&self, first: u32) -> Result<Catalog<'_>, OffsiteError> {
        let after = first.checked_sub(1).map(|last| format!("{last:010}")).unwrap_or_default();
        let listed = self.bucket.list_after("points", &after).await?;
        let written: BTreeMap<_, _> = listed
            .iter()
            .filter_map(|object| Some((object.name.parse().ok()?, object.modified_ms)))
            .collect();
        if written.is_empty()
            && let Some(other) = self.bucket.other_cluster().await?
        {
            return Err(OffsiteError::other(format!(
                "{self:?} holds objects of cluster {other}, and no recovery point of cluster {}; use that \
                 cluster's key, or another prefix",
                self.key.cluster
            )));
        }
        Ok(Catalog { repository: self, written })
    }

    /// Passes the commands up to `target` to `visit`, one part at a time. `start` is the number of a point and
    /// that of a part of its log. `visit` also gets the position from which a later call would continue.
    pub async fn read_log(
        &self,
        start: (u32, u32),
        target: &Point,
        mut visit: impl FnMut((u32, u32), Vec<Bytes>) -> Result<(), OffsiteError>,
    ) -> Result<(), OffsiteError> {
        let parts_of = async |number: u32| {
            let Point { log, chain, .. } = self.point(number).await?;
            if chain != target.chain {
                return Err(OffsiteError::Damaged {
                    name: point_name(number),
                    cause: "belongs to another store",
                });
            }
            let unread = (0..log.parts).filter(move |part| (number, *part) >= start);
            Ok(stream::iter(unread.map(move |part| Ok::<_, OffsiteError>((log.id, part)))))
        };
        let parts =
            stream::iter(start.0..=target.number).map(parts_of).buffered(READ_AHEAD_MAX).try_flatten();
        let reads = parts.map_ok(|(log, part)| async move {
            Ok(((log.point, part + 1), self.read_part(log, part).await?))
        });
        reads
            .try_buffered(READ_AHEAD_MAX)
            .try_for_each(|(next, commands)| std::future::ready(visit(next, commands)))
            .await
    }
}

/// The points that the bucket lists.
pub struct Catalog<'r> {
    pub repository: &'r Repository,
    /// When each was written, by the bucket's clock.
    pub(crate) written: BTreeMap<u32, u64>,
}

impl Catalog<'_> {
    /// The lowest number. Pruning has removed all before it.
    pub fn first(&self) -> u32 {
        self.written.keys().next().copied().unwrap_or_default()
    }

    /// The highest number, or 0 if there are no points.
    pub fn last(&self) -> u32 {
        self.written.keys().next_back().copied().unwrap_or_default()
    }

    /// The newest point up to this number whose own object is intact.
    pub async fn readable(&self, last: u32) -> Result<Option<Point>, OffsiteError> {
        for (number, _) in self.written.range(..=last).rev() {
            if let Some(point) = if_intact(self.repository.point(*number).await)? {
                return Ok(Some(point));
            }
        }
        Ok(None)
    }

    /// The newest readable point, with its claim extended over any later ones. Their writer may have a newer key.
    pub async fn claimant(&self) -> Result<Option<Point>, OffsiteError> {
        let written = |number| self.written.get(&number).copied().unwrap_or_default();
        Ok(self.readable(u32::MAX).await?.map(|point| {
            let later_ms = written(self.last()).saturating_sub(written(point.number));
            Point { claimed_until_ms: point.claimed_until_ms.saturating_add(later_ms), ..point }
        }))
    }

    /// The first number for whose point `is_early` is false, by binary search.
    async fn partition(&self, is_early: impl Fn(&Point) -> bool) -> Result<u32, OffsiteError> {
        let (mut low, mut high) = (self.first(), self.last().saturating_add(1));
        while low < high {
            let middle = low.midpoint(high);
            if self.readable(middle).await?.as_ref().is_none_or(&is_early) {
                low = middle + 1
            } else {
                high = middle
            }
        }
        Ok(low)
    }

    /// The oldest point whose base has not been pruned. Those before it remain only for their commands.
    pub async fn oldest(&self) -> Result<Option<Point>, OffsiteError> {
        self.readable(self.partition(|point| point.base.point() < self.first()).await?).await
    }

    /// The newest point, or the newest that is not after `at_ms`.
    pub async fn find(&self, at_ms: Option<u64>) -> Result<Point, OffsiteError> {
        if self.written.is_empty() {
            let text = format!(
                "{:?} holds no recovery point; check the URL, or wait until the first copy is complete",
                self.repository
            );
            return Err(OffsiteError::other(text));
        }
        let (Some(at_ms), Some(newest)) = (at_ms, self.readable(u32::MAX).await?) else {
            return self.repository.point(self.last()).await;
        };
        let oldest = self.oldest().await?.unwrap_or(newest);
        let found =
            self.readable(self.partition(|point| point.time_ms <= at_ms).await?.saturating_sub(1)).await?;
        found.filter(|point| point.number >= oldest.number && point.time_ms <= at_ms).ok_or_else(|| {
            let [at, oldest, newest] = [at_ms, oldest.time_ms, newest.time_ms].map(rfc3339);
            OffsiteError::other(format!(
                "{at} is before the oldest recovery point; choose a time from {oldest} to {newest}"
            ))
        })
    }

    /// The newest point up to this number whose metadata is all intact. It reads that metadata.
    pub async fn restorable(&self, mut last: u32) -> Result<Option<Point>, OffsiteError> {
        let repository = self.repository;
        // For each base, the first point that cannot be reached from it.
        let mut ends = BTreeMap::new();
        while let Some(point) = self.readable(last).await?.filter(|point| point.number > 0) {
            let end = match ends.get(&point.base.point()) {
                Some(end) => *end,
                None => self.first_unreachable(&point).await?,
            };
            if point.number < end && repository.is_intact(point.shipped).await? {
                return Ok(Some(point));
            }
            ends.insert(point.base.point(), end);
            last = point.number.min(last).saturating_sub(1);
        }
        Ok(None)
    }

    async fn first_unreachable(&self, target: &Point) -> Result<u32, OffsiteError> {
        if !self.repository.is_intact(target.base.rows).await? {
            return Ok(0);
        }
        for number in target.base.point() + 1..=target.number {
            match if_intact(self.repository.point(number).await)? {
                Some(point)
                    if point.chain == target.chain && self.repository.is_intact(point.log).await? => {}
                _ => return Ok(number),
            }
        }
        Ok(u32::MAX)
    }

    /// Completes the message of `error` with the newest point up to this number that can be restored.
    pub async fn advise(&self, error: &OffsiteError, last: u32) -> String {
        match self.restorable(last).await {
            Ok(Some(point)) => format!(
                "{error}; the newest point that can still be restored is --at {}",
                rfc3339(point.time_ms)
            ),
            Ok(None) if self.readable(u32::MAX).await == Ok(None) => {
                format!("{error}; no point can be read with this cluster key")
            }
            Ok(None) => format!("{error}; no earlier point can be restored"),
            Err(other) => format!("{error}; the search for an earlier point failed: {other}"),
        }
    }
}
