//! Deduplicates the copies that several tenants have uploaded of one content. It compares their bytes on
//! every replica and keeps one copy. It examines only the copies in the merge queue, at a throttled rate.
//!
//! The job works at most a fifth of the time, unless a pass would exceed an hour. It scans the copies from before the
//! queue existed once.

use std::sync::Arc;
use std::time::Duration;

use hay_common::error::Failure;
use hay_common::ids::{ContentHash, CopyId};
use hay_jobs::{Job, Next, Progress};
use hay_namespace::command::Op;
use hay_namespace::merge::{Duplicates, QueuePage, duplicates, has_several_tenants, queued};
use hay_namespace::rows::{self, Rows};
use hay_namespace::schema::jobs::{self, CursorRow, Partition};
use hay_namespace::schema::keys::{self, Family};

use super::leadership::{Assignment, standby_if_deposed};
use super::merge_backoff::MergeBackoff;
use crate::limits::{MERGE_INTERVAL, MERGE_INTERVAL_WHEN_FULL, MERGE_SCAN_COPIES_MAX, MERGE_THROTTLE_FACTOR};
use crate::server::core::Core;
use crate::server::merge::{duplicates_of, merge_duplicates, update_status};
use crate::server::volumes::clients::ReadReplicas;
use crate::store::Effort;

/// Rows of the merge queue that one step examines.
const QUEUE_PAGE_MAX: usize = 512;
/// How often the scan of older copies stores its cursor.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(10);

pub(in crate::server) struct Merger {
    core: Arc<Core>,
    replicas: Arc<dyn ReadReplicas>,
    interval: Duration,
    backoff: MergeBackoff,
    /// The first scan starts one interval after startup.
    is_first_run: bool,
}

impl Merger {
    pub fn new(core: Arc<Core>, replicas: Arc<dyn ReadReplicas>, interval: Duration) -> Self {
        Self { core, replicas, interval, backoff: MergeBackoff::default(), is_first_run: true }
    }

    /// Returns the delay before the next scan.
    fn delay(&self) -> Duration {
        if self.backoff.is_full() { MERGE_INTERVAL_WHEN_FULL } else { self.interval }
    }
}

impl Job for Merger {
    const NAME: &'static str = "copy-dedup";
    type Error = Failure;

    async fn run(&mut self, progress: &Progress) -> Result<Next, Failure> {
        if std::mem::take(&mut self.is_first_run) {
            return Ok(Next::Idle(self.delay()));
        }
        let core = &self.core;
        if Assignment::watch(core).held().is_empty() {
            return Ok(Next::Standby(self.delay()));
        }
        update_status(core, |status| (status.running, status.scanned) = (true, 0));
        let result = merge_all(core, self.replicas.as_ref(), &mut self.backoff, progress).await;
        update_status(core, |status| {
            status.running = false;
            status.ended_ms = result.is_ok().then(|| core.clock.wall_ms()).or(status.ended_ms);
            status.problem = result.as_ref().err().map(|failure| failure.message.clone()).unwrap_or_default();
        });
        if let Ok(merged @ 1..) = result {
            tracing::info!(merged, "duplicate copies merged");
        }
        standby_if_deposed(result.map(|_| Next::Idle(self.delay())), self.delay())
    }

    fn retry_delay(&self, _failures: u32) -> Duration {
        self.delay()
    }
}

