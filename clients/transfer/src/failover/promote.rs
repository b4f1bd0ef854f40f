//! Admits the writers to a target, and shuts out its mirror.

use hay_api::{FenceRole, FenceSettings};
use hay_transfer_types::{Error, ErrorKind};

use super::directory::{Directory, promotion_snapshot};
use super::stage::{Promotion, with_role};
use super::{Operator, Options, Question, Step, Write, unmirrored};
use crate::limits::{FAILOVER_POLL_INTERVAL, FAILOVER_SOURCE_TIMEOUT};
use crate::mirror::Site;

/// Promotes `target`. If `source` answers, it becomes read-only first, and the mirror gets time to catch up.
pub async fn promote<O: Operator>(
    target: Site,
    source: Option<Site>,
    options: &Options,
    operator: &mut O,
) -> Result<(), O::Error> {
    let mut target = Directory::open(target, options).await?;
    let options = &options.with_patterns_of(&target)?;
    let promotion = target.stage(options).promotion().map_err(|error| target.about(error))?;
    let (Promotion::Begin(fence) | Promotion::Reopen(fence)) = &promotion;
    target.check_mirror_user(options).await?;

    let source = match source {
        Some(source) => demote_if_available(source, &target, options, operator).await?,
        None => None,
    };
    if let Promotion::Begin(fence) = &promotion {
        if let Some(question) = find_doubt(source.as_ref(), &target, options, operator).await? {
            options.confirm(operator, question)?;
        }
        record_mirrored_state(&mut target, fence, operator).await?;
    }
    target.set_fence(with_role(fence, FenceRole::Promoted)).await?;
    operator.report(&Step::Promoted { directory: target.label(), user: fence.user.as_deref() })
}

/// Only a mistake in the arguments fails. No fault of the source may prevent a promotion.
async fn demote_if_available<O: Operator>(
    source: Site,
    target: &Directory,
    options: &Options,
    operator: &mut O,
) -> Result<Option<Directory>, O::Error> {
    let silence = format!("{}: no answer within {} s", source.label, FAILOVER_SOURCE_TIMEOUT.as_secs());
    let demoted = tokio::time::timeout(FAILOVER_SOURCE_TIMEOUT, demote(source, target, options)).await;
    match demoted.unwrap_or_else(|_| Err(Error::new(ErrorKind::Unreachable, silence))) {
        Ok(source) => {
            operator.report(&Step::ReadOnly { directory: source.label() })?;
            Ok(Some(source))
        }
        Err(error) if matches!(error.kind, ErrorKind::Usage | ErrorKind::Conflict) => Err(error.into()),
        Err(error) => {
            operator.report(&Step::SourceUnavailable { cause: &error.message })?;
            Ok(None)
        }
    }
}

/// Makes a source read-only.
async fn demote(source: Site, target: &Directory, options: &Options) -> Result<Directory, Error> {
    let mut source = Directory::open(source, options).await?;
    let fence = source.stage(options).demotion().map_err(|error| source.about(error))?;
    source.check_apart_from(&target.site).await?;
    source.set_fence(fence).await?;
    Ok(source)
}

/// Returns the question to ask, unless the target is known to have all of the source's writes.
async fn find_doubt<O: Operator>(
    source: Option<&Directory>,
    target: &Directory,
    options: &Options,
    operator: &mut O,
) -> Result<Option<Question>, O::Error> {
    let Some(source) = source else { return Ok(Some(Question::PromoteWithoutSource)) };
    match wait_for_mirror(source, target, options).await {
        Ok(writes) => {
            operator.report(&Step::Unmirrored { writes: &writes, exact: true })?;
            Ok((!writes.is_empty()).then_some(Question::PromoteIncomplete))
        }
        Err(error) => {
            operator.report(&Step::SourceUnavailable { cause: &error.message })?;
            Ok(Some(Question::PromoteWithoutSource))
        }
    }
}

/// Compares the directories for as long as their differences become fewer, and returns those that remain.
async fn wait_for_mirror(
    source: &Directory,
    target: &Directory,
    options: &Options,
) -> Result<Vec<Write>, Error> {
    let wanted = source.list().await?;
    let mut earlier_count = usize::MAX;
    loop {
        let mirrored = target.list().await?;
        let writes = unmirrored::find(&wanted, &mirrored, &mirrored, &options.filter);
        if writes.is_empty() || writes.len() >= earlier_count || options.is_dry_run {
            return Ok(writes);
        }
        earlier_count = writes.len();
        tokio::time::sleep(FAILOVER_POLL_INTERVAL).await;
    }
}

/// Takes the snapshot with which a return tells the source's writes from the target's. The target is read-only
/// meanwhile, so that the snapshot has all of the mirror's writes and no others.
async fn record_mirrored_state<O: Operator>(
    target: &mut Directory,
    fence: &FenceSettings,
    operator: &mut O,
) -> Result<(), O::Error> {
    target.set_fence(fence.clone()).await?;
    let name = promotion_snapshot(fence);
    match target.take_snapshot(&name).await {
        Ok(()) => operator.report(&Step::Snapshot { directory: target.label(), name: &name }),
        Err(error) if error.is_fatal() => Err(error.into()),
        // A full quota must not prolong an outage.
        Err(error) => operator.report(&Step::NoSnapshot { directory: target.label(), cause: &error.message }),
    }
}
