//! One round of a following mirror: lists the hinted paths, has the deletions approved, and applies the plan.
//!
//! These rules protect the target from wrong deletions:
//!
//! - Lost access looks like an empty source, and a restored source lacks the newer files. So a following mirror checks
//!   the cursor and the source directory after listing, and stops if either is refused.
//! - The default guard compares the target's number of files before and after a full comparison, so renames and
//!   replaced files pass. Later rounds skip it: they follow deletions that the source has recorded, and a directory
//!   that drains must not stop the mirror.
//! - A listing is not a snapshot. A deletion waits for the next round if its path has changed meanwhile.
//! - A file is kept while another with its content cannot be copied, since that may be its new name. Its deletion also
//!   waits for a job that has its content, or uses it as a base.
//! - With `--follow`, `--max-delete` counts the last hour, because a mass deletion can arrive in many small rounds.
//! - When the limit stops the mirror, the state file records one refused path. If its deletion is no longer pending at
//!   the next start, an operator has acted, and the count restarts. An automatic restart does not reset it, and refers
//!   a percentage to the same number of files.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::{StreamExt, stream};
use hay_common::error::ErrorCode;
use hay_transfer_types::{Error, ErrorKind, Progress};

use super::Follower;
use crate::mirror::copies::Applied;
use crate::mirror::events::{Event, Observer, Stop};
use crate::mirror::listings::Listings;
use crate::mirror::pair::Mirror;
use crate::mirror::round::{Round, contents_within, etag_at};
use crate::mirror::site::is_outage;
use crate::plan::backlog::{Failure, Failures, Hint, Hints, Work, covering};
use crate::plan::copy_queue::{Before, Job};
use crate::plan::sync::{Action, FileState, Node, Outcome, Plan, name};

