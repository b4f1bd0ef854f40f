//! Estimates how a tenant's bytes are divided between the tiers, from a sample of bounded size.
//!
//! A tenant's references are ordered by hash, so the first ones are a uniform sample of its contents. Only the masters
//! know the tier of a volume, so the background job supplies that.
//!
//! The estimate is made once a day, from 256 of up to 2,048 contents, chosen by size. Its error exceeds a few percent
//! if a few contents among many thousands hold most bytes. A copy in the promoted cache does not make a content hot.

use hay_common::ids::{TenantId, VolumeId};
use hay_common::model::Location;
use hay_common::tiers::Tier;
use hay_metadata::usage::TierEstimate;

use super::export::tenants_in;
use super::traffic::update_today;
use crate::command::{Context, Reply};
use crate::contents::savings::{SampledCopy, scale, select};
use crate::rows::log_state::log_time;
use crate::rows::meter::day_of;
use crate::rows::{Order, Rows, RowsError, Walk, read};
use crate::schema::charging::{ContentRefRow, owned, owned_content};
use crate::schema::invoices::{DayCountsRow, day_counts};
use crate::schema::keys::{self, Family};
use crate::schema::values::{CopyRow, Row, UsageRow};

/// The references of a tenant that are scanned.
const SCANNED_REFERENCES_MAX: usize = 2_048;
/// The copies among them whose locations are read.
const LOCATED_COPIES_MAX: usize = 256;

/// Some of a tenant's contents.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TierSample {
    pub tenant: TenantId,
    /// The size of all the tenant's files.
    logical_bytes: u64,
    /// The location of each content, and the bytes that it represents.
    contents: Vec<(Location, u64)>,
}

impl TierSample {
    /// The volumes whose tiers [`TierSample::estimate`] needs.
    pub fn volumes(&self) -> impl Iterator<Item = VolumeId> + '_ {
        self.contents.iter().filter_map(|(location, _)| match location {
            Location::Volume { volume, .. } => Some(*volume),
            Location::Staged { .. } | Location::Offsite(_) => None,
        })
    }

    /// The parts add up to the size of the tenant's files. What is neither warm nor cold counts as hot.
    pub fn estimate(&self, tier_of: impl Fn(VolumeId) -> Option<Tier>) -> TierEstimate {
        let tier_at = |location: &Location| match location {
            Location::Volume { volume, .. } => tier_of(*volume),
            Location::Staged { .. } => Some(Tier::Hot),
            Location::Offsite(_) => Some(Tier::Cold),
        };
        let sampled_bytes = self.contents.iter().map(|(_, bytes)| bytes).sum();
        let bytes_in = |tier| {
            let contents = self.contents.iter().filter(|(location, _)| tier_at(location) == Some(tier));
            scale(self.logical_bytes, contents.map(|(_, bytes)| bytes).sum(), sampled_bytes).unwrap_or(0)
        };
        let (warm_bytes, cold_bytes) = (bytes_in(Tier::Warm), bytes_in(Tier::Cold));
        TierEstimate { hot_bytes: self.logical_bytes - warm_bytes - cold_bytes, warm_bytes, cold_bytes }
    }
}

/// Examines up to `max` tenants after `after`, and samples those that have data but no estimate for today. Also returns
/// the cursor of the next page.
pub fn due_samples(
    rows: &dyn Rows,
    after: Option<TenantId>,
    max: usize,
) -> Result<(Vec<TierSample>, Option<TenantId>), RowsError> {
    let today_ms = day_of(log_time(rows)?);
    let tenants = tenants_in(rows, Family::Usage, after, max)?;
    let keys_of = |tenant: &TenantId| [keys::usage(*tenant), day_counts(today_ms, *tenant)];
    rows.prefetch(tenants.iter().flat_map(keys_of).collect())?;
    let mut samples = Vec::new();
    for &tenant in &tenants {
        let logical_bytes = read::<UsageRow>(rows, &keys::usage(tenant))?.unwrap_or_default().logical_bytes;
        let today = read::<DayCountsRow>(rows, &day_counts(today_ms, tenant))?.unwrap_or_default();
        if logical_bytes > 0 && today.tiers.is_none() {
            samples.push(TierSample { tenant, logical_bytes, contents: sample_contents(rows, tenant)? });
        }
    }
    Ok((samples, tenants.last().copied().filter(|_| tenants.len() == max)))
}

fn sample_contents(rows: &dyn Rows, tenant: TenantId) -> Result<Vec<(Location, u64)>, RowsError> {
    let mut copies = Vec::new();
    rows.walk(&owned(tenant), Order::Forward, &mut |key, value| {
        let hash = owned_content(key).ok_or_else(|| RowsError::truncated_key(Family::ContentRef))?;
        let ContentRefRow { references, size, copy, .. } = ContentRefRow::decode(value)?;
        // A content weighs as much as in the tenant's files. The cap keeps the sum of the weights from overflowing.
        let bytes = references.saturating_mul(size.into()).min(u64::MAX / SCANNED_REFERENCES_MAX as u64 / 2);
        copies.push(SampledCopy { hash, id: copy, stored_bytes: bytes });
        Ok(if copies.len() < SCANNED_REFERENCES_MAX { Walk::Continue } else { Walk::Stop })
    })?;
    let selected = select(&copies, LOCATED_COPIES_MAX);
    rows.prefetch(selected.iter().map(|(copy, _)| keys::copy(&copy.hash, copy.id)).collect())?;
    let mut contents = Vec::new();
    for (copy, bytes) in selected {
        let row = read::<CopyRow>(rows, &keys::copy(&copy.hash, copy.id))?;
        contents.extend(row.map(|row| (row.copy.location, bytes)));
    }
    Ok(contents)
}

pub(super) fn record(
    context: &mut Context<'_, '_>,
    estimates: &[(TenantId, TierEstimate)],
) -> Result<Reply, RowsError> {
    update_today(context, estimates, |row, estimate| row.tiers = Some(*estimate))
}

#[cfg(test)]
mod tests {
    use hay_common::ids::Cookie;

    use super::*;

    #[test]
    fn estimate_scales_the_sample_to_the_size_of_the_files() {
        let in_volume = |id| Location::Volume { volume: VolumeId(id), cookie: Cookie(1) };
        let staged = Location::Staged { group: 0, number: 1 };
        let contents = vec![(staged, 1), (in_volume(1), 2), (in_volume(2), 6), (in_volume(3), 1)];
        let sample = TierSample { tenant: TenantId::from_random(1), logical_bytes: 1_001, contents };
        let estimate = sample.estimate(|volume| match volume.0 {
            1 => Some(Tier::Warm),
            2 => Some(Tier::Cold),
            _ => None,
        });
        assert_eq!(estimate, TierEstimate { hot_bytes: 201, warm_bytes: 200, cold_bytes: 600 });
    }
}
