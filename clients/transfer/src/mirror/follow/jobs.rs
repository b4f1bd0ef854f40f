//! Keeps renames and rounds from changing a path that a large copy is writing, and takes the copies' results.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use hay_common::ids::ContentHash;
use hay_transfer_types::Error;

use super::{Follower, hold};
use crate::limits::MIRROR_SMALL_FILE_BYTES_MAX;
use crate::mirror::events::{Event, Observer, Stop};
use crate::mirror::listings::Listings;
use crate::mirror::pair::Mirror;
use crate::mirror::renames::{self, Renamed};
use crate::mirror::round::{Round, etag_at};
use crate::plan::backlog::{Failure, Hints, Rename, covering};
use crate::plan::sync::{Action, Outcome, Plan, file, has_overlong_name, name};

impl<O: Observer> Follower<'_, O> {
    /// Records the large copies that have ended.
    pub(super) async fn take_results(&mut self) -> Result<(), Stop<O::Error>> {
        let mut interruption = None;
        let mut has_failed = false;
        let results = self.background.take_results();
        let has_results = !results.is_empty();
        for (path, result) in results {
            let Some((job, mut deferred)) = self.background.queue().remove(&path) else { continue };
            self.is_report_due = true;
            match result {
                Ok(Some(applied)) => {
                    self.backlog.remove_failure(&path);
                    self.record_copy(&job, &applied);
                }
                Ok(None) => self.backlog.add(&path, job.hint.recheck()),
                Err(error) if error.is_fatal() => {
                    self.backlog.add(&path, job.hint.recheck());
                    interruption = Some(error);
                }
                Err(error) => {
                    // The retry of the failure covers later changes too, and has a backoff.
                    deferred.remove(&path);
                    self.report_failure(&path, job.hint, &error);
                    let contents = job.step.file.etag.into_iter().collect();
                    self.backlog.add_failure(path, Failure { since_ms: job.hint.since_ms, contents });
                    has_failed = true;
                }
            }
            self.backlog.put_back(deferred);
        }
        match interruption {
            Some(error) => Err(error.into()),
            None if has_failed => self.check_target().await,
            // The waiting jobs need no further round.
            None if has_results => hold::check(&self.mirror.target).await,
            None => Ok(()),
        }
    }

    /// Gives the waiting jobs within a round's hints back to that round.
    pub(super) fn withdraw_jobs(&mut self, hints: &mut Hints) {
        for (path, hint) in hints {
            let withdrawn = self.background.queue().withdraw(path);
            for (job, deferred) in withdrawn {
                hint.merge(job.hint.recheck());
                self.backlog.put_back(deferred);
            }
        }
    }

    /// Removes the steps at the paths of started jobs. A copy continues while the source has a file there, or one
    /// that is often rewritten would never arrive. Its path is compared again when it has ended.
    pub(super) async fn yield_to_jobs(&self, hints: &Hints, listings: &Listings, plan: &mut Plan<'_>) {
        let mut busy = BTreeSet::new();
        for (outer, hint) in hints {
            let started = self.background.queue().started_within(outer);
            for path in started {
                self.background.queue().defer(&path, &path, hint.since_ms);
                if file(&listings.source, &path).is_none() {
                    self.background.cancel_within(&path).await;
                }
                busy.insert(path);
            }
        }
        for steps in [&mut plan.transfers, &mut plan.replacements] {
            steps.retain(|step| !busy.contains(step.0));
        }
    }

    /// Moves the plan's large copies to the queue. Those of renamed files stay, because they send no data.
    pub(super) fn hand_over_jobs(&self, hints: &Hints, round: &Round<'_>, plan: &mut Plan<'_>) {
        plan.transfers.retain(|&(path, action)| {
            let mut queue = self.background.queue();
            let size = file(&round.listings.source, path).map_or(0, |file| file.size);
            let is_job = action == Action::Copy
                && size > MIRROR_SMALL_FILE_BYTES_MAX
                && round.old_path(path).is_none()
                && !has_overlong_name(path)
                && !queue.is_full();
            let Some(job) = is_job.then(|| round.job(hints, path)).flatten() else { return true };
            queue.push(job);
            false
        });
        self.defer_needed_deletions(hints, round.listings, plan);
        self.background.resume();
    }

    /// Defers the deletion of a file that a job needs: as its base, or as the only copy of its content. The
    /// directories above that file must wait too.
    fn defer_needed_deletions(&self, hints: &Hints, listings: &Listings, plan: &mut Plan<'_>) {
        if plan.deletions.is_empty() {
            return;
        }
        let mut queue = self.background.queue();
        let deleted: BTreeSet<&str> = plan.deletions.iter().map(|step| step.0).collect();
        let mut by_content: BTreeMap<ContentHash, Vec<&str>> = BTreeMap::new();
        for &path in &deleted {
            if let Some(etag) = etag_at(&listings.target, path) {
                by_content.entry(etag).or_default().push(path);
            }
        }
        // A job at a deleted path has been cancelled.
        let mut needed = BTreeMap::new();
        for step in queue.steps().filter(|step| !deleted.contains(step.path.as_str())) {
            let equal = step.file.etag.and_then(|etag| by_content.remove(&etag)).unwrap_or_default();
            let base = step.base.as_deref().and_then(|base| deleted.get(base)).copied();
            needed.extend(equal.into_iter().chain(base).map(|path| (path, step.path.clone())));
        }
        let mut deferred = BTreeSet::new();
        for (path, job_path) in needed {
            let Some((_, hint)) = covering(hints, path) else { continue };
            let directories = path.match_indices('/').filter_map(|(slash, _)| path.get(..=slash));
            let waiting: Vec<&str> =
                directories.filter(|above| deleted.contains(above)).chain([path]).collect();
            queue.defer(&job_path, name(waiting.first().unwrap_or(&path)), hint.since_ms);
            deferred.extend(waiting);
        }
        plan.deletions.retain(|step| !deferred.contains(step.0));
    }

    /// Independent renames run concurrently.
    pub(super) async fn repeat_renames(&mut self) -> Result<(), Stop<O::Error>> {
        let Mirror { options, jobs, .. } = self.mirror;
        let background = self.background;
        self.backlog.backdate_renames(|path| background.queue().oldest_within_ms(path));
        self.backlog.renames.retain(|rename| options.delete && rename.is_selected(&options.filter));
        while !self.backlog.renames.is_empty() {
            self.prepare_changes().await?;
            let group = self.backlog.take_independent_renames(*jobs);
            let results = join_all(group.iter().map(|rename| self.repeat_rename(rename))).await;
            let mut interrupted = Ok(());
            for (rename, result) in group.into_iter().zip(results) {
                match result {
                    Ok(Some(renamed)) => self.record_rename(&rename, renamed),
                    Ok(None) => {}
                    Err(error) => {
                        self.backlog.renames.push_front(rename);
                        interrupted = Err(error);
                    }
                }
            }
            interrupted?;
        }
        Ok(())
    }

    async fn repeat_rename(&self, rename: &Rename) -> Result<Option<Renamed>, Error> {
        let target = &self.mirror.target;
        let is_busy = !self.background.queue().started_within(name(&rename.to)).is_empty();
        self.background.cancel_within(name(&rename.from)).await;
        // A file that is replaced by renaming can be replaced again and again. Its copy gives way only to a rename
        // that will succeed.
        if is_busy && !renames::is_possible(rename, target).await? {
            return Ok(None);
        }
        self.background.cancel_within(name(&rename.to)).await;
        renames::repeat(rename, target).await
    }

    fn record_rename(&mut self, rename: &Rename, renamed: Renamed) {
        let replaces_old_file = renamed == Renamed::OverFile && self.young.created_at(&rename.to).is_none();
        self.young.rename(name(&rename.from), name(&rename.to));
        if replaces_old_file {
            self.young.remove(&rename.to);
        }
        self.observer.observe(Event::Applied { path: &rename.to, applied: &Outcome::Moved.into() });
    }
}
