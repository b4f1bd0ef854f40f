//! Carries out the plan of a round. A failure holds back only the deletion of a file with the same content.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use hay_common::error::ErrorCode;
use hay_common::ids::ContentHash;
use hay_transfer_types::{Error, ErrorKind, Progress};

use super::copies::{Applied, copy_error, file_copy, outcome};
use super::listings::{Listings, stat};
use super::pair::Mirror;
use super::renames;
use crate::file::copy::CopyError;
use crate::plan::backlog::{Hints, Rename, Work, covering};
use crate::plan::bases::Bases;
use crate::plan::copy_queue::{Before, CopyStep, Job};
use crate::plan::filter::parents;
use crate::plan::sync::{Action, FileState, Outcome, Plan, Step, Tree, file, has_overlong_name, name};
use crate::store::batch::Slots;

/// Receives the path and the result of each step.
type Recorder<'r, 'a> = &'r mut dyn FnMut(&'a str, Result<Applied, Error>);

pub struct Round<'a> {
    mirror: &'a Mirror,
    pub(super) listings: &'a Listings,
    progress: &'a Progress,
    /// For a file that seems to have been renamed, the path at which the target has it.
    old_paths: BTreeMap<&'a str, &'a str>,
    /// The old paths that the plan deletes.
    moved: BTreeSet<&'a str>,
    /// For any other file, the path at which the target may have its data.
    bases: BTreeMap<&'a str, String>,
}

impl<'a> Round<'a> {
    /// Finds the renamed files, and takes them out of the plan's count of deleted files.
    pub fn new(
        mirror: &'a Mirror,
        listings: &'a Listings,
        plan: &mut Plan<'a>,
        progress: &'a Progress,
    ) -> Self {
        let mut known = Bases::default();
        known.add_tree(&listings.target);
        Self::with_bases(mirror, listings, plan, &known, progress)
    }

    /// Like [`Round::new`], for listings of only a part of the target.
    pub(super) fn with_bases(
        mirror: &'a Mirror,
        listings: &'a Listings,
        plan: &mut Plan<'a>,
        known: &Bases,
        progress: &'a Progress,
    ) -> Self {
        let Listings { source, target, .. } = listings;
        let mut abandoned: BTreeMap<ContentHash, Vec<&str>> = BTreeMap::new();
        for path in target.keys().rev().filter(|path| !source.contains_key(*path)) {
            if let Some(etag) = etag_at(target, path) {
                abandoned.entry(etag).or_default().push(path);
            }
        }
        let mut old_paths = BTreeMap::new();
        let mut bases = BTreeMap::new();
        for (path, _) in plan.transfers.iter().chain(&plan.replacements).filter(|step| step.1 == Action::Copy)
        {
            let new = file(source, path).unwrap_or_default();
            progress.expect(new.size);
            let old = etag_at(source, path).and_then(|etag| abandoned.get_mut(&etag)?.pop());
            match old {
                Some(old) => old_paths.extend([(*path, old)]),
                None => bases.extend(known.choose(path, &new).map(|base| (*path, base.to_owned()))),
            }
        }
        let reused: BTreeSet<&str> = old_paths.values().copied().collect();
        let deleted = plan.obstacles.iter().chain(&plan.deletions).map(|step| step.0);
        let (moved, gone): (BTreeSet<_>, _) =
            deleted.filter(|path| !path.ends_with('/')).partition(|path| reused.contains(path));
        plan.deleted_files = gone.len();
        Self { mirror, listings, progress, old_paths, moved, bases }
    }

