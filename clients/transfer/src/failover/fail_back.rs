//! The return: copies a promoted target back to its source, and admits the writers there again.
//!
//! A promotion leaves the mirror's position in the target alone. A return removes it once both directories are equal
//! and read-only, so that the mirror can start without a state file.

use hay_api::{FenceRole, FenceSettings};
use hay_transfer_types::Error;

use super::copy_back::copy_back;
use super::directory::{Directory, promotion_snapshot, return_snapshot};
use super::stage::{Return, with_role};
use super::{Operator, Options, Question, Step, Write, unmirrored};
use crate::mirror::Site;

/// Makes `source` equal to `target`, after saving and reporting the writes that only `source` has. The target
/// accepts writes until most of them are copied. The two directories never accept writes at the same time.
pub async fn fail_back<O: Operator>(
    target: Site,
    source: Site,
    options: &Options,
    operator: &mut O,
) -> Result<(), O::Error> {
    let mut target = Directory::open(target, options).await?;
    let options = &options.with_patterns_of(&target)?;
    let decision = target.stage(options).fail_back().map_err(|error| target.about(error))?;
    let (Return::CopyBack(fence) | Return::Finish(fence)) = &decision;
    target.check_mirror_user(options).await?;

    let mut source = Directory::open(source, options).await?;
    let demotion = source.stage(options).demotion().map_err(|error| source.about(error))?;
    source.check_apart_from(&target.site).await?;
    if let Return::CopyBack(fence) = &decision {
        source.set_fence(demotion.clone()).await?;
        operator.report(&Step::ReadOnly { directory: source.label() })?;
        let snapshot = return_snapshot(&demotion);
        source.take_snapshot(&snapshot).await?;
        operator.report(&Step::Snapshot { directory: source.label(), name: &snapshot })?;

        let (writes, exact) = find_unmirrored(&source, &snapshot, &target, fence, options).await?;
        operator.report(&Step::Unmirrored { writes: &writes, exact })?;
        if !writes.is_empty() {
            options.confirm(operator, Question::Overwrite)?;
        }
        copy_back(&mut source, &demotion, &mut target, fence, options, operator).await?;
        report_left_behind(&source, &target, options, operator).await?;
        if !options.is_dry_run {
            // The position may have expired, or be unknown to a source that was restored.
            target.site.forget_position().await?;
        }
        let mut protection = with_role(fence, FenceRole::Protected);
        // The source may be a new store, and the mirror's key may have another name for it than the operator's.
        protection.source = match fence.user {
            Some(_) => None,
            None => Some(source.site.id().await?),
        };
        // This fails if the target was released since the copy.
        target.set_fence(protection).await?;
    }

    operator.report(&Step::Protected { directory: target.label(), user: fence.user.as_deref() })?;
    source.replace_fence(None).await?;
    operator.report(&Step::Released { directory: source.label() })
}

/// Also returns whether the list is exact. It reads the source's snapshot, so a repeated return reports the same
/// writes although an earlier one has overwritten them.
async fn find_unmirrored(
    source: &Directory,
    snapshot: &str,
    target: &Directory,
    fence: &FenceSettings,
    options: &Options,
) -> Result<(Vec<Write>, bool), Error> {
    let written = match source.list_snapshot(snapshot).await? {
        Some(saved) => saved,
        None if options.is_dry_run => source.list().await?,
        None => return Err(source.about(Error::local(format!("{snapshot} was deleted; repeat the command")))),
    };
    let promoted = target.list_snapshot(&promotion_snapshot(fence)).await?;
    let now = target.list().await?;
    let writes = unmirrored::find(&written, promoted.as_ref().unwrap_or(&now), &now, &options.filter);
    Ok((writes, promoted.is_some()))
}

async fn report_left_behind<O: Operator>(
    source: &Directory,
    target: &Directory,
    options: &Options,
    operator: &mut O,
) -> Result<(), O::Error> {
    if options.filter.include.is_empty() && options.filter.exclude.is_empty() {
        return Ok(());
    }
    let (in_source, in_target) = tokio::try_join!(source.list(), target.list())?;
    let paths = unmirrored::left_behind(&in_source, &in_target, &options.filter);
    if paths.is_empty() { Ok(()) } else { operator.report(&Step::LeftBehind { paths: &paths }) }
}
