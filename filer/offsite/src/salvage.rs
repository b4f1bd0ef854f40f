//! Finds the newest point whose metadata can still be rebuilt from a damaged bucket.
//!
//! A point names one base, but any earlier base of its chain serves too, if the commands in between are intact.

use std::collections::BTreeMap;

use hay_common::date::rfc3339;
use hay_common::offsite::ObjectId;

use crate::catalog::Catalog;
use crate::error::{OffsiteError, if_intact};
use crate::points::{Base, Point};

/// The bases that a search has learnt of, by their chain and the number of their point.
type KnownBases = BTreeMap<(ObjectId, u32), Base>;

/// The outcome of walking back from a point.
enum Route {
    /// This base and all later commands are intact.
    From(Base),
    /// No intact base was found from this number on, and nothing before it can be reached.
    BrokenAt(u32),
}

impl Catalog<'_> {
    /// The newest point up to the number `last` whose metadata is intact. The result names a base that works, which
    /// need not be the point's own. This reads all that metadata.
    pub async fn restorable(&self, mut last: u32) -> Result<Option<Point>, OffsiteError> {
        let mut bases = KnownBases::new();
        while let Some(point) = self.readable(last).await?.filter(|point| point.number > 0) {
            bases.insert((point.chain, point.base.point()), point.base);
            let mut first_unusable = point.number;
            if self.repository.is_intact(point.shipped).await? {
                match self.route_to(&point, &mut bases).await? {
                    Route::From(base) => return Ok(Some(Point { base, ..point })),
                    Route::BrokenAt(number) => first_unusable = number,
                }
            }
            last = first_unusable.min(last).saturating_sub(1);
        }
        Ok(None)
    }

    /// Walks back from `target` through the commands of its chain, to the nearest intact base.
    async fn route_to(&self, target: &Point, bases: &mut KnownBases) -> Result<Route, OffsiteError> {
        let repository = self.repository;
        if !target.has_commands() {
            let is_intact = repository.is_intact(target.base.rows).await?;
            return Ok(if is_intact {
                Route::From(target.base)
            } else {
                Route::BrokenAt(target.base.point())
            });
        }
        for number in (target.chain.point..=target.number).rev() {
            // A base includes the commands of its own point.
            if let Some(base) = bases.get(&(target.chain, number))
                && repository.is_intact(base.rows).await?
            {
                return Ok(Route::From(*base));
            }
            let Some(point) = if_intact(repository.point_in(target.chain, number).await)? else {
                return Ok(Route::BrokenAt(number));
            };
            if !repository.is_intact(point.log).await? {
                return Ok(Route::BrokenAt(number));
            }
            bases.insert((point.chain, point.base.point()), point.base);
        }
        Ok(Route::BrokenAt(target.chain.point))
    }

    /// Completes the message of `error` with the newest point up to the number `last` that can be restored.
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
