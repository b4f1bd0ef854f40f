//! Carries out the plan of a sync, in an order that deletes nothing after a failure.
//!
//! 1. The transfers run, and are made durable.
//! 2. If the quota refused some, the old paths of renamed files are freed, and those transfers run again.
//! 3. The entries whose type has changed are deleted, and their replacements are transferred.
//! 4. The other deletions run.
//!
//! In step 2, a renamed file is copied on the server, and its old path is deleted at once, even if other uploads then
//! fail. Deleting first would leave the target without the file for a time. If the copy does not fit the quota either,
//! the stored file is renamed with its grants and ACL. That needs a manager, and equal encryption policies at both
//! paths.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use hay_common::error::ErrorCode;
use hay_transfer_types::Error;

use super::apply::Applier;
use super::spelling::Spellings;
use crate::plan::failures::Failures;
use crate::plan::filter::parents;
use crate::plan::renamed::OldPaths;
use crate::plan::sync::{Action, Outcome, Plan, Step, Tree, file, name};
use crate::store::batch::Slots;

/// The path under which a failure of the whole directory is reported.
const WHOLE_DIRECTORY: &str = ".";

/// Receives a relative path and its result, as soon as that is known.
pub type Observer<'o, 'a> = dyn FnMut(&'a str, Result<Outcome, Error>) + 'o;

/// What a sync has left undone.
#[derive(Debug)]
pub struct Ending {
    /// Number of deletions that were not attempted because of a failure.
    pub not_deleted: u64,
    /// The error after which no more steps were started.
    pub fatal_error: Option<Error>,
}

impl Ending {
    /// Whether every planned step was attempted.
    pub fn is_complete(&self) -> bool {
        self.not_deleted == 0 && self.fatal_error.is_none()
    }
}

/// What becomes of a step that the quota refuses.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OverQuota {
    Fail,
    /// It is not reported yet, because deletions may still free some quota.
    Postpone,
}

/// The paths of the plan live for `'a`.
pub struct Run<'r, 'a> {
    applier: &'r Applier<'r>,
    jobs: usize,
    observer: &'r mut Observer<'r, 'a>,
    failures: Failures,
    not_deleted: u64,
    /// The paths of the steps that [`OverQuota::Postpone`] has held back.
    postponed: BTreeSet<&'a str>,
}

impl<'r, 'a> Run<'r, 'a> {
    pub fn new(applier: &'r Applier<'r>, jobs: usize, observer: &'r mut Observer<'r, 'a>) -> Self {
        let failures = Failures::default();
        Self { applier, jobs, observer, failures, not_deleted: 0, postponed: BTreeSet::new() }
    }

    pub async fn execute(mut self, mut plan: Plan<'a>) -> Ending {
        for (path, conflict) in &plan.conflicts {
            self.fail(path, (*conflict).into());
        }
        self.applier.progress.expect(bytes_to_transfer(&plan, self.applier.source));

        let over_quota = if plan.deletions.is_empty() { OverQuota::Fail } else { OverQuota::Postpone };
        self.transfer(&plan.transfers, over_quota).await;
        if !self.postponed.is_empty() {
            self.free_old_paths(&mut plan).await;
            plan.transfers.retain(|&(path, _)| self.postponed.contains(path));
            self.transfer(&plan.transfers, OverQuota::Fail).await;
        }
        self.delete(plan.obstacles).await;
        if self.failures.may_delete() {
            self.transfer(&plan.replacements, OverQuota::Fail).await;
        }
        self.delete(plan.deletions).await;
        Ending { not_deleted: self.not_deleted, fatal_error: self.failures.fatal_error }
    }

    /// Reports the names that the local disk cannot keep apart, and renames what it has under another spelling.
    pub async fn correct_spellings(&mut self, spellings: &'a Spellings) {
        for (path, error) in &spellings.refused {
            self.fail(path, error.clone());
        }
        for rename in &spellings.renames {
            let result = self.applier.respell(&rename.path, &rename.listed).await;
            self.record(&rename.path, result);
        }
    }

    /// Reports a failure outside the steps.
    pub fn fail(&mut self, path: &'a str, error: Error) {
        self.failures.block_deletions();
        (self.observer)(path, Err(error));
    }

