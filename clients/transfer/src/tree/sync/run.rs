//! Carries out the plan of a sync, in an order that deletes nothing after a failure.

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
use crate::plan::sync::{Action, Outcome, Plan, Step, file, name};
use crate::store::batch::Slots;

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

/// The paths of the plan live for `'a`.
pub struct Run<'r, 'a> {
    applier: &'r Applier<'r>,
    jobs: usize,
    observer: &'r mut Observer<'r, 'a>,
    failures: Failures,
    not_deleted: u64,
    /// Collects the steps that the quota refuses, while deletions may still free some of it.
    over_quota: Option<BTreeSet<&'a str>>,
}

impl<'r, 'a> Run<'r, 'a> {
    pub fn new(applier: &'r Applier<'r>, jobs: usize, observer: &'r mut Observer<'r, 'a>) -> Self {
        Self { applier, jobs, observer, failures: Failures::default(), not_deleted: 0, over_quota: None }
    }

    pub async fn execute(mut self, mut plan: Plan<'a>) -> Ending {
        let Applier { source, progress, .. } = self.applier;
        for (path, conflict) in &plan.conflicts {
            self.fail(path, (*conflict).into());
        }
        let transfers = plan.transfers.iter().chain(&plan.replacements);
        progress.expect(transfers.filter_map(|(path, _)| file(source, path)).map(|file| file.size).sum());

        self.over_quota = (!plan.deletions.is_empty()).then(BTreeSet::new);
        self.transfer(&plan.transfers).await;
        if let Some(mut refused) = self.over_quota.take().filter(|refused| !refused.is_empty()) {
            self.follow_renames(&mut plan, &mut refused).await;
            plan.transfers.retain(|step| refused.contains(step.0));
            self.transfer(&plan.transfers).await;
        }
        self.delete(plan.obstacles).await;
        if self.failures.may_delete() {
            self.transfer(&plan.replacements).await;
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
            self.record(&rename.path, self.applier.respell(&rename.path, &rename.listed).await);
        }
    }

    /// Reports a failure outside the steps.
    pub fn fail(&mut self, path: &'a str, error: Error) {
        self.failures.block_deletions();
        (self.observer)(path, Err(error));
    }

    /// Frees the quota that renamed files take under their old paths. An old path is given up only once its
    /// content is stored under the new one. Removes what it has done from the deletions and from `refused`.
    async fn follow_renames(&mut self, plan: &mut Plan<'a>, refused: &mut BTreeSet<&'a str>) {
        let applier = self.applier;
        let mut old_paths = OldPaths::new(&plan.deletions, applier.target);
        let mut gone = BTreeSet::new();
        let mut new_paths: Vec<&str> = plan.transfers.iter().map(|step| step.0).collect();
        new_paths.retain(|path| !applier.target.contains_key(*path));
        // The files that have been uploaded come first, because they are stored twice.
        new_paths.sort_by_key(|path| refused.contains(path));
        for new in new_paths {
            let Some(file) = file(applier.source, new) else { continue };
            for old in old_paths.candidates(new, file.size) {
                if !self.failures.may_delete() || !applier.was_renamed(old, new).await {
                    continue;
                }
                old_paths.remove(old, file.size);
                gone.insert(old);
                if refused.remove(new) {
                    self.record(new, applier.move_stored(old, new).await);
                } else {
                    self.record(old, applier.apply(old, Action::Delete).await);
                }
                break;
            }
        }
        plan.deletions.retain(|step| !gone.contains(step.0));
    }

    fn record(&mut self, path: &'a str, result: Result<Outcome, Error>) {
        if let Err(error) = &result {
            if let Some(refused) = &mut self.over_quota
                && error.is(ErrorCode::QuotaExceeded)
            {
                refused.insert(path);
                return;
            }
            self.failures.add_step(path, error, self.applier.options.direction);
        }
        (self.observer)(path, result);
    }

    /// Runs transfers and makes them durable, so that a crash cannot keep only the deletion of a moved file.
    async fn transfer(&mut self, steps: &[Step<'a>]) {
        let applier = self.applier;
        for round in applier.renamed.rounds(steps, applier.source) {
            self.run_concurrently(&round).await;
        }
        if let Err(error) = self.applier.make_durable().await {
            self.fail(".", error);
        }
    }

    /// Deletes the deepest entries first, unless a failure rules that out.
    async fn delete(&mut self, mut steps: Vec<Step<'a>>) {
        let depth = |(path, _): &Step<'_>| parents(name(path)).count();
        steps.sort_by_key(|step| Reverse(depth(step)));
        for level in steps.chunk_by(|one, other| depth(one) == depth(other)) {
            if self.failures.may_delete() {
                self.run_concurrently(level).await;
            } else {
                self.not_deleted += level.len() as u64;
            }
        }
    }

    async fn run_concurrently(&mut self, steps: &[Step<'a>]) {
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
            self.record(path, result);
            if self.failures.fatal_error.is_some() {
                applier.uploads.stop();
                applier.downloader.batcher.stop();
            }
        }
    }
}