    pub(super) fn old_path(&self, path: &str) -> Option<&'a str> {
        self.old_paths.get(path).copied()
    }

    /// Describes the copy of a file within the `hints` of a following mirror.
    pub(super) fn job(&self, hints: &Hints, path: &str) -> Option<Job> {
        let (outer, hint) = covering(hints, path)?;
        let before = match hint.work {
            Work::Copy { is_created: false, .. } => Before::File,
            _ if self.listings.target.contains_key(path) => Before::File,
            _ if outer.is_empty() => Before::Gap,
            _ => Before::Nothing,
        };
        Some(Job { step: self.copy_step(path, Action::Copy), hint: *hint, before })
    }

    fn copy_step(&self, path: &str, action: Action) -> CopyStep {
        let is_unlisted = self.listings.unlisted.contains(path);
        let may_have_version = is_unlisted || etag_at(&self.listings.target, path).is_some();
        let other = self.old_path(path).or_else(|| self.bases.get(path).map(String::as_str));
        CopyStep {
            path: path.to_owned(),
            action,
            file: file(&self.listings.source, path).unwrap_or_default(),
            base: other.or(may_have_version.then_some(path)).map(str::to_owned),
            is_unlisted,
        }
    }

    /// Whether the content of a deleted file stays under another path.
    pub(super) fn is_moved(&self, path: &str) -> bool {
        self.moved.contains(path)
    }

    /// Carries out the plan of a single run, and creates the target's directory if necessary.
    ///
    /// # Errors
    /// Ends early with an error that the remaining steps would get too.
    pub async fn run(&self, plan: Plan<'a>, record: Recorder<'_, 'a>) -> Result<(), Error> {
        if !self.mirror.is_dry_run && self.listings.target.is_empty() {
            self.mirror.target.make_root().await?;
        }
        self.execute(plan, BTreeSet::new(), record).await
    }

    /// `uncopied` has the contents that earlier rounds failed to copy.
    ///
    /// # Errors
    /// Ends early with an error that the remaining steps would get too.
    pub(super) async fn execute(
        &self,
        plan: Plan<'a>,
        mut uncopied: BTreeSet<ContentHash>,
        record: Recorder<'_, 'a>,
    ) -> Result<(), Error> {
        for (path, conflict) in plan.conflicts {
            uncopied.extend(contents_within(&self.listings.source, path));
            record(path, Err(conflict.into()));
        }
        for (transfers, deletions) in [(plan.transfers, plan.obstacles), (plan.replacements, plan.deletions)]
        {
            self.run_concurrently(&transfers, &mut |path, result| {
                if result.is_err() {
                    uncopied.extend(contents_within(&self.listings.source, path));
                }
                record(path, result);
            })
            .await?;
            self.delete(deletions, &uncopied, record).await?;
        }
        Ok(())
    }

    /// Deletes the deepest entries first.
    async fn delete(
        &self,
        steps: Vec<Step<'a>>,
        uncopied: &BTreeSet<ContentHash>,
        record: Recorder<'_, 'a>,
    ) -> Result<(), Error> {
        let is_needed = |step: &Step<'_>| {
            etag_at(&self.listings.target, step.0).is_some_and(|etag| uncopied.contains(&etag))
        };
        let (needed, mut steps): (Vec<_>, Vec<_>) = steps.into_iter().partition(is_needed);
        for (path, _) in needed {
            let message =
                "was not deleted, because a file with its content could not be copied; fix that first";
            record(path, Err(Error::new(ErrorKind::Conflict, message)));
        }
        let depth = |step: &Step<'_>| parents(name(step.0)).count();
        steps.sort_by_key(|step| Reverse(depth(step)));
        for level in steps.chunk_by(|one, other| depth(one) == depth(other)) {
            self.run_concurrently(level, record).await?;
        }
        Ok(())
    }

    async fn run_concurrently(&self, steps: &[Step<'a>], record: Recorder<'_, 'a>) -> Result<(), Error> {
        let mut waiting = steps.iter().copied();
        let mut running = FuturesUnordered::new();
        let mut slots = Slots::new(self.mirror.jobs);
        loop {
            while !slots.are_full()
                && let Some((path, action)) = waiting.next()
            {
                let batched =
                    file(&self.listings.source, path).filter(|_| !self.old_paths.contains_key(path));
                let units = slots.take(batched.map(|file| file.size));
                running.push(async move { (path, units, self.apply(path, action).await) });
            }
            let Some((path, units, result)) = running.next().await else { return Ok(()) };
            slots.release(units);
            match result {
                Err(error) if error.is_fatal() => return Err(error),
                result => record(path, result),
            }
        }
    }

    async fn apply(&self, path: &str, action: Action) -> Result<Applied, Error> {
        let Mirror { target, is_dry_run, .. } = self.mirror;
        let outcome = match action {
            Action::Copy | Action::MakeDirectory if has_overlong_name(path) => {
                return Err(Error::local("only S3 can store a name of this length; rename it or exclude it"));
            }
            Action::Verify => {
                let gaps = file(&self.listings.target, path).unwrap_or_default().labels.gaps;
                return Ok(Applied { gaps, ..Outcome::Unchanged.into() });
            }
            Action::Copy | Action::VerifyAndSetAttributes => return Box::pin(self.copy(path, action)).await,
            Action::MakeDirectory if *is_dry_run => Outcome::DirectoryMade,
            Action::MakeDirectory => {
                target
                    .client
                    .make_directory(&target.path(path)?)
                    .await
                    .map_err(|error| target.error(error))?;
                Outcome::DirectoryMade
            }
            Action::Delete if *is_dry_run => Outcome::Deleted,
            Action::Delete => {
                let etag = file(&self.listings.target, path).and_then(|file| file.etag);
                let removed = target.client.remove_if_match(&target.path(path)?, etag).await;
                match removed {
                    Ok(()) => Outcome::Deleted,
                    Err(_) if stat(target, name(path)).await?.is_none() => Outcome::AlreadyGone,
                    Err(error) => return Err(target.error(error)),
                }
            }
        };
        Ok(outcome.into())
    }

    async fn copy(&self, path: &str, action: Action) -> Result<Applied, Error> {
        let step = self.copy_step(path, action);
        let copy = file_copy(self.mirror, &step)?;
        if self.mirror.is_dry_run {
            return Ok(outcome(&step, copy.size).into());
        }
        match self.mirror.copier.copy(&copy, self.progress).await {
            Ok(copied) => Ok(Applied::of_copy(&step, copied)),
            Err(CopyError::Target(error))
                if error.is(ErrorCode::QuotaExceeded) && self.move_to(path).await? =>
            {
                Ok(Outcome::Moved.into())
            }
            Err(error) => Err(copy_error(self.mirror, error)),
        }
    }

    /// Renames the old file, which needs no quota. A copy is preferred, because equal contents do not prove a
    /// rename, and the old file's grants would follow it.
    async fn move_to(&self, path: &str) -> Result<bool, Error> {
        let Listings { source, target, .. } = self.listings;
        // The source may be an import, but its copy must not be one.
        let wanted = file(source, path).map(|file| FileState { is_revocable: false, ..file });
        match self.old_paths.get(path) {
            Some(old) if self.is_moved(old) && file(target, old) == wanted => {
                let rename =
                    Rename { from: (*old).to_owned(), to: path.to_owned(), etag: etag_at(source, path) };
                Ok(renames::repeat(&rename, &self.mirror.target).await?.is_some())
            }
            _ => Ok(false),
        }
    }
}

/// The content hashes of the non-empty files at and below a path.
pub fn contents_within(tree: &Tree, path: &str) -> Vec<ContentHash> {
    let directory = format!("{}/", name(path));
    let below = tree
        .range(directory.clone()..)
        .map(|(path, _)| path.as_str())
        .take_while(|path| path.starts_with(&directory));
    let files = below.chain([path]).filter_map(|path| file(tree, path));
    files.filter(|file| file.size > 0).filter_map(|file| file.etag).collect()
}

/// The content hash of a readable file.
pub fn etag_at(tree: &Tree, path: &str) -> Option<ContentHash> {
    file(tree, path).filter(|file| !file.is_lost)?.etag
}