    fn record(&mut self, path: &'a str, result: Result<Outcome, Error>) {
        if let Err(error) = &result {
            self.failures.add_step(path, error, self.applier.options.direction);
        }
        (self.observer)(path, result);
    }

    /// Frees the quota that renamed files take under their old paths. An old path is given up only once its
    /// content is stored under the new one. The steps that this completes leave the deletions and `postponed`.
    async fn free_old_paths(&mut self, plan: &mut Plan<'a>) {
        let applier = self.applier;
        let mut old_paths = OldPaths::new(&plan.deletions, applier.target);
        let mut new_paths: Vec<&str> = plan.transfers.iter().map(|&(path, _)| path).collect();
        new_paths.retain(|path| !applier.target.contains_key(*path));
        // The files that have been uploaded come first, because they are stored twice.
        new_paths.sort_by_key(|path| self.postponed.contains(path));

        let mut freed = BTreeSet::new();
        for new in new_paths {
            if !self.failures.may_delete() {
                break;
            }
            let Some(file) = file(applier.source, new) else { continue };
            let candidates = old_paths.candidates(new, file.size);
            let Some(old) = self.find_old_path(new, candidates).await else { continue };
            old_paths.remove(old, file.size);
            freed.insert(old);
            let was_postponed = self.postponed.remove(new);
            if was_postponed {
                let result = applier.move_stored(old, new).await;
                self.record(new, result);
            } else {
                let result = applier.apply(old, Action::Delete).await;
                self.record(old, result);
            }
        }
        plan.deletions.retain(|&(path, _)| !freed.contains(path));
    }

    /// Returns the first of the stored `candidates` that has the content of the local file `new`.
    async fn find_old_path(&self, new: &str, candidates: Vec<&'a str>) -> Option<&'a str> {
        for old in candidates {
            if self.applier.was_renamed(old, new).await {
                return Some(old);
            }
        }
        None
    }

    /// Runs transfers and makes them durable, so that a crash cannot keep only the deletion of a moved file.
    async fn transfer(&mut self, steps: &[Step<'a>], over_quota: OverQuota) {
        let applier = self.applier;
        for round in applier.renamed.rounds(steps, applier.source) {
            self.run_concurrently(&round, over_quota).await;
        }
        if let Err(error) = applier.make_durable().await {
            self.fail(WHOLE_DIRECTORY, error);
        }
    }

    /// Deletes the deepest entries first, unless a failure rules that out.
    async fn delete(&mut self, mut steps: Vec<Step<'a>>) {
        let depth = |(path, _): &Step<'_>| parents(name(path)).count();
        steps.sort_by_key(|step| Reverse(depth(step)));
        for level in steps.chunk_by(|one, other| depth(one) == depth(other)) {
            if self.failures.may_delete() {
                self.run_concurrently(level, OverQuota::Fail).await;
            } else {
                self.not_deleted += level.len() as u64;
            }
        }
    }

    /// After a fatal error, starts no further step, and waits for those that are running.
    async fn run_concurrently(&mut self, steps: &[Step<'a>], over_quota: OverQuota) {
        let applier = self.applier;
        let mut waiting = steps.iter().copied();
        let mut running = FuturesUnordered::new();
        let mut slots = Slots::new(self.jobs);
        loop {
            while !slots.are_full()
                && self.failures.fatal_error.is_none()
                && let Some((path, action)) = waiting.next()
            {
                let units = slots.take(applier.batched_size(path, action));
                running.push(async move { (path, units, applier.apply(path, action).await) });
            }
            let Some((path, units, result)) = running.next().await else { break };
            slots.release(units);
            let exceeds_quota = result.as_ref().is_err_and(|error| error.is(ErrorCode::QuotaExceeded));
            if exceeds_quota && over_quota == OverQuota::Postpone {
                self.postponed.insert(path);
            } else {
                self.record(path, result);
            }
            if self.failures.fatal_error.is_some() {
                applier.uploads.stop();
                applier.downloader.batcher.stop();
            }
        }
    }
}

fn bytes_to_transfer(plan: &Plan<'_>, source: &Tree) -> u64 {
    let steps = plan.transfers.iter().chain(&plan.replacements);
    let files = steps.filter_map(|(path, _)| file(source, path));
    files.map(|file| file.size).sum()
}
