//! Makes a read-only source equal to its promoted target.

use hay_api::{FenceRole as Role, FenceSettings as Fence};
use hay_transfer_types::{Error, ErrorKind};

use super::directory::Directory;
use super::stage::with_role;
use super::{Operator, Options, Step};
use crate::mirror::{Applied, Mirror, Round, Settings, Site};
use crate::plan::labels::GapCounts;
use crate::plan::sync::Outcome;

/// On success, the directories are equal and have the fences `demotion` and `returning`. After a failure, the target
/// accepts writes again if it can be reached.
pub async fn copy_back<O: Operator>(
    source: &mut Directory,
    demotion: &Fence,
    target: &mut Directory,
    returning: &Fence,
    options: &Options,
    operator: &mut O,
) -> Result<(), O::Error> {
    let copied = copy_twice(source, demotion, target, returning, options, operator).await;
    if copied.is_err()
        && target.fence().is_some_and(|fence| fence.role == Role::Returning)
        && target.set_fence(with_role(returning, Role::Promoted)).await.is_ok()
    {
        operator.report(&Step::Promoted { directory: target.label(), user: returning.user.as_deref() })?;
    }
    // This also shows that the source has kept its fence.
    let closed = source.set_fence(demotion.clone()).await;
    copied?;
    Ok(closed?)
}

/// The first pass runs while the target accepts writes, so that the second is short.
async fn copy_twice<O: Operator>(
    source: &mut Directory,
    demotion: &Fence,
    target: &mut Directory,
    returning: &Fence,
    options: &Options,
    operator: &mut O,
) -> Result<(), O::Error> {
    let target_id = target.site.id().await?;
    source.set_fence(Fence { source: Some(target_id), ..with_role(demotion, Role::Restoring) }).await?;

    if !options.is_dry_run {
        // Files that change meanwhile can fail. The second pass reports the failures that last.
        let pass = copy_once(source, target, options, operator).await?;
        operator.report(&Step::CopiedBack { copied: pass.copied, deleted: pass.deleted })?;
    }
    target.set_fence(returning.clone()).await?;
    operator.report(&Step::ReadOnly { directory: target.label() })?;

    let pass = copy_once(source, target, options, operator).await?;
    operator.report(&Step::CopiedBack { copied: pass.copied, deleted: pass.deleted })?;
    if !pass.gaps.is_empty() {
        operator.report(&Step::Gaps { gaps: &pass.gaps })?;
    }
    for (path, error) in &pass.failures {
        operator.report(&Step::NotCopied { path, error: &error.message })?;
    }
    if !pass.failures.is_empty() {
        let text = "some paths could not be copied back; correct them or leave them out with --exclude, and repeat \
                    the command";
        return Err(target.about(Error::new(ErrorKind::Conflict, text)).into());
    }
    Ok(())
}

#[derive(Default)]
struct Pass {
    copied: u64,
    deleted: u64,
    gaps: GapCounts,
    failures: Vec<(String, Error)>,
}

impl Pass {
    fn record(&mut self, path: &str, result: Result<Applied, Error>) {
        let applied = match result {
            Ok(applied) => applied,
            Err(error) => return self.failures.push((path.to_owned(), error)),
        };
        self.gaps.add(path, applied.gaps);
        match applied.outcome {
            Outcome::Copied { .. } | Outcome::AttributesSet | Outcome::Moved => self.copied += 1,
            Outcome::Deleted if !path.ends_with('/') => self.deleted += 1,
            _ => {}
        }
    }
}

/// One run of a mirror in the opposite direction.
async fn copy_once<O: Operator>(
    source: &Directory,
    target: &Directory,
    options: &Options,
    operator: &mut O,
) -> Result<Pass, Error> {
    let Options { filter, jobs, bandwidth, is_dry_run, clock, .. } = options;
    let from = Site::new(target.site.client.clone(), &target.site.root, target.label().to_owned());
    let to = Site::new(source.site.client.clone(), &source.site.root, source.label().to_owned());
    let settings = Settings {
        filter: filter.clone(),
        delete: true,
        jobs: *jobs,
        bandwidth: *bandwidth,
        is_dry_run: *is_dry_run,
    };
    let mirror = Mirror::connect(from, to, settings, clock.clone()).await?;
    let listings = mirror.list().await?;
    // With the fence still in place, the listing has no write that the snapshot lacks, and the run can claim it.
    source.check_fence().await?;

    let mut plan = mirror.plan(&listings);
    mirror.claim_fence(&plan).await?;
    let progress = operator.start_progress();
    let round = Round::new(&mirror, &listings, &mut plan, &progress);
    let mut pass = Pass::default();
    round.run(plan, &mut |path, result| pass.record(path, result)).await?;
    Ok(pass)
}
