//! Reads back what the newest point needs, within a budget for each interval between points.
//!
//! The metadata and the contents have separate passes, because one damaged metadata object spoils every later point,
//! and must not wait for a pass over all contents.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use hay_common::ids::{ContentHash, CopyId};
use hay_common::random::Random;
use hay_jobs::Progress;
use hay_namespace::offsite::{copies, is_shippable};
use hay_namespace::schema::keys::{self, Key};
use hay_namespace::schema::values::CopyRow;
use hay_offsite::limits::{OBJECT_BYTES, OBJECTS_IN_FLIGHT_MAX};
use hay_offsite::{ChainAudit, OffsiteError, Point, Repository};

use super::query;
use super::repair::Repair;
use super::upload::count_for;
use crate::limits::{
    OFFSITE_AUDIT_BYTES, OFFSITE_AUDIT_FAILURES_MAX, OFFSITE_AUDIT_PASS_LONG, OFFSITE_AUDIT_PAUSE_INTERVALS,
    OFFSITE_AUDIT_READS,
};
use crate::server::config::OffsiteTarget;
use crate::server::core::Core;
use crate::store::Effort;

/// The bytes that one step of a full audit reads. Points are published only between steps.
const FULL_STEP_BYTES: usize = OBJECTS_IN_FLIGHT_MAX * OBJECT_BYTES;

const DAY_MS: u128 = 24 * 3_600_000;

impl OffsiteTarget {
    /// The bytes of contents that the audit reads in one interval between points, on average.
    fn contents_budget(&self) -> usize {
        let of_day = |bytes: u64| usize::try_from(u128::from(bytes) * self.every.as_millis() / DAY_MS);
        self.audit_bytes_per_day
            .map_or(OFFSITE_AUDIT_BYTES, |bytes| of_day(bytes).unwrap_or(usize::MAX).max(1))
    }

    /// Says how long a pass over the contents takes, if that is long and no operator has chosen the budget.
    pub(crate) fn audit_warning(&self, copies: u64, bytes: u64) -> Option<String> {
        let steps = (bytes / OFFSITE_AUDIT_BYTES as u64).max(copies / OFFSITE_AUDIT_READS as u64);
        let pass_ms = u128::from(steps) * self.every.as_millis();
        (self.audit_bytes_per_day.is_none() && pass_ms > OFFSITE_AUDIT_PASS_LONG.as_millis()).then(|| {
            format!(
                "one audit of the off-site bucket takes {} days; set --offsite-audit-budget to the egress that you \
                 accept in a day",
                pass_ms / DAY_MS
            )
        })
    }
}

/// Sets the pace of one kind of pass.
#[derive(Default)]
struct Pace {
    /// On the monotonic clock.
    due: Duration,
    /// An administrator has asked for this pass, so it has no budget.
    is_full: bool,
    /// The steps in a row that could not read the bucket.
    failures: u32,
}

impl Pace {
    /// The bytes that a step may begin to read now, if one is due.
    fn budget(&self, now: Duration, interval_bytes: usize) -> Option<usize> {
        if self.is_full {
            Some(FULL_STEP_BYTES)
        } else {
            (now >= self.due).then_some(interval_bytes.min(FULL_STEP_BYTES))
        }
    }

    /// Delays the next step in proportion to the bytes, because an object is read whole. A step counts as at least the
    /// default budget, which limits the requests.
    fn record_step(&mut self, started: Duration, every: Duration, bytes: usize, interval_bytes: usize) {
        let intervals = if self.is_full {
            1.0
        } else {
            bytes.max(OFFSITE_AUDIT_BYTES.min(interval_bytes)) as f64 / interval_bytes as f64
        };
        self.due = started.saturating_add(
            Duration::try_from_secs_f64(every.as_secs_f64() * intervals).unwrap_or(Duration::MAX),
        );
    }

    fn record_outcome(&mut self, has_failed: bool) {
        self.failures = if has_failed { self.failures.saturating_add(1) } else { 0 };
    }