/// Works through the merge queue of this filer's partitions, and returns how many copies were replaced. Contents
/// that still have duplicates stay queued, and are skipped until their `backoff` ends.
pub(in crate::server) async fn merge_all(
    core: &Core,
    replicas: &dyn ReadReplicas,
    backoff: &mut MergeBackoff,
    progress: &Progress,
) -> Result<u64, Failure> {
    backoff.prune(core.clock.monotonic());
    let (mut assignment, mut merged) = (Assignment::watch(core), 0);
    for partition in Partition::all() {
        if !assignment.held().contains(partition) {
            continue;
        }
        queue_older_duplicates(core, partition, progress).await?;
        // If a pass would outlast the default interval, it stops pausing, so that the queue does not keep growing.
        let throttled_until = core.clock.monotonic() + MERGE_INTERVAL / Partition::COUNT as u32;
        let mut remaining = partition.contents(Family::MergeQueue);
        while assignment.held().contains(partition) {
            let (started, range) = (core.clock.monotonic(), remaining.clone());
            let query = move |rows: &dyn Rows| Ok(queued(rows, &range, QUEUE_PAGE_MAX)?);
            let QueuePage { mut copies, repeated } = core.reader.query(Effort::Large, query).await?;
            let Some((hash, copy)) = copies.last() else { break };
            remaining.start = keys::under(jobs::merge_queue(hash, *copy)).end;
            update_status(core, |status| status.scanned += copies.len() as u64);
            let (busy, mut unmerged) = (core.clock.monotonic().saturating_sub(started), Vec::new());
            for hash in repeated {
                while let Some(candidates) = duplicates_of(core, hash).await? {
                    let (started, mut replaced) = (core.clock.monotonic(), 0);
                    if backoff.is_due(&candidates, started) {
                        replaced = merge_duplicates(core, replicas, &candidates).await?;
                        if replaced == 0 {
                            backoff.record_failure(&candidates, started);
                        }
                        throttle(core, started, progress).await;
                    }
                    if replaced == 0 {
                        unmerged.extend(candidates.copies.iter().map(|copy| (hash, copy.id)));
                        break;
                    }
                    merged += replaced;
                }
            }
            // Queue all copies of such a content, because a copy's row leaves the queue when the copy is collected.
            let added = unmerged.iter().filter(|copy| !copies.contains(copy)).copied().collect();
            update_queue(core, added, true).await?;
            copies.retain(|copy| !unmerged.contains(copy));
            update_queue(core, copies, false).await?;
            if started < throttled_until {
                progress.throttle(busy * MERGE_THROTTLE_FACTOR).await;
            }
        }
    }
    Ok(merged)
}

/// Finds the duplicates from before the queue existed. The cursor then stays at the partition's end.
async fn queue_older_duplicates(
    core: &Core,
    partition: Partition,
    progress: &Progress,
) -> Result<(), Failure> {
    let (all, family) = (partition.contents(Family::Copy), Family::Copy as u8);
    let query = move |rows: &dyn Rows| Ok(rows::read::<CursorRow>(rows, &jobs::cursor(family, partition))?);
    let mut next = core.reader.query(Effort::Small, query).await?.map_or(all.start, |cursor| cursor.next);
    let (mut found, mut stored_at) = (Vec::new(), core.clock.monotonic());
    while next < all.end {
        let (started, from) = (core.clock.monotonic(), Some(next));
        let query = move |rows: &dyn Rows| {
            let scan = || duplicates(rows, from.clone(), MERGE_SCAN_COPIES_MAX);
            Ok(has_several_tenants(rows)?.then(scan).transpose()?)
        };
        let page = core.reader.query(Effort::Large, query).await?;
        if let Some(Duplicates { chunk, copies }) = page.as_ref().and_then(|page| page.found.as_ref())
            && Partition::of_content(&chunk.hash) == partition
        {
            found.extend(copies.iter().map(|copy| (chunk.hash, copy.id)));
        }
        next = page.and_then(|page| page.next).filter(|next| *next < all.end).unwrap_or(all.end.clone());
        if next == all.end || found.len() >= QUEUE_PAGE_MAX || started >= stored_at + CHECKPOINT_INTERVAL {
            update_queue(core, std::mem::take(&mut found), true).await?;
            let cursor = CursorRow { next: next.clone(), within: Vec::new() };
            core.propose_step(Op::SaveCursor { family, partition, cursor }).await?;
            stored_at = started;
        }
        if next < all.end {
            throttle(core, started, progress).await;
        }
    }
    Ok(())
}

async fn update_queue(
    core: &Core,
    copies: Vec<(ContentHash, CopyId)>,
    is_queued: bool,
) -> Result<(), Failure> {
    if !copies.is_empty() {
        core.propose_step(Op::UpdateMergeQueue { copies, is_queued }).await?;
    }
    Ok(())
}

async fn throttle(core: &Core, started: Duration, progress: &Progress) {
    progress.throttle(core.clock.monotonic().saturating_sub(started) * MERGE_THROTTLE_FACTOR).await;
}
