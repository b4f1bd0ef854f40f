//! Coordinates the rounds of a following mirror with its large copies.
//!
//! A *job* is the copy of a large file. It runs in the background, and can outlive the round that planned it.
//! Later rounds must neither write the path of a started job, nor delete a file that a job still needs.
//!
//! A following mirror passes each copy over 256 KiB to a queue, and ends the round without it. The queue has two lanes,
//! for files up to 8 MiB and for larger ones. Each lane has its own slots and buffers, and so do the rounds. Concurrent
//! requests share `--bandwidth` evenly.
//!
//! A path has one operation at a time:
//!
//! - After any change at or above a waiting job's path, the job returns to the round, and keeps the time of its change.
//! - If the file is rewritten, the copy continues, through a handle if necessary, and the path is compared afterwards.
//!   Restarting would starve a file that changes often.
//! - Before a deletion or rename, the copy is cancelled. A request that publishes the file is awaited, because it could
//!   otherwise arrive after the deletion.
//! - Another file that is renamed onto the path counts as a rewrite, unless the target has that file and can repeat the
//!   rename.

use std::collections::{BTreeMap, BTreeSet};

use hay_common::ids::ContentHash;
use hay_transfer_types::Error;

use super::{Follower, hold};
use crate::limits::MIRROR_SMALL_FILE_BYTES_MAX;
use crate::mirror::events::{Observer, Stop};
use crate::mirror::listings::Listings;
use crate::mirror::round::{Round, etag_at};
use crate::plan::backlog::{Failure, Hints, covering};
use crate::plan::copy_queue::{CopyQueue, Job};
use crate::plan::sync::{Action, Plan, Tree, directories, file, has_overlong_name, name};