    fn record_pass(&mut self, objects: &'static str, every: Duration) {
        metrics::counter!("hay_filer_offsite_audit_passes_total", "objects" => objects).increment(1);
        self.due = self.due.saturating_add(every * OFFSITE_AUDIT_PAUSE_INTERVALS);
        self.is_full = false;
    }
}

pub(super) struct Audit {
    chain: Option<ChainAudit>,
    metadata_pace: Pace,
    /// The key of the next copy.
    cursor: Key,
    /// The first pass begins at a random copy, so that frequent restarts leave no part of the contents unread.
    is_pass_partial: bool,
    contents_pace: Pace,
    examined: u64,
    /// Why the bucket could not be read. That is no evidence of damage.
    metadata_problem: Option<OffsiteError>,
    contents_problem: Option<OffsiteError>,
}

impl Audit {
    pub fn new(random: &dyn Random) -> Self {
        let mut hash = ContentHash([0; 32]);
        random.fill(&mut hash.0);
        Self {
            chain: None,
            metadata_pace: Pace::default(),
            cursor: keys::copy(&hash, CopyId::from_random(0)),
            is_pass_partial: true,
            contents_pace: Pace::default(),
            examined: 0,
            metadata_problem: None,
            contents_problem: None,
        }
    }

    /// Begins both passes again, without a budget.
    pub fn begin_full(&mut self) {
        self.chain = None;
        self.metadata_pace.is_full = true;
        self.contents_pace.is_full = true;
        self.begin_contents();
    }

    fn begin_contents(&mut self) {
        self.cursor = Key::new();
        self.is_pass_partial = false;
        self.examined = 0;
    }

    /// Whether a full audit can continue at once.
    pub fn is_full(&self) -> bool {
        (self.metadata_pace.is_full || self.contents_pace.is_full) && self.problem().is_none()
    }

    /// When the next step over the contents is due, if a large budget allows several in an interval.
    pub fn early_step(&self, target: &OffsiteTarget) -> Option<Duration> {
        (target.contents_budget() > OFFSITE_AUDIT_BYTES && self.problem().is_none())
            .then_some(self.contents_pace.due)
    }

    /// Whether the bucket keeps refusing an object, as it would in a restore.
    pub fn is_stuck(&self) -> bool {
        self.metadata_pace.failures.max(self.contents_pace.failures) >= OFFSITE_AUDIT_FAILURES_MAX
    }

    pub fn problem(&self) -> Option<&OffsiteError> {
        self.metadata_problem.as_ref().or(self.contents_problem.as_ref())
    }

    /// Does the work that is due, and returns the damage that it has found.
    pub async fn step(
        &mut self,
        core: &Core,
        target: &OffsiteTarget,
        head: &Point,
        progress: &Progress,
    ) -> Option<Repair> {
        let now = core.clock.monotonic();
        if let Some(budget) = self.metadata_pace.budget(now, OFFSITE_AUDIT_BYTES) {
            let found = self.read_metadata(target, head, now, budget).await;
            self.metadata_problem = found.as_ref().err().cloned();
            self.metadata_pace.record_outcome(found.is_err());
            if let Ok(Some(repair)) = found {
                return Some(repair);
            }
        }
        let budget = self.contents_pace.budget(now, target.contents_budget())?;
        progress.set_detail(format!("auditing the bucket: {} contents examined", self.examined));
        let found = self.read_contents(core, target, now, budget).await;
        self.contents_problem = found.as_ref().err().cloned();
        self.contents_pace.record_outcome(found.is_err());
        if found.is_err() {
            // With a small budget, the status would show a passing failure for days.
            self.contents_pace.due =
                self.contents_pace.due.min(now + target.every * OFFSITE_AUDIT_PAUSE_INTERVALS);
        }
        found.ok().flatten()
    }

