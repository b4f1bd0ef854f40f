//! Lists the points in a bucket, and selects one by its time.

use std::collections::BTreeMap;

use hay_common::date::rfc3339;

use crate::error::{OffsiteError, if_intact};
use crate::points::Point;
use crate::repository::Repository;

/// The points that the bucket lists. A listed point is *readable* if its own object is intact.
pub struct Catalog<'r> {
    pub repository: &'r Repository,
    /// When each point was written, by the bucket's clock.
    pub(crate) written_ms: BTreeMap<u32, u64>,
}

impl Repository {
    /// Lists the points from the number `first` on.
    ///
    /// # Errors
    /// Also fails if there are none, and the prefix belongs to another cluster.
    pub async fn catalog(&self, first: u32) -> Result<Catalog<'_>, OffsiteError> {
        let after = first.checked_sub(1).map(|before| format!("{before:010}")).unwrap_or_default();
        let mut written_ms = BTreeMap::new();
        for object in self.bucket.list_after("points", &after).await? {
            if let Ok(number) = object.name.parse() {
                written_ms.insert(number, object.modified_ms);
            }
        }
        if written_ms.is_empty()
            && let Some(other) = self.bucket.other_cluster().await?
        {
            return Err(OffsiteError::other(format!(
                "{self:?} holds objects of cluster {other}, and no recovery point of cluster {}; use that \
                 cluster's key, or another prefix",
                self.key.cluster
            )));
        }
        Ok(Catalog { repository: self, written_ms })
    }
}

impl Catalog<'_> {
    /// The lowest number. Pruning has removed all before it.
    pub fn first(&self) -> u32 {
        self.written_ms.keys().next().copied().unwrap_or_default()
    }

    /// The highest number, or 0 if there are no points.
    pub fn last(&self) -> u32 {
        self.written_ms.keys().next_back().copied().unwrap_or_default()
    }

    pub fn contains(&self, number: u32) -> bool {
        self.written_ms.contains_key(&number)
    }

    /// The newest readable point up to the number `last`.
    pub async fn readable(&self, last: u32) -> Result<Option<Point>, OffsiteError> {
        for (number, _) in self.written_ms.range(..=last).rev() {
            if let Some(point) = if_intact(self.repository.point(*number).await)? {
                return Ok(Some(point));
            }
        }
        Ok(None)
    }

    /// The newest readable point. Unreadable points after it extend its claim, because their writer may be alive and
    /// have a newer cluster key.
    pub async fn claimant(&self) -> Result<Option<Point>, OffsiteError> {
        let Some(mut point) = self.readable(u32::MAX).await? else { return Ok(None) };
        let written_ms = |number| self.written_ms.get(&number).copied().unwrap_or_default();
        let extension_ms = written_ms(self.last()).saturating_sub(written_ms(point.number));
        point.claimed_until_ms = point.claimed_until_ms.saturating_add(extension_ms);
        Ok(Some(point))
    }

    /// The oldest point whose base has not been pruned. Those before it remain only for their commands.
    pub async fn oldest(&self) -> Result<Option<Point>, OffsiteError> {
        let number = self.first_after(|point| point.base.point() < self.first()).await?;
        self.readable(number).await
    }

    /// The newest point, or the newest that is not after `at_ms`.
    ///
    /// # Errors
    /// Without `at_ms`, an unreadable newest point is reported as damage.
    pub async fn find(&self, at_ms: Option<u64>) -> Result<Point, OffsiteError> {
        if self.written_ms.is_empty() {
            return Err(OffsiteError::other(format!(
                "{:?} holds no recovery point; check the URL, or wait until the first copy is complete",
                self.repository
            )));
        }
        if let Some(at_ms) = at_ms
            && let Some(newest) = self.readable(u32::MAX).await?
        {
            return self.find_at(at_ms, &newest).await;
        }
        self.repository.point(self.last()).await
    }

    async fn find_at(&self, at_ms: u64, newest: &Point) -> Result<Point, OffsiteError> {
        let oldest = self.oldest().await?.unwrap_or(*newest);
        let first_later = self.first_after(|point| point.time_ms <= at_ms).await?;
        match self.readable(first_later.saturating_sub(1)).await? {
            Some(point) if point.number >= oldest.number && point.time_ms <= at_ms => Ok(point),
            _ => Err(OffsiteError::other(format!(
                "{} is before the oldest recovery point; choose a time from {} to {}",
                rfc3339(at_ms),
                rfc3339(oldest.time_ms),
                rfc3339(newest.time_ms)
            ))),
        }
    }

    /// The number that follows the early points, by binary search. An unreadable point counts like the one before it.
    async fn first_after(&self, is_early: impl Fn(&Point) -> bool) -> Result<u32, OffsiteError> {
        let mut low = self.first();
        let mut high = self.last().saturating_add(1);
        while low < high {
            let middle = low.midpoint(high);
            if self.readable(middle).await?.as_ref().is_none_or(&is_early) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        Ok(low)
    }
}