impl<O: Observer> Follower<'_, O> {
    /// Records the jobs that have ended, and returns the hints that waited for them to the backlog.
    pub(super) async fn take_results(&mut self) -> Result<(), Stop<O::Error>> {
        let results = self.background.take_results();
        if results.is_empty() {
            return Ok(());
        }
        let mut fatal_error = None;
        let mut has_failed = false;
        for (path, result) in results {
            let Some((job, mut deferred)) = self.background.queue().remove(&path) else { continue };
            self.is_report_due = true;
            match result {
                Ok(Some(applied)) => {
                    self.backlog.remove_failure(&path);
                    self.record_copy(&job, &applied);
                }
                // The job was cancelled.
                Ok(None) => self.backlog.add(&path, job.hint.recheck()),
                Err(error) if error.is_fatal() => {
                    self.backlog.add(&path, job.hint.recheck());
                    fatal_error = Some(error);
                }
                Err(error) => {
                    // The retry of the failure covers later changes too, and has a backoff.
                    deferred.remove(&path);
                    self.record_failed_job(path, &job, &error);
                    has_failed = true;
                }
            }
            self.backlog.put_back(deferred);
        }
        if let Some(error) = fatal_error {
            return Err(error.into());
        }
        if has_failed {
            return self.check_target().await;
        }
        // Waiting jobs start without another round, so the fence is checked here.
        hold::check(&self.mirror.target).await
    }

    fn record_failed_job(&mut self, path: String, job: &Job, error: &Error) {
        self.report_failure(&path, job.hint, error);
        let contents = Vec::from_iter(job.step.file.etag);
        self.backlog.add_failure(path, Failure { since_ms: job.hint.since_ms, contents });
    }

    /// Removes the waiting jobs at and below the paths of `hints`, so that the round plans them again.
    pub(super) fn withdraw_jobs(&mut self, hints: &mut Hints) {
        for (path, hint) in hints {
            let withdrawn = self.background.queue().withdraw(path);
            for (job, deferred) in withdrawn {
                hint.merge(job.hint.recheck());
                self.backlog.put_back(deferred);
            }
        }
    }

    /// Removes the plan's transfers to the paths of started jobs. Each such path is compared again when its job
    /// has ended.
    pub(super) async fn yield_to_jobs(&self, hints: &Hints, listings: &Listings, plan: &mut Plan<'_>) {
        let mut busy_paths = BTreeSet::new();
        for (hinted_path, hint) in hints {
            let started = self.background.queue().started_within(hinted_path);
            for path in started {
                self.background.queue().defer(&path, &path, hint.since_ms);
                // A job whose file has only changed continues, or a file that is often rewritten would never arrive.
                let is_gone_from_source = file(&listings.source, &path).is_none();
                if is_gone_from_source {
                    self.background.cancel_within(&path).await;
                }
                busy_paths.insert(path);
            }
        }
        plan.transfers.retain(|&(path, _)| !busy_paths.contains(path));
        plan.replacements.retain(|&(path, _)| !busy_paths.contains(path));
    }

    /// Turns the plan's large copies into jobs, as far as the queue has space, and lets them start.
    pub(super) fn hand_over_jobs(&self, hints: &Hints, round: &Round<'_>, plan: &mut Plan<'_>) {
        for (path, action) in std::mem::take(&mut plan.transfers) {
            let mut queue = self.background.queue();
            if is_large_copy(round, path, action)
                && !queue.is_full()
                && let Some(job) = round.job(hints, path)
            {
                queue.push(job);
            } else {
                plan.transfers.push((path, action));
            }
        }
        self.defer_needed_deletions(hints, &round.listings.target, plan);
        self.background.resume();
    }

    /// Removes from the plan the deletions of the files that jobs need, and of the directories above them. Those
    /// paths are compared again when the job has ended.
    fn defer_needed_deletions(&self, hints: &Hints, target: &Tree, plan: &mut Plan<'_>) {
        if plan.deletions.is_empty() {
            return;
        }
        let mut queue = self.background.queue();
        let to_delete: BTreeSet<&str> = plan.deletions.iter().map(|&(path, _)| path).collect();
        let mut deferred = BTreeSet::new();
        for (path, job_path) in needed_by_jobs(&to_delete, target, &queue) {
            let Some((_, hint)) = covering(hints, path) else { continue };
            let above: Vec<&str> = directories(path).filter(|parent| to_delete.contains(parent)).collect();
            let outermost = above.first().copied().unwrap_or(path);
            queue.defer(&job_path, name(outermost), hint.since_ms);
            deferred.extend(above);
            deferred.insert(path);
        }
        plan.deletions.retain(|&(path, _)| !deferred.contains(path));
    }
}

/// The copy of a renamed file does not count, because it sends no data.
fn is_large_copy(round: &Round<'_>, path: &str, action: Action) -> bool {
    let source = file(&round.listings.source, path);
    action == Action::Copy
        && source.is_some_and(|file| file.size > MIRROR_SMALL_FILE_BYTES_MAX)
        && round.old_path(path).is_none()
        && !has_overlong_name(path)
}

/// Returns the files in `to_delete` that a job needs, each with the path of that job. A job needs its base, and
/// the files that have its content, since the target may have that content nowhere else.
fn needed_by_jobs<'a>(
    to_delete: &BTreeSet<&'a str>,
    target: &Tree,
    queue: &CopyQueue,
) -> BTreeMap<&'a str, String> {
    let mut by_content: BTreeMap<ContentHash, Vec<&str>> = BTreeMap::new();
    for &path in to_delete {
        if let Some(etag) = etag_at(target, path) {
            by_content.entry(etag).or_default().push(path);
        }
    }
    let mut needed = BTreeMap::new();
    for step in queue.steps() {
        if to_delete.contains(step.path.as_str()) {
            // This job has been cancelled.
            continue;
        }
        let with_same_content = step.file.etag.and_then(|etag| by_content.remove(&etag));
        for path in with_same_content.unwrap_or_default() {
            needed.insert(path, step.path.clone());
        }
        if let Some(base) = step.base.as_deref()
            && let Some(&path) = to_delete.get(base)
        {
            needed.insert(path, step.path.clone());
        }
    }
    needed
}
