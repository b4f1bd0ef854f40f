//! Holds, with which a restore keeps its point from being pruned.
//!
//! A hold names the point's base, and its holder is the restored store's incarnation. Servers cannot delete objects,
//! so a holder renews a hold by writing another, and releases all its holds by writing a marker.
//!
//! A restore writes its hold, and then checks that the base's point is still listed. Pruning deletes the points,
//! and then lists the holds again before it deletes anything else. One of the two therefore always notices the
//! other.

use std::collections::BTreeSet;

use hay_common::date::rfc3339;

use crate::error::OffsiteError;
use crate::limits::{HOLD_RENEWAL_AGE, HOLD_TIME, POINT_BYTES_MAX};
use crate::points::Base;
use crate::repository::Repository;

const FOLDER: &str = "holds";
const RELEASED: &str = "released";

/// A hold that has been neither released nor outlived.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Hold {
    pub name: String,
    /// By the bucket's clock.
    written_ms: u64,
}

impl Hold {
    pub fn expires_ms(&self) -> u64 {
        self.written_ms.saturating_add(HOLD_TIME.as_millis() as u64)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Holds {
    pub live: Vec<Hold>,
    /// The objects of holds and markers that have expired.
    pub expired: Vec<String>,
}

fn prefix_of(holder: u128) -> String {
    format!("{FOLDER}/{holder:032x}.")
}

impl Repository {
    /// Keeps the points that start from `base` for [`HOLD_TIME`].
    pub async fn hold(&self, holder: u128, base: Base) -> Result<(), OffsiteError> {
        let name = format!("{}{}", prefix_of(holder), self.new_id(base.point()));
        let plain = postcard::to_vec(&base).map_err(OffsiteError::other)?;
        self.put(name, plain).await.map(drop)
    }

    /// Extends the holder's newest hold, if it has one that is old enough.
    pub async fn renew_hold(&self, holder: u128, now_ms: u64) -> Result<(), OffsiteError> {
        let own = self.holds_of(holder, now_ms).await?;
        let Some(newest) = own.iter().max_by_key(|hold| hold.written_ms) else { return Ok(()) };
        if u128::from(now_ms.saturating_sub(newest.written_ms)) < HOLD_RENEWAL_AGE.as_millis() {
            return Ok(());
        }
        self.hold(holder, self.held_base(newest).await?).await
    }

    /// Ends the holder's holds, if it has any.
    pub async fn release_hold(&self, holder: u128, now_ms: u64) -> Result<(), OffsiteError> {
        if self.holds_of(holder, now_ms).await?.is_empty() {
            return Ok(());
        }
        self.put(prefix_of(holder) + RELEASED, Vec::new()).await.map(drop)
    }

    async fn holds_of(&self, holder: u128, now_ms: u64) -> Result<Vec<Hold>, OffsiteError> {
        let mut live = self.holds(now_ms).await?.live;
        live.retain(|hold| hold.name.starts_with(&prefix_of(holder)));
        Ok(live)
    }

    pub(crate) async fn holds(&self, now_ms: u64) -> Result<Holds, OffsiteError> {
        let listed = self.bucket.list_after(FOLDER, "").await?;
        let names = listed.iter().filter_map(|object| object.name.split_once('.'));
        let released: BTreeSet<_> =
            names.filter(|(_, rest)| *rest == RELEASED).map(|(holder, _)| holder).collect();
        let mut holds = Holds::default();
        for object in &listed {
            let Some((holder, _)) = object.name.split_once('.') else { continue };
            let hold = Hold { name: format!("{FOLDER}/{}", object.name), written_ms: object.modified_ms };
            // A marker is newer than the holds that it ends, so it never expires before them.
            if hold.expires_ms() <= now_ms {
                holds.expired.push(hold.name);
            } else if !released.contains(holder) {
                holds.live.push(hold);
            }
        }
        Ok(holds)
    }

    pub(crate) async fn held_base(&self, hold: &Hold) -> Result<Base, OffsiteError> {
        let plain = self.get(hold.name.clone(), POINT_BYTES_MAX).await?;
        postcard::from_bytes(&plain).map_err(|_| OffsiteError::altered(&hold.name))
    }
}

/// Explains damage that hides what a hold needs. Nothing is safe to delete then.
pub(crate) fn unknown_needs(hold: &Hold, error: OffsiteError) -> OffsiteError {
    match error {
        OffsiteError::Damaged { .. } => OffsiteError::other(format!(
            "a restore holds a recovery point until {}, and {error}; prune after that time, or delete {} if that \
             restore has been given up",
            rfc3339(hold.expires_ms()),
            hold.name
        )),
        other => other,
    }
}