impl<O: Observer> Follower<'_, O> {
    pub(super) async fn run_round(&mut self, hints: &Hints) -> Result<Failures, Stop<O::Error>> {
        let mirror = self.mirror;
        let mut failures = Failures::new();
        let mut listings = self.list(hints, &mut failures).await?;
        self.mirror.compare_labels(&mut listings).await?;
        self.note_listings(hints, &listings);
        if listings.unlisted.len() < hints.len() {
            // The listings are valid only if the source has kept its history, and the mirror its access.
            self.read_feed(Duration::ZERO).await?;
            tokio::try_join!(mirror.source.check_root(), mirror.target.check_root())?;
            self.backlog.drop_listed(|path| etag_at(&listings.source, path));
        }
        let mut plan = mirror.plan(&listings);
        self.postpone_overtaken_steps(hints, &mut plan);
        self.yield_to_jobs(hints, &listings, &mut plan).await;
        let progress = Progress::hidden();
        let round = Round::with_bases(mirror, &listings, &mut plan, &self.bases, &progress);
        if hints.contains_key("") {
            self.target_files = plan.target_files;
        }
        self.approve_deletions(&round, &mut plan)?;
        self.renew_position().await?;
        // A file that is equal counts too: an earlier copy may have read a version beyond the position.
        if [&plan.transfers, &plan.obstacles, &plan.deletions].iter().any(|steps| !steps.is_empty()) {
            self.prepare_changes().await?;
        }
        self.hand_over_jobs(hints, &round, &mut plan);
        self.execute(hints, &round, plan, &mut failures).await?;
        if !failures.is_empty() {
            self.check_target().await?;
        }
        Ok(failures)
    }

    async fn execute<'a>(
        &mut self,
        hints: &Hints,
        round: &Round<'a>,
        plan: Plan<'a>,
        failures: &mut Failures,
    ) -> Result<(), Error> {
        // The deletions are counted first, so that a crash cannot forget them.
        let mut undeleted = self.counted_deletions(round, &plan);
        let started_ms = self.mirror.clock.wall_ms();
        *self.file.state.deletions_at(started_ms) += undeleted.len();
        self.file.save()?;
        let mut uncopied = self.backlog.uncopied(hints);
        if !plan.obstacles.is_empty() {
            uncopied.extend(self.background.queue().steps().filter_map(|step| step.file.etag));
        }
        let executed = round
            .execute(plan, uncopied, &mut |path, result| {
                let Some((_, &hint)) = covering(hints, path) else { return };
                match result {
                    Ok(applied) if applied.outcome == Outcome::Deleted && !path.ends_with('/') => {
                        undeleted.remove(path);
                        self.record_deletion(path, &applied);
                    }
                    Ok(applied) if matches!(applied.outcome, Outcome::Copied { .. } | Outcome::Moved) => {
                        self.record_step(hints, round, path, &applied);
                    }
                    // The metadata may still differ.
                    Ok(Applied { outcome: Outcome::Unchanged, .. })
                        if round.listings.unlisted.contains(path) =>
                    {
                        self.backlog.add(path, hint.recheck());
                    }
                    Ok(applied) => self.observer.observe(Event::Applied { path, applied: &applied }),
                    Err(error) => {
                        let contents = contents_within(&round.listings.source, path);
                        self.report_failure(path, hint, &error);
                        failures.insert(name(path).to_owned(), Failure { since_ms: hint.since_ms, contents });
                    }
                }
            })
            .await;
        *self.file.state.deletions_at(started_ms) -= undeleted.len();
        executed
    }

    async fn list(&mut self, hints: &Hints, failures: &mut Failures) -> Result<Listings, Error> {
        let Mirror { source, target, options, jobs, .. } = self.mirror;
        if hints.contains_key("") {
            return Listings::of_everything(source, target, &options.filter).await;
        }
        let mut listings = Listings::default();
        let mut lookups = Vec::new();
        for (path, hint) in hints {
            match hint.work {
                Work::Copy { size, etag, .. } => {
                    let file = FileState { size, etag: Some(etag), ..FileState::default() };
                    listings.source.insert(path.clone(), Node::File(file));
                    listings.unlisted.insert(path.clone());
                }
                Work::CompareFile if !options.filter.selects(path, false) => {}
                Work::CompareFile | Work::CompareDirectory => lookups.push((path, hint)),
            }
        }
        let lookups = stream::iter(lookups).map(|(path, hint)| async move {
            let has_directory = hint.work == Work::CompareDirectory;
            (path, hint, Listings::of_path(source, target, &options.filter, path, has_directory).await)
        });
        let mut lookups = lookups.buffer_unordered(*jobs);
        while let Some((path, hint, listed)) = lookups.next().await {
            match listed {
                Ok(listed) => listings.merge(listed)?,
                // The path may be the new name of a directory, whose old name must not be deleted yet.
                Err(error) if error.is_fatal() || is_outage(&error) => return Err(error),
                Err(error) => {
                    self.report_failure(path, *hint, &error);
                    failures.insert(path.clone(), Failure { since_ms: hint.since_ms, contents: Vec::new() });
                }
            }
        }
        if hints.values().any(|hint| hint.is_retry) {
            listings.mark_lost(target).await?;
        }
        Ok(listings)
    }

    /// Remembers what later rounds need to know about the listed parts of the target.
    fn note_listings(&mut self, hints: &Hints, listings: &Listings) {
        self.backlog.note_skipped(hints, &listings.target);
        for path in hints.keys().filter(|path| !listings.unlisted.contains(*path)) {
            self.bases.remove_within(path);
        }
        self.bases.add_tree(&listings.target);
    }

    /// Leaves to the next round what was renamed during the listing, and the deletions at changed paths.
    fn postpone_overtaken_steps(&mut self, hints: &Hints, plan: &mut Plan<'_>) {
        let paths = self.backlog.renames.iter().flat_map(|rename| [&rename.from, &rename.to]);
        let renamed: BTreeMap<String, ()> = paths.map(|path| (name(path).to_owned(), ())).collect();
        let mut postponed = Vec::new();
        for steps in [&mut plan.transfers, &mut plan.replacements] {
            postponed.extend(steps.extract_if(.., |step| covering(&renamed, step.0).is_some()));
        }
        for steps in [&mut plan.obstacles, &mut plan.deletions] {
            postponed.extend(steps.extract_if(.., |step| covering(self.backlog.hints(), step.0).is_some()));
        }
        for (path, _) in postponed.into_iter().filter(|step| step.1 != Action::Verify) {
            if let Some((_, hint)) = covering(hints, path) {
                self.backlog.backdate(path, hint.since_ms);
            }
        }
    }

    /// The files whose deletion counts against the limit.
    fn counted_deletions<'a>(&self, round: &Round<'_>, plan: &Plan<'a>) -> BTreeSet<&'a str> {
        let paths = plan.obstacles.iter().chain(&plan.deletions).map(|step| step.0);
        let is_exempt = |path: &str| round.is_moved(path) || self.young.created_at(path).is_some();
        paths.filter(|path| !path.ends_with('/') && !is_exempt(path)).collect()
    }

    /// Has the plan's deletions and the recent ones approved together.
    fn approve_deletions(&mut self, round: &Round<'_>, plan: &mut Plan<'_>) -> Result<(), Stop<O::Error>> {
        let clock = &self.mirror.clock;
        self.young.expire(clock.monotonic());
        let counted = self.counted_deletions(round, plan);
        let Listings { source, target, .. } = round.listings;
        let state = &mut self.file.state;
        state.review_refusal(|path| target.contains_key(path) && !source.contains_key(path));
        let recent = state.recent_deletions(clock.wall_ms());
        // New files must not raise a percentage, although a restart forgets which ones are new.
        let old_files = self.target_files.saturating_sub(self.young.count());
        let old_files = old_files.min(state.files_at_refusal.unwrap_or(usize::MAX));
        plan.target_files = old_files.max(counted.len()) + recent;
        plan.deleted_files = if counted.is_empty() { 0 } else { counted.len() + recent };
        let approved = self.observer.approve(plan);
        state.refused_deletion = counted.first().filter(|_| approved.is_err()).map(|path| (*path).to_owned());
        state.files_at_refusal = state.refused_deletion.is_some().then_some(old_files);
        approved.map_err(Stop::Observer)
    }

    /// Records a copy that a round has made itself.
    fn record_step(&mut self, hints: &Hints, round: &Round<'_>, path: &str, applied: &Applied) {
        let Some(job) = round.job(hints, path) else { return };
        self.record_copy(&job, applied);
        // A renamed file keeps its age.
        if let Some(old) = round.old_path(path).filter(|old| round.is_moved(old)) {
            let was_young = self.young.remove(path);
            if let Some(created_at) = self.young.created_at(old).filter(|_| was_young) {
                self.young.insert(path, created_at);
            }
        }
    }

    pub(super) fn record_copy(&mut self, job: &Job, applied: &Applied) {
        let path = &job.step.path;
        self.bases.insert(path, &job.step.file);
        match applied.outcome {
            // The metadata may still differ.
            Outcome::Unchanged => self.backlog.add(path, job.hint.recheck()),
            Outcome::Copied { .. } if job.before != Before::File => self.target_files += 1,
            _ => {}
        }
        if job.before == Before::Nothing && matches!(applied.outcome, Outcome::Copied { .. }) {
            self.young.insert(path, self.mirror.clock.monotonic());
        }
        self.observer.observe(Event::Applied { path, applied });
    }

    fn record_deletion(&mut self, path: &str, applied: &Applied) {
        self.target_files = self.target_files.saturating_sub(1);
        self.young.remove(path);
        self.bases.remove(path);
        self.observer.observe(Event::Applied { path, applied });
    }

    /// Reports a failure. One that a later change can explain is first checked by another round.
    pub(super) fn report_failure(&mut self, path: &str, hint: Hint, error: &Error) {
        if may_be_outdated(error) && !hint.is_retry {
            self.backlog.add(path, Hint { work: Work::CompareDirectory, is_retry: true, ..hint });
        } else {
            self.observer.observe(Event::Failed { path, error });
        }
    }
}

fn may_be_outdated(error: &Error) -> bool {
    matches!(
        error.kind,
        ErrorKind::Changed
            | ErrorKind::Server(
                ErrorCode::NotFound
                    | ErrorCode::NotDirectory
                    | ErrorCode::IsDirectory
                    | ErrorCode::DirectoryNotEmpty
                    | ErrorCode::PreconditionFailed
            )
    )
}