    async fn read_metadata(
        &mut self,
        target: &OffsiteTarget,
        head: &Point,
        now: Duration,
        budget: usize,
    ) -> Result<Option<Repair>, OffsiteError> {
        self.chain.take_if(|chain| chain.base() != head.base);
        let chain = self.chain.get_or_insert_with(|| ChainAudit::new(head.base));
        let mut bytes = 0;
        let mut last_read = Ok(Some(0));
        for _ in 0..OFFSITE_AUDIT_READS {
            last_read = chain.read_next(&target.repository, head).await;
            let Ok(Some(read)) = last_read else { break };
            bytes += read;
            if bytes >= budget {
                break;
            }
        }
        self.metadata_pace.record_step(now, target.every, bytes, OFFSITE_AUDIT_BYTES);
        match last_read {
            Ok(Some(_)) => {}
            Ok(None) => {
                self.chain = None;
                self.metadata_pace.record_pass("metadata", target.every);
            }
            Err(damage @ OffsiteError::Damaged { .. }) => {
                return Ok(self.chain.take().map(|chain| Repair::of_metadata(chain.point(), &damage)));
            }
            Err(other) => return Err(other),
        }
        Ok(None)
    }

    /// The rows are current, so pruning cannot have deleted the objects that they name.
    async fn read_contents(
        &mut self,
        core: &Core,
        target: &OffsiteTarget,
        now: Duration,
        budget: usize,
    ) -> Result<Option<Repair>, OffsiteError> {
        let from = self.cursor.clone();
        let (mut page, mut next) =
            query(core, Effort::Large, move |rows| copies(rows, &from, OFFSITE_AUDIT_READS)).await?;
        let count = count_for(&page, budget);
        if let Some((hash, row)) = page.get(count) {
            next = Some(keys::copy(hash, row.copy.id));
        }
        page.truncate(count);
        page.retain(|(hash, row)| is_shippable(hash, &row.copy) && row.placed(*hash).is_some());
        let bytes = page.iter().map(|(_, row)| row.copy.stored_bytes as usize).sum();
        self.contents_pace.record_step(now, target.every, bytes, target.contents_budget());
        let repair = check_contents(&target.repository, &page).await?;
        self.examined += count as u64;
        match next {
            Some(next) => self.cursor = next,
            None => {
                if !self.is_pass_partial {
                    self.contents_pace.record_pass("contents", target.every);
                }
                self.begin_contents();
            }
        }
        Ok(repair)
    }
}

async fn check_contents(
    repository: &Repository,
    copies: &[(ContentHash, CopyRow)],
) -> Result<Option<Repair>, OffsiteError> {
    let placed: Vec<_> = copies.iter().filter_map(|(hash, row)| Some((row.placed(*hash)?, *row))).collect();
    let reads = join_all(placed.iter().map(|(content, _)| repository.read_all(vec![*content]))).await;
    let mut damaged_objects = BTreeSet::new();
    let mut altered_copies = Vec::new();
    let mut first_cause = None;
    for ((content, row), read) in placed.into_iter().zip(reads) {
        let Some(Err(cause)) = read?.pop() else { continue };
        damaged_objects.insert(content.placement.object);
        if cause.is_altered() {
            // The placement is useless, even if the volumes cannot serve the copy either.
            altered_copies.push((content.hash, CopyRow { shipment: None, ..row }));
        }
        first_cause.get_or_insert(cause);
    }
    Ok(first_cause.map(|cause| Repair::of_contents(damaged_objects, altered_copies, &cause)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn audit_keeps_to_its_budget_on_average_unless_it_was_requested() {
        let every = Duration::from_secs(30);
        for (budget, step_bytes) in [(OFFSITE_AUDIT_BYTES, OBJECT_BYTES), (10 * OBJECT_BYTES, OBJECT_BYTES)] {
            let (mut pace, mut total) = (Pace::default(), 0);
            for now in (0..160 * 30).map(Duration::from_secs) {
                if pace.budget(now, budget).is_some() {
                    total += step_bytes;
                    pace.record_step(now, every, step_bytes, budget);
                }
            }
            assert_eq!(total, 160 * budget);
            pace.is_full = true;
            assert_eq!(pace.budget(Duration::ZERO, budget), Some(FULL_STEP_BYTES));
            pace.record_pass("contents", every);
            assert_eq!(pace.budget(every * 160, budget), None);
        }
    }
}
